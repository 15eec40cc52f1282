"""A module that is started is of this very program, and of Python's own library."""

from __future__ import annotations

import site
from pathlib import Path

import pytest

import meshnode
from meshnode.git.process.python_module import module_environment


def test_the_way_to_the_package_is_given_only_where_python_would_not_find_it(monkeypatch: pytest.MonkeyPatch) -> None:
    home = str(Path(meshnode.__file__).parents[1])
    monkeypatch.setenv("PYTHONPATH", "/more")
    monkeypatch.setattr(site, "getsitepackages", list)
    assert module_environment()["PYTHONPATH"] == f"{home}:/more"
    monkeypatch.setattr(site, "getsitepackages", lambda: [home])
    assert module_environment()["PYTHONPATH"] == "/more"
