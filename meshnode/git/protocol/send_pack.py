"""The sender's side of a push, for whoever fills a cluster: the commands before the pack, and the report after it.

Source: gitprotocol-pack(5).
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Final

from meshnode.base.errors import InvalidRequest, OutcomeUnknown, RefConflict
from meshnode.base.ids import zero_oid
from meshnode.core.refs import RefEdit
from meshnode.git.process.pktline import Marker, PacketReader, format_packet

COMMANDS_MAX: Final = 50_000
"""References of one push."""
REPORT_BYTES_MAX: Final = 256 << 20


def format_commands(edits: Sequence[RefEdit], object_format: str) -> bytes:
    """What stands before the pack."""
    nothing = zero_oid(object_format)
    lines = [f"{edit.old or nothing} {edit.new or nothing} {edit.name}" for edit in edits]
    lines[0] += f"\0report-status object-format={object_format}"
    return b"".join([format_packet(line.encode("utf-8", "surrogateescape")) for line in lines]) + b"0000"


async def check_report(answer: AsyncIterator[bytes]) -> None:
    """Read the answer to a push to its end, where it has its signature.

    Raises:
        InvalidRequest: the objects were refused. RefConflict: references were (field `refused`).
        OutcomeUnknown: it is no report.
    """
    report = PacketReader(answer, bytes_max=REPORT_BYTES_MAX)
    refused: list[str] = []
    is_report, line = False, ""
    while (packet := await report.read()) is not None and packet is not Marker.FLUSH:
        line = packet.decode(errors="replace").strip() if isinstance(packet, bytes) else ""
        if line.startswith("unpack ") and line != "unpack ok":
            raise InvalidRequest("the cluster refused the objects", detail=line.removeprefix("unpack ")[:300])
        is_report |= line == "unpack ok"
        if line.startswith("ng "):
            refused.append(line.removeprefix("ng "))
    async for _ in answer:
        continue
    if not is_report:
        raise OutcomeUnknown("the cluster does not say what became of a push", detail=line[:300])
    if refused:
        raise RefConflict("the cluster refused references", refused="; ".join(refused)[:300])
