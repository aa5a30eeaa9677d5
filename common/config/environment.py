"""The environment variables that override keys of config.toml.

THREEFOLD_FACADE__ADDRESS overrides `address` in the table `[facade]`: two underscores separate table and key, `-` is
written `_`, and upper and lower case are the same.
"""

import functools
import re
from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType

import structlog
from msgspec.structs import fields

from common.config.schema import (
    PREFIX,
    TABLES,
)
from common.config.validation import (
    checked_value,
)
from common.errors import ConfigError, suggestion

log = structlog.get_logger()

CONFIG_FILE = "THREEFOLD_CONFIG"  # names the configuration file
ADDRESS = "THREEFOLD_ADDRESS"  # names the process that `scripts.launcher.ping` asks
# Kubernetes sets these in each container for a service whose name begins with `threefold`.
_SERVICE_LINK = re.compile(r"THREEFOLD_(\w+_)?(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_\d+_(TCP|UDP)(_\w+)?)?)")
NO_ENVIRONMENT: Mapping[str, str] = MappingProxyType({})
_KEYS = {name: {key.encode_name: key for key in fields(kind)} for name, kind in TABLES.items()}


@dataclass(frozen=True, slots=True)
class Override:
    """The value of a key that an environment variable has.

    Attributes:
        variable: the name of the variable, as it was written.
        table: the table of config.toml.
        key: the key in it.
        value: the value, as tomli would return it.
    """

    variable: str
    table: str
    key: str
    value: object


def variable_of(table: str, key: str) -> str:
    """The environment variable that overrides a key of config.toml."""
    return f"{PREFIX}{table}__{key}".replace("-", "_").upper()


_VARIABLES = {variable_of(table, key): (table, key) for table, keys in _KEYS.items() for key in keys}


def overrides(environ: Mapping[str, str]) -> tuple[Override, ...]:
    """The keys that the environment sets.

    Raises:
        ConfigError: a variable that begins with THREEFOLD_ and has two underscores is unknown, or has a wrong value.
    """
    found: dict[str, Override] = {}
    for variable, text in environ.items():
        name = variable.upper()
        if name in _VARIABLES:
            if name in found:
                raise ConfigError(f"{found[name].variable} and {variable} are the same setting: remove one of them")
            table, key = _VARIABLES[name]
            found[name] = Override(variable, table, key, checked_value(variable, text, _KEYS[table][key]))
        elif name.startswith(PREFIX) and variable not in (CONFIG_FILE, ADDRESS) and not _SERVICE_LINK.fullmatch(name):
            if "__" in name:
                raise ConfigError(f"unknown environment variable {variable}; {suggestion(name, [*_VARIABLES])}")
            near = (known for known in _VARIABLES if known.replace("__", "_") == name)
            _warn_once(variable, next(near, f"{PREFIX}TABLE__KEY"))
    return tuple(found.values())


def without_overrides(environ: Mapping[str, str]) -> dict[str, str]:
    """The environment without any setting, for a cluster that must not depend on the one that is configured."""
    return {name: text for name, text in environ.items() if not name.upper().startswith(PREFIX)}


@functools.cache
def _warn_once(variable: str, meant: str) -> None:
    """Log that a variable is no setting; another program may use it."""
    log.warning("ignoring an environment variable that is not a setting", variable=variable, settings_are_like=meant)
