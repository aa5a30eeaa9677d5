"""Makes one HTTP request to an alert destination, and turns an error response into a readable reason."""

import contextlib
import json
import logging
import re
import ssl
import time
from collections.abc import Iterator, Mapping
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from http.client import responses
from typing import NamedTuple
from urllib.parse import urlsplit

from common import VERSION
from common.alerts.destinations.threads_with_timeout import DeliveryAttempt

LONGEST_WAIT_S = 3_600.0  # limit on Retry-After, so that a wrong one cannot use up the day of retries
REASON_BYTES, REASON_S = 16_384, 1.0  # limits on reading the body of a refusal
_REASON_KEYS = (
    "code",
    "description",
    "message",
    "msg",
    "error",
    "errors",
    "detail",
    "reason",
    "title",
    "parameters",
    "migrate_to_chat_id",
)

# Before version 8, Discord's API gives `retry_after` and `Retry-After` in whole milliseconds. The URLs that its app
# hands out name no version, and then get version 6. A number with a decimal point is always in seconds.
_EARLY_DISCORD_API = re.compile(r"/api/(?:v[1-7]/)?webhooks/")

logging.getLogger("urllib3.connection").disabled = True  # it logs the URL if a response has a malformed header


class Response(NamedTuple):
    """The outcome of a request.

    Attributes:
        refusal: the status and the server's reason, which may repeat a secret; "" for a 2xx.
        date_ms: the server's time; 0 if it is unknown.
    """

    status: int
    refusal: str = ""
    retry_after_s: float = 0.0
    date_ms: int = 0


def request(
    attempt: DeliveryAttempt,
    method: str,
    url: str,
    *,
    tls: ssl.SSLContext | None,
    headers: Mapping[str, str] | None = None,
    body: bytes | None = None,
) -> Response:
    """Send one request and return its outcome. The body is read only if the status is not 2xx, and only its start."""
    from urllib3.connection import HTTPConnection  # noqa: PLC0415 (most processes never send a notification)
    from urllib3.exceptions import HTTPError  # noqa: PLC0415

    parts = urlsplit(url)
    host, port = parts.hostname or "", parts.port or (443 if tls else 80)
    target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    headers = {"Host": parts.netloc, "User-Agent": f"threefold/{VERSION}", "Connection": "close", **(headers or {})}
    with contextlib.closing(HTTPConnection(host, port, timeout=None)) as connection:  # the attempt has the limit
        # The attempt opens the socket, with TLS if required, so that it can enforce its time limit.
        connection.sock = sock = attempt.connect(host, port, tls)
        connection.request(method, target, body, headers, preload_content=False, decode_content=False)
        with contextlib.closing(connection.getresponse()) as response:
            date_s = _date_s(response.headers.get("Date", ""))
            if HTTPStatus.OK <= response.status < HTTPStatus.MULTIPLE_CHOICES:
                return Response(response.status, date_ms=int(1_000 * date_s))
            # The request was refused. The start of the body usually says why.
            answer = b""
            with contextlib.suppress(OSError, HTTPError):  # the status alone must do then
                sock.settimeout(REASON_S)
                answer = response.read(REASON_BYTES)
            retry_after = response.headers.get("Retry-After", "")
            text = answer.decode(errors="replace")
            return _refusal(response.status, retry_after, text, date_s or time.time(), parts.path)


def _refusal(status: int, retry_after: str, body: str, now_s: float, path: str) -> Response:
    """Describe an error response: its status, the reason in its body, and how long to wait before a retry."""
    try:
        document = json.loads(body)
        reason = "; ".join(_reasons(document))
    except (ValueError, RecursionError):
        # Plain text is the reason as it is. A web page or truncated JSON would only be noise.
        document, reason = None, "" if body.lstrip().startswith(("<", "{")) else body
    match document:
        case {"retry_after": int(milliseconds)} if _EARLY_DISCORD_API.search(path):
            retry_after = f"{milliseconds}e-3"  # A division would overflow for a huge number.
        case {"retry_after": seconds} | {"parameters": {"retry_after": seconds}}:  # Discord and Telegram say it here
            retry_after = str(seconds)
    text = f"the destination answered {status} {responses.get(status, '')}".strip()
    if status < HTTPStatus.BAD_REQUEST:
        text += "; redirects are not followed, so configure the final URL"
    elif reason.strip():
        text += f": {reason.strip()}"
    return Response(status, text, min(max(0.0, _wait_s(retry_after, now_s)), LONGEST_WAIT_S))


def _reasons(document: object) -> Iterator[str]:
    """Yield the explanations in a JSON error. Other properties are left out, because they may repeat the request."""
    match document:
        case dict():
            yield from _reasons([document.get(key) for key in _REASON_KEYS])
        case list():
            for part in document:
                yield from _reasons(part)
        case str() | int():
            yield str(document)


def _wait_s(retry_after: str, now_s: float) -> float:
    """The seconds that a Retry-After header asks for, as a number or a date; negative if it is neither.

    A date is by the server's clock, so `now_s` should be too.
    """
    try:
        return float(retry_after)
    except ValueError:
        return _date_s(retry_after) - now_s


def _date_s(header: str) -> float:
    """An HTTP date in seconds since 1970; 0 if it is none."""
    try:
        return parsedate_to_datetime(header).timestamp()
    except (ValueError, OverflowError):
        return 0.0
