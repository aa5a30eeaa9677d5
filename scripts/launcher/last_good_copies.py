"""Keeps copies of the settings with which a host last became ready, so that a command can go back to them.

serve.toml is not enough for that: it lacks the user's text, and a start that fails overwrites it too. The host makes
the copies itself, because a reboot or `systemctl restart` also applies an edit.
"""

import contextlib
from pathlib import Path

import structlog
from msgspec.structs import replace

from common import config
from common.config.data_folder_lookup import CONFIG
from common.errors import FatalError
from common.file_helpers import version_of, write_flushed

log = structlog.get_logger()

GOOD_CONFIG = "last-good-config.toml"  # the bytes of the user's config.toml
GOOD_SERVED = "last-good-serve.toml"  # the effective configuration that resulted from it


class LastGoodCopies:
    """Writes both copies into the data `folder`. `source` is the user's config.toml, with which the host starts."""

    def __init__(self, folder: Path, source: Path) -> None:
        self._folder = folder
        self._source = source
        self._config, self._started_with = self._read()
        self._seen: object = None

    def check(self) -> None:
        """Update the copies. Call this regularly once the host is ready, because edits of [notify] apply at once."""
        versions = (version_of(self._source), version_of(self._folder / CONFIG))
        if versions == self._seen:
            return
        self._seen = versions
        content, settings = self._read()
        if settings == self._started_with:  # Any other edit takes effect only at the next start.
            self._config = content
        try:
            self._store(GOOD_CONFIG, self._config)
            self._store(GOOD_SERVED, (self._folder / CONFIG).read_bytes())
        except OSError as error:
            log.warning("cannot keep a copy of the settings", reason=str(error))
            for name in (GOOD_CONFIG, GOOD_SERVED):  # They would pass for those of this start.
                with contextlib.suppress(OSError):
                    (self._folder / name).unlink()

    def _read(self) -> tuple[bytes | None, config.Config | None]:
        """Return the content of the user's file and its settings without [notify]; each is None if it is unusable."""
        with contextlib.suppress(OSError, FatalError):
            if self._source.is_file():  # A pipe can be read only once.
                content = self._source.read_bytes()
                settings = replace(config.load(self._source, {}), notify={})
                # An admin token must not reach the data folder.
                if not settings.security.admin_token and content == self._source.read_bytes():
                    return content, settings
        return None, None

    def _store(self, name: str, content: bytes | None) -> None:
        path = self._folder / name
        if content is None:
            path.unlink(missing_ok=True)
        elif not path.exists() or path.read_bytes() != content:
            draft = path.with_name(f"{name}.new")
            draft.unlink(missing_ok=True)
            write_flushed(draft, content)
            draft.replace(path)
