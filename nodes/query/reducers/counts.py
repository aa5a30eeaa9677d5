"""Answers Count requests: counts the matching messages in each *step* (time bucket), as for a histogram.

A batch is sorted by id, so each step is one slice of it. A request may divide each step into *groups* (`by`, `by_level`
or `group`), and may ask for statistics of a numeric field (`of`). Steps are finished in the order of time, so only the
*current* step has a large state. A *partial* is an Arrow table of groups with their counts, in which a group may
repeat.
"""

import heapq
import itertools
from collections.abc import Iterator, Sequence
from operator import itemgetter, sub
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from common import ids
from common.protocol.requests_and_replies import PAGE_BYTES, PAGE_MESSAGES, REPLY_BYTES
from common.query.arrow.columns import constant, has_one_value, true_rows
from common.query.grouping.group_by_dimensions import LEVEL, PATTERN
from common.query.grouping.percentile_sketch import EXACT_POINTS
from common.query.grouping.time_buckets import even_ms
from common.query.protocol.partial_count_encoding import (
    SENT_VALUES,
    FinalSteps,
    SentCaveats,
    SentHistogram,
    SentSummary,
)
from common.query.protocol.summary_requests import COUNTED_VALUES, Count, Counted, StepCount
from common.query.reducers.counts_by_value import Summary
from nodes.query.evaluation import apply_search_to_batch, batch_after_stages, group_by_dimensions
from nodes.query.evaluation.time_buckets import Steps
from nodes.query.reducers import grouping, numeric_field_statistics
from nodes.query.reducers.base import ParallelReducer
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.query.resources.spill import Workspace
from nodes.query.shortcut_hooks import hook
from nodes.storage.arrow_batch_exports import Batch, spellings_of
from nodes.storage.search_index_exports import GRAINS_MS

POINT_BYTES = 12  # One point of a distribution takes this much of a reply.
PART_BYTES = 24  # A distribution takes this much of a reply, besides its points and its value.
SORTED_VALUES = 100_000  # a reply ends when a step has more values to sort by a statistic
FEW_VALUES = 200  # Up to so many values of a batch in one step are added up in Python, which is faster than Arrow.
FEW_KEYS = 24  # So many keys of any length stay below SENT_BYTES.

_MERGES = {"messages": "sum"}
_MOST_FREQUENT_FIRST = [("messages", "descending"), ("group", "ascending")]


class _StepSlice(NamedTuple):
    """The matches of one batch in one step.

    Attributes:
        groups: the messages by value, or if there are many, as a partial with the columns `group` and `messages`.
        rows: see `numeric_field_statistics.rows_of`; only if statistics are wanted and the batch has their field.
    """

    messages: int
    groups: dict[str, int] | pa.Table
    rows: pa.RecordBatch | None = None


class BatchSteps(NamedTuple):
    """The matches of a batch by step.

    Attributes:
        starts, messages: the start of each step, and its number of matches.
        groups: for each step, the messages by value.
        partial, partial_starts: replaces `groups` by one table for all steps, with the first row of each.
        rows: see `numeric_field_statistics.rows_of`; for the matches that have the field of the statistics.
        row_ends: where each step ends in those.
    """

    starts: Sequence[int] = ()
    messages: Sequence[int] = ()
    groups: Sequence[dict[str, int]] = ()
    partial: pa.Table | None = None
    partial_starts: Sequence[int] = ()
    rows: pa.RecordBatch | None = None
    row_ends: Sequence[int] = ()


class CountReducer(ParallelReducer[Count, BatchSteps], answers=Count):
    """Builds a summary for each step.

    The first and the last step may continue in other replies, so they keep more than `top` values for merging.
    """

    reads_all = True

    def __init__(self, request: Count, limits: ScanLimits) -> None:
        super().__init__(request, limits)
        self.steps = Steps(request.step_ms, request.tz)
        self._step_totals = dict[int, int]()  # the whole state if there are neither groups nor statistics
        self.cost = len(request.by[1:]) + group_by_dimensions.cost_of(request.group)
        self.reads_texts = group_by_dimensions.reads_texts(request.group)

        # A reply has at most PAGE_MESSAGES steps, so with short steps, estimate the id at which it will be full. Steps
        # of a minute or more (GRAINS_MS[0]) get no estimate. An index has their counts, but only for whole parts of
        # files, and an estimated end might cut one.
        length_ms = even_ms(request.step_ms)
        if request.after and length_ms and length_ms < GRAINS_MS[0]:
            full_ms = ids.time_ms(request.after) + (PAGE_MESSAGES + 1) * length_ms
            self.likely_end = ids.last_id(min(full_ms, ids.HIGHEST_MS))
        self.names = request.group or ((LEVEL,) if request.by_level else request.by)
        # A late reply may normally end between two steps, because top values and statistics are exact only for a whole
        # step. A count by level goes on instead: its pieces add up exactly, and ending inside a part of a file would
        # keep the next reply from using that part's index.
        self._keeps_steps_whole = bool(request.of or request.by) or self.names != (LEVEL,)

        # The finished steps of the reply, and their size.
        self._finished_steps: dict[int, SentSummary] = {}
        self._histograms: list[SentHistogram] = []
        self._caveats: list[SentCaveats] = []
        self._reply_bytes = 0

        self._begin_ms: int | None = None  # of the current step
        self._current = Summary()
        self._numbers = numeric_field_statistics.NumberTable()  # the current step's numbers, until it is finished
        self._workspace = Workspace(limits.memory)  # it never spills, because a reply can end early instead
        # The current step's counts by value move here if they are too many for Python.
        self._arrow_counts = grouping.Grouping(["group"], _MERGES, self._workspace)

    @hook
    def prepare(self, batch: Batch, limits: ScanLimits) -> BatchSteps:
        """Count the matches of one batch by step (time bucket) and group, and collect their numbers for statistics.

        `request.of` names the numeric field whose statistics are wanted, such as `took_ms`, or is "" for none.
        """
        request = self.request
        mask = apply_search_to_batch.matching(batch, request.search, limits)
        if not mask.true_count:
            return BatchSteps()

        groups = groups_of(batch, request, mask)
        steps = self.count(batch, mask, groups)

        if not request.of:
            return steps
        return self._with_numbers(steps, batch, mask, groups)

    def _with_numbers(self, steps: BatchSteps, batch: Batch, mask: pa.Array, groups: pa.Array | None) -> BatchSteps:
        """Return a batch's counts (`steps`) together with the numbers for statistics, such as those of `took_ms`.

        `request.of` names that field, `mask` selects the matches, and `groups` has each match's group, if any. The
        result has the number and the group of each match with that field in `rows`, and in `row_ends` where each step
        (time bucket) ends among those.
        """
        spellings = spellings_of(batch, self.request.of)  # Its name may have any Unicode composition.
        # Unlike `field`, `field_where` leaves a dictionary's indices in their small stored type, which saves two casts.
        stored_columns = [batch.field_where(name, None) for name in spellings]
        number_columns = [column for column in stored_columns if column is not None]
        if not number_columns:
            return steps
        numbers = group_by_dimensions.first_of(number_columns, mask)
        rows_with_number = true_rows(numbers.is_valid())
        if not len(rows_with_number):
            return steps
        if numbers.null_count:
            numbers = numbers.take(rows_with_number)
            if groups:
                groups = groups.take(rows_with_number)

        # Translate the end of each step from a position among all matches to one among those with a number. If the
        # matches [0, 2, 5] have one, the ends [3, 6] become [2, 3].
        step_ends = pa.array(itertools.accumulate(steps.messages), rows_with_number.type)
        row_ends = pc.search_sorted(rows_with_number, step_ends).to_pylist()
        return steps._replace(rows=numeric_field_statistics.rows_of(numbers, groups), row_ends=row_ends)

    def merge(self, prepared: Sequence[BatchSteps]) -> str | None:
        """Add the batches of one portion (a range of ids) to the reply, one step of time after another.

        Return a cursor if the reply must end inside the portion, and otherwise None. It ends only between two steps.
        """
        if not (self.request.is_grouped or self.request.of):
            return self._add_totals(prepared)
        last_step_ms = max((steps.starts[-1] for steps in prepared if steps.starts), default=None)
        for begin_ms, matches in heapq.merge(*map(self._by_step, prepared), key=itemgetter(0)):
            if begin_ms != self._begin_ms:
                # A new step begins, so the reply could end here. If the scan is out of time, still add what has been
                # read, except for the very last step, which may continue in unread data. If it is far over time, stop
                # now.
                is_late = (self.is_last_before_timeout and begin_ms == last_step_ms) or self.limits.is_very_late()
                is_late &= self._keeps_steps_whole
                has_a_step = self._begin_ms is not None  # Without one, the reply would make no progress.
                if has_a_step and (self.is_full() or self.is_overdue or is_late):
                    return ids.last_id(begin_ms - 1)
                self._start_step(begin_ms)
            self._add_to_step(matches)
        return None

    def finish(self, cursor: str | None) -> Counted:
        """Finish the last step, and build the reply. It covers the range up to `cursor`, or all of it for None."""
        if self._step_totals:  # The request has neither groups nor statistics.
            return self._reply_with_totals(cursor)

        # The facade may merge the last step with a part of it from another reply, or merge similar patterns. It then
        # needs more than the top values, because their order may change.
        request = self.request
        may_be_merged = cursor or request.after or request.before or PATTERN in request.group

        # `_arrow_counts` has rows only if the step had too many values for Python.
        has_many_values = self._arrow_counts.rows > 0
        most_values = max(request.top, COUNTED_VALUES) if has_many_values and not may_be_merged else SENT_VALUES
        self._finish_step(most_values, self._final_form(cursor))

        # `steps` repeats the first values of each summary, unless these are the keys of several dimensions.
        repeated = 0 if request.group else COUNTED_VALUES
        steps = tuple(
            StepCount(begin_ms, summary.messages, summary.values[:repeated])
            for begin_ms, summary in self._finished_steps.items()
        )
        return Counted(
            steps=steps,
            summaries=tuple(self._finished_steps.values()),
            histograms=tuple(self._histograms),
            caveats=tuple(self._caveats),
            next=cursor,
            node="",
        )

    def _reply_with_totals(self, cursor: str | None) -> Counted:
        """Build a reply that has only the number of messages in each step.

        If there are more than PAGE_MESSAGES steps, `cursor` already lies before the surplus, so the next reply has
        those. This also fills `_finished_steps`, from which `stops` is computed.
        """
        totals = sorted(self._step_totals.items())[:PAGE_MESSAGES]
        # Steps with equal counts share one summary, which saves creating thousands of them.
        summary_of = {messages: SentSummary(messages) for messages in set(self._step_totals.values())}
        self._finished_steps = {begin_ms: summary_of[messages] for begin_ms, messages in totals}
        steps = tuple(itertools.starmap(StepCount, totals))
        return Counted(steps=steps, summaries=tuple(self._finished_steps.values()), next=cursor, node="")

    def is_full(self) -> bool:
        """Check whether the reply has reached its limit on steps, groups, bytes or points of distributions."""
        has_all_steps = len(self._finished_steps) + 1 == PAGE_MESSAGES
        has_too_many_groups = (
            len(self._current.values.counts) > SORTED_VALUES or self._arrow_counts.groups > grouping.GROUPS
        )
        has_too_many_bytes = (
            self._arrow_counts.nbytes > self.limits.memory.answer_bytes or self._reply_bytes > PAGE_BYTES
        )
        if has_all_steps or has_too_many_groups or has_too_many_bytes:
            return True
        # Each distinct number of the statistics takes room in the reply. The limit is that at which a group's numbers
        # are merged into buckets, so a single step without groups shrinks before it can fill the reply.
        room = EXACT_POINTS - self._reply_bytes // POINT_BYTES
        return self._numbers.exceeds(room)

    def is_large(self) -> bool:
        return self._arrow_counts.nbytes > self.limits.memory.small_bytes

    def needs_overtime(self) -> bool:
        """True if the current step has more values than a reply can pass on."""
        if PATTERN in self.request.group:  # the facade merges these, so it would need them all
            return False
        return len(self._current.values.counts) > SENT_VALUES or self._arrow_counts.exceeds(SENT_VALUES)

    def stops(self, cursor: str | None) -> list[str]:
        """Return the cursors at which a client may truncate the reply: the last id before each step.

        That includes the step in which the reply ends, which may have no matches yet. No id precedes a step at time 0.
        """
        starts = set(self._finished_steps)
        if end := cursor or self.request.before:
            starts.add(self.steps.at(ids.time_ms(end))[0])
        return [ids.last_id(begin_ms - 1) for begin_ms in sorted(starts) if begin_ms]

    @hook
    def count(self, batch: Batch, mask: pa.Array, groups: pa.Array | None) -> BatchSteps:
        """Count the matches that `mask` selects by step (time bucket), and by their values in `groups` if given.

        For example, the result may have the `starts` [0, 60000], the `messages` [3, 1], and the `groups` `[{"a": 2,
        "b": 1}, {"a": 1}]`. It keeps one step more than a reply can have, to tell where the reply must end.
        """
        first_ms, last_ms = batch.time_bounds()
        begin_ms, end_ms = self.steps.at(first_ms)
        starts = [begin_ms]
        messages = [mask.true_count]
        if last_ms >= end_ms:  # The batch spans several steps. Each is a sequence of equal starts.
            encoded = self.encoded_starts(batch, mask)
            starts, ends = (array[: PAGE_MESSAGES + 1].to_pylist() for array in (encoded.values, encoded.run_ends))

            # A step's count is its end minus the previous end: the ends [3, 5, 9] give [3, 2, 4].
            messages = list(map(sub, ends, [0, *ends]))
        if groups is None:
            return BatchSteps(starts, messages)

        if has_one_value(groups):
            value = groups.dictionary[0].as_py()
            return BatchSteps(starts, messages, [{value: count} for count in messages])

        # Count the matches of each (step, group) pair with Arrow, and find where each step's rows begin.
        length = sum(messages)  # The matches beyond these steps are left to the next reply.
        keys = {"step": pc.run_end_decode(encoded[:length])} if len(starts) > 1 else {}
        states = {"messages": constant(length, value=True)}
        partial = grouping.partial_of(keys | {"group": groups[:length]}, states, _MERGES).drop_null()
        bounds = [0]  # The first row of each step in `partial`.
        if len(starts) > 1:
            partial = partial.sort_by("step")
            bounds = pc.search_sorted(partial["step"].combine_chunks(), pa.array(starts, pa.int64())).to_pylist()

        # A small result is converted to Python now. A large one stays in Arrow.
        partial = partial.select(["group", "messages"])
        if len(partial) <= FEW_VALUES:
            return BatchSteps(starts, messages, list(self._groups_by_step(partial, bounds)))
        return BatchSteps(starts, messages, partial=partial, partial_starts=bounds)

    @hook
    def encoded_starts(self, batch: Batch, mask: pa.Array) -> pa.RunEndEncodedArray:
        """The start of the step of each match."""
        return self.steps.encoded_starts(batch.times_where(mask))

    def _by_step(self, steps: BatchSteps) -> Iterator[tuple[int, _StepSlice]]:
        """Split a batch's counts into its steps, and yield the start of each step with its matches.

        The counts by group come either as a dict for each step, or as one Arrow table (`partial`) for all steps. `rows`
        has the numbers for statistics. Either may be missing, and each step then gets {} or None.
        """
        groups = (
            iter(steps.groups) if steps.partial is None else self._groups_by_step(steps.partial, steps.partial_starts)
        )
        rows = (steps.rows[start:end] for start, end in itertools.pairwise([0, *steps.row_ends]) if steps.rows)
        for begin_ms, messages in zip(steps.starts, steps.messages, strict=True):
            yield begin_ms, _StepSlice(messages, next(groups, {}), next(rows, None))

    def _groups_by_step(self, table: pa.Table, first_rows: Sequence[int]) -> Iterator[dict[str, int] | pa.Table]:
        """Split a table of (group, count) rows by step of time, and yield the counts of each step.

        `first_rows` has the index of each step's first row in `table`. A step with few rows is yielded as a dict such
        as `{"web-1": 3}`, and a longer one as a slice of the table. If the request sorts by a statistic, it is always a
        dict, because the summary then needs all groups to rank them.
        """
        # Each conversion from Arrow to Python has a high fixed cost, so rows are converted ahead. `buffered` has the
        # (value, count) of several steps, and is refilled when a step reaches beyond it.
        buffered: list[tuple[str, int]] = []
        buffer_start = 0
        for start, stop in itertools.pairwise([*first_rows, len(table)]):
            has_many_rows = stop - start > FEW_VALUES
            if has_many_rows and not self.request.sort:
                yield table[start:stop]
                continue
            if stop > buffer_start + len(buffered):
                ahead = table[start : stop + FEW_VALUES].to_pydict()
                buffered = list(zip(ahead["group"], ahead["messages"], strict=True))
                buffer_start = start

            # A group may repeat in a partial, so add up its counts.
            counts: dict[str, int] = {}
            for value, count in buffered[start - buffer_start : stop - buffer_start]:
                counts[value] = counts.get(value, 0) + count
            yield counts

    def _add_totals(self, prepared: Sequence[BatchSteps]) -> str | None:
        """Add plain counts without groups or statistics. Return a cursor if there are more steps than fit the reply."""
        for steps in prepared:
            added = dict(zip(steps.starts, steps.messages, strict=True))

            # Few steps occur in more than one batch, so loop only over those, and copy the others in one go.
            for begin_ms in added.keys() & self._step_totals.keys():
                added[begin_ms] += self._step_totals[begin_ms]
            self._step_totals |= added

        # A reply has at most PAGE_MESSAGES steps, so it ends just before the first one that does not fit.
        return (
            ids.last_id(sorted(self._step_totals)[PAGE_MESSAGES] - 1)
            if len(self._step_totals) > PAGE_MESSAGES
            else None
        )

    def _start_step(self, begin_ms: int) -> None:
        """Finish the current step, if there is one, and begin the next."""
        current = self._current
        request = self.request

        # A reply may have thousands of short steps, so there is a quick way for one with a few counts and no
        # statistics. It is sent directly, and its summary is emptied and reused. The reply's first step never takes
        # this way.
        is_plain = (
            not (request.of or request.bins or self._arrow_counts.rows) and len(current.values.counts) <= FEW_KEYS
        )
        if is_plain and self._finished_steps and self._begin_ms is not None:
            self._finish_plain_step(self._begin_ms)
        else:
            final = self._final_form(ids.last_id(max(begin_ms - 1, 0)))
            # The first step keeps more values, because the facade may merge it with its part in the previous reply.
            self._finish_step(request.top if self._finished_steps else SENT_VALUES, final)
            self._current = Summary.for_count(request.sort, request.bins)
            self._numbers = numeric_field_statistics.NumberTable()
        self._begin_ms = begin_ms

    def _finish_plain_step(self, begin_ms: int) -> None:
        """Add the current step (time bucket) to the reply, with its most frequent values, and empty it for the next.

        This is the quick way for a step that has only a few values and no statistics. `begin_ms` is its start.
        """
        current = self._current
        top = self.request.top
        alphabetical = sorted(current.values.counts.items())  # This order breaks the ties.
        most_frequent_first = sorted(alphabetical, key=itemgetter(1), reverse=True)
        has_more = len(most_frequent_first) > top
        self._add_finished_step(begin_ms, SentSummary(current.messages, tuple(most_frequent_first[:top]), has_more))
        current.messages = 0
        current.values.counts.clear()

    def _add_to_step(self, matches: _StepSlice) -> None:
        """Add one batch's matches to the current step: their number, their groups, and the numbers for statistics."""
        self._current.messages += matches.messages
        if isinstance(matches.groups, dict):
            self._current.values.counts.update(matches.groups)

            # Arrow holds many values more cheaply. With `sort`, they must stay, because the summary ranks them all.
            if len(self._current.values.counts) > SENT_VALUES and not self.request.sort:
                self._move_values_to_arrow()
        else:
            self._arrow_counts.add(matches.groups)

        # These rows have the numbers of the field whose statistics are wanted.
        if rows := matches.rows:
            self._numbers.add(rows)
            if self._current.histogram:
                numeric_field_statistics.add_cells(self._current.histogram, rows["number"])

    def _move_values_to_arrow(self) -> None:
        if counts := self._current.values.counts:
            self._arrow_counts.add(pa.table({"group": list(counts), "messages": list(counts.values())}))
            counts.clear()

    def _final_form(self, cursor: str | None) -> FinalSteps | None:
        """Return how the facade will list the current step, if this reply has the whole step; otherwise None.

        `request.final` says what the facade will show of each step, such as the top ten values and their p99. A whole
        step is never merged with another reply, so the node can send just that. `cursor` is where the reply ends, or
        None if it reaches the end of the request's range.
        """
        request = self.request
        final = request.final  # Its range is that of the whole question, of which this request may be a split.
        if not final or self._begin_ms is None:
            return None

        # The step is whole if, at each end, this reply reaches either beyond the step or to the end of the question.
        begin_ms, end_ms = self.steps.at(self._begin_ms)
        has_start = request.after == final.after or request.after < ids.first_id(begin_ms)
        last_id = ids.last_id(min(end_ms - 1, ids.HIGHEST_MS))
        range_has_end = request.before == final.before or request.before > last_id
        has_end = cursor >= last_id if cursor else range_has_end
        return final if has_start and has_end else None

    def _finish_step(self, limit: int, final: FinalSteps | None) -> None:
        """Add the current step to the reply, with at most `limit` values.

        `final` is given if the facade will not merge this step with another reply. It says what the facade will show,
        so only those values and percentiles are sent, instead of all the distinct numbers.
        """
        if self._begin_ms is None:
            return
        if self._arrow_counts.rows:  # The step had too many values for Python.
            self._take_top_values_from_arrow(limit)

        # Choose the values to list, and add the statistics.
        if final:
            self._current.drop(final.unlisted)
            limit = final.top
        if self.request.of and not self.request.sort:
            # The listed values are already known, so Arrow can add up the numbers of all others as one rest.
            self._current.values.keep(limit)
        self._numbers.add_to(self._current, is_grouped=self.request.is_grouped)
        if not final:
            self._fit_points()

        # Append the step to the reply, with its caveats and its histogram.
        percents = final.percents if final else ()
        sent = SentSummary.of(self._current, limit, has_keys=bool(self.request.group), percents=percents)
        self._add_finished_step(self._begin_ms, sent)
        if self.request.of:
            self._caveats.append(SentCaveats.of(self._current))
        if histogram := self._current.histogram:
            self._histograms.append(SentHistogram(histogram.exponent, tuple(histogram.cells.items())))
            self._reply_bytes += POINT_BYTES * len(histogram.cells)

    def _take_top_values_from_arrow(self, limit: int) -> None:
        """Put the `limit` most frequent values of the current step (time bucket) into its summary, and drop the rest.

        The step has had too many values for Python, so its counts are in `_arrow_counts`. Any that are still in the
        summary are moved there first. `_arrow_counts` is empty afterwards.
        """
        self._move_values_to_arrow()
        top_rows = grouping.first_rows(self._arrow_counts.merged(), _MOST_FREQUENT_FIRST, limit).to_pydict()
        counts = list(zip(top_rows["group"], top_rows["messages"], strict=True))
        self._current.values.add(counts, has_more=self._arrow_counts.groups > limit)
        self._arrow_counts = grouping.Grouping(["group"], _MERGES, self._workspace)

    def _fit_points(self) -> None:
        """Make the current step's statistics approximate if its distinct numbers (points) would not fit into the reply.

        They become sketches, in which close numbers share one point.
        """
        all_points = [numbers.points for numbers in self._current.numbers.values()]
        if self._reply_bytes + POINT_BYTES * sum(len(points.numbers) for points in all_points) > REPLY_BYTES:
            for points in all_points:
                points.to_sketch()

    def _add_finished_step(self, begin_ms: int, sent: SentSummary) -> None:
        """Add a finished step to the reply, and add an estimate of its size to `_reply_bytes`."""
        self._finished_steps[begin_ms] = sent
        # A reply may have each value three times: in `steps`, in the summary, and with its statistics. 12 bytes are
        # allowed for its count and the framing.
        for value, _ in sent.values:
            self._reply_bytes += 3 * (len(value.encode()) + 12)
        for numbers in sent.numbers:
            self._reply_bytes += PART_BYTES + POINT_BYTES * len(numbers.points)


def groups_of(batch: Batch, request: Count, mask: pa.Array) -> pa.Array | None:
    """Return the value or key under which each match is counted, or None if the batch has no such column."""
    if request.group:
        return group_by_dimensions.keys(batch, request.group, mask)
    if request.by_level:
        return group_by_dimensions.first_of([batch.levels()], mask)
    named = [column for name in request.by for column in batch_after_stages.columns_of(batch, name)]
    return numeric_field_statistics.groups(group_by_dimensions.first_of(named, mask)) if named else None
