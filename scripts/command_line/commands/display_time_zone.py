"""Finds the default time zone of a command, and tells the user in which zone the printed times are."""

import sys

from scripts.client.zones import machine_zone
from scripts.command_line.commands.query_command_base import notify


def local_zone() -> str:
    """The default of `--tz`. Prints a warning if it is only a guess."""
    zone = machine_zone()
    notify("warning", zone.warning)
    return zone.name


def note_zone(tz: str | None = None) -> None:
    """At a terminal, say that the times above are local, or in the zone of `--tz`. Those of `read` are in UTC."""
    if not sys.stdout.isatty():
        return
    if tz:
        notify("note", f"times are in the zone {tz}")
        return
    zone = machine_zone()
    notify("note", "times are local" if zone.warning else f"times are local ({zone.name})")
