"""Tells the programming language of a file by its name, with the file patterns of Pygments.

Suffixes that several languages claim are decided here. Vendored and generated paths, prose
and data do not count: the question is what a project is written in.

Source: pygments.lexers.
"""

from __future__ import annotations

import fnmatch
import re
from collections import Counter
from collections.abc import AsyncIterable
from functools import cache
from typing import Final

from pygments.lexers import get_all_lexers

from meshnode.base.background import compute

FILES_AT_ONCE: Final = 10_000
"""Held in memory; a tree may name a billion."""
_LEFT_OUT: Final = re.compile(
    r"(^|/)(node_modules|vendor|third_party|third-party|bower_components|dist|Godeps|\.git|\.venv|site-packages)/"
    r"|\.min\.(js|css)$|(^|/)(package-lock\.json|yarn\.lock|Cargo\.lock|go\.sum|poetry\.lock)$"
    r"|_pb2(_grpc)?\.pyi?$|\.pb\.(go|cc|h)$"
)
_NO_LANGUAGES: Final = frozenset(
    {
        "Text only", "Text output", "Markdown", "reStructuredText", "JSON", "YAML", "TOML", "INI", "XML", "Diff",
        "Groff", "Properties", "Debian Control file", "Org Mode", "BibTeX", "ASCII armored", "JSON5", "JSONBareObject",
        "Gettext Catalog", "Desktop file", "Systemd",
    }
)  # fmt: skip
_CLEAR: Final = {
    ".bas": "VB.net", ".c": "C", ".cls": "TeX", ".cs": "C#", ".css": "CSS", ".d": "D", ".f": "Fortran", ".fs": "F#",
    ".h": "C", ".html": "HTML", ".inc": "PHP", ".java": "Java", ".js": "JavaScript", ".m": "Objective-C", ".md": "",
    ".php": "PHP", ".pl": "Perl", ".pm": "Perl", ".pro": "Prolog", ".py": "Python", ".r": "R", ".rb": "Ruby", ".s": "GAS",
    ".sh": "Bash", ".sql": "SQL", ".t": "Perl", ".tex": "TeX", ".ts": "TypeScript", ".txt": "", ".v": "Verilog",
    ".cts": "TypeScript", ".gd": "GDScript", ".mm": "Objective-C++", ".mts": "TypeScript", ".sc": "Scala", ".svelte": "Svelte",
    ".def": "", ".eps": "", ".mo": "", ".mod": "", ".tmpl": "",
}  # fmt: skip
"""Where several claim a suffix, or none does, what it nearly always is; "" for prose, data and `go.mod`."""


def language_of(path: str) -> str:
    """The language of a file, "" for none that counts."""
    if _LEFT_OUT.search(path):
        return ""
    name = path.rpartition("/")[2]
    dot = name.rfind(".")
    suffix = name[dot:] if dot > 0 else ""
    suffixes, names, patterns = _table()
    found = names.get(name) or _CLEAR.get(suffix.lower())
    if found is None:
        found = suffixes.get(suffix) or suffixes.get(suffix.lower())
    if found is None:
        found = next((language for pattern, language in patterns if pattern.match(name)), "")
    return "" if found in _NO_LANGUAGES else found


async def count_languages(files: AsyncIterable[tuple[str, int]]) -> list[tuple[str, int, int]]:
    """Language, bytes and files, of (path, size) pairs; largest first."""
    sizes: Counter[str] = Counter()
    counts: Counter[str] = Counter()
    held: list[tuple[str, int]] = []

    def count() -> None:
        for path, size in held:
            if language := language_of(path):
                sizes[language] += size
                counts[language] += 1
        held.clear()

    async for file in files:
        held.append(file)
        if len(held) == FILES_AT_ONCE:
            await compute(count)
    await compute(count)
    return sorted(((name, size, counts[name]) for name, size in sizes.items()), key=lambda entry: (-entry[1], entry[0]))


@cache
def _table() -> tuple[dict[str, str], dict[str, str], list[tuple[re.Pattern[str], str]]]:
    """Languages by suffix, by whole name, and by other patterns."""
    suffixes: dict[str, str] = {}
    names: dict[str, str] = {}
    others: list[tuple[re.Pattern[str], str]] = []
    for title, _, patterns, _ in get_all_lexers(plugins=False):
        for pattern in patterns:
            if re.fullmatch(r"\*\.[^*?\[]+", pattern):
                suffixes.setdefault(pattern[1:], title)
            elif not re.search(r"[*?\[]", pattern):
                names.setdefault(pattern, title)
            else:
                others.append((re.compile(fnmatch.translate(pattern)), title))
    return suffixes, names, others
