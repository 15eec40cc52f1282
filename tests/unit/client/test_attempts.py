"""When a call is made again near the end of its time, and what is said of it then."""

import asyncio
from types import SimpleNamespace

import pytest

from meshnode.base.errors import OutcomeUnknown, Overloaded
from meshnode.client.caller import Caller
from meshnode.client.positions import Positions, ReadLevel
from meshnode.client.services import RefService
from meshnode.v1 import ref_pb2 as pb
from tests.sim.virtual_time import run_virtual

BUSY = Overloaded("too many repositories are written to at once", retry_after_ms=1_000)
UNKNOWN = OutcomeUnknown("request took too long")


def call(method, request, ends, timeout_ms):
    """The error of a call whose attempts end so, each after its seconds; the seconds at which they began, and at which it ended."""
    ends, times_s = iter(ends), []

    async def unary(*_, timeout_ms, **__):
        times_s.append(asyncio.get_running_loop().time())
        takes_s, error = next(ends)
        await asyncio.sleep(min(takes_s, timeout_ms / 1_000))
        raise error if takes_s < timeout_ms / 1_000 else UNKNOWN

    async def story():
        nodes = SimpleNamespace(in_order=lambda: [SimpleNamespace(unary=unary)] * 2, put_last=lambda _: None)
        service = RefService(Caller(nodes, Positions(ReadLevel.VERIFIED)))
        with pytest.raises((Overloaded, OutcomeUnknown)) as raised:
            await getattr(service, method)(request, timeout_ms=timeout_ms)
        times_s.append(asyncio.get_running_loop().time())
        return raised.type, [round(time_s - times_s[0], 1) for time_s in times_s]

    return run_virtual(story())


def write(ends, timeout_ms=30_000):
    return call("update_refs", pb.UpdateRefsRequest(repository="a/b"), ends, timeout_ms)


@pytest.mark.parametrize(("timeout_ms", "takes_s"), [(30_000, 26), (4_000, 3.1)])
def test_a_late_refusal_of_a_write_stays_a_refusal(timeout_ms, takes_s):
    assert write([(takes_s, BUSY)] * 2, timeout_ms) == (Overloaded, [0, takes_s])


def test_a_refusal_is_told_without_a_pause_that_nothing_would_follow():
    assert write([(12.2, BUSY)] * 3) == (Overloaded, [0, 12.2, 24.4])


def test_a_write_that_may_have_taken_effect_is_asked_after_to_the_end_of_its_time():
    assert write([(26, UNKNOWN), (1, BUSY), (9, BUSY)]) == (OutcomeUnknown, [0, 26, pytest.approx(28, abs=0.6), 30])


def test_a_read_is_asked_again_however_late():
    _, times_s = call("find_ref", pb.FindRefRequest(repository="a/b"), [(29, BUSY), (0.5, BUSY)], 30_000)
    assert times_s == [0, 29, 29.5]


def test_a_full_line_at_a_reference_is_not_asked_for_at_other_nodes_before_the_pause():
    full = Overloaded("too many operations wait for this reference", ref="refs/heads/main", retry_after_ms=8_000)
    assert write([(0, full)] * 3) == (Overloaded, [0, 8, 16, 16])
    assert write([(0, BUSY)] * 6) == (Overloaded, [0, 0, 1, 1, 2, 2, 2])
