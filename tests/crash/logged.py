"""Scenarios of small rounds that go by the redo log, and of what comes between them."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from meshnode.base.ids import HEAD, ObjectId, RefName, RepositoryName, symbolic
from meshnode.core.round import Round, WriteKind
from meshnode.git.replica.inheritance import COPIED_MAX
from meshnode.git.replica.pack_parser import SmallPack
from meshnode.git.replica.pack_writer import write_pack
from meshnode.git.replica.packed_edits import EDITS_MIN
from tests.contract.replica_fixtures import FORK, KEY, MAIN, SIDE, TAG, Writes
from tests.crash.denial import denied
from tests.crash.drawn import Story
from tests.crash.ledger import Dropped
from tests.crash.scenario import Scenario
from tests.crash.site import Shipment, Site
from tests.crash.writes import NESTED, forked


class Logged(Scenario):
    """What the others have in common: three packs that come whole, one on the other."""

    is_logged = True

    async def prepare(self, site: Site) -> None:
        objects, self.writes = site.objects, Writes()
        self.shipments = {
            tip: await site.ship(Writes().create(), [tip, *more])
            for tip, more in ((objects.first, ()), (objects.second, ()), (objects.third, [objects.tag]))
        }

    async def vote(self, site: Site, tip: ObjectId, draft: Round) -> Round:
        return await site.receive_whole(draft, self.shipments[tip], [tip])

    async def push(self, site: Site, tip: ObjectId, changes: dict) -> None:
        await site.publish(self.writes, await self.vote(site, tip, self.writes.update(changes)))

    async def create(self, site: Site) -> None:
        first = site.objects.first
        draft = self.writes.draft(WriteKind.CREATE, {HEAD: symbolic(MAIN), MAIN: first})
        await site.publish(self.writes, await self.vote(site, first, draft))


class LoggedCreate(Logged):
    """A repository is created without a push, gets another default branch and another name."""

    async def act(self, site: Site) -> None:
        writes = self.writes
        await site.publish(writes, await site.vote(writes.create()))
        await site.publish(writes, await site.vote(writes.draft(changes={HEAD: symbolic(SIDE)})))
        await site.publish(writes, await site.vote(writes.draft(WriteKind.RENAME, name=RepositoryName("other/name"))))


class LoggedPushes(Logged):
    """Pushes, with checkpoints between a vote and its apply, and behind the last."""

    async def act(self, site: Site) -> None:
        objects = site.objects
        await self.create(site)
        round_ = await self.vote(site, objects.second, self.writes.update({MAIN: objects.second}))
        await site.stores.replicas.checkpoint()
        await site.publish(self.writes, round_)
        await self.push(site, objects.third, {MAIN: objects.third, NESTED: objects.third, TAG: objects.tag})
        await site.stores.replicas.checkpoint()


class LoggedTurns(Logged):
    """The older of two files of the log goes while a vote is open in the newer one; then the whole file system is synced."""

    async def act(self, site: Site) -> None:
        objects, redo = site.objects, site.stores.replicas.redo
        draft = self.writes.draft(WriteKind.CREATE, {HEAD: symbolic(MAIN), MAIN: objects.first})
        round_ = await self.vote(site, objects.first, draft)
        redo.turn()
        await site.publish(self.writes, round_)
        round_ = await self.vote(site, objects.second, self.writes.update({MAIN: objects.second}))
        redo.turn()
        await site.publish(self.writes, round_)
        redo.syncs.one_by_one_max = 0
        redo.turn()


class LoggedBesideGit(Logged):
    """What the log says is outdated by rounds that git applies: a reference goes back, and one that went was a directory."""

    async def act(self, site: Site) -> None:
        objects, writes = site.objects, self.writes
        await self.create(site)
        await self.push(site, objects.second, {MAIN: objects.second, NESTED: objects.second})
        await site.publish(writes, await site.vote(writes.update({MAIN: objects.first, NESTED: None})))
        await self.push(site, objects.third, {NESTED.rpartition("/")[0]: objects.third})


class LoggedRelease(LoggedBesideGit):
    """The same where the whole file system is synced before git goes to work."""

    async def act(self, site: Site) -> None:
        site.stores.replicas.redo.syncs.one_by_one_max = 0
        await super().act(site)


class LoggedSharedRounds(Logged):
    """A round moves many references into packed-refs, which only the log has durably; then one is loose again."""

    async def act(self, site: Site) -> None:
        objects = site.objects
        names = [MAIN, NESTED, *(RefName(f"refs/heads/w{number}") for number in range(EDITS_MIN))]
        await self.create(site)
        await site.stores.reader.snapshot(KEY)
        await self.push(site, objects.second, dict.fromkeys(names, objects.second))
        await self.push(site, objects.third, {MAIN: objects.third, SIDE: objects.third})
        assert "packed-refs" in site.stores.replicas.redo._segments.names_of(KEY)


class LoggedDeletes(Logged):
    """References come without objects and go, loose and packed; the name of one that went becomes a directory."""

    async def act(self, site: Site) -> None:
        writes, first = self.writes, site.objects.first
        names = [RefName(f"refs/heads/w{number}") for number in range(EDITS_MIN)]
        await self.create(site)
        await site.stores.reader.snapshot(KEY)
        for changes in ({SIDE: first, NESTED: first}, dict.fromkeys(names, first), {NESTED: None, names[0]: None}):
            await site.publish(writes, await site.vote(writes.update(changes)))
        assert NESTED in site.stores.replicas.redo._segments.names_of(KEY)
        for changes in ({SIDE: None}, {f"{SIDE}/below": first}):
            await site.publish(writes, await site.vote(writes.update(changes)))


class LoggedDeferred(Logged):
    """Files of three rounds are deferred, and their packs become one, while a vote is open; then that one's are, too."""

    async def prepare(self, site: Site) -> None:
        await super().prepare(site)
        for tip, shipment in self.shipments.items():  # without deltas, as those of small pushes are
            objects = SmallPack.parse(shipment.whole.data, "sha1").objects
            whole = write_pack({oid: one.entry for oid, one in objects.items()}, "sha1")
            self.shipments[tip] = Shipment(whole.data, whole.fix, whole.index)

    async def act(self, site: Site) -> None:
        objects, redo = site.objects, site.stores.replicas.redo
        await self.create(site)
        redo.deferred.after_rounds = 0
        await self.push(site, objects.second, {MAIN: objects.second})
        await self.push(site, objects.third, {MAIN: objects.third})
        await site.publish(self.writes, await self.go_back(site, objects.first))
        redo.turn()
        round_ = await self.go_back(site, objects.second)
        redo.turn()
        assert len(await site.stores.upkeep.packs(KEY)) == 2
        await site.publish(self.writes, round_)
        redo.turn()
        redo.turn()

    async def go_back(self, site: Site, tip: ObjectId) -> Round:
        return await site.receive_whole(self.writes.update({MAIN: tip}), self.shipments[tip], [])


class LoggedLazily(LoggedDeferred):
    """Applies wait for no sync; behind one comes a new file of the log, a reader, the end of the file that has its vote."""

    async def prepare(self, site: Site) -> None:
        await super().prepare(site)
        await self.create(site)
        await site.stores.replicas.checkpoint()

    async def act(self, site: Site) -> None:
        objects, redo = site.objects, site.stores.replicas.redo
        redo.deferred.after_rounds = 0
        await self.push(site, objects.second, {MAIN: objects.second})
        redo.turn()
        await site.publish(self.writes, await self.go_back(site, objects.first))
        round_ = await self.vote(site, objects.third, self.writes.update({MAIN: objects.third}))
        await site.publish(self.writes, round_)
        await site.stores.reader.snapshot(KEY)
        round_ = await self.go_back(site, objects.second)
        redo.turn()
        await site.publish(self.writes, round_)
        redo.turn()


class LoggedLook(LoggedLazily):
    """A scrub has deferred packs joined and an open vote written; that round's files are deferred all the same."""

    async def act(self, site: Site) -> None:
        objects, redo = site.objects, site.stores.replicas.redo
        redo.deferred.after_rounds = 0
        await self.push(site, objects.second, {MAIN: objects.second})
        await self.push(site, objects.third, {MAIN: objects.third})
        await site.publish(self.writes, await self.go_back(site, objects.first))
        round_ = await self.go_back(site, objects.second)
        await site.stores.reader.digest_on_disk(KEY)
        redo.turn()
        await site.publish(self.writes, round_)
        assert KEY in redo.deferred
        redo.turn()


class LoggedDrops(LoggedLazily):
    """A vote is dropped beside deferred files; then one that a checkpoint has written, beside another that is applied."""

    async def act(self, site: Site) -> None:
        objects, redo = site.objects, site.stores.replicas.redo
        redo.deferred.after_rounds = 0
        await self.push(site, objects.second, {MAIN: objects.second})
        lost = await self.go_back(site, objects.first)
        await self.drop(site, lost)
        lost = await self.go_back(site, objects.first)
        await site.stores.replicas.checkpoint()
        won = await self.vote(site, objects.third, self.writes.update({MAIN: objects.third}))
        await self.drop(site, lost)
        await site.publish(self.writes, won)

    async def drop(self, site: Site, round_: Round) -> None:
        site.tell(Dropped(round_))
        await site.stores.store.discard(KEY, round_.round_id)
        assert site.stores.replicas.redo.holds(KEY)


class LoggedCombine(LoggedDeferred):
    """Packs that only the log has durably are combined, while files are deferred and a vote is open; then that is aborted."""

    async def act(self, site: Site) -> None:
        objects = site.objects
        await self.create(site)
        await self.push(site, objects.second, {MAIN: objects.second})
        site.stores.replicas.redo.deferred.after_rounds = 0
        await self.push(site, objects.third, {MAIN: objects.third})
        aborted = await self.go_back(site, objects.first)
        assert (await site.stores.upkeep.combine(KEY, await site.stores.upkeep.packs(KEY))).removed
        site.tell(Dropped(aborted))
        await site.stores.store.discard(KEY, aborted.round_id)


class LoggedCarry(LoggedLazily):
    """Deferred files and an open vote cannot be written, and are carried over twice while another replica's entries go."""

    async def prepare(self, site: Site) -> None:
        await super().prepare(site)
        self.other, first = Writes(FORK), site.objects.first
        self.other.name = RepositoryName("other/name")
        draft = self.other.draft(WriteKind.CREATE, {HEAD: symbolic(MAIN), MAIN: first})
        await site.publish(self.other, await self.vote(site, first, draft))

    async def act(self, site: Site) -> None:
        objects, redo = site.objects, site.stores.replicas.redo
        redo.deferred.after_rounds = redo.carry_from_bytes = 0
        await self.push(site, objects.second, {MAIN: objects.second})
        round_ = await site.vote(self.writes.update({MAIN: objects.first}))
        with denied(site.stores.replicas.layout.repository(KEY)):
            for tip in (objects.second, objects.third):
                draft = replace(self.other.update({MAIN: tip}), actor=20_000 * "a")  # most of the log
                await site.publish(self.other, await self.vote(site, tip, draft))
                with suppress(PermissionError):
                    redo.checkpoint()
                assert (redo.holds(KEY), redo.holds(FORK)) == (True, False)
        await site.publish(self.writes, round_)
        redo.checkpoint()


class LoggedFirstCombine(Scenario):
    """All packs are combined of a replica whose very directory only the log has durably."""

    is_logged = True

    async def act(self, site: Site) -> None:
        story = Story(0)
        for _ in range(2):
            await site.publish(story.writes, await story.vote(site, is_plain=True))
            story.note_published()
        assert (await site.stores.upkeep.combine(KEY, await site.stores.upkeep.packs(KEY))).removed == 2


class LoggedPacking(Logged):
    """References that only the log has durably are packed; then one moves on, and one takes the name of another's directory."""

    async def act(self, site: Site) -> None:
        objects, writes = site.objects, self.writes
        await self.create(site)
        await self.push(site, objects.second, {MAIN: objects.second, NESTED: objects.second})
        assert await site.stores.upkeep.pack_references(KEY, is_asked=True) == 2
        await site.publish(writes, await site.vote(writes.update({NESTED: None})))
        await self.push(site, objects.third, {MAIN: objects.third, NESTED.rpartition("/")[0]: objects.third})


class LoggedInheritance(Logged):
    """A fork shares packed references and copies a loose one that only the log has durably; then the parent's are packed."""

    async def prepare(self, site: Site) -> None:
        await super().prepare(site)
        await self.create(site)
        many = {RefName(f"refs/heads/many/{number:03}"): site.objects.first for number in range(COPIED_MAX)}
        await site.publish(self.writes, await site.vote(self.writes.update(many)))

    async def act(self, site: Site) -> None:
        await self.push(site, site.objects.second, {NESTED: site.objects.second})
        fork = Writes(FORK)
        await site.fork(fork, fork.inherit(self.writes))
        assert await site.stores.upkeep.pack_references(KEY, is_asked=True)


class LoggedFamily(Logged):
    """A fork leans on what only the log has durably; its parent is deleted."""

    async def act(self, site: Site) -> None:
        await self.create(site)
        fork = Writes(FORK)
        await site.publish(fork, await site.vote(forked(fork, site)))
        await site.publish(self.writes, await site.vote(self.writes.draft(WriteKind.DELETE)))
