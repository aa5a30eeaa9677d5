"""Time zones as users name them."""

import re
from datetime import timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo


def zone_of(name: str) -> tzinfo:
    """The time zone with an IANA name or an offset such as +02:00; raises ValueError."""
    if offset := re.fullmatch("([-+ ])([0-9]{2}):?([0-5][0-9])", name):  # a plus in a URL arrives as a space
        return timezone((-1 if offset[1] == "-" else 1) * timedelta(hours=int(offset[2]), minutes=int(offset[3])))
    try:
        return ZoneInfo("UTC" if name.lower() in ("utc", "z") else name)
    except (LookupError, OSError, TypeError) as error:
        raise ValueError(f"unknown time zone {name!r}") from error
