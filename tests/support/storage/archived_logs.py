"""Logs whose segments are in an archive, and their restored copies."""

from nodes.storage import recovery
from nodes.storage.archive.bucket import Bucket
from nodes.storage.archive.manifest import ArchiveManifest, Head
from nodes.storage.recovery.repair import RepairSources, planned
from nodes.storage.recovery.restore_from_bucket import restore_journal
from tests.support.nodes.journals import check_journal, messages_in, range_of
from tests.unit.nodes.storage.segments.journals import messages

ENTRIES = messages(50)
IDS = [message.id for message in ENTRIES]
FAMILY, OTHER_FAMILY = "a" * 16, "b" * 16


async def filled(node, entries=ENTRIES, **options):
    """An uploader and another node with the same messages, which the second has sealed."""
    first, second = node("first", leads=True, **options), node("second", **options)
    await first.journal.commit([range_of(entries)], None)
    await second.catch_up(first)
    await second.journal.engine.sealer.seal_all()
    return first, second


async def archived(node, **options):
    """The same, after both have moved all messages into the archive."""
    both = await filled(node, **options)
    for one in both:
        await one.archiver.flush()
    return both


async def restored(node, tmp_path):
    """A node whose journal was made from the bucket alone, and the head of the archive."""
    _, head = await restore_journal(
        Bucket(f"file://{tmp_path}/bucket"), "test", tmp_path / "restored" / "journal.sqlite"
    )
    return node("restored", leads=True), head


def numbered(number, token="", **content):
    return ArchiveManifest(cluster="test", head=Head(number, token or f"token{number}", {11: 5}), **content)


async def repair(host, *, with_backup=False, archives=False, find_peer=None):
    backups = [host.folder / "backup" / recovery.DATABASE] if with_backup else []
    sources = RepairSources(backups, Bucket(host.url) if archives else None, find_peer=find_peer)
    async with planned(host.path, "test", "a:1", sources) as plan:
        if plan.report.damage:
            plan.apply()
    return plan.report


async def served(host):
    host.open()
    await check_journal(host.journal)
    assert not host.journal.repairs.damaged
    return await messages_in(host.journal)
