"""Calls to nodes go through a proxy where the environment says so, and only there."""

from __future__ import annotations

import asyncio
import os

import grpc
import pytest

from meshnode.auth.channel import HEALTH, channel_options, dial
from meshnode.auth.proxies import proxy_advice, proxy_variable

PROXY = "http://proxy.example:3128"


@pytest.mark.parametrize(
    ("target", "more", "variable"),
    [
        ("node1:7777", {}, "http_proxy"),
        ("node1:7777", {"https_proxy": PROXY}, "https_proxy"),
        ("node1:7777", {"https_proxy": PROXY, "grpc_proxy": PROXY}, "grpc_proxy"),
        ("node1:7777", {"grpc_proxy": ""}, ""),
        ("node1:7777", {"https_proxy": "socks5://proxy.example:1080"}, ""),
        *((own, {}, "") for own in ("127.0.0.1:1", "127.9.9.9:1", "[::1]:1", "LOCALHOST:1", "0.0.0.0:1")),
        ("notlocalhost:1", {}, "http_proxy"),
        ("node1:7777", {"no_proxy": "*"}, ""),
        ("node1:7777", {"NO_PROXY": "other, NODE1"}, ""),
        ("node1:7777", {"no_proxy": "node1:7777"}, ""),
        ("node1:7777", {"no_proxy": "node1:7780,,node,."}, "http_proxy"),
        ("node1:7777", {"no_proxy": "*", "no_grpc_proxy": "other"}, "http_proxy"),
        *(("a.git.example:1", {"no_proxy": one}, "") for one in ("example", ".git.example", "*.example")),
        ("10.1.2.3:1", {"no_proxy": "10.1.0.1/16"}, ""),
        ("10.2.2.3:1", {"no_proxy": "10.1.0.0/16,fd00::/8"}, "http_proxy"),
        *(("[fd00::1]:1", {"no_proxy": one}, "") for one in ("fd00::/8", "[fd00::1]", "fd00:0::1")),
    ],
)
def test_the_variable_that_counts(target: str, more: dict[str, str], variable: str) -> None:
    assert proxy_variable(target, {"http_proxy": PROXY, **more}) == variable
    assert proxy_variable(target, {name: value for name, value in more.items() if value != PROXY}) == ""


async def test_a_node_elsewhere_is_still_called_through_the_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    asked = []

    async def refuse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        asked.append(await reader.readline())
        writer.write(b"HTTP/1.1 403 Forbidden\r\n\r\n")
        writer.close()

    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    assert proxy_advice("node1.invalid:7777") == ""
    async with await asyncio.start_server(refuse, "127.0.0.1", 0) as proxy:
        monkeypatch.setenv("https_proxy", f"http://127.0.0.1:{proxy.sockets[0].getsockname()[1]}")
        async with dial("node1.invalid:7777", None, channel_options(60_000)) as channel:
            with pytest.raises(grpc.aio.AioRpcError):
                await channel.unary_unary(HEALTH)(b"", timeout=60)
    assert asked[0].startswith(b"CONNECT node1.invalid:7777 ")
    assert "https_proxy" in proxy_advice("127.0.0.1:7777", "node1.invalid:7777")
    assert proxy_advice("127.0.0.1:7777") == ""
