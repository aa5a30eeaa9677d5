"""The Falcon middleware and error handlers that every request passes through.

The middleware sets up tracing, applies the cross-origin rules, checks permissions and records metrics. The error
handlers turn exceptions into responses, normally problem documents (see `facade.problem_details`).
"""

import difflib
import time
from collections.abc import Mapping, Sequence
from functools import partial
from http import HTTPStatus
from typing import Any

import falcon
import structlog

from common.errors import (
    CrossSiteError,
    ForbiddenError,
    IsolatedHostError,
    MediaTypeError,
    MissingError,
    OutcomeUnknownError,
    OverloadError,
    PreconditionError,
    QueryError,
    RateError,
    ThreefoldError,
    UnauthenticatedError,
    UnavailableError,
)
from common.incomplete_log import why_incomplete
from common.security.tokens import Scope
from common.telemetry import logs, request_context, tracing
from common.telemetry.metrics import Timing
from facade import problem_details
from facade.api import incomplete_answers, query_string
from facade.api.handler_dependencies import Services
from facade.api.route_types import PathRuleTable, Route
from facade.auth.cross_site_protection import (
    Origins,
    cors_headers,
    is_cross_site,
    is_of_browser,
    preflight_headers,
)
from facade.client_disconnects import PEER
from facade.greenlet_scheduler import CONNECTION_CLOSED, connection_closed, is_abandoned

log = structlog.get_logger()

CLIENT_CLOSED = 499  # nginx's status for an abandoned request. It is only recorded, and never sent.

_NO_ROUTE = Route()
_MANAGING_SCOPES = (Scope.EDIT, Scope.ADMIN)


class Middleware:
    """Counts requests, checks their permission, and adds the headers that every response has.

    Args:
        services: has the metrics, and the credentials that decide which requests are allowed.
        origins: decides which pages of other sites may use this facade.
    """

    def __init__(self, routes: Mapping[str, Route], services: Services, origins: Origins) -> None:
        self._routes = routes
        self._origins = origins
        self._metrics = services.metrics
        self._access = services.access
        self._services = services
        self._rules = PathRuleTable(routes)

    def process_request(self, request: falcon.Request, response: falcon.Response) -> None:
        """Before routing: start the request's trace and timer, add common headers, and apply the cross-origin rules.

        Raises MissingError for an unknown path with a trailing slash, RequestError for a URL that is not in UTF-8, and
        the errors of `Origins.check`.
        """
        rules = request.context.rules = self._rules.of(request.path)
        if rules.ignores_trailing_slash and request.path not in self._routes:
            request.path = request.path.removesuffix("/")
        # A path with parameters is not found here. `process_resource` sets its route once Falcon has matched it.
        route = self._routes.get(request.path, _NO_ROUTE)
        request.context.route = route

        # Start the trace, which also gives the request its id, and then the timers.
        # This is faster than `get_header`, which raises and catches an exception for a missing header.
        header = request.env.get
        request.context.span = tracing.start_request(
            f"HTTP {request.method}", header("HTTP_X_REQUEST_ID"), header("HTTP_TRACEPARENT"), header("HTTP_TRACESTATE")
        )
        if context := request_context.current():
            response.set_header("X-Request-ID", context.request_id)
        response.set_headers(problem_details.SECURITY)
        request.context.timing = Timing()
        request.context.began_s = time.perf_counter()
        self._metrics.request_began()
        query_string.check_is_utf8(request.query_string)

        if rules.cross_origin:
            rules.cross_origin(self._services, request, response)
            return

        # Apply the cross-origin rules. If other sites are allowed, the response depends on Origin, which caches must
        # know.
        origin = header("HTTP_ORIGIN")
        if self._origins.others_allowed:
            response.append_header("Vary", "Origin")
        if origin and self._origins.is_allowed(origin):
            _allow_origin(request, response, origin)
        self._origins.check(request.method, request.get_header, any_host=route.any_host)
        if route is _NO_ROUTE and request.path.endswith("/"):
            raise MissingError(f"there is nothing at {request.path[:100]}: remove the trailing slash")

    def process_resource(self, request: falcon.Request, _response: Any, _resource: object, _params: Any) -> None:
        """Check the permission, and describe it in the context of the request.

        Handlers then find these attributes in `request.context`:

        - `principal`: the token or user; None for an anonymous request.
        - `client`: its name; "" for an anonymous request.
        - `topics`: the stored names of the topics that it may use; None for all.
        - `seal()`: returns the Seal that encrypts its positions in the log.
        - `must_end()`: True once the client has left or lost its permission, so that long work can stop.

        Raises: see `Access.check`; ForbiddenError if a limited token asks about the whole cluster; CrossSiteError if a
            page of another site posts to an operation of the scope edit or admin; IsolatedHostError if this host has
            restarted alone, and must not trust the client.
        """
        route = self._routes[str(request.uri_template)]
        request.context.route = route
        scope = route.scope(request.method, verbose="verbose" in request.params)
        # Make sure that recent revocations are known, which may need a read from the nodes. Unqueued routes such as the
        # status, and anonymous requests, skip that, so they are answered while the nodes are down.
        credential_logs = self._services.credential_logs(request.get_header)
        for credentials in credential_logs:
            credentials.is_in_use = True
            if scope and not route.unqueued:
                credentials.require_current()
        # The CORS preflight already keeps other sites from PUT and DELETE. It has to allow POST, so check that here.
        if scope in _MANAGING_SCOPES and request.method == "POST" and is_cross_site(request.get_header):
            raise CrossSiteError("a page on another site may not erase or manage alerts; use the command line")

        # Check the permission. `topics` is None unless the principal is limited to some topics. Such a principal may
        # use a managing operation only if that can be confined to topics.
        principal, topics = self._access.check(
            scope, request.get_header, request.remote_addr, request.env.get(PEER), is_probe=route.any_host
        )
        request.context.principal = principal
        request.context.topics = topics
        request.context.client = principal.unique_name if principal else ""
        if topics is not None and scope in _MANAGING_SCOPES and not route.operation(request.method).selects_topics:
            raise ForbiddenError(f"the {principal} is limited to topics, and this request covers all")
        request.context.seal = partial(self._access.seal, topics)

        # Any request that does more than send may depend on a log that is incomplete, so its response must say that. A
        # host that has restarted alone refuses most such requests, except probes, which have `any_host`.
        if scope not in (None, Scope.WRITE):
            incomplete_answers.watch(request, self._services.client.session)
            isolated_from = next((source.isolated_from for source in credential_logs if source.isolated_from), ())
            if isolated_from and not route.any_host and not self._access.is_allowed_in_isolation(principal):
                raise _refusal_in_isolation(isolated_from)

        # Let long work notice that the client has left, or that its permission was revoked in the meantime.
        closed = request.env.get(CONNECTION_CLOSED)
        connection_closed.set(closed)
        is_allowed = partial(self._access.is_allowed, scope if principal else None, request.get_header, topics)
        request.context.must_end = lambda: (closed is not None and closed.is_set()) or not is_allowed()

    def process_response(
        self, request: falcon.Request, response: falcon.Response, _resource: object, _succeeded: bool
    ) -> None:
        """Record the request's status and duration. For a stream, the duration ends at its first byte.

        It marks the response if a read during this request may have been incomplete. After a 413, it calls the function
        that the route may have left in `request.context.on_too_large`.
        """
        connection_closed.set(None)
        response.set_header("Server-Timing", request.context.timing.header())
        spent_s = time.perf_counter() - request.context.began_s
        incomplete_answers.mark(request, response)
        status = CLIENT_CLOSED if request.context.get("is_abandoned") else response.status_code
        if status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE and (on_too_large := request.context.get("on_too_large")):
            on_too_large()
        tracing.end_request(request.context.span, status)
        self._metrics.request_ended(
            request.method,
            # Falcon's `{name:path}` is labelled as `{name}`. A request without a route has None.
            request.uri_template and request.uri_template.replace(":path}", "}"),
            status,
            spent_s,
            in_history=request.context.route.in_history,
        )


def _refusal_in_isolation(missing_nodes: Sequence[str]) -> IsolatedHostError:
    return IsolatedHostError(
        "this host",
        "it has restarted alone, so it may not know of revoked tokens and erased messages. Until it meets another "
        "host, only an admin token of its own token file may read; `threefold tokens add rescue --scope admin` on this "
        f"host makes one. Meanwhile, {why_incomplete(missing_nodes)}",
    )


def _allow_origin(request: falcon.Request, response: falcon.Response, origin: str) -> None:
    """Add the CORS headers for an allowed origin. If the request is a preflight, answer it completely."""
    response.set_headers(cors_headers(origin))
    if is_preflight(request):
        response.set_headers(preflight_headers())
        response.status = falcon.HTTP_204
        response.complete = True


def is_preflight(request: falcon.Request) -> bool:
    """True if a browser asks whether a page of another site may send a request."""
    return request.method == "OPTIONS" and bool(request.get_header("Access-Control-Request-Method"))


def on_error(request: falcon.Request, response: falcon.Response, error: ThreefoldError, _params: Any) -> None:
    """Turn a ThreefoldError that a handler raised into an error response, and log it.

    Some errors add members to the body, such as the position of a syntax error, or headers such as Retry-After.
    """
    extra_members: dict[str, object] = {"uuid": error.message_id} if isinstance(error, OutcomeUnknownError) else {}
    if isinstance(error, QueryError):
        extra_members |= {"position": error.position, **error.advice}
    if isinstance(error, PreconditionError):
        extra_members["etags"] = error.etags

    # Log the error. A read that ended because its client has left is not a failure.
    status = problem_details.status_of(error)
    was_cancelled = isinstance(error, UnavailableError) and is_abandoned()
    if was_cancelled and request.context.route.scope(request.method) is Scope.READ:  # A write is never cancelled.
        request.context.is_abandoned = True
        log.info("request abandoned by its client", status=CLIENT_CLOSED)
    elif _is_logged(request, error):
        _log_failure(error, status)

    # Write the body, and add the headers that tell the client how to recover.
    set_error(request, response, error, **extra_members)
    response.set_headers(error.response_headers)
    match error:
        # Their own pause replaces the usual one, which some clients do not get.
        case RateError() | OverloadError() if error.retry_after_s and response.get_header("Retry-After"):
            response.set_header("Retry-After", str(error.retry_after_s))
        case UnauthenticatedError() if request.context.route.offers_basic and not is_of_browser(request.get_header):
            # Some shippers send their password only after this challenge. A browser must not get it, because it would
            # prompt for a password and keep it.
            response.append_header("WWW-Authenticate", 'Basic realm="threefold"')
        case ForbiddenError():
            response.set_header("WWW-Authenticate", 'Bearer realm="threefold", error="insufficient_scope"')
        # Only if the encoding was the problem. Otherwise clients would needlessly change it.
        case MediaTypeError() if error.codings:
            response.set_header("Accept-Encoding", ", ".join(error.codings))


def on_defect(request: falcon.Request, response: falcon.Response, error: Exception, _params: Any) -> None:
    """Log an unexpected exception, and answer 500 without its details."""
    if _is_logged(request, error):
        log.error("unexpected exception in a request", exc_info=error)
    set_problem(request, response, 500, "internal error")


def _log_failure(error: ThreefoldError, status: int) -> None:
    """Log a failed request: as a warning during an outage, as an error for any other 5xx, and otherwise as info."""
    # These occur briefly after a restart or a network split. Clients retry, and the status reports a real outage.
    if isinstance(error, UnavailableError | OutcomeUnknownError):
        log.warning("request failed", status=status, reason=error)
    elif status >= HTTPStatus.INTERNAL_SERVER_ERROR:
        log.error("request failed", status=status, reason=error)
    else:
        log.info("request refused", status=status, reason=error)


def _is_logged(request: falcon.Request, error: Exception) -> bool:
    """Check whether a failed request should be logged.

    Failed reads always are. For a write, or an unknown path that may be meant for one, `logs.should_log_failure`
    decides, and suppresses most errors.
    """
    route = request.context.route
    may_be_write = (
        route is _NO_ROUTE or route.scope(request.method) is Scope.WRITE or request.context.rules.public_prefix
    )
    return not may_be_write or logs.should_log_failure(type(error))


def on_http_error(
    paths: Sequence[str], request: falcon.Request, response: falcon.Response, error: falcon.HTTPError
) -> None:
    """Respond to one of Falcon's own errors. For an unknown path, suggest the most similar one in `paths`."""
    match error:
        case falcon.HTTPNotFound():
            similar_paths = difflib.get_close_matches(request.path, paths, n=1)
            message = f"there is nothing at {request.path[:100]}"
            if similar_paths:
                message += f"; did you mean {similar_paths[0]}?"
        case falcon.HTTPMethodNotAllowed():
            message = f"{request.method} is not allowed for {request.path}"
        case _:
            message = error.description or error.title or ""
    set_problem(request, response, error.status_code, message)


def set_error(request: falcon.Request, response: falcon.Response, error: ThreefoldError, **more: Any) -> None:
    """Turn a response into the problem document of an error; `more` are further members."""
    set_problem(
        request, response, problem_details.status_of(error), str(error), kind=problem_details.type_of(error), **more
    )


def set_problem(
    request: falcon.Request,
    response: falcon.Response,
    status: int,
    message: str,
    *,
    kind: str = problem_details.ABOUT_BLANK,
    **more: Any,
) -> None:
    """Turn a response into an error: a problem document, unless the route has its own error format.

    `kind` is the URI of the problem's type, and `more` adds members to the JSON body.
    """
    response.status = falcon.code_to_http_status(status)
    response.data = problem_details.body(status, message, path=request.path, kind=kind, **more)
    response.set_headers(problem_details.headers(status, retries_503=request.context.rules.retries_503))
    if errors := request.context.route.errors:
        response.content_type, response.data = errors.encode(request.content_type, status, message)
