"""A struct does what a frozen dataclass does."""

from __future__ import annotations

import copy
import dataclasses
import pickle
from dataclasses import asdict, field, fields

import pytest

from meshnode.base import quick_dataclass
from meshnode.base.structs import struct


@struct()
class Pair:
    number: int
    word: str = "none"

    @property
    def twice(self) -> int:
        return 2 * self.number


@struct()
class OtherPair:
    number: int
    word: str = "none"


@struct(kw_only=True)
class Named:
    notes: list[str] = field(default_factory=list)
    number: int


def test_it_is_made_printed_compared_and_hashed_by_its_fields() -> None:
    assert (repr(Pair(1)), Pair(4).twice) == ("Pair(number=1, word='none')", 8)
    assert Pair(1, "none") == Pair(number=1) != Pair(2)
    assert Pair(1) not in [OtherPair(1), (1, "none")]
    assert len({Pair(1), Pair(1), Pair(2)}) == 2
    assert Named(number=1).notes is not Named(number=1).notes


def test_it_refuses_changes_and_wrong_arguments() -> None:
    for name in ("number", "other"):
        with pytest.raises(AttributeError):
            setattr(Pair(1), name, 2)
    for make in (Pair, lambda: Pair(1, other=2), lambda: Named([], 1)):
        with pytest.raises(TypeError):
            make()


@pytest.mark.parametrize("replace", [dataclasses.replace, quick_dataclass.replace], ids=["standard", "quick"])
def test_a_copy_with_changes_leaves_the_original_alone(replace) -> None:
    original = Named(number=1, notes=["a"])
    assert (replace(original, number=2), original.number) == (Named(number=2, notes=["a"]), 1)
    with pytest.raises(TypeError, match="unknown"):
        replace(original, unknown=1)


def test_the_standard_library_takes_it_for_a_dataclass() -> None:
    assert asdict(Pair(1)) == {"number": 1, "word": "none"}
    assert [one.name for one in fields(Named)] == ["notes", "number"]
    for one in (Pair(1), Named(number=1, notes=["a"])):
        assert pickle.loads(pickle.dumps(one)) == copy.deepcopy(one) == one
    match Pair(3, "three"):
        case Pair(number, word):
            assert (number, word) == (3, "three")
        case _:
            pytest.fail("no match")
