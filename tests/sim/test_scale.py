"""The calculation for many machines that OPERATIONS names."""

from __future__ import annotations

import pytest

from tests import scale


def figures(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, *arguments: str) -> dict[str, str]:
    monkeypatch.setattr("sys.argv", ["scale", *arguments])
    assert scale.main() == 0
    rows = capsys.readouterr().out.partition("\n\n")[0].splitlines()
    return {row[:38].strip(): row[38:].split()[0] for row in rows}


def test_a_cluster_ends_where_its_partitions_or_its_catalog_do(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def clusters(*arguments: str) -> str:
        return figures(capsys, monkeypatch, *arguments)["clusters, each with its own catalog"]

    assert clusters("--nodes", "10", "--repositories", "100000", "--writes", "3000") == "1"
    assert clusters("--nodes", "1000", "--repositories", "100000") == "11"
    assert int(clusters("--nodes", "10", "--repositories", "10000000")) in range(2, 5)
    assert clusters("--nodes", "10", "--repositories", "1000", "--writes", "15000") == "5"
