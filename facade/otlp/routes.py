"""The routes of OTLP."""

from functools import partial

from common.security.tokens import Scope
from facade.adapter import Adapter
from facade.api.route_types import ErrorFormat, Operation, Route
from facade.api.write_route_helpers import (
    INTO_TOPIC,
    TENANT,
    WRITE_FAILS,
    WRITE_HEADERS,
)
from facade.compression_and_charsets import JSON, PROTOBUF
from facade.ingest.api.routes import MULTILINE, PARSE
from facade.otlp import handlers
from facade.otlp.schema import (
    OtlpDeclinedResponse,
    OtlpMetricsRequest,
    OtlpRequest,
    OtlpResponse,
    OtlpStatus,
    OtlpTracesRequest,
)

_otlp_route = partial(
    Route, for_shippers=True, errors=ErrorFormat(handlers.failure, {JSON: OtlpStatus, PROTOBUF: bytes})
)

OTLP_ROUTES = {
    "/v1/logs": _otlp_route(
        in_history=True,
        post=Operation(
            handlers.post,
            Scope.WRITE,
            "postLogs",
            "Store OpenTelemetry log records (OTLP)",
            {200: {JSON: OtlpResponse, PROTOBUF: bytes}},
            WRITE_FAILS,
            {JSON: OtlpRequest, PROTOBUF: bytes},
            query=PARSE | MULTILINE | INTO_TOPIC,
            headers=TENANT,
            response_headers=WRITE_HEADERS,
        ),
    ),
    "/v1/traces": _otlp_route(
        post=Operation(
            handlers.post_traces,
            Scope.WRITE,
            "postTraces",
            "Decline OpenTelemetry traces (OTLP), which are counted but not stored",
            {200: {JSON: OtlpDeclinedResponse, PROTOBUF: bytes}},
            WRITE_FAILS,
            {JSON: OtlpTracesRequest, PROTOBUF: bytes},
            query=INTO_TOPIC,
            headers=TENANT,
        ),
    ),
    "/v1/metrics": _otlp_route(
        post=Operation(
            handlers.post_metrics,
            Scope.WRITE,
            "postMetrics",
            "Decline OpenTelemetry metrics (OTLP), which are counted but not stored",
            {200: {JSON: OtlpDeclinedResponse, PROTOBUF: bytes}},
            WRITE_FAILS,
            {JSON: OtlpMetricsRequest, PROTOBUF: bytes},
            query=INTO_TOPIC,
            headers=TENANT,
        ),
    ),
}

ADAPTER = Adapter(OTLP_ROUTES)
