"""Finds and damages the files of a journal's segments."""

from nodes.storage.maintenance.damage import file_checks
from tests.unit.nodes.storage.tiers import LAST_ID, SIZES, holding


async def file_of(*ranges):
    """The name and the content of a segment of another journal, with two messages in each row group."""
    other = await holding("rows", *ranges, sizes=SIZES._replace(group_rows=2))
    other.maintenance.sealing = True
    await other.engine.sealer.seal_all()
    (file,) = other.tables.folder.files.items()
    return file


async def keeps(journal, name, data):
    """Put an unlisted file into a journal's folder; True if it is still there after a patrol and a sweep."""
    journal.tables.folder.files[name] = data
    await file_checks.compare_with_folder(journal.engine, 0)
    await journal.engine.compactor.sweep()
    return journal.tables.folder.has(name)


def flipped(data):
    """A file with damage in its first byte, which only its hash reveals."""
    return bytes([data[0] ^ 1]) + data[1:]


async def listed(journal):
    return await journal.engine.in_background(lambda log: list(log.overlapping("", LAST_ID)))
