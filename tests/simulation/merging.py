"""The promises about merges: they end, keep all messages and hourly sums, and copy no erased value."""

from common.errors import StoreError
from nodes.storage.db.metadata_tables import RECENT_AFTER, raise_meta_number
from nodes.storage.value_types import ABOVE_ALL
from tests.simulation.archive import finish
from tests.simulation.world import Process
from tests.support.nodes.memory import MemoryJournal
from tests.support.nodes.runs import merge_to_the_end, strings_in, with_wrong_sums


def problems(simulation, erased_texts):
    """Check all disks of a simulation at rest. Without an archive, also merge a copy of one disk to the end."""
    if simulation.has_damage():
        return
    for address, node in simulation.nodes.items():
        yield from _problems_of(address, node.disk.tables, simulation)
    places = {"the bucket": simulation.store.objects} if simulation.store else {}
    if simulation.store:
        places |= {address: node.disk.tables.folder.files for address, node in simulation.nodes.items()}
    else:
        tables = simulation.nodes[min(simulation.nodes)].disk.tables.backup()
        yield from _merge(tables, simulation)
        yield from _problems_of("a merged disk", tables, simulation)
        places["a merged disk"] = tables.folder.files
    for place, files in places.items():
        for name, data in files.items():
            if name.endswith(".parquet") and (kept := erased_texts & strings_in(data)):
                yield f"{name} in {place} keeps the erased {sorted(kept)[:3]}"


def _problems_of(place, tables, simulation):
    log = tables.view().within(None)
    if names := with_wrong_sums(log):
        yield f"{place} has wrong hourly sums for {names[:3]}"
    records = [stored.record for stored in log.between("", ABOVE_ALL)]
    sent = simulation.history.sent
    if texts := [record.msg for record in records if record.msg in sent and record.fields != sent[record.msg].fields]:
        yield f"{place} has {texts[:3]} with other fields"


def _merge(tables, simulation):
    """Merge as in the background, and then as `cluster compact` does."""

    async def merge():
        journal = MemoryJournal(tables, lambda: 1, sizes=simulation.sizes, clock=lambda: simulation.now_ms() / 1_000)
        journal.maintenance.sealing = True
        await journal.engine.compactor.settle()
        # Overlapping segments wait while they are recent, which most still are at the end of a run.
        arrival = journal.engine.last_arrival()
        await journal.engine.in_transaction(lambda log: raise_meta_number(log.sql, RECENT_AFTER, arrival))
        await merge_to_the_end(journal)
        await journal.engine.sealer.seal_all()
        await merge_to_the_end(journal, eager=True)
        await journal.engine.compactor.compact()

    process, before = Process(simulation.world), tables.entries
    try:
        finish(simulation, process, merge())
    except (AssertionError, StoreError) as error:
        yield f"a disk cannot be merged: {error}"
    finally:
        process.end()
    if tables.entries != before:
        yield "merging has changed the messages"
