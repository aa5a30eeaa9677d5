"""The bodies of OTLP. The descriptions appear in the OpenAPI document."""

from typing import Annotated, Any

from msgspec import UNSET, Meta, Struct, UnsetType

_EmptyOfLua = Annotated[dict[str, Any], Meta(max_length=0)]  # Lua has one form for an empty list and an empty object


class OtlpRequest(Struct, frozen=True, rename="camel"):
    """ExportLogsServiceRequest of OTLP 1.0."""

    resource_logs: Annotated[list[Any] | _EmptyOfLua | None, Meta(description="ResourceLogs of OTLP")] | UnsetType = (
        UNSET
    )


class OtlpTracesRequest(Struct, frozen=True, rename="camel"):
    """ExportTraceServiceRequest of OTLP 1.0."""

    resource_spans: Annotated[list[Any] | _EmptyOfLua | None, Meta(description="ResourceSpans of OTLP")] = None


class OtlpMetricsRequest(Struct, frozen=True, rename="camel"):
    """ExportMetricsServiceRequest of OTLP 1.0."""

    resource_metrics: Annotated[list[Any] | _EmptyOfLua | None, Meta(description="ResourceMetrics of OTLP")] = None


class OtlpRejection(Struct, frozen=True, rename="camel"):
    """The spans or the metric points of a request, all of which were rejected."""

    error_message: Annotated[str, Meta(description="Names the variable that turns the signal off")]
    rejected_spans: Annotated[str, Meta(description="Number of spans, at `/v1/traces`")] | UnsetType = UNSET
    rejected_data_points: Annotated[str, Meta(description="Number of points, at `/v1/metrics`")] | UnsetType = UNSET


class OtlpDeclinedResponse(Struct, frozen=True, rename="camel"):
    """ExportTraceServiceResponse or ExportMetricsServiceResponse of OTLP 1.0. It is empty for an empty request."""

    partial_success: OtlpRejection | UnsetType = UNSET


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
