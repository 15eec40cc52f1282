"""An undo is told as done only where all have come back."""

from click.testing import CliRunner

from meshnode.cli import migrate
from meshnode.cli.layout import Layout
from meshnode.cli.sidecar import prepare
from meshnode.v1 import migration_pb2 as pb


def test_one_that_did_not_come_back_is_found_beyond_the_first_page(tmp_path, monkeypatch):
    pages = {
        "": pb.GetMigrationStatusResponse(repositories=[{"name": "a/a", "state": "undone"}], next_page_token="2"),
        "2": pb.GetMigrationStatusResponse(repositories=[{"name": "a/b", "state": "moved", "reason": "no room"}]),
    }
    monkeypatch.setattr(migrate, "ask", lambda _, __, request, *___, **____: pages[getattr(request, "page_token", "")])
    prepare(Layout(tmp_path), None, None)
    done = CliRunner().invoke(migrate.undo, ["a/a", "a/b", "--data", str(tmp_path)])
    assert "not all came back (first=a/b, reason=no room" in str(done.exception)
