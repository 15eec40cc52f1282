"""A server takes the open files that it may have, and says where they are few."""

import resource
from unittest.mock import Mock

import pytest

from meshnode.open_files import allow_open_files, connections_max


@pytest.mark.parametrize(
    ("soft", "hard", "after", "warnings"),
    [
        (1_024, 524_288, 65_536, []),
        (1_024, 8_192, 8_192, []),
        (1_024, 4_096, 4_096, ["few_open_files"]),
        (100_000, 524_288, 100_000, []),
    ],
)
def test_the_soft_limit_rises_and_never_falls(monkeypatch, caplog, *, soft, hard, after, warnings):
    limits = {resource.RLIMIT_NOFILE: (soft, hard)}
    monkeypatch.setattr(resource, "getrlimit", limits.__getitem__)
    monkeypatch.setattr(resource, "setrlimit", limits.__setitem__)
    allow_open_files()
    assert limits == {resource.RLIMIT_NOFILE: (after, hard)}
    assert caplog.messages == warnings


@pytest.mark.parametrize("error", [ValueError("not allowed to raise maximum limit"), OSError(38, "not implemented")])
def test_a_server_that_may_not_raise_it_goes_on_and_says_so(monkeypatch, caplog, error):
    monkeypatch.setattr(resource, "getrlimit", lambda _: (1_024, 524_288))
    monkeypatch.setattr(resource, "setrlimit", Mock(side_effect=error))
    allow_open_files()
    assert [(record.message, record.limit) for record in caplog.records] == [("few_open_files", 1_024)]


@pytest.mark.parametrize(("limit", "each"), [(1_024, 384), (65_536, 24_576), (1 << 30, 24_576)])
def test_both_ports_together_leave_files_to_the_disk(monkeypatch, limit, each):
    monkeypatch.setattr(resource, "getrlimit", lambda _: (limit, limit))
    assert connections_max() == each
