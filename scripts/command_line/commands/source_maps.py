"""`threefold source-maps` lists and deletes the source maps that builds have uploaded."""

import click

from scripts.command_line.commands.shared_options import Terminal, form_option
from scripts.command_line.commands.sources import escaped
from scripts.shared import output
from scripts.shared.click_help_group import CommandGroup

COLUMNS = ("service", "id", "file", "release", "bytes", "uploaded")


def _validate_not_empty(_context: click.Context, _parameter: click.Parameter, text: str | None) -> str:
    """Refuse an empty value, such as that of an unset shell variable, which would select every service."""
    if text == "":
        raise click.BadParameter("it is empty; `threefold source-maps list` shows the services and the ids")
    return text or ""


_service_option = click.option(
    "--service", metavar="NAME", callback=_validate_not_empty, help="Only in this service. Default: in all."
)


@click.group("source-maps", cls=CommandGroup)
def source_maps() -> None:
    """List and delete the source maps that builds have uploaded."""


@source_maps.command("list")
@_service_option
@form_option
@click.pass_obj
def list_maps(terminal: Terminal, service: str) -> None:
    """List the source maps, the most recently uploaded first."""
    response = terminal.client().source_maps(service=service)
    if terminal.form != "table":
        output.listing(response, "source_maps", terminal.form)
        return
    output.rows(COLUMNS, [[escaped(str(row[column] or "-")) for column in COLUMNS] for row in response["source_maps"]])


@source_maps.command()
@click.argument("debug_id", callback=_validate_not_empty)
@_service_option
@click.pass_obj
def delete(terminal: Terminal, debug_id: str, service: str) -> None:
    """Delete the source map with DEBUG_ID on all hosts. Stored events keep their lines of source code."""
    for deleted in terminal.client().delete_source_map(debug_id, service=service)["source_maps"]:
        click.echo(escaped(f"deleted {deleted['file']} of {deleted['service']}"))
