"""Searches of files, paths and commits go by letters, in any script; a file of an option may come from any editor."""

from __future__ import annotations

import pytest

from meshnode.v1 import commit_pb2
from meshnode.v1 import repository_pb2 as pb
from tests.e2e.api.caller import Api
from tests.e2e.cluster import Cluster, git

NAME = "api/letters"
LINES = ["Über die Straße".encode(), "Привет, мир".encode(), b"caf\xe9 " + "ÜBER".encode(), "größer".encode()]


@pytest.fixture(scope="module")
def first(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> str:
    """The id of the first of three commits; the second changes the last line, the third lists that one as to be ignored."""
    work = tmp_path_factory.mktemp("letters")
    git("init", "--quiet", "--initial-branch=main", cwd=work)

    def commit(path: str, data: bytes, message: str, author: str) -> str:
        (work / path).write_bytes(data)
        git("add", ".", cwd=work)
        git("commit", "--quiet", "-m", message, f"--author={author} <a@b>", cwd=work)
        return git("rev-parse", "HEAD", cwd=work).stdout.strip()

    began = commit("Äpfel.txt", b"\n".join([*LINES[:-1], b" " + LINES[-1]]), "Änderung", "Jürgen Müller")
    second = commit("Äpfel.txt", b"\n".join(LINES), "Исправление", "Ada")
    commit("ignored", f"# by hand\r\n{second.upper()}\r\n".encode("utf-8-sig"), "plain", "Ada")
    git("push", "--quiet", cluster.url(1, NAME), "main", cwd=work)
    return began


@pytest.mark.usefixtures("first")
@pytest.mark.parametrize(
    ("pattern", "options", "numbers"),
    [
        ("über".encode(), {"ignore_case": True}, [1, 3]),
        ("über".encode(), {}, []),
        ("ПРИВЕТ".encode(), {"ignore_case": True}, [2]),
        ("^gr[äö]ßer".encode(), {"is_regex": True}, [4]),
        ("[а-я].*мир".encode(), {"is_regex": True}, [2]),  # noqa: RUF001
        (b"CAF\xe9", {"ignore_case": True}, [3]),
        (b"CAF.*BER", {"ignore_case": True, "is_regex": True}, [3]),
    ],
)
def test_lines(api: Api, pattern: bytes, options: dict[str, bool], numbers: list[int]) -> None:
    request = pb.SearchContentRequest(name=NAME, pattern=pattern, **options)
    answers = api.stream("RepositoryService/SearchContent", request, pb.SearchContentResponse)
    assert [match.line_number for answer in answers for match in answer.matches] == numbers


@pytest.mark.usefixtures("first")
@pytest.mark.parametrize(
    ("pattern", "options", "is_found"),
    [("äPFEL", {"ignore_case": True}, True), ("äpfel", {}, False), ("[ÄÖ]pfel.*", {"is_glob": True}, True)],
)
def test_paths(api: Api, pattern: str, options: dict[str, bool], is_found: bool) -> None:
    request = pb.SearchFilesRequest(name=NAME, pattern=pattern.encode(), **options)
    (answer,) = api.stream("RepositoryService/SearchFiles", request, pb.SearchFilesResponse)
    assert list(answer.paths) == ["Äpfel.txt".encode()] * is_found


@pytest.mark.parametrize("patterns", [{"author": "JÜRGEN"}, {"messages": ["änderung"]}])
def test_commits(api: Api, first: str, patterns: dict[str, object]) -> None:
    asked = {"repository": NAME, "selection": {"ignore_case": True, **patterns}}
    page = api.call("CommitService/ListCommits", commit_pb2.ListCommitsRequest(**asked), commit_pb2.ListCommitsResponse)
    counted = api.call(
        "CommitService/CountCommits", commit_pb2.CountCommitsRequest(**asked), commit_pb2.CountCommitsResponse
    )
    assert ([commit.oid for commit in page.commits], counted.count) == ([first], 1)


def test_revisions_that_blame_ignores_may_be_listed_as_on_windows(api: Api, first: str) -> None:
    request = commit_pb2.BlameRequest(repository=NAME, path="Äpfel.txt".encode(), ignored_revisions_path=b"ignored")
    (answer,) = api.stream("CommitService/Blame", request, commit_pb2.BlameResponse)
    assert {hunk.commit_oid for hunk in answer.hunks} == {first}
