"""What a node learns and takes from git's own server, run on loopback by the test."""

from __future__ import annotations

import base64
import subprocess
from pathlib import Path

import pytest
from aiohttp.web import Response

from meshnode.base.errors import InvalidRequest, RemoteRefused, RemoteUnavailable, TooLarge
from meshnode.base.ids import RefName
from meshnode.config import LimitSettings
from meshnode.git.process.pktline import FLUSH, format_packet
from meshnode.git.remote.addresses import AddressPolicy
from meshnode.git.remote.credentials import read_authorization
from meshnode.git.remote.servers import GitRemotes
from meshnode.git.remote.web import Web
from meshnode.ports import RemoteRepository
from tests.adapters.git.remote.server import LOOPBACK, GitServer, serving
from tests.adapters.git.sample import build_repository


def git(*arguments: str, cwd: Path, stdin: bytes | None = None) -> str:
    return (
        subprocess.run(["git", *arguments], cwd=cwd, input=stdin, capture_output=True, check=True)
        .stdout.decode()
        .strip()
    )


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """Holds `team/work.git`: branches `develop`, the default, and `master`, a tag, and a name that nobody else can have."""
    work = tmp_path / "work"
    git("init", "--quiet", "--initial-branch=develop", str(work), cwd=tmp_path)
    for number in range(3):
        (work / "file").write_text(f"{number}\n" * 2_000)
        git("add", "file", cwd=work)
        git("commit", "--quiet", "-m", str(number), cwd=work)
    git("branch", "master", "HEAD~1", cwd=work)
    git("tag", "-a", "-m", "one", "v1", "master", cwd=work)
    git("update-ref", "refs/stash", "master", cwd=work)
    git("clone", "--quiet", "--mirror", str(work), str(tmp_path / "served/team/work.git"), cwd=tmp_path)
    return tmp_path / "served"


def remotes(credentials_file: str = "") -> GitRemotes:
    web = Web(policy=AddressPolicy.of([LOOPBACK]), agent="git/test", limits=LimitSettings())
    return GitRemotes(web=web, credentials_file=credentials_file)


async def test_a_repository_is_seen_and_fetched_whole(root: Path, tmp_path: Path) -> None:
    served = root / "team/work.git"
    async with serving(GitServer(root)) as server:
        found = await remotes().look(server.url("team/work.git/"))
        pack = b"".join([data async for data in remotes().fetch(found, set(found.references.values()), ())])
        known = found.references[RefName("refs/heads/master")]
        rest = b"".join(
            [data async for data in remotes().fetch(found, [found.references[RefName("refs/heads/develop")]], [known])]
        )
    assert found.default_branch == "refs/heads/develop"
    assert found.left_out == ("reference refs/stash",)
    assert found.references == {
        name: git("rev-parse", name, cwd=served) for name in ("refs/heads/develop", "refs/heads/master", "refs/tags/v1")
    }
    assert len(rest) < len(pack)
    git("init", "--quiet", "--bare", "copy.git", cwd=tmp_path)
    git("index-pack", "--stdin", "--strict", cwd=tmp_path / "copy.git", stdin=pack)
    assert git("rev-list", "--count", found.references[RefName("refs/heads/develop")], cwd=tmp_path / "copy.git") == "3"


async def test_an_empty_repository_has_nothing(tmp_path: Path) -> None:
    git("init", "--quiet", "--bare", "empty.git", cwd=tmp_path)
    async with serving(GitServer(tmp_path)) as server:
        found = await remotes().look(server.url("empty.git"))
    assert (found.references, found.default_branch, found.object_format) == ({}, None, "sha1")


async def test_a_repository_of_sha256_is_fetched_as_one(tmp_path: Path) -> None:
    path = build_repository(tmp_path / "long.git", object_format="sha256", commit_count=3)
    async with serving(GitServer(tmp_path)) as server:
        found = await remotes().look(server.url("long.git"))
        pack = b"".join([data async for data in remotes().fetch(found, set(found.references.values()), ())])
    assert (found.object_format, found.default_branch) == ("sha256", "refs/heads/main")
    git("index-pack", "--stdin", cwd=path, stdin=pack)


async def test_a_moved_repository_is_found_where_it_is_now(root: Path) -> None:
    async with serving(GitServer(root)) as server:
        server.leads_to = {"/old.git/info/refs": server.url("team/work.git/info/refs")}
        found = await remotes().look(server.url("old.git"))
        assert [data async for data in remotes().fetch(found, set(found.references.values()), ())]
    assert found.url == server.url("team/work.git")


async def test_a_password_comes_from_the_file_and_goes_to_its_server_alone(root: Path, tmp_path: Path) -> None:
    file = tmp_path / "credentials"
    server = GitServer(root, authorization="Basic " + base64.b64encode(b"ada:p@ss/word").decode())
    async with serving(server):
        with pytest.raises(RemoteRefused, match="credentials_file"):
            await remotes().look(server.url("team/work.git"))
        file.write_text(f"https://x:y@git.example:port\n\nhttp://ada:p%40ss%2Fword@{LOOPBACK}:{server.port}/team\n")
        with pytest.raises(InvalidRequest, match="chmod 600"):
            await remotes(str(file)).look(server.url("team/work.git"))
        file.chmod(0o600)
        assert (await remotes(str(file)).look(server.url("team/work.git"))).references
    for other in (f"https://{LOOPBACK}:{server.port}/team/a", f"http://{LOOPBACK}/team/a", server.url("teams/a")):
        assert read_authorization(str(file), other) is None
    with pytest.raises(InvalidRequest, match="cannot be read"):
        read_authorization(str(tmp_path / "none"), server.url("team/a"))


async def test_what_goes_wrong_over_there_is_told(root: Path) -> None:
    async with serving(GitServer(root, cuts_after=100)) as server:
        with pytest.raises(RemoteRefused, match="no such repository"):
            await remotes().look(server.url("team/none.git"))
        found = await remotes().look(server.url("team/work.git"))
        with pytest.raises(RemoteUnavailable):
            [data async for data in remotes().fetch(found, set(found.references.values()), ())]
    with pytest.raises(RemoteUnavailable, match="cannot be reached"):  # the server has ended
        await remotes().look(server.url("team/work.git"))


async def test_a_name_is_resolved_by_the_machine_and_its_addresses_are_checked(tmp_path: Path) -> None:
    git("init", "--quiet", "--bare", "empty.git", cwd=tmp_path)
    closed = Web(policy=AddressPolicy.of([]), agent="git/test", limits=LimitSettings())
    async with serving(GitServer(tmp_path)) as server:
        url = f"http://localhost:{server.port}/empty.git"
        with pytest.raises(RemoteRefused, match="allowed_networks"):
            await GitRemotes(web=closed, credentials_file="").look(url)
        assert server.asked == []
        assert (await remotes().look(url)).url == url


OID = b"a" * 40
FIRST = format_packet(OID + b" refs/heads/main\0side-band-64k\n")
NAK = format_packet(b"NAK\n")


def advertised(body: bytes) -> Response:
    service = format_packet(b"# service=git-upload-pack\n") + FLUSH
    return Response(body=service + body, content_type="application/x-git-upload-pack-advertisement")


def moved(location: str) -> Response:
    return Response(status=302, headers={"Location": location})


@pytest.mark.parametrize(
    ("answer", "words"),
    [
        (Response(status=500), "status=500"),
        (Response(text="<html>", content_type="text/html"), "no Git server .*text/html"),
        (moved("/a.git/info/refs?service=git-upload-pack"), "leads to nowhere"),
        (moved(f"ftp://{LOOPBACK}/a.git/info/refs?service=git-upload-pack"), "leads to a URL"),
        (moved("http://[/a.git"), "leads to a URL"),
        (advertised(format_packet(b"ERR closed\x1b today\n")), r"refuses \(reason=closed  today\)"),
        (advertised(b"<html>"), "does not answer as a Git server"),
        (advertised(format_packet(b"version 2\n") + format_packet(b"ls-refs\n") + FLUSH), "smart protocol"),
        (advertised(FIRST + format_packet(b"?? refs/heads/other\n") + FLUSH), "does not answer as a Git server"),
        (advertised(FIRST), "broke off"),
        (advertised(FIRST[:-5]), "broke off"),
    ],
)
async def test_a_wrong_answer_is_told_as_the_other_servers_fault(tmp_path, answer, words):
    async with serving(GitServer(tmp_path, answers={"GET": answer})) as server:
        with pytest.raises(RemoteUnavailable, match=words):
            await remotes().look(server.url("a.git"))


@pytest.mark.parametrize(
    ("offered", "asked"),
    [
        (
            "multi_ack thin-pack side-band side-band-64k ofs-delta shallow no-progress multi_ack_detailed agent=git/2",
            "multi_ack_detailed side-band-64k thin-pack ofs-delta no-progress agent=git/test",
        ),
        (" multi_ack thin-pack side-band-64k no-progress", "multi_ack side-band-64k thin-pack no-progress"),
        ("side-band-64k", "side-band-64k"),
    ],
)
async def test_a_fetch_asks_for_what_some_servers_demand_and_for_nothing_that_is_not_offered(tmp_path, offered, asked):
    acks = format_packet(b"ACK %b common\n" % OID) + format_packet(b"ACK %b\n" % OID)
    answers = {
        "GET": advertised(format_packet(OID + b" refs/heads/main\0%b\n" % offered.encode()) + FLUSH),
        "POST": Response(
            body=acks + format_packet(b"\1PACK") + FLUSH, content_type="application/x-git-upload-pack-result"
        ),
    }
    async with serving(GitServer(tmp_path, answers=answers)) as server:
        found = await remotes().look(server.url("a.git"))
        assert [data async for data in remotes().fetch(found, [OID.decode()], ())] == [b"PACK"]
    assert server.request.startswith(format_packet(b"want %b %b\n" % (OID, asked.encode())))


async def test_a_kind_of_ids_that_is_not_known_is_named(tmp_path):
    answer = advertised(format_packet(OID + b" refs/heads/main\0side-band-64k object-format=blake3\n") + FLUSH)
    async with serving(GitServer(tmp_path, answers={"GET": answer})) as server:
        with pytest.raises(InvalidRequest, match="blake3"):
            await remotes().look(server.url("a.git"))


async def test_a_list_of_references_without_an_end_is_given_up(tmp_path, monkeypatch):
    monkeypatch.setattr("meshnode.git.remote.fetch.LINES_MAX", 5_000)
    async with serving(GitServer(tmp_path, answers={"GET": advertised(FIRST + b"0006ab" * 5_000)})) as server:
        with pytest.raises(TooLarge, match="too many references"):
            await remotes().look(server.url("a.git"))


async def test_a_shallow_repository_is_refused(root: Path) -> None:
    git("clone", "--quiet", "--bare", "--depth=1", (root / "team/work.git").as_uri(), "shallow.git", cwd=root)
    async with serving(GitServer(root)) as server:
        with pytest.raises(InvalidRequest, match="is shallow"):
            await remotes().look(server.url("shallow.git"))


@pytest.mark.parametrize(
    ("body", "words"),
    [
        (format_packet(b"ERR not our ref\n"), r"refuses \(reason=not our ref\)"),
        (NAK + format_packet(b"\2counting") + format_packet(b"\3aborting\n"), r"refuses \(reason=aborting\)"),
        (NAK + format_packet(b"\1PACK"), "broke off before the pack"),
        (NAK + format_packet(b"\1PACK")[:-1], "broke off before the pack"),
        (NAK + b"0001", "makes no sense"),
    ],
)
async def test_a_pack_that_does_not_come_whole_is_told_with_the_reason(tmp_path, body, words):
    answer = Response(body=body, content_type="application/x-git-upload-pack-result")
    async with serving(GitServer(tmp_path, answers={"POST": answer})) as server:
        found = RemoteRepository(url=server.url("a.git"), object_format="sha1", references={}, default_branch=None)
        with pytest.raises(RemoteUnavailable, match=words):
            [data async for data in remotes().fetch(found, [OID.decode()], ())]


async def test_the_default_branch_may_have_a_space_beyond_ascii(root: Path) -> None:
    git("branch", "-m", "develop", "a\u00a0b", cwd=root / "team/work.git")
    async with serving(GitServer(root)) as server:
        assert (await remotes().look(server.url("team/work.git"))).default_branch == "refs/heads/a\u00a0b"
