"""`threefold alerts` adds, lists, mutes, tests and removes alert rules, through the HTTP API.

An `alert` in this module is the server's JSON for one rule, with its settings and its current state. A rule with `--by`
fires separately for each *group*, that is, each combination of field values such as host=web-1. A *preview* is the
server's account of when a rule would have fired in the last day.
"""

import contextlib
import sys
import time
import tomllib
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import click

from common import file_helpers
from common.errors import suggestion
from common.query.grouping.group_by_dimensions import VALUE_CHARACTERS
from common.runtime.process_setup import printable
from common.text.durations import rough_duration
from scripts.client import Client, Error, RefusedError
from scripts.client.incomplete_answers import IncompleteAnswers
from scripts.command_line.commands.display_time_zone import local_zone
from scripts.command_line.commands.query_command_base import QueryCommand, notify
from scripts.command_line.commands.shared_options import Terminal, form_option, read_topics_option
from scripts.shared import output
from scripts.shared.click_help_group import CommandGroup
from scripts.shared.client_calls import ApiError

MEMBERS = [  # The keys that a rule may have in a TOML file.
    *("query", "notify", "by", "cooldown", "above", "window", "absent", "topic"),
    *("every", "remind", "severity", "labels", "runbook", "delay", "for", "new"),
    *("changes", "tz", "title", "status", "skip_down_hosts"),
]
RETIRED_MEMBERS = ("per_kind", "per_frame", "regressions", "skip_ignored", "ranked")  # A file may still have them.
PREVIEW_LINES = 10
CHECK_S = 3.0  # after this time, `list` checks no further rule for stopped groups
_CONDITIONS = {
    "any": "on any match",
    "above": "above {above:,} in {window}",
    "absent": "if absent for {absent}",
    "computed": "for each row in {window}",
    "new": "for each kind of message not seen for {new}",
    "changes": "daily at {changes} {tz} if something important has changed",
    "status": "for each problem that the status has had for {status}",
}
_GROUP_HELP = "The value of each dimension of the rule, such as host=web-1; FIELD alone for messages without it."
_COLUMNS = ("name", "state", "query", "fires", "notify", "last fired", "problems")
_EXAMPLE = "each rule is a table such as [alerts.payments], with query and notify"


def _parse_pairs(_: click.Context, option: click.Parameter, texts: tuple[str, ...]) -> dict[str, str | None] | None:
    """Parse the values of a repeated NAME=VALUE option into a dict, or None if there are none (a click callback).

    Only `--group` accepts a bare NAME. It gets the value None, and stands for messages without that field.
    """
    pairs: dict[str, str | None] = {}
    for text in texts:
        name, equals_sign, value = text.partition("=")
        if name in pairs:
            raise click.BadParameter(f"{name} is given twice, but has only one value")
        if equals_sign:
            pairs[name] = value
        elif option.name == "group":
            pairs[name] = None
        else:
            raise click.BadParameter(f"expected a name and a value, such as team=payments, not {text!r}")
    return pairs or None


@click.group(cls=CommandGroup)
def alerts() -> None:
    """Add, list, mute, test and remove alert rules."""


@alerts.command(cls=QueryCommand)
@click.argument("name")
@click.argument("query", required=False)
@click.option("--notify", metavar="NAME", multiple=True, help="A destination in the configuration; may be repeated.")
@click.option("--by", metavar="FIELD", multiple=True, help="Fire for each value of this field; may be repeated.")
@click.option("--cooldown", metavar="DURATION", help="Gather matches for this long after a notification, such as 5m.")
@click.option("--above", type=int, metavar="N", help="Fire when a --window has more matches than this.")
@click.option("--window", metavar="DURATION", help="The period over which --above or stats counts, such as 5m.")
@click.option("--every", metavar="DURATION", help="Evaluate the --window this often, such as 1m.")
@click.option("--absent", metavar="DURATION", help="Fire when nothing has matched for this long, such as 26h.")
@click.option("--skip-down-hosts", is_flag=True, default=None, help="With --absent: skip hosts reported as down.")
@click.option("--new", metavar="DURATION", help="Fire once for each kind of message unseen for this long, such as 30d.")
@click.option("--changes", metavar="TIME", help="Send a digest of the day's changes at this time, such as 08:00.")
@click.option("--tz", metavar="ZONE", help="With --changes: a zone such as Europe/Berlin; by default the local one.")
@click.option("--status", metavar="DURATION", help="Fire for each status problem that lasts this long, such as 2m.")
@click.option("--for", "for_", metavar="DURATION", help="With --window: fire and resolve only after this, such as 5m.")
@click.option("--delay", metavar="DURATION", help="With --window or --absent: how late records may arrive, such as 5m.")
@click.option("--remind", metavar="DURATION", help="Report a group again this often while it fires, such as 4h.")
@click.option("--severity", metavar="LEVEL", help="critical, error, warning or info.")
@click.option("--label", "labels", metavar="NAME=VALUE", multiple=True, callback=_parse_pairs, help="May be repeated.")
@click.option("--title", metavar="TEXT", help="The heading in chats and e-mail, such as '{@host}: {rate:%} fail'.")
@click.option("--runbook", metavar="URL", help="A link to instructions for whoever is notified.")
@read_topics_option
@form_option
@click.pass_obj
def add(terminal: Terminal, /, name: str, query: str | None, **rule: Any) -> None:
    """Make or replace a rule, and show when it would have fired in the last day.

    If the QUERY has stats, each row that it gives for a --window is a firing group. With --absent, it also names the
    groups that it watches, and those that have already stopped. Only --changes and --status need no QUERY.
    """
    if rule["changes"] is not None:
        rule["tz"] = rule["tz"] or local_zone()
    elif query is None and rule["status"] is None:
        raise click.MissingParameter(param_hint="'QUERY'", param_type="argument")

    # Store the rule first, so that a failed preview costs only a warning.
    client = terminal.client()
    client.on_incomplete(IncompleteAnswers().note)  # The rule is stored all the same, so the exit code stays 0.
    alert = client.put_alert(name, query, **rule)
    preview = None
    if terminal.form == "table":
        click.echo(printable(f"{alert['change']} {name}: fires {_describe_condition(alert)}", sys.stdout))
    try:
        if not alert.get("status"):  # Earlier statuses are not stored.
            preview = client.preview_alert(name, query, **rule)
    except Error as error:
        notify("warning", f"the rule is stored, but there is no preview: {error}")

    # Print the preview: as JSON for programs, as a digest for a --changes rule, or else as its latest firings.
    if terminal.form != "table":
        output.record(alert | {"preview": preview}, terminal.form)
    elif preview and alert.get("changes"):
        _print_digest(preview)
    elif preview:
        _print_preview(alert, preview)
    notify("warning", (preview or alert).get("warning", ""))
    notify("hint", preview.get("hint", "") if preview else "")


def _print_preview(alert: dict[str, Any], preview: dict[str, Any]) -> None:
    """Print how often a rule would have fired, its latest firings, and the senders that an absence rule watches."""
    click.echo(_preview_text(preview))
    latest_firings = preview.get("firings", [])[-PREVIEW_LINES:]
    _print_firings(latest_firings, total=preview["notifications"])
    # A rule with "new" fires only for kinds of messages that it has not seen before.
    if alert.get("new") and preview["notifications"]:
        click.echo("the rule learns these kinds from the log, and reports only further ones")
    if "senders" in preview:
        click.echo("\n".join(_sender_lines(preview["senders"], has_groups=bool(alert["by"]))))


@alerts.command("list")
@read_topics_option
@form_option
@click.pass_obj
def list_rules(terminal: Terminal) -> None:
    """List the rules with their states."""
    client = terminal.client()
    listed = client.alerts()
    if terminal.form == "table":
        _add_stopped_group_warnings(client, listed)
        if sys.stdout.isatty():
            _print_for_terminal(listed)
        else:
            output.rows(_COLUMNS, [[_one_line(cell) for cell in _cells(alert)] for alert in listed])
    else:
        output.listing({"alerts": listed}, "alerts", terminal.form)


@alerts.command()
@click.argument("name")
@form_option
@click.pass_obj
def show(terminal: Terminal, name: str) -> None:
    """Show a rule with its firing, stopped, muted and retired groups."""
    alert = terminal.client().alert(name)
    if terminal.form != "table":
        output.record(alert, terminal.form)
        return

    lines = _fact_lines(alert) + _group_lines(alert)
    click.echo("\n".join(map(_one_line, lines)))


def _fact_lines(alert: dict[str, Any]) -> list[str]:
    """Return a line "NAME: VALUE" for each fact that a rule has: the columns of the list, and some further ones."""
    facts = dict(zip(_COLUMNS, _cells(alert), strict=True))
    facts["labels"] = _pairs_text(alert.get("labels", {}))
    for key in ("runbook", "title", "last_matched", "changed", "changed_by", "muted_by"):
        facts[key.replace("_", " ")] = alert.get(key, "")
    return [f"{fact}: {text}" for fact, text in facts.items() if text]


def _group_lines(alert: dict[str, Any]) -> list[str]:
    """Return a line for each firing, stopped, muted and retired group of a rule.

    A group is one combination of the rule's `--by` fields, so a line reads like "firing since TIME  host=web-1". A
    stopped group went silent before the rule was created, and a retired one is no longer watched at a user's request.
    """
    lines = []
    firing_groups = alert.get("groups", [])
    for row in firing_groups:
        group_and_values = _pairs_text(row["group"] | row["values"])
        lines.append(f"firing since {row['since'] or '-'}  {group_and_values}")
    # alert["firing"] is the total number of firing groups, of which the server may list only some.
    if firing_groups and alert["firing"] != len(firing_groups):
        lines.append(f"and {alert['firing'] - len(firing_groups):,} more")

    if "stopped" in alert:
        stopped = alert["stopped"]
        lines += _last_seen_lines("already stopped, and not watched", stopped, limit=len(stopped["groups"]))
    for row in alert.get("muted_groups", ()):
        lines.append(f"muted until {row['until']}{_by(row.get('muted_by'))}  {_pairs_text(row['group'])}")
    for row in alert.get("retired_groups", ()):
        lines.append(f"retired at {row['retired']}{_by(row.get('retired_by'))}  {_pairs_text(row['group'])}")
    return lines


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
@click.option("--group", metavar="FIELD=VALUE", multiple=True, callback=_parse_pairs, help=_GROUP_HELP)
@form_option
@click.pass_obj
def mute(terminal: Terminal, name: str, duration: str, group: dict[str, str | None] | None) -> None:
    """Hold back the notifications of a rule or one group for a DURATION such as 2h; 0s ends that."""
    alert = terminal.client().mute_alert(name, duration, group=group)
    subject = name
    until = alert["muted_until"]
    if group:
        subject = f"{_pairs_text(group)} of {name}"

        # Find the group's own mute. Without one, it may still be muted along with the whole rule.
        for muted in alert["muted_groups"]:
            if _is_same_group(muted["group"], group):
                until = muted["until"]
                break
    text = f"muted {subject} until {until}" if until else f"{subject} is not muted any more"
    output.outcome(terminal.form, text, alert)
    notify("hint", alert.get("hint", ""))


@alerts.command()
@click.argument("name")
@click.option("--group", metavar="FIELD=VALUE", multiple=True, required=True, callback=_parse_pairs, help=_GROUP_HELP)
@form_option
@click.pass_obj
def retire(terminal: Terminal, name: str, group: dict[str, str | None]) -> None:
    """Stop watching one group, such as a host that is gone, until it has a new match."""
    alert = terminal.client().retire_alert(name, group)
    output.outcome(terminal.form, f"retired {_pairs_text(group)} of {name}", alert)
    notify("hint", alert.get("hint", ""))


@alerts.command("test")
@click.argument("name")
@form_option
@click.pass_obj
def send_test(terminal: Terminal, name: str) -> None:
    """Send a test notification to each destination of a rule; fail unless all get it."""
    client = terminal.client()
    client.on_incomplete(IncompleteAnswers().note)  # The exit code says only whether the notifications have arrived.
    deliveries = client.test_alert(name)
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
@click.option("--dry-run", is_flag=True, help="Only show what would change.")
@form_option
@click.pass_obj
def apply(terminal: Terminal, file: Path, *, prune: bool, dry_run: bool) -> None:
    """Set the rules of a TOML file, each a table [alerts.NAME]. If one is invalid, nothing changes."""
    rules = _read_rules(file)
    client = terminal.client()
    planned = _plan_changes(client, rules, file)  # by name: "created", "changed" or "unchanged"
    others = [alert["name"] for alert in client.alerts() if alert["name"] not in rules]
    if prune:
        planned |= dict.fromkeys(others, "removed")

    # Carry out the plan rule by rule. A dry run only prints it.
    changes = []
    try:
        for name, change in planned.items():
            if not dry_run and change == "removed":
                client.remove_alert(name)
            elif not dry_run and change != "unchanged":
                client.put_alert(name, **_arguments(rules[name]))
            changes.append({"name": name, "change": change})
            if terminal.form == "table":
                click.echo(f"{change} {name} (dry run)" if dry_run else f"{change} {name}")
    except Error as error:
        raise ApiError(f"{file} is not fully applied, repeat the command: {name}: {error}") from error
    finally:
        if terminal.form != "table":  # Also after a failure, a script learns which changes were made.
            output.listing({"changes": changes, "dry_run": dry_run}, "changes", terminal.form)
    if others and not prune:
        notify("note", f"not in {file}, and kept without --prune: {', '.join(others)}")


def _print_for_terminal(rules: list[dict[str, Any]]) -> None:
    """Print the rules as a table for a terminal, with relative times.

    Problems are printed below the table, where a suggested query is not wrapped and so can be copied.
    """
    rows = []
    notes = []
    for alert in rules:
        name, state, query, fires, destinations, _fired, problems = map(_one_line, _cells(alert))
        if problems != "-":
            state += " (!)"
            notes.append(f"(!) {name}: {problems}")
        rows.append(
            [name, state, query, fires, destinations, _ago(alert.get("last_matched")), _ago(alert["last_fired"])]
        )
    output.rows(("name", "state", "query", "fires", "notify", "last matched", "last fired"), rows)
    for note in notes:
        click.echo(note)


def _ago(moment: str | None) -> str:
    if not moment:
        return "-"
    return f"{rough_duration(max(time.time() - datetime.fromisoformat(moment).timestamp(), 0))} ago"


def _add_stopped_group_warnings(client: Client, rules: list[dict[str, Any]]) -> None:
    """Add a `warning` to each `--absent` rule that fails to watch some groups, such as host=web-1.

    A group is *stopped*, and not watched, if it had already gone silent when the rule was created. Finding such groups
    takes one request per rule, so the check ends after CHECK_S, and a note says how many rules were not checked.
    """
    deadline_s = time.monotonic() + CHECK_S
    unchecked = 0
    for alert in rules:
        if alert["kind"] != "absent":
            continue
        details = None  # It stays None if the time is up, or the request fails.
        if time.monotonic() < deadline_s:
            with contextlib.suppress(Error):
                details = client.alert(alert["name"])
        if details is None:
            unchecked += 1
        elif "stopped" in details:
            alert["warning"] = f"stopped groups: {details['stopped']['count']:,}"
        else:
            # The server may have its own warning, for example that a new rule without `--by` is already overdue.
            alert["warning"] = details.get("warning")
    if unchecked:
        notify("note", f"rules not checked for stopped groups: {unchecked:,}; use threefold alerts show NAME")


def _read_rules(file: Path) -> dict[str, dict[str, Any]]:
    """Read the `[alerts.NAME]` tables of a TOML file, and return them by name.

    A misspelt or missing table raises ApiError. If it were ignored, `--prune` would remove the rules.
    """
    try:
        document = tomllib.loads(file_helpers.read_text(file))
    except (OSError, ValueError) as error:
        raise ApiError(f"{file} cannot be read: {getattr(error, 'strerror', error)}") from error
    unknown_keys = sorted(document.keys() - {"alerts"})
    if unknown_keys:
        raise ApiError(f"{file} has {unknown_keys[0]!r}, which is not a rule; {_EXAMPLE}")
    rules = document.get("alerts")
    if not isinstance(rules, dict) or not all(isinstance(rule, dict) for rule in rules.values()):
        raise ApiError(f"{file} is not a file of rules; {_EXAMPLE}")
    return {name: {key: rule[key] for key in rule if key not in RETIRED_MEMBERS} for name, rule in rules.items()}


def _plan_changes(client: Client, rules: dict[str, dict[str, Any]], file: Path) -> dict[str, str]:
    """Ask the server what storing each rule would do, without storing any. `file` is only named in errors.

    The result maps each rule's name to "created", "changed" or "unchanged".

    Raises:
        ApiError: some rules are invalid. The error lists all of them.
    """
    planned = {}
    mistakes = []
    last_refusal: RefusedError | None = None
    for name, rule in rules.items():
        try:
            _check_keys(rule)
            alert = client.put_alert(name, **_arguments(rule), dry_run=True)
            planned[name] = alert["change"]
            if "warning" in alert:
                notify("warning", f"{name}: {alert['warning']}")
        except (RefusedError, ValueError) as error:
            mistakes.append(f"[alerts.{name}] {error}")
            if isinstance(error, RefusedError):
                last_refusal = error

    if mistakes:
        heading = f"nothing was changed, because of these rules in {file}:"
        # Keep the cause, from which `explained_errors` recognises a plain HTTP request to an HTTPS port.
        raise ApiError("\n  ".join([heading, *mistakes])) from last_refusal
    return planned


def _check_keys(rule: dict[str, Any]) -> None:
    """Raise ValueError if a rule from a file has an unknown key, or needs a query and has none."""
    unknown_keys = sorted(rule.keys() - set(MEMBERS))
    if unknown_keys:
        key = unknown_keys[0]
        raise ValueError(f"has no key {key!r}; {suggestion(key, MEMBERS)}")
    # A daily digest (`changes`) and a rule for the cluster's status problems (`status`) work without a query.
    needs_query = "changes" not in rule and "status" not in rule
    if needs_query and "query" not in rule:
        raise ValueError('needs a query, such as query = "level>=error"')


def _arguments(rule: dict[str, Any]) -> dict[str, Any]:
    """Convert a rule from a file to the keywords of `put_alert`.

    A missing `notify` is sent as empty, so that the server's error lists the available destinations.
    """
    return {"notify": ()} | {"for_" if key == "for" else key: value for key, value in rule.items()}


def _describe_condition(alert: dict[str, Any]) -> str:
    """Describe when a rule fires, such as "above 100 in 5m, by host, cooldown 10m"."""
    template = _CONDITIONS[_rule_type(alert)]
    condition = template.format(**alert)
    flags = ["without hosts that are down"] if alert.get("skip_down_hosts") else []
    return ", ".join([condition, *flags, *_option_texts(alert)])


def _rule_type(alert: dict[str, Any]) -> str:
    """Return the key of _CONDITIONS that describes a rule.

    The server's "kind" is only ever "any", "above" or "absent". A rule of any other type is recognised by a property
    with that type's name. "computed" means that its query has a `stats` stage.
    """
    for rule_type in ("computed", "new", "changes", "status"):
        if alert.get(rule_type):
            return rule_type
    return str(alert["kind"])


def _option_texts(alert: dict[str, Any]) -> list[str]:
    """Return a text such as "cooldown 10m" for each option that a rule uses."""
    values = alert | {"by": ",".join(alert["by"]), "topic": ",".join(alert["topic"] or ())}
    names = ("every", "for", "delay", "by", "cooldown", "topic", "remind", "severity")
    return [f"{name} {values[name]}" for name in names if values.get(name)]


def _preview_text(preview: dict[str, Any]) -> str:
    """Summarise a preview, such as "in the last day it would have fired 3 times, with 12 matches"."""
    fired = preview["notifications"]
    matches = preview["matches"]
    searched = datetime.fromisoformat(preview["to"]) - datetime.fromisoformat(preview["from"])
    if searched >= timedelta(days=1):
        span = "in the last day"
    else:
        span = f"from {preview['from']} to {preview['to']}, which is all that was searched,"
    about = "about " if preview["approximate"] else ""
    times = "time" if fired == 1 else "times"
    noun = "match" if matches == 1 else "matches"
    return f"{span} it would have fired {about}{fired:,} {times}, with {matches:,} {noun}"


def _print_digest(preview: dict[str, Any]) -> None:
    """Print the preview of a `--changes` rule: the rows that its daily digest would have contained."""
    if not preview["notifications"]:
        click.echo("nothing important has changed in the last day, so it would have sent nothing")
        return
    click.echo("for the last day it would have sent:")
    for firing in preview["firings"]:
        cells = [firing["values"][name] or "-" for name in ("finding", "service", "title", "summary")]
        click.echo(_one_line(f"  {firing['from']}  {'  '.join(cells)}"))


def _print_firings(latest: list[dict[str, Any]], total: int) -> None:
    """Print one line for each of the `latest` firings of a preview, which has `total` firings in all.

    A line has the time range, the group and its values, and also the worst values if those differ.
    """
    if 0 < len(latest) < total:
        click.echo(f"the last {len(latest)}:")
    for firing in latest:
        span = firing["from"]
        if firing["to"] != firing["from"]:
            span = f"{firing['from']} to {firing['to'] or 'now'}"
        line = f"  {span}  {_pairs_text(firing['group'] | firing['values'])}".rstrip()
        worse = {name: value for name, value in firing.get("worst", {}).items() if value != firing["values"][name]}
        if worse:
            line += f"  (worst: {_pairs_text(worse)})"
        click.echo(line)


def _sender_lines(senders: dict[str, Any], *, has_groups: bool) -> list[str]:
    """Return the lines that tell which senders an absence rule watches, and which it does not.

    `senders` comes from the rule's preview. A sender is a group that has had matches. A rule without `--by`
    (`has_groups` is False) has a single sender, which gets a single line.
    """
    titles = {
        "watched": "watched",
        "stopped": "already stopped, and not watched until they return",
        "unwatched": "not watched until their next match",
    }

    # `senders` has an entry for each key of `titles`, with the `count` and the `groups` in that state.
    if not any(senders[key]["count"] for key in titles):
        lines = [f"nothing has matched since {senders['from']}"]
    elif has_groups:
        lines = []
        for key, title in titles.items():
            lines += _last_seen_lines(title, senders[key], PREVIEW_LINES)
    else:
        (sender,) = senders["watched"]["groups"]
        state = "already stopped, so it will fire" if sender["overdue"] else "watched"
        lines = [f"{state}: last seen {sender['last_seen']}"]
    if not senders["complete"]:
        lines.append(f"the search was cut short, so matches before {senders['from']} are left out")
    return lines


def _last_seen_lines(title: str, senders: dict[str, Any], limit: int) -> list[str]:
    """Return the lines that list up to `limit` senders (the groups of an `--absent` rule) under a title.

    For example: "watched: 12", "  host=web-1  last seen TIME" and "  and 11 more". `senders` has their total `count`,
    and the senders themselves as `groups`. If the count is 0, there are no lines.
    """
    if not senders["count"]:
        return []
    lines = [f"{title}: {senders['count']:,}"]
    for sender in senders["groups"][:limit]:
        overdue = ", overdue" if sender["overdue"] else ""
        lines.append(f"  {_pairs_text(sender['group'])}  last seen {sender['last_seen']}{overdue}")
    if senders["count"] > limit:
        lines.append(f"  and {senders['count'] - limit:,} more")
    return lines


def _is_same_group(stored: dict[str, str | None], given: dict[str, str | None]) -> bool:
    """Check whether a group from the server, such as {"host": "web-1"}, is the one that the user has given.

    The server stores only the start of a long value, at least VALUE_CHARACTERS of it, so only that much of the given
    value is compared. None stands for messages without that field, and equals only None.
    """
    if stored.keys() != given.keys():
        return False
    for name, value in given.items():
        kept_length = max(len(stored[name] or ""), VALUE_CHARACTERS)
        shortened = None if value is None else value[:kept_length]
        if shortened != stored[name]:
            return False
    return True


def _by(author: str | None) -> str:
    return f" by {author}" if author else ""


def _pairs_text(pairs: dict[str, Any]) -> str:
    return _one_line(" ".join(f"{name}={_value_text(value)}" for name, value in pairs.items()))


def _value_text(value: object) -> str:
    if isinstance(value, float):
        return f"{value:.6g}"
    return "(none)" if value is None else str(value)


def _cells(alert: dict[str, Any]) -> list[str]:
    """Return the cells of a rule's row in the list, in the order of _COLUMNS."""
    problems = []
    if alert["lag_s"] >= 1:
        problems.append(f"{alert['lag_s']:.0f} s behind")
    if alert["pending"]:
        problems.append(f"{alert['pending']:,} pending")
    if alert["failed"]:
        problems.append(f"{alert['failed']:,} failed")
    if alert["missed"]:
        problems.append(f"retention removed unread records at {alert['missed']}")
    if alert.get("muted_groups"):
        problems.append(f"muted groups: {len(alert['muted_groups']):,}")
    problems += [text for text in (alert["error"], alert.get("warning")) if text]
    return [
        alert["name"],
        f"muted until {alert['muted_until']}" if alert["muted_until"] else alert["state"],
        alert["query"],
        _describe_condition(alert),
        ",".join(alert["notify"]),
        alert["last_fired"] or "-",
        "; ".join(problems) or "-",
    ]


def _one_line(text: str) -> str:
    return printable(text.replace("\t", " ").replace("\n", " "), sys.stdout)
