"""When an operation is built again, sent to another node, or given up."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from meshnode.base.errors import Fenced, MeshError, OutcomeUnknown, RefConflict, ReplicaBehind
from meshnode.config import LimitSettings
from meshnode.engine.ground.supervisor import Supervisor
from meshnode.engine.write.operations import ATTEMPTS_MAX, ApiOperations, _Moved, _Run
from meshnode.engine.write.reference_turns import ReferenceTurns
from meshnode.engine.write.small_writes import NeedsGit
from meshnode.engine.write.stalls import LET_GO_S, LOOK_S, STALLED_S_MAX
from meshnode.engine.write.write_turns import WriteTurns
from meshnode.git.disk.threads import finish_once_begun
from tests.sim.virtual_time import run_virtual
from tests.unit.wire.samples import KEY, N1, N2, N3, some_record


def some_operations(leader=N1):
    return SimpleNamespace(
        writer=SimpleNamespace(turns=WriteTurns(LimitSettings()), site=SimpleNamespace(own=N1)),
        places=ReferenceTurns(LimitSettings()),
        router=Mock(write_candidates=AsyncMock(return_value=[leader, N3])),
    )


def some_target(*, is_uploaded=False):
    return SimpleNamespace(repository="a/b", ref="refs/heads/main", actor="t", is_uploaded=is_uploaded)


@pytest.mark.parametrize("overtaken", [_Moved(), Fenced("somebody was faster")])
async def test_an_operation_that_is_overtaken_where_another_node_leads_now_is_sent_there(overtaken):
    run = _Run(some_operations(N2), some_target(), KEY, None, None)
    run._attempt = AsyncMock(side_effect=overtaken)
    with pytest.raises(ReplicaBehind) as refused:
        await run.run(some_record())
    assert (refused.value.fields, refused.value.nothing_written) == ({"leader": N2}, True)
    assert run._attempt.await_count == 1


@pytest.mark.parametrize(
    ("leader", "is_uploaded", "end"), [(N1, False, RefConflict), (N1, True, RefConflict), (N2, True, ReplicaBehind)]
)
async def test_at_the_leader_and_with_an_upload_it_is_built_again(leader, is_uploaded, end):
    run = _Run(some_operations(leader), some_target(is_uploaded=is_uploaded), KEY, None, None)
    run._attempt = AsyncMock(side_effect=_Moved)
    with pytest.raises(end):
        await run.run(some_record())
    assert run._attempt.await_count == ATTEMPTS_MAX


async def test_an_operation_is_built_within_a_turn():
    operations = some_operations()
    run = _Run(operations, some_target(), KEY, None, None)
    run._attempt = AsyncMock(side_effect=lambda _: operations.writer.turns.is_unused)
    assert await run.run(some_record()) is False


@pytest.mark.parametrize("overtaken", [_Moved(), Fenced("somebody was faster")])
async def test_an_operation_that_is_overtaken_after_its_caller_left_ends(overtaken):
    operations = some_operations()
    run = _Run(operations, some_target(), KEY, None, None)
    run._attempt = AsyncMock(side_effect=overtaken)
    run.is_abandoned = True
    with pytest.raises(MeshError):
        await run.run(some_record())
    assert run._attempt.await_count == 1


async def test_git_packs_nothing_for_an_operation_whose_caller_left():
    workshop, delivery = Mock(), Mock(share=AsyncMock(side_effect=NeedsGit))
    run = _Run(Mock(), Mock(), KEY, workshop, None)
    run.is_abandoned = True
    with pytest.raises(_Moved):
        await run._deliver(delivery, Mock(), Mock(), [], None)
    workshop.pack.assert_not_called()


async def test_only_a_first_attempt_that_waited_for_nobody_goes_by_the_record_that_it_came_with():
    operations, record = some_operations(), some_record()
    first, second = (_Run(operations, some_target(), KEY, None, None) for _ in range(2))
    asked = []

    async def attempt(known):
        asked.append(known)
        await asyncio.sleep(0)
        if len(asked) == 1:
            raise _Moved

    first._attempt = second._attempt = attempt
    await asyncio.gather(first.run(record), second.run(record))
    assert asked == [record, None, None]


@pytest.mark.parametrize("step", ["upload", "attempt"])
@pytest.mark.parametrize(("is_uploaded", "waited_s"), [(False, LOOK_S), (True, STALLED_S_MAX + LOOK_S)])
def test_an_operation_at_a_disk_that_hangs_is_given_up_and_not_gone_on_with(is_uploaded, waited_s, step, monkeypatch):
    async def story():
        works, supervisor, went_on = asyncio.Event(), Supervisor(), Mock()

        async def attempt(*_):
            await finish_once_begun(works.wait())
            went_on()

        monkeypatch.setattr(_Run, "_attempt", attempt)
        writer = AsyncMock(turns=WriteTurns(LimitSettings()), is_dispensable=lambda *_: True)
        operations = ApiOperations(
            writer=writer,
            shared=AsyncMock(),
            workshops=Mock(open=lambda *_: nullcontext()),
            recipes=AsyncMock(**{"prepare": attempt} if step == "upload" else {}),
            supervisor=supervisor,
            places=ReferenceTurns(LimitSettings()),
            router=None,
        )
        begun_s = asyncio.get_running_loop().time()
        with pytest.raises(OutcomeUnknown):
            await asyncio.wait_for(operations.run(Mock(is_uploaded=is_uploaded), None), 3_600)
        assert asyncio.get_running_loop().time() - begun_s == pytest.approx(waited_s + LET_GO_S)
        works.set()
        await supervisor.drain("operation")
        went_on.assert_not_called()
        assert writer.turns.is_unused

    run_virtual(story())


async def test_what_was_built_is_checked_beside_the_commits_that_it_was_built_of():
    delivery, made = Mock(share=AsyncMock()), Mock()
    await _Run(Mock(), Mock(), KEY, Mock(), None)._deliver(delivery, Mock(), made, [], None)
    assert delivery.share.await_args.kwargs == {"near": made.haves}
