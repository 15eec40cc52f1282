"""What is taken of archives of repositories as people have them, and what is only told."""

from __future__ import annotations

import asyncio
import gzip
import io
import lzma
import os
import shutil
import signal
import subprocess
import tarfile
from pathlib import Path
from random import Random

import pytest

from meshnode.base.errors import Hindered, InvalidRequest, MeshError, Overloaded, TooLarge
from meshnode.git.replica import archive_process
from meshnode.git.replica.archive import NO_END_MARK, Archive, extract

A, B = "a" * 40, "b" * 40
REFERENCES = {"refs/heads/trunk": A, "refs/heads/topic": B, "refs/tags/v1": B}


def git(place: Path, *args: str) -> None:
    subprocess.run(["git", *args], cwd=place, check=True, capture_output=True)


def tar_of(place: Path, mode: str = "w", more: dict[str, bytes] | None = None) -> bytes:
    made = io.BytesIO()
    with tarfile.open(fileobj=made, mode=mode) as tar:
        tar.add(place, arcname=place.name)
        for name, data in (more or {}).items():
            member = tarfile.TarInfo(f"{place.name}/{name}")
            member.size = len(data)
            tar.addfile(member, io.BytesIO(data))
    return made.getvalue()


def unpacked(place: Path, data: bytes) -> Archive:
    place.with_suffix(".tar").write_bytes(data)
    shutil.rmtree(place.with_suffix(".out"), ignore_errors=True)
    return extract(place.with_suffix(".tar"), place.with_suffix(".out"), 1 << 20)


def packed(place: Path) -> Archive:
    return unpacked(place, tar_of(place))


@pytest.fixture
def bare(tmp_path: Path) -> Path:
    git(tmp_path, "init", "--quiet", "--bare", "--template=", "--initial-branch=trunk", "project.git")
    return tmp_path / "project.git"


@pytest.fixture
def used(bare: Path) -> Path:
    """With `REFERENCES`, packed and loose."""
    (bare / "packed-refs").write_text(f"{B} refs/heads/trunk\n{B} refs/tags/v1\n")
    (bare / "refs/heads/trunk").write_text(f"{A}\n")
    (bare / "refs/heads/topic").write_text(f"{B}\n")
    return bare


def test_a_repository_without_commits_is_one(bare: Path) -> None:
    assert packed(bare) == Archive(
        object_format="sha1", references={}, default_branch="refs/heads/trunk", left_out=(), gap=""
    )
    assert (bare.with_suffix(".out") / "HEAD").read_text() == "ref: refs/heads/trunk\n"


def test_hooks_and_settings_are_named_and_their_values_are_not(bare: Path) -> None:
    (bare / "hooks").mkdir(exist_ok=True)
    (bare / "hooks" / "pre-receive").write_text("#!/bin/sh\n")
    git(bare, "config", "receive.denyNonFastForwards", "true")
    git(bare, "config", "remote.up stream.url", "https://user:secret@example.org/")
    with (bare / "config").open("a") as config:
        config.write("[include] path = elsewhere\n")
    assert packed(bare).left_out == (
        "hook pre-receive",
        "setting receive.denyNonFastForwards",
        "setting remote.up stream.url",
        "setting include.path",
    )


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_settings_of_other_systems_are_read(bare: Path, encoding: str, end: str) -> None:
    text = f"[core]{end}\trepositoryformatversion = 1{end}[extensions]{end}\tobjectFormat = SHA256{end}"
    (bare / "config").write_text(text, encoding=encoding, newline="")
    assert packed(bare).object_format == "sha256"


@pytest.mark.parametrize(
    ("name", "advice"),
    [
        ("shallow", "--unshallow"),
        ("objects/info/alternates", "git repack -a -d"),
        (f"objects/pack/pack-{'a' * 40}.promisor", "git clone --mirror"),
    ],
)
def test_why_objects_may_be_missing_is_told_with_what_to_do(bare: Path, name: str, advice: str) -> None:
    (bare / name).parent.mkdir(parents=True, exist_ok=True)
    (bare / name).write_text("x\n")
    assert advice in packed(bare).gap


def test_references_in_a_table_are_refused_with_what_to_do(bare: Path) -> None:
    with (bare / "config").open("a") as config:
        config.write("[extensions]\n\trefStorage = reftable\n")
    with pytest.raises(InvalidRequest, match="git refs migrate"):
        packed(bare)


def test_an_archive_that_unpacks_to_too_much_is_refused_before_anything_is_written(bare: Path) -> None:
    (bare / "objects" / "pack" / f"pack-{'a' * 40}.pack").write_bytes(bytes(1 << 20))
    with pytest.raises(Overloaded, match="unpacks to too much"):
        packed(bare)
    assert not bare.with_suffix(".out").exists()


@pytest.mark.parametrize("mode", ["w", "w:gz", "w:bz2", "w:xz"])
def test_an_archive_that_is_cut_short_never_gives_fewer_references_without_a_word(used: Path, mode: str) -> None:
    whole = tar_of(used, mode)
    end = len(whole.rstrip(b"\0")) if mode == "w" else len(whole) - 1
    for length in (*range(0, end, 128 if mode == "w" else 16), end):
        try:
            found = unpacked(used, whole[:length])
        except InvalidRequest:
            continue
        assert (mode, length % 512, found.left_out[0]) == ("w", 0, NO_END_MARK)
    found = unpacked(used, whole)
    assert found.references == REFERENCES
    assert NO_END_MARK not in found.left_out


@pytest.mark.parametrize("compress", [bytes, gzip.compress])
def test_an_archive_without_an_end_mark_is_taken_as_tar_takes_it(used: Path, compress) -> None:
    whole = tar_of(used)
    with tarfile.open(fileobj=io.BytesIO(whole)) as tar:
        tar.getmembers()
        end = tar.offset
    found = unpacked(used, compress(whole[:end]))
    assert found.references == REFERENCES
    assert found.left_out[0] == NO_END_MARK


@pytest.mark.parametrize("mode", ["w:gz", "w:bz2", "w:xz"])
def test_a_compressed_archive_with_a_changed_byte_is_refused_or_says_the_same(used: Path, mode: str) -> None:
    whole, chance = tar_of(used, mode), Random(19)
    for _ in range(150):
        damaged = bytearray(whole)
        damaged[chance.randrange(len(whole))] ^= 1 << chance.randrange(8)
        try:
            found = unpacked(used, bytes(damaged))
        except InvalidRequest:
            continue
        assert found.references == REFERENCES


def test_a_checksum_far_behind_the_last_file_is_checked(used: Path) -> None:
    whole = gzip.compress(tar_of(used) + bytes(1 << 20), compresslevel=0)
    with pytest.raises(InvalidRequest, match="CRC"):
        unpacked(used, whole.replace(A.encode(), B.encode()))


@pytest.mark.parametrize("block", [b"x" * 512, bytes(512)], ids=["overwritten", "zeroed"])
def test_a_damaged_header_does_not_end_the_list(used: Path, block: bytes) -> None:
    whole = tar_of(used)
    with tarfile.open(fileobj=io.BytesIO(whole)) as tar:
        at = tar.getmember("project.git/refs/heads/topic").offset
    with pytest.raises(InvalidRequest, match="cut short or damaged"):
        unpacked(used, whole[:at] + block + whole[at + 512 :])


@pytest.mark.parametrize(
    ("start", "advice"),
    [(b"PK\3\4", "zip"), (b"\x28\xb5\x2f\xfd", "zstd"), (b"# v2 git bundle\n", "CreateFromBundle")],
)
def test_another_kind_of_file_is_named(bare: Path, start: bytes, advice: str) -> None:
    with pytest.raises(InvalidRequest, match=advice):
        unpacked(bare, start + bytes(2_000))


@pytest.mark.parametrize("name", ["BZh9.git", "two..dots.git", "objects"])
def test_the_repository_may_have_any_name(used: Path, name: str) -> None:
    assert packed(used.rename(used.with_name(name))).references == REFERENCES


def test_what_macos_adds_is_passed_over(used: Path) -> None:
    added = dict.fromkeys(["._HEAD", "refs/.DS_Store", "refs/heads/._trunk", "refs/heads/trunk.lock"], b"\0\5")
    found = unpacked(used, tar_of(used, more=added))
    assert (found.references, found.left_out) == (REFERENCES, ())


def test_references_that_share_a_file_all_come(used: Path) -> None:
    (used / "refs/heads/twin").hardlink_to(used / "refs/heads/topic")
    assert packed(used).references == {**REFERENCES, "refs/heads/twin": B}


def test_a_head_that_is_a_link_names_the_default_branch(used: Path) -> None:
    (used / "HEAD").unlink()
    (used / "HEAD").symlink_to("refs/heads/topic")
    assert packed(used).default_branch == "refs/heads/topic"


@pytest.mark.parametrize("name", ["packed-refs", "refs", "refs/heads", "objects", "HEAD"])
def test_a_part_that_lies_behind_a_link_is_refused_with_what_to_do(used: Path, name: str) -> None:
    (used / name).symlink_to((used / name).rename(used.with_name("elsewhere")))
    with pytest.raises(InvalidRequest, match=f"--dereference.*link={name}"):
        packed(used)


def test_whatever_else_does_not_come_is_named(used: Path) -> None:
    (used / "refs/heads/far").symlink_to("../../elsewhere")
    (used / "refs/heads/a..b").write_text(f"{A}\n")
    (used / "HEAD").write_text(f"{'c' * 40}\n")
    git(used, "init", "--quiet", "--bare", "--template=", "modules/library")
    found = unpacked(used, tar_of(used, more={"logs/HEAD": b"", "logs/refs/heads/trunk": b"", "hooks/caf\udce9": b""}))
    assert found.references == REFERENCES
    assert found.left_out == (
        "reference refs/heads/a..b, whose name is not valid",
        "reference refs/heads/far, which is a link",
        f"HEAD, which is detached at {'c' * 40}",
        "repository project.git/modules/library",
        "hook caf?",
    )


@pytest.mark.parametrize(
    ("name", "data"),
    [("empty", b""), ("desktop.ini", b"[.ShellClassInfo]\r\n"), ("topic/below", A.encode()), ("x" * 300, A.encode())],
)
def test_a_reference_that_cannot_be_read_is_the_archives_fault(used: Path, name: str, data: bytes) -> None:
    with pytest.raises(InvalidRequest, match=f"ref=refs/heads/{name[:100]}") as refused:
        unpacked(used, tar_of(used, more={f"refs/heads/{name}": data}))
    assert str(used.parent) not in str(refused.value)


@pytest.mark.parametrize(
    ("kind", "refusal"),
    [
        (tarfile.REGTYPE, "unpacks to too much"),
        (tarfile.GNUTYPE_LONGNAME, "too long|too much"),
        (tarfile.XHDTYPE, "too long|too much"),
    ],
)
async def test_a_small_archive_of_gigabytes_is_refused_in_little_memory(tmp_path, monkeypatch, kind, refusal) -> None:
    monkeypatch.setattr(archive_process, "MEMORY_BYTES_MAX", 128 << 20)
    member = tarfile.TarInfo("zeros")
    member.type, member.size = kind, 4 << 30
    ones = lzma.compress(b"1" * (4 << 20), preset=0)
    (tmp_path / "a").write_bytes(lzma.compress(member.tobuf(tarfile.GNU_FORMAT)) + ones * 1_024)
    with pytest.raises((InvalidRequest, Overloaded, TooLarge), match=refusal):
        await archive_process.extract_beside(tmp_path / "a", tmp_path / "b", 16 << 30)


async def beside(place: Path, data: bytes) -> Archive:
    place.with_suffix(".tar").write_bytes(data)
    return await archive_process.extract_beside(place.with_suffix(".tar"), place.with_suffix(".apart"), 1 << 30)


async def test_the_process_finds_the_same_in_any_locale(used: Path, monkeypatch) -> None:
    data = tar_of(used, more={"refs/heads/\u00e4\u2028": A.encode(), "shallow": b"", "hooks/update": b""})
    monkeypatch.setenv("LC_ALL", "C")
    monkeypatch.setenv("PYTHONUTF8", "0")
    assert await beside(used, data) == unpacked(used, data)


async def test_what_takes_too_much_memory_ends_the_process_and_is_told(used: Path, monkeypatch) -> None:
    monkeypatch.setattr(archive_process, "MEMORY_BYTES_MAX", 128 << 20)
    with pytest.raises(TooLarge, match="too much memory"):
        await beside(used, tar_of(used, more={"packed-refs": b"\n" * (20 << 20)}))


async def test_a_disk_that_fails_the_process_is_the_nodes_fault(used: Path) -> None:
    used.with_suffix(".apart").write_bytes(b"")
    with pytest.raises(MeshError, match="file operation failed"):
        await beside(used, tar_of(used))


@pytest.mark.parametrize("is_killed", [False, True], ids=["its caller leaves", "it is killed"])
async def test_a_process_that_does_not_come_to_its_end_is_reaped(tmp_path, monkeypatch, is_killed) -> None:
    started, start = asyncio.Queue(), archive_process.start_module

    def noted(*args, **kwargs):
        started.put_nowait(process := start(*args, **kwargs))
        return process

    monkeypatch.setattr(archive_process, "start_module", noted)
    os.mkfifo(tmp_path / "endless")
    unpacking = asyncio.create_task(archive_process.extract_beside(tmp_path / "endless", tmp_path / "b", 1 << 20))
    process = await started.get()
    if is_killed:
        os.kill(process.pid, signal.SIGKILL)
    else:
        unpacking.cancel()
    with pytest.raises(Hindered if is_killed else asyncio.CancelledError):
        await unpacking
    assert process.returncode == -signal.SIGKILL
