"""Handles `POST /loki/api/v1/push`, through which shippers such as Promtail and Alloy store log lines."""

from typing import Annotated, Any

import falcon
from msgspec import Meta, Struct

from common.errors import RequestError, ServiceError
from facade.compression_and_charsets import JSON, type_and_charset
from facade.ingest.api.handler_dependencies import IngestServices
from facade.ingest.api.http_upload_adapter import joins_lines, reads_lines, store_batch
from facade.ingest.protocols import body_formats
from facade.loki.storing.formats import LOKI_JSON, LOKI_PROTOBUF


class LokiPush(Struct, frozen=True):
    """A push request of Loki."""

    streams: Annotated[list[Any], Meta(description="Each has its labels in `stream`, and its lines in `values`")]


def push(services: IngestServices, request: falcon.Request, response: falcon.Response) -> None:
    """Store the lines. As in Loki, success is 204, and after a 400 for some lines the others are stored."""
    is_json = type_and_charset(request.content_type)[0] == JSON
    options = body_formats.FormatOptions(
        request.content_type,
        reads_lines(request),
        keeps_times=_keeps_times(request),
        keeps_streams=_keeps_streams(request),
        joins_lines=joins_lines(request),
    )
    batch = store_batch(services, request, response, LOKI_JSON if is_json else LOKI_PROTOBUF, options)
    if isinstance(error := batch.error, ServiceError):
        raise error
    if batch.refused:
        reason = next(iter(batch.refused.values()))
        raise RequestError(f"{batch.stored} lines are stored, {len(batch.refused)} are not: {reason}")
    response.status = falcon.HTTP_204


def _keeps_streams(request: falcon.Request) -> bool:
    if (value := request.params.get("labels", "stream")) not in ("stream", "fields"):
        raise RequestError(f"labels must be stream, or fields to make each field a label, not {str(value)[:40]!r}")
    return value == "stream"


def _keeps_times(request: falcon.Request) -> bool:
    if (value := request.params.get("time", "auto")) not in ("auto", "sender"):
        raise RequestError(f"time must be auto, or sender to keep each pushed time, not {str(value)[:40]!r}")
    return value == "sender"
