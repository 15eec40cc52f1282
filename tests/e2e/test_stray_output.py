"""Nothing but the node's own lines comes into its log, and nobody waits for it, whatever callers without a token send."""

from __future__ import annotations

import json
import os
import resource
import signal
import socket
import subprocess
import sys
from contextlib import contextmanager, suppress

import pytest

from tests.e2e.cluster import READY_S, running_cluster
from tests.e2e.command import ROOT

FORGED = b'\n{"level":"info","event":"forged"}\n'
HEADERS, SETTINGS, GOAWAY = 1, 4, 7
"""Source: RFC 9113, section 6."""


def frame(kind, payload, *, flags=0, stream=0):
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload


def call(cluster):
    """Bring gRPC to complain of a header, and to quote the caller; returns when it has hung up."""
    header = b"\0\x0cgrpc-timeout\x04soon"
    with socket.create_connection(("127.0.0.1", cluster.base_port), timeout=READY_S) as connection:
        connection.sendall(
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
            + frame(SETTINGS, b"")
            + frame(HEADERS, header, flags=5, stream=1)
            + frame(GOAWAY, bytes(4) + (2).to_bytes(4) + FORGED)
        )
        connection.shutdown(socket.SHUT_WR)
        with suppress(ConnectionResetError):
            while connection.recv(4_096):
                pass


@pytest.fixture(scope="module")
def stopped(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("stray") / "mesh", nodes=1) as cluster:
        cluster.down()
        yield cluster


@contextmanager
def serving(cluster, log, **settings):
    inherited = {name: value for name, value in os.environ.items() if name not in {"GRPC_VERBOSITY", "GRPC_TRACE"}}
    serve = [sys.executable, "-m", "meshnode", "serve", "--config", str(cluster.node_path(1) / "meshnode.toml")]
    with subprocess.Popen(serve, cwd=ROOT, env=inherited | settings, stdout=log, stderr=log) as node:
        try:
            cluster.wait_ready(1)
            yield node
        finally:
            node.kill()


def test_a_stranger_writes_no_line_of_the_log(stopped, tmp_path):
    with (tmp_path / "log").open("ab") as log, serving(stopped, log) as node:
        call(stopped)
        node.terminate()
        assert node.wait(READY_S) == 0
    events = [json.loads(line)["event"] for line in (tmp_path / "log").read_text().splitlines()]
    assert events[-1] == "node_stopped"
    assert "forged" not in events


def test_grpc_speaks_where_it_is_asked_to(stopped, tmp_path):
    with (tmp_path / "log").open("ab") as log, serving(stopped, log, GRPC_VERBOSITY="INFO"):
        call(stopped)
    said = (tmp_path / "log").read_bytes()
    assert b"grpc-timeout" in said
    assert FORGED in said


def test_calls_go_on_after_a_stranger_while_nobody_reads_the_log(stopped):
    reading, writing = os.pipe2(os.O_NONBLOCK)
    with open(reading, "rb"), open(writing, "wb") as log:  # noqa: PTH123 - descriptors
        with suppress(BlockingIOError):
            while True:
                os.write(writing, bytes(4_096))
        os.set_blocking(writing, True)
        with serving(stopped, log):
            call(stopped)
            assert [node["node"] for node in stopped.json("cluster", "status")["nodes"]] == ["n1"]


def test_a_node_that_crashes_says_so(stopped, tmp_path):
    with (tmp_path / "log").open("ab") as log, serving(stopped, log) as node:
        resource.prlimit(node.pid, resource.RLIMIT_CORE, (0, 0))
        node.send_signal(signal.SIGABRT)
        assert node.wait(READY_S) == -signal.SIGABRT
    assert "Fatal Python error: Aborted" in (tmp_path / "log").read_text()


def test_exceptions_that_nobody_can_catch_are_lines_of_the_log():
    script = """
import sys, threading
from meshnode.telemetry.logs import configure_logging
from meshnode.telemetry.stray_output import log_stray_errors
class Broken:
    def __del__(self):
        raise KeyError("at its end")
configure_logging("info")
log_stray_errors()
Broken()
for work in (sys.exit, lambda: 1 / 0):
    thread = threading.Thread(target=work, name="divider")
    thread.start()
    thread.join()
"""
    done = subprocess.run([sys.executable, "-c", script], cwd=ROOT, capture_output=True, timeout=READY_S, check=True)
    ignored, failed = map(json.loads, done.stderr.splitlines())
    assert (ignored["event"], ignored["level"]) == ("exception_ignored", "error")
    assert "KeyError: 'at its end'" in ignored["traceback"]
    assert (failed["event"], failed["thread_name"]) == ("thread_failed", "divider")
    assert "ZeroDivisionError" in failed["traceback"]
