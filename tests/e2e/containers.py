"""Runs `deploy/compose.yaml` for real: images built here, without a registry, and compose over podman's socket.

    debootstrap base (cached) --build--> meshnode image --compose--> 3 etcd, Redis, init, 3 nodes
    this machine's etcd and Redis, with their libraries --import--> an image for both

Storage, network state and socket are the test's own, below one directory. `runc`, `cgroupfs` and lowered limits are
what works inside a machine that has hybrid cgroups and no CAP_SYS_RESOURCE; elsewhere they do no harm.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.e2e.cluster import find_base_port, find_program
from tests.e2e.waiting import wait_until

_ROOT = Path(__file__).resolve().parents[2]
_BASE = "localhost/meshnode-base:bookworm"
_NODE = "localhost/meshnode:test"
_SERVERS = "localhost/meshnode-servers:test"
_PROJECT = "meshnodetest"
_JUST_ENDED = re.compile(r"read /proc/\d+/cgroup: no such process")
"""Podman 4.3 fails so where a container ends while it is inspected (its issue 16383), and compose keeps inspecting `init` until that ends."""

_PROXY = dict.fromkeys(("http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY"), "http://127.0.0.1:9")
"""What Docker hands to every container where the machine has a proxy; nothing listens there."""

COMMIT = "0123456789ab"
"""What the build is told, since the sources are copied without their repository."""

_CONTAINERS_CONF = """\
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]
[network]
network_backend = "netavark"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
"""


@dataclass
class Compose:
    """The compose project; services are those of `deploy/compose.yaml`."""

    directory: Path
    base_port: int

    @property
    def environment(self) -> dict[str, str]:
        """What podman and docker-compose are run with."""
        ports = {
            f"NODE{node}_{kind}_PORT": str(self.base_port + 10 * (node - 1) + shift)
            for node in (1, 2, 3, 4)
            for kind, shift in (("GRPC", 0), ("HTTP", 3))
        }
        return {
            **os.environ,
            **ports,
            "CONTAINERS_CONF": str(self.directory / "containers.conf"),
            "CONTAINERS_STORAGE_CONF": str(self.directory / "storage.conf"),
            "DOCKER_HOST": f"unix://{self.directory}/podman.sock",
            "MESHNODE_IMAGE": _NODE,
            "ETCD_IMAGE": _SERVERS,
            "REDIS_IMAGE": _SERVERS,
            "MESHNODE_POSITIONS__URL": "redis://redis:6379",
        }

    def podman(self, *arguments: str, timeout_s: float = 1_500, check: bool = True) -> str:
        """Run podman; its output."""
        return self._run([find_program("podman", package="podman"), *arguments], timeout_s, check=check)

    def compose(self, *arguments: str, timeout_s: float = 1_500, check: bool = True) -> str:
        """Run docker-compose on the project; its output."""
        program = find_program("docker-compose", package="docker-compose")
        file = str(_ROOT / "deploy/compose.yaml")
        command = [program, "-f", file, "-f", str(self.directory / "proxy.json"), "-p", _PROJECT, *arguments]
        try:
            return self._run(command, timeout_s, check=check)
        except AssertionError as error:
            if not _JUST_ENDED.search(str(error)):
                raise
        return self._run(command, timeout_s, check=check)

    def up(self, *services: str) -> None:
        """Start services on a new network, whose bridge keeps its hardware address.

        Debian 12's netavark lets that change when a container comes or goes (its pull request 833); the others then reach
        no name server for many seconds.
        """
        self.compose("up", "--detach", "etcd1")
        bridge = self.podman("network", "inspect", "--format", "{{.NetworkInterface}}", f"{_PROJECT}_default").strip()
        address = Path("/sys/class/net", bridge, "address").read_text().strip()
        self._run([find_program("ip", package="iproute2"), "link", "set", bridge, "address", address], 60, check=True)
        self.compose("up", "--detach", *services)

    def operator(self, *arguments: str) -> str:
        """Run the `meshnode` command with the operator's key.

        As the service `operator` does; compose 1.29 would need the docker program to show its output.
        """
        return self.run("operator:/cluster", *arguments)

    def run(self, volume: str, *arguments: str) -> str:
        """Run the `meshnode` command once, in a container with one of the project's volumes."""
        options = ("--rm", "--volume", f"{_PROJECT}_{volume}", "--network", f"{_PROJECT}_default")
        return self.podman("run", *options, "--env", "MESHNODE_DATA=/cluster", _NODE, *arguments)

    def kill(self, service: str) -> None:
        """`kill -9` everything in a service's container."""
        self.compose("kill", "-s", "SIGKILL", service)
        wait_until(lambda: not self.is_running(service), what=f"{service} is dead")

    def is_running(self, service: str) -> bool:
        """Whether a service's container runs."""
        return self.podman("inspect", "--format", "{{.State.Running}}", self.container(service)).strip() == "true"

    def container(self, service: str) -> str:
        """Name of a service's container."""
        return f"{_PROJECT}_{service}_1"

    def url(self, node: int, name: str) -> str:
        """What to give to git."""
        return f"{self.http(node)}/{name}.git"

    def http(self, node: int) -> str:
        """A node's HTTP server as seen from outside."""
        return f"http://127.0.0.1:{self.http_port(node)}"

    def http_port(self, node: int) -> int:
        """That server's port on this machine."""
        return self.base_port + 10 * (node - 1) + 3

    def logs(self) -> str:
        """The end of every container's log."""
        names = self.podman("ps", "--all", "--format", "{{.Names}}", check=False).split()
        return "\n".join(f"--- {name}\n{self.podman('logs', '--tail', '15', name, check=False)}" for name in names)

    def _run(self, command: Sequence[str], timeout_s: float, *, check: bool) -> str:
        done = subprocess.run(
            command,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT if not check else subprocess.PIPE,
            text=True,
            timeout=timeout_s,
            check=False,
        )
        if check and done.returncode != 0:
            raise AssertionError(f"{' '.join(command)} exited {done.returncode}:\n{done.stdout}\n{done.stderr}")
        return done.stdout


@contextlib.contextmanager
def running_compose(directory: Path) -> Iterator[Compose]:
    """Build the images, start the project, and take everything away afterwards."""
    directory.mkdir(parents=True, exist_ok=True)
    networks = f'network_config_dir = "{directory}/networks"\n'
    (directory / "containers.conf").write_text(_CONTAINERS_CONF.replace("[network]\n", "[network]\n" + networks))
    services = ("etcd1", "etcd2", "etcd3", "init", "node1", "node2", "node3", "node4")
    behind_proxy = {service: {"environment": _PROXY} for service in services}
    (directory / "proxy.json").write_text(json.dumps({"version": "3.8", "services": behind_proxy}))
    # Podman takes no path of more than 50 characters for this, and tells nobody: containers then never get to have exited.
    with tempfile.TemporaryDirectory(prefix="run-", ignore_cleanup_errors=True) as run:
        (directory / "storage.conf").write_text(
            f'[storage]\ndriver = "overlay"\ngraphroot = "{directory}/storage"\nrunroot = "{run}"\n'
        )
        project = Compose(directory, find_base_port(4))
        _build(project)
        with _running_service(project):
            try:
                project.up("redis", "node1", "node2", "node3")
                yield project
            except AssertionError as error:
                raise AssertionError(f"{error}\n{project.logs()}") from error
            finally:
                project.compose("down", "--volumes", "--timeout", "0", check=False)


@contextlib.contextmanager
def _running_service(project: Compose) -> Iterator[None]:
    """What docker-compose talks to; afterwards nothing is left of all that it was told."""
    socket = project.directory / "podman.sock"
    podman = find_program("podman", package="podman")
    with (
        (project.directory / "service.log").open("w") as log,
        subprocess.Popen(
            [podman, "system", "service", "--time=0", f"unix://{socket}"],
            env=project.environment,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        ) as service,
    ):
        try:
            wait_until(socket.exists, what="podman's socket")
            yield
        finally:
            service.terminate()
            project.podman("rm", "--all", "--force", "--time", "2", check=False)
            project.podman("volume", "prune", "--force", check=False)
            project.podman("rmi", "--all", "--force", check=False)


def _build(project: Compose) -> None:
    base = subprocess.run(
        [str(_ROOT / "deploy/base-image.sh")], stdout=subprocess.PIPE, text=True, check=True, timeout=3_000
    ).stdout.strip()
    project.podman("import", "--quiet", base, _BASE)
    # Wheels are built outside: the build container then needs no index, whatever index this machine uses.
    source = project.directory / "source"
    for name in ("meshnode", "deploy"):
        shutil.copytree(_ROOT / name, source / name, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "setup.py", "README.md", "Dockerfile", ".dockerignore"):
        shutil.copy(_ROOT / name, source / name)
    wheelhouse = project.directory / "wheelhouse"
    subprocess.run(
        [sys.executable, "-m", "pip", "wheel", "--quiet", "--wheel-dir", str(wheelhouse), f"{source}[bucket]"],
        env={**os.environ, "MESHNODE_COMMIT": COMMIT},
        check=True,
        timeout=3_000,
    )
    shutil.rmtree(source / "build", ignore_errors=True)
    wheelhouse.rename(_ensure(source / "build") / "wheelhouse")
    # Built once, so no step is worth keeping as a layer: packing and unpacking each takes longer than the step.
    build = ("build", "--quiet", "--layers=false", "--isolation", "chroot", "--format", "docker")
    project.podman(*build, "--build-arg", f"BASE={_BASE}", "--tag", _NODE, str(source), timeout_s=3_000)
    project.podman("import", "--quiet", str(_pack_servers(project.directory / "servers.tar")), _SERVERS)


def _pack_servers(target: Path) -> Path:
    """A file system with etcd, Redis and the libraries that they are linked to; returns `target`."""
    files = {}
    for name, package in (("etcd", "etcd-server"), ("redis-server", "redis-server")):
        program = files[f"usr/bin/{name}"] = find_program(name, package=package)
        linked = subprocess.run(["ldd", program], capture_output=True, text=True, check=False).stdout
        files |= {library.lstrip("/"): library for library in re.findall(r"(/\S+) \(0x", linked)}
    with tarfile.open(target, "w", dereference=True) as packed:
        for name, file in files.items():
            packed.add(file, name)
    return target


def _ensure(path: Path) -> Path:
    path.mkdir(parents=True, exist_ok=True)
    return path
