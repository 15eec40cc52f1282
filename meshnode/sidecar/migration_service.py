"""Serves mesh.v1.MigrationService: orders to the migrator, and how far it is."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from typing import Final

from meshnode.base.errors import InvalidRequest, NotServed
from meshnode.base.ids import Generation, parse_repository_name
from meshnode.rpc.pipeline.call import Answer, Call
from meshnode.rpc.pipeline.page_token import PageToken, format_page_token, parse_page_token
from meshnode.sidecar.migration.migrator import Migrator
from meshnode.sidecar.migration.pace import RateLimit
from meshnode.sidecar.migration.table import Control, Move
from meshnode.v1 import migration_pb2 as pb
from meshnode.wire.reads import page_size_of

AT_ONCE: Final = 4
AT_ONCE_MAX: Final = 64
PAGE_SIZE: Final = 200
PAGE_SIZE_MAX: Final = 1_000
LATE_SHOWN_MAX: Final = 20


class MigrationServicer:
    """mesh.v1.MigrationService."""

    def __init__(self, migrator: Migrator | None, rate: RateLimit) -> None:
        """`migrator` None: the sidecar has no cluster to move anything into."""
        self._known = migrator
        self._rate = rate

    async def start_migration(self, request: pb.StartMigrationRequest, _: Call) -> Answer:
        """Queue repositories."""
        if request.at_once > AT_ONCE_MAX:
            raise InvalidRequest("too many repositories at once", at_once_max=AT_ONCE_MAX)
        control = Control(at_once=request.at_once or AT_ONCE, bytes_per_s=request.bytes_per_s)
        moves = await self._migrator.add([parse_repository_name(name) for name in request.names], control)
        return pb.StartMigrationResponse(queued=len(moves))

    async def pause_migration(self, request: pb.PauseMigrationRequest, _: Call) -> Answer:
        """Pause, or go on."""
        migrator = self._migrator
        await migrator.set_control(replace(migrator.table.control, is_paused=request.paused))
        return pb.PauseMigrationResponse(paused=request.paused)

    async def undo_migration(self, request: pb.UndoMigrationRequest, _: Call) -> Answer:
        """Bring repositories back."""
        await self._migrator.undo([parse_repository_name(name) for name in request.names])
        return pb.UndoMigrationResponse()

    async def get_migration_status(self, request: pb.GetMigrationStatusRequest, _: Call) -> Answer:
        """Counts, and a page of repositories."""
        table = self._migrator.table
        size = page_size_of(request.page_size, default=PAGE_SIZE, largest=PAGE_SIZE_MAX)
        token = parse_page_token(request.page_token)
        wanted = {parse_repository_name(name) for name in request.names}
        moves = [
            self._migrator.as_told(move) for name, move in sorted(table.moves.items()) if not wanted or name in wanted
        ]
        page = [move for move in moves if token is None or move.name > token.last]
        late = await self._migrator.find_late(page[:size])
        response = pb.GetMigrationStatusResponse(
            counts=Counter(move.state.value for move in moves),
            paused=table.control.is_paused,
            sent_bytes=self._rate.sent_bytes,
            repositories=map(_describe, page[:size], late),
        )
        if len(page) > size:
            response.next_page_token = format_page_token(PageToken(Generation(0), page[size - 1].name))
        return response

    @property
    def _migrator(self) -> Migrator:
        if self._known is None:
            raise NotServed("this sidecar has no cluster to move anything into; start it with --cluster DIR")
        return self._known


def _describe(move: Move, late: list[str]) -> pb.MigratedRepository:
    return pb.MigratedRepository(
        name=move.name,
        state=move.state.value,
        size_bytes=move.size_bytes,
        held_ms=move.held_ms,
        reason=move.reason,
        notes=move.notes,
        late_references=late[:LATE_SHOWN_MAX],
    )
