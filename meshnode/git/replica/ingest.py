"""A pack on its way in at the coordinator: git indexes and checks it while it arrives.

    write(raw bytes) -> index-pack --stdin --fix-thin --strict -> pack and index in the quarantine
    finish() -> how the raw bytes become the final pack, so that others need not index it again

Costs one process, and one or two more for the connectivity check where that cannot be done here (`git/replica/in_memory_connectivity.py`);
index-pack syncs both files itself. A pack that links to
nothing outside of it, as that of a first push or of a replica filled anew, needs no such check: with `--strict`, git has
looked at each link already, and tells.

Source: git-index-pack(1), gitformat-pack(5).
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Collection
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from meshnode.base.errors import (
    Corrupt,
    InvalidRequest,
    MeshError,
    RefConflict,
    ReplicaBehind,
    RepositoryNotFound,
    beyond_limit,
    pack_too_large,
)
from meshnode.base.ids import HEAD, SYMBOLIC, Generation, ObjectId
from meshnode.config import PushSettings
from meshnode.git.disk import durable
from meshnode.git.disk.files import disk_full, on_disk
from meshnode.git.disk.pacing import PIECE_BYTES, hand_over, in_bulk
from meshnode.git.process.command import GitCommands
from meshnode.git.process.failure import bad_sector_of, lacks_space, stored_damage
from meshnode.git.process.input_turns import InputInTurns
from meshnode.git.process.running import PIPE_BYTES, GitProcess
from meshnode.git.protocol.fork_boundary import ForkBoundary
from meshnode.git.replica.connectivity import Connectivity, NewPack, not_a_commit
from meshnode.git.replica.in_memory_connectivity import Read, find_footing
from meshnode.git.replica.journal import HASH_BYTES, find_complete_pack
from meshnode.git.replica.kept_pack import KeptFile
from meshnode.git.replica.pack_limits import PackGate, memory_refusal
from meshnode.git.replica.packs import open_pack
from meshnode.git.replica.quarantine import Quarantine
from meshnode.ports import GIT_REFUSED_PACK, PackFix, RefsSnapshot, Sender
from meshnode.presence import paths_in

PACK_DEADLINE_MS: Final = 3_600_000
"""The longest push that the configuration allows by default; its own deadline cancels earlier."""
CHUNK_BYTES: Final = 512 << 10
TAIL_BYTES_MAX: Final = 512 << 20
"""Bases that a thin pack may leave out; what completes it is held in memory here and at every replica."""
MOVES_MAX: Final = 200
"""Rounds since a pack was checked that are looked through; after more it is checked again."""
_LINKS_OUT: Final = 1
"""How index-pack ends where the pack is good and links to objects that it does not bring; they are here."""
_HEADER_BYTES: Final = 12
_MESSAGE_ID = re.compile(r"[A-Za-z][A-Za-z0-9]*\Z")
_DONE = re.compile(rb"(?:pack|keep)\t([0-9a-f]{40}|[0-9a-f]{64})\n\Z")


def index_arguments(push: PushSettings) -> list[str]:
    """The index-pack command line for a push.

    Raises:
        InvalidRequest: `fsck_ignore` holds something that is no message id.
    """
    for message_id in push.fsck_ignore:
        if not _MESSAGE_ID.match(message_id):
            raise InvalidRequest("fsck_ignore holds no message id of git-fsck", value=message_id)
    arguments = ["index-pack", "--stdin", "--fix-thin", f"--max-input-size={push.pack_bytes_max}"]
    if push.is_fsck_objects:
        ignored = ",".join(f"{message_id}=ignore" for message_id in push.fsck_ignore)
        arguments += [f"--strict={ignored}" if ignored else "--strict", "--check-self-contained-and-connected"]
    return arguments


class GitIngest:
    """`PackIngest` over index-pack. Made by `GitPackStore.open_ingest`."""

    def __init__(
        self,
        commands: GitCommands,
        quarantine: Quarantine,
        process: GitProcess,
        push: PushSettings,
        read: Read | None,
        *,
        is_cut_off: bool,
        sender: Sender,
    ) -> None:
        """`process` runs what `index_arguments` makes of `push`. `read` gives objects of the replica; None: each pack is checked by git.

        `is_cut_off`: it does not follow the links of every commit.
        """
        self._commands = commands
        self._quarantine = quarantine
        self._read = read
        self._process = process
        self._input = InputInTurns(commands.input_turns, process)
        self._bytes_max = push.pack_bytes_max
        self._gate = PackGate(push, HASH_BYTES[quarantine.object_format]) if sender is Sender.USER else None
        self._are_links_checked = push.is_fsck_objects and not is_cut_off
        self._bytes_raw = 0
        self._bytes_syncing = 0
        """How many bytes of the pack the disk was told to begin with."""
        self._head = b""
        self.checksum = b""
        self._index: Path | None = None
        self._is_self_contained = False
        """Whatever an object of the pack reaches came with the pack."""
        self._tips: Collection[ObjectId] = ()
        self._checked_at: Generation | None = None
        """Where references were when `_tips` were checked, at the earliest; None: not known."""
        self._leans_on: frozenset[str] | None = frozenset()
        """Commits of the repository that lead to all that the pack leaves out; None: not known."""
        self._is_complete = False
        self._is_ended = False

    async def write(self, chunk: bytes) -> None:
        """Hand bytes to git. Raises as `finish`."""
        if self._is_ended:
            raise InvalidRequest("pack is closed")
        self._bytes_raw += len(chunk)
        if self._bytes_raw > self._bytes_max:
            raise pack_too_large(self._bytes_max)
        if len(self._head) < _HEADER_BYTES:
            self._head += chunk[: _HEADER_BYTES - len(self._head)]
        length = HASH_BYTES[self._quarantine.object_format]
        self.checksum = (self.checksum + chunk[-length:])[-length:]
        if self._gate is not None and not (chunk := self._gate.admit(chunk)):
            return
        await self._quarantine.replicas.reserve.take(len(chunk))
        try:
            await self._input.write(chunk)
        except BrokenPipeError as error:
            await self._process.wait()
            raise self._refusal() from error
        if self._bytes_raw - self._bytes_syncing >= PIPE_BYTES + PIECE_BYTES:
            await in_bulk(partial(self._begin_sync, self._bytes_raw - PIPE_BYTES))

    async def finish(self) -> PackFix | None:
        """Let git end its work. Raises InvalidRequest, Overloaded; Corrupt: the replica is, not the pack."""
        if self._is_ended:
            raise InvalidRequest("pack is closed")
        self._is_ended = True
        if not self._bytes_raw:
            await self._process.kill()
            return None
        if self._gate is not None:
            self._gate.end()
        output = bytearray()
        with durable.by_git("index-pack", self._quarantine.path):
            await self._process.close_stdin()
            if self._bytes_syncing:
                await in_bulk(partial(self._begin_sync, self._bytes_raw))
            while chunk := await self._process.read():
                output += chunk[: CHUNK_BYTES - len(output)]
            returncode = await self._process.wait()
            if returncode not in {0, _LINKS_OUT}:
                raise self._refusal()
        if not _DONE.match(output):
            raise InvalidRequest("pack has junk after its end")
        if int.from_bytes(self._head[8:12], "big") == 0:
            return None
        fix = await on_disk(self._complete)
        # The links of a base that git appended to a thin pack were not looked at.
        self._is_self_contained = self._are_links_checked and returncode == 0 and fix.header == self._head
        self._is_complete = True
        return fix

    async def index(self) -> AsyncIterator[bytes]:
        """The index, chunk by chunk; nothing before `finish`."""
        if self._index is None:
            return
        file = await on_disk(self._index.open, "rb")
        try:
            while chunk := await on_disk(file.read, CHUNK_BYTES):
                yield chunk
        finally:
            file.close()

    async def check_limits(self) -> None:
        """Look at sizes and chains. Raises InvalidRequest."""
        if (
            self._gate is None
            or self._index is None
            or not self._gate.may_exceed(int.from_bytes(self._head[8:], "big"))
        ):
            return
        self._is_complete = False
        await on_disk(self._gate.check_entries, self._index)
        self._is_complete = True

    async def check_connected(
        self, tips: Collection[ObjectId], *, commits: Collection[ObjectId] = (), is_for_others: bool = True
    ) -> None:
        """Walk from `tips` to what the repository's references reach. Raises InvalidRequest."""
        quarantine = self._quarantine
        connectivity = self._connectivity()
        kinds = await on_disk(self._kinds_in_pack, {*tips, *commits})
        for oid in commits:
            if (kind := kinds.get(oid, "commit")) != "commit":
                raise not_a_commit(oid, kind)
        await connectivity.check_commits([oid for oid in commits if oid not in kinds])
        self._tips = tips
        beside = [oid for oid in tips if oid not in kinds]
        has_commits_only = self._is_self_contained or set(kinds.values()) <= {"commit"}
        if self._is_self_contained:
            tips = beside
        if is_for_others and self._index is not None:
            pack = NewPack(self._index, HASH_BYTES[quarantine.object_format])
            snapshot = await self._snapshot()
            self._checked_at = None if snapshot is None else snapshot.generation
            references = await self._reference_ids()
            if self._read is not None:
                self._leans_on = await find_footing(self._read, pack, tips, references)
                if self._leans_on is not None:
                    return
            edge = await connectivity.check(tips, pack, references)
            self._leans_on = edge.union(beside) if has_commits_only and edge is not None else None
        else:
            if is_for_others:
                await ForkBoundary(self._commands, quarantine.git_dir, await self._reference_ids()).check(tips)
            await connectivity.check(tips, None, ())

    async def check_again(self) -> None:
        """Walk once more where references that moved may have led to what the pack stands on. Raises RefConflict."""
        try:
            if not await self._stands_firm():
                await self.check_connected(self._tips)
        except InvalidRequest as error:
            raise RefConflict(error.message, **error.fields) from error

    async def keep(self) -> KeptFile:
        """Open the file, which git has only given another header and another end."""
        kept = KeptFile(self._head, self.checksum)
        if self._index is not None:
            await kept.open(self._index.with_suffix(".pack"), self._bytes_raw - len(self.checksum))
        return kept

    async def close(self) -> None:
        """Stop git; remove the quarantine unless it is complete."""
        self._is_ended = True
        await self._process.kill()
        if not self._is_complete or self._quarantine.is_superseded():
            await self._quarantine.remove()

    async def pack_of(self, tips: Collection[ObjectId]) -> AsyncIterator[bytes]:
        """Have git pack anew. Raises Corrupt where it cannot."""
        if self._index is None or not tips:
            return
        quarantine = self._quarantine
        process = await self._commands.open(
            ["pack-objects", "--revs", "--stdout", "--delta-base-offset", "-q"],
            git_dir=quarantine.git_dir,
            environment=quarantine.environment(),
            deadline_ms=PACK_DEADLINE_MS,
        )
        async with process:
            known = [oid for oid in await self._reference_ids() if not oid.startswith(SYMBOLIC)]
            process.feed("".join([f"{oid}\n" for oid in tips] + [f"^{oid}\n" for oid in known]).encode())
            while chunk := await process.read_bulk(CHUNK_BYTES):
                yield chunk
            if await process.wait() != 0:
                raise Corrupt("git cannot pack what came", detail=process.stderr_tail[-300:])

    def _connectivity(self) -> Connectivity:
        quarantine = self._quarantine
        return Connectivity(commands=self._commands, git_dir=quarantine.git_dir, environment=quarantine.environment())

    async def _snapshot(self) -> RefsSnapshot | None:
        """The references; None where they are not settled: then git reads them from the files."""
        try:
            return await self._quarantine.replicas.snapshot(self._quarantine.key)
        except (RepositoryNotFound, ReplicaBehind):
            return None

    async def _reference_ids(self) -> Collection[str]:
        """The ids that references hold, and what their tags lead to; none where they are not settled."""
        return await self._quarantine.replicas.reference_ids(self._quarantine.key) or frozenset()

    async def _stands_firm(self) -> bool:
        """Whether references surely lead to what the pack stands on, as they did when that was checked.

        Where they only went forward since then, they lead to all that they did.
        """
        snapshot = await self._snapshot()
        if snapshot is None or self._checked_at is None:
            return False
        if snapshot.generation == self._checked_at:
            return True
        named = snapshot.named()
        if self._leans_on is not None and all(oid in named for oid in self._leans_on):
            return True
        history = self._quarantine.replicas.history(self._quarantine.key)
        rounds = await on_disk(history.after, self._checked_at, MOVES_MAX)
        if not rounds or rounds[-1].generation != snapshot.generation:
            return False
        edits = [edit for round_ in rounds for edit in round_.edits if edit.name != HEAD]
        left = {edit.old for edit in edits if edit.old is not None}
        now = {snapshot.refs[edit.name] for edit in edits if edit.name in snapshot.refs}
        return await self._connectivity().is_reachable(left - now, now)

    def _begin_sync(self, end: int) -> None:
        """Have the disk begin with what git has written, as it came, up to `end`: git syncs it last, and waits then.

        Git may be done with the pack by now, or have ended, and the file be gone.
        """
        for path in paths_in(self._quarantine.packs, "tmp_pack_*"):
            with suppress(FileNotFoundError):
                hand_over(path, end, self._quarantine.replicas.redo.holds)
        self._bytes_syncing = end

    def _complete(self) -> PackFix:
        found = find_complete_pack(self._quarantine.path)
        if found is None:
            raise MeshError("git left no pack behind")
        pack, self._index = found
        body_end = self._bytes_raw - HASH_BYTES[self._quarantine.object_format]
        tail_max = min(TAIL_BYTES_MAX, self._bytes_max)
        if pack.stat().st_size - body_end > tail_max:
            raise beyond_limit("pack leaves out too many delta bases", bytes_max=tail_max)
        with pack.open("rb") as file:
            header = file.read(_HEADER_BYTES)
            file.seek(body_end)
            tail = file.read()
        return PackFix(
            pack_id=pack.stem.removeprefix("pack-"),
            header=header,
            body_end=body_end,
            tail=tail,
            index_bytes=self._index.stat().st_size,
        )

    def _kinds_in_pack(self, oids: Collection[ObjectId]) -> dict[ObjectId, str]:
        """What kind of object each of `oids` is that the pack brings."""
        if self._index is None:
            return {}
        length = HASH_BYTES[self._quarantine.object_format]
        with open_pack(self._index.with_suffix(".pack"), self._index, length) as pack:
            return {oid: kind for oid in oids if (kind := pack.kind_of(oid)) is not None}

    def _refusal(self) -> MeshError:
        process = self._process
        return bad_sector_of(process.returncode) or pack_refusal(process.stderr_tail, self._bytes_max)


def pack_refusal(stderr: str, bytes_max: int) -> MeshError:
    """What git's last words about a pack mean to the one who sent it."""
    if lacks_space(stderr):
        return disk_full()
    if "exceeds maximum allowed size" in stderr:
        return pack_too_large(bytes_max)
    if refusal := memory_refusal(stderr):
        return refusal
    if damage := stored_damage(stderr):
        return damage
    lines = [line for line in stderr.replace("\r", "\n").split("\n") if line.startswith(("fatal: ", "error: "))]
    reason = "; ".join(line.partition(": ")[2] for line in lines[:3])
    return InvalidRequest(f"{GIT_REFUSED_PACK}: {reason[:300] or 'no reason given'}")
