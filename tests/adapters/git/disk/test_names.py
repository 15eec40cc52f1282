"""Files by patterns: the same as pathlib finds."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from meshnode.git.disk.names import find_names

PATTERNS = ("a.lock", "refs/**/*.lock", "??/tmp_*", "refs/ab/.tmp-*", "*.lock/ab", "refs/*")
NAMES = ("refs", "ab", "a.lock", "tmp_1", ".tmp-1", "ü.lock", "[a].lock")


@pytest.mark.parametrize("seed", range(20))
def test_what_is_found_is_what_glob_finds(tmp_path: Path, seed: int) -> None:
    chance, directories = Random(seed), [tmp_path, tmp_path / "refs"]
    directories[1].mkdir()
    for _ in range(40):
        path = chance.choice(directories) / chance.choice(NAMES)
        if not path.exists():
            directories += [path] if chance.random() < 0.5 else []
            (path.mkdir if path in directories else path.touch)()
    expected = sorted(path for pattern in PATTERNS for path in tmp_path.glob(pattern))
    assert expected
    assert sorted(find_names(tmp_path, PATTERNS)) == expected


def test_a_link_that_leads_round_is_not_followed_and_what_is_gone_has_no_names(tmp_path: Path) -> None:
    (tmp_path / "refs").mkdir()
    (tmp_path / "refs/a.lock").touch()
    (tmp_path / "refs/round").symlink_to(tmp_path / "refs")
    assert find_names(tmp_path, ["refs/**/*.lock"]) == [tmp_path / "refs/a.lock"]
    assert find_names(tmp_path / "gone", PATTERNS) == []
