"""Validates the line formats that users define in `[formats.NAME]` tables.

This module imports RE2, so it is imported only if the configuration has such a table.
"""

from common.config.schema import Config
from common.errors import ConfigError
from common.formats.lines.catalog import FormatCatalog
from common.query.levels.log_level_from_fields import LEVELS, NAMES


def check_formats(config: Config) -> None:
    """Raise ConfigError if a format is invalid, has a reserved name, shares a service, or maps to an unknown level."""
    # Building the catalog compiles each format, and raises ConfigError for an invalid one.
    FormatCatalog(config.formats, detects=config.storage.detect_formats)
    by_service: dict[str, str] = {}  # the name of each service's format
    for name, description in config.formats.items():
        if name in ("auto", "none"):
            raise ConfigError(f"[formats.{name}] needs another name, such as shop: `parse={name}` is reserved")
        for service in description.services:
            if by_service.setdefault(service, name) != name:
                raise ConfigError(
                    f"[formats.{name}] services has {service!r}, as has [formats.{by_service[service]}]: a service has "
                    'one format, which may have several patterns, such as pattern = ["<time> <msg>", "<level>: <msg>"]'
                )
        for value, level in description.levels.items():
            # A one-letter level, as in `error = "E"`, shows that the user has swapped the two sides.
            if level.lower() not in NAMES or len(level) == 1:
                raise ConfigError(
                    f"[formats.{name}] levels has {value} = {level!r}: a level is one of {', '.join(LEVELS)}. "
                    'Example: levels = { E = "error", W = "warn" }'
                )
