"""Finds the timestamp at the start of a log line, or among the members of a record."""

import re
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import UTC
from typing import Any

from common import times
from common.formats.wrappers import TIME_NAMES
from common.times import zone_of

EARLIEST_NS = 10**17  # 1973; an earlier time comes from a clock that was never set
AHEAD_NS = 86_400 * 10**9  # a time without a year may be this far ahead, because its zone may be wrong
MONTHS = 12

_MONTH = "(?i:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]{0,6}"
_CLOCK = r"\d\d?:\d\d(?::\d\d(?:[.,]\d{1,9})?)?(?: ?[AaPp][Mm]\b)?"
_OFFSET = (  # without a colon, only the minutes of real zones: -1234 is rather a process id
    r"(?:(?: ?(?:UTC|GMT))? ?[+-](?:\d\d:\d\d|[01]\d(?:00|30|45))\b"
    r"|[+-][01]\d\b| [+-][01]\d(?= \[|$)| ?(?:Z|UTC|GMT)\b|z\b)?"
)
_ABBREVIATIONS = (  # of zones; they have one meaning, unlike CST, IST or PST
    "CET+01 CEST+02 EET+02 EEST+03 MSK+03 HKT+08 JST+09 KST+09 AEST+10 AEDT+11 NZST+12 NZDT+13 "
    "EDT-04 EST-05 MDT-06 MST-07 PDT-07"
)
ZONES = {zone[:-3]: zone[-3:] for zone in _ABBREVIATIONS.split()}
_SOURCE = (  # what a tool puts before the lines of a program
    r"(?:[\w.-]++ ++\| "  # Docker Compose
    r"|\[[A-Za-z][\w./-]*+\] ++(?:\d++ ++- )?"  # [GIN], [Nest] 7 - and `kubectl logs --prefix`
    r"|[\w/-]++\.log(?:\.\S*+ |[.\d]*+:))"  # the name of a file, as from grep
)
_BEFORE = (
    r"(?:\x1b\[[\d;]{0,20}m)?"  # a colour
    f"{_SOURCE}??"
    r"(?:<\d{1,3}>(?:1 )?"  # the priority and version of syslog
    r"|(?:time|timestamp|ts|t)="  # logfmt
    r"|[DIWEF], "  # Ruby
    r"|\d++:[MCSX] "  # Redis
    r"|# Time: "  # MySQL's slow queries
    r"|\[?(?:TRACE|DEBUG|INFO|WARN|WARNING|ERROR|FATAL|CRITICAL)\]?:?\s+"
    r"|\S++ (?:\S++ )??- \S++ (?=\[))??"  # the virtual host, client and user of an access log
    r"[\[(\"]?(?:(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun),? )?"
)
_LEADING = re.compile(
    f"{_BEFORE}(?:"
    rf"(?P<date>\d{{4}}[-/.]\d\d?[-/.]\d\d?|\d\d?[-/.]\d\d?[-/.]\d{{4}})(?:[Tt_\t-]| - |,?  ?)"
    rf"(?P<clock>{_CLOCK}{_OFFSET})(?: (?P<zone>{'|'.join(ZONES)})\b)?"
    rf"|(?P<whole>(?:\d\d?[ /-]{_MONTH}[ /-]|{_MONTH} +\d\d?,? )\d{{4}},?(?:[ :]| @ ){_CLOCK}{_OFFSET}"
    rf"|{_MONTH} +\d\d? {_CLOCK}{_OFFSET} (?:19|20)\d\d(?![\w.:-]\w)\b"
    rf"|\d{{8}}T\d{{6}}(?:\.\d{{1,9}})?{_OFFSET}"
    r"|1\d{9}\.\d{3,9}\b)"  # seconds since 1970; an integer could be anything
    r"(?: (?P<region>(?:A[a-z]++|Europe|Indian|Pacific)/[\w/+-]++)\])?"  # PHP names its zone
    rf"|(?P<day>{_MONTH} +\d\d?) (?P<of_day>{_CLOCK})(?![\d:]| [A-Z]{{3,4}} \d{{4}})"
    rf"|[IWEF](?P<klog>\d{{4}}) (?P<of_klog>{_CLOCK})"
    r"|[IWEF]?(?P<compact>20\d{6})[ _-](?P<of_compact>\d\d?:\d\d?:\d\d?)(?::(?P<ms>\d{1,3})\b|(?P<fraction>[.,]\d+))?"
    rf"(?P<offset>{_OFFSET})"
    r"|(?P<pair>\d\d[-./]\d\d) (?P<of_pair>\d\d:\d\d:\d\d(?:\.\d{1,9})?)(?P<logcat> +(?:\d+ +\d+ )?[VDIWEF][ /])?"
    r")"
    # The logs of clusters have a column of seconds: before its date, or between an event and a flag.
    r"|(?:\S++ (?=\d{10} \d{4}\.\d\d\.\d\d )|\d++ (?:\S++ ){3}(?=\d{10} -?[01] ))(?P<seconds>1\d{9})",
    re.ASCII,
)
_HAS_TIME = re.compile(r"\d(?::\d|\d{5})")  # rules out most other lines at a fraction of the cost
_NOTHING_MORE = re.compile(r'[\])"\s]*+(?:[A-Z]{2,5})?')  # at most the abbreviation of a zone
_HOUR = re.compile(r"(\d+)([\d:.,]+)(?: ?([ap])m)?(.*)", re.IGNORECASE)

CLOCK_NAMES = ("time", "Time", "TIME", "clock", "timestamp", "ts")  # of a time of day whose date is another member
ZONE_NAMES = ("tz", "timezone")

_SECONDS = {"epochSecond": "nanoOfSecond", "seconds": "nanos", "secs_since_epoch": "nanos_since_epoch"}
_OF_TIME_OBJECTS = {"$date", "date", "timezone", "timezone_type", *_SECONDS, *_SECONDS.values()}
_USUAL_TIME = re.compile(r"20\d\d-\d\d-\d\d[T ]\d\d:[\d:.,]++(?:Z|[+-]\d\d:?\d\d)?")  # converted later, in bulk
_DATE = re.compile(r"\d{1,4}[-/. ]\w{1,9}[-/. ]\d{1,4}|[A-Za-z]{3,9} \d\d?,? \d{4}|20\d{6}")
_CLOCK_MEMBER = re.compile(r"\d\d?:\d\d")
_OFFSET_MEMBER = re.compile(r"Z|UTC|GMT|[+-]\d\d:?\d\d")
_EXACT = re.compile(rf"\d{{9}}|.*?:\d\d[\d.,]*+ ?(?:[Zz]\b|UTC|GMT|[+-]\d\d|(?:{'|'.join(ZONES)})\b)")
_SINCE_NS = times.SINCE_S * 10**9


class Timestamps:
    """Reads the timestamps that loggers write.

    Args:
        zone: that of times without an offset.
        now_ns: nanoseconds since 1970, which give syslog's timestamps their year.
    """

    def __init__(self, zone: times.Zone = UTC, now_ns: Callable[[], int] = time.time_ns) -> None:
        self.zone = zone
        self._now_ns = now_ns
        self._last = ("", 0)  # a timestamp and its time, which consecutive lines often share

    def leading(self, line: str) -> int | None:
        """Nanoseconds since 1970 of the timestamp that starts a line; None if it has none, or an ambiguous one."""
        start = line[: times.LONGEST].lstrip()
        if (start[:1].isdigit() or _HAS_TIME.search(start)) and (match := _LEADING.match(start)):
            with suppress(ValueError, OverflowError):
                if match[0] != self._last[0]:
                    self._last = match[0], self._ns_of(match)
                return self._last[1] if self._last[1] >= EARLIEST_NS else None
        return None

    def _ns_of(self, match: re.Match[str]) -> int:
        if match["date"]:
            clock = match["clock"]
            if match["zone"] and not re.search("[-+ZUG]", clock):
                clock += ZONES[match["zone"]]
            with suppress(ValueError):  # most need no rewriting
                return times.ns_of_text(f"{match['date']}T{clock}", self.zone)
            return times.ns_of_text(f"{_iso_date(match['date'])}T{_iso_clock(clock)}", self.zone)
        if whole := match["whole"] or match["seconds"]:
            zone = zone_of(match["region"]) if match["region"] else self.zone
            return times.ns_of_text(re.sub(r"(?<=:\d\d),", ".", whole.replace(" @", "")), zone)
        if day := match["compact"]:
            clock = ":".join(part.zfill(2) for part in match["of_compact"].split(":"))
            clock += (match["fraction"] or f".{match['ms'] or '':0>3}") + match["offset"]
            return times.ns_of_text(f"{day[:4]}-{day[4:6]}-{day[6:]}T{_iso_clock(clock)}", self.zone)
        return self._ns_without_year(match)

    def _ns_without_year(self, match: re.Match[str]) -> int:
        if pair := match["pair"]:  # Android's logcat has the month first
            day = pair if match["logcat"] else _iso_date(f"{pair[:2]}/{pair[3:]}/2000")[5:]
            return self._in_latest_year(f"{{}}-{day}T{match['of_pair']}")
        if day := match["klog"]:
            return self._in_latest_year(f"{{}}-{day[:2]}-{day[2:]}T{match['of_klog']}")
        return self._in_latest_year(f"{match['day']} {{}} {match['of_day'].replace(',', '.')}")

    def _in_latest_year(self, template: str) -> int:
        """The latest time that is not in the future; `{}` in the template stands for the year."""
        latest_ns = self._now_ns() + AHEAD_NS
        latest_year = time.gmtime(latest_ns // 10**9).tm_year
        for year in range(latest_year, latest_year - 5, -1):  # February 29 needs a leap year
            with suppress(ValueError):
                if (time_ns := times.ns_of_text(template.format(year), self.zone)) <= latest_ns:
                    return time_ns
        raise ValueError("no year has this day")


def says_more(value: object) -> bool:
    """True for a text in which something follows the timestamp."""
    if not isinstance(value, str) or not (match := _LEADING.match(text := value.strip(), 0, times.LONGEST)):
        return False
    return not _NOTHING_MORE.fullmatch(text, match.end())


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


def _iso_clock(clock: str) -> str:
    """A time of day with a two-digit hour from 00 to 23, followed by its offset."""
    digits, rest, half, offset = _HOUR.findall(clock)[0]
    hour = int(digits) % times.NOON + times.NOON * (half in "pP") if half else int(digits)
    return f"{hour:02}{rest}{offset.lstrip(' UTCGM') or offset}"


# The time among the members of a record


def time_in(
    members: Mapping[str, Any], timestamps: Timestamps, names: tuple[str, ...] = TIME_NAMES
) -> tuple[tuple[str, ...], Any, Any]:
    """The first time that a record holds under one of the names. A duration or a date of birth is none.

    Returns:
        The names of its members, the time as from `as_time`, and as it is written; no names if there is none.
    """
    for name in filter(members.get, names):
        written = members[name]
        if type(written) is str and timestamps.zone is UTC and _USUAL_TIME.fullmatch(written):
            return (name,), written, written
        used: tuple[str, ...] = (name,)
        if type(written) is dict:
            written = _of_object(written)
        elif type(written) is str and _DATE.fullmatch(written):
            for clock in CLOCK_NAMES:
                if isinstance(of_day := members.get(clock), str) and _CLOCK_MEMBER.match(of_day):
                    written, used = f"{written} {of_day}{_offset_in(members)}", (name, clock)
                    break
        if time := as_time(written, timestamps):
            return used, time, written
    return (), None, None


def as_time(value: object, timestamps: Timestamps) -> object:
    """A time as RFC 3339 text or as a number since 1970; None if the value is not a plausible time."""
    if isinstance(value, str) and timestamps.zone is UTC and _USUAL_TIME.fullmatch(value):
        return value
    with suppress(ValueError, OverflowError):
        if isinstance(value, str):
            if leading_ns := timestamps.leading(value):
                return leading_ns
            return time_ns if (time_ns := times.ns_of_text(value, timestamps.zone)) >= _SINCE_NS else None
        if isinstance(value, int | float) and times.ns_of_number(value) >= _SINCE_NS:
            return value
    return None


def is_exact(written: object) -> bool:
    """True for a time that means the same in every zone."""
    return not isinstance(written, str) or bool(_EXACT.match(written, 0, times.LONGEST))


def _of_object(value: Mapping[str, Any]) -> object:
    """The time in an object of MongoDB, Log4j2, protobuf, Rust or PHP; None for any other object."""
    if not value.keys() <= _OF_TIME_OBJECTS:
        return None
    match value:
        case {"$date": {"$numberLong": written}} | {"$date": written}:
            return written
        case {"date": str(written), "timezone": str()}:
            return written + _offset_in(value)
    for name, fraction in _SECONDS.items():
        if type(seconds := value.get(name)) is int and type(nanoseconds := value.get(fraction, 0)) is int:
            return seconds * 10**9 + nanoseconds if seconds >= times.SINCE_S else None
    return None


def _offset_in(members: Mapping[str, Any]) -> str:
    offsets = (members.get(name) for name in ZONE_NAMES)
    return next(
        (f" {offset}" for offset in offsets if isinstance(offset, str) and _OFFSET_MEMBER.fullmatch(offset)), ""
    )
