"""Words of damage that git quotes from a request are the request's: it is refused, and no replica is doubted for it."""

from __future__ import annotations

import pytest

from meshnode.base.errors import InvalidRequest
from meshnode.v1 import commit_pb2, repository_pb2
from tests.chaos.packs import make_commit, make_file, make_pack, make_tree
from tests.e2e.api.caller import Api
from tests.e2e.api.test_operations_patches import apply
from tests.e2e.api.workbench import MAIN, Pair, commit_files, create
from tests.e2e.cluster import Cluster, git
from tests.e2e.raw import RECEIVE, UPLOAD, ZERO, pkt, push_commands, send

FULL = "No space left on device"
UNREAD = f"could not read {'a' * 40}"


def mail(*, path: str = "file", date: str = "Sun, 13 Sep 2020 12:26:40 +0000") -> bytes:
    patch = f"diff --git a/{path} b/{path}\n--- a/{path}\t\n+++ b/{path}\t\n@@ -1 +1 @@\n-x\n+y\n"
    return f"From: A <a@b>\nDate: {date}\nSubject: x\n\n---\n{patch}".encode()


def test_patterns_paths_and_dates_are_not_taken_for_damage(api: Api, odd: str) -> None:
    commit_files(api, odd, create("inflate.c", b"one line\n"), create(UNREAD, b"one line\n"))
    search = repository_pb2.SearchContentRequest(name=odd, revision="main", pattern=b"inflate(", is_regex=True)
    with pytest.raises(InvalidRequest, match="refused to search"):
        api.stream("RepositoryService/SearchContent", search, repository_pb2.SearchContentResponse)
    for selection in ({"messages": ["failed to read ("]}, {"author": "bad object ("}):
        listing = commit_pb2.ListCommitsRequest(
            repository=odd, selection={"revisions": ["main"], "pattern_syntax": 2, **selection}
        )
        with pytest.raises(InvalidRequest, match="refused to list"):
            api.call("CommitService/ListCommits", listing, commit_pb2.ListCommitsResponse)
    blame = commit_pb2.BlameRequest(repository=odd, revision="main", path=b"inflate.c", ranges=[{"start": 5, "end": 6}])
    with pytest.raises(InvalidRequest, match="refused to blame"):
        api.stream("CommitService/Blame", blame, commit_pb2.BlameResponse)
    for refused in (
        mail(path=UNREAD),
        mail(path=f"no/{UNREAD}"),
        mail(path=FULL),
        mail(date="inflate"),
        mail(date=FULL),
    ):
        with pytest.raises(InvalidRequest):
            apply(api, odd, refused, branch=MAIN)


def test_a_signature_that_an_archive_asks_about_is_not_taken_for_damage(pair: Pair) -> None:
    cluster, api, name, clone = pair
    clone.write(".gitattributes", b"0 export-subst\n")
    clone.write("0", b"$Format:%G?$\n")
    clone.commit_all("Ask about the signature\n")
    text = clone.run("cat-file", "commit", "HEAD").replace("\n\n", "\ngpgsig x\n fatal: bad object\n\n", 1)
    signed = clone.run("hash-object", "-t", "commit", "-w", "--stdin", stdin=text.encode())
    clone.run("push", "--quiet", cluster.url(1, name), f"{signed}:refs/heads/signed")
    request = repository_pb2.GetArchiveRequest(name=name, revision="signed", format=1)
    with pytest.raises(InvalidRequest, match="refused to make an archive"):
        api.stream("RepositoryService/GetArchive", request, repository_pb2.GetArchiveResponse)


@pytest.mark.parametrize(
    "line",
    [
        "want inflate",
        "have inflate",
        "shallow inflate",
        "deepen inflate",
        "deepen-not inflate",
        "filter inflate",
        "filter object:type=inflate",
        "filter sparse:oid=main:missing",
        "filter sparse:oid=main",
        "x\nfatal: bad object",
    ],
)
def test_a_line_of_a_fetch_is_not_taken_for_damage(cluster: Cluster, odd: str, line: str) -> None:
    tip = git("ls-remote", cluster.url(1, odd), MAIN).stdout.split()[0]
    body = pkt("command=fetch\n") + b"0001" + pkt(f"want {tip}\n") + pkt(f"{line}\n") + pkt("done\n") + b"0000"
    headers = {**UPLOAD, "Git-Protocol": "version=2"}
    answer = send(cluster.http_port(1), "POST", f"/{odd}.git/git-upload-pack", body=body, headers=headers)
    assert answer.status == 400 or b"fatal: unable to " in answer.body, answer


def test_a_submodule_is_not_taken_for_a_full_disk(cluster: Cluster, odd: str) -> None:
    modules = make_file(f'[submodule "a"]\n\tpath = a\n\turl = -\\nfatal: write error: {FULL}\n'.encode())
    tree = make_tree({".gitmodules": modules})
    commit = make_commit(None, "Add a submodule", tree)
    body = push_commands((ZERO, commit.oid, "refs/heads/module")) + make_pack([commit, tree, modules])
    answer = send(cluster.http_port(1), "POST", f"/{odd}.git/git-receive-pack", body=body, headers=RECEIVE)
    assert b"gitmodulesUrl" in answer.body, answer
