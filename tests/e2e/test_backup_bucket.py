"""Backups of a real cluster to an S3 server that lets nothing be changed or deleted, and that goes away in the middle."""

import json
import os
import subprocess
import sys
import threading
from contextlib import contextmanager

from moto.server import DomainDispatcherApplication, create_backend_app
from werkzeug.serving import make_server

from tests.e2e.cluster import git, list_refs, running_cluster
from tests.e2e.raw import send

TARGET = "s3://backups/mesh"


class AppendOnly:
    """Stands before moto: each name is written once and stays. Conditions of requests are not looked at."""

    def __init__(self):
        self._s3 = DomainDispatcherApplication(create_backend_app)
        self.written = set()
        self.on_manifest = None
        """Called in place of writing a manifest, the last file of a backup; the request fails."""

    def __call__(self, environ, start_response):
        method, path = environ["REQUEST_METHOD"], environ["PATH_INFO"]
        environ.pop("HTTP_IF_NONE_MATCH", None)
        status = ""
        if method == "DELETE" or "delete" in environ["QUERY_STRING"] or (method == "PUT" and path in self.written):
            status = "403 Forbidden"
        elif method == "PUT" and "/mesh/backups/" in path and self.on_manifest is not None:
            self.on_manifest()
            status = "503 Service Unavailable"
        if status:
            environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
            start_response(status, [("Content-Length", "0")])
            return []
        if method == "PUT":
            self.written.add(path)
        return self._s3(environ, start_response)


@contextmanager
def serving(application):
    server = make_server("127.0.0.1", 0, application, threaded=True)
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    try:
        assert send(server.port, "PUT", "/backups").status == 200
        yield {
            "AWS_ACCESS_KEY_ID": "tests",
            "AWS_SECRET_ACCESS_KEY": "tests",
            "AWS_REGION": "us-east-1",
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{server.port}",
        }
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


def test_the_last_good_backup_stands_whatever_ends_a_run_and_nothing_is_written_twice(work, tmp_path):
    bucket = AppendOnly()
    with (
        serving(bucket) as environment,
        running_cluster(tmp_path / "mesh", nodes=1, environment=environment) as cluster,
    ):

        def backups():
            return [
                one["id"] for one in json.loads(cluster.meshnode("backup", "list", TARGET, "--json", data=False).stdout)
            ]

        git("push", "--quiet", cluster.url(1, "team/app"), "main", cwd=work)
        assert cluster.json("backup", "create", TARGET)["ok"]
        good, then = backups(), list_refs(cluster.url(1, "team/app"))
        git("push", "--quiet", cluster.url(1, "team/app"), "main:refs/heads/later", cwd=work)

        command = [sys.executable, "-m", "meshnode", "backup", "create", TARGET, "--data", str(cluster.data)]
        with subprocess.Popen(command, env={**os.environ, **environment}, stderr=subprocess.DEVNULL) as run:
            bucket.on_manifest = run.kill
        assert run.returncode < 0
        bucket.on_manifest = lambda: None
        gone = cluster.meshnode("backup", "create", TARGET, check=False)
        assert (gone.returncode != 0, "the bucket failed" in gone.stderr, "Traceback" in gone.stderr) == (
            True,
            True,
            False,
        )
        assert backups() == good
        cluster.meshnode("restore", TARGET, "team/app", "--as", "team/then")
        assert list_refs(cluster.url(1, "team/then")) == then

        bucket.on_manifest = None
        assert cluster.json("backup", "create", TARGET)["ok"]
        pruned = cluster.meshnode("backup", "prune", TARGET, "--keep", "1", "--keep-for", "0s", data=False, check=False)
        assert (pruned.returncode != 0, "refuses these credentials" in pruned.stderr) == (True, True), pruned.stderr
        assert len(backups()) == 2
        assert json.loads(cluster.meshnode("backup", "verify", TARGET, "--all", "--json", data=False).stdout)["ok"]
        cluster.meshnode("restore", TARGET, "team/app", "--as", "team/now")
        assert list_refs(cluster.url(1, "team/now")) == list_refs(cluster.url(1, "team/app"))
