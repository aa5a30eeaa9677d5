"""Chooses the segments that are merged next. It looks only at their entries in the catalog.

Two things make reads slow: segments that overlap in time, and many small ones. Both are merged in tiers of similar
segments, so that a message is rewritten only a few times. Full segments of history are merged once more, into large
ones, so that the catalog stays short.
"""

import bisect
import itertools
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from common.ids import time_ms
from nodes.storage.segments.catalog import Segment
from nodes.storage.values import HOUR_MS, IdRange, SegmentLimits

FAN_IN = 16  # limit on the full segments of one merge, which then takes some seconds
BUSY_OVERLAP = 8  # similar segments that must overlap while more such segments are arriving
SIMILAR = 4  # two segments are similar if their durations and their sizes differ by at most this factor
SMALL_RUN, LONGEST_RUN = 4, 64  # the fewest and the most small segments in one merge
SMALL_SHARE = 3 / 4  # of a full segment
GAP_MS, GAP_RATIO = 24 * HOUR_MS, 8  # no run bridges a pause that is this long, and so many times the rest of the run


class Merge(NamedTuple):
    """Segments that are merged: into one large segment, or else into normal ones."""

    sources: Sequence[Segment]
    is_large: bool = False


def choose(
    segments: Iterable[Segment], limits: SegmentLimits, recent_after: int, history: IdRange, *, eager: bool
) -> Merge | None:
    """The next merge; None if no merge is worth it.

    Args:
        segments: neighbours in one tier and one topic that may be merged.
        limits: the sizes of a full segment and of a large one.
        recent_after: segments with a higher `newest_arrival` have just arrived.
        history: the ids that may be in new large segments.
        eager: merge whatever overlaps, and any two neighbours.
    """
    ordered = sorted((segment for segment in segments if segment.messages), key=lambda segment: segment.first_id)
    if sources := _overlapping(ordered, recent_after, eager=eager):
        # Some may be large. The result is merged into large segments again later.
        fitting = len(list(_fitting(sources, limits, 2 * FAN_IN)))
        return Merge(sources[: min(max(2, fitting), limits.fan_in)])
    if sources := _small(ordered, limits, eager=eager):
        return Merge(sources)
    return Merge(sources, is_large=True) if (sources := _large(ordered, limits, history, eager=eager)) else None


def rewrite_of(segment: Segment, limits: SegmentLimits) -> Merge:
    """How a segment is rewritten without its hidden rows.

    A large one stays large, unless retention or an upload has begun to remove it from its first row on. Then it is
    divided once, so that it is not rewritten for each further eighth, and its parts are deleted in turn.
    """
    return Merge([segment], is_large(segment, limits) and bool(segment.urgent or segment.visible()[0]))


def is_large(segment: Segment, limits: SegmentLimits) -> bool:
    """True if a segment has more than a normal one can."""
    return segment.length > limits.segment_rows or segment.content_bytes > 2 * limits.segment_bytes


def fullness(segment: Segment, limits: SegmentLimits) -> float:
    """The visible content of a segment, in full segments."""
    return max(segment.messages / limits.segment_rows, segment.share(segment.content_bytes) / limits.segment_bytes)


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
            run = list(_fitting(neighbours[start : start + LONGEST_RUN], limits, 1))
            run = run[: _before_gap(run)]
            sizes = [segment.messages for segment in run]
            if len(run) > 1 if eager else len(run) >= SMALL_RUN and 2 * max(sizes) <= sum(sizes):
                return run
    return ()


def _large(ordered: Sequence[Segment], limits: SegmentLimits, history: IdRange, *, eager: bool) -> Sequence[Segment]:
    """The first run of neighbours in history that fills a large segment, or that can grow no longer.

    To keep its id range narrow, the run begins and ends with full segments, and skips any that spans a full one.
    """
    narrow, next_end = list[Segment](), ""
    for segment in reversed(ordered):
        if not next_end or segment.last_id < next_end:
            narrow.insert(0, segment)
            next_end = next_end if _is_small(segment, limits) else segment.last_id
    for start, first in enumerate(narrow):
        if _is_small(first, limits) or not history.first <= first.first_id <= history.last:
            continue
        run = list(_fitting(narrow[start : start + LONGEST_RUN], limits, limits.large_parts))
        file_bytes = list(itertools.accumulate(segment.share(segment.size_bytes) for segment in run))
        run = run[: bisect.bisect(file_bytes, limits.large_bytes)]
        run = run[: _before_gap(run)]
        is_complete = start + len(run) < len(narrow)
        while run and _is_small(run[-1], limits):
            run.pop()
        sizes = [segment.messages for segment in run]
        if (
            len(run) > 1
            and run[-1].last_id <= history.last
            and (eager or (is_complete and 2 * max(sizes) <= sum(sizes)))
        ):
            return run
    return ()


def _is_small(segment: Segment, limits: SegmentLimits) -> bool:
    return fullness(segment, limits) < SMALL_SHARE


def _small_neighbours(ordered: Sequence[Segment], limits: SegmentLimits) -> list[list[Segment]]:
    """Group the small segments by the gap between full ones. Stragglers, which overlap a full one, form one group."""
    is_small = partial(_is_small, limits=limits)
    full = list(itertools.filterfalse(is_small, ordered))
    first_ids = [segment.first_id for segment in full]
    reach = list(itertools.accumulate((segment.last_id for segment in full), max, initial=""))
    between: dict[int | None, list[Segment]] = {}
    for segment in filter(is_small, ordered):
        earlier = bisect.bisect(first_ids, segment.first_id)
        contains_full = earlier < len(full) and full[earlier].last_id <= segment.last_id
        between.setdefault(None if contains_full or segment.last_id <= reach[earlier] else earlier, []).append(segment)
    return list(between.values())


def _fitting(segments: Iterable[Segment], limits: SegmentLimits, count: int) -> Iterator[Segment]:
    """The first segments, as far as their content fits into `count` full ones."""
    rows = size = 0
    for segment in segments:
        rows, size = rows + segment.messages, size + segment.share(segment.content_bytes)
        if rows > count * limits.segment_rows or size > count * limits.segment_bytes:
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
