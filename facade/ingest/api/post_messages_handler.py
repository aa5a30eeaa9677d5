"""Handles `POST /v1/messages`, Threefold's own API for storing one message or a batch of messages."""

import itertools
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any

import falcon
import msgspec

from common import ids
from common.errors import RequestError
from common.protocol.log_message import NAME_CHARACTERS
from facade.api import middleware, query_string
from facade.api.write_route_helpers import acknowledge
from facade.client.write_outcomes import Acknowledgement, Dropped
from facade.ingest.api.handler_dependencies import IngestServices
from facade.ingest.api.http_upload_adapter import open_upload, other_parameters, set_headers
from facade.ingest.api.schema import StoredMessage
from facade.ingest.protocols import body_formats, native
from facade.ingest.protocols.body_formats import FormatOptions
from facade.ingest.record_types import ExactRecord, LogRecord, MemberNames
from facade.ingest.sending.outgoing_batch import BatchOutcome

RESULTS_BYTES = 3_000  # Fluent Bit takes a response of over 4,096 bytes, with its headers, as a failure, and retries
RESULTS_THAT_FIT = 80  # more results are always longer than that
FAILURES = 5  # results in a response that only counts the stored messages

_ACCEPTED = (Acknowledgement, Dropped)  # the outcomes that are not failures


def post(services: IngestServices, request: falcon.Request, response: falcon.Response) -> None:
    """Store the message or the batch in the request's body.

    A single message is answered with 201 and its id. A batch is answered with a result for each message, or with a
    summary if a shipper sent it.
    """
    store = partial(_store, services, request, response)
    if "msg_field" in request.params and "key_field" not in request.params:
        store()  # The sink recognises the retries of a shipper without keys.
    else:
        services.abandoned_uploads.serve(request, response, store, services.client.scheduler)


def _store(services: IngestServices, request: falcon.Request, response: falcon.Response) -> Callable[[], bytes] | None:
    """Store the body and write the response.

    If a batch with a key on every message has succeeded, return a function that makes the response body for a retry.
    """
    params = other_parameters(services.topics, request)
    key = request.get_header("Idempotency-Key")

    # A shipper posts its own JSON objects, and names their text with a parameter such as `?msg_field=log`. Without
    # that, `member_names` is None and the body has our own format.
    member_names = _member_names(params) if params else None
    options = FormatOptions(request.content_type, reads_lines=False, member_names=member_names)
    with open_upload(services, request, body_formats.MESSAGES, options) as (upload, parsed):
        # The body is a single message.
        if isinstance(parsed, (LogRecord, ExactRecord)):
            parsed.key = native.key_of(key, parsed.key, services.maker.limits)
            stored = upload.store_one(parsed)
            answer = StoredMessage(stored.id, ids.time_text(stored.id), cut=upload.cut_names or msgspec.UNSET)
            acknowledge(response, stored, answer)
            response.status = falcon.HTTP_201  # also for a dropped one: to clients, 200 means the results of a batch
            if isinstance(stored, Acknowledgement):
                response.location = f"/v1/messages/{stored.id}"
            return None

        # Otherwise it is a batch.
        if key is not None:
            raise RequestError(
                "Idempotency-Key applies to a single message; in a batch, give each message its own `key`"
            )
        batch = upload.store(parsed)
    set_headers(response, batch)
    # A request that names its members comes from a shipper, which may not accept a long response.
    is_summarised = member_names and "results" not in params
    body: dict[str, Any] = _summary(batch) if is_summarised else {"results": list(_results(batch))}
    if batch.dropped:
        body["dropped"] = batch.dropped
    if batch.cut:
        body["cut"] = batch.cut_warning
    if error := batch.error:
        middleware.set_error(request, response, error, **body)
        return None
    response.data = msgspec.json.encode(body)
    return partial(_body_for_retry, body) if batch.has_only_keyed_messages else None


def _body_for_retry(body: Mapping[str, Any]) -> bytes:
    """Encode the response to a repeat of a stored batch, in which all stored messages count as replayed."""
    results = [result if "dropped" in result else result | {"replayed": True} for result in body["results"]]
    return msgspec.json.encode({**body, "results": results})


def _member_names(params: Mapping[str, str]) -> MemberNames | None:
    """Read from the parameters which JSON members hold a record's text, time and key.

    Return None if `msg_field` is not given, which means that the body has Threefold's own message format.

    Raises:
        RequestError: a parameter is unknown or invalid, or time_field or key_field is given without msg_field.
    """
    query_string.refuse_unknown(params, ("msg_field", "time_field", "key_field", "results"))
    if params.get("results", "all") != "all":
        raise RequestError("results must be `all`, which returns a result for every record")
    msg_field = params.get("msg_field", "")
    time_field = params.get("time_field", "")
    key_field = params.get("key_field", "")
    if not msg_field and params.keys() - {"results"}:
        raise RequestError("msg_field must name the member that holds the text, such as msg_field=log")
    names = [name for name in (msg_field, time_field, key_field) if name]
    if len(set(names)) < len(names):
        raise RequestError("msg_field, time_field and key_field must name different members")
    if any(len(name) > NAME_CHARACTERS for name in names):
        raise RequestError(f"msg_field, time_field and key_field may have at most {NAME_CHARACTERS} characters")
    return MemberNames(msg_field, time_field, key_field) if msg_field else None


def _summary(batch: BatchOutcome) -> dict[str, Any]:
    """Build a response body that is short enough for shippers.

    It has all results if they fit. Otherwise it has the number of stored messages and the first few failures.
    """
    # Fluent Bit treats a response of over 4,096 bytes as a failure, and sends the batch again. The count is tested
    # first, to avoid encoding results that cannot fit.
    if batch.count <= RESULTS_THAT_FIT:
        results = list(_results(batch))
        if len(msgspec.json.encode(results)) <= RESULTS_BYTES:
            return {"results": results}
    if batch.stored + batch.dropped == batch.count:
        return {"stored": batch.stored, "results": []}
    failed_indexes = (index for index, outcome in enumerate(batch.outcomes) if not isinstance(outcome, _ACCEPTED))
    first_failures = [_failure(batch, index) for index in itertools.islice(failed_indexes, FAILURES)]
    return {"stored": batch.stored, "results": first_failures}


def _results(batch: BatchOutcome) -> Iterator[dict[str, Any]]:
    """Yield the JSON result of each message of a batch, in order."""
    # The first 13 characters of an id encode its millisecond. Consecutive ids mostly share them, so the time is
    # formatted again only when they change.
    id_prefix = "none"  # no id begins like this
    time = ""
    for index, outcome in enumerate(batch.outcomes):
        if not isinstance(outcome, _ACCEPTED):
            yield _failure(batch, index)
            continue
        if not outcome.id.startswith(id_prefix):
            id_prefix = outcome.id[:13]
            time = ids.time_text(outcome.id)
        result: dict[str, Any] = {"id": outcome.id, "time": time}
        if isinstance(outcome, Dropped):
            result["dropped"] = True
        elif outcome.replayed:
            result["replayed"] = True
        if index in batch.cut:
            result["cut"] = batch.cut[index]
        yield result


def _failure(batch: BatchOutcome, index: int) -> dict[str, Any]:
    """Return the result for a message that was not stored. An unconfirmed write may yet succeed, so it has its id."""
    reason = str(batch.outcomes[index] or "an empty line is not stored")
    if message_id := batch.unconfirmed.get(index):
        return {"index": index, "id": message_id, "time": ids.time_text(message_id), "message": reason}
    return {"index": index, "message": reason}
