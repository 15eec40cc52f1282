"""Every scenario, by name."""

from __future__ import annotations

from typing import Final

from tests.crash.logged import (
    LoggedBesideGit,
    LoggedCombine,
    LoggedCreate,
    LoggedFamily,
    LoggedInheritance,
    LoggedPacking,
    LoggedPushes,
    LoggedTurns,
)
from tests.crash.repairs import (
    Bury,
    BuryAlone,
    Combine,
    CombineWithBitmap,
    Leave,
    PackReferences,
    Rebase,
    SetAside,
    SetAsideParent,
    StartAfterCrash,
    Sync,
    SyncHistory,
    SyncOver,
)
from tests.crash.scenario import Scenario, name_of
from tests.crash.writes import (
    Abort,
    AbortCreate,
    CompetingRounds,
    CreateEmpty,
    CreateWithPush,
    Delete,
    DeleteFamily,
    Fork,
    ForkOfEarlier,
    ForkOfLoose,
    ForkOfMany,
    LongHistory,
    ManyReferences,
    Push,
    PushAtParticipant,
    PushSha256,
    References,
    Rename,
    SharedRound,
)

SCENARIOS: Final[dict[str, type[Scenario]]] = {
    name_of(one): one
    for one in (
        CreateEmpty,
        CreateWithPush,
        Push,
        PushSha256,
        PushAtParticipant,
        SharedRound,
        CompetingRounds,
        References,
        ManyReferences,
        LongHistory,
        Fork,
        ForkOfMany,
        ForkOfLoose,
        ForkOfEarlier,
        Rename,
        Delete,
        DeleteFamily,
        Abort,
        AbortCreate,
        Sync,
        SyncOver,
        SyncHistory,
        Bury,
        BuryAlone,
        Combine,
        CombineWithBitmap,
        PackReferences,
        Leave,
        Rebase,
        SetAside,
        SetAsideParent,
        StartAfterCrash,
        LoggedCreate,
        LoggedPushes,
        LoggedTurns,
        LoggedBesideGit,
        LoggedCombine,
        LoggedPacking,
        LoggedInheritance,
        LoggedFamily,
    )
}
