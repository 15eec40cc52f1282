"""A round is found in a long history as if all of it were read, and little of it is."""

from __future__ import annotations

from dataclasses import replace
from io import BytesIO
from random import Random

import pytest

from meshnode.git.replica import history_lines
from meshnode.git.replica.history import History
from meshnode.git.replica.history_lines import Lines, format_line
from tests.adapters.git.replica.test_store_journal import rounds, timed


@pytest.mark.parametrize("seed", range(20))
def test_rounds_of_any_lengths_are_found(tmp_path, monkeypatch, seed):
    chance = Random(seed)
    monkeypatch.setattr(history_lines, "_BLOCK_BYTES", chance.choice([97, 600, 20_000, 1 << 20]))
    made = [
        replace(one, actor="a" * chance.choice([0, 1, 2, 900, 16_000, 70_000]))
        for one in timed(chance.randint(6, 40), 1)[chance.randrange(6) :]
    ]
    history = History(tmp_path / "history", 1_000)
    cut = chance.randrange(1, len(made)) if len(made) > 1 else 0
    history.rewrite(made[:cut])
    history.end_with(made[cut:])
    for after in range(made[-1].generation + 2):
        later, limit = [one for one in made if one.generation > after], chance.randint(1, 5)
        assert history.beyond(after) == later
        assert history.after(after, limit) == (later[:limit] if after >= made[0].base_generation else [])
        one = chance.choice(made)
        assert history.find_request(one.request_key, "somebody else", after) is None
        assert history.find_request(one.request_key, one.actor, after) == (one if one in later else None)


def test_a_damaged_line_hides_no_round_behind_it(tmp_path):
    made, path = rounds(60, edits=5), tmp_path / "history"
    for damaged in range(len(made) - 1):
        lines = [format_line(one) for one in made]
        lines[damaged] = lines[damaged].replace(b'"base_generation":', b'"base_generation":9')
        path.write_bytes(b"".join(lines))
        for after in range(damaged + 1, len(made), 7):
            assert History(path, 100).after(after, 2) == made[after : after + 2]


@pytest.mark.parametrize("after", [0, 1, 2_500, 4_999, 5_000])
def test_little_is_read_to_find_one(after):
    class Counting(BytesIO):
        read_bytes = 0

        def readline(self, size=-1):
            line = super().readline(size)
            self.read_bytes += len(line)
            return line

    lines = [format_line(one) for one in rounds(5_000)]
    file = Counting(data := b"".join(lines))
    assert Lines(file, len(data)).place_after(after) == sum(map(len, lines[: min(after, 4_999)]))
    assert file.read_bytes < 50 * len(lines[0])
