"""One push at its coordinator: objects into quarantines while they arrive, then one round.

    parse commands --> ingest (git indexes) + shipment (raw bytes to the others) --> connectivity
                   --> write slot --> edits --> round --> report

The push runs as a task of its own. Until its round is sent, a client that goes away takes it down and nothing
is left; from then on it ends by itself, whoever listens.
"""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Callable, Collection, Coroutine, Mapping
from contextlib import nullcontext
from typing import Any, Final, ParamSpec, TypeVar

from meshnode.base.background import in_background
from meshnode.base.errors import Corrupt, MeshError, OutcomeUnknown, ReplicaBehind, is_machine_fault, reason_of
from meshnode.base.ids import BEGINNING, Generation, RefName, RefValue, RepositoryName
from meshnode.core.refs import RefEdit
from meshnode.core.round import Round, WriteKind
from meshnode.engine.ground.records import RecordAt
from meshnode.engine.write.delivery import Delivery, PackRefused
from meshnode.engine.write.edits import plan_push
from meshnode.engine.write.push_attempts import AGAIN
from meshnode.engine.write.push_reports import SHALLOW, UNPACKER_ERROR, format_report
from meshnode.engine.write.ref_policy import find_denials
from meshnode.engine.write.shared_rounds import SharedRounds
from meshnode.engine.write.writer import Draft, Request, Writer
from meshnode.ports import OBJECTS_MISSING, Push, PushProtocol, RefsSnapshot, WriteResult

P = ParamSpec("P")
T = TypeVar("T")

log = logging.getLogger("meshnode.engine")

SECOND_REFUSED: Final = (
    "the node that led the push went away without saying what became of it; fetch to see. The next one refused it"
)


class Undone(OutcomeUnknown):
    """The same was pushed before and undone since. Every leader finds that, so no other needs to be asked."""


class PushRun:
    """Takes one parsed push to its report."""

    def __init__(
        self,
        *,
        writer: Writer,
        protocol: PushProtocol,
        name: RepositoryName,
        delivery: Delivery,
        push: Push,
        actor: str,
        since: Generation,
        is_again: bool,
        shared: SharedRounds | None = None,
    ) -> None:
        """`since`: the repository's generation when the first node took this push; `is_again`: that was another one, which
        did not answer for it.
        """
        self._writer = writer
        self._protocol = protocol
        self._name = name
        self._push = push
        self._actor = actor
        self._errors: dict[RefName, str] = {
            command.name: command.refusal for command in push.commands if command.refusal
        }
        self._unfit = dict(self._errors)
        """The errors that hold wherever references are: a draft begins with them, each time."""
        self._shared = shared
        self._delivery = delivery
        self.key: Final = delivery.key
        self._since = since
        self._is_settled = not is_again
        """Whether a refusal says all there is to say: no other attempt of this push can have taken effect unseen."""
        self.generation: Generation | None = None
        """The one that the push made, now or when it came first."""
        self.obstacle: MeshError | None = None
        """Why this node could not bring the push to an end; another attempt may."""

    def lose_once(self) -> None:
        """Have the first round that is overtaken be the last one here."""
        self._delivery.attempts_max = 1

    def abandon(self) -> bool:
        """Note that nobody waits any more; whether the push may be cancelled, which it must not be while a round is on its way."""
        self._delivery.is_abandoned = True
        return not self._delivery.is_deciding

    async def run(self, *, is_small: bool) -> bytes:
        """Do the push; the report for the client, whatever happened. Raises only where nothing can be reported.

        One that `is_small` is here already, and waits for its turn first; another one when all of it has come.
        """
        unpack_error = refusal = ""
        messages: list[str] = []
        try:
            async with self._writer.turns.take(self.key, self._actor) if is_small else nullcontext():
                result = await self._receive_and_write()
            if result is not None:
                if "quiet" not in self._push.capabilities:
                    messages.append(f"generation {result.generation}")
                self.generation = result.generation
                self._is_settled = True  # no other attempt was before this one, and any other finds it now
        except PackRefused as error:
            unpack_error = error.message
            refusal = UNPACKER_ERROR
        except MeshError as error:
            if not error.nothing_written:
                log.warning("push_outcome_unknown", extra={"error": str(error), "repository": self._name})
                self.obstacle = None if isinstance(error, Undone) else error
                return self._protocol.format_fatal(self._push, str(error))
            log.info("push_refused", extra={"error": str(error), "repository": self._name})
            refusal, self._errors = reason_of(error), dict(self._unfit)  # what a draft found may have been out of date
            messages.append(reason_of(error))
            if isinstance(error, Corrupt) or is_machine_fault(error):  # others may have what is lost here
                self.obstacle = ReplicaBehind(error.message, node=self._writer.site.own)
            elif isinstance(error, AGAIN):
                self.obstacle = error
        return await self._with_all_commands(self._report, unpack_error, refusal, messages)

    def _with_all_commands(self, work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, T]:
        return in_background(len(self._push.commands), work, *args, **kwargs)

    def _report(self, unpack_error: str, refusal: str, messages: list[str]) -> bytes:
        """How each command ended; `refusal` is the reason for those that have none of their own, "" where they took effect."""
        if refusal:
            for command in self._push.commands:
                self._errors.setdefault(command.name, refusal)
        unfit = {command.name for command in self._push.commands if command.refusal}
        refused = [reason for name, reason in self._errors.items() if name not in unfit]  # causes come first
        if refused and not self._is_settled:
            log.warning("push_outcome_unknown", extra={"error": refused[0], "repository": self._name})
            return self._protocol.format_fatal(self._push, f"{SECOND_REFUSED}: {refused[0]}")
        return format_report(self._protocol, self._push, self._errors, messages, unpack_error=unpack_error)

    async def _receive_and_write(self) -> WriteResult | None:
        if all(command.refusal for command in self._push.commands):
            if self._push.pack is not None:
                async for _ in self._push.pack:  # the client reads no report before it has sent everything
                    pass
            return None
        edits = await self._with_all_commands(self._new_values)
        return await self._delivery.run(
            self._push.pack,
            edits,
            self._draft,
            self._request,
            shallow=self._push.shallow,
            leave_out=self._leave_out,
            shared=None if any(one.refusal for one in self._push.commands) else self._shared,
            deleted=[command.name for command in self._push.commands if command.new is None],
        )

    def _new_values(self) -> list[RefEdit]:
        """What the push asks for, wherever its references are now."""
        return [
            RefEdit(command.name, None, RefValue(command.new))
            for command in self._push.commands
            if command.new is not None and not command.refusal
        ]

    def _leave_out(self, reasons: Mapping[RefName, str]) -> bool:
        """Refuse what is not whole by itself; whether the rest may go on."""
        for name, reason in reasons.items():
            is_cut_off = bool(self._push.shallow) and reason == OBJECTS_MISSING
            self._errors[name] = self._unfit[name] = SHALLOW if is_cut_off else reason
        return not self._push.is_atomic

    async def _draft(self, at: RecordAt, snapshot: RefsSnapshot, has_pack: bool) -> Draft | None:
        """Edits inside the write slot; a push that is wholly a repetition of an applied one is answered as done."""
        assert at.record is not None
        errors = dict(self._unfit)
        for name, reason in (await self._denials(at, snapshot)).items():
            errors.setdefault(name, reason)
        edits = await self._with_all_commands(
            plan_push,
            snapshot,
            self._push.commands,
            errors,
            is_atomic=self._push.is_atomic,
            is_head_chosen=at.record.is_head_chosen,
        )
        is_refused = len(errors) > len(self._unfit)
        if is_refused or snapshot.generation > self._since:
            done = await self._find_done(snapshot, is_refused=is_refused)
            if done is not None:
                self.generation = done.generation
                await self._with_all_commands(self._answer_as_done, done, snapshot, errors)
                edits = ()
        self._errors = errors
        if not edits:
            return None
        return Draft(kind=WriteKind.UPDATE, name=at.record.name, edits=edits, has_pack=has_pack)

    def _answer_as_done(self, done: Round, snapshot: RefsSnapshot, errors: dict[RefName, str]) -> None:
        """Make `errors` what they were when the push took effect, in the round `done`."""
        applied = {(edit.name, edit.new) for edit in done.edits}
        for command in self._push.commands:
            new = None if command.new is None else RefValue(command.new)
            if (command.name, new) in applied:
                errors.pop(command.name, None)
            elif snapshot.refs.get(command.name) != new:
                errors.setdefault(command.name, "refused when this push came first; push again")

    async def _find_done(self, snapshot: RefsSnapshot, *, is_refused: bool) -> Round | None:
        """The round in which this very push took effect already: since it was first asked for, or, where it would be
        refused now, before.

        Raises:
            Undone: as `_check_not_undone`. OutcomeUnknown: rounds are forgotten, one of which may have been this push.
        """
        reader = self._writer.replicas.disk.reader
        request_key = (await self._request()).request_key
        done = await reader.find_request(self.key, request_key, self._actor, BEGINNING if is_refused else self._since)
        if done is not None and done.generation > self._since:
            self._is_settled = True
            return done
        is_newer = snapshot.generation > self._since
        if not self._is_settled and is_newer and not await reader.history(self.key, self._since, 1):
            raise OutcomeUnknown(
                "too much was written since the push was first taken to tell what became of it; fetch to see"
            )
        if done is None or not is_refused:
            return None
        await self._check_not_undone(done, snapshot)
        return done

    async def _check_not_undone(self, done: Round, snapshot: RefsSnapshot) -> None:
        """Check that a push like this one, which took effect before, is this one.

        Raises:
            Undone: a reference went back to where both start from; the same may have been pushed anew since, and
                have lost against another push.
        """
        reader = self._writer.replicas.disk.reader
        later = await reader.history(self.key, done.generation, snapshot.generation - done.generation)
        if await in_background(sum(len(step.edits) for step in (done, *later)), _is_undone, done, later):
            raise Undone(
                "the same was pushed before and undone since, so it is not known whether this is a repetition; fetch to see",
                round=done.round_id,
            )

    async def _denials(self, at: RecordAt, snapshot: RefsSnapshot) -> dict[RefName, str]:
        """Why the repository does not allow some of the commands; of those that will be refused otherwise, nothing."""
        if at.config.denies_nothing:
            return {}
        edits = await self._with_all_commands(self._fitting_edits, snapshot)
        packs = self._writer.replicas.disk.packs
        return await find_denials(packs, self.key, at.config, edits, self._delivery.round_id)

    def _fitting_edits(self, snapshot: RefsSnapshot) -> list[RefEdit]:
        """Make edits of the commands whose references are where the client believes them to be."""
        edits = []
        for command in self._push.commands:
            old = None if command.old is None else RefValue(command.old)
            if not command.refusal and snapshot.refs.get(command.name) == old:
                edits.append(RefEdit(command.name, old, None if command.new is None else RefValue(command.new)))
        return edits

    async def _request(self) -> Request:
        return Request(await self._with_all_commands(self._request_key), self._actor)

    def _request_key(self) -> str:
        """The same for a push and its repetition by the client's transport: who, what, and the very same objects."""
        digest = hashlib.sha256()
        for part in (self._actor, self._delivery.pack_id, *self._push.options):
            digest.update(f"{len(part)}:{part}".encode())
        for command in self._push.commands:
            digest.update(f"{command.old} {command.new} {command.name}\n".encode(errors="surrogateescape"))
        return f"push:{digest.hexdigest()}"


def _is_undone(done: Round, later: Collection[Round]) -> bool:
    """Whether one of the `later` rounds took a reference back to where `done` had found it."""
    starts = {(edit.name, edit.old) for edit in done.edits}
    return any((edit.name, edit.new) in starts for step in later for edit in step.edits)
