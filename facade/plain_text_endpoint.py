"""`POST /facade` stores one text, and `GET /facade` returns all texts. Their route is at the end of this file.

Both ask a registry for the logging nodes, choose one at random, and try the next one after a timeout. That happens in
`common.client.log_client`, which a post reaches through `facade.client.single_message_writes`, and a read through
`facade.client.client`.
"""

from collections.abc import Generator, Iterator
from typing import Annotated, Literal

import falcon
import msgspec
import structlog
from msgspec import UNSET, Meta, Struct, UnsetType

from common.errors import ServiceError
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Page
from common.security.tokens import Scope
from common.telemetry.metrics import Timing
from facade.api import responses
from facade.api.handler_dependencies import Services
from facade.api.route_types import NODE_HEADER, TOPICS, Operation, Route
from facade.api.schema import Id
from facade.api.write_route_helpers import (
    INTO_TOPIC,
    KEY_HEADER,
    REPLAYED_HEADER,
    TENANT,
    WRITE_FAILS,
    WRITE_HEADERS,
    IsDropped,
    NewMessage,
    acknowledge,
)
from facade.client.client import Client
from facade.client.write_outcomes import Acknowledgement, Dropped, KeyTakenError, acknowledged
from facade.compression_and_charsets import JSON

log = structlog.get_logger()


# This replaces the text of the messages node, so that the log can still be read. Clients of GET /facade may compare it.
NO_DESCRIPTION = "messages-service is not available"


class StoredReply(Struct, frozen=True):
    """The response to `POST /facade`."""

    status: Annotated[Literal["success"], Meta(description="Always `success`; any failure is a problem document")]
    uuid: Id
    dropped: IsDropped | UnsetType = UNSET


class LogsReply(Struct, frozen=True):
    """The response to `GET /facade`."""

    logs: Annotated[list[str], Meta(description="The texts of all messages, in the order of their ids")]
    message: Annotated[str, Meta(description="Description of the log from the messages node")]


def post_facade(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Store one message; the response is sent when it is stored."""
    message = services.intake.message_of(request)
    outcome = message if isinstance(message, Dropped) else _store(services, message, request.context.timing)
    acknowledge(response, outcome, StoredReply("success", outcome.id))


def _store(services: Services, message: Message, timing: Timing) -> Acknowledgement:
    """Store a message. A retry must repeat only the text, so on a key conflict try again with the stored fields."""
    client = services.client
    outcome = client.posts.outcome_of(message, timing)
    if isinstance(outcome, KeyTakenError):
        stored, _node = client.find(outcome.message_id, timing)
        if stored and services.intake.masked(stored).msg == message.msg:  # It may have been stored without a mask.
            message = message._replace(msg=stored.msg)
        outcome = client.posts.outcome_of(message._replace(fields=stored.fields if stored else ""), timing)
    return acknowledged(outcome)


def get_facade(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Return all texts in the order of their ids. A log of several pages is streamed."""
    client = services.client
    timing = request.context.timing
    first = client.page("", timing=timing)  # It is read before the status is sent, so a failure here is a 503.
    response.content_type = falcon.MEDIA_JSON
    response.set_header("X-Logging-Node", first.node)
    body = _body(client, _messages(client, first, timing))
    if first.next is None:
        responses.send_whole(request, response, body)
    else:
        responses.stream(request, response, body, services.streams)


def _messages(client: Client, page: Page, timing: Timing) -> Iterator[Message]:
    """Yield the messages of a page and of all later pages, asking the same node for as long as it answers."""
    yield from page.entries
    while page.next is not None:
        with responses.aborting():
            page = client.page(page.next, first=page.node, timing=timing)
        yield from page.entries


def _body(client: Client, messages: Iterator[Message]) -> Generator[bytes, None, None]:
    """Yield a `LogsReply` as JSON in chunks, so that the whole log is never in memory."""
    yield b'{"logs":['
    yield from responses.joined(
        (b"," if number else b"") + msgspec.json.encode(message.msg) for number, message in enumerate(messages)
    )
    yield b'],"message":' + msgspec.json.encode(_description(client)) + b"}"


def _description(client: Client) -> str:
    """Return the messages service's description of the log, or a placeholder if that service does not answer."""
    try:
        return client.description()
    except ServiceError as error:
        log.warning("the messages node does not answer, so its text is left out", reason=error)
        return NO_DESCRIPTION


PLAIN_ROUTES = {
    "/facade": Route(
        in_history=True,
        post=Operation(
            post_facade,
            Scope.WRITE,
            "post",
            "Store one message",
            {200: {JSON: StoredReply}},
            WRITE_FAILS,
            {JSON: NewMessage},
            query=INTO_TOPIC,
            headers=KEY_HEADER | TENANT,
            response_headers=WRITE_HEADERS | REPLAYED_HEADER,
        ),
        get=Operation(
            get_facade,
            Scope.READ,
            "read",
            "All messages",
            {200: {JSON: LogsReply}},
            (400, 503),
            query=TOPICS,
            response_headers=NODE_HEADER,
        ),
    ),
}
