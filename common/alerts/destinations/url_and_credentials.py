"""Holds the URL and credentials of an alert destination, and removes these secrets from error messages."""

import base64
import re
import ssl
from typing import NamedTuple
from urllib.parse import quote, unquote, urlsplit

from common.alerts.destinations.rendering import plain

DEFAULT_PORTS = {"http": 80, "https": 443, "smtp": 25, "smtps": 465}
STARTTLS_PORT = 587
REASON_BYTES = 300
SECRET_CHARACTERS = 6  # a shorter part of a URL, such as "api", is not a secret by itself


class DestinationAccess(NamedTuple):
    """The secrets of a destination, and the certificates that it trusts; `tls` is None without encryption."""

    url: str
    tls: ssl.SSLContext | None
    token: str = ""
    user: str = ""
    password: str = ""

    @property
    def address(self) -> tuple[str, int]:
        """Return the host and the port of the URL. The default port depends on the scheme, and for SMTP on STARTTLS."""
        parts = urlsplit(self.url)
        is_starttls = parts.scheme == "smtp" and self.tls is not None
        default_port = STARTTLS_PORT if is_starttls else DEFAULT_PORTS[parts.scheme]
        return parts.hostname or "", parts.port or default_port

    @property
    def basic(self) -> str:
        """The credentials for HTTP basic authentication."""
        return _base64(f"{self.user}:{self.password}")

    def redacted(self, reason: str) -> str:
        """Return a server's error text as one short line, with every secret replaced by `***`.

        It covers the URL and its longer parts, the token and the password, whether plain, URL-encoded or in base64.
        """
        # Replace the longest first, so that no part of a secret remains because a shorter one was inside it.
        for secret in sorted(self._secret_spellings(), key=len, reverse=True):
            reason = reason.replace(secret, "***")
        return plain(" ".join(reason.split()), REASON_BYTES)

    def _secret_spellings(self) -> set[str]:
        """Return every text by which a server's response could reveal a secret."""
        # A webhook's secret is often one segment of its path or one value of its query, and a server may quote just
        # that. Short parts, such as `api`, are not secrets, and masking them would garble the text.
        url = urlsplit(self.url)
        url_parts = [url.path, url.query, *re.split("[/&=]", f"{url.path}/{url.query}")]
        secrets = [self.url, self.token]
        secrets += [part for part in url_parts if len(part) >= SECRET_CHARACTERS]
        if self.password:
            smtp_plain_login = _base64(f"\0{self.user}\0{self.password}")
            secrets += [self.password, self.basic, _base64(self.password), smtp_plain_login]

        spellings = set[str]()
        for secret in secrets:
            spellings.update((secret, unquote(secret), quote(secret, safe="", errors="replace")))
        return spellings - {""}


def _base64(text: str) -> str:
    return base64.b64encode(text.encode(errors="surrogateescape")).decode()
