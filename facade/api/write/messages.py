"""The handlers of `/facade`, `/v1/messages` and `/v1/logs` that store messages."""

import itertools
from collections.abc import Iterator
from functools import partial
from typing import Any

import falcon
import msgspec

from common import ids
from common.errors import RequestError, ServiceError
from facade.api import middleware, query, schema
from facade.api.services import Services
from facade.api.write.upload import other_parameters
from facade.client.posts import Acknowledgement
from facade.ingest import retries
from facade.ingest.formats import native, otlp
from facade.ingest.records import ExactRecord, LogRecord
from facade.ingest.sink import BatchOutcome

RESULTS_BYTES = 3_000  # Fluent Bit takes a response of over 4,096 bytes, with its headers, as a failure, and retries
RESULTS_THAT_FIT = 80  # more results are always longer than that
FAILURES = 5  # results in a response that only counts the stored messages


def post_facade(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Store one message; the response is sent when it is stored."""
    limits = services.maker.limits
    with services.pipeline.open(request, response, limit_bytes=limits.body_bytes) as upload:
        record = native.parse_legacy(request.content_type, upload.body, limits)
        record.key = native.key_of(request.get_header("Idempotency-Key"), record.key, limits)
        stored = upload.store_one(record, retries.same_text)
    response.data = msgspec.json.encode(schema.StoredReply("success", stored.id))


def post_messages(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Store one message, or a batch."""
    params, header, limits = (
        other_parameters(services.topics, request),
        request.get_header("Idempotency-Key"),
        services.maker.limits,
    )
    shape = query.shape(params)
    with services.pipeline.open(request, response) as upload:
        parsed = native.parse(request.content_type, upload.body, limits, shape)
        if isinstance(parsed, (LogRecord, ExactRecord)):
            parsed.key = native.key_of(header, parsed.key, limits)
            stored = upload.store_one(parsed, retries.same_line if shape else None)
            response.status = falcon.HTTP_201
            response.location = f"/v1/messages/{stored.id}"
            response.data = msgspec.json.encode(schema.StoredMessage(stored.id, ids.time_text(stored.id)))
            return
        if header is not None:
            raise RequestError(
                "Idempotency-Key applies to a single message; in a batch, give each message its own `key`"
            )
        batch = upload.store_all(parsed)
    body = _summary(batch) if shape and "results" not in params else {"results": list(_results(batch))}
    if error := batch.error:
        middleware.set_error(request, response, error, **body)
    else:
        response.data = msgspec.json.encode(body)


def post_otlp(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Store the records; the response counts those that are not valid."""
    batch = services.pipeline.store(request, response, partial(otlp.parse, request.content_type))
    if isinstance(error := batch.error, ServiceError):
        raise error
    response.content_type, response.data = otlp.response(request.content_type, batch.refused)


def _summary(batch: BatchOutcome) -> dict[str, Any]:
    """All results if they are short; else the number of stored messages, and the first results of the others."""
    if batch.count <= RESULTS_THAT_FIT:
        results = list(_results(batch))
        if len(msgspec.json.encode(results)) <= RESULTS_BYTES:
            return {"results": results}
    if batch.stored == batch.count:
        return {"stored": batch.stored, "results": []}
    failed = (index for index, outcome in enumerate(batch.outcomes) if not isinstance(outcome, Acknowledgement))
    return {"stored": batch.stored, "results": [_failure(batch, index) for index in itertools.islice(failed, FAILURES)]}


def _results(batch: BatchOutcome) -> Iterator[dict[str, Any]]:
    millisecond = time = "none"
    for index, outcome in enumerate(batch.outcomes):
        if not isinstance(outcome, Acknowledgement):
            yield _failure(batch, index)
            continue
        if not outcome.id.startswith(millisecond):
            millisecond, time = outcome.id[:13], ids.time_text(outcome.id)
        result = {"id": outcome.id, "time": time}
        yield result | {"replayed": True} if outcome.replayed else result


def _failure(batch: BatchOutcome, index: int) -> dict[str, Any]:
    """The result of a message that is not stored; with its id if it may be stored after all."""
    reason = str(batch.outcomes[index] or "an empty line is not stored")
    if message_id := batch.unconfirmed.get(index):
        return {"index": index, "id": message_id, "time": ids.time_text(message_id), "message": reason}
    return {"index": index, "message": reason}
