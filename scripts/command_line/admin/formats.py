"""`threefold formats` lists the built-in and the configured line formats, or shows one with its examples.

A line format describes how to read the time, the level and other fields from the lines of a program such as nginx.
"""

import json
import os
from pathlib import Path

import click
import msgspec

from common import config
from common.errors import RequestError
from common.formats.lines.catalog import FormatCatalog, builtins
from common.formats.lines.format_schema import BuiltinDescription, FormatDescription
from scripts.client.printing import FORMATS, Format
from scripts.shared import output
from scripts.shared.toml_values import toml_value


@click.command()
@click.argument("name", required=False)
@config.config_option
@click.option("-o", "--output", "form", type=click.Choice(FORMATS), help="Output format of the list.")
@click.pass_context
def main(context: click.Context, name: str | None, path: Path, form: Format | None) -> None:
    """List the line formats of the configuration and the built-in ones. With NAME, show its keys and examples."""
    settings = config.load(path, os.environ)
    catalog = FormatCatalog(settings.formats, detects=settings.storage.detect_formats)
    if name:
        try:
            _show(name, catalog.named(name).description)
        except RequestError as error:
            raise click.UsageError(str(error)) from error
        return

    # One row for each name, the configured formats first. The output format may also stand before the command.
    listed = [_row(known, catalog) for known in {**catalog.configured, **builtins()}]
    match form or context.find_root().params.get("form"):
        case "json":
            click.echo(json.dumps(listed))
        case "ndjson":
            click.echo("\n".join(map(json.dumps, listed)))
        case _:
            output.rows(listed[0], [list(row.values()) for row in listed])


def _row(name: str, catalog: FormatCatalog) -> dict[str, str]:
    """Return a format's row in the list: its name, when it is applied, and a summary.

    A format applies to the services that it lists; "by itself" if its lines can be recognised by their content; "if
    detected" if the name of a service, file or image selects it; and otherwise only when requested "by name".
    """
    description = catalog.named(name).description

    # A built-in format is shadowed if a configured one has taken its name.
    builtin = None if name in catalog.shadowed else builtins().get(name)
    applies = "by name"
    if description.services:
        applies = f"to {', '.join(description.services)}"
    elif builtin and (builtin.mark or builtin.members) and (catalog.detects or catalog.is_confirmed(name)):
        # Its lines have a telltale text (`mark`), or are JSON with telltale `members`.
        applies = "by itself"
    elif builtin and builtin.names and catalog.detects:
        applies = "if detected"
    summary = description.summary if isinstance(description, BuiltinDescription) else "from the configuration"
    return {"name": name, "applies": applies, "summary": summary}


def _show(name: str, description: FormatDescription) -> None:
    """Print a format as a TOML table that can be pasted into a configuration, with its examples as comments."""
    click.echo(f"[formats.{name}]")

    # Print only the keys that a configuration may have. A built-in format has further ones, which become comments.
    for key, value in msgspec.to_builtins(description).items():
        if value and key in FormatDescription.__struct_fields__:
            click.echo(f"{key} = {toml_value(value).as_string()}")
    if not isinstance(description, BuiltinDescription):
        return
    if description.names:
        click.echo(f"# detected for a service, file or image {', '.join(description.names)}")
    for example in description.examples:
        click.echo("\n# " + example.text.replace("\n", "\n# "))
        assignments = [f"{field}={json.dumps(value)}" for field, value in example.fields.items()]
        click.echo(f"# gives {' '.join(assignments)}")
