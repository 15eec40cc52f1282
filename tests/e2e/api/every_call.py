"""A small history, and calls of the Git API that between them need every object of it."""

from __future__ import annotations

import io
import os
import subprocess
import tarfile
from dataclasses import dataclass, field
from pathlib import Path

from google.protobuf import message_factory, text_format

from meshnode.v1 import commit_pb2, diff_pb2, operation_pb2, ref_pb2, repository_pb2, tree_pb2
from tests.e2e.api.caller import Api
from tests.e2e.cluster import git

_METHODS = {
    f"{service.name}/{method.name}": method
    for module in (commit_pb2, diff_pb2, operation_pb2, ref_pb2, repository_pb2, tree_pb2)
    for service in module.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}
_BRANCHES = [f"refs/heads/{name}" for name in ("main", "ahead", "topic", "clash", "simple")]
_ADA = {"name": "Ada", "email": "ada@example.org", "seconds": 1_800_000_000}
_LICENSE = (
    "MIT License\n\nPermission is hereby granted, free of charge, to any person obtaining a copy\n"
    "The above copyright notice and this permission notice shall be included in all copies\n"
)


@dataclass(frozen=True)
class Call:
    """One request, but for its repository."""

    method: str
    fields: dict
    start: str = ""
    """Where the branch of a write begins; each has its own."""
    parts: list[dict] = field(default_factory=list)
    """The messages that follow a header."""

    def ask(self, api: Api, name: str, number: int) -> str:
        """The answer as text, without what differs between repositories. Raises MeshError."""
        method = _METHODS[self.method]
        request, response = (message_factory.GetMessageClass(one) for one in (method.input_type, method.output_type))
        fields = {**self.fields, "name" if self.method.startswith("RepositoryService") else "repository": name}
        if self.start:
            fields["branch"] = f"refs/heads/written/{number}"
        if method.client_streaming:
            sent = [request(header=fields), *(request(**part) for part in self.parts)]
            answers = api.stream(self.method, sent, response, node=1)
        elif method.server_streaming:
            answers = api.stream(self.method, request(**fields), response, node=1)
        else:
            answers = [api.call(self.method, request(**fields), response, node=1)]
        if method.name == "GetArchive":
            with tarfile.open(fileobj=io.BytesIO(b"".join(answer.data for answer in answers))) as archive:
                return str([(entry.name, entry.size) for entry in archive])
        whole = response.FromString(b"".join(answer.SerializeToString() for answer in answers))
        for own in {"position", "round_id"} & set(method.output_type.fields_by_name):
            whole.ClearField(own)
        return text_format.MessageToString(whole, as_one_line=True)


def make_history(work: Path) -> list[Call]:
    """Make the repository; the calls for it.

    root - a - v1 - renamed - deep - main - . - ahead
                +-- . - deep again - topic
                +-- clash
                +-- . - simple
    """
    git("init", "--quiet", "--initial-branch=main", str(work))
    seconds = iter(range(1_700_000_000, 1_800_000_000, 100))

    def commit(subject: str, files: dict[str, str | None]) -> None:
        for path, content in files.items():
            (work / path).parent.mkdir(exist_ok=True)
            (work / path).unlink() if content is None else (work / path).write_text(content)
        git("add", "--all", cwd=work)
        dates = dict.fromkeys(("GIT_AUTHOR_DATE", "GIT_COMMITTER_DATE"), f"{next(seconds)} +0000")
        subprocess.run(["git", "commit", "--quiet", "-m", subject], cwd=work, env={**os.environ, **dates}, check=True)

    def edited(path: str, *lines: int, word: str) -> str:
        before = (work / path).read_text().splitlines()
        return "".join(f"{line} {word}\n" if at in lines else f"{line}\n" for at, line in enumerate(before))

    def branch(name: str, start: str) -> None:
        git("checkout", "--quiet", "-b", name, start, cwd=work)

    commit(
        "root",
        {
            **{path: "".join(f"line {at} of {path}\n" for at in range(30)) for path in ("text", "old", "dir/deep")},
            ".gitattributes": "secret export-ignore\n*.c linguist-vendored\n",
            "dir/.gitattributes": "deep -diff\n",
            "LICENSE": _LICENSE,
            "secret": "secret\n",
            "a.py": "print(1)\n",
            "b.c": "int x;\n",
        },
    )
    commit("a", {"text": edited("text", 10, word="a")})
    commit("b", {"text": edited("text", 15, word="b")})
    git("tag", "-a", "-m", "One", "v1", cwd=work)
    commit("renamed", {"text": edited("text", 1, word="main"), "new": edited("old", 1, word="main"), "old": None})
    commit("deep", {"dir/deep": edited("dir/deep", 3, word="both")})
    commit("ignored", {"ignored": git("rev-parse", "HEAD~1", cwd=work).stdout})
    branch("ahead", "main")
    commit("ahead once", {"ahead": "once\n"})
    commit("ahead twice", {"ahead": "twice\n"})
    branch("topic", "v1")
    commit("topic", {"text": edited("text", 28, word="topic"), "old": edited("old", 28, word="topic")})
    commit("deep again", {"dir/deep": edited("dir/deep", 3, word="both")})
    commit("more", {"more": "more\n"})
    branch("clash", "v1")
    commit("clash", {"text": edited("text", 1, 25, word="clash")})
    branch("simple", "v1")
    commit("added", {"added": "added\n"})
    commit("simple", {"text": edited("text", 20, word="simple")})
    calls = [*_history_reads(), *_content_reads(), *_writes(work)]
    for number, call in enumerate(calls):
        if call.start:
            git("branch", f"written/{number}", call.start, cwd=work)
    return calls


def _history_reads() -> list[Call]:
    selections = [
        {},
        {"first_parent": True},
        {"excluded_revisions": ["topic"]},
        {"paths": [b"dir/deep"]},
        {"paths": [b"new"], "follow": True},
    ]
    filters = [{"merged_into": "ahead"}, {"not_merged_into": "ahead"}, {"contains": "v1"}, {"not_contains": "main"}]
    blames = [
        {"path": b"new"},
        {"path": b"dir/deep"},
        {"path": b"new", "detect_copies": 2},
        {"path": b"text", "ignored_revisions_path": b"ignored"},
    ]
    return [
        *(Call("CommitService/GetCommit", {"revision": revision}) for revision in ("main~4", "v1")),
        Call("CommitService/GetCommits", {"revisions": ["main~3", "v1", "topic"]}),
        *(
            Call(f"CommitService/{method}", {"selection": {"revisions": ["main"], **selection}})
            for method in ("ListCommits", "CountCommits")
            for selection in selections
        ),
        Call("CommitService/IsAncestor", {"ancestor": "v1", "descendant": "ahead"}),
        Call("CommitService/FindMergeBases", {"revisions": ["main", "topic"]}),
        Call("CommitService/CountDivergence", {"base": "main", "revisions": ["topic", "ahead"]}),
        *(Call("CommitService/ListLastCommits", {"revision": "main", "path": path}) for path in (b"", b"dir")),
        *(Call("CommitService/Blame", {"revision": "main", **blame}) for blame in blames),
        Call("CommitService/GetCommitStats", {"revisions": ["main~2", "main~1"]}),
        Call("CommitService/GetCommitSignatures", {"revisions": ["main~1"]}),
        Call("RefService/ListBranches", {"patterns": _BRANCHES, "divergence_base": "main", "sort": 1}),
        *(Call("RefService/ListBranches", {"patterns": _BRANCHES, "filter": one}) for one in filters),
        Call("RefService/ListTags", {"filter": {"merged_into": "ahead"}}),
        Call("RefService/GetTag", {"name": "refs/tags/v1"}),
    ]


def _content_reads() -> list[Call]:
    main = {"revision": "main"}
    comparisons = [
        {"pair": {"old": "topic", "new": "main", "from_merge_base": True}},
        {"commit": {"revision": "main~2"}},
    ]
    return [
        *(
            Call(f"DiffService/{method}", {"comparison": one})
            for method in ("Diff", "RawDiff", "GetPatchId")
            for one in comparisons
        ),
        Call("DiffService/FindChangedPaths", {"comparisons": comparisons}),
        Call("DiffService/RangeDiff", {"old": {"base": "v1", "tip": "main"}, "new": {"base": "v1", "tip": "topic"}}),
        *(
            Call("OperationService/PreviewMerge", {"target_revision": "main", "revision": one, "allow_unrelated": True})
            for one in ("topic", "clash", "simple", "ahead")
        ),
        Call("RepositoryService/GetArchive", {**main, "format": 1}),
        Call("RepositoryService/GetArchive", {**main, "format": 1, "paths": [b"dir/deep", b"secret"]}),
        Call("RepositoryService/SearchContent", {**main, "pattern": b"line 7 "}),
        Call("RepositoryService/SearchFiles", {**main, "pattern": b"e"}),
        Call("RepositoryService/FindLicense", main),
        Call("RepositoryService/GetLanguages", main),
        Call("TreeService/ListEntries", {**main, "recursive": True}),
        Call("TreeService/ListEntries", {**main, "recursive": True, "lfs": True}),
        Call("TreeService/ListEntries", {**main, "path": b"dir"}),
        *(Call("TreeService/ListEntries", {"revision": one}) for one in ("main:dir", "main^{tree}", "v1", "v1^{}")),
        Call("TreeService/Stat", {**main, "paths": [b"dir/deep", b"text", b"dir/none/none"]}),
        Call("TreeService/GetBlob", {**main, "path": b"dir/deep"}),
        Call("TreeService/GetBlob", {"revision": "main:dir/deep"}),
        Call("TreeService/GetBlobs", {"blobs": [{**main, "path": b"dir/deep"}], "bytes_max": 10_000}),
        Call("TreeService/GetAttributes", {**main, "paths": [b"secret", b"dir/deep"]}),
    ]


def _writes(work: Path) -> list[Call]:
    picked = {"committer": _ADA}
    made = {**picked, "author": _ADA, "message": "Made"}
    merges = [("topic", 1), ("simple", 1), ("simple", 4), ("clash", 1), ("ahead", 2), ("ahead", 3), ("v1", 1)]
    actions = [{"kind": 3, "path": b"dir/x", "content": b"x"}, {"kind": 4, "path": b"moved", "source_path": b"text"}]
    patches = [git("format-patch", "--stdout", "-1", one, cwd=work).stdout.encode() for one in ("simple", "clash")]
    settled = [{"action": {"kind": 3, "path": b"text", "content": b"settled"}}]
    return [
        *(
            Call("OperationService/Merge", {**made, "revision": one, "mode": mode, "allow_unrelated": True}, "main")
            for one, mode in merges
        ),
        Call("OperationService/Merge", {**made, "revision": "clash", "mode": 1, "favour": 2}, "main"),
        Call("OperationService/ResolveConflicts", {**made, "revision": "clash", "mode": 1}, "main", settled),
        Call("OperationService/CherryPick", {**picked, "revisions": ["topic~2"]}, "main"),
        Call("OperationService/CherryPick", {**picked, "revisions": ["simple~1", "simple"]}, "main"),
        Call("OperationService/Revert", {**made, "revisions": ["main~2"]}, "ahead"),
        *(Call("OperationService/Rebase", {**picked, "onto": "main"}, one) for one in ("simple", "topic")),
        Call("OperationService/CreateCommit", {**made, "actions": actions}, "main"),
        *(Call("OperationService/ApplyPatches", picked, "main", [{"content": patch}]) for patch in patches),
    ]
