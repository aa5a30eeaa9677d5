"""Defines DSN keys, with which Sentry's SDKs send events, and the entries that add and revoke them.

An SDK is configured with a *DSN*, a URL of the form `https://KEY@HOST/PROJECT`. In a web page, everybody can read it.
So a key is not a token: it can only send events, for one service and into one topic, at a limited rate. As with tokens,
only its hash is stored.
"""

import re

from msgspec import Struct

from common.errors import RequestError

MAX_KEYS = 1_000
MAX_ORIGINS = 100
MAX_RATE = 1_000_000  # events per minute
SERVER_RATE = 6_000  # The default for a program on a server, in events per minute.
WEB_RATE = 600  # The default for web pages is lower, because anybody can use their key.
ANY_ORIGIN = "*"
WEB_TOPIC = "browser"  # The usual topic of keys for web pages, which `threefold setup` declares on a new host.

# Any scheme is allowed, because apps that embed a browser have origins such as capacitor://localhost.
_ORIGIN = re.compile(r"[a-z][a-z0-9+.-]{0,31}://((\*\.)?[a-z0-9._-]{1,253}|\[[0-9a-f:.]{2,45}\])(:[1-9][0-9]{0,4})?")
_DEFAULT_PORTS = {"http": ":80", "https": ":443"}


class DsnKey(Struct, frozen=True):
    """What the holder of a DSN may do.

    Attributes:
        name: identifies the key for people.
        sha256: the hash of the key that SDKs send.
        service: the service of all its records.
        topic: the stored name of the topic of all its records.
        rate: how many events per minute a server accepts with it.
        origins: the sites whose pages may use it. A key for a program on a server has none.
    """

    name: str
    sha256: str
    service: str
    topic: str
    rate: int
    origins: tuple[str, ...] = ()

    @property
    def project(self) -> str:
        """The number at the end of the DSN. It has six digits, because some SDKs parse it as a 32-bit integer."""
        return str(100_000 + int(self.sha256, 16) % 900_000)

    @property
    def is_for_web(self) -> bool:
        """True if web pages may use the key. It is then public, so anybody may be the sender."""
        return bool(self.origins)

    def allows_origin(self, origin: str) -> bool:
        """Check whether a page with this Origin header may use the key."""
        return any(_matches_origin(pattern, origin.lower()) for pattern in self.origins)


class DsnKeyEntry(Struct, frozen=True, omit_defaults=True, tag="dsn_key"):
    """The addition or the revocation of a DSN key for the whole cluster.

    These entries share an internal topic with those of tokens. They have another tag, so every release skips them when
    it reads tokens.

    Attributes:
        author: the token or user that made the entry; "" on a server without tokens.
    """

    key: DsnKey
    version: str
    author: str
    is_revoked: bool = False

    @property
    def credential_name(self) -> str:
        return self.key.name

    @property
    def name(self) -> str:
        """The name under which this entry is stored, such as `added/HASH`.

        A later entry replaces one with the same name. A revocation has another name, so that no addition can undo it.
        """
        return f"{'revoked' if self.is_revoked else 'added'}/{self.key.sha256}"


def parse_origin(text: str) -> str:
    """Convert an origin that a person has typed to the form in which browsers send it.

    For example, `HTTPS://Shop.Example:443/` becomes `https://shop.example`. Raises RequestError if it is invalid.
    """
    origin = text.lower().removesuffix("/")
    if origin != ANY_ORIGIN and not _ORIGIN.fullmatch(origin):
        raise RequestError(
            f"{text[:100]!r} is not an origin: give a URL without a path, such as https://shop.example or "
            f"https://*.shop.example, or {ANY_ORIGIN} for all sites"
        )
    scheme = origin.partition(":")[0]
    return origin.removesuffix(_DEFAULT_PORTS.get(scheme, ""))


def _matches_origin(pattern: str, origin: str) -> bool:
    """Check whether a page's origin matches an allowed one, such as `https://*.shop.example`.

    `pattern` has at most one `*`, which stands for any text.
    """
    if "*" not in pattern:
        return origin == pattern
    prefix, suffix = pattern.split("*")
    return origin.startswith(prefix) and origin.endswith(suffix)
