"""`threefold alerts`: makes, lists, mutes, tests and removes alert rules."""

import sys
import tomllib
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import click

from common import files
from common.errors import suggestion
from common.process import printable
from scripts.api import ApiError
from scripts.client import Client, Error, RefusedError
from scripts.commands.search import QueryCommand, notify
from scripts.commands.terminal import Terminal, form_option, read_topics_option
from scripts.shared import output

MEMBERS = ["query", "notify", "by", "cooldown", "above", "window", "absent", "topic"]  # of a rule in a file
_COLUMNS = ("name", "state", "query", "fires", "notify", "last fired", "problems")
_EXAMPLE = "each rule is a table such as [alerts.payments], with query and notify"


@click.group()
def alerts() -> None:
    """Add, list, mute, test and remove alert rules."""


@alerts.command(cls=QueryCommand)
@click.argument("name")
@click.argument("query")
@click.option("--notify", metavar="NAME", multiple=True, help="A destination in the configuration; may be repeated.")
@click.option("--by", metavar="FIELD", multiple=True, help="Fire for each value of this field; may be repeated.")
@click.option("--cooldown", metavar="DURATION", help="Gather matches for this time after a notification, such as 5m.")
@click.option("--above", type=int, metavar="N", help="Fire when a --window has more matches than this.")
@click.option("--window", metavar="DURATION", help="The time in which --above counts, such as 5m.")
@click.option("--absent", metavar="DURATION", help="Fire when nothing has matched for this time, such as 26h.")
@read_topics_option
@form_option
@click.pass_obj
def add(terminal: Terminal, /, name: str, query: str, **rule: Any) -> None:
    """Make or replace a rule, and show how often it would have fired in the last day."""
    client = terminal.client()
    alert, preview = client.put_alert(name, query, **rule), None
    if terminal.form == "table":
        click.echo(f"{alert['change']} {name}: fires {_condition(alert)}")
    try:
        preview = client.preview_alert(name, query, **rule)
    except Error as error:
        notify("warning", f"the rule is stored, but there is no preview: {error}")
    if terminal.form != "table":
        output.record(alert | {"preview": preview}, terminal.form)
    elif preview:
        click.echo(_preview_text(preview))
    notify("hint", preview.get("hint", "") if preview else "")


@alerts.command("list")
@read_topics_option
@form_option
@click.pass_obj
def list_rules(terminal: Terminal) -> None:
    """List the rules with their states."""
    listed = terminal.client().alerts()
    if terminal.form == "table":
        output.rows(_COLUMNS, [[_one_line(cell) for cell in _cells(alert)] for alert in listed])
    else:
        output.listing({"alerts": listed}, "alerts", terminal.form)


@alerts.command()
@click.argument("name")
@form_option
@click.pass_obj
def remove(terminal: Terminal, name: str) -> None:
    """Remove a rule."""
    terminal.client().remove_alert(name)
    output.outcome(terminal.form, f"removed {name}", {"name": name, "change": "removed"})


@alerts.command()
@click.argument("name")
@click.argument("duration")
@form_option
@click.pass_obj
def mute(terminal: Terminal, name: str, duration: str) -> None:
    """Hold back a rule's notifications for a DURATION such as 2h; 0s ends that."""
    alert = terminal.client().mute_alert(name, duration)
    until = alert["muted_until"]
    output.outcome(terminal.form, f"muted {name} until {until}" if until else f"{name} is not muted any more", alert)


@alerts.command("test")
@click.argument("name")
@form_option
@click.pass_obj
def send_test(terminal: Terminal, name: str) -> None:
    """Send a test notification to each destination of a rule; fail unless all get it."""
    deliveries = terminal.client().test_alert(name)
    if terminal.form == "table":
        for delivery in deliveries:
            outcome = "delivered" if delivery["state"] == "delivered" else f"failed: {delivery['error']}"
            click.echo(_one_line(f"{delivery['destination']}: {outcome}"))
    else:
        output.listing({"deliveries": deliveries}, "deliveries", terminal.form)
    if failed := [delivery["destination"] for delivery in deliveries if delivery["state"] != "delivered"]:
        raise ApiError(f"the test did not reach {', '.join(failed)}")


@alerts.command()
@click.argument("file", type=click.Path(path_type=Path))
@click.option("--prune", is_flag=True, help="Also remove the rules that are not in the file.")
@click.option("--dry-run", is_flag=True, help="Only say what would change.")
@form_option
@click.pass_obj
def apply(terminal: Terminal, file: Path, *, prune: bool, dry_run: bool) -> None:
    """Set the rules of a TOML file, each a table [alerts.NAME]. If one is invalid, nothing changes."""
    rules, client = _rules_in(file), terminal.client()
    planned = _plan(client, rules, file)
    others = [alert["name"] for alert in client.alerts() if alert["name"] not in rules]
    planned |= dict.fromkeys(others if prune else (), "removed")
    changes = []
    try:
        for name, change in planned.items():
            if not dry_run and change == "removed":
                client.remove_alert(name)
            elif not dry_run and change != "unchanged":
                client.put_alert(name, **rules[name])
            changes.append({"name": name, "change": change})
            if terminal.form == "table":
                click.echo(f"{change} {name}{' (dry run)' * dry_run}")
    except Error as error:
        raise ApiError(f"{file} is not fully applied, repeat the command: {name}: {error}") from error
    finally:
        if terminal.form != "table":
            output.listing({"changes": changes, "dry_run": dry_run}, "changes", terminal.form)
    if others and not prune:
        notify("note", f"not in {file}, and kept without --prune: {', '.join(others)}")


def _rules_in(file: Path) -> dict[str, dict[str, Any]]:
    """The tables of a file by name. A misspelt or missing table is an error, or else --prune would remove rules."""
    try:
        document = tomllib.loads(files.read_text(file))
    except (OSError, ValueError) as error:
        raise ApiError(f"{file} cannot be read: {getattr(error, 'strerror', error)}") from error
    if unknown := sorted(document.keys() - {"alerts"}):
        raise ApiError(f"{file} has {unknown[0]!r}, which is not a rule; {_EXAMPLE}")
    rules = document.get("alerts")
    if not isinstance(rules, dict) or not all(isinstance(rule, dict) for rule in rules.values()):
        raise ApiError(f"{file} is not a file of rules; {_EXAMPLE}")
    return rules


def _plan(client: Client, rules: dict[str, dict[str, Any]], file: Path) -> dict[str, str]:
    """What storing each rule would change; raises ApiError with the mistakes of all rules."""
    planned, mistakes = {}, []
    refusal: RefusedError | None = None
    for name, rule in rules.items():
        try:
            if unknown := sorted(rule.keys() - set(MEMBERS)):
                mistakes.append(f"[alerts.{name}] has no key {unknown[0]!r}; {suggestion(unknown[0], MEMBERS)}")
            elif "query" not in rule:
                mistakes.append(f'[alerts.{name}] needs a query, such as query = "level>=error"')
            else:
                planned[name] = client.put_alert(name, **{"notify": ()} | rule, dry_run=True)["change"]
        except (RefusedError, ValueError) as error:
            mistakes.append(f"[alerts.{name}] {error}")
            if isinstance(error, RefusedError):
                refusal = error
    if mistakes:
        raise ApiError("\n  ".join([f"nothing was changed, because of these rules in {file}:", *mistakes])) from refusal
    return planned


def _condition(alert: dict[str, Any]) -> str:
    text = {"any": "on any match", "above": "above {above:,} in {window}", "absent": "if absent for {absent}"}
    details = {"by": ",".join(alert["by"]), "cooldown": alert["cooldown"], "topic": ",".join(alert["topic"] or ())}
    return ", ".join([text[alert["kind"]].format(**alert), *(f"{key} {it}" for key, it in details.items() if it)])


def _preview_text(preview: dict[str, Any]) -> str:
    fired, matches = preview["notifications"], preview["matches"]
    is_whole = datetime.fromisoformat(preview["to"]) - datetime.fromisoformat(preview["from"]) >= timedelta(days=1)
    span = "in the last day" if is_whole else f"from {preview['from']} to {preview['to']}, where the search stopped,"
    return (
        f"{span} it would have fired {'about ' * preview['approximate']}{fired:,} time{'s' * (fired != 1)}, "
        f"with {matches:,} match{'es' * (matches != 1)}"
    )


def _cells(alert: dict[str, Any]) -> list[str]:
    problems = [
        alert["lag_s"] >= 1 and f"{alert['lag_s']:.0f} s behind",
        alert["pending"] and f"{alert['pending']:,} pending",
        alert["failed"] and f"{alert['failed']:,} failed",
        alert["missed"] and f"retention removed unread records at {alert['missed']}",
        alert["error"],
    ]
    return [
        alert["name"],
        f"muted until {alert['muted_until']}" if alert["muted_until"] else alert["state"],
        alert["query"],
        _condition(alert),
        ",".join(alert["notify"]),
        alert["last_fired"] or "-",
        "; ".join(filter(None, problems)) or "-",
    ]


def _one_line(text: str) -> str:
    return printable(text.replace("\t", " ").replace("\n", " "), sys.stdout)
