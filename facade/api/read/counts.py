"""`GET /v1/counts`: the messages in each step of time, in groups, with statistics of a numeric field."""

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
from common.client.progress import LONGEST_QUESTION_S
from common.errors import RequestError, UnavailableError
from common.protocol.messages import COUNTED_VALUES, PAGE_MESSAGES, Count, Counted
from common.protocol.search import NAME_CHARACTERS
from common.protocol.summaries import FinalSteps
from common.query import dimensions
from common.query.reducers.histograms import MOST_BINS
from common.query.reducers.summaries import KEPT_VALUES, STATISTIC, Summary
from common.query.reducers.templates import Paced
from common.query.sketch import PERCENT
from common.query.steps import ALL_MS, SHORTEST_COUNTED_MS, step_at
from common.telemetry.metrics import Timing
from common.times import zone_of
from facade import previous_release
from facade.api import query
from facade.api.read.groups import Listing, merge_similar, plain_step_of, step_of
from facade.api.read.patterns import PatternSearch
from facade.api.responses import SEARCH_S
from facade.api.schema import CountedStep, Counts
from facade.client.client import Client
from facade.client.scans import DividedScan, Merger

OWN_PARAMETERS = ("step", "by", "top", "tz", "of", "percentiles", "group", "sort", "bins")
PARAMETERS = (*OWN_PARAMETERS, "after", "from", "to", *query.SEARCH)
PERCENTILES = f"{PERCENT}(,{PERCENT}){{0,9}}"
SORT = f"messages|{STATISTIC}"
STEP_POINTS = 2_000_000  # limit on the points of all groups of a step; beyond it, they become sketches
UNDIVIDED_S = 0.25  # a node answers a scan of up to this time in one reply


class _LossyDivisionError(Exception):
    """A step has too many values to merge its replies exactly. Without a probe, one reply may hold the whole step."""


class Question(NamedTuple):
    """What a client asks: which messages, the request to the nodes, `step` as it was given, and how to list groups."""

    messages: query.Query
    request: Count
    step: str
    listing: Listing


def parse(parameters: query.Parameters, *, has_topics: bool = False) -> Question:
    """What the parameters ask for.

    Raises:
        RequestError: a parameter is unknown or not valid; the error names it and what is allowed.
    """
    query.refuse_unknown(parameters, PARAMETERS)
    given = query.options(parameters)
    step = given.get("step", "1h")
    step_ms = ALL_MS if step == "all" else query.step(step, SHORTEST_COUNTED_MS)
    by, group = _names(given, "by", "level,severity"), _names(given, "group", "host,@shape(path)")
    if by and group:
        raise RequestError("give either by or group; group=host,status groups by both fields")
    form = "by" if by else "group" if group else ""
    plain = (dimensions.LEVEL,) if has_topics else (dimensions.LEVEL, dimensions.TOPIC)  # as earlier releases take them
    computed = [name for name in by if not dimensions.is_field(name) and name not in plain]
    if computed and len(by) == 1:
        by, group = (), by
    elif computed:
        raise RequestError("by takes the first of several fields; to group by all, use group=host,@shape(path)")
    sort = given.get("sort", "messages")
    if not re.fullmatch(SORT, sort) or (sort != "messages" and not (form and given.get("of"))):
        raise RequestError(
            "sort must be messages, or with groups and a field sum, mean, min, max or a percentile, "
            "such as by=path&of=took_ms&sort=p95"
        )
    bins = int(given["bins"]) if re.fullmatch("[0-9]{1,3}", given.get("bins", "")) else 0
    if "bins" in given and not (1 < bins <= MOST_BINS and given.get("of")):
        raise RequestError(f"bins needs a field and a number from 2 to {MOST_BINS}, such as of=took_ms&bins=20")
    percentiles = given.get("percentiles", "50,90,95,99")
    if not re.fullmatch(PERCENTILES, percentiles) or ("percentiles" in given and not given.get("of")):
        raise RequestError("percentiles needs a field and up to 10 percentages, such as of=took_ms&percentiles=50,99.9")
    if tz := given.get("tz", "")[:64]:
        try:
            zone_of(tz)
        except ValueError as error:
            raise RequestError(f"tz must be a time zone, such as Europe/Berlin or -05:00, not {tz!r}") from error
    others = {name: value for name, value in parameters.items() if name not in OWN_PARAMETERS}
    wanted = query.parse(others, has_topics=has_topics)
    percents = [*percentiles.split(","), *([sort[1:]] if sort.startswith("p") else [])] if given.get("of") else []
    listing = Listing(form, group, query.number(given, "top", COUNTED_VALUES), percents)
    final = None
    if percents and not listing.merges:
        final = FinalSteps(wanted.after, wanted.before, tuple(percents), listing.top, listing.unlisted)
    request = Count(
        step_ms=step_ms,
        after=wanted.after,
        before=wanted.before,
        search=wanted.search,
        by=() if by == (dimensions.LEVEL,) else by,
        by_level=by == (dimensions.LEVEL,),
        top=PAGE_MESSAGES if listing.merges else min(listing.top + len(listing.unlisted), PAGE_MESSAGES),
        of=query.field_name(given, "of"),
        tz=tz,
        group=group,
        sort="" if sort == "messages" else sort,
        bins=bins,
        final=final,
    )
    return Question(wanted, request, step, listing)


def _names(given: Mapping[str, str], parameter: str, example: str) -> tuple[str, ...]:
    names, most = tuple(given[parameter].split(",")) if given.get(parameter) else (), dimensions.DIMENSIONS
    if len(names) > most or not all(0 < len(name) <= NAME_CHARACTERS and '"' not in name for name in names):
        raise RequestError(f"{parameter} must be the name of a field, or up to {most} with commas, such as {example}")
    if any(name.startswith("@shape(") and dimensions.is_field(name) for name in names):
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
    """Up to PAGE_MESSAGES steps that are complete after about SEARCH_S, and the cursor from which to continue.

    If not even one step is complete by then, the answer has a part of it. Clients cannot add up percentiles, so a step
    with statistics is scanned to its end instead.

    Returns: the answer, and its scan, which tells what the nodes have checked.

    Raises:
        UnavailableError: no node answers.
        RequestError: one step with statistics takes longer than LONGEST_QUESTION_S.
    """

    def attempt(*, probes: bool) -> tuple[Counts, DividedScan[Counted]]:
        began_s = clock()
        scan = DividedScan(client, question.request, Counted, timing, wanted=PAGE_MESSAGES, probes=probes)
        merger = _StepMerger(
            question,
            client.scheduler.paced,
            can_restart=lambda: probes and scan.has_probed and clock() - began_s < UNDIVIDED_S,
        )
        cursor = scan.merge(
            merger,
            SEARCH_S,
            lambda: must_end() or (not merger.has_answer() and clock() - began_s > LONGEST_QUESTION_S),
            clock,
        )
        if not merger.has_answer() and must_end():
            raise UnavailableError(LOGGING, "the request was ended before its first step was complete")
        if not merger.has_answer():
            raise RequestError("one step takes over an hour; use a shorter one, such as step=1h")
        answer = merger.finish(cursor, PatternSearch(client, timing, must_end))
        return replace(answer, unmatched=scan.unmatched(answer.next)), scan

    try:
        return attempt(probes=True)
    except _LossyDivisionError:
        return attempt(probes=False)


class _StepMerger(Merger[Counted]):
    """The steps of one response. While `can_restart`, it raises _LossyDivisionError instead of losing values."""

    def __init__(self, question: Question, paced: Paced, *, can_restart: Callable[[], bool]) -> None:
        self._question, self._paced, self._can_restart = question, paced, can_restart
        self._complete: dict[int, CountedStep | Summary] = {}  # groups that are merged wait for all steps
        empty = partial(Summary.for_count, question.request.sort, question.request.bins)
        self._unfinished: dict[int, Summary] = defaultdict(empty)  # at most one step between two replies
        self._skipped: Counter[int] = Counter()  # of each step

    def add(self, reply: Counted) -> None:
        question, unfinished = self._question, self._unfinished
        split_ms = _step_split_by(reply.next, question.request)
        if not (question.listing.form or question.request.of):
            self._add_totals(reply, split_ms)
            return
        plain: dict[int, CountedStep] = {}
        for index, ((begin_ms, _, _), sent) in enumerate(zip(reply.steps, reply.summaries, strict=True)):
            is_shared = begin_ms in unfinished or begin_ms == split_ms  # with the previous reply, or the next one
            if sent.has_more and is_shared and self._can_restart():
                raise _LossyDivisionError
            if not is_shared and (listed := plain_step_of(question.listing, begin_ms, sent)):
                plain[begin_ms] = listed
                continue
            step = unfinished[begin_ms]
            _add_step(reply, index, step)
            self._skipped[begin_ms] = step.skipped
            if is_shared:
                self._limit_points(step)
        for begin_ms in self._paced(sorted([*plain, *unfinished.keys() - {split_ms}])):
            if begin_ms in plain:
                self._complete[begin_ms] = plain[begin_ms]
                continue
            summary = unfinished.pop(begin_ms)
            for numbers in self._paced(list(summary.numbers.values())):  # sorting all at once would stall the server
                numbers.points.settle()
            self._complete[begin_ms] = summary if question.listing.merges else _step(question, begin_ms, summary)

    def _limit_points(self, step: Summary) -> None:
        all_points = [numbers.points for numbers in step.numbers.values()]
        if sum(len(points.numbers) for points in all_points) <= STEP_POINTS:
            return
        for points in self._paced(all_points):
            points.settle()
        if sum(len(points.numbers) for points in all_points) > STEP_POINTS * 3 // 4:  # or this would soon be repeated
            for points in self._paced(all_points):
                points.to_sketch()

    def _add_totals(self, reply: Counted, split_ms: int | None) -> None:
        """Like `add`, for steps that are only a number. Summaries would take ten times as long."""
        totals = {begin_ms: step.messages for begin_ms, step in self._unfinished.items()}
        for begin_ms, messages, _ in reply.steps:
            totals[begin_ms] = totals.get(begin_ms, 0) + messages
        self._unfinished.clear()
        if split_ms is not None and split_ms in totals:
            self._unfinished[split_ms].messages = totals.pop(split_ms)
        self._complete.update(zip(totals, map(CountedStep, map(ids.text_of_ms, totals), totals.values()), strict=True))

    def is_done(self) -> bool:
        return len(self._complete) >= PAGE_MESSAGES

    def has_answer(self) -> bool:
        return bool(self._complete) or not (self._unfinished and self._question.request.of)

    def finish(self, cursor: str | None, patterns: PatternSearch) -> Counts:
        """The first complete steps, or the start of a step if there are none."""
        question, complete = self._question, self._complete
        chosen = list((complete or self._unfinished).items())[:PAGE_MESSAGES]
        if omitted := [*complete, *self._unfinished][len(chosen) :]:
            cursor = ids.last_id(omitted[0] - 1)
        if question.listing.merges and chosen:
            summaries = [step for _, step in chosen if isinstance(step, Summary)]
            patterns_of = partial(patterns.names, question.messages, question.listing.top)
            merge_similar(summaries, question.listing.dimensions, patterns_of, self._paced)
            has_other_responses = cursor or "after" in question.messages.given
            if patterns.is_partial and has_other_responses:  # those may merge otherwise
                for summary in summaries:
                    summary.values.is_approximate = True
        steps = [
            _step(question, begin_ms, step, is_partial=not complete) if isinstance(step, Summary) else step
            for begin_ms, step in (self._paced(chosen) if question.listing.merges else chosen)
        ]
        answer = Counts(question.step, steps, cursor, sort=question.request.sort or UNSET)
        skipped = sum(self._skipped[begin_ms] for begin_ms, _ in chosen)
        return replace(answer, skipped={question.request.of: skipped}) if skipped else answer


def _add_step(reply: Counted, index: int, step: Summary) -> None:
    """Merge one step of a reply into what earlier replies had of it."""
    sent = reply.summaries[index]
    if len(step.values.counts) + len(sent.values) > 2 * KEPT_VALUES:
        step.keep(KEPT_VALUES)  # a Tally would drop values, but not their numbers
    if reply.caveats:
        reply.caveats[index].add_to(step)
        sent.add_to(step)
    else:
        previous_release.add_summary(sent, step)
    if step.histogram:
        step.histogram.add(*reply.histograms[index])


def _step_split_by(cursor: str | None, request: Count) -> int | None:
    """The start of the step that continues after a cursor; None if the cursor lies between two steps."""
    if not cursor:
        return None
    begin_ms, end_ms = step_at(ids.time_ms(cursor), request.step_ms, zone_of(request.tz) if request.tz else None)
    return None if cursor == ids.last_id(end_ms - 1) else begin_ms


def _step(question: Question, begin_ms: int, summary: Summary, *, is_partial: bool = False) -> CountedStep:
    request = question.request
    if request.after == question.messages.given.get("after"):  # an earlier answer may have had the start of the step
        is_partial |= begin_ms == _step_split_by(request.after, request)
    return step_of(question.listing, begin_ms, summary, is_partial=is_partial)
