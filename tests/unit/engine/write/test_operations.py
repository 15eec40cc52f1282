"""An operation whose caller has gone is not built again: its workshop is over, and would take a place that nobody gives back."""

from __future__ import annotations

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from meshnode.base.errors import Fenced, MeshError
from meshnode.engine.write.operations import _Moved, _Run
from tests.unit.wire.samples import KEY


@pytest.mark.parametrize("overtaken", [_Moved(), Fenced("somebody was faster")])
async def test_an_operation_that_is_overtaken_after_its_caller_left_ends(overtaken):
    operations = SimpleNamespace(writer=None, places=SimpleNamespace(hold=lambda _: nullcontext()))
    run = _Run(operations, SimpleNamespace(ref="refs/heads/main"), KEY, None, None)
    run._attempt = AsyncMock(side_effect=overtaken)
    run.is_abandoned = True
    with pytest.raises(MeshError):
        await run.run()
    assert run._attempt.await_count == 1
