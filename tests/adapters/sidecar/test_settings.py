"""Configurations of foreign repositories are what git makes of them, however they were saved, and each text costs one process."""

from __future__ import annotations

import codecs

import pytest

from meshnode.base.errors import Corrupt
from meshnode.git.process.command import GitCommands
from meshnode.sidecar.foreign.settings import SHORT_BYTES_MAX, ForeignSettings

TEXT = "[Core]\n\tBare\n[receive]\n\tdenyDeletes = yes\n[include]\n\tpath = other\n"
SETTINGS = (("core.bare", "true"), ("receive.denydeletes", "yes"), ("include.path", "other"))
LONG = "#" * SHORT_BYTES_MAX + "\n"


class Counted(GitCommands):
    runs = 0

    async def run(self, *arguments, **options):
        self.runs += 1
        return await super().run(*arguments, **options)


def configured(path, data):
    path.mkdir(exist_ok=True)
    (path / "config").write_bytes(data)
    (path / "other").write_text("[core]\n\thooksPath = /evil\n")
    return path


@pytest.mark.parametrize("end", ["", LONG], ids=["short", "long"])
@pytest.mark.parametrize(("mark", "line_end"), [(b"", "\n"), (b"", "\r\n"), (codecs.BOM_UTF8, "\r\n")])
async def test_settings_are_the_same_however_the_file_was_saved(tmp_path, mark, line_end, end):
    repository = configured(tmp_path, mark + (TEXT + end).replace("\n", line_end).encode())
    assert await ForeignSettings(GitCommands()).read(repository) == SETTINGS


async def test_git_is_asked_once_for_each_text_and_never_where_there_is_none(tmp_path):
    settings = ForeignSettings(commands := Counted())
    assert await settings.read(tmp_path) == ()
    for name in ("a", "b", "c"):
        assert await settings.read(configured(tmp_path / name, TEXT.encode())) == SETTINGS
    assert commands.runs == 1
    assert await settings.read(configured(tmp_path / "a", b"[a]\nb = c\n")) == (("a.b", "c"),)


@pytest.mark.parametrize("end", ["", LONG], ids=["short", "long"])
async def test_a_text_that_git_cannot_read_is_refused_with_its_line(tmp_path, end):
    repository = configured(tmp_path, f"[core]\n[broken\n{end}".encode())
    with pytest.raises(Corrupt, match=r"line \d in file the repository/config"):
        await ForeignSettings(GitCommands()).read(repository)
