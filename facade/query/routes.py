"""The routes that search, count and describe messages."""

from typing import Annotated, Literal

from msgspec import Meta

from common.protocol.requests_and_replies import PAGE_MESSAGES
from common.protocol.search import CONTAINS_CHARACTERS
from common.query import stages
from common.query.editor.autocompletion import Completions
from common.query.editor.editor_outline import QueryOutline
from common.query.grouping import time_buckets
from common.query.reducers.histograms import MOST_BINS
from common.query.syntax.conditions import QUERY_CHARACTERS
from common.security.tokens import Scope
from facade.api.route_types import (
    NODE_HEADER,
    TOPICS,
    CursorParameter,
    Named,
    NameParameter,
    Operation,
    PageSize,
    Route,
    TimeParameter,
)
from facade.compression_and_charsets import JSON, NDJSON
from facade.query import editor_support, handlers, table_handler
from facade.query.advisor import suggestions
from facade.query.counts import PERCENTILES, SORT
from facade.query.read_from_position import WAIT_S
from facade.query.schema import EVENTS, Advised, Counts, Events, FieldList, Lines, MessagePage, TableBody, TableRequest
from facade.query.search_params import EXTRAS, LIMIT

_STAGES = ", ".join(stages.by_keyword())
_Step = Annotated[str, Meta(examples=["5m", "1h30m", "all"])]  # common.text.durations
_Position = Annotated[str, Meta(pattern=r"^\s*(now|p1\.[A-Za-z0-9_-]+)?\s*$")]
_Wanted = Annotated[str, Meta(max_length=CONTAINS_CHARACTERS)]
_EXTRA = f"({'|'.join(EXTRAS)})"
_Extras = Annotated[str, Meta(pattern=f"^({_EXTRA}(,{_EXTRA})*)?$")]
SELECTION: Named = {
    **TOPICS,
    "q": (Annotated[str, Meta(max_length=QUERY_CHARACTERS)], "A query, such as `level>=warn host=web-* -cron`"),
    "contains": (_Wanted, "Only messages whose text contains this, in any case; if repeated, all of them"),
    "field.NAME": (_Wanted, "Only messages whose field NAME has this value, in any case; if repeated, any of them"),
    "from": (TimeParameter, "Only messages at or after this time"),
    "to": (TimeParameter, "Only messages before this time"),
}
_UNUSED_TOPICS: Named = {"topic": (TOPICS["topic"][0], "Changes nothing, because no message is read")}

LIST_MESSAGES = Operation(
    handlers.list_messages,
    Scope.READ,
    "listMessages",
    "One page; all messages for Accept: application/x-ndjson; new messages for text/event-stream",
    {200: {JSON: MessagePage, NDJSON: Lines, EVENTS: Events}},
    (400, 414, 503),
    query={
        "after": (CursorParameter, "Only messages after this id; also for server-sent events"),
        **SELECTION,
        "with": (
            _Extras,
            "Add these members to each message: any of error, level, matches, record, service and text, with commas",
        ),
        "position": (
            _Position,
            "Read in arrival order from this position: empty for the start, `now`, or an earlier `next`",
        ),
        "wait": (
            Annotated[float, Meta(ge=0, le=WAIT_S)],
            "Seconds to wait for a message; only with `position`",
        ),
        "order": (Literal["asc", "desc"], "Ascending or descending order of the ids"),
        "limit": (
            Annotated[int, Meta(ge=1, le=PAGE_MESSAGES)],
            f"Maximum messages per page, by default {LIMIT}; only for JSON",
        ),
    },
    response_headers=NODE_HEADER,
)

QUERY_ROUTES = {
    "/v1/counts": Route(
        get=Operation(
            handlers.count_messages,
            Scope.READ,
            "countMessages",
            "Count messages per time step",
            {200: {JSON: Counts}},
            (400, 414, 503),
            query={
                "step": (_Step, f"At least 1s, such as {time_buckets.EXAMPLES}; or `all`; by default 1h"),
                "by": (str, "Group by the first of up to 4 fields that a message has, or by one dimension"),
                "group": (str, "Group by up to 4 dimensions: fields, `@level`, `@topic`, `@pattern`, `@shape(NAME)`"),
                "sort": (Annotated[str, Meta(pattern=f"^({SORT})$")], "Choose the groups by this statistic of `of`"),
                "bins": (
                    Annotated[int, Meta(ge=2, le=MOST_BINS)],
                    "With `of`: a distribution in at most this many bins",
                ),
                "after": (CursorParameter, "Continue after this cursor"),
                "top": (PageSize, "Maximum number of groups, by default 20"),
                "of": (NameParameter, "Add statistics of the numbers in this field"),
                "percentiles": (Annotated[str, Meta(pattern=f"^{PERCENTILES}$")], "With `of`; by default 50,90,95,99"),
                "tz": (str, "Align steps to the clocks of this time zone, such as Europe/Berlin"),
                **SELECTION,
            },
        ),
    ),
    "/v1/table": Route(
        get=Operation(
            table_handler.get,
            Scope.READ,
            "getTable",
            f"Compute a table with the stages {_STAGES}",
            {200: {JSON: TableBody}},
            (400, 414, 503),
            query={
                **SELECTION,
                "q": (SELECTION["q"][0], "A table query, such as `level>=warn | stats count() as n by host`"),
                "step": (_Step, f"Also group by time, such as 100ms, {time_buckets.EXAMPLES}"),
                "tz": (str, "Align steps to the clocks of this time zone, such as Europe/Berlin"),
            },
            response_headers=NODE_HEADER,
        ),
        post=Operation(
            table_handler.post,
            Scope.READ,
            "postTable",
            "Compute a table, with the parameters in the body; stores nothing",
            {200: {JSON: TableBody}},
            (400, 413, 503),
            {JSON: TableRequest, table_handler.FORM: TableRequest},
            example={"q": "| stats count() as n by level", "from": "1h"},
            query=TOPICS,
            response_headers=NODE_HEADER,
        ),
    ),
    "/v1/outline": Route(
        get=Operation(
            editor_support.get_outline,
            Scope.READ,
            "getOutline",
            "What a typed query is made of: its search, its stages and its columns",
            {200: {JSON: QueryOutline}},
            (400, 414),
            query={"q": (SELECTION["q"][0], "A search or a table query"), **_UNUSED_TOPICS},
        ),
    ),
    "/v1/suggestion": Route(
        get=Operation(
            suggestions.get,
            Scope.READ,
            "getSuggestion",
            "The corrected form of a typed query, whether that is valid or not",
            {200: {JSON: Advised}},
            (400, 414),
            query={name: SELECTION[name] for name in ("q", "from", "to")} | TOPICS,
        ),
    ),
    "/v1/completions": Route(
        get=Operation(
            editor_support.get_completions,
            Scope.READ,
            "getCompletions",
            "What may follow in a partly typed query",
            {200: {JSON: Completions}},
            (400, 414),
            query={"q": (SELECTION["q"][0], "The text before the cursor"), **_UNUSED_TOPICS},
        ),
    ),
    "/v1/language": Route(
        get=Operation(
            editor_support.get_language,
            Scope.READ,
            "getLanguage",
            "The stages and functions of queries",
            {200: {JSON: editor_support.Language}},
            (400,),
            query=_UNUSED_TOPICS,
        ),
    ),
    "/v1/fields": Route(
        get=Operation(
            handlers.list_fields,
            Scope.READ,
            "listFields",
            "The fields of messages, with their most frequent values",
            {200: {JSON: FieldList}},
            (400, 414, 503),
            query={
                "name": (NameParameter, "Only this field"),
                "top": (PageSize, "Maximum values per field, by default 10"),
                "with": (Literal["record"], "Name the derived value, such as `status`, that each field may give"),
                **SELECTION,
            },
        ),
    ),
}
