"""A push reads alike for its client whichever node it comes in at: the one that leads it, or another."""

from __future__ import annotations

import json
import re
import socket
import zlib
from http.client import HTTPResponse
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster, git
from tests.e2e.raw import RECEIVE, ZERO, Answer, push_commands, send
from tests.e2e.waiting import wait_until

CAPABILITIES = "report-status side-band-64k object-format=sha1"
LED = ('"small_push_led"', "ReceiveSmallPacks")
"""What the leader logs of a small push: the push, and the call that brought it."""


@pytest.fixture
def pushed(cluster: Cluster, name: str, work: Path) -> str:
    """A repository whose `main` has three other branches beside it; the commit they are all at."""
    branches = [f"main:refs/heads/{branch}" for branch in ("main", *(f"topic-{node}" for node in cluster.numbers))]
    git("push", "--quiet", cluster.url(1, name), *branches, cwd=work)
    return git("rev-parse", "main", cwd=work).stdout.strip()


def access_lines(cluster: Cluster, name: str, method: str) -> dict[int, dict]:
    """The last line of each node's log for a request of that method, as far as there is one."""
    found = {}
    for node in cluster.numbers:
        for line in (cluster.node_path(node) / "node.log").read_text().splitlines():
            if '"request_served"' in line and f'"{name}"' in line and method in line:
                found[node] = json.loads(line)
    return found


def same_text(answers: list[bytes]) -> set[bytes]:
    """The answers without what has to differ: the branch, and the generation that each made."""
    return {re.sub(rb"topic-\d|generation \d+", b"-", answer) for answer in answers}


def test_a_deletion_is_answered_while_its_client_keeps_the_request_open(
    cluster: Cluster, name: str, pushed: str
) -> None:
    answers = []
    for node in cluster.numbers:
        commands = push_commands((pushed, ZERO, f"refs/heads/topic-{node}"), capabilities=CAPABILITIES)
        head = f"POST /{name}.git/git-receive-pack HTTP/1.1\r\nHost: n{node}\r\nTransfer-Encoding: chunked\r\n"
        head += f"Content-Type: {RECEIVE['Content-Type']}\r\n\r\n{len(commands):x}\r\n"
        with socket.create_connection(("127.0.0.1", cluster.http_port(node)), timeout=60) as connection:
            connection.sendall(head.encode() + commands + b"\r\n")  # and never its last chunk
            with HTTPResponse(connection) as answer:
                answer.begin()
                assert answer.status == 200
                received = answer.read()
        assert f"ok refs/heads/topic-{node}".encode() in received
        answers.append(received)
    assert len(same_text(answers)) == 1, answers


def test_a_body_that_breaks_off_gets_the_same_reason(cluster: Cluster, name: str, pushed: str) -> None:
    answers = []
    for node in cluster.numbers:
        commands = push_commands((ZERO, pushed, f"refs/heads/new-{node}"), capabilities=CAPABILITIES)
        broken = zlib.compress(commands + b"PACK" + bytes(1_000), wbits=31)[:-9]
        answers.append(
            send(
                cluster.http_port(node),
                "POST",
                f"/{name}.git/git-receive-pack",
                body=broken,
                headers={**RECEIVE, "Content-Encoding": "gzip"},
            )
        )
    assert [answer.status for answer in answers] == [200] * cluster.nodes, answers
    assert all(b"unpack the compressed body ends early" in answer.body for answer in answers), answers
    assert len({re.sub(rb"new-\d", b"-", answer.body) for answer in answers}) == 1, answers


def test_both_nodes_log_one_request_and_one_generation(cluster: Cluster, name: str, pushed: str) -> None:
    def delete(node: int) -> Answer:
        body = push_commands((pushed, ZERO, f"refs/heads/topic-{node}"), capabilities=CAPABILITIES)
        return send(cluster.http_port(node), "POST", f"/{name}.git/git-receive-pack", body=body, headers=RECEIVE)

    answers = {node: delete(node) for node in cluster.numbers}
    (leader,) = {answer.headers["mesh-node"] for answer in answers.values()}
    front = next(node for node in cluster.numbers if f"n{node}" != leader)

    def lines() -> tuple[dict, dict, dict]:
        met = access_lines(cluster, name, '"method":"receive-pack"')[front]
        assert met["generation"] == answers[front].generation  # else it is still the line of the fixture's push
        request_id = met["request_id"]
        log = (cluster.node_path(int(leader[1:])) / "node.log").read_text().splitlines()
        led, asked = ([line for line in log if request_id in line and what in line] for what in LED)
        return met, json.loads(led[0]), json.loads(asked[0])

    met, led, asked = wait_until(lines, what="both nodes have written their lines")
    assert (met["forwarded_to"], led["actor"]) == (leader, met["actor"])
    assert met["generation"] == led["generation"] == asked["generation"]
    assert f"generation {met['generation']}\n".encode() in answers[front].body
