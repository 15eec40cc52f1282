"""The quick `dataclass` does what the standard library's does."""

from __future__ import annotations

import copy
import dataclasses
import inspect
import pickle
from dataclasses import asdict, astuple, field, fields, replace
from typing import ClassVar

import pytest

from meshnode.base.quick_dataclass import dataclass as quick
from meshnode.base.quick_dataclass import replace as quick_replace

BOTH = pytest.mark.parametrize("dataclass", [dataclasses.dataclass, quick], ids=["standard", "quick"])


@quick(frozen=True, slots=True)
class Sealed:
    number: int
    words: tuple[str, ...] = ()


@quick(slots=True)
class Open:
    number: int
    words: list[str] = field(default_factory=list)


def make(dataclass, **options):
    @dataclass(**options)
    class Example:
        kind: ClassVar[str] = "example"
        number: int
        name: str = "none"
        secret: str = field(default="x", repr=False)
        note: str = field(default="", compare=False)
        words: list[str] = field(default_factory=list, compare=False)
        size: int = field(init=False)
        seen: int = field(default=7, init=False)

        def __post_init__(self) -> None:
            object.__setattr__(self, "size", self.number * 2)

    return Example


OPTIONS = pytest.mark.parametrize(
    "options",
    [
        {"frozen": frozen, "slots": slots, "kw_only": kw_only}
        for frozen in (False, True)
        for slots in (False, True)
        for kw_only in (False, True)
    ],
    ids=str,
)


@OPTIONS
@BOTH
def test_instances_are_made_compared_printed_and_changed_alike(dataclass, options) -> None:
    example = make(dataclass, **options)
    one = example(number=1)
    assert repr(one).endswith(".Example(number=1, name='none', note='', words=[], size=2, seen=7)")
    assert one == example(number=1, note="other", words=["a"])
    assert one != example(number=1, secret="y")
    assert one != (1, "none")
    assert replace(one, number=3).size == 6
    assert asdict(one)["words"] == []
    assert astuple(one)[0] == 1
    assert one.words is not example(number=1).words
    assert [one.name for one in fields(example)] == ["number", "name", "secret", "note", "words", "size", "seen"]
    assert example.__match_args__ == (() if options["kw_only"] else ("number", "name", "secret", "note", "words"))
    assert hasattr(one, "__dict__") is not options["slots"]
    copied = copy.deepcopy(one)
    assert (copied, copied.size, copied.words) == (one, 2, [])


@OPTIONS
def test_signatures_are_the_same(options) -> None:
    standard, own = (inspect.signature(make(dataclass, **options)) for dataclass in (dataclasses.dataclass, quick))
    assert str(own) == str(standard)


@OPTIONS
@BOTH
def test_a_frozen_one_is_hashed_and_refuses_changes(dataclass, options) -> None:
    example = make(dataclass, **options)
    one = example(number=1)
    if not options["frozen"]:
        one.number = 2
        assert one.number == 2
        with pytest.raises(TypeError, match="unhashable"):
            hash(one)
        return
    assert len({one, example(number=1, note="other"), example(number=2)}) == 2
    with pytest.raises(dataclasses.FrozenInstanceError, match="number"):
        one.number = 2
    with pytest.raises(dataclasses.FrozenInstanceError, match="number"):
        del one.number


@BOTH
def test_wrong_arguments_are_refused(dataclass) -> None:
    example = make(dataclass, frozen=True)
    for arguments in ({}, {"number": 1, "size": 2}, {"number": 1, "other": 2}):
        with pytest.raises(TypeError):
            example(**arguments)
    with pytest.raises(TypeError):
        example(1, "a", "b", "c", [], 9)


@BOTH
def test_methods_that_a_class_writes_itself_stay(dataclass) -> None:
    @dataclass(frozen=True)
    class Own:
        number: int

        def __repr__(self) -> str:
            return "mine"

        def __eq__(self, other: object) -> bool:
            return True

        def __hash__(self) -> int:
            return 5

    assert (repr(Own(1)), Own(1) == Own(2), hash(Own(1))) == ("mine", True, 5)


@BOTH
def test_without_eq_an_instance_is_itself_alone(dataclass) -> None:
    @dataclass(eq=False)
    class Thing:
        number: int

    one = Thing(1)
    assert len({one, one, Thing(1)}) == 2


@BOTH
def test_one_that_holds_itself_is_printed(dataclass) -> None:
    @dataclass
    class Ring:
        next: object = None

    one = Ring()
    one.next = one
    assert repr(one).endswith("Ring(next=...)")


@pytest.mark.parametrize("one", [Sealed(1, ("a",)), Open(1, ["a"])], ids=repr)
@pytest.mark.parametrize("protocol", range(2, pickle.HIGHEST_PROTOCOL + 1))
def test_one_is_pickled(one, protocol) -> None:
    assert pickle.loads(pickle.dumps(one, protocol)) == one


@BOTH
def test_others_inherit_from_it_as_from_the_standard_one(dataclass) -> None:
    @dataclass(frozen=True)
    class Heir(Sealed):
        more: int = 1

    assert Heir(1, ("a",), 2) == Heir(1, ("a",), 2) != Heir(1, ("a",), 3)
    with pytest.raises(dataclasses.FrozenInstanceError):
        Heir(1).more = 2
    with pytest.raises(TypeError, match="frozen"):

        @dataclass()
        class Thawed(Sealed):
            more: int = 1


@BOTH
@OPTIONS
def test_the_quick_replace_makes_the_copy_that_the_standard_one_does(dataclass, options) -> None:
    original = make(dataclass, **options)(number=2, name="two", words=["a"])
    for changes in ({}, {"number": 3}, {"name": None, "note": "n"}):
        assert astuple(quick_replace(original, **changes)) == astuple(replace(original, **changes))
    assert quick_replace(original).words is original.words
    for name in ("size", "unknown"):
        with pytest.raises(TypeError, match=name):
            quick_replace(original, **{name: 1})
