"""Makes the pkt-lines of references, and keeps those of each stretch for the generations that share it (`core/stretches.py`).

Stock git asks for all references before each push, and each round changes a few.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence

from meshnode.base.ids import SYMBOLIC, RefName, RefValue
from meshnode.core.stretches import Stretch, divide, ends_of
from meshnode.ports import RefsSnapshot


def encode_name(name: str) -> bytes:
    """A reference name as git's bytes; one that did not come as UTF-8 gets its own bytes back."""
    return name.encode("utf-8", "surrogateescape")


def frame_line(line: str) -> str:
    """A line of text as a pkt-line that `encode_name` is still to be applied to.

    Encoding many of them at once halves the time that a list takes.
    """
    size = len(line) if line.isascii() else len(encode_name(line))
    return f"{size + 5:04x}{line}\n"


class ReferenceLines:
    """The lines of one snapshot in one form. For any thread."""

    def __init__(self, snapshot: RefsSnapshot, lines_of: Callable[[RefName], str], *, peeling: str) -> None:
        """`peeling` names the way in which `lines_of` tells what tags lead to, "": not at all. But for that, and for symbolic
        references, it gives a line of id and name.
        """
        self._refs, self._names = snapshot.refs, snapshot.names
        self._peeled = snapshot.peeled if peeling else {}
        self._lines_of = lines_of
        self._form = peeling
        self._stretches = snapshot.stretches or divide(len(snapshot.names))
        self._ends = ends_of(self._stretches)

    def between(self, start: int, end: int) -> Iterator[bytes]:
        """Those of `names[start:end]`, some at a time."""
        while start < end:
            number = bisect_right(self._ends, start)
            stretch, stop = self._stretches[number], min(self._ends[number], end)
            if stop - start < stretch.size:
                stretch = Stretch(stop - start)
            yield stretch.made.get(self._form) or self._make(stretch, self._names[start:stop])
            start = stop

    def _make(self, stretch: Stretch, names: Sequence[RefName]) -> bytes:
        has_tags = bool(self._peeled) and not self._peeled.keys().isdisjoint(names)
        lines = None if has_tags else stretch.made.get("") or _plain_lines(self._refs, names)
        if lines is None:
            lines = encode_name("".join(map(self._lines_of, names)))
            if any(self._refs[name].startswith(SYMBOLIC) for name in names):
                return lines  # which change with references of other stretches
        stretch.made[self._form] = lines
        if not has_tags:
            stretch.made[""] = lines
        return lines


def _plain_lines(refs: Mapping[RefName, RefValue], names: Sequence[RefName]) -> bytes | None:
    """Lines made without a step of the interpreter for each; None where a name is not ASCII, or symbolic: no name has a colon."""
    values, lengths = [*map(refs.__getitem__, names)], [*map(len, names)]
    sizes = {length: f"{length + len(values[0]) + 6:04x}" for length in set(lengths)}
    parts = ["", "", " ", "", "\n"] * len(names)
    parts[0::5], parts[1::5], parts[3::5] = map(sizes.__getitem__, lengths), values, names
    text = "".join(parts)
    return text.encode() if text.isascii() and ":" not in text else None
