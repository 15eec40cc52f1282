"""One node's clock jumps: it says so, takes no traffic and leaves the backups alone, until the clock is set."""

from __future__ import annotations

import json

from tests.e2e import clock_steps
from tests.e2e.cluster import git, running_cluster
from tests.e2e.raw import RECEIVE, send
from tests.e2e.waiting import wait_until

YEAR_S = 365 * 86_400


def test_a_node_whose_clock_jumps_stands_aside_until_it_is_set(tmp_path, work):
    clocks, target = tmp_path / "clocks", str(tmp_path / "backups")

    def backups():
        listed = cluster.meshnode("backup", "list", target, "--json", data=False).stdout
        return sorted(one["id"] for one in json.loads(listed))

    with running_cluster(tmp_path / "mesh", environment=clock_steps.environment(clocks)) as cluster:
        git("push", "--quiet", cluster.url(1, "team/app"), "HEAD:refs/heads/main", cwd=work)
        for _ in range(3):
            cluster.meshnode("backup", "create", target)
        before = backups()
        for seconds, how in ((-YEAR_S, "behind"), (YEAR_S, "ahead of")):
            clock_steps.set_ahead(clocks, cluster.pid(2), seconds)
            reason = f"its clock is {how} those of n1, n3"
            wait_until(
                lambda: reason in send(cluster.http_port(2), "GET", "/readyz").body.decode(),  # noqa: B023
                what="n2 says what is wrong",
            )
            assert [cluster.is_ready(node) for node in cluster.numbers] == [True, False, True]
        wait_until(lambda: reason in str(cluster.json("cluster", "status")["warnings"]), what="the others tell of it")
        git("push", "--quiet", cluster.url(1, "team/app"), "HEAD:refs/heads/meanwhile", cwd=work)
        refused = git("push", cluster.url(2, "team/app"), "HEAD:refs/heads/never", cwd=work, check=False)
        assert f"takes no writes, ask another one: {reason}" in refused.stderr
        begun = send(cluster.http_port(2), "POST", "/team/app.git/git-receive-pack", body=b"0000", headers=RECEIVE)
        assert (begun.status, reason in begun.body.decode()) == (503, True)

        cluster.meshnode("cluster", "settings", "set", f"backup.target={target}")
        wait_until(lambda: '"backup_ended"' in cluster.log(1) + cluster.log(3), what="another node makes a backup")
        assert backups()[:-1] == before
        assert '"backup_began"' not in cluster.log(2)

        clock_steps.set_ahead(clocks, cluster.pid(2), 0)
        cluster.wait_ready(2)
        git("push", "--quiet", cluster.url(2, "team/app"), "HEAD:refs/heads/afterwards", cwd=work)
        cluster.wait_consistent("team/app")
