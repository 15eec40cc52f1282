"""Serves the part of RepositoryService that makes repositories of uploads: bundles, archives of bare repositories."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Any, Final

from meshnode.base.errors import InvalidRequest
from meshnode.base.ids import NodeId, RefName, parse_ref_name, parse_repository_name
from meshnode.base.quick_dataclass import dataclass
from meshnode.engine.write.edits import FIRST_BRANCHES
from meshnode.git.replica.unpacker import GitUnpacker
from meshnode.ports import Imports, ImportSource, Membership, Sender
from meshnode.rpc.pipeline.call import Answer, Call
from meshnode.rpc.pipeline.forward import Route
from meshnode.rpc.pipeline.forward_stream import LocalUpload, StreamForwarder, upload_of
from meshnode.v1 import repository_pb2 as pb
from meshnode.wire.bundle import read_bundle
from meshnode.wire.reads import position_message, request_key_of
from meshnode.wire.records import repository_message
from meshnode.wire.refs import BRANCHES

_ROUTE: Final = Route("name")


@dataclass(frozen=True, kw_only=True)
class RepositoryImports:
    """Creates repositories with content."""

    own: NodeId
    imports: Imports
    unpacker: GitUnpacker
    membership: Membership
    streams: StreamForwarder

    async def create_from_bundle(self, requests: AsyncIterator[Any], call: Call) -> Answer:
        """A repository of a bundle."""
        return await self._upload(requests, call, self._create_from_bundle)

    async def create_from_archive(self, requests: AsyncIterator[Any], call: Call) -> Answer:
        """A repository of an archive."""
        return await self._upload(requests, call, self._create_from_archive)

    async def _upload(self, requests: AsyncIterator[Any], call: Call, local: LocalUpload) -> Answer:
        upload = await upload_of(requests)
        self.membership.settings().check_new_name(parse_repository_name(upload.header.name))
        return await self.streams.upload(_ROUTE, upload, call, lambda *asked: self.imports.run(local(*asked)))

    async def _create_from_bundle(self, first: Any, rest: AsyncIterator[Any], call: Call) -> Answer:
        async with aclosing(_data(rest)) as data:
            header, pack = await read_bundle(data)
            references = header.references
            if not references and header.head:  # `git bundle create FILE HEAD`
                references = {_branch_of(first.header) or FIRST_BRANCHES[0]: header.head}
            source = ImportSource(
                object_format=header.object_format,
                references=references,
                default_branch=header.default_branch,
                pack=pack if references else None,
                left_out=header.left_out,
                sender=Sender.STORAGE,
            )
            return await self._create(first.header, source, call)

    async def _create_from_archive(self, first: Any, rest: AsyncIterator[Any], call: Call) -> Answer:
        async with aclosing(_data(rest)) as data, self.unpacker.unpack(data) as source:
            return await self._create(first.header, source, call)

    async def _create(self, header: pb.ImportHeader, source: ImportSource, call: Call) -> Answer:
        result = await self.imports.create_from(
            parse_repository_name(header.name),
            source,
            default_branch=_branch_of(header),
            request_key=request_key_of(header.request_key),
            actor=call.actor,
        )
        call.facts["round"] = result.round_id
        call.facts["generation"] = result.generation
        partition = self.membership.partition(result.record.partition)
        return pb.CreateResponse(
            repository=repository_message(result.record, partition, self.membership.online().keys()),
            position=position_message(result.generation, self.own, result.record.repository),
            left_out=source.left_out,
        )


def _branch_of(header: pb.ImportHeader) -> RefName | None:
    return parse_ref_name(BRANCHES + header.default_branch) if header.default_branch else None


async def _data(messages: AsyncIterator[Any]) -> AsyncGenerator[bytes, None]:
    async for message in messages:
        if message.WhichOneof("part") != "data":
            raise InvalidRequest("only the first message has a header")
        yield message.data
