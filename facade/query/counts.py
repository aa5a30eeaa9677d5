"""Computes the answer to `GET /v1/counts`: message counts over time, optionally in groups and with statistics.

A *step* is one interval of the time axis, such as an hour. The nodes scan the range piece by piece, and each reply has
a `Summary` of each step that it touches: its count, its groups, and the numbers of the field `of`. A reply may end
within a step, so the facade merges the summaries of such a step before it lists the step's groups
(`facade.query.count_bucket_response`).
"""

import re
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping
from functools import partial
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from common import ids
from common.client.discovery import LOGGING
from common.client.progress_deadlines import LONGEST_QUESTION_S
from common.errors import RequestError, UnavailableError
from common.formats.lines.catalog import FormatCatalog
from common.protocol.log_message import NAME_CHARACTERS
from common.protocol.requests_and_replies import PAGE_MESSAGES
from common.query.grouping import group_by_dimensions
from common.query.grouping.percentile_sketch import PERCENT
from common.query.grouping.time_buckets import ALL_MS, SHORTEST_COUNTED_MS, step_at
from common.query.protocol.partial_count_encoding import FinalSteps
from common.query.protocol.summary_requests import COUNTED_VALUES, Count, Counted
from common.query.reducers.counts_by_value import KEPT_VALUES, STATISTIC, Summary
from common.query.reducers.histograms import MOST_BINS
from common.query.reducers.message_templates import Paced
from common.telemetry.metrics import Timing
from common.text.times import zone_of
from facade.api import query_string
from facade.client.client import Client
from facade.query import search_params
from facade.query.client.parallel_scans import DividedScan, Merger
from facade.query.count_bucket_response import Listing, merge_similar, plain_step_of, step_of
from facade.query.message_patterns import PatternSearch
from facade.query.paging import SEARCH_S
from facade.query.schema import CountedStep, Counts

OWN_PARAMETERS = ("step", "by", "top", "tz", "of", "percentiles", "group", "sort", "bins")
PARAMETERS = (*OWN_PARAMETERS, "after", "from", "to", *search_params.SEARCH)
PERCENTILES = f"{PERCENT}(,{PERCENT}){{0,9}}"
SORT = f"messages|{STATISTIC}"
STEP_POINTS = 2_000_000  # The groups of a step keep at most this many exact numbers. Beyond it, they become sketches.
UNDIVIDED_S = 0.25  # A node answers a scan that takes up to this long in one reply.


class _LossyDivisionError(Exception):
    """A step has too many values to merge its replies exactly. Without a probe, one reply may hold the whole step."""


class Question(NamedTuple):
    """What a client asks: which messages, the request to the nodes, `step` as it was given, and how to list groups."""

    messages: search_params.Query
    request: Count
    step: str
    listing: Listing


class _Grouping(NamedTuple):
    """How messages are grouped.

    Attributes:
        form: the parameter that the client gave, "by" or "group", or "" for neither. It decides the response's form.
        by: the nodes group by the first of these fields that a message has.
        group: the nodes group by all of these dimensions.
    """

    form: str
    by: tuple[str, ...] = ()
    group: tuple[str, ...] = ()


def parse(
    parameters: query_string.Parameters, *, has_topics: bool = False, formats: FormatCatalog | None = None
) -> Question:
    """Validate the parameters of `GET /v1/counts`, and build the request for the nodes.

    Raises:
        RequestError: a parameter is unknown or not valid; the error names it and what is allowed.
    """
    query_string.refuse_unknown(parameters, PARAMETERS)
    given = search_params.options(parameters)
    step = given.get("step", "1h")
    step_ms = ALL_MS if step == "all" else search_params.step(step, SHORTEST_COUNTED_MS)
    grouping = _grouping(given, has_topics=has_topics)
    sort = _sort(given, has_groups=bool(grouping.form))
    bins = _bins(given)
    percentiles = _percentiles(given, sort)
    tz = query_string.time_zone(given)

    selection = {name: value for name, value in parameters.items() if name not in OWN_PARAMETERS}
    query = search_params.parse(selection, has_topics=has_topics, formats=formats)

    # Decide how many groups the nodes must send. With `final`, a node that has a whole step sends only the numbers that
    # the requested percentiles need, instead of all of them.
    listing = Listing(grouping.form, grouping.group, query_string.number(given, "top", COUNTED_VALUES), percentiles)

    final = None
    if listing.merges:
        # The largest groups are known only after similar ones are merged, so the nodes send as many as they can.
        top = PAGE_MESSAGES
    else:
        # The groups of a missing and of an empty value are not listed, but may be among the largest. Ask for that many
        # more, so that they do not displace a listed one.
        top = min(listing.top + len(listing.unlisted), PAGE_MESSAGES)
        if percentiles:
            final = FinalSteps(query.after, query.before, tuple(percentiles), listing.top, listing.unlisted)

    # A count by level has its own flag in the request, instead of a name in `by`.
    by_level = grouping.by == (group_by_dimensions.LEVEL,)
    request = Count(
        step_ms=step_ms,
        after=query.after,
        before=query.before,
        search=query.search,
        by=() if by_level else grouping.by,
        by_level=by_level,
        top=top,
        of=query_string.field_name(given, "of"),
        tz=tz,
        group=grouping.group,
        sort="" if sort == "messages" else sort,
        bins=bins,
        final=final,
    )
    if request.of in group_by_dimensions.RECORD_VALUES:
        raise RequestError(f"of needs a stored field; for {request.of}, use a table, as in | stats max({request.of})")
    return Question(query, request, step, listing)


def _grouping(given: Mapping[str, str], *, has_topics: bool) -> _Grouping:
    """Parse the parameters `by` and `group`, which exclude each other. Raises RequestError if they are invalid.

    `by=a,b` groups by the first of the fields that a message has, and `group=a,b` by the combination of both.
    """
    by = _names(given, "by", "level,severity")
    group = _names(given, "group", "host,@shape(path)")
    if by and group:
        raise RequestError("give either by or group; group=host,status groups by both fields")
    if group:
        return _Grouping("group", group=group)
    if not by:
        return _Grouping("")

    # Stored fields go to the nodes in `by`. Two more names do: `@level`, and `@topic` on a server without topics, where
    # that is an ordinary field.
    plain = (group_by_dimensions.LEVEL,) if has_topics else (group_by_dimensions.LEVEL, group_by_dimensions.TOPIC)
    if all(group_by_dimensions.is_field(name) or name in plain for name in by):
        return _Grouping("by", by=by)
    if len(by) > 1:
        raise RequestError("by takes the first of several fields; to group by all, use group=host,@shape(path)")
    # The nodes compute a dimension such as @pattern only as a group. The client still gets the form of `by`.
    return _Grouping("by", group=by)


def _sort(given: Mapping[str, str], *, has_groups: bool) -> str:
    """Validate the parameter `sort`, which ranks the groups by "messages" or by a statistic of the field `of`."""
    sort = given.get("sort", "messages")
    if sort != "messages" and not (re.fullmatch(SORT, sort) and has_groups and given.get("of")):
        raise RequestError(
            "sort must be messages, or with groups and a field sum, mean, min, max or a percentile, "
            "such as by=path&of=took_ms&sort=p95"
        )
    return sort


def _bins(given: Mapping[str, str]) -> int:
    """Parse `bins`, the size of the histogram of the field `of`; 0 if it is absent. Raises RequestError."""
    if "bins" not in given:
        return 0
    is_valid = re.fullmatch("[0-9]{1,3}", given["bins"]) and 1 < int(given["bins"]) <= MOST_BINS
    if not (is_valid and given.get("of")):
        raise RequestError(f"bins needs a field and a number from 2 to {MOST_BINS}, such as of=took_ms&bins=20")
    return int(given["bins"])


def _percentiles(given: Mapping[str, str], sort: str) -> list[str]:
    """Parse `percentiles`, and add the one that `sort` ranks by. There are none without the field `of`.

    Raises RequestError if the parameter is invalid.
    """
    text = given.get("percentiles", "50,90,95,99")
    if not re.fullmatch(PERCENTILES, text) or ("percentiles" in given and not given.get("of")):
        raise RequestError("percentiles needs a field and up to 10 percentages, such as of=took_ms&percentiles=50,99.9")
    if not given.get("of"):
        return []
    percentiles = text.split(",")
    if sort.startswith("p"):
        percentiles.append(sort.removeprefix("p"))
    return percentiles


def _names(given: Mapping[str, str], parameter: str, example: str) -> tuple[str, ...]:
    """Split a parameter into its comma-separated field names. Raises RequestError, whose text shows `example`."""
    if not given.get(parameter):
        return ()
    names = tuple(given[parameter].split(","))
    most = group_by_dimensions.DIMENSIONS
    if len(names) > most or not all(0 < len(name) <= NAME_CHARACTERS and '"' not in name for name in names):
        raise RequestError(f"{parameter} must be the name of a field, or up to {most} with commas, such as {example}")

    # A malformed `@shape(…` would otherwise be taken for the name of an ordinary field.
    if any(name.startswith("@shape(") and group_by_dimensions.is_field(name) for name in names):
        raise RequestError("@shape needs the name of one field, such as @shape(path)")
    return names


def count(
    client: Client,
    question: Question,
    timing: Timing,
    must_end: Callable[[], bool],
    *,
    clock: Callable[[], float] = time.monotonic,
) -> tuple[Counts, DividedScan[Counted]]:
    """Run a count for about SEARCH_S, and return up to PAGE_MESSAGES complete steps with a cursor to continue.

    If not even one step is complete by then, the answer has a part of it. But clients cannot add up percentiles, so a
    step with statistics is always scanned to its end.

    Returns: the answer, and its scan, which tells the advisor what the nodes have checked.

    Raises:
        UnavailableError: no node answers.
        RequestError: one step with statistics takes longer than LONGEST_QUESTION_S.
    """

    def attempt(*, probes: bool) -> tuple[Counts, DividedScan[Counted]]:
        """Run the scan once, with or without a probe. Raises _LossyDivisionError if it should be redone without."""
        began_s = clock()
        scan = DividedScan(client, question.request, Counted, timing, wanted=PAGE_MESSAGES, probes=probes)

        def can_restart() -> bool:
            """True if the probe has divided a scan that is so short that one reply could have held all of it."""
            return probes and scan.has_probed and clock() - began_s < UNDIVIDED_S

        def must_give_up() -> bool:
            return must_end() or (not merger.has_answer() and clock() - began_s > LONGEST_QUESTION_S)

        merger = _StepMerger(question, client.scheduler.paced, can_restart=can_restart)
        cursor = scan.merge(merger, SEARCH_S, must_give_up, clock)
        if not merger.has_answer() and must_end():
            raise UnavailableError(LOGGING, "the request was ended before its first step was complete")
        if not merger.has_answer():
            raise RequestError("one step takes over an hour; use a shorter one, such as step=1h")
        answer = merger.finish(cursor, PatternSearch(client, timing, must_end))
        return replace(answer, unmatched=scan.unmatched(answer.next)), scan

    # A scan begins with a probe, a short first request after which the rest can be divided among the nodes. If that
    # cuts through a step with too many values to merge exactly, the scan is repeated without a probe.
    try:
        return attempt(probes=True)
    except _LossyDivisionError:
        return attempt(probes=False)


class _StepMerger(Merger[Counted]):
    """Merges the replies of a count into the steps of one response.

    As long as `can_restart()` is true, it raises _LossyDivisionError rather than merge a step inexactly.
    """

    def __init__(self, question: Question, paced: Paced, *, can_restart: Callable[[], bool]) -> None:
        self._question = question
        self._paced = paced
        self._can_restart = can_restart
        # Steps are keyed by their start in milliseconds. If similar groups are to be merged, which needs all steps,
        # a complete step stays a Summary until `finish`.
        self._complete: dict[int, CountedStep | Summary] = {}
        empty = partial(Summary.for_count, question.request.sort, question.request.bins)
        self._unfinished: dict[int, Summary] = defaultdict(empty)  # at most one step between two replies
        self._skipped: Counter[int] = Counter()  # the values of `of` that are not numbers, in each step

    def add(self, reply: Counted) -> None:
        """Merge the steps of the next reply. Afterwards all are complete, except the one within which the reply ends.

        A *step* is one interval of the time axis. If a reply ends at 10:30, the step from 10:00 stays in `_unfinished`
        until the next reply brings its second half.
        """
        question = self._question
        unfinished = self._unfinished

        # `split_step_ms` is the start of the step within which the reply ends. Without groups or statistics, totals
        # suffice.
        split_step_ms = _step_split_by(reply.next, question.request)
        if not (question.listing.form or question.request.of):
            self._add_totals(reply, split_step_ms)
            return

        # Add each step to its summary, unless it is whole and can be listed as it came.
        simple_steps: dict[int, CountedStep] = {}  # the steps that needed no Summary
        for index, ((begin_ms, _, _), reply_step) in enumerate(zip(reply.steps, reply.summaries, strict=True)):
            # A step spans replies if it began in the previous one, or continues in the next.
            spans_replies = begin_ms in unfinished or begin_ms == split_step_ms

            # The node has dropped rare groups from its part of the step, so the sum of the parts would be inexact.
            if reply_step.has_more and spans_replies and self._can_restart():
                raise _LossyDivisionError
            if not spans_replies and (listed := plain_step_of(question.listing, begin_ms, reply_step)):
                simple_steps[begin_ms] = listed
                continue
            step = unfinished[begin_ms]
            _add_step(reply, index, step)
            self._skipped[begin_ms] = step.skipped
            if spans_replies:
                self._limit_points(step)

        # Finish the completed steps in order. One whose groups will be merged by pattern stays a Summary until
        # `finish`.
        completed = sorted([*simple_steps, *unfinished.keys() - {split_step_ms}])
        for begin_ms in self._paced(completed):
            if begin_ms in simple_steps:
                self._complete[begin_ms] = simple_steps[begin_ms]
                continue
            summary = unfinished.pop(begin_ms)
            # Sort the numbers group by group, because sorting all at once would stall the server.
            for numbers in self._paced(list(summary.numbers.values())):
                numbers.points.settle()
            self._complete[begin_ms] = summary if question.listing.merges else _step(question, begin_ms, summary)

    def _limit_points(self, step: Summary) -> None:
        """Bound the memory that one step's numbers take, which are kept to compute percentiles.

        `points` are the numbers of one group. `settle` merges their duplicates, which loses nothing. If that frees too
        little, `to_sketch` keeps only one number of each small range, which makes the percentiles approximate.
        """
        all_points = [numbers.points for numbers in step.numbers.values()]
        if sum(len(points.numbers) for points in all_points) <= STEP_POINTS:
            return
        for points in self._paced(all_points):
            points.settle()
        # Unless a quarter of the room is free now, the next reply would soon reach the limit again.
        if sum(len(points.numbers) for points in all_points) > STEP_POINTS * 3 // 4:
            for points in self._paced(all_points):
                points.to_sketch()

    def _add_totals(self, reply: Counted, split_ms: int | None) -> None:
        """Merge a reply of a plain count, without groups or statistics. This is ten times as fast as using summaries.

        `split_ms` is the start of the step within which the reply ends, if any.
        """
        # Begin with the step that the previous reply left unfinished. The step in which this reply ends is kept back.
        totals = {begin_ms: step.messages for begin_ms, step in self._unfinished.items()}
        for begin_ms, messages, _ in reply.steps:
            totals[begin_ms] = totals.get(begin_ms, 0) + messages
        self._unfinished.clear()
        if split_ms is not None and split_ms in totals:
            self._unfinished[split_ms].messages = totals.pop(split_ms)
        steps = map(CountedStep, map(ids.text_of_ms, totals), totals.values())
        self._complete.update(zip(totals, steps, strict=True))

    def is_done(self) -> bool:
        return len(self._complete) >= PAGE_MESSAGES

    def has_answer(self) -> bool:
        """False only while the first step is unfinished and has statistics, of which a part would be useless."""
        return bool(self._complete) or not (self._unfinished and self._question.request.of)

    def finish(self, cursor: str | None, patterns: PatternSearch) -> Counts:
        """Build the response from the complete steps, or from the partial first step if none is complete.

        `cursor` is where the scan stopped. For a count by `@pattern`, `patterns` is used to merge similar groups.
        """
        question = self._question
        is_partial = not self._complete
        available = self._complete or self._unfinished
        chosen = list(available.items())[:PAGE_MESSAGES]

        # If the scan got further than this response reaches, the next one starts with the first omitted step.
        omitted_starts_ms = [*self._complete, *self._unfinished][len(chosen) :]
        if omitted_starts_ms:
            cursor = ids.last_id(omitted_starts_ms[0] - 1)

        if question.listing.merges and chosen:
            summaries = [step for _, step in chosen if isinstance(step, Summary)]
            patterns_of = partial(patterns.names, question.messages, question.listing.top)
            merge_similar(summaries, question.listing.dimensions, patterns_of, self._paced)
            # If the patterns were found in only a part of the range, other responses may merge their groups otherwise.
            has_other_responses = cursor or "after" in question.messages.given
            if patterns.is_partial and has_other_responses:
                for summary in summaries:
                    summary.values.is_approximate = True

        # Convert the steps that are still summaries, and report how many values the listed steps have skipped.
        steps = [
            _step(question, begin_ms, step, is_partial=is_partial) if isinstance(step, Summary) else step
            for begin_ms, step in (self._paced(chosen) if question.listing.merges else chosen)
        ]
        answer = Counts(question.step, steps, cursor, sort=question.request.sort or UNSET)
        skipped = sum(self._skipped[begin_ms] for begin_ms, _ in chosen)
        if skipped:
            return replace(answer, skipped={question.request.of: skipped})
        return answer


def _add_step(reply: Counted, index: int, step: Summary) -> None:
    """Merge the step at `index` of a reply into `step`, the summary from earlier replies."""
    reply_step = reply.summaries[index]
    if len(step.values.counts) + len(reply_step.values) > 2 * KEPT_VALUES:
        # Trim the groups here, because merging would drop the counts of rare groups but keep their numbers.
        step.keep(KEPT_VALUES)

    # The caveats, such as the number of skipped values, and the histograms are lists in the order of the steps.
    if reply.caveats:
        reply.caveats[index].add_to(step)
    reply_step.add_to(step)
    if step.histogram:
        step.histogram.add(*reply.histograms[index])


def _step_split_by(cursor: str | None, request: Count) -> int | None:
    """Return the start (in ms) of the step that a cursor falls inside, or None if it lies between two steps."""
    if not cursor:
        return None
    begin_ms, end_ms = step_at(ids.time_ms(cursor), request.step_ms, zone_of(request.tz) if request.tz else None)
    return None if cursor == ids.last_id(end_ms - 1) else begin_ms


def _step(question: Question, begin_ms: int, summary: Summary, *, is_partial: bool = False) -> CountedStep:
    """Convert the summary of the time step that starts at `begin_ms` to a step of the response.

    A step is *partial* if another response has the rest of it. The caller knows that for a step whose end is missing.
    This function adds the case in which the client's cursor `after` lies inside the step.
    """
    request = question.request
    starts_at_cursor = request.after == question.messages.given.get("after")
    if starts_at_cursor and begin_ms == _step_split_by(request.after, request):
        is_partial = True
    return step_of(question.listing, begin_ms, summary, is_partial=is_partial)
