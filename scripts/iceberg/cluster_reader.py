"""Reads the messages and the erasures of a cluster from its logging nodes, for the export to Iceberg.

A *position* is a cursor in the log's order of arrival. It holds a sequence number for each *origin*, which is one run
of a logging node that accepted records. Every method may raise ServiceError.
"""

import itertools
from collections.abc import Iterator

import pyarrow as pa

from common.client.discovery import LOGGING
from common.errors import FatalError
from common.protocol.admin import Inspect, Report
from common.protocol.read_position import BEGINNING, GAPS, NOW, Position
from common.protocol.replication import ERASURE, ListedErasures, ListErasures, Record
from common.protocol.requests_and_replies import PAGE_MESSAGES, Arrived, ReadSince
from common.protocol.snapshot_transfer import FetchedRecords, FetchRecords
from common.topics import is_internal
from facade.client.client import Client
from scripts.iceberg.table_schema import DAY_MS, row_time_ms


class ClusterFeed:
    """The log as one round of an export sees it. It stays with one node, whose caches then have the next page.

    Attributes:
        end: the position at the end of the log when the round began.
    """

    def __init__(self, client: Client) -> None:
        self._client = client
        self._node = ""
        self.end = self.page(NOW).next

    def cluster_id(self) -> str:
        profile = self._client.ask(LOGGING, Inspect(), Report, first=self._node).profile
        if not profile or not profile.cluster_id:
            raise FatalError("the cluster has no id yet; repeat the export when `threefold status` is ok")
        return profile.cluster_id

    def page(self, position: str) -> Arrived:
        """The next messages after a position."""
        page = self._client.ask(LOGGING, ReadSince(position=position, limit=PAGE_MESSAGES), Arrived, first=self._node)
        self._node = page.node
        return page

    def has_gap_after(self, position: str) -> bool:
        """True if retention has removed records that a position has not passed."""
        return self._client.ask(LOGGING, ReadSince(position=position, limit=1), Arrived, first=self._node).truncated

    def is_behind(self, position: str) -> bool:
        """Check whether the log ends before a position, as it does after the restore of an older backup."""
        # A position has a sequence number for each origin (one run of a logging node). Compare each with that at the
        # log's present end. The entry GAPS is not an origin, but a hash of the reported retention gaps.
        passed = Position.parse(position).named
        passed.pop(GAPS, None)
        stored = Position.parse(self.page(NOW).next).bound(passed)
        return any(stored.get(origin, 0) < sequence for origin, sequence in passed.items())

    def may_have_erasures(self, position: str) -> bool:
        """Check whether a message may have been erased between an earlier round's `end` and that of this round.

        False is certain, and saves listing all erasures. The check fetches only the removals between the two positions.
        """
        # Each run of a logging node (an origin) numbers its records. A position has the last number of each recent
        # origin in `named`, and only a summary of the older ones in `folds`. If that summary has changed, the new
        # records cannot be listed, so assume an erasure.
        earlier, end = Position.parse(position), Position.parse(self.end)
        if position == BEGINNING or earlier.folds != end.folds:
            return True
        if end.named.keys() - earlier.named.keys():  # A node has started, maybe after a restore that added erasures.
            return True

        # Page through what each origin has added between the two positions.
        for origin, upto in end.named.items():
            after = earlier.named.get(origin, 0)
            while after < upto:
                request = FetchRecords(origin=origin, after=after, upto=upto, topics=())  # only removals
                fetched = self._client.ask(LOGGING, request, FetchedRecords, first=self._node)
                if any(map(_erases_message, fetched.records)):
                    return True
                after = fetched.upto
        return False

    def erased_by_day(self) -> Iterator[tuple[int, pa.Array]]:
        """Yield each day since 1970 with its erased ids in ascending order, whatever their topics."""
        for day, erased in itertools.groupby(self._erased_ids(), lambda message_id: row_time_ms(message_id) // DAY_MS):
            yield day, pa.array(erased, pa.large_string())
        # The list may have erasures that are still being replicated. After this read, no node shows their messages.
        self.page(NOW)

    def _erased_ids(self) -> Iterator[str]:
        after = ""
        while records := self._client.ask(LOGGING, ListErasures(after=after), ListedErasures, first=self._node).records:
            yield from (record.id for record in records if _erases_message(record))
            after = records[-1].id


def _erases_message(record: Record) -> bool:
    return record.term == ERASURE and not is_internal(record.topic)
