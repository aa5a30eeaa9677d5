"""A node that has files imports its query engine ahead of time, so that the first query does not wait for that."""

import subprocess
import sys

import pytest

FIRST_QUERIES = """
import asyncio, itertools, sys
from common import ids
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Read
from common.query.syntax.parser import parse
from common.query.protocol.search import encoded_search
from common.query.protocol.summary_requests import Count
from nodes.query.query_engine import Scanner
from nodes.storage.value_types import SegmentLimits
from tests.support.nodes.journals import range_of
from tests.support.nodes.memory import MemoryJournal, MemoryTables

async def main():
    journal = MemoryJournal(MemoryTables(), itertools.count(100).__next__, sizes=SegmentLimits(indexed_rows=0))
    journal.maintenance.sealing = True
    await journal.commit([range_of([Message(ids.new_id(), "order 47110", '{"service":"shop"}')])], None)
    await journal.engine.sealer.seal_all()  # Sealing loads what a start with files does.
    search, loaded = encoded_search(parse("47110 service=shop")), set(sys.modules)
    page = await Scanner(journal).scan(Read(after="", limit=1, search=search))
    await Scanner(journal).scan(Count(step_ms=60_000, search=search, by=("service",)))
    print(len(page.entries), sorted(sys.modules.keys() - loaded), file=sys.stderr)

asyncio.run(main())
"""


@pytest.mark.slow
def test_the_first_search_and_the_first_count_import_nothing():
    process = subprocess.run([sys.executable, "-c", FIRST_QUERIES], capture_output=True, text=True, check=True)
    assert "1 []" == process.stderr.strip()
