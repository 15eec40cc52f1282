"""Serves fetches: what can be said from memory is said from memory, packs are made by git.

    version 2   command=ls-refs -> the snapshot        command=fetch -> git upload-pack --stateless-rpc
    version 0,1 want ...                               everything    -> git upload-pack --stateless-rpc

Only the first packets of a request are looked at to tell these apart; the rest is streamed to git while git's answer
is streamed back. The process ends with the iterator: when the client is gone, git is too.

Answers made of references are kept a while (`rendered.py`).
So are packs for clients that have nothing yet (`shared_answers.py`): a storm of clones is one git's work.

Source: gitprotocol-v2(5), gitprotocol-pack(5), git's upload-pack.c and serve.c.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import Corrupt, Hindered, InvalidRequest
from meshnode.base.ids import zero_oid
from meshnode.config import LimitSettings
from meshnode.core.round import ReplicaKey
from meshnode.git.disk.files import on_disk
from meshnode.git.process.command import GitCommands
from meshnode.git.process.failure import failure_of
from meshnode.git.process.pktline import Marker, PacketReader
from meshnode.git.process.running import GitProcess
from meshnode.git.protocol.aborted_fetch import END_BYTES, packers_hindrance, with_true_cause
from meshnode.git.protocol.advertisement import format_upload_advertisement
from meshnode.git.protocol.fetch_request import (
    REQUEST_BYTES_MAX,
    FetchRequest,
    check_first,
    is_command,
    read_command,
    read_request,
)
from meshnode.git.protocol.fork_boundary import ForkBoundary
from meshnode.git.protocol.ls_refs import Arguments, format_answer
from meshnode.git.protocol.rendered import RenderedCache
from meshnode.git.protocol.shared_answers import SharedAnswers, packs_bytes
from meshnode.ports import RefsSnapshot

CHUNK_BYTES: Final = 256 << 10
"""Pieces of an answer; larger ones gain nothing over loopback (measured)."""
_EAGER_BYTES: Final = 64 << 10
"""How much of an answer goes out as soon as git writes it; a longer one is a pack, which goes in large chunks."""
CACHE_BYTES_MAX: Final = 64 << 20
"""Rendered references kept in memory by one node."""
_NOT_OURS: Final = re.compile(r"not our ref ([0-9a-f]{40,64})")
_NO_PATTERNS: Final = re.compile(rb"fatal: unable to (?:access sparse blob|parse sparse filter data) in ")
_CONFIG: Final = ("uploadpack.allowFilter=true", "uploadpack.allowAnySHA1InWant=true")
"""Lets a partial clone fetch the objects that it left out by protocol 0 and 1 too; protocol 2 always does."""
_FETCH_CONFIG: Final = (*_CONFIG, "pack.window=4")
"""Small pushes are stored whole, so git looks for their deltas for each fetch. With its window of ten, following a flood takes up to twice as
long, and the packs of real projects are at most a seventh smaller; with two, some were four times as large."""
_CLONE_CONFIG: Final = (*_CONFIG, "pack.window=2")
"""Git looks for deltas between the objects of different packs anew for each clone. Nearly all that it finds are between neighbours: with
its window of ten, the pack of a repository of source code is 1 % smaller and takes half as long again."""
_WHOLE_CLONE_CONFIG: Final = (*_CLONE_CONFIG, "pack.useBitmaps=true")
"""Not with a filter: a partial clone asks so for single files too, and git would read the whole bitmap for each."""

_Run = Callable[[ReplicaKey, int, FetchRequest, Callable[[int], None]], AsyncGenerator[bytes, None]]


class UploadPackProtocol:
    """The `FetchProtocol` port."""

    def __init__(
        self,
        commands: GitCommands,
        repository_path: Callable[[ReplicaKey], Path],
        limits: LimitSettings,
        agent: str,
        shared: SharedAnswers,
    ) -> None:
        """`agent` is what clients are told of this server, such as "meshnode/1.0"."""
        self._shared = shared
        self._commands = commands
        self._repository_path = repository_path
        self._limits = limits
        self._agent = agent
        self._rendered = RenderedCache(CACHE_BYTES_MAX)

    def advertise(self, snapshot: RefsSnapshot, version: int) -> bytes:
        """Protocol 0 and 1: references; 2: capabilities. Without the HTTP service header.

        About 1 us a reference the first time; may be called in a thread.
        """
        make = partial(format_upload_advertisement, snapshot, version=version, agent=self._agent)
        return self._rendered.find_or_make(snapshot, version, make)

    async def serve(
        self, key: ReplicaKey, snapshot: RefsSnapshot, version: int, body: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        """Answer one stateless request, in chunks of at most 256 KiB.

        Raises:
            InvalidRequest: malformed request, unknown command, or a commit that is a fork's parent's business.
            Overloaded: a request of over 128 MiB, or too many processes.
            DeadlineExceeded: the fetch took longer than `limits.fetch_ms_max`.
            Corrupt: git could not read the repository; it may have begun to answer.
        """
        reader = PacketReader(body, bytes_max=REQUEST_BYTES_MAX)
        first = await reader.read()
        if version == 2 or is_command(first):
            version = 2
            opening = await read_command(first, reader, snapshot.object_format)
            if opening is None:
                return
            command, packets = opening
            if command == b"ls-refs":
                answer = await self._list_references(snapshot, reader, has_arguments=Marker.DELIMITER in packets)
                for at in range(0, len(answer), CHUNK_BYTES):
                    yield answer[at : at + CHUNK_BYTES]
                return
        else:
            packets = [check_first(first)]
        request = await read_request(packets, reader, version)
        run = partial(self._run_git, snapshot)
        if request.fingerprint:
            path = self._repository_path(key)
            whole = self._shared.stream(
                (key, version, request.fingerprint),
                snapshot,
                make=lambda: _GitAnswer(run, key, version, request),
                expect_bytes=lambda: on_disk(packs_bytes, path),
                chunk_bytes=CHUNK_BYTES,
            )
        else:
            whole = _GitAnswer(run, key, version, request).chunks()
        async with contextlib.aclosing(with_true_cause(whole)) as chunks:
            async for chunk in chunks:
                yield chunk

    async def _list_references(self, snapshot: RefsSnapshot, reader: PacketReader, *, has_arguments: bool) -> bytes:
        arguments = Arguments()
        while has_arguments and (packet := await reader.read()) is not Marker.FLUSH:
            if not isinstance(packet, bytes):
                raise InvalidRequest("expected flush after ls-refs arguments")
            arguments.add(packet)
        wanted = await in_background(len(arguments), arguments.wanted)
        known = self._rendered.find(snapshot, wanted)
        if known is None:
            known = await in_background(len(snapshot.names) + len(wanted.prefixes), format_answer, snapshot, wanted)
            self._rendered.keep(snapshot, wanted, known)
        return known

    async def _run_git(
        self,
        snapshot: RefsSnapshot,
        key: ReplicaKey,
        version: int,
        request: FetchRequest,
        on_end: Callable[[int], None],
    ) -> AsyncGenerator[bytes, None]:
        path = self._repository_path(key).absolute()
        boundary = ForkBoundary(self._commands, path, snapshot.refs.values())
        digits = len(zero_oid(snapshot.object_format))

        async def check(wants: tuple[str, ...]) -> None:
            await boundary.check([want[:digits] for want in wants])

        process = await self._commands.open(
            ["upload-pack", "--strict", "--stateless-rpc", str(path)],
            git_dir=None,
            environment={"GIT_PROTOCOL": f"version={version}"},
            deadline_ms=self._limits.fetch_ms_max,
            config=_config_of(request),
            crowd=self._commands.readers,
        )
        async with process:
            # Owned by this generator: it ends before the process is left.
            pump = asyncio.create_task(_pump(process, request, check))
            try:
                sent, refusal, end = 0, b"", b""
                while chunk := await (process.read if sent < _EAGER_BYTES else process.read_bulk)(CHUNK_BYTES):
                    if refusal or (not sent and chunk[4:].startswith(b"ERR ")):
                        refusal += chunk  # until it is known whether the client is wrong, or this replica
                    else:
                        yield chunk
                    sent += len(chunk)
                    end = end[-END_BYTES:] + chunk[-END_BYTES:]
                returncode = await process.wait()
                if pump.done():
                    await pump
                if returncode != 0:
                    failure = (
                        _missed_tip(snapshot, process.stderr_tail)
                        or _bad_filter(end + process.stderr_bytes)
                        or packers_hindrance(end)
                        or failure_of("serve the fetch", returncode, process.stderr_tail, path)
                    )
                    # What git says to the client of a request that it refuses is the whole answer.
                    if returncode < 0 or sent == 0 or isinstance(failure, Corrupt | Hindered):
                        raise failure
                if refusal:
                    yield refusal
                on_end(returncode)
            finally:
                pump.cancel()
                await asyncio.gather(pump, return_exceptions=True)


def _config_of(request: FetchRequest) -> tuple[str, ...]:
    if not request.fingerprint:
        return _FETCH_CONFIG
    return _CLONE_CONFIG if request.is_filtered else _WHOLE_CLONE_CONFIG


def _missed_tip(snapshot: RefsSnapshot, stderr: str) -> Corrupt | None:
    """Damage that git takes for a client's mistake: it was asked for what a reference names, and does not find it."""
    refused = _NOT_OURS.search(stderr)
    if refused is None or refused[1] not in snapshot.refs.values():
        return None
    return Corrupt("git cannot read what a reference names", oid=refused[1])


def _bad_filter(last_words: bytes) -> InvalidRequest | None:
    """A client's mistake that git takes for damage: `sparse:oid=` names no file. Only the client is told so, as a rule."""
    return InvalidRequest("the filter names no file of patterns") if _NO_PATTERNS.search(last_words) else None


async def _pump(
    process: GitProcess, request: FetchRequest, check: Callable[[tuple[str, ...]], Awaitable[None]]
) -> None:
    """Hand the request to git, checking its framing on the way; git stopping early is git's business.

    A request that breaks off or is malformed ends the process: an answer to half a request helps nobody.
    """
    try:
        async with contextlib.aclosing(request.pieces(check)) as pieces:
            async for piece in pieces:
                await process.write(piece)
        await process.close_stdin()
    except BrokenPipeError:
        return
    except BaseException:
        process.terminate()
        raise


class _GitAnswer:
    """One answer by git. Implements `shared_answers.Maker`."""

    def __init__(self, run: _Run, key: ReplicaKey, version: int, request: FetchRequest) -> None:
        self._chunks = run(key, version, request, self._note_end)
        self._returncode: int | None = None

    def chunks(self) -> AsyncGenerator[bytes, None]:
        return self._chunks

    def is_whole(self) -> bool:
        return self._returncode == 0

    def _note_end(self, returncode: int) -> None:
        self._returncode = returncode
