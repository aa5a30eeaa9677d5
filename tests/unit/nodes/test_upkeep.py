"""Tests of nodes.upkeep."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

from common.errors import StoreError
from common.ids import last_id
from common.protocol.replication import Record
from nodes import upkeep
from nodes.storage.maintenance.jobs import ChangeSignal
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


@in_virtual_time
async def test_further_ids_of_an_erased_message_are_announced_also_after_a_failure():
    maintenance = SimpleNamespace(needs_scrub=False, unannounced={"id"})
    plan = AsyncMock(side_effect=[StoreError("the disk is busy"), ["erasure"]])
    replicator = Mock(append=AsyncMock(side_effect=lambda _records: maintenance.unannounced.clear()))
    journal = SimpleNamespace(maintenance=maintenance, changes=ChangeSignal(), plan_erasure=plan)
    scrubbing = asyncio.create_task(upkeep.scrub(journal, replicator))
    await asyncio.sleep(2 * upkeep.PAUSE_S)
    scrubbing.cancel()

    replicator.append.assert_awaited_once_with(["erasure"])
