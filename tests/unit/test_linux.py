"""The system calls do what Python's own do where it has them."""

from __future__ import annotations

import os
import select
import signal
import subprocess

import pytest

from meshnode.linux import memfd_create, pidfd_open, pidfd_send_signal


def test_a_process_is_signalled_and_waited_for_by_its_descriptor() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child, os.fdopen(pidfd_open(child.pid)) as named:
        assert not os.get_inheritable(named.fileno())
        assert select.select([named], [], [], 0)[0] == []
        pidfd_send_signal(named.fileno(), signal.SIGTERM)
        assert select.select([named], [], [], 60)[0] == [named]
        assert child.wait() == -signal.SIGTERM
        with pytest.raises(ProcessLookupError):
            pidfd_send_signal(named.fileno(), signal.SIGTERM)


def test_a_number_that_is_no_pid_names_no_other_process() -> None:
    with pytest.raises(ProcessLookupError):
        pidfd_open((1 << 31) - 1)
    with pytest.raises(OverflowError):
        pidfd_open((1 << 32) + os.getpid())


def test_a_file_in_memory_holds_what_is_written_and_is_not_inherited() -> None:
    with os.fdopen(memfd_create("test"), "w+b") as file:
        file.write(b"text")
        file.seek(0)
        assert (file.read(), os.get_inheritable(file.fileno())) == (b"text", False)
