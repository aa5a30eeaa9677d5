"""URLs of facades: validation, credentials, and the choice of a proxy."""

import base64
import contextlib
import ipaddress
import re
import urllib.request
from urllib.parse import unquote_to_bytes, urlsplit


def split_urls(text: str) -> list[str]:
    """Split a list of URLs at blanks and commas; raises ValueError if that may have split a password."""
    urls = re.findall(r"(?:\w+://[^\s/]*@)?[^\s,]+", text)
    if any("@" in url and not re.match(r"(?i)https?://", url) for url in urls[1:]):
        example = "http://user:password@localhost:5000, with a percent-encoded password"
        raise ValueError(f"expected URLs such as {example}, not {redacted(text)}")
    return urls


def checked_url(url: str) -> str:
    """The URL with a scheme, and without a final `/` or `/facade`; raises ValueError if it is invalid."""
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

    A URL on loopback has a proxy only with `loopback`, and only a local one: no other can reach it.

    Raises:
        ValueError: it is not an HTTP or HTTPS proxy.
    """
    parts, proxies = urlsplit(url), urllib.request.getproxies()
    proxy, host = proxies.get(parts.scheme) or proxies.get("all"), parts.hostname or ""
    if not proxy or urllib.request.proxy_bypass(parts.netloc) or _in_networks(host, proxies.get("no", "")):
        return ""
    try:
        proxy = checked_url(proxy)
    except ValueError:
        if _is_loopback(host):
            return ""
        hint = f"use one such as http://proxy:3128, or add {host} to NO_PROXY"
        raise ValueError(f"the proxy {redacted(proxy)} is not supported: {hint}") from None
    return "" if _is_loopback(host) and not (loopback and _is_loopback(urlsplit(proxy).hostname or "")) else proxy


def _is_loopback(host: str) -> bool:
    return host == "localhost" or _in_networks(host, "127.0.0.0/8,::1")


def _in_networks(host: str, networks: str) -> bool:
    for network in networks.split(","):
        with contextlib.suppress(ValueError):  # a name
            if ipaddress.ip_address(host) in ipaddress.ip_network(network.strip(), strict=False):
                return True
    return False
