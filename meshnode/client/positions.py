"""Remembers how far each repository was seen, so that no later answer is older.

Reads that name no consistency of their own are asked at the level the client was made with: VERIFIED asks the
catalog; OWN_WRITES asks for the last generation seen here, which costs no catalog request and still never goes back.
"""

from __future__ import annotations

from enum import Enum
from typing import Any, Final, NamedTuple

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


class _Seen(NamedTuple):
    """How far the repository of a name was seen."""

    generation: int = 0
    repository_id: str = ""
    """The repository that the name led to; "" where no answer told."""
    is_doubted: bool = False
    """An event has told of another one under the name. It may be an old event, so the next read finds out."""


_NOTHING: Final = _Seen()


class Positions:
    """Last seen generations, by repository name; the least used names go first."""

    def __init__(self, level: ReadLevel) -> None:
        self._level = level
        self._seen: LruCache[str, _Seen] = LruCache(REPOSITORIES_MAX)
        self._generations: LruCache[str, int] = LruCache(REPOSITORIES_MAX)
        """By repository id, under whichever name."""

    def of(self, name: str) -> int:
        """The last generation seen of a repository; 0 for none."""
        seen = self._of(name)
        return max(seen.generation, self._generations.peek(seen.repository_id) or 0)

    def _of(self, name: str) -> _Seen:
        return self._seen.peek(_key_of(name)) or _NOTHING

    def demand(self, name: str, consistency: Any) -> None:
        """Fill in the consistency of a read that has none."""
        seen = self._of(name)
        if (
            consistency.level == common_pb2.CONSISTENCY_LEVEL_UNSPECIFIED
            and self._level is ReadLevel.OWN_WRITES
            and seen.generation
            and not seen.is_doubted
        ):
            consistency.level = common_pb2.CONSISTENCY_LEVEL_AT_LEAST
            consistency.generation = self.of(name)
            consistency.repository_id = seen.repository_id

    def forget(self, name: str, consistency: Any, *, is_demanded: bool = False) -> None:
        """Take back what `demand` filled in, or would have: nobody is that far, so the name may be another repository's now."""
        if consistency.level == common_pb2.CONSISTENCY_LEVEL_AT_LEAST and (
            is_demanded or consistency.generation == self.of(name)
        ):
            self._seen.drop(_key_of(name))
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
        for one in filter(None, names):
            seen = self._of(one)
            is_another = "" != repository != seen.repository_id != ""
            furthest = generation if is_another else max(seen.generation, generation)
            self._seen.put(
                _key_of(one), _Seen(furthest, repository) if repository else seen._replace(generation=furthest)
            )

    def _note_events(self, *events: event_pb2.Change | event_pb2.Gap | event_pb2.Standing) -> None:
        for told in events:
            self._raise(told.repository_id, told.generation)
            if (seen := self._of(told.name)) is _NOTHING:
                continue
            if seen.repository_id == told.repository_id:
                self._seen.put(_key_of(told.name), seen._replace(generation=self.of(told.name)))
            else:
                self._seen.put(_key_of(told.name), seen._replace(is_doubted=True))

    def _raise(self, repository: str, generation: int) -> None:
        if repository and generation:
            self._generations.put(repository, max(generation, self._generations.peek(repository) or 0))


def _key_of(name: str) -> str:
    """A name however it was typed."""
    return normalize_text(name).removesuffix(".git")
