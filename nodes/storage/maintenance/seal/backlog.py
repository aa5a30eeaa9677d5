"""Measures the unsealed messages of each topic, and decides which topic is sealed next.

A topic waits until it fills a segment of its own, because a small file would have to be merged later. The limits on the
sum of all topics keep the journal small however many there are.
"""

import math
from collections.abc import Mapping
from typing import NamedTuple

from common.topics import is_internal
from nodes.storage.db.schema import ROWS
from nodes.storage.log import unsealed
from nodes.storage.log.reader import Log
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Tier, Totals
from nodes.storage.values import SegmentLimits

MANY = 1_000
PAUSE_S = 3.0  # MANY messages of a topic are sealed when all writes pause for so long,
BUSY_S = 60.0  # or after this time if they do not
QUIET_S = 30.0  # fewer are sealed when the writes to their topic pause for so long,
LINGER_S = 3_600.0  # or after this time. A journal with topics seals so few of a topic only once in this time.
# Limits on the sum of all topics, in full segments. Above one, the largest topic is sealed although it is not full.
MOST_SEGMENTS, MOST_ROW_SEGMENTS = 10, 2
BEHIND = 4  # new batches wait while the blocks of one topic would fill this many segments, or all MOST_SEGMENTS more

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
    """The backlog of each topic that has one, without reading the catalog or counting rows."""

    def in_segments(messages: float, content_bytes: float) -> float:
        return max(messages / limits.segment_rows, content_bytes / limits.segment_bytes)

    topics, held_back, backlogs = catalog.topic_totals(log.sql), unsealed.held_back(log), {}
    default_rows = unsealed.count_default(log, topics)
    default_bytes = default_rows and default_rows * unsealed.average_bytes(log)
    for topic, tiers in {"": {}, **topics}.items():
        blocks, counted = tiers.get(Tier.BLOCK, _EMPTY), tiers.get(ROWS, _EMPTY)
        stored, size = (counted.messages, counted.content_bytes) if topic else (default_rows, default_bytes)
        rows = stored - held_back.get(topic, 0)
        row_bytes = rows and size * rows / stored
        if rows or blocks.messages:
            backlogs[topic] = Backlog(
                messages=rows + blocks.messages,
                segments=in_segments(rows + blocks.messages, row_bytes + blocks.content_bytes),
                rows=in_segments(rows, row_bytes),
                blocks=in_segments(max(blocks.messages, blocks.segments * limits.block_rows), blocks.content_bytes),
            )
    return backlogs


def largest(backlogs: Mapping[str, Backlog]) -> str:
    """The topic that would fill most segments; `default` if there is none."""
    return max(backlogs, key=lambda topic: backlogs[topic].segments, default="")


def is_behind(backlogs: Mapping[str, Backlog]) -> bool:
    """True if new batches should wait for the sealer."""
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
        self._few_sealed_s: dict[str, float] = {}  # when fewer than MANY messages of each topic were last sealed

    def next(
        self, backlogs: Mapping[str, Backlog], now_s: float, written_s: float, *, has_topics: bool
    ) -> tuple[float, str]:
        """When the next topic is due unless more is written, and that topic; infinity if none has a backlog.

        Args:
            backlogs: the result of `measure`.
            now_s: the time of that.
            written_s: when the last message of any topic arrived.
            has_topics: the journal has had a record of another topic than `default`.
        """
        earlier, self._waiting, due = self._waiting, {}, [(math.inf, "")]
        for topic, backlog in backlogs.items():
            known = earlier.get(topic, _Waiting(0, now_s, written_s))
            last_s = written_s if backlog.messages > known.messages or not has_topics else known.written_s
            self._waiting[topic] = _Waiting(backlog.messages, known.since_s, last_s)
            if backlog.messages >= MANY:
                due.append((min(written_s + PAUSE_S, known.since_s + BUSY_S), topic))
            elif is_internal(topic):  # it is small and often rewritten, so a pause is no reason to load Arrow for it
                due.append((known.since_s + LINGER_S, topic))
            elif has_topics:
                allowed_s = self._few_sealed_s.get(topic, -math.inf) + LINGER_S
                due.append((max(min(last_s + QUIET_S, known.since_s + LINGER_S), allowed_s), topic))
            else:
                due.append((last_s + QUIET_S, topic))
        topic = largest(backlogs)
        if backlogs and backlogs[topic].segments >= 1:
            return now_s, topic
        if sum(backlog.rows + backlog.blocks for backlog in backlogs.values()) >= MOST_SEGMENTS:
            return now_s, topic
        if sum(backlog.rows for backlog in backlogs.values()) >= MOST_ROW_SEGMENTS:
            return now_s, max(backlogs, key=lambda topic: backlogs[topic].rows)
        return min(due)

    def note_sealed(self, topic: str, now_s: float, limits: SegmentLimits) -> None:
        """Note that the topic which `next` returned was sealed."""
        if self._waiting.pop(topic).messages < min(MANY, limits.segment_rows):
            self._few_sealed_s[topic] = now_s
