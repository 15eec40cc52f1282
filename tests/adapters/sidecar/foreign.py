"""Makes repositories as other programs leave them, and runs a sidecar over them in the test's own process."""

from __future__ import annotations

import asyncio
import os
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from meshnode.app.node import RunningNode
from meshnode.auth.identity import Identity
from meshnode.auth.key_files import KeyFiles
from meshnode.auth.keys import PrivateKey
from meshnode.base.ids import NodeId
from meshnode.catalog.memory import MemoryCatalog
from meshnode.cli.local import initialise_cluster
from meshnode.client import MeshClient, NodeAddress
from meshnode.config import AuthSettings, CatalogSettings, Config, ListenSettings, NodeSettings
from meshnode.config.live import LiveSettings
from meshnode.config.loading import Loaded
from meshnode.core.applications import Application, Role
from meshnode.core.cluster import ClusterSettings
from meshnode.core.nodes import Node, NodeState
from meshnode.sidecar.cluster import ClusterAccess
from meshnode.sidecar.foreign.places import FolderPlaces, Places
from meshnode.sidecar.parts import SidecarParts
from meshnode.sidecar.process import SidecarServers
from meshnode.v1 import commit_pb2

SIDECAR = NodeId("sidecar")
CLUSTER_ID = "0" * 32
PERSON = ("-c", "user.name=Ann", "-c", "user.email=ann@example.org")


def git(*args: str, cwd: Path, check: bool = True, stdin: str = "") -> str:
    """What git prints, errors included."""
    done = subprocess.run(
        ["git", *PERSON, *args],
        cwd=cwd,
        input=stdin,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        check=False,
    )
    assert not check or done.returncode == 0, f"git {' '.join(args)}: {done.stdout}"
    return done.stdout.strip()


def fail_below(monkeypatch, folder: Path, number: int) -> None:
    """Have the system answer with an error whenever this process asks what something in the folder is."""

    def failing(stat):
        def ask(path, **options):
            if str(path).startswith(f"{folder}/"):
                raise OSError(number, os.strerror(number))
            return stat(path, **options)

        return ask

    for name in ("stat", "lstat"):
        monkeypatch.setattr(os, name, failing(getattr(os, name)))


def make_bare(path: Path, *, commits: int = 1, branch: str = "main", args: tuple[str, ...] = ()) -> Path:
    """A bare repository with commits on one branch, to which HEAD leads."""
    path.parent.mkdir(parents=True, exist_ok=True)
    git("init", "--quiet", "--bare", f"--initial-branch={branch}", *args, str(path), cwd=path.parent)
    for number in range(commits):
        commit(path, branch, f"commit {number}")
    return path


def commit(repository: Path, branch: str, text: str) -> str:
    """Put a commit with a file of that text on a branch, past every server; its id."""
    blob = git("hash-object", "-w", "--stdin", cwd=repository, stdin=text)
    tree = git("mktree", cwd=repository, stdin=f"100644 blob {blob}\tfile.txt\n")
    known = git("rev-parse", "--verify", "--quiet", f"refs/heads/{branch}", cwd=repository, check=False)
    parent = ("-p", known) if known else ()
    made = git("commit-tree", tree, *parent, "-m", text, cwd=repository)
    git("update-ref", f"refs/heads/{branch}", made, cwd=repository)
    return made


@cache
def key_of(name: str) -> PrivateKey:
    """A key, made once for all tests of a run."""
    assert name
    return PrivateKey.generate()


@dataclass
class RunningSidecar:
    """A sidecar that serves, and what a test asks it with."""

    parts: SidecarParts
    servers: SidecarServers
    api: MeshClient

    def url(self, name: str) -> str:
        """What to give to git."""
        return f"http://127.0.0.1:{self.servers.http.port}/{name}.git"

    async def commit(self, name: str, revision: str) -> str:
        """The id of a commit, by the API."""
        request = commit_pb2.GetCommitRequest(repository=name, revision=revision)
        return (await self.api.commit.get_commit(request)).commit.oid

    async def git(self, *args: str, cwd: Path, check: bool = True) -> str:
        """Run a git client while this serves it."""
        return await asyncio.to_thread(git, *args, cwd=cwd, check=check)


def config_of(node: NodeId, data: Path, anonymous: str = "write") -> Config:
    """Settings of a server whose ports the kernel chooses."""
    return Config(
        node=NodeSettings(id=node, data=data),
        catalog=CatalogSettings(url="sqlite:///unused.db"),
        listen=ListenSettings(grpc="127.0.0.1:0", http="127.0.0.1:0"),
        auth=AuthSettings(anonymous_http=anonymous),
    )


async def make_catalog(node: NodeId) -> MemoryCatalog:
    """The catalog of one server and the application "operator"."""
    entry = Node(
        node=node,
        grpc_url="127.0.0.1:0",
        http_url="",
        zone="default",
        weight=100,
        state=NodeState.AVAILABLE,
        public_keys=(key_of(node).public_pem,),
    )
    operator = Application(
        application="operator", role=Role.ADMINISTRATOR, public_keys=(key_of("operator").public_pem,)
    )
    catalog = MemoryCatalog()
    settings = ClusterSettings(cluster_id=CLUSTER_ID, partition_count=1, replication_factor=1)
    await initialise_cluster(catalog, settings=settings, nodes=[entry], applications=[operator])
    return catalog


def identity_of(node: NodeId, data: Path) -> Identity:
    """Who a server is."""
    return Identity(node=node, cluster_id=CLUSTER_ID, key=key_of(node), files=KeyFiles(data / "node.pem"))


def address_of(node: NodeId, port: int) -> NodeAddress:
    """How to call a server."""
    return NodeAddress(node=node, url=f"http://127.0.0.1:{port}", public_key=key_of(node).public_pem)


@asynccontextmanager
async def running_cluster(data: Path) -> AsyncIterator[ClusterAccess]:
    """A cluster of one node in this process."""
    await asyncio.to_thread(data.mkdir, exist_ok=True)
    node = NodeId("n1")
    catalog = await make_catalog(node)
    settings = LiveSettings(Loaded(config=config_of(node, data), origins={}))
    running = RunningNode(settings, identity_of(node, data), catalog, "", lambda _: None)
    try:
        await running.start(asyncio.Event())
        yield ClusterAccess(
            addresses=(address_of(node, running._rpc.port),), key=key_of("operator"), application="operator"
        )
    finally:
        await running.close()
        await catalog.close()


@asynccontextmanager
async def running_sidecar(
    root: Path,
    data: Path,
    places: Places | None = None,
    *,
    anonymous: str = "write",
    cluster: ClusterAccess | None = None,
    catalog: MemoryCatalog | None = None,
) -> AsyncIterator[RunningSidecar]:
    """A sidecar over the repositories below `root`, with its own files in `data`; `catalog` is that of an earlier one."""
    await asyncio.to_thread(data.mkdir, exist_ok=True)
    known = catalog or await make_catalog(SIDECAR)
    parts = SidecarParts(
        config_of(SIDECAR, data, anonymous),
        identity_of(SIDECAR, data),
        known,
        "",
        places or FolderPlaces(root),
        cluster=cluster,
    )
    servers = SidecarServers(parts)
    try:
        await servers.start()
        async with MeshClient(
            [address_of(SIDECAR, servers.rpc.port)], key=key_of("operator"), application="operator"
        ) as api:
            yield RunningSidecar(parts, servers, api)
    finally:
        await servers.stop(0)
        await parts.close()
        if catalog is None:
            await known.close()
