"""Handles the OpenTelemetry protocol (OTLP) over HTTP: stores logs, and declines traces and metrics.

An SDK sends all three to the same endpoint. It logs a 4xx as an error, and may then send us that log. So traces and
metrics get a *partial success* that rejects all their items, after which OTLP forbids a retry.
"""

import json
from collections.abc import Mapping

import falcon
from opentelemetry.proto.collector.logs.v1 import logs_service_pb2

from common.errors import ServiceError
from facade.compression_and_charsets import JSON, PROTOBUF, type_and_charset
from facade.ingest.api.handler_dependencies import IngestServices
from facade.ingest.api.http_upload_adapter import joins_lines, open_upload, reads_lines, store_batch, topic_of_write
from facade.ingest.protocols import body_formats
from facade.otlp import decoding, span_and_metric_counts


def post(services: IngestServices, request: falcon.Request, response: falcon.Response) -> None:
    """Store the records; the response counts those that are not valid."""
    options = body_formats.FormatOptions(request.content_type, reads_lines(request), joins_lines=joins_lines(request))
    batch = store_batch(services, request, response, decoding.OTLP, options)
    if isinstance(error := batch.error, ServiceError):
        raise error
    response.content_type, response.data = _success(request.content_type, batch.refused, batch.cut_warning)


def post_traces(services: IngestServices, request: falcon.Request, response: falcon.Response) -> None:
    """Reject all spans, and count them for Sources."""
    _decline(services, request, response, span_and_metric_counts.TRACES, "rejectedSpans")


def post_metrics(services: IngestServices, request: falcon.Request, response: falcon.Response) -> None:
    """Reject all metric points, and count them for Sources."""
    _decline(services, request, response, span_and_metric_counts.METRICS, "rejectedDataPoints")


def failure(content_type: str | None, _status: int, reason: str) -> tuple[str, bytes]:
    """The media type and the body of an error: a `google.rpc.Status`, of which OTLP uses the message alone."""
    if type_and_charset(content_type)[0] == PROTOBUF:
        # On the wire this is the same: the text is field 2 of both.
        status = logs_service_pb2.ExportLogsPartialSuccess(error_message=reason.encode("utf-8", "replace").decode())
        return PROTOBUF, status.SerializeToString()
    return JSON, json.dumps({"message": reason}).encode()


def _decline(
    services: IngestServices,
    request: falcon.Request,
    response: falcon.Response,
    signal: span_and_metric_counts.Signal,
    count_member: str,
) -> None:
    """Answer a request with traces or metrics: store nothing, and report all of its items as rejected.

    The items are counted by service, so that the page Sources can show who sends them. `count_member` is the JSON
    member for their number in the response, such as `rejectedSpans`.
    """
    topic = topic_of_write(services, request)
    # Read the body like any upload, but with a parser that only counts the items of each service.
    body_format = body_formats.Format(
        lambda body, options, _limits: span_and_metric_counts.count_by_service(signal, options.content_type, body)
    )
    with open_upload(services, request, body_format, body_formats.FormatOptions(request.content_type)) as (_, counts):
        for service, count in services.client.scheduler.paced(counts.items()):
            services.declined.add(topic, service, signal.item, count)

    # An SDK may log this text, and send that log to us. So it avoids words such as "error", which would set a level.
    advice = f"Threefold stores logs, not {signal.name}; set OTEL_{signal.name.upper()}_EXPORTER=none to turn them off"
    rejected = counts.total()
    reason = advice if rejected else ""
    response.content_type, response.data = _response(request.content_type, count_member, rejected, reason)


def _success(content_type: str | None, errors: Mapping[int, str], warning: str) -> tuple[str, bytes]:
    """Return the media type and the body of a successful OTLP response, in the encoding of the request.

    `errors` maps the index of each rejected record to the reason. If there are any, the response is a partial success.
    So it is with a `warning`, which OTLP sends as a partial success that rejects nothing.
    """
    first_reason = next((f"record {index}: {reason}" for index, reason in errors.items()), warning)
    return _response(content_type, "rejectedLogRecords", len(errors), first_reason)


def _response(content_type: str | None, count_member: str, rejected: int, reason: str) -> tuple[str, bytes]:
    """Return the media type and the body of an OTLP response with status 200, in the encoding of the request.

    If items were rejected, the body has their number and the `reason`, as in
    `{"partialSuccess": {"rejectedSpans": "3", "errorMessage": "..."}}`. There, `count_member` is `rejectedSpans`.
    Protobuf has no names on the wire, so the response type for logs serves for traces and metrics too.
    """
    if type_and_charset(content_type)[0] == PROTOBUF:
        answer = logs_service_pb2.ExportLogsServiceResponse()
        if reason:
            answer.partial_success.rejected_log_records = rejected
            answer.partial_success.error_message = reason
        return PROTOBUF, answer.SerializeToString()
    partial_success = {count_member: str(rejected), "errorMessage": reason}  # OTLP writes a 64-bit integer as a string.
    return JSON, json.dumps({"partialSuccess": partial_success} if reason else {}).encode()
