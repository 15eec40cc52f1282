"""Makes a repository in a cluster what a foreign one is: objects first, then references, as any client could.

    create   a bundle of all that one write takes; a fork where the cluster has whom it borrows objects from
    bring    the references that differ, with the objects that the cluster lacks: a push

Both may be repeated, and a second run brings only what is new.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import aclosing
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.ids import HEAD, ObjectId, RefName, RefValue, RepositoryName, symbolic, symbolic_target
from meshnode.core.default_branch import BRANCHES
from meshnode.core.refs import RefEdit, edits_between, refs_after
from meshnode.git.disk.files import on_disk
from meshnode.git.protocol.send_pack import COMMANDS_MAX, check_report, format_commands
from meshnode.git.read.contents import GitContents, bundle_header
from meshnode.ports import Objects, TransportRequest
from meshnode.sidecar.cluster import Cluster
from meshnode.sidecar.foreign.view import View
from meshnode.sidecar.migration.convoy import Convoy
from meshnode.sidecar.migration.pace import RateLimit
from meshnode.sidecar.migration.survey import Content
from meshnode.sidecar.migration.table import Move
from meshnode.sidecar.migration.tiny_pack import pack_if_tiny
from meshnode.v1 import common_pb2, ref_pb2, repository_pb2
from meshnode.wire.bundle import for_one_import
from meshnode.wire.reads import object_format_number
from meshnode.wire.transport import CHUNK_BYTES_MAX

_NO_BRANCH: Final = BRANCHES + "deleted-before-the-move"
_PAGE: Final = 50_000
_MESSAGE_BYTES: Final = 512 << 10
_TINY_REFERENCES_MAX: Final = 100
"""With no more, and names as long as paths may be, a tiny repository's bundle fits into one message."""


class Copier:
    """Copies to one cluster."""

    def __init__(self, cluster: Cluster, contents: GitContents, objects: Objects, rate: RateLimit) -> None:
        self._cluster = cluster
        self._contents = contents
        self._objects = objects
        self._rate = rate
        self._convoy = Convoy()

    async def create(
        self, move: Move, view: View, content: Content, lender: RepositoryName | None
    ) -> common_pb2.Repository:
        """Create the repository with what it has now, or as much as one write takes. `lender`: a repository of the cluster to share objects with.

        Raises:
            RepositoryExists: the name is taken there. MeshError: as `RepositoryService.CreateFromBundle`.
        """
        api = self._cluster.api.repository
        branch = (content.default_branch or "").removeprefix(BRANCHES)
        if lender is not None:
            forked = await api.fork(
                repository_pb2.ForkRequest(source_name=lender, name=move.name, request_key=move.request_key)
            )
            return forked.repository
        if content.objects:
            header = repository_pb2.ImportHeader(name=move.name, default_branch=branch, request_key=move.request_key)
            first = await in_background(len(content.refs), for_one_import, content.objects)
            return (await api.create_from_bundle(await self._messages(header, view, first))).repository
        request = repository_pb2.CreateRequest(
            name=move.name,
            object_format=object_format_number(view.object_format),
            default_branch=branch,
            default_branch_chosen=bool(branch),
            request_key=move.request_key,
        )
        return (await api.create(request)).repository

    async def bring(self, name: RepositoryName, view: View, content: Content, *, is_urgent: bool = False) -> int:
        """Give the cluster's copy the references that it lacks or has otherwise; how many.

        `is_urgent`: pushes wait for this, so it does not wait for the rate.

        Raises:
            RefConflict: the cluster refused some (field `refused`). MeshError: as for a push.
        """
        there = await self.references(name)
        branch = content.default_branch or symbolic_target(there[HEAD])
        is_deleted = branch in there and branch not in content.objects  # which a cluster refuses of a default branch
        if branch is not None and (is_deleted or there[HEAD] != symbolic(branch)):
            await self._set_default(name, _NO_BRANCH if is_deleted else branch)
        current = {ref: value for ref, value in there.items() if ref != HEAD}
        wanted = {ref: RefValue(oid) for ref, oid in content.objects.items()}
        edits = edits_between(current, wanted)
        for start in range(0, len(edits), COMMANDS_MAX):
            some = edits[start : start + COMMANDS_MAX]
            body = self._push_body(view, some, current, is_urgent=is_urgent)
            await check_report((await self._cluster.receive_pack(TransportRequest(name=name, actor=""), body)).body)
            current = refs_after(current, some)
        if branch is not None and is_deleted:
            await self._set_default(name, branch)
        return len(edits)

    async def _set_default(self, name: RepositoryName, branch: str) -> None:
        await self._cluster.api.ref.set_default_branch(ref_pb2.SetDefaultBranchRequest(repository=name, name=branch))

    async def references(self, name: RepositoryName) -> dict[RefName, RefValue]:
        """What the cluster's copy has, `HEAD` included."""
        found: dict[RefName, RefValue] = {}
        request = ref_pb2.ListRefsRequest(repository=name, include_head=True, page_size=_PAGE)
        while True:
            page = await self._cluster.api.ref.list_refs(request)
            for ref in page.refs:
                target = ref.symbolic_target
                found[RefName(ref.name)] = symbolic(RefName(target)) if target else RefValue(ref.oid)
            if not page.next_page_token:
                return found
            request.page_token = page.next_page_token

    async def digest(self, name: RepositoryName) -> str:
        """The digest of all references and `HEAD` of the cluster's copy, by the catalog."""
        return (await self._cluster.find(name)).refs_digest

    async def _messages(
        self, header: repository_pb2.ImportHeader, view: View, objects: Mapping[RefName, ObjectId]
    ) -> list[repository_pb2.CreateFromBundleRequest] | AsyncIterator[repository_pb2.CreateFromBundleRequest]:
        """The request that creates a repository; that of a tiny one is ready, and has company, when this returns."""
        pack = None
        if len(objects) <= _TINY_REFERENCES_MAX:
            pack = await on_disk(pack_if_tiny, view.git_dir / "objects", view.object_format, objects.values())
        if pack is None:
            return self._bundle(header, view, objects)
        data = bundle_header(sorted(objects.items()), (), view.object_format) + pack
        await self._rate.wait(len(data))
        await self._convoy.wait()
        return [
            repository_pb2.CreateFromBundleRequest(header=header),
            repository_pb2.CreateFromBundleRequest(data=data),
        ]

    async def _bundle(
        self, header: repository_pb2.ImportHeader, view: View, objects: Mapping[RefName, ObjectId]
    ) -> AsyncIterator[repository_pb2.CreateFromBundleRequest]:
        yield repository_pb2.CreateFromBundleRequest(header=header)
        references = sorted(objects.items())
        async with aclosing(
            self._contents.bundle(view.key, references, (), view.object_format, is_checked=False)
        ) as chunks:
            waiting = bytearray()  # a message costs both ends about the same, however short it is
            async for chunk in chunks:
                await self._rate.wait(len(chunk))
                waiting += chunk
                while len(waiting) >= _MESSAGE_BYTES:
                    yield repository_pb2.CreateFromBundleRequest(data=bytes(waiting[:CHUNK_BYTES_MAX]))
                    del waiting[:CHUNK_BYTES_MAX]
            if waiting:
                yield repository_pb2.CreateFromBundleRequest(data=bytes(waiting))

    async def _push_body(
        self, view: View, edits: tuple[RefEdit, ...], there: Mapping[RefName, RefValue], *, is_urgent: bool
    ) -> AsyncGenerator[bytes, None]:
        yield format_commands(edits, view.object_format)
        new = [(edit.name, ObjectId(edit.new)) for edit in edits if edit.new is not None]
        if not new:
            return
        tips = list(dict.fromkeys(there.values()))
        infos = await self._objects.look_up(view.key, tips)
        known = [ObjectId(tip) for tip, info in zip(tips, infos, strict=True) if info is not None]
        async with aclosing(
            self._contents.bundle(view.key, new, known, view.object_format, is_checked=False)
        ) as chunks:
            await anext(chunks)  # the bundle's own header
            async for chunk in chunks:
                if is_urgent:
                    self._rate.count(len(chunk))
                else:
                    await self._rate.wait(len(chunk))
                yield chunk
