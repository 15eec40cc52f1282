"""Headers of bundles: what git writes is understood, what it does not write is refused, however it is cut."""

from __future__ import annotations

import itertools
from collections.abc import AsyncIterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshnode.base.errors import InvalidRequest
from meshnode.wire.bundle import HEADER_BYTES_MAX, for_one_import, parse_header, read_bundle

A, B = "a" * 40, "b" * 40
HEADER = f"# v2 git bundle\n{A} refs/heads/main\n{B} refs/tags/v1\n{A} HEAD\n\n".encode()


async def chunks(*parts: bytes) -> AsyncIterator[bytes]:
    for part in parts:
        yield part


@given(st.lists(st.integers(0, len(HEADER) + 4), max_size=5))
async def test_any_cut_gives_the_same_header_and_pack(cuts: list[int]) -> None:
    data = HEADER + b"PACK"
    places = [0, *sorted(cuts), len(data)]
    parts = [data[start:end] for start, end in itertools.pairwise(places)]
    header, pack = await read_bundle(chunks(*parts))
    assert header.references == {"refs/heads/main": A, "refs/tags/v1": B}
    assert (header.head, header.object_format) == (A, "sha1")
    assert b"".join([part async for part in pack]) == b"PACK"


def test_sha256_is_said_in_version_3() -> None:
    header = parse_header(b"# v3 git bundle\n@object-format=sha256\n" + b"c" * 64 + b" refs/heads/main")
    assert header.object_format == "sha256"
    assert header.references == {"refs/heads/main": "c" * 64}


@pytest.mark.parametrize(
    ("names", "branch"),
    [
        ("refs/heads/main refs/heads/trunk HEAD", "main"),  # as `git bundle create --all` orders them: no word on HEAD
        ("HEAD refs/heads/dev refs/heads/main", "main"),
        ("HEAD refs/heads/trunk refs/heads/main", "trunk"),
        ("HEAD refs/heads/trunk refs/tags/v1 refs/heads/main refs/heads/dev", "trunk"),
        ("HEAD refs/heads/trunk", "trunk"),
        ("refs/heads/trunk refs/heads/dev", "dev"),
        ("refs/heads/trunk refs/heads/master", "master"),
    ],
)
def test_the_default_branch_is_what_the_order_tells_then_the_usual_one(names: str, branch: str) -> None:
    header = parse_header("\n".join(["# v2 git bundle", *(f"{A} {name}" for name in names.split())]).encode())
    assert header.default_branch == f"refs/heads/{branch}"


def test_a_stash_is_left_out_and_named() -> None:
    header = parse_header(f"# v2 git bundle\n{A} refs/heads/main\n{B} refs/stash\n{A} HEAD".encode())
    assert (header.references, header.left_out) == ({"refs/heads/main": A}, ("reference refs/stash",))


@pytest.mark.parametrize("name", ["worktrees/task/HEAD", "main-worktree/HEAD", "ORIG_HEAD"])
def test_what_is_of_one_clone_is_left_out_and_named(name: str) -> None:
    header = parse_header(f"# v2 git bundle\n{A} refs/heads/main\n{A} HEAD\n{B} {name}".encode())
    assert (header.references, header.left_out) == ({"refs/heads/main": A}, (f"reference {name}",))


def test_a_head_that_no_reference_is_at_is_named() -> None:
    header = parse_header(f"# v2 git bundle\n{A} refs/heads/main\n{B} HEAD".encode())
    assert header.left_out == (f"HEAD, which is detached at {B}",)


def test_what_is_left_out_fits_into_an_answer() -> None:
    lines = [b"%b refs/caf\xe9-%d" % (A.encode(), number) for number in range(5_000)]
    left_out = parse_header(b"\n".join([b"# v2 git bundle", *lines])).left_out
    assert (len(left_out), left_out[0], left_out[-1]) == (1_000, "reference refs/caf?-0", "and 4001 more")


@pytest.mark.parametrize(
    "header",
    [
        b"",
        b"# v9 git bundle",
        b"# v3 git bundle\n@filter=blob:none",
        b"# v3 git bundle\n@object-format=md5",
        b"# v2 git bundle\n-" + A.encode() + b" a commit",
        b"# v2 git bundle\nxyz refs/heads/main",
        b"# v2 git bundle\n" + A.encode() + b" refs/heads/../x",
        b"# v2 git bundle\n" + A.encode() + b" main",
        b"# v2 git bundle\n" + A.encode() + b" refs/heads/a\n" + B.encode() + b" refs/heads/a",
        b"# v2 git bundle\n" + A.encode() + b" refs/heads/\xff\xfe",
    ],
)
def test_what_cannot_be_imported_is_refused(header: bytes) -> None:
    with pytest.raises(InvalidRequest):
        parse_header(header)


async def test_stream_that_is_no_bundle_is_refused_early() -> None:
    with pytest.raises(InvalidRequest):
        await read_bundle(chunks(b"PK\x03\x04", b"x" * 100))
    with pytest.raises(InvalidRequest, match="ends inside"):
        await read_bundle(chunks(HEADER[:30]))
    with pytest.raises(InvalidRequest):
        await read_bundle(chunks(b"# v2 git bundle\n", bytes(HEADER_BYTES_MAX)))


@given(st.binary(max_size=200))
def test_any_bytes_are_a_header_or_refused(data: bytes) -> None:
    try:
        parse_header(data)
    except InvalidRequest:
        return


@pytest.mark.parametrize(("limit", "value"), [("EDITS_MAX", 4), ("HEADER_BYTES_MAX", 260)])
def test_one_import_has_branches_and_tags_first_and_stays_within_its_limits(monkeypatch, limit, value):
    references = dict.fromkeys(["refs/changes/1", "refs/changes/2", "refs/heads/main", "refs/tags/v1"], A)
    assert for_one_import(references) == references
    monkeypatch.setattr(f"meshnode.wire.bundle.{limit}", value)
    assert sorted(for_one_import(references)) == ["refs/changes/1", "refs/heads/main", "refs/tags/v1"]
