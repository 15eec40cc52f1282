"""Addresses that a client is made with: wrong ones are told at once, and as errors of this project."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from meshnode.auth.registry import application_issuer
from meshnode.auth.tokens import TokenSigner
from meshnode.base.errors import InvalidRequest
from meshnode.client.nodes import NodeAddress, Nodes, read_cluster_file
from meshnode.core.placement import leader_rank
from meshnode.engine.ground.system import SystemClock
from tests.unit.rpc.harness import key_of


def make(address: NodeAddress) -> Nodes:
    return Nodes([address], TokenSigner(application_issuer("ci"), key_of("ci"), SystemClock()))


@pytest.mark.parametrize(
    "url",
    [
        "", "localhost", "127.0.0.1:7777", "ftp://a:1", "http://a", "http://:1", "http://a:1/path",
        "http://[::1", "http://a:99999", "http://a:port", "http://a:0", "https://a:1",
    ],
)  # fmt: skip
def test_url_that_is_no_address_is_refused(url: str) -> None:
    with pytest.raises(InvalidRequest) as refused:
        make(NodeAddress(node="n1", url=url, public_key=key_of("n1").public_pem))
    assert refused.value.fields["url"] == url


@pytest.mark.parametrize("url", ["http://127.0.0.1:7777", "http://[::1]:7777/", "http://node.example:1"])
def test_url_of_a_host_and_a_port_will_do(url: str) -> None:
    make(NodeAddress(node="n1", url=url, public_key=key_of("n1").public_pem))


def test_key_and_id_are_looked_at_before_anything_is_sent() -> None:
    for node, key in (("N 1", key_of("n1").public_pem), ("n1", "no key")):
        with pytest.raises(InvalidRequest):
            make(NodeAddress(node=node, url="http://127.0.0.1:7777", public_key=key))


def test_a_cluster_file_is_read_for_nodes_that_speak_tls_too(tmp_path: Path) -> None:
    file = tmp_path / "cluster.json"
    file.write_text(
        json.dumps({"nodes": [{"node": "n1", "grpc": "node1:7777", "public_key": key_of("n1").public_pem}]})
    )
    assert [read_cluster_file(file)[0].url, read_cluster_file(file, is_tls=True)[0].url] == [
        "http://node1:7777",
        "https://node1:7777",
    ]


async def test_writes_go_to_the_likely_leader_and_reads_to_others_unless_these_failed() -> None:
    addresses = [
        NodeAddress(node=node, url="http://127.0.0.1:7777", public_key=key_of("n1").public_pem)
        for node in ("n1", "n2", "n3")
    ]
    nodes = Nodes(addresses, TokenSigner(application_issuer("ci"), key_of("ci"), SystemClock()))
    first, second, third = sorted(("n1", "n2", "n3"), key=lambda node: leader_rank("a/b", node))

    def asked(*, is_write):
        return [nodes.node_of(channel) for channel in nodes.by_rank("a/b", is_write=is_write)]

    assert (asked(is_write=True), asked(is_write=False)) == ([first, second, third], [third, second, first])
    nodes.put_last(next(nodes.by_rank("a/b", is_write=True)))
    assert asked(is_write=True) == [second, third, first]
    await nodes.close()
