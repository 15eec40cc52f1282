"""A cluster as a backup sees it, over plain bare repositories; what goes wrong with it is up to the test."""

from __future__ import annotations

import subprocess
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from meshnode.backup.bundles import refs_digest
from meshnode.base.errors import RepositoryNotFound
from meshnode.base.ids import RefName, RefValue
from meshnode.v1 import backup_pb2, common_pb2

CLUSTER_ID = "c" * 32


def git(path: Path, *args: str, stdin: bytes = b"") -> bytes:
    return subprocess.run(
        ["git", "--no-replace-objects", *args], cwd=path, input=stdin, capture_output=True, check=True
    ).stdout


@dataclass
class Repository:
    id: str
    name: str
    path: Path
    generation: int = 1
    head: str = "refs/heads/main"
    config: dict[str, str] = field(default_factory=dict)
    root: str = ""

    def references(self) -> dict[RefName, RefValue]:
        lines = git(self.path, "for-each-ref", "--format=%(objectname) %(refname)").decode().splitlines()
        return {RefName(name): RefValue(oid) for oid, name in (line.split(" ") for line in lines)}

    def listed(self) -> backup_pb2.RepositoryState:
        return backup_pb2.RepositoryState(
            id=self.id,
            name=self.name,
            generation=self.generation,
            refs_digest=refs_digest(self.references(), self.head),
            object_format=common_pb2.OBJECT_FORMAT_SHA1,
            config=self.config,
            fork_parent_id=self.root,
            fork_root_id=self.root or self.id,
        )


class FakeCluster:
    """Implements `backup.source.Source`."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.repositories: dict[str, Repository] = {}
        self.failures: dict[str, list[Exception]] = {}
        """By repository name: what its next reads fail with, in the middle of the answer."""
        self.reads: list[str] = []
        self.acts: list[dict[str, Any]] = [{"sequence": 1, "method": "ClusterService/DrainNode"}]
        self.on_read = lambda _name: None

    def add(self, name: str, *, commits: int = 1) -> Repository:
        number = len(self.repositories) + 1
        path = self._directory / f"{number}.git"
        git(self._directory, "init", "--quiet", "--bare", "--initial-branch=main", str(path))
        repository = self.repositories[name] = Repository(f"{number:032x}", name, path)
        for _ in range(commits):
            self.commit(name)
        repository.generation = 1
        return repository

    def fork(self, source: str, name: str) -> Repository:
        fork = self.add(name, commits=0)
        fork.root = self.repositories[source].id
        git(fork.path, "fetch", "--quiet", str(self.repositories[source].path), "+refs/*:refs/*")
        return fork

    def commit(self, name: str, branch: str = "main", *, content: bytes = b"") -> None:
        """One push of one commit, with a file that no other commit has."""
        repository = self.repositories[name]
        repository.generation += 1
        ref = f"refs/heads/{branch}"
        data = content or f"{name} {repository.generation}\n".encode()
        stream = f"commit {ref}\ncommitter A <a@b> {repository.generation} +0000\ndata 1\nx\n"
        stream += f"from {ref}^0\n" if ref in repository.references() else ""
        stream += f"M 644 inline file-{repository.generation}\ndata {len(data)}\n"
        git(repository.path, "fast-import", "--quiet", stdin=stream.encode() + data + b"\n")

    def delete_branch(self, name: str, branch: str) -> None:
        self.repositories[name].generation += 1
        git(self.repositories[name].path, "update-ref", "-d", f"refs/heads/{branch}")

    def rename(self, name: str, new_name: str) -> None:
        repository = self.repositories.pop(name)
        repository.name = new_name
        repository.generation += 1
        self.repositories[new_name] = repository

    async def id(self) -> str:
        return CLUSTER_ID

    async def list_repositories(self) -> list[backup_pb2.RepositoryState]:
        return [one.listed() for one in sorted(self.repositories.values(), key=lambda one: one.id)]

    async def read(self, name: str, known: Sequence[str]) -> AsyncIterator[backup_pb2.ReadRepositoryResponse]:
        self.reads.append(name)
        self.on_read(name)
        repository = self.repositories.get(name)
        if repository is None:
            raise RepositoryNotFound("no such repository", name=name)
        position = common_pb2.Position(generation=repository.generation, repository_id=repository.id, node="n1")
        yield backup_pb2.ReadRepositoryResponse(position=position, head=repository.head, is_incremental=bool(known))
        references = repository.references()
        if not references:
            return
        lines = [f"-{oid} \n" for oid in known if self._is_commit(repository, oid)] + [
            f"{oid} {ref}\n" for ref, oid in references.items()
        ]
        yield backup_pb2.ReadRepositoryResponse(data="".join(["# v2 git bundle\n", *lines, "\n"]).encode())
        if self.failures.get(name):
            raise self.failures[name].pop(0)
        wanted = "".join([f"{oid}\n" for oid in references.values()] + [f"^{oid}\n" for oid in known])
        pack = git(repository.path, "pack-objects", "--revs", "--thin", "--stdout", "-q", stdin=wanted.encode())
        yield backup_pb2.ReadRepositoryResponse(data=pack)

    def _is_commit(self, repository: Repository, oid: str) -> bool:
        return git(repository.path, "cat-file", "--batch-check=%(objecttype)", stdin=oid.encode()) == b"commit\n"

    async def describe(self) -> dict[str, Any]:
        return {"settings": {"backup.target": "/b", "scrub.slots": "2"}, "applications": []}

    async def audit_entries_after(self, sequence: int) -> list[dict[str, Any]]:
        return [act for act in self.acts if act["sequence"] > sequence]
