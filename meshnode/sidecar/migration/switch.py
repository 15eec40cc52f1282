"""Changes the place of one repository, there and back, while everybody who could write to it waits.

    there   pushes wait -> the old references are held -> the rest is brought -> all references and HEAD are compared -> moved
    back    pushes wait -> what the cluster has is fetched -> the old references are made the same -> not moved

Rule: which place is the true one changes with one durable write. Before it, an interruption gives the old references back to their
users; after it, they stay held.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing
from dataclasses import replace
from pathlib import Path
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import CatalogUnavailable, Corrupt, MeshError, RefConflict
from meshnode.base.ids import HEAD, ObjectId, RefName, RefValue
from meshnode.base.iterators import closing
from meshnode.core.default_branch import BRANCHES
from meshnode.core.refs import digest_of
from meshnode.git.disk.files import on_disk, sync_directory
from meshnode.git.process.command import GitCommands
from meshnode.git.process.queries import PLAIN
from meshnode.git.replica.left_locks import remove_left_locks
from meshnode.ports import Clock, Objects
from meshnode.sidecar.cluster import Cluster
from meshnode.sidecar.foreign.hold import folder_modes, give_back, is_on_this_machine, take_hold
from meshnode.sidecar.foreign.refs import read_references
from meshnode.sidecar.foreign.view import View
from meshnode.sidecar.migration.copier import Copier
from meshnode.sidecar.migration.gate import WriteGate
from meshnode.sidecar.migration.survey import check_no_obstacle, content_of
from meshnode.sidecar.migration.table import Move, MoveTable, State
from meshnode.sidecar.migration.undone_refs import write_undone
from meshnode.v1 import repository_pb2

PUSH_WAIT_MS: Final = 500
"""How long running pushes are waited for, with new ones behind them; else the switch is tried again later."""
UNDO_WAIT_MS: Final = 10_000
LEFT_AFTER_S: Final = 30.0
"""Age of a lock of references from which on it may have been left by a git that was killed."""
OF_REFERENCES: Final = ("HEAD.lock", "packed-refs.lock", "refs/**/*.lock")
INDEX_MS: Final = 3_600_000
NAMED_MAX: Final = 10_000
"""Ids, and references, that one request for a bundle may name."""


class Switch:
    """Changes places."""

    def __init__(
        self,
        *,
        table: MoveTable,
        gate: WriteGate,
        copier: Copier,
        cluster: Cluster,
        commands: GitCommands,
        objects: Objects,
        clock: Clock,
        own_lock: Path,
    ) -> None:
        """`own_lock` is the file that every git process of this sidecar has open."""
        self._own_lock = own_lock
        self._table = table
        self._gate = gate
        self._copier = copier
        self._cluster = cluster
        self._commands = commands
        self._objects = objects
        self._clock = clock

    async def there(self, move: Move, view: View, *, wait_ms: int = PUSH_WAIT_MS, copied: str = "") -> Move:
        """Switch a repository whose copy is nearly up to date; a push that is running may take `wait_ms` to end.

        `copied`: the digest that the cluster has just told of a new copy. Where the references are still those, it is not asked again:
        what somebody has written there since is a write after the switch.

        Raises:
            Overloaded: somebody writes just now; try again. RefConflict: the copy differs, which another copy may mend.
            InvalidRequest: it has got a reference that cannot move.
        """
        began_ms = self._clock.monotonic_ms()
        async with self._gate.held(move.name, wait_ms=wait_ms):
            modes = await on_disk(folder_modes, view.git_dir)
            move = replace(move, state=State.HOLDING, modes=modes, reason="")
            await self._table.put(move)
            is_decided = False
            try:
                await on_disk(self._take_hold, view)
                content = content_of(await read_references(self._commands, view))
                check_no_obstacle(content.notes)
                wanted = content.refs
                if HEAD not in wanted:  # where it leads to no branch, the copy has one of its own
                    wanted = {**wanted, HEAD: (await self._copier.references(move.name))[HEAD]}
                digest = digest_of(wanted)
                if digest != copied and await self._copier.digest(move.name) != digest:
                    await self._copier.bring(move.name, view, content, is_urgent=True)
                    if await self._copier.digest(move.name) != digest:
                        raise RefConflict("the copy's references differ", refs=await self._difference(move, wanted))
                moved = replace(
                    move,
                    state=State.MOVED,
                    refs_digest=digest,
                    held_ms=self._clock.monotonic_ms() - began_ms,
                    changed_at_ms=self._clock.wall_ms(),
                )
                is_decided = True  # a cancelled write may have been made: the next start finds out
                try:
                    await self._table.put(moved)
                except CatalogUnavailable:
                    is_decided = False
                    raise
                return moved
            finally:
                if not is_decided:
                    await on_disk(give_back, view.git_dir, modes)

    async def back(self, move: Move, view: View) -> Move:
        """Bring what the cluster has to the old place, and serve it from there again. Raises Overloaded, MeshError."""
        async with self._gate.held(move.name, wait_ms=UNDO_WAIT_MS):
            if move.state is not State.UNDOING:
                move = replace(move, state=State.UNDOING)
                await self._table.put(move)
            copy = await self._cluster.find(move.name)  # another one may have got the name
            there = await self._copier.references(move.name)
            await self._fetch(move, view, there)
            notes = await on_disk(write_undone, view, there)
            undone = replace(
                move,
                state=State.UNDONE,
                repository_id=copy.id,
                notes=tuple(dict.fromkeys((*move.notes, *notes))),
                changed_at_ms=self._clock.wall_ms(),
                reason="",
                refs_digest="",
                held_ms=0,
            )
            await self._table.put(undone)
            await on_disk(give_back, view.git_dir, move.modes)
            return undone

    def _take_hold(self, view: View) -> None:
        """Hold the references; locks that nobody holds any more are no reason to wait."""
        if is_on_this_machine(view.git_dir):
            remove_left_locks(view.git_dir, self._own_lock, OF_REFERENCES, left_after_s=LEFT_AFTER_S)
        take_hold(view.git_dir, view.object_format)

    async def _difference(self, move: Move, here: Mapping[RefName, RefValue]) -> str:
        there = await self._copier.references(move.name)
        names = [name for name in sorted(there.keys() | here.keys()) if there.get(name) != here.get(name)]
        return ", ".join(names[:5]) or "none that can be seen"

    async def _fetch(self, move: Move, view: View, there: dict[RefName, RefValue]) -> None:
        """Have the objects of the cluster's references in the old place."""
        tips = {name: ObjectId(value) for name, value in there.items() if name != HEAD}
        infos = await self._objects.look_up(view.key, list(tips.values()))
        lacking = [name for name, info in zip(tips, infos, strict=True) if info is None]
        if not lacking:
            return  # they came from here, with all that they lead to
        here = content_of(await read_references(self._commands, view)).objects
        known = await in_background(len(here), _likely_bases, here, there)
        for start in range(0, len(lacking), NAMED_MAX):
            some = lacking[start : start + NAMED_MAX]
            await self._index(view, repository_pb2.GetBundleRequest(name=move.name, references=some, known_oids=known))

    async def _index(self, view: View, request: repository_pb2.GetBundleRequest) -> None:
        pack = self._pack(request)
        process = await self._commands.open(
            ["index-pack", "--stdin", "--fix-thin"],  # what an object may be was for the cluster to say when it took it
            git_dir=view.place,
            environment=PLAIN,
            deadline_ms=INDEX_MS,
            config=("core.fsync=all",),
        )
        async with process, aclosing(pack) as pieces:
            try:
                async for piece in pieces:
                    await process.write(piece)
            except BrokenPipeError:
                pass  # its exit code says why
            await process.close_stdin()
            while await process.read():
                continue
            if await process.wait() != 0:
                raise Corrupt("git refused the objects of the cluster", detail=process.stderr_tail.strip()[-300:])
        await on_disk(sync_directory, view.git_dir / "objects" / "pack")  # git syncs the files, not their names

    async def _pack(self, request: repository_pb2.GetBundleRequest) -> AsyncGenerator[bytes, None]:
        """The pack of a bundle, without the header."""
        head = b""
        is_begun = False
        async with closing(self._cluster.api.repository.get_bundle(request)) as messages:
            async for message in messages:
                if is_begun:
                    yield message.data
                    continue
                head += message.data
                _, end, pack = head.partition(b"\n\n")
                if end:
                    is_begun = True
                    yield pack
        if not is_begun:
            raise MeshError("the cluster's bundle has no end of its header")


def _likely_bases(here: Mapping[RefName, ObjectId], there: Mapping[RefName, RefValue]) -> list[ObjectId]:
    """What was pushed since stands on the values that its references still have here, or on branches."""
    likely = sorted(here, key=lambda name: (there.get(name) == RefValue(here[name]), not name.startswith(BRANCHES)))
    return list(dict.fromkeys(map(here.__getitem__, likely)))[:NAMED_MAX]
