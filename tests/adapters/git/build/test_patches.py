"""A patch that is applied to the files around its paths gives what git makes of it with the whole tree in its index."""

from __future__ import annotations

import os
import random
import subprocess
import tempfile
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

import pytest

from meshnode.base.errors import InvalidRequest
from meshnode.base.ids import ObjectId
from meshnode.config import OperationSettings
from meshnode.ports import Patch
from tests.adapters.git.build.test_workshop import KEY, Site
from tests.adapters.git.sample import git

SEEDS = int(os.environ.get("PATCH_SEEDS", "40"))
NAMES = (b"a", b"b", b"a.b", b"t\tab \xe4", b"[ab]*")
KINDS = ("add", "add", "edit", "edit", "edit", "move", "copy", "delete", "mode")
Files = dict[bytes, tuple[str, bytes]]


def put(files: Files, path: bytes, file: tuple[str, bytes]) -> None:
    """Whatever is in its way goes."""
    for other in list(files):
        if other.startswith(path + b"/") or path.startswith(other + b"/"):
            del files[other]
    files[path] = file


def changed(files: Files, draw: random.Random, steps: int, kinds: Sequence[str] = KINDS) -> Files:
    files = dict(files)
    for _ in range(steps):
        new = b"/".join(draw.choices(NAMES, k=draw.randint(1, 3)))
        step = draw.choice(kinds) if files else "add"
        if step == "add":
            mode = draw.choice(["100644"] * 5 + ["120000", "160000"])
            put(files, new, (mode, b"".join(b"%d\n" % draw.randrange(10**6) for _ in range(12))))
            continue
        old = draw.choice(sorted(files))
        mode, text = files[old]
        if step == "edit":
            lines = text.splitlines(keepends=True)
            lines[draw.randrange(len(lines))] = draw.choice([b"%d\n"] * 5 + [b"\0%d\n"]) % draw.randrange(10**6)
            files[old] = (mode, b"".join(lines))
        elif step == "mode":
            files[old] = (draw.choice(["100755", "120000"]), text)
        elif step == "delete":
            del files[old]
        else:
            put(files, new, files.pop(old) if step == "move" else files[old])
    return files


def tree_of(site: Site, files: Files) -> ObjectId:
    stream = [b"commit refs/heads/made\ncommitter A <a@b> 1 +0000\ndata 0\n"]
    for path, (mode, text) in files.items():
        quoted = b'"%b"' % path.replace(b"\t", rb"\t")
        if mode == "160000":
            stream.append(b"M 160000 %b %b\n" % (text.hex()[:40].encode(), quoted))
        else:
            stream.append(b"M %b inline %b\ndata %d\n%b\n" % (mode.encode(), quoted, len(text), text))
    git("fast-import", "--quiet", "--force", path=site.path, stdin=b"".join(stream))
    return site.id_of("made^{tree}")


def by_git(site: Site, tree: ObjectId, patch: Path) -> tuple[str, object]:
    index = {"GIT_INDEX_FILE": str(patch.with_name("index")), "GIT_DIR": str(site.path)}
    empty = Path(tempfile.mkdtemp(dir=patch.parent))
    git("read-tree", tree, path=site.path, environment=index)
    for how, options in (("fits", []), ("merged", ["--3way"])):
        try:
            git("apply", "--cached", *options, str(patch), path=empty, environment=index)
        except subprocess.CalledProcessError:
            continue
        return how, git("write-tree", path=site.path, environment=index).decode().strip()
    stages = git("ls-files", "--unmerged", "-z", path=site.path, environment=index)
    return ("conflicts", stages) if stages else ("refused", None)


async def by_us(site: Site, tree: ObjectId, patch: Path) -> object:
    async with site.workshops.open(KEY, "sha1") as workshop:
        try:
            made = await workshop.patches.apply(tree, Patch(number=1, author=b"", message=b"", path=str(patch)))
        except InvalidRequest:
            return None
    stages = [(stage, one.path) for one in made.conflicts for stage in one.stages]
    lines = [f"{stage.mode} {stage.oid} {stage.number}\t".encode() + path + b"\0" for stage, path in stages]
    return b"".join(lines) or made.tree


@pytest.fixture
async def site(tmp_path: Path):
    site = Site(tmp_path / "data", OperationSettings())
    yield site
    await site.workshops.close()
    await site.pool.close()


async def test_drawn_patches_end_as_with_git(site: Site, tmp_path: Path) -> None:
    patch, ends = tmp_path / "patch", Counter()
    for seed in range(SEEDS):
        draw = random.Random(seed)
        base = changed({}, draw, draw.randint(0, 8), ["add"])
        sides = [tree_of(site, files) for files in (base, changed(base, draw, draw.randint(1, 3)))]
        patch.write_bytes(git("diff-tree", "-p", "--binary", "-C", "--find-copies-harder", *sides, path=site.path))
        onto = tree_of(site, changed(base, draw, draw.randint(0, 6), KINDS if seed % 2 else ["edit"]))
        how, expected = by_git(site, onto, patch)
        assert await by_us(site, onto, patch) == expected, (seed, how)
        ends[how] += 1
    assert set(ends) == {"fits", "merged", "conflicts", "refused"}, ends


def creating(path: str) -> str:
    return f"diff --git a/{path} b/{path}\nnew file mode 100644\n--- /dev/null\n+++ b/{path}\n@@ -0,0 +1 @@\n+new\n"


@pytest.mark.parametrize(
    ("text", "how"),
    [
        (creating("d/new"), "fits"),
        (creating("d"), "refused"),
        (creating("d/file/below"), "refused"),
        (creating("link/below"), "refused"),
        (creating("module/below"), "refused"),
        (creating("../out"), "refused"),
        (creating("d/.git/config"), "refused"),
        ("--- a/d/file.orig\n+++ b/d/file\n@@ -1 +1 @@\n-old\n+new\n", "fits"),
        ("diff --git a/d/file b/e\n--- a/d/file\n+++ b/e\n@@ -1 +1 @@\n-old\n+new\n", "fits"),
        ("diff --git a/d/file b/d/file\n--- a/d/file\n+++ b/d/file\n@@ -1,9 +1 @@\n-old\n", "refused"),
    ],
)
async def test_patches_that_were_written_by_hand_end_as_with_git(
    site: Site, tmp_path: Path, text: str, how: str
) -> None:
    file = ("100644", b"old\n")
    tree = tree_of(
        site, {b"d/file": file, b"d/other": file, b"link": ("120000", b"d"), b"module": ("160000", b"m" * 20)}
    )
    (patch := tmp_path / "patch").write_text(text)
    assert by_git(site, tree, patch) == (how, await by_us(site, tree, patch))


async def test_attributes_above_a_file_count_no_more_than_with_git(site: Site, tmp_path: Path) -> None:
    """They are not in the index: in a bare repository git reads none."""
    attributes = {b"d/.gitattributes": ("100644", b"file merge=union\n")}
    base, theirs, ours = (tree_of(site, {**attributes, b"d/e/file": ("100644", b"%d\n" % n)}) for n in range(3))
    (patch := tmp_path / "patch").write_bytes(git("diff-tree", "-p", base, theirs, path=site.path))
    assert await by_us(site, ours, patch) == by_git(site, ours, patch)[1]


async def test_a_path_too_deep_to_be_removed_is_not_checked_out(site: Site, tmp_path: Path) -> None:
    path = "d/" * 1_000 + "file"
    (patch := tmp_path / "patch").write_text(creating(path))
    assert await by_us(site, tree_of(site, {path.encode(): ("100644", b"old\n")}), patch) is None
    await site.workshops.close()
    assert list(site.incoming.iterdir()) == []


@pytest.mark.parametrize(
    "path",
    [
        "link/No space left on device",
        "No space left on device",
        "Out of diskspace",
        "Disk quota exceeded",
        f"../could not read {'a' * 40}",
        "link/failed to read",
        "link/it is corrupt",
    ],
)
async def test_a_path_says_nothing_of_the_disk(site: Site, tmp_path: Path, path: str) -> None:
    in_the_way = "other" if "/" in path else path
    tree = tree_of(site, {b"link": ("120000", b"d"), f"{in_the_way}/file".encode(): ("100644", b"old\n")})
    (patch := tmp_path / "patch").write_text(creating(path))
    assert await by_us(site, tree, patch) is None


async def test_directories_that_a_patch_does_not_name_are_not_read(site: Site, tmp_path: Path) -> None:
    missing = f"040000 tree {'1' * 40}\tfar\n".encode()
    tree = ObjectId(git("mktree", "--missing", path=site.path, stdin=missing).decode().strip())
    (patch := tmp_path / "patch").write_text(creating("d/new"))
    assert await by_us(site, tree, patch) not in {None, tree}
