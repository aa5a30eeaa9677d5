"""Counts the items that senders offer but Threefold does not store, such as spans, so that Sources can show them.

A handler calls `services.declined.add`, which only counts in memory. Every SAVE_S, each facade process saves its totals
of the current day as replicated objects, one for each topic. A reader adds up the objects of all processes. They are in
an internal topic, so no search finds them and no alert rule matches them.
"""

import secrets
from collections.abc import Callable
from typing import NamedTuple

import msgspec
import structlog
from msgspec import Struct

from common import ids
from common.client.replicated_objects import KEEP_MS, ObjectKind, new_version
from common.errors import ServiceError
from common.telemetry.metrics import Timing
from facade.client import replicated_objects
from facade.client.client import Client

log = structlog.get_logger()

SAVE_S = 10.0
DAY_MS = 86_400_000
NAME_CHARACTERS = 100  # Senders choose the names of services and kinds, so longer ones are truncated.
ROWS_BYTES = 48_000  # The limit on the rows of one object, which must fit a message.
ROW_OVERHEAD_BYTES = 40  # for the count and the time of a row


class ItemKey(NamedTuple):
    """A service, or "" if the sender has named none, and a kind of item, such as `span`."""

    service: str
    kind: str


OTHERS = ItemKey("(other services)", "other")  # takes the counts for which an object has no room


class DeclinedRow(Struct, array_like=True):
    """How many items of one kind a service has sent, and when it has sent the last one."""

    service: str
    kind: str
    count: int = 0
    last_ms: int = 0


class DeclinedEntry(Struct, frozen=True, tag="declined"):
    """The totals of one process, for one topic and one day in UTC. A later version replaces an earlier one."""

    name: str
    version: str
    topic: str
    rows: list[DeclinedRow]


# Every entry is treated as a tombstone, so compaction removes it KEEP_MS after its last change.
DECLINED = ObjectKind("_declined", DeclinedEntry, is_tombstone=lambda _: True)


class _DailyTotals:
    """What this process has counted for one topic on one day."""

    def __init__(self, topic: str, day: int) -> None:
        self.day = day
        self.is_saved = False
        self._topic = topic
        self._name = secrets.token_hex(8)  # It is random, so that each process stores its totals separately.
        self._rows: dict[ItemKey, DeclinedRow] = {}
        self._bytes = 0
        self._last_entry: DeclinedEntry | None = None

    def add(self, key: ItemKey, count: int, now_ms: int) -> None:
        """Add `count` items to the row of `key`, or to the row OTHERS if there is no room for a new row."""
        # The encoded size of all rows, which `_bytes` tracks, is limited to ROWS_BYTES.
        if key not in self._rows:
            row_bytes = len(msgspec.json.encode(key)) + ROW_OVERHEAD_BYTES
            if self._bytes + row_bytes <= ROWS_BYTES:
                self._bytes += row_bytes
            else:
                key = OTHERS
        row = self._rows.setdefault(key, DeclinedRow(key.service, key.kind))
        row.count += count
        row.last_ms = now_ms
        self.is_saved = False

    def entry(self) -> DeclinedEntry:
        """Return the current totals as an entry to store. Each call gives a higher version, so the latest one wins."""
        version = new_version(self._last_entry)
        self._last_entry = DeclinedEntry(self._name, version, self._topic, list(self._rows.values()))
        return self._last_entry


class DeclinedCounts:
    """The counts of declined items. All requests of a facade share it."""

    def __init__(self, client: Client, now_ms: Callable[[], int] = ids.now_ms) -> None:
        self._client = client
        self._now_ms = now_ms
        self._totals: dict[tuple[str, int], _DailyTotals] = {}  # by topic and day

    def add(self, topic: str, service: str, kind: str, count: int = 1) -> None:
        """Count items that were not stored, as in `add("", "shop", "span", 12)`. It neither waits nor fails.

        `topic` is the stored name of the topic that the sender writes to. Only its readers see the count.
        """
        if count <= 0:
            return
        now_ms = self._now_ms()
        day = now_ms // DAY_MS
        if (topic, day) not in self._totals:
            self._totals[topic, day] = _DailyTotals(topic, day)
        self._totals[topic, day].add(ItemKey(_storable(service), _storable(kind)), count, now_ms)

    def save(self) -> None:
        """Store the totals that have changed. If no node answers, the next call tries again."""
        for topic_and_day, totals in list(self._totals.items()):
            if not totals.is_saved:
                totals.is_saved = True  # An `add` during the write resets this.
                try:
                    replicated_objects.write(self._client, DECLINED, totals.entry(), Timing())
                except ServiceError as error:
                    totals.is_saved = False
                    log.debug("the counts of declined items were not saved", reason=error)
                    return

            # The totals of a past day cannot change any more, so they leave memory once they are saved.
            if totals.is_saved and totals.day < self._now_ms() // DAY_MS:
                del self._totals[topic_and_day]

    def entries(self, timing: Timing) -> list[DeclinedEntry]:
        """Return the recent counts of declined items from all facade processes. Raises ServiceError if reading fails.

        Each entry has one process's totals for one topic and day. Entries with no count in the last KEEP_MS are left
        out.
        """
        entries = replicated_objects.read(self._client, DECLINED, timing)
        for totals in self._totals.values():  # This process knows its own totals before they are saved.
            entry = totals.entry()
            entries[entry.name] = entry
        oldest_kept_ms = self._now_ms() - KEEP_MS
        return [entry for entry in entries.values() if any(row.last_ms >= oldest_kept_ms for row in entry.rows)]


def _storable(name: str) -> str:
    """Truncate a name, and replace the lone surrogates that JSON allows but UTF-8 does not."""
    return name[:NAME_CHARACTERS].encode("utf-8", "replace").decode()
