"""An id tells whether its round may carry several writes."""

from __future__ import annotations

from meshnode.core.round import may_be_shared, shared_round_id, unshared_round_id


def test_no_round_of_one_write_looks_like_a_shared_one() -> None:
    for end in range(256):
        new_id = f"{'ab' * 15}{end:02x}"
        assert may_be_shared(shared_round_id(new_id))
        assert not may_be_shared(unshared_round_id(new_id))
        assert unshared_round_id(new_id) == new_id or end == 0
