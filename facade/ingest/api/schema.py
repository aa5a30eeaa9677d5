"""The bodies of writes and of their responses. The descriptions appear in the OpenAPI document."""

from typing import Annotated, Any, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from common.config import Limits
from common.protocol.log_message import NAME_CHARACTERS
from facade.api.schema import Id, Time
from facade.api.write_route_helpers import IsDropped, NewMessage

_LIMITS = Limits()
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


class NewRecord(NewMessage, frozen=True):
    """A message to store, with optional fields and idempotency key; other members become fields, too."""

    fields: NewFields | UnsetType = UNSET
    key: Key | UnsetType = UNSET


DroppedCount = Annotated[int, Meta(description="Number of records that a drop query has found, if any")]


class StoredMessage(Struct, frozen=True):
    """A message that was stored."""

    id: Id
    time: Time
    dropped: IsDropped | UnsetType = UNSET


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
