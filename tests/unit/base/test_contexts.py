"""Work on behalf of a request sees what that one sees, and leaves nothing behind."""

from __future__ import annotations

import asyncio
from contextvars import Context, ContextVar

import pytest

from meshnode.base.contexts import on_behalf_of

NAME: ContextVar[str] = ContextVar("name", default="nobody")


async def name_here() -> str:
    return NAME.get()


async def test_its_variables_hold_inside_and_in_tasks_begun_there_however_it_ends() -> None:
    request = Context()
    request.run(NAME.set, "ann")
    with on_behalf_of(request):
        assert await name_here() == "ann"
        begun = asyncio.create_task(name_here())
    assert (await begun, NAME.get()) == ("ann", "nobody")
    with pytest.raises(KeyError), on_behalf_of(request):
        raise KeyError
    assert NAME.get() == "nobody"
