"""Notes where the catalog has changed, so that the search for merges need not read the rest."""

import threading

from nodes.storage.segments.catalog import Segment
from nodes.storage.values import IdRange

MOST_RANGES = 256  # more are replaced by one that covers them all


class ChangedRanges:
    """The bounds of the segments of one tier that were added, dropped or masked. Any thread may use it."""

    def __init__(self) -> None:
        self._ranges: set[IdRange] = set()
        self._lock = threading.Lock()

    def note(self, segment: Segment) -> None:
        """Add the bounds of a segment."""
        with self._lock:
            self._ranges.add(IdRange(segment.first_id, segment.last_id))
            if len(self._ranges) > MOST_RANGES:
                self._ranges = {IdRange(min(self._ranges).first, max(ids.last for ids in self._ranges))}

    def take(self) -> list[IdRange]:
        """The ranges since the last call, in any order."""
        with self._lock:
            ranges, self._ranges = self._ranges, set()
        return list(ranges)
