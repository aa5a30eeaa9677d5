"""The bodies of queries and of their answers. The descriptions appear in the OpenAPI document."""

from collections.abc import Sequence
from typing import Annotated, Any

from msgspec import UNSET, Meta, Struct, UnsetType

from common.query.error_tracking.classify_record import Category
from facade.api.schema import Id, Time

EVENTS = "text/event-stream"

Fields = Annotated[
    dict[str, str | float | bool], Meta(description="Fields of the message: text, numbers and booleans by name")
]
Truncated = Annotated[bool, Meta(description="With `position`: retention removed unread messages before this point")]
Hint = Annotated[str, Meta(description="Why a query may not mean what was intended")]
Unmatched = Annotated[int, Meta(description="Messages that did not fit a stage `extract`, `regexp` or `format`")]
Statistics = Annotated[dict[str, float], Meta(description="count, sum, mean, min, max, and percentiles such as p99")]
Spans = Annotated[list[tuple[int, int]], Meta(description="Start and end of each match, in code points")]


class Highlights(Struct, frozen=True):
    """Where the search matches a message; only for `with=matches`."""

    msg: Spans
    fields: Annotated[dict[str, Spans], Meta(description="The same for the values of fields, by name")]
    incomplete: Annotated[bool, Meta(description="Matches may be missing: finding them took too long")] | UnsetType = (
        UNSET
    )
    text: Spans | UnsetType = UNSET


class RootCauseBody(Struct, frozen=True, omit_defaults=True):
    """The exception behind an error. A part that the message lacks is empty."""

    type: Annotated[str, Meta(description="`@error(type)`")]
    message: Annotated[str, Meta(description="`@error(message)`")]
    frame: Annotated[str, Meta(description="`@error(frame)`: the innermost file and function of the application")]
    kind: Annotated[str, Meta(description="`@error(kind)`, which all occurrences of one bug share")]
    line: Annotated[str, Meta(description="The type and the message, as they were printed")]
    summary: Annotated[str, Meta(description="The line and the frame, for people")]
    in_library: Annotated[bool, Meta(description="Present if `frame` is a library's, as all frames are")] = False


class MessageBody(Struct, frozen=True):
    """A message."""

    id: Id
    time: Time
    msg: Annotated[str, Meta(description="Text of the message")]
    fields: Fields | UnsetType = UNSET
    node: Annotated[str, Meta(description="host:port of the node that accepted it; missing if unknown")] | (
        UnsetType
    ) = UNSET
    topic: Annotated[str, Meta(description="Its topic; missing for `default` if no topic is declared")] | UnsetType = (
        UNSET
    )
    position: Annotated[str, Meta(description="The position after it; only in lines with `position`")] | UnsetType = (
        UNSET
    )
    truncated: Truncated | UnsetType = UNSET
    level: Annotated[str, Meta(description="For `with=level`: the normalised level, if any")] | UnsetType = UNSET
    matches: Annotated[Highlights, Meta(description="For `with=matches`: what to highlight")] | UnsetType = UNSET
    text: Annotated[str, Meta(description="For `with=text`: the message inside `msg`, if any")] | UnsetType = UNSET
    service: Annotated[str, Meta(description="For `with=service`: its `@service`, if any")] | UnsetType = UNSET
    error: Annotated[RootCauseBody, Meta(description="For `with=error`: its root cause, if any")] | UnsetType = UNSET
    record: (
        Annotated[dict[str, str], Meta(description="For `with=record`: its `@record(status)` and so on, by name")]
        | UnsetType
    ) = UNSET


class Advised(Struct, frozen=True, kw_only=True):
    """What an answer or a syntax error says about a query that was probably meant otherwise."""

    hint: Hint | UnsetType = UNSET
    hint_if_empty: (
        Annotated[str, Meta(description="On an empty first page: the hint if no later page has a match")] | UnsetType
    ) = UNSET
    suggestion: Annotated[str, Meta(description="The last `q` with all its corrections")] | UnsetType = UNSET
    suggestion_reasons: Annotated[str, Meta(description="`hint` without the suggestion itself")] | UnsetType = UNSET
    suggested_parameters: (
        Annotated[dict[str, str], Meta(description="What changes with it: `by`, `group`, `of` or `from`")] | UnsetType
    ) = UNSET
    suggestion_is_table: Annotated[bool, Meta(description="The suggestion is for /v1/table")] | UnsetType = UNSET
    run_suggestion: (
        Annotated[bool, Meta(description="It may replace what a person has typed; otherwise only offer it")] | UnsetType
    ) = UNSET
    server_errors_hint: (
        Annotated[str, Meta(description="The part of `hint` about 5xx lines that have no level")] | UnsetType
    ) = UNSET


class MessagePage(Advised, frozen=True):
    """A page of messages in the requested order."""

    messages: Annotated[list[MessageBody], Meta(description="At most `limit` messages, with about 1 MiB of text")]
    next: Annotated[
        str | None,
        Meta(description="Cursor of the next page, for `after`, null on the last page; with `position`, the next one"),
    ]
    more: Annotated[bool, Meta(description="With `position`: false if everything was read")] | UnsetType = UNSET
    truncated: Truncated | UnsetType = UNSET
    unmatched: Unmatched | UnsetType = UNSET


class CountedGroup(Struct, frozen=True):
    """The messages that have the same value in each dimension."""

    values: Annotated[list[str | None], Meta(description="The value of each dimension in `group`; null if absent")]
    messages: Annotated[int, Meta(description="Number of messages")]
    stats: Statistics | UnsetType = UNSET


class CountedRest(Struct, frozen=True):
    """The messages of a step that are in no listed group."""

    messages: Annotated[int, Meta(description="Number of messages")]
    stats: Statistics | UnsetType = UNSET


class Bin(Struct, frozen=True, rename={"start": "from", "end": "to"}):
    """The messages whose number is in a range."""

    start: Annotated[float, Meta(description="Start of the range")]
    end: Annotated[float, Meta(description="End of the range, which is not included")]
    messages: Annotated[int, Meta(description="Number of messages")]


class CountedStep(Struct, frozen=True):
    """The messages of one step of time."""

    time: Annotated[str, Meta(description="Start of the step", extra_json_schema={"format": "date-time"})]
    messages: Annotated[int, Meta(description="Number of messages")]
    by: Annotated[dict[str, int], Meta(description="Number of messages by the value of a field; at most `top`")] | (
        UnsetType
    ) = UNSET
    more_values: Annotated[bool, Meta(description="Groups beyond `top` are left out")] | UnsetType = UNSET
    approximate: Annotated[bool, Meta(description="The groups and `rest` may be inexact")] | UnsetType = UNSET
    approximate_percentiles: (
        Annotated[bool, Meta(description="Percentiles may be up to 1 % off: there were too many numbers")] | UnsetType
    ) = UNSET
    stats: Statistics | UnsetType = UNSET
    stats_by: Annotated[dict[str, Statistics], Meta(description="`stats` for each value in `by`")] | UnsetType = UNSET
    groups: Annotated[list[CountedGroup], Meta(description="With `group`: at most `top`")] | UnsetType = UNSET
    rest: CountedRest | UnsetType = UNSET
    distribution: Annotated[list[Bin], Meta(description="With `bins`: bins of equal width")] | UnsetType = UNSET
    approximate_stats: (
        Annotated[list[str], Meta(description="Statistics that may not be exact, in the step or in a group")]
        | UnsetType
    ) = UNSET


class Counts(Advised, frozen=True):
    """The number of messages in each step of time that has any."""

    step: Annotated[str, Meta(description="Length of a step")]
    counts: Annotated[list[CountedStep], Meta(description="Up to about 1,000 steps, sorted by time")]
    next: Annotated[
        str | None, Meta(description="Cursor to continue from, for `after`; null if everything was counted")
    ]
    unmatched: Unmatched | UnsetType = UNSET
    sort: Annotated[str, Meta(description="The statistic by which the groups are sorted")] | UnsetType = UNSET
    skipped: Annotated[dict[str, int], Meta(description="For `of`: values that were not numbers")] | UnsetType = UNSET


class TableRequest(Struct, frozen=True, rename={"since": "from", "until": "to"}):
    """The parameters of `GET /v1/table`."""

    q: Annotated[str, Meta(description="A table query", examples=["| stats count() as n by level"])]
    since: Annotated[str, Meta(description="Only messages at or after this time", examples=["1h"])] | UnsetType = UNSET
    until: Annotated[str, Meta(description="Only messages before this time", examples=["now"])] | UnsetType = UNSET
    step: Annotated[str, Meta(description="Also group by time", examples=["5m"])] | UnsetType = UNSET
    tz: Annotated[str, Meta(description="The time zone of the steps", examples=["UTC"])] | UnsetType = UNSET
    topic: Annotated[str | list[str], Meta(description="Only these topics", examples=["default"])] | UnsetType = UNSET


class TableBody(Advised, frozen=True, kw_only=True):
    """The whole answer to a table query."""

    columns: Annotated[list[str], Meta(description="Names of the columns")]
    messages: Annotated[int, Meta(description="Number of messages that the search has selected")]
    skipped: Annotated[dict[str, int], Meta(description="By column: values that were not numbers")] | UnsetType = UNSET
    approximate: Annotated[list[str], Meta(description="Columns that may not be exact")] | UnsetType = UNSET
    unmatched: Unmatched | UnsetType = UNSET
    # This field is last, so that the encoded rows of a node can be appended.
    rows: Annotated[list[list[str | float | None]], Meta(description="A cell for each column; null if it is absent")]


class ListedValue(Struct, frozen=True):
    """A frequent value of a field."""

    value: Annotated[str, Meta(description="The value as text; a number is spelled as it is stored")]
    messages: Annotated[int, Meta(description="Number of messages with this value")]
    truncated: Annotated[bool, Meta(description="This stands for all values that start with it")] | UnsetType = UNSET


class ListedField(Struct, frozen=True):
    """A field with its most frequent values."""

    name: Annotated[str, Meta(description="Name of the field")]
    messages: Annotated[int, Meta(description="Number of messages that have it")]
    values: Annotated[list[ListedValue], Meta(description="At most `top` values, the most frequent first")]
    approximate: Annotated[bool, Meta(description="Counts may be too low, and a frequent value may be missing")]
    record: Annotated[str, Meta(description="For `with=record`: the derived value that it may give")] | UnsetType = (
        UNSET
    )


class FieldList(Advised, frozen=True):
    """The fields of the matching messages."""

    messages: Annotated[int, Meta(description="Number of matching messages that were examined")]
    fields: Annotated[list[ListedField], Meta(description="At most 200 fields, the most frequent first")]
    approximate: Annotated[bool, Meta(description="Older messages or rare fields were left out")]
    unmatched: Unmatched | UnsetType = UNSET


class PatternExample(Struct, frozen=True):
    """The newest message of a pattern."""

    id: Id
    time: Time
    msg: Annotated[str, Meta(description="Its text, up to 4,000 characters")]
    text: Annotated[str, Meta(description="The message inside it, if it is a wrapper")] | UnsetType = UNSET
    service: Annotated[str, Meta(description="Its `@service`, if any")] | UnsetType = UNSET
    error: Annotated[RootCauseBody, Meta(description="Its root cause, if any")] | UnsetType = UNSET


class PatternRow(Struct, frozen=True):
    """A kind of messages."""

    pattern: Annotated[str, Meta(description="Their text, with `<*>` for what varies")]
    query: Annotated[str, Meta(description="The search of the request, narrowed to exactly these messages")]
    messages: Annotated[int, Meta(description="Number of these messages")]
    level: Annotated[str | None, Meta(description="The highest level among them; null if none has one")]
    trend: Annotated[list[int], Meta(description="Their number in each step of time")]
    first: Time
    last: Time
    example: Annotated[PatternExample | None, Meta(description="null if it was just removed, or time ran out")]
    title: Annotated[str, Meta(description="The pattern for people: with exceptions' names, without Python's headings")]
    headline: Annotated[str, Meta(description="What the lines say, if `title` buries that")] | UnsetType = UNSET
    services: Annotated[list[str], Meta(description="For `with=services`: the most frequent first")] | UnsetType = UNSET
    first_ever: Annotated[str, Meta(description="Unless `sort=count`: `first`, also before `from`")] | UnsetType = UNSET
    category: Annotated[Category, Meta(description="For `by=kind`: what decides the kind")] | UnsetType = UNSET


class Trend(Struct, frozen=True, rename={"start": "from"}):
    """The steps of time of all trends."""

    start: Time
    step_s: Annotated[int, Meta(description="Length of a step in seconds")]


class GroupedMessages(Advised, frozen=True, kw_only=True):
    """What every list of patterns or of errors says besides its rows."""

    messages: Annotated[int, Meta(description="Number of matches that were examined, with `new_since` since then")]
    trend: Trend
    approximate: Annotated[bool, Meta(description="The answer is partial; `note` says how")]
    note: Annotated[str, Meta(description="What was left out, in a sentence for people")] | UnsetType = UNSET
    unmatched: Unmatched | UnsetType = UNSET


class PatternSummary(GroupedMessages, frozen=True, kw_only=True):
    """The kinds of the matching messages."""

    patterns: Annotated[Sequence[PatternRow], Meta(description="At most `top` patterns, in the order of `sort`")]
    more_patterns: Annotated[bool, Meta(description="Patterns were left out because of `top`")]


Lines = Annotated[Any, Meta(description="One MessageBody as JSON in each line")]
Events = Annotated[
    Any,
    Meta(
        description="Server-sent events: `id` is the id of a message, or with `position` its position, `data` the "
        "message as JSON; to resume, a client sends `Last-Event-ID`"
    ),
]
