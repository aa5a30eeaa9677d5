"""An archive to repair."""

from nodes.storage.recovery.repair import RepairReport
from nodes.storage.recovery.repair.archive import ArchiveRepair
from nodes.storage.recovery.repair.replacement_journal import DraftJournal
from tests.unit.nodes.storage.archive.nodes import MemoryNode, without_rewrites


async def archived(folder, *ranges, local_bytes=0):
    """A node that has uploaded each range as an object."""
    folder.mkdir(exist_ok=True)
    host = MemoryNode(folder, "a", leads=True, local_bytes=local_bytes)
    with without_rewrites():
        for part in ranges:
            await host.journal.commit([part], None)
            await host.settle()
    return host


def repair_of(host):
    report = RepairReport()
    return ArchiveRepair(DraftJournal(host.path, host.journal), host.bucket, report), report
