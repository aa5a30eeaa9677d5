"""The handlers of requests that store messages."""

from collections.abc import Callable
from functools import partial

import falcon
import msgspec

from common import ids
from common.errors import RequestError, ServiceError, TooLargeError
from common.protocol.content import Message
from common.telemetry.metrics import Timing
from facade.api import batch, bodies, coding, middleware, query, records, schema
from facade.api.messages import MessageMaker
from facade.api.services import Services
from facade.client.posts import Acknowledgement

GZIP_BEGIN = b"\x1f\x8b"  # no text and no JSON begins so: the header was forgotten


def post_facade(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Store one message; the response is sent when it is stored."""
    content = _content(request, services.maker.limits.body_bytes)
    message = bodies.message(request.content_type, content, services.maker)
    append_text = partial(services.client.append_or_replay, compares_fields=False)
    stored = _append(append_text, services.maker, message, request, response)
    response.data = msgspec.json.encode(schema.StoredReply("success", stored.id))


def post_messages(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Store one message, or a batch."""
    params = query.single(request.params)
    shape = query.shape(params)
    content = _content(request, services.maker.limits.batch_bytes)
    found = bodies.messages(request.content_type, content, services.maker, shape)
    if isinstance(found, Message):
        append_record = partial(services.client.append_or_replay, compares_fields=True)
        stored = _append(append_record if shape else services.client.append, services.maker, found, request, response)
        response.status = falcon.HTTP_201
        response.location = f"/v1/messages/{stored.id}"
        response.data = msgspec.json.encode(schema.StoredMessage(stored.id, ids.time_text(stored.id)))
        return
    if request.get_header("Idempotency-Key") is not None:
        raise RequestError("Idempotency-Key belongs to one message; give each message of a batch a key of its own")
    outcome = batch.store_batch(services.client, services.maker, found, request.context)
    response.set_header("X-Logging-Node", ", ".join(outcome.nodes))
    body = outcome.body(counted=shape is not None and "results" not in params)
    if outcome.error is None:
        response.data = msgspec.json.encode(body)
    else:
        middleware.set_error(request, response, outcome.error, **body)


def post_otlp(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Store the records; the answer counts those that are not valid."""
    content = _content(request, services.maker.limits.batch_bytes)
    found = records.messages_of_otlp(request.content_type, content, services.maker)
    outcome = batch.store_batch(services.client, services.maker, found, request.context)
    if isinstance(outcome.error, ServiceError):
        raise outcome.error
    response.set_header("X-Logging-Node", ", ".join(outcome.nodes))
    response.content_type, response.data = records.response(request.content_type, outcome.refused)


def _append(
    append: Callable[[Message, Timing], Acknowledgement],
    maker: MessageMaker,
    message: Message,
    request: falcon.Request,
    response: falcon.Response,
) -> Acknowledgement:
    """Store one message with `append`; set the headers that name the node and mark a repeated idempotency key."""
    message = maker.with_key(message, request.get_header("Idempotency-Key"), request.context.client)
    stored = append(message, request.context.timing)
    response.set_header("X-Logging-Node", stored.node)
    if stored.replayed:
        response.set_header("Idempotent-Replayed", "true")
    return stored


def _content(request: falcon.Request, limit_bytes: int) -> bytes:
    """The body of a request without its content coding; raises TooLargeError if it exceeds the limit."""
    content: bytes = request.bounded_stream.read(limit_bytes + 1)
    named = request.get_header("Content-Encoding") or (coding.GZIP if content[:2] == GZIP_BEGIN else None)
    content = coding.decoded(content, named, limit_bytes)
    if len(content) > limit_bytes:
        raise TooLargeError(f"the body has over {limit_bytes} bytes, which is the limit")
    return content
