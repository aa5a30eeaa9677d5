"""`GET /v1/counts`: the messages in each step of time, grouped by a field, with statistics of a numeric field."""

import re
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from common import ids
from common.errors import RequestError
from common.protocol.messages import COUNTED_VALUES, PAGE_MESSAGES, Count, Counted
from common.protocol.search import NAME_CHARACTERS
from common.protocol.summaries import SentSummary
from common.query.steps import ALL_MS, step_at
from common.query.summaries import VALUE_CHARACTERS, Distribution, Summary
from common.telemetry.metrics import Timing
from common.zones import zone_of
from facade.api import query
from facade.api.responses import SEARCH_S
from facade.api.schema import CountedStep, Counts
from facade.client.client import Client
from facade.client.scans import DividedScan

OWN_PARAMETERS = ("step", "by", "top", "tz", "of", "percentiles")
PARAMETERS = (*OWN_PARAMETERS, "after", "from", "to", *query.SEARCH)
FIELDS = 4  # limit on the names in `by`
LEVEL_GROUP = "@level"  # in `by`, the normalised level; plain `level` is the field as it is stored
PERCENTILES = r"(100|[0-9]{1,2}(\.[0-9]{1,4})?)(,(100|[0-9]{1,2}(\.[0-9]{1,4})?)){0,9}"
STATISTICS_S = 50.0  # limit on the scan of one step with statistics; proxies close a connection that is silent for 60 s
UNDIVIDED_S = 0.25  # a node answers a scan of up to this time in one reply

_UNITS_MS = {"s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}


class _LossyDivisionError(Exception):
    """Raised if a step has too many values to add up its parts exactly, and one reply may hold the whole step."""


class Question(NamedTuple):
    """What a client asks: which messages, the request to the nodes, and `step` and `percentiles` as they were given."""

    messages: query.Query
    request: Count
    step: str
    percentiles: Sequence[str]


def parse(parameters: query.Parameters) -> Question:
    """What the parameters ask for.

    Raises:
        RequestError: a parameter is unknown or not valid; the error names it and what is allowed.
    """
    query.refuse_unknown(parameters, PARAMETERS)
    given = query.options(parameters)
    if not (step := re.fullmatch("([1-9][0-9]{0,4})([smhd])|all", given.get("step", "1h"))):
        raise RequestError(f"step must be a number of s, m, h or d, such as 5m, or all, not {given['step'][:40]!r}")
    by = tuple(given["by"].split(",")) if given.get("by") else ()
    if len(by) > FIELDS or not all(0 < len(name) <= NAME_CHARACTERS and '"' not in name for name in by):
        raise RequestError(f"by must be the name of a field, or up to {FIELDS} with commas, such as level,severity")
    percentiles = given.get("percentiles", "50,90,95,99")
    if not re.fullmatch(PERCENTILES, percentiles) or ("percentiles" in given and not given.get("of")):
        raise RequestError("percentiles needs a field and up to 10 percentages, such as of=took_ms&percentiles=50,99.9")
    if tz := given.get("tz", "")[:64]:
        try:
            zone_of(tz)
        except ValueError as error:
            raise RequestError(f"tz must be a time zone, such as Europe/Berlin or -05:00, not {tz!r}") from error
    wanted = query.parse({name: value for name, value in parameters.items() if name not in OWN_PARAMETERS})
    request = Count(
        step_ms=int(step[1]) * _UNITS_MS[step[2]] if step[1] else ALL_MS,
        after=wanted.after,
        before=wanted.before,
        search=wanted.search,
        by=() if by == (LEVEL_GROUP,) else by,
        by_level=by == (LEVEL_GROUP,),
        top=query.number(given, "top", COUNTED_VALUES),
        of=query.field_name(given, "of"),
        tz=tz,
    )
    return Question(wanted, request, step[0], percentiles.split(","))


def count(
    client: Client,
    question: Question,
    timing: Timing,
    must_end: Callable[[], bool],
    *,
    clock: Callable[[], float] = time.monotonic,
) -> Counts:
    """Up to PAGE_MESSAGES steps that are complete after about SEARCH_S, and the cursor from which to continue.

    If not even one step is complete by then, the answer has a part of it. Clients cannot add up percentiles, so a step
    with statistics is scanned to its end instead.

    Raises:
        UnavailableError: no node answers.
        RequestError: one step with statistics takes longer than STATISTICS_S.
    """
    try:
        return _count(client, question, timing, must_end, clock, starts_brief=True)
    except _LossyDivisionError:
        return _count(client, question, timing, must_end, clock, starts_brief=False)


def _count(
    client: Client,
    question: Question,
    timing: Timing,
    must_end: Callable[[], bool],
    clock: Callable[[], float],
    *,
    starts_brief: bool,
) -> Counts:
    request, began_s = question.request, clock()
    complete: dict[int, CountedStep] = {}
    unfinished: dict[int, Summary] = defaultdict(Summary)  # at most one step
    most_steps = PAGE_MESSAGES + request.needs_scan  # the start of one more step is the cursor
    with DividedScan(client, request, Counted, timing, wanted=most_steps, starts_brief=starts_brief) as scan:
        for reply in scan:
            cursor, summaries = reply.next, _summaries(reply)
            split_ms = _step_split_by(cursor, request)
            is_lossy = starts_brief and scan.was_brief and _loses_values(summaries, unfinished, split_ms)
            if is_lossy and clock() - began_s < UNDIVIDED_S:
                raise _LossyDivisionError
            for begin_ms, summary in summaries:
                summary.add_to(unfinished[begin_ms])
            for begin_ms in client.scheduler.paced(sorted(unfinished.keys() - {split_ms})):
                complete[begin_ms] = _step(question, begin_ms, unfinished.pop(begin_ms))
            if cursor is None or len(complete) + len(unfinished) >= most_steps:
                break
            if unfinished and request.of and not complete:
                if clock() - began_s > STATISTICS_S or must_end():
                    raise RequestError(f"one step takes over {STATISTICS_S:.0f} s; use a shorter one, such as step=1h")
            elif must_end() or (clock() - began_s >= SEARCH_S and not scan.wind_down()):
                break
    answer = _answer(question, complete, unfinished, cursor)
    return replace(answer, unmatched=scan.unmatched(answer.next))


def _answer(
    question: Question, complete: dict[int, CountedStep], unfinished: dict[int, Summary], cursor: str | None
) -> Counts:
    """The first complete steps, or a part of a step if there are none."""
    steps = list(complete.values())[:PAGE_MESSAGES]
    if steps and (omitted := [*complete, *unfinished][len(steps) :]):
        cursor = ids.last_id(omitted[0] - 1)
    elif unfinished:
        steps.append(_step(question, *unfinished.popitem(), is_part=True))
    return Counts(question.step, steps, cursor)


def _loses_values(
    summaries: list[tuple[int, SentSummary]], earlier: Mapping[int, Summary], split_ms: int | None
) -> bool:
    """True if a reply lacks values of a step that it shares with the previous reply, or with the next one."""
    return any(summary.has_more and (begin_ms in earlier or begin_ms == split_ms) for begin_ms, summary in summaries)


def _summaries(reply: Counted) -> list[tuple[int, SentSummary]]:
    """The summary of each step. An older node sends none, and may have missed values if its list is full."""
    summaries = reply.summaries or [
        SentSummary(step.messages, step.values, is_approximate=len(step.values) == COUNTED_VALUES)
        for step in reply.steps
    ]
    return [(step.begin_ms, summary) for step, summary in zip(reply.steps, summaries, strict=True)]


def _step_split_by(cursor: str | None, request: Count) -> int | None:
    """The start of the step that continues after a cursor; None if the cursor lies between two steps."""
    if not cursor:
        return None
    begin_ms, end_ms = step_at(ids.time_ms(cursor), request.step_ms, zone_of(request.tz) if request.tz else None)
    return None if cursor == ids.last_id(end_ms - 1) else begin_ms


def _step(question: Question, begin_ms: int, summary: Summary, *, is_part: bool = False) -> CountedStep:
    request, values = question.request, summary.values
    summary.keep(request.top)
    is_grouped = bool(request.by or request.by_level)
    if request.after == question.messages.given.get("after"):  # an earlier answer may have had the start of the step
        is_part |= begin_ms == _step_split_by(request.after, request)
    is_truncated = any(len(value) == VALUE_CHARACTERS for value in values.counts)
    statistics = {value: _statistics(numbers, question.percentiles) for value, numbers in summary.numbers.items()}
    return CountedStep(
        ids.text_of_ms(begin_ms),
        summary.messages,
        by=dict(values.counts) if is_grouped else UNSET,
        more_values=values.has_more or UNSET,
        approximate=values.is_approximate or is_truncated or (is_part and values.has_more) or UNSET,
        stats=statistics.pop("", UNSET),
        stats_by=statistics if request.of and is_grouped else UNSET,
    )


def _statistics(numbers: Distribution, percents: Sequence[str]) -> dict[str, float]:
    size = sum(numbers.weights)
    return {
        "count": size,
        "sum": numbers.total,
        "mean": numbers.total / size,
        "min": numbers.lowest,
        "max": max(numbers.points),
        **{f"p{percent}": value for percent, value in zip(percents, numbers.percentiles(percents), strict=True)},
    }
