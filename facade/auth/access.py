"""Decides whether a request is allowed: it authenticates the client, checks its scope and limits its rate.

This module does no I/O. A `header` argument is a function that returns a request header by name, or None. A `peer` is
the other end of the request's connection, or None if the HTTP server does not tell.
"""

import base64
import math
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from typing import NamedTuple

from common.errors import ForbiddenError, RateError, UnauthenticatedError
from common.security.tokens import Scope, Token, Tokens
from facade.auth import cookie
from facade.auth.cross_site_protection import Header, is_cross_site
from facade.auth.local_accounts import LocalPeer, why_not_owner
from facade.auth.principal import Principal
from facade.auth.read_position_encryption import Seal
from facade.auth.sso import REQUIRE_HEADER, SECRET_HEADER, SingleSignOn

SIGNED_IN_STREAM_S = 180  # A browser's live stream lasts at most this long: a sign-out shows only in a new request.


class Permit(NamedTuple):
    """The client of an allowed request.

    Attributes:
        principal: its token or user; None if the request needs none.
        topics: the stored names of the topics that the request may use; None for all.
    """

    principal: Principal | None = None
    topics: tuple[str, ...] | None = None


class Access:
    """Checks the requests of one facade. Without `tokens` and `sso`, it requires no authentication by itself.

    Args:
        tokens: the tokens of clients.
        rate: limit on the requests of one client, such as `100/second`; "" for no limit.
        sso: identifies the users of a proxy.
        owners: the user ids that need no token. If there are any, nobody needs one to send; see `local_accounts`.
        has_ended: tells whether the user of a sign-in has signed out.
        clock: Unix time in seconds, for the expiry of cookies and streams.
    """

    def __init__(
        self,
        tokens: Tokens | None = None,
        rate: str = "",
        sso: SingleSignOn | None = None,
        *,
        owners: Collection[int] = (),
        has_ended: Callable[[cookie.SignIn], bool] = lambda _: False,
        clock: Callable[[], float] = time.time,
    ) -> None:
        self._tokens = tokens
        self._sso = sso
        self._owners = owners
        self._has_ended = has_ended
        self._clock = clock
        self._rate = None
        self._limiter = None
        if rate:
            import limits  # noqa: PLC0415 (takes 30 ms, and most facades have no limit)

            self._rate = limits.parse(rate)
            self._limiter = limits.strategies.SlidingWindowCounterRateLimiter(limits.storage.MemoryStorage())

    @property
    def may_be_revoked(self) -> bool:
        """True if an admitted request can lose its permission, because its token can be removed."""
        return self._tokens is not None

    def is_required(self, header: Header, peer: LocalPeer | None = None, *, is_public: bool = False) -> bool:
        """True if the client must authenticate. A proxy can demand it, so that a forgotten `[sso]` admits nobody.

        `is_public` says that a host which trusts its owner allows the request to other accounts too.
        """
        if header(REQUIRE_HEADER):
            return True
        if not self._owners:
            return self._tokens is not None or self._sso is not None
        # A valid token always applies, because it may choose the topic of a write, or confine a program of the owner.
        if has_credentials(header):
            with suppress(UnauthenticatedError):
                self._identify(header)
                return True
        return not is_public and bool(why_not_owner(header, peer, self._owners))

    def why_account_is_refused(self, header: Header, peer: LocalPeer | None) -> str:
        """Explain why a host that trusts its owner wants a token from this client. Return "" on any other host."""
        return why_not_owner(header, peer, self._owners) if self._owners else ""

    def check(
        self,
        scope: Scope | None,
        header: Header,
        address: str,
        peer: LocalPeer | None = None,
        *,
        is_probe: bool = False,
    ) -> Permit:
        """Count a request, and raise an error if it is not allowed.

        Args:
            scope: what the client must be allowed; None if the request is open to all.
            header: returns a header of the request.
            address: the client's IP address.
            peer: tells the client's account.
            is_probe: the request is for health or metrics.

        Raises:
            UnauthenticatedError: the request has no valid credentials.
            ForbiddenError: the client lacks the scope.
            RateError: the client has sent too many requests.
        """
        if scope is None:
            return Permit()
        if not self.is_required(header, peer, is_public=is_probe or scope is Scope.WRITE):
            self._enforce_rate_limit("address", address)
            return Permit()
        try:
            principal = self.authenticate(header, address)
        except UnauthenticatedError as error:
            if reason := self.why_account_is_refused(header, peer):
                raise UnauthenticatedError(f"{error}, and {reason}" if has_credentials(header) else reason) from error
            raise
        return Permit(principal, principal.topics(scope))

    def is_allowed_in_isolation(self, principal: Principal | None) -> bool:
        """Check whether a client may still read while this host cannot know the latest revocations and erasures.

        On a host with tokens, that is only an admin token of its own file, which its operator can edit.
        """
        if not self._tokens or self._owners:  # A host that trusts its owner has only the token of its sign-in link.
            return True
        if not principal or Scope.ADMIN not in principal.scopes:
            return False
        return any(token.fingerprint == principal.fingerprint for token in self._tokens.in_file())

    def authenticate(self, header: Header, address: str) -> Principal:
        """Identify the sender of a request, and count the request against the rate limit.

        Raises UnauthenticatedError or RateError. Failed attempts are counted by IP address.
        """
        try:
            principal = self._identify(header)
        except UnauthenticatedError:
            self._enforce_rate_limit("address", address)  # limits how many tokens a client can try
            raise
        self._enforce_rate_limit(principal.kind, principal.name)
        return principal

    def sign_in(self, secret: str, address: str) -> str:
        """Exchange a token for the value of a session cookie. Raises ForbiddenError if it is unknown, or RateError."""
        self._enforce_rate_limit("address", address)
        token = self._find_token(secret)
        if not token:
            raise ForbiddenError("the token is not known")
        return cookie.issue(token, secret, self._clock())

    def sign_ins(self, header: Header) -> Iterator[cookie.SignIn]:
        """Yield the sign-ins of a request's cookies that are valid, and have not ended."""
        cookies = header("Cookie")
        if cookies and self._tokens:
            for sign_in in cookie.sign_ins(cookies, self._tokens.current(), self._clock()):
                if not self._has_ended(sign_in):
                    yield sign_in

    def seal(self, topics: tuple[str, ...] | None) -> Seal:
        """Return the Seal that encrypts log positions for a client limited to `topics` (None means unlimited).

        The key comes from the token file, or else from the log, or else from the single sign-on settings.
        """
        keys = [self._tokens.position_key, self._tokens.cluster_key] if self._tokens else []
        if self._sso:
            keys.append(self._sso.position_key)
        key, *earlier_keys = [key for key in keys if key] or [b""]
        return Seal(key, is_needed=topics is not None, earlier_keys=tuple(earlier_keys))

    def is_allowed(self, scope: Scope | None, header: Header, topics: tuple[str, ...] | None = None) -> bool:
        """Check whether a running request is still allowed, and still for the same `topics`.

        Long requests call this to notice a revoked token. It does not count against the rate limit.
        """
        if scope is None or not self.is_required(header):
            return True
        with suppress(UnauthenticatedError, ForbiddenError):
            return self._identify(header).topics(scope) == topics
        return False

    def limit_stream(self, principal: Principal | None, must_end: Callable[[], bool]) -> Callable[[], bool]:
        """Return a function that says when a live stream, starting now, has to end.

        That is `must_end` itself for anonymous clients and for those that sent a token. A stream authenticated by a
        cookie or a proxy also ends after SIGNED_IN_STREAM_S, because only a new request reveals that the user has
        signed out at the proxy.
        """
        if principal is None or principal.via == "token":
            return must_end
        ends_s = self._clock() + SIGNED_IN_STREAM_S
        return lambda: self._clock() >= ends_s or must_end()

    def _identify(self, header: Header) -> Principal:
        """Identify the client by the Authorization header, the session cookie or the proxy's headers, in that order.

        An unknown Authorization header is skipped, because it may be meant for a proxy. Raises UnauthenticatedError if
        no credentials are valid.
        """
        secret = _parse_authorization(header("Authorization") or "")
        if token := self._find_token(secret):
            return Principal.of_token(token, "token")

        # Browsers and proxies add the other credentials to the requests of any page, so only this site may use them.
        if not is_cross_site(header):
            if sign_in := next(self.sign_ins(header), None):
                return Principal.of_token(sign_in.token, "cookie")
            if self._sso:
                user = self._sso.identify(header)
                if user:
                    return user

        # Nothing was valid. Choose the error that helps most. Without `[sso]`, a proxy's secret header, or a check of
        # credentials on a server that has no tokens, shows that the configuration is incomplete.
        if not self._sso and (header(SECRET_HEADER) or not self._tokens):
            raise UnauthenticatedError(
                "a proxy signs users in, but this server has no `[sso]`; add it to config.toml, and restart the server"
            )
        if secret:
            raise UnauthenticatedError("the token is not known")
        raise UnauthenticatedError(
            "a token is needed: Authorization: Bearer TOKEN, or Basic authentication with the token as the password"
        )

    def _find_token(self, secret: str) -> Token | None:
        if not secret or not self._tokens:
            return None
        return self._tokens.find(secret)

    def _enforce_rate_limit(self, client_type: str, client: str) -> None:
        """Count one request against a client's rate limit, if there is a limit. Raises RateError if it is exceeded.

        The two arguments together identify the client, as in ("address", "10.0.0.7").
        """
        if not self._rate or not self._limiter:
            return
        is_within_limit = self._limiter.hit(self._rate, client_type, client)
        if not is_within_limit:
            reset_s, _ = self._limiter.get_window_stats(self._rate, client_type, client)
            retry_after_s = max(1, math.ceil(reset_s - time.time()))
            raise RateError(f"{client} has exceeded the rate limit of {self._rate}", retry_after_s)


def has_credentials(header: Header) -> bool:
    """True if a request has a token, a session cookie or a proxy's secret, whether valid or not."""
    return bool(header("Authorization") or header(SECRET_HEADER)) or cookie.NAME in (header("Cookie") or "")


def _parse_authorization(authorization: str) -> str:
    """Extract the bearer token, Basic password or API key from an Authorization header. Return "" if it has none."""
    scheme, _, credentials = authorization.partition(" ")
    if scheme.lower() == "basic":
        with suppress(ValueError):
            _user, _, password = base64.b64decode(credentials).decode().partition(":")
            return password.strip()
    if scheme.lower() == "apikey":
        # Shippers such as Filebeat send `ID:KEY` in Base64. Elasticsearch's clients may send the key unencoded, so the
        # text is used as it is if decoding fails.
        with suppress(ValueError):
            credentials = base64.b64decode(credentials.strip(), validate=True).decode("ascii")
        _id, _, key = credentials.rpartition(":")
        return key.strip()
    return credentials.strip() if scheme.lower() == "bearer" else ""
