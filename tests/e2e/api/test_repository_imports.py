"""Repositories made of bundles and archives: everything or nothing, on every replica, and nothing else of an archive."""

from __future__ import annotations

import io
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from meshnode.base.errors import InvalidRequest, MeshError, RepositoryExists, TooLarge
from meshnode.core.round import EDITS_MAX
from meshnode.v1 import repository_pb2 as pb
from tests.adapters.git.replica.costly_packs import chain, pack_of
from tests.chaos.packs import EMPTY_TREE, make_commit
from tests.e2e.api.caller import Api
from tests.e2e.api.oddities import make_oddities
from tests.e2e.cluster import Cluster, git, list_refs

PIECE = 1 << 19


def bundle_messages(header: pb.ImportHeader, data: bytes) -> Iterator[pb.CreateFromBundleRequest]:
    yield pb.CreateFromBundleRequest(header=header)
    for start in range(0, len(data), PIECE):
        yield pb.CreateFromBundleRequest(data=data[start : start + PIECE])


def archive_messages(header: pb.ImportHeader, data: bytes) -> Iterator[pb.CreateFromArchiveRequest]:
    yield pb.CreateFromArchiveRequest(header=header)
    for start in range(0, len(data), PIECE):
        yield pb.CreateFromArchiveRequest(data=data[start : start + PIECE])


def from_bundle(api: Api, data: bytes, *, node: int = 0, **header: str) -> pb.CreateResponse:
    messages = bundle_messages(pb.ImportHeader(**header), data)
    (answer,) = api.stream("RepositoryService/CreateFromBundle", messages, pb.CreateResponse, node=node)
    return answer


def from_archive(api: Api, data: bytes, *, node: int = 0, **header: str) -> pb.CreateResponse:
    messages = archive_messages(pb.ImportHeader(**header), data)
    (answer,) = api.stream("RepositoryService/CreateFromArchive", messages, pb.CreateResponse, node=node)
    return answer


def bundle_of(path: Path, what: str = "--all") -> bytes:
    return subprocess.run(
        ["git", "bundle", "create", "--quiet", "-", what], cwd=path, check=True, capture_output=True
    ).stdout


def archive_of(path: Path, mode: str = "w:gz", name: str = "project.git") -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode=mode) as tar:  # type: ignore[call-overload]
        tar.add(path, arcname=name)
    return packed.getvalue()


def exists(api: Api, name: str) -> bool:
    return api.call("RepositoryService/Exists", pb.ExistsRequest(name=name), pb.ExistsResponse).exists


def check_whole(cluster: Cluster, name: str, source: Path, place: Path) -> None:
    """Check that every node serves exactly what `source` has, and that the replicas agree."""
    for node in cluster.numbers:
        assert list_refs(cluster.url(node, name)) == list_refs(source)
    git("clone", "--quiet", "--mirror", cluster.url(2, name), str(place))
    assert cluster.json("repo", "verify", name)["ok"]


def test_bundle_becomes_a_repository_in_one_write(
    api: Api, cluster: Cluster, name: str, history: Path, tmp_path: Path
) -> None:
    for node in cluster.numbers:
        answer = from_bundle(api, bundle_of(history), name=f"{name}/{node}", node=node)
        assert (answer.repository.name, answer.position.generation) == (f"{name}/{node}", 1)
    check_whole(cluster, f"{name}/3", history, tmp_path / "clone")


def test_oddities_of_both_formats_come_through(api: Api, cluster: Cluster, name: str, tmp_path: Path) -> None:
    source = make_oddities(tmp_path / "sha1.git")
    from_bundle(api, bundle_of(source), name=f"{name}/bundle")
    check_whole(cluster, f"{name}/bundle", source, tmp_path / "bundle")
    source = make_oddities(tmp_path / "sha256.git", object_format="sha256")
    from_archive(api, archive_of(source), name=f"{name}/archive")
    check_whole(cluster, f"{name}/archive", source, tmp_path / "archive")


def test_archive_becomes_a_repository(api: Api, cluster: Cluster, name: str, history: Path, tmp_path: Path) -> None:
    for mode, inside in (("w", "."), ("w:gz", "x.git"), ("w:bz2", "deep/down/x.git"), ("w:xz", "x")):
        from_archive(api, archive_of(history, mode, name=inside), name=f"{name}/{mode[2:] or 'tar'}")
    check_whole(cluster, f"{name}/bz2", history, tmp_path / "clone")


def test_archive_without_an_end_mark_comes_whole_and_one_cut_inside_a_file_not_at_all(
    api: Api, cluster: Cluster, name: str, history: Path, tmp_path: Path
) -> None:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        tar.add(history, arcname="x.git")
        unmarked = packed.getvalue()
    with pytest.raises(InvalidRequest, match="damaged"):
        from_archive(api, unmarked[:-1], name=name)
    assert "no end mark" in from_archive(api, unmarked, name=name).left_out[0]
    check_whole(cluster, name, history, tmp_path / "clone")


def test_default_branch_is_the_callers_then_the_sources(api: Api, cluster: Cluster, name: str, tmp_path: Path) -> None:
    source = make_oddities(tmp_path / "source.git")
    git("symbolic-ref", "HEAD", "refs/heads/octopus", cwd=source)
    from_archive(api, archive_of(source), name=f"{name}/a")
    from_archive(api, archive_of(source), name=f"{name}/b", default_branch="huge")
    from_bundle(api, bundle_of(source), name=f"{name}/c")
    for repository, branch in (("a", "octopus"), ("b", "huge"), ("c", "octopus")):
        head = git("ls-remote", "--symref", cluster.url(1, f"{name}/{repository}"), "HEAD").stdout
        assert head.startswith(f"ref: refs/heads/{branch}\t"), head


def head_of(cluster: Cluster, name: str) -> str:
    return git("ls-remote", "--symref", cluster.url(1, name), "HEAD").stdout.partition("\t")[0]


def test_a_clone_of_an_import_checks_something_out(api: Api, cluster: Cluster, name: str, tmp_path: Path) -> None:
    source = tmp_path / "old.git"
    git("init", "--quiet", "--bare", "--initial-branch=master", str(source))
    make = [
        "-c",
        "user.name=a",
        "-c",
        "user.email=a@b",
        "commit-tree",
        "-m",
        "one",
        "4b825dc642cb6eb9a060e54bf8d69288fbee4904",
    ]
    git("hash-object", "-t", "tree", "-w", "--stdin", cwd=source, stdin="")
    commit = git(*make, cwd=source).stdout.strip()
    git("update-ref", "refs/heads/master", commit, cwd=source)
    git("update-ref", "refs/heads/trunk", commit, cwd=source)
    for head, branch in (("refs/heads/main", "master"), ("refs/heads/trunk", "trunk"), (commit, "master")):
        git("update-ref", "--no-deref", "HEAD", commit, cwd=source)
        if head != commit:
            git("symbolic-ref", "HEAD", head, cwd=source)
        from_archive(api, archive_of(source), name=f"{name}/{head.rpartition('/')[2]}")
        assert head_of(cluster, f"{name}/{head.rpartition('/')[2]}") == f"ref: refs/heads/{branch}"
    exported = b"".join(
        part.data
        for part in api.stream(
            "RepositoryService/GetBundle", [pb.GetBundleRequest(name=f"{name}/trunk")], pb.GetBundleResponse
        )
    )
    from_bundle(api, exported, name=f"{name}/again")
    assert head_of(cluster, f"{name}/again") == "ref: refs/heads/trunk"


@pytest.mark.parametrize("branch", ["", "trunk"])
def test_a_bundle_of_head_alone_becomes_a_branch(
    api: Api, cluster: Cluster, name: str, history: Path, branch: str
) -> None:
    from_bundle(api, bundle_of(history, "HEAD"), name=name, default_branch=branch)
    tip = list_refs(history)["HEAD"]
    assert list_refs(cluster.url(1, name)) == {"HEAD": tip, f"refs/heads/{branch or 'main'}": tip}


def test_a_bundle_of_a_clone_with_several_working_trees_is_taken(
    api: Api, cluster: Cluster, name: str, history: Path, tmp_path: Path
) -> None:
    git("clone", "--quiet", "--no-checkout", str(history), str(tmp_path / "clone"))
    git("worktree", "add", "--quiet", "--no-checkout", "-b", "task", "../task", cwd=tmp_path / "clone")
    assert "reference worktrees/task/HEAD" in from_bundle(api, bundle_of(tmp_path / "clone"), name=name).left_out
    assert "refs/heads/task" in list_refs(cluster.url(1, name))


def test_more_references_than_a_round_takes_are_refused_before_objects_come(api: Api, name: str) -> None:
    lines = b"".join(b"%b refs/a/%x\n" % (b"a" * 40, number) for number in range(EDITS_MAX))
    with pytest.raises(TooLarge, match="too many references"):
        from_bundle(api, b"# v2 git bundle\n" + lines + b"\n", name=name)


def test_what_is_left_out_is_named_and_an_empty_repository_comes_too(
    api: Api, name: str, history: Path, tmp_path: Path
) -> None:
    source = tmp_path / "odd.git"
    git("clone", "--quiet", "--mirror", str(history), str(source))
    git("symbolic-ref", "refs/heads/alias", "refs/heads/main", cwd=source)
    git("update-ref", "refs/stash", "refs/heads/main", cwd=source)
    answer = from_archive(api, archive_of(source), name=f"{name}/odd")
    assert list(answer.left_out)[:2] == [
        "reference refs/heads/alias, which only leads to refs/heads/main",
        "reference refs/stash",
    ]
    assert "reference refs/stash" in from_bundle(api, bundle_of(source), name=f"{name}/bundle").left_out
    empty = tmp_path / "empty.git"
    git("init", "--quiet", "--bare", "--initial-branch=trunk", str(empty))
    assert from_archive(api, archive_of(empty), name=f"{name}/empty").position.generation == 1


def test_a_source_that_lacks_objects_is_told_how_to_be_whole(
    api: Api, name: str, history: Path, tmp_path: Path
) -> None:
    shallow = tmp_path / "shallow.git"
    git("clone", "--quiet", "--mirror", "--depth=1", f"file://{history}", str(shallow))
    with pytest.raises(InvalidRequest, match="--unshallow"):
        from_archive(api, archive_of(shallow), name=name)
    borrowing = tmp_path / "borrowing.git"
    git("clone", "--quiet", "--mirror", "--shared", str(history), str(borrowing))
    with pytest.raises(InvalidRequest, match="git repack -a -d"):
        from_archive(api, archive_of(borrowing), name=name)
    assert not exists(api, name)


def test_repetition_is_one_repository_and_another_request_is_refused(api: Api, name: str, history: Path) -> None:
    data = bundle_of(history)
    first = from_bundle(api, data, name=name, request_key="once")
    again = from_bundle(api, data, name=name, request_key="once")
    assert (first.repository.id, first.position.generation) == (again.repository.id, again.position.generation)
    with pytest.raises(RepositoryExists):
        from_bundle(api, data, name=name)


def test_what_is_no_bundle_or_not_whole_makes_nothing(
    api: Api, cluster: Cluster, name: str, history: Path, tmp_path: Path
) -> None:
    whole = bundle_of(history)
    broken = bytearray(whole)
    broken[-5_000] ^= 0xFF
    partial = subprocess.run(
        ["git", "bundle", "create", "--quiet", "-", "main~5..main"], cwd=history, check=True, capture_output=True
    ).stdout
    lacking = whole.replace(b" refs/heads/main\n", b" refs/heads/main\n" + b"1" * 40 + b" refs/heads/lacking\n", 1)
    for data in (b"", b"junk" * 1_000, whole[:-5_000], bytes(broken), partial, lacking, archive_of(history)):
        with pytest.raises(InvalidRequest):
            from_bundle(api, data, name=name)
        assert not exists(api, name)
    cluster.wait_quiet()
    assert not (tmp_path / "clone").exists()


def test_references_that_cannot_live_beside_each_other_make_nothing(api: Api, name: str, tmp_path: Path, work: Path):
    source = tmp_path / "source.git"
    git("clone", "--quiet", "--bare", str(work), str(source), cwd=tmp_path)
    tip = git("rev-parse", "HEAD", cwd=source).stdout.strip()
    with (source / "packed-refs").open("a") as packed:
        packed.write(f"{tip} refs/tags/a\n{tip} refs/tags/a/b\n")
    for send, data in ((from_bundle, bundle_of(source)), (from_archive, archive_of(source))):
        with pytest.raises(InvalidRequest, match=r"conflicts with another.*refs/tags/a/b"):
            send(api, data, name=name)
        assert not exists(api, name)


def test_what_is_no_repository_makes_nothing(api: Api, cluster: Cluster, name: str, tmp_path: Path, work: Path) -> None:
    empty = tmp_path / "empty"
    empty.mkdir()
    lacking = make_oddities(tmp_path / "lacking.git")
    for pack in (lacking / "objects" / "pack").iterdir():
        pack.unlink()
    cut = archive_of(work)[:-200], archive_of(work, "w").rstrip(b"\0").partition(b"project.git/.git/refs")[0]
    for data in (b"", b"junk" * 10_000, archive_of(empty), archive_of(lacking), *cut):
        with pytest.raises(InvalidRequest):
            from_archive(api, data, name=name)
        assert not exists(api, name)
    cluster.wait_quiet()


def test_nothing_of_a_hostile_archive_is_obeyed(
    api: Api, cluster: Cluster, name: str, tmp_path: Path, history: Path
) -> None:
    proof = tmp_path / "proof"
    secret = tmp_path / "secret"
    secret.write_text("secret")
    hostile = tmp_path / "hostile.git"
    git("clone", "--quiet", "--mirror", str(history), str(hostile))
    (hostile / "hooks").mkdir(exist_ok=True)
    for hook in ("post-index-change", "reference-transaction", "pre-auto-gc"):
        (hostile / "hooks" / hook).write_text(f"#!/bin/sh\ntouch {proof}\n")
        (hostile / "hooks" / hook).chmod(0o755)
    with (hostile / "config").open("a") as config:
        config.write(f"[core]\n\tfsmonitor = touch {proof}\n\tsshCommand = touch {proof}\n\thooksPath = hooks\n")
        config.write(f"[uploadpack]\n\tpackObjectsHook = touch {proof}\n")
    (hostile / "objects" / "info").mkdir(exist_ok=True)
    (hostile / "objects" / "info" / "alternates").write_text(f"{history}/objects\n")
    (hostile / "refs" / "heads" / "link").symlink_to(secret)
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        tar.add(hostile, arcname="x.git")
        for escape in ("x.git/../../../escaped", "/tmp/escaped", "x.git/refs/heads/../../../../escaped"):
            member = tarfile.TarInfo(escape)
            member.size = 4
            tar.addfile(member, io.BytesIO(b"evil"))
    from_archive(api, packed.getvalue(), name=name)
    assert not proof.exists()
    assert not list(cluster.data.rglob("escaped"))
    assert {ref: oid for ref, oid in list_refs(cluster.url(1, name)).items() if ref != "HEAD"} == {
        ref: oid for ref, oid in list_refs(history).items() if ref != "HEAD"
    }


def test_upload_without_a_header_is_refused(api: Api) -> None:
    with pytest.raises(MeshError):
        api.stream("RepositoryService/CreateFromBundle", [pb.CreateFromBundleRequest(data=b"x")], pb.CreateResponse)


def test_a_bundle_may_have_a_longer_chain_of_deltas_than_a_push(api: Api, name: str) -> None:
    commit = make_commit(None, "first")
    header = f"# v2 git bundle\n{commit.oid} refs/heads/main\n\n".encode()
    bundle = header + pack_of([commit.packed(), EMPTY_TREE.packed(), *chain(2_000)])
    assert from_bundle(api, bundle, name=f"{name}/deep").position.generation == 1
