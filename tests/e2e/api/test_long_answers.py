"""Answers that take several messages or pages are whole, and requests beyond a stated limit are refused."""

from __future__ import annotations

import pytest
from google.protobuf.empty_pb2 import Empty

from meshnode.base.errors import InvalidRequest, TooLarge
from meshnode.v1 import commit_pb2, diff_pb2, repository_pb2, tree_pb2
from meshnode.v1 import operation_pb2 as pb
from tests.e2e.api.commits import rev_list
from tests.e2e.api.conftest import ODDITIES
from tests.e2e.api.stock import raw_git
from tests.e2e.api.test_blobs import get_many
from tests.e2e.api.test_commit_lists import pages
from tests.e2e.api.test_diffs import of, raw, stock_raw
from tests.e2e.api.workbench import COMMITTER, MAIN
from tests.e2e.cluster import git

LONG = "api/long-answers"
COMMITS = 60
BYTES = 60_000
"""Of a file, a message and a name: each is small for itself."""


def text(number):
    return b"%05d\n" % number * (BYTES // 6)


def commit(branch, message, files, name=b"C"):
    """For git fast-import."""
    head = b"commit refs/heads/%b\ncommitter %b <c@d> 1 +0000\ndata %d\n%b\n" % (branch, name, len(message), message)
    return head + b"".join(b"M 100644 inline %b\ndata %d\n%b\n" % (path, len(data), data) for path, data in files)


@pytest.fixture(scope="module")
def long(cluster, tmp_path_factory):
    """`main` has long messages and files, `names` long names, `wide` many files; `old` and `new` are two versions of a series."""
    stream = [commit(b"main", text(number), [(b"%d" % number, text(number))]) for number in range(COMMITS)]
    stream += [commit(b"names", b"m", [(b"%d" % number, b"x")], b"n" * BYTES) for number in range(COMMITS)]
    stream += [commit(b"wide", b"m", [(b"%d" % number, data) for number in range(1_100)]) for data in (b"a", b"b")]
    for branch in (b"old", b"new"):
        stream.append(commit(branch, b"root", []))
        for name, count in ((b"first", 900), (b"second", 300), (b"third", 1)):
            lines = b"".join(b"%b %d\n" % (name, at) * 9 + (name + branch) * 100 + b"\n" for at in range(count))
            stream.append(commit(branch, name, [(name, lines)]))
    path = tmp_path_factory.mktemp("long")
    git("init", "--quiet", "--bare", str(path))
    raw_git(path, "fast-import", "--quiet", stdin=b"".join(stream))
    git("push", "--quiet", "--mirror", cluster.url(1, LONG), cwd=path)
    return path


@pytest.mark.usefixtures("long")
def test_megabytes_of_small_blobs_come_in_order(api):
    numbers = [*range(COMMITS), 0, COMMITS - 1]
    selectors = [tree_pb2.BlobSelector(revision="main", path=b"%d" % number) for number in numbers]
    assert [data for _, data in get_many(api, selectors, LONG)] == [text(number) for number in numbers]


@pytest.mark.parametrize("branch", ["main", "names"])
def test_a_page_of_large_commits_ends_early_and_the_next_goes_on(api, long, branch):
    found = pages(api, LONG, commit_pb2.CommitSelection(revisions=[branch]), size=1_000)
    assert len(found) > 1
    assert [one.oid for page in found for one in page.commits] == rev_list(long, branch)


@pytest.mark.usefixtures("long")
def test_long_names_count_for_the_size_of_a_page(api):
    request = commit_pb2.ListLastCommitsRequest(repository=LONG, revision="names")
    with pytest.raises(TooLarge, match="ask for fewer"):
        api.call("CommitService/ListLastCommits", request, commit_pb2.ListLastCommitsResponse)
    request.page_size = 10
    assert len(api.call("CommitService/ListLastCommits", request, commit_pb2.ListLastCommitsResponse).commits) == 10


def test_changed_paths_of_commits_go_on_in_the_next_message(api, long):
    commits = rev_list(long, "wide")
    request = diff_pb2.FindChangedPathsRequest(repository=LONG, comparisons=map(of, commits))
    answers = api.stream("DiffService/FindChangedPaths", request, diff_pb2.FindChangedPathsResponse)
    assert len(answers) > 1
    found = [(change.index, raw(file)) for one in answers for change in one.changes for file in change.files]
    assert found == [(index, file) for index, oid in enumerate(commits) for file in stock_raw(long, "--root", oid)]


def test_long_pairs_of_a_series_come_apart_and_the_longest_is_cut(api, long):
    old, new = (diff_pb2.CommitRange(base=f"{tip}~3", tip=tip) for tip in ("old", "new"))
    request = diff_pb2.RangeDiffRequest(repository=LONG, old=old, new=new, creation_factor=100)
    answers = api.stream("DiffService/RangeDiff", request, diff_pb2.RangeDiffResponse)
    assert [(one.HasField("position"), len(one.pairs)) for one in answers] == [(True, 1), (False, 1), (False, 1)]
    pairs = [one.pairs[0] for one in answers]
    assert [(one.subject, one.truncated) for one in pairs] == [(b"first", True), (b"second", False), (b"third", False)]
    stock = raw_git(long, "range-diff", "--no-color", "--creation-factor=100", "old~3..old", "new~3..new")
    assert all(one.patch and one.patch in stock.replace(b"\n    ", b"\n") for one in pairs)


def changed(**fields):
    return diff_pb2.FindChangedPathsRequest(repository=ODDITIES, **fields)


def diff(comparison, **options):
    return diff_pb2.DiffRequest(repository=ODDITIES, comparison=comparison, options=diff_pb2.DiffOptions(**options))


PATCHES = pb.ApplyPatchesRequest(header=pb.ApplyPatchesHeader(repository=ODDITIES, branch=MAIN, committer=COMMITTER))
BOTH = diff_pb2.Comparison(commit=diff_pb2.CommitChange(revision="main", parent=1, against_empty_tree=True))


@pytest.mark.usefixtures("oddities")
@pytest.mark.parametrize(
    ("method", "request_", "words"),
    [
        ("DiffService/FindChangedPaths", changed(), "number of comparisons"),
        ("DiffService/FindChangedPaths", changed(comparisons=[of("main")] * 1_001), "number of comparisons"),
        (
            "DiffService/FindChangedPaths",
            changed(comparisons=[of("main")], options={"context_lines": 1}),
            "only detection",
        ),
        ("DiffService/Diff", diff(BOTH), "cannot both"),
        ("DiffService/Diff", diff(of("main"), algorithm=77), "unknown option"),
        ("RepositoryService/GetArchive", repository_pb2.GetArchiveRequest(name=ODDITIES, format=77), "unknown format"),
        (
            "RepositoryService/GetArchive",
            repository_pb2.GetArchiveRequest(name=ODDITIES, paths=[b"src"] * 1_001),
            "too many paths",
        ),
        (
            "RepositoryService/GetBundle",
            repository_pb2.GetBundleRequest(name=ODDITIES, references=[MAIN] * 10_001),
            "too many references",
        ),
        (
            "RepositoryService/SearchContent",
            repository_pb2.SearchContentRequest(name=ODDITIES, pattern=b"x", context_lines=21),
            "lines of context",
        ),
        (
            "RepositoryService/SearchFiles",
            repository_pb2.SearchFilesRequest(name=ODDITIES, pattern=b"*a" * 17, is_glob=True),
            "stars",
        ),
        ("OperationService/ApplyPatches", [PATCHES, PATCHES], "only the first message"),
    ],
)
def test_a_request_beyond_a_limit_is_refused_for_that_reason(api, method, request_, words):
    with pytest.raises(InvalidRequest, match=words):
        api.stream(method, request_, Empty)
