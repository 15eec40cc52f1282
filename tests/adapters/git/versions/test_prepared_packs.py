"""Packs that were prepared combine to the same objects, as git judges them; where that fails, git does without."""

from __future__ import annotations

import asyncio
import os
import resource
import shutil
from pathlib import Path
from random import Random

import pytest

from meshnode.base.errors import Corrupt
from meshnode.core.upkeep import PackFacts, size_of
from meshnode.git.process.command import GitCommands
from meshnode.git.process.python_module import start_module
from meshnode.git.replica import prepared_packs, upkeep
from meshnode.git.replica.prepared_packs import MODULE, is_worth_preparing
from meshnode.git.versions import chains
from meshnode.git.versions.main import prepare
from tests.adapters.git.processes import children
from tests.adapters.git.replica.test_upkeep import many_packs, objects, pack_files
from tests.chaos.packs import Delta, make_billion_paths, make_commit, make_file, make_pack, make_tree
from tests.contract.replica_fixtures import KEY, GitTestDisk, git, git_disk, make_source, source

__all__ = ["git_disk", "source"]

FILE_BYTES = 20_000
PATHS = [b"long", b"in/side/long", b'"a line\\nbreak and\\ta tab"', b"twin"]


@pytest.fixture(autouse=True)
def however_few_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(prepared_packs, "BYTES_MIN", 0)


def add_history(repository: Path, seed: int, commits: int = 40) -> None:
    """Three branches that edit long files, take edits back, copy and merge; a pack for a few commits, now and then with deltas."""
    chance, stream = Random(seed), b""
    first = {path: chance.randbytes(FILE_BYTES) for path in PATHS}
    states: dict[int, list[tuple[int, dict[bytes, bytes]]]] = {branch: [(0, first)] for branch in range(3)}
    for mark in range(1, commits):
        branch, draw = chance.randrange(3), chance.random()
        (parent, files), (other, theirs) = states[branch][-1], states[(branch + 1) % 3][-1]
        files, path, at = dict(files), chance.choice(PATHS), chance.randrange(FILE_BYTES)
        if draw < 0.1:
            files = chance.choice(states[branch])[1]
        elif draw < 0.25:
            files[path] = theirs[chance.choice([path, *PATHS])]
        else:
            files[path] = files[path][:at] + chance.randbytes(50) + files[path][at + chance.randrange(60) :]
        stream += b"commit refs/heads/b%d\nmark :%d\ncommitter A <a@example.com> %d +0000\ndata 0\n" % (
            branch,
            mark,
            mark,
        )
        stream += b"from :%d\n" % parent * bool(parent) + b"merge :%d\n" % other * bool(
            parent and other and 0.1 < draw < 0.2
        )
        stream += b"".join(
            b"M 100644 inline %b\ndata %d\n%b\n" % (name, len(data), data) for name, data in files.items()
        )
        stream += b"get-mark :%d\n" % mark
        states[branch].append((mark, files))
    scratch = repository.with_name("scratch.git")
    object_format = git("rev-parse", "--show-object-format", git_dir=repository).decode().strip()
    git("init", "-q", "--bare", f"--object-format={object_format}", git_dir=scratch)
    tips = git("fast-import", "--quiet", git_dir=scratch, stdin=stream).split()
    for start in range(0, len(tips), 3):
        revisions = b"\n".join([*tips[start : start + 3], *(b"^" + tip for tip in tips[:start]), b""])
        manner = ["--delta-base-offset"] if chance.random() < 0.2 else ["--window=0", "--no-reuse-delta"]
        git(
            "pack-objects",
            "-q",
            "--revs",
            *manner,
            str(repository / "objects/pack/pack"),
            git_dir=scratch,
            stdin=revisions,
        )
    shutil.rmtree(scratch)


def contents(repository: Path) -> bytes:
    return git("cat-file", "--batch-all-objects", "--batch", git_dir=repository)


def bare(path: Path, packs: list[bytes]) -> tuple[Path, list[str]]:
    """The directory of packs of a new repository, and the names of these, of which each is younger than the one before."""
    git("init", "-q", "--bare", git_dir=path)
    names = [f"pack-{git('index-pack', '--stdin', git_dir=path, stdin=pack).split()[1].decode()}" for pack in packs]
    for age, name in enumerate(names):
        os.utime(path / f"objects/pack/{name}.pack", (age, age))
    return path / "objects/pack", names


def bases(repository: Path) -> dict[str, str]:
    """What each object is a delta on; zeros for none."""
    told = git("cat-file", "--batch-all-objects", "--batch-check=%(objectname) %(deltabase)", git_dir=repository)
    return dict(line.split() for line in told.decode().splitlines())


def edits(count: int, *, parent=None, text: bytes = Random(3).randbytes(FILE_BYTES), name: str = "file"):
    """Commits in a row, each as its commit, tree and file."""
    rows = []
    for number in range(count):
        file = make_file(text := text + b"%d %b\n" % (number, str(parent).encode()))
        tree = make_tree({name: file})
        rows.append([commit := make_commit(parent, "edit", tree), tree, file])
        parent = commit.oid
    return rows


@pytest.mark.parametrize("has_bitmap", [False, True])
@pytest.mark.parametrize("object_format", ["sha1", "sha256"])
async def test_a_combination_has_the_same_objects_and_few_of_them_whole(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    object_format: str,
    has_bitmap: bool,
) -> None:
    disk = GitTestDisk(tmp_path / "data", make_source(tmp_path / "source.git", object_format), GitCommands())
    stores = await many_packs(disk, object_format)
    repository, lists = disk.repository(KEY), []
    add_history(repository, 1)
    before = contents(repository)

    async def prepare_packs(*given):
        lists.append(await prepared_packs.prepare_packs(*given))
        return lists[-1]

    monkeypatch.setattr(upkeep, "prepare_packs", prepare_packs)
    monkeypatch.setattr(upkeep, "BITMAP_OBJECTS_MIN", 0 if has_bitmap else 10_000)
    await stores.upkeep.combine(KEY, packs := await stores.upkeep.packs(KEY))

    (made,) = await stores.upkeep.packs(KEY)
    assert [b" in/side/long\n" in listed for listed in lists] == [True], caplog.text
    assert contents(repository) == before
    assert made.size_bytes < size_of(packs) / 2
    assert (f"{made.name}.bitmap" in pack_files(repository)) == has_bitmap
    assert await stores.reader.fsck(KEY) == []
    assert (list((disk.data / "incoming").iterdir()), children()) == ([], [])


@pytest.mark.parametrize("seed", range(2, 8))
def test_drawn_histories_keep_every_object_in_packs_that_git_finds_sound(tmp_path: Path, seed: int) -> None:
    directory, _ = bare(repository := tmp_path / "one.git", [])
    add_history(repository, seed)
    before = contents(repository)
    listed = prepare(directory, [path.stem for path in directory.glob("*.idx")], "sha1")
    assert list(directory.glob("*-edited.idx"))
    git("verify-pack", *map(str, directory.glob("*.idx")), git_dir=repository)
    assert contents(repository) == before
    assert {line.split()[0].decode() for line in listed.split(b"\n")[:-1]} == bases(repository).keys()


def test_each_version_stands_on_the_next_up_to_a_depth_and_a_branch_on_a_whole_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(chains, "DEPTH_MAX", 2)
    side, main = edits(1, parent="1" * 40), edits(5)
    prepare(*bare(tmp_path, [make_pack(row) for row in (*side, *main)]), "sha1")
    found, files = bases(tmp_path), [row[2].oid for row in main]
    assert [found[oid] for oid in files] == [files[1], "0" * 40, files[3], files[4], "0" * 40]
    assert found[side[0][2].oid] == files[1]


def test_no_more_deltas_are_held_than_there_is_room_for(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(chains, "HELD_BYTES_MAX", 100)
    prepare(*bare(tmp_path, [make_pack(row) for row in edits(6)]), "sha1")
    assert len(bases(tmp_path)) == 18
    assert len(set(bases(tmp_path).values()) - {"0" * 40}) == 2


def test_a_delta_that_does_not_make_its_object_is_not_taken(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    right = chains.make_delta
    monkeypatch.setattr(chains, "make_delta", lambda base, target: right(base, target[:-1] + b"?"))
    prepare(*bare(tmp_path, [make_pack(row) for row in edits(3)]), "sha1")
    assert set(bases(tmp_path).values()) == {"0" * 40}


def test_names_are_found_through_trees_that_are_deltas(tmp_path: Path) -> None:
    (first, old, one), (second, new, other) = edits(2, name="a name")
    listed = prepare(*bare(tmp_path, [make_pack([first, second, old, Delta(old, new), one, other])]), "sha1")
    assert f"{other.oid} aname\n".encode() in listed


def test_a_tree_that_names_the_same_a_billion_times_is_walked_once(tmp_path: Path) -> None:
    levels = make_billion_paths(b"again")
    listed = prepare(*bare(tmp_path, [make_pack([make_commit(None, "wide", levels[-1]), *levels])]), "sha1")
    assert listed.count(b"\n") == 11


def test_an_index_that_leads_to_another_object_gets_no_new_checksum(tmp_path: Path) -> None:
    rows = edits(3)
    directory, names = bare(tmp_path, [make_pack([one for row in rows for one in row])])
    index = bytearray((path := directory / f"{names[0]}.idx").read_bytes())
    order = sorted(one.oid for row in rows for one in row)
    one, other = (1032 + 9 * 24 + 4 * order.index(row[2].oid) for row in rows[:2])
    index[one : one + 4], index[other : other + 4] = index[other : other + 4], index[one : one + 4]
    path.unlink()
    path.write_bytes(index)
    with pytest.raises(Corrupt, match="damaged entry"):
        prepare(directory, names, "sha1")


@pytest.mark.parametrize("fault", ["dies", "not started", "too slow", "disk full", "no memory"])
async def test_git_does_without_a_process_that_fails(
    git_disk: GitTestDisk, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, fault: str
) -> None:
    stores = await many_packs(git_disk)
    add_history(repository := git_disk.repository(KEY), 1, 12)
    before = objects(repository)

    def start(name, *args, environment):
        if fault == "not started":
            raise BlockingIOError("no more processes")
        process = start_module("no.such.module" if fault == "dies" else name, *args, environment=environment)
        if fault == "disk full":
            resource.prlimit(process.pid, resource.RLIMIT_FSIZE, (100, 100))
        return process

    monkeypatch.setattr(prepared_packs, "start_module", start)
    monkeypatch.setattr(prepared_packs, "DEADLINE_MS", 1 if fault == "too slow" else 60_000)
    if fault == "no memory":
        monkeypatch.setattr(prepared_packs, "MEMORY_BYTES_MAX", 1 << 20)
        git("index-pack", "--stdin", git_dir=repository, stdin=make_pack([make_commit(None, "x" * (7 << 20))]))
        before = objects(repository)
    report = await stores.upkeep.combine(KEY, await stores.upkeep.packs(KEY))
    assert (report.packs_after, objects(repository)) == (1, before)
    assert "packs_not_prepared" in caplog.text
    assert (list((git_disk.data / "incoming").iterdir()), children()) == ([], [])


async def test_a_combination_that_nobody_waits_for_ends_the_process(
    git_disk: GitTestDisk, monkeypatch: pytest.MonkeyPatch
) -> None:
    stores = await many_packs(git_disk)
    before = pack_files(git_disk.repository(KEY))

    def start(*args, environment):
        combining.cancel()
        return start_module(*args, environment=environment)

    monkeypatch.setattr(prepared_packs, "start_module", start)
    combining = asyncio.ensure_future(stores.upkeep.combine(KEY, await stores.upkeep.packs(KEY)))
    with pytest.raises(asyncio.CancelledError):
        await combining
    assert pack_files(git_disk.repository(KEY)) == before
    assert (list((git_disk.data / "incoming").iterdir()), children()) == ([], [])


def test_a_process_whose_node_is_gone_touches_nothing(tmp_path: Path) -> None:
    directory, names = bare(tmp_path, [make_pack(row) for row in edits(2)])
    before = pack_files(tmp_path)
    with start_module(MODULE, str(directory), "sha1", str(os.getppid()), str(1 << 30)) as process:
        assert process.communicate("\n".join(names).encode()) == (b"", b"")
    assert pack_files(tmp_path) == before


@pytest.mark.parametrize(
    ("packs", "is_worth"),
    [
        ([(200, 1 << 20)] * 5, True),
        ([(200, 1 << 20)] * 5 + [(100_000, 20 << 20)], True),
        ([(200, 1 << 20)] * 3, False),
        ([(1_600, 1 << 20)] * 40, False),
        ([(200, 1 << 20)] * 5 + [(200_000, 20 << 20)], False),
        ([(200, 1 << 30)] * 2, False),
    ],
    ids=["long files", "beside an older pack", "few", "short files", "very many objects", "very many bytes"],
)
def test_only_megabytes_of_long_objects_are_prepared(monkeypatch: pytest.MonkeyPatch, packs, is_worth: bool) -> None:
    monkeypatch.undo()
    assert is_worth_preparing([PackFacts("pack", count, size_bytes=size) for count, size in packs]) == is_worth
