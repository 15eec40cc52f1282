"""A Git server on loopback, as others run one: git itself behind HTTP, with what such servers ask for and answer."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from aiohttp import web

LOOPBACK = "127.0.0.1"


@dataclass
class GitServer:
    """Serves the bare repositories below `root`; `authorization` "" lets everyone in."""

    root: Path
    authorization: str = ""
    leads_to: dict[str, str] = field(default_factory=dict)
    """Redirects: URL by path."""
    cuts_after: int = 0
    """Bytes of a pack after which the connection breaks; 0: never."""
    answers: dict[str, web.Response] = field(default_factory=dict)
    """What is answered once in place of git's own words, by method."""
    asked: list[str] = field(default_factory=list)
    request: bytes = b""
    """The body of the last one."""
    port: int = 0

    def url(self, name: str) -> str:
        return f"http://{LOOPBACK}:{self.port}/{name}"

    async def handle(self, request: web.Request) -> web.StreamResponse:
        self.asked.append(f"{request.method} {request.path}")
        self.request = await request.read()
        if request.method in self.answers:
            return self.answers.pop(request.method)
        if request.path in self.leads_to:
            raise web.HTTPFound(self.leads_to[request.path] + f"?{request.query_string}")
        if self.authorization and request.headers.get("Authorization") != self.authorization:
            raise web.HTTPUnauthorized
        name, _, service = request.path.lstrip("/").partition(".git/")
        repository = self.root / f"{name}.git"
        if not repository.exists():
            raise web.HTTPNotFound
        is_advertisement = service == "info/refs"
        flags = ["--http-backend-info-refs"] if is_advertisement else []
        process = await asyncio.create_subprocess_exec(
            "git", "upload-pack", "--stateless-rpc", *flags, str(repository),
            stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE,
        )  # fmt: skip
        answer, _ = await process.communicate(self.request)
        if is_advertisement:
            answer = b"001e# service=git-upload-pack\n0000" + answer
        kind = "advertisement" if is_advertisement else "result"
        response = web.StreamResponse(headers={"Content-Type": f"application/x-git-upload-pack-{kind}"})
        await response.prepare(request)
        if self.cuts_after and not is_advertisement:
            await response.write(answer[: self.cuts_after])
            assert request.transport is not None
            request.transport.abort()
            return response
        await response.write(answer)
        return response


@asynccontextmanager
async def serving(server: GitServer) -> AsyncIterator[GitServer]:
    """Run the server on a port of the system's choice."""
    app = web.Application()
    app.router.add_route("*", "/{path:.*}", server.handle)
    runner = web.AppRunner(app)
    await runner.setup()
    try:
        site = web.TCPSite(runner, LOOPBACK, 0)
        await site.start()
        server.port = runner.addresses[0][1]
        yield server
    finally:
        await runner.cleanup()
