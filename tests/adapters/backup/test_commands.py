"""What the commands that read a target say of one that is damaged, and how they end."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.unit.cli.conftest import run_cli


@pytest.fixture
def made(cluster, back_up, clock):
    """Two backups of one repository, the older one first."""
    clock.now_ms = 1_700_000_000_000  # long ago, also by the clock that commands ask
    cluster.add("a/one")
    first = asyncio.run(back_up())
    cluster.commit("a/one")
    return first, asyncio.run(back_up())


@pytest.fixture
def target(storage) -> Path:
    return Path(storage.url)


def test_a_damaged_manifest_is_listed_among_the_others(made, target):
    (target / "backups" / f"{made[1].id}.json").write_text("{")
    damaged, sound = json.loads(run_cli("backup", "list", target, "--json").stdout)
    assert (damaged["id"], damaged["damaged"], damaged["ok"], sound["ok"]) == (made[1].id, True, False, True)
    assert damaged.keys() == sound.keys()
    assert run_cli("backup", "list", target).stdout.splitlines()[1].split()[:2] == [made[1].id, "damaged"]


@pytest.mark.parametrize("command", ["list", "verify", "prune"])
def test_a_backup_of_a_newer_version_is_not_called_damaged(made, target, command):
    manifest = target / "backups" / f"{made[1].id}.json"
    manifest.write_text(manifest.read_text().replace('"version": 1', '"version": 2'))
    result = run_cli("backup", command, target)
    assert (result.exit_code, "use that version" in result.stderr) == (5, True), result.output


@pytest.mark.parametrize("is_list_gone", [False, True])
def test_damage_of_a_whole_backup_leads_to_the_others_and_not_to_replicas(made, target, is_list_gone):
    if is_list_gone:
        (target / made[1].repositories.file).unlink()
    else:
        (target / "backups" / f"{made[1].id}.json").write_text("{")
    verified = run_cli("backup", "verify", target)
    assert (verified.exit_code, "`meshnode backup list`" in verified.stderr) == (1, True), verified.output
    pruned = run_cli("backup", "prune", target, "--keep", 1)
    assert (pruned.exit_code, "nothing was deleted" in pruned.stderr) == (1, True), pruned.output
    assert run_cli("backup", "verify", target, "--backup", made[0].id).exit_code == 0


def test_verify_names_the_repository_and_the_file_that_is_damaged(made, target):
    (part,) = target.glob(f"repositories/*/*/*{made[0].id}.bundle")
    part.write_bytes(b"?" + part.read_bytes()[1:])
    result = run_cli("backup", "verify", target)
    assert (result.exit_code, result.stdout[:7]) == (1, "NOT ok:")
    assert f"damaged: a/one: a part of the backup is damaged (file={part.relative_to(target)}" in result.stderr


@pytest.mark.usefixtures("made")
def test_no_room_to_restore_in_is_neither_damage_nor_a_defect(target, tmp_path):
    command = [sys.executable, "-B", "-m", "meshnode", "backup", "verify", target, "--scratch", tmp_path]
    done = subprocess.run(
        ["sh", "-c", 'ulimit -f 0; exec "$@"', "sh", *command], capture_output=True, text=True, check=False
    )
    assert (done.returncode, "no room" in done.stderr, "--scratch" in done.stderr) == (7, True, True), done.stderr


def test_a_backup_that_was_pruned_is_not_found(made, target):
    pruned = json.loads(run_cli("backup", "prune", target, "--keep", 1, "--json").stdout)
    assert (pruned["deleted"], pruned["kept"], pruned["files"]) == ([made[0].id], [made[1].id], 1)
    for which in (made[0].id, made[0].begun_at):
        result = run_cli("backup", "verify", target, "--backup", which)
        assert (result.exit_code, "`meshnode backup list`" in result.stderr) == (3, True), result.output
    assert run_cli("backup", "verify", target, "--backup", "yesterday").exit_code == 2


def test_files_that_other_programs_left_are_no_backups_and_stay(made, target, back_up):
    (target / "progress").mkdir()
    strays = ["backups/notes.json", f"backups/{made[1].id} copy.json", "progress/.DS_Store", "progress/to-do"]
    for name in strays:
        (target / name).write_text("?")
    listed = json.loads(run_cli("backup", "list", target, "--json").stdout)
    assert [one["id"] for one in listed] == [made[1].id, made[0].id]
    assert asyncio.run(back_up()).is_complete
    for command in (["verify"], ["prune", "--keep", 1]):
        result = run_cli("backup", *command, target)
        assert result.exit_code == 0, result.output
    assert all((target / name).exists() for name in strays)
