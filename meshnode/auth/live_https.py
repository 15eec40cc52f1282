"""The certificate that this node shows to HTTPS clients; renewed without a restart.

A listener has one context for as long as it listens. At each handshake that one hands over to the context of the newest
certificate: to load a new pair into a context that has one would leave the old pair there where their keys are of two kinds.
"""

from __future__ import annotations

import os
import ssl
from typing import Final

from meshnode.auth.live_certificate import LiveCertificate
from meshnode.auth.tls import Pems
from meshnode.base.errors import InvalidRequest
from meshnode.base.quick_dataclass import dataclass
from meshnode.linux import memfd_create
from meshnode.ports import Clock

WHAT: Final = "the HTTPS certificate"
"""What people are told of."""


@dataclass(frozen=True, slots=True)
class HttpsFiles:
    """The pair that a server shows. Clients show none, so there are no authorities."""

    cert_file: str
    key_file: str
    ca_file: str = ""


class LiveHttps(LiveCertificate[ssl.SSLContext]):
    """The pair of `listen.http_cert_file` and `listen.http_key_file`."""

    def __init__(self, files: HttpsFiles, clock: Clock, *, host: str = "") -> None:
        """Read the files; `host` is where clients call this node. Raises InvalidRequest: as `LiveCertificate`."""
        super().__init__(files, clock, what=WHAT, host=host, make=_context_of)

    def server_context(self) -> ssl.SSLContext:
        """The context of a listener."""
        listening = _context_of(self.pems)

        def hand_over(connection: ssl.SSLObject | ssl.SSLSocket, _name: str | None, _context: ssl.SSLContext) -> None:
            connection.context = self.made

        listening.sni_callback = hand_over  # called for clients that name no host, too
        return listening


def _context_of(pems: Pems) -> ssl.SSLContext:
    """A server's context of what was read. Raises InvalidRequest: OpenSSL refuses it, as it does short keys."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.set_alpn_protocols(["http/1.1"])
    # OpenSSL's wrapper reads files alone, and those on the disk may be others by now.
    file = memfd_create("certificate")
    try:
        with os.fdopen(file, "wb", closefd=False) as stream:
            stream.write(pems.chain + b"\n" + pems.key)
        context.load_cert_chain(f"/proc/self/fd/{file}")
    except ssl.SSLError as error:
        raise InvalidRequest("the tls certificate is refused", detail=(error.reason or str(error))[:200]) from error
    finally:
        os.close(file)
    return context
