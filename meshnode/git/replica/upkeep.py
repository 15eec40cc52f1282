"""Combines packs, writes commit graphs and packs references. Implements `ports.Upkeep`.

    objects, named -> pack-objects -> new pack, synced -> every object of the old ones is in it? -> it takes their place
    (`object_names.py`)                                                                             (`exchange.py`)

Where no deltas are to be looked for (`delta_search.py`), the new pack is mostly made without git (`copied_packs.py`). Where megabytes are
to be searched, a process of this program finds most deltas first (`prepared_packs.py`).

Rules: what is removed was proven to be elsewhere, object by object, on disk; nothing is dropped for being unreachable
(forks, and pushes under way, may lean on it); the pack of a round in the journal stays, which may be half applied and is
looked for by its name when that goes on. A reader that finds a pack gone looks into the directory again and finds the
objects in the new one; git does so by itself. Checks that read packs one by one have them by names of their own
(`frozen.py`).

Where all packs of a large replica become one, it gets a bitmap, by which a clone begins without walking the history. Later packs
leave it good; a fork has that of its parent.

Source: git-pack-objects(1), git-commit-graph(1), gitformat-pack(5).
"""

from __future__ import annotations

import logging
import os
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt, MeshError, ReplicaBehind, RepositoryNotFound
from meshnode.base.keyed_locks import KeyedLocks
from meshnode.core.round import ReplicaKey
from meshnode.core.upkeep import PackFacts, size_of
from meshnode.git.disk import durable
from meshnode.git.disk.files import disk_full, link_or_copy, on_disk, remove_tree
from meshnode.git.disk.pacing import FREE_BYTES, in_bulk
from meshnode.git.process.failure import bad_sector_of, lacks_space
from meshnode.git.replica.copied_packs import BYTES_MAX, OBJECTS_MAX, copy_packs
from meshnode.git.replica.delta_search import WINDOW, DeltaSearch
from meshnode.git.replica.exchange import UPKEEP, end_exchange, end_exchanges, exchange
from meshnode.git.replica.frozen import frozen
from meshnode.git.replica.journal import HASH_BYTES, read_journal
from meshnode.git.replica.object_names import NAMED_MAX, name_objects
from meshnode.git.replica.paced_packing import keep_pace
from meshnode.git.replica.pack_directory import files_in, graph_of, list_packs, names_in, touch_graph
from meshnode.git.replica.pack_names import first_missing
from meshnode.git.replica.prepared_packs import is_worth_preparing, prepare_packs
from meshnode.git.replica.refs import has_loose, pack_loose
from meshnode.git.replica.removal import tidy_after_upkeep
from meshnode.git.replica.replica_files import ReplicaFiles
from meshnode.ports import UpkeepReport

log = logging.getLogger("meshnode.git")

COMBINE_MS: Final = 3_600_000
GRAPH_MS: Final = 600_000
BITMAP_OBJECTS_MIN: Final = 10_000
"""Fewer are walked in a twentieth of a second."""
NICENESS: Final = 10
"""Work that is not urgent gets a tenth of what a node gets where both want the processor, and all that is left over."""
LOOSE_MIN: Final = 200
"""Loose references from which on they are packed, if they also take more of the disk than `packed-refs`, which is written anew."""
LOOSE_BYTES: Final = 4_096
"""What a loose reference takes of a disk."""
LOOSE_PER_STEP: Final = 5_000
"""Files that are removed while writes wait."""
_CONFIG: Final = ("core.fsync=pack,pack-metadata,commit-graph", "pack.threads=1", "pack.writeReverseIndex=false")


class GitUpkeep:
    """Housekeeping by git."""

    def __init__(self, replicas: ReplicaFiles) -> None:
        self._replicas = replicas
        self._places: set[Path] = set()
        """Where combinations are being made."""
        self._count = 0
        self._search = DeltaSearch()
        self._graphs = KeyedLocks()
        """A git that meets the lock file of another fails, as it does for damage."""

    async def packs(self, key: ReplicaKey) -> list[PackFacts]:
        """The replica's own packs."""
        if await self._replicas.load_state(key) is None:
            raise RepositoryNotFound("replica is not on this node", repository=key.repository)
        return await on_disk(list_packs, self._replicas.layout.packs(key))

    def count_new_packs(self, key: ReplicaKey) -> int:
        """The one that has just come, unless it is deferred; and what was written of earlier ones."""
        is_file = not self._replicas.is_deferred(key)
        return is_file + self._replicas.redo.deferred.take_written_packs(key)

    async def combine(self, key: ReplicaKey, packs: Sequence[PackFacts], *, is_urgent: bool = False) -> UpkeepReport:
        """Make one pack of several."""
        async with self._replicas.at_upkeep(key):
            return await self._combine(key, packs, is_urgent=is_urgent)

    async def _combine(self, key: ReplicaKey, packs: Sequence[PackFacts], *, is_urgent: bool) -> UpkeepReport:
        state = await self._replicas.load_state(key)
        if state is None:
            raise RepositoryNotFound("replica is not on this node", repository=key.repository)
        git_dir = self._replicas.layout.repository(key)
        directory = git_dir / "objects" / "pack"
        names = {pack.name for pack in packs if pack.objects}
        async with self._replicas.lock(key):
            await on_disk(end_exchanges, git_dir, self._places)
        before = names_in(await on_disk(files_in, directory))
        if not names <= before:
            return UpkeepReport(packs_before=len(before), packs_after=len(before), note="the packs changed meanwhile")
        self._count += 1
        place = git_dir / "mesh" / UPKEEP / str(self._count)
        self._places.add(place)
        try:
            await on_disk(durable.make_directory, place)
            window = await self._search.window(key, packs, partial(self._try, key, place, is_urgent=is_urgent))
            async with self._linked(key, sorted(names)) as objects:
                is_all = names == before and state.fork_parent is None and not self._replicas.is_deferred(key)
                made = doubt = ""
                if is_all and sum(pack.objects for pack in packs) >= BITMAP_OBJECTS_MIN:
                    try:
                        made = await self._pack_with_bitmap(key, place, packs, window, is_urgent=is_urgent)
                    except (Corrupt, ReplicaBehind) as error:
                        log.info("bitmap_not_written", extra={"repository": key.repository, "error": str(error)})
                        doubt = str(error) if isinstance(error, Corrupt) else ""
                if not made and not window and _may_be_copied(packs):
                    given = objects / "pack", sorted(names), place, state.object_format, self._replicas.redo.holds
                    made = await in_bulk(partial(copy_packs, *given))
                if not made and window == WINDOW and is_worth_preparing(packs):
                    made = await self._pack_prepared(
                        key, place, sorted(names), state.object_format, is_urgent=is_urgent
                    )
                made = made or await self._pack(key, place, objects, packs, window, is_urgent=is_urgent)
                self._search.note(key, packs, await on_disk(os.path.getsize, place / f"{made}.pack"))
                old = await self._put_in_place(key, place, made, sorted(names - {made}), state.object_format)
        finally:
            self._places.discard(place)
            async with self._replicas.lock(key):
                await on_disk(end_exchange, place)
        after = names_in(await on_disk(files_in, directory))
        return UpkeepReport(packs_before=len(before), packs_after=len(after), removed=len(old), doubt=doubt)

    async def _try(
        self, key: ReplicaKey, place: Path, packs: Sequence[PackFacts], window: int, *, is_urgent: bool
    ) -> int:
        """The bytes that some packs would have as one."""
        async with self._linked(key, [pack.name for pack in packs]) as objects:
            made = await self._pack(key, place, objects, packs, window, is_urgent=is_urgent)
        return await on_disk(os.path.getsize, place / f"{made}.pack")

    @asynccontextmanager
    async def _linked(self, key: ReplicaKey, names: Sequence[str]) -> AsyncIterator[Path]:
        """A directory of objects that has these packs alone, by second names.

        A file's room is freed when its last name goes, which is what takes long: so that happens here, where no write waits.
        """
        objects = self._replicas.new_check(key)
        try:
            await on_disk(_link_packs, self._replicas.layout.packs(key), names, objects / "pack")
            yield objects
        finally:
            self._replicas.end_workshop(objects)
            await on_disk(remove_tree, objects)

    async def _put_in_place(
        self, key: ReplicaKey, place: Path, made: str, old: Sequence[str], object_format: str
    ) -> list[str]:
        """Put the pack that was `made` in `place` in that of the `old` ones; those that are gone."""
        directory = self._replicas.layout.packs(key)
        indexes = [f"{directory}/{name}.idx" for name in old]
        missing = await on_disk(first_missing, place / f"{made}.idx", indexes, HASH_BYTES[object_format])
        if missing:
            raise Corrupt("the combined pack lacks an object; nothing was removed", oid=missing, pack=made)
        async with self._replicas.lock(key), self._replicas.lock(key.home):
            return await on_disk(self._exchange, key, place, made, old)

    def _exchange(self, key: ReplicaKey, place: Path, made: str, old: Sequence[str]) -> list[str]:
        """Votes wait meanwhile: what the redo log has of the replica is neither written nor synced for this."""
        promised = {f"pack-{record.pack_id}" for record in read_journal(self._replicas.layout.journal(key))}
        old = [name for name in old if name not in promised]
        with self._replicas.redo.exchanging(key, _files_of([made]), _files_of(old)):
            exchange(place, made, old)
        return old

    async def write_commit_graph(self, key: ReplicaKey) -> None:
        """Write a new layer, or all of it where layers became many."""
        args = ["commit-graph", "write", "--reachable", "--split", "--no-progress"]
        async with self._graphs.hold(key), self._replicas.at_upkeep(key):
            await self._run(key, args, b"", GRAPH_MS, NICENESS)
        await on_disk(touch_graph, graph_of(self._replicas.layout.objects(key)))

    async def pack_references(self, key: ReplicaKey, *, is_asked: bool = False) -> int:
        """Move loose references into `packed-refs`, with writes let in between the steps."""
        git_dir = self._replicas.layout.repository(key)
        if not is_asked and not await on_disk(_has_many_loose, git_dir):
            return 0
        packed, step = 0, LOOSE_PER_STEP
        while step == LOOSE_PER_STEP:
            async with self._replicas.changing(key):
                snapshot = await self._replicas.snapshot_locked(key)
                step = await on_disk(pack_loose, git_dir, snapshot.refs, snapshot.peeled, LOOSE_PER_STEP)
            packed += step
        return packed

    async def _pack_with_bitmap(
        self, key: ReplicaKey, place: Path, packs: Sequence[PackFacts], window: int, *, is_urgent: bool
    ) -> str:
        """Every object that the replica has now; "" where it is gone. Git writes a bitmap only where it walks from all references itself.

        Raises ReplicaBehind: they are not settled; Corrupt: they lead to what git cannot read.
        """
        args = ["pack-objects", "--all", "--keep-unreachable", "--write-bitmap-index", "--delta-base-offset"]
        args += [f"--window={window}", "-q", str(place / "pack")]
        refs = (await self._replicas.snapshot(key)).refs  # first: what they lead to is there by then
        async with AsyncExitStack() as held:
            async with self._replicas.lock(key):
                state = await self._replicas.load_locked(key)
                if state is None:
                    return ""
                still = await held.enter_async_context(frozen(self._replicas, state, refs))
            niceness, later = 0 if is_urgent else NICENESS, sorted(packs, key=lambda pack: pack.objects)[:-1]
            if window == WINDOW and is_worth_preparing(later):
                names = [pack.name for pack in later]
                await prepare_packs(still / "objects/pack", names, state.object_format, niceness)
            said = await self._run(key, args, b"", COMBINE_MS, niceness, seen=still, paced=still / "objects")
        return f"pack-{said.decode().strip()}"

    async def _pack_prepared(
        self, key: ReplicaKey, place: Path, names: Sequence[str], object_format: str, *, is_urgent: bool
    ) -> str:
        """As `_pack`, with git told the names of files and most deltas; "" where these could not be found."""
        niceness = 0 if is_urgent else NICENESS
        args = ["pack-objects", "--delta-base-offset", f"--window={WINDOW}", "-q", str(place / "pack")]
        async with self._linked(key, names) as objects:
            listed = await prepare_packs(objects / "pack", names, object_format, niceness)
            if not listed:
                return ""
            environment = {"GIT_OBJECT_DIRECTORY": str(objects)}
            said = await self._run(key, args, listed, COMBINE_MS, niceness, environment=environment, paced=objects)
        return f"pack-{said.decode().strip()}"

    async def _pack(
        self, key: ReplicaKey, place: Path, objects: Path, packs: Sequence[PackFacts], window: int, *, is_urgent: bool
    ) -> str:
        """Every object of the packs, also those that others have too: what is proven is proven of one pack.

        Git sees these packs alone, in `objects`. Where it is not told the names of files, it walks from their commits as far as it can read.
        """
        args = ["pack-objects", "--delta-base-offset", f"--window={window}", "-q"]
        niceness = 0 if is_urgent else NICENESS
        stdin = b""
        if sum(pack.objects for pack in packs) <= NAMED_MAX:
            stdin = await name_objects(
                self._replicas.commands, self._replicas.layout.repository(key), objects, niceness
            )
        if not stdin:
            args.append("--stdin-packs")
            stdin = "".join(f"{pack.name}.pack\n" for pack in packs if pack.objects).encode()
        environment = {"GIT_OBJECT_DIRECTORY": str(objects)}
        said = await self._run(
            key,
            [*args, str(place / "pack")],
            stdin,
            COMBINE_MS,
            niceness,
            environment=environment,
            paced=objects if size_of(packs) >= FREE_BYTES else None,
        )
        return f"pack-{said.decode().strip()}"

    async def _run(
        self,
        key: ReplicaKey,
        args: Sequence[str],
        stdin: bytes,
        deadline_ms: int,
        niceness: int,
        *,
        seen: Path | None = None,
        environment: Mapping[str, str] | None = None,
        paced: Path | None = None,
    ) -> bytes:
        """Run git for a replica; `seen` is the directory that it takes for the repository, where that is another.

        `paced`: the directory of objects in which it begins a pack that may be large.
        """
        git_dir = self._replicas.layout.repository(key)
        attend = None if paced is None else partial(keep_pace, paced / "pack", self._replicas.redo.holds)
        try:
            with durable.by_git(args[0], git_dir, stdin):
                done = await self._replicas.commands.run(
                    args,
                    git_dir=seen or git_dir,
                    stdin=stdin,
                    environment=environment or {},
                    deadline_ms=deadline_ms,
                    config=_CONFIG,
                    niceness=niceness,
                    attend=attend,
                )
        except BaseException:  # killed, by its deadline or because nobody waits any more
            await on_disk(tidy_after_upkeep, git_dir, args[0])
            raise
        if done.returncode < 0:
            await on_disk(tidy_after_upkeep, git_dir, args[0])
            killed = MeshError("git was killed", command=args[0], signal=-done.returncode)
            raise bad_sector_of(done.returncode) or killed
        if done.returncode != 0:
            complaint = done.stderr.decode(errors="replace").strip()[-500:]
            if lacks_space(complaint):
                raise disk_full()
            raise Corrupt(f"git {args[0]} failed", complaint=complaint)
        return done.stdout


def _may_be_copied(packs: Sequence[PackFacts]) -> bool:
    return sum(pack.objects for pack in packs) <= OBJECTS_MAX and size_of(packs) <= BYTES_MAX


def _has_many_loose(git_dir: Path) -> bool:
    try:
        packed_bytes = os.stat(f"{git_dir}/packed-refs").st_size
    except FileNotFoundError:
        packed_bytes = 0
    return has_loose(git_dir, max(LOOSE_MIN, packed_bytes // LOOSE_BYTES))


def _link_packs(directory: Path, names: Sequence[str], place: Path) -> None:
    """Give packs second names in a new directory."""
    durable.make_directory(place)
    for name in names:
        for file in (f"{name}.pack", f"{name}.idx"):
            link_or_copy(f"{directory}/{file}", f"{place}/{file}")


def _files_of(packs: Sequence[str]) -> list[str]:
    """As the redo log names them, in the order of removal."""
    return [f"objects/pack/{name}{suffix}" for name in packs for suffix in (".idx", ".pack")]
