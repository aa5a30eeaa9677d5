"""Tests of nodes.handlers.disk_forecast."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from common import ids
from common.config import TopicSettings
from common.protocol.admin import Health
from common.protocol.log_message import Message
from nodes.handlers import disk_forecast
from nodes.storage.journal import JournalMaintenance
from nodes.storage.value_types import KEEP_ALL, DiskUsage, Retention
from tests.support.nodes.journals import range_of
from tests.support.nodes.memory import MemoryJournal, MemoryTables

HOUR_MS = 3_600_000
HERE_MS = 2_000_000_000_000 // HOUR_MS * HOUR_MS  # the clock of the node, at the begin of an hour
DAY_S = 86_400
GB = 1_000_000_000


class SizedJournal(MemoryJournal):
    """A journal whose messages take 0.01 GB each, on a disk with 9 GB of free space."""

    async def size(self):
        """See SqliteJournal."""
        count = len(self.tables.entries)
        return DiskUsage(count, count * GB // 100, 0, 9 * GB)


def full_s(hours, keeps=KEEP_ALL, kind=SizedJournal):
    """The forecast of a journal with 100 messages a day, which came so many hours ago."""
    journal = kind(MemoryTables(), lambda: 1)
    numbers = range(hours.start * 100 // 24, hours.stop * 100 // 24)
    journal.tables.insert_all([Message(ids.first_id(HERE_MS - 1 - number * DAY_S * 10), "x") for number in numbers])
    limits = TopicSettings(retention_days=keeps.days, retention_gb=keeps.gb)
    found = asyncio.run(disk_forecast.health(journal, HERE_MS, {"": limits}))
    assert (HERE_MS, 9 * GB) == found[:2]
    return found.full_s


@pytest.mark.parametrize("hours", [range(24 * 5), range(24), range(12)])
def test_the_forecast_is_the_free_space_by_what_the_last_day_wrote(hours):
    """1 GB a day fills 9 GB in 9 days; a journal that is younger than a day has written less, in less time."""
    assert full_s(hours) == pytest.approx(9 * DAY_S, rel=0.05)


@pytest.mark.parametrize(
    ("keeps", "fills"),
    [
        (Retention(days=9.0), False),
        (Retention(days=30.0), True),
        (Retention(gb=9.0), False),
        (Retention(days=30.0, gb=9.0), False),
        (Retention(gb=30.0), True),
    ],
)
def test_a_disk_is_not_full_if_retention_begins_before(keeps, *, fills):
    """A new cluster warns of nothing that will not happen."""
    assert fills is (full_s(range(24), keeps) > 0)


def test_keys_come_on_top_of_the_limit():
    """They are most of the 1 GB so far, so 9.5 GB of messages do not fit into the 9 GB that are free."""

    def with_keys(*arguments):
        journal = SizedJournal(*arguments)
        journal.maintenance.key_bytes = 0.8 * GB
        return journal

    assert -1 == full_s(range(24), Retention(gb=9.5))
    assert 0 < full_s(range(24), Retention(gb=9.5), with_keys)


def test_a_log_that_does_not_grow_fills_no_disk():
    """Nothing came in the last day, or never."""
    assert -1 == full_s(range(48, 96))
    assert Health(HERE_MS, 9 * GB, -1) == asyncio.run(
        disk_forecast.health(SizedJournal(MemoryTables(), lambda: 1), HERE_MS, {})
    )


class SealingJournal(SizedJournal):
    """One that has sealed half of its messages into a tenth of their size."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.maintenance.sealing = True

    async def size(self):
        size = await super().size()
        return size._replace(sealed_messages=size.messages // 2, sealed_bytes=size.bytes // 20)


def test_messages_count_with_their_sealed_size():
    """Rows that are about to be sealed cause no false alarm."""
    assert full_s(range(24), kind=SealingJournal) == pytest.approx(90 * DAY_S, rel=0.05)


@pytest.mark.parametrize(("debug", "days"), [({}, 9), ({"retention_gb": 1}, 80), ({"retention_days": 2}, 72)])
def test_each_topic_grows_up_to_its_own_limit(debug, days):
    """Nine tenths of 1 GB a day go to `debug`. After it has reached its limit, only `default` grows."""
    journal = SizedJournal(MemoryTables(), lambda: 1)
    entries = [
        Message(ids.first_id(HERE_MS - 1 - n * DAY_S * 10), "x", topic="debug" if n % 10 else "") for n in range(100)
    ]
    asyncio.run(journal.commit([range_of(entries)], None))
    health = asyncio.run(disk_forecast.health(journal, HERE_MS, {"": TopicSettings(), "debug": TopicSettings(**debug)}))

    assert health.full_s == pytest.approx(days * DAY_S, rel=0.05)


@pytest.mark.parametrize(("local_gb", "days"), [(10, None), (11, 90)])
def test_with_an_archive_the_disk_fills_only_if_it_is_smaller_than_the_local_limit(local_gb, days, monkeypatch):
    """Messages then count with their archived size."""
    monkeypatch.setattr(JournalMaintenance, "local_bytes", local_gb * GB)

    class ArchivingJournal(SizedJournal):
        async def size(self):
            return (await super().size())._replace(archived_messages=10, archived_bytes=GB // 100)

    assert full_s(range(24), kind=ArchivingJournal) == pytest.approx(days * DAY_S if days else -1, rel=0.05)


@pytest.mark.parametrize(
    ("usage", "days"),
    [
        pytest.param({"free_bytes": -1}, None, id="unknown free space"),
        pytest.param({"free_bytes": 0}, 0, id="full"),
        pytest.param({"bytes": disk_forecast.FORECAST_BYTES}, 90, id="just enough rows"),
        pytest.param({"bytes": disk_forecast.FORECAST_BYTES - 1}, None, id="too few rows"),
        pytest.param({"sealed_messages": 50, "sealed_bytes": GB // 10}, 5, id="sealing is off"),
        pytest.param({"sealed_messages": 100, "sealed_bytes": GB // 10}, None, id="no rows"),
        pytest.param({"archived_messages": 1, "archived_bytes": 100}, 9, id="a tiny archive"),
    ],
)
def test_a_forecast_needs_a_large_sample_of_messages_as_they_will_be_stored(usage, days, monkeypatch):
    monkeypatch.setattr(JournalMaintenance, "local_bytes", 100 * GB)
    journal = SizedJournal(MemoryTables(), lambda: 1)
    journal.size = AsyncMock(return_value=DiskUsage(100, GB, 0, 9 * GB)._replace(**usage))
    journal.hours = AsyncMock(return_value={HERE_MS // HOUR_MS - 24: SimpleNamespace(messages=100)})

    assert (-1 if days is None else days * DAY_S) == asyncio.run(disk_forecast.health(journal, HERE_MS, {})).full_s


def test_blobs_do_not_make_messages_seem_larger():
    class JournalWithBlobs(SizedJournal):
        async def size(self):
            size = await super().size()
            return size._replace(bytes=size.bytes + 5 * GB, unsealed_blob_bytes=5 * GB)

    assert full_s(range(24)) == full_s(range(24), kind=JournalWithBlobs)
