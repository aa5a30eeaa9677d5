"""Finds and reads config.toml, and applies the environment variables that override its keys.

THREEFOLD_FACADE__ADDRESS overrides `address` in the table `[facade]`: two underscores separate table and key, `-` is
written `_`, and upper and lower case are the same.
"""

import functools
import os
import re
from collections.abc import Mapping
from pathlib import Path
from types import MappingProxyType
from typing import NamedTuple

import click
import structlog
import tomli
from msgspec.structs import fields

from common.config.migrations.retired_keys import RETIRED_KEYS
from common.config.schema import HIDDEN, TABLES, Config
from common.config.validation import SHOWN_CHARACTERS, check, checked_value, expanded
from common.errors import ConfigError, suggestion
from common.file_helpers import read_text
from common.settings import CONFIG_FILE, PREFIX

log = structlog.get_logger()

NAME = "config.toml"
SERVED = "serve.toml"  # the effective configuration in a data folder, which `threefold serve` writes at each start
PACKAGED = Path(__file__).parents[1] / "default.toml"  # the configuration of an installation without a config.toml
CHECKOUT = Path(__file__).parents[2] / NAME
ADDRESS = "THREEFOLD_ADDRESS"  # names the process that `scripts.launcher.ping` asks
FOUNDER = "THREEFOLD_FOUNDER"  # the default of `threefold serve --founder`
INSECURE = "THREEFOLD_INSECURE"  # the same for `--insecure`
PLAIN_HTTP = "THREEFOLD_PLAIN_HTTP"  # and for `--plain-http`
_NOT_SETTINGS = (CONFIG_FILE, ADDRESS, FOUNDER, INSECURE, PLAIN_HTTP)
# Kubernetes sets these in each container for a service whose name begins with `threefold`.
_SERVICE_LINK = re.compile(r"THREEFOLD_(\w+_)?(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_\d+_(TCP|UDP)(_\w+)?)?)")
NO_ENVIRONMENT: Mapping[str, str] = MappingProxyType({})
_KEYS = {name: {key.encode_name: key for key in fields(kind)} for name, kind in TABLES.items()}


class Override(NamedTuple):
    """An environment variable as it was written, the key that it sets, and its value as tomli would return it."""

    variable: str
    table: str
    key: str
    value: object


def load(path: Path = PACKAGED, environ: Mapping[str, str] = NO_ENVIRONMENT) -> Config:
    """Read and check the configuration: a file, and the variables of the environment that override it.

    Raises:
        ConfigError: the file is missing, unreadable or not TOML, or a key is unknown, mistyped or contradicts another.
    """
    env_overrides = overrides(environ)
    tables = tables_in(file := readable(path, environ))

    # serve.toml lies in a data folder and has paths into it, which are outdated if that folder was moved.
    if (target := file.resolve()).name == SERVED:
        _relocate(tables, target.parent)
    for override in env_overrides:
        table = tables.get(override.table, {})
        if isinstance(table, dict):  # Otherwise `check` reports that it is not a table.
            tables[override.table] = {**table, override.key: override.value}
    try:
        return check(tables)
    except ConfigError as error:
        raise ConfigError(
            f"{', '.join([str(file), *(override.variable for override in env_overrides)])}: {error}"
        ) from error


def _relocate(tables: dict[str, object], folder: Path) -> None:
    """Update the paths in the tables of a serve.toml after its data folder was moved or copied to `folder`.

    Each path or file:// URL inside the old `[storage] directory` is changed, in place, to point into `folder`.
    """
    storage = tables.get("storage")
    if "serve" not in tables or not isinstance(storage, dict) or not (old_folder := storage.get("directory")):
        return

    # The lookahead matches whole path components only, so /data does not match /data2.
    old_prefix = re.compile(f"(file://)?{re.escape(str(old_folder))}(?=/|$)")
    for table in (storage, tables.get("security"), tables.get("archive")):
        for key, value in table.items() if isinstance(table, dict) else ():
            if isinstance(value, str) and (match := old_prefix.match(value)):
                table[key] = f"{match[1] or ''}{folder}{value[match.end() :]}"  # type: ignore[index]


def is_set(path: Path, environ: Mapping[str, str], table: str, key: str) -> bool:
    """True if the file or the environment sets a key, even to its default; raises ConfigError as `load` does."""
    in_file = tables_in(readable(path, environ)).get(table)
    in_environ = any((override.table, override.key) == (table, key) for override in overrides(environ))
    return in_environ or (isinstance(in_file, dict) and key in in_file)


def default_path(environ: Mapping[str, str], *, checkout: Path = CHECKOUT, folder: Path = Path()) -> Path:
    """Return the configuration file for a program that was started without `--config`.

    That is the file of the checkout from which it runs; else the one in the current folder; else the one in the state
    folder, which need not exist (`readable`).

    Args:
        environ: the environment variables.
        checkout: the file in a checkout of the project; an installed package has none.
        folder: the current folder.
    """
    # Path.is_file raises in a folder that this user may not enter, as after `sudo -u threefold` in root's home.
    existing = (path for path in (checkout, folder / NAME) if os.path.isfile(path))  # noqa: PTH113
    return next(existing, state_folder(environ) / NAME)


def is_of_checkout(path: Path) -> bool:
    """True for the config.toml of any checkout of the project. An installed program reads it if it runs there."""
    return path.name == NAME and (path.parent / PACKAGED.relative_to(CHECKOUT.parent)).is_file()


def state_folder(environ: Mapping[str, str]) -> Path:
    """Return the folder for the data of an installation without a configuration, usually ~/.local/state/threefold.

    An account without a home directory, as in some containers, uses one below the folder for temporary files.
    """
    if (configured := Path(environ.get("XDG_STATE_HOME", ""))).is_absolute():  # others are ignored (XDG base folders)
        return configured / "threefold"
    try:
        return Path.home() / ".local" / "state" / "threefold"
    except RuntimeError:
        # Not `tempfile.gettempdir`, which fails on a read-only root, where --data is the only folder in use.
        return Path(environ.get("TMPDIR") or "/tmp") / f"threefold-state-{os.getuid()}"  # noqa: S108


def readable(path: Path, environ: Mapping[str, str]) -> Path:
    """The file to read for a configuration at `path`: PACKAGED if `path` is in the state folder and does not exist."""
    missing = path.resolve() == (state_folder(environ) / NAME).resolve() and not path.exists()
    return PACKAGED if missing else path


def tables_in(path: Path) -> dict[str, object]:
    """Read and parse a TOML file, without validating its keys. A syntax error is shown with secrets hidden.

    Raises:
        ConfigError: the file is missing, unreadable, empty or not TOML.
    """
    try:
        text = read_text(path)
    except (OSError, ValueError) as error:
        raise ConfigError(f"cannot read the configuration {path}: {getattr(error, 'strerror', error)}") from error
    if not text.strip() and path.name == SERVED:
        raise ConfigError(f"{path} is empty, as after a failed write: start the host, which writes it again")
    if not text.strip():
        raise ConfigError(f"{path} is empty, as after a failed write; for the defaults, write a comment into it")
    try:
        return tomli.loads(text)
    except tomli.TOMLDecodeError as error:
        # Quote the faulty line, but hide whatever follows "://", "token =" or "password =".
        line = re.sub(r"(://|(?:token|password)\s*=).*", rf"\1{HIDDEN}", error.doc.split("\n")[error.lineno - 1])
        raise ConfigError(f"{path} is not valid TOML: {error}: {line[:SHOWN_CHARACTERS]!r}") from error


def variable_of(table: str, key: str) -> str:
    """The environment variable that overrides a key of config.toml."""
    return f"{PREFIX}{table}__{key}".replace("-", "_").upper()


_VARIABLES = {variable_of(table, key): (table, key) for table, keys in _KEYS.items() for key in keys}
_RETIRED_VARIABLES = {variable_of(key.heading, key.name): (key.heading, key.name) for key in RETIRED_KEYS}


def overrides(environ: Mapping[str, str]) -> tuple[Override, ...]:
    """Parse the environment variables that override keys of config.toml, such as THREEFOLD_FACADE__ADDRESS.

    Raises:
        ConfigError: a variable that begins with THREEFOLD_ and has two underscores is unknown, or has a wrong value.
    """
    by_name: dict[str, Override] = {}  # by the variable's name in upper case
    for variable, text in environ.items():
        name = variable.upper()
        if name in _VARIABLES:
            if name in by_name:
                raise ConfigError(f"{by_name[name].variable} and {variable} are the same setting: remove one of them")
            table, key = _VARIABLES[name]
            by_name[name] = Override(variable, table, key, checked_value(variable, text, _KEYS[table][key]))
        elif name in _RETIRED_VARIABLES:  # `check` converts it, as it does a retired key in the file.
            by_name[name] = Override(variable, *_RETIRED_VARIABLES[name], text)
        elif name.startswith(PREFIX) and variable not in _NOT_SETTINGS and not _SERVICE_LINK.fullmatch(name):
            if "__" in name:
                raise ConfigError(f"unknown environment variable {variable}; {suggestion(name, [*_VARIABLES])}")
            # Without two underscores it may be meant for something else, so it causes only a warning.
            intended = (known for known in _VARIABLES if known.replace("__", "_") == name)
            _warn_once(variable, next(intended, f"{PREFIX}TABLE__KEY"))
    return tuple(by_name.values())


def with_override(environ: Mapping[str, str], table: str, key: str, value: object) -> Mapping[str, str]:
    """Return the environment with the variable that sets `key` in `[table]` to the value of a command line option.

    If `value` is None, the option was not given, and the environment is returned unchanged.
    """
    if value is None:
        return environ
    variable = variable_of(table, key)
    text = str(value).lower() if isinstance(value, bool) else str(value)
    # Remove the variable in any mix of upper and lower case, so that no other spelling competes with the new value.
    other_variables = {name: other for name, other in environ.items() if name.upper() != variable}
    return other_variables | {variable: text}


def with_server(environ: Mapping[str, str], server: str | None) -> Mapping[str, str]:
    """Return an environment in which `--server`, if it is given, overrides `[facade] server`."""
    return with_override(environ, "facade", "server", server)


def without_overrides(environ: Mapping[str, str]) -> dict[str, str]:
    """The environment without any setting, for a cluster that must not depend on the one that is configured."""
    return {name: text for name, text in environ.items() if not name.upper().startswith(PREFIX)}


@functools.cache
def _warn_once(variable: str, meant: str) -> None:
    """Log that a variable is not a setting; another program may use it."""
    log.warning("ignoring an environment variable that is not a setting", variable=variable, settings_are_like=meant)


server_option = functools.partial(
    click.option,
    "--server",
    type=click.Choice(["built-in", "waitress"]),
    help="HTTP server, instead of [facade] server. Waitress has no HTTPS and no WebSockets.",
)
config_option = click.option(
    "--config",
    "path",
    type=click.Path(path_type=Path),
    callback=lambda _context, _option, path: expanded(path),
    default=lambda: default_path(os.environ),
    envvar=CONFIG_FILE,
    help=f"Configuration file; default from the environment variable {CONFIG_FILE}.",
)
