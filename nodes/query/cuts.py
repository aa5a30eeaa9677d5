"""Suggests where a client can cut the rest of a scan into splits of equal work.

Only extents are read. The messages of each count as spread evenly over its ids, and SQLite rows do not count.
The speed of the scan so far gives the size of a split. A wrong guess costs only time: a long split is cut again.
"""

import bisect
import itertools
import math
import uuid
from collections import Counter
from collections.abc import Iterable

from common.protocol.messages import CUT_ROUNDS, ScanRequest
from nodes.storage.snapshot import SegmentExtent, Snapshot
from nodes.storage.values import ABOVE_ALL

MOST_SEGMENTS = 500  # limit on the extents that are read on each side of the cursor
SHORTEST = 0.1  # of the usual split; the request for a shorter one costs more than it saves
FEWEST_MESSAGES = 8_192  # of a split, unless segments are shorter: a node decodes whole row groups
ARCHIVED_MESSAGES = 1_000_000  # the same for the bucket, so that a split has as much as a node fetches at once
SNAP = 0.2  # of a split; a cut moves this far to the bound of a segment, so that only one node opens that segment
_ONE = 1 << 160  # one message, in fixed point: slopes that differ by 2**128 must cancel exactly


def suggest(snapshot: Snapshot, request: ScanRequest, cursor: str, split_ratio: float) -> tuple[str, ...]:
    """The last id of each split that follows a cursor, in the direction of the scan; see `BaseScan.scanners`.

    Args:
        snapshot: the one that the scan has read.
        request: the scan.
        cursor: where it has ended.
        split_ratio: the time that a split should take, divided by the time that the scan has taken.
    """
    newest_first, sign = request.newest_first, -1 if request.newest_first else 1
    bounds = (request.after, cursor), (cursor, request.before or ABOVE_ALL)
    scanned, rest = (
        list(itertools.islice(snapshot.extents(*pair, newest_first=newest_first), MOST_SEGMENTS))
        for pair in bounds[::sign]
    )
    if not rest:
        return ()
    start, end = (request.after, request.before)[::sign]
    if is_truncated := len(rest) == MOST_SEGMENTS:
        end = rest[-1].last_id if newest_first else rest[-1].first_id
    behind, ahead = _Density(scanned, sign), _Density(rest, sign)
    usual = split_ratio * (behind.until(cursor) - (behind.until(start) if start else 0))
    fewest: float = min(FEWEST_MESSAGES, max(segment.messages for segment in rest))
    if any(map(snapshot.is_remote, rest[: request.scanners])):
        fewest = ARCHIVED_MESSAGES
    usual, fewest = max(usual, fewest), max(SHORTEST * usual, fewest)

    passed = ahead.until(cursor)
    remaining = (ahead.until(end) if end else ahead.messages) - passed
    most_cuts = CUT_ROUNDS * request.scanners
    splits = math.ceil(remaining / usual / request.scanners) * request.scanners  # so that all nodes end together
    splits = min(most_cuts + 1 if is_truncated else splits, int(remaining / fewest))
    if splits < 2:  # noqa: PLR2004
        return ()
    size = min(usual, remaining / splits)
    cuts = (ahead.id_at(passed + number * size, SNAP * size) for number in range(1, min(splits, most_cuts + 1)))
    return tuple(dict.fromkeys(cuts))


class _Density:
    """The estimated number of messages up to each id, for ascending ids (`sign` 1) or descending ones (-1).

    Attributes:
        messages: of all segments.
    """

    def __init__(self, segments: Iterable[SegmentExtent], sign: int) -> None:
        self._sign, changes = sign, Counter[int]()
        for segment in segments:
            first, last = sorted(map(self._place, (segment.first_id, segment.last_id)))
            slope = segment.messages * _ONE // (last - first + 1)
            changes[first - 1] += slope
            changes[last] -= slope
        self._places = sorted(changes)
        self._slopes = list(itertools.accumulate(map(changes.__getitem__, self._places)))
        self._sums = [0]
        for (low, high), slope in zip(itertools.pairwise(self._places), self._slopes, strict=False):
            self._sums.append(self._sums[-1] + slope * (high - low))
        self.messages = self._sums[-1] / _ONE

    def until(self, message_id: str) -> float:
        """The messages up to an id, inclusive."""
        place = self._place(message_id)
        if (index := bisect.bisect(self._places, place) - 1) < 0:
            return 0.0
        return (self._sums[index] + self._slopes[index] * (place - self._places[index])) / _ONE

    def id_at(self, messages: float, tolerance: float) -> str:
        """The id below which about `messages` lie, rounded to a segment bound within `tolerance` messages.

        "Below" follows the direction of the scan. `messages` must be above 0 and below the total.
        """
        wanted = int(messages * _ONE)
        index = bisect.bisect(self._sums, wanted) - 1
        nearest = min(index, index + 1, key=lambda bound: abs(self._sums[bound] - wanted))
        if abs(self._sums[nearest] - wanted) <= tolerance * _ONE:
            place = self._places[nearest]
        else:
            place = self._places[index] + (wanted - self._sums[index]) // self._slopes[index]
        return str(uuid.UUID(int=max(self._sign * place, 0)))

    def _place(self, message_id: str) -> int:
        return self._sign * int(message_id.replace("-", ""), 16)
