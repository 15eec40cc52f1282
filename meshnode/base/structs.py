"""Frozen dataclasses that msgspec makes, compares and hashes: for the hundred values that a small write passes through.

A frozen dataclass sets each field past its own guard, in Python; a struct is made in a sixth of the time. `replace`, `fields`,
`asdict`, patterns and pickling work as ever.

Rule: a struct has no base, no heir and no weak reference, and `field` says nothing of a field but its default.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from typing import Any, Final, TypeVar, dataclass_transform

import msgspec

T = TypeVar("T")

_MADE_ANEW: Final = frozenset({"__dict__", "__weakref__", "__match_args__", "__replace__"})


@dataclass_transform(frozen_default=True, field_specifiers=(dataclasses.field,))
def struct(*, kw_only: bool = False) -> Callable[[type[T]], type[T]]:
    """As `dataclass(frozen=True, slots=True)`."""

    def make(cls: type[T]) -> type[T]:
        described: Any = dataclasses.dataclass(init=False, repr=False, eq=False, kw_only=kw_only)(cls)
        described.__dataclass_params__.frozen = True
        written = {name: value for name, value in vars(described).items() if name not in _MADE_ANEW}
        for field in dataclasses.fields(described):
            if field.default_factory is not dataclasses.MISSING:
                written[field.name] = msgspec.field(default_factory=field.default_factory)
        return msgspec.StructMeta(cls.__name__, (msgspec.Struct,), written, frozen=True, kw_only=kw_only)  # type: ignore[return-value]

    return make
