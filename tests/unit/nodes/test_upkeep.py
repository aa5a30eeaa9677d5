"""Tests of nodes.upkeep."""

import asyncio

from common.ids import last_id
from common.protocol.replication import Record
from nodes import upkeep
from tests.support.nodes.journals import commit_own
from tests.support.nodes.replicas import new_journal


async def test_keys_are_measured_without_a_limit_of_retention():
    """The status shows their size in the default configuration, too."""
    journal = new_journal()
    measuring = asyncio.create_task(upkeep.measure_keys(journal, pause_s=0.001))
    await asyncio.sleep(0.01)
    assert 0 == journal.key_bytes

    await commit_own(journal, [Record(0, last_id(number), "x", f"key {number:036}") for number in range(1, 101)])
    await asyncio.sleep(1)
    measuring.cancel()

    assert 100 * 40 < journal.key_bytes
