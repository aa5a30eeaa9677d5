"""The route table. Routing, permissions, load exemptions, metrics and the OpenAPI document are derived from it.

A new route needs a handler and an entry here.
"""

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import Annotated, Any, Literal

from msgspec import Meta

from common.alerts.rules import RULE_NAME
from common.config import Limits
from common.protocol.content import NAME_CHARACTERS, UUID
from common.protocol.messages import PAGE_MESSAGES
from common.protocol.search import CONTAINS_CHARACTERS
from common.query import stages, steps
from common.query.completion import Completions
from common.query.outline import QueryOutline
from common.query.reducers.histograms import MOST_BINS
from common.query.syntax.conditions import QUERY_CHARACTERS
from common.security.tokens import Scope
from facade import problem
from facade.alerts import handlers as alerts
from facade.alerts.schema import Alert, AlertList, AlertPreview, AlertRequest, AlertTest, MuteRequest, RetireRequest
from facade.analysis.changes import ChangeList, list_changes
from facade.analysis.compare.handler import Comparison, Reference, compare_messages
from facade.analysis.sources.handler import SourceList, list_sources
from facade.api import documents, topics
from facade.api.page import PAGES
from facade.api.route import TOPICS, ErrorFormat, Named, Operation, Route
from facade.api.schema import (
    EVENTS,
    Advised,
    BatchResults,
    ClientLimits,
    Counts,
    ErasureByIds,
    ErasureList,
    ErasureOutcome,
    ErasurePreview,
    ErasureRecord,
    ErasureRequest,
    Events,
    FieldList,
    FieldName,
    HealthStatus,
    Id,
    Lines,
    LogsReply,
    MessageBody,
    MessagePage,
    NewMessage,
    NewRecord,
    OtlpRequest,
    OtlpResponse,
    OtlpStatus,
    PatternList,
    StoredMessage,
    StoredReply,
    TableBody,
    TableRequest,
    Text,
    TopicList,
)
from facade.api.session import SESSION_ROUTE
from facade.api.tokens import TOKEN_IN_PATHS, TOKEN_ROUTES
from facade.coding import JSON, NDJSON, PROTOBUF, TEXT
from facade.ingest.api import collect, elastic, formats, ingest, messages, otlp, upload
from facade.ingest.protocols.chunks import CollectRequest
from facade.loki import push as loki
from facade.loki.routes import LOKI_IN_PATHS, LOKI_ROUTES
from facade.query import handlers as read
from facade.query import language, table
from facade.query.advisor import suggestions
from facade.query.counts import PERCENTILES, SORT
from facade.query.erasure import handlers as erasures
from facade.query.feed import WAIT_S
from facade.query.saved import handlers as searches
from facade.query.selection import EXTRAS, LIMIT
from facade.status.schema import ClusterStatus, RequestRateHistory

_Key = Annotated[
    str,
    Meta(
        pattern='^("[!-~]{1,255}"|[!#-~][!-~]{0,254}|"[!-~]{0,253}[!#-~]|")$',
        description="1 to 255 visible ASCII characters; a pair of quotes around them is not part of the key",
    ),
]
_Moment = Annotated[  # other forms are taken, too: common.times
    str,
    Meta(
        extra_json_schema={
            "anyOf": [{"format": "date-time"}, {"pattern": "^1[0-9]{9}$"}, {"pattern": "^[1-9][0-9]{0,3}[smhdw]$"}]
        },
        examples=["2026-11-24T08:00:00Z", "1795507200", "1h"],
    ),
]
_STAGES = ", ".join(stages.by_keyword())
_Step = Annotated[str, Meta(examples=["5m", "1h30m", "all"])]  # common.durations
_Cursor = Annotated[str, Meta(pattern=f"^({UUID})?$")]
_Position = Annotated[str, Meta(pattern=r"^\s*(now|p1\.[A-Za-z0-9_-]+)?\s*$")]
_Wanted = Annotated[str, Meta(max_length=CONTAINS_CHARACTERS)]
_EXTRA = f"({'|'.join(EXTRAS)})"
_Extras = Annotated[str, Meta(pattern=f"^({_EXTRA}(,{_EXTRA})*)?$")]
_MULTILINE = {"multiline": (bool, "Join the lines of a stack trace, which a shipper sends one by one")}
_PUSHED_TIME = {"time": (Literal["auto", "sender"], "`sender` keeps each pushed time, whatever time its line has")}
_PUSHED_LABELS = {"labels": (Literal["stream", "fields"], "With `fields`, LogQL needs no parser for these lines")}
_LineFormat = Annotated[str, Meta(examples=["auto", "haproxy"])]
_PARSE = {"parse": (_LineFormat, "`auto`, the name of a line format, or `none` to store each line verbatim")}
_Name = Annotated[str, Meta(max_length=NAME_CHARACTERS)]
_Batch = Annotated[list[NewRecord], Meta(min_length=1, max_length=Limits().batch_messages)]
_NewLines = Annotated[NewRecord, Meta(description="One such object in each line")]
_ErasureLines = Annotated[ErasureRecord, Meta(description="One such object in each line")]
_Top = Annotated[int, Meta(ge=1, le=PAGE_MESSAGES)]
_SELECTION: Named = {
    **TOPICS,
    "q": (Annotated[str, Meta(max_length=QUERY_CHARACTERS)], "A query, such as `level>=warn host=web-* -cron`"),
    "contains": (_Wanted, "Only messages whose text contains this, in any case; if repeated, all of them"),
    "field.NAME": (_Wanted, "Only messages whose field NAME has this value, in any case; if repeated, any of them"),
    "from": (_Moment, "Only messages at or after this time"),
    "to": (_Moment, "Only messages before this time"),
}
_NODE: Named = {"X-Logging-Node": (str, "host:port of the logging node that answered")}
_DROPPED: Named = {upload.DROPPED_HEADER: (int, "Number of records that a drop query has found, if any")}
_WRITTEN = _NODE | _DROPPED
_DROP: Named = {
    "drop": (
        Annotated[str, Meta(max_length=QUERY_CHARACTERS, examples=["path=/healthz"])],
        "Do not store the records that this query finds; if repeated, any of them",
    )
}
_KEY: Named = {"Idempotency-Key": (_Key, "Repeating a post with the same key does not store the message again")}
_REPLAYED: Named = {"Idempotent-Replayed": (Literal["true"], "The message was already stored under its key")}
_INTO_TOPIC: Named = {
    "topic": (Annotated[str, Meta(examples=["default"])], "Store in this topic, which must be declared"),
}
_TENANT: Named = {upload.TENANT_HEADER: (str, "Without `topic`: store in this topic if it is declared")}
_RULE_HEADERS = {"Prefer": (str, f"`{alerts.MINIMAL}` leaves out the warnings that need a search of the log")}
_RULE_TOPICS: Named = {"topic": (TOPICS["topic"][0], "Only rules that read no other topics than these")}
_UNUSED_TOPICS: Named = {"topic": (TOPICS["topic"][0], "Changes nothing, because no message is read")}
_SAVED_TOPICS: Named = {"topic": (TOPICS["topic"][0], "Only searches that read no other topics than these")}
_WRITE_FAILS = (400, 413, 415, 422, 503)
IN_PATHS: Named = {
    "message_id": (Id, "Id of a message"),
    "index": (str, "The default index for actions without `_index`"),
    "name": (Annotated[str, Meta(pattern=f"^{RULE_NAME}$", examples=["many-5xx"])], "Name of an alert rule"),
    "search_name": (Annotated[str, Meta(pattern=f"^{searches.NAME}$", examples=["errors"])], "Name of a saved search"),
    **LOKI_IN_PATHS,
    **TOKEN_IN_PATHS,
}

_elastic_route = partial(
    Route, offers_basic=True, for_shippers=True, errors=ErrorFormat(elastic.failure, {JSON: dict[str, Any]})
)
_HANDSHAKE = Operation(
    elastic.handshake, Scope.WRITE, "", "The version handshake of Elasticsearch", {200: {JSON: dict[str, Any]}}
)
_BULK = Operation(
    elastic.bulk,
    Scope.WRITE,
    "",
    "Store the documents of an Elasticsearch bulk request",
    {200: {JSON: elastic.BulkResponse}},
    (*_WRITE_FAILS, 404),
    {NDJSON: Annotated[Any, Meta(description="For each document, a line with its action and a line with itself")]},
    query=_PARSE | _INTO_TOPIC,
    headers=_TENANT,
    response_headers=_WRITTEN,
)
_ELASTIC = Operation(elastic.other, Scope.WRITE)

ROUTES: Mapping[str, Route] = {
    "/facade": Route(
        in_history=True,
        post=Operation(
            messages.post_facade,
            Scope.WRITE,
            "post",
            "Store one message",
            {200: {JSON: StoredReply}},
            _WRITE_FAILS,
            {JSON: NewMessage},
            query=_INTO_TOPIC,
            headers=_KEY | _TENANT,
            response_headers=_WRITTEN | _REPLAYED,
        ),
        get=Operation(
            read.get_logs,
            Scope.READ,
            "read",
            "All messages",
            {200: {JSON: LogsReply}},
            (400, 503),
            ignores_topic=True,
            query=TOPICS,
            response_headers=_NODE,
        ),
    ),
    "/v1/messages": Route(
        in_history=True,
        for_shippers="msg_field",
        post=Operation(
            messages.post,
            Scope.WRITE,
            "postMessages",
            "Store one message (201), or a batch (200) with a result for each message",
            {201: {JSON: StoredMessage}, 200: {JSON: BatchResults}},
            _WRITE_FAILS,
            {JSON: NewRecord | _Batch, NDJSON: _NewLines, TEXT: Text},
            example={"msg": "disk full", "fields": {"level": "error", "host": "web-1"}},
            query={
                "msg_field": (FieldName, "The member that holds a record's text; all others become fields"),
                "time_field": (_Name, "The member that holds a record's time; requires msg_field"),
                "key_field": (_Name, "The member that holds a record's idempotency key; requires msg_field"),
                "results": (Literal["all"], "A result for each record, however many there are"),
                **_INTO_TOPIC,
            },
            headers=_KEY | _TENANT,
            response_headers=_WRITTEN | _REPLAYED,
            links={"getMessage": {"message_id": "$response.body#/id"}},
        ),
        get=Operation(
            read.list_messages,
            Scope.READ,
            "listMessages",
            "One page; all messages for Accept: application/x-ndjson; new messages for text/event-stream",
            {200: {JSON: MessagePage, NDJSON: Lines, EVENTS: Events}},
            (400, 414, 503),
            query={
                "after": (_Cursor, "Only messages after this id; also for server-sent events"),
                **_SELECTION,
                "with": (
                    _Extras,
                    "Add these members to each message: any of error, level, matches, service and text, with commas",
                ),
                "position": (
                    _Position,
                    "Read in arrival order from this position: empty for the start, `now`, or an earlier `next`",
                ),
                "since": (_Position, "The earlier name of `position`"),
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
            response_headers=_NODE,
        ),
    ),
    "/v1/counts": Route(
        get=Operation(
            read.count_messages,
            Scope.READ,
            "countMessages",
            "Count messages per time step",
            {200: {JSON: Counts}},
            (400, 414, 503),
            query={
                "step": (_Step, f"At least 1s, such as {steps.EXAMPLES}; or `all`; by default 1h"),
                "by": (str, "Group by the first of up to 4 fields that a message has, or by one dimension"),
                "group": (str, "Group by up to 4 dimensions: fields, `@level`, `@topic`, `@pattern`, `@shape(NAME)`"),
                "sort": (Annotated[str, Meta(pattern=f"^({SORT})$")], "Choose the groups by this statistic of `of`"),
                "bins": (Annotated[int, Meta(ge=2, le=MOST_BINS)], "With `of`: a distribution in at most so many bins"),
                "after": (_Cursor, "Continue after this cursor"),
                "top": (_Top, "Maximum number of groups, by default 20"),
                "of": (_Name, "Add statistics of the numbers in this field"),
                "percentiles": (Annotated[str, Meta(pattern=f"^{PERCENTILES}$")], "With `of`; by default 50,90,95,99"),
                "tz": (str, "Align steps to the clocks of this time zone, such as Europe/Berlin"),
                **_SELECTION,
            },
        ),
    ),
    "/v1/table": Route(
        get=Operation(
            table.get,
            Scope.READ,
            "getTable",
            f"Compute a table with the stages {_STAGES}",
            {200: {JSON: TableBody}},
            (400, 414, 503),
            query={
                **_SELECTION,
                "q": (_SELECTION["q"][0], "A table query, such as `level>=warn | stats count() as n by host`"),
                "step": (_Step, f"Also group by time, such as 100ms, {steps.EXAMPLES}"),
                "tz": (str, "Align steps to the clocks of this time zone, such as Europe/Berlin"),
            },
            response_headers=_NODE,
        ),
        post=Operation(
            table.post,
            Scope.READ,
            "postTable",
            "Compute a table, with the parameters in the body; stores nothing",
            {200: {JSON: TableBody}},
            (400, 413, 503),
            {JSON: TableRequest, table.FORM: TableRequest},
            example={"q": "| stats count() as n by level", "from": "1h"},
            query=TOPICS,
            response_headers=_NODE,
        ),
    ),
    "/v1/outline": Route(
        get=Operation(
            language.get_outline,
            Scope.READ,
            "getOutline",
            "What a typed query is made of: its search, its stages and its columns",
            {200: {JSON: QueryOutline}},
            (400, 414),
            query={"q": (_SELECTION["q"][0], "A search or a table query"), **_UNUSED_TOPICS},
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
            query={name: _SELECTION[name] for name in ("q", "from", "to")} | TOPICS,
        ),
    ),
    "/v1/completions": Route(
        get=Operation(
            language.get_completions,
            Scope.READ,
            "getCompletions",
            "What may follow in a partly typed query",
            {200: {JSON: Completions}},
            (400, 414),
            query={"q": (_SELECTION["q"][0], "The text before the cursor"), **_UNUSED_TOPICS},
        ),
    ),
    "/v1/language": Route(
        get=Operation(
            language.get_language,
            Scope.READ,
            "getLanguage",
            "The stages and functions of queries",
            {200: {JSON: language.Language}},
            (400,),
            query=_UNUSED_TOPICS,
        ),
    ),
    "/v1/fields": Route(
        get=Operation(
            read.list_fields,
            Scope.READ,
            "listFields",
            "The fields of messages, with their most frequent values",
            {200: {JSON: FieldList}},
            (400, 414, 503),
            query={
                "name": (_Name, "Only this field"),
                "top": (_Top, "Maximum values per field, by default 10"),
                **_SELECTION,
            },
        ),
    ),
    "/v1/patterns": Route(
        get=Operation(
            read.list_patterns,
            Scope.READ,
            "listPatterns",
            "The kinds of messages, each with its count, level, trend, example and query",
            {200: {JSON: PatternList}},
            (400, 414, 503),
            query={
                "new_since": (_Moment, "Only patterns that no match had before this time, not even before `from`"),
                "by": (Literal["pattern", "kind"], "With `kind`, list the values of `@record(kind)`"),
                "top": (_Top, "Maximum patterns, by default 50"),
                "sort": (Literal["count", "new"], "With `new`, the patterns with the latest `first_ever` come first"),
                "with": (Literal["services"], "Add the services of each pattern, which takes a second scan"),
                **_SELECTION,
            },
        ),
    ),
    "/v1/compare": Route(
        get=Operation(
            compare_messages,
            Scope.READ,
            "compareMessages",
            "The values and patterns that stand out in the matches, against the other messages and the time before",
            {200: {JSON: Comparison}},
            (400, 414, 503),
            query={
                "by": (Literal["pattern", "kind"], "With `kind`, compare by `@record(kind)`, and add titles"),
                "against": (Reference, "With `others`, the time before `from` is ignored; by default `both`"),
                "top": (_Top, "Maximum findings, by default 10"),
                **_SELECTION,
            },
        ),
    ),
    "/v1/changes": Route(
        get=Operation(
            list_changes,
            Scope.READ,
            "listChanges",
            "What has changed in a range of time, by default the last hour",
            {200: {JSON: ChangeList}},
            (400, 414, 503),
            query={"tz": (str, "The zone for the same hours of earlier days, such as Europe/Berlin"), **_SELECTION},
        ),
    ),
    "/v1/sources": Route(
        get=Operation(
            list_sources,
            Scope.READ,
            "listSources",
            "The services with their files or containers, how their lines are read, and what would read them better",
            {200: {JSON: SourceList}},
            (400, 414, 503),
            query={"top": (_Top, "Maximum sources, by default 100"), **_SELECTION},
        ),
    ),
    "/v1/topics": Route(
        get=Operation(
            topics.list_topics, Scope.READ, "listTopics", "The topics that may be read", {200: {JSON: TopicList}}
        ),
    ),
    "/v1/messages/{message_id}": Route(
        in_history=True,
        get=Operation(
            read.get_message,
            Scope.READ,
            "getMessage",
            "One message",
            {200: {JSON: MessageBody}},
            (400, 404, 503),
            ignores_topic=True,
            query=TOPICS,
            response_headers=_NODE,
        ),
        delete=Operation(
            erasures.erase_message,
            Scope.ADMIN,
            "eraseMessage",
            "Erase one message permanently",
            {204: {}},
            (400, 404, 503),
            ignores_topic=True,
            query=TOPICS,
            response_headers={**_NODE, "X-Warning": (str, "Why the message may stay in the archive")},
        ),
    ),
    "/v1/erasures/ids": Route(
        post=Operation(
            erasures.erase_by_ids,
            Scope.ADMIN,
            "eraseMessagesByIds",
            "Erase the messages with some ids permanently",
            {200: {JSON: ErasureOutcome}},
            (400, 413, 503),
            {JSON: ErasureByIds},
            query=TOPICS,
        ),
    ),
    "/v1/erasures": Route(
        post=Operation(
            erasures.post,
            Scope.ADMIN,
            "eraseMessages",
            "Preview the erasure of the messages that match a query; with `confirm`, erase them permanently",
            {200: {JSON: ErasurePreview | ErasureRecord, NDJSON: _ErasureLines}},
            (400, 409, 413, 503),
            {JSON: ErasureRequest},
            example={"query": "user=ada"},
            query=TOPICS,
        ),
        get=Operation(
            erasures.get,
            Scope.ADMIN,
            "listErasures",
            "The records of erasures by query, the newest first",
            {200: {JSON: ErasureList}},
            (400, 503),
            query={
                "mode": (Literal["query", "id"], "Erasures by query, which is the default, or by id"),
                "after": (_Cursor, "Continue after this cursor"),
                "limit": (_Top, f"Maximum records per page, by default {LIMIT}"),
                **TOPICS,
            },
        ),
    ),
    "/v1/searches": Route(
        get=Operation(
            searches.list_all,
            Scope.READ,
            "listSearches",
            "The saved searches",
            {200: {JSON: searches.SavedSearchList}},
            (400, 503),
            query=_SAVED_TOPICS,
        ),
    ),
    "/v1/searches/{search_name}": Route(
        get=Operation(
            searches.get,
            Scope.READ,
            "getSearch",
            "One saved search",
            {200: {JSON: searches.SavedSearch}},
            (400, 404, 503),
            query=_SAVED_TOPICS,
        ),
        put=Operation(
            searches.put,
            Scope.READ,
            "putSearch",
            "Save (201) or replace (200) a search",
            {201: {JSON: searches.SavedSearch}, 200: {JSON: searches.SavedSearch}},
            (400, 404, 413, 503),
            {JSON: searches.SavedSearchRequest},
            example={"query": "level>=error"},
            query=TOPICS,
            links={"getSearch": {"search_name": "$response.body#/name"}},
        ),
        delete=Operation(
            searches.delete,
            Scope.READ,
            "deleteSearch",
            "Remove a saved search",
            {204: {}},
            (400, 404, 503),
            query=_SAVED_TOPICS,
        ),
    ),
    "/v1/alerts": Route(
        get=Operation(
            alerts.list_all,
            Scope.READ,
            "listAlerts",
            "The alert rules with their states, and the destinations",
            {200: {JSON: AlertList}},
            (400, 503),
            headers=_RULE_HEADERS,
            query=_RULE_TOPICS,
        ),
    ),
    "/v1/alerts/{name}": Route(
        get=Operation(
            alerts.get,
            Scope.READ,
            "getAlert",
            "One alert rule with its state and history",
            {200: {JSON: Alert}},
            (400, 404, 503),
            query=_RULE_TOPICS,
            headers=_RULE_HEADERS,
        ),
        put=Operation(
            alerts.put,
            Scope.ADMIN,
            "putAlert",
            "Make (201) or change (200) an alert rule",
            {201: {JSON: Alert}, 200: {JSON: Alert}},
            (400, 404, 413, 503),
            {JSON: AlertRequest},
            example={"query": "level>=error", "notify": "ops"},
            query={"dry_run": (Literal["true", "false"], "Validate and answer as usual, but store nothing"), **TOPICS},
            links={"getAlert": {"name": "$response.body#/name"}},
        ),
        delete=Operation(
            alerts.delete,
            Scope.ADMIN,
            "deleteAlert",
            "Remove an alert rule",
            {204: {}},
            (400, 404, 503),
            query=_RULE_TOPICS,
        ),
    ),
    "/v1/alerts/{name}/mute": Route(
        post=Operation(
            alerts.mute,
            Scope.ADMIN,
            "muteAlert",
            "Hold back the notifications of a rule, or of one group, for some time",
            {200: {JSON: Alert}},
            (400, 404, 413, 503),
            {JSON: MuteRequest},
            example={"for": "2h"},
            query=_RULE_TOPICS,
        ),
    ),
    "/v1/alerts/{name}/retire": Route(
        post=Operation(
            alerts.retire,
            Scope.ADMIN,
            "retireAlertGroup",
            "Stop watching one group of a rule until it has a new match",
            {200: {JSON: Alert}},
            (400, 404, 413, 503),
            {JSON: RetireRequest},
            query=_RULE_TOPICS,
        ),
    ),
    "/v1/alerts/{name}/test": Route(
        post=Operation(
            alerts.send_test,
            Scope.ADMIN,
            "testAlert",
            "Send a test notification to each destination of a rule",
            {200: {JSON: AlertTest}},
            (400, 404, 503),
            query=_RULE_TOPICS,
        ),
    ),
    "/v1/alerts/{name}/preview": Route(
        post=Operation(
            alerts.show_preview,
            Scope.READ,
            "previewAlert",
            "When a rule would have fired in the last day; stores nothing",
            {200: {JSON: AlertPreview}},
            (400, 404, 413, 503),
            {JSON: AlertRequest},
            example={"query": "level>=error", "notify": "ops"},
            query=TOPICS,
        ),
    ),
    "/v1/logs": Route(
        in_history=True,
        for_shippers=True,
        errors=ErrorFormat(otlp.failure, {JSON: OtlpStatus, PROTOBUF: bytes}),
        post=Operation(
            otlp.post,
            Scope.WRITE,
            "postLogs",
            "Store OpenTelemetry log records (OTLP)",
            {200: {JSON: OtlpResponse, PROTOBUF: bytes}},
            _WRITE_FAILS,
            {JSON: OtlpRequest, PROTOBUF: bytes},
            query=_PARSE | _MULTILINE | _INTO_TOPIC,
            headers=_TENANT,
            response_headers=_WRITTEN,
        ),
    ),
    "/v1/ingest": Route(
        in_history=True,
        for_shippers=True,
        offers_basic=True,
        post=Operation(
            ingest.post,
            Scope.WRITE,
            "ingest",
            "Store a log file, JSON records or a form; the format is detected",
            {200: {JSON: ingest.IngestCount}},
            (*_WRITE_FAILS, 414),
            {TEXT: Annotated[Any, Meta(description="Any media type is accepted", examples=["ERROR disk full"])]},
            query={
                "field.NAME": (str, "Adds the field NAME to each record that lacks it"),
                "tz": (str, "The zone of times without an offset, such as Europe/Berlin; by default UTC"),
                "msg_field": (_Name, "The member with the text, if it has an unusual name"),
                "time_field": (_Name, "The member with the time, if it has an unusual name"),
                **_PARSE,
                **_DROP,
                **_INTO_TOPIC,
            },
            headers=_TENANT,
            response_headers=_WRITTEN,
        ),
        get=Operation(ingest.get, Scope.WRITE),  # only for Python's HTTPHandler
    ),
    "/v1/formats": Route(
        get=Operation(
            formats.get, Scope.WRITE, "listFormats", "The configured line formats", {200: {JSON: formats.FormatList}}
        ),
    ),
    "/v1/collect": Route(
        in_history=True,
        offers_basic=True,
        post=Operation(
            collect.post,
            Scope.WRITE,
            "collect",
            "Store chunks of growing files exactly once, for `threefold collect`",
            {200: {JSON: collect.CollectResult}},
            (*_WRITE_FAILS, 414),
            {JSON: CollectRequest},
            query={
                "field.NAME": (str, "Adds the field NAME to each record that lacks it"),
                "tz": (str, "The zone of times without an offset, such as Europe/Berlin; by default UTC"),
                "since": (_Moment, "Leaves out the backlog from before this time"),
                "parse": (_LineFormat, "The name of a line format"),
                **_DROP,
                **_INTO_TOPIC,
            },
            headers=_TENANT,
            response_headers=_DROPPED,
        ),
    ),
    "/loki/api/v1/push": Route(
        in_history=True,
        for_shippers=True,
        offers_basic=True,
        post=Operation(
            loki.push,
            Scope.WRITE,
            "lokiPush",
            "Store the lines of a Loki push request",
            {204: {}},
            _WRITE_FAILS,
            {JSON: loki.LokiPush, PROTOBUF: bytes},
            query=_PARSE | _PUSHED_TIME | _PUSHED_LABELS | _MULTILINE | _INTO_TOPIC,
            headers=_TENANT,
            response_headers=_WRITTEN,
        ),
    ),
    **LOKI_ROUTES,
    **TOKEN_ROUTES,
    "/elastic": _elastic_route(get=replace(_HANDSHAKE, id="elasticVersion")),
    "/elastic/": _elastic_route(get=_HANDSHAKE),
    "/elastic/_bulk": _elastic_route(
        in_history=True,
        post=replace(_BULK, id="elasticBulk"),
        put=replace(_BULK, id="elasticPutBulk"),
    ),
    "/elastic/{index}/_bulk": _elastic_route(
        in_history=True,
        post=replace(_BULK, id="elasticIndexBulk"),
        put=replace(_BULK, id="elasticPutIndexBulk"),
    ),
    **dict.fromkeys(
        ("/elastic/{index}", "/elastic/{index}/{rest:path}"),
        _elastic_route(in_history=True, get=_ELASTIC, post=_ELASTIC, put=_ELASTIC, delete=_ELASTIC),
    ),
    "/v1/cluster": Route(
        unqueued=True,
        get=Operation(
            documents.get_document,
            Scope.ADMIN,
            "getCluster",
            "Current status of the cluster",
            {200: {JSON: ClusterStatus}},
        ),
    ),
    "/v1/history": Route(
        unqueued=True,
        get=Operation(
            documents.get_document, Scope.ADMIN, "getHistory", "Recent request rate", {200: {JSON: RequestRateHistory}}
        ),
    ),
    "/v1/session": SESSION_ROUTE,
    "/v1/limits": Route(
        unqueued=True,
        get=Operation(documents.get_document, None, "getLimits", "Limits on requests", {200: {JSON: ClientLimits}}),
    ),
    "/livez": Route(
        unqueued=True,
        any_host=True,
        get=Operation(
            documents.get_document, None, "live", "Liveness: the process is running", {200: {JSON: HealthStatus}}
        ),
    ),
    "/readyz": Route(
        unqueued=True,
        any_host=True,
        get=Operation(
            documents.get_document,
            None,
            "ready",
            "Readiness: a logging node is ready",
            {200: {JSON: HealthStatus}},
            (503,),
            verbose_scope=Scope.ADMIN,
            query={"verbose": (str, "If given, report the state of each logging node")},
        ),
    ),
    "/ready": Route(
        unqueued=True,
        any_host=True,
        get=Operation(
            documents.get_document, None, "lokiReady", "Readiness at Loki's path", {200: {JSON: HealthStatus}}, (503,)
        ),
    ),
    "/metrics": Route(
        unqueued=True,
        any_host=True,
        get=Operation(
            documents.get_metrics,
            Scope.ADMIN,
            "metrics",
            "Metrics for Prometheus",
            {200: {TEXT: str, "application/openmetrics-text": str}},
        ),
    ),
    "/openapi.json": Route(
        get=Operation(
            documents.get_document, None, "openapi", "This description of the API", {200: {JSON: dict[str, Any]}}
        ),
    ),
    **dict.fromkeys((*PAGES, "/assets/{name}"), Route(get=Operation(documents.get_document, None))),
}


def route_of(path: str) -> Route:
    """The route by whose rules a server rejects a request that it has not routed; an empty one for other paths."""
    path = f"/{path.lstrip('/')}"
    return ROUTES.get("/elastic/" if path.startswith("/elastic/") else path) or Route()  # an index is a template


def error_response(
    path: str, content_type: str | None, status: int, message: str
) -> tuple[list[tuple[str, str]], bytes]:
    """The headers and the body of an error that a server sends itself, in the format of the route with this path."""
    headers = dict(problem.headers(status))
    body = problem.body(status, message, path=path)
    if errors := route_of(path).errors:
        headers["Content-Type"], body = errors.encode(content_type, status, message)
    return list(headers.items()), body
