"""`threefold notes` writes, lists and deletes the notes on errors."""

import click

from scripts.client.search import Json
from scripts.command_line.commands.error_tracking import message_kind_tables
from scripts.command_line.commands.error_tracking.error import only_kind
from scripts.command_line.commands.error_tracking.message_kind_tables import visible
from scripts.command_line.commands.query_command_base import QueryCommand, SearchProgress
from scripts.command_line.commands.shared_options import Terminal, form_option, read_topics_option
from scripts.shared import output
from scripts.shared.click_help_group import CommandGroup


@click.group(cls=CommandGroup)
def notes() -> None:
    """Keep a note on an error, such as a ticket's link."""


@notes.command("set", cls=QueryCommand)
@click.argument("words", nargs=-1, required=True, metavar="QUERY")
@click.option("--text", required=True, help="The note. It replaces an earlier one.")
@read_topics_option
@form_option
@click.pass_obj
def set_note(terminal: Terminal, /, words: tuple[str, ...], text: str) -> None:
    """Write the note on the one error that QUERY finds.

    Example: threefold notes set @service=shop KeyError --text 'mine, see ticket 42'
    """
    if not text.strip():
        raise click.UsageError("--text is empty; `threefold notes remove ID` deletes a note")
    client = terminal.client()
    with SearchProgress():
        row = only_kind(client, " ".join(words))
    stored: list[Json] = []
    for source in row["sources"]:
        in_topic = client.in_topic(source["topic"])
        stored += in_topic.set_note(row["kind"], text, service=source["service"], excepted=row["except"])
    if terminal.form != "table":
        output.listing({"notes": stored}, "notes", terminal.form)
        return
    for note in stored:
        click.echo(f"{visible(row.get('headline') or row['title'])}: {message_kind_tables.note_text(note)}")


@notes.command("list")
@read_topics_option
@form_option
@click.pass_obj
def list_notes(terminal: Terminal) -> None:
    """List the notes. `threefold errors` shows them with their errors."""
    listed = terminal.client().notes()
    if terminal.form != "table":
        output.listing({"notes": listed}, "notes", terminal.form)
        return
    columns = ["id", "topic", "service", "author", "time", "text"]
    shown = (note | {"time": message_kind_tables.minute_of(note["time"])} for note in listed)
    output.rows(columns, [[visible(note[name] or "") for name in columns] for note in shown])


@notes.command()
@click.argument("note_ids", nargs=-1, required=True, metavar="ID...")
@read_topics_option
@click.pass_obj
def remove(terminal: Terminal, note_ids: tuple[str, ...]) -> None:
    """Delete notes, and erase all their versions."""
    client = terminal.client()
    for note_id in note_ids:
        client.remove_note(note_id)
        click.echo(f"removed {note_id}")
