"""Retention by size in a simulation with an archive, and the promises about the bucket and the disks at rest."""

import asyncio
import copy
from functools import lru_cache

import pyarrow as pa
import pyarrow.parquet as pq

from common.errors import StoreError
from common.protocol.replication import Verified, Verify
from nodes.storage.archive import manifest, manifest_state
from nodes.storage.recovery import restore_from_bucket
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import HISTORY, SEALED
from nodes.topics.retention import GB
from tests.simulation import lifecycle, topics
from tests.simulation.bucket import SimulatedBucket
from tests.simulation.cluster import NEVER
from tests.simulation.world import Process
from tests.support.nodes.journals import check_journal
from tests.support.nodes.memory import MemoryJournal, MemoryTables
from tests.support.nodes.runs import divided_sets

SETTLE_S = 60.0  # after the faults, within which all background work must end
LIMIT_S = 1.5  # for which a limit on the size holds
UNFINISHED = {
    "unresolved ids": "SELECT 1 FROM unresolved",
    "stale segments": "SELECT 1 FROM segment_states WHERE stale",
    "pending cut-offs": "SELECT 1 FROM cutoffs WHERE pending",
    "objects to adopt": "SELECT 1 FROM slots WHERE pending IS NOT NULL",
}
UNARCHIVED = "SELECT 1 FROM messages UNION ALL SELECT 1 FROM segments WHERE messages AND tier <> 'object'"


def lower_limit(simulation):
    """Set `retention_gb` for a while, so that a part of what one node has sealed in `default` must go."""
    chance = simulation.world.random
    log = chance.choice(list(simulation.nodes.values())).disk.tables.view()
    if log.sql.execute("SELECT 1 FROM sqlite_master").fetchone():
        tiers = catalog.topic_totals(log.sql).get("", {})
        sealed_bytes = sum(tiers[tier].visible_bytes for tier in SEALED if tier in tiers)
        simulation.retention_gb = chance.uniform(0.6, 0.98) * sealed_bytes / GB
        simulation.world.later(LIMIT_S, lambda: setattr(simulation, "retention_gb", 0.0))


def settle(simulation):
    """Wait until all background work has ended; returns what has not."""
    simulation.until(lambda: not any(_unfinished(simulation)), SETTLE_S, 0.5)
    return list(_unfinished(simulation))


def _unfinished(simulation):
    objects = simulation.store.objects
    disks = {address: node.disk.tables for address, node in simulation.nodes.items()}
    manifests = sum(name.startswith("manifest/") for name in objects)
    for address, disk in disks.items():
        yield from (f"{address} keeps {what}" for what, query in UNFINISHED.items() if disk.query(query))
        if manifest_state.head(disk.connection).number != manifests:
            yield f"{address} lacks a manifest"
    uploader = disks[min(disks)]
    if uploader.query(UNARCHIVED):
        yield "messages stay outside the archive"
    present = {name for name in objects if name.startswith(HISTORY)}
    listed = {name for (name,) in uploader.connection.execute("SELECT name FROM slots WHERE name <> ''")}
    if present != listed:
        yield f"the bucket has {len(present - listed)} orphans, and lacks {len(listed - present)} objects"
    if spools := [name for name in objects if name.startswith(manifest.SPOOL)]:
        yield f"the bucket keeps {len(spools)} spools"
    places = {"the bucket": {name: objects[name] for name in present}}
    for place, files in (places | {address: disk.folder.files for address, disk in disks.items()}).items():
        if not all(uploader.journal.erased.isdisjoint(_ids_in(data)) for data in files.values()):
            yield f"{place} keeps an erased text"


@lru_cache(maxsize=256)
def _ids_in(data):
    return pq.ParquetFile(pa.BufferReader(data)).read(["id"], use_threads=False)["id"].to_pylist()


def problems(simulation, *, restarts):
    """Check and compare the journals, and restore the archive.

    Args:
        simulation: is at rest.
        restarts: replace all disks by the restored one and by empty ones, and archive another message.
    """
    until = simulation.new_id()
    for address, node in simulation.nodes.items():
        try:
            finish(simulation, node.process, check_journal(node.disk.tables.journal))
        except StoreError as error:
            yield f"{address} fails its check: {error}"
    replies = [simulation.reply_of(address, Verify(until=until)) for address in simulation.nodes]
    if any(not isinstance(reply, Verified) or reply.repaired or reply.digest != replies[0].digest for reply in replies):
        yield f"the nodes differ: {replies}"
    try:
        tables, bucket = restored(simulation, simulation.store.objects)
    except StoreError as error:
        yield f"the archive cannot be restored: {error}"
        return
    original = simulation.nodes[min(simulation.nodes)].disk.tables
    kept, found = original.entries, tables.entries
    if lacking := [entry.msg for entry in kept.values() if found.get(entry.id) != entry]:
        yield f"a restore lacks {lacking[:3]}"
    # The bucket learns of a cut-off only with the next manifest.
    surplus = [entry for entry in found.values() if entry.id not in kept]
    erased, expires_s = original.journal.erased, simulation.history.expires_s
    if surplus := [entry.msg for entry in surplus if entry.id in erased or expires_s(entry.msg, entry.id) == NEVER]:
        yield f"a restore brings back {surplus[:3]}"
    yield from topics.moved("a restore", tables, simulation.history)
    manifests = [manifest.require(bucket, "test", number) for number in manifest.numbers(bucket)]
    _count_jobs(manifests, simulation.store.counts)
    yield from _repeated_merges(manifests)
    if restarts:
        yield from lifecycle.restore(simulation, tables, kept=0)
        if not simulation.written("after the restore", within_s=10.0):
            yield "a post failed after a restore"
        yield from (f"after a restore, {problem}" for problem in settle(simulation))


def restored(simulation, objects):
    """The checked tables that a restore makes from some objects, and its bucket; raises StoreError."""
    process, tables, store = Process(simulation.world), MemoryTables(), copy.copy(simulation.store)
    store.objects = tables.objects = objects
    bucket = SimulatedBucket(store, "", process)
    journal = MemoryJournal(tables, lambda: simulation.world.random.getrandbits(62) | 1, remote=bucket)
    try:
        finish(simulation, process, restore_from_bucket.fill(journal, bucket))
        finish(simulation, process, check_journal(journal))
    finally:
        process.end()
    return tables, bucket


def finish(simulation, process, work):
    """Run a coroutine in a process, and return its result."""
    tasks = []
    process.run(lambda: tasks.append(asyncio.ensure_future(work)))
    assert simulation.until(lambda: tasks and tasks[0].done(), SETTLE_S, 0.01)
    return tasks[0].result()


def _repeated_merges(manifests):
    """A problem for each merge of nothing but the runs of one set into another set, which could go on for ever."""
    set_of = {}
    for one in manifests:
        added = {slot.number: slot.segment.run_set for slot in one.slots if slot.segment}
        sources = {set_of.get(slot.number, "") for slot in one.slots if not slot.segment}
        if added and len(sources) == 1 and "" not in sources and sources != set(added.values()):
            yield f"manifest {one.head.number} merges the set {min(sources)} with nothing else"
        set_of |= added


def _count_jobs(manifests, counts):
    for one in manifests:
        added = sum(bool(slot.segment) for slot in one.slots)
        removed = len(one.slots) - added
        counts["uploads"] += bool(added and not removed)
        counts["spools"] += bool(one.head.spool)
        counts["rewrites"] += bool(added and removed == 1)
        counts["merges"] += bool(added and removed > 1)
        counts["sets"] += len(divided_sets(slot.name for slot in one.slots if slot.segment)) * (removed > 1)
        counts["expired objects"] += 0 if added else removed
