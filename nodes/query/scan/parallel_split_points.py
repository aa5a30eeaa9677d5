"""Suggests where a client can cut the rest of a scan into *splits* of equal work, which it then gives to several nodes.

The estimate reads only the *extent* of each segment: its first id, its last id and its number of messages. It assumes
that those messages are spread evenly over the ids, and it ignores the messages that are not in a segment yet.
The speed of the scan so far gives the size of a split. A wrong guess costs only time: a long split is cut again.
"""

import bisect
import itertools
import math
import uuid
from collections import Counter
from collections.abc import Iterable

from common.protocol.requests_and_replies import CUT_ROUNDS
from common.query.protocol.summary_requests import ScanRequest
from nodes.storage.read_snapshot import SegmentExtent, Snapshot
from nodes.storage.value_types import ABOVE_ALL

MOST_SEGMENTS = 500  # limit on the extents that are read on each side of the cursor
SHORTEST = 0.1  # A split has at least this share of the usual size. A shorter one costs more than it saves.
FEWEST_MESSAGES = 8_192  # A split has at least so many, unless segments are shorter: a node decodes whole row groups.
ARCHIVED_MESSAGES = 1_000_000  # A split in the bucket has at least so many, which is what a node fetches at once.
SNAP = 0.2  # A cut moves by up to this share of a split to the bound of a segment, so that only one node opens that.
_ONE = 1 << 160  # one message, in fixed point: slopes that differ by 2**128 must cancel exactly


def suggest(snapshot: Snapshot, request: ScanRequest, cursor: str, split_ratio: float) -> tuple[str, ...]:
    """Return the ids at which to cut the rest of a scan, in its direction, or () if dividing does not pay.

    Each id is the last one of a split.

    Args:
        snapshot: the one that the scan has read.
        request: the scan. Its `scanners` is the number of nodes among which the client would divide it.
        cursor: where it has ended.
        split_ratio: the time that a split should take, divided by the time that the scan has taken.
    """

    def extents(after: str, before: str) -> list[SegmentExtent]:
        return list(itertools.islice(snapshot.extents(after, before, newest_first=request.newest_first), MOST_SEGMENTS))

    # `start` and `end` follow the direction of the scan. Each is empty if the range is open on that side.
    if request.newest_first:
        sign = -1
        start, end = request.before, request.after
        scanned = extents(cursor, request.before or ABOVE_ALL)
        unscanned = extents(request.after, cursor)
    else:
        sign = 1
        start, end = request.after, request.before
        scanned = extents(request.after, cursor)
        unscanned = extents(cursor, request.before or ABOVE_ALL)
    if not unscanned:
        return ()
    is_truncated = len(unscanned) == MOST_SEGMENTS
    if is_truncated:  # The estimate holds only up to where the scan enters the last segment that was listed.
        end = unscanned[-1].last_id if request.newest_first else unscanned[-1].first_id
    behind = _Density(scanned, sign)
    ahead = _Density(unscanned, sign)

    # All sizes are numbers of messages. The usual split has as many as this scan would read in a split's time.
    # `until` estimates how many messages lie before an id, assuming that each segment's are evenly spread.
    scanned_messages = behind.until(cursor)
    if start:
        scanned_messages -= behind.until(start)
    smallest_size: float = min(FEWEST_MESSAGES, max(segment.messages for segment in unscanned))

    # A node fetches much at once from the archive's bucket, so smaller splits there would repeat downloads.
    if any(map(snapshot.is_remote, unscanned[: request.scanners])):
        smallest_size = ARCHIVED_MESSAGES
    size_by_speed = split_ratio * scanned_messages
    usual_size = max(size_by_speed, smallest_size)
    smallest_size = max(SHORTEST * size_by_speed, smallest_size)

    # Divide the remaining messages into splits, none of which is below the smallest size.
    until_cursor = ahead.until(cursor)
    until_end = ahead.until(end) if end else ahead.messages
    remaining = until_end - until_cursor
    most_splits = CUT_ROUNDS * request.scanners + 1
    rounds = math.ceil(remaining / usual_size / request.scanners)  # With whole rounds, all nodes end together.
    splits = most_splits if is_truncated else rounds * request.scanners
    splits = min(splits, int(remaining / smallest_size))
    if splits <= 1:
        return ()

    # Cut after every `size` messages, or at a nearby bound of a segment.
    size = min(usual_size, remaining / splits)
    cuts = (ahead.id_at(until_cursor + number * size, SNAP * size) for number in range(1, min(splits, most_splits)))
    return tuple(dict.fromkeys(cuts))  # Two cuts may have moved to the same bound.


class _Density:
    """The estimated number of messages up to each id, for ascending ids (`sign` 1) or descending ones (-1).

    Attributes:
        messages: of all segments.
    """

    def __init__(self, segments: Iterable[SegmentExtent], sign: int) -> None:
        # An id is a place on a number line. The running total of messages is piecewise linear along that line, and its
        # slope changes wherever a segment begins or ends. `_sums` has the total at each of these `_positions`.
        self._sign = sign
        changes = Counter[int]()
        for segment in segments:
            first, last = sorted(map(self._position, (segment.first_id, segment.last_id)))
            slope = segment.messages * _ONE // (last - first + 1)
            changes[first - 1] += slope
            changes[last] -= slope
        self._positions = sorted(changes)
        self._slopes = list(itertools.accumulate(map(changes.__getitem__, self._positions)))
        self._sums = [0]
        for (low, high), slope in zip(itertools.pairwise(self._positions), self._slopes, strict=False):
            self._sums.append(self._sums[-1] + slope * (high - low))
        self.messages = self._sums[-1] / _ONE

    def until(self, message_id: str) -> float:
        """Estimate the number of messages up to and including an id, in the direction of the scan.

        It takes the running total at the last bound of a segment before the id, and interpolates linearly from there.
        Totals are fixed-point numbers, in which _ONE is one message.
        """
        position = self._position(message_id)
        if (index := bisect.bisect(self._positions, position) - 1) < 0:
            return 0.0
        return (self._sums[index] + self._slopes[index] * (position - self._positions[index])) / _ONE

    def id_at(self, messages: float, tolerance: float) -> str:
        """Estimate the id that the scan reaches after `messages` messages, which must be above 0 and below the total.

        If the bound of a segment is within `tolerance` messages of it, return that bound instead.
        """
        # Find the two positions whose totals enclose the wanted one. Snap to the nearer, or interpolate between them.
        # Totals are fixed-point numbers, in which _ONE is one message.
        wanted = int(messages * _ONE)
        index = bisect.bisect(self._sums, wanted) - 1
        nearest = min(index, index + 1, key=lambda bound: abs(self._sums[bound] - wanted))
        if abs(self._sums[nearest] - wanted) <= tolerance * _ONE:
            position = self._positions[nearest]
        else:
            position = self._positions[index] + (wanted - self._sums[index]) // self._slopes[index]

        # A position is an id read as an integer, and negated for a descending scan. Convert it back.
        return str(uuid.UUID(int=max(self._sign * position, 0)))

    def _position(self, message_id: str) -> int:
        return self._sign * int(message_id.replace("-", ""), 16)
