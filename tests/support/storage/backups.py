"""Restores backups, and reads what they hold."""

import asyncio

from common.cluster.cluster_ids import ClusterId
from common.protocol.cluster_identity import Certainty
from nodes.storage.archive.bucket import Bucket
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.recovery.backups import open_copied_database, restoring
from tests.support.storage.bucket_repair import archived
from tests.unit.nodes.storage.recovery.journals import C
from tests.unit.nodes.storage.segments.journals import everything
from tests.unit.nodes.storage.tiers import sent


def content_of(folder):
    return {file: file.read_bytes() for file in folder.rglob("*") if file.is_file() and file.suffix != ".lock"}


async def archive_of_cluster(folder, cluster_id):
    host = await archived(folder)
    host.journal.engine.cluster_id = ClusterId(cluster_id, Certainty.FINAL)
    await host.journal.commit([sent(13, C)], None)
    await host.settle()
    return host


async def restore(source, path, **options):
    return await asyncio.to_thread(restoring.restore, source, path, restoring.RestoreOptions("test", **options))


async def served(path, url=""):
    with open_copied_database.opened(path, segments_of(path), Bucket(url) if url else None) as journal:
        return await everything(journal)
