"""Which complaints of a git that checks a write tell of the replica, and which of what came."""

import signal

import pytest

from meshnode.base.errors import Corrupt, MeshError
from meshnode.git.process.failure import failure_of, stored_damage

OID = "a" * 40


@pytest.mark.parametrize(
    "stderr",
    [
        f"error: inflate: data stream error\nfatal: packed object {OID} (stored in /data/a.pack) is corrupt\n",
        f"fatal: SHA1 COLLISION FOUND WITH {OID} !\n",
        f"error: unknown object type 5 at offset 12 in /data/a.pack\nfatal: did not receive expected object {OID}\n",
    ],
)
def test_damage_is_told_without_the_nodes_paths(stderr):
    damage = stored_damage(stderr)
    assert damage is not None
    assert "/data" not in str(damage)


@pytest.mark.parametrize(
    "stderr",
    [
        "error: inflate: data stream error\nfatal: pack has bad object at offset 12: inflate returned -3\n",
        "fatal: pack has bad object at offset 12: unknown object type 5\n",
        "fatal: pack is corrupted (SHA1 mismatch)\n",
        f"error: object {OID}: gitmodulesUrl: disallowed submodule url: -\nfatal: SHA1 COLLISION FOUND WITH {OID} !\n",
    ],
)
def test_a_bad_pack_and_its_words_are_no_damage(stderr):
    assert stored_damage(stderr) is None


@pytest.mark.parametrize("what", ["packfile (truncated pack?)", "pack index for a.pack (truncated index?)"])
def test_an_index_that_points_beyond_its_files_is_damage(what, tmp_path):
    assert isinstance(failure_of("merge", 128, f"fatal: offset beyond end of {what}\n", tmp_path), Corrupt)


@pytest.mark.parametrize(
    ("returncode", "stderr", "is_damage"),
    [
        (-signal.SIGBUS, "", True),
        (-signal.SIGSEGV, "", True),
        (255, "error: log died of signal 11\nerror: could not parse log\n", True),
        (128, "fatal: -e option, '(\nerror: log died of signal 11\n': Unmatched (\n", False),
        (-signal.SIGABRT, "", False),
    ],
)
def test_a_crash_has_another_replica_asked_and_this_one_looked_at(returncode, stderr, is_damage, tmp_path):
    assert isinstance(failure_of("read objects", returncode, stderr, tmp_path), Corrupt) is is_damage


@pytest.mark.parametrize(
    "stderr",
    [
        "git: merge-ort.c:2056: handle_content_merge: Assertion `(S_IFMT & a->mode) == (S_IFMT & b->mode)' failed.\n",
        "BUG: merge-ort.c:2056: unsupported object type in the tree\n",
    ],
)
def test_an_assertion_of_git_is_neither_damage_nor_a_kill(stderr, tmp_path):
    error = failure_of("merge", -signal.SIGABRT, stderr, tmp_path)
    assert type(error) is MeshError
    assert (error.message, error.fields) == (
        "git met a bug of its own before it could merge",
        {"place": "merge-ort.c:2056"},
    )


@pytest.mark.parametrize(
    ("stderr", "is_damage"),
    [
        ("fatal: bad config line 1 in file {}/config\n", True),
        ("fatal: bad config line 1 in file ./config\n", True),
        (
            "warning: unable to access './config': Permission denied\nfatal: unable to access 'config': Permission denied\n",
            True,
        ),
        ("fatal: unterminated line in {}/packed-refs: 503\n", True),
        ("fatal: unexpected line in ./packed-refs: x\n", True),
        ("fatal: couldn't read {}/packed-refs: Permission denied\n", True),
        ("fatal: bad config line 1 in file .gitmodules\n", False),
        ("fatal: bad numeric config value 'x' for 'diff.renamelimit': invalid unit\n", False),
        ("fatal: no such path a\nfatal: bad config line 1 in file ./config\n in main\n", False),
    ],
)
def test_only_the_replicas_own_config_and_references_are_its_damage(stderr, is_damage, tmp_path):
    assert isinstance(failure_of("read objects", 128, stderr.format(tmp_path), tmp_path), Corrupt) is is_damage
