"""Defines `Route` and `Operation`, with which each feature declares its HTTP endpoints.

A route is one path, and an operation is one method of it. `facade.feature_wiring` collects all routes into one table,
from which routing, permission checks and the OpenAPI document are derived.
"""

from collections.abc import Callable, Mapping
from dataclasses import KW_ONLY, dataclass, field
from typing import Annotated, Any

from msgspec import Meta
from msgspec.structs import replace

from common.protocol.log_message import NAME_CHARACTERS, UUID
from common.protocol.requests_and_replies import PAGE_MESSAGES
from common.security.tokens import Scope
from common.settings import Limits
from common.topics import NAME as TOPIC_NAME
from facade import problem_details

Named = dict[str, tuple[Any, str]]  # Maps the name of a parameter or header to its type and its description.

# The types of parameters and headers that several features have.
TimeParameter = Annotated[  # other forms are taken, too: common.text.times
    str,
    Meta(
        extra_json_schema={
            "anyOf": [{"format": "date-time"}, {"pattern": "^1[0-9]{9}$"}, {"pattern": "^[1-9][0-9]{0,3}[smhdw]$"}]
        },
        examples=["2026-11-24T08:00:00Z", "1795507200", "1h"],
    ),
]
CursorParameter = Annotated[str, Meta(pattern=f"^({UUID})?$")]
NameParameter = Annotated[str, Meta(max_length=NAME_CHARACTERS)]
PageSize = Annotated[int, Meta(ge=1, le=PAGE_MESSAGES)]
NODE_HEADER: Named = {"X-Logging-Node": (str, "host:port of the logging node that answered")}
TOPICS: Named = {  # see `Operation.selects_topics`
    "topic": (
        Annotated[str, Meta(pattern=f"^{TOPIC_NAME}(,{TOPIC_NAME})*$", examples=["default"])],
        "Only messages of these topics, separated by commas; may be repeated",
    ),
}


@dataclass(frozen=True, slots=True)
class Operation:
    """One method of one path: its handler, its scope and its OpenAPI entry.

    Attributes:
        handler: called with `Services`, the request, the response and the path parameters.
        scope: what a token must allow; None if no token is needed.
        id: the name of the operation in generated clients; "" leaves it out of the OpenAPI document.
        summary: one line.
        answers: types of the bodies of successful responses, by status and media type.
        fails: statuses of error responses, besides those that every path has.
        body: types of the request body, by media type.
        example: a JSON body that works. Without one, the page /api invents a body with every property.
        verbose_scope: replaces `scope` if the request has the parameter `verbose`.
        query, headers: parameters of the request.
        required: the parameters in `query` that a request must have.
        response_headers: headers of successful responses.
        links: follow-up operations, with the pointers into the response that give their path parameters.
    """

    handler: Callable[..., None]
    scope: Scope | None
    id: str = ""
    summary: str = ""
    answers: Mapping[int, Mapping[str, Any]] = field(default_factory=dict)
    fails: tuple[int, ...] = ()
    body: Mapping[str, Any] = field(default_factory=dict)
    _: KW_ONLY
    example: Mapping[str, Any] = field(default_factory=dict)
    verbose_scope: Scope | None = None
    query: Named = field(default_factory=dict)
    headers: Named = field(default_factory=dict)
    required: tuple[str, ...] = ()
    response_headers: Named = field(default_factory=dict)
    links: Mapping[str, Mapping[str, str]] = field(default_factory=dict)

    @property
    def selects_topics(self) -> bool:
        """True if `?topic=` narrows the operation. Otherwise the scopes edit and admin need an unlimited token."""
        return self.scope is not Scope.WRITE and "topic" in self.query


@dataclass(frozen=True, slots=True)
class ErrorFormat:
    """The error responses of a protocol whose clients do not read problem documents.

    Attributes:
        encode: returns media type and body, given the request's content type, the status and the message.
        bodies: their types for the OpenAPI document, by media type.
    """

    encode: Callable[[str | None, int, str], tuple[str, bytes]]
    bodies: Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class PathRules:
    """How the servers and the middleware treat the paths of a protocol before routing, even those without a route.

    Attributes:
        covers: returns a true value for these paths.
        url_bytes: replaces the configured limit on the URL; 0 keeps it.
        body_factor: a body may be this many times over the limit, and is then truncated instead of refused. The handler
            gets `batch_bytes` plus one byte; that byte shows that the body was too large.
        ignores_trailing_slash: a path with one is routed like the path without it.
        public_prefix: is given if anybody may write at these paths. It returns the start of a path, which tells the
            senders apart. Their requests have a low priority, and logs omit the rest of the path, which may have a key.
        cross_origin: replaces the facade's cross-origin rules and its check of `Host`, so it suits only routes that
            have `authenticate`. It is called with `Services`, request and response, and raises an error to refuse.
        retries_503: False if the clients never repeat a request that got 503. They get no `Retry-After` with it.
        with_warning: returns the start of a JSON body with a warning in the place where the clients look for one.
    """

    covers: Callable[[str], object]
    _: KW_ONLY
    url_bytes: int = 0
    body_factor: int = 1
    ignores_trailing_slash: bool = False
    public_prefix: Callable[[str], str] | None = None
    cross_origin: Callable[..., None] | None = None
    retries_503: bool = True
    with_warning: Callable[[bytes, str], bytes] | None = None

    def limits(self, configured: Limits) -> Limits:
        """Return the limits on the URL and the headers of a request for one of these paths."""
        if not self.url_bytes:
            return configured
        return replace(configured, url_bytes=self.url_bytes, header_bytes=configured.header_bytes + self.url_bytes)


ORDINARY_RULES = PathRules(lambda _path: True)


class Route:
    """One path.

    Args:
        in_path: the parameters that the path has in braces.
        in_history: its requests count towards the rate and latency in `/v1/history`.
        unqueued: it is answered at once under any load. Only for paths without parameters.
        any_host: it is for probes. They use names and accounts of their own, so it is answered for every `Host`, and a
            host without tokens answers every account.
        offers_basic: its 401 also offers Basic authentication, without which some clients withhold their password.
        for_shippers: its clients are log shippers; or the parameter that only they use. See `serves_shipper`.
        takes_batches: under overload, the built-in server may refuse a large body itself, with a problem document.
        errors: the format of its errors; None for problem documents.
        authenticate: checks a credential that is not a token. It is called before the handler, with `Services`, the
            request and the path parameters, and raises an error to refuse the request. An operation whose scope is not
            None needs a token as well.
        rules: those of its protocol's paths; None for the ordinary ones.
        operations: by method in lower case; `get` also serves HEAD.
    """

    def __init__(
        self,
        *,
        in_path: Named | None = None,
        in_history: bool = False,
        unqueued: bool = False,
        any_host: bool = False,
        offers_basic: bool = False,
        for_shippers: bool | str = False,
        takes_batches: bool = False,
        errors: ErrorFormat | None = None,
        authenticate: Callable[..., None] | None = None,
        rules: PathRules | None = None,
        **operations: Operation,
    ) -> None:
        self.in_path = in_path or {}
        self.in_history = in_history
        self.unqueued = unqueued
        self.any_host = any_host
        self.offers_basic = offers_basic
        self.for_shippers = for_shippers
        self.takes_batches = takes_batches
        self.errors = errors
        self.authenticate = authenticate
        self.rules = rules
        self.operations = operations

    @property
    def is_documented(self) -> bool:
        """True if the OpenAPI document describes this path. It leaves out the operations that have no `id`."""
        return any(operation.id for operation in self.operations.values())

    def serves_shipper(self, query: str) -> bool:
        """Check whether a request with this query string comes from a log shipper.

        A shipper gets 503 instead of 408 for a slow request, and its retry is recognised as a duplicate.
        """
        return f"&{self.for_shippers}=" in f"&{query}" if isinstance(self.for_shippers, str) else self.for_shippers

    def operation(self, method: str) -> Operation:
        """Return the operation for an HTTP method.

        An undeclared method falls back to GET, or else to the first operation, so that it still gets a permission
        check.
        """
        operations = self.operations
        return operations.get(method.lower()) or operations.get("get") or next(iter(operations.values()))

    def scope(self, method: str, *, verbose: bool = False) -> Scope | None:
        """The scope that a request needs."""
        operation = self.operation(method)
        return operation.verbose_scope if verbose and operation.verbose_scope else operation.scope


Routes = Mapping[str, Route]  # by the template of the path


class PathRuleTable:
    """The PathRules that some routes declare."""

    def __init__(self, routes: Routes) -> None:
        self._rules = tuple(dict.fromkeys(route.rules for route in routes.values() if route.rules))

    def of(self, path: str) -> PathRules:
        """Return the rules for a raw path."""
        for rules in self._rules:
            if rules.covers(path):
                return rules
        return ORDINARY_RULES


def unqueued_paths(routes: Routes) -> frozenset[str]:
    """The paths that never wait in the queue of a server, such as those of health and status."""
    return frozenset(path for path, route in routes.items() if route.unqueued)


def route_of(routes: Routes, path: str) -> Route:
    """Find the route for a raw path without using Falcon's router, or return an empty Route.

    The HTTP server needs this to choose the error format when it rejects a request before the application sees it.
    """
    path = path.lstrip("/")
    folder, slash, _ = path.partition("/")
    # A route such as `/elastic/` stands for all paths below it, which may be templates.
    return routes.get(f"/{folder}{slash}") or routes.get(f"/{path}") or Route()


def error_response(
    routes: Routes, path: str, content_type: str | None, status: int, message: str
) -> tuple[list[tuple[str, str]], bytes]:
    """Return the headers and body for an error that the HTTP server itself sends, in the route's error format."""
    headers = dict(problem_details.headers(status, retries_503=PathRuleTable(routes).of(path).retries_503))
    body = problem_details.body(status, message, path=path)
    if errors := route_of(routes, path).errors:
        headers["Content-Type"], body = errors.encode(content_type, status, message)
    return list(headers.items()), body
