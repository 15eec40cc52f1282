"""Whatever names and values a write is taken with, every replica can apply it, and read it again from its files."""

from __future__ import annotations

import pytest

from meshnode.v1 import repository_pb2 as pb
from tests.e2e.api.caller import Api
from tests.e2e.cluster import Cluster, git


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
