"""Compiles the description of a line format, and parses log lines with it.

A format with the pattern `<time> <level> <msg>` turns "2026-11-24T08:00:00Z WARN disk full" into a time and the values
`level` and `msg`. That result is called a *fit* (`LineFit`). All expressions run in RE2, so in linear time, even if a
user has written them.
"""

import json
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import cached_property, lru_cache
from itertools import islice, product
from typing import Any, NamedTuple

import re2

from common.formats.ansi_colours import without_colours
from common.formats.extract_pattern_to_regex import regexp_expression, template_expression
from common.formats.key_value_pairs import LINE_CHARACTERS
from common.formats.line_prefixes import NO_HOSTS, Hosts, may_lack_colon, program_lines
from common.formats.lines.format_schema import BuiltinDescription, FormatDescription
from common.formats.lines.regex_search_cache import CachedSearch, Groups
from common.formats.lines.time_layouts import LayoutTimestamps, TimeLayout
from common.formats.timestamps import Timestamps
from common.text import times

INSTRUCTIONS = 3_000  # limit on the size of a compiled expression, by which the time for each character grows
CACHED_FITS = 2_048  # enough for a step of a few hundred lines, each of which may be tried with several formats
USUAL_CHARACTERS = 512  # The fit of a longer line is not cached, which bounds memory.
DURATION_DIGITS = 10  # No connection lasts for more milliseconds.
JSON_STARTS = 8  # limit on the places in a message at which its JSON is tried
SHOWN_CHARACTERS = 80  # An error shows at most this much of a wrong value.

_EXAMPLES = {
    "base": '"haproxy"',
    "pattern": '"<time> | <level> | <msg>"',
    "regexp": r"'^(?P<time>\S+) (?P<level>\w+) (?P<msg>.*)'",
    "extras": r"['took (?P<ms>\d+)ms']",
    "start": r"'\d\d/\d\d/\d{4} '",
    "time": '"%d/%m/%Y %H:%M:%S"',
    "tz": '"Europe/Berlin"',
}
# What <time> takes if there is no layout. Unlike other placeholders, it may have blanks even if a blank ends it.
_ANY_TIME = (
    r"[A-Za-z]{3} [A-Za-z]{3} +\d+ [\d:.]+ \d{4}|\d{9}[\d.]*"
    r"|(?:\S+ +){0,4}?\S*\d:\d\d\S*?(?: [AP]M)?(?: [+-]\d\d:?\d\d| UTC| GMT)?|.*?"
)
_MESSAGE_NAMES = ("msg", "message")
_MESSAGE_AND_JSON = re.compile(r"(<(?:msg|message)>) +<json>")
_ENDS_OF_TEXT = re.compile(r"\\[Az]|\(\?\w*-")  # An expression with these may tell one line from several.
_JSON_START = re.compile(r'(?<!\S)\{\s*["}]')


class LineFit(NamedTuple):
    """What a format has found in a text.

    Attributes:
        values: the text of each name that has one, except for the time. Fits are cached, so nobody may change them.
        time_ns: nanoseconds since 1970, if the line has a time.
        written_time: that time as the line spells it.
        has_prefix: the format's line stands behind a prefix, such as syslog's.
    """

    format: "CompiledFormat"
    values: dict[str, str]
    time_ns: int | None
    written_time: str
    has_prefix: bool

    @property
    def written_ns(self) -> int | None:
        """The time at which the line was written, in nanoseconds since 1970; None if it has no time.

        Some formats log when a connection began. Their `duration_ms` is then added, in whole seconds only, which keeps
        the lines around short requests in order.
        """
        duration_ms = self.values.get("duration_ms", "")
        if (
            self.time_ns
            and self.format.time_is_start
            and duration_ms.isdecimal()
            and len(duration_ms) <= DURATION_DIGITS
        ):
            return self.time_ns + int(duration_ms) // 1_000 * 10**9
        return self.time_ns


class LineSearch(NamedTuple):
    """What an expression has found in a line from the offset `start` on."""

    search: CachedSearch
    start: int
    groups: Groups | None


class FitOffsets(NamedTuple):
    """Where the values and the parts of the time of a fit are in its line, and the searches that decide this."""

    searches: list[LineSearch]
    values: dict[str, slice]
    time: list[slice]


class FormatExpression(NamedTuple):
    """One expression of a format, for RE2 on whole columns.

    Attributes:
        names: that of each group.
        spans_lines: it sees the whole record, and not only its first line.
        ends_with_json: its message may end with the value of <json>.
        has_optional_end: it may fit a line that lacks its last group, or the JSON in that group.
        size: in instructions.
    """

    expression: str
    names: tuple[str, ...]
    spans_lines: bool
    ends_with_json: bool
    has_optional_end: bool
    size: int


class CompiledFormat:
    """A line format that is ready to parse lines.

    An invalid description raises ValueError, which names the key, says what is wrong, and gives an example.

    Attributes:
        has_pattern: it parses texts. Otherwise it only adjusts the time or the level that the usual parsers find.
        knows_zone: none of its times depends on the time zone of an upload.
        reads_status: its `levels` are meant for an HTTP status.
        start_spans_lines: whether a line starts a record may depend on the line above it.
        time_is_start: its time is when a connection began, not when the line was written.
    """

    def __init__(self, name: str, description: FormatDescription) -> None:
        self.name = name
        self.description = description

        # `located` adds the key to the message of any ValueError.
        with located("tz", description.tz):
            self._zone = times.zone_of(description.tz) if description.tz else None
        with located("time", description.time):
            self._layout = TimeLayout(description.time) if description.time else None
        with located("start", description.start):
            self._start = _compiled(description.start) if description.start else None
        self._start_search = CachedSearch(self._start, is_anchored=True) if self._start else None
        self.start_spans_lines = _spans_lines(description.start)
        continuation = description.continuation if isinstance(description, BuiltinDescription) else ""
        self._continuation = _compiled(continuation) if continuation else None

        self._time_name = description.time_field or "time"
        self._patterns = [_FieldPattern("pattern", text, self._translate_template) for text in description.pattern]
        self._patterns += [_FieldPattern("regexp", text, regexp_expression) for text in description.regexp]
        self._extras = [_FieldPattern("extras", text, regexp_expression) for text in description.extras]
        self._levels = {value.lower(): level for value, level in description.levels.items()} | description.levels

        self.has_pattern = bool(self._patterns)
        self.knows_zone = bool(self._zone or (self._layout and self._layout.has_zone))
        self.reads_status = any(re.fullmatch(r"\dxx", value) for value in self._levels)
        self.time_is_start = isinstance(description, BuiltinDescription) and description.time_is_start

    def fit(self, text: str, timestamps: Timestamps, hosts: Hosts = NO_HOSTS) -> LineFit | None:
        """Parse a record, which may have a prefix. None unless a pattern matches, and any time in it is readable."""
        if len(text) > USUAL_CHARACTERS or (hosts is not NO_HOSTS and may_lack_colon(without_colours(text))):
            return self.uncached_fit(text, timestamps, hosts)
        return _cached_fit(self, text, timestamps)

    def uncached_fit(self, text: str, timestamps: Timestamps, hosts: Hosts = NO_HOSTS) -> LineFit | None:
        """Parse a line with this format's patterns, like `fit` but without the cache. Return None if none applies.

        The line is tried both with and without a prefix such as syslog's. A match whose time cannot be read does not
        count.
        """
        text = without_colours(text[:LINE_CHARACTERS])
        for line, values in self._matches(program_lines(text, hosts)):
            written = self._pop_time(values)
            time_ns = self.timestamps(timestamps).of_value(written) if written else None
            if time_ns or not written:
                return LineFit(self, values, time_ns, written, line != text)
        return None

    def offsets_in(self, line: str, timestamps: Timestamps) -> FitOffsets | None:
        """Parse a line like `fit`, but return where the values are in it, and which searches found them.

        For the pattern `<level> <msg>`, "WARN disk full" gives the slices 0:4 and 5:14. A caller can then cut the
        values out of similar lines without parsing each. The line must be ASCII without colours.

        If no pattern matches, the result has the searches but no values. It is None if the offsets alone do not
        reproduce `fit`, for example because the first match has an unreadable time.
        """
        searches = []

        def search(expression: CachedSearch, start: int) -> Groups | None:
            searches.append(LineSearch(expression, start, expression.groups_in(line[start:].encode())))
            return searches[-1].groups

        # The program's text begins at one of `starts`: behind a prefix such as syslog's, or at 0. Search from each
        # until a pattern matches. The search for the format's `start` is only recorded, for the caller.
        starts = [len(line) - len(inner) for inner in program_lines(line)]
        if self._start_search:
            for start in starts:
                search(self._start_search, start)
        for start, pattern in product(starts, self._patterns):
            if (groups := search(pattern.search, start)) is not None:
                break
        else:
            return FitOffsets(searches, {}, [])

        # The match is not final if JSON must still be split off the message, or if its optional end is missing.
        if not pattern.is_settled_by(groups):
            return None

        # Collect the offsets of the values. Those of the pattern override those of the extras.
        values = _unpadded(line, start, groups)
        for extra in self._extras:
            values = _unpadded(line, start, search(extra.search, start) or ()) | values

        # Take out the date and the time, and check that they can be read.
        time_names = ("date", self._time_name) if self._time_name in values else ()
        time = [values.pop(name) for name in time_names if name in values]
        written = " ".join(line[offsets] for offsets in time)
        if written and not self.timestamps(timestamps).of_value(written):
            return None

        # Trust the offsets only if they give the same values as the full parser.
        fit = self.fit(line, timestamps)
        is_same = fit and fit.values == {name: line[offsets] for name, offsets in values.items()}
        return FitOffsets(searches, values, time) if is_same else None

    def may_fit_any(self, lines: list[str]) -> bool:
        """Return False if the format certainly fits none of `lines`. They are searched all at once, which is fast.

        Each must be a single line without colours and without a prefix.
        """
        data = "\n".join(lines).encode(errors="replace")
        if b"\r" in data or max(map(len, lines)) > LINE_CHARACTERS:  # `fit` would see only a part of such a line.
            return True
        return any(pattern.may_match_any(data) for pattern in self._patterns)

    def why_unmatched(self, text: str) -> str:
        """Explain to the user why `fit` returns None for a text."""
        for _, values in self._matches(program_lines(without_colours(text[:LINE_CHARACTERS]))):
            return f"the time {self._pop_time(values)[:SHOWN_CHARACTERS]!r} is unreadable; check the key time"
        if not self.has_pattern:
            return "it has no time with the layout of the key time"
        return "the pattern or the layout of its time does not match" if self._layout else "the pattern does not match"

    def extras_in(self, text: str) -> dict[str, str]:
        """Return the named values that the format's `extras` find in a text. The first value of a name wins."""
        values: dict[str, str] = {}
        first_line = _first_line(text)
        for extra in self._extras:
            for name, value in (extra.values_in(text, first_line) or {}).items():
                values.setdefault(name, value)
        return values

    def expressions(self) -> tuple[list[FormatExpression], list[FormatExpression]]:
        """Its patterns in the order in which they are tried, and its extras."""
        return [pattern.described() for pattern in self._patterns], [extra.described() for extra in self._extras]

    @property
    def time_name(self) -> str:
        return self._time_name

    @cached_property
    def names(self) -> list[str]:
        """The names in its expressions, except for that of a pattern's time."""
        patterns, extras = self.expressions()
        names = dict.fromkeys(name for expression in (*patterns, *extras) for name in expression.names)
        return [name for name in names if name != self._time_name or not patterns]

    def starts_record(self, line: str, only_line_above: str = "") -> bool:
        """Check whether a line begins a new record, because it matches the format's key `start`.

        `start` may span two lines. So if the open record consists of just one line, pass it as `only_line_above`: a
        line that completes the match of that line begins no record.
        """
        if not self._start or not self._start_search:
            return False
        for inner in program_lines(without_colours(line)):
            if self._start_search.groups_in(_encoded(inner)) is not None:
                break
        else:
            return False
        if not only_line_above or not self.start_spans_lines:
            return True
        both = self._start.match(_encoded(f"{only_line_above}\n{line}"))
        return not (both and b"\n" in both[0])

    def continues_record(self, line: str) -> bool:
        """True if the key `continuation` matches a line."""
        if not self._continuation:
            return False
        return bool(self._continuation.match(_encoded(program_lines(without_colours(line))[0])))

    def level_for(self, value: object) -> str:
        """Map a logged value to a level by the format's key `levels`, or return "".

        It tries the exact value, then its lower case, and then the class of an HTTP status, such as `5xx` for 503.
        """
        text = str(value).strip()
        if level := self._levels.get(text):
            return level
        status_class = f"{text[0]}xx" if len(text) == len("503") and text.isdigit() else text
        return self._levels.get(text.lower()) or self._levels.get(status_class, "")

    def timestamps(self, usual: Timestamps) -> Timestamps:
        """Return the parser for this format's times.

        That is `usual`, unless the format sets a zone or a time layout.
        """
        if not self._zone and not self._layout:
            return usual
        zone = self._zone or usual.zone
        return usual.variant(self, lambda: LayoutTimestamps(self._layout, zone) if self._layout else Timestamps(zone))

    def _matches(self, lines: list[str]) -> Iterator[tuple[str, dict[str, str]]]:
        """Yield (line, values) for each match of a pattern in `lines`, with the best match first.

        `lines` are the readings of one text with and without its prefix, as `program_lines` returns them. The values
        include those that the `extras` find.

        A template that matches only by omitting its optional end is postponed until after all other patterns. So are
        its matches in later readings, where it would fill its placeholders with the words of a prefix.
        """
        postponed: list[tuple[str, dict[str, str]]] = []
        incomplete: list[_FieldPattern] = []
        for line in lines:
            first_line = _first_line(line)
            for pattern in self._patterns:
                if (values := pattern.values_in(line, first_line)) is None:
                    continue
                for extra in self._extras:
                    if further := extra.values_in(line, first_line):
                        for name, value in further.items():
                            values.setdefault(name, value)
                if len(self._patterns) > 1 and (pattern in incomplete or pattern.omits_end(line, values)):
                    incomplete.append(pattern)
                    postponed.append((line, values))
                else:
                    yield line, values
        yield from postponed

    def _pop_time(self, values: dict[str, str]) -> str:
        written = values.pop(self._time_name, "")
        return f"{values.pop('date')} {written}" if written and "date" in values else written

    def _translate_template(self, template: str) -> tuple[str, tuple[str, ...]]:
        """Translate a template such as `<time> <level> <msg>` to an RE2 expression and the names of its groups."""
        time_expression = self._layout.expression if self._layout else _ANY_TIME

        # Most placeholders match any text, but `<time>` must match a whole timestamp. That is not so if the template
        # has a separate `<date>`, because `<time>` is then only the time of day.
        has_separate_date = "<date>" in template and self._time_name != "date"
        regex_by_placeholder = {} if has_separate_date else {self._time_name: time_expression}
        # No expression can tell where a message ends and a final JSON object begins. So `<msg>` captures both, and
        # `_FieldPattern` splits them afterwards.
        if _ends_with_message_and_json(template):
            template = _MESSAGE_AND_JSON.sub(r"\1", template)
        elif _MESSAGE_AND_JSON.search(template):  # More follows the JSON, so its braces can delimit it.
            regex_by_placeholder |= dict.fromkeys(_MESSAGE_NAMES, ".*?") | {"json": r"\{.*\}"}
        # A space in the template matches one or more spaces, and a final message may be missing from the line.
        expression, names = template_expression(template, regex_by_placeholder, " +", optional=_MESSAGE_NAMES)
        return f"(?i){expression}", names


def first_fit(
    formats: Iterable[CompiledFormat], text: str, timestamps: Timestamps, hosts: Hosts = NO_HOSTS
) -> LineFit | None:
    """Parse a text by the first of some detected formats that fits."""
    for line_format in formats:
        if fit := line_format.fit(text, timestamps, hosts):
            return fit
    return None


def has_start(formats: Iterable[CompiledFormat]) -> bool:
    """True if a line that looks like a record of its own may continue another, by one of some formats."""
    return any(line_format.description.start for line_format in formats)


class _FieldPattern:
    """One compiled `pattern`, `regexp` or `extras` of a format, which extracts named values from a text.

    It sees only the first line of a record, unless its source mentions line breaks.
    """

    def __init__(self, key: str, source: str, translate: Callable[[str], tuple[str, tuple[str, ...]]]) -> None:
        with located(key, source):
            if key == "pattern" and re.search(r"\(\?P?<|%\{", source):
                raise ValueError("this key takes a template; a regular expression belongs in the key regexp")
            expression, self._names = translate(source)
            self._regex = _compiled(f"(?m){expression}")
            if self._regex.groups != len(self._names) or any(name.startswith("threefold.") for name in self._names):
                raise ValueError("a name must begin with a letter, and not with `threefold.`")
        self.search = CachedSearch(self._regex, self._names)
        self._spans_lines = _spans_lines(source)
        self._ends_with_json = key == "pattern" and _ends_with_message_and_json(source)
        ends_with_message = key == "pattern" and source.endswith(tuple(f" <{name}>" for name in _MESSAGE_NAMES))
        self._has_optional_end = ends_with_message or self._ends_with_json

    def described(self) -> FormatExpression:
        """Describe this expression for callers that run it on whole columns."""
        regex = self._regex
        return FormatExpression(
            regex.pattern.decode(),
            self._names,
            self._spans_lines,
            self._ends_with_json,
            self._has_optional_end,
            regex.programsize,
        )

    def values_in(self, text: str, first_line: bytes) -> dict[str, str] | None:
        """Match a text, and return the stripped value of each group that is not blank.

        Return None if it does not match.

        `first_line` is the text's first line in UTF-8, which the caller encodes once for all expressions.
        """
        data = _encoded(text) if self._spans_lines else first_line
        groups = self.search.groups_in(data)
        if groups is None:
            return None

        # A later group of the same name replaces an earlier one, except that the groups called "pairs" are joined.
        values: dict[str, str] = {}
        for name, offsets in groups:
            value = data[offsets].decode().strip()
            if not value:
                continue
            if name == "pairs" and name in values:
                value = f"{values[name]} {value}"
            values[name] = value

        # The last group has captured both the message and the JSON after it, so separate them.
        if self._ends_with_json and (message_name := self._names[-1]) in values:
            message, json_text = _split_json(values.pop(message_name))
            if message:
                values[message_name] = message
            if json_text:
                values["json"] = json_text
        return values

    def is_settled_by(self, groups: Groups) -> bool:
        """Check whether these groups are the final result: no JSON remains to be split off, and the end is present."""
        return not self._ends_with_json and (not self._has_optional_end or self._names[-1] in dict(groups))

    def may_match_any(self, lines: bytes) -> bool:
        """False if it matches none of some lines."""
        return bool(_ENDS_OF_TEXT.search(self._regex.pattern.decode()) or self._regex.search(lines))

    def omits_end(self, text: str, values: dict[str, str]) -> bool:
        """Check whether a text matched only because the template's final ` <msg>` or ` <json>` is optional.

        For example, `<time> <level> <msg>` also matches a line that ends after its level. `values` is the result of
        `values_in` for that text.
        """
        # A last value with a space in it is clearly present, which spares most lines a second search.
        if not self._has_optional_end or " " in values.get(self._names[-1], ""):
            return False
        end = self._regex.search(_encoded(text) if self._spans_lines else _first_line(text))[len(self._names)]

        # `end` is the last group. If it stands for `<msg> <json>`, it needs a space to hold both.
        return end is None or (self._ends_with_json and b" " not in end)


# A line's fit is needed to find where its record begins, and a few hundred lines later for its fields.
_cached_fit = lru_cache(CACHED_FITS)(CompiledFormat.uncached_fit)


@contextmanager
def located(key: str, value: str) -> Iterator[None]:
    """Add a key, its value and an example to a ValueError."""
    try:
        yield
    except ValueError as error:
        shown = value[:SHOWN_CHARACTERS]
        raise ValueError(f"{key} has `{shown}`: {error}. Example: {key} = {_EXAMPLES[key]}") from error


def _compiled(expression: str) -> Any:
    """Compile a user's expression with RE2. Raises ValueError with advice if it is invalid or too large."""
    if "\b" in expression:
        raise ValueError("in double quotes, TOML reads \\b as a backspace; write the expression in single quotes")
    options = re2.Options()
    options.log_errors = False
    try:
        regex = re2.compile(expression.encode(), options)
    except re2.error as error:
        reason = error.args[0].decode(errors="replace").partition(":")[0]
        raise ValueError(f"RE2, which has no lookaround or backreference, does not accept it ({reason})") from error
    if regex.programsize > INSTRUCTIONS:
        raise ValueError(r"it is too large; write + instead of {1,999}, and \S instead of \p{L}")
    return regex


def _ends_with_message_and_json(template: str) -> bool:
    match = _MESSAGE_AND_JSON.search(template)
    return bool(match and match.end() == len(template))


def _split_json(text: str) -> tuple[str, str]:
    """Split a text into its message and the JSON object at its end, which is "" if there is none.

    The message may contain braces too, so several possible starts of the object are tried.
    """
    if text.endswith("}"):
        for start in islice(_JSON_START.finditer(text), JSON_STARTS):
            with suppress(ValueError, RecursionError):
                json.loads(text[start.start() :], strict=False, parse_int=str)
                return text[: start.start()].rstrip(), text[start.start() :]
    return text, ""


def _spans_lines(source: str) -> bool:
    return any(sign in source for sign in ("\n", r"\n", "(?s"))


def _unpadded(line: str, start: int, groups: Groups) -> dict[str, slice]:
    """Return the slice of `line` that each group covers, without surrounding whitespace. Blank groups are left out.

    The offsets in `groups` are relative to `start`, where the search began.
    """
    values = {}
    for name, offsets in groups:
        text = line[start:][offsets]
        if text.strip():
            first = start + offsets.stop - len(text.lstrip())
            values[name] = slice(first, first + len(text.strip()))
    return values


def _first_line(text: str) -> bytes:
    return _encoded(text.partition("\n")[0].rstrip("\r"))


def _encoded(text: str) -> bytes:
    """RE2 works on UTF-8, and converting its offsets for a `str` takes longer than the search."""
    return text[:LINE_CHARACTERS].encode(errors="replace")
