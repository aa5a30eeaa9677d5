"""Helpers for the commands that show kinds of messages, such as `errors`, `patterns` and `marks`.

A kind is a class of similar messages. The helpers choose how kinds are grouped, and format table cells.
"""

import math
import re
import shlex
import sys
from collections.abc import Sequence
from datetime import datetime

import click
from rich.text import Text

from common.formats.ansi_colours import without_colours
from common.query.error_tracking.wildcard_matching import ANY
from common.runtime.process_setup import printable
from scripts.client.search import Json

BARS = "·▁▂▃▄▅▆▇█"
SERVICES = 3  # A row names at most this many services.
TREND_COLUMNS = 15

by_option = click.option(
    "--by",
    type=click.Choice(["kind", "pattern"]),
    default="kind",
    show_default=True,
    help="`kind` knows exceptions and requests, and `pattern` only texts.",
)


def _check_environment(_context: click.Context, _option: click.Parameter, name: str | None) -> str | None:
    """Refuse an empty name, as from an unset variable, because it would select all environments."""
    if name is not None and not name.strip():
        raise click.BadParameter("it needs a name, such as production")
    return name


environment_option = click.option(
    "--environment", metavar="NAME", callback=_check_environment, help="Only this environment, such as production."
)


def description(services: Sequence[str], title: str, details: Sequence[str]) -> Text:
    """Return the table cell that describes a kind: its services and title, and below them each non-empty detail."""
    text = Text()
    if services:
        more = f" +{len(services) - SERVICES}" if len(services) > SERVICES else ""
        text.append(printable(f"{', '.join(map(_short_name, services[:SERVICES]))}{more}  ", sys.stdout), "cyan")
    text.append(printable(title, sys.stdout))
    for detail in filter(None, details):
        text.append(f"\n{printable(detail, sys.stdout)}", "dim")
    return text


def _short_name(service: str) -> str:
    """Shorten a service name that is a container id, as in dockerd's lines, to the 12 digits that `docker ps` shows."""
    return service[:12] if re.fullmatch(r"[0-9a-f]{64}", service) else service


def page_command(row: Json, environment: str | None = None) -> str:
    """Return the `threefold error` command that shows the details of a row of `GET /v1/errors`.

    For most rows, the id of the example message is enough: `threefold error ID`. A row that merges several kinds has
    the wildcard ANY in its kind, and gives a command such as `threefold error --kind 'GET /<*> 500'`.
    """
    example = row["example"]
    merges_kinds = ANY in row["kind"]
    message_id = example["id"] if example and not merges_kinds else ""
    return error_command(message_id, row["kind"], only_service(row), row["except"], environment)


def error_command(
    at: str, kind: str = "", service: str | None = "", excepted: Sequence[str] = (), environment: str | None = None
) -> str:
    """Return a `threefold error` command for a shell, such as `threefold error ID` or `threefold error --kind K`.

    `at` is the id of a message, or "". An id is normally enough, because the server takes the kind and the service from
    that message. They are spelled out if there is no id, if the kind has a wildcard (ANY), or if all services are
    meant.

    `service` is a name, "" for lines without a service, or None for all services. `excepted` are kinds to leave out.
    """
    words = ["threefold", "error"]
    if at:
        words.append(at)
    must_name_kind = not at or ANY in kind or service is None
    if must_name_kind:
        words += ["--kind", kind]
        if service is not None:
            words += ["--service", service]
        for other in excepted:
            words += ["--except", other]
    if environment:
        words += ["--environment", environment]
    return shlex.join(words)


def only_service(row: Json) -> str | None:
    """Return the `--service` for a row: its one service, "" if its lines have none, or None if it has several."""
    services = {source["service"] or "" for source in row["sources"]}
    return services.pop() if len(services) == 1 else None


def mark_text(mark: Json) -> str:
    """Describe a mark, such as "ignored for cron at 2026-05-04 09:30 by user ada (mark 5f0c2a91d47be836)"."""
    details = {
        "for": mark["service"],
        "in": environment_of(mark),
        "only for": limit_of(mark),
        "at": minute_of(mark["time"]),
        "by": mark["author"],
        "until": minute_of(mark["until"]),
    }
    phrases = " ".join(f"{word} {value}" for word, value in details.items() if value)
    state = "resolved in the next release" if mark.get("next_release") else mark["state"]
    surge = surge_of(mark)
    return f"{state} {phrases}{surge and f', {surge}'} (mark {mark['id']})"


def limit_of(mark: Json) -> str:
    """Name what a mark is limited to, such as "route /cart", or "one route" if the value is unknown; "" for nothing."""
    limit = mark.get("only")
    if not limit:
        return ""
    name = limit["by"].replace("_", " ")
    return f"{name} {limit['value']}" if limit["value"] else f"one {name}"


def surge_of(mark: Json) -> str:
    """Say which surge ends or has ended an ignore, or return "" if none does."""
    if mark.get("surged"):
        return f"ended by a surge at {minute_of(mark['surged'])}"
    return f"ends at {mark['surge_lines']:,} lines in an hour" if mark.get("surge_lines") else ""


def note_text(note: Json) -> str:
    """Describe a note in a printable line, such as "mine (by user ada at 2026-05-04 09:30, note 5f0c2a91d47be836)"."""
    author = f"by {note['author']} " if note["author"] else ""
    return visible(f"{note['text']} ({author}at {minute_of(note['time'])}, note {note['id']})")


def visible(text: str) -> str:
    """Escape control characters, including line breaks. A pipe gets them escaped too, since it may lead to a pager."""
    text = without_colours(text).expandtabs(4)
    return "".join(character if character.isprintable() else ascii(character)[1:-1] for character in text)


def environment_of(mark: Json) -> str:
    """Name the environment to which a mark is limited, or return "" if it applies to all."""
    environment = mark.get("environment")
    if environment is None:
        return ""
    return environment or "(no environment)"  # An empty name limits the mark to the records without one.


def minute_of(time: str | None) -> str:
    """Format an ISO 8601 time as local time to the minute, such as "2026-05-04 09:30". None gives ""."""
    return f"{datetime.fromisoformat(time).astimezone():%Y-%m-%d %H:%M}" if time else ""


def bars(trend: Sequence[int]) -> str:
    """Draw counts over time as a sparkline such as "··▂█▃". Neighbours are added up to fit into TREND_COLUMNS."""
    width = math.ceil(len(trend) / TREND_COLUMNS)
    sums = [sum(trend[start : start + width]) for start in range(0, len(trend), width)]
    return "".join(BARS[math.ceil((len(BARS) - 1) * number / max(sums))] for number in sums)
