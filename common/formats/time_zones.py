"""Recognises and interprets the time zone after a time of day in a log, such as `+01:00`, `CET` or `Europe/Berlin`.

It also has the pattern for AM and PM, and resolves the hour that occurs twice when summer time ends.
"""

import re
import time
from datetime import UTC, datetime, timezone
from functools import lru_cache

from common.text import times

LONGEST_SHIFT_NS = 3 * 3_600 * 10**9  # No clock is set back so far.

_ABBREVIATIONS = (  # that have one meaning
    "CET+01 CEST+02 MEZ+01 MESZ+02 EET+02 EEST+03 MSK+03 SAST+02 PKT+05 WIB+07 HKT+08 SGT+08 AWST+08 JST+09 KST+09 "
    "AEST+10 AEDT+11 NZST+12 NZDT+13 BRT-03 EDT-04 EST-05 MDT-06 MST-07 PDT-07 AKDT-08 AKST-09 HST-10"
)
_OFFSETS = {zone[:-3]: zone[-3:] for zone in _ABBREVIATIONS.split()}
# Several zones share these names, or they are words, too. They are listed, because GET, AUDIT and MQTT are not zones.
_UNCLEAR = (
    "(?=[A-Z]{1,4}T)(?:[CEMP]T|[ABCGINPS]ST|[ABCHIN]DT|(?:AC|HA|IR|LH|PM|CHA)[SD]T|[CEW]AT|WITA?"
    "|(?:AM|AZ|AZO|BR|CL|FJ|FK|ME|PY|UY|WE|WG)S?T"
    "|(?:AE|AF|AK|ALM|ANA|AQT|AR|BN|BO|BT|CO|CV|EC|FE|FN|GF|GY|HOV|IC|IRK|KG|KRA|MAG|MM|MU|MV|MY|NC|NOV|NP|NZ|OMS"
    "|PE|PET|PG|PH|PHS|SAM|SB|SC|SLS|SR|TAH|TJ|TL|TM|TR|ULA|UZ|VE|VLA|VU|WAS|YAK|YEK)T|[CEMP]ST[5-8][CEMP]DT)"
    "|ChST|MSD|H[AN][CEPR]|HAEC|p[ds]t|c[ds]t|edt|ces?t|ees?t"
    r"|(?:[A-Z][a-z.]++ ){1,3}(?:Standard|Daylight|Summer) Time|(?:Pacific|Mountain|Central(?: European)?|Eastern) Time"
)
_REGION = (
    "(?:Africa|America|Antarctica|Arctic|Asia|Atlantic|Australia|Brazil|Canada|Chile|Etc|Europe|Indian|Mexico|Pacific"
    r"|US)/[A-Z][\w/+-]++"
)
# The word ends here, unlike in the host pm-db1. An offset, the id of a session or a level may follow a hyphen.
_END = r"(?![\w=@/]|\.\w|-(?!\d\d:?\d\d\b|[\da-f]{8}|DEBUG|INFO|WARN|ERROR)\w)"

HALF_OF_DAY = (
    rf" {{0,2}}(?![ap]m(?: [\w/.-]++)?\[\d)[AaPp](?:[Mm]|\. ?[Mm]\.?){_END}"  # but not syslog's host or program
)
ZONE = (
    r"[Zz]\b| ?[+-](?:\d\d?:\d\d|[01]\d(?:00|30|45))\b|[+-][01]\d\b"  # -1234 is rather a process id
    rf"| (?:[+-]0\d|[+-]1[0-4](?= \[| 20\d\d\b|[]\":]|,\D|$|.*?[A-Z]:  )|Z){_END}"  # but not -10 degrees
    r"| \([+-]\d\d:\d\d(?=\))"
    r"|(?: Uhr|,(?= ))?[ \t]{0,2}+[(\[]?(?=[A-Zcegpu])(?:(?:UTC?|GMT|utc|gmt)(?: ?[+-]\d\d?(?::?[034][05])?)?"
    rf"|{'|'.join(_OFFSETS)}|{_UNCLEAR}|{_REGION}){_END}"
)
_OFFSET = re.compile(r"(?:Z|UTC?|GMT)? ?(?:([+-])(\d\d??):?(\d\d)?)?", re.IGNORECASE)


def in_repeated_hour(time_ns: int, near_ns: int, zone: times.Zone) -> int:
    """Choose between the two meanings of a local time in the hour that is repeated when summer time ends.

    `time_ns` is the earlier meaning, which is how a time without an offset is parsed. The later one is returned if
    `near_ns`, a time known to be near the event, is close to it. Any other time is returned unchanged.
    """
    if not 0 < time_ns < near_ns < time_ns + LONGEST_SHIFT_NS:
        return time_ns

    shift_ns = repeat_ns(time_ns, zone)
    later_ns = time_ns + shift_ns
    is_near_later = abs(later_ns - near_ns) < shift_ns // 2
    return later_ns if is_near_later else time_ns


def repeat_ns(time_ns: int, zone: times.Zone) -> int:
    """Return how much later the clocks of a zone show the same time again, which is 0 outside the repeated hour."""
    if isinstance(zone, timezone):  # a fixed offset
        return 0
    seconds = time_ns // 10**9
    moment = datetime.fromtimestamp(seconds, None if zone == "local" else zone)
    return (int(moment.replace(fold=1).timestamp()) - seconds) * 10**9  # `fold=1` selects the later meaning


@lru_cache(maxsize=64)
def zone_in(written: str, default: times.Zone) -> times.Zone:
    """The zone that a match of ZONE names. Raises ValueError if it is unknown.

    A name with several meanings, such as CST, is accepted only if it can mean `default`, the zone that the user gave.
    """
    name = written.removeprefix(" Uhr").lstrip(", \t([")
    offset = _OFFSET.fullmatch(_OFFSETS.get(name.upper(), name))
    if offset:
        sign, hours, minutes = offset.groups()
        if not sign:
            return UTC
        return times.zone_of(f"{sign}{hours:0>2}:{minutes or '00'}")
    if "/" in name:  # such as Europe/Berlin
        return times.zone_of(name)

    if _may_name_zone(name, default):
        return default
    raise ValueError(f"the time zone {name} has several meanings")


def _may_name_zone(name: str, zone: times.Zone) -> bool:
    """Check whether an ambiguous name in a log, such as CST, can mean `zone`, the time zone that the user gave.

    CST can mean America/Chicago, but not Europe/Berlin. If the two cannot be compared, the answer is True: the zone has
    no abbreviation, or the name is spelled out and the zone is not UTC.
    """
    if zone == "local":
        winter_name, summer_name = time.tzname
    else:
        # January and July of any recent year give both of the zone's abbreviations.
        winter_name = datetime(2025, 1, 1, tzinfo=zone).tzname() or ""
        summer_name = datetime(2025, 7, 1, tzinfo=zone).tzname() or ""
    all_year_name = winter_name.replace("ST", "T")  # PT is PST or PDT
    abbreviation = re.split(r"\d", name.upper())[0]  # of EST5EDT, it is EST
    if abbreviation in (winter_name.upper(), summer_name.upper(), all_year_name.upper()):
        return True

    zone_is_nameless = not winter_name.isalpha()  # It is only an offset, such as "+07" for Bangkok.
    is_spelled_out = " " in name  # such as Pacific Standard Time
    return zone_is_nameless or (is_spelled_out and winter_name != "UTC")
