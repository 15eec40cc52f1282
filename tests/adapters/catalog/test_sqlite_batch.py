"""Transactions that share a commit end as they would one after the other."""

from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from meshnode.base.errors import NotFound
from meshnode.catalog.sqlite_file import CatalogFile
from meshnode.ports import Compare, Delete, Put

KEYS = [f"k/{number}ü" for number in range(90)]
ENDED_LEASE = 99


def draw(chance: Random, file: CatalogFile, lease: int):
    """A transaction on few keys or many, whose compares mostly hold for the file as it is."""
    keys = KEYS[: chance.choice([3, len(KEYS)])]
    compared = chance.sample(keys, chance.randrange(3))
    compares = [
        Compare(key, (entry.revision if entry else 0) + (chance.random() < 0.1))
        for key, entry in zip(compared, file.read(compared), strict=True)
    ]
    writes = [
        Delete(key)
        if chance.random() < 0.4
        else Put(key, chance.randbytes(3), chance.choice([0] * 30 + [lease, ENDED_LEASE]))
        for key in chance.sample(keys, chance.randrange(min(len(keys), 20)))
    ]
    return compares, writes


def told(outcomes):
    return ["lease ended" if isinstance(one, NotFound) else one for one in outcomes]


@pytest.mark.parametrize("seed", range(3))
def test_a_batch_gives_what_its_transactions_give_one_by_one(tmp_path: Path, seed: int) -> None:
    chance = Random(seed)
    with (
        closing(CatalogFile.open(tmp_path / "alone.db", 1_000)) as alone,
        closing(CatalogFile.open(tmp_path / "together.db", 1_000)) as together,
    ):
        (lease,) = {alone.open_lease(600_000), together.open_lease(600_000)}
        kinds = set()
        for _ in range(4):
            before, transactions, expected = alone.revision(), [], []
            for _ in range(32):
                transactions.append(draw(chance, alone, lease))
                expected += alone.transact(transactions[-1:])
            assert told(together.transact(transactions)) == told(expected)
            assert together.range("k/", "", 100) == alone.range("k/", "", 100)
            assert together.changes(before) == alone.changes(before)
            kinds |= set(map(type, expected))
        assert kinds == {int, NotFound, type(None)}
        alone.close_lease(lease)
        together.close_lease(lease)
        assert together.range("k/", "", 100) == alone.range("k/", "", 100)


def test_what_was_written_since_a_revision_is_found_without_reading_the_rest_and_where_changes_are_forgotten(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("meshnode.catalog.sqlite_file.TRIM_EVERY", 1)
    monkeypatch.setattr("meshnode.catalog.sqlite_file.CHANGES_MAX", 3)
    with closing(CatalogFile.open(tmp_path / "catalog.db", 1_000)) as file:
        file.transact([((), [Put(f"k/{page}/{number}", b"") for number in range(64)]) for page in range(32)])
        before = file.revision()
        file.transact([((), [Put(key, b"new")]) for key in ("k/z", "k/0/1", "l/1", "k/a")])
        file.transact([((), [Delete("k/a")])])
        steps = []
        file._connection.set_progress_handler(lambda: steps.append(1), 100)
        for since, keys, is_kept in [(0, ["k/0/1", "k/z"], False), (1, ["k/0/1"], False), (2, [], True)]:
            steps.clear()
            assert [entry.key for entry in file.range("k/", "", 10, before + since)] == keys
            assert (len(steps) < 10) is is_kept
        file.transact([((), [Put("k/b", b""), Put("k/c", b""), Put("k/d", b"")])])
        assert [entry.key for entry in file.range("k/", "k/b", 1, before + 5)] == ["k/c"]
