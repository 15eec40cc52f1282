"""`dataclass` as the standard library has it, but made several times quicker: hundreds of them are a third of a program's start.

`dataclasses.dataclass` compiles six functions for each class. Here it is asked for the fields and slots alone; `__init__` is
compiled, and what compares, hashes, prints and guards an instance is written once, for all classes. `replace`, `fields`,
`asdict`, patterns, pickling and hypothesis work as ever; type checkers see the original.
The `replace` of this module is for code that runs for each write.

Rule: `frozen`, `eq`, `slots` and `kw_only` are known here, and a frozen class has no subclass that sets more attributes.
Source: https://github.com/python/cpython/blob/3.11/Lib/dataclasses.py
"""

from __future__ import annotations

import dataclasses
import sys
from collections.abc import Callable, Sequence
from dataclasses import MISSING, Field, FrozenInstanceError
from functools import cache
from operator import attrgetter
from reprlib import recursive_repr
from typing import TYPE_CHECKING, Any, Final, NoReturn, TypeVar

__all__ = ["dataclass", "replace"]

T = TypeVar("T")


class _LeftOut:
    """What an argument is that nobody gave, where a function makes its value."""

    def __repr__(self) -> str:
        return "<factory>"


_LEFT_OUT: Final = _LeftOut()


def _make(
    cls: type[T] | None = None, /, *, frozen: bool = False, eq: bool = True, slots: bool = False, kw_only: bool = False
) -> type[T] | Callable[[type[T]], type[T]]:
    """Make a class a dataclass; without one, give what does."""

    def make(cls: type[T]) -> type[T]:
        written = cls.__dict__
        # Frozen for the library too where a base is: it lets nobody mix the two.
        is_heir = frozen and any(dataclasses.is_dataclass(base) for base in cls.__mro__[1:])
        made: Any = dataclasses.dataclass(
            init=False, repr=False, eq=False, frozen=is_heir, slots=slots, kw_only=kw_only
        )(cls)
        made.__dataclass_params__.frozen = frozen
        fields = dataclasses.fields(made)
        methods: dict[str, Any] = {"__repr__": _repr}
        if "__init__" not in written:
            methods["__init__"] = _init(made, fields, is_frozen=frozen)
        if eq:
            values = _values_getter([field.name for field in fields if field.compare])
            methods["__eq__"] = _eq(values)
            if written.get("__hash__") is None:  # Python itself writes None beside an `__eq__`
                made.__hash__ = _hash(values) if frozen else None
        if frozen:
            methods |= _FROZEN
            if slots:
                methods |= _PICKLED
        for name, method in methods.items():
            if name not in written:
                setattr(made, name, method)
        return made  # type: ignore[no-any-return]

    return make if cls is None else make(cls)


def _replace(original: T, /, **changes: object) -> T:
    """As `dataclasses.replace`, which goes through the fields each time: a push makes ten such copies."""
    return _copier(type(original))(original, **changes)  # type: ignore[no-any-return, arg-type]


@cache
def _copier(cls: type) -> Callable[..., Any]:
    """Compile `cls(a=original.a if a is left out else a, ...)`; a struct (`structs.py`) has its own way."""
    if hasattr(cls, "__struct_fields__"):
        return cls.__replace__  # type: ignore[attr-defined, no-any-return]
    names = [field.name for field in dataclasses.fields(cls) if field.init]
    arguments = "".join(f", {name}=__left_out__" for name in names)
    values = ", ".join(f"{name}=__original__.{name} if {name} is __left_out__ else {name}" for name in names)
    text = f"lambda __original__, /{arguments}: __class_of__({values})"
    return eval(text, {"__left_out__": _LEFT_OUT, "__class_of__": cls})  # type: ignore[no-any-return]  # noqa: S307 - names of fields


if TYPE_CHECKING:
    from dataclasses import dataclass, replace
else:
    dataclass, replace = _make, _replace


def _init(cls: type, fields: Sequence[Field[Any]], *, is_frozen: bool) -> Callable[..., None]:
    """Compile `__init__`: `self.a = a` for each field, past the guard where there is one."""
    known: dict[str, Any] = {"__left_out__": _LEFT_OUT, "__set__": object.__setattr__}
    positional, named, lines = ["self"], ["*"], []
    for field in fields:
        name = value = field.name
        argument = name
        if field.default_factory is not MISSING:
            known[made := f"__{name}_made__"] = field.default_factory
            argument = f"{name}=__left_out__"
            value = f"{made}() if {name} is __left_out__ else {name}" if field.init else f"{made}()"
        elif field.default is not MISSING:
            known[default := f"__{name}_default__"] = field.default
            argument = f"{name}={default}"
            value = name if field.init else default
        elif not field.init:
            continue
        if field.init:
            (named if field.kw_only else positional).append(argument)
        lines.append(f"__set__(self, {name!r}, {value})" if is_frozen else f"self.{name} = {value}")
    if hasattr(cls, "__post_init__"):
        lines.append("self.__post_init__()")
    arguments = ", ".join([*positional, *(named if len(named) > 1 else ())])
    body = "\n  ".join(lines or ["pass"])
    found: dict[str, Any] = {}
    text = f"def create({', '.join(known)}):\n def __init__({arguments}):\n  {body}\n return __init__"
    exec(text, vars(sys.modules[cls.__module__]), found)  # noqa: S102 - names of fields, nothing from outside
    init: Callable[..., None] = found["create"](**known)
    init.__qualname__ = f"{cls.__qualname__}.__init__"
    init.__annotations__ = {field.name: field.type for field in fields if field.init} | {"return": None}
    return init


def _values_getter(names: Sequence[str]) -> Callable[[Any], object]:
    return attrgetter(*names) if names else lambda _: ()


def _eq(values: Callable[[Any], object]) -> Callable[[Any, object], bool]:
    def equals(self: Any, other: object) -> bool:
        return values(self) == values(other) if other.__class__ is self.__class__ else NotImplemented

    return equals


def _hash(values: Callable[[Any], object]) -> Callable[[Any], int]:
    def hash_of(self: Any) -> int:
        return hash(values(self))

    return hash_of


@recursive_repr()
def _repr(self: Any) -> str:
    shown = (f"{field.name}={getattr(self, field.name)!r}" for field in dataclasses.fields(self) if field.repr)
    return f"{self.__class__.__qualname__}({', '.join(shown)})"


def _refuse_set(_: object, name: str, __: object) -> NoReturn:
    raise FrozenInstanceError(f"cannot assign to field {name!r}")


def _refuse_delete(_: object, name: str) -> NoReturn:
    raise FrozenInstanceError(f"cannot delete field {name!r}")


def _state(self: Any) -> list[Any]:
    return [getattr(self, field.name) for field in dataclasses.fields(self)]


def _restore(self: object, state: Sequence[Any]) -> None:
    for field, value in zip(dataclasses.fields(self), state, strict=True):  # type: ignore[arg-type]
        object.__setattr__(self, field.name, value)


_FROZEN: Final = {"__setattr__": _refuse_set, "__delattr__": _refuse_delete}
_PICKLED: Final = {"__getstate__": _state, "__setstate__": _restore}
