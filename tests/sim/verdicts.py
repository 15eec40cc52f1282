"""Holds what a write is told without a round against the truth: it must have been so at some moment of the attempt."""

from __future__ import annotations

import re
from typing import Final

from meshnode.base.ids import RefName, RepositoryId
from meshnode.core.keys import config_key
from tests.sim.auditor import Auditor

_VALUES: Final = (
    re.compile(r"ng (\S+) reference already at (\w+);"),
    re.compile(r"expected old value \(ref=(\S+), expected=\w+, actual=(\w+)"),
)
_RULES: Final = {"receive.denyDeletes": "denies_deletes", "receive.denyNonFastForwards": "denies_non_fast_forwards"}


class Meanwhile:
    """One repository from now on."""

    def __init__(self, auditor: Auditor, repository: RepositoryId) -> None:
        self._auditor = auditor
        self._truth = auditor.truths[repository]
        self._generation = self._truth.record.generation
        self._configs = auditor.configs_of[config_key(repository)]
        self._config = len(self._configs) - 1

    def check_value(self, actor: str, ref: str, value: str | None) -> None:
        """Somebody is told that a reference holds a value."""
        self._auditor.count("value told without a round")
        if all(refs.get(RefName(ref)) != value for refs in self._truth.refs[self._generation :]):
            self._auditor.violate(f"{actor} is told that {ref} is at {value}, which it was not since {actor} asked")

    def check_refusal(self, actor: str, text: str) -> None:
        """Somebody is told why a write, or a part of it, is refused."""
        for pattern in _VALUES:
            for ref, value in pattern.findall(text):
                self.check_value(actor, ref, None if value in {"nothing", "None"} else value)
        for rule, name in _RULES.items():
            if rule in text and not any(getattr(config, name) for config in self._configs[self._config :]):
                self._auditor.violate(f"{actor} is refused by {rule}, which did not hold since {actor} asked")
