"""How long and how much the HTTP server puts up with, where no setting says so.

These are properties of the protocol and of sane clients, not of a deployment; tests make them small.
"""

from __future__ import annotations

from meshnode.base.quick_dataclass import dataclass


@dataclass(frozen=True, kw_only=True)
class HttpBounds:
    """Bounds of one connection and of the server."""

    idle_ms: int = 120_000
    """How long a client may neither send nor take a byte while it is its turn; git sends keep-alives every 5 s."""
    unread_ms: int = 300_000
    """The same where no request watches it: for the end of an answer, and for pages."""
    header_ms: int = 60_000
    """How long a connection may take for a request's header, and how long it may rest between two requests."""
    ahead_ms: int = 1_000
    """How long a push that does not say its length may take to turn out small."""
    piece_bytes: int = 256 << 10
    """Bodies move in pieces of this size: measured best on pipes and gRPC streams alike."""
    gather_ms: int = 100
    """How long bytes of a long body wait for more to fill a piece."""
    fetch_request_bytes_max: int = 128 << 20
    """Largest upload-pack request after decompression: a `want` for each of a million references is 50 MB, of sha256 74 MB."""
    command_bytes_max: int = 1_200
    """Room for one push command in a push's body, beside the pack: two object ids and the longest name."""
    inflate_ratio_max: int = 100
    """How much a compressed body may grow; hex ids shrink to a half, zeros would give 1,000."""
    inflate_free_bytes: int = 1 << 20
    """Decompressed bytes for which the ratio does not count."""
    discard_bytes_max: int = 16 << 20
    """How much of a refused request's body is read away, so that the client sees the answer and not a reset."""
    discard_ms: int = 5_000
    """Longest time for which a refused request's body is read away."""
    requests_max: int = 1_024
    """Requests that are served at once on this node, as `base/fairness.py` counts; each costs at most a few pieces of memory."""
    connections_max: int = 4_096
    """Open at once, where the limit of open files allows it. With TLS each costs 50 KB."""
    light_bytes: int = 16 << 10
    """What a connection may bring before its request is let in, and not count in `spare_bytes_max`."""
    spare_bytes_max: int = 64 << 20
    """What the others may have brought together (`http/connections.py`)."""
    grace_ms: int = 1_000
    """How long a connection has to be let in before it may be closed for others."""
    refusal_ms: int = 500
    """How long a request for which there is no room waits for its refusal: clients that come back at once would keep the node busy refusing."""
    start_ms: int = 10_000
    """How long a POST waits for a node that starts."""
    quiet_ms: int = 200
    """How long after its last answer a node that stops closes connections that rest."""
    close_ms: int = 5_000
    """How long a request that was cut off may take to clean up."""

    @property
    def held_bytes(self) -> int:
        """How much of a request's body aiohttp holds for a reader that is behind, who then takes all of it at once."""
        return 2 * self.piece_bytes
