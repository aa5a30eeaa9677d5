"""Reads, writes and verifies the bearer tokens with which HTTP clients authenticate.

Only the hashes of tokens are stored. They come from two places: a host's token file, which is reloaded when it changes,
and *entries* in the log, which add or revoke a token for the whole cluster. A *limited* token may use only some topics,
and the *position key* seals the read positions that such a token gets.
"""

import enum
import hashlib
import json
import math
import re
import secrets
import time
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import Annotated

import msgspec
import structlog
import tomli
from msgspec import Meta, Struct
from msgspec.structs import force_setattr, replace

from common.errors import ConfigError, without_pattern
from common.file_helpers import ChangeDetector, read_text, version_of, write_private
from common.security.migrations import token_file_comments
from common.topics import MOST_TOPICS, stored_name
from common.topics import NAME as TOPIC_NAME

log = structlog.get_logger()

NAME = "^[A-Za-z0-9._-]{1,64}$"  # What the name of a token may be.
TOKEN_BYTES = 32  # A token has this many random bytes. It cannot be guessed, so a fast hash is enough.
KEY_BYTES = 32  # The size of the key that seals positions.
MAX_TOKENS = 10_000
NO_TOKENS = "this server checks no tokens"  # The commands recognise this start of an answer of `/v1/tokens`.
PRINTED_PREFIX = "FACADE_TOKEN="  # before an admin token in the output of `threefold serve`
# In this environment variable, a `threefold serve` without tokens gives its facade the hash of the sign-in link's
# token. The facade then lets other accounts only send.
LINK_DIGEST = "FACADE_SIGN_IN_LINK_SHA256"

_HEX = "[0-9a-f]{64}"
_SECRET_CHARACTERS = math.ceil(TOKEN_BYTES * 4 / 3)  # in Base64
_PRINTED = re.compile(rf"{PRINTED_PREFIX}[\w-]{{{_SECRET_CHARACTERS}}}(?![\w-])".encode())
_TopicName = Annotated[str, Meta(pattern=rf"^{TOPIC_NAME}\Z")]


class Scope(enum.StrEnum):
    """What a token allows."""

    READ = "read"  # read and follow messages
    WRITE = "write"  # store messages
    EDIT = "edit"  # read, and change alert rules
    ADMIN = "admin"  # all of them, erase messages, and read the status, history and metrics of the cluster

    def includes(self, other: "Scope") -> bool:
        return self in (other, Scope.ADMIN) or (self is Scope.EDIT and other is Scope.READ)


Scopes = Annotated[tuple[Scope, ...], Meta(min_length=1, max_length=len(Scope))]
Digest = Annotated[str, Meta(pattern=f"^{_HEX}$")]


class Token(Struct, frozen=True, forbid_unknown_fields=True):
    """A token in the file or in the cluster.

    Attributes:
        name: for people.
        scopes: what it allows.
        sha256: the hash of what a client sends.
        topics: the only topics that it may use, as users name them; None for all.
    """

    name: Annotated[str, Meta(pattern=NAME)]
    scopes: Scopes
    sha256: Digest
    topics: Annotated[tuple[_TopicName, ...], Meta(min_length=1, max_length=MOST_TOPICS + 1)] | None = None

    @property
    def fingerprint(self) -> str:
        """Tells it from other tokens with its name, without revealing `sha256`, which is the key of its cookies."""
        return digest_of(f"fingerprint {self.sha256}")[:32]

    @property
    def stored_topics(self) -> tuple[str, ...] | None:
        """Its topics by their names in records, in the same order; None for all."""
        return None if self.topics is None else tuple(dict.fromkeys(map(stored_name, self.topics)))

    @property
    def has_edit(self) -> bool:
        return Scope.EDIT in self.scopes

    def as_reader(self) -> "Token":
        """The token with `read` in place of `edit`."""
        return self._with_scope_replaced(Scope.EDIT, Scope.READ)

    def as_editor(self) -> "Token":
        """The token with `edit` in place of `read`."""
        return self._with_scope_replaced(Scope.READ, Scope.EDIT)

    def without_redundant_scopes(self) -> "Token":
        """The token without repeated scopes, and without `read` if it has `edit`, which includes that."""
        # Both methods remove duplicates. Without `edit`, that is all that `as_reader` does: it grants nothing.
        return self.as_editor() if self.has_edit else self.as_reader()

    def _with_scope_replaced(self, old: Scope, new: Scope) -> "Token":
        scopes = (new if scope is old else scope for scope in self.scopes)
        return replace(self, scopes=tuple(dict.fromkeys(scopes)))


class TokenFile(Struct, frozen=True, forbid_unknown_fields=True):
    """The tokens in a file, and the key that seals the positions of limited ones: hexadecimal, or "" for none."""

    token: Annotated[tuple[Token, ...], Meta(max_length=MAX_TOKENS)] = ()
    position_key: Annotated[str, Meta(pattern=rf"^({_HEX})?\Z")] = ""


class TokenEntry(Struct, frozen=True, omit_defaults=True, tag="token"):
    """The addition or the revocation of a token for the whole cluster; see `common.client.replicated_objects`.

    Attributes:
        author: the token or user that made the entry.
        key: in an addition, a random key. The oldest one seals positions if the token file has none.
        may_edit: only in stored entries whose token has `read` in place of `edit`. The constructor corrects the token.
    """

    token: Token
    version: str
    author: str
    is_revoked: bool = False
    key: str = ""
    may_edit: bool = False

    def __post_init__(self) -> None:
        if self.may_edit or self.token.has_edit:
            force_setattr(self, "token", self.token.as_editor())

    @property
    def credential_name(self) -> str:
        return self.token.name

    @property
    def name(self) -> str:
        """A revocation is an object of its own, so that no version of an addition can replace it."""
        return f"{'revoked' if self.is_revoked else 'added'}/{self.token.sha256}"


class Tokens:
    """The valid tokens: those in a file and those that the cluster has added, without those that it has revoked.

    Args:
        file: the file, written by `threefold tokens`; or fixed content in its place.
        clock: seconds from any start.

    Raises:
        ConfigError: the file cannot be read, or is not valid.
    """

    def __init__(self, file: Path | TokenFile, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._file = file
        if isinstance(file, TokenFile):
            self._content = file
        else:
            self._changes = ChangeDetector(partial(version_of, file), clock)
            self._content = load(file)
        self.apply(())

    @property
    def position_key(self) -> bytes:
        """The key that seals positions, as of the last `find`; empty if there is none."""
        return bytes.fromhex(self._content.position_key) or self.cluster_key

    @property
    def cluster_key(self) -> bytes:
        """The key in the log, which seals positions while the file has none; empty if there is none."""
        return bytes.fromhex(next((entry.key for entry in self._entries if entry.key), ""))

    def find(self, sent: str) -> Token | None:
        """The token that a client sent; None if it is unknown. The time taken depends only on its hash."""
        self._reload_if_changed()
        return self._by_hash.get(digest_of(sent))

    def in_file(self) -> tuple[Token, ...]:
        """The tokens of the file as of the last `find`, including any that the cluster has revoked."""
        return self._content.token

    def current(self) -> tuple[Token, ...]:
        """All valid tokens."""
        self._reload_if_changed()
        return self._valid

    def apply(self, entries: Iterable[TokenEntry]) -> None:
        """Set the cluster's additions and revocations, and recompute which tokens are valid.

        Tokens may share a name, so that adding one never locks out the clients of another.
        """
        self._entries: list[TokenEntry] = sorted(entries, key=lambda entry: entry.version)
        revoked = {entry.token.sha256 for entry in self._entries if entry.is_revoked}
        known = (*self._content.token, *(entry.token for entry in self._entries))
        self._valid: tuple[Token, ...] = tuple(token for token in known if token.sha256 not in revoked)
        self._by_hash: dict[str, Token] = {token.sha256: token for token in self._valid}

    def _reload_if_changed(self) -> None:
        """Reload the token file if it has changed. If the new file is invalid, keep the previous tokens."""
        if isinstance(self._file, Path) and self._changes.noticed():
            try:
                self._content = load(self._file)
                self.apply(self._entries)
                log.info("tokens changed", count=len(self._content.token))
            except ConfigError as error:
                log.error("tokens not reloaded, the previous ones stay in use", reason=error)  # noqa: TRY400 (no defect)


def new_secret() -> str:
    """A random token, as a client sends it."""
    return secrets.token_urlsafe(TOKEN_BYTES)


def mask_printed(output: bytes) -> bytes:
    """Replace each token that a host has printed with asterisks. The length stays, so offsets in a file stay valid."""
    return _PRINTED.sub(PRINTED_PREFIX.encode() + b"*" * _SECRET_CHARACTERS, output)


def digest_of(token: str) -> str:
    """The hash of a token, as it is in the file. Tokens are looked up by it, so timing reveals nothing about them."""
    return hashlib.sha256(token.encode("utf-8", "surrogateescape")).hexdigest()


def read(file: Path) -> tuple[Token, ...]:
    """The tokens in a file; raises ConfigError."""
    return load(file).token


def load(file: Path) -> TokenFile:
    """Read and validate a token file. Raises ConfigError."""
    try:
        text = read_text(file)
        tables = tomli.loads(text)
        token_file_comments.apply(text, tables)
        content = msgspec.convert(tables, TokenFile)
    except OSError as error:
        raise ConfigError(f"cannot read the token file {file}: {error.strerror}") from error
    except ValueError as error:
        reason = without_pattern(error)
        example = f'name = "ci-2", scopes = ["read"] and sha256 = "{digest_of("")[:8]}…"'
        raise ConfigError(
            f"{file} is not a valid token file: {reason}; `threefold tokens add` writes [[token]] with {example}"
        ) from error
    if len({token.name for token in content.token}) < len(content.token):
        raise ConfigError(f"{file}: two tokens have the same name")
    return content


def write(file: Path, tokens: Sequence[Token], position_key: str = "") -> None:
    """Replace a token file, or raise FatalError. A position key is generated if limited tokens need one."""
    if not position_key and any(token.topics for token in tokens):
        position_key = secrets.token_hex(KEY_BYTES)
    tables = [_table_of(token) for token in tokens]
    if position_key:
        tables.insert(0, f'position_key = "{position_key}"\n')
    write_private(file, "\n".join(tables))


def _table_of(token: Token) -> str:
    """Format a token as a `[[token]]` table of the file."""
    scopes = json.dumps(token.without_redundant_scopes().scopes)
    table = f'[[token]]\nname = "{token.name}"\nscopes = {scopes}\nsha256 = "{token.sha256}"\n'
    if token.topics:
        table += f"topics = {json.dumps(token.topics)}\n"
    return table
