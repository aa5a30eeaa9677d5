"""Applies edits of the `[notify]` tables, the destinations of alerts, to a running host without a restart.

The host's processes do not read the user's config.toml, but a copy in the data folder. This module updates that copy.
"""

import os
from pathlib import Path

import structlog
from msgspec.structs import asdict, replace

from common import config
from common.config import data_folder_lookup
from common.config.notify_reloading import LiveConfig
from common.errors import FatalError
from scripts.launcher import lock_and_config_files

log = structlog.get_logger()


class NotifyRelay:
    """Rewrites the effective configuration in a data folder when `[notify]` changes in `source`."""

    def __init__(self, settings: config.Config, folder: Path, source: Path) -> None:
        self._folder = folder
        self._source = source
        self._config = LiveConfig(settings, source, os.environ)
        self._written = (settings, False)
        self._failure = ""

    def check(self) -> None:
        """Rewrite the copy if `[notify]` has changed, or has become invalid. After a failure, the next call retries."""
        edited = self._config.current
        is_invalid = self._config.is_invalid
        settings = replace(edited, notify={name: self._resolved(table) for name, table in edited.notify.items()})
        if (settings, is_invalid) == self._written:
            return

        # Keep the copy's modification time, by which `threefold config` tells whether config.toml is newer.
        try:
            started = (self._folder / data_folder_lookup.CONFIG).stat()
            copy = lock_and_config_files.write_config(self._folder, settings, self._source, has_invalid_edit=is_invalid)
            os.utime(copy, ns=(started.st_atime_ns, started.st_mtime_ns))  # edits of other tables still need a restart
        except (FatalError, OSError) as error:
            # Log each reason only once, however often it is retried.
            if str(error) != self._failure:
                log.warning("cannot apply the change of [notify]", reason=str(error))
            self._failure = str(error)
        else:
            log.info("using these destinations of alerts", names=sorted(settings.notify))
            self._written = (settings, is_invalid)
            self._failure = ""

    def _resolved(self, table: config.NotifySettings) -> config.NotifySettings:
        return replace(table, **lock_and_config_files.absolute_files(asdict(table), self._source))
