"""What is kept of a user's position never says less than the user wrote, saw or was told, however things fall together."""

from __future__ import annotations

from random import Random

import pytest

from meshnode.base.errors import Corrupt
from meshnode.base.ids import Generation, RepositoryId
from meshnode.core.positions import (
    MANY,
    WRITES_MAX,
    Seen,
    UserPosition,
    format_position,
    parse_position,
    position_looked_up,
    position_shown,
    position_with_write,
    position_written,
)

ONE, OTHER = RepositoryId("1" * 32), RepositoryId("2" * 32)


def seen(generation: int, repository: RepositoryId = ONE) -> Seen:
    return Seen(repository, Generation(generation))


def test_a_verified_read_establishes_a_position_that_only_grows() -> None:
    looked = position_looked_up(None, "a")
    assert looked.believed is None
    known = position_shown(looked, "a", seen(17), "b")
    assert known.believed == seen(17)
    assert position_shown(known, "a", seen(16), "c") == known
    assert position_shown(known, "other", seen(18), "c").believed == seen(18)


def test_who_looked_before_a_loss_establishes_nothing() -> None:
    looked = position_looked_up(None, "after the loss")
    late = position_shown(looked, "before the loss", seen(16), "c")
    assert late is None
    assert position_shown(None, "before the loss", seen(16), "c") is None


def test_a_write_under_way_leaves_nothing_to_believe_until_it_has_ended() -> None:
    known = UserPosition("a", seen(16))
    marked = position_with_write(known, "w", "b")
    assert marked.believed is None
    assert position_shown(marked, "a", seen(16), "c").believed is None
    assert position_written(marked, "w", seen(17), "c").believed == seen(17)
    two = position_with_write(marked, "v", "b")
    assert position_written(two, "w", seen(17), "c").believed is None


def test_what_no_generation_tells_leaves_nothing_to_believe() -> None:
    known = UserPosition("a", seen(16))
    assert position_shown(known, "a", None, "b") is None
    assert position_shown(known, "a", seen(3, OTHER), "b") is None, "a repository made anew under the name"
    assert position_written(position_with_write(known, "w", "b"), "w", None, "b") is None


def test_more_writes_than_can_be_kept_apart_leave_the_entry_unknown() -> None:
    known = position_with_write(None, "w0", "a")
    for number in range(1, WRITES_MAX + 5):
        known = position_with_write(known, f"w{number}", "a")
    assert len(known.writes) == WRITES_MAX + 1
    for number in range(WRITES_MAX + 5):
        known = position_written(known, f"w{number}", seen(number + 1), "b")
    assert known.writes == (MANY,)
    assert known.believed is None


@pytest.mark.parametrize(
    "position", [UserPosition("a"), UserPosition("a", seen(17)), UserPosition("a", None, ("v", "w"))]
)
def test_an_entry_comes_back_as_it_was_written(position: UserPosition) -> None:
    assert parse_position(format_position(position)) == position


@pytest.mark.parametrize("stored", [b"", b"a", b"a b", b"a b 1", b"a - x", b"\xff - 0"])
def test_what_nobody_wrote_is_no_entry(stored: bytes) -> None:
    with pytest.raises(Corrupt):
        parse_position(stored)


class History:
    """One user at several nodes, one name, a store that loses things, and everybody's steps in any order."""

    shown = staticmethod(position_shown)
    with_write = staticmethod(position_with_write)

    def __init__(self, chance: Random) -> None:
        self.chance = chance
        self.published = [seen(1)]
        self.entry: UserPosition | None = None
        self.user_knows: Seen | None = None
        self.given_up: list[tuple[UserPosition | None, UserPosition | None]] = []
        self.fresh = 0
        self.losses = 0

    def change(self, rule) -> UserPosition | None:
        self.fresh += 1
        self.entry = rule(self.entry, f"f{self.fresh}")
        return self.entry

    def give_up(self, rule) -> None:
        """Ask for a change and hear nothing; it may still be on its way."""
        self.fresh += 1
        self.given_up.append((self.entry, rule(self.entry, f"f{self.fresh}")))

    def order(self, one: Seen) -> int:
        return self.published.index(one)

    def tell(self, what: Seen) -> None:
        if self.user_knows is None or self.order(what) > self.order(self.user_knows):
            self.user_knows = what

    def read(self):
        known_at_start = self.user_knows
        if self.chance.random() < 0.2:
            self.give_up(position_looked_up)
            yield from self.read_without_a_look()
            return
        looked = self.change(position_looked_up)
        yield
        if looked.believed is not None:
            assert known_at_start is None or self.order(looked.believed) >= self.order(known_at_start)
            at_least = [one for one in self.published[self.order(looked.believed) :] if one[0] == looked.believed[0]]
            shown = self.chance.choice(at_least)
        else:
            shown = self.published[-1]
        yield
        self.change(lambda entry, fresh: self.shown(entry, looked.birth, shown, fresh))
        self.tell(shown)

    def read_without_a_look(self):
        shown = self.published[-1]
        yield
        if self.chance.random() < 0.2:
            self.give_up(lambda entry, fresh: self.shown(entry, "", shown, fresh))
            yield
        self.change(lambda entry, fresh: self.shown(entry, "", shown, fresh))
        self.tell(shown)

    def write(self):
        write, losses = f"w{self.chance.random()}", self.losses
        self.change(lambda entry, fresh: self.with_write(entry, write, fresh))
        yield
        written = self.publish()
        yield
        if self.chance.random() < 0.2:
            if losses == self.losses:  # the node dies, and its user misses what they wrote all the same
                self.tell(written)
            return
        self.change(lambda entry, fresh: position_written(entry, write, written, fresh))
        self.tell(written)

    def publish(self) -> Seen:
        last = self.published[-1]
        is_new_repository = self.chance.random() < 0.1
        repository = RepositoryId(f"{len(self.published):032x}") if is_new_repository else last.repository
        self.published.append(Seen(repository, Generation(1 if is_new_repository else last.generation + 1)))
        return self.published[-1]

    def publish_by_somebody_else(self):
        self.publish()
        yield

    def lose(self):
        self.entry = None
        self.losses += 1
        yield

    def land_late(self):
        """Something that was given up long ago takes effect after all."""
        if self.given_up:
            before, after = self.given_up.pop(self.chance.randrange(len(self.given_up)))
            self.entry = after if self.entry == before else self.entry
        yield

    def run(self, steps: int) -> None:
        kinds = [self.read, self.read, self.read, self.read_without_a_look, self.write]
        kinds += [self.publish_by_somebody_else, self.lose, self.land_late]
        running = []
        for _ in range(steps):
            if len(running) < 3:
                running.append(self.chance.choice(kinds)())
            one = self.chance.choice(running)
            if next(one, "over") == "over":
                running.remove(one)


class WithoutBirths(History):
    """Whoever has seen something establishes a position, whenever they looked."""

    @staticmethod
    def shown(known, birth, shown, fresh):
        return position_shown(known, known.birth if known else birth, shown, fresh)


class WithoutMarks(History):
    """A write is not marked before it is published."""

    @staticmethod
    def with_write(known, _write, fresh):
        return position_looked_up(known, fresh)


class LastOneWins(History):
    """An entry is overwritten with what was shown last."""

    @staticmethod
    def shown(known, _birth, shown, _fresh):
        return None if known is None or shown is None else UserPosition(known.birth, shown, known.writes)


def test_no_order_of_steps_has_a_user_read_less_than_they_know() -> None:
    for seed in range(1_000):
        History(Random(seed)).run(60)


def has_a_user_read_less(history: History) -> bool:
    try:
        history.run(60)
    except AssertionError:
        return True
    return False


@pytest.mark.parametrize("wrong", [WithoutBirths, WithoutMarks, LastOneWins])
def test_such_histories_notice_a_rule_that_is_wrong(wrong: type[History]) -> None:
    assert any(has_a_user_read_less(wrong(Random(seed))) for seed in range(3_000))
