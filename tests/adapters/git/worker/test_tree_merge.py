"""Merges of three trees in memory, rule by rule; beside git they are held in `test_merges_beside_git.py`."""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from hashlib import sha1

import pytest

from meshnode.base.ids import empty_tree
from meshnode.git.worker.ask_git import AskGit
from meshnode.git.worker.tree_format import BLOB, DIRECTORY, TREE, TREE_BYTES_MAX, TREES_MAX, new_parsed, parse_tree
from meshnode.git.worker.tree_merge import MergedTrees, merge_trees

Files = Mapping[str, str]
"""What lies at each path: "x" for a file of that content, "*x" an executable, "@x" a link, "#x" a submodule."""
_MODES = {"*": "100755", "@": "120000", "#": "160000"}
EMPTY = bytes.fromhex(empty_tree("sha1"))


def oid_of(kind: str, data: bytes) -> bytes:
    return sha1(f"{kind} {len(data)}\0".encode() + data).digest()


class Store:
    """Trees in memory."""

    def __init__(self) -> None:
        self.trees: dict[bytes, bytes] = {}
        self.texts: dict[bytes, bytes] = {}
        self.asked: list[bytes] = []

    def read(self, kind: str, oid: bytes) -> bytes:
        """Read a tree for a merge, or a text that was added."""
        self.asked.append(oid)
        known = self.trees if kind == TREE else self.texts
        if oid not in known:
            raise AskGit
        return known[oid]

    def add(self, data: bytes) -> bytes:
        """Keep a tree."""
        oid = oid_of(TREE, data)
        self.trees[oid] = data
        return oid

    def text(self, *lines: str) -> str:
        """A text of lines that can be read."""
        return self.keep("".join(f"{line}\n" for line in lines))

    def keep(self, text: str) -> str:
        """Have a text that can be read."""
        self.texts[oid_of(BLOB, text.encode())] = text.encode()
        return text

    def tree(self, files: Files) -> bytes:
        """The tree of these files."""
        names: dict[str, dict[str, str]] = {}
        entries: list[tuple[str, str, bytes]] = []
        for path, content in files.items():
            name, _, rest = path.partition("/")
            if rest:
                names.setdefault(name, {})[rest] = content
            else:
                entries.append((name, _MODES.get(content[0], "100644"), oid_of("blob", content.lstrip("*@#").encode())))
        entries += [(name, "40000", self.tree(below)) for name, below in names.items()]
        entries.sort(key=lambda entry: entry[0] + "/" if entry[1] == "40000" else entry[0])
        return self.add(b"".join(f"{mode} {name}\0".encode() + oid for name, mode, oid in entries))

    def merge(self, base: Files | None, ours: Files, theirs: Files) -> MergedTrees:
        """Merge trees of files."""
        start = None if base is None else self.tree(base)
        return merge_trees(start, self.tree(ours), self.tree(theirs), self.read)


def reachable(trees: Mapping[bytes, bytes], tree: bytes) -> bool:
    """Whether each tree below one, itself included, is there."""
    below = [oid for mode, oid in parse_tree(trees[tree]).values() if mode == DIRECTORY] if tree in trees else [b""]
    return tree in trees and all(reachable(trees, oid) for oid in below)


@pytest.fixture
def store() -> Store:
    return Store()


BASE = {"a": "1", "b": "2", "d/x": "3", "d/y": "4", "d/e/z": "5", "f/g": "6"}


@pytest.mark.parametrize(
    ("ours", "theirs", "merged"),
    [
        ({"a": "A"}, {"b": "B"}, {"a": "A", "b": "B"}),
        ({"d/x": "X"}, {"d/y": "Y"}, {"d/x": "X", "d/y": "Y"}),
        ({"d/e/z": "Z"}, {"d/x": "X", "new": "n"}, {"d/e/z": "Z", "d/x": "X", "new": "n"}),
        (
            {"d/n1": "1", "d/e/n": "2"},
            {"d/n2": "3", "d/e-": "4"},
            {"d/n1": "1", "d/e/n": "2", "d/n2": "3", "d/e-": "4"},
        ),
        ({"new/x": "1"}, {"new/y": "2"}, {"new/x": "1", "new/y": "2"}),
        ({"a": "A"}, {"a": "A", "b": "B"}, {"a": "A", "b": "B"}),
        ({"a": "*1"}, {"b": "@2"}, {"a": "*1", "b": "@2"}),
        ({"a": "#1"}, {"b": "#2"}, {"a": "#1", "b": "#2"}),
        ({"a": ""}, {"b": ""}, {"a": "", "b": ""}),
        ({"d/x": ""}, {"d/y": "Y"}, {"d/x": "", "d/y": "Y"}),
        ({"d/x": "", "d/y": ""}, {"d/e/z": ""}, {"d/x": "", "d/y": "", "d/e/z": ""}),
        ({"f/g": ""}, {"d/x": "X"}, {"f/g": "", "d/x": "X"}),
        ({"f/g": "", "h": "6"}, {"d/x": "X"}, {"f/g": "", "h": "6", "d/x": "X"}),
        ({"a": ""}, {"a": "", "b": "B"}, {"a": "", "b": "B"}),
        ({"new": "1"}, {"new": "1", "b": "B"}, {"new": "1", "b": "B"}),
        ({"d/x": "X", "d/y": "Y"}, {"d/x": "X", "d/e/z": "Z"}, {"d/x": "X", "d/y": "Y", "d/e/z": "Z"}),
    ],
)
def test_paths_that_one_side_changed_are_taken_from_it(store: Store, ours: Files, theirs: Files, merged: Files) -> None:
    def changed(changes: Files) -> Files:
        return {path: content for path, content in {**BASE, **changes}.items() if content}

    for first, second in itertools.permutations([ours, theirs]):
        found = store.merge(BASE, changed(first), changed(second))
        known = set(store.trees)
        assert found.tree == store.tree(changed(merged))
        made = {oid_of(*content) for content in found.contents}
        assert found.tree in made | known
        assert set(store.trees) - known <= made


@pytest.mark.parametrize(
    ("ours", "theirs"),
    [
        pytest.param({"a": "A"}, {"a": "B"}, id="two edits of one file that cannot be read"),
        pytest.param({"a": "A"}, {"a": "*1"}, id="an edit and a mode"),
        pytest.param({"a": "#1"}, {"a": "#2"}, id="two submodules"),
        pytest.param({"a": "A"}, {"a": ""}, id="edited and deleted"),
        pytest.param({"new": "A"}, {"new": "B"}, id="two new files"),
        pytest.param({"new": "A"}, {"new/x": "B"}, id="a new file and a new directory"),
        pytest.param({"a": "", "a/x": "1"}, {"b": "B"}, id="a file becomes a directory"),
        pytest.param({"f/g": "", "f": "6"}, {"b": "B"}, id="a directory becomes a file"),
        pytest.param({"f/g": "", "f": "6"}, {"f/g": "", "f": "6", "b": "B"}, id="becomes a file on both sides"),
        pytest.param({"a": "", "n": "1"}, {"a": "", "b": "B"}, id="deleted by both, rename/delete"),
        pytest.param({"a": "", "n": "1"}, {"a": "", "m": "1"}, id="rename/rename to two names"),
        pytest.param({"a": "", "d/x": "X"}, {"a": "", "b": "B"}, id="deleted by both, and a directory not looked into"),
        pytest.param({"a": "", "n": "1"}, {"n": "1", "b": "B"}, id="rename/add of the same"),
        pytest.param({"a": "", "n": "1"}, {"b": "", "n": "1"}, id="rename/rename to one name"),
        pytest.param({"n": "1", "d/x": "X"}, {"n": "1", "b": "B"}, id="added by both, and a directory not looked into"),
        pytest.param(
            {"d/x": "", "d/y": "", "d/e/z": "", "n/x": "3", "n/y": "4"}, {"d/new": "n"}, id="renamed directory"
        ),
        pytest.param({"d/e/z": "", "z": "5"}, {"d/e/new": "n"}, id="directory renamed to the root"),
        pytest.param({"f/g": ""}, {"f/g": "G"}, id="deleted directory, edited file in it"),
        pytest.param({"f/g": "", "f/h": "6"}, {"f/g": "", "f/h": "6", "b": "B"}, id="the same rename on both sides"),
    ],
)
def test_what_git_might_see_otherwise_is_left_to_it(store: Store, ours: Files, theirs: Files) -> None:
    def changed(changes: Files) -> Files:
        removed = {path for path, content in changes.items() if not content}
        return {path: content for path, content in {**BASE, **changes}.items() if path not in removed}

    for first, second in itertools.permutations([ours, theirs]):
        with pytest.raises(AskGit):
            store.merge(BASE, changed(first), changed(second))


def edited(store: Store, name: str, count: int = 0, *, last: str = "") -> str:
    """A text of eight lines; the first `count` of them are edited, and the last one to say something else."""
    return store.text(*(f"{name} {'new' if line < count else 'old'} {line}" for line in range(7)), last or "the end")


@pytest.mark.parametrize(
    ("came", "count", "others"),
    [
        pytest.param("n", 0, {}, id="moved as it is"),
        pytest.param("x/y/n", 0, {"d/new": "n"}, id="to a new directory, with another file"),
        pytest.param("n", 3, {}, id="half of it is the same, and no other file came"),
        pytest.param("d/a", 1, {"n": "n"}, id="most of it is the same, and its name"),
    ],
)
def test_change_of_a_file_follows_it_to_where_the_other_side_moved_it(
    store: Store, came: str, count: int, others: Files
) -> None:
    rest = {path: content for path, content in BASE.items() if path != "a"}
    base, changed = ({**rest, "a": edited(store, "a", last=last)} for last in ("", "changed"))
    moved = {**rest, **others, came: edited(store, "a", count)}
    for sides in itertools.permutations([moved, changed]):
        fresh = Store()
        fresh.texts = store.texts
        found = fresh.merge(base, *sides)
        whole = fresh.trees | {oid_of(kind, data): data for kind, data in found.contents}
        assert found.tree == store.tree({**moved, came: edited(store, "a", count, last="changed")})
        assert found.texts == ([came.encode()] if count else [])
        assert reachable(whole, found.tree)


@pytest.mark.parametrize(
    "came",
    [
        pytest.param({}, id="deleted"),
        pytest.param({"n": 0, "m": 0}, id="two files of its content"),
        pytest.param({"n": 5}, id="too little is the same"),
        pytest.param({"n": 1, "m": 1}, id="two files much like it"),
        pytest.param({"d/a": 3, "m": 1}, id="the same name, another more like it"),
        pytest.param({"b/a": 0}, id="there is a file in the place of its directory"),
    ],
)
def test_file_that_may_have_gone_elsewhere_is_left_to_git(store: Store, came: Mapping[str, int]) -> None:
    rest = {"d/x": "3"}
    base, changed = ({**rest, "a": edited(store, "a", last=last)} for last in ("", "changed"))
    moved = {**rest, **{path: edited(store, "a", count) for path, count in came.items()}}
    for sides in itertools.permutations([moved, {**changed, "b": "2"}]):
        with pytest.raises(AskGit):
            store.merge(base, *sides)


def test_file_that_both_deleted_may_be_what_was_moved(store: Store) -> None:
    """git tells conflicts: one of two files that look alike was moved, and the other side deleted that one."""
    one, two = edited(store, "a"), edited(store, "a", 1)
    theirs = {"e/two": edited(store, "a", 1, last="changed")}
    for came in (edited(store, "a", last="ours"), one):
        for sides in itertools.permutations([{"c/both": came}, theirs]):
            with pytest.raises(AskGit):
                store.merge({"d/one": one, "e/two": two}, *sides)


def test_text_that_was_moved_must_be_one_line_by_line(store: Store) -> None:
    for end in ("\0\n", "\r\n", "no end"):
        base = {"a": store.keep("line\n" * 9 + end)}
        sides = {"n": store.keep("line\n" * 9 + "more\n" + end)}, {"a": store.keep("line\n" * 8 + end)}
        with pytest.raises(AskGit):
            store.merge(base, *sides)


def test_empty_file_is_not_looked_for(store: Store) -> None:
    with pytest.raises(AskGit):
        store.merge({"a": "*"}, {"n": "*"}, {"a": "*1"})


def test_directory_that_both_sides_emptied_is_gone(store: Store) -> None:
    base = {"d/e/x": "1", "d/e/y": "2", "a": "3"}
    found = store.merge(base, {"d/e/x": "1", "a": "3"}, {"d/e/y": "2", "a": "3"})
    assert found.tree == store.tree({"a": "3"})
    nothing = store.merge({"a": "1", "b": "2"}, {"a": "1"}, {"b": "2"})
    assert nothing == MergedTrees(EMPTY, [(TREE, b"")], [])


def test_side_without_changes_needs_no_reading(store: Store) -> None:
    base, other = store.tree(BASE), store.tree({"a": "1"})
    for ours, theirs in ((base, other), (other, base)):
        assert merge_trees(base, ours, theirs, store.read) == MergedTrees(other)
    assert store.asked == []


def test_no_base_is_an_empty_tree(store: Store) -> None:
    found = store.merge(None, {"a": "1", "d/x": "2"}, {"b": "3", "d/y": "4"})
    assert found.tree == store.tree({"a": "1", "d/x": "2", "b": "3", "d/y": "4"})


def test_only_directories_that_both_changed_are_read(store: Store) -> None:
    ours, theirs = {**BASE, "d/e/z": "Z", "d/x": "X", "f/g": "G"}, {**BASE, "d/e/new": "N"}
    store.merge(BASE, ours, theirs)
    assert len(store.asked) == 9
    store.merge(BASE, {**BASE, "d/x": "X"}, {**BASE, "f/g": "G"})
    assert len(store.asked) == 12


def test_too_many_trees_or_one_that_is_missing_is_left_to_git(store: Store) -> None:
    def wide(count: int, *names: str) -> Files:
        return {f"d{number}/{name}": f"{number}" for number in range(count) for name in names}

    enough = TREES_MAX // 3 - 1
    store.merge(wide(enough, "x"), wide(enough, "x", "y"), wide(enough, "x", "z"))
    more = TREES_MAX // 3 + 1
    with pytest.raises(AskGit):
        store.merge(wide(more, "x"), wide(more, "x", "y"), wide(more, "x", "z"))
    base, ours, theirs = (store.tree({**BASE, name: "1"}) for name in ("x", "y", "z"))
    del store.trees[theirs]
    with pytest.raises(AskGit):
        merge_trees(base, ours, theirs, store.read)


def test_large_directory_is_merged_up_to_a_bound(store: Store) -> None:
    many = {f"file-{number:06}": str(number) for number in range(TREE_BYTES_MAX // 100)}
    with pytest.raises(AskGit):
        store.merge(many, {**many, "a": "1"}, {**many, "z": "2"})
    some = {name: many[name] for name in itertools.islice(many, len(many) // 2)}
    assert store.merge(some, {**some, "a": "1"}, {**some, "z": "2"}).tree == store.tree({**some, "a": "1", "z": "2"})


@pytest.mark.parametrize("what", ["old mode", "padded mode", "empty directory", "order", "twice", "cut", "no name"])
def test_tree_that_git_would_not_write_is_left_to_it(store: Store, what: str) -> None:
    oid = b"\1" * 20
    odd = {
        "old mode": b"100664 m\0" + oid,
        "padded mode": b"040000 m\0" + oid,
        "empty directory": b"40000 m\0" + EMPTY,
        "order": b"100644 n\0" + oid + b"100644 m\0" + oid,
        "twice": b"100644 m\0" + oid + b"100644 m\0" + oid,
        "cut": b"100644 m\0" + oid[:-1],
        "no name": b"100644 \0" + oid,
    }[what]
    base, ours = store.tree({"a": "1"}), store.tree({"a": "2"})
    theirs = store.add(store.trees[base] + odd)
    for sides in ((base, ours, theirs), (theirs, ours, base)):
        with pytest.raises(AskGit):
            merge_trees(*sides, store.read)


def test_trees_that_an_earlier_merge_read_are_not_read_again_and_count_as_if_they_were(store: Store) -> None:
    parsed = new_parsed()
    base, ours = store.tree(BASE), store.tree({**BASE, "d/e/z": "Z"})
    for name in ("one", "two"):
        store.asked.clear()
        merged = merge_trees(base, ours, store.tree({**BASE, f"d/e/{name}": "N"}), store.read, parsed)
        assert merged.tree == store.tree({**BASE, "d/e/z": "Z", f"d/e/{name}": "N"})
    assert len(store.asked) == 3
    many = {f"file-{number:06}": str(number) for number in range(TREE_BYTES_MAX // 100)}
    large = [store.tree({**many, **more}) for more in ({}, {"a": "1"}, {"z": "2"})]
    for _ in range(3):
        with pytest.raises(AskGit):
            merge_trees(*large, store.read, parsed)
