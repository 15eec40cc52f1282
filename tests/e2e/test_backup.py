"""Backups of a real cluster: made and restored by the commands, by stock git alone, and into another cluster."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster, git, list_refs, running_cluster
from tests.e2e.history import SMALL, make_repository
from tests.e2e.raw import send
from tests.e2e.test_backup_of_damage import add_picture
from tests.e2e.waiting import wait_until

PAGE = Path(__file__).parents[2] / "docs" / "BACKUP.md"


@pytest.fixture(scope="module")
def own(tmp_path_factory: pytest.TempPathFactory) -> Cluster:
    """A cluster of this file's own: a backup is of all there is."""
    with running_cluster(tmp_path_factory.mktemp("backup") / "mesh") as running:
        yield running


def test_a_cluster_comes_back_from_its_backup(own: Cluster, work: Path, tmp_path: Path) -> None:
    target = str(tmp_path / "backups")
    source = make_repository(tmp_path / "source.git", SMALL)
    git("push", "--quiet", "--mirror", own.url(1, "team/app"), cwd=source)
    own.meshnode("repo", "fork", "team/app", "team/fork")
    own.meshnode("repo", "create", "team/empty", "--default-branch", "trunk")
    own.meshnode("repo", "create", "team/new-hash", "--object-format", "sha256")
    own.meshnode("repo", "config", "team/app", "set", "receive.denyDeletes=true")
    own.meshnode("cluster", "settings", "set", "scrub.slots=2")
    public = tmp_path / "key.pub"
    public.write_text(own.meshnode("application", "make-key", str(tmp_path / "stolen.pem"), data=False).stdout)
    own.meshnode("application", "add", "stolen", "--role", "administrator", "--public-key", str(public))
    public.write_text(own.meshnode("application", "make-key", str(tmp_path / "next.pem"), data=False).stdout)
    own.meshnode("application", "add-key", "stolen", "--public-key", str(public), "--drop-other-after", "30d")
    assert own.json("backup", "create", target)["repositories"] == 4

    git("push", "--quiet", own.url(2, "team/app"), "HEAD:refs/heads/added", cwd=work)
    saved = own.json("backup", "create", target)
    assert (saved["ok"], saved["read"]) == (True, 1)
    verdict = json.loads(own.meshnode("backup", "verify", target, "--all", "--json", data=False).stdout)
    assert (verdict["ok"], len(verdict["restored"])) == (True, 4)
    now = list_refs(own.url(1, "team/app"))

    # stock git alone, as the page says
    (script,) = re.findall(r"```sh\n(.*?)```", PAGE.read_text(), re.DOTALL)
    subprocess.run(["sh", "-eu"], input=script, cwd=target, text=True, check=True, capture_output=True)
    assert list_refs(tmp_path / "backups" / "restored.git") == now

    # beside the living ones, and never over them
    refused = own.meshnode("restore", target, "team/app", check=False)
    assert (refused.returncode, "name is taken" in refused.stderr) == (5, True), refused.stderr
    own.meshnode("restore", target, "team/app", "--as", "team/back")
    assert list_refs(own.url(1, "team/back")) == now
    before = own.repository("team/app")["id"]
    own.meshnode("restore", target, "team/app", "--generation", "1", "--replace")
    assert "refs/heads/added" not in list_refs(own.url(1, "team/app"))
    kept = [one["name"] for one in own.json("repo", "list") if one["name"].startswith("team/app.replaced-")]
    assert own.repository(kept[0])["id"] == before
    refused = own.meshnode("restore", target, check=False)
    assert "into an empty one" in refused.stderr

    # what a thief has deleted, without the thief
    own.meshnode("repo", "delete", "team/fork", "--yes")
    own.meshnode("application", "remove", "stolen")
    filled = own.meshnode("restore", target, "--missing")
    assert "stolen" not in own.meshnode("application", "list").stdout
    assert "restored 1 " in filled.stdout
    assert "--settings-and-applications" in filled.stderr
    own.meshnode("restore", target, "--missing", "--settings-and-applications")
    (back,) = [one for one in own.json("application", "list") if one["application"] == "stolen"]
    assert [bool(key["drop_at_ms"]) for key in back["keys"]] == [True, False]

    # everything, into a cluster of another size
    with running_cluster(tmp_path / "other", nodes=1) as other:
        done = other.json("restore", target)
        assert (len(done["restored"]), done["failed"]) == (4, {})
        for name in ("team/fork", "team/new-hash", "team/empty"):
            assert list_refs(other.url(1, name)) == list_refs(own.url(1, name))
        assert list_refs(other.url(1, "team/app")) == now
        assert other.json("repo", "config", "team/app")["config"]["receive.denyDeletes"] == "true"
        assert "trunk" in other.meshnode("repo", "default-branch", "team/empty").stdout
        settings = {one["key"]: one["value"] for one in other.json("cluster", "settings")["settings"]}
        assert str(settings["scrub.slots"]) == "2"

        # and that one keeps backups of its own
        other.meshnode("cluster", "settings", "set", f"backup.target={tmp_path / 'itself'}", "backup.sample=2")
        wait_until(
            lambda: other.json("cluster", "status")["backup"]["ended_at"], deadline_s=300, what="a backup is made"
        )
        told = other.json("cluster", "status")
        assert (told["backup"]["failure"], told["warnings"]) == ("", [])
        listed = json.loads(other.meshnode("backup", "list", str(tmp_path / "itself"), "--json", data=False).stdout)
        assert [one["id"] for one in listed] == [told["backup"]["good_id"]]
        page = send(other.http_port(1), "GET", "/metrics").body.decode()
        assert re.search(r"^meshnode_backup_last_good_timestamp_seconds [1-9]", page, re.MULTILINE)

        # the operator's key is lost; whoever has a machine makes another
        (other.data / "operator.pem").unlink()
        public.write_text(other.meshnode("application", "make-key", str(tmp_path / "new.pem"), data=False).stdout)
        as_node = ("--application", "node:n1", "--key", str(other.node_path(1) / "node.pem"))
        other.meshnode("application", "add-key", "operator", "--public-key", str(public), *as_node)
        (tmp_path / "new.pem").rename(other.data / "operator.pem")
        assert other.json("cluster", "audit")[0]["who"] == "node:n1"


def test_what_is_not_saved_or_not_restored_is_named_and_the_exit_code_is_one(tmp_path: Path, work: Path) -> None:
    target = tmp_path / "backups"
    with running_cluster(tmp_path / "mesh", nodes=1) as alone:
        add_picture(alone, "a/rotten", work, 1_200_000)  # a small pack lies in the log at first
        (pack,) = alone.node_path(1).rglob("*.pack")
        pack.chmod(0o600)
        with pack.open("r+b") as file:
            file.seek(20)
            file.write(b"rot")
        git("push", "--quiet", alone.url(1, "a/sound"), "main", cwd=work)
        saved = alone.meshnode("backup", "create", str(target), check=False)
        assert saved.returncode == 1, saved.stderr
        assert re.search(r"NOT saved: a/rotten: .*; there is none of it", saved.stderr)

        back = alone.json("restore", str(target), "a/sound", "--as", "a/back")
        assert (back["name"], back["saved_generation"]) == ("a/back", 1)
        unknown = alone.meshnode("restore", str(target), "a/none", check=False)
        assert (unknown.returncode, "no such repository" in unknown.stderr) == (3, True), unknown.stderr

        (part,) = target.rglob("*.bundle")
        part.write_bytes(part.read_bytes()[:-1])
        alone.meshnode("cluster", "settings", "set", f"backup.target={target}")
        wait_until(
            lambda: alone.json("cluster", "status")["backup"]["ended_at"], deadline_s=300, what="a backup is made"
        )
        told = alone.json("cluster", "status")["backup"]
        assert (told["good_at"], told["not_saved"]) == (None, 1)
        assert "cannot be restored, a/sound" in told["failure"]

        alone.meshnode("repo", "delete", "a/sound")
        filled = alone.meshnode("restore", str(target), "--missing", check=False)
        assert (filled.returncode, filled.stdout[:11]) == (1, "restored 0 "), filled.stderr
        assert "NOT restored: a/sound: a part of the backup is damaged" in filled.stderr
