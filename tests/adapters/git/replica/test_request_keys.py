"""Memory spares the look into a history for new request keys, and hides no repetition."""

from __future__ import annotations

from dataclasses import replace

import pytest

from meshnode.base.errors import Corrupt
from meshnode.base.ids import BEGINNING, Generation
from meshnode.core.round import Round, Share, shared_round_id
from meshnode.git.replica import request_keys
from meshnode.git.replica.history import History
from meshnode.git.replica.request_keys import LOOKS
from meshnode.git.replica.stores import Stores
from tests.contract.replica_fixtures import KEY, MAIN, GitTestDisk, Writes, created, git_disk, source, write

__all__ = ["git_disk", "source"]


@pytest.fixture
def looks(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """What files are searched for; "all" where all keys are read."""
    found: list[str] = []
    find, read = History.find_request, History.request_keys
    monkeypatch.setattr(History, "find_request", lambda self, key, *rest: found.append(key) or find(self, key, *rest))
    monkeypatch.setattr(History, "request_keys", lambda self: found.append("all") or read(self))
    return found


async def written(stores: Stores, writes: Writes, request_key: str) -> Round:
    round_ = writes.update({}, request_key=request_key)
    await write(stores, writes, round_)
    return round_


async def ask_often(stores: Stores) -> None:
    for _ in range(LOOKS):
        assert await stores.reader.find_request(KEY, "new", "tester") is None


async def test_a_history_that_is_asked_often_is_read_once_and_then_only_for_repetitions(
    git_disk: GitTestDisk, looks: list[str]
) -> None:
    stores = git_disk.open()
    writes = await created(stores)
    old = await written(stores, writes, 'clé "1"')
    tip = git_disk.objects.first
    shared = writes.update({MAIN: tip, "refs/heads/b": tip}, request_key="", actor="")
    shares = (Share("one", "tester", 1), Share("two", "tester", 1))
    shared = replace(shared, round_id=shared_round_id(shared.round_id), shares=shares)
    await write(stores, writes, shared, git_disk.pack([tip]))
    await ask_often(stores)
    assert looks == [*["new"] * (LOOKS - 1), "all"]

    looks.clear()
    late = await written(stores, writes, "late")
    await ask_often(stores)
    assert await stores.reader.find_request(KEY, 'clé "1"', "tester") == old
    assert (await stores.reader.find_request(KEY, "two", "tester")).edits == shared.edits[1:]
    assert await stores.reader.find_request(KEY, "late", "tester") == late
    assert await stores.reader.find_request(KEY, "late", "somebody else") is None
    assert looks == ['clé "1"', "two", "late", "late"]


async def test_the_last_rounds_are_known_from_the_first_look_on(git_disk: GitTestDisk, looks: list[str]) -> None:
    stores = git_disk.open()
    writes = await created(stores)
    old = await written(stores, writes, "old")
    assert await stores.reader.find_request(KEY, "first", "tester", Generation(1)) is None
    late = await written(stores, writes, "late")
    assert await stores.reader.find_request(KEY, "new", "tester", old.generation) is None
    assert await stores.reader.find_request(KEY, "late", "tester", old.generation) == late
    assert await stores.reader.find_request(KEY, "old", "tester", Generation(1)) == old
    assert looks == ["first", "late", "old"]


async def test_a_round_that_is_applied_while_keys_are_read_is_known(git_disk: GitTestDisk) -> None:
    stores = git_disk.open()
    writes = await created(stores)
    keys, state = stores.replicas.request_keys, await stores.store.load(KEY)

    async def read() -> list[str]:
        await written(stores, writes, "meanwhile")
        return []

    for _ in range(LOOKS):
        await keys.may_have(state, "new", BEGINNING, read)
    assert await stores.reader.find_request(KEY, "meanwhile", "tester") is not None


async def test_a_history_that_a_repair_brings_is_looked_into(git_disk: GitTestDisk) -> None:
    """It ends with the same round as the one before it, and begins earlier."""
    stores = git_disk.open()
    writes = await created(stores)
    rounds = [await written(stores, writes, key) for key in ("earlier", "last")]
    state = await stores.store.load(KEY)
    await stores.store.replace(state, writes.refs, None, history=rounds[1:])
    await ask_often(stores)
    await stores.store.replace(state, writes.refs, None, history=rounds)
    assert await stores.reader.find_request(KEY, "earlier", "tester") == rounds[0]


async def test_a_damaged_line_fails_only_who_needs_it(git_disk: GitTestDisk) -> None:
    stores = git_disk.open()
    writes = await created(stores)
    await written(stores, writes, "damaged")
    last = await written(stores, writes, "last")
    path = stores.replicas.layout.history(KEY)
    path.write_bytes(path.read_bytes().replace(b'"damaged","actor":"t', b'"damaged","actor":"T'))
    await ask_often(stores)
    assert await stores.reader.find_request(KEY, "last", "tester") == last
    with pytest.raises(Corrupt):
        await stores.reader.find_request(KEY, "damaged", "tester")


@pytest.mark.parametrize("rounds_before", [1, 6])
async def test_more_keys_than_there_is_room_for_are_found_in_the_file(
    git_disk: GitTestDisk, looks: list[str], monkeypatch: pytest.MonkeyPatch, rounds_before: int
) -> None:
    monkeypatch.setattr(request_keys, "KEYS_MAX", 4)
    stores = git_disk.open()
    writes = await created(stores)
    rounds = [await written(stores, writes, f"before {number}") for number in range(rounds_before)]
    await ask_often(stores)
    await ask_often(stores)
    rounds += [await written(stores, writes, f"after {number}") for number in range(6)]
    for round_ in rounds:
        assert await stores.reader.find_request(KEY, round_.request_key, "tester") == round_
    assert looks.count("all") == 1
