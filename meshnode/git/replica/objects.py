"""Objects in and out of the replicas on this node's disk.

Source: git-pack-objects(1), git-cat-file(1).
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Sequence
from functools import partial
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import Corrupt, MeshError, NotFound, Overloaded, RepositoryNotFound
from meshnode.base.ids import HEAD, ObjectId, RefName, RoundId
from meshnode.config import PushSettings
from meshnode.core.round import ReplicaKey
from meshnode.git.disk import durable
from meshnode.git.disk.files import disk_full, on_disk
from meshnode.git.disk.layout import alternates_of
from meshnode.git.disk.reserve import ROUND_BYTES
from meshnode.git.process.failure import has_unread, lacks_space
from meshnode.git.process.queries import FROM_OBJECTS_ALONE
from meshnode.git.protocol.advertisement import resolve
from meshnode.git.replica.connectivity import REFERENCES_MIN, Connectivity
from meshnode.git.replica.delta_search import WINDOW
from meshnode.git.replica.far_ancestors import FarAncestors
from meshnode.git.replica.foreign_bases import ForeignBases
from meshnode.git.replica.ingest import PACK_DEADLINE_MS, GitIngest, index_arguments
from meshnode.git.replica.journal import HASH_BYTES
from meshnode.git.replica.pack_limits import limits_for, memory_environment, memory_setting
from meshnode.git.replica.pack_writer import empty_pack, write_pack
from meshnode.git.replica.pushed_packs import find_pushed_packs
from meshnode.git.replica.quarantine import open_quarantine, quarantine_environment
from meshnode.git.replica.receive import GitReceive, check_whole
from meshnode.git.replica.replica_files import ReplicaFiles
from meshnode.git.replica.small_push import GitSmallPush, NamedTips, NoSurroundings, ReplicaSurroundings, held_of
from meshnode.git.replica.small_room import FIRST_BYTES_MAX, SmallRoom
from meshnode.ports import (
    JOINED_BYTES_MAX,
    Built,
    CatchUp,
    Objects,
    PackIngest,
    PackReceive,
    Sender,
    SmallPush,
    WholePack,
)

ANCESTRY_MS: Final = 60_000
"""Looking whether a branch is moved forward; the write slot waits for it."""
NEAR_TIPS_MAX: Final = 128
"""Targets of one round that are looked for near the tips before git is asked."""
_BYTES_PER_ITEM: Final = 1 << 10
"""Bytes that `in_background` counts as one item when a pack is hashed: a megabyte is hashed on the loop."""


class GitPackStore:
    """`PackStore` over git."""

    def __init__(self, replicas: ReplicaFiles, push: PushSettings, objects: Objects | None) -> None:
        """`objects` reads replicas for checks that need no process then; None: each asks git.

        Raises InvalidRequest where `push` cannot be turned into a command line.
        """
        self._replicas = replicas
        self._commands = replicas.commands
        self._push = push
        self._objects = objects
        self._small: dict[tuple[ReplicaKey, RoundId], GitSmallPush] = {}
        self._room = SmallRoom()
        self._joined: WholePack | None = None
        """What `join` has just made: its checksums need no check."""
        self._foreign = ForeignBases()
        self._far = FarAncestors(replicas)
        index_arguments(push)

    async def open_ingest(
        self,
        key: ReplicaKey,
        round_id: RoundId,
        object_format: str,
        *,
        shallow: Collection[ObjectId] = (),
        sender: Sender = Sender.USER,
    ) -> PackIngest:
        """Start a quarantine with git behind it. Raises Overloaded, Corrupt."""
        quarantine = await open_quarantine(self._replicas, key, round_id, object_format, is_repository_needed=True)
        try:
            if sender is Sender.PEER:
                quarantine = await quarantine.apart_from_damage()
            push = limits_for(sender, self._push)
            environment = quarantine.environment() | memory_environment(push)
            if shallow:
                environment |= await on_disk(quarantine.cut_off_at, shallow)
            with durable.by_git("index-pack", quarantine.path):
                process = await self._commands.open(
                    index_arguments(push),
                    git_dir=quarantine.git_dir,
                    environment=environment,
                    deadline_ms=PACK_DEADLINE_MS,
                    config=("core.fsync=pack,pack-metadata", "pack.writeReverseIndex=false", memory_setting(push)),
                    crowd=self._commands.writers,
                )
        except BaseException:
            await quarantine.remove()
            raise
        read = None if self._objects is None else self._around(key, self._objects).read
        return GitIngest(self._commands, quarantine, process, push, read, is_cut_off=bool(shallow), sender=sender)

    async def open_receive(self, key: ReplicaKey, round_id: RoundId, object_format: str) -> PackReceive:
        """Start a quarantine of plain files. Raises Overloaded, Corrupt."""
        quarantine = await open_quarantine(self._replicas, key, round_id, object_format, is_repository_needed=False)
        return GitReceive(quarantine, max(self._push.pack_bytes_max, JOINED_BYTES_MAX))

    async def take_whole(self, key: ReplicaKey, round_id: RoundId, object_format: str, pack: WholePack) -> None:
        """Keep a round's objects in memory. Raises Corrupt, Overloaded."""
        state = await self._replicas.load_state(key)
        if state is not None and state.object_format != object_format:
            raise Corrupt("replica has another object format", object_format=state.object_format, wanted=object_format)
        if len(pack.data) > JOINED_BYTES_MAX:
            raise Overloaded("pack is too large", bytes_max=JOINED_BYTES_MAX)
        if pack is self._joined:
            self._joined = None
        else:
            await in_background(len(pack.data) // _BYTES_PER_ITEM, check_whole, pack, object_format)
            self._foreign.offer(key, round_id, pack)
        await self._replicas.reserve.take(len(pack.data) + len(pack.index) + ROUND_BYTES)
        self._replicas.hold_pack(key, round_id, pack)

    async def read_small(
        self,
        key: ReplicaKey,
        round_id: RoundId,
        data: bytes | Built,
        tips: Collection[ObjectId],
        *,
        commits: Collection[ObjectId] = (),
        names: Sequence[RefName] = (),
        near: Sequence[ObjectId] = (),
        catch_up: CatchUp | None = None,
    ) -> SmallPush | None:
        """Take a whole pack in without git; None where git has to look at it. Raises InvalidRequest."""
        state = await self._replicas.load_state(key)
        if self._objects is None or state is None:
            return None
        around, far = self._around(key, self._objects, names, near), partial(self._far.are_reached, key)
        if not data or data == empty_pack(state.object_format):
            if catch_up is not None:
                await catch_up()
            return await NamedTips.read(around, tips, commits, far=far)
        push, room = None, (self._room, (key, round_id))
        try:
            push = await GitSmallPush.read(
                around, data, state.object_format, tips, commits, catch_up=catch_up, room=room, far=far
            )
            if push is not None and push.size_bytes > self._push.pack_bytes_max:
                push = None
        finally:
            if push is None:
                self._room.release((key, round_id))
            else:
                self._small[key, round_id] = push
        return push

    def _around(
        self, key: ReplicaKey, objects: Objects, names: Sequence[RefName] = (), near: Sequence[ObjectId] = ()
    ) -> ReplicaSurroundings:
        return ReplicaSurroundings(key, self._replicas, objects, objects.memory(key), self._foreign, names, near)

    async def read_first(
        self, data: bytes, object_format: str, tips: Collection[ObjectId], *, commits: Collection[ObjectId] = ()
    ) -> SmallPush | None:
        """Take a new repository's pack in without git; None where git has to look at it. Raises InvalidRequest."""
        if len(data) > self._push.pack_bytes_max:
            return None
        push = await GitSmallPush.read(NoSurroundings(), data, object_format, tips, commits)
        return push if push is not None and push.stored_bytes <= FIRST_BYTES_MAX else None

    def release_small(self, key: ReplicaKey, round_id: RoundId) -> None:
        """Forget a small push. Idempotent."""
        self._small.pop((key, round_id), None)
        self._room.release((key, round_id))

    def join(self, pushes: Sequence[SmallPush], object_format: str) -> WholePack:
        """One pack of what several small pushes of this store bring."""
        self._joined = write_pack(held_of(push for push in pushes if isinstance(push, GitSmallPush)), object_format)
        return self._joined

    def note_written(self, key: ReplicaKey, pushes: Sequence[SmallPush]) -> None:
        """Keep what the next pushes stand on, of small ones that are published, as if it had been read."""
        if self._objects is not None:
            self._objects.keep(
                key, [raw for push in pushes if isinstance(push, GitSmallPush) for raw in push.next_bases()]
            )

    def note_applied(self, key: ReplicaKey, round_id: RoundId) -> None:
        """Let the next pushes stand on those of a round that another node has led."""
        self._foreign.note_applied(key, round_id)

    async def pack_objects(
        self, key: ReplicaKey, wants: Sequence[ObjectId], haves: Sequence[ObjectId]
    ) -> AsyncIterator[bytes]:
        """Stream a pack; git is stopped when the iterator is closed.

        Raises:
            RepositoryNotFound: no replica here.
            NotFound: a want is not here; field `oid`.
            Corrupt: git could not read an object.
        """
        absent = await self.missing(key, [*wants, *haves])
        unknown = set(absent)
        for oid in wants:
            if oid in unknown:
                raise NotFound("object is not in this replica", oid=oid)
        if await self._replicas.load(key) is None:
            raise RepositoryNotFound("replica is not on this node", repository=key.repository)
        process = await self._commands.open(
            ["pack-objects", "--revs", "--thin", "--stdout", "--delta-base-offset", f"--window={WINDOW}", "-q"],
            git_dir=self._replicas.layout.repository(key),
            deadline_ms=PACK_DEADLINE_MS,
            config=FROM_OBJECTS_ALONE,
        )
        async with process:
            lines = [f"{oid}\n" for oid in wants] + [f"^{oid}\n" for oid in haves if oid not in unknown]
            try:
                await process.write("".join(lines).encode())
            except BrokenPipeError as error:
                await process.wait()
                raise _broken(process.stderr_tail) from error
            await process.close_stdin()
            while chunk := await process.read_bulk():
                yield chunk
            if await process.wait() != 0:
                raise _broken(process.stderr_tail)

    async def pushed_packs(self, key: ReplicaKey, tips: Sequence[Collection[ObjectId]]) -> list[bytes]:
        """Small packs that have the tips; no process."""
        state = await self._replicas.load(key, may_join=False)
        if state is None or not any(tips):
            return [b""] * len(tips)
        return await on_disk(find_pushed_packs, self._replicas.layout.packs(key), tips, HASH_BYTES[state.object_format])

    async def missing(self, key: ReplicaKey, oids: Sequence[ObjectId]) -> list[ObjectId]:
        """Those of `oids` that are not here; one process, none for a replica that is not here."""
        if not oids or (state := await self._replicas.load(key)) is None:
            return list(oids)
        git_dir = self._replicas.layout.repository(key)
        if not state.generation and state.fork_parent is None:
            damaged_copies = await on_disk(alternates_of, git_dir)
            if damaged_copies:
                return list(oids)
        completed = await self._commands.run(
            ["cat-file", "--batch-check=%(objectname)", "--buffer"],
            git_dir=git_dir,
            stdin="".join(f"{oid}\n" for oid in oids).encode(),
            stdout_bytes_max=100 * len(oids) + 4096,
        )
        answers = completed.stdout.decode(errors="replace").split("\n")
        if completed.returncode != 0 or len(answers) != len(oids) + 1:
            raise _broken(completed.stderr.decode(errors="replace"))
        return [oid for oid, answer in zip(oids, answers, strict=False) if answer != oid]

    async def is_ancestor(
        self, key: ReplicaKey, ancestor: ObjectId, descendant: ObjectId, *, round_id: RoundId | None = None
    ) -> bool:
        """Walk with git, over the quarantine too; through a small push without. Raises Corrupt, DeadlineExceeded."""
        small = None if round_id is None else self._small.get((key, round_id))
        if small is not None:
            commits = small.lead_to(descendant)
            if ancestor in commits:
                return True
            return any([await self.is_ancestor(key, ancestor, one) for one in commits - small.objects.keys()])
        await self._replicas.load(key)
        git_dir = self._replicas.layout.repository(key)
        path = None if round_id is None else self._replicas.quarantine(key, round_id)
        completed = await self._commands.run(
            ["merge-base", "--is-ancestor", ancestor, descendant],
            git_dir=git_dir,
            environment={} if path is None else quarantine_environment(path, git_dir),
            deadline_ms=ANCESTRY_MS,
        )
        stderr = completed.stderr.decode(errors="replace")
        # Git 2.39 says no where it misses a commit between the two.
        if completed.returncode not in {0, 1} or has_unread(stderr):
            raise _broken(stderr)
        return completed.returncode == 0

    async def check_tips(
        self, key: ReplicaKey, tips: Collection[ObjectId], *, commits: Collection[ObjectId] = ()
    ) -> None:
        """Check what no reference names already. Raises InvalidRequest, RepositoryNotFound."""
        is_few = 0 < len(tips) <= NEAR_TIPS_MAX and not commits
        if is_few and self._objects is not None and await NamedTips.read(self._around(key, self._objects), tips, ()):
            return  # as at a voter, who has to know only that they are here
        refs = (await self._replicas.snapshot(key)).refs
        known: set[str] = set(refs.values())
        branches: set[str] = {value for name, value in refs.items() if name.startswith("refs/heads/")}
        connectivity = Connectivity(commands=self._commands, git_dir=self._replicas.layout.repository(key))
        await connectivity.check_commits(set(commits) - branches)
        unnamed = set(tips) - known
        _, head = resolve(refs, HEAD)
        if unnamed and head and len(refs) >= REFERENCES_MIN and await connectivity.is_reachable(unnamed, [head]):
            return  # as most are: a branch that starts at an older commit, or goes back to one
        await connectivity.check(unnamed, None, known)


def _broken(stderr: str) -> MeshError:
    if lacks_space(stderr):
        return disk_full()
    return Corrupt("git cannot read the repository's objects", detail=stderr.strip()[-300:])
