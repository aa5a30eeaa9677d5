"""The entry point of the container image. It runs `threefold` with the defaults that a container needs.

The defaults are set here and not as variables of the image, because variables would override a mounted config.toml.
"""

# ruff: noqa: E402
from common.runtime import fast_startup

fast_startup.stop_early_as_init()
fast_startup.speed_up_imports()

import itertools
import os
import runpy
import sys
from collections.abc import Mapping
from pathlib import Path

from common import config
from common.cluster.host_roster import FIRST_PORT
from common.config.loading import PLAIN_HTTP
from common.errors import ConfigError
from common.file_helpers import read_text
from common.runtime import process_setup

DATA = "/data"
HEALTH = "health"  # the command of the image's health check
MODULES = ("facade", "nodes", "registry")  # a name with a dot, such as scripts.cli, also counts as a module
TOKEN, TOKEN_FILE = "FACADE_TOKEN", "FACADE_TOKEN_FILE"
# The options that may stand before a command, and take a value.
OPTIONS = ("--url", "--ca-file", "--token", "--data", "--config", "--engine", "--output", "-o")
INIT_ARGUMENTS = Path("/proc/1/cmdline")


def run() -> None:
    """Run a command of `threefold`, the health check, or a module as `python -m` would."""
    arguments = sys.argv[1:]

    # Accept both `docker run IMAGE serve` and `docker run IMAGE threefold serve`.
    if arguments[:1] == ["threefold"]:
        del arguments[0]
    if os.environ.get(TOKEN_FILE):
        os.environ[TOKEN] = _read_token(os.environ[TOKEN_FILE])
    os.environ.setdefault(PLAIN_HTTP, "true")  # A proxy or an ingress ends TLS in front of a container.
    if arguments and is_module(arguments[0]):
        os.execv(sys.executable, [sys.executable, "-m", *arguments])  # noqa: S606 (no shell, so signals reach it)

    # This process may be a health check or `docker exec`, so look at the container's main command. If that is `serve`,
    # use the same paths as its host.
    container_arguments = main_arguments()
    container_command = _command_in(container_arguments)
    if container_command == "serve":
        os.environ |= paths_of_host(container_arguments)
    os.environ |= defaults(arguments, os.environ)

    if arguments[:1] != [HEALTH]:
        _run_module("scripts.cli", arguments)
    elif container_command != "collect":  # the collector has no port to ask
        _run_module("scripts.launcher.ping", arguments[1:])


def is_module(word: str) -> bool:
    """True if the first argument of a container names a module, such as `facade` or `scripts.cli`."""
    return word in MODULES or ("." in word and not word.startswith("-"))


def defaults(arguments: list[str], environ: Mapping[str, str]) -> dict[str, str]:
    """Return the environment variables that apply the image's defaults to the settings which the user has not set.

    Data goes to /data. `serve` also listens on all interfaces, and requires a token.
    """
    command = _command_in(arguments)
    if command == "collect":
        return {"XDG_STATE_HOME": environ.get("XDG_STATE_HOME") or DATA}

    # The defaults, keyed by the table and the key of each setting.
    settings = {("storage", "directory"): DATA}
    if command == "serve":
        port, _ = process_setup.take_option("--port", arguments)
        settings["facade", "address"] = f"0.0.0.0:{port or FIRST_PORT}"
        settings["security", "require_token"] = "true"

    # Keep only those that neither the configuration file nor the environment sets.
    given, _ = process_setup.take_option("--config", arguments)
    path = config.expanded(given or environ.get(config.CONFIG_FILE) or config.default_path(environ))
    try:
        unset = [key for key in settings if not config.is_set(path, environ, *key)]
    except ConfigError:  # the command reports it
        return {}
    return {config.variable_of(*key): settings[key] for key in unset}


def main_arguments() -> list[str]:
    """Return the arguments with which the container was started, from the first known command or option on.

    They are read from process 1, so they are also available to the health check and `docker exec`. Leading words, such
    as the name of an init process, are dropped.
    """
    words = os.fsdecode(INIT_ARGUMENTS.read_bytes()).split("\0")
    starts = ("serve", "collect", *OPTIONS)
    return [*itertools.dropwhile(lambda word: word.partition("=")[0] not in starts, words)]


def paths_of_host(arguments: list[str]) -> dict[str, str]:
    """The variables by which the health check and `docker exec` find a host that was started with these arguments."""
    variables = {"--config": config.CONFIG_FILE, "--data": config.variable_of("storage", "directory")}
    paths = {variable: process_setup.take_option(option, arguments)[0] for option, variable in variables.items()}
    return {variable: str(config.expanded(path).absolute()) for variable, path in paths.items() if path}


def _command_in(arguments: list[str]) -> str:
    """The first argument that is neither an option nor the value of one."""
    pairs = zip(["", *arguments], arguments, strict=False)
    return next((word for previous, word in pairs if previous not in OPTIONS and not word.startswith("-")), "")


def _read_token(file: str) -> str:
    """Read the token from a file, or exit with an error. Unlike a variable, a file is not shown by `docker inspect`."""
    if os.environ.get(TOKEN):
        sys.exit(f"threefold: {TOKEN} and {TOKEN_FILE} are both set: remove one of them")
    try:
        return read_text(Path(file)).strip()
    except (OSError, ValueError) as error:  # without the name, which may be the token itself
        sys.exit(f"threefold: cannot read the file in {TOKEN_FILE}: {getattr(error, 'strerror', 'it is not UTF-8')}")


def _run_module(name: str, arguments: list[str]) -> None:
    sys.argv[1:] = arguments
    runpy.run_module(name, run_name="__main__", alter_sys=True)
