"""Small packs are read, checked and written without git, and git would have said the same of them."""

from __future__ import annotations

import re
import struct
import subprocess
import sys
import zlib
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha1
from pathlib import Path
from random import Random
from threading import Thread

import pytest

from meshnode.base.errors import Corrupt, InvalidRequest
from meshnode.base.ids import ObjectId
from meshnode.git.replica.object_checks import is_plain_commit, is_plain_file, is_plain_tag, is_plain_tree, split_tree
from meshnode.git.replica.object_ids import object_id
from meshnode.git.replica.pack_deltas import apply_delta
from meshnode.git.replica.pack_parser import (
    CONTENT_BYTES_MAX,
    DELTA_BYTES_MAX,
    OBJECTS_MAX,
    SmallPack,
    format_entry,
)
from meshnode.git.replica.pack_writer import write_pack
from tests.adapters.git.replica.conftest import Site
from tests.contract.replica_fixtures import git

WHO = b"A <a@example.com> 1700000000 +0000"
OID = b"a" * 40
TREE = b"tree " + OID + b"\n"
COMMIT = TREE + b"parent " + OID + b"\nauthor " + WHO + b"\ncommitter " + WHO + b"\n\nWords.\n"
TAG = b"object " + OID + b"\ntype commit\ntag builds/v1.0-rc+1\ntagger " + WHO + b"\n\nWords.\n"
FILE = b"\1" * 20


def is_plain(tree: bytes, hash_bytes: int) -> bool:
    return is_plain_tree(split_tree(tree, hash_bytes), hash_bytes)


def entry(mode: bytes, name: bytes, oid: bytes = FILE) -> bytes:
    return mode + b" " + name + b"\0" + oid


def packed(*objects: tuple[str, bytes], count: int | None = None) -> bytes:
    entries = [format_entry(*one) for one in objects]
    data = struct.pack(">4sII", b"PACK", 2, len(entries) if count is None else count) + b"".join(entries)
    return data + sha1(data).digest()


def test_a_pack_with_deltas_reads_as_git_reads_it(site: Site) -> None:
    object_format = "sha1" if site.hash_bytes == 20 else "sha256"
    for at in (1, 9, 30):
        tips = f"{site.commits[at]}\n^{site.commits[at - 1]}\n"
        thin = git("pack-objects", "--revs", "--thin", "--stdout", "-q", git_dir=site.source, stdin=tips.encode())
        pack = SmallPack.parse(thin, object_format)
        assert pack is not None
        wanted = {oid: git("cat-file", "-t", oid, git_dir=site.source).decode().strip() for oid in pack.bases}
        bases = {oid: (kind, git("cat-file", kind, oid, git_dir=site.source)) for oid, kind in wanted.items()}
        assert pack.resolve(bases)
        assert sorted(pack.objects) == sorted(site.needed(site.commits[at], {site.commits[at - 1]}))
        for oid, one in pack.objects.items():
            kind, content = one.kind, one.content
            assert content == git("cat-file", kind, oid, git_dir=site.source)


def test_what_is_written_git_reads(site: Site, tmp_path: Path) -> None:
    object_format = "sha1" if site.hash_bytes == 20 else "sha256"
    pack = site.pack(site.needed(site.commits[20], set()))
    parsed = SmallPack.parse(pack.index.with_suffix(".pack").read_bytes(), object_format)
    assert parsed is not None
    whole = write_pack({oid: one.entry for oid, one in parsed.objects.items()}, object_format)
    (tmp_path / "w.pack").write_bytes(whole.data)
    (tmp_path / "w.idx").write_bytes(whole.index)
    git("verify-pack", str(tmp_path / "w.idx"), git_dir=site.source)
    git("index-pack", "-o", str(tmp_path / "git.idx"), str(tmp_path / "w.pack"), git_dir=site.source)
    assert (tmp_path / "git.idx").read_bytes() == whole.index
    assert whole.fix.pack_id == whole.data[-site.hash_bytes :].hex()


def test_a_delta_whose_base_is_nowhere_is_left_to_git(site: Site) -> None:
    tips = f"{site.commits[30]}\n^{site.commits[29]}\n^{site.commits[28]}\n".encode()
    thin = git("pack-objects", "--revs", "--thin", "--stdout", "-q", git_dir=site.source, stdin=tips)
    pack = SmallPack.parse(thin, "sha1" if site.hash_bytes == 20 else "sha256")
    assert pack is not None
    assert not pack.bases or not pack.resolve({})


@pytest.mark.parametrize("claimed", [3, 1_000_000, 0xFFFFFFFF])
def test_a_pack_that_cannot_hold_what_it_claims_is_refused_at_once(claimed: int) -> None:
    with pytest.raises(InvalidRequest, match="too short for the objects"):
        SmallPack.parse(packed(("blob", b"x"), count=claimed), "sha1")


def test_what_is_large_or_damaged_is_left_to_git() -> None:
    good = packed(("blob", b"x"), ("tree", b""))
    parsed = SmallPack.parse(good, "sha1")
    assert parsed is not None
    assert set(parsed.objects) == {object_id("sha1", "blob", b"x"), object_id("sha1", "tree", b"")}
    assert SmallPack.parse(b"", "sha1") is None
    assert SmallPack.parse(good[:-1], "sha1") is None
    assert SmallPack.parse(good[:20] + b"\7" + good[21:], "sha1") is None
    many = [("blob", b"%d" % number) for number in range(OBJECTS_MAX + 1)]
    assert SmallPack.parse(packed(*many), "sha1") is None
    bomb = ("blob", bytes(CONTENT_BYTES_MAX + 1))
    assert len(packed(bomb)) < 10_000
    assert SmallPack.parse(packed(bomb), "sha1") is None


def signed(body: bytes) -> bytes:
    return body + sha1(body).digest()


def test_what_would_take_for_ever_is_left_to_git_at_once() -> None:
    """Each of these is short, and would keep the node busy for minutes if it were read to its end."""
    start = struct.pack(">4sII", b"PACK", 2, 1)
    endless = b"\xff" * 100_000
    assert SmallPack.parse(signed(start + endless), "sha1") is None, "the length of an object"
    assert SmallPack.parse(signed(start + b"\x64" + endless), "sha1") is None, "the way to a delta's base"
    with pytest.raises(Corrupt, match="a length that is none"):
        apply_delta(b"", b"\xff" * 1_000_000, bytes_max=1)
    steps = zlib.compress(bytes([10, 10]) + b"\1x" * DELTA_BYTES_MAX)
    size = 2 + 2 * DELTA_BYTES_MAX
    header = bytes([7 << 4 | 0x80 | size & 15, size >> 4 & 0x7F | 0x80, size >> 11 & 0x7F])
    assert SmallPack.parse(signed(start + header + bytes(20) + steps), "sha1") is None, "a delta of very many steps"
    assert not is_plain(b"100644 " * 150_000, 20)
    assert not is_plain_commit(TREE + b"author " + b"a" * 1_000_000, 20)
    assert not is_plain_tag(TAG.partition(b"builds")[0] + b"aa." * 300_000, 20)


def test_a_long_chain_of_deltas_ends() -> None:
    """Each copies the one before and adds nothing: the last stands on the first through all of them."""
    content = b"y" * 200
    entries = [format_entry("blob", content)]
    copy = bytes([200 & 0x7F | 0x80, 1, 200 & 0x7F | 0x80, 1, 0x90, 200])
    for _ in range(OBJECTS_MAX - 1):
        distance = len(entries[-1])
        offset = bytes([distance]) if distance < 128 else bytes([0x80 | (distance - 128) >> 7, distance & 0x7F])
        entries.append(bytes([6 << 4 | len(copy)]) + offset + zlib.compress(copy))
    data = struct.pack(">4sII", b"PACK", 2, len(entries)) + b"".join(entries)
    pack = SmallPack.parse(data + sha1(data).digest(), "sha1")
    assert pack is not None
    assert [one.content for one in pack.objects.values()] == [content]


def test_plain_commits() -> None:
    assert is_plain_commit(COMMIT, 20)
    assert is_plain_commit(COMMIT.replace(b"\n\nWords.", b"\ngpgsig -----BEGIN\n x\n -----END\n\nW\xc3\xb6rter."), 20)
    assert is_plain_commit(COMMIT.replace(b"Words", b"W\xf6rter \x1b[1m"), 20)
    for odd in (
        COMMIT.replace(b"Words", b"W\0rds"),
        COMMIT.replace(b"A <a", b"<a"),
        COMMIT.replace(b" +0000", b" 0000"),
        COMMIT.replace(b"1700000000", b"01700000000"),
        COMMIT.replace(b"author", b"autor"),
        COMMIT.replace(b"\n\nWords.\n", b"\n"),
        TREE + COMMIT,
    ):
        assert not is_plain_commit(odd, 20), odd


@pytest.mark.parametrize(
    "names",
    [[b".git"], [b".GIT"], [b".Git", b"a"], [b".."], [b"a", b"a"], [b"b", b"a"], [b"git~1"], [b".g\xe2\x80\x8cit"], [b"a\\.git"],
     [b".git "], [b".gitignore."], [b".GITMODULES"], [b"x" * 300], [b".git::$INDEX_ALLOCATION"], [b"a\nb"]],
)  # fmt: skip
def test_odd_names_are_left_to_git(names: list[bytes]) -> None:
    assert not is_plain(b"".join(entry(b"100644", name) for name in names), 20)


@pytest.mark.parametrize(
    "name",
    [".git-blame-ignore-revs", ".githooks", ".gitpod.yml", ".gitreview", ".git_archival.txt", ".gitignore.in", "File::Spec.3pm",
     "12:30.log", "a\\x2db.mount", "notes.txt~1", "\u0646\u06cc\u0645\u200c\u0641\u0627\u0635\u0644\u0647"],
)  # fmt: skip
def test_names_that_projects_have_need_no_git(name: str) -> None:
    """One in the top directory would send each push of its repository the long way."""
    assert is_plain(entry(b"100644", name.encode()), 20)


def test_git_takes_no_plain_name_for_one_of_its_own(tmp_path: Path) -> None:
    """Each is a link, which git objects to under every name that it reads."""
    stems = [b".git", b".gitmodules", b".gitattributes", b".gitignore", b"git~1", b"gitmod~4", b"gi7eba~1", b"~1234567"]
    bits = [b" ", b".", b":", b"\\", b"x", b"1", b"~", b"\xff", b"\xe2", b"\xe2\x80\x8d", b"\xef\xbb\xbf", b"\xc3\xbc"]
    chance, names = Random(3), set()
    for _ in range(20_000):
        letters = [bytes([one]) for one in chance.choice([bytes.upper, bytes.lower])(chance.choice(stems))]
        for _ in range(chance.randint(1, 3)):
            at = chance.choice([0, len(letters), len(letters), chance.randrange(len(letters))])
            letters[at : at + (chance.random() < 0.1)] = [chance.choice(bits)]
        names.add(b"".join(letters))
    trees = [entry(b"120000", name) for name in names - {b".gitignore"}]
    plain = [tree for tree in trees if is_plain(tree, 20)]
    assert len(trees) / 3 < len(plain) < len(trees) * 0.9
    assert findings_in(tmp_path, {object_id("sha1", "tree", tree): format_entry("tree", tree) for tree in plain}) == []


def test_plain_tags() -> None:
    assert is_plain_tag(TAG, 20)
    assert not is_plain_tag(TAG, 32)
    changes = [
        (b"commit", b"tree"),
        (b"v1.0", b"v1..0"),
        (b"builds", b"a.lock"),
        (b"\n\n", b"\nmore x\n\n"),
        (b"W", b"\0"),
    ]
    for old, new in changes:
        assert not is_plain_tag(TAG.replace(old, new), 20), new


def test_plain_trees() -> None:
    names = [b".gitattributes", b".github", b".gitignore", b"A b", b"a.c", b"a0", "\u00fc".encode()]
    assert is_plain(b"".join(entry(b"100644", name) for name in names), 20)
    assert is_plain(entry(b"100644", b"a.c") + entry(b"40000", b"a") + entry(b"100755", b"a0"), 20)
    assert not is_plain(entry(b"40000", b"a") + entry(b"100644", b"a.c"), 20), "a directory sorts as if it ended in /"
    assert not is_plain(entry(b"100644", b"a") + entry(b"100644", b"a.c") + entry(b"40000", b"a"), 20)
    assert is_plain(b"", 20)
    assert not is_plain(entry(b"120000", b".gitattributes"), 20)
    assert not is_plain(entry(b"100664", b"a"), 20)
    assert not is_plain(entry(b"100644", b"a", bytes(20)), 20)
    assert not is_plain(entry(b"100644", b"a")[:-1], 20)
    assert is_plain_file(b".gitattributes", b"*.c text\n")
    assert not is_plain_file(b".gitattributes", b"x" * 2_048)
    assert not is_plain_file(b".gitmodules", b"")


def test_git_finds_nothing_in_what_is_plain(tmp_path: Path) -> None:
    """Seeded changes of good objects; git's strictest look at all that passed ours, in one go."""
    chance = Random(7)
    goods = [entry(b"100644", b".gitignore") + entry(b"40000", b"d") + entry(b"100755", b"e"), COMMIT, TAG]
    checks = {"tree": is_plain, "commit": is_plain_commit, "tag": is_plain_tag}
    words = [
        b".git",
        b"/",
        b"\0",
        b" ",
        b"<",
        b">",
        b"\n",
        b"0",
        b"40000 x\0" + FILE,
        b"~1",
        b".",
        b"\xe2\x80\x8c",
        b"-",
    ]
    plain: dict[ObjectId, bytes] = {}
    looked_at = 0
    for _ in range(9_000):
        kind, good = chance.choice([*zip(checks, goods, strict=True)])
        content = bytearray(good)
        for _ in range(chance.randint(1, 3)):
            at = chance.randrange(len(content))
            length = chance.choice([0, 0, 1, 7, 28])
            content[at : at + length] = chance.choice([b"", *words, bytes([chance.randrange(256)])])
        looked_at += 1
        if checks[kind](bytes(content), 20):
            plain[object_id("sha1", kind, bytes(content))] = format_entry(kind, bytes(content))
    assert looked_at / 50 < len(plain) < looked_at * 0.8
    assert findings_in(tmp_path, plain) == []


def findings_in(tmp_path: Path, entries: dict[ObjectId, bytes]) -> list[str]:
    git("init", "-q", "--bare", git_dir=tmp_path)
    whole = write_pack(entries, "sha1")
    (tmp_path / "objects/pack" / f"pack-{whole.fix.pack_id}.pack").write_bytes(whole.data)
    (tmp_path / "objects/pack" / f"pack-{whole.fix.pack_id}.idx").write_bytes(whole.index)
    told = subprocess.run(  # it fails for links that lead nowhere, which is no matter here
        ["git", "fsck", "--strict", "--no-dangling"], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    lines = [line for line in (told.stdout + told.stderr).splitlines() if re.match(r"(?:error|warning) in ", line)]
    return [line for line in lines if not line.endswith(": broken links")]


ROOMY = [
    ("blob", b"x"),
    ("commit", COMMIT + b"\xf6"),
    ("tag", TAG + b"\x1b"),
    ("tree", entry(b"100644", b"a") + entry(b"160000", b"m")),
]


@pytest.mark.parametrize(("kind", "content"), ROOMY)
def test_content_made_to_share_an_id_is_found_out(monkeypatch: pytest.MonkeyPatch, kind: str, content: bytes) -> None:
    monkeypatch.setattr("meshnode.git.replica.object_ids._hash", lambda *_: -1)  # libgit2's answer to a collision
    with pytest.raises(Corrupt, match="another object's id"):
        object_id("sha1", kind, content)
    assert SmallPack.parse(packed((kind, content)), "sha1") is None


def test_threads_take_ids_at_once_and_get_those_of_git() -> None:
    wanted = [sha1(b"%b %d\0%b" % (kind.encode(), len(content), content)).hexdigest() for kind, content in ROOMY]
    with ThreadPoolExecutor(4) as threads:
        assert list(threads.map(lambda one: object_id("sha1", *one), ROOMY * 2_000)) == wanted * 2_000


def test_other_threads_go_on_while_one_takes_the_id_of_a_file() -> None:
    """No thread is made to give the interpreter up here: this one comes to look only where the other lets go of it."""
    content, seen, interval_s = bytes(1 << 20), [], sys.getswitchinterval()

    def take_ids() -> None:
        for _ in range(1_000):
            if seen:
                return
            object_id("sha1", "blob", content)
        seen.append("the end")

    sys.setswitchinterval(1_000)
    try:
        thread = Thread(target=take_ids)
        thread.start()
        seen.append("its work")
        thread.join()
    finally:
        sys.setswitchinterval(interval_s)
    assert seen == ["its work"]
