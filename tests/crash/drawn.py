"""Small rounds of every shape, and all that may come between them, in an order that a seed draws."""

from __future__ import annotations

from dataclasses import replace
from random import Random

from meshnode.base.ids import HEAD, Generation, symbolic
from meshnode.core.round import ReplicaKey, Round, WriteKind
from meshnode.git.replica.pack_parser import format_entry
from meshnode.git.replica.pack_writer import write_pack
from meshnode.git.replica.packs import KINDS
from tests.chaos.packs import GitObject, make_commit, make_file, make_tag, make_tree
from tests.contract.replica_fixtures import KEY, MAIN, Writes
from tests.crash.ledger import Dropped
from tests.crash.scenario import Scenario
from tests.crash.site import Shipment, Site

BRANCHES = [MAIN, *(f"refs/heads/{name}" for name in ("a", "a/b", "a/b/c", "a/d", "e/f", "e", "w1", "w2", "w3"))]
NAMES = [*BRANCHES, "refs/tags/t", "refs/tags/t/u", "refs/tags/v", "refs/other/x", "refs/other/x/y"]
"""Some are in each other's way."""


class Story:
    """One repository, as its coordinator knows it."""

    def __init__(self, seed: int, key: ReplicaKey = KEY) -> None:
        self.chance, self.key, self.writes = Random(seed), key, Writes(key)
        self.root = key.repository
        self.commits: list[GitObject] = []
        """Those of published rounds."""
        self.peeled: dict[str, str] = {}
        self._brought: list[GitObject] = []
        self._count = 0

    async def vote(self, site: Site, *, is_plain: bool = False) -> Round:
        """Draw the next round, and have it in the journal. `is_plain`: it is a commit on main that comes whole."""
        chance, self._brought = self.chance, []
        is_first = not self.commits
        changes = {MAIN: self._new(MAIN)} if is_first or is_plain else self._changes()
        if is_first:
            changes[HEAD] = symbolic(MAIN)
        elif not is_plain and chance.random() < 0.05:
            changes[HEAD] = chance.choice([one for one in map(symbolic, BRANCHES) if one != self.writes.refs[HEAD]])
        self.round = self.writes.draft(WriteKind.CREATE if is_first else WriteKind.UPDATE, changes, fork_root=self.root)
        if not self._brought:
            return await site.vote(self.round)
        whole = write_pack({one.oid: format_entry(KINDS[one.kind], one.body) for one in self._brought}, "sha1")
        take = site.receive if not is_plain and chance.random() < 0.05 else site.receive_whole
        return await take(self.round, Shipment(whole.data, whole.fix, whole.index), [self._brought[-1].oid])

    def note_published(self) -> None:
        """Let later rounds name what the last one brought."""
        self.commits += [one for one in self._brought if KINDS[one.kind] == "commit"]

    async def fork(self, site: Site, key: ReplicaKey) -> Story:
        """Make a fork; its story."""
        fork = Story(self.chance.getrandbits(32), key)
        fork.root, fork.commits = self.root, self.commits[-1:]
        round_ = replace(fork.writes.inherit(self.writes), fork_root=self.root, name=f"forks/{key.repository[0]}")
        await site.fork(fork.writes, round_)
        return fork

    async def come_between(self, site: Site) -> None:
        """Do one of the things that a node does beside its rounds; mostly nothing."""
        stores, draw = site.stores, self.chance.randrange(40)
        if draw < 6:
            stores.replicas.redo.turn()
        elif draw == 6:
            await stores.replicas.checkpoint()
        elif not self.commits:
            return
        elif draw < 20:
            await stores.reader.references(self.key)
        elif draw == 20:
            await stores.reader.snapshot(self.key)
        elif draw == 21:
            await stores.reader.history(self.key, Generation(0))
        elif draw == 22:
            await stores.reader.inspect(self.key, is_deep=False)
        elif draw == 23:
            await stores.store.purge(self.key)
        elif draw == 24:
            await stores.upkeep.pack_references(self.key, is_asked=True)
        elif draw == 25 and len(packs := await stores.upkeep.packs(self.key)) > 1:
            await stores.upkeep.combine(self.key, packs)

    def _changes(self) -> dict:
        chance, refs = self.chance, self.writes.refs
        if chance.random() < 0.5 and (there := [name for name in BRANCHES if name in refs]):
            name = chance.choice(there)
            return {name: self._new(name)}  # as most are
        changes: dict = {}
        for name in chance.sample(NAMES, chance.choice([1, 1, 2, 3, 5, 8])):
            if any(one.startswith(f"{name}/") or name.startswith(f"{one}/") for one in (*refs, *changes)):
                continue
            draw = chance.random()
            if name in refs and draw < 0.35:
                changes[name] = None
            elif draw < 0.5 and (old := chance.choice(self.commits[-3:]).oid) != refs.get(name):
                changes[name] = old
            else:
                changes[name] = self._new(name)
        return changes or self._changes()

    def _new(self, name: str) -> str:
        self._count += 1
        file = make_file(f"{self.key.repository} {self._count}".encode())
        tree = make_tree({"a": file})
        commit = make_commit(self.commits[-1].oid if self.commits else None, "drawn", tree)
        self._brought += [file, tree, commit]
        if name not in BRANCHES and self.chance.random() < 0.6:
            self._brought.append(make_tag(commit, "drawn"))
            self.peeled[self._brought[-1].oid] = commit.oid
        return self._brought[-1].oid


class Drawn(Scenario):
    """Such stories of a repository and its forks, for power cuts."""

    is_logged = True

    def __init__(self, seed: int) -> None:
        self._seed = seed

    async def act(self, site: Site) -> None:
        chance, stories = Random(self._seed), [Story(self._seed)]
        keys = [KEY._replace(repository=letter * 32) for letter in "bcd"]
        for _ in range(chance.choice([4, 8, 20, 30])):
            story, draw = chance.choice(stories), chance.random()
            if draw < 0.1 and story.commits and keys:
                stories.append(await story.fork(site, keys.pop()))
            elif 0.1 <= draw < 0.15 and len(stories) > 1:
                stories.remove(story)
                await site.publish(
                    story.writes, await site.vote(story.writes.draft(WriteKind.DELETE, fork_root=story.root))
                )
            else:
                await _write(site, story, chance.choice(stories), is_dropped=draw > 0.9 and bool(story.commits))
            await chance.choice(stories).come_between(site)


async def _write(site: Site, story: Story, other: Story, *, is_dropped: bool) -> None:
    round_ = await story.vote(site)
    await other.come_between(site)
    if is_dropped:
        site.tell(Dropped(round_))
        await site.stores.store.discard(story.key, round_.round_id)
    else:
        await site.publish(story.writes, round_)
        story.note_published()
