"""Git's own protocol, served from the right replica wherever the request came in. Implements `ports.Transport`.

    request --> candidates (router) --+--> this node: its replica answers
                                      +--> another: the stream is handed to it (RemoteTransport)

A candidate that refuses before it has taken a byte of the body is passed over for the next one.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import (
    Draining,
    MeshError,
    OutcomeUnknown,
    PeerUnavailable,
    ReadOnly,
    ReplicaBehind,
    RepositoryNotFound,
    is_machine_fault,
)
from meshnode.base.ids import Generation, NodeId
from meshnode.base.iterators import once
from meshnode.base.quick_dataclass import replace
from meshnode.base.waits import ends_within
from meshnode.core.record import Record
from meshnode.core.request_marks import request_mark_key
from meshnode.core.round import WriteKind
from meshnode.engine.ground.kept_body import BodyRoom, KeptBody
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.records import Found
from meshnode.engine.ground.router import CandidateRouter, is_read_here_first
from meshnode.engine.ground.site import Site
from meshnode.engine.replica.reader import Reader
from meshnode.engine.replica.readers import Readers
from meshnode.engine.write.api_writes import ApiWrites
from meshnode.engine.write.begun_answer import begun
from meshnode.engine.write.delivery import Delivery
from meshnode.engine.write.early_applies import EarlyApplies
from meshnode.engine.write.first_push import FirstPush
from meshnode.engine.write.lone_writers import IN_A_ROW, LoneWriters
from meshnode.engine.write.push import PushRun
from meshnode.engine.write.push_attempts import ELSEWHERE, PushAttempts, retry_while_read_only
from meshnode.engine.write.shared_rounds import SharedRounds
from meshnode.engine.write.slow_leader import KEEP_ALIVE_S, SlowLeader, leave
from meshnode.engine.write.stalls import STALLED_S_MAX
from meshnode.engine.write.writer import Writer
from meshnode.ports import (
    Consistency,
    FetchProtocol,
    GitService,
    Push,
    PushOutcome,
    PushProtocol,
    RemoteTransport,
    TransportReply,
    TransportRequest,
)

log = logging.getLogger("meshnode.engine")

DEFAULT_FORMAT: Final = "sha1"
STALLED_END_S: Final = 0.1
"""How long the end of a push at a stalled disk is waited for: a step on the disk cannot be broken off."""


@dataclass(kw_only=True)
class GitTransport:
    """Implements `ports.Transport`."""

    site: Site
    router: CandidateRouter
    membership: ClusterMembership
    reader: Reader
    writer: Writer
    writes: ApiWrites
    shared: SharedRounds
    remote: RemoteTransport
    push_protocol: PushProtocol
    fetch_protocol: FetchProtocol
    readers: Readers
    lone: LoneWriters

    def __post_init__(self) -> None:
        self._early = EarlyApplies(self.writer.replicas, self.site.clock)
        self._room = BodyRoom()

    async def info_refs(self, request: TransportRequest, service: GitService) -> TransportReply:
        """The advertisement that starts a fetch or a push."""
        if service is GitService.RECEIVE_PACK and not request.is_forwarded:
            return await retry_while_read_only(
                partial(self._advertise, request, service), self.site.clock, passing=(ReadOnly, ReplicaBehind, Draining)
            )
        return await self._advertise(request, service)

    async def _advertise(self, request: TransportRequest, service: GitService) -> TransportReply:
        if service is GitService.RECEIVE_PACK and not request.is_forwarded:
            self.router.check_may_write()
        if service is GitService.RECEIVE_PACK and request.may_create and not await self._exists(request):
            self.membership.settings().check_new_name(
                request.name
            )  # git shows why this is refused, not why the push itself is
            advertisement = self.push_protocol.advertise(None, DEFAULT_FORMAT)
            return TransportReply(generation=Generation(0), body=once(advertisement), node=self.site.own)
        if service is GitService.RECEIVE_PACK:
            request = replace(request, consistency=Consistency())
        return await self._ask_replicas(request, partial(self._advertise_at, request, service))

    async def _advertise_at(self, request: TransportRequest, service: GitService, node: NodeId) -> TransportReply:
        if node != self.site.own:
            return await self.remote.info_refs(node, replace(request, is_forwarded=True), service)
        if service is GitService.RECEIVE_PACK:
            view = await self.reader.view_of_references(request.name)
            if view.record is not None:
                self.writer.check_writable(view.record)  # git shows why this is refused, not why the push itself is
            advertise = partial(self.push_protocol.advertise, view.snapshot, view.snapshot.object_format)
        else:
            view = await self.reader.view(request.name, request.consistency)
            advertise = partial(self.fetch_protocol.advertise, view.snapshot, request.version)
        advertisement = await in_background(len(view.snapshot.refs), advertise)
        return TransportReply(
            generation=view.generation, body=once(advertisement), node=self.site.own, repository=view.key.repository
        )

    async def upload_pack(self, request: TransportRequest, body: AsyncIterator[bytes]) -> TransportReply:
        """One stateless upload-pack request. A replica that fails while its answer is held is passed over for the next.

        Where none does better, the client gets what the first of them has said: git's own words tell it most.
        """
        if request.is_forwarded:
            return await self._fetch_here(request, body)
        kept = KeptBody(body)
        broken: list[TransportReply] = []

        async def fetch_at(node: NodeId) -> TransportReply:
            if node == self.site.own:
                reply = await self._fetch_here(request, kept.going_on())
            else:
                reply = await self.remote.upload_pack(node, replace(request, is_forwarded=True), kept.going_on())
            answer = await begun(reply.body, self.site.clock)
            reply = replace(reply, body=answer)
            if answer.failure is not None:
                broken.append(reply)
                raise answer.failure
            return reply

        try:
            return await self._ask_replicas(request, fetch_at, kept)
        except MeshError:
            if not broken:
                raise
            return broken[0]

    async def _fetch_here(self, request: TransportRequest, body: AsyncIterator[bytes]) -> TransportReply:
        view = await self.reader.view(request.name, request.consistency)
        self.readers.note(view.key)
        answer = self.readers.counted(
            view.key, self.fetch_protocol.serve(view.key, view.snapshot, request.version, body)
        )
        return TransportReply(
            generation=view.generation, body=answer, node=self.site.own, repository=view.key.repository
        )

    async def receive_pack(self, request: TransportRequest, body: AsyncIterator[bytes]) -> TransportReply:
        """One push, led by this node or handed to the node that leads writes of the repository."""
        if request.is_forwarded:
            return await self._lead(request, body)
        if request.may_create:
            request = replace(request, request_key=self.site.entropy.new_id())
        kept = KeptBody(body, self._room)
        if request.is_small and not (self.shared.is_allowed and await kept.complete()):
            request = replace(request, is_small=False)
        outcome, sent = PushOutcome(), kept.again if request.is_small else kept.going_on
        reply = await retry_while_read_only(
            lambda: self._lead(request, sent(), awaited=outcome), self.site.clock, may_repeat=kept.can_go_on
        )
        attempts = PushAttempts(
            request=request,
            body=kept,
            reply=reply,
            outcome=outcome,
            lead=self._lead,
            protocol=self.push_protocol,
            suspect=self.membership.suspect,
            clock=self.site.clock,
            meter=self.site.meter,
        )
        return replace(reply, body=attempts, outcome=outcome)

    async def _lead(
        self,
        request: TransportRequest,
        body: AsyncIterator[bytes],
        asked: Sequence[NodeId] = (),
        *,
        awaited: PushOutcome | None = None,
    ) -> TransportReply:
        """Find a leader, one of `asked` only where there is no other. `awaited`: the outcome of a push that has just come in."""
        errors = _Errors()
        nodes, found = ([self.site.own], None) if request.is_forwarded else await self._leaders(request)
        usual, known = nodes[0], None if found is None else found.record
        if awaited and self._is_better_here(request, known, awaited):
            nodes = self.router.own_first(nodes)
        guessed = nodes[0] if nodes[0] != usual and request.is_small else None
        nodes.sort(key=asked.count)
        small = b"".join([data async for data in body]) if request.is_small else b""
        for node in nodes:
            try:
                if node != self.site.own and request.is_small:
                    return await self._hand_over(node, request, small, known)
                if node != self.site.own:
                    return await self.remote.receive_pack(node, replace(request, is_forwarded=True), body)
                opened = await self._open_for_push(request, found if node == nodes[0] else None)
            except OutcomeUnknown:
                self.membership.suspect(node)
                raise
            except ELSEWHERE as error:
                self._passed_over(request, node, error, errors)
                continue
            outcome, record = PushOutcome(), None if opened is None else opened.record
            return TransportReply(
                generation=Generation(0) if record is None else record.generation,
                body=self._push(
                    request, opened, once(small) if request.is_small else body, outcome, is_guess=node == guessed
                ),
                node=self.site.own,
                repository=None if record is None else record.repository,
                outcome=outcome,
            )
        raise errors.last

    async def _leaders(self, request: TransportRequest) -> tuple[list[NodeId], Found | None]:
        """As `CandidateRouter.leaders`. Rounds wait for a lone writer's small push already while its record is read."""
        likely = self.writer.records.last_known_id(request.name) if request.is_small else None
        if likely is None or not self.lone.has_one(likely):
            return await self.router.leaders(request.name)
        self.writer.peers.expect_write(likely)
        return await self.router.leaders(request.name, is_lone=True)

    def _is_better_here(self, request: TransportRequest, known: Record | None, outcome: PushOutcome) -> bool:
        """Whether a push that has just come in is unlikely to meet other writes, and can do without the usual leader.

        A long one may be too long to be sent again after a wrong guess; but nobody else writes to the repository that it creates.
        """
        if known is None:
            return request.is_long and self.router.is_everywhere()
        is_lone = self.lone.enter(known, outcome) >= IN_A_ROW
        return is_lone and request.is_small and self.router.is_own_likely(request.name)

    async def _hand_over(
        self, node: NodeId, request: TransportRequest, data: bytes, known: Record | None
    ) -> TransportReply:
        """Have another node lead a small push. One that goes away with it, or takes long, leaves a reply all the same: it says
        where the repository stood before, by which the next leader knows the push again (`PushAttempts`).
        """

        def reply(body: AsyncIterator[bytes], outcome: PushOutcome) -> TransportReply:
            generation, repository = (Generation(0), None) if known is None else (known.generation, known.repository)
            return TransportReply(generation=generation, body=body, node=node, repository=repository, outcome=outcome)

        work = self.remote.receive_small_pack(node, replace(request, is_forwarded=True), data)
        asked = self.site.supervisor.spawn("push-handed-over", work)
        if known is not None:
            self._early.note(known)
        try:
            if await ends_within(asked, KEEP_ALIVE_S):
                return asked.result()
            late = SlowLeader(asked, self.push_protocol, await self.push_protocol.skim(once(data)))
        except OutcomeUnknown as error:
            return reply(_broken_off(error), PushOutcome())
        except BaseException:
            await leave(asked)
            raise
        return reply(late, late.outcome)

    # ------------------------------------------------------------ pushes led by this node

    async def _open_for_push(self, request: TransportRequest, known: Found | None) -> Found | None:
        """The record of a repository this node can lead a push to; None: the push will create it, or has.

        `known`: the record, where it was read for this push just now.
        """
        try:
            found = known or await self.shared.find(request.name)
        except RepositoryNotFound:
            if request.may_create and not request.since:
                return None
            raise  # or a repository that was deleted after the first leader had done the push would come back
        await self.writer.check_may_coordinate(found.record)
        if request.since == 0 and request.may_create:
            return None  # the mark of its creation tells whether this is the one that the first leader made
        if request.since_repository not in {None, found.record.repository}:
            raise RepositoryNotFound("the name was given to another repository", name=request.name)
        return found

    async def _find_created(self, request: TransportRequest, mark: str | None) -> Found | None:
        """The repository that this push has made before, or else who has its name by now; None: it is to be made."""
        made = None if mark is None else await self.writes.find_marked(mark)
        try:
            record = await self.reader.find(request.name) if made is None else made.record
        except RepositoryNotFound:
            return None
        await self.writer.check_may_coordinate(record)
        return Found(record)

    async def _push(
        self,
        request: TransportRequest,
        found: Found | None,
        body: AsyncIterator[bytes],
        outcome: PushOutcome,
        *,
        is_guess: bool,
    ) -> AsyncIterator[bytes]:
        """Do the push and yield its report; then raise what kept this node from bringing it to an end, if another may.

        `is_guess`: it is led here in the hope that it meets no other write, and goes to the usual leader when it has met one.

        A client that is about to send a large body first sends a request without commands, to see whether it may
        (remote-curl's probe); it gets an empty answer and creates nothing.
        """
        record = None if found is None else found.record
        push = await self.push_protocol.read_push(body, DEFAULT_FORMAT if record is None else record.object_format)
        if not push.commands:
            return
        since = request.since
        if since is None:
            since = Generation(0) if record is None else record.generation
        run = await self._prepare(request, found, push, since)
        if is_guess:
            run.lose_once()
        task = self.site.supervisor.spawn("push", run.run(is_small=request.is_small))
        stalled_s = 0.0
        try:
            while not await ends_within(task, KEEP_ALIVE_S):
                stalled_s = stalled_s + KEEP_ALIVE_S if self.writer.is_dispensable(run.key, record) else 0
                if stalled_s > (0 if request.is_small else STALLED_S_MAX):
                    raise OutcomeUnknown(
                        "the disk of the node that led the push hangs; fetch to see", node=self.site.own
                    )
                keep_alive = self.push_protocol.format_progress(push, "")
                if keep_alive:
                    yield keep_alive
            outcome.generation = run.generation
            yield task.result()
            if run.obstacle is not None:
                raise run.obstacle
        finally:
            if not task.done() and run.abandon():
                task.cancel()
                await asyncio.wait({task}, timeout=STALLED_END_S if stalled_s else None)

    async def _prepare(self, request: TransportRequest, found: Found | None, push: Push, since: Generation) -> PushRun:
        """The push to what is there, or the one that creates it."""
        is_again = request.since is not None
        if found is None:
            key, names = request.request_key, (request.name,)
            mark = request_mark_key(WriteKind.CREATE, names, request_key=key, actor=request.actor)
            found = await self._find_created(request, mark)
        if found is None:
            return FirstPush(
                writes=self.writes,
                place=self.writes.places.draw(),
                object_format=DEFAULT_FORMAT,
                mark=mark,
                protocol=self.push_protocol,
                name=request.name,
                push=push,
                actor=request.actor,
                since=since,
                is_again=is_again,
            )
        return PushRun(
            writer=self.writer,
            delivery=Delivery.to(self.writer, found),
            shared=self.shared,
            protocol=self.push_protocol,
            name=request.name,
            push=push,
            actor=request.actor,
            since=since,
            is_again=is_again,
        )

    # ------------------------------------------------------------ routing

    async def _exists(self, request: TransportRequest) -> bool:
        try:
            await self.reader.find(request.name)
        except RepositoryNotFound:
            return False
        return True

    async def _ask_replicas(
        self,
        request: TransportRequest,
        ask: Callable[[NodeId], Awaitable[TransportReply]],
        kept: KeptBody | None = None,
    ) -> TransportReply:
        """The reply of the first replica that gives one. `kept`: the body that each is sent, if there is one."""
        errors = _Errors()

        async def first_of(nodes: Iterable[NodeId]) -> TransportReply | None:
            for node in nodes:
                try:
                    return await ask(node)
                except MeshError as error:
                    if not isinstance(error, ELSEWHERE) and not is_machine_fault(error):
                        raise
                    if kept is not None:
                        if not kept.can_go_on():
                            raise
                        error.fields.pop("is_untouched", None)  # the body is here, whatever became of what was sent
                    self._passed_over(request, node, error, errors)
            return None

        is_here_first = request.is_forwarded or is_read_here_first(self.router, request.name, request.consistency)
        asked = [self.site.own] if is_here_first else []
        reply = await first_of(asked)
        if reply is None and not request.is_forwarded:
            candidates = await self.router.read_candidates(request.name, request.consistency)
            reply = await first_of(node for node in candidates if node not in asked)
        if reply is None:
            raise errors.last
        return reply

    def _passed_over(self, request: TransportRequest, node: NodeId, error: MeshError, errors: _Errors) -> None:
        """Go on with the next candidate, unless the failed one may have used the body up."""
        self.router.note_refusal(request.name, node, error)
        if isinstance(error, PeerUnavailable):
            self.membership.suspect(node)
            if error.fields.get("is_untouched") is False:
                raise error
        log.info("candidate_passed_over", extra={"peer": node, "error": str(error)})
        errors.last = error


class _Errors:
    """The reason the last candidate was passed over."""

    def __init__(self) -> None:
        self.last: MeshError = ReadOnly("no node can answer now; try again")


async def _broken_off(error: MeshError) -> AsyncIterator[bytes]:
    """An answer that ends before it begins."""
    raise error
    yield b""
