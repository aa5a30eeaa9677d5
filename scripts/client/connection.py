"""Sends the client's HTTP requests, with retries and failover between several servers.

It also validates the servers' URLs, separates credentials from them, chooses a proxy, and turns failed responses into
the client's errors. A *facade* is the HTTP server of a Threefold host.
"""

import base64
import contextlib
import http.client
import ipaddress
import json
import os
import re
import ssl
import sys
import time
import urllib.request
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from typing import Any, NamedTuple, NoReturn, TypeVar
from urllib.parse import unquote_to_bytes, urlsplit

import urllib3
from urllib3 import exceptions

from . import failover, slow_responses
from .backoff import Backoff
from .errors import (
    BrokenStreamError,
    HttpsRequiredError,
    IncompleteWarning,
    NoServerError,
    RefusedError,
    UnavailableError,
    UntrustedError,
)
from .failover import HEALTH_S, AbandonedError
from .suggestions import Suggestion

ANSWER_S = 15.0  # timeout of one attempt; a server answers within 10 s unless it is slow, which a health check tells
BACKOFF = Backoff(0.2, 5.0, jitter=0.5)  # between two rounds of attempts
AGAIN = (408, 429, 500, 502, 503, 504)  # These statuses are worth a retry.
NOT_DONE = (408, 429, 503)  # These mean that nothing was stored, unless the response names messages.
NO_SERVER = (502, 503, 504)  # A proxy answers a health check with these if it cannot reach the server.
PROBLEM_MEMBERS = frozenset(("type", "title", "status", "message"))  # Each error of a server has these.
EVENTS, LINES = "text/event-stream", "application/x-ndjson"
UNKNOWN_ISSUER = (18, 19, 20)  # OpenSSL's codes for a self-signed certificate or chain, and for a missing CA
PART_BYTES = 65_536  # limit of one read of a streamed response
ADMIN_TOKEN = "/etc/threefold/admin-token"  # noqa: S105 (`setup` writes this file; the client only names it)

Result = TypeVar("Result")
_Body = bytes | Iterator[bytes] | None


class Endpoint(NamedTuple):
    """A server: its URL without credentials, the headers that authenticate there, and its proxy or ""."""

    url: str
    headers: dict[str, str]
    proxy: str

    def __repr__(self) -> str:
        return redacted(self.url) + (f" (through the proxy {redacted(self.proxy)})" if self.proxy else "")


class Connection:
    """Sends requests to one server until it fails, then to the next. See `Client` for the arguments."""

    def __init__(
        self,
        urls: Sequence[str],
        token: str = "",
        *,
        ca_file: str | os.PathLike[str] | ssl.SSLContext | None = None,
        retry_s: float,
        proxy_loopback: bool = True,
        parse_float: Callable[[str], object] | None = None,
        pause_s: float = BACKOFF.first_s,
        sleep: Callable[[float], object] = time.sleep,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        # Each URL becomes an endpoint with its credentials and its proxy. A token wins over a password in the URL.
        bearer = {"Authorization": f"Bearer {token}"} if token else {}
        self._endpoints: list[Endpoint] = []
        for given in urls:
            url, basic = split_credentials(checked_url(given), "Authorization")
            self._endpoints.append(Endpoint(url, bearer or basic, proxy_for(url, loopback=proxy_loopback)))
        if not self._endpoints:
            raise ValueError("give the URL of a server, such as http://localhost:5000")

        # Choose the certificates to trust. The variable counts only if some URL uses HTTPS.
        if not ca_file and any(endpoint.url.startswith("https:") for endpoint in self._endpoints):
            ca_file = os.environ.get("FACADE_CA_FILE")
        self._ca_file: str | ssl.SSLContext | None = None
        if isinstance(ca_file, ssl.SSLContext):
            self._ca_file = ca_file
        elif ca_file:
            self._ca_file = os.path.realpath(ca_file)  # An unpickled copy reads it again, perhaps in another folder.
        self._context = _context(self._ca_file)
        self._proxy_loopback = proxy_loopback
        self.parse_float = parse_float
        self.on_incomplete: Callable[[str], object] = _warn_incomplete
        self._retry_s = retry_s
        self._backoff = replace(BACKOFF, first_s=pause_s, longest_s=max(pause_s, BACKOFF.longest_s))
        self._sleep = sleep
        self._clock = clock
        self._current = 0  # the index of the server that answered last
        self._head_start_s = failover.HEAD_START_S
        self._pools: dict[tuple[int, str], urllib3.PoolManager] = {}  # by process id and proxy

    def __repr__(self) -> str:
        return ", ".join(map(repr, self._endpoints))

    def __getstate__(self) -> dict[str, Any]:
        return vars(self) | {"_pools": {}, "_context": None}

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state, _context=_context(state["_ca_file"]))

    def answer(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
        *,
        may_repeat: bool = True,
        retry_s: float | None = None,
        timeout_s: float = ANSWER_S,
        is_patient: bool = True,
        meanwhile: Callable[[], object] | None = None,
    ) -> tuple[dict[str, Any], Mapping[str, str]]:
        """Send a request, with retries and failover, and return the JSON object and the headers of the response.

        Args:
            method: such as "GET".
            path: what follows the server's URL, with any query string.
            body: that of the request, or None.
            headers: are sent in addition to the credentials.
            may_repeat: if False, the request is not retried once a server may have received it.
            retry_s: for how long to retry; None for the connection's default.
            timeout_s: limits the wait for one response.
            is_patient: keep waiting after that timeout, as long as the server passes its health check.
            meanwhile: work to do while the server is busy. It may be called in each attempt, between sending the body
                and reading the response, and must not raise.

        Raises:
            RefusedError: the server refuses the request.
            UnavailableError: no server answers it.
        """

        def send(endpoint: Endpoint) -> tuple[dict[str, Any], Mapping[str, str]]:
            content: _Body = body
            all_headers = dict(headers or {})
            if body and meanwhile:
                content = _body_then_call(body, meanwhile)
                all_headers["Content-Length"] = str(len(body))  # urllib3 would send a generator with chunked coding.
            with slow_responses.waiting_while(partial(self._is_alive, endpoint) if is_patient else None):
                response = self._request(endpoint, method, path, content, all_headers, timeout_s=timeout_s)
            return _document(response, self.parse_float), response.headers

        return self._retry(send, retry_s, is_post=method == "POST", may_repeat=may_repeat)

    def lines(
        self,
        path: str,
        headers: Mapping[str, str],
        on_headers: Callable[[Mapping[str, str]], object] = lambda _: None,
        *,
        body: bytes | None = None,
        timeout_s: float = ANSWER_S,
    ) -> Iterator[str]:
        """Yield the lines of a streamed response as they arrive, after passing its headers to `on_headers`.

        A request with a `body` is a POST. `timeout_s` limits each wait for data.

        Raises:
            RefusedError: the server refuses the request.
            UnavailableError: no server answers it, or (BrokenStreamError) the response is incomplete.
        """
        method = "GET" if body is None else "POST"

        def send(endpoint: Endpoint) -> urllib3.BaseHTTPResponse:
            with slow_responses.waiting_while(partial(self._is_alive, endpoint)):
                response = self._request(
                    endpoint, method, path, body, headers, preload_content=False, timeout_s=timeout_s
                )
            is_stream = response.headers.get("Content-Type", "").startswith((EVENTS, LINES))
            if response.status != HTTPStatus.OK or not is_stream:
                with response:
                    document = _document(response)  # This raises the proper error for a status that means failure.
                    raise UnavailableError(str(document.get("message") or "the response is not a stream"))
            return response

        with self._retry(send, None) as response:
            on_headers(response.headers)
            rest = b""  # the start of a line whose end has not arrived
            try:
                while part := response.read1(PART_BYTES):
                    *lines, rest = (rest + part).split(b"\n")
                    yield from (line.decode().removesuffix("\r") for line in lines)
            except exceptions.HTTPError as error:
                raise BrokenStreamError(f"the response is incomplete: {_failure(error)}") from error

    @property
    def facades(self) -> int:
        return len(self._endpoints)

    @property
    def url(self) -> str:
        """The URL of the server that answered last, without credentials."""
        return self._endpoints[self._current].url

    def skip_facade(self) -> None:
        """Start the next request at the next server."""
        self._current = (self._current + 1) % self.facades

    @property
    def urls(self) -> list[str]:
        """The URLs of all servers, without credentials."""
        return [endpoint.url for endpoint in self._endpoints]

    def use_urls(self, urls: Sequence[str]) -> None:
        """Replace the servers while no request runs. New ones get the credentials of the current one.

        Raises:
            ValueError: a URL or its proxy is invalid; nothing has changed.
        """
        current = self._endpoints[self._current]
        known = {endpoint.url: endpoint for endpoint in self._endpoints}
        self._endpoints = [
            known.get(url) or Endpoint(url, current.headers, proxy_for(url, loopback=self._proxy_loopback))
            for url in map(checked_url, urls)
        ]
        self._current = self._endpoints.index(current) if current in self._endpoints else 0

    def authorities(self) -> list[dict[str, Any]]:
        """The CA certificates in `ca_file`, as `ssl` decodes them."""
        return self._context.get_ca_certs() if self._context else []

    def is_any_ready(self, timeout_s: float) -> bool:
        """True if a server says in time that it can store messages."""
        endpoints = {endpoint.url: endpoint for endpoint in self._endpoints}

        def is_ready(url: str, limit_s: float) -> bool:
            with contextlib.suppress(exceptions.HTTPError):
                response = self._request(endpoints[url], "GET", "/readyz", None, {}, total_s=limit_s)
                return response.status == HTTPStatus.OK
            return False

        return failover.any_passes(list(endpoints), is_ready, timeout_s)

    def pause(self) -> None:
        """Wait before reconnecting."""
        self._sleep(self._backoff.first_s)

    def close(self) -> None:
        """Close the connections; the next request opens new ones."""
        self._pools.clear()  # urllib3 closes a pool when its last request has ended

    def _retry(
        self,
        send: Callable[[Endpoint], Result],
        retry_s: float | None,
        *,
        is_post: bool = False,
        may_repeat: bool = True,
    ) -> Result:
        """Call `send` for one server after another until one succeeds, and return its result.

        If all fail, pause and start another round. The last round starts after `retry_s`, by default that of the
        connection. A silent server is abandoned for one that answers; see `failover`.

        Raises:
            RefusedError: a server refuses the request, so no other is asked; or no URL leads to a server.
            UnavailableError: the last failure. Unless the request `may_repeat`, it is raised as soon as a POST may have
                been stored.
        """
        # A server that is slow to connect is abandoned after a second, and normally gets more time in the next round. A
        # command without retries has no next round, so it gets a second attempt within the first. This does not apply
        # to the logging handler and the collector, which pass a `retry_s` and call again later.
        is_only_round = retry_s is None and self._retry_s <= failover.HEAD_START_S
        retry_s = self._retry_s if retry_s is None else retry_s
        slow: set[int] = set()  # the servers that get a second, longer attempt at the end of that round
        now_s = self._clock()
        ends_s = now_s + retry_s
        pauses = self._backoff.pauses()
        may_be_stored = False  # by any attempt so far
        failures: list[UnavailableError] = []
        # When each server may be asked next, by its index; `facades` is the number of servers. The dictionary's order
        # is the order of asking, which begins with the server that answered last.
        not_before_s = {(self._current + step) % self.facades: now_s for step in range(self.facades)}
        while True:
            due = [index for index, due_s in not_before_s.items() if due_s <= now_s]
            # An untrusted server is not asked again, so its failure counts for the later rounds too.
            failures = [earlier for earlier in failures if isinstance(earlier, UntrustedError)]
            while due:
                index = due.pop(0)
                try:
                    with self._attempt(self._endpoints[index], may_repeat=may_repeat, is_slow=index in slow):
                        result = send(self._endpoints[index])
                except RefusedError as error:
                    error.may_be_stored = may_be_stored
                    raise
                except (UnavailableError, exceptions.HTTPError) as error:
                    failure = error if isinstance(error, UnavailableError) else _failure(error)
                    not_before_s[index] = self._clock() + failure.retry_after_s
                    if _is_untrusted(error) or failure.retry_after_s > retry_s:
                        del not_before_s[index]  # Asking this server again within `retry_s` is useless.
                else:
                    self._current = index
                    self._head_start_s = failover.HEAD_START_S
                    return result
                # This server has failed. In a single round, one that was abandoned while connecting is tried once more
                # at the end.
                was_connecting = isinstance(failure, AbandonedError) and not failure.may_be_stored
                if is_only_round and was_connecting and index not in slow:
                    slow.add(index)
                    due.append(index)
                failure.args = (f"{self._endpoints[index]}: {failure}",)  # The text names the server.
                # Once any attempt may have stored the request, every later error says so too.
                may_be_stored |= is_post and failure.may_be_stored
                failure.may_be_stored = may_be_stored
                if may_be_stored and not may_repeat:
                    raise failure
                failures.append(failure)
                due = self._successor_first(due, failure)

            # The whole round has failed. Give up if the time is over, or if no server is worth asking again.
            self._refuse_if_no_server(failures)
            self._adapt_head_start(failures)
            now_s = max(now_s, self._clock())
            if now_s >= ends_s or not not_before_s:
                raise _most_informative([*failures, failure])
            # Wait for the pause of the back-off, and until some server's Retry-After is over, but not beyond the end.
            next_round_s = max(now_s + next(pauses), min(not_before_s.values()))
            next_round_s = min(next_round_s, ends_s)
            self._sleep(next_round_s - now_s)
            now_s = next_round_s

    def _attempt(
        self, endpoint: Endpoint, *, may_repeat: bool, is_slow: bool
    ) -> contextlib.AbstractContextManager[None]:
        """Return a context manager that aborts a request to `endpoint` if that server is silent and another answers.

        The request first runs for a "head start" before any health checks are sent. `is_slow` is set for the second
        attempt at a server that was slow to connect, and lengthens that time. With only one server, there is nowhere to
        fail over to, so the context manager does nothing.
        """
        endpoints = {server.url: server for server in (*self._endpoints, endpoint)}
        if len(endpoints) == 1:
            return contextlib.nullcontext()

        def answers_health_check(url: str) -> bool:
            status = self._health(endpoints[url])
            return status is not None and status not in NO_SERVER  # A proxy sends those if its server is down.

        other_urls = [url for url in endpoints if url != endpoint.url]
        return failover.Attempt(
            endpoint.url,
            other_urls,
            answers_health_check,
            head_start_s=failover.SLOW_LINK_S if is_slow else self._head_start_s,
            may_repeat=may_repeat,
            has_proxy=bool(endpoint.proxy),
        )

    def _refuse_if_no_server(self, failures: Sequence[UnavailableError]) -> None:
        """Fail at once if none of the URLs leads to Threefold, because they are then probably mistyped.

        `failures` are those of the latest round of attempts.
        """
        # NoServerError means that something else has answered at a URL, such as a proxy with a 404.
        if sum(isinstance(failure, NoServerError) for failure in failures) == len(self._endpoints):
            refusal = RefusedError(HTTPStatus.NOT_FOUND, str(failures[-1]))
            refusal.may_be_stored = failures[-1].may_be_stored
            raise refusal from failures[-1]

    def _adapt_head_start(self, failures: Sequence[UnavailableError]) -> None:
        """After a round in which all have failed, an abandoned server gets more time: it may be just far away."""
        if any(isinstance(failure, AbandonedError) for failure in failures):
            self._head_start_s = min(2 * self._head_start_s, ANSWER_S)

    def _successor_first(self, indexes: list[int], failure: UnavailableError) -> list[int]:
        """Reorder the indexes of the remaining servers, so that one which has passed a health check comes first."""
        if not isinstance(failure, AbandonedError):
            return indexes
        return sorted(indexes, key=lambda index: self._endpoints[index].url != failure.successor)

    def _is_alive(self, endpoint: Endpoint) -> bool:
        """True if a server passes a health check, which it does under any load."""
        return self._health(endpoint) == HTTPStatus.OK

    def _health(self, endpoint: Endpoint) -> int | None:
        """The status of a health check; None without a response."""
        with failover.unwatched(), slow_responses.waiting_while(None), contextlib.suppress(exceptions.HTTPError):
            return self._request(endpoint, "GET", "/livez", None, {}, timeout_s=HEALTH_S).status
        return None

    def _request(
        self,
        endpoint: Endpoint,
        method: str,
        path: str,
        body: _Body,
        headers: Mapping[str, str],
        *,
        preload_content: bool = True,
        timeout_s: float = ANSWER_S,
        total_s: float | None = None,
    ) -> urllib3.BaseHTTPResponse:
        """Send one HTTP request to one server, without retries or redirects.

        `timeout_s` limits each wait for data, and `total_s` the whole request.
        """
        if sys.is_finalizing() and not endpoint.proxy:
            return self._request_at_shutdown(endpoint.url, method, path, body, endpoint.headers | dict(headers))
        response = self._pool(endpoint.proxy).request(
            method,
            endpoint.url + path,
            body=body,
            headers=endpoint.headers | dict(headers),
            preload_content=preload_content,
            redirect=False,
            timeout=urllib3.Timeout(total=total_s, connect=ANSWER_S, read=timeout_s),
        )
        if reason := response.headers.get("X-Incomplete"):
            self.on_incomplete(reason)
        return response

    def _request_at_shutdown(
        self, url: str, method: str, path: str, body: _Body, headers: dict[str, str]
    ) -> urllib3.BaseHTTPResponse:
        """Send a request with `http.client` while the interpreter shuts down, as from a `__del__` method.

        Imports fail by then, and urllib3 has one in its code for responses.
        """
        parts = urlsplit(url)
        connection = http.client.HTTPConnection(parts.netloc, timeout=ANSWER_S)
        if parts.scheme == "https":
            connection = http.client.HTTPSConnection(parts.netloc, timeout=ANSWER_S, context=self._context)
        try:
            with contextlib.closing(connection):
                if attempt := failover.current_attempt.get():
                    attempt.connect(connection, connection.connect)
                connection.request(method, parts.path + path, body, headers)
                response = connection.getresponse()
                return urllib3.HTTPResponse(response.read(), dict(response.headers), response.status)
        except (OSError, http.client.HTTPException) as error:
            raise UnavailableError(str(error), may_be_stored=True) from error

    def _pool(self, proxy: str) -> urllib3.PoolManager:
        """Return this process's connection pool for a proxy ("" for none), creating it on first use.

        There is no lock, because a fork could copy it while it is held.
        """
        key = (os.getpid(), proxy)
        pool = self._pools.get(key)
        if pool is None:
            options: dict[str, Any] = {
                "retries": False,
                "maxsize": 8,
                "ssl_context": self._context,
            }
            if proxy:
                url, headers = split_credentials(proxy, "Proxy-Authorization")
                pool = urllib3.ProxyManager(url, proxy_headers=headers, **options)
            else:
                pool = urllib3.PoolManager(**options)
            pool.pool_classes_by_scheme = slow_responses.POOLS_BY_SCHEME
            self._pools[key] = pool
        return pool


def _warn_incomplete(reason: str) -> None:
    warnings.warn(reason, IncompleteWarning, stacklevel=2)


def _body_then_call(body: bytes, work: Callable[[], object]) -> Iterator[bytes]:
    """Yield the body as one chunk, then call `work`, so that it runs while the server processes the request.

    urllib3 resumes the generator after it has sent the chunk, and before it reads the response.
    """
    yield body
    work()


def _most_informative(failures: Sequence[UnavailableError]) -> UnavailableError:
    """Choose the failure to raise after all servers have failed: the last one that is informative.

    An abandoned attempt or a proxy's 404 is chosen only if there is nothing else. Unless the chosen failure is a
    server's own answer, a rejected certificate takes its place, because that problem does not end by itself.
    """
    last = failures[-1]
    informative = (error for error in reversed(failures) if not isinstance(error, AbandonedError | NoServerError))
    failure = next(informative, last)
    is_servers_answer = bool(failure.problem_type)
    if not is_servers_answer:
        failure = next((error for error in reversed(failures) if isinstance(error, UntrustedError)), failure)
    failure.may_be_stored = last.may_be_stored  # The last failure's flag covers all earlier attempts too.
    return failure


def _document(response: urllib3.BaseHTTPResponse, parse_float: Callable[[str], object] | None = None) -> dict[str, Any]:
    """The JSON object of a successful response, or of a batch in which only some messages are invalid.

    Raises:
        RefusedError: the request is wrong.
        UnavailableError: a retry may help.
    """
    status = response.status
    is_success = status < HTTPStatus.MULTIPLE_CHOICES
    try:
        document = {} if status == HTTPStatus.NO_CONTENT else json.loads(response.data, parse_float=parse_float)
    except ValueError:
        document = None

    # Threefold's own errors all have "type", "title", "status" and "message". A 404 without these comes from a proxy or
    # another program.
    is_our_error = isinstance(document, dict) and document.keys() >= PROBLEM_MEMBERS
    if status == HTTPStatus.NOT_FOUND and not is_our_error:
        raise NoServerError(
            f"a proxy or another program answered with 404 instead of Threefold: {response.data[:80]!r}"
        )
    if not isinstance(document, dict):  # a proxy may answer with anything
        _raise_failure(response, {"message": f"the response has no JSON object: {response.data[:80]!r}"})
    is_partly_invalid_batch = status == HTTPStatus.BAD_REQUEST and "results" in document
    if not (is_success or is_partly_invalid_batch):
        _raise_failure(response, document)
    return document


def _raise_failure(response: urllib3.BaseHTTPResponse, document: dict[str, Any]) -> NoReturn:
    """Raise UnavailableError for a failed response if a retry may help, and otherwise RefusedError."""
    status = response.status
    reason = _reason_with_advice(response, document)
    if "X-Https-Required" in response.headers:
        # The command line recognises a plain request to an HTTPS port by the type of this cause.
        raise RefusedError(status, reason) from HttpsRequiredError()

    # A successful status gets here only if the body is not JSON, as from a proxy.
    is_worth_retrying = status < HTTPStatus.MULTIPLE_CHOICES or status in AGAIN
    if not is_worth_retrying:
        raise RefusedError(status, reason, document.get("position"), Suggestion.of(document))

    # The statuses in NOT_DONE (408, 429, 503) mean that nothing was stored, unless the response names messages.
    names_messages = "uuid" in document or "results" in document
    raise UnavailableError(
        f"{status}: {reason}",
        problem_type=str(document.get("type", "")),
        may_be_stored=status not in NOT_DONE or names_messages,
        results=document.get("results", ()),
        retry_after_s=_retry_after_s(response),
    )


def _reason_with_advice(response: urllib3.BaseHTTPResponse, document: dict[str, Any]) -> str:
    """Return the server's reason for a failure, with advice after a redirect or for a missing token."""
    reason = str(document.get("message") or "the server gave no reason")
    if location := response.get_redirect_location():
        reason = f"the server redirects to {redacted(location)}; give the client the new URL"
    if response.status == HTTPStatus.UNAUTHORIZED and os.path.lexists(ADMIN_TOKEN):
        reason += (
            f". Set FACADE_TOKEN. The admin token of this machine's own host is in {ADMIN_TOKEN}, "
            "which `sudo threefold` uses only if its output goes to a terminal"
        )
    return reason


def _retry_after_s(response: urllib3.BaseHTTPResponse) -> float:
    """Return the seconds that the header Retry-After asks for, or 0 if it is missing or invalid."""
    try:
        return urllib3.Retry().get_retry_after(response) or 0.0
    except (exceptions.InvalidHeader, ValueError, OverflowError):
        return 0.0


def _context(ca_file: str | ssl.SSLContext | None) -> ssl.SSLContext | None:
    """Return an SSL context that trusts the certificates in `ca_file`, or None for the system's default."""
    if isinstance(ca_file, ssl.SSLContext):
        return ca_file
    try:
        return ssl.create_default_context(cafile=ca_file) if ca_file else None
    except OSError as error:
        raise ValueError(f"the file {ca_file} has no certificates: {error}") from error


def _is_untrusted(error: Exception) -> bool:
    """True if the certificate of the server was rejected, which no retry changes."""
    return any(isinstance(cause, ssl.SSLCertVerificationError) for cause in error.args)


def _failure(error: Exception) -> UnavailableError:
    """Convert an error of urllib3 into an UnavailableError with a readable reason and advice.

    Its `may_be_stored` is false only if the request certainly did not reach the server.
    """
    is_proxy = isinstance(error, exceptions.ProxyError)
    error = getattr(error, "original_error", error)  # A ProxyError wraps the actual error.

    reason = _readable_reason(error)
    if isinstance(error.__cause__, ConnectionRefusedError) and not is_proxy:
        failure = UnavailableError(
            "connection refused: the server (`threefold serve`) is stopped or still starting, or the URL is wrong"
        )
        failure.__cause__ = error.__cause__
        return failure

    # Add advice for common TLS errors. OpenSSL reports WRONG_VERSION_NUMBER if the port answers with plain HTTP.
    tls_error = next((cause for cause in (error, *error.args) if isinstance(cause, ssl.SSLError)), None)
    is_plain_port = getattr(tls_error, "reason", None) == "WRONG_VERSION_NUMBER"
    if isinstance(error, exceptions.ReadTimeoutError):
        reason = "there was no answer within the timeout"
    elif getattr(tls_error, "verify_code", None) in UNKNOWN_ISSUER:
        reason += "; to trust a private CA or a self-signed certificate, set FACADE_CA_FILE=ca.pem"
    elif is_plain_port:
        reason += "; this port does not serve HTTPS: use http://, or set [facade] tls_cert and tls_key"
    # Only a request that failed before the connection was established, including TLS, is certainly not stored.
    has_not_connected = isinstance(error, exceptions.ConnectTimeoutError | exceptions.NewConnectionError)
    if _is_untrusted(error):
        return UntrustedError(reason)
    return UnavailableError(reason, may_be_stored=not (has_not_connected or is_plain_port))


def _readable_reason(error: Exception) -> str:
    """Return the text of an error's cause, or else of its last argument.

    The text of a urllib3 error itself names pools and connections, which mean nothing to users.
    """
    if error.__cause__:
        return str(error.__cause__)
    if error.args:
        return str(error.args[-1])
    return str(error)


def split_urls(text: str) -> list[str]:
    """Split a list of URLs at blanks and commas; raises ValueError if that may have split a password."""
    # A comma inside `user:password@` does not split. A later part with an `@` but no scheme is probably the rest of a
    # password that has a blank.
    urls = re.findall(r"(?:\w+://[^\s/]*@)?[^\s,]+", text)
    if any("@" in url and not re.match(r"(?i)https?://", url) for url in urls[1:]):
        example = "http://user:password@localhost:5000, with a percent-encoded password"
        raise ValueError(f"expected URLs such as {example}, not {redacted(text)}")
    return urls


def checked_url(url: str) -> str:
    """Normalise a server's URL: add `http://` if it has no scheme, and remove a final `/` or `/facade`.

    Raises ValueError if it is invalid.
    """
    whole = url if "//" in url else f"http://{url}"
    try:
        parts = urlsplit(whole)
        is_valid = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:  # a port over 65,535, or half a pair of brackets
        is_valid = False
    if not is_valid or parts.query or parts.fragment:
        raise ValueError(f"expected a URL such as http://localhost:5000, not {redacted(url)}")
    return whole.rstrip("/").removesuffix("/facade")


def redacted(url: str) -> str:
    """A URL for an error message, without its credentials and its query. The URL need not be valid."""
    return re.sub(r"\?.*", "?...", re.sub(r"(?s)^(\w+://)?.*@", r"\1***@", url))


def split_credentials(url: str, header: str) -> tuple[str, dict[str, str]]:
    """The URL without user and password, and the header that carries them as Basic authentication, if it has any."""
    parts = urlsplit(url)
    credentials, _, host = parts.netloc.rpartition("@")
    secret = base64.b64encode(unquote_to_bytes(f"{parts.username}:{parts.password or ''}")).decode()
    return parts._replace(netloc=host).geturl(), {header: f"Basic {secret}"} if credentials else {}


def proxy_for(url: str, *, loopback: bool) -> str:
    """The proxy that HTTP_PROXY, HTTPS_PROXY, ALL_PROXY and NO_PROXY choose for a URL without credentials, or "".

    A URL on loopback gets a proxy only if `loopback` is true and the proxy is on loopback, too. A proxy on another
    machine could not reach the URL.

    Raises:
        ValueError: it is not an HTTP or HTTPS proxy.
    """
    parts = urlsplit(url)
    host = parts.hostname or ""
    proxies = urllib.request.getproxies()
    proxy = proxies.get(parts.scheme) or proxies.get("all")
    # `proxy_bypass` knows the names in NO_PROXY, but not networks such as 10.0.0.0/8.
    if not proxy or urllib.request.proxy_bypass(parts.netloc) or _in_networks(host, proxies.get("no", "")):
        return ""
    try:
        proxy = checked_url(proxy)
    except ValueError:
        if _is_loopback(host):
            return ""
        hint = f"use one such as http://proxy:3128, or add {host} to NO_PROXY"
        raise ValueError(f"the proxy {redacted(proxy)} is not supported: {hint}") from None
    if not _is_loopback(host):
        return proxy
    is_local_proxy = _is_loopback(urlsplit(proxy).hostname or "")
    return proxy if loopback and is_local_proxy else ""


def _is_loopback(host: str) -> bool:
    return host == "localhost" or _in_networks(host, "127.0.0.0/8,::1")


def _in_networks(host: str, networks: str) -> bool:
    """Check whether `host` is an IP address in one of these comma-separated networks, such as "10.0.0.0/8,::1"."""
    for network in networks.split(","):
        with contextlib.suppress(ValueError):  # a name
            if ipaddress.ip_address(host) in ipaddress.ip_network(network.strip(), strict=False):
                return True
    return False
