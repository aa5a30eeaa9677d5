"""Parses times and time zones in the many forms in which people, programs and log shippers write them.

For example, `2026-11-24T08:00:00Z`, `24/Nov/2026:09:00:00 +0100` and `1795507200` all give the same number of
nanoseconds since 1970. `ns_of_typed` also accepts what people type, such as `90 min ago` or `yesterday 8:00`.
"""

import functools
import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from decimal import Decimal
from email.utils import parsedate_tz
from typing import Literal
from zoneinfo import ZoneInfo

from common.text import durations
from common.text.lazy_regex import lazy_regex

Zone = tzinfo | Literal["local"]  # that of this machine, with its summer time

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)
_OFFSET = r"(?: ?(?P<offset>[Zz]|UTC|GMT|[+ -]\d\d(?::?\d\d)?)(?: [A-Z]{3,5})?)?"
# RFC 3339 and its relatives: 2026-11-24T08:00:00Z, 2026-11-24 08:00:00,123 +0100, 2026/11/24 08:00, 2026-11-24. An
# unescaped + in a URL arrives as a blank.
_ISO = lazy_regex(
    r"(?P<date>\d{4}([-/])\d\d\2\d\d)"
    r"(?:[Tt _](?P<clock>\d\d:\d\d)(?::(?P<second>\d\d)(?:[.,](?P<fraction>\d{1,30}))?)?" + _OFFSET + ")?",
    re.ASCII,
)
_USUAL = lazy_regex(  # as most loggers write it; it is read several times as fast
    r"(?P<second>[12]\d{3}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(?P<fraction>\d{1,9}))?(?P<offset>Z|[-+]\d\d:\d\d)", re.ASCII
)
# Times with the name of the month: of `date`, of mail and HTTP, and of the logs of web servers.
_NAMED_DAY = lazy_regex(
    r"(?:(?:mon|tue|wed|thu|fri|sat|sun)[a-z]* )?(?P<date>\d\d? [a-z]{3,9} (?:\d\d){1,2}|[a-z]{3,9} \d\d? \d{4})",
    re.ASCII,
)
_NAMED_CLOCK = lazy_regex(r"[ :](?P<hour>\d\d?)(?P<rest>:\d\d(?::\d\d(?:\.\d+)?)?)(?: ?(?P<half>[ap]m))?", re.ASCII)
_NAMED_OFFSET = lazy_regex(
    r" (?:(?:utc|gmt)? ?(?P<sign>[+-])(?P<hours>\d\d??):?(?P<minutes>\d\d)?|utc?|gmt|z)(?= |$)", re.ASCII
)
# What follows an offset and adds nothing to it: (Central European Time), Java's [Europe/Berlin], Go's m=+0.001.
_REMARK = lazy_regex(r"([+-]\d\d:?\d\d|Z)(?: \([^)]*\)|\[[\w/+-]+\]| [A-Z]{3,5}| \S+ m=[+-][\d.]+)$", re.ASCII)
NOON = 12
LONGEST = 200  # A time with such a remark has at most this many characters. Longer texts are not searched for one.
_NUMBER = lazy_regex(r"\d{1,19}(\.\d{1,30})?", re.ASCII)
# What people type: 1h30m, `90 min ago`, now-2d; 24.11.2026, 20261124 (as a number of seconds it is in 1970); and
# `today`, `yesterday 8:00`, 14:30Z, 2026-11-24Z.
_AGO = lazy_regex(r"(?:now)? ?-? ?(?P<duration>[\d.].*?[a-z] ?)(?:(?<= )ago)?", re.ASCII)
_DAY_FIRST = lazy_regex(r"^(?P<day>\d\d?)\.(?P<month>\d\d?)\.(?P<year>\d{4})(?!\d)", re.ASCII)
_COMPACT = lazy_regex(r"(?P<year>(?:19|20)\d\d)(?P<month>\d\d)(?P<day>\d\d)(?P<utc>[Zz]?)", re.ASCII)
_TYPED = lazy_regex(
    r"(?P<day>today|yesterday|\d{4}-\d\d-\d\d)?[ t]?"
    r"(?:(?P<hour>\d\d?)(?P<rest>:\d\d(?::\d\d(?:[.,]\d{1,9})?)?))? ?(?P<offset>z|utc|gmt|[+ -]\d\d:?\d\d)?",
    re.ASCII,
)
SINCE_S = 946_684_800  # the year 2000
# Numbers below each bound are in a unit of so many nanoseconds: s, ms, us, ns. The bounds are the year 5138.
_UNITS = ((10**11, 10**9), (10**14, 10**6), (10**17, 10**3), (10**20, 1))


class NoOffsetError(ValueError):
    """Raised for a time that may be that of any time zone."""


def ns_of_text(text: str, zone: Zone | None = None) -> int:
    """Parse a timestamp, and return its nanoseconds since 1970, which are negative before 1970.

    Args:
        text: the time. A date without a time of day means the start of that day.
        zone: the time zone for a text without an offset; None makes such a text an error.

    Raises:
        NoOffsetError: the text has no offset, and there is no `zone`.
        ValueError: the text is not a time.
    """
    # The formats are tried from the cheapest and most common one to the rarest.
    if usual := _USUAL.fullmatch(text):
        with suppress(ValueError):  # a leap second, or a mistake; the general code below tells which
            return _ns_of_second(usual["second"], usual["offset"]) + int((usual["fraction"] or "").ljust(9, "0"))
    text = text.strip()
    if _NUMBER.fullmatch(text):
        return ns_of_number(int(text) if text.isdigit() else Decimal(text))
    if parts := _ISO.fullmatch(text):
        return _ns_of_parts(parts, zone)
    moment = None
    with suppress(ValueError):  # the other forms of ISO 8601, such as 20261124T080000Z and 2026-W48-2T08Z
        # An unescaped "+" in a URL arrives as a space.
        moment = datetime.fromisoformat(text.replace(" ", "+"))
    if moment:
        return _us_of(moment, zone) * 1_000
    if len(text) > LONGEST:
        raise ValueError("it is not a time")
    text = _REMARK.sub(r"\1", text)  # keeps the offset, and drops what follows it, such as "(Central European Time)"
    parts = _ISO.fullmatch(text) or _ISO.fullmatch(_iso_of_named(text.lower()))
    if parts:
        return _ns_of_parts(parts, zone)
    raise ValueError("it is not a time")


def ns_of_typed(text: str, now_ns: int, zone: Zone | None = None) -> int:
    """Parse a time that a person has typed, and return its nanoseconds since 1970.

    Besides all that `ns_of_text` accepts, that may be `now`, `1h` or `90 min ago`, `today`, or `14:30` for a time of
    today. `now_ns` is the current time in nanoseconds since 1970.
    """
    text = _with_iso_date(text.strip())
    lowered = text.lower()
    if lowered == "now":
        return now_ns
    if ago := _AGO.fullmatch(lowered):
        # The text is in lower case, so here `5M` is five minutes, as earlier releases read it.
        ago_ns = durations.typed_ns(ago["duration"])
        if ago_ns is not None:
            return now_ns - ago_ns

    # A day, a time of day and an offset, each of which may be missing.
    typed = _TYPED.fullmatch(lowered)
    if not text or typed is None:
        return ns_of_text(text, zone)
    if offset := typed["offset"]:
        # The offset is a word such as "z" or "utc", or else a number, which a dummy date lets Python parse.
        zone = UTC if offset.isalpha() else datetime.fromisoformat(f"2000-01-01T00{offset.replace(' ', '+')}").tzinfo
    day = typed["day"]
    if day in (None, "today", "yesterday"):
        # Without a zone, any day will do: `ns_of_text` validates the time of day, and then raises NoOffsetError.
        moment = datetime.fromtimestamp(now_ns // 10**9, None if zone == "local" else zone)
        if day == "yesterday":
            moment -= timedelta(days=1)
        day = moment.date().isoformat()
    hour = typed["hour"] or "0"
    minutes_and_seconds = typed["rest"] or ":00"
    return ns_of_text(f"{day}T{hour:>02}{minutes_and_seconds}", zone)


def ns_of_number(value: float | Decimal) -> int:
    """Convert a Unix time in s, ms, us or ns to nanoseconds. Shippers differ, so the unit is inferred from its size.

    A float is rounded to microseconds, because it has no more digits.

    Raises:
        ValueError: it is not finite, too large, or before the year 2000 and not 0. Such a small number is more likely
            a year, or a spreadsheet's count of days.
    """
    if not value or value >= SINCE_S:
        for bound, unit in _UNITS:
            if value < bound:
                return round(value * unit / 1_000) * 1_000 if isinstance(value, float) else int(value * unit)
    raise ValueError("the number is not a timestamp from 2000 or later")


def _with_iso_date(text: str) -> str:
    """Rewrite a date such as 24.11.2026 or 20261124 as 2026-11-24, and return any other text unchanged."""
    if date := _DAY_FIRST.match(text):
        return f"{date['year']}-{date['month']:>02}-{date['day']:>02}{text[date.end() :]}"
    if date := _COMPACT.fullmatch(text):
        return f"{date['year']}-{date['month']}-{date['day']}{date['utc']}"
    return text


def _iso_of_named(text: str) -> str:
    """Convert a lower-case timestamp with a month name to RFC 3339; "" if any part of it is not understood.

    For example, "24/nov/2026:08:00:00 +0100" or "tue nov 24 8:00 pm utc 2026". CET and the like are not understood,
    because zones share such names. It takes out the time of day and the offset, and what remains must be the date.
    """
    clock = _NAMED_CLOCK.search(text)
    if clock is None:
        return ""
    hour = int(clock["hour"])
    if clock["half"] and hour <= NOON:
        hour %= NOON  # 12 am is hour 0
        if clock["half"] == "pm":
            hour += NOON

    # Take the offset out of the text after the time of day. One without a sign means UTC.
    before_clock = text[: clock.start()]
    after_clock = " " + text[clock.end() :]
    offset = ""
    if written := _NAMED_OFFSET.search(after_clock):
        offset = "Z"
        if written["sign"]:
            offset = f"{written['sign']}{written['hours']:>02}:{written['minutes'] or '00'}"
        after_clock = after_clock.replace(written.group(), "", 1)

    # What remains must be the date.
    date_words = re.sub("[ ,/-]+", " ", before_clock + after_clock).strip()
    named_day = _NAMED_DAY.fullmatch(date_words)
    if named_day is None:
        return ""
    date = named_day["date"]
    parsed = parsedate_tz(f"{date} 00:00")
    if parsed is None:
        return ""
    parsed_year, month, day = parsed[:3]
    # A year of four digits is taken as it is written, because `parsedate_tz` would take 0001 for 2001.
    year = date[-4:] if date[-4:].isdigit() else parsed_year
    return f"{year}-{month:02}-{day:02}T{hour:02}{clock['rest']}{offset}"


@functools.lru_cache(maxsize=256)  # consecutive lines often share it
def _ns_of_second(second: str, offset: str) -> int:
    return _us_of(datetime.fromisoformat(second + offset), None) * 1_000


def _ns_of_parts(parts: re.Match[str], zone: Zone | None) -> int:
    """Convert a match of _ISO to nanoseconds since 1970. A leap second counts as the next second, as in Unix time."""
    date = parts["date"].replace("/", "-")
    if date.startswith("0000"):
        date = "0001-01-01"  # Python's first year is 1
    second = int(parts["second"] or 0)
    rest_ns = int((parts["fraction"] or "")[:9].ljust(9, "0"))  # a datetime has only microseconds
    if second == 60:  # noqa: PLR2004 (a leap second, which a datetime cannot hold)
        second = 59
        rest_ns += 10**9
    moment = datetime.fromisoformat(f"{date}T{parts['clock'] or '00:00'}:{second:02}")
    if offset := parts["offset"]:
        offset = "+00" if offset in ("Z", "z", "UTC", "GMT") else offset.replace(" ", "+")
        moment = datetime.fromisoformat(f"{moment.isoformat()}{offset}")
    return _us_of(moment, zone) * 1_000 + rest_ns


def _us_of(moment: datetime, zone: Zone | None) -> int:
    """Convert a datetime to microseconds since 1970. One without an offset is in `zone`, or raises NoOffsetError."""
    if moment.tzinfo is None:
        if zone is None:
            raise NoOffsetError("it has no offset from UTC")
        moment = moment.astimezone() if zone == "local" else moment.replace(tzinfo=zone)
    return (moment - _EPOCH) // _MICROSECOND


def zone_of(name: str) -> tzinfo:
    """Return the time zone for an IANA name or an offset such as +02:00. Raises ValueError if it is unknown."""
    if offset := re.fullmatch("([-+ ])([0-9]{2}):?([0-5][0-9])", name):  # a plus in a URL arrives as a space
        return timezone((-1 if offset[1] == "-" else 1) * timedelta(hours=int(offset[2]), minutes=int(offset[3])))
    try:
        return ZoneInfo("UTC" if name.lower() in ("utc", "z") else name)
    except (LookupError, OSError, TypeError) as error:
        raise ValueError(f"unknown time zone {name!r}") from error
