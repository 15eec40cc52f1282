"""A log file stays below its size, and the newest lines are all there, whole and in their order."""

from __future__ import annotations

import json
import os
import stat
import subprocess
import sys
from contextlib import contextmanager

import pytest

from meshnode.telemetry import log_writer
from tests.unit.telemetry.test_log_writer import LINES, disk_full_at, writer_for


@pytest.fixture
def log(tmp_path, monkeypatch):
    monkeypatch.setattr(log_writer, "FLUSH_S", 300.0)
    return tmp_path / "log"


@contextmanager
def writing(path, *, bytes_max=300, lost=None):
    """Gives what writes the lines of some numbers, one by one."""
    with path.open("ab") as file:
        writer = writer_for(file.fileno(), [] if lost is None else lost, bytes_max=bytes_max)

    def write(*numbers):
        for number in numbers:
            writer.put(LINES[number])
            writer.flush()

    try:
        yield write
    finally:
        writer.close()


def files(log):
    """What each file holds: the numbers of `LINES`, and other lines as they are."""
    return {
        path.name: [LINES.index(line) if line in LINES else line for line in path.read_bytes().splitlines(True)]
        for path in log.parent.iterdir()
        if path.is_file()
    }


@pytest.mark.parametrize(
    ("bytes_max", "count", "expected"),
    [
        (0, 4, {"log": [0, 1, 2, 3]}),
        (300, 3, {"log": [0, 1, 2]}),
        (300, 4, {"log.1": [0, 1, 2], "log": [3]}),
        (399, 8, {"log.1": [3, 4, 5], "log": [6, 7]}),
        (1, 1, {"log": [0]}),
        (1, 3, {"log.1": [1], "log": [2]}),
    ],
)
def test_a_full_file_takes_the_place_of_the_one_before(log, bytes_max, count, expected):
    with writing(log, bytes_max=bytes_max) as write:
        write(*range(count))
    assert files(log) == expected


def test_what_an_earlier_process_wrote_counts(log):
    log.write_bytes(LINES[0] + LINES[1] + b'{"ti')
    lost = []
    with writing(log, lost=lost) as write:
        write(2)
    assert (files(log), lost) == ({"log.1": [0, 1, b'{"ti'], "log": [2]}, [])


def test_nobody_may_read_the_new_file_who_could_not_read_the_old(log):
    log.touch(mode=0o600)
    with writing(log) as write:
        write(*range(4))
    assert stat.S_IMODE(log.stat().st_mode) == 0o600


def test_a_link_goes_on_leading_to_the_newest_lines(log):
    (link := log.with_name("link")).symlink_to(log)
    with writing(link) as write:
        write(*range(4))
    assert files(log) == {"log.1": [0, 1, 2], "log": [3], "link": [3]}


def test_a_file_that_somebody_has_truncated_has_room_again(log):
    with writing(log) as write:
        write(0, 1, 2)
        os.truncate(log, 0)
        write(3, 4)
    assert files(log) == {"log": [3, 4]}


def test_another_file_under_its_name_is_not_renamed(log):
    with writing(log) as write:
        write(0, 1, 2)
        log.rename(log.with_name("kept"))
        log.write_bytes(LINES[9])
        write(3)
    assert files(log) == {"kept": [0, 1, 2], "log": [9, 3]}


def test_a_file_that_was_deleted_comes_back_once_it_is_full(log):
    with writing(log) as write:
        write(0)
        log.unlink()
        write(1, 2, 3)
    assert files(log) == {"log": [3]}


def test_a_file_that_cannot_be_renamed_grows_and_says_so_once_each_time(log):
    earlier = log.with_name("log.1")
    with writing(log, bytes_max=200) as write:
        for first in (0, 4):
            earlier.mkdir()
            write(*range(first, first + 4))
            assert files(log) == {"log": [first, first + 1, b"log_not_rotated\n", first + 2, first + 3]}
            earlier.rmdir()
            write(9)
            assert files(log)["log"] == [9]
            earlier.unlink()
            os.truncate(log, 0)


@pytest.mark.parametrize("leave", [os.mkfifo, os.mkdir, lambda path: path.symlink_to("other")])
def test_lines_stay_in_the_old_file_while_no_new_one_can_be_made(log, leave):
    with writing(log) as write:
        write(0, 1, 2)
        log.rename(log.with_name("log.1"))
        leave(log)
        write(3)
        assert files(log) == {"log.1": [0, 1, 2, b"log_not_rotated\n", 3]}
        (log.rmdir if log.is_dir() else log.unlink)()
        write(4)
    assert files(log)["log"] == [4]


def test_the_new_file_does_not_begin_with_the_rest_of_a_line_that_a_full_disk_tore(log):
    lost = []
    with writing(log, lost=lost) as write, disk_full_at(250):
        write(0, 1, 2, 3)
    assert (files(log), lost) == ({"log.1": [0, 1, LINES[2][:50]], "log": [3, b"1 lost\n"]}, [1])


PROGRAM = """
import os, sys
from meshnode.telemetry import log_writer
from meshnode.telemetry.logs import configure_logging, flush_log, logger
log_writer.FLUSH_S = 300
configure_logging("info", file=sys.argv[1], file_bytes_max=1)
for number in range(3):
    logger("meshnode.test").info("counted", number=number)
    flush_log()
for fd in (1, 2):
    os.write(fd, b'{"number": "to %d"}\\n' % fd)
"""


@pytest.mark.parametrize(
    ("file", "redirection", "expected"),
    [
        ("", ">>log 2>&1", {"log.1": [1], "log": [2, "to 1", "to 2"]}),
        ("", ">out 2>log", {"log.1": [1], "log": [2, "to 2"], "out": ["to 1"]}),
        ("/dev/stderr", ">out 2>>log", {"log.1": [1], "log": [2, "to 2"], "out": ["to 1"]}),
        ("log", ">out 2>&1", {"log.1": [1], "log": [2], "out": ["to 1", "to 2"]}),
        ("", "2>&1 | cat >out", {"out": [0, 1, 2, "to 1", "to 2"]}),
    ],
)
def test_what_else_the_process_prints_to_the_file_goes_to_the_new_one(tmp_path, file, redirection, expected):
    command = ["/bin/sh", "-c", f'"$@" {redirection}', "sh", sys.executable, "-c", PROGRAM, file]
    subprocess.run(command, cwd=tmp_path, check=True)
    found = {path.name: path.read_text().splitlines() for path in tmp_path.iterdir()}
    assert {name: [json.loads(line)["number"] for line in lines] for name, lines in found.items()} == expected
