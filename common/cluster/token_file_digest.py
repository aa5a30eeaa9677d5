"""Computes a digest of a host's token file, so that the status can detect hosts that accept different tokens."""

import hashlib
import json
from pathlib import Path

from common.errors import ConfigError
from common.file_helpers import version_of
from common.protocol.codec import Reply
from common.protocol.requests_and_replies import Code, failure
from common.protocol.token_files import FileTokens
from common.security import tokens

UNREADABLE = "unreadable"  # in place of a digest


class TokenDigest:
    """Follows a token file.

    Args:
        file: the file in `[security] tokens`.
        is_required: a facade on this machine uses the file. Otherwise one that cannot be opened has no digest.
    """

    def __init__(self, file: Path, *, is_required: bool) -> None:
        self._file, self._is_required = file, is_required
        self._version = version_of(file)
        self._digest = self._read()

    def current(self) -> str:
        """The digest, UNREADABLE or an empty string. Comments and the order of tokens and scopes do not count."""
        if (version := version_of(self._file)) != self._version:
            self._version, self._digest = version, self._read()
        return self._digest

    def content(self) -> Reply:
        """Answer ReadTokenFile. An unreadable file is a failure, because its earlier tokens stay in use."""
        try:
            return FileTokens(tokens=tokens.read(self._file)) if self.current() else FileTokens()
        except ConfigError:
            return failure(Code.INVALID, "the token file is missing or invalid")

    def _read(self) -> str:
        """Read the token file and return a digest of its tokens that does not depend on their order.

        Return UNREADABLE if the file is invalid, or if it is required and cannot be opened. An optional file that
        cannot be opened gives "".
        """
        try:
            content = tokens.load(self._file)
        except ConfigError as error:
            return "" if isinstance(error.__cause__, OSError) and not self._is_required else UNREADABLE
        # Hosts of two releases compare their digests, so what is hashed must stay the same: `edit` counts as `read`.
        stored = [token.as_reader() if token.has_edit else token for token in content.token]
        rows = sorted((token.name, sorted(token.scopes), token.sha256, token.topics) for token in stored)
        # Only tokens that are limited to topics use the position key, so otherwise it may differ between hosts.
        key = content.position_key if any(token.topics for token in content.token) else ""
        return hashlib.sha256(json.dumps([rows, key]).encode()).hexdigest()
