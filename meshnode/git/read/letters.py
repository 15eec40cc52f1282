"""Has git match what people search for by letters: in the locale that it runs in, it knows only bytes, and the case of ASCII."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

_RANGE: Final = re.compile(r"[^\0-\x7f]-|-[^\0-\x7f]")
"""Glibc refuses a range of such letters in C.UTF-8."""


def as_letters(pattern: bytes) -> str | None:
    """A pattern as text, where it is UTF-8 with more than ASCII."""
    try:
        return None if pattern.isascii() else pattern.decode()
    except UnicodeDecodeError:
        return None


def locale_for(patterns: Sequence[bytes], *, ignore_case: bool, is_expression: bool) -> dict[str, str]:
    """What git's environment needs. Nothing for other patterns: in UTF-8 `.` matches no byte of another encoding."""
    texts = [text for text in map(as_letters, patterns) if text is not None]
    has_range = is_expression and any("[" in text and _RANGE.search(text) for text in texts)
    return {"LC_ALL": "C.UTF-8"} if texts and (ignore_case or is_expression) and not has_range else {}
