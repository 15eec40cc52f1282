"""Tells the copy of a repository that has not moved from another repository of that name in the cluster.

Rule: such a copy answers nobody, though the old place seems empty, as it does before it is mounted and while its list of names is
written. The copy may be behind, and the next catch-up would undo what was pushed to it.
"""

from __future__ import annotations

from dataclasses import replace

from meshnode.base.errors import Hindered, InvalidRequest, MeshError, RepositoryExists
from meshnode.base.ids import RepositoryName
from meshnode.sidecar.cluster import Cluster
from meshnode.sidecar.migration.table import IN_CLUSTER, UNDER_WAY, Move, MoveTable


class Copies:
    """Those in one cluster."""

    def __init__(self, table: MoveTable, cluster: Cluster) -> None:
        self._table = table
        self._cluster = cluster

    async def has_one(self, move: Move) -> bool:
        """Whether the cluster has the copy that was noted, under the repository's name: it may have been deleted since."""
        return bool(move.repository_id) and await self._cluster.id_of(move.name) == move.repository_id

    async def may_have_unnoted(self, move: Move, error: MeshError) -> bool:
        """Whether a move that ends with `error` may leave a copy whose id was never written down."""
        if move.repository_id or isinstance(error, RepositoryExists):
            return False
        if isinstance(error, InvalidRequest):  # this attempt has made none
            return move.may_have_copy
        try:
            return bool(await self._cluster.id_of(move.name))
        except MeshError:
            return True

    async def check_none(self, name: RepositoryName) -> None:
        """Check that the cluster may answer for a name which the old place does not have. Raises Hindered."""
        move = self._table.moves.get(name)
        if move is None or move.state in IN_CLUSTER:
            return
        if move.state in UNDER_WAY or await self.has_one(move) or await self._has_unnoted(move):
            raise Hindered(
                "the repository has not moved and is not in its old place; if it is gone for good, delete its copy at the cluster",
                name=name,
            )

    async def _has_unnoted(self, move: Move) -> bool:
        if not move.may_have_copy:
            return False
        if await self._cluster.id_of(move.name):
            return True
        if self._table.moves[move.name] is move:
            await self._table.put(replace(move, may_have_copy=False))
        return False
