"""Provides the admin token for a host of `threefold serve` whose operator has not configured a token file.

The token is either supplied in the configuration, or generated and printed at the first start. Its hash is stored in a
token file in the data folder. All later starts then require a token, even if that file is emptied or deleted.
"""

import contextlib
import os
import re
import shlex
from pathlib import Path

import click
import structlog

from common import config
from common.config import data_folder_lookup
from common.errors import ConfigError, FatalError
from common.file_helpers import read_text
from common.security.tokens import PRINTED_PREFIX, Scope, Token, TokenFile, digest_of, load, new_secret, write

log = structlog.get_logger()

FILE = "serve-tokens.toml"  # in the data folder
NAME = "admin"
VARIABLE = config.variable_of("security", "admin_token")
# The hash is fast and has no salt, so a short token could be guessed from it. A token must also fit into a header.
MIN_CHARACTERS, MAX_CHARACTERS = 16, 256
_VALID = re.compile(f"[!-~]{{{MIN_CHARACTERS},{MAX_CHARACTERS}}}")


class AdminToken:
    """Chooses the token file of a host, and puts the admin token into it if it is the one in the data folder.

    Args:
        given: the user's configuration, which is at `path`.
        operators_file: the token file of `--secrets` or `[security] tokens`, or None.
        require: `--require-token` or `--no-require-token`; None without either.

    Attributes:
        file: the token file of the host; None if clients need no token.

    Raises:
        FatalError: the supplied token or the operator's file is not valid, or they contradict each other.
    """

    def __init__(
        self, given: config.Config, path: Path, folder: Path, operators_file: Path | None, *, require: bool | None
    ) -> None:
        self._supplied = _supplied(given, path)  # the admin token in the configuration, or ""
        self._own_file = folder / FILE
        # The option takes precedence over the setting. Without either, a host that has required a token keeps doing so.
        if require is None and config.is_set(path, os.environ, "security", "require_token"):
            require = given.security.require_token
        if require is None:
            # An empty admin_token is usually a variable that a template has not filled in.
            require = _has_required_token(folder) or config.is_set(path, os.environ, "security", "admin_token")

        # The operator's file wins. Without one, the host uses its own file if it needs a token at all.
        self.file: Path | None = None
        self._stored: TokenFile | None = None  # the content of that file
        if operators_file:
            self.file = operators_file
            self._stored = load(operators_file)
        elif require or self._supplied:
            self.file = self._own_file
            if os.path.lexists(self._own_file):  # Otherwise `store` creates it.
                self._stored = load(self._own_file)

        if operators_file and self._supplied and not self._has_supplied():
            raise FatalError(
                f"the admin token is not in {operators_file}, which this host uses and does not edit: "
                f"remove {VARIABLE} or admin_token_file, or do without that token file"
            )
        if self._stored and operators_file:
            self._warn_of_unused(self._stored)

    def check_for_several_hosts(self) -> None:
        """Raise FatalError if this host would make a token, which the other hosts would not accept."""
        if self._must_be_made():
            raise FatalError(
                f"all hosts of a cluster need the same admin token, so this one cannot make its own: set {VARIABLE} "
                "on each, to the token of the first host or to the output of `openssl rand -hex 32`; or use --secrets"
            )

    def store(self, url: str) -> None:
        """Store the hash of the supplied token, or make a token and print it if none was ever stored.

        Raises:
            FatalError: it cannot be printed or stored.
        """
        if self._must_be_made():
            secret = new_secret()
            self._show(secret, url)  # first, so that a kill cannot leave a token that nobody has seen
            self._write(secret)
        elif self._supplied and not self._has_supplied():
            self._write(self._supplied)

    def _warn_of_unused(self, in_use: TokenFile) -> None:
        """Warn if the operator's file lacks tokens of this host's own file, because their clients are locked out."""
        valid = {token.sha256 for token in in_use.token}
        with contextlib.suppress(ConfigError):  # usually there is no such file
            if names := [token.name for token in load(self._own_file).token if token.sha256 not in valid]:
                advice = f"copy them from {self._own_file} to {self.file}, or delete the former"
                log.warning("some earlier tokens of this host are no longer valid", names=names, advice=advice)

    def _must_be_made(self) -> bool:
        return self.file is not None and self._stored is None and not self._supplied

    def _has_supplied(self) -> bool:
        return self._stored is not None and digest_of(self._supplied) in (token.sha256 for token in self._stored.token)

    def _write(self, secret: str) -> None:
        """Replace the token called NAME, and keep all others."""
        stored = self._stored or TokenFile()
        others = [token for token in stored.token if token.name != NAME]
        write(self._own_file, [Token(NAME, (Scope.ADMIN,), digest_of(secret)), *others], stored.position_key)

    def _show(self, secret: str, url: str) -> None:
        """Print a token in the syntax of an environment file."""
        folder = shlex.quote(str(self._own_file.parent))
        try:
            click.echo(
                f"{PRINTED_PREFIX}{secret}\n"
                f"# This admin token is shown only once. Enter it at {url}, or export it for `threefold` commands.\n"
                f"# If you lose it: threefold tokens add admin-2 --scope admin --data {folder}"
            )
        except OSError as error:
            raise FatalError(f"cannot print the new admin token: {error.strerror}; or set {VARIABLE}") from error


def _has_required_token(folder: Path) -> bool:
    """True if the host has a token file of its own, or had one at its last start: people delete it for a new token."""
    last_file = str(data_folder_lookup.table_of_last_start(folder, "security").get("tokens", ""))
    return os.path.lexists(folder / FILE) or Path(last_file).name == FILE


def _supplied(given: config.Config, path: Path) -> str:
    """Return the admin token from the setting `admin_token` or `admin_token_file`, or "" if neither is set.

    Raises:
        FatalError: both are set, the file cannot be read, or the token is not valid.
    """
    secret, name = given.security.admin_token.strip(), given.security.admin_token_file
    source = f"[security] admin_token ({VARIABLE})"
    if secret and name:
        raise FatalError(f"{source} and admin_token_file are both set: remove one of them")
    if name:
        source = "the file in [security] admin_token_file"  # not its name, which may be the token itself
        try:
            secret = read_text(path.parent / name).strip()
        except (OSError, ValueError) as error:
            raise FatalError(f"cannot read {source}: {getattr(error, 'strerror', 'it is not UTF-8')}") from error
    if (secret or name) and not _VALID.fullmatch(secret):
        raise FatalError(
            f"{source} must have one token of {MIN_CHARACTERS} to {MAX_CHARACTERS} ASCII characters without spaces, "
            "such as the output of `openssl rand -hex 32`"
        )
    return secret
