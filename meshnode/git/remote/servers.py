"""Looks at repositories on Git servers elsewhere and fetches from them. Implements `ports.Remotes`."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Collection
from typing import Final

import aiohttp

from meshnode.base.background import in_background
from meshnode.base.errors import InvalidRequest, RemoteRefused, RemoteUnavailable
from meshnode.base.ids import ObjectId
from meshnode.base.iterators import closing
from meshnode.base.quick_dataclass import dataclass
from meshnode.git.disk.files import on_disk
from meshnode.git.remote.credentials import read_authorization
from meshnode.git.remote.fetch import format_request, read_advertisement, read_pack
from meshnode.git.remote.web import REDIRECTS_MAX, Web, check_url, find_redirect
from meshnode.ports import RemoteRepository

CHUNK_BYTES: Final = 256 << 10
_SERVICE: Final = "git-upload-pack"
_ADVERTISEMENT: Final = f"/info/refs?service={_SERVICE}"


@dataclass(frozen=True, kw_only=True)
class GitRemotes:
    """Git servers that speak smart HTTP."""

    web: Web
    credentials_file: str

    async def look(self, url: str) -> RemoteRepository:
        """What is at a URL now, wherever that leads to."""
        if check_url(url).query or "#" in url:
            raise InvalidRequest("the URL of a repository has no '?' and no '#'")
        asked = url.rstrip("/") + _ADVERTISEMENT
        for _ in range(REDIRECTS_MAX + 1):
            async with self.web.ask("GET", asked, await self._headers(asked)) as response:
                target = find_redirect(asked, response)
                if target is None:
                    _check(response, "advertisement")
                    found = await read_advertisement(response.content.iter_chunked(CHUNK_BYTES))
                    return RemoteRepository(
                        url=asked.removesuffix(_ADVERTISEMENT),
                        object_format=found.object_format,
                        references=found.references,
                        default_branch=found.default_branch,
                        left_out=found.left_out,
                        capabilities=found.capabilities,
                    )
            if not target.endswith(_ADVERTISEMENT):
                raise RemoteUnavailable("the other server leads to something that is no repository")
            asked = target
        raise RemoteUnavailable("the other server leads on and on", redirects_max=REDIRECTS_MAX)

    async def fetch(
        self, remote: RemoteRepository, wants: Collection[ObjectId], haves: Collection[ObjectId]
    ) -> AsyncGenerator[bytes, None]:
        """A pack of all that `wants` lead to and `haves` do not."""
        target = f"{remote.url}/{_SERVICE}"
        headers = {
            "Content-Type": f"application/x-{_SERVICE}-request",
            "Accept": f"application/x-{_SERVICE}-result",
            **await self._headers(target),
        }
        count = len(wants) + len(haves)
        body = await in_background(
            count,
            format_request,
            wants,
            haves,
            object_format=remote.object_format,
            offered=remote.capabilities,
            agent=self.web.agent,
        )
        async with self.web.ask("POST", target, headers, body) as response:
            _check(response, "result")
            async with closing(read_pack(response.content.iter_chunked(CHUNK_BYTES))) as pack:
                async for data in pack:
                    yield data

    async def _headers(self, url: str) -> dict[str, str]:
        authorization = await on_disk(read_authorization, self.credentials_file, url)
        return {} if authorization is None else {"Authorization": authorization}


def _check(response: aiohttp.ClientResponse, part: str) -> None:
    """Check that an answer is one of Git's protocol. Raises as `Remotes.look`."""
    status = response.status
    if status in {401, 403}:
        raise RemoteRefused(
            "the other server wants a user who may read this; put one into imports.credentials_file of the nodes",
            status=status,
        )
    if status in {404, 410}:
        raise RemoteRefused(
            "the other server has no such repository, or does not show it without a password", status=status
        )
    if status != 200:
        raise RemoteUnavailable("the other server does not answer as asked", status=status)
    if response.content_type != f"application/x-{_SERVICE}-{part}":
        raise RemoteUnavailable(
            "there is no Git server with smart HTTP at this URL", content_type=response.content_type[:100]
        )
