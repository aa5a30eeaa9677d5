"""Marks a response whose reads may have lacked messages, because the log has started without some hosts.

The middleware does this for all routes. The reason goes into a header, and into the body if that is a JSON object,
because people see only the body. A handler that stores a verdict about the log asks `missing_nodes` first.
"""

from collections.abc import Callable, Generator
from contextlib import closing

import falcon
import msgspec

from common.client.read_your_writes import Session
from common.incomplete_log import why_incomplete

HEADER = "X-Incomplete"
_START = b'{"may_be_incomplete":'


def watch(request: falcon.Request, session: Session) -> None:
    """Let the response to a request be marked if any read in `session` is incomplete while the request runs."""
    request.context.missing_nodes = session.watch_missing()


def missing_nodes(request: falcon.Request) -> list[str]:
    """Return the nodes whose messages any read since the start of a request may have lacked."""
    watched: Callable[[], list[str]] | None = request.context.get("missing_nodes")
    return watched() if watched else []


def mark(request: falcon.Request, response: falcon.Response) -> None:
    """Mark a finished response. One that is compressed or streamed must have passed through `marked_chunks`."""
    if reason := _reason(request):
        response.set_header(HEADER, reason)
        if body := response.render_body():
            response.text = response.media = None
            response.data = _with_reason(body, request, response, reason)


def marked_chunks(
    request: falcon.Request, response: falcon.Response, chunks: Generator[bytes, None, None]
) -> Generator[bytes, None, None]:
    """Return the chunks of a body, with the reason in the first one if the reads so far may have been incomplete."""
    reason = _reason(request)

    def with_reason() -> Generator[bytes, None, None]:
        with closing(chunks):
            yield _with_reason(next(chunks, b""), request, response, reason)
            yield from chunks

    return with_reason() if reason else chunks


def _reason(request: falcon.Request) -> str:
    nodes = missing_nodes(request)
    return why_incomplete(nodes) if nodes else ""


def _with_reason(body: bytes, request: falcon.Request, response: falcon.Response, reason: str) -> bytes:
    """Put the reason first in a body that is a JSON object. Return any other body unchanged."""
    is_json = (response.content_type or falcon.MEDIA_JSON).startswith(("application/json", "application/problem+json"))
    if not is_json or not body.startswith(b'{"') or body.startswith(_START):
        return body
    if with_warning := request.context.rules.with_warning:
        body = with_warning(body, reason)
    return _START + msgspec.json.encode(reason) + b"," + body[1:]
