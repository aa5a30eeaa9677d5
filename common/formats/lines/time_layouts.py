"""Parses timestamps by a layout that a line format gives, such as `%d/%m/%Y %H:%M:%S`.

`strptime` is slow, depends on the locale, and knows neither nanoseconds nor a missing year. So a layout is compiled to
a regular expression that only finds the parts of a time, and `Timestamps` converts them.
"""

import re

from common.formats.ansi_colours import without_colours
from common.formats.timestamps import USUAL_ZONED_TIME, Timestamps
from common.text import times

_MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_SHORTHANDS = {"%F": "%Y-%m-%d", "%T": "%H:%M:%S", "%D": "%m/%d/%y", "%R": "%H:%M"}
# For each directive, the part that it gives and its expression, which is valid for RE2 too.
_DIRECTIVES = {
    "Y": ("year", r"\d{4}"),
    "y": ("year", r"\d\d"),
    "m": ("month", r"\d\d?"),
    **dict.fromkeys("bBh", ("month", "[A-Za-z]{3,9}")),
    **dict.fromkeys("de", ("day", r"\d\d?")),
    **dict.fromkeys("aA", ("weekday", "[A-Za-z]{2,9}")),
    **dict.fromkeys("HIkl", ("hour", r"\d\d?")),
    "M": ("minute", r"\d\d?"),
    "S": ("second", r"\d\d?"),
    **dict.fromkeys("fLN", ("fraction", r"\d{1,9}")),
    "p": ("half", "[AaPp][Mm]"),
    "z": ("offset", r"Z|UTC|GMT|[+-]\d\d(?::?\d\d)?"),
    "Z": ("zone", r"[A-Z][\w/+-]{0,40}"),
    "s": ("epoch", r"\d{9,19}"),
}
_TOKEN = re.compile(r"%[-:\d]?(?P<directive>.?)| +|.", re.DOTALL)


class TimeLayout:
    """A compiled layout; raises ValueError with the reason.

    Attributes:
        expression: matches such a time, and has no groups.
    """

    def __init__(self, layout: str) -> None:
        for shorthand, meaning in _SHORTHANDS.items():
            layout = layout.replace(shorthand, meaning)
        parts: list[str] = []

        def translated(token: re.Match[str]) -> str:
            """Return the expression for one token of the layout: a named group for a directive, or a literal."""
            directive = token["directive"]
            if directive in (None, "%"):
                return " +" if token[0][0] == " " else re.escape(token[0][0])
            if directive not in _DIRECTIVES:
                raise ValueError(f"{token[0]} is unknown; there are %Y %y %m %b %d %a %H %I %p %M %S %f %z %Z %s")
            part, expression = _DIRECTIVES[directive]
            if part in parts:
                raise ValueError(f"it has the {part} twice; %m is the month, and %M the minute")
            parts.append(part)
            return f"(?P<{part}>{expression})"

        named = _TOKEN.sub(translated, layout.strip())
        if "epoch" not in parts and not {"month", "day"} <= set(parts):
            raise ValueError("it needs a day (%d) and a month (%m or %b), or seconds since 1970 (%s)")

        # Accept a fraction after the seconds even if the layout has no %f.
        if "fraction" not in parts:
            named = re.sub(r"\(\?P<(?:second|epoch)>.*?\)", r"\g<0>(?:[.,](?P<fraction>\\d{1,9}))?", named, count=1)
        self.regex = re.compile(named, re.ASCII)
        self.expression = re.sub(r"\?P<\w+>", "?:", named)
        self.has_zone = not {"offset", "zone", "epoch"}.isdisjoint(parts)


class LayoutTimestamps(Timestamps):
    """Reads the times that have a layout by it, and any others as usual, such as those of wrappers."""

    def __init__(self, layout: TimeLayout, zone: times.Zone) -> None:
        super().__init__(zone)
        self._regex = layout.regex
        self.is_usual = USUAL_ZONED_TIME.fullmatch  # any other time may have this layout

    def leading(self, line: str) -> int | None:
        match = self._regex.match(without_colours(line)[: times.LONGEST].lstrip(" [("))
        return self._converted(match) if match else super().leading(line)

    def of_value(self, text: str, since_ns: int = times.SINCE_S * 10**9) -> int | None:
        match = self._regex.fullmatch(text.strip())
        return self._converted(match) if match else super().of_value(text, since_ns)

    def _converted(self, match: re.Match[str]) -> int | None:
        """Convert a match of the layout to nanoseconds since 1970, or None if it is not a valid time.

        It rewrites the parts in an unambiguous form, such as "nov 24 2026 08:00:00.0", which the base class parses.
        """
        parts = {name: text for name, text in match.groupdict().items() if text}
        fraction = parts.get("fraction", "0")
        if "epoch" in parts:
            return super().of_value(f"{parts['epoch']}.{fraction}")

        month = match["month"]
        if month.isdigit():
            if not 1 <= int(month) <= len(_MONTHS):
                return None
            month = _MONTHS[int(month) - 1]
        year = parts.get("year", "")
        if len(year) == len("26"):
            year = f"20{year}"

        clock = ":".join(parts.get(name, "").zfill(2) for name in ("hour", "minute", "second"))
        am_or_pm = parts.get("half")
        zone = parts.get("offset") or parts.get("zone")
        words = (month[:3], match["day"], year, f"{clock}.{fraction}", am_or_pm, zone)
        return super().of_value(" ".join(filter(None, words)))
