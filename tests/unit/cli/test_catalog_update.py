"""A restored catalog is brought to a plan: only what differs is written, and what only a catalog has stays."""

from __future__ import annotations

from dataclasses import replace

import pytest

from meshnode.base.errors import CatalogUnavailable
from meshnode.catalog.memory import MemoryCatalog
from meshnode.cli.catalog_update import plan_writes, read_now, write_changes
from meshnode.cli.local import begin_nothing
from meshnode.cli.outcome import CommandError
from meshnode.cli.refill import write_catalog
from meshnode.core.accounts import NodeAccount, decode_node_account, encode_node_account
from meshnode.core.cluster import ClusterSettings
from meshnode.core.keys import NAMES, config_key, name_key, node_key, record_key
from meshnode.core.mirrors import MIRROR_ACTOR, is_only_mirrored
from meshnode.core.nodes import Node, decode_node, encode_node
from meshnode.core.rebuild import plan_rebuild
from meshnode.core.record import decode_record
from meshnode.core.repository_config import RepositoryConfig, decode_repository_config, encode_repository_config
from meshnode.core.round import WriteKind
from meshnode.core.shared_settings import SharedSettings
from meshnode.engine.orders.joining import Joining
from meshnode.ports import Delete, Put
from tests.unit.auth.parties import StillClock
from tests.unit.cli.test_join import ANY
from tests.unit.cli.test_refill import NODES, PARTITIONS
from tests.unit.core.test_rebuild import KEY, N1, N2, N3, N4, NAME, node, prepared, replica
from tests.unit.rpc.fakes import FakeMembership

SETTINGS = ClusterSettings(cluster_id="c" * 32, partition_count=len(PARTITIONS), replication_factor=3)


def heard(generation: int, **fields: object) -> list[NodeAccount]:
    return [node(name, replica(generation, **fields)) for name in (N1, N2, N3)]


async def backup(generation: int) -> MemoryCatalog:
    """A catalog as it was when the repository was at a generation."""
    catalog = MemoryCatalog()
    plan = plan_rebuild(heard(generation), PARTITIONS, factor=3)
    await write_catalog(catalog, plan, settings=SETTINGS, nodes=NODES, applications=[])
    await catalog.transact([], [Put(config_key(KEY.repository), b"kept")])
    return catalog


async def bring_up(catalog: MemoryCatalog, accounts: list[NodeAccount], nodes: list[Node] = NODES) -> int:
    now = await read_now(catalog, SETTINGS.cluster_id)
    assert now is not None
    plan = plan_rebuild(accounts, now.restored.partitions, factor=3, restored=now.restored)
    writes = plan_writes(now, plan, nodes=nodes, shared=SharedSettings(version=2, values={"scrub.slots": 2}))
    return await write_changes(catalog, now, writes, begin=begin_nothing)


async def test_what_the_disks_know_better_is_written_and_nothing_twice() -> None:
    catalog = await backup(7)
    accounts = heard(9, name="demo/renamed")
    assert await bring_up(catalog, accounts) == 4, "record, both names, settings"
    record, config, old = await catalog.get([record_key(KEY.repository), config_key(KEY.repository), name_key(NAME)])
    assert record is not None
    assert decode_record(record.value).generation == 9
    assert config is not None
    assert old is None
    assert [entry.key for entry in await catalog.range(NAMES)] == [NAMES + "demo/renamed"]
    before = await catalog.range("")
    assert await bring_up(catalog, accounts) == 0
    assert await catalog.range("") == before


async def test_nodes_that_joined_since_and_keys_that_were_replaced_are_listed() -> None:
    catalog = await backup(7)
    joined = replace(NODES[0], node=N4)
    replaced = replace(NODES[1], public_keys=("another",), weight=77)
    await bring_up(catalog, heard(7), [NODES[0], replaced, NODES[2], joined])
    entries = await catalog.get([node_key(N2), node_key(N4)])
    found = [decode_node(entry.value) for entry in entries if entry is not None]
    assert [(one.node, one.public_keys, one.weight) for one in found] == [(N2, ("another",), 1), (N4, ("P",), 1)]


async def test_another_clusters_catalog_an_incomplete_one_and_one_that_changes_meanwhile_are_refused() -> None:
    catalog = await backup(7)
    with pytest.raises(CommandError, match="another cluster"):
        await read_now(catalog, "d" * 32)
    now = await read_now(catalog, SETTINGS.cluster_id)
    assert now is not None
    await catalog.transact([], [Delete(name_key(NAME))])
    with pytest.raises(CatalogUnavailable, match="are all nodes stopped"):
        await write_changes(catalog, now, [Put(name_key(NAME), b"x")], begin=begin_nothing)
    assert await read_now(MemoryCatalog(), SETTINGS.cluster_id) is None
    last = (await catalog.range("partitions/"))[-1].key
    await catalog.transact([], [Delete(last)])
    with pytest.raises(CommandError, match="never completed"):
        await read_now(catalog, SETTINGS.cluster_id)


FOLLOWED, PUSHED = replace(prepared(7), actor=MIRROR_ACTOR), prepared(8)
RENAMED = prepared(8, kind=WriteKind.RENAME)


@pytest.mark.parametrize(
    ("generation", "rounds", "follows"),
    [
        (7, [], True),
        (9, [FOLLOWED, RENAMED], True),
        (9, [FOLLOWED, PUSHED], False),
        (9, [replace(FOLLOWED, request_key="of a user with that name")], False),
        (9, [RENAMED], False),
    ],
)
async def test_a_mirror_follows_again_only_where_nothing_was_pushed_since(generation, rounds, follows) -> None:
    catalog, key = await backup(7), config_key(KEY.repository)
    mirror = RepositoryConfig(version=1, denies_deletes=True, mirror_of="https://git.example.org/a.git")
    await catalog.transact([], [Put(key, encode_repository_config(mirror))])
    accounts = heard(generation, is_only_mirrored=is_only_mirrored(rounds))
    accounts[2] = node(N3, replica(7, is_only_mirrored=True))
    await bring_up(catalog, [decode_node_account(encode_node_account(one)) for one in accounts])
    (entry,) = await catalog.get([key])
    assert decode_repository_config(entry.value) == (mirror if follows else replace(mirror, version=2, mirror_of=""))


@pytest.mark.parametrize(("listed", "left"), [(("old", "P"), ("P",)), (("P", "next"), ("P", "next"))])
async def test_a_backup_from_amid_a_rotation_brings_no_old_key_back(listed, left) -> None:
    catalog = await backup(7)
    await catalog.transact([], [Put(node_key(N1), encode_node(replace(NODES[0], public_keys=listed)))])
    await bring_up(catalog, heard(7))
    (entry,) = await catalog.get([node_key(N1)])
    assert decode_node(entry.value).public_keys == left


async def test_an_invitation_out_of_a_backup_lets_no_second_machine_in() -> None:
    catalog = await backup(7)
    await bring_up(catalog, heard(7))
    joining = Joining(catalog=catalog, membership=FakeMembership(), clock=StillClock(), skew_ms=0)
    await joining.invite(ANY, "app:operator")
    for generation, state in ((7, "open"), (9, "revoked")):
        await bring_up(catalog, heard(generation))
        assert [one.state.value for one in await joining.invitations()] == [state]
