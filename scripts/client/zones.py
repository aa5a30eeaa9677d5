"""Finds the name of this machine's time zone, such as Europe/Berlin, so that it can be sent to a server.

A server needs the name, because a fixed offset from UTC does not follow daylight saving time.
"""

import io
import os
import re
import struct
import zoneinfo
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import cache
from pathlib import Path
from typing import NamedTuple
from zoneinfo import ZoneInfo

LOCALTIME = "/etc/localtime"
TIMEZONE = "/etc/timezone"  # Debian's name of the zone. It may be stale, so it only chooses among equal zones.
FILE_BYTES = 2**16  # The largest zone has 4 kB, and the table of zones 20 kB.
RECENT_WEEKS = 104  # the last year and the next

_UTC_NAME = re.compile(r"(Etc/)?(UTC|UCT|Universal|Zulu|Greenwich|GMT([-+]?0)?)")
_FIXED_RULE = re.compile(r"([A-Za-z]{3,}|<[-+\w]+>)[-+]?[\d:]+")  # POSIX's TZ without summer time, such as JST-9


class MachineZone(NamedTuple):
    """`name` is a value for `tz`. If it is only a guess, `warning` tells the user so."""

    name: str
    warning: str = ""


def machine_zone() -> MachineZone:
    """Return the name of the zone that TZ or else /etc/localtime selects, or failing that its current UTC offset.

    The offset comes with a warning, unless the zone is known to have no daylight saving time.
    """
    setting = os.environ.get("TZ", LOCALTIME).removeprefix(":")
    if setting == "localtime":  # The database has this link, which on a server would mean the server's zone.
        setting = LOCALTIME
    if not setting or (setting == LOCALTIME and not os.path.lexists(LOCALTIME)):
        return MachineZone("UTC")  # as in the C library

    # Usually the setting is a zone's name, or a link to a path such as /usr/share/zoneinfo/Europe/Berlin.
    is_file = setting.startswith("/")
    name = os.path.realpath(setting).rpartition("/zoneinfo/")[2] if is_file else setting

    # The database repeats each zone in these two folders, without and with leap seconds.
    name = name.removeprefix("posix/").removeprefix("right/")
    if _load_zone(name):
        return MachineZone(name)

    # The file may be a copy of a zone's file. Then find the zone by its content, and prefer the declared name.
    content = _read(Path(setting)) if is_file else b""
    zone = _parse_zone(content)
    names = _equivalent_zone_names(content) if zone else []
    if names:
        declared = _read(Path(TIMEZONE)).decode(errors="replace").strip()
        return MachineZone(declared if declared in names else names[0])

    # No name was found. Use the current offset, which ends an ISO timestamp, as in "+02:00".
    offset = datetime.now(UTC).astimezone(zone).isoformat()[-6:]

    has_one_offset = zone and len(_recent_offsets(zone)) == 1
    is_exact = has_one_offset or _FIXED_RULE.fullmatch(setting) or _UTC_NAME.fullmatch(setting)
    if is_exact:
        return MachineZone(offset)
    origin = setting if is_file else f"TZ={setting}"
    return MachineZone(
        offset,
        f"cannot tell this machine's time zone from {origin}, so the fixed offset {offset} is used, "
        "which ignores summer time; name the zone, as in --tz Europe/Berlin",
    )


@cache
def _equivalent_zone_names(content: bytes) -> list[str]:
    """Return the names of the zones that agree with the valid zone file `content`, the likeliest first.

    This identifies an /etc/localtime that is a copy instead of a link. The copy may be from an older database, so zones
    are compared by their offset and abbreviation in each week since 1970, and not by their bytes.
    """
    copy = _parse_zone(content)
    times = [week.astimezone(copy) for week in _weeks()]
    names = []
    for name in sorted(zoneinfo.available_timezones() - {"localtime"}):
        zone = _load_zone(name)
        if not zone:
            continue
        if all(_offset_and_abbreviation(time.astimezone(zone)) == _offset_and_abbreviation(time) for time in times):
            names.append(name)

    # Prefer a zone with identical bytes, and then one in zone1970.tab, because a server may lack the obsolete names
    # that this table leaves out.
    current_names = {"UTC", *_database_file("zone1970.tab").decode(errors="replace").split()}

    def rank(name: str) -> tuple[int, int]:
        """Return a sort key in which 0 means preferred."""
        by_content = 0 if _database_file(name) == content else 1
        by_name = 0 if name in current_names else 1
        return by_content, by_name

    return sorted(names, key=rank)


def _load_zone(name: str) -> ZoneInfo | None:
    """Load a zone from the system's database. Return None if it is unknown, or if a name for UTC is not really UTC."""
    try:
        zone = ZoneInfo(name)
    except (LookupError, OSError, ValueError):
        return None
    # A zone named UTC may have a non-zero offset. In a container image, /etc/localtime may be a link to the file of
    # UTC. `docker run -v /etc/localtime:/etc/localtime` follows that link, and so replaces that file with the host's
    # zone.
    if _UTC_NAME.fullmatch(name) and any(_recent_offsets(zone)):
        return None
    return zone


def _parse_zone(content: bytes) -> ZoneInfo | None:
    """Parse the content of a zone file such as /etc/localtime. Return None if it is invalid or truncated."""
    # A complete file ends with a line of text. Without its line break, zoneinfo would keep reading for ever.
    is_complete = re.search(rb"\n[ -~]*\n\Z", content)
    if is_complete:
        with suppress(ValueError, AssertionError, struct.error):
            return ZoneInfo.from_file(io.BytesIO(content))
    return None


def _weeks(limit: int | None = None) -> list[datetime]:
    """A time in each week, from a year ahead back to 1970."""
    latest = datetime.now(UTC) + timedelta(days=365)
    count = limit or (latest - datetime.fromtimestamp(0, UTC)) // timedelta(weeks=1)
    return [latest - timedelta(weeks=number) for number in range(count)]


def _recent_offsets(zone: ZoneInfo) -> set[timedelta | None]:
    return {week.astimezone(zone).utcoffset() for week in _weeks(RECENT_WEEKS)}


def _offset_and_abbreviation(time: datetime) -> tuple[timedelta | None, str | None]:
    return time.utcoffset(), time.tzname()


def _database_file(name: str) -> bytes:
    return next(filter(None, (_read(Path(folder, name)) for folder in zoneinfo.TZPATH)), b"")


def _read(path: Path) -> bytes:
    """The content of a file; empty if it cannot be read."""
    try:
        with path.open("rb") as file:
            return file.read(FILE_BYTES)
    except OSError:
        return b""
