"""Reads the pages that a node has for machines, over HTTP or HTTPS.

They hold no secret and are not acted upon, so a certificate that this machine does not trust keeps nobody from reading them;
what is wrong with it is told beside the page, since git refuses it.
"""

from __future__ import annotations

import http.client
import ssl
import time
from collections.abc import Mapping
from typing import Final
from urllib.parse import urlsplit

from meshnode.base.quick_dataclass import dataclass

_PAGE_BYTES_MAX: Final = 1 << 16


@dataclass(frozen=True, kw_only=True, slots=True)
class Page:
    """An answer."""

    status: int
    headers: Mapping[str, str]
    lines: tuple[str, ...]
    asked_at: float
    """Seconds since 1970, as `time.time()`."""
    answered_at: float
    distrust: str = ""
    """Why this machine takes the node's certificate for nobody's; "" where it trusts it, and without one."""


def read_page(url: str, path: str, *, timeout_s: float) -> Page:
    """Read `path` of the node at `url`.

    Raises:
        OSError, http.client.HTTPException, ValueError: there is no answer, or `url` is none.
    """
    parts = urlsplit(url)
    host, port = parts.hostname or "", parts.port
    if parts.scheme != "https":
        return _read(http.client.HTTPConnection(host, port, timeout=timeout_s), path)
    context = ssl.create_default_context()
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Python 3.13 and later ask more of a certificate than git does
    try:
        return _read(http.client.HTTPSConnection(host, port, timeout=timeout_s, context=context), path)
    except ssl.SSLCertVerificationError as error:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        connection = http.client.HTTPSConnection(host, port, timeout=timeout_s, context=context)
        return _read(connection, path, distrust=error.verify_message)


def _read(connection: http.client.HTTPConnection, path: str, *, distrust: str = "") -> Page:
    try:
        asked_at = time.time()
        connection.request("GET", path)
        answer = connection.getresponse()
        answered_at = time.time()
        return Page(
            status=answer.status,
            headers={name.lower(): value for name, value in answer.getheaders()},
            lines=tuple(answer.read(_PAGE_BYTES_MAX).decode(errors="replace").splitlines()),
            asked_at=asked_at,
            answered_at=answered_at,
            distrust=distrust,
        )
    finally:
        connection.close()
