"""The bearer tokens of clients: a file of their hashes, which is read again when it changes."""

import enum
import hashlib
import hmac
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Annotated

import msgspec
import structlog
import tomli
from msgspec import Meta, Struct

from common.errors import ConfigError, without_pattern
from common.files import Changes, read_text, version_of

log = structlog.get_logger()

NAME = "^[A-Za-z0-9._-]{1,64}$"  # of a token
TOKEN_BYTES = 32  # of randomness in a token: it cannot be guessed, so a fast hash is enough


class Scope(enum.StrEnum):
    """What a token allows."""

    READ = "read"  # read and follow messages
    WRITE = "write"  # store messages
    ADMIN = "admin"  # both of them, erase messages, and read the status, history and metrics of the cluster


class Token(Struct, frozen=True, forbid_unknown_fields=True):
    """A token in the file: a name for people, its scopes, and the SHA-256 hash of what a client sends."""

    name: Annotated[str, Meta(pattern=NAME)]
    scopes: Annotated[tuple[Scope, ...], Meta(min_length=1, max_length=3)]
    sha256: Annotated[str, Meta(pattern="^[0-9a-f]{64}$")]

    def allows(self, scope: Scope) -> bool:
        """True if the token has the scope."""
        return scope in self.scopes or Scope.ADMIN in self.scopes


class _File(Struct, frozen=True, forbid_unknown_fields=True):
    token: Annotated[tuple[Token, ...], Meta(max_length=10_000)] = ()


class Tokens:
    """The tokens in a file.

    Args:
        file: the file, written by `python -m scripts.tokens`.
        clock: seconds from any start.

    Raises:
        ConfigError: the file cannot be read, or is not valid.
    """

    def __init__(self, file: Path, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._file = file
        self._changes = Changes(partial(version_of, file), clock)
        self._tokens = read(file)

    def find(self, sent: str) -> Token | None:
        """The token that a client sent; None if it is unknown. Compares with all tokens, each in constant time."""
        if self._changes.noticed():
            try:
                self._tokens = read(self._file)
                log.info("tokens changed", count=len(self._tokens))
            except ConfigError as error:
                log.error("tokens not reloaded, the previous ones stay in use", reason=error)  # noqa: TRY400 (no defect)
        digest = digest_of(sent)
        found = None
        for token in self._tokens:
            if hmac.compare_digest(token.sha256, digest):
                found = token
        return found


def digest_of(token: str) -> str:
    """The hash of a token, as it is in the file."""
    return hashlib.sha256(token.encode("utf-8", "surrogateescape")).hexdigest()


def read(file: Path) -> tuple[Token, ...]:
    """The tokens in a file; raises ConfigError."""
    try:
        tokens = msgspec.convert(tomli.loads(read_text(file)), _File).token
    except OSError as error:
        raise ConfigError(f"cannot read the token file {file}: {error.strerror}") from error
    except ValueError as error:
        reason = without_pattern(error)
        example = f'name = "ci-2", scopes = ["read"] and sha256 = "{digest_of("")[:8]}…"'
        raise ConfigError(
            f"{file} is not a valid token file: {reason}; `threefold tokens add` writes [[token]] with {example}"
        ) from error
    if len({token.name for token in tokens}) < len(tokens):
        raise ConfigError(f"{file}: two tokens have the same name")
    return tokens
