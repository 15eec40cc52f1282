"""A client is told why git ended. A file may hold git's last words; no byte of an answer that goes on is lost or moved for that."""

from __future__ import annotations

import pytest

from meshnode.base.errors import Hindered
from meshnode.git.protocol.aborted_fetch import with_true_cause

ABORT = b"0048\3aborting due to possible repository corruption on the remote side.\0"


@pytest.mark.parametrize(
    "chunks",
    [
        [b"a" + ABORT, b"b"],
        [ABORT[:5], b"b"],
        [ABORT[:5], ABORT[5:]],
        [ABORT, ABORT],
        [b"a", b"b" + ABORT],
        [ABORT + b"a"],
    ],
)
async def test_an_answer_that_ends_well_is_what_git_wrote(chunks: list[bytes]) -> None:
    async def answer():
        for chunk in chunks:
            yield chunk

    told = [chunk async for chunk in with_true_cause(answer())]
    assert b"".join(told) == b"".join(chunks)
    assert all(told)


@pytest.mark.parametrize("chunks", [[b"a" + ABORT], [b"a", ABORT], [b"a" + ABORT[:5], ABORT[5:]]])
async def test_the_cause_takes_the_place_of_gits_words_however_they_were_read(chunks: list[bytes]) -> None:
    async def answer():
        for chunk in chunks:
            yield chunk
        raise Hindered("killed")

    told = with_true_cause(answer())
    assert [await anext(told), await anext(told)] == [b"a", b"000b\3killed"]
    with pytest.raises(Hindered):
        await anext(told)
