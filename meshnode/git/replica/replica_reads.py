"""What can be asked of a replica on this node's disk: references from memory, proofs from the files."""

from __future__ import annotations

import hashlib
import logging
import os
from collections.abc import Coroutine, Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from meshnode.base.background import in_background
from meshnode.base.errors import Corrupt, ReplicaBehind, RepositoryNotFound
from meshnode.base.ids import BEGINNING, Generation, RefName, RefsDigest, RefValue, symbolic_target
from meshnode.config import PushSettings
from meshnode.core.refs import digest_of
from meshnode.core.round import ReplicaKey, Round
from meshnode.git.disk.checksums import is_sound
from meshnode.git.disk.files import on_disk
from meshnode.git.disk.names import find_names
from meshnode.git.disk.object_stores import find_packs
from meshnode.git.process.fsck import run_fsck
from meshnode.git.process.queries import Queries
from meshnode.git.process.walks import Walks
from meshnode.git.replica.absent import absent_files, is_config_damaged
from meshnode.git.replica.derived_files import remove_damaged_derived_files
from meshnode.git.replica.former_lenders import leave_out_damaged
from meshnode.git.replica.frozen import frozen
from meshnode.git.replica.lost_commits import has_lost_commits
from meshnode.git.replica.refs import read_refs
from meshnode.git.replica.replica_files import ReplicaFiles
from meshnode.ports import Inspection, RefsSnapshot, ReplicaState, StoredPack
from meshnode.presence import is_directory, paths_in

log = logging.getLogger("meshnode.git")

_SLOW_MS: Final = 3_600_000
"""Time for a walk over all objects; git/git's 841,000 take 7 s to list and a minute to check."""
_READ_BYTES: Final = 1 << 20
_PACKS_PER_PROCESS: Final = 100
"""Paths of one command line; far below what the system allows."""
_QUIET: Final = ("notice: ", "dangling ", "warning in ", "warning: ", "Checking ")
"""What fsck says of sound repositories: unborn branches, unreachable objects, old sins let in on purpose."""

_ONLY_DAMAGE: Final = (*_QUIET, "error in ")


class GitReplicaReader:
    """`ReplicaReader` over files and git."""

    def __init__(self, replicas: ReplicaFiles, push: PushSettings) -> None:
        self._replicas = replicas
        self._push = push
        self._walks = Walks()

    async def snapshot(self, key: ReplicaKey) -> RefsSnapshot:
        """The references of the applied generation. Raises RepositoryNotFound, ReplicaBehind, Corrupt."""
        return await self._replicas.snapshot(key)

    def references(self, key: ReplicaKey) -> Coroutine[Any, Any, RefsSnapshot]:
        """The same, while files may be deferred."""
        return self._replicas.snapshot(key, is_alone=True)

    async def history(self, key: ReplicaKey, after: Generation, limit: int = 200) -> list[Round]:
        """Applied rounds after a generation. Raises RepositoryNotFound, Corrupt."""
        state = await self._replicas.load_state(key)
        if state is not None and (recent := self._replicas.recent_rounds.after(state, after)) is not None:
            return recent[:limit]
        state = await self._state(key, may_join=False)
        if after >= state.generation:
            return []
        return await on_disk(self._replicas.history(key).after, after, limit)

    async def find_request(
        self, key: ReplicaKey, request_key: str, actor: str, after: Generation = BEGINNING
    ) -> Round | None:
        """The newest applied round with this request key of this actor; none has the key ""."""
        state = await self._replicas.load_state(key) if request_key else None
        if state is None:
            return None
        if not await self._replicas.request_keys.may_have(state, request_key, after, partial(self._request_keys, key)):
            return None
        if await self._replicas.load(key) is None:
            return None
        return await on_disk(self._replicas.history(key).find_request, request_key, actor, after)

    async def _request_keys(self, key: ReplicaKey) -> list[str]:
        await self._replicas.load(key)
        return await on_disk(self._replicas.history(key).request_keys)

    async def digest_on_disk(self, key: ReplicaKey) -> RefsDigest:
        """The digest of what the files say now. Raises RepositoryNotFound, Corrupt."""
        state = await self._state(key)
        path = self._replicas.layout.repository(key)
        async with self._replicas.lock(key):
            await self._replicas.write_out(key)
            return await on_disk(lambda: digest_of(read_refs(path, state.object_format).refs))

    async def fsck(self, key: ReplicaKey) -> list[str]:
        """What `git fsck` has to complain about, one line each. Raises RepositoryNotFound, Corrupt.

        Where the settings let any object in, only damage counts, not what objects say.
        """
        quiet = _QUIET if self._push.is_fsck_objects else _ONLY_DAMAGE
        async with self._walks.take(), AsyncExitStack() as held:
            async with self._replicas.lock(key):
                state = await self._replicas.load_locked(key)
                if state is None:
                    raise RepositoryNotFound("replica is not on this node", repository=key.repository)
                refs, absent = await on_disk(_read_all, self._replicas.layout.repository(key), state.object_format)
                place = await held.enter_async_context(frozen(self._replicas, state, refs))
            causes = await leave_out_damaged(self._replicas, state, place)
            problems = await self._fsck(place, ["--full"], quiet)
            return absent + await self._check_config(state) + (causes + problems if problems else [])

    async def inspect(self, key: ReplicaKey, *, is_deep: bool) -> Inspection:
        """What the files say now, and with `is_deep` what git says of them. Raises Corrupt."""
        async with AsyncExitStack() as held:
            async with self._replicas.lock(key):
                state = await on_disk(self._replicas.read_files, key)
                if state is None:
                    return Inspection(state=None, refs_digest=None)
                refs, absent = await on_disk(_read_all, self._replicas.layout.repository(key), state.object_format)
                seen = Inspection(state=state, refs_digest=await on_disk(digest_of, refs), absent=tuple(absent))
                if not is_deep or absent:
                    return seen
                place = await held.enter_async_context(frozen(self._replicas, state, refs))
            await self._check_history(key)
            if problems := await self._check_config(state):
                return replace(seen, problems=tuple(problems))
            git_dir = self._replicas.layout.repository(key)
            if removed := await remove_damaged_derived_files(git_dir, state.object_format):
                log.warning("damaged_derived_files_removed", extra={"repository": key.repository, "files": removed})
            causes = await leave_out_damaged(self._replicas, state, place)
            problems = await self._check_objects(place)
            return replace(seen, problems=(*causes, *problems) if problems else ())

    async def list_packs(self, key: ReplicaKey) -> Sequence[StoredPack]:
        """Its own packs and those that it borrows. Raises Corrupt."""
        if (state := await self._replicas.load_state(key)) is None:
            return ()
        packs = await on_disk(find_packs, self._replicas.layout.repository(key))
        return [
            StoredPack(path=str(path), inode=found.st_ino, size_bytes=found.st_size, object_format=state.object_format)
            for path, found in packs.items()
        ]

    async def is_pack_sound(self, pack: StoredPack) -> bool:
        """Whether a pack has its checksum, or is gone."""
        return await is_sound(Path(pack.path), pack.object_format)

    async def damaged_indexes(self, key: ReplicaKey) -> Sequence[str]:
        """Indexes of packs that lack their checksum. Raises Corrupt."""
        if (state := await self._replicas.load_state(key)) is None:
            return ()
        paths = await on_disk(find_names, self._replicas.layout.packs(key), ["pack-*.idx"])
        if not (suspects := [path for path in paths if not await is_sound(path, state.object_format)]):
            return ()
        async with self._replicas.lock(key):  # one that came just now may have been half there
            return [f"{path.name} is damaged" for path in suspects if not await is_sound(path, state.object_format)]

    async def has_lost_commits(self, key: ReplicaKey) -> bool:
        """Whether one of the newest commits that references lead to is not there. Raises as `ports.ReplicaReader`."""
        if not await self._is_there(key):
            return False
        try:
            refs = (await self.snapshot(key)).refs
        except (RepositoryNotFound, ReplicaBehind):
            return False
        is_lost = await has_lost_commits(Queries(self._replicas.commands, self._replicas.layout), key, refs)
        return is_lost and await self._is_there(key)  # else deleted meanwhile

    async def _is_there(self, key: ReplicaKey) -> bool:
        state = await self._replicas.load_state(key)
        return state is not None and not state.is_deleted

    async def absent_files(self, key: ReplicaKey) -> Sequence[str]:
        """What is gone, by the names of files. Raises Corrupt."""
        git_dir = self._replicas.layout.repository(key)
        if await self._replicas.load_state(key) is None or not await on_disk(absent_files, git_dir):
            return ()
        async with self._replicas.lock(key):  # a pack that came or went just now was half there
            await self._replicas.write_out(key)
            return await on_disk(absent_files, git_dir) if await on_disk(is_directory, git_dir) else ()

    async def _check_config(self, state: ReplicaState) -> list[str]:
        git_dir = self._replicas.layout.repository(state.key)
        is_damaged = await is_config_damaged(self._replicas.commands, git_dir, state.object_format)
        return ["git cannot use the replica's config"] * is_damaged

    async def _check_history(self, key: ReplicaKey) -> None:
        history = self._replicas.history(key)
        if await on_disk(history.damage_end):
            async with self._replicas.lock(key):  # its end may have been written anew meanwhile
                await self._replicas.write_out(key)
                if await on_disk(history.damage_end):
                    raise Corrupt("history has a damaged line")

    async def _check_objects(self, place: Path) -> list[str]:
        """What references lead to and is not there; then every byte of the replica's own packs and loose objects.

        What objects say is no damage, whatever a push may bring by now: they came in under the settings of their day,
        and no other replica has them otherwise. Bytes of alternates are not read: a fork would be blamed for its parent.
        """
        lines = await self._fsck(place, ["--connectivity-only"], _ONLY_DAMAGE)
        if lines:
            return lines
        names = await on_disk(lambda: [str(path) for path in paths_in(place / "objects" / "pack", "pack-*.idx")])
        for start in range(0, len(names), _PACKS_PER_PROCESS):
            completed = await self._replicas.commands.run(
                ["verify-pack", *names[start : start + _PACKS_PER_PROCESS]],
                git_dir=place,
                deadline_ms=_SLOW_MS,
                config=("pack.threads=1",),
                is_question=True,
            )
            said = (completed.stdout + b"\n" + completed.stderr).decode(errors="replace").split("\n")
            if completed.returncode != 0:
                lines += [line for line in said if line.strip()] or ["error: git verify-pack failed"]
        if await on_disk(lambda: any(map(paths_in, paths_in(place / "objects", "??")))):
            lines += await self._fsck(place, ["--no-full"], _ONLY_DAMAGE)
        return lines

    async def _fsck(self, place: Path, arguments: list[str], quiet: tuple[str, ...]) -> list[str]:
        ignored = [f"fsck.{message_id}=ignore" for message_id in self._push.fsck_ignore]
        return await run_fsck(
            self._replicas.commands, place, arguments, quiet=quiet, deadline_ms=_SLOW_MS, config=ignored
        )

    async def size_bytes(self, key: ReplicaKey) -> int:
        """Bytes of all files of the replica. Raises RepositoryNotFound."""
        await self._state(key)
        return await on_disk(_tree_bytes, self._replicas.layout.repository(key))

    async def object_digest(self, key: ReplicaKey, snapshot: RefsSnapshot | None = None) -> str:
        """Sum over the SHA-256 of each reachable object's id, modulo 2**256. Raises RepositoryNotFound, Corrupt."""
        refs = (snapshot or await self.snapshot(key)).refs
        await self._state(key)
        tips = await in_background(len(refs), _list_tips, refs)
        async with self._walks.take():
            return await self._digest_from(key, tips)

    async def _digest_from(self, key: ReplicaKey, tips: bytes) -> str:
        process = await self._replicas.commands.open(
            ["rev-list", "--objects", "--no-object-names", "--stdin"],
            git_dir=self._replicas.layout.repository(key),
            deadline_ms=_SLOW_MS,
            is_question=True,
        )
        total, rest = 0, b""
        async with process:
            process.feed(tips)
            while chunk := await process.read(_READ_BYTES):
                lines, _, rest = (rest + chunk).rpartition(b"\n")
                total += await on_disk(_sum_of, lines)
            if await process.wait() != 0:
                raise Corrupt("git cannot walk the repository's objects", detail=process.stderr_tail.strip()[-300:])
        return f"{total % (1 << 256):064x}"

    async def _state(self, key: ReplicaKey, *, may_join: bool = True) -> ReplicaState:
        state = await self._replicas.load(key, may_join=may_join)
        if state is None:
            raise RepositoryNotFound("replica is not on this node", repository=key.repository)
        return state


def _read_all(git_dir: Path, object_format: str) -> tuple[Mapping[RefName, RefValue], list[str]]:
    """References, and which files are missing. Raises Corrupt where the references cannot be read."""
    absent = absent_files(git_dir)
    try:
        return read_refs(git_dir, object_format).refs, absent
    except Corrupt as damage:
        if absent:
            raise Corrupt("; ".join(absent)) from damage
        raise


def _list_tips(refs: Mapping[RefName, RefValue]) -> bytes:
    return "".join([f"{value}\n" for value in refs.values() if symbolic_target(value) is None]).encode()


def _sum_of(lines: bytes) -> int:
    sha256 = hashlib.sha256
    return sum(int.from_bytes(sha256(line).digest(), "big") for line in lines.split(b"\n") if line)


def _tree_bytes(path: Path) -> int:
    total = 0
    for directory, _, files in os.walk(path):
        for file in files:
            try:
                total += os.lstat(Path(directory, file)).st_size
            except FileNotFoundError:
                continue
    return total
