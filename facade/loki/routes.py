"""The routes of Loki's API."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Annotated, Literal

from msgspec import Meta

from common.query.labels.loki_labels import LABEL_NAME
from common.security.tokens import Scope
from facade.adapter import Adapter
from facade.api import health_and_status
from facade.api.route_types import TOPICS, Named, Operation, PathRules, Route
from facade.api.schema import HealthStatus
from facade.api.write_route_helpers import INTO_TOPIC, TENANT, TENANT_HEADER, WRITE_FAILS, WRITE_HEADERS
from facade.compression_and_charsets import JSON, PROTOBUF
from facade.ingest.api.routes import MULTILINE, PARSE
from facade.loki import handlers, push
from facade.loki.handler_dependencies import LokiState
from facade.loki.parameters import DEFAULT_FIELDS, DEFAULT_LINES, DEFAULT_VOLUMES, FLAGS_HEADER, MOST_ITEMS, MOST_LINES
from facade.loki.schema import LokiBuild, LokiFields, LokiFieldValues, LokiLabels, LokiList, LokiResult, LokiStats
from facade.loki.storing.formats import PUSH_STEPS
from facade.loki.tail import tail

LOKI_PREFIX = "/loki/"
# Grafana expands variables to long lists, and sends them with GET. httptools parses no longer URL than this.
LOKI_URL_BYTES = 65_535
_RULES = PathRules(
    lambda path: path.startswith(LOKI_PREFIX), url_bytes=LOKI_URL_BYTES, with_warning=handlers.with_warning
)

_IN_PATH: Named = {
    "label": (Annotated[str, Meta(pattern=f"^{LABEL_NAME}$", examples=["service_name"])], "Name of a label"),
}
_QUERY: Named = {"query": (str, 'LogQL, such as `sum(rate({job="web"}[5m]))`')}
_SELECTOR: Named = {"query": (str, 'Only lines that match this selector, such as `{job="web"}`')}
_RANGE: Named = {
    "start": (str, "Nanoseconds or seconds since 1970, or RFC 3339; by default `since` before `end`"),
    "end": (str, "Like `start`, but excluded; by default now"),
    "since": (str, "A duration, by default 1h"),
}
_LIST_RANGE: Named = _RANGE | {
    "end": (str, "By default now; if it equals `start`, the range is the five-minute interval that contains it")
}
_RESULT_OPTIONS: Named = {
    "step": (str, "Between two samples: seconds or a duration; by default a 250th of the range"),
    "limit": (Annotated[int, Meta(ge=1, le=MOST_LINES)], f"Maximum lines, by default {DEFAULT_LINES}"),
    "direction": (Literal["backward", "forward"], "By default the newest lines come first"),
}
_Items = Annotated[int, Meta(ge=1, le=MOST_ITEMS)]
_VOLUME: Named = {
    "targetLabels": (str, "The labels of a series, separated by commas; by default those in the selector"),
    "aggregateBy": (Literal["series", "labels"], "`labels` gives one series for each name of a label"),
    "limit": (Annotated[int, Meta(ge=0, le=MOST_ITEMS)], f"Maximum series; by default, and for 0, {DEFAULT_VOLUMES}"),
}
_SAMPLE: Named = {
    "query": (str, 'A log query, such as `{job="web"} |= "GET"`'),
    "line_limit": (_RESULT_OPTIONS["limit"][0], f"The lines to examine, by default {DEFAULT_LINES}"),
    "limit": (_Items, f"Maximum fields or values, by default {DEFAULT_FIELDS}"),
    "field_limit": (_Items, "An older name for `limit`"),
}

_PUSHED_TIME = {"time": (Literal["auto", "sender"], "`sender` keeps each pushed time, whatever time its line has")}
_PUSHED_LABELS = {"labels": (Literal["stream", "fields"], "With `fields`, LogQL needs no parser for these lines")}
_TENANTS: Named = {TENANT_HEADER: (str, "Only these topics, separated by `|`; ignored if none is declared")}
_FLAGS: Named = {FLAGS_HEADER: (str, "`categorize-labels` lists the other fields apart from the labels")}


def _route(
    handler: Callable[..., None],
    name: str,
    summary: str,
    answer: type,
    query: Named,
    *,
    headers: Named = _TENANTS,
    required: tuple[str, ...] = (),
) -> Route:
    """A route that takes its parameters in the URL or in a form. The OpenAPI document lists only its GET."""
    get = Operation(
        handler,
        Scope.READ,
        name,
        f"{summary}; also as POST with a form",
        {200: {JSON: answer}},
        (400, 414, 503),
        query=query | TOPICS,
        headers=headers,
        required=required,
    )
    return Route(rules=_RULES, offers_basic=True, in_path=_IN_PATH, get=get, post=replace(get, id=""))


LOKI_ROUTES = {
    "/loki/api/v1/push": Route(
        in_history=True,
        takes_batches=True,
        for_shippers=True,
        offers_basic=True,
        post=Operation(
            push.push,
            Scope.WRITE,
            "lokiPush",
            "Store the lines of a Loki push request",
            {204: {}},
            WRITE_FAILS,
            {JSON: push.LokiPush, PROTOBUF: bytes},
            query=PARSE | _PUSHED_TIME | _PUSHED_LABELS | MULTILINE | INTO_TOPIC,
            headers=TENANT,
            response_headers=WRITE_HEADERS,
        ),
    ),
    "/loki/api/v1/query_range": _route(
        handlers.query_range,
        "lokiQueryRange",
        "The lines or the series of a LogQL query",
        LokiResult,
        _QUERY | _RANGE | _RESULT_OPTIONS,
        headers=_TENANTS | _FLAGS,
        required=("query",),
    ),
    "/loki/api/v1/query": _route(
        handlers.query,
        "lokiQuery",
        "The samples of a LogQL metric query at one time",
        LokiResult,
        _QUERY | {"time": (str, "Nanoseconds or seconds since 1970, or RFC 3339; by default now")},
        required=("query",),
    ),
    "/loki/api/v1/labels": _route(
        handlers.labels, "lokiLabels", "The labels in use", LokiList, _SELECTOR | _LIST_RANGE
    ),
    "/loki/api/v1/label": _route(handlers.labels, "", "An older name for labels", LokiList, {}),
    "/loki/api/v1/label/{label}/values": _route(
        handlers.label_values, "lokiLabelValues", "The values of a label", LokiList, _SELECTOR | _LIST_RANGE
    ),
    "/loki/api/v1/series": _route(
        handlers.series,
        "lokiSeries",
        "The label sets in use",
        LokiList,
        {"match[]": (str, "Only lines that match this selector; if repeated, any of them")} | _LIST_RANGE,
    ),
    "/loki/api/v1/index/stats": _route(
        handlers.index_stats, "lokiStats", "The number of streams, lines and bytes", LokiStats, _SELECTOR | _RANGE
    ),
    "/loki/api/v1/index/volume": _route(
        handlers.volume,
        "lokiVolume",
        "The bytes of the largest series",
        LokiResult,
        _SELECTOR | _RANGE | _VOLUME,
        required=("query",),
    ),
    "/loki/api/v1/index/volume_range": _route(
        partial(handlers.volume, in_steps=True),
        "lokiVolumeRange",
        "The bytes of the largest series in each step",
        LokiResult,
        _SELECTOR | _RANGE | _VOLUME | {"step": _RESULT_OPTIONS["step"]},
        required=("query",),
    ),
    "/loki/api/v1/detected_labels": _route(
        handlers.detected_labels,
        "lokiDetectedLabels",
        "The labels in use, with the number of their values",
        LokiLabels,
        _SELECTOR | _LIST_RANGE,
    ),
    "/loki/api/v1/detected_fields": _route(
        handlers.detected_fields,
        "lokiDetectedFields",
        "The fields in the newest lines of a log query",
        LokiFields,
        _SAMPLE | _RANGE,
        required=("query",),
    ),
    "/loki/api/v1/detected_field/{label}/values": _route(
        handlers.detected_field_values,
        "lokiDetectedFieldValues",
        "The values of a field in the newest lines of a log query",
        LokiFieldValues,
        _SAMPLE | _RANGE,
        required=("query",),
    ),
    "/loki/api/v1/status/buildinfo": Route(
        offers_basic=True,
        get=Operation(
            handlers.build_info,
            Scope.READ,
            "lokiBuildInfo",
            "The release of Loki whose API this one follows",
            {200: {JSON: LokiBuild}},
        ),
    ),
    # OpenAPI cannot describe a WebSocket.
    "/loki/api/v1/tail": Route(offers_basic=True, get=Operation(tail, Scope.READ, query=TOPICS)),
    "/ready": Route(
        unqueued=True,
        any_host=True,
        get=Operation(
            health_and_status.get_document,
            None,
            "lokiReady",
            "Readiness at Loki's path",
            {200: {JSON: HealthStatus}},
            (503,),
        ),
    ),
}

ADAPTER = Adapter(LOKI_ROUTES, state=(LokiState,), steps=PUSH_STEPS)
