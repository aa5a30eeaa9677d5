"""Tests of nodes.upkeep."""

import asyncio

from common.ids import last_id
from common.protocol.replication import Record
from nodes import upkeep
from tests.support.nodes.journals import commit_own
from tests.support.nodes.replicas import new_journal
from tests.support.virtual_time import in_virtual_time


@in_virtual_time
async def test_keys_are_measured_without_a_limit_of_retention():
    """The status shows their size in the default configuration, too."""
    journal = new_journal()
    measuring = asyncio.create_task(upkeep.measure_keys(journal))
    await asyncio.sleep(1)
    assert 0 == journal.maintenance.key_bytes

    await commit_own(journal, [Record(0, last_id(number), "x", f"key {number:036}") for number in range(1, 101)])
    await asyncio.sleep(2 * upkeep.PAUSE_S)
    measuring.cancel()

    assert 100 * 40 < journal.maintenance.key_bytes
