"""Reloads the `[notify]` tables when the configuration file changes. All other settings need a restart."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

import structlog
from msgspec.structs import replace

from common.config.loading import NO_ENVIRONMENT, load
from common.config.schema import Config
from common.errors import ConfigError
from common.file_helpers import CHECK_INTERVAL_S, read_text, version_of

log = structlog.get_logger()

IGNORED_EDIT = "# The last edit of that file is invalid, and was ignored."  # `threefold serve` adds this to its copy


class LiveConfig:
    """Reads `[notify]` again when the file has changed. An invalid file changes nothing.

    Args:
        settings: those with which the process has started.
        path: the file; None if the settings never change.
    """

    def __init__(self, settings: Config, path: Path | None = None, environ: Mapping[str, str] = NO_ENVIRONMENT) -> None:
        self._settings = settings
        self._path = path if path and (path.is_file() or not path.exists()) else None  # a pipe can be read only once
        self._environ = environ
        self._version: object = None
        self._is_invalid = False

    @property
    def current(self) -> Config:
        self._refresh()
        return self._settings

    @property
    def is_invalid(self) -> bool:
        """True while the last edit is ignored."""
        self._refresh()
        return self._is_invalid

    async def follow(self, use: Callable[[Config], None]) -> None:
        """Pass the settings to `use` after each change, until this is cancelled."""
        used = self._settings
        while True:
            if self.current is not used:
                use(used := self._settings)
            await asyncio.sleep(CHECK_INTERVAL_S)

    def _refresh(self) -> None:
        """Reload `[notify]` if the file has changed. If the new file is invalid, keep the old settings and warn."""
        if not self._path or (version := version_of(self._path)) == self._version:
            return
        self._version = version
        try:
            notify = load(self._path, self._environ).notify
        except ConfigError as error:
            self._is_invalid = True
            log.warning("the edited configuration is invalid, so [notify] stays as it was", reason=str(error))
            return

        # Under `threefold serve`, this file is a copy of the user's. If the user's edit was invalid, the copy stays
        # valid, but has the comment IGNORED_EDIT to say so.
        self._is_invalid = False
        with contextlib.suppress(OSError, ValueError):
            self._is_invalid = IGNORED_EDIT in read_text(self._path)
        self._settings = replace(self._settings, notify=notify)


class DestinationKinds(Mapping[str, str]):
    """The kind of each destination that is configured now, by its name."""

    def __init__(self, config: LiveConfig) -> None:
        self._config = config

    def __getitem__(self, name: str) -> str:
        return self._config.current.notify[name].kind

    def __iter__(self) -> Iterator[str]:
        return iter(self._config.current.notify)

    def __len__(self) -> int:
        return len(self._config.current.notify)
