"""Moves what the interpreter has in memory into huge pages.

A request runs through thousands of functions, types and dictionaries, spread over ten thousand small pages, and the processor
remembers where a few thousand of those lie. In a virtual machine it is dear to look one up.

Only what is in use anyway is moved, and nothing is asked for later memory: so the process hardly grows by it.

Source: madvise(2), MADV_COLLAPSE (Linux 6.1); proc_pid_smaps(5); the kernel's "Transparent Hugepage Support".
"""

from __future__ import annotations

import ctypes
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

SETTINGS: Final = Path("/sys/kernel/mm/transparent_hugepage")
PAGE_BYTES: Final = 2 << 20
IN_USE_MIN: Final = 0.9
"""Share of a mapping that is in memory: thread stacks and reserves would be filled up."""

_MADV_COLLAPSE: Final = 25
_OWN_MAPPING: Final = re.compile(
    r"^([0-9a-f]+)-([0-9a-f]+) rw-p \S+ \S+ 0 *(?:\[heap\])?\n(?:.*\n)*?Rss: +(\d+) kB", re.MULTILINE
)


def use_huge_pages(settings: Path = SETTINGS) -> int:
    """How many bytes lie in huge pages then; 0 where the machine has none to give or is told not to. Takes milliseconds for each."""
    try:
        if (
            "[never]" in (settings / "enabled").read_text()
            or int((settings / "hpage_pmd_size").read_text()) != PAGE_BYTES
        ):
            return 0
        mappings = Path("/proc/self/smaps").read_text(errors="replace")
    except OSError:
        return 0
    madvise = ctypes.CDLL(None).madvise
    madvise.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)
    return sum(PAGE_BYTES for start in pages_in_use(mappings) if not madvise(start, PAGE_BYTES, _MADV_COLLAPSE))


def pages_in_use(mappings: str) -> Iterator[int]:
    """Where huge pages may begin, by the text of `smaps`."""
    for found in _OWN_MAPPING.finditer(mappings):
        start, end = int(found[1], 16), int(found[2], 16)
        if int(found[3]) << 10 >= IN_USE_MIN * (end - start):
            yield from range(start + -start % PAGE_BYTES, end - PAGE_BYTES + 1, PAGE_BYTES)
