"""The routes that store messages."""

from typing import Annotated, Any, Literal

from msgspec import Meta

from common.config import Limits
from common.query.syntax.conditions import QUERY_CHARACTERS
from common.security.tokens import Scope
from facade.api.route_types import Named, NameParameter, Operation, Route, TimeParameter
from facade.api.write_route_helpers import (
    DROPPED_COUNT,
    INTO_TOPIC,
    KEY_HEADER,
    REPLAYED_HEADER,
    TENANT,
    WRITE_FAILS,
    WRITE_HEADERS,
    Text,
)
from facade.compression_and_charsets import JSON, NDJSON, TEXT
from facade.ingest.api import (
    autodetect_handler,
    collector_handler,
    line_formats_handler,
    post_messages_handler,
)
from facade.ingest.api.schema import (
    BatchResults,
    FieldName,
    NewRecord,
    StoredMessage,
)
from facade.ingest.protocols.collector_chunks import CollectRequest

MULTILINE = {"multiline": (bool, "Join the lines of a stack trace, which a shipper sends one by one")}
_LineFormat = Annotated[str, Meta(examples=["auto", "haproxy"])]
PARSE = {"parse": (_LineFormat, "`auto`, the name of a line format, or `none` to store each line verbatim")}
_Batch = Annotated[list[NewRecord], Meta(min_length=1, max_length=Limits().batch_messages)]
_NewLines = Annotated[NewRecord, Meta(description="One such object in each line")]
_DROP: Named = {
    "drop": (
        Annotated[str, Meta(max_length=QUERY_CHARACTERS, examples=["path=/healthz"])],
        "Do not store the records that this query finds; if repeated, any of them",
    )
}

POST_MESSAGES = Operation(
    post_messages_handler.post,
    Scope.WRITE,
    "postMessages",
    "Store one message (201), or a batch (200) with a result for each message",
    {201: {JSON: StoredMessage}, 200: {JSON: BatchResults}},
    WRITE_FAILS,
    {JSON: NewRecord | _Batch, NDJSON: _NewLines, TEXT: Text},
    example={"msg": "disk full", "fields": {"level": "error", "host": "web-1"}},
    query={
        "msg_field": (FieldName, "The member that holds a record's text; all others become fields"),
        "time_field": (NameParameter, "The member that holds a record's time; requires msg_field"),
        "key_field": (NameParameter, "The member that holds a record's idempotency key; requires msg_field"),
        "results": (Literal["all"], "A result for each record, however many there are"),
        **INTO_TOPIC,
    },
    headers=KEY_HEADER | TENANT,
    response_headers=WRITE_HEADERS | REPLAYED_HEADER,
    links={"getMessage": {"message_id": "$response.body#/id"}},
)

INGEST_ROUTES = {
    "/v1/ingest": Route(
        in_history=True,
        takes_batches=True,
        for_shippers=True,
        offers_basic=True,
        post=Operation(
            autodetect_handler.post,
            Scope.WRITE,
            "ingest",
            "Store a log file, JSON records or a form; the format is detected",
            {200: {JSON: autodetect_handler.IngestCount}},
            (*WRITE_FAILS, 414),
            {TEXT: Annotated[Any, Meta(description="Any media type is accepted", examples=["ERROR disk full"])]},
            query={
                "field.NAME": (str, "Adds the field NAME to each record that lacks it"),
                "tz": (str, "The zone of times without an offset, such as Europe/Berlin; by default UTC"),
                "msg_field": (NameParameter, "The member with the text, if it has an unusual name"),
                "time_field": (NameParameter, "The member with the time, if it has an unusual name"),
                **PARSE,
                **_DROP,
                **INTO_TOPIC,
            },
            headers=TENANT,
            response_headers=WRITE_HEADERS,
        ),
        get=Operation(autodetect_handler.get, Scope.WRITE),  # only for Python's HTTPHandler
    ),
    "/v1/formats": Route(
        get=Operation(
            line_formats_handler.get,
            Scope.WRITE,
            "listFormats",
            "The configured line formats",
            {200: {JSON: line_formats_handler.FormatList}},
        ),
    ),
    "/v1/collect": Route(
        in_history=True,
        takes_batches=True,
        offers_basic=True,
        post=Operation(
            collector_handler.post,
            Scope.WRITE,
            "collect",
            "Store chunks of growing files exactly once, for `threefold collect`",
            {200: {JSON: collector_handler.CollectResult}},
            (*WRITE_FAILS, 414),
            {JSON: CollectRequest},
            query={
                "field.NAME": (str, "Adds the field NAME to each record that lacks it"),
                "tz": (str, "The zone of times without an offset, such as Europe/Berlin; by default UTC"),
                "encoding": (str, "The encoding of the lines, such as gbk; by default UTF-8"),
                "since": (TimeParameter, "Leaves out the backlog from before this time"),
                "parse": (_LineFormat, "The name of a line format"),
                **_DROP,
                **INTO_TOPIC,
            },
            headers=TENANT,
            response_headers=DROPPED_COUNT,
        ),
    ),
}
