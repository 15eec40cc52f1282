"""Whatever names and values a write is taken with, every replica can apply it, and read it again from its files."""

from __future__ import annotations

from contextlib import suppress
from random import Random

import pytest

from meshnode.base.errors import InvalidRequest
from meshnode.v1 import ref_pb2
from meshnode.v1 import repository_pb2 as pb
from tests.chaos.packs import EMPTY_TREE, make_commit, make_pack, make_tag, read_advertisement
from tests.e2e.api.caller import Api
from tests.e2e.api.test_repository_imports import from_bundle
from tests.e2e.cluster import Cluster, git
from tests.e2e.raw import ZERO, push_commands, send

KINDS = [*["heads"] * 8, "tags", "tags", "remotes", "worktree", "bisect", "replace", "stash", "HEAD"]
PARTS = ["a", "a", "a", "A", "HEAD", "a.tmp", "-x", "@", '"', "%s", "e\u0301", "\u2028", "\x85", "\xa0", "x" * 250]
ROOT = make_commit(None, "root")
TAG = make_tag(ROOT, "v")


def check_well(api: Api, name: str) -> None:
    verdict = api.call("RepositoryService/Verify", pb.VerifyRequest(name=name), pb.VerifyResponse)
    assert (verdict.ok, [one.consistent for one in verdict.replicas]) == (True, [True] * 3), verdict


@pytest.mark.parametrize("branch", ["main\u00a0", "x/\u2028", "a\u0085b\u3000"])
def test_a_default_branch_may_end_with_what_only_python_takes_for_a_space(
    api: Api, cluster: Cluster, name: str, work, branch: str
) -> None:
    api.call("RepositoryService/Create", pb.CreateRequest(name=name), pb.CreateResponse)
    git("push", "--quiet", cluster.url(1, name), f"HEAD:refs/heads/{branch}", cwd=work)
    check_well(api, name)
    assert git("ls-remote", "--symref", cluster.url(2, name), "HEAD").stdout.startswith(f"ref: refs/heads/{branch}\t")


class Writer:
    """Writes by chance to a few names, some of which exclude each other, and knows what was taken."""

    def __init__(self, api: Api, cluster: Cluster, name: str, seed: int) -> None:
        self.api, self.cluster, self.name, self.chance = api, cluster, name, Random(seed)
        self.names = [f"refs/{self.chance.choice(KINDS)}/{self.chance.choice(PARTS)}" for _ in range(4)]
        self.names = sorted({*self.names, *(f"{above}/{self.chance.choice(PARTS)}" for above in self.names[:3])})
        self.refs: dict[str, str] = {}

    def draw(self, commit: str) -> dict[str, str]:
        """New values of some names; those that are there may go."""
        values = [commit] * 6 + [TAG.oid, EMPTY_TREE.oid]
        return {
            name: self.chance.choice(values + [ZERO] * 6 * (name in self.refs))
            for name in self.chance.sample(self.names, self.chance.choice([1, 2, 4]))
        }

    def take(self, values: dict[str, str]) -> None:
        self.refs = {name: oid for name, oid in (self.refs | values).items() if oid != ZERO}

    def create(self) -> None:
        values = dict.fromkeys(self.chance.sample(self.names, 3), ROOT.oid)
        header = "".join(["# v2 git bundle\n", *(f"{oid} {name}\n" for name, oid in values.items()), "\n"])
        try:
            from_bundle(self.api, header.encode() + make_pack([ROOT, TAG, EMPTY_TREE]), name=self.name)
            self.take(values)
        except InvalidRequest:
            self.api.call("RepositoryService/Create", pb.CreateRequest(name=self.name), pb.CreateResponse)

    def push(self) -> None:
        commit = make_commit(ROOT.oid, str(self.chance.random()))
        values = self.draw(commit.oid)
        body = push_commands(*((self.refs.get(name, ZERO), oid, name) for name, oid in values.items()))
        body += make_pack([commit, ROOT, TAG, EMPTY_TREE]) * (set(values.values()) != {ZERO})
        kind = {"Content-Type": "application/x-git-receive-pack-request"}
        report = send(self.port(), "POST", f"/{self.name}.git/git-receive-pack", body=body, headers=kind).body
        self.take({name: oid for name, oid in values.items() if f"ok {name}\n".encode() in report})

    def update(self) -> None:
        values = self.draw(ROOT.oid)
        updates = [ref_pb2.RefUpdate(name=name, new_oid=oid) for name, oid in values.items()]
        with suppress(InvalidRequest):
            request = ref_pb2.UpdateRefsRequest(repository=self.name, updates=updates)
            self.api.call("RefService/UpdateRefs", request, ref_pb2.UpdateRefsResponse)
            self.take(values)

    def choose_default(self) -> None:
        request = ref_pb2.SetDefaultBranchRequest(repository=self.name, name=self.chance.choice(self.names))
        with suppress(InvalidRequest):
            self.api.call("RefService/SetDefaultBranch", request, ref_pb2.SetDefaultBranchResponse)

    def port(self) -> int:
        return self.cluster.http_port(self.chance.randint(1, 3))


@pytest.mark.parametrize("seed", range(12))
def test_what_was_taken_by_any_way_is_what_all_replicas_have(api: Api, cluster: Cluster, name: str, seed: int) -> None:
    writer = Writer(api, cluster, name, seed)
    writer.create()
    for _ in range(12):
        writer.chance.choice([writer.push, writer.push, writer.update, writer.choose_default])()
    shown = send(writer.port(), "GET", f"/{name}.git/info/refs?service=git-upload-pack")
    assert writer.refs
    assert read_advertisement(shown.body) == writer.refs
    check_well(api, name)
