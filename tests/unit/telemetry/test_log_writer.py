"""Whoever logs does not wait for the log, and what reaches it is whole lines in their order."""

from __future__ import annotations

import fcntl
import json
import os
import resource
import select
import subprocess
import sys
from contextlib import contextmanager

import pytest

from meshnode.telemetry import log_writer
from meshnode.telemetry.log_writer import LogWriter

LINES = [b"%099d\n" % number for number in range(1_000)]


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    monkeypatch.setattr(log_writer, "FLUSH_S", 300.0)


def tell(event, fields):
    return b"%d lost\n" % fields["lines"] if event == "log_lines_lost" else f"{event}\n".encode()


def writer_for(fd, lost, **options):
    return LogWriter(fd, lost.append, tell, **options)


@contextmanager
def narrow_pipe(lost, *, is_blocking=True):
    """A writer whose pipe holds one page, and its other end."""
    out, into = os.pipe()
    fcntl.fcntl(into, fcntl.F_SETPIPE_SZ, select.PIPE_BUF)
    os.set_blocking(into, is_blocking)
    writer = writer_for(into, lost)
    os.close(into)
    with open(out, "rb") as reader:  # noqa: PTH123 - a descriptor
        yield writer, reader


@contextmanager
def disk_full_at(size):
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size, limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)


@pytest.mark.parametrize("is_blocking", [True, False])
def test_lines_wait_for_a_reader_that_comes_late(is_blocking):
    lost = []
    with narrow_pipe(lost, is_blocking=is_blocking) as (writer, reader):
        for line in LINES:
            writer.put(line)
        writer.close()
        assert (reader.readlines(), lost) == (LINES, [])


def test_no_more_than_the_limit_waits_and_the_log_says_how_many_lines_are_missing(monkeypatch):
    monkeypatch.setattr(log_writer, "WAITING_BYTES_MAX", 10_000)
    lost = []
    with narrow_pipe(lost) as (writer, reader):
        for line in LINES:
            writer.put(line)
        writer.close()
        in_pipe = fcntl.fcntl(reader, fcntl.F_GETPIPE_SZ) // 100
        found = reader.readlines()
    kept = [line for line in found if not line.endswith(b"lost\n")]
    assert 100 <= len(kept) <= 100 + in_pipe
    assert kept == sorted(set(kept) & set(LINES))
    assert sum(int(line.split()[0]) for line in found if line not in kept) == sum(lost) == len(LINES) - len(kept)


def test_lines_that_were_written_make_room_for_others(tmp_path, monkeypatch):
    monkeypatch.setattr(log_writer, "WAITING_BYTES_MAX", 150)
    with (tmp_path / "log").open("ab") as file:
        writer = writer_for(file.fileno(), [])
    for line in LINES[:3]:
        writer.put(line)
        writer.flush()
    writer.close()
    assert (tmp_path / "log").read_bytes() == b"".join(LINES[:3])


def test_a_pipe_gets_whole_lines_in_pieces_that_another_writer_cannot_tear(monkeypatch):
    pieces, write = [], os.write
    monkeypatch.setattr(os, "write", lambda fd, data: pieces.append(bytes(data)) or write(fd, data))
    long = b"x" * 10_000 + b"\n"
    with narrow_pipe([]) as (writer, reader):
        for line in [*LINES[:500], long, *LINES[500:]]:
            writer.put(line)
        writer.close()
        assert reader.readlines() == [*LINES[:500], long, *LINES[500:]]
    assert all(piece == long or (len(piece) <= select.PIPE_BUF and len(piece) % 100 == 0) for piece in pieces)


@pytest.mark.parametrize(("room", "kept"), [(0, 0), (50, 1), (100, 1), (101, 2)])
def test_a_line_of_which_a_full_disk_took_a_part_is_finished_before_the_next(tmp_path, room, kept):
    lost = []
    with (tmp_path / "log").open("ab") as file:
        writer = writer_for(file.fileno(), lost)
    with disk_full_at(room):
        for line in LINES[:3]:
            writer.put(line)
        writer.flush()
        writer.put(LINES[3])
        writer.flush()
    writer.put(LINES[4])
    writer.flush()
    writer.close()
    assert (tmp_path / "log").read_bytes() == b"".join([*LINES[:kept], LINES[4], b"%d lost\n" % (4 - kept)])
    assert sum(lost) == 4 - kept


@pytest.mark.parametrize(("left", "gap"), [(b"", b""), (b"whole\n", b""), (b'{"ti', b"\n"), (bytes(9), b"\n")])
def test_the_first_line_does_not_continue_what_a_power_cut_left(tmp_path, left, gap):
    (tmp_path / "log").write_bytes(left)
    with (tmp_path / "log").open("ab") as file:
        writer = writer_for(file.fileno(), [])
    writer.put(LINES[0])
    writer.flush()
    writer.close()
    assert (tmp_path / "log").read_bytes() == left + gap + LINES[0]


def test_lines_are_counted_when_the_reader_has_gone():
    lost = []
    with narrow_pipe(lost) as (writer, _):
        pass
    writer.put(LINES[0])
    writer.flush()
    writer.close()
    assert lost == [1]


PROGRAM = """
from meshnode.telemetry import log_writer
from meshnode.telemetry.logs import configure_logging, logger
log_writer.FLUSH_S = {flush_s}
configure_logging("info")
for number in range(5_000):
    logger("meshnode.test").info("counted", number=number)
"""


def test_a_process_writes_its_last_lines_before_it_ends():
    done = subprocess.run([sys.executable, "-c", PROGRAM.format(flush_s=300)], capture_output=True, check=True)
    assert [json.loads(line)["number"] for line in done.stderr.splitlines()] == list(range(5_000))


def test_a_process_ends_although_nobody_reads_its_log():
    with subprocess.Popen([sys.executable, "-c", PROGRAM.format(flush_s=0.01)], stderr=subprocess.PIPE) as process:
        assert process.wait(timeout=120) == 0


def test_a_process_without_standard_error_runs():
    subprocess.run(
        ["/bin/sh", "-c", 'exec "$@" 2>&-', "sh", sys.executable, "-c", PROGRAM.format(flush_s=1)], check=True
    )
