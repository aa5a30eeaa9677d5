"""Journals that seal, for the tests of this folder."""

from contextlib import closing, contextmanager

import pyarrow.parquet as pq

from common import ids
from common.protocol.log_message import Message, canonical
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.journal import SqliteJournal
from nodes.storage.value_types import SegmentLimits
from tests.support.nodes.entries import bare
from tests.support.nodes.journals import commit_own

TINY = SegmentLimits(segment_rows=20, group_rows=6, step_rows=4, large_parts=1)
LARGE = TINY._replace(large_parts=4, unmerged=2)  # with large segments of 80 messages
UNDIVIDED = TINY._replace(group_rows=20, step_rows=20)  # cheaper, for tests that need many segments
BEGIN_S = 1_790_000_000


@contextmanager
def sealing(path, sizes=TINY, cluster="test", **options):
    """An open journal that may seal."""
    with closing(SqliteJournal(path, cluster, "a:1", sizes=sizes, **options)) as journal:
        journal.maintenance.sealing = True
        yield journal


def messages(count):
    """The same messages each time, a second apart; each has its own text, also as a field."""
    return [Message(ids.id_at((BEGIN_S + n) * 10**9, n), f"<{n}>", canonical({"a": f"<{n}>"})) for n in range(count)]


async def everything(journal):
    """All messages, in id order."""
    read, cursor = [], ""
    while cursor is not None:
        page, cursor = await journal.read(cursor, 1_000)
        read += bare(page)
    return read


async def erase(journal, erased):
    """Erase some messages, and apply that to their segments."""
    await commit_own(journal, [record for message in erased for record in await journal.plan_erasure(message.id)])
    await journal.engine.compactor.settle()


def files(path):
    """The files in a journal's segment folder, the oldest first."""
    return sorted(segments_of(path).glob("*"))


def sealed_ids(path):
    """The ids in all files, also hidden ones."""
    return sorted(value for file in files(path) for value in pq.ParquetFile(file).read(["id"])["id"].to_pylist())
