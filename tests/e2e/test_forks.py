"""Forks that share their parent's packed references: under pushes and reads, and when that file is damaged."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor

from meshnode.client import MeshClient, load_private_key, read_cluster_file
from meshnode.git.replica.inheritance import COPIED_MAX, LOOSE_MAX
from meshnode.v1 import repository_pb2
from tests.e2e.cluster import git, list_refs
from tests.e2e.test_scrub import VICTIM, scrub

PUSHES = LOOSE_MAX + 4


def push_many(cluster, name, work):
    git("tag", "--annotate", "-m", "one", "v1", cwd=work)
    branches = [f"main:refs/heads/many/{number}" for number in range(COPIED_MAX)]
    git("push", "--quiet", cluster.url(1, name), "main", "v1", *branches, cwd=work)
    cluster.wait_consistent(name)
    return list_refs(cluster.url(1, name))


def test_forks_and_readers_of_a_busy_parent_see_what_it_had_at_one_moment(cluster, name, work):
    moments = [push_many(cluster, name, work)]

    def push():
        for number in range(PUSHES):
            git("commit", "--quiet", "--allow-empty", "-m", str(number), cwd=work)
            branch, oid = f"refs/heads/new/{number}/work", git("rev-parse", "HEAD", cwd=work).stdout.strip()
            git("push", "--quiet", "--atomic", cluster.url(1, name), "main", f"main:{branch}", cwd=work)
            moments.append(moments[-1] | dict.fromkeys(("HEAD", "refs/heads/main", branch), oid))

    def read(pushing):
        seen = []
        while not pushing.done():
            seen.append(list_refs(cluster.url(2, name)))
        return seen

    async def fork(pushing):
        key = load_private_key(cluster.data / "operator.pem")
        async with MeshClient(
            read_cluster_file(cluster.data / "cluster.json"), key=key, application="operator"
        ) as mesh:
            names, is_last = [], False
            while not is_last:
                is_last = pushing.done()
                names.append(f"{name}-fork-{len(names)}")
                await mesh.repository.fork(repository_pb2.ForkRequest(source_name=name, name=names[-1]))
            return names

    with ThreadPoolExecutor(2) as pool:
        pushing = pool.submit(push)
        reading = pool.submit(read, pushing)
        forks = asyncio.run(fork(pushing))
    pushing.result()
    assert all(seen in moments for seen in reading.result())
    had = []
    for one in [*forks[:: max(1, len(forks) // 10)], forks[-1]]:
        cluster.wait_consistent(one)
        had.append(moments.index(list_refs(cluster.url(3, one))))
        for node in cluster.numbers:
            assert list_refs(cluster.replica_path(node, one)) == moments[had[-1]]
    assert had == sorted(had)
    assert had[-1] == PUSHES


def test_damage_to_shared_references_is_repaired_in_the_parent_and_in_the_fork(cluster, name, work):
    refs, fork = push_many(cluster, name, work), f"{name}-fork"
    cluster.meshnode("repo", "fork", name, fork)
    cluster.wait_consistent(fork)
    packed = cluster.replica_path(VICTIM, name) / "packed-refs"
    assert packed.samefile(cluster.replica_path(VICTIM, fork) / "packed-refs")
    packed.write_bytes(packed.read_bytes().replace(b"many/199", b"many/19X"))
    for one in (fork, name):
        assert scrub(cluster, one)[1][f"n{VICTIM}"]["verdict"] == "damaged"
        cluster.wait_consistent(one)
    for one in (fork, name):
        assert scrub(cluster, one)[0] == 0
        assert list_refs(cluster.replica_path(VICTIM, one)) == refs
