"""An uploaded repository is read under the watch on the disk, from its first byte on."""

from unittest.mock import AsyncMock, Mock

import pytest

from meshnode.base.errors import OutcomeUnknown
from meshnode.rpc.content.repository_imports import RepositoryImports
from meshnode.v1 import repository_pb2 as pb


@pytest.mark.parametrize(
    ("method", "message"),
    [("create_from_bundle", pb.CreateFromBundleRequest), ("create_from_archive", pb.CreateFromArchiveRequest)],
)
async def test_an_import_that_is_given_up_ends_its_call(method, message):
    async def requests():
        yield message(header=pb.ImportHeader(name="a/b"))

    async def give_up(work):
        work.close()
        raise OutcomeUnknown("the disk hangs")

    async def here(_route, upload, call, local):
        return await local(upload.first, upload.rest, call)

    servicer = RepositoryImports(
        own="n1", imports=AsyncMock(run=give_up), unpacker=None, membership=Mock(), streams=Mock(upload=here)
    )
    with pytest.raises(OutcomeUnknown, match="hangs"):
        await getattr(servicer, method)(requests(), Mock())
