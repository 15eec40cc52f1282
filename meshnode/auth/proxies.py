"""Says whether gRPC calls go through a proxy that the environment names.

By itself gRPC sends everything there, calls to this very machine too, and knows neither `NO_PROXY` nor `*`, which other programs heed.

Source: doc/environment_variables.md of gRPC.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from ipaddress import ip_address, ip_network
from typing import Final

_PROXIES: Final = ("grpc_proxy", "https_proxy", "http_proxy")
"""The first that is set counts, be it empty."""
_EXCEPTIONS: Final = ("no_grpc_proxy", "no_proxy", "NO_PROXY")
"""Likewise."""
_OWN: Final = ("localhost", "127.0.0.0/8", "::1", "0.0.0.0", "::")  # noqa: S104 - nothing listens here


def proxy_variable(target: str, environment: Mapping[str, str]) -> str:
    """The variable that names the proxy for calls to host:port; "" where they go straight there."""
    variable = next((name for name in _PROXIES if name in environment), "")
    if not variable or not environment[variable].startswith("http://"):
        return ""
    listed = next((environment[name] for name in _EXCEPTIONS if name in environment), "")
    exceptions = [*_OWN, *(one.strip() for one in listed.lower().split(","))]
    return "" if any(_is_meant(target.lower(), one) for one in exceptions if one) else variable


def proxy_advice(*targets: str) -> str:
    """What to tell where this process calls one of them through a proxy; else ""."""
    variable = max((proxy_variable(target, os.environ) for target in targets), default="")
    return variable and f"calls go through the proxy that {variable} names; if they should not, set no_grpc_proxy='*'"


def _is_meant(target: str, exception: str) -> bool:
    if exception in {"*", target}:
        return True
    host = target.rpartition(":")[0].strip("[]")
    try:
        return ip_address(host) in ip_network(exception.strip("[]"), strict=False)
    except ValueError:
        return f".{host}".endswith(f".{exception.lstrip('*.')}")
