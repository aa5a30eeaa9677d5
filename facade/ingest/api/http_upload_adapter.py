"""Adapts an HTTP write request to the `Sink`, which parses and stores records but knows nothing of HTTP.

The handlers of all write routes use these helpers to extract the body, the client, the topic and the common parameters
(`parse`, `drop` and `multiline`) from a request.
"""

from collections.abc import Collection, Iterable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import TypeVar

import falcon
from msgspec.structs import replace

from common.errors import CostlyQueryError, OverrunError, RequestError, UnavailableError
from common.protocol.log_message import Message
from common.query.conditions.condition_tree import Condition
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.syntax.ingestion_drop_queries import parse_drop
from common.topics import MOST_DROP_QUERIES, shown_name
from facade.api import query_string, topics
from facade.api.write_route_helpers import CUT_HEADER, set_dropped_header
from facade.client.write_outcomes import Dropped
from facade.client_disconnects import PEER
from facade.ingest.api.handler_dependencies import IngestServices
from facade.ingest.parsing.format_choice import VERBATIM, FormatChoice
from facade.ingest.protocols.body_formats import Format, FormatOptions
from facade.ingest.record_types import Item
from facade.ingest.sending.outgoing_batch import BatchOutcome
from facade.ingest.store_request_body import Body, Producer, Sink, Upload

_TENANT_KEY = "HTTP_X_SCOPE_ORGID"  # of TENANT_HEADER in WSGI
SYSLOG_NG = ("host", "program", "facility", "level")  # by default it sends these as headers, such as X-Syslog-Level
# The WSGI keys that are equal in a request and its retry. Request ids and traces differ between attempts.
_RETRY_IDENTITY_KEYS = (
    *("REMOTE_ADDR", "HTTP_X_FORWARDED_FOR", "HTTP_USER_AGENT"),
    *("PATH_INFO", "QUERY_STRING", "CONTENT_TYPE", "HTTP_X_SCOPE_ORGID"),
    *(f"HTTP_X_SYSLOG_{name.upper()}" for name in SYSLOG_NG),
)

T = TypeVar("T")


def store_batch(
    services: IngestServices,
    request: falcon.Request,
    response: falcon.Response,
    body_format: Format[Iterable[Item]],
    options: FormatOptions | None = None,
) -> BatchOutcome:
    """Parse and store the body of a request, set the response's headers, and return the outcome of each record.

    Without `options`, they are taken from the request's Content-Type and its `parse` parameter.
    """
    options = options or FormatOptions(request.content_type, reads_lines(request))
    batch = services.sink.store(
        body_format, body_of(request), _producer(services.topics, request), _with_formats(services, request, options)
    )
    set_headers(response, batch)
    return batch


def open_upload_with_random_keys(
    services: IngestServices, request: falcon.Request, body_format: Format[T], options: FormatOptions
) -> AbstractContextManager[tuple[Upload, T]]:
    """Like `open_upload`, but idempotency keys are not scoped by token, so a retry may use a new token."""
    producer = Producer("", _TopicChoice(services.topics, request).topic, request.context.timing)
    return services.sink.open(body_format, body_of(request), producer, _with_formats(services, request, options))


def open_upload(
    services: IngestServices, request: falcon.Request, body_format: Format[T], options: FormatOptions
) -> AbstractContextManager[tuple[Upload, T]]:
    """Return a context manager that reads and parses the body of a request, for a caller that stores it itself."""
    return services.sink.open(
        body_format, body_of(request), _producer(services.topics, request), _with_formats(services, request, options)
    )


@dataclass(frozen=True)
class SinkIntake:
    """Makes the messages of `POST /facade`; see `handler_dependencies.Intake`. `topics` are the declared ones."""

    sink: Sink
    topics: Collection[str]

    def message_of(self, request: falcon.Request) -> Message | Dropped:
        key = request.env.get("HTTP_IDEMPOTENCY_KEY")
        return self.sink.message_of(body_of(request), request.content_type, key, _producer(self.topics, request))

    def masked(self, stored: Message) -> Message:
        return self.sink.masked(stored)


def topic_of_write(services: IngestServices, request: falcon.Request) -> str:
    """Return the stored name of the topic for a write that has no Elasticsearch index; `default` is stored as "".

    Raises RequestError for an unusable `?topic=`, and UnavailableError if the choice falls on the token's first topic
    and this facade does not declare it.
    """
    return _TopicChoice(services.topics, request).topic("")


def set_headers(response: falcon.Response, batch: BatchOutcome) -> None:
    response.set_header("X-Logging-Node", ", ".join(batch.nodes))
    set_dropped_header(response, batch.dropped)
    if batch.cut:  # The protocols of Loki and Elasticsearch have no place for a warning.
        response.set_header(CUT_HEADER, str(len(batch.cut)))


def drop_conditions(services: IngestServices, request: falcon.Request) -> tuple[Condition, ...]:
    """Parse the request's `drop` parameters: queries for the records that must not be stored. Raises RequestError."""
    given = request.params.get("drop", [])
    queries = (given,) if isinstance(given, str) else tuple(given)
    if len(queries) > MOST_DROP_QUERIES:
        raise RequestError(f"drop may be given at most {MOST_DROP_QUERIES} times; join queries with OR")
    budget = TimeBudget(query_string.PARSE_S)  # for all queries together
    conditions = []
    for number, text in enumerate(queries, 1):
        try:
            with budget:
                conditions.append(parse_drop(text, has_topics=services.has_topics))
        except OverrunError as error:
            raise CostlyQueryError("the regular expressions of the drop queries take too long to compile") from error
        except RequestError as error:
            raise RequestError(f"drop query {number}: {error}") from error
    return tuple(conditions)


def reads_lines(request: falcon.Request) -> bool:
    """False if the lines of a POST are to be stored verbatim."""
    return request.params.get("parse") != "none"


def joins_lines(request: falcon.Request) -> bool | None:
    """The parameter `multiline`; None if it is not given. Raises RequestError."""
    if (value := request.params.get("multiline")) not in (None, "true", "false"):
        raise RequestError(f"multiline must be true, to join stack traces, or false, not {str(value)[:40]!r}")
    return None if value is None else value == "true"


def other_parameters(declared: Collection[str], request: falcon.Request, *, repeatable: str = "") -> dict[str, str]:
    """Return the query parameters other than `topic` and the one named `repeatable`, each with its single value.

    This is for routes that refuse unknown parameters. `declared` are the topics of this facade.

    Raises:
        RequestError: a parameter is repeated, or `topic` names no permitted topic.
    """
    given = dict(request.params)
    if repeatable:
        given.pop(repeatable, None)
    params = query_string.single(given)
    if "topic" in params:
        topics.resolve(declared, request, params.pop("topic"))
    return params


def _with_formats(services: IngestServices, request: falcon.Request, options: FormatOptions) -> FormatOptions:
    """Return `options` with the line formats by which the lines of this request are parsed.

    A line format describes the lines of one program. `?parse=haproxy` applies that format to all lines. With `auto`,
    the default, a format is chosen by each record's fields, among those that are configured or can be detected.

    Raises RequestError if `parse` names an unknown format.
    """
    catalog = services.sink.formats
    name = str(request.params.get("parse", "auto"))

    if not options.reads_lines:
        return replace(options, formats=VERBATIM)
    try:
        named = None if name == "auto" else catalog.named(name)
    except RequestError as error:
        raise RequestError(f"parse must be auto, or none to store lines verbatim, or name a format: {error}") from error

    # A field that all records get, such as `?field.service=web`, may already decide the format.
    return replace(options, formats=FormatChoice(catalog, named).within(options.default_fields))


def body_of(request: falcon.Request) -> Body:
    """Describe the body of a request, without reading it. A length of 0 stands for an unknown one."""
    return Body(request.bounded_stream.read, request.content_length or 0, request.env.get("HTTP_CONTENT_ENCODING"))


def _producer(declared: Collection[str], request: falcon.Request) -> Producer:
    """Describe the sender of a request. For a shipper, include the values by which its retries are recognised."""
    context = request.context
    topic_of = _TopicChoice(declared, request).topic
    if not context.route.serves_shipper(request.query_string):
        return Producer(context.client, topic_of, context.timing)

    # Two requests with the same body are the same delivery only if their token's topics, sender and URL agree too.
    source = (context.topics, *map(request.env.get, _RETRY_IDENTITY_KEYS))
    return Producer(context.client, topic_of, context.timing, request.env.get(PEER), source)


class _TopicChoice:
    """Chooses the topic of a write.

    It is the first of: `?topic=`, TENANT_HEADER, the index of a document, the first topic of the token, and `default`.

    The case of a header or an index is ignored. One that names no permitted topic is passed over, because shippers drop
    a batch after a 4xx.

    Args:
        declared: the stored names of the topics of this facade.
        request: the write.

    Raises:
        RequestError: `?topic=` is repeated, or names no permitted topic.
    """

    def __init__(self, declared: Collection[str], request: falcon.Request) -> None:
        self._declared = declared
        self._request = request
        self._by_index: dict[str, str] | None = None
        # The topic `default` is stored as "", so `any(declared)` is false if no other topic is configured. `?topic=` is
        # then ignored here; the routes that refuse unknown parameters have already checked it.
        given = request.params.get("topic") if any(declared) else None
        if isinstance(given, list):
            raise RequestError(f"topic is given {len(given)} times, but a message can be in only one topic")

        # `_named` is the topic that the request names, or None. An unusable topic is an error in the parameter, but is
        # ignored in Loki's tenant header, X-Scope-OrgID.
        if given is not None:
            self._named: str | None = topics.resolve(declared, request, given)
        else:
            header = request.env.get(_TENANT_KEY)
            self._named = topics.find(declared, request, header.lower()) if header else None

    def topic(self, index: str) -> str:
        """Return the stored name of the topic to write to. `index` is a document's Elasticsearch index, or "".

        Raises:
            UnavailableError: the choice falls on the token's first topic, and this facade does not declare it.
        """
        # The request itself has named a topic, in `?topic=` or in the tenant header.
        if self._named is not None:
            return self._named

        # An index selects the topic of the same name, if the client may write to that.
        if index:
            if self._by_index is None:
                self._by_index = {shown_name(topic): topic for topic in topics.permitted(self._declared, self._request)}
            if (name := index.lower()) in self._by_index:
                return self._by_index[name]
        token_topics = self._request.context.topics
        first: str = token_topics[0] if token_topics else ""  # "" is the stored name of `default`
        if first not in self._declared:  # not a 4xx: the shipper keeps its batch until the configuration is mended
            raise UnavailableError(f"the topic {first} of this token", f"this server has no [topics.{first}]")
        return first
