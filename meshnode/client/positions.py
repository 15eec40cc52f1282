"""Remembers how far each repository was seen, so that no later answer is older.

Reads that name no consistency of their own are asked at the level the client was made with: VERIFIED asks the
catalog; OWN_WRITES asks for the last generation seen here, which costs no catalog request and still never goes back.
"""

from __future__ import annotations

from enum import Enum
from typing import Any, Final

from meshnode.base.lru import LruCache
from meshnode.base.repository_names import normalize_text
from meshnode.v1 import common_pb2, event_pb2, repository_pb2

REPOSITORIES_MAX: Final = 100_000


class ReadLevel(Enum):
    """How fresh reads are that say nothing themselves."""

    VERIFIED = "verified"
    """Reads are at or past everything anybody committed before the read."""
    OWN_WRITES = "own-writes"
    """Reads are at or past everything this client has seen."""


class Positions:
    """Last seen generations, and which repository each name led to; the least used go first."""

    def __init__(self, level: ReadLevel) -> None:
        self._level = level
        self._ids: LruCache[str, str] = LruCache(REPOSITORIES_MAX)
        self._generations: LruCache[str, int] = LruCache(REPOSITORIES_MAX)
        """By repository id; by the key of a name where no answer told one, as those of the first release do not."""

    def of(self, name: str) -> int:
        """The last generation seen of a repository; 0 for none."""
        key = _key_of(name)
        return self._generations.peek(self._ids.peek(key) or key) or 0

    def demand(self, name: str, consistency: Any) -> None:
        """Fill in the consistency of a read that has none."""
        if (
            consistency.level == common_pb2.CONSISTENCY_LEVEL_UNSPECIFIED
            and self._level is ReadLevel.OWN_WRITES
            and (generation := self.of(name))
        ):
            consistency.level = common_pb2.CONSISTENCY_LEVEL_AT_LEAST
            consistency.generation = generation
            consistency.repository_id = self._ids.peek(_key_of(name)) or ""

    def forget(self, name: str, consistency: Any, *, is_demanded: bool = False) -> None:
        """Take back what `demand` filled in, or would have: nobody is that far, so the name may be another repository's now."""
        if consistency.level == common_pb2.CONSISTENCY_LEVEL_AT_LEAST and (
            is_demanded or consistency.generation == self.of(name)
        ):
            self._drop(_key_of(name))
            if self._generations.peek(consistency.repository_id) == consistency.generation:
                self._generations.drop(consistency.repository_id)
            consistency.level = common_pb2.CONSISTENCY_LEVEL_VERIFIED
            consistency.generation = 0
            consistency.repository_id = ""

    def note(self, name: str, response: Any) -> None:
        """Take note of where an answer stands; `name` "": the request has none."""
        if isinstance(response, event_pb2.WatchResponse):
            self._note_events(response.change, response.gap, *response.standings.standings)
            return
        if isinstance(response, repository_pb2.ImportFromUrlResponse):
            response = response.created
        if "position" not in response.DESCRIPTOR.fields_by_name or not response.HasField("position"):
            return
        names = [name]
        if isinstance(response, repository_pb2.RenameResponse | repository_pb2.UndeleteResponse):
            names.append(response.repository.name)
        repository, generation = response.position.repository_id, response.position.generation
        self._raise(repository, generation)
        for key in map(_key_of, filter(None, names)):
            if repository:
                self._raise(repository, self._generations.peek(key) or 0)
                self._generations.drop(key)
                self._ids.put(key, repository)
            else:
                self._raise(self._ids.peek(key) or key, generation)

    def _note_events(self, *events: event_pb2.Change | event_pb2.Gap | event_pb2.Standing) -> None:
        """An event may be an old one, so it does not say what a name leads to: where it differs, the next read finds out."""
        for told in events:
            self._raise(told.repository_id, told.generation)
            if self._ids.peek(key := _key_of(told.name)) != told.repository_id:
                self._drop(key)

    def _raise(self, repository: str, generation: int) -> None:
        if repository and generation:
            self._generations.put(repository, max(generation, self._generations.peek(repository) or 0))

    def _drop(self, key: str) -> None:
        self._ids.drop(key)
        self._generations.drop(key)


def _key_of(name: str) -> str:
    """A name however it was typed, and like no id."""
    return "/" + normalize_text(name).removesuffix(".git")
