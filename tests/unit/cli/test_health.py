"""What people are told of the cluster's health: `repo list --unhealthy`, and the checks of `doctor` that nodes answer."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from meshnode.auth.keys import load_private_key
from meshnode.base.errors import CatalogUnavailable
from meshnode.cli.blueprint import make_cluster_files, plan_local_cluster
from meshnode.cli.checks import Check, Status
from meshnode.cli.cluster_checks import FEW, check_cluster
from meshnode.cli.find_node import local_target
from meshnode.cli.layout import OPERATOR, Layout
from meshnode.cli.target import Target
from meshnode.cli.unhealthy import METHOD
from meshnode.core.applications import Application, Role
from meshnode.v1 import cluster_health_pb2 as pb
from meshnode.v1 import cluster_pb2
from tests.unit.cli.conftest import KeyShelf, find_base_port, run_cli
from tests.unit.cli.signed_server import ScriptedCluster, ScriptedNode

GET_STATUS = "/mesh.v1.ClusterService/GetStatus"
BEHIND = pb.UnhealthyRepository(
    name="demo/short", id="a" * 32, partition=7, condition=pb.REPOSITORY_CONDITION_SHORT_OF_COPIES,
    since_s=1_700_000_000, good=["n1", "n2"], wanted=3, faults=[pb.CopyFault(node="n3", cause="behind")],
    remedy="wait for the repair of n3",
)  # fmt: skip
LOST = pb.UnhealthyRepository(
    name="team/lost", id="b" * 32, condition=pb.REPOSITORY_CONDITION_UNREADABLE, since_s=1_700_000_000,
    since_start=True, wanted=3, remedy="start n1",
    faults=[
        pb.CopyFault(node="n1", cause="offline"),
        pb.CopyFault(node="n1", cause="broken", detail="a lock stays"),
        pb.CopyFault(cause="missing"),
    ],
)  # fmt: skip


@dataclass
class Scene:
    """A node that says what a test wants, a second one, and the cluster's directory."""

    layout: Layout
    node: ScriptedNode
    second: ScriptedNode
    target: Target

    def answer(self, *repositories: pb.UnhealthyRepository, page_size: int = 100) -> None:
        """Have these listed, in pages."""

        def page(body: bytes) -> pb.ListUnhealthyRepositoriesResponse:
            first = int(pb.ListUnhealthyRepositoriesRequest.FromString(body).page_token or 0)
            last = first + page_size
            return pb.ListUnhealthyRepositoriesResponse(
                repositories=repositories[first:last],
                next_page_token=str(last) if last < len(repositories) else "",
                complete=True,
            )

        self.node.answers[METHOD] = page

    def checks(
        self,
        *nodes: cluster_pb2.Node,
        backup: cluster_pb2.BackupStatus | None = None,
        stopped: tuple[str, ...] = (),
        catch_up_s: float = 60,
        repositories: int = 0,
    ) -> dict[str, Check]:
        """What `doctor` finds, by the name of the check."""
        self.node.answers[GET_STATUS] = lambda _: cluster_pb2.GetStatusResponse(
            nodes=nodes, backup=backup, repositories=repositories
        )
        return {check.name: check for check in check_cluster(self.target, stopped, catch_up_s=catch_up_s)}


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory, keys: KeyShelf) -> Iterator[Scene]:
    layout = Layout(tmp_path_factory.mktemp("health"))
    keys.fill(layout, 2)
    plan = plan_local_cluster(
        layout, node_count=2, base_port=find_base_port(str(layout)), catalog_url=f"sqlite://{layout.sqlite_file}"
    )
    cluster = make_cluster_files(layout, plan, None)
    operator = load_private_key(layout.operator_key)
    nodes = [
        ScriptedNode(one.node, load_private_key(layout.key_file(one.node)), address=one.grpc) for one in cluster.nodes
    ]
    application = Application(application=OPERATOR, role=Role.ADMINISTRATOR, public_keys=(operator.public_pem,))
    target = local_target(layout, cluster)
    with ScriptedCluster(nodes, [application], cluster.cluster_id):
        yield Scene(layout, *nodes, target)


@pytest.fixture
def scene(served: Scene) -> Scene:
    served.node.reset()
    served.second.reset()
    served.answer()
    return served


def test_repositories_that_are_not_well_are_listed_with_reason_time_and_remedy(scene: Scene) -> None:
    scene.answer(LOST, BEHIND, page_size=1)
    shown = run_cli("repo", "list", "--unhealthy", "--data", scene.layout.data)
    assert shown.exit_code == 0, shown.output
    worst, short = shown.stdout.splitlines()[1:]
    for part in (
        "unreadable",
        "before 2023-11-14T22:13:20Z",
        "0 of 3",
        "n1: offline, a lock stays; no node yet: missing",
    ):
        assert part in worst
    for part in ("demo/short", "short of copies", "2 of 3", "n3: behind", "wait for the repair of n3"):
        assert part in short
    answer = json.loads(run_cli("repo", "list", "--unhealthy", "--json", "--data", scene.layout.data).stdout)
    assert [(one["name"], one["condition"], one["since_or_earlier"]) for one in answer] == [
        ("team/lost", "unreadable", True),
        ("demo/short", "short of copies", False),
    ]
    assert answer[0]["faults"][2] == {"node": None, "cause": "missing", "detail": "", "since": None}
    only = run_cli("repo", "list", "--unhealthy", "--prefix", "team/", "--json", "--data", scene.layout.data)
    assert [one["name"] for one in json.loads(only.stdout)] == ["team/lost"]


def test_a_list_without_anything_says_that_all_is_well(scene: Scene) -> None:
    assert "all repositories are well" in run_cli("repo", "list", "--unhealthy", "--data", scene.layout.data).stdout


def test_doctor_fails_for_each_repository_that_is_not_well_and_names_it(scene: Scene) -> None:
    assert scene.checks()["repositories"].status is Status.OK
    scene.answer(LOST)
    found = scene.checks()["repositories"]
    assert found.status is Status.FAIL
    assert found.detail == "1 unreadable: team/lost"
    assert "repo list --unhealthy" in found.advice


def test_nobody_is_told_that_all_is_well_by_nodes_that_still_read_the_catalog(scene: Scene) -> None:
    asked = []
    scene.node.answers[METHOD] = lambda body: asked.append(body) or pb.ListUnhealthyRepositoriesResponse()
    found = scene.checks(catch_up_s=0)["repositories"]
    assert (found.status, len(asked)) == (Status.WARN, 1)
    assert "not all are known" in found.detail
    shown = run_cli("repo", "list", "--unhealthy", "--data", scene.layout.data)
    assert shown.stdout == "none so far\n"
    assert "there may be more" in shown.stderr
    scene.node.answers[METHOD] = lambda _: pb.ListUnhealthyRepositoriesResponse(repositories=[LOST])
    assert scene.checks(catch_up_s=0)["repositories"].detail == "1 or more unreadable: team/lost"


def test_doctor_waits_for_a_verdict_where_all_nodes_have_just_started(scene: Scene) -> None:
    pages = [
        pb.ListUnhealthyRepositoriesResponse(),
        pb.ListUnhealthyRepositoriesResponse(repositories=[LOST], complete=True),
    ]
    scene.node.answers[METHOD] = lambda _: pages.pop(0)
    assert scene.checks()["repositories"].status is Status.FAIL


def test_doctor_says_at_once_that_very_many_repositories_are_not_all_known_yet(scene: Scene) -> None:
    asked = []
    scene.node.answers[METHOD] = lambda body: asked.append(body) or pb.ListUnhealthyRepositoriesResponse()
    found = scene.checks(repositories=FEW, catch_up_s=3)["repositories"]
    assert (found.status, len(asked)) == (Status.WARN, 1)


def test_a_node_that_knows_all_repositories_is_asked_in_place_of_one_that_has_just_started(scene: Scene) -> None:
    scene.node.answers[METHOD] = lambda _: pb.ListUnhealthyRepositoriesResponse()
    scene.second.answers[METHOD] = lambda _: pb.ListUnhealthyRepositoriesResponse(repositories=[LOST], complete=True)
    assert scene.checks()["repositories"].detail == "1 unreadable: team/lost"
    shown = run_cli("repo", "list", "--unhealthy", "--data", scene.layout.data)
    assert ("team/lost" in shown.stdout, shown.stderr) == (True, "")


def test_copies_that_miss_the_last_writes_have_a_moment_to_catch_up(scene: Scene) -> None:
    answers = [[BEHIND], [BEHIND], []]
    scene.node.answers[METHOD] = lambda _: pb.ListUnhealthyRepositoriesResponse(
        repositories=answers.pop(0), complete=True
    )
    assert scene.checks()["repositories"].status is Status.OK
    scene.answer(BEHIND)
    assert scene.checks(catch_up_s=0)["repositories"].status is Status.FAIL


def test_nodes_are_judged_by_their_lease_what_is_wanted_of_them_and_their_own_word(scene: Scene) -> None:
    available, draining = cluster_pb2.NODE_STATE_AVAILABLE, cluster_pb2.NODE_STATE_DRAINING
    found = scene.checks(
        cluster_pb2.Node(id="n1", state=available, online=True),
        cluster_pb2.Node(id="n2", state=available),
        cluster_pb2.Node(id="n3", state=available),
        cluster_pb2.Node(id="n4", state=draining),
        cluster_pb2.Node(id="n5", state=available, online=True, problems=["its certificate has expired"]),
        cluster_pb2.Node(id="n6", state=available, online=True, warnings=["its certificate expires soon"]),
        stopped=("n3",),
    )
    assert {name: check.status for name, check in found.items()} == {
        "n1 online": Status.OK,
        "n2 online": Status.FAIL,
        "n3 online": Status.WARN,
        "n4 online": Status.WARN,
        "n5 online": Status.FAIL,
        "n6 online": Status.WARN,
        "repositories": Status.OK,
        "backup": Status.OK,
    }
    assert found["n5 online"].detail == "its certificate has expired"


@pytest.mark.parametrize(("ended_at_ms", "status"), [(0, Status.WARN), (1, Status.FAIL)])
def test_doctor_tells_what_is_wrong_with_backups(scene: Scene, ended_at_ms: int, status: Status) -> None:
    backup = cluster_pb2.BackupStatus(
        target="/b", ended_at_ms=ended_at_ms, warnings=["the last backup failed: no room"]
    )
    found = scene.checks(backup=backup)["backup"]
    assert (found.status, found.detail) == (status, "the last backup failed: no room")


def test_a_cluster_that_cannot_tell_is_no_healthy_one(scene: Scene) -> None:
    def fail(body: bytes) -> pb.ListUnhealthyRepositoriesResponse:
        del body
        raise CatalogUnavailable("no etcd member can be reached")

    scene.node.answers[METHOD] = fail
    assert scene.checks()["cluster"].status is Status.FAIL
