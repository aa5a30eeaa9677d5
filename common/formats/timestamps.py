"""Finds and parses the timestamp at the start of a log line, or among the members of a JSON or CSV record.

It knows the notations of common loggers, such as `2026-11-24T08:00:00Z`, `Nov 24 08:00:00` and `I1124 08:00:00.123`. A
timestamp counts only if all of it is understood, including its zone, because a wrong time would hide its record from a
search.
"""

import re
import time
from collections.abc import Callable, Hashable, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any, NamedTuple

from common.formats.ansi_colours import ESCAPE, without_colours
from common.formats.time_zones import HALF_OF_DAY, ZONE, repeat_ns, zone_in
from common.formats.unwrap_inner_message import BUSINESS_TIME_NAMES, TIME_NAMES
from common.text import times
from common.text.lazy_regex import lazy_regex

EARLIEST_NS = 10**17  # 1973; an earlier time comes from a clock that was never set
AHEAD_NS = 86_400 * 10**9  # a time without a year may be this far ahead, because its zone may be wrong
MONTHS = 12
VARIANTS = 64  # limit on the readers for line formats that a reader keeps
CACHED_MINUTES = 8  # A line may have its time in two notations, such as syslog's and its own.
LONGEST_MINUTE_NS = 61 * 10**9  # with a leap second

WEEKDAY = "(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)"
MONTH = "(?i:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]{0,6}"
_CLOCK = r"(?>\d\d?:\d\d(?::\d\d(?:[.,]\d{1,30}|:\d{3}\b)?)?)"
_YEAR = r"(?:19|20)\d\d(?![\w.:-]\w)\b"
_SOURCE = (  # what a tool puts before the lines of a program
    r"(?:[\w.-]++ ++\| "  # Docker Compose
    r"|\[[A-Za-z][\w./-]*+\] ++(?:\d++ ++- )?"  # [GIN], [Nest] 7 - and `kubectl logs --prefix`
    r"|[\w/-]++\.log(?:\.\S*+ |[.\d]*+:))"  # the name of a file, as from grep
)
_BEFORE = (
    f"(?P<before>{_SOURCE}??"
    r"(?:<\d{1,3}>(?:1 )?"  # the priority and version of syslog
    r"|(?:time|timestamp|ts|t)="  # logfmt
    r"|[DIWEF], "  # Ruby
    r"|\d++:[MCSX] "  # Redis
    r"|# Time: "  # MySQL's slow queries
    r"|\[?(?:TRACE|DEBUG|INFO|WARN|WARNING|ERROR|FATAL|CRITICAL)\]?:?\s+"
    r"|\S++ (?:\S++ )??- \S++ (?=\[))??)"  # the virtual host, client and user of an access log
    rf"[\[(\"]?(?:{WEEKDAY},? )?"
)
_LEADING_TIME = lazy_regex(
    f"{_BEFORE}(?:(?:"
    r"(?:(?P<date>\d{4}[-/.]\d\d?[-/.]\d\d?|\d\d?[-/.]\d\d?[-/.]\d{4})(?:[Tt_\t-]| - |,?  ?)"
    rf"|(?P<named>(?:\d\d?[ /-]{MONTH}[ /-]|{MONTH} +\d\d?,? )\d{{4}}),?(?:[ :]| @ )"
    rf"|(?P<day>{MONTH} +\d\d?) |[IWEF](?P<klog>\d{{4}}) |(?P<pair>\d\d[-./]\d\d) (?=\d\d:\d\d:\d\d)"
    rf")(?P<clock>{_CLOCK})"
    r"|[IWEF]?(?P<compact>(?:19|20)\d{6})(?P<of_compact>T\d{6}|[ _-]\d\d?:\d\d?:\d\d?)"
    r"(?::(?P<ms>\d{1,3})\b|(?P<fraction>[.,]\d+))?"
    rf")(?P<half>{HALF_OF_DAY}|)(?(day)(?P<year> {_YEAR})?)(?:(?P<zone>{ZONE})|)(?(day)(?P<last_year> {_YEAR})?)"
    r"(?(pair)(?P<logcat> +(?:\d+ +\d+ )?[VDIWEF][ /])?)"
    # The timestamp seems to go on, in a way that is not understood.
    r"(?(zone)|(?P<unread>\+?\d|-\d\b| [+-]\d[]\"]| \+1[0-4] | ?(?:UTC|GMT)[+-]\d|(?(day) [A-Z]{3,4} \d{4}|(?!))|))"
    r"|(?P<epoch>1\d{9}\.\d{3,9}\b))"  # seconds since 1970; an integer could be anything
    # The logs of clusters have a column of seconds: before its date, or between an event and a flag.
    # Redis writes only seconds when it handles a signal.
    r"|(?:\S++ (?=\d{10} \d{4}\.\d\d\.\d\d )|\d++ (?:\S++ ){3}(?=\d{10} -?[01] )"
    rf"|{_SOURCE}?(?:\d++:signal-handler|\[\d++ \| signal handler\]) \((?=\d{{10}}\)))(?P<seconds>1\d{{9}})",
    re.ASCII,
)
_HAS_TIME = lazy_regex(r"\d(?::\d|\d{5})")  # rules out most other lines at a fraction of the cost
_USUAL_VALUE = lazy_regex(
    r"((?:\d{4}[-/]\d\d[-/]\d\d[T ]|\w{3} \w{3} \d\d )\d\d:\d\d:)([0-5]\d)(?:[.,](\d{1,9}))?(|Z| UTC| \d{4})", re.ASCII
)
_NOTHING_MORE = lazy_regex(r'[\])"\s]*+')
_NAME_OF_OFFSET = lazy_regex(rf"(?<=\d)(?= [A-Z]{{3,5}}$)(?:{ZONE})", re.ASCII)  # as in +0100 CET
_SIGNS = str.maketrans("\N{NO-BREAK SPACE}\N{NARROW NO-BREAK SPACE}\N{THIN SPACE}\N{MINUS SIGN}", "   -")

CLOCK_NAMES = ("time", "Time", "TIME", "clock", "timestamp", "ts")  # of a time of day whose date is another member
ZONE_NAMES = ("tz", "timezone")

_NANOS_KEY_BY_SECONDS_KEY = {"epochSecond": "nanoOfSecond", "seconds": "nanos", "secs_since_epoch": "nanos_since_epoch"}
_TIME_OBJECT_KEY_SETS = ({"$date"}, {"date", "timezone", "timezone_type"}, *map(set, _NANOS_KEY_BY_SECONDS_KEY.items()))
USUAL_ZONED_TIME = lazy_regex(r"20\d\d-\d\d-\d\d[T ]\d\d:[\d:.,]++(?:Z|[+-]\d\d:?\d\d)")
_USUAL_TIME = lazy_regex(f"{USUAL_ZONED_TIME.pattern}?")
_DATE = lazy_regex(r"\d{1,4}[-/. ]\w{1,9}[-/. ]\d{1,4}|[A-Za-z]{3,9} \d\d?,? \d{4}|20\d{6}")
_CLOCK_MEMBER = lazy_regex(r"\d\d?:\d\d")
_EXACT = lazy_regex(
    r"[\d-]{10}T\d\d:[\d:.]++(?:Z|[+-]\d\d:\d\d)$"  # the usual case, which this finds faster
    rf"|\d{{9}}|.*?:\d\d[\d.,]*+(?:{HALF_OF_DAY})?(?: \d{{4}})?(?:{ZONE})",
    re.ASCII,
)
_SINCE_NS = times.SINCE_S * 10**9


class AmbiguousMinute(NamedTuple):
    """A minute that was written without a year, or that occurs twice because summer time ends.

    Attributes:
        template: its text with `{}` in place of the year, or "" if it has a year.
    """

    template: str
    zone: times.Zone
    is_repeated: bool


class Timestamps:
    """Reads the timestamps that loggers write.

    Args:
        zone: that of times without an offset.
        now_ns: nanoseconds since 1970, which give syslog's timestamps their year.

    Attributes:
        ambiguous: after `note_ambiguous_minutes`, those that it has parsed, by the time that it gave to their start.
    """

    def __init__(self, zone: times.Zone = UTC, now_ns: Callable[[], int] = time.time_ns) -> None:
        self.zone = zone
        # A usual time is RFC 3339. It is converted later, in bulk and as UTC, so in another zone it needs an offset.
        self.is_usual = (_USUAL_TIME if zone is UTC else USUAL_ZONED_TIME).fullmatch
        self._now_ns = now_ns
        # Consecutive lines often share their timestamp, or at least its minute, so the latest of each is cached.
        self._last_written = ""
        self._last_ns = 0
        self._last_minute = ("", "", 0)  # the texts before and after its seconds, and its time
        self._minutes_ns: dict[tuple[str, times.Zone], int] = {}
        self.ambiguous: dict[int, AmbiguousMinute] | None = None
        self._variants: dict[Hashable, Timestamps] = {}

    def note_ambiguous_minutes(self) -> dict[int, AmbiguousMinute]:
        """Return `ambiguous`, which it fills from now on. The caller must limit its size."""
        if self.ambiguous is None:
            self.ambiguous = {}
            self._last_written = ""
            self._last_minute = ("", "", 0)
            self._minutes_ns.clear()
            self._variants.clear()
        return self.ambiguous

    def variant(self, key: Hashable, make: "Callable[[], Timestamps]") -> "Timestamps":
        """Return the reader for a line format's zone or layout, made once for each key. It shares `ambiguous`."""
        reader = self._variants.get(key)
        if not reader:
            if len(self._variants) >= VARIANTS:
                self._variants.clear()
            reader = self._variants[key] = make()
            reader.ambiguous = self.ambiguous
        return reader

    def leading(self, line: str) -> int | None:
        """Nanoseconds since 1970 of the timestamp that starts a line; None if it has none, or an ambiguous one."""
        if not (match := _match_timestamp(line)):
            return None
        if '="' in match[0] and not match["zone"] and f'{match[0]}"' not in match.string:
            return None  # In `time="... X"`, the quoted value goes on after the match, perhaps with an unknown zone.
        return self._time_of(match)

    def of_value(self, text: str, since_ns: int = _SINCE_NS) -> int | None:
        """Nanoseconds since 1970 of the time in a CSV cell or a JSON member; None if it has none.

        Other text may follow a timestamp only after its zone, because that text might be an unknown zone. A time in any
        other notation, such as a number, counts only if it is not before `since_ns`.
        """
        # Fast path: if the text around the seconds is the same as in the previous time, reuse that cached minute.
        if usual := _USUAL_VALUE.fullmatch(text):
            before, seconds, fraction, after = usual.groups("")
            before_seconds, after_seconds, minute_ns = self._last_minute
            if before == before_seconds and after == after_seconds and minute_ns >= EARLIEST_NS:
                return minute_ns + int(seconds + fraction.ljust(9, "0"))
        match = _match_timestamp(text)
        if match:
            is_whole = match["zone"] or _NOTHING_MORE.fullmatch(match.string, match.end())
            return self._time_of(match) if is_whole else None
        with suppress(ValueError, OverflowError):
            time_ns = times.ns_of_text(_with_ascii_signs(text), self.zone)
            if time_ns >= since_ns:
                return time_ns
        return None

    def _time_of(self, match: re.Match[str]) -> int | None:
        """Convert a match of _LEADING_TIME to nanoseconds since 1970, reusing the last result if its text is the same.

        Return None if the time is invalid, ambiguous, only partly understood, or implausibly early.
        """
        written = match[0]
        if written != self._last_written:
            try:
                self._last_ns = 0 if match["unread"] else self._ns_of(match)
            except (ValueError, OverflowError):
                return None
            self._last_written = written
        return self._last_ns if self._last_ns >= EARLIEST_NS else None

    def _ns_of(self, match: re.Match[str]) -> int:
        """Convert a match of _LEADING_TIME to nanoseconds since 1970. May raise ValueError or OverflowError.

        Parsing a date is slow, so the start of each minute is cached, and the seconds are added to it.
        """
        # If all but the seconds is written as in the previous timestamp, reuse that minute.
        start, end = match.span("clock")
        written = match[0]
        seconds_start = start + len("HH:MM:")
        has_seconds = seconds_start < end and written[seconds_start - 1] == ":"
        before_seconds, after_seconds, minute_ns = self._last_minute
        if has_seconds and written[:seconds_start] == before_seconds and written[end:] == after_seconds:
            return minute_ns + _within_minute_ns(written[start:end])

        seconds_since_1970 = match["epoch"] or match["seconds"]
        if seconds_since_1970:
            return times.ns_of_text(seconds_since_1970)

        # Otherwise look up or parse the start of the minute. A "{}" in the date stands for a missing year.
        zone = zone_in(match["zone"], self.zone) if match["zone"] else self.zone
        clock = _iso_clock(match)  # HH:MM:SS.fffffffff, which may end after the minute or any later digit
        minute = f"{_date_in(match)} {clock[:5]}"
        minute_ns = self._minutes_ns.get((minute, zone)) or self._parse_and_cache_minute(minute, zone)
        if has_seconds:
            self._last_minute = (written[:seconds_start], written[end:], minute_ns)
        return minute_ns + _within_minute_ns(clock)

    def _parse_and_cache_minute(self, minute: str, zone: times.Zone) -> int:
        """Convert a minute such as `2026-11-24 08:00` to nanoseconds since 1970. A `{}` stands for a missing year."""
        has_year = "{}" not in minute
        if has_year:
            minute_ns = times.ns_of_text(minute, zone)
        else:
            minute_ns = in_latest_year(minute, zone, self._now_ns() + AHEAD_NS)
        if self.ambiguous is not None:
            is_repeated = repeat_ns(minute_ns, zone) > 0
            if is_repeated or not has_year:
                self.ambiguous.pop(minute_ns, None)  # The newest come last.
                self.ambiguous[minute_ns] = AmbiguousMinute("" if has_year else minute, zone, is_repeated)
        if len(self._minutes_ns) >= CACHED_MINUTES:
            self._minutes_ns.clear()
        self._minutes_ns[minute, zone] = minute_ns
        return minute_ns


def in_latest_year(template: str, zone: times.Zone, latest_ns: int) -> int:
    """Convert a time without a year to nanoseconds, choosing the latest year in which it is not after `latest_ns`.

    `template` is the time as text, with `{}` in place of the year. Raises ValueError if no recent year has that day.
    """
    latest_year = time.gmtime(latest_ns // 10**9).tm_year
    for year in range(latest_year, latest_year - 5, -1):  # February 29 needs a leap year
        with suppress(ValueError):
            if (time_ns := times.ns_of_text(template.format(year), zone)) <= latest_ns:
                return time_ns
    raise ValueError("no year has this day")


def starts_with_timestamp(line: str) -> bool:
    """True also for a timestamp that cannot be read, because its day or its zone is ambiguous."""
    return bool(_match_timestamp(line))


def without_timestamp(line: str) -> str:
    """A line that has no colours, without the timestamp at its start. One that follows other text stays."""
    match = _match_timestamp(line)
    if not match or match["before"] or match["seconds"]:
        return line
    return line.lstrip()[match.end() :].lstrip('])":, ')


def lacks_year(line: str) -> bool:
    """True if a line starts with a timestamp whose year can only be guessed, as in syslog."""
    if not (match := _match_timestamp(line)):
        return False
    return bool(match["day"] or match["klog"] or match["pair"]) and not (match["year"] or match["last_year"])


def says_more(value: object) -> bool:
    """Check whether a value has other text around its timestamp, which storing only the time would lose."""
    if not isinstance(value, str):
        return False
    match = _match_timestamp(value)
    if not match:
        return False

    # These notations have other text before or inside the timestamp, such as a level or a process id.
    if match["before"] or match["logcat"] or match["seconds"] or len(value) > times.LONGEST:
        return True
    end = match.end()

    # Closing brackets may follow, and so may a zone's name that only repeats the offset, as in "+0100 CET".
    return not (_NOTHING_MORE.fullmatch(match.string, end) or _NAME_OF_OFFSET.match(match.string, end))


def _match_timestamp(line: str) -> re.Match[str] | None:
    """Match a timestamp at the start of a line, after removing colours and leading whitespace."""
    if ESCAPE in line or not line.isascii():
        start = _with_ascii_signs(without_colours(line)[: times.LONGEST].lstrip())
    else:
        start = line[: times.LONGEST].lstrip()
    # Two cheap tests spare most lines without a time the full expression.
    if start[:1].isdigit() or _HAS_TIME.search(start):
        return _LEADING_TIME.match(start)
    return None


def _within_minute_ns(clock: str) -> int:
    """The seconds of HH:MM:SS.fffffffff in nanoseconds; raises ValueError."""
    time_ns = int(clock[6:8] + clock[9:18].ljust(9, "0"))
    if time_ns >= LONGEST_MINUTE_NS:
        raise ValueError("no minute has this second")
    return time_ns


def _with_ascii_signs(text: str) -> str:
    """Replace no-break spaces, thin spaces and the Unicode minus sign by their ASCII counterparts."""
    return text if text.isascii() else text.translate(_SIGNS)


def _date_in(match: re.Match[str]) -> str:
    """Return the date in a match of _LEADING_TIME in a form that `times` parses, such as `2026-11-24`.

    If the timestamp has no year, `{}` stands in its place. Raises ValueError if day and month are ambiguous.
    """
    day = match["day"]  # Nov 24
    if day:
        year = match["year"] or match["last_year"]
        return _iso_of_named(day + year) if year else day + " {}"
    digits = match["compact"] or match["klog"]  # YYYYMMDD or MMDD
    if digits:
        year = digits[:-4] or "{}"
        return f"{year}-{digits[-4:-2]}-{digits[-2:]}"
    pair = match["pair"]  # a day and a month, in either order
    if not pair:
        return _iso_of_named(match["named"]) if match["named"] else _iso_date(match["date"])
    if match["logcat"]:  # Android's logcat has the month first
        return "{}-" + pair

    # Let `_iso_date` decide the order of day and month, with a leap year as a stand-in that is then removed.
    in_any_year = _iso_date(f"{pair[:2]}/{pair[3:]}/2000")
    return "{}" + in_any_year.removeprefix("2000")


@lru_cache(maxsize=64)
def _iso_of_named(date: str) -> str:
    """A date with the name of its month as YYYY-MM-DD, which `times` reads much faster; raises ValueError."""
    seconds = times.ns_of_text(f"{date} 00:00", UTC) // 10**9
    return datetime.fromtimestamp(seconds, UTC).date().isoformat()


@lru_cache(maxsize=64)
def _iso_date(date: str) -> str:
    """A numeric date as YYYY-MM-DD; raises ValueError for one like 01/02/2026. With dots, the day comes first."""
    first, second, third = map(int, date.replace("/", "-").replace(".", "-").split("-"))
    if date[:4].isdigit():
        return f"{first:04}-{second:02}-{third:02}"
    if second > MONTHS:
        return f"{third:04}-{first:02}-{second:02}"
    if first > MONTHS or first == second or "." in date:
        return f"{third:04}-{second:02}-{first:02}"
    raise ValueError("day and month are ambiguous")


def _iso_clock(match: re.Match[str]) -> str:
    """Return the time of day in a match of _LEADING_TIME with colons and a two-digit hour, converting AM and PM."""
    clock = match["clock"]
    if not clock:  # it follows a compact date, as in 20261124T080000 or 20261124-8:0:0:5
        clock = ":".join(part.zfill(2) for part in re.findall(r"\d\d?", match["of_compact"]))
        milliseconds = match["ms"] or ""
        clock += match["fraction"] or f".{milliseconds:0>3}"
    half = match["half"]  # AM or PM
    if not half and clock[2] == ":":
        return clock
    digits, _, rest = clock.partition(":")
    hour = int(digits)
    if half and hour <= times.NOON:
        hour %= times.NOON  # 12 AM is midnight
        if "p" in half.lower():
            hour += times.NOON
    return f"{hour:02}:{rest}"


# The time among the members of a record


def time_in(
    members: Mapping[str, Any], timestamps: Timestamps, names: tuple[str, ...] = TIME_NAMES
) -> tuple[tuple[str, ...], Any, Any]:
    """Find the time of a record, which is in the first member among `names` that holds a plausible time.

    A duration or a date of birth is not plausible.

    Returns:
        (member names, time, time as written), or `(), None, None` if the record has no time. There are two names
        if the date and the time of day are separate members. The time is RFC 3339 text or a number since 1970.
    """
    has_unreadable_time = False
    for name in filter(members.get, names):
        if has_unreadable_time and name in BUSINESS_TIME_NAMES:
            continue  # the record has a time of its own, so this one may date an invoice or an account
        written = members[name]

        # An RFC 3339 time stays text here, and is converted later for the whole batch.
        if type(written) is str and timestamps.is_usual(written):
            return (name,), written, written
        used_names: tuple[str, ...] = (name,)
        if type(written) is dict:
            written = _time_in_object(written)
        elif type(written) is str and _DATE.fullmatch(written) and (clock_name := _time_of_day_key(members)):
            # The member has only a date, and another one has its time of day.
            clock = members[clock_name]
            zone = "" if is_exact(clock) else _zone_suffix(members)
            written = f"{written} {clock}{zone}"
            used_names = (name, clock_name)
        time = as_time(written, timestamps)
        if time:
            return used_names, time, written
        if not has_unreadable_time and type(written) is str:
            has_unreadable_time = starts_with_timestamp(written)
    return (), None, None


def _time_of_day_key(members: Mapping[str, Any]) -> str | None:
    """Return the key of the JSON member or CSV cell that holds only a time of day, such as "08:15:00", or None."""
    for name in CLOCK_NAMES:
        value = members.get(name)
        if isinstance(value, str) and _CLOCK_MEMBER.match(value):
            return name
    return None


def as_time(value: object, timestamps: Timestamps) -> object:
    """A time as RFC 3339 text or as a number since 1970; None if the value is not a plausible time."""
    if isinstance(value, str):
        return value if timestamps.is_usual(value) else timestamps.of_value(value)
    with suppress(ValueError, OverflowError):
        if isinstance(value, int | float) and times.ns_of_number(value) >= _SINCE_NS:
            return value
    return None


def is_exact(written: object) -> bool:
    """True for a time that means the same in every zone."""
    return not isinstance(written, str) or bool(_EXACT.match(_with_ascii_signs(written), 0, times.LONGEST))


def _time_in_object(value: Mapping[str, Any]) -> object:
    """Extract the time from a JSON object as MongoDB, Log4j2, protobuf, Rust or PHP write it, or return None.

    Examples are `{"$date": ...}` and `{"seconds": ..., "nanos": ...}`. The result is a text or a number.
    """
    # An object with any other key, such as {"seconds": ..., "user": ...}, is not just a time.
    if not any(value.keys() <= allowed_keys for allowed_keys in _TIME_OBJECT_KEY_SETS):
        return None
    match value:
        case {"$date": {"$numberLong": written}} | {"$date": written}:
            return written
        case {"date": str(written), "timezone": str()}:
            return written + _zone_suffix(value)
    # The other layouts have seconds since 1970 and nanoseconds, under various names. They give nanoseconds.
    for seconds_key, nanos_key in _NANOS_KEY_BY_SECONDS_KEY.items():
        seconds = value.get(seconds_key)
        nanoseconds = value.get(nanos_key, 0)
        if type(seconds) is int and type(nanoseconds) is int:
            # Fewer seconds than SINCE_S are too early for a date, and are probably a duration.
            return seconds * 10**9 + nanoseconds if seconds >= times.SINCE_S else None
    return None


def _zone_suffix(members: Mapping[str, Any]) -> str:
    """Return the member `tz` or `timezone` as a suffix for a timestamp, such as " Europe/Berlin", or else ""."""
    return next((f" {zone}" for zone in map(members.get, ZONE_NAMES) if zone and isinstance(zone, str)), "")
