"""Records, erasures and cut-offs to commit, and journals to commit them to."""

import secrets

from common.protocol.replication import ERASURE, Record
from common.topics import key_prefix
from nodes.storage.value_types import SegmentLimits
from nodes.storage.write.retention import record_of
from tests.support.nodes.memory import MemoryJournal, MemoryTables, SealingJournal
from tests.unit.nodes.storage.tiers import SIZES, restarted

PACKING = SIZES._replace(unpacked_erasures=1, page_erasures=1)


def erasure_without_key(message):
    return Record(0, message.id, "", term=ERASURE)


def hide_files(journal):
    """Restart a journal without its files; returns it, and the files."""
    files = dict(journal.tables.folder.files)
    journal.tables.folder.files.clear()
    return restarted(journal), files


def records(entries, topic="", *, keyed=False):
    """Unnumbered records of some messages."""
    keys = [f"{key_prefix(topic)}key-{entry.id}" * keyed for entry in entries]
    return [Record.of(entry._replace(key=key, topic=topic), 0) for entry, key in zip(entries, keys, strict=True)]


def cutoff(upto, last, *, origin=11, topic=""):
    return record_of(0, origin, upto, last.id, topic)


async def pull(journal, source):
    """Copy the records that a journal lacks."""
    for origin, upto in source.tables.vector.items():
        while (after := journal.tables.vector.get(origin, 0)) < upto:
            await journal.commit([await source.load(origin, after, upto)], None)
    return journal


def new_journal(tier="rows"):
    """A journal that stores three messages of one topic in rows, a block or a file."""
    kind = SealingJournal if tier == "files" else MemoryJournal
    journal = kind(MemoryTables(), lambda: secrets.randbits(62) | 1, sizes=SegmentLimits(block_rows=3))
    journal.maintenance.sealing = tier == "blocks"
    return journal
