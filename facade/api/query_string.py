"""Parses and validates the parameters in a request's query string, for the handlers of all features.

An invalid value raises RequestError with a message that names the parameter. This module does no I/O.
"""

import re
import time
from collections.abc import Mapping, Sequence
from urllib.parse import unquote

from common import ids
from common.errors import RequestError
from common.protocol.log_message import NAME_CHARACTERS, UUID
from common.protocol.requests_and_replies import PAGE_MESSAGES
from common.text import times

TOPIC = "topic"  # handlers ignore this parameter, because it has narrowed their client already (`Services.within`)
# No further `q` is parsed after this much processor time. Compiling the regular expressions of one may take 0.2 s.
PARSE_S = 0.25

Parameters = Mapping[str, str | list[str]]  # a repeated parameter has a list

FIELD_PREFIX = "field."  # begins the name of a parameter that compares a field


def check_is_utf8(query: str) -> None:
    """Raise RequestError if the escapes of a query string are not UTF-8, which Falcon would replace silently."""
    try:
        unquote(query, errors="strict")
    except UnicodeDecodeError as error:
        raise RequestError("the URL is not in UTF-8: encode é as %C3%A9, not as %E9") from error


def as_list(value: str | list[str]) -> list[str]:
    """The values of a parameter that may be given once or several times."""
    return [value] if isinstance(value, str) else value


def topic_names(parameters: Parameters) -> list[str]:
    """Return the distinct topic names in the parameter `topic`: `?topic=a,b&topic=a` gives ["a", "b"]."""
    names = [name for value in as_list(parameters.get(TOPIC, [])) for name in value.split(",")]
    return list(dict.fromkeys(names))


def refuse_unknown(given: Parameters, known: Sequence[str], where: str = "") -> None:
    """Raise RequestError if a parameter is not in `known`. `where` is inserted into the error message.

    The entry "field.NAME" in `known` allows every parameter that starts with `field.`.
    """
    is_search = "field.NAME" in known
    unknown = sorted(name for name in given if name not in known and not (is_search and name.startswith(FIELD_PREFIX)))
    if unknown:
        # Searches do not advertise `topic`, because a server without topics never mentions them.
        listed = [name for name in known if name != TOPIC or not is_search]
        raise RequestError(f"there is no parameter {unknown[0][:40]!r}{where}; known: {', '.join(listed)}")


def single(given: Parameters) -> dict[str, str]:
    """Return the parameters with one string each. Raises RequestError if a parameter is repeated."""
    values: dict[str, str] = {}
    for name, value in given.items():
        if not isinstance(value, str):
            raise RequestError(f"{name[:40]} is given {len(value)} times")
        values[name] = value
    return values


def message_id(text: str, name: str) -> str:
    """Validate a message id and return it in lower case. `name` is the parameter's name, for the error message."""
    lowered = text.lower()
    if not re.fullmatch(UUID, lowered):
        raise RequestError(f"{name} must be the id of a message, a UUID such as {ids.first_id(0)}")
    return lowered


def ms_of(text: str, name: str, now_ns: int | None) -> int:
    """Parse a time such as `2026-11-24T08:00Z` or `1h` (an hour ago) into milliseconds since 1970.

    `name` is the parameter's name, for errors. Relative times count from `now_ns`, or from the current time if that is
    None. The result is clamped to the range of message ids. It is rounded up, so that `from` includes nothing earlier
    than was asked for, and `to` excludes nothing earlier.
    """
    try:
        typed_ns = times.ns_of_typed(text, time.time_ns() if now_ns is None else now_ns)
        rounded_up_ms = (typed_ns + 999_999) // 1_000_000
        return min(max(rounded_up_ms, 1), ids.HIGHEST_MS)
    except times.NoOffsetError as error:
        raise RequestError(
            f"{name} has no offset from UTC; end it with Z for UTC, "
            "such as 2026-11-24T08:00Z, 2026-11-24Z or 14:30Z, or with an offset, such as %2B01:00"
        ) from error
    except (ValueError, OverflowError) as error:
        raise RequestError(
            f"{name} must be a time, such as 2026-11-24T08:00:00Z, 14:30Z for today, 1h for an hour ago, "
            "or a number of seconds since 1970"
        ) from error


def time_zone(given: Mapping[str, str]) -> str:
    """Validate the parameter `tz` and return the time zone's name, or "" if it is absent."""
    tz = given.get("tz", "")[:64]
    if tz:
        try:
            times.zone_of(tz)
        except ValueError as error:
            raise RequestError(f"tz must be a time zone, such as Europe/Berlin or -05:00, not {tz!r}") from error
    return tz


def number(given: Mapping[str, str], name: str, default: int) -> int:
    """Parse the parameter `name` as an integer from 1 to PAGE_MESSAGES, or return `default` if it is absent."""
    text = given.get(name, str(default))
    if not re.fullmatch("[0-9]{1,4}", text) or not 1 <= int(text) <= PAGE_MESSAGES:
        raise RequestError(f"{name} must be a number from 1 to {PAGE_MESSAGES}")
    return int(text)


def flag(given: Parameters, name: str, *, default: bool = False) -> bool:
    """Parse the parameter `name` as `true` or `false`, or return `default` if it is absent."""
    if name not in given:
        return default
    if given[name] not in ("true", "false"):
        raise RequestError(f"{name} must be true or false, as in {name}={'false' if default else 'true'}")
    return given[name] == "true"


def field_name(given: Mapping[str, str], parameter: str) -> str:
    """Return the field name given in `parameter`, or "" if it is absent. Raises RequestError if it is too long."""
    name = given.get(parameter, "")
    if len(name) > NAME_CHARACTERS:
        raise RequestError(f"{parameter} must be a field name of at most {NAME_CHARACTERS} characters, such as took_ms")
    return name
