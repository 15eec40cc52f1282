"""Which packs are checked for what fetches were sent, and when."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from meshnode.base.errors import Hindered
from meshnode.base.iterators import once
from meshnode.config import ScrubSettings
from meshnode.engine.replica.file_findings import FileFindings
from meshnode.engine.replica.readers import Readers
from meshnode.engine.replica.served_packs import REST_MS, ServedPacks
from meshnode.ports import StoredPack
from tests.sim.virtual_time import VirtualClock, run_virtual
from tests.unit.wire.samples import KEY

PACK = StoredPack(path="a.pack", inode=1, size_bytes=8_000, object_format="sha1")
CLOCK = VirtualClock()


def play(story, **settings):
    """`story` gets the node's replicas, and a fetch that tells a minute later how many checks there have been."""
    replicas = Mock(readers=Readers(CLOCK, Mock()), findings=FileFindings(Mock(), Mock(), CLOCK))
    replicas.disk.reader = Mock(list_packs=AsyncMock(return_value=[PACK]), is_pack_sound=AsyncMock(return_value=True))

    async def fetch(size, key=KEY):
        answer = replicas.readers.counted(key, once(bytes(size)))
        await anext(answer)
        await answer.aclose()  # as a client that meets a bad object
        await CLOCK.sleep(61_000)
        return replicas.disk.reader.is_pack_sound.await_count

    async def run():
        async with asyncio.TaskGroup() as group:
            checks = group.create_task(ServedPacks(replicas, CLOCK, ScrubSettings(**settings)).run_forever())
            await story(replicas, fetch)
            checks.cancel()

    run_virtual(run())


def test_a_pack_is_checked_when_enough_was_sent_and_then_rests():
    async def story(replicas, fetch):
        assert [await fetch(999), await fetch(1), await fetch(8_000)] == [0, 1, 1]
        await CLOCK.sleep(REST_MS)
        assert await fetch(1) == 2
        await CLOCK.sleep(REST_MS)
        assert await fetch(1) == 2
        replicas.on_doubt.assert_not_called()

    play(story)


def test_each_replica_that_reads_a_damaged_pack_is_doubted_until_it_is_found_whole():
    async def story(replicas, fetch):
        replicas.disk.reader.is_pack_sound.return_value = False
        assert [await fetch(8_000), await fetch(1, "fork")] == [1, 1]
        replicas.findings.note_harmless(*replicas.on_doubt.call_args.args)
        await fetch(8_000, "fork")
        assert [call.args[0] for call in replicas.on_doubt.call_args_list] == [KEY, "fork"]
        await CLOCK.sleep(3_600_000)
        await fetch(1, "fork")
        assert replicas.on_doubt.call_count == 3, "the scrub of its parent may have come to no end"

    play(story)


def test_checks_go_on_after_a_failure():
    async def story(replicas, fetch):
        replicas.disk.reader.list_packs.side_effect = [Hindered("too many open files"), [PACK]]
        assert [await fetch(8_000), await fetch(8_000)] == [0, 1]

    play(story)


def test_a_check_that_failed_earns_no_rest():
    async def story(replicas, fetch):
        replicas.disk.reader.is_pack_sound.side_effect = [Hindered("too many open files"), True]
        assert [await fetch(8_000), await fetch(1)] == [1, 2]

    play(story)


@pytest.mark.parametrize(("settings", "checks"), [({"interval_ms": 0}, 0), ({"bytes_per_s_max": 100}, 1)])
def test_settings_of_scrubs_hold(settings, checks):
    async def story(_replicas, fetch):
        await fetch(8_000)
        await CLOCK.sleep(REST_MS)
        assert await fetch(8_000) == checks

    play(story, **settings)
