"""A disk that will not say whether a file is there is never taken to say no, whichever Python asks it."""

import ast
import errno
import os
from pathlib import Path
from unittest.mock import patch

import pytest

import meshnode
from meshnode.presence import is_directory, is_file, is_link, is_taken, is_there, paths_in

QUESTIONS = (is_there, is_taken, is_directory, is_file, is_link, paths_in)
HIDING = {"exists", "lexists", "is_dir", "isdir", "is_file", "isfile", "is_symlink", "islink", "glob", "rglob"}
NO_PATHS = {"entry", "member"}
"""Of `os.scandir` and of an archive."""


@pytest.mark.parametrize(
    ("name", "true"),
    [
        ("", {is_there, is_taken, is_directory, paths_in}),
        ("file", {is_there, is_taken, is_file}),
        ("link", {is_there, is_taken, is_file, is_link}),
        ("dangling", {is_taken, is_link}),
        ("loop", {is_taken, is_link}),
        ("gone", set()),
        ("file/below", set()),
    ],
)
def test_what_a_name_is(tmp_path, name, true):
    (tmp_path / "file").touch(mode=0)
    for link, target in {"link": "file", "dangling": "gone", "loop": "loop"}.items():
        (tmp_path / link).symlink_to(target)
    assert {ask for ask in QUESTIONS if ask(tmp_path / name)} == true


def test_no_file_has_a_zero_in_its_name():
    assert not is_there("a\0b")


def test_a_listing_is_sorted_and_has_hidden_names(tmp_path):
    for name in ("b.idx", ".c.idx", "a.idx", "a.IDX"):
        (tmp_path / name).touch()
    assert paths_in(tmp_path, "*.idx") == [tmp_path / name for name in (".c.idx", "a.idx", "b.idx")]


@pytest.mark.parametrize("number", [errno.EIO, errno.EACCES, errno.ENOMEM, errno.ESTALE])
@pytest.mark.parametrize("ask", QUESTIONS)
def test_an_error_is_no_answer(tmp_path, ask, number):
    error = OSError(number, "will not say")
    with patch.object(os, "stat", side_effect=error), patch.object(os, "listdir", side_effect=error):
        with pytest.raises(OSError, match="will not say"):
            ask(tmp_path)


def test_the_product_asks_in_no_other_way():
    found = [
        f"{path.name}:{node.lineno}: {ast.unparse(node)}"
        for path in Path(meshnode.__file__).parent.rglob("*.py")
        for node in ast.walk(ast.parse(path.read_bytes()))
        if isinstance(node, ast.Call)
        and isinstance(node.func, ast.Attribute)
        and node.func.attr in HIDING
        and ast.unparse(node.func.value) not in NO_PATHS
    ]
    assert found == []
