"""`threefold config` validates, shows and creates the configuration file, and lists all available settings.

`check` and `show` also look at the configuration with which a running `threefold serve` was started.
"""

import json
import os
import sys
from pathlib import Path
from typing import Any

import click
import msgspec

from common import config
from common.config import config_option
from common.errors import FatalError
from common.runtime.process_setup import printable
from common.security import tokens
from facade import tls_settings
from nodes.alerts.destinations import Destinations
from scripts.client.printing import FORMATS, Format
from scripts.shared import data_folder_selection, output
from scripts.shared.click_help_group import CommandGroup


@click.group(cls=CommandGroup)
def main() -> None:
    """Check and show the configuration, including overrides from environment variables."""


@main.command()
@data_folder_selection.data_option
@config_option
def check(path: Path, data: Path | None = None) -> None:
    """Validate the configuration, and the files of the running host. Exit with 1 and the reason if one is invalid."""
    path = data_folder_selection.config_to_inspect(path, data)
    settings = config.load(path, os.environ)
    _check_files(settings, path.parent)
    if problems := Destinations(settings, path.parent).problems():
        raise FatalError("; ".join(problems))

    # A running host has its own copy of the settings (serve.toml), whose files must be valid too.
    served = data_folder_selection.host_config(path, data)
    if served != path:
        _check_files(config.load(served, {}), served.parent)
        click.echo(f"note: also checked {served}, with which the host was started", err=True)
    click.echo(f"the configuration {config.readable(path, os.environ)} is valid")


@main.command()
@data_folder_selection.data_option
@config_option
@click.option("-o", "--output", "form", type=click.Choice(FORMATS), help="Output format.")
@click.pass_context
def show(context: click.Context, path: Path, form: Format | None, data: Path | None = None) -> None:
    """Show each setting with its value and source: `default`, `file:PATH`, or an environment variable.

    If a host runs and the file has not changed since its start, these are the values of that host.
    """
    rows = _setting_rows(data_folder_selection.config_to_inspect(path, data), data)

    # The output format may stand before or after the command's name.
    match form or context.find_root().params.get("form"):
        case "json":
            click.echo(json.dumps(rows))
        case "ndjson":
            click.echo("\n".join(map(json.dumps, rows)))
        case _:
            cells = []
            for row in rows:
                name = f"[{row['table']}] {row['key']}"
                cells.append([name, json.dumps(row["value"]), printable(str(row["source"]), sys.stdout)])
            output.rows(("key", "value", "source"), cells)


def _setting_rows(path: Path, data: Path | None) -> list[dict[str, Any]]:
    """Return each effective setting with its table, key and value, and the source that has set it.

    A row is, for example, {"table": "storage", "key": "engine", "value": "embedded", "source": "file:PATH"}. `path` is
    the configuration file, and `data` is `--data`. The values of secrets are hidden.
    """
    host_path = data_folder_selection.host_config(path, data)

    # To find the source of a value, `source_of` needs the values that the file sets (`in_file`), the names of the
    # overriding environment variables (`variables`), and the result of both with the defaults (`configured`).
    file = config.readable(path, os.environ)
    settings = config.load(path, os.environ)
    in_file = config.by_heading(config.tables_in(file))
    variables = {(override.table, override.key): override.variable for override in config.overrides(os.environ)}
    configured = config.by_heading(msgspec.to_builtins(settings))
    if host_path != path:  # A running host has its own copy of the settings, which is shown instead.
        settings = config.load(host_path, os.environ)
        click.echo(f"note: these are the settings with which the host of {host_path.parent} was started", err=True)

    def source_of(table: str, key: str, value: object) -> str:
        """Name what has set a value: an environment variable, "file:PATH", or "default"."""
        if (table, key) in variables:
            return variables[table, key]
        if value != configured.get(table, {}).get(key):
            return f"file:{host_path}"  # The running host has another value, such as an address from --host.
        table_in_file = in_file.get(table, {})
        if isinstance(table_in_file, dict) and key in table_in_file:
            return f"file:{file}"
        return "default"

    rows = []
    for table, keys in config.by_heading(msgspec.to_builtins(settings)).items():
        for key, value in keys.items():
            shown = config.HIDDEN if value and config.is_secret(table, key) else value
            rows.append({"table": table, "key": key, "value": shown, "source": source_of(table, key, value)})
    return rows


@main.command()
@config_option
def init(path: Path) -> None:
    """Write a config.toml with the default settings. An existing file is never overwritten."""
    if path.is_file():
        raise FatalError(f"{path} already exists: edit it, or choose another path with --config")
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        path.write_text(config.PACKAGED.read_text())
    except OSError as error:
        raise FatalError(f"cannot write {path}: {error.strerror}") from error
    click.echo(f"wrote {path}")


@main.command()
def keys() -> None:
    """List all available settings with their defaults and descriptions."""
    for table, table_type in config.all_tables().items():
        click.echo(f"[{table}]")
        for key in msgspec.structs.fields(table_type):
            # Each setting is declared as `Annotated[type, Meta(description=...)]`, with exactly one description.
            (meta,) = (
                annotation
                for annotation in key.type.__metadata__
                if isinstance(annotation, msgspec.Meta) and annotation.description
            )
            if key.required:
                default = "required"
            elif key.default is msgspec.NODEFAULT:  # It has a factory instead, and is shown as an empty table.
                default = "{}"
            else:
                default = json.dumps(key.default)
            click.echo(f"  {key.encode_name} = {default}  # {meta.description}")


def _check_files(settings: config.Config, folder: Path) -> None:
    """Raise FatalError if the token file or the TLS certificate is unusable. Their paths are relative to `folder`."""
    if settings.security.tokens:
        tokens.read(folder / settings.security.tokens)
    tls_settings.check(settings, folder)
