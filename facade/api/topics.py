"""Handles `GET /v1/topics`, and resolves the topic names in a request against what its token permits.

A topic has a *shown name*, which clients use, and a *stored name*. They differ only for `default`, which is stored as
"". `declared` is always the stored names of the configured topics. A topic that the token does not permit is reported
as if it did not exist, so that its name is not revealed.
"""

from collections.abc import Collection

import falcon
import msgspec

from common.errors import RequestError
from common.security.tokens import Scope
from common.topics import Topics, shown_name, stored_name
from facade.api.handler_dependencies import Services
from facade.api.health_and_status import NO_STORE
from facade.api.query_string import topic_names
from facade.api.route_types import Operation, Route
from facade.api.schema import TopicEntry, TopicList
from facade.compression_and_charsets import JSON


def list_topics(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    names = map(shown_name, readable(services.topics, request))
    response.data = msgspec.json.encode(TopicList(tuple(map(TopicEntry, names))))
    response.set_headers(NO_STORE)


def permitted(declared: Collection[str], request: falcon.Request) -> tuple[str, ...]:
    """The stored names of the `declared` topics (`Services.topics`) that the token of a request allows."""
    token_topics = request.context.topics
    return tuple(topic for topic in declared if token_topics is None or topic in token_topics)


def find(declared: Collection[str], request: falcon.Request, name: str) -> str | None:
    """Return the stored name of the topic called `name`, or None unless it is declared and permitted."""
    topic = stored_name(name)
    return topic if name and topic in permitted(declared, request) else None


def resolve(declared: Collection[str], request: falcon.Request, name: str) -> str:
    """Convert a topic's name from a request to its stored name, which is "" for `default`.

    Raises RequestError, which lists the permitted topics, if the topic is not in `declared` or the token may not use
    it.
    """
    if (topic := find(declared, request, name)) is None:
        known = ", ".join(map(shown_name, permitted(declared, request))) or "none"
        raise RequestError(f"there is no topic {name[:64]!r}; known: {known}")
    return topic


def readable(declared: Collection[str], request: falcon.Request) -> tuple[str, ...]:
    """The topics that a read may name: the permitted ones, and undeclared ones that its token names."""
    return permitted(dict.fromkeys((*declared, *(request.context.topics or ()))), request)


def selected(declared: Collection[str], request: falcon.Request) -> Topics:
    """Return the topics that a read covers: those in `?topic=`, or else the token's (None means all).

    Raises RequestError for a topic that is unknown or not permitted.
    """
    token_topics: Topics = request.context.topics
    if not (names := topic_names(request.params)):
        return token_topics
    known = readable(declared, request)
    return tuple(resolve(known, request, name) for name in names)


def named_in_body(services: Services, request: falcon.Request, names: Collection[str]) -> tuple[str, ...]:
    """Convert topic names from a request's body to stored names.

    Raises RequestError for a topic outside those that the request may read.
    """
    request_topics = services.client.topics
    known = readable(services.topics, request) if request_topics is None else request_topics
    return tuple(resolve(known, request, name) for name in names)


TOPIC_ROUTES = {
    "/v1/topics": Route(
        get=Operation(list_topics, Scope.READ, "listTopics", "The topics that may be read", {200: {JSON: TopicList}}),
    ),
}
