"""Lets a task that works for many requests do one part as the request that it is for: under its id, caller and deadline."""

from __future__ import annotations

from contextvars import Context


class on_behalf_of:  # noqa: N801 - used as a function is; a generator would cost each write twice as much
    """Inside, context variables are as in `context`, in tasks begun there too; those that it lacks stay as they are."""

    __slots__ = ("_context", "_tokens")

    def __init__(self, context: Context) -> None:
        self._context = context

    def __enter__(self) -> None:
        self._tokens = [variable.set(value) for variable, value in self._context.items()]

    def __exit__(self, *_: object) -> None:
        for token in self._tokens:
            token.var.reset(token)
