"""Chooses the segments that are merged next. It looks only at their entries in the catalog, and does no I/O.

Two things make reads slow: segments that overlap in time, and many small ones. Both are merged in tiers of similar
segments, so that a message is rewritten only a few times. Full segments of older history are merged once more, into
large ones, which keep the messages of each service together.

A large segment is a *set* of files, its *runs*, which cover the same time. Here each set counts as one segment, so its
runs are never merged with each other for their overlap. An *eager* merge is one that an operator has asked for, which
merges whatever it can. `ordered` is always a list of segments sorted by their first ids.
"""

import bisect
import itertools
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from operator import attrgetter
from typing import NamedTuple

from common.ids import time_ms
from nodes.storage.segments.catalog import Segment, hash_of
from nodes.storage.value_types import ABOVE_ALL, HOUR_MS, IdRange, SegmentLimits

FAN_IN = 16  # One merge takes at most this many full segments, and then lasts some seconds.
BUSY_OVERLAP = 8  # While more such segments are arriving, this many similar ones must overlap for a merge.
SIMILAR = 4  # Two segments are similar if their durations and their sizes differ by at most this factor.
SHORTEST_SERIES = 4  # A merge of small segments takes at least this many.
LONGEST_SERIES = 64  # A merge of neighbours takes at most this many.
SMALL_SHARE = 3 / 4  # A segment is small if it has less than this share of a full one.
SET_DIGITS = 12  # The id of a set has this many hexadecimal digits.
# No merge bridges a pause that is longer than GAP_MS, and GAP_RATIO times as long as the rest of its time.
GAP_MS = 24 * HOUR_MS
GAP_RATIO = 8
WIDENING = 1.25  # Late messages may lengthen the time of a set by at most this factor.
NO_IDS = IdRange(ABOVE_ALL, "")  # This range is empty.


class Merge(NamedTuple):
    """Segments that are replaced by new ones.

    Attributes:
        inputs: the files or objects that are replaced.
        is_large: the new files may be larger than a normal segment. With a `run_set`, the result is one file. Without
            one, the rows are divided by source into a new set of runs.
        run_set: if one run is rewritten, the id of its set, which the new files keep. Otherwise empty.
    """

    inputs: Sequence[Segment]
    is_large: bool = False
    run_set: str = ""

    @property
    def new_run_set(self) -> str:
        """The id of the set that this merge makes, if it makes one."""
        return hash_of(" ".join(segment.name for segment in self.inputs).encode())[:SET_DIGITS]


def choose(
    segments: Iterable[Segment], limits: SegmentLimits, recent_after: int, history: IdRange, *, eager: bool
) -> Merge | None:
    """Return the next merge, or None if no merge is worth it.

    Args:
        segments: neighbours in one tier and one topic that may be merged.
        limits: the sizes of a full segment and of a large one.
        recent_after: segments with a higher `newest_arrival` have just arrived.
        history: the ids that may be in new large segments; NO_IDS if no large merge may begin.
        eager: merge whatever overlaps, and any two neighbours.
    """
    files_of = _by_set(segment for segment in segments if segment.messages)  # From here on, a set is one segment.
    ordered = sorted(files_of, key=lambda segment: segment.first_id)

    def files(chosen: Iterable[Segment]) -> list[Segment]:
        return [file for segment in chosen for file in files_of[segment]]

    # The kinds of merge are tried in this order: overlapping segments, small neighbours, and large merges.
    overlapping = _choose_overlapping(ordered, recent_after, eager=eager)
    if overlapping and eager:
        # A large merge would follow at once. It sorts its rows too, so it can spare writing them twice.
        inputs = files(_large_around(overlapping[0], ordered, limits, history))
        if inputs and len(inputs) <= limits.fan_in:
            return Merge(inputs, is_large=True)
    if overlapping:
        # A merge holds a row group of each file in memory, so it takes at most `fan_in` files, but always two segments.
        fitting = _first_that_fit(overlapping, limits, 2 * FAN_IN)
        file_counts = list(itertools.accumulate(len(files_of[segment]) for segment in fitting))
        segment_count = max(2, bisect.bisect(file_counts, limits.fan_in))
        chosen = overlapping[:segment_count]
        allows_large = history != NO_IDS
        return Merge(files(chosen), is_large=allows_large and _fit_into_their_set(chosen, limits))
    small = _choose_small(ordered, limits, eager=eager)
    if small:
        return Merge(files(small))
    large = _choose_large(ordered, limits, history, eager=eager) or _choose_undivided(ordered, limits, history)
    if large:
        return Merge(files(large), is_large=True)
    return None


def rewrite_of(segment: Segment, limits: SegmentLimits) -> Merge:
    """Return the merge that rewrites one file without its hidden rows.

    A large file, or a *run* (one of the files of a large segment), normally stays one file. But once retention or an
    upload has begun to remove it from its first row on, it is cut into pieces. Those can be dropped one by one, while
    the whole file would be rewritten each time that another eighth has gone. A run's pieces stay in its set.
    """
    # A hidden first row means that removal has begun, unless the file has erased rows (`urgent`), which may explain it.
    is_expiring = not segment.urgent and not segment.visible()[0]
    stays_whole = bool(segment.run_set or is_large(segment, limits)) and not is_expiring
    return Merge([segment], is_large=stays_whole, run_set=segment.run_set)


def is_large(segment: Segment, limits: SegmentLimits) -> bool:
    """Return True if a segment has more rows or more content than a normal one can have."""
    return segment.length > limits.segment_rows or segment.content_bytes > 2 * limits.segment_bytes


def fullness(segment: Segment, limits: SegmentLimits) -> float:
    """Return the visible content of a segment, in full segments."""
    return max(segment.messages / limits.segment_rows, segment.share(segment.content_bytes) / limits.segment_bytes)


def _by_set(segments: Iterable[Segment]) -> dict[Segment, list[Segment]]:
    """Group files into logical segments. The runs of a set become one entry with their combined bounds and sizes.

    Returns the files of each entry. Any other file is an entry of its own.
    """
    by_set = defaultdict[str, list[Segment]](list)
    for segment in segments:
        by_set[segment.run_set or segment.name].append(segment)
    return {_sum_of(files): files for files in by_set.values()}


def _sum_of(files: Sequence[Segment]) -> Segment:
    """Return one catalog entry that stands for several files, with the totals of their visible rows.

    It is only for planning: no such file exists. `share` scales a size by the fraction of a file's rows that are
    visible.
    """
    if len(files) == 1:
        return files[0]
    messages = sum(file.messages for file in files)
    return files[0]._replace(
        length=messages,
        messages=messages,
        mask=b"",
        size_bytes=sum(file.share(file.size_bytes) for file in files),
        content_bytes=sum(file.share(file.content_bytes) for file in files),
        first_id=min(file.first_id for file in files),
        last_id=max(file.last_id for file in files),
        newest_arrival=max(file.newest_arrival for file in files),
    )


class _SegmentInterval(NamedTuple):
    """A segment with its first and last id as numbers, so that the time it spans (`width`) can be compared."""

    segment: Segment
    start: int
    end: int
    width: int


def _choose_overlapping(ordered: Sequence[Segment], recent_after: int, *, eager: bool) -> Sequence[Segment]:
    """Choose a segment that spans a long time and others that lie mostly within it, to be merged.

    Overlaps arise when old messages arrive late, as when a collector works off a backlog, and make each read of that
    time open several files. The result has the wide segment, the *seed*, first, and at most FAN_IN segments. It is
    empty if no such merge is worth its cost, or if more messages for that time are probably about to arrive. Segments
    with arrival numbers above `recent_after` have just been written, which is a sign of that.
    """
    intervals = []
    for segment in ordered:
        start = _id_as_number(segment.first_id)
        end = _id_as_number(segment.last_id)
        intervals.append(_SegmentInterval(segment, start, end, width=end - start))
    recent = [interval for interval in intervals if interval.segment.newest_arrival > recent_after]

    for seed in _widest_first(intervals):
        inside = _mostly_within(seed, intervals)
        similar = [other for other in inside if _is_similar(other, seed)]
        seed_messages = seed.segment.messages
        inside_messages = sum(other.segment.messages for other in inside)

        # More is likely to come if a recent segment of comparable size is the seed, lies within it, or starts before
        # its middle. A backlog is sent in the order of time, so one that is still at earlier times will reach the seed.
        middle = (seed.start + seed.end) // 2
        recent_before_middle = [other for other in recent if other.start <= middle]
        are_more_arriving = any(
            other.segment.newest_arrival > recent_after and SIMILAR * other.segment.messages >= seed_messages
            for other in (seed, *inside, *recent_before_middle)
        )

        # So many similar segments slow reads down enough to be merged even while more are arriving.
        if len(similar) + 1 >= BUSY_OVERLAP:
            chosen = _widest_first(similar)
        elif are_more_arriving and not eager:  # A merge now would soon have to be repeated.
            continue
        elif seed_messages / SIMILAR <= inside_messages <= 2 * FAN_IN * seed_messages:
            # Both sides have comparable numbers of messages, so the merge is worth its cost.
            chosen = inside
        else:  # One side has only a few stragglers, which are not worth rewriting the many messages of the other.
            chosen = similar
        if chosen:
            return [interval.segment for interval in (seed, *chosen[: FAN_IN - 1])]
    return ()


def _widest_first(intervals: Iterable[_SegmentInterval]) -> list[_SegmentInterval]:
    """Sort segments by the time that they span, the longest first."""
    return sorted(intervals, key=attrgetter("width"), reverse=True)


def _mostly_within(seed: _SegmentInterval, intervals: Sequence[_SegmentInterval]) -> list[_SegmentInterval]:
    """Return the other intervals that are no wider than `seed`, and lie at least half within it.

    For a seed from 10 to 20, the interval from 8 to 14 qualifies, but not the one from 18 to 26. `intervals` must be
    sorted by their starts.
    """
    # An interval that starts more than the seed's width before it is either too wide or does not reach it.
    first_index = bisect.bisect_left(intervals, seed.start - seed.width, key=attrgetter("start"))
    end_index = bisect.bisect_right(intervals, seed.end, key=attrgetter("start"))
    inside = []
    for other in intervals[first_index:end_index]:
        if other is seed or other.width > seed.width:
            continue
        shared_width = min(seed.end, other.end) - max(seed.start, other.start)
        if 2 * shared_width >= other.width:
            inside.append(other)
    return inside


def _is_similar(narrower: _SegmentInterval, wider: _SegmentInterval) -> bool:
    """Check whether two segments differ by at most the factor SIMILAR, both in width and in number of messages."""
    if SIMILAR * narrower.width < wider.width:
        return False
    return wider.segment.messages / SIMILAR <= narrower.segment.messages <= SIMILAR * wider.segment.messages


def _fit_into_their_set(overlapping: Sequence[Segment], limits: SegmentLimits) -> bool:
    """Check whether overlapping segments are large ones plus late messages, and so can become one large segment again.

    A large segment is a set of files, and has a `run_set`. The late messages must hardly widen its range of time, and
    the result must not be too large. The alternative, normal segments, would take more space until their next merge,
    and a size limit would remove messages for that.
    """
    sets = [segment for segment in overlapping if segment.run_set]
    if not sets or _duration(overlapping) > WIDENING * _duration(sets):
        return False

    # Two limits apply: the content must fit twice the usual size of a large segment, and the files `large_bytes`.
    file_bytes = sum(segment.share(segment.size_bytes) for segment in overlapping)
    fitting = list(_first_that_fit(overlapping, limits, 2 * limits.large_parts))
    return len(fitting) == len(overlapping) and file_bytes <= limits.large_bytes


def _duration(segments: Sequence[Segment]) -> int:
    """Return the milliseconds from the first message of some segments to the last."""
    first_id = min(segment.first_id for segment in segments)
    last_id = max(segment.last_id for segment in segments)
    return time_ms(last_id) - time_ms(first_id)


def _choose_small(ordered: Sequence[Segment], limits: SegmentLimits, *, eager: bool) -> Sequence[Segment]:
    """Return the first series of neighbouring small segments that is worth merging into one, or an empty sequence.

    It must have at least SHORTEST_SERIES segments, and be *balanced*: none has more than half of its messages. Each
    merge then at least doubles a message's segment, so the message is rewritten only a few times. In an `eager` merge,
    which an operator has asked for, any two segments will do.
    """
    for neighbours in _small_neighbours(ordered, limits):
        for start in range(len(neighbours)):
            # Take as many neighbours as fit into one full segment, but stop at a long pause in time.
            series = list(_first_that_fit(neighbours[start : start + LONGEST_SERIES], limits, count=1))
            series = series[: _count_before_gap(series)]
            is_due = len(series) >= SHORTEST_SERIES and _is_balanced(series)
            if is_due or (eager and len(series) > 1):
                return series
    return ()


def _choose_large(
    ordered: Sequence[Segment], limits: SegmentLimits, history: IdRange, *, eager: bool
) -> Sequence[Segment]:
    """Return the first series of neighbouring segments that should be merged into a large one, or an empty sequence.

    The series must lie within the ids `history`. To keep its range of ids narrow, it begins and ends with full
    segments, and skips any segment that spans a full one. Unless an operator has asked for the merge (`eager`), the
    series must also be unable to grow, and no segment may have more than half of its messages.
    """
    narrow = _without_wide(ordered, limits)

    # Try each full segment within the history as the start of a series.
    for start, first in enumerate(narrow):
        # Here a segment counts as full if it is not small.
        if _is_small(first, limits) or not history.first <= first.first_id <= history.last:
            continue
        series = _longest_series(narrow[start : start + LONGEST_SERIES], limits)
        cannot_grow = start + len(series) < len(narrow)  # A limit has ended it, not a lack of segments.

        # The series must also end with a full segment, and within the history.
        while series and _is_small(series[-1], limits):
            series.pop()
        if len(series) <= 1 or series[-1].last_id > history.last:
            continue
        if eager or (cannot_grow and _is_balanced(series)):
            return series
    return ()


def _without_wide(ordered: Sequence[Segment], limits: SegmentLimits) -> list[Segment]:
    """Leave out each segment whose range of ids contains that of the next full one, because it would widen a merge.

    `ordered` is sorted by first id. So a segment starts no later than those after it, and only the ends need to be
    compared. A segment is *full* if it is not small.
    """
    narrow: list[Segment] = []
    end_of_next_full: str | None = None  # None until the walk from the end has met a full segment.
    for segment in reversed(ordered):
        contains_next_full = end_of_next_full is not None and segment.last_id >= end_of_next_full
        if contains_next_full:
            continue
        narrow.insert(0, segment)
        if not _is_small(segment, limits):
            end_of_next_full = segment.last_id
    return narrow


def _longest_series(ordered: Sequence[Segment], limits: SegmentLimits) -> list[Segment]:
    """Return as many of the first segments as can be merged into one large segment.

    Three things end the series: more content than `large_parts` full segments hold, more than `large_bytes` of files,
    and a long pause in time.
    """
    series = list(_first_that_fit(ordered, limits, limits.large_parts))
    # `share` counts only the part of a file's size that its visible rows take.
    running_bytes = list(itertools.accumulate(segment.share(segment.size_bytes) for segment in series))
    fitting_count = bisect.bisect(running_bytes, limits.large_bytes)
    series = series[:fitting_count]
    return series[: _count_before_gap(series)]


def _large_around(seed: Segment, ordered: Sequence[Segment], limits: SegmentLimits, history: IdRange) -> list[Segment]:
    """Plan an eager large merge that takes `seed` and everything that overlaps it, and return its inputs.

    The result is empty if those segments would not end up in the next large merge anyway.
    """
    # Represent each chain by one summed entry, as if it were merged, and see which large merge would be chosen then.
    chain_of = {_sum_of(chain): chain for chain in _overlapping_chains(ordered)}
    with_seed = next(entry for entry, chain in chain_of.items() if seed in chain)

    series = _choose_large(list(chain_of), limits, history, eager=True)
    if series:
        if with_seed not in series:
            return []
        return [segment for entry in series for segment in chain_of[entry]]

    # No series is due, but the seed's chain may be big enough to become a large segment by itself.
    is_history = history.first <= with_seed.first_id and with_seed.last_id <= history.last
    has_large_size = 2 * SMALL_SHARE <= fullness(with_seed, limits) <= limits.large_parts
    if is_history and has_large_size and with_seed.size_bytes <= limits.large_bytes:
        return chain_of[with_seed]
    return []


def _overlapping_chains(ordered: Sequence[Segment]) -> list[list[Segment]]:
    """Group segments into chains, whose members overlap directly or through others.

    `ordered` is sorted by first id. The id ranges 1-3, 2-5, 4-6 and 8-9 give a chain of three and a chain of one.
    """
    chains: list[list[Segment]] = []
    highest_id = ""
    for segment in ordered:
        if segment.first_id > highest_id:
            chains.append([])
        chains[-1].append(segment)
        highest_id = max(highest_id, segment.last_id)
    return chains


def _choose_undivided(ordered: Sequence[Segment], limits: SegmentLimits, history: IdRange) -> Sequence[Segment]:
    """Choose the newest large segment that is still a single file, so that a merge divides it into runs.

    Such a file has the messages of all sources together. The segment must not begin before `history`. The result is
    empty if there is none.
    """
    for segment in reversed(ordered):
        if is_large(segment, limits) and not segment.run_set and history.first <= segment.first_id:
            return [segment]
    return ()


def _is_balanced(series: Sequence[Segment]) -> bool:
    """Return True if no segment has more than half of the messages of a series.

    Each merge then at least doubles a message's segment, so a message is rewritten only a logarithmic number of times.
    """
    sizes = [segment.messages for segment in series]
    return 2 * max(sizes) <= sum(sizes)


def _is_small(segment: Segment, limits: SegmentLimits) -> bool:
    return fullness(segment, limits) < SMALL_SHARE


def _small_neighbours(ordered: Sequence[Segment], limits: SegmentLimits) -> list[list[Segment]]:
    """Group the small segments by the pair of full segments between which they lie, because only neighbours merge.

    Small segments that contain a full one, or lie within one, form a single extra group.
    """
    is_small = partial(_is_small, limits=limits)
    full = list(itertools.filterfalse(is_small, ordered))
    first_ids = [segment.first_id for segment in full]
    # `highest_ids[n]` is the highest id in the first n full segments.
    highest_ids = list(itertools.accumulate((segment.last_id for segment in full), max, initial=""))
    groups: dict[int | None, list[Segment]] = {}  # by the number of full segments before them; None for stragglers
    for segment in filter(is_small, ordered):
        # For example, with full segments over the ids 10-20 and 30-40, a small one over 22-25 is in group 1. One over
        # 12-15 lies within a full one, and one over 25-45 contains one, so both are in the group None.
        full_before = bisect.bisect(first_ids, segment.first_id)
        contains_full = full_before < len(full) and full[full_before].last_id <= segment.last_id
        is_within_full = segment.last_id <= highest_ids[full_before]
        gap = None if contains_full or is_within_full else full_before
        groups.setdefault(gap, []).append(segment)
    return list(groups.values())


def _first_that_fit(segments: Iterable[Segment], limits: SegmentLimits, count: int) -> Iterator[Segment]:
    """Yield the first segments, as far as their content fits into `count` full ones."""
    rows = 0
    content_bytes = 0
    for segment in segments:
        rows += segment.messages
        content_bytes += segment.share(segment.content_bytes)
        if rows > count * limits.segment_rows or content_bytes > count * limits.segment_bytes:
            return
        yield segment


def _count_before_gap(series: Sequence[Segment]) -> int:
    """Return how many segments of a series come before its first long pause in time, or all if there is none.

    A pause is long if it exceeds GAP_MS, and GAP_RATIO times the rest of the series' duration.
    """
    # `ends[n]` is the latest time in the segments up to index n. It is a running maximum because they may overlap.
    ends = list(itertools.accumulate((time_ms(segment.last_id) for segment in series), max))
    for index, segment in enumerate(series[1:], 1):
        gap_ms = time_ms(segment.first_id) - ends[index - 1]
        duration_ms = ends[-1] - time_ms(series[0].first_id)
        if gap_ms > max(GAP_MS, GAP_RATIO * (duration_ms - gap_ms)):
            return index
    return len(series)


def _id_as_number(message_id: str) -> int:
    """Return an id as a number. Ids begin with their time, so the difference of two measures a duration."""
    return int(message_id.replace("-", ""), 16)
