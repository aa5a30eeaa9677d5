"""Measures the *backlog* of each topic, its messages that are still in SQLite, and decides which topic is sealed next.

Sealing moves them into a segment file. A topic waits until it fills a segment of its own, because a small file would
have to be merged later. The limits on the sum of all topics keep the journal small however many there are.
"""

import math
from collections.abc import Mapping
from typing import NamedTuple

from common.topics import is_internal
from nodes.storage.db.schema import ROWS
from nodes.storage.log import messages_still_in_sqlite
from nodes.storage.log.reader import Log
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Tier, Totals
from nodes.storage.value_types import SegmentLimits

MANY = 1_000  # A backlog of this many messages is worth a file.
PAUSE_S = 3.0  # MANY messages of a topic are sealed when all writes pause this long.
BUSY_S = 60.0  # If writes do not pause, they are sealed after this time.
QUIET_S = 30.0  # Fewer messages are sealed when the writes to their topic pause this long.
LINGER_S = 3_600.0  # In a journal with topics, they are sealed after this time at the latest, and only once in it.
# Limits on the sum of all topics, in full segments. Above either, the largest topic is sealed although it is not full.
MOST_SEGMENTS = 10
MOST_ROW_SEGMENTS = 2  # This one counts only the messages in rows.
BEHIND = 4  # New batches wait while one topic's blocks would fill this many segments, or all MOST_SEGMENTS more.

_EMPTY = Totals(0, 0, 0, 0, 0)


class Backlog(NamedTuple):
    """The messages of one topic that may be sealed.

    Attributes:
        messages: their number.
        segments, rows, blocks: how many segments all of them would fill, those in rows, and those in blocks. The last
            counts each block as at least `block_rows` messages, because reads pay for each.
    """

    messages: int
    segments: float
    rows: float
    blocks: float


def measure(log: Log, limits: SegmentLimits) -> dict[str, Backlog]:
    """Return, for each topic that has any, the size of the messages that are still in SQLite.

    They are stored either as single rows, or in *blocks*, each of which is one compressed batch. This uses only the
    stored totals and an estimate, so it is cheap enough to call every second.
    """

    def in_segments(topic: str, messages: float, content_bytes: float) -> float:
        """Express a size as a number of full segments, by rows or by bytes, whichever is more."""
        return max(messages / limits.segment_rows, content_bytes / limits.of_topic(topic).segment_bytes)

    tiers_by_topic = catalog.topic_totals(log.sql)
    held_back = messages_still_in_sqlite.held_back(log)
    # The totals by topic leave out the rows of `default`, so their size is estimated.
    default_rows = messages_still_in_sqlite.count_default(log, tiers_by_topic)
    default_bytes = default_rows * messages_still_in_sqlite.average_bytes(log) if default_rows else 0
    backlogs = {}

    # The topic `default` is stored under the name "". The extra entry includes it even if it has no totals.
    for topic, tiers in {"": {}, **tiers_by_topic}.items():
        blocks = tiers.get(Tier.BLOCK, _EMPTY)
        row_totals = tiers.get(ROWS, _EMPTY)
        stored_rows = row_totals.messages if topic else default_rows
        stored_bytes = row_totals.content_bytes if topic else default_bytes
        # Rows that still await a check for duplicates cannot be sealed, so they and their share of the bytes are left
        # out.
        rows = stored_rows - held_back.get(topic, 0)
        row_bytes = stored_bytes * rows / stored_rows if rows else 0
        if rows or blocks.messages:
            backlogs[topic] = Backlog(
                messages=rows + blocks.messages,
                segments=in_segments(topic, rows + blocks.messages, row_bytes + blocks.content_bytes),
                rows=in_segments(topic, rows, row_bytes),
                # Reads pay for each block, so even a short one counts as `block_rows` messages.
                blocks=in_segments(
                    topic, max(blocks.messages, blocks.segments * limits.block_rows), blocks.content_bytes
                ),
            )
    return backlogs


def largest(backlogs: Mapping[str, Backlog]) -> str:
    """Return the topic that would fill most segments; `default` if there is none."""
    return max(backlogs, key=lambda topic: backlogs[topic].segments, default="")


def is_behind(backlogs: Mapping[str, Backlog]) -> bool:
    """Return True if new batches should wait for the sealer."""
    blocks = [backlog.blocks for backlog in backlogs.values()]
    return max(blocks, default=0) >= BEHIND or sum(blocks) >= MOST_SEGMENTS + BEHIND


class _Waiting(NamedTuple):
    """The messages in a backlog, since when it waits, and when it last grew."""

    messages: int
    since_s: float
    written_s: float


class SealingSchedule:
    """Follows the backlogs of the topics over time. All times are seconds of one clock."""

    def __init__(self) -> None:
        self._waiting: dict[str, _Waiting] = {}
        self._last_small_file_s: dict[str, float] = {}  # when fewer than MANY messages of each topic were last sealed

    def next(
        self, backlogs: Mapping[str, Backlog], now_s: float, written_s: float, *, has_topics: bool
    ) -> tuple[float, str]:
        """Return (time, topic) for the topic that is due first if nothing more is written. The time may be infinity.

        Args:
            backlogs: the result of `measure`.
            now_s: the time of that measurement.
            written_s: when the last message of any topic arrived.
            has_topics: the journal has had a record of another topic than `default`.
        """
        earlier = self._waiting
        self._waiting = {}
        deadlines = [(math.inf, "")]  # pairs of a time and a topic
        for topic, backlog in backlogs.items():
            # `known` has the topic's previous size, since when it has had a backlog, and when that last grew.
            known = earlier.get(topic, _Waiting(0, now_s, written_s))
            # The last write counts for this topic if its backlog has grown, or if there is no other topic.
            counts_last_write = backlog.messages > known.messages or not has_topics
            waiting = _Waiting(backlog.messages, known.since_s, written_s if counts_last_write else known.written_s)
            self._waiting[topic] = waiting
            deadlines.append((self._deadline_s(topic, waiting, written_s, has_topics=has_topics), topic))

        # A full segment, or too much in all topics together, is due at once.
        topic = largest(backlogs)
        if backlogs and backlogs[topic].segments >= 1:
            return now_s, topic
        if sum(backlog.rows + backlog.blocks for backlog in backlogs.values()) >= MOST_SEGMENTS:
            return now_s, topic
        if sum(backlog.rows for backlog in backlogs.values()) >= MOST_ROW_SEGMENTS:
            return now_s, max(backlogs, key=lambda topic: backlogs[topic].rows)
        return min(deadlines)

    def _deadline_s(self, topic: str, waiting: _Waiting, any_topic_written_s: float, *, has_topics: bool) -> float:
        """Return when a topic's messages in SQLite are due to be moved into a segment file, if they do not fill one.

        `waiting` has their number, since when they wait, and when the last of them was written. `has_topics` says that
        the journal has had other topics than `default`.
        """
        # A large backlog is sealed in the next pause of all writes, or after BUSY_S without one.
        if waiting.messages >= MANY:
            return min(any_topic_written_s + PAUSE_S, waiting.since_s + BUSY_S)

        # An internal topic is small and often rewritten, so a pause is no reason to load pyarrow for it.
        longest_wait_ends_s = waiting.since_s + LINGER_S
        if is_internal(topic):
            return longest_wait_ends_s

        # Any other small backlog normally waits until its topic has been quiet for QUIET_S.
        quiet_enough_s = waiting.written_s + QUIET_S
        if not has_topics:
            return quiet_enough_s

        # With several topics, it is also due after LINGER_S without such a pause. But each topic makes at most one
        # small file in LINGER_S, or each of its pauses would leave one.
        next_small_file_s = self._last_small_file_s.get(topic, -math.inf) + LINGER_S
        return max(min(quiet_enough_s, longest_wait_ends_s), next_small_file_s)

    def note_sealed(self, topic: str, now_s: float, limits: SegmentLimits) -> None:
        """Note that the topic which `next` returned was sealed."""
        if self._waiting.pop(topic).messages < min(MANY, limits.segment_rows):
            self._last_small_file_s[topic] = now_s
