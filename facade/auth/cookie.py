"""The session cookie: the name of a token, and its secret encrypted by Fernet, with the token's hash as the key.

Every host that knows the token can therefore verify the cookie, without a shared key or a table of sessions. The hash
alone, as in a backup, cannot make a cookie, which must contain the secret. The cookie alone does not reveal the secret.
Only the sign-ins that were ended are stored (`sign_outs`).
"""

import base64
import hashlib
import hmac
import re
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple

from common.security.tokens import Token

if TYPE_CHECKING:
    from cryptography.fernet import Fernet

NAME = "threefold_session"
LIFETIME_S = 30 * 86_400
MOST_COOKIES = 8  # At most this many cookies with this name are tried. A browser also sends those of parent domains.

_COOKIE = re.compile(rf"(?:^|[;,]) *{NAME}=([\w.-]+):([\w=-]+)(?=[;,]|$)", re.ASCII)


class SignIn(NamedTuple):
    """What a valid cookie proves. Its `id` tells it from the token's other sign-ins, and does not reveal the cookie."""

    token: Token
    id: str
    began_s: int


def issue(token: Token, secret: str, now_s: float) -> str:
    """The value of a new cookie for a token, given the secret that the user has entered."""
    return f"{token.name}:{_fernet(token).encrypt_at_time(secret.encode(), int(now_s)).decode()}"


def sign_ins(header: str, tokens: Sequence[Token], now_s: float) -> Iterator[SignIn]:
    """Yield the sign-in of each valid session cookie in a Cookie header."""
    for name, encrypted in _COOKIE.findall(header)[:MOST_COOKIES]:
        for token in tokens:
            if token.name == name and (sign_in := _verified(encrypted, token, now_s)):
                yield sign_in


def _verified(encrypted: str, token: Token, now_s: float) -> SignIn | None:
    """Return a cookie's sign-in if it decrypts with the token's key, has that token's secret, and has not expired."""
    from cryptography.fernet import InvalidToken  # noqa: PLC0415 (as in `_fernet`)

    fernet = _fernet(token)
    # The age is checked below, because Fernet's own `ttl` would refuse a cookie from a host whose clock is a minute
    # ahead.
    try:
        secret = fernet.decrypt(encrypted)
        issued_s = fernet.extract_timestamp(encrypted)
    except InvalidToken:
        return None
    if now_s >= issued_s + LIFETIME_S or not hmac.compare_digest(hashlib.sha256(secret).hexdigest(), token.sha256):
        return None
    # The id comes from the decoded bytes, because Base64 has several spellings for them.
    return SignIn(token, hashlib.sha256(base64.urlsafe_b64decode(encrypted)).hexdigest()[:32], issued_s)


def _fernet(token: Token) -> "Fernet":
    from cryptography.fernet import Fernet  # noqa: PLC0415 (takes 8 MB, and only a host with tokens needs it)

    return Fernet(base64.urlsafe_b64encode(bytes.fromhex(token.sha256)))
