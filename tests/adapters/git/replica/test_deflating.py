"""What this node deflates, git inflates."""

from __future__ import annotations

import zlib
from pathlib import Path
from random import Random

import pytest
from isal import isal_zlib

from meshnode.git.replica.deflating import deflate
from meshnode.git.replica.object_ids import object_id
from meshnode.git.replica.pack_parser import SmallPack, format_entry
from meshnode.git.replica.pack_writer import write_pack

TEXT = Path(__file__).read_bytes()


def drawn(chance: Random) -> bytes:
    """Text, runs and noise, from nothing to several blocks."""
    pieces = []
    for _ in range(chance.randint(0, 4)):
        size = int(2 ** chance.uniform(0, 17))
        piece = chance.choice([TEXT, chance.randbytes(chance.randint(1, 5)), chance.randbytes(size)])
        pieces.append((piece * (1 + size // len(piece)))[:size])
    return b"".join(pieces)


def test_zlib_gives_any_content_back(caplog: pytest.LogCaptureFixture) -> None:
    chance = Random(1)
    for _ in range(1_000):
        kind, content = chance.choice(["blob", "tree"]), drawn(chance)
        oid = object_id("sha256", kind, content)
        entry = format_entry(kind, content, is_thorough=chance.random() < 0.2)
        pack = SmallPack.parse(write_pack({oid: entry}, "sha256").data, "sha256")
        assert pack.objects[oid].content == content
    assert not caplog.records


@pytest.mark.parametrize(
    "wrong", [zlib.compress(TEXT[1:]), zlib.compress(TEXT)[:-9], b"noise"], ids=["other", "cut", "noise"]
)
def test_what_was_deflated_wrongly_is_not_stored(monkeypatch, caplog, wrong: bytes) -> None:
    monkeypatch.setattr(isal_zlib, "compress", lambda *_: wrong)
    assert zlib.decompress(deflate(TEXT)) == TEXT
    assert caplog.messages == ["deflated_wrongly"]
