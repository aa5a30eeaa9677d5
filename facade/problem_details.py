"""Builds the bodies and headers of HTTP error responses, as RFC 9457 "problem documents".

The route `/facade` has a simpler form, with `status: failure` and `message`. Every problem document also has the
request id and the trace, so that the request can be found in the logs.
"""

import functools
import http
import json
import re
from collections.abc import Mapping
from typing import Any

from common.errors import (
    ChangedMatchesError,
    CostlyQueryError,
    CrossSiteError,
    ForbiddenError,
    KeyConflictError,
    MediaTypeError,
    MisdirectedError,
    MissingError,
    NotErasableError,
    OutcomeUnknownError,
    OverloadError,
    PreconditionError,
    QueryError,
    RateError,
    RequestError,
    TableLimitError,
    ThreefoldError,
    TooLargeError,
    UnauthenticatedError,
    UnavailableError,
)
from common.telemetry import request_context

MEDIA_TYPE = "application/problem+json"
RETRY_AFTER_S = 1  # The usual pause after a 503. A killed node interrupts for less, and a restarted cluster for 6 s.

SECURITY = (  # headers of every response; the web pages have their own policy
    ("X-Content-Type-Options", "nosniff"),
    ("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'"),
    ("Referrer-Policy", "no-referrer"),
)

STATUS: dict[type[ThreefoldError], int] = {
    RequestError: 400,
    QueryError: 400,
    CostlyQueryError: 400,
    TableLimitError: 400,
    UnauthenticatedError: 401,
    ForbiddenError: 403,
    CrossSiteError: 403,
    NotErasableError: 403,
    MissingError: 404,
    ChangedMatchesError: 409,
    PreconditionError: 412,
    TooLargeError: 413,
    MediaTypeError: 415,
    MisdirectedError: 421,
    KeyConflictError: 422,
    RateError: 429,
    UnavailableError: 503,
    OutcomeUnknownError: 503,
    OverloadError: 503,
}


TYPE = "urn:problem-type:threefold:"
ABOUT_BLANK = "about:blank"
PLAIN_PATH = "/facade"  # the route of `plain_text_endpoint`


def status_of(error: ThreefoldError) -> int:
    """The HTTP status of an error or of its nearest base class; 500 for an error without one."""
    return next((STATUS[kind] for kind in type(error).__mro__ if kind in STATUS), 500)


def type_of(error: ThreefoldError) -> str:
    """The type URI of an error: TYPE with the name of its class, such as `outcome-unknown` for OutcomeUnknownError."""
    return TYPE + re.sub("(?<=[a-z])(?=[A-Z])", "-", type(error).__name__.removesuffix("Error")).lower()


def body(status: int, message: str, *, path: str = "", kind: str = ABOUT_BLANK, **more: Any) -> bytes:
    """Encode an error as the JSON of a problem document, with the current request's id and trace.

    Args:
        status: the HTTP status.
        message: one sentence: what is wrong, and what is allowed.
        path: the path of the request. PLAIN_PATH gets the simpler form.
        kind: the type URI; `about:blank` if the status says everything.
        more: further members, such as the `uuid` of a message that may still be stored.
    """
    title = http.HTTPStatus(status).phrase
    members: dict[str, Any]
    if path == PLAIN_PATH:
        members = {"type": ABOUT_BLANK, "title": title, "status": "failure", "message": message}
    else:
        members = {"type": kind, "title": title, "status": status, "detail": message, "message": message}
    context = request_context.current()
    if context:
        members |= context.fields()
    return _to_json(members | more).encode("utf-8", "replace")


def headers(status: int, *, retries_503: bool = True) -> list[tuple[str, str]]:
    """Return the headers of an error response: its Content-Type, and Retry-After or WWW-Authenticate if needed.

    `retries_503` says whether the client repeats a request that got 503.
    """
    result = [("Content-Type", MEDIA_TYPE)]
    match status:
        case http.HTTPStatus.SERVICE_UNAVAILABLE if not retries_503:
            pass
        case http.HTTPStatus.SERVICE_UNAVAILABLE | http.HTTPStatus.TOO_MANY_REQUESTS:
            result.append(("Retry-After", str(RETRY_AFTER_S)))
        case http.HTTPStatus.UNAUTHORIZED:
            result.append(("WWW-Authenticate", 'Bearer realm="threefold"'))
    return result


def refusal(path: str, request_headers: Mapping[str, str], message: str, retry_after_s: int = RETRY_AFTER_S) -> bytes:
    """Return the raw bytes of a complete 503 response for an overloaded server. The connection stays open.

    `request_headers` holds the request's headers, with names such as X_REQUEST_ID. A `retry_after_s` of 0 leaves that
    header out.
    """
    context = request_context.from_headers(request_headers.get("X_REQUEST_ID"), request_headers.get("TRACEPARENT"))
    content = body(503, message, path=path, kind=TYPE + "overload", **context.fields())
    return b"%bContent-Length: %d\r\nX-Request-ID: %b\r\n\r\n%b" % (
        _refusal_prefix(retry_after_s),
        len(content),
        context.request_id.encode(),
        content,
    )


@functools.cache
def _refusal_prefix(retry_after_s: int) -> bytes:
    """Return the status line and the fixed headers of that response."""
    pause = [("Retry-After", str(retry_after_s))] if retry_after_s else []
    header_lines = map(": ".join, (("Content-Type", MEDIA_TYPE), *pause, *SECURITY))
    return "".join(f"{line}\r\n" for line in ("HTTP/1.1 503 Service Unavailable", *header_lines)).encode()


_to_json = json.JSONEncoder(ensure_ascii=False).encode  # json.dumps makes an encoder each time
