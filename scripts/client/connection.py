"""Requests to one of several facades, with retries."""

import contextlib
import json
import os
import random
import ssl
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, TypeVar
from urllib.parse import urlsplit

import urllib3

ANSWER_S = 15.0  # timeout of one request; a facade answers within 10 s
FIRST_PAUSE_S, LONGEST_PAUSE_S = 0.2, 5.0  # between two rounds of attempts; doubled each time
NO_CONTENT = 204
REDIRECT, WRONG = 300, 400  # statuses: the first after the good ones, and that of a batch with wrong messages
AGAIN = (408, 429, 500, 502, 503, 504)  # after which a request may succeed when it is sent again
NOT_DONE = (408, 429, 503)  # those that mean that nothing was stored, unless the answer names messages
EVENTS = "text/event-stream"
NO_OBJECT = "\0"  # no facade has a member of this name
PART_BYTES = 65_536  # limit of one read of a streamed answer

Result = TypeVar("Result")


class Error(Exception):
    """The root of the errors of this client; its text is one sentence.

    Attributes:
        may_be_stored: a message was sent, and nobody said what became of it. Sending it again may store it twice,
            unless it has the same `key`.
    """

    def __init__(self, reason: str, *, may_be_stored: bool = False) -> None:
        super().__init__(reason)
        self.may_be_stored = may_be_stored


class RefusedError(Error):
    """Raised when a facade refuses a request, so that sending it again cannot help; `status` is that of HTTP."""

    def __init__(self, status: int, reason: str) -> None:
        super().__init__(f"{status}: {reason}")
        self.status = status


class UnavailableError(Error):
    """Raised when no facade has answered well until the time for retries was over.

    `results` has what a facade said about each message of the last batch, if it did.
    """

    def __init__(self, reason: str, *, may_be_stored: bool, results: Sequence[dict[str, Any]] = ()) -> None:
        super().__init__(reason, may_be_stored=may_be_stored)
        self.results = results


class Connection:
    """Sends requests to one of some facades, until it cannot be reached, then to the next.

    Args:
        urls: of each facade: `http://HOST:PORT` or `https://HOST:PORT`, perhaps with a path before that of the request.
        token: a bearer token; "" for none.
        ca_file: certificates that an https server is checked against; None: those of this machine.
        retry_s: seconds for which a request is sent again.
        sleep, clock: wait some seconds, and seconds from any start.
    """

    def __init__(
        self,
        urls: Sequence[str],
        token: str = "",
        *,
        ca_file: str | None = None,
        retry_s: float,
        sleep: Callable[[float], object] = time.sleep,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._urls = [checked_url(url) for url in urls]
        if not self._urls:
            raise ValueError("give the URL of a facade, such as http://localhost:5000")
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}
        self._context = _context(ca_file) if ca_file else None
        self._retry_s = retry_s
        self._sleep = sleep
        self._clock = clock
        self._current = 0  # the place of the facade that answered last
        self._pools: tuple[int, urllib3.PoolManager] | None = None  # with the process that opened its connections

    def answer(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
        *,
        may_repeat: bool = True,
    ) -> tuple[dict[str, Any], Mapping[str, str]]:
        """The JSON object and the headers of a response.

        Unless it `may_repeat`, a request is not sent again once a facade may have received it.

        Raises:
            RefusedError: the facade refuses the request.
            UnavailableError: no facade answers it.
        """

        def send(url: str) -> tuple[dict[str, Any], Mapping[str, str]]:
            response = self._sent(method, url + path, body, headers or {})
            found = {} if response.status == NO_CONTENT else _object(response.data)
            return _checked(response.status, found), response.headers

        return self._try(send, is_post=method == "POST", may_repeat=may_repeat)

    def lines(self, path: str, headers: Mapping[str, str]) -> Iterator[str]:
        """The lines of a streamed answer as they arrive, until the connection ends or breaks.

        Raises:
            RefusedError: the facade refuses the request.
            UnavailableError: no facade answers it.
        """

        def send(url: str) -> urllib3.BaseHTTPResponse:
            response = self._sent("GET", url + path, None, headers, preload_content=False)
            if response.status >= REDIRECT or not response.headers.get("Content-Type", "").startswith(EVENTS):
                with response:
                    found = _object(response.data)
                    _checked(response.status, found)
                    raise _FailedError(str(found.get("message") or "the answer is no stream of events"))
            return response

        with self._try(send) as response, contextlib.suppress(urllib3.exceptions.HTTPError):
            rest = b""
            while part := response.read1(PART_BYTES):
                *lines, rest = (rest + part).split(b"\n")
                yield from (line.decode().removesuffix("\r") for line in lines)

    def close(self) -> None:
        """Close the connections; the next request opens new ones."""
        if self._pools:
            self._pools[1].clear()

    def _try(self, send: Callable[[str], Result], *, is_post: bool = False, may_repeat: bool = True) -> Result:
        """What `send` returns for the URL of a facade; each is tried, then all again after a pause, for `retry_s`."""
        ends_s, pause_s, may_be_stored = self._clock() + self._retry_s, FIRST_PAUSE_S, False
        first = self._current
        while True:
            for place in range(first, first + len(self._urls)):
                url = self._urls[place % len(self._urls)]
                try:
                    result = send(url)
                except _FailedError as error:
                    failure = error
                except urllib3.exceptions.HTTPError as error:
                    not_sent = urllib3.exceptions.NewConnectionError, urllib3.exceptions.ConnectTimeoutError
                    failure = _FailedError(_reason(error), may_be_stored=not isinstance(error, not_sent))
                else:
                    self._current = place % len(self._urls)
                    return result
                may_be_stored = may_be_stored or (is_post and failure.may_be_stored)
                if may_be_stored and not may_repeat:
                    break
            if (may_be_stored and not may_repeat) or self._clock() + pause_s > ends_s:
                raise UnavailableError(f"{url}: {failure}", may_be_stored=may_be_stored, results=failure.results)
            self._sleep(pause_s * random.uniform(0.5, 1.0))  # so that clients that failed together spread
            pause_s = min(2 * pause_s, LONGEST_PAUSE_S)

    def _sent(
        self, method: str, url: str, body: bytes | None, headers: Mapping[str, str], *, preload_content: bool = True
    ) -> urllib3.BaseHTTPResponse:
        return self._pool().request(
            method,
            url,
            body=body,
            headers=self._headers | dict(headers),
            preload_content=preload_content,
            redirect=False,
        )

    def _pool(self) -> urllib3.PoolManager:
        """The connections of this process: two must not share one. Without a lock, which a fork could copy."""
        if self._pools is None or self._pools[0] != os.getpid():
            pools = urllib3.PoolManager(timeout=ANSWER_S, retries=False, maxsize=8, ssl_context=self._context)
            self._pools = os.getpid(), pools
        return self._pools[1]


class _FailedError(Exception):
    """Raised for an answer after which another attempt may help; `results` are those of a batch."""

    def __init__(self, reason: str, *, may_be_stored: bool = False, results: Sequence[dict[str, Any]] = ()) -> None:
        super().__init__(reason)
        self.may_be_stored = may_be_stored
        self.results = results


def _checked(status: int, found: dict[str, Any]) -> dict[str, Any]:
    """The same answer if it is good, or has the results of a batch of which some messages are wrong.

    Raises:
        RefusedError: the request is wrong.
        _FailedError: another attempt may help.
    """
    if (status < REDIRECT and NO_OBJECT not in found) or (status == WRONG and "results" in found):
        return found
    reason = str(found.get(NO_OBJECT) or found.get("message") or "the facade gave no reason")
    if status >= REDIRECT and status not in AGAIN:
        raise RefusedError(status, reason)
    certain = status in NOT_DONE and not found.keys() & {"uuid", "results"}
    raise _FailedError(f"{status}: {reason}", may_be_stored=not certain, results=found.get("results", ()))


def checked_url(url: str) -> str:
    """The URL of a facade without a slash at its end, and without `/facade`; raises ValueError."""
    whole = url if "//" in url else f"http://{url}"
    try:
        parts = urlsplit(whole)
        is_valid = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:  # a port over 65,535, or half a pair of brackets
        is_valid = False
    if not is_valid or parts.query or parts.fragment:
        raise ValueError(f"the URL of a facade is such as http://localhost:5000, not {url}")
    return whole.rstrip("/").removesuffix("/facade")


def _context(ca_file: str) -> ssl.SSLContext:
    try:
        return ssl.create_default_context(cafile=ca_file)
    except (OSError, ssl.SSLError) as error:
        raise ValueError(f"the file {ca_file} has no certificates: {error}") from error


def _object(body: bytes) -> dict[str, Any]:
    """The JSON object of an answer; a proxy may answer with anything, which is then under NO_OBJECT."""
    try:
        found = json.loads(body)
    except ValueError:
        found = None
    return found if isinstance(found, dict) else {NO_OBJECT: f"the answer is no JSON object: {body[:80]!r}"}


def _reason(error: BaseException) -> str:
    """What an error of urllib3 says, without the names of its objects."""
    if isinstance(error, urllib3.exceptions.ReadTimeoutError):
        return f"there was no answer within {ANSWER_S:g} s"
    if isinstance(error.__cause__, ConnectionRefusedError):
        return "connection refused: no facade runs there; `threefold cluster up` starts a cluster"
    return str(error.__cause__ or (error.args[-1] if error.args else error))
