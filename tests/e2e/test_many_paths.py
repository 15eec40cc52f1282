"""A few small trees can name a billion paths: each call that would hold them is refused, and takes no more memory than it may."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from meshnode.base.errors import InvalidRequest, TooLarge
from meshnode.client import MeshClient, load_private_key, read_cluster_file
from meshnode.v1 import commit_pb2, diff_pb2, operation_pb2, repository_pb2
from tests.chaos.packs import make_billion_paths, make_commit, make_file, make_pack, make_tree
from tests.e2e.cluster import running_cluster
from tests.e2e.raw import RECEIVE, ZERO, push_commands, send

NAME = "team/wide"
BYTES_MAX = 32 << 20
HERE = {"repository": NAME}
ADA = {"name": "Ada", "email": "ada@example.org"}
LAST = {"commit": {"revision": "main"}}


def push() -> bytes:
    """Two branches that change all paths of their parent, and add a file."""
    file, wides = make_file(b"plain\n"), [make_billion_paths(text) for text in (b"a\n", b"b\n", b"c\n")]
    roots = [make_tree({"first": file}), make_tree({"wide": wides[0][-1]})]
    roots += [make_tree({"wide": wide[-1], "new": file}) for wide in wides[1:]]
    first = make_commit(None, "first", roots[0])
    parent = make_commit(first.oid, "parent", roots[1])
    tips = {"first": first, "main": make_commit(parent.oid, "main", roots[2])}
    tips["side"] = make_commit(parent.oid, "side", roots[3])
    commands = push_commands(*((ZERO, tip.oid, f"refs/heads/{name}") for name, tip in tips.items()))
    return commands + make_pack([*tips.values(), parent, *roots, file, *(one for wide in wides for one in wide)])


def calls(mesh: MeshClient) -> list:
    ranges = {"old": {"base": "first", "tip": "main"}, "new": {"base": "first", "tip": "side"}}
    followed = {"revisions": ["main"], "paths": [b"new"], "follow": True}
    main = {**HERE, "branch": "refs/heads/main", "committer": ADA}
    return [
        (mesh.diff.diff, diff_pb2.DiffRequest(comparison=LAST, **HERE)),
        (mesh.diff.find_changed_paths, diff_pb2.FindChangedPathsRequest(comparisons=[LAST], **HERE)),
        (mesh.diff.get_patch_id, diff_pb2.GetPatchIdRequest(comparison=LAST, **HERE)),
        (mesh.diff.range_diff, diff_pb2.RangeDiffRequest(**ranges, **HERE)),
        (mesh.commit.get_commit_stats, commit_pb2.GetCommitStatsRequest(revisions=["main"], **HERE)),
        (mesh.commit.blame, commit_pb2.BlameRequest(revision="main", path=b"new", **HERE)),
        (mesh.commit.list_commits, commit_pb2.ListCommitsRequest(selection=followed, **HERE)),
        (mesh.repository.get_archive, repository_pb2.GetArchiveRequest(name=NAME, revision="main", format=1)),
        (mesh.operation.preview_merge, operation_pb2.PreviewMergeRequest(revision="side", **HERE)),
        (mesh.operation.merge, operation_pb2.MergeRequest(revision="side", mode=1, author=ADA, message="m", **main)),
        (mesh.operation.rebase, operation_pb2.RebaseRequest(onto="side", **main)),
    ]


def creating(path: str) -> list[operation_pb2.ApplyPatchesRequest]:
    mail = "From: A <a@b>\nDate: Sun, 13 Sep 2020 12:26:40 +0000\nSubject: x\n\n---\n"
    mail += f"diff --git a/{path} b/{path}\nnew file mode 100644\n--- /dev/null\n+++ b/{path}\n@@ -0,0 +1 @@\n+new\n"
    return [
        operation_pb2.ApplyPatchesRequest(header={**HERE, "branch": "refs/heads/main", "committer": ADA}),
        operation_pb2.ApplyPatchesRequest(content=mail.encode()),
    ]


async def ended(answer) -> object:
    return [message async for message in answer] if isinstance(answer, AsyncIterator) else await answer


async def test_what_would_hold_a_billion_paths_is_refused_and_the_rest_is_answered(tmp_path: Path) -> None:
    limit = {"MESHNODE_LIMITS__QUERY_MEMORY_BYTES_MAX": str(BYTES_MAX)}
    with running_cluster(tmp_path / "mesh", nodes=1, environment=limit) as cluster:
        answer = send(cluster.http_port(1), "POST", f"/{NAME}.git/git-receive-pack", body=push(), headers=RECEIVE)
        assert answer.body.count(b"ok refs/") == 3
        nodes, key = read_cluster_file(cluster.data / "cluster.json"), load_private_key(cluster.data / "operator.pem")
        async with MeshClient(nodes, key=key, application="operator") as mesh:
            for call, request in calls(mesh):
                with pytest.raises(TooLarge, match=f"more memory.*bytes_max={BYTES_MAX}"):
                    await ended(call(request, timeout_ms=10_000))
            narrow = diff_pb2.DiffRequest(comparison=LAST, options={"paths": [b"new"]}, **HERE)
            assert "+plain" in str(await ended(mesh.diff.diff(narrow)))
            with pytest.raises(InvalidRequest, match="does not apply"):
                await mesh.operation.apply_patches(creating("wide"), timeout_ms=10_000)
            assert cluster.generation(NAME) == 1
            await mesh.operation.apply_patches(creating("wide/one more"), timeout_ms=10_000)
        assert cluster.generation(NAME) == 2
