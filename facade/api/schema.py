"""The bodies of requests and responses. The descriptions appear in the OpenAPI document."""

from typing import Annotated, Any, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from common.config import Limits
from common.protocol.content import MESSAGE_BYTES, NAME_CHARACTERS, UUID
from common.protocol.messages import PAGE_MESSAGES
from common.query.kinds.keys import Category

EVENTS = "text/event-stream"

_LIMITS = Limits()

Id = Annotated[
    str,
    Meta(
        description="A UUIDv7; ids sort by time",
        pattern=f"^{UUID}$",
        examples=["01a20c21-40b9-743e-8cff-65c316df4a96"],
    ),
]
Time = Annotated[
    str, Meta(description="The timestamp in the id (RFC 3339, UTC)", extra_json_schema={"format": "date-time"})
]
Text = Annotated[
    str,
    Meta(description=f"The text: at most {MESSAGE_BYTES:,} bytes of UTF-8", min_length=1, max_length=MESSAGE_BYTES),
]


Fields = Annotated[
    dict[str, str | float | bool], Meta(description="Fields of the message: text, numbers and booleans by name")
]
FieldName = Annotated[str, Meta(min_length=1, max_length=NAME_CHARACTERS)]
NewFields = Annotated[
    dict[FieldName, str | float | bool | None],
    Meta(
        description=f"At most {_LIMITS.fields} fields, {_LIMITS.fields_bytes:,} bytes as JSON: text, numbers and "
        "booleans by name; null is left out",
        max_length=_LIMITS.fields,
    ),
]
Key = Annotated[
    str,
    Meta(description="Idempotency key: a message with the same key is stored once", pattern="^[!-~]{1,255}$"),
]
Truncated = Annotated[bool, Meta(description="With `position`: retention removed unread messages before this point")]
Hint = Annotated[str, Meta(description="Why a query may not mean what was intended")]
Unmatched = Annotated[int, Meta(description="Messages that did not fit a stage `extract`, `regexp` or `format`")]
Statistics = Annotated[dict[str, float], Meta(description="count, sum, mean, min, max, and percentiles such as p99")]
Spans = Annotated[list[tuple[int, int]], Meta(description="Start and end of each match, in code points")]


class NewMessage(Struct, frozen=True):
    """A message to store."""

    msg: Text


class NewRecord(NewMessage, frozen=True):
    """A message to store, with optional fields and idempotency key; other members become fields, too."""

    fields: NewFields | UnsetType = UNSET
    key: Key | UnsetType = UNSET


DroppedCount = Annotated[int, Meta(description="Number of records that a drop query has found, if any")]
IsDropped = Annotated[Literal[True], Meta(description="A drop query has found it, so nothing is stored under this id")]


class StoredReply(Struct, frozen=True):
    """The response to `POST /facade`."""

    status: Annotated[Literal["success"], Meta(description="Always `success`; any failure is a problem document")]
    uuid: Id
    dropped: IsDropped | UnsetType = UNSET


class LogsReply(Struct, frozen=True):
    """The response to `GET /facade`."""

    logs: Annotated[list[str], Meta(description="The texts of all messages, in the order of their ids")]
    message: Annotated[str, Meta(description="Description of the log from the messages node")]


class StoredMessage(Struct, frozen=True):
    """A message that was stored."""

    id: Id
    time: Time
    dropped: IsDropped | UnsetType = UNSET


class Highlights(Struct, frozen=True):
    """Where the search matches a message; only for `with=matches`."""

    msg: Spans
    fields: Annotated[dict[str, Spans], Meta(description="The same for the values of fields, by name")]
    incomplete: Annotated[bool, Meta(description="Matches may be missing: finding them took too long")] | UnsetType = (
        UNSET
    )
    text: Spans | UnsetType = UNSET


class RootCauseBody(Struct, frozen=True):
    """The exception behind an error. A part that the message lacks is empty."""

    type: Annotated[str, Meta(description="`@error(type)`")]
    message: Annotated[str, Meta(description="`@error(message)`")]
    frame: Annotated[str, Meta(description="`@error(frame)`: the innermost file and function of the application")]
    kind: Annotated[str, Meta(description="`@error(kind)`, which all occurrences of one bug share")]
    line: Annotated[str, Meta(description="The type and the message, as they were printed")]
    summary: Annotated[str, Meta(description="The line and the frame, for people")]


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


class Advised(Struct, frozen=True, kw_only=True):
    """What an answer or a syntax error says about a query that was probably meant otherwise."""

    hint: Hint | UnsetType = UNSET
    suggestion: Annotated[str, Meta(description="The last `q` with all its corrections")] | UnsetType = UNSET
    suggestion_reasons: Annotated[str, Meta(description="`hint` without the suggestion itself")] | UnsetType = UNSET
    suggested_parameters: (
        Annotated[dict[str, str], Meta(description="What changes with it: `by`, `group`, `of` or `from`")] | UnsetType
    ) = UNSET
    suggestion_is_table: Annotated[bool, Meta(description="The suggestion is for /v1/table")] | UnsetType = UNSET
    run_suggestion: (
        Annotated[bool, Meta(description="It may replace what a person has typed; else only offer it")] | UnsetType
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
    skipped: Annotated[dict[str, int], Meta(description="For `of`: values that were no numbers")] | UnsetType = UNSET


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
    skipped: Annotated[dict[str, int], Meta(description="By column: values that were no numbers")] | UnsetType = UNSET
    approximate: Annotated[list[str], Meta(description="Columns that may not be exact")] | UnsetType = UNSET
    unmatched: Unmatched | UnsetType = UNSET
    # Last, so that the encoded rows of a node can be appended.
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


class ListedPattern(Struct, frozen=True):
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
    services: Annotated[list[str], Meta(description="For `with=services`: the most frequent first")] | UnsetType = UNSET
    first_ever: Annotated[str, Meta(description="For `sort=new`: `first`, also before `from`")] | UnsetType = UNSET
    category: Annotated[Category, Meta(description="For `by=kind`: what decides the kind")] | UnsetType = UNSET


class Trend(Struct, frozen=True, rename={"start": "from"}):
    """The steps of time of all trends."""

    start: Time
    step_s: Annotated[int, Meta(description="Length of a step in seconds")]


class PatternList(Advised, frozen=True):
    """The kinds of the matching messages."""

    messages: Annotated[int, Meta(description="Number of matches that were examined, with `new_since` since then")]
    trend: Trend
    patterns: Annotated[list[ListedPattern], Meta(description="At most `top` patterns, in the order of `sort`")]
    more_patterns: Annotated[bool, Meta(description="Patterns were left out because of `top`")]
    approximate: Annotated[bool, Meta(description="The answer is partial; `note` says how")]
    note: Annotated[str, Meta(description="What was left out, in a sentence for people")] | UnsetType = UNSET
    unmatched: Unmatched | UnsetType = UNSET


class TopicEntry(Struct, frozen=True):
    """A topic."""

    name: Annotated[str, Meta(description="Its name, for the parameter `topic`")]


class TopicList(Struct, frozen=True):
    """The topics that the token may read."""

    topics: Annotated[tuple[TopicEntry, ...], Meta(description="In the order of the configuration")]


class BatchResult(Struct, frozen=True):
    """The result for one message of a batch: id and time of a valid message, index and error of a failed one."""

    id: Id | UnsetType = UNSET
    time: Time | UnsetType = UNSET
    replayed: Annotated[Literal[True], Meta(description="The message was already stored under its key")] | UnsetType = (
        UNSET
    )
    dropped: IsDropped | UnsetType = UNSET
    index: Annotated[int, Meta(description="Position in the batch, from 0", ge=0)] | UnsetType = UNSET
    message: Annotated[str, Meta(description="Why the message was not stored, or not confirmed")] | UnsetType = UNSET


class BatchResults(Struct, frozen=True):
    """The results of a batch."""

    results: Annotated[list[BatchResult], Meta(description="One result for each message, in the order of the batch")]
    stored: (
        Annotated[
            int,
            Meta(description="Stored records of a large msg_field batch; `results` then has only a few failures"),
        ]
        | UnsetType
    ) = UNSET
    dropped: DroppedCount | UnsetType = UNSET


_EmptyOfLua = Annotated[dict[str, Any], Meta(max_length=0)]  # Lua has one form for an empty list and an empty object


class OtlpRequest(Struct, frozen=True, rename="camel"):
    """ExportLogsServiceRequest of OTLP 1.0."""

    resource_logs: Annotated[list[Any] | _EmptyOfLua | None, Meta(description="ResourceLogs of OTLP")] | UnsetType = (
        UNSET
    )


class OtlpStatus(Struct, frozen=True):
    """An error of OTLP: a `google.rpc.Status`."""

    message: Annotated[str, Meta(description="One sentence: what is wrong, and what is allowed")]


class OtlpPartialSuccess(Struct, frozen=True, rename="camel"):
    """The records of a request that were rejected."""

    rejected_log_records: Annotated[str, Meta(description="Number of rejected records")]
    error_message: Annotated[str, Meta(description="Why the first of them was rejected")]


class OtlpResponse(Struct, frozen=True, rename="camel"):
    """ExportLogsServiceResponse of OTLP 1.0."""

    partial_success: OtlpPartialSuccess | UnsetType = UNSET


class HealthStatus(Struct, frozen=True):
    """The health of a server: alive, or ready to store messages."""

    status: Annotated[Literal["alive", "ready"], Meta(description="`alive` from `/livez`, `ready` from `/readyz`")]
    draining: Annotated[bool, Meta(description="With `verbose`: this server is stopping")] | UnsetType = UNSET
    logging_nodes: (
        Annotated[dict[str, str], Meta(description="With `verbose`: the state of each logging node, by host:port")]
        | UnsetType
    ) = UNSET


class ClientLimits(Limits, frozen=True, kw_only=True):
    """The limits of a server. A request that exceeds one is refused with an error that names the limit."""

    page_messages: Annotated[int, Meta(description="Maximum of the parameter `limit`")]
    idempotency_key_characters: Annotated[int, Meta(description="Maximum length of an `Idempotency-Key`")]
    request_id_characters: Annotated[int, Meta(description="Maximum length of `X-Request-ID`; longer ones are ignored")]
    deadline_s: Annotated[float, Meta(description="Seconds without progress after which a request gets 503")]
    streams: Annotated[int, Meta(description="Maximum number of open streams; one more gets 503")]


class Problem(Advised, frozen=True):
    """The body of an error response (RFC 9457). Those of `/facade` have `status: "failure"` and no `detail`."""

    type: Annotated[str, Meta(description="URI of the error type; `about:blank` if the HTTP status is enough")]
    title: Annotated[str, Meta(description="Reason phrase of the HTTP status")]
    status: Annotated[int | Literal["failure"], Meta(description="The HTTP status; `failure` from `/facade`")]
    message: Annotated[str, Meta(description="The same as `detail`, for older clients")]
    request_id: Annotated[str, Meta(description="Identifies the request in the logs")]
    traceparent: Annotated[str, Meta(description="Trace of the request (W3C Trace Context)")]
    detail: Annotated[str, Meta(description="One sentence: what is wrong, and what is allowed")] | UnsetType = UNSET
    uuid: (
        Annotated[str, Meta(description="Id of a message that was sent to a node and may still be stored")] | UnsetType
    ) = UNSET
    results: (
        Annotated[list[BatchResult], Meta(description="Results of a batch that was not stored completely")] | UnsetType
    ) = UNSET
    stored: Annotated[int, Meta(description="Number of stored records of such a batch")] | UnsetType = UNSET
    dropped: DroppedCount | UnsetType = UNSET
    position: Annotated[int, Meta(description="Number of characters in `q` before the mistake")] | UnsetType = UNSET
    draining: Annotated[bool, Meta(description="From `/readyz?verbose`")] | UnsetType = UNSET
    logging_nodes: Annotated[dict[str, str], Meta(description="From `/readyz?verbose`")] | UnsetType = UNSET


Lines = Annotated[Any, Meta(description="One MessageBody as JSON in each line")]
Events = Annotated[
    Any,
    Meta(
        description="Server-sent events: `id` is the id of a message, or with `position` its position, `data` the "
        "message as JSON; to resume, a client sends `Last-Event-ID`"
    ),
]


_Names = Annotated[list[str], Meta(min_length=1)]


class ErasureRequest(Struct, frozen=True, forbid_unknown_fields=True, rename={"since": "from", "until": "to"}):
    """The messages to erase. Without `confirm`, the response is a preview, and nothing is erased."""

    query: Annotated[str, Meta(description="A query with a condition", examples=["user=ada"])] | UnsetType = UNSET
    q: Annotated[str, Meta(description="Another name of `query`")] | UnsetType = UNSET
    topic: Annotated[str | _Names, Meta(description="Only these topics: a list, or with commas")] | UnsetType = UNSET
    since: Annotated[str | int, Meta(description="Only messages at or after this time")] | UnsetType = UNSET
    until: Annotated[str | int, Meta(description="Only messages before this time")] | UnsetType = UNSET
    confirm: Annotated[
        bool | str, Meta(description="The `confirmation` of a preview, or true to erase whatever matches now")
    ] = False
    at_most: Annotated[int, Meta(ge=0, description="Erase nothing if more messages match")] | UnsetType = UNSET


class ErasureByIds(Struct, frozen=True, forbid_unknown_fields=True):
    """The messages to erase. There is no preview."""

    ids: Annotated[list[Id], Meta(max_length=PAGE_MESSAGES, description="Their ids")]


class ErasureOutcome(Struct, frozen=True):
    """The outcome of an erasure by ids. A repeated id counts once."""

    erased: Annotated[int, Meta(description="The number of messages that are erased, now or earlier")]
    unknown: Annotated[list[Id], Meta(description="The ids that no message in the topics of the request has")]
    warning: Annotated[str, Meta(description="Why the messages may stay in the archive")] | UnsetType = UNSET


class FieldMatches(Struct, frozen=True):
    """The number of messages that match in one field."""

    name: Annotated[str, Meta(description="The field as a query names it; `msg` is the text")]
    messages: Annotated[int, Meta(description="The number of examined messages that match in it")]


class TopicMatches(Struct, frozen=True):
    """The number of matches in one topic."""

    name: Annotated[str, Meta(description="The name of the topic")]
    messages: Annotated[int, Meta(description="The number of matches in it")]
    erasable: Annotated[bool, Meta(description="All nodes allow erasure in it")]


class ErasurePreview(Struct, frozen=True, tag_field="kind", tag="preview", rename={"is_broad": "broad"}):
    """What an erasure would remove."""

    messages: Annotated[int, Meta(description="The number of matches")]
    topics: Annotated[list[TopicMatches], Meta(description="The topics that have matches")]
    fields: Annotated[list[FieldMatches], Meta(description="Where the query matches, the most frequent field first")]
    examined: Annotated[int, Meta(description="How many of the newest matches `fields` covers; normally all")]
    sample: Annotated[list[MessageBody], Meta(description="The newest matches")]
    is_broad: Annotated[bool, Meta(description="The query even matches an empty message, so `true` cannot confirm it")]
    confirmation: Annotated[str, Meta(description="The value for `confirm`; missing with `refusal`")] | UnsetType = (
        UNSET
    )
    refusal: Annotated[str, Meta(description="Why the erasure would be refused")] | UnsetType = UNSET
    hint: Hint | UnsetType = UNSET


class ErasureRecord(Struct, frozen=True, tag_field="kind", tag="erasure"):
    """An erasure."""

    id: Id
    time: Time
    state: Annotated[
        Literal["unfinished", "complete", "interrupted"],
        Meta(description="`unfinished`: it is running, or could not record its end"),
    ]
    topics: Annotated[list[str], Meta(description="The topics of its matches; without any, those of its request")]
    messages: Annotated[int, Meta(description="The number of matches at its start")]
    erased: Annotated[int, Meta(description="The number confirmed as erased; missing if unknown")] | UnsetType = UNSET
    token: Annotated[str, Meta(description="The token or user; missing without one")] | UnsetType = UNSET
    reason: Annotated[str, Meta(description="Why it was interrupted; only in a line of progress")] | UnsetType = UNSET
    message: Annotated[str, Meta(description="The id of the message, in an erasure by id")] | UnsetType = UNSET
    warning: Annotated[str, Meta(description="Why the messages may stay in the archive")] | UnsetType = UNSET


class ErasureList(Struct, frozen=True):
    """Erasures, the newest first."""

    erasures: Annotated[list[ErasureRecord], Meta(description="The records of this page")]
    next: Annotated[Id | None, Meta(description="The `after` of the next page; null at the end")]
