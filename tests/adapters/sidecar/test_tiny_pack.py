"""A tiny repository is packed without a git process: exactly what git would pack, or not at all."""

import os
import subprocess
import zlib
from random import Random

import pytest

from meshnode.engine.write.shared_rounds import SMALL_BYTES_MAX
from meshnode.git.replica.pack_parser import OBJECTS_MAX
from meshnode.sidecar.migration.tiny_pack import pack_if_tiny
from tests.adapters.sidecar.foreign import commit, git, make_bare


def pack_of(bare, object_format="sha1"):
    tips = git("for-each-ref", "--format=%(objectname)", cwd=bare).split()
    return pack_if_tiny(bare / "objects", object_format, tips)


def put_tree(bare, branch, rows):
    made = git("commit-tree", git("mktree", cwd=bare, stdin=rows), "-m", branch, cwd=bare)
    git("update-ref", f"refs/heads/{branch}", made, cwd=bare)


@pytest.mark.parametrize("object_format", ["sha1", "sha256"])
def test_it_has_what_references_lead_to_packed_or_loose_and_nothing_else(tmp_path, object_format):
    args = (f"--object-format={object_format}",)
    bare = make_bare(tmp_path / "a.git", args=args)
    for number in range(4):
        commit(bare, "main", "a line that all have\n" * 50 + str(number))
    commit(bare, "gone", "a secret")
    git("repack", "-adq", cwd=bare)
    git("update-ref", "-d", "refs/heads/gone", cwd=bare)
    tip = commit(bare, "main", "loose")
    git("tag", "-a", "-m", "object 00\nparent 00", "v1", commit(bare, "tagged", "only by the tag"), cwd=bare)
    git("update-ref", "-d", "refs/heads/tagged", cwd=bare)
    below = git("rev-parse", "main~2^{tree}", cwd=bare)
    put_tree(bare, "deep", f"040000 tree {below}\tdir\n160000 commit {'1' * len(tip)}\tmodule\n")

    copy = make_bare(tmp_path / "b.git", commits=0, args=args)
    subprocess.run(
        ["git", "index-pack", "--stdin", "--strict"], cwd=copy, input=pack_of(bare, object_format), check=True
    )

    came = git("cat-file", "--batch-all-objects", "--batch-check=%(objectname)", cwd=copy).split()
    assert sorted(came) == sorted(git("rev-list", "--all", "--objects", "--no-object-names", cwd=bare).split())


@pytest.mark.parametrize("harm", ["missing", "garbage", "another object", "a pipe", "inflates to much"])
def test_a_loose_object_that_is_not_what_it_is_called_is_left_to_git(tmp_path, harm):
    bare = make_bare(tmp_path / "a.git")
    assert pack_of(bare) is not None
    blob = git("rev-parse", "main:file.txt", cwd=bare)
    path = bare / "objects" / blob[:2] / blob[2:]
    path.unlink()
    if harm == "a pipe":
        os.mkfifo(path)
    elif harm != "missing":
        contents = {"another object": b"blob 1\0x", "inflates to much": b"blob 50000000\0" + bytes(50_000_000)}
        path.write_bytes(zlib.compress(contents[harm]) if harm in contents else b"garbage")
    assert pack_of(bare) is None


def test_a_tree_that_is_none_is_left_to_git_and_not_searched_through(tmp_path):
    bare = make_bare(tmp_path / "a.git")
    tree = git("hash-object", "-w", "-t", "tree", "--literally", "--stdin", cwd=bare, stdin="7" * 100_000)
    assert pack_if_tiny(bare / "objects", "sha1", [tree]) is None


def test_a_damaged_pack_is_left_to_git(tmp_path):
    bare = make_bare(tmp_path / "a.git")
    git("repack", "-adq", cwd=bare)
    (pack,) = bare.rglob("*.pack")
    data = pack.read_bytes()
    pack.unlink()
    pack.write_bytes(data[:40] + bytes([data[40] ^ 1]) + data[41:])
    assert pack_of(bare) is None


@pytest.mark.parametrize(("files", "size"), [(OBJECTS_MAX, 1), (4, SMALL_BYTES_MAX // 3)])
def test_many_objects_or_bytes_are_left_to_git(tmp_path, files, size):
    bare = make_bare(tmp_path / "a.git")
    paths = [tmp_path / f"file{number}" for number in range(files)]
    for path in paths:
        path.write_bytes(path.name.encode() + Random(path.name).randbytes(size))
    blobs = git("hash-object", "-w", *map(str, paths), cwd=bare).split()
    put_tree(bare, "large", "".join(f"100644 blob {blob}\t{blob}\n" for blob in blobs))
    assert pack_of(bare) is None
