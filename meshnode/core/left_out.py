"""Words on what the source of an import has, and the new repository has not."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from meshnode.base.ids import ObjectId, RefName

TOLD_MAX: Final = 1_000
CHARACTERS_MAX: Final = 500


def detached_head(references: Mapping[RefName, ObjectId], at: ObjectId | None) -> list[str]:
    """Words on a HEAD that is `at` a commit that no reference names: work may be nowhere else."""
    return [] if at is None or at in references.values() else [f"HEAD, which is detached at {at}"]


def briefly(texts: Sequence[str]) -> tuple[str, ...]:
    """What fits into an answer, whatever bytes the names have. Idempotent."""
    if len(texts) > TOLD_MAX:
        texts = [*texts[: TOLD_MAX - 1], f"and {len(texts) - TOLD_MAX + 1} more"]
    return tuple(text[:CHARACTERS_MAX].encode(errors="replace").decode() for text in texts)
