"""Serves git's own protocol from foreign repositories, by git itself. Implements `ports.Transport`.

    info/refs       git upload-pack or receive-pack --advertise-refs
    fetch           git upload-pack --stateless-rpc
    push            git receive-pack --stateless-rpc, what it changed made durable, then the end of its answer

Git refuses what git refuses: the repository's own rules for pushes hold (`view.py`), its hooks do not run. Git and every other
program that works there take git's own locks, so none needs to know of the other.

Source: gitprotocol-http(5), http-backend.c; receive-pack.c for the settings.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncGenerator, AsyncIterator, Collection, Mapping, Sequence
from contextlib import aclosing, suppress
from pathlib import Path
from typing import Final, NamedTuple

from meshnode.base.errors import Corrupt, Forbidden, MeshError
from meshnode.base.ids import Generation, NodeId, RefName
from meshnode.base.iterators import closing
from meshnode.config import LimitSettings
from meshnode.git.disk.files import on_disk, sync_directory
from meshnode.git.process.command import GitCommands
from meshnode.git.process.failure import failure_of
from meshnode.git.process.running import GitProcess
from meshnode.git.protocol.aborted_fetch import END_BYTES, packers_hindrance, with_true_cause
from meshnode.ports import GitService, PushProtocol, TransportReply, TransportRequest
from meshnode.presence import is_directory
from meshnode.sidecar.foreign.repositories import ForeignRepositories
from meshnode.sidecar.foreign.view import View

CHUNK_BYTES: Final = 256 << 10
_EAGER_BYTES: Final = 64 << 10
CLEAN_UP_S: Final = 30.0
"""How long git may take to end a push whose client has gone, with all that it has of it; then it is killed."""
_SERVED_BY: Final = {GitService.UPLOAD_PACK: "http.uploadpack", GitService.RECEIVE_PACK: "http.receivepack"}
_NO: Final = frozenset({"false", "no", "off", "0", ""})
_FETCH_CONFIG: Final = ("uploadpack.allowFilter=true", "uploadpack.allowAnySHA1InWant=true")
_PUSH_CONFIG: Final = (
    "core.fsync=all",
    "receive.autogc=false",  # whoever owns the repository looks after it
    "receive.unpackLimit=1",  # one durable file a push, however many objects it brings
    "core.alternateRefsCommand=true",  # it would run git in other repositories, by their settings
)


class _Work(NamedTuple):
    """A git command."""

    args: Sequence[str]
    config: Sequence[str]
    deadline_ms: int
    is_push: bool = False


class ForeignTransport:
    """Git's own protocol, from the disk."""

    def __init__(
        self,
        *,
        own: NodeId,
        repositories: ForeignRepositories,
        commands: GitCommands,
        push_protocol: PushProtocol,
        limits: LimitSettings,
    ) -> None:
        self._own = own
        self._repositories = repositories
        self._commands = commands
        self._push_protocol = push_protocol
        self._limits = limits

    async def info_refs(self, request: TransportRequest, service: GitService) -> TransportReply:
        """The advertisement that starts a fetch or a push."""
        opened = await self._open(request, service)
        args = [service.value.removeprefix("git-"), "--stateless-rpc", "--advertise-refs", str(opened.git_dir)]
        config = _PUSH_CONFIG if service is GitService.RECEIVE_PACK else _FETCH_CONFIG
        return self._reply(self._run(opened, request, _Work(args, config, self._limits.fetch_ms_max), None))

    async def upload_pack(self, request: TransportRequest, body: AsyncIterator[bytes]) -> TransportReply:
        """One stateless upload-pack request."""
        opened = await self._open(request, GitService.UPLOAD_PACK)
        args = ["upload-pack", "--strict", "--stateless-rpc", str(opened.git_dir)]
        answer = self._run(opened, request, _Work(args, _FETCH_CONFIG, self._limits.fetch_ms_max), body)
        return self._reply(with_true_cause(answer))

    async def receive_pack(self, request: TransportRequest, body: AsyncIterator[bytes]) -> TransportReply:
        """One push; the last piece of its answer comes when everything is on disk."""
        opened = await self._open(request, GitService.RECEIVE_PACK)
        return self._reply(self._push(opened, request, body))

    async def _open(self, request: TransportRequest, service: GitService) -> View:
        opened = await self._repositories.open(request.name)
        if opened.settings.get(_SERVED_BY[service], "true").lower() in _NO:
            raise Forbidden("the repository's settings do not allow this over http", setting=_SERVED_BY[service])
        return opened

    def _reply(self, body: AsyncIterator[bytes]) -> TransportReply:
        return TransportReply(generation=Generation(0), body=body, node=self._own)

    async def _push(
        self, opened: View, request: TransportRequest, body: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        read = _Recorded(body)
        push = await self._push_protocol.read_push(read, opened.object_format)
        names = [command.name for command in push.commands]
        args = ["receive-pack", "--stateless-rpc", str(opened.git_dir)]
        chunks = self._run(
            opened, request, _Work(args, _PUSH_CONFIG, self._limits.push_ms_max, is_push=True), read.again()
        )
        last = b""
        async with aclosing(chunks):
            async for chunk in chunks:
                if last:
                    yield last
                last = chunk
        if names:
            await on_disk(sync_names, opened.git_dir, names)
        if last:
            yield last

    async def _run(
        self, opened: View, request: TransportRequest, work: _Work, body: AsyncIterator[bytes] | None
    ) -> AsyncGenerator[bytes, None]:
        process = await self._commands.open(
            work.args,
            git_dir=None,
            environment=_environment(opened, request),
            deadline_ms=work.deadline_ms,
            config=work.config,
            stdin=body is not None,
        )
        async with process:
            # Owned by this generator: it ends before the process is left.
            pump = None if body is None else asyncio.create_task(_pump(process, body, is_push=work.is_push))
            try:
                sent, end = 0, b""
                while chunk := await (process.read if sent < _EAGER_BYTES else process.read_bulk)(CHUNK_BYTES):
                    sent += len(chunk)
                    end = end[-END_BYTES:] + chunk[-END_BYTES:]
                    yield chunk
                returncode = await process.wait()
                if pump is not None and pump.done():
                    await pump
                if returncode != 0:
                    if not work.is_push and (hindrance := packers_hindrance(end)):
                        raise hindrance
                    failure = failure_of("serve the request", returncode, process.stderr_tail, opened.git_dir)
                    # What git says to the client of a request that it refuses is the whole answer.
                    if returncode < 0 or sent == 0 or isinstance(failure, Corrupt):
                        raise failure
            finally:
                if pump is not None:
                    pump.cancel()
                    await asyncio.gather(pump, return_exceptions=True)
                if work.is_push:
                    await _end(process)


async def _end(process: GitProcess) -> None:
    """Let a push that is broken off come to its own end: git refuses half a pack, and cleans up behind itself.

    Killed at once it would leave locks and temporary files, and nobody else here removes them.
    """
    await process.close_stdin()
    with suppress(TimeoutError, MeshError):
        async with asyncio.timeout(CLEAN_UP_S):
            await process.wait()


class _Recorded:
    """A body whose beginning is read twice: by who looks at it, and by git."""

    def __init__(self, body: AsyncIterator[bytes]) -> None:
        self._body = body
        self._seen: list[bytes] = []

    def __aiter__(self) -> _Recorded:
        return self

    async def __anext__(self) -> bytes:
        chunk = await anext(self._body)
        self._seen.append(chunk)
        return chunk

    async def again(self) -> AsyncGenerator[bytes, None]:
        """All of the body."""
        seen, self._seen = self._seen, []
        for chunk in seen:
            yield chunk
        async for chunk in self._body:
            yield chunk


def sync_names(git_dir: Path, names: Collection[RefName]) -> None:
    """Make durable that files came, went or were renamed for a push of these references; git syncs their bytes only."""
    directories = {"", "objects/pack"}
    for name in names:
        parts = name.split("/")[:-1]
        directories.update("/".join(parts[:end]) for end in range(1, len(parts) + 1))
    for directory in sorted(directories):
        path = git_dir / directory
        if is_directory(path):
            sync_directory(path)


def _environment(opened: View, request: TransportRequest) -> Mapping[str, str]:
    """Whoever pushes stands in the repository's reflog, as behind git's own http-backend."""
    actor = "".join(letter for letter in request.actor if letter.isprintable() and letter not in "<>") or "unknown"
    return {
        **opened.environment,
        "GIT_PROTOCOL": f"version={request.version}",
        "GIT_COMMITTER_NAME": os.fsdecode(actor.encode()),
        "GIT_COMMITTER_EMAIL": f"{actor}@http",
    }


async def _pump(process: GitProcess, body: AsyncIterator[bytes], *, is_push: bool) -> None:
    """Hand the request to git. One that breaks off ends its process, a push's by the end of its input (`_end`)."""
    try:
        async with closing(body) as pieces:
            async for piece in pieces:
                await process.write(piece)
        await process.close_stdin()
    except BrokenPipeError:
        return
    except BaseException:
        if is_push:
            await process.close_stdin()
        else:
            process.terminate()
        raise
