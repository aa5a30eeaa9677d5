"""Handles `GET /v1/placement`, which tells the cluster view where the newest messages are.

It is separate from `/v1/cluster` because it returns message texts, which need a token that may read their topics.
"""

from typing import Annotated

import falcon
from msgspec import UNSET, Meta, Struct, UnsetType

from common.client.discovery import LOGGING
from common.client.log_client import RetryPolicy
from common.errors import UnavailableError
from common.protocol.admin import MAP_WAIT_S, SHOWN_CHARACTERS, FindInMap, FoundInMap
from common.protocol.requests_and_replies import Page, Read
from common.security.tokens import Scope
from facade.api import json_body, query_string
from facade.api.handler_dependencies import Services
from facade.api.route_types import TOPICS, Operation, Route
from facade.api.schema import Id
from facade.client.client import Client
from facade.compression_and_charsets import JSON

NEWEST = 12  # The assignment posts ten messages.
MAP_POLICY = RetryPolicy(attempt_timeout_s=2 * MAP_WAIT_S, deadline_s=4 * MAP_WAIT_S, rounds=1, is_optional=True)

Excerpt = Annotated[str, Meta(description=f"The first {SHOWN_CHARACTERS} characters of the text")]


class ReceivedMessage(Struct, frozen=True):
    """A message, and the logging node that received it."""

    id: Id
    msg: Excerpt
    node: Annotated[str, Meta(description="host:port of the node; empty if unknown")]


class PlacedEntry(Struct, frozen=True):
    """An entry of the Hazelcast map, and the member that owns it. Other members have its backups."""

    key: Id
    value: Excerpt
    member: Annotated[str, Meta(description="host:port of the member; empty while members die or join")]


class Placement(Struct, frozen=True):
    """Where the newest messages are. Both lists begin with the newest."""

    messages: Annotated[list[ReceivedMessage], Meta(description=f"The newest {NEWEST} messages")]
    map: Annotated[
        list[PlacedEntry], Meta(description=f"What the map has of the newest {NEWEST} messages of `default`")
    ]
    map_problem: Annotated[str, Meta(description="Why `map` is empty or may lack entries")] | UnsetType = UNSET


def get_placement(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    query_string.refuse_unknown(request.params, tuple(TOPICS))
    newest = _newest(services.client)
    newest_of_default = newest  # The map has only that topic.
    if any(message.topic for message in newest.entries):
        newest_of_default = _newest(services.client.within(("",)))
    in_map = _find_in_map(services.client, newest_of_default)

    messages = [ReceivedMessage(message.id, message.msg[:SHOWN_CHARACTERS], message.node) for message in newest.entries]
    entries = [PlacedEntry(*entry) for entry in in_map.found]
    json_body.answer(response, Placement(messages, entries, in_map.problem or UNSET))


def _newest(client: Client) -> Page:
    return client.ask(LOGGING, Read(after="", limit=NEWEST, newest_first=True), Page)


def _find_in_map(client: Client, page: Page) -> FoundInMap:
    """Look the messages of a page up in the map. A failure is part of the result, because the map is optional."""
    request = FindInMap(ids=tuple(message.id for message in page.entries))
    try:
        return client.ask(LOGGING, request, FoundInMap, policy=MAP_POLICY, first=page.node)
    except UnavailableError as error:
        return FoundInMap(problem=error.reason)


PLACEMENT_ROUTES = {
    "/v1/placement": Route(
        get=Operation(
            get_placement,
            Scope.READ,
            "getPlacement",
            "The node and the Hazelcast member of each of the newest messages",
            {200: {JSON: Placement}},
            (400, 503),
            query=TOPICS,
        ),
    ),
}
