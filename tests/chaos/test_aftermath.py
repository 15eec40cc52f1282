"""Which errors in the logs of a run are defects."""

from tests.chaos.aftermath import find_defects


def test_a_request_may_fail_only_where_it_found_a_damaged_replica():
    errors = [
        {"event": "git_request_failed", "request_id": "met damage"},
        {"event": "replica_damaged", "request_id": "met damage"},
        {"event": "task_failed", "request_id": "met damage"},
        {"event": "git_request_failed", "request_id": "another"},
        {"event": "replica_damaged"},
        {"event": "git_request_failed"},
    ]
    assert find_defects(errors) == {"git_request_failed": 2, "task_failed": 1}
