"""Defines the report of changes that clients receive, and writes the title and the summary of each finding.

A title names the lines, as in "requests with status 502". A summary gives their numbers, as in "40 a minute, usually
2".
"""

from typing import Annotated, Literal

from msgspec import UNSET, Meta, Struct, UnsetType, field

from common import ids
from common.analysis.changes.baseline_periods import DAY_MS, HOUR_MS, MINUTE_MS, SECOND_MS
from common.analysis.changes.query_for_series import query_of
from common.analysis.changes.time_series import ChangeType, Deviation, Severity
from common.error_tracking import postgresql_error_details
from common.error_tracking.headline_from_line import headline_of
from common.formats.ansi_colours import without_colours
from common.formats.unwrap_inner_message import unwrapped
from common.protocol.log_message import Message, fields_of
from common.query.error_tracking import classify_record, root_cause_exception
from common.query.error_tracking.wildcard_matching import ANY
from common.query.values import masking_for_patterns
from common.text.lazy_regex import lazy_regex

EXAMPLE_CHARACTERS = 2_000
TITLE_CHARACTERS = 200
LISTED_OTHERS = 10

# The time, the process id and the level at the start of a line or a pattern
_PREFIX = lazy_regex(
    r"^(?:\[(?:<\*>|\d)[^\]]*+\]:? ++"  # [14:52:55 INFO/main]
    r"|(?:[<\d]|[A-Z][a-z]{2} \d)(?:(?! [a-z]{2})[^\[]){0,30}?"  # A word before the time makes it a sentence.
    r"\d:\d\d:\d\d[\d.,:+Z-]*+(?:\]? ++|\|)"  # the headers of Redis and NLog
    r"|<<\*>><\*> |(?:INFO|WARN|ERROR)\|"  # syslog's priority, and NLog's level
    r"|(?:<\*>:? )?(?:\[?(?:UTC|LOG|INFO|NOTICE|WARN(?:ING)?|ERROR)\]?:?|[|:*#-]) ++"
    r"|(?:<\*> )?\[(?:info|notice|warn|error)\] (?:\d++#\d++: |<\*>:? )?){1,8}+"  # as nginx writes it
)
_RATE_UNITS = {"a second": SECOND_MS, "a minute": MINUTE_MS, "an hour": HOUR_MS, "a day": DAY_MS}


class ChangeExample(Struct, frozen=True):
    """One of the first lines of a change. For a fall, it is the last line before it."""

    id: Annotated[str, Meta(description="The id of the message")]
    time: Annotated[str, Meta(description="Its time")]
    msg: Annotated[str, Meta(description="Its text, up to 2,000 characters")]


class ChangeFinding(Struct, frozen=True, kw_only=True):
    """Something that is not as usual."""

    began: Annotated[str, Meta(description="When it began; an estimate, unless the lines are new or rare")]
    finding: Annotated[Literal[ChangeType, "release"], Meta(description="How it differs")]
    service: Annotated[str | None, Meta(description="The `@service` of its lines")]
    host: Annotated[str | None, Meta(description="Their `@host`, if it concerns only one")]
    title: Annotated[str, Meta(description="Which lines these are, for people")]
    summary: Annotated[str, Meta(description="Its numbers, for people")]
    messages: Annotated[int, Meta(description="Number of its lines between `from` and `to`")]
    occurrences: Annotated[int, Meta(description="The same, but a Sentry event and its logged copies count once")]
    usual: Annotated[float, Meta(description="The usual number of lines in such a span")]
    since: Annotated[str, Meta(description="The start of the span that its numbers cover")] = field(name="from")
    until: Annotated[str, Meta(description="The exclusive end")] = field(name="to")
    important: Annotated[bool, Meta(description="Something may be broken, so it would send a digest")]
    query: Annotated[str, Meta(description="Selects its lines, at any time")]


class RareLine(ChangeFinding, frozen=True, kw_only=True):
    """An unusual line shortly before a finding."""

    example: Annotated[ChangeExample | None, Meta(description="Null if it has just been removed")]


class ChangeRow(ChangeFinding, frozen=True, kw_only=True):
    """The weightiest of some findings that begin together and say the same."""

    example: Annotated[ChangeExample | None, Meta(description="Null if it has just been removed")]
    also: Annotated[list[ChangeFinding], Meta(description="Up to 10 of the other findings")]
    more_also: Annotated[int, Meta(description="Number of the remaining ones")]
    preceded_by: Annotated[list[RareLine], Meta(description="Up to 3 rare lines")] | UnsetType = UNSET
    kind: Annotated[str, Meta(description="Its `@record(kind)`, if it has one")] | UnsetType = UNSET
    mark_ids: Annotated[list[str], Meta(description="With `kind`: the marks that ignore it")] | UnsetType = UNSET


class ChangeReport(Struct, frozen=True, kw_only=True):
    """What has changed in a range of time."""

    changes: Annotated[list[ChangeRow], Meta(description="At most 15, by default the most serious first")]
    left_out: Annotated[int, Meta(description="Number of less important rows")]
    since: Annotated[str, Meta(description="Later than asked, if the log is too young")] = field(name="from")
    until: Annotated[str, Meta(description="The exclusive end")] = field(name="to")
    messages: Annotated[int, Meta(description="Number of matching messages in the range")]
    earlier_days: Annotated[int, Meta(description="Number of earlier days whose same hours were compared")]
    approximate: Annotated[bool, Meta(description="A limit has left out some history or some kinds")] = False
    notes: Annotated[list[str], Meta(description="What limits the answer, in sentences for people")]
    hidden: Annotated[int, Meta(description="Number of findings of ignored kinds")] = 0


def finding_of(finding: Deviation, example: Message | None, query_prefix: str) -> ChangeFinding:
    """Convert a detector's finding to the form that the API returns, with a title, a summary and a query.

    `example` is one of its messages, if one was fetched. `query_prefix` is the user's search, with which the query
    begins.
    """
    title = _title(finding, example)
    return ChangeFinding(
        began=ids.text_of_ms(finding.began_ms),
        finding=finding.type,
        service=finding.series.service,
        host=finding.series.host,
        title=title if len(title) <= TITLE_CHARACTERS else f"{title[: TITLE_CHARACTERS - 1]}…",
        summary=_summary(finding),
        messages=finding.lines,
        occurrences=finding.lines - finding.copies,
        usual=round(finding.usual, 2),
        since=ids.text_of_ms(finding.start_ms),
        until=ids.text_of_ms(finding.end_ms),
        important=finding.is_important,
        query=query_prefix + query_of(finding.series),
    )


def example_of(message: Message) -> ChangeExample:
    return ChangeExample(message.id, ids.time_text(message.id), message.msg[:EXAMPLE_CHARACTERS])


def _title(finding: Deviation, example: Message | None) -> str:
    """Return the title that tells people which lines a finding is about.

    It is "all errors" or "all lines" for a total, the request for an HTTP request, and the root cause for an exception.
    Other lines are shown as their pattern, with the varying values masked, or as the `example` line itself if it
    occurred only once or is rare. The text is shortened to a headline.

    `series.key` identifies the kind of message, and is None for a total of the service.
    """
    series = finding.series
    if series.key is None:
        lines = "all errors" if series.severity is Severity.ERROR else "all lines"
        return lines if series.host is None else f"{lines} on {series.host}"
    if request := classify_record.request_of(series.key):
        return f"requests with status {request.status}" if request.method == ANY else request.kind
    if not example:
        pattern = classify_record.shown(series.key)
        return _without_prefix(headline_of(pattern))

    fields = fields_of(example.fields)
    if classify_record.category_of(series.key) == "exception" and (
        cause := root_cause_exception.root_cause(example.msg, fields)
    ):
        return classify_record.title_of_exception(cause.line, series.key, example=example.msg)

    return _text_title(finding, series.key, example)


def _text_title(finding: Deviation, pattern: str, example: Message) -> str:
    """Return the title for a finding about ordinary text lines, such as "disk <*> is full".

    `pattern` is what all these lines share, and `example` is one of them. A line that occurred only once, or is rare,
    is shown with its real values.
    """
    text, _wrapper_fields = unwrapped(example.msg)
    text, pattern = _without_postgresql_details(text, pattern, is_merged=bool(finding.series.members))
    text = without_colours(text[:EXAMPLE_CHARACTERS])

    # A structured logger puts the error into a field, but the title should show it.
    error_field = masking_for_patterns.error_of(fields_of(example.fields))[:TITLE_CHARACTERS]
    if error_field and error_field not in text:
        text += f": {error_field}"

    # The values of a single line matter, such as the version of a deployment, so they are not masked.
    shows_real_values = finding.type == "rare" or (finding.type == "new" and finding.lines == 1)
    title = " ".join(text.split()) if shows_real_values else classify_record.shown(pattern, text)
    return _without_prefix(headline_of(title, text))


def _without_postgresql_details(text: str, pattern: str, *, is_merged: bool) -> tuple[str, str]:
    """Remove the DETAIL and STATEMENT lines of a PostgreSQL error from an example `text` and from its `pattern`.

    Return both, which are unchanged if the text has no such lines. `is_merged` says that the pattern stands for several
    kinds of messages. It may then cover other errors than the example's, so it cannot be rebuilt from the text.
    """
    error_alone = postgresql_error_details.without_details(text)
    if error_alone == text:
        return text, pattern
    if is_merged:
        return error_alone, postgresql_error_details.error_in_key(pattern) or pattern
    return error_alone, classify_record.key_of(error_alone, {})


def _without_prefix(text: str) -> str:
    return _PREFIX.sub("", text) or text


def _summary(finding: Deviation) -> str:
    """Describe the numbers of a finding, such as "40 a minute, usually 2". They leave out copies."""
    count = finding.lines - finding.copies
    usual_count = finding.usual * count / finding.lines if finding.copies else finding.usual  # at the same ratio
    times = "once" if count == 1 else f"{count:,} times"
    length_ms = finding.end_ms - finding.start_ms
    if slowdown := finding.slowdown:
        limit = _duration(slowdown.limit, slowdown.unit_s)
        worst = _duration(slowdown.worst, slowdown.unit_s)
        usual = _duration(slowdown.usual, slowdown.unit_s)
        return f"{times} over {limit}, up to {worst}, usually {usual}"
    if finding.is_missed_run:
        return f"did not run; last run {_duration(finding.began_ms - finding.example_ms, 0.001)} earlier"
    if finding.type in ("new", "rare"):
        return times
    if finding.type == "rose" and finding.usual < 1:
        return f"{times} in {_duration(length_ms, 0.001)}, usually none"

    lower_count = min(count, usual_count) if count else usual_count
    unit = _rate_unit(lower_count, length_ms)
    rate = _number(count * _RATE_UNITS[unit] / length_ms)
    usual = _number(usual_count * _RATE_UNITS[unit] / length_ms)
    if finding.type == "stopped":
        return f"none for {_duration(length_ms, 0.001)}, usually {usual} {unit}"
    return f"{rate} {unit}, usually {usual}"


def _rate_unit(lines: float, length_ms: int) -> str:
    """Choose the unit in which to state a rate: 120 lines in an hour are 2 "a minute", and not 0.03 "a second".

    It is the shortest unit with at least 0.95 lines, which are shown as 1. If there is none, it is "a day".
    """
    for name, unit_ms in _RATE_UNITS.items():
        if lines * unit_ms >= 0.95 * length_ms:
            return name
    return "a day"


def _duration(value: float, unit_s: float | None) -> str:
    """Format a duration in a convenient unit, such as "3 min".

    `unit_s` is the number of seconds in one unit of `value`. If it is None, the bare number is returned.
    """
    if unit_s is None:
        return _number(value)
    duration_ms = value * unit_s * SECOND_MS
    for name, unit_ms in (("days", DAY_MS), ("h", HOUR_MS), ("min", MINUTE_MS), ("s", SECOND_MS)):
        if duration_ms >= 2 * unit_ms:
            return f"{_number(duration_ms / unit_ms)} {name}"
    return f"{_number(duration_ms)} ms"


def _number(value: float) -> str:
    """A whole number, or two significant digits of a small one."""
    return f"{value:,.0f}" if value >= 10 else f"{value:.2g}"  # noqa: PLR2004
