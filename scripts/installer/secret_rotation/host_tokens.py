"""Reads and edits the tokens of this host in its files, so that neither a running host nor an admin token is needed.

There are two files: the token file, and the server's copy of the cluster's additions and revocations. A server applies
the revocations in that copy before it accepts its first request, and then stores those that the log lacks.
"""

import re
import secrets
from collections.abc import Iterable, Sequence

from common import ids
from common.client import token_cache_file
from common.file_helpers import flush_folder
from common.runtime.file_ownership import as_owner_of
from common.security import tokens
from common.security.join_codes import TOKEN_AUTHOR
from common.security.tokens import Scope, Token, TokenEntry, digest_of
from scripts.installer import collector_service
from scripts.launcher import cluster_secret
from scripts.machine.files_programs_systemd import Machine, SetupError
from scripts.shared.local_systemd_service import ADMIN_TOKEN, SECRETS, LocalHost

AUTHOR = "(rotate)"  # of a revocation, in `threefold tokens list`
SETUP_ADMIN = re.compile(r"admin(-[0-9a-f]{6})?")  # the names that `setup` and `rotate` give to admin tokens
SETUP_COLLECTOR = re.compile(r"collector-[0-9a-f]{6}")  # the name of the token of the first host's collector


class HostTokens:
    """The tokens that this host knows. Each method reads the files again, and may raise SetupError or FatalError."""

    def __init__(self, machine: Machine, host: LocalHost) -> None:
        self._machine = machine
        self._file = machine.path(f"{SECRETS}/{cluster_secret.TOKENS}")
        self._copy = machine.path(f"{host.data}/{token_cache_file.FILE}")

    def in_file(self) -> tuple[Token, ...]:
        """Return the tokens in this host's token file, including any that the cluster has revoked."""
        return tokens.read(self._file)

    def revocations(self) -> list[TokenEntry]:
        return [entry for entry in self._entries().values() if entry.is_revoked]

    def is_revoked(self, secret: str) -> bool:
        return any(entry.token.sha256 == digest_of(secret) for entry in self.revocations())

    def find(self, secret: str) -> Token | None:
        """Return the token with this secret, even if it is revoked, or None if it is not one of this cluster."""
        return next((token for token in self._known() if token.sha256 == digest_of(secret)), None)

    def admin_tokens(self) -> list[Token]:
        """Return the admin tokens that a rotation must revoke.

        These are the valid token in this host's file `admin-token`, and all other valid ones that `setup` or `rotate`
        has made, because another host may still use one of those.
        """
        own_hash = digest_of(self._machine.read(ADMIN_TOKEN).strip())
        return [token for token in self._valid() if token.sha256 == own_hash or is_setup_admin(token)]

    def collector_tokens(self) -> list[Token]:
        """Return the valid tokens that `setup` and invitations have made for collectors.

        A rotation revokes all of them, because nothing records which one a stolen machine has. Besides, these
        collectors trust the old CA, so a thief who has its key could pose as a host and receive their tokens.
        """
        invited = {entry.token.name for entry in self._entries().values() if entry.author == TOKEN_AUTHOR}
        writers = [token for token in self._valid() if token.scopes == (Scope.WRITE,)]
        return [token for token in writers if token.name in invited or SETUP_COLLECTOR.fullmatch(token.name)]

    def revoked_collector_name(self) -> str:
        """Return the name of the token of this machine's collector if it is revoked, and otherwise ""."""
        secret = collector_service.read_variables(self._machine).get("FACADE_TOKEN", "")
        token = self.find(secret)
        return token.name if token and self.is_revoked(secret) else ""

    def store_revocations(self, revocations: Iterable[TokenEntry]) -> None:
        """Add revocations to the server's copy of the cluster's tokens. Entries that the copy already has are kept.

        The host must be stopped, or it would overwrite the file.
        """
        # An entry's name is "revoked/HASH" or "added/HASH", so a token's addition cannot replace its revocation.
        entries = {entry.name: entry for entry in revocations} | self._entries()
        with as_owner_of(self._copy.parent):
            token_cache_file.save(self._copy, entries.values())
        flush_folder(self._copy.parent)

    def edit_file(self, *, added: Sequence[Token] = (), removed: Iterable[Token] = ()) -> None:
        """Add tokens to the token file, and delete the `removed` ones and all that are revoked."""
        content = tokens.load(self._file)
        removed_hashes = {token.sha256 for token in removed}
        removed_hashes |= {entry.token.sha256 for entry in self.revocations()}

        # An added token replaces an existing one of the same name.
        by_name = {token.name: token for token in (*content.token, *added) if token.sha256 not in removed_hashes}
        with as_owner_of(self._file.parent):
            tokens.write(self._file, list(by_name.values()), content.position_key)

    def add_to_file(self, name: str, scope: Scope) -> str:
        """Make a token in the token file, and return its secret."""
        secret = tokens.new_secret()
        self.edit_file(added=[Token(name, (scope,), digest_of(secret))])
        return secret

    def _known(self) -> list[Token]:
        """Return all tokens that this host knows, including revoked ones, without duplicates.

        They come from the token file, and from the server's copy of the tokens that are shared by the cluster.
        """
        known = (*self.in_file(), *(entry.token for entry in self._entries().values()))
        return list({token.sha256: token for token in known}.values())

    def _valid(self) -> list[Token]:
        revoked = {entry.token.sha256 for entry in self.revocations()}
        return [token for token in self._known() if token.sha256 not in revoked]

    def _entries(self) -> dict[str, TokenEntry]:
        """Return the additions and revocations in the server's copy of the cluster's tokens."""
        try:
            return token_cache_file.load(self._copy)
        except ValueError as error:
            raise SetupError(f"{self._copy} is damaged: delete it, and restart the host to get a new one") from error


def revocation_of(token: Token) -> TokenEntry:
    """Return an entry that revokes a token in the whole cluster once it is stored. The new id is its version."""
    return TokenEntry(token, ids.new_id(), AUTHOR, is_revoked=True)


def is_setup_admin(token: Token) -> bool:
    """Check whether this is an admin token with a name such as `setup` and `rotate` give."""
    return Scope.ADMIN in token.scopes and bool(SETUP_ADMIN.fullmatch(token.name))


def new_admin_name() -> str:
    """Return a random name for a new admin token, such as `admin-3fa9c1`.

    It must differ from the old token's name, because a revocation over HTTP affects all tokens with that name.
    """
    return f"admin-{secrets.token_hex(3)}"
