"""A digest of the token file of a host, by which the status finds hosts that accept different tokens."""

import hashlib
import json
from pathlib import Path

import tomli

from common.files import read_text, version_of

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

    def _read(self) -> str:
        try:
            content = tomli.loads(read_text(self._file))
            tokens = [token | {"scopes": sorted(token["scopes"])} for token in content.get("token", ())]
            content["token"] = sorted(tokens, key=lambda token: token["name"])
            return hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()
        except OSError:
            return UNREADABLE if self._is_required else ""
        except (ValueError, TypeError, KeyError):
            return UNREADABLE
