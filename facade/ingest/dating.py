"""Finds the time among the members of a record, by the conventions of loggers."""

import re
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC
from typing import Any

from common import times
from common.formats.timestamps import ZONES, Timestamps
from common.formats.wrappers import TIME_NAMES

CLOCK_NAMES = ("time", "Time", "TIME", "clock", "timestamp", "ts")  # of a time of day whose date is another member
ZONE_NAMES = ("tz", "timezone")

_SECONDS = {"epochSecond": "nanoOfSecond", "seconds": "nanos", "secs_since_epoch": "nanos_since_epoch"}
_OF_TIME_OBJECTS = {"$date", "date", "timezone", "timezone_type", *_SECONDS, *_SECONDS.values()}
_USUAL_TIME = re.compile(r"20\d\d-\d\d-\d\d[T ]\d\d:[\d:.,]++(?:Z|[+-]\d\d:?\d\d)?")  # the pipeline converts these
_DATE = re.compile(r"\d{1,4}[-/. ]\w{1,9}[-/. ]\d{1,4}|[A-Za-z]{3,9} \d\d?,? \d{4}|20\d{6}")
_CLOCK = re.compile(r"\d\d?:\d\d")
_OFFSET = re.compile(r"Z|UTC|GMT|[+-]\d\d:?\d\d")
_EXACT = re.compile(rf"\d{{9}}|.*?:\d\d[\d.,]*+ ?(?:[Zz]\b|UTC|GMT|[+-]\d\d|(?:{'|'.join(ZONES)})\b)")
_SINCE_NS = times.SINCE_S * 10**9


def time_in(
    members: Mapping[str, Any], timestamps: Timestamps, names: tuple[str, ...] = TIME_NAMES
) -> tuple[tuple[str, ...], Any, Any]:
    """The first time that a record holds under one of the names. A duration or a date of birth is none.

    Returns:
        The names of its members, the time as `LogRecord` takes it, and as it is written; no names if there is none.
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
                if isinstance(of_day := members.get(clock), str) and _CLOCK.match(of_day):
                    written, used = f"{written} {of_day}{_offset_in(members)}", (name, clock)
                    break
        if time := as_time(written, timestamps):
            return used, time, written
    return (), None, None


def as_time(value: object, timestamps: Timestamps) -> object:
    """A time as `LogRecord` takes it; None if the value is not a plausible one."""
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
    return next((f" {offset}" for offset in offsets if isinstance(offset, str) and _OFFSET.fullmatch(offset)), "")
