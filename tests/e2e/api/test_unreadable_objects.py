"""One object of a replica is gone or rotten. Every call is answered as by a sound one, or as by a damaged one, so that another is asked.

Git often goes on without such an object, or speaks of it as of the request's fault. There is one node here, which cannot ask others.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from meshnode.base.errors import Corrupt, InvalidRequest, MeshError
from tests.e2e.api.caller import Api
from tests.e2e.api.every_call import Call, make_history
from tests.e2e.cluster import Cluster, git, running_cluster
from tests.e2e.test_scrub import flip


def lose(work: Path, packs: Path, oids: list[str], victim: str) -> None:
    write_pack(work, packs, [oid for oid in oids if oid != victim])


def rot(work: Path, packs: Path, oids: list[str], victim: str) -> None:
    pack = write_pack(work, packs, oids)
    entries = git("verify-pack", "-v", str(pack), cwd=work).stdout.splitlines()
    size, offset = next(map(int, line.split()[3:5]) for line in entries if line.startswith(victim))
    flip(pack, offset + size - 6)


def write_pack(work: Path, packs: Path, oids: list[str]) -> Path:
    """In place of all that are there, and without deltas: one object's harm is no other's."""
    for path in packs.iterdir():
        path.unlink()
    lines = "".join(f"{oid}\n" for oid in oids)
    name = git("pack-objects", "-q", "--window=0", str(packs / "pack"), cwd=work, stdin=lines).stdout.strip()
    return packs / f"pack-{name}.pack"


UNTOLD = [
    *(
        (lose, name)
        for name in ("main^{tree}", "main:dir", "main:dir/deep", "main:text", "topic~1", "ahead~1", "v1^{}")
    ),
    *((lose, f"main:{path}") for path in (".gitattributes", "ignored", "LICENSE")),
    *((rot, name) for name in ("simple:added", "main:text", "v1:text")),
]
"""Those of which git does not say that they cannot be read, or only beside other words."""


@pytest.mark.parametrize("is_each", [False, pytest.param(True, marks=pytest.mark.proof)])
def test_no_call_takes_an_unreadable_object_for_an_answer(tmp_path: Path, *, is_each: bool) -> None:
    work = tmp_path / "work"
    calls = make_history(work)
    oids = git("rev-list", "--all", "--objects", "--no-object-names", cwd=work).stdout.split()
    cases = [(harm, oid) for harm in (lose, rot) for oid in oids] if is_each else UNTOLD
    names = [f"harmed/{number}" for number in range(len(cases))]
    with running_cluster(tmp_path / "mesh", nodes=1, environment={"MESHNODE_UPKEEP__INTERVAL_MS": "0"}) as cluster:
        for name in ("sound/one", *names):
            git("push", "--quiet", "--mirror", cluster.url(1, name), cwd=work)
        replicas = [cluster.replica_path(1, name) for name in names]
        cluster.stop(1)  # it has the objects in memory
        for (harm, victim), replica in zip(cases, replicas, strict=True):
            harm(work, replica / "objects/pack", oids, git("rev-parse", victim, cwd=work).stdout.strip())
        cluster.start(1)
        with Api(cluster) as api:
            right = [call.ask(api, "sound/one", number) for number, call in enumerate(calls)]
            wrong = [
                f"{harm.__name__} {victim}: {problem}"
                for (harm, victim), name in zip(cases, names, strict=True)
                for problem in compare(api, name, calls, right, secret=str(cluster.data), is_lost=harm is lose)
            ]
    assert not wrong, "\n".join(wrong)


def test_an_expression_that_crashes_git_is_no_damage(cluster: Cluster, work: Path, name: str) -> None:
    git("push", "--quiet", cluster.url(1, name), "main", cwd=work)
    pattern = r"()(\1\1)*"
    selection = {"selection": {"revisions": ["main"], "messages": [pattern], "pattern_syntax": 2}}
    with Api(cluster) as api:
        for call in (
            Call(
                "RepositoryService/SearchContent", {"revision": "main", "pattern": pattern.encode(), "is_regex": True}
            ),
            Call("CommitService/ListCommits", selection),
            Call("CommitService/CountCommits", selection),
        ):
            with pytest.raises(InvalidRequest, match="back references"):
                call.ask(api, name, 0)


def compare(api: Api, name: str, calls: list[Call], right: list[str], *, secret: str, is_lost: bool) -> list[str]:
    problems, answered = [], 0
    for number, call in enumerate(calls):
        try:
            answer = call.ask(api, name, number)
        except MeshError as error:
            if secret in str(error) or not (isinstance(error, Corrupt) or (is_lost and lacks_former_file(error))):
                problems.append(f"{call.method} {number}: {type(error).__name__}: {error}")
        else:
            answered += 1
            if answer != right[number] and (is_lost or not miscounts_rotten_files(call)):
                problems.append(f"{call.method} {number}: {answer[:200]}")
    return problems if answered else ["nothing is answered"]


def lacks_former_file(error: MeshError) -> bool:
    """A patch that does not fit names the file that it was made of, which need never have been in the repository."""
    return isinstance(error, InvalidRequest) and "patch failed: text:1" in str(error)


def miscounts_rotten_files(call: Call) -> bool:
    """Newer gits count the lines of a rotten file as those of an empty one, and say nothing (docs/OPERATIONS.md, *Scrub*)."""
    if call.method != "CommitService/GetCommitStats":
        return False
    return tuple(map(int, git("version").stdout.split()[2].split(".")[:2])) > (2, 52)
