"""Protects the facade against cross-site requests and DNS rebinding, and provides its CORS headers.

Everything here is decided from request headers. This module does no I/O.
"""

import ipaddress
from collections.abc import Callable, Collection
from urllib.parse import urlsplit

from common.errors import CrossSiteError, MisdirectedError

Header = Callable[[str], str | None]  # returns a header of a request by its name; None if it is missing

# These methods change nothing, and a browser keeps their answers from pages of other sites.
SAFE_METHODS = ("GET", "HEAD", "OPTIONS")
ANY_HOST = "*"  # in `[facade] hosts`: every name is known
PREFLIGHT_S = 600  # how long a browser may keep the answer to a preflight request

_EXPOSED_HEADERS = (
    "Idempotent-Replayed, Link, Location, Retry-After, Server-Timing, X-Logging-Node, X-Request-ID, X-Truncated, "
    "X-Incomplete, X-Warning, ETag, X-Undo"
)
_ALLOWED_HEADERS = (
    "Accept, Authorization, Content-Encoding, Content-Type, Idempotency-Key, Last-Event-ID, traceparent, tracestate, "
    "X-Request-ID, X-Scope-OrgID, If-Match"
)
# These values of Sec-Fetch-Site mean a page of this facade, or the person's own request.
_SAME_SITE = ("same-origin", "none")


class Origins:
    """Decides which pages of other sites may use a facade, which a browser shows to somebody who can reach it.

    Such a page can send requests to `localhost:5000` (cross-site request forgery). It can also give its own name the
    address of this facade, and then read the answers (DNS rebinding). The first is recognised by the headers that
    browsers add, the second by the name in `Host`. Other clients, such as curl, send no such headers, and may use any
    name.

    Args:
        hosts: the names for which this facade answers browsers, besides loopback names; None: every name.
        any_address: every IP address is known, too, because the facade listens at a name or at all addresses of its
            machine. A name is needed for DNS rebinding, so this opens nothing.
        allowed: the origins of other sites whose pages may use this facade, such as `https://app.example`.
    """

    def __init__(
        self, hosts: Collection[str] | None = None, *, any_address: bool = False, allowed: Collection[str] = ()
    ) -> None:
        names = {host_name(host) for host in hosts or ()}
        self._hosts = None if hosts is None or ANY_HOST in names else names
        self._any_address = any_address
        self._allowed = {origin.lower() for origin in allowed}

    @property
    def others_allowed(self) -> bool:
        """True if pages of some other site may use this facade, so that answers differ between origins."""
        return bool(self._allowed)

    def check(self, method: str, header: Header, *, any_host: bool = False) -> None:
        """Raise an error if a page of another site may have caused a request.

        Args:
            method: in capitals.
            header: returns a header of the request; None if it is missing, as Host may be in HTTP/1.0.
            any_host: the route is answered for unknown hosts, too.

        Raises:
            MisdirectedError: the host is not known.
            CrossSiteError: a page of another site opens a WebSocket, or may change something.
        """
        if not has_browser_headers(header):
            return

        # DNS rebinding shows as an unknown name in Host.
        host = header("Host")
        must_know_host = not any_host and is_of_browser(header)
        if host is not None and must_know_host and not self._is_known(host_name(host)):
            raise MisdirectedError(
                f"this server does not answer browsers at the name {host[:100]!r}; add its name to `[facade] hosts`"
            )

        # Another site may send a safe request, because the browser keeps the answer from it. But browsers let any page
        # read a WebSocket.
        is_websocket = (header("Upgrade") or "").lower() == "websocket"
        if method in SAFE_METHODS and not is_websocket:
            return
        origin = header("Origin")
        if self.is_allowed(origin) or not is_cross_site(header):
            return
        raise CrossSiteError(
            f"the request comes from a page of another site, {(origin or 'which sent no Origin')[:100]}; "
            "`[facade] cors_origins` allows pages of other sites"
        )

    def is_allowed(self, origin: str | None) -> bool:
        """True for the origin of another site whose pages may use this facade."""
        return origin is not None and origin.lower() in self._allowed

    def _is_known(self, name: str) -> bool:
        """Check whether browsers may reach this facade under a host name or IP address. Loopback is always allowed."""
        if self._hosts is None or name in self._hosts or name == "localhost" or name.endswith(".localhost"):
            return True
        try:
            address = ipaddress.ip_address(name)
        except ValueError:
            return False
        return self._any_address or address.is_loopback


def cors_headers(origin: str) -> dict[str, str]:
    """The response headers that let a page of an allowed origin read the response."""
    return {"Access-Control-Allow-Origin": origin, "Access-Control-Expose-Headers": _EXPOSED_HEADERS}


def preflight_headers() -> dict[str, str]:
    """Return the response headers for a CORS preflight request from an allowed origin."""
    return {
        "Access-Control-Allow-Methods": "GET, HEAD, POST",
        "Access-Control-Allow-Headers": _ALLOWED_HEADERS,
        "Access-Control-Max-Age": str(PREFLIGHT_S),
    }


def host_name(host: str) -> str:
    """Extract the lower-case name from a Host header: `Logs.Example.:5000` gives `logs.example`."""
    if host.startswith("["):
        return host[1:].partition("]")[0].lower()
    name, colon, port = host.rpartition(":")
    has_port = colon and (port.isdecimal() or not port) and ":" not in name  # More colons mean an IPv6 address.
    return (name if has_port else host).rstrip(".").lower()


def is_of_browser(header: Header) -> bool:
    """True if a browser may have sent a request with these headers.

    Browsers always send Accept-Language, and a page cannot suppress it. Node's `fetch` sends it too, but it
    also sends Sec-Fetch-Mode without Sec-Fetch-Site, which no page can.
    """
    if header("Sec-Fetch-Mode") is not None and header("Sec-Fetch-Site") is None:
        return False
    return has_browser_headers(header)


def has_browser_headers(header: Header) -> bool:
    """Check whether a request has any header that is typical of browsers. Most other programs send none."""
    return any(header(name) is not None for name in ("Accept-Language", "Origin", "Referer", "Sec-Fetch-Site"))


def is_cross_site(header: Header) -> bool:
    """Check whether a browser sent the request on behalf of a page of another site.

    Sec-Fetch-Site decides if it is present. Otherwise Origin is compared with Host.
    """
    origin = header("Origin")
    fetch_site = header("Sec-Fetch-Site")
    if fetch_site is not None:
        return fetch_site not in _SAME_SITE
    return origin is not None and not _has_host(origin, header("Host"))


def _has_host(origin: str, host: str | None) -> bool:
    """True if an origin has the same host and port as a Host header."""
    try:
        return host is not None and urlsplit(origin).netloc.lower() == host.lower()
    except ValueError:
        return False
