"""Types the commands that the documents set apart, in the order of each page, at a cluster on this machine.

Only names of places are changed (`Reader.places`). Blocks that begin with `# on MACHINE` are `test_operations_page.py`'s, those of
containers `test_containers.py`'s, the script that restores by git alone is `test_backup.py`'s; examples of the API are in `tests/e2e/api`.
"""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from meshnode.cli.root import cli
from tests.e2e.cluster import READY_S, find_base_port, git, list_refs, running_cluster
from tests.e2e.raw import send
from tests.e2e.waiting import wait_until
from tests.forks import ROOT, import_before_forks, run_fork

import_before_forks(__name__)

_COMMAND = re.compile(r"^ {4,7}(?:\.venv/bin/)?((?:meshnode|git|kill|python) .*?)(?: {3,}.*)?$", re.MULTILINE)
_ELSEWHERE = re.compile(r"^    # on .*\n(?:    .*\n)+|^```(?s:.*?)^```", re.MULTILINE)


def commands_of(page):
    """Whole lines without the remarks beside them, and without what is marked as left out or optional."""
    text = re.sub(r"\\\n +", "", _ELSEWHERE.sub("", (ROOT / page).read_text()))
    return [re.sub(r" \.\.\.$| \[.*?\]", "", line) for line in _COMMAND.findall(text)]


def _meshnode_in(arguments):
    os.chdir(arguments[0])
    cli(args=list(arguments[1:]), prog_name="meshnode")


class Reader:
    """Somebody with a cluster in `.mesh` of their directory."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.home = cluster.data.parent
        self.sidecar_port = find_base_port(1)
        self.sidecar = ExitStack()
        self.environment = {**os.environ, **cluster.environment, "MESHNODE_DATA": str(cluster.data)}
        self.places = {
            "http://127.0.0.1:7780": cluster.http(1),
            "http://127.0.0.1:7790": cluster.http(2),
            "127.0.0.1:7777": cluster.grpc(1),
            "127.0.0.1:7770": f"127.0.0.1:{self.sidecar_port + 3}",
            "127.0.0.1:7767": f"127.0.0.1:{self.sidecar_port}",
            "https://git.example.org/team/app.git": cluster.url(1, "else/where"),
            "/var/lib/meshnode": str(cluster.node_path(1)),
            "/etc/meshnode/cluster": str(cluster.data),
            "/mnt/backups": str(self.home / "backups"),
            "/srv/git": str(self.home / "srv"),
            "/var/opt/gitlab/git-data/repositories": str(self.home / "srv"),
            "NAME": "team/app",
        }

    def follow(self, page, special=None):
        """Type all of a page. `special`: who types the lines that have a text in them, with what the page says around them."""
        left = dict(special or {})
        commands = commands_of(page)
        assert commands
        for line in commands:
            found = next((text for text in left if re.search(text, line)), None)
            left.pop(found, self.type)(line)
        assert not left, "the page has no such command any more"

    def type(self, line, *, code=0):
        """Type one line; what it says."""
        for theirs, ours in self.places.items():
            line = line.replace(theirs, ours)
        if line.startswith("meshnode sidecar"):
            return self._serve(shlex.split(line))
        if line.startswith("meshnode "):
            command, _, file = line.partition(" > ")
            done = run_fork(_meshnode_in, [str(self.home), *shlex.split(command)[1:]], self.environment, READY_S)
            if file:
                (self.home / file).write_text(done.stdout)
        else:
            tools = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "PYTHONPATH": str(ROOT)}
            done = subprocess.run(
                ["bash", "-o", "pipefail", "-c", line],
                cwd=self.home,
                env=self.environment | tools,
                capture_output=True,
                text=True,
                timeout=READY_S,
                check=False,
            )
        assert done.returncode == code, f"{line}\n{done.stdout}{done.stderr}"
        return done.stdout + done.stderr

    def _serve(self, words):
        """Start a sidecar in the place of the one before."""
        self.sidecar.close()
        for option, port in (("--grpc", self.sidecar_port), ("--http", self.sidecar_port + 3)):
            words += [] if option in words else [option, f"127.0.0.1:{port}"]
        process = self.sidecar.enter_context(subprocess.Popen([sys.executable, "-m", *words], cwd=self.home))
        self.sidecar.callback(process.kill)
        wait_until(
            lambda: process.poll() is not None or send(self.sidecar_port + 3, "GET", "/readyz").status == 200,
            deadline_s=READY_S,
            what="the sidecar serves",
        )
        assert process.poll() is None, words
        return ""


@pytest.fixture(scope="module")
def own(tmp_path_factory, source):
    settings = {"MESHNODE_IMPORTS__ALLOWED_NETWORKS": "127.0.0.1"}
    with running_cluster(tmp_path_factory.mktemp("reader") / ".mesh", environment=settings, partitions=8) as cluster:
        for name in ("team/app", "else/where"):
            git("push", "--quiet", "--mirror", cluster.url(1, name), cwd=source)
        yield cluster


@pytest.fixture
def reader(own):
    reader = Reader(own)
    with reader.sidecar:
        yield reader


def test_the_readme_pushes_clones_and_heals(reader, own, work):
    def start(line):
        wait_until(lambda: not own.pid(3), deadline_s=READY_S, what="n3 is dead")
        reader.type(line)

    reader.places["~/hello"] = str(work)
    reader.follow("README.md", {"start n3": start})
    assert (reader.home / "hello/file.txt").read_text() == "one\n"
    own.wait_consistent("demo/hello")


def test_the_page_on_backups_brings_repositories_back(reader, own, source, tmp_path):
    def into_an_empty_cluster(line):
        with running_cluster(tmp_path / "empty", nodes=1) as empty:
            reader.type(f"{line} --data {empty.data}")
            assert list_refs(empty.url(1, "team/app")) == list_refs(source)

    reader.places["s3://BUCKET/PREFIX"] = str(reader.home / "backups")
    reader.follow("docs/BACKUP.md", {"restore /mnt/backups$": into_an_empty_cluster})
    assert list_refs(own.url(1, "team/back")) == list_refs(source)


def test_the_page_on_migration_moves_a_repository(reader, own, source):
    git("clone", "--quiet", "--mirror", str(source), str(reader.home / "srv/old/one.git"))
    (reader.home / "names.csv").write_text("old/one.git,old/one\n")
    reader.follow("docs/MIGRATION.md")
    wait_until(lambda: list_refs(own.url(1, "old/one")) == list_refs(source), deadline_s=READY_S, what="it has moved")


def test_the_page_on_upgrades_leaves_the_node_in_service(reader, own):
    reader.follow("docs/UPGRADING.md")
    own.wait_ready(1)


def test_the_commands_between_the_steps_of_the_operators_guide_work(reader, own, source):
    def import_anew(line):
        own.meshnode("repo", "delete", "team/app")
        reader.type(line)
        own.wait_consistent("team/app")
        reader.places["<data>/repositories/<partition>/<id>"] = str(own.replica_path(1, "team/app"))

    def refused_while_nothing_is_lost(line):
        assert "consistent" in reader.type(line, code=5)

    def in_a_clone(line):
        git("clone", "--quiet", own.url(1, "team/app"), str(reader.home / "app"))
        reader.type(f"cd app && {line}")

    (reader.home / "repositories.txt").write_text(f"{own.url(1, 'else/where')} team/listed\n")
    reader.places |= {"CLONE": str(source), "at-least=17": "at-least=1"}
    special = {
        "repo import https": import_anew,
        "accept-data-loss": refused_while_nothing_is_lost,
        " fetch$": in_a_clone,
    }
    reader.follow("docs/OPERATIONS.md", special)
    for name in ("team/app", "team/listed"):
        assert list_refs(own.url(2, name)) == list_refs(source)
