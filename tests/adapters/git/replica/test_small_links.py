"""Objects linked by chance, rightly and wrongly: whatever a small push gets in without git, git takes too."""

from __future__ import annotations

from collections import Counter
from random import Random

from meshnode.base.ids import ObjectId, RefName
from meshnode.core.round import WriteKind
from tests.adapters.git.replica.test_small_push import FILES, FIRST, MODULES, PUSH, ROOT, SIDE, Replica, replica
from tests.adapters.git.sample import git
from tests.chaos.packs import GitObject, make_commit, make_file, make_pack, make_tag, make_tree
from tests.contract.replica_fixtures import KEY

__all__ = ["replica"]

COMMIT, TREE, BLOB, TAG = 1, 2, 3, 4
MODES = {b"40000": TREE, b"100644": BLOB, b"100755": BLOB, b"120000": BLOB, b"160000": COMMIT}
NAMES = [b".gitattributes", b".gitmodules", b"a", b"d", b"e"]
CONTENTS = [b"", b"x" * 3_000, b'[submodule "m"]\n\turl = -u./m\n']
"""Two of them are refused under one of the names each."""

SIDE_FILE = make_file(b"side")
SIDE_TREE = make_tree({"a": SIDE_FILE})
SIDE_ROOT = make_tree({"d": SIDE_TREE, "e": MODULES})
SECOND = make_commit(FIRST.oid, "second", SIDE_ROOT)
ON_SIDE = [SECOND, SIDE_ROOT, SIDE_TREE, SIDE_FILE]
NAMED_FILE, NAMED_TREE, NAMED_TAG = make_file(b"named"), make_tree({"n": make_file(b"a")}), make_tag(FIRST, "named")
REACHABLE = [FIRST, *ON_SIDE, ROOT, *FILES.values(), make_file(b"b"), MODULES, NAMED_FILE, NAMED_TREE, NAMED_TAG]
LEFT_FILE = make_file(b"left")
LEFT_TREE = make_tree({"a": LEFT_FILE})
LEFT = [make_commit(FIRST.oid, "left", LEFT_TREE), LEFT_TREE, LEFT_FILE]
"""In the replica, where no reference leads."""


class Draw:
    """One push: its last object is the tip."""

    def __init__(self, chance: Random) -> None:
        self._chance = chance
        self.objects: list[GitObject] = []
        self._make(chance.choice([COMMIT, COMMIT, TAG, TAG, TREE]), 0)

    def _link(self, kind: int, depth: int) -> GitObject:
        chance = self._chance
        if chance.random() < 0.1:
            kind = chance.choice([COMMIT, TREE, BLOB, TAG])
        if depth < 3 and chance.random() < 0.6:
            return self._make(kind, depth + 1)
        known = [*REACHABLE, *self.objects, *(LEFT if chance.random() < 0.2 else ())]
        return chance.choice([one for one in known if one.kind == kind])

    def _make(self, kind: int, depth: int) -> GitObject:
        chance = self._chance
        if kind == BLOB:
            made = make_file(chance.choice(CONTENTS))
        elif kind == TREE:
            modes = {name: chance.choice(list(MODES)) for name in sorted(chance.sample(NAMES, chance.randint(0, 2)))}
            rows = [(mode, name, self._link(MODES[mode], depth)) for name, mode in modes.items()]
            made = GitObject(TREE, b"".join(b"%b %b\0%b" % (*row[:2], bytes.fromhex(row[2].oid)) for row in rows))
        elif kind == COMMIT:
            parents = "\nparent ".join(self._link(COMMIT, depth).oid for _ in range(chance.choice([0, 1, 1, 1, 2])))
            made = make_commit(parents, "drawn", self._link(TREE, depth))
        else:
            said = chance.choice([COMMIT, COMMIT, COMMIT, TREE, BLOB, TAG])
            made = make_tag(self._link(said, depth), "drawn", said=said)
        if made not in self.objects:
            self.objects.append(made)
        return made


async def test_git_takes_whatever_got_in_without_it(replica: Replica, tmp_path) -> None:
    await replica.write(WriteKind.UPDATE, {SIDE: LEFT[0].oid}, LEFT)
    named = {RefName(f"refs/tags/{one.kind}"): one.oid for one in (NAMED_FILE, NAMED_TREE, NAMED_TAG)}
    await replica.write(WriteKind.UPDATE, {SIDE: SECOND.oid, **named}, [*ON_SIDE, NAMED_FILE, NAMED_TREE, NAMED_TAG])
    judge = tmp_path / "judge"
    git("init", "--quiet", "--bare", "judge", path=tmp_path)
    for one in set(REACHABLE):
        one.write_loose(judge)

    chance, taken = Random(1), Counter()
    for _ in range(2_000):
        objects = Draw(chance).objects
        pack = make_pack([one for one in objects if chance.random() < 0.97])
        if (
            await replica.stores.packs.read_small(KEY, PUSH, pack, [ObjectId(objects[-1].oid)], names=[SIDE])
            is not None
        ):
            taken[objects[-1].kind] += 1
            git("index-pack", "--strict", "--stdin", path=judge, stdin=pack)
            for file in judge.glob("objects/pack/*"):
                file.unlink()
    assert min(taken[kind] for kind in (COMMIT, TREE, TAG)) > 20, taken
