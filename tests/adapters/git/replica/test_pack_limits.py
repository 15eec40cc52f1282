"""Packs that cost more than they bring are refused while git has little memory and time; what users bring is not."""

from __future__ import annotations

import resource
from array import array
from random import Random

import pytest

from meshnode.base.errors import InvalidRequest, Overloaded
from meshnode.base.ids import RoundId
from meshnode.config import PushSettings
from meshnode.git.replica.pack_limits import HEAD_BYTES, PackGate, has_longer_chain, largest_claim
from meshnode.ports import Sender
from tests.adapters.git.processes import children
from tests.adapters.git.replica.costly_packs import COMMIT, GIB, MIB, chain, pack_of, swelling_delta, zeros
from tests.chaos.packs import make_file
from tests.contract.replica_fixtures import KEY, GitTestDisk, git_disk, source

__all__ = ["git_disk", "source"]

SMALL = PushSettings(object_bytes_max=MIB)
PIECE = 64 << 10


def noise(size: int) -> bytes:
    return make_file(Random(size).randbytes(size)).packed()


async def take(disk: GitTestDisk, pack: bytes, push: PushSettings | None = None, sender: Sender = Sender.USER) -> None:
    """Have a pack indexed by a git that has 400 MiB and 20 s of processor time."""
    before = set(children())
    arriving = await disk.open(push=push or PushSettings()).packs.open_ingest(
        KEY, RoundId("d" * 32), "sha1", sender=sender
    )
    try:
        (pid,) = set(children()) - before
        resource.prlimit(pid, resource.RLIMIT_DATA, (400 * MIB, 400 * MIB))
        resource.prlimit(pid, resource.RLIMIT_CPU, (20, 20))
        for start in range(0, len(pack), PIECE):
            await arriving.write(pack[start : start + PIECE])
        assert await arriving.finish() is not None
        await arriving.check_limits()
    finally:
        await arriving.close()


async def refusal(disk: GitTestDisk, pack: bytes, push: PushSettings | None = None, sender=Sender.USER) -> str:
    with pytest.raises(InvalidRequest) as found:
        await take(disk, pack, push, sender)
    assert list((disk.data / "incoming").iterdir()) == []
    return found.value.message


@pytest.mark.parametrize("size", [GIB + MIB, 3 * GIB, 40 * GIB])
async def test_a_file_that_inflates_to_gigabytes_is_refused(git_disk: GitTestDisk, size: int) -> None:
    assert "inflates to more than push.object_bytes_max" in await refusal(git_disk, pack_of([*chain(3), zeros(size)]))


async def test_such_a_file_is_refused_wherever_it_lies(git_disk: GitTestDisk) -> None:
    pack = pack_of([*chain(300), zeros(16 * MIB), noise(100)])
    assert "inflates to more than push.object_bytes_max" in await refusal(git_disk, pack, SMALL)


@pytest.mark.parametrize("sender", [Sender.USER, Sender.STORAGE])
@pytest.mark.parametrize("what", ["a delta", "a commit", "their number"])
async def test_git_makes_no_room_for_gigabytes(git_disk: GitTestDisk, what: str, sender: Sender) -> None:
    pack = {
        "a delta": pack_of(swelling_delta(3 * GIB)),
        "a commit": pack_of([*chain(300), zeros(2 * GIB, COMMIT)]),
        "their number": pack_of(chain(3), claimed=100_000_000),
    }[what]
    assert "more memory than push.object_bytes_max" in await refusal(git_disk, pack, sender=sender)


async def test_a_pack_that_claims_a_million_objects_is_refused_by_git_too(git_disk: GitTestDisk) -> None:
    assert "git refused the pack" in await refusal(git_disk, pack_of(chain(5), claimed=1_000_000))


@pytest.mark.parametrize("order", ["by offset", "by id", "by id, last first"])
async def test_a_chain_may_be_as_long_as_the_setting_says_and_no_longer(git_disk: GitTestDisk, order: str) -> None:
    def pack(deltas: int) -> bytes:
        return pack_of(chain(deltas, by_id="id" in order)[:: -1 if "last" in order else 1])

    for deltas in (1_001, 5_000):
        assert "longer than push.delta_depth_max" in await refusal(git_disk, pack(deltas))
    await take(git_disk, pack(1_000))


async def test_a_large_file_that_takes_its_room_comes_in_pieces(git_disk: GitTestDisk) -> None:
    await take(git_disk, pack_of([noise(3 * MIB)]), SMALL)
    await take(git_disk, pack_of([zeros(64 * MIB), noise(MIB)]), SMALL)


async def test_a_file_within_the_limit_is_not_held_in_memory(git_disk: GitTestDisk) -> None:
    await take(git_disk, pack_of([zeros(450 * MIB)]))


@pytest.mark.parametrize("sender", [Sender.STORAGE, Sender.PEER])
async def test_what_is_stored_already_keeps_its_files_and_chains(git_disk: GitTestDisk, sender: Sender) -> None:
    await take(git_disk, pack_of([zeros(16 * MIB), *chain(2_000)]), SMALL, sender)


async def test_a_peer_may_bring_more_than_one_push(git_disk: GitTestDisk) -> None:
    push, pack = (
        PushSettings(pack_bytes_max=1_024, object_bytes_max=MIB),
        pack_of([noise(5_000), *swelling_delta(2 * MIB)]),
    )
    with pytest.raises(Overloaded, match="too large"):
        await take(git_disk, pack, push)
    await take(git_disk, pack, push, Sender.PEER)


def test_git_gets_no_more_than_the_beginning_of_a_file_that_will_be_refused() -> None:
    gate, pack = PackGate(PushSettings(), 20), pack_of([zeros(3 * GIB)])
    assert sum(len(gate.admit(pack[start : start + PIECE])) for start in range(0, len(pack), PIECE)) < HEAD_BYTES
    with pytest.raises(InvalidRequest):
        gate.end()


def test_a_file_that_no_pack_could_justify_is_refused_at_its_beginning() -> None:
    with pytest.raises(InvalidRequest):
        PackGate(PushSettings(), 20).admit(pack_of([zeros(5 * GIB)])[:HEAD_BYTES])


def test_what_was_kept_from_git_follows_whole_and_in_order() -> None:
    gate, pack = PackGate(SMALL, 20), pack_of([zeros(64 * MIB), noise(MIB)])
    passed = [gate.admit(pack[start : start + PIECE]) for start in range(0, len(pack), PIECE)]
    gate.end()
    assert b"" in passed
    assert b"".join(passed) == pack


def test_the_first_entries_are_read_whatever_kind_they_are() -> None:
    assert largest_claim(pack_of([*chain(2), *chain(2, by_id=True), zeros(7 * MIB)]), 20) == 7 * MIB


@pytest.mark.parametrize("seed", range(20))
def test_the_longest_chain_is_found_in_any_order(seed: int) -> None:
    chance = Random(seed)
    order = chance.sample(range(60), 60)
    bases, depths = array("i", [-1] * 60), {order[0]: 0}
    for place, number in enumerate(order[1:], 1):
        if chance.random() < 0.9:
            bases[number] = order[chance.randrange(max(0, place - 3), place)]
        depths[number] = depths.get(bases[number], -1) + 1
    longest = max(depths.values())
    assert (has_longer_chain(bases, longest - 1), has_longer_chain(bases, longest)) == (True, False)


def test_deltas_on_each_other_are_a_chain_without_an_end() -> None:
    assert has_longer_chain(array("i", [1, 0]), 1_000)
