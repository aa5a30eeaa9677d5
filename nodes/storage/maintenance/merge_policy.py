"""Chooses the segments that are merged next. It looks only at their entries in the catalog.

Two things make reads slow: segments that overlap in time, and many small ones. Both are merged in tiers of similar
segments, so that a message is rewritten only a few times.
"""

import bisect
import itertools
from collections.abc import Iterable, Iterator, Sequence

from common.ids import time_ms
from nodes.storage.segments.catalog import Segment
from nodes.storage.values import HOUR_MS, SegmentLimits

FAN_IN = 16  # limit on the full segments of one merge, which then takes some seconds
BUSY_OVERLAP = 8  # similar segments that must overlap while more such segments are arriving
SIMILAR = 4  # two segments are similar if their durations and their sizes differ by at most this factor
SMALL_RUN, LONGEST_RUN = 4, 64  # the fewest and the most small segments in one merge
SMALL_SHARE = 3 / 4  # of a full segment
GAP_MS, GAP_RATIO = 24 * HOUR_MS, 8  # no run bridges a pause that is this long, and so many times the rest of the run


def choose(segments: Iterable[Segment], limits: SegmentLimits, recent_after: int, *, eager: bool) -> Sequence[Segment]:
    """The sources of the next merge; none if no merge is worth it.

    Args:
        segments: those of one tier that may be merged.
        limits: the size of a full segment.
        recent_after: segments with a higher `newest_arrival` have just arrived.
        eager: merge whatever overlaps, and any two small neighbours.
    """
    ordered = sorted((segment for segment in segments if segment.messages), key=lambda segment: segment.first_id)
    return _overlapping(ordered, recent_after, eager=eager) or _small(ordered, limits, eager=eager)


def _overlapping(ordered: Sequence[Segment], recent_after: int, *, eager: bool) -> Sequence[Segment]:
    """A wide segment and others that lie mostly within it. Their merge reduces the sum of all durations."""
    starts, ends = ([_position(getattr(segment, bound)) for segment in ordered] for bound in ("first_id", "last_id"))
    widths = [end - start for start, end in zip(starts, ends, strict=True)]
    for seed in sorted(range(len(ordered)), key=widths.__getitem__, reverse=True):
        start, end, size = starts[seed], ends[seed], ordered[seed].messages
        near = range(bisect.bisect_left(starts, start - widths[seed]), bisect.bisect(starts, end))
        inside = [
            index
            for index in near
            if index != seed
            and widths[index] <= widths[seed]
            and 2 * (min(end, ends[index]) - max(start, starts[index])) >= widths[index]
        ]
        similar = [
            index
            for index in inside
            if SIMILAR * widths[index] >= widths[seed] and size / SIMILAR <= ordered[index].messages <= SIMILAR * size
        ]
        large = [ordered[index] for index in (seed, *inside) if SIMILAR * ordered[index].messages >= size]
        is_calm = eager or all(segment.newest_arrival <= recent_after for segment in large)
        if len(similar) + 1 >= BUSY_OVERLAP:
            chosen = sorted(similar, key=widths.__getitem__, reverse=True)
        elif not is_calm:
            continue
        elif size / SIMILAR <= sum(ordered[index].messages for index in inside) <= 2 * FAN_IN * size:
            chosen = inside  # a few stragglers are not worth the rewriting of many full segments
        else:
            chosen = similar
        if chosen:
            return [ordered[index] for index in (seed, *chosen[: FAN_IN - 1])]
    return ()


def _small(ordered: Sequence[Segment], limits: SegmentLimits, *, eager: bool) -> Sequence[Segment]:
    """The first run of small neighbours that fits into one segment.

    None may have more than half of its messages, so a message is rewritten only a logarithmic number of times.
    """
    for neighbours in _small_neighbours(ordered, limits):
        for start in range(len(neighbours)):
            run = list(_fitting(neighbours[start : start + LONGEST_RUN], limits))
            run = run[: _before_gap(run)]
            sizes = [segment.messages for segment in run]
            if len(run) > 1 if eager else len(run) >= SMALL_RUN and 2 * max(sizes) <= sum(sizes):
                return run
    return ()


def _small_neighbours(ordered: Sequence[Segment], limits: SegmentLimits) -> list[list[Segment]]:
    """The small segments between each two large ones, and apart from them all stragglers: those that overlap one."""

    def is_small(segment: Segment) -> bool:
        content = segment.share(segment.content_bytes)
        return segment.messages < SMALL_SHARE * limits.segment_rows and content < SMALL_SHARE * limits.segment_bytes

    large = list(itertools.filterfalse(is_small, ordered))
    first_ids = [segment.first_id for segment in large]
    reach = list(itertools.accumulate((segment.last_id for segment in large), max, initial=""))
    between: dict[int | None, list[Segment]] = {}
    for segment in filter(is_small, ordered):
        earlier = bisect.bisect(first_ids, segment.first_id)
        contains_large = earlier < len(large) and large[earlier].last_id <= segment.last_id
        between.setdefault(None if contains_large or segment.last_id <= reach[earlier] else earlier, []).append(segment)
    return list(between.values())


def _fitting(segments: Iterable[Segment], limits: SegmentLimits) -> Iterator[Segment]:
    rows = size = 0
    for segment in segments:
        rows, size = rows + segment.messages, size + segment.share(segment.content_bytes)
        if rows > limits.segment_rows or size > limits.segment_bytes:
            return
        yield segment


def _before_gap(run: Sequence[Segment]) -> int:
    """The number of segments before a pause in time that dwarfs the rest of a run; all if there is none."""
    ends = list(itertools.accumulate((time_ms(segment.last_id) for segment in run), max))
    for index, segment in enumerate(run[1:], 1):
        gap_ms = time_ms(segment.first_id) - ends[index - 1]
        if gap_ms > max(GAP_MS, GAP_RATIO * (ends[-1] - time_ms(run[0].first_id) - gap_ms)):
            return index
    return len(run)


def _position(message_id: str) -> int:
    return int(message_id.replace("-", ""), 16)
