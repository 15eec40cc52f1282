"""Repositories come from another Git server, which here is the cluster itself: its nodes are told that they may go there."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster, git, list_refs, running_cluster
from tests.e2e.waiting import wait_until


@pytest.fixture(scope="module")
def importing(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    environment = {"MESHNODE_IMPORTS__ALLOWED_NETWORKS": "127.0.0.1", "MESHNODE_IMPORTS__MIRROR_INTERVAL_MS": "1000"}
    with running_cluster(tmp_path_factory.mktemp("imports") / "mesh", environment=environment) as running:
        yield running


def test_repositories_are_imported_by_one_and_by_list(importing: Cluster, source: Path, tmp_path: Path) -> None:
    url = importing.url(1, "over/there")
    git("push", "--quiet", "--mirror", url, cwd=source)
    for number in range(3):  # whichever node leads the write
        name = f"over/here-{number}"
        assert "imported" in importing.meshnode("repo", "import", url, name).stdout
        assert list_refs(importing.url(2, name)) == list_refs(url)
    wishes = tmp_path / "list.txt"
    wishes.write_text(
        f"# what to bring\n{url} over/here-1\n{url} Von drüben/eins\n{importing.url(1, 'over/none')} over/none\n"
    )
    done = importing.meshnode("repo", "import", "--from-list", str(wishes), "--json", check=False)
    assert done.returncode == 1
    outcomes = {one["name"]: (one["outcome"], one["detail"]) for one in json.loads(done.stdout)}
    assert outcomes["over/here-1"] == ("exists", "")
    assert outcomes["Von drüben/eins"] == ("imported", "")
    assert outcomes["over/none"][0] == "failed"
    assert "no such repository" in outcomes["over/none"][1]
    taken = importing.meshnode("repo", "import", url, "over/here-1", check=False)
    assert (taken.returncode, "the name is taken" in taken.stderr) == (5, True)


def test_a_mirror_follows_until_it_is_detached(importing: Cluster, work: Path) -> None:
    url, mirror = importing.url(1, "over/source"), importing.url(2, "over/mirror")
    git("push", "--quiet", url, "main", cwd=work)
    importing.meshnode("repo", "import", "--mirror", url, "over/mirror")
    git("push", "--quiet", url, "main:topic", cwd=work)
    wait_until(lambda: list_refs(mirror) == list_refs(url), what="the mirror has the new branch")
    for count in (2_000, 2_001):
        (work / "long").write_text("".join(f"{number}\n" for number in range(count)))
        git("add", "long", cwd=work)
        git("commit", "--quiet", "--message", "later", cwd=work)
    for tip in ("main~1", "main", "main~1"):  # on, on by a delta, and back to what is there already
        git("push", "--quiet", "--force", url, f"{tip}:topic", cwd=work)
        wait_until(lambda: list_refs(mirror) == list_refs(url), what=f"the mirror follows to {tip}")
    refused = git("push", mirror, "main:mine", cwd=work, check=False)
    assert "follows another server" in refused.stderr
    assert [one["url"] for one in importing.json("repo", "mirrors")] == [url]
    importing.meshnode("repo", "detach", "over/mirror")
    git("push", "--quiet", mirror, "main:mine", cwd=work)
