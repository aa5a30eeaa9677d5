"""What the topic of the alerts keeps through commits and compactions."""

from asyncio import create_task, sleep

import msgspec
import pytest

from common.alerts.notifications import Notification, Occasion
from common.client.replicated_objects import KEEP_MS
from common.errors import UnavailableError
from facade.alerts import stored_rule_entries
from nodes.alerts.backup_restore_notice import announce_restore
from nodes.alerts.conditions.state import GroupState
from nodes.alerts.store import RETIRED_MS, AlertStore
from tests.support.alert_world import new_id, now_ms
from tests.support.nodes.alert_state import compacted, progress, reader
from tests.support.outbox import notify, term, world_with_rule
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.alerts.conditions.rules import DB, WEB
from tests.unit.nodes.alerts.evaluation import client_of

pytestmark = pytest.mark.usefixtures("one_host")


@in_virtual_time
async def test_the_progress_with_the_latest_entry_counts_and_then_the_latest_version_in_whatever_order_they_come():
    world = world_with_rule()
    first = world.rules()["r"]
    world.put("r", "bang")
    second, (low, middle, high) = world.rules()["r"], (new_id(number) for number in (1, 2, 3))
    writer = await reader(world)
    for stored in (progress(second, middle), progress(first, high), progress(second, low)):
        await writer.commit([stored], [])

    for store in (writer, await reader(world)):
        assert middle == store.progress(second).version
        assert store.next_version() > high


@in_virtual_time
async def test_a_compaction_keeps_the_entries_that_a_rule_has_not_passed_yet():
    world = world_with_rule()
    world.put("r", "bang")
    reached = world.rules()["r"]
    world.put("r", "crash")
    await (await reader(world)).commit([progress(reached, new_id())], [])
    store = await compacted(world)

    assert ["bang", "crash"] == [entry.rule.query for entry in store.entries_from(store.rules["r"], "")]
    assert store.progress(reached)


@pytest.mark.parametrize("is_made_anew", [False, True])
@in_virtual_time
async def test_a_compaction_drops_the_progress_and_the_groups_of_a_removed_rule(is_made_anew):
    world = world_with_rule()
    removed = world.rules()["r"]
    world.mute("r", 60, DB)
    await (await reader(world)).commit([progress(removed, new_id())], [])
    world.put("r", "")
    if is_made_anew:
        world.put("r", by=("host",))
    store = await compacted(world)

    assert store.is_obsolete("r", removed.origin)
    assert store.entry("r", removed.origin) is None
    assert store.progress(removed) is None
    assert not store.mutes.of(removed)


@in_virtual_time
async def test_what_refers_to_a_rule_that_has_not_arrived_is_kept_for_a_week():
    world = world_with_rule()
    store, later_origin = await reader(world), new_id(now_ms() + 1)
    assert not store.is_obsolete("r", later_origin)
    assert not store.is_obsolete("unknown", later_origin)

    await sleep(KEEP_MS / 1_000 + 1)
    assert store.is_obsolete("unknown", later_origin)


@in_virtual_time
async def test_a_mute_is_kept_while_it_lasts_or_for_a_week_and_a_retirement_for_a_year(monkeypatch):
    monkeypatch.setattr(stored_rule_entries, "new_version", lambda _old: new_id())  # by the virtual clock
    world = world_with_rule()
    entry = world.rules()["r"]
    world.mute("r", 2 * KEEP_MS / 1_000, DB)
    world.mute("r", 1, WEB)
    world.retire("r", DB)
    await sleep(2)
    assert {DB, WEB} == set((await compacted(world)).mutes.of(entry))

    await sleep(KEEP_MS / 1_000 + 1)
    store = await compacted(world)
    assert {DB} == set(store.mutes.of(entry))
    assert {DB} == set(store.retirements.of(entry))

    world.skew_ms["c"] = RETIRED_MS
    late = AlertStore(client_of(world.logs["c"].handle), lambda: world.clock_ms("c"))
    await late.read()
    await late.compact([])
    assert not late.retirements.of(entry)


@in_virtual_time
async def test_the_sources_of_stored_values_are_known_until_a_compaction_has_removed_them():
    """Also those of a commit that has failed, because it may have been stored."""
    world = world_with_rule()
    entry, store = world.rules()["r"], await reader(world)
    await store.commit([progress(entry, new_id(1), GroupState(DB, sources=("old",)))], [])
    await store.commit([progress(entry, new_id(2), GroupState(WEB, sources=("new",)))], [])
    assert {"old", "new"} == {source for _, source in (await reader(world)).sources}

    world.is_full = True
    with pytest.raises(UnavailableError):
        await store.commit([progress(entry, new_id(3), GroupState(DB, sources=("unsure",)))], [])
    with pytest.raises(UnavailableError):
        await store.compact([])
    assert {"old", "new", "unsure"} == {source for _, source in store.sources}

    world.is_full = False
    await store.read()
    await store.compact([])
    assert {"new"} == {source for _, source in store.sources}


@in_virtual_time
async def test_a_restore_is_announced_to_the_destinations_that_lack_it_also_if_the_log_is_full_at_first(tmp_path):
    world, marker = world_with_rule(), tmp_path / "restored"
    await announce_restore(marker, ["ops"], await reader(world))
    marker.write_text("chat\n")
    world.is_full = True
    announcing = create_task(announce_restore(marker, ["ops", "chat"], await reader(world)))
    await sleep(1)
    assert marker.exists()
    world.is_full = False
    await announcing

    deliveries = await AlertStore(client_of(world.logs["c"].handle), now_ms).read()
    assert ["ops"] == [delivery.destination for delivery in deliveries]
    assert not marker.exists()


@in_virtual_time
async def test_the_retry_of_a_failed_commit_stores_the_progress_that_was_made_during_it():
    world = world_with_rule()
    entry, later = world.rules()["r"], new_id(2)
    async with term(world) as outbox:
        world.is_full = True
        outbox.save([progress(entry, new_id(1))])
        await sleep(0.001)
        outbox.save([progress(entry, later)])
        await sleep(1)
        world.is_full = False

    assert later == (await reader(world)).progress(entry).version


@in_virtual_time
async def test_what_an_outbox_remembers_across_a_restore_is_stored_again():
    world = world_with_rule(absent_ms=60_000)
    backup = world.backup()
    async with term(world) as earlier:
        notify(world, earlier, "a")
        await sleep(1)
    world.restore(backup)
    async with term(world) as later:
        later.inherit(earlier)
        await sleep(2)

    async with term(world) as successor:
        assert successor.firing("r")


@in_virtual_time
async def test_an_end_that_a_restored_rule_makes_again_gets_a_new_id_if_its_group_has_fired_since():
    world = world_with_rule(absent_ms=60_000)
    entry, backup = world.rules()["r"], world.backup()
    async with term(world) as earlier:
        notify(world, earlier, "a")
        await sleep(1)
    world.restore(backup)
    forgotten = Notification(id="old", rule="r", kind=entry.rule.kind, occasion=Occasion.RESOLVED, made_ms=0)
    async with term(world) as later:
        later.inherit(earlier)
        await sleep(2)
        later.add(msgspec.structs.replace(forgotten, group=("a",)), entry.origin, entry.rule)
        await sleep(3)

    end = world.receivers.received["ops"][-1].notification
    assert end.occasion is Occasion.RESOLVED
    assert end.id != forgotten.id
