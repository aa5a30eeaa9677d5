"""The step after every protocol's decoder: gives a record the fields, the level and the time that its line holds.

A line is read from the outside in: the prefix of a container runtime, JSON objects whose text may be a line again, and
at last an access line or logfmt. An outer field wins, and an inner one that contradicts it is named NAME_extracted.
Only a prefix yields to the line behind it, and its field is then named prefix.NAME. Colours are skipped.

Pairs at the end of the innermost text come last; see `pairs`.

The outermost layer supplies the time, unless it is a shipper, which only knows when it read the line. An inner time
then replaces it, provided that it has a usual name and an offset, and can be stored. The time that loses is a field.
"""

import math
import re
from collections.abc import Container, Iterator, Mapping
from itertools import groupby, repeat
from typing import Any

from common.config import Limits
from common.formats.colours import ESCAPE, without_colours
from common.formats.plain import STARTS_WITH_PAIR, access_line, logfmt_line, pairs_at_end
from common.formats.prefixes import PREFIX, WITHOUT_COLON, Hosts, is_unmistakable, names_host
from common.formats.timestamps import Timestamps, as_time, is_exact, says_more, time_in
from common.formats.wrappers import (
    BUSINESS_TIME_NAMES,
    JSON,
    LOGFMT,
    LOGFMT_TIME_NAMES,
    PLAIN,
    TIME_NAMES,
    layers,
    pop_logfmt_text,
)
from common.query import levels
from common.query.level_fields import stated_by
from common.query.loki.notes import EXTRACTED
from common.query.sources import JOB
from common.query.text import HIDDEN
from common.regex import lazy_regex
from facade.ingest.fields import FEWEST_ROWS
from facade.ingest.jsontext import json_in
from facade.ingest.members import leaves_of, name_beside
from facade.ingest.pairs import PairReader, pairs_in
from facade.ingest.record_times import ns_of
from facade.ingest.records import NO_FIELDS, Dated, LogRecord, Reading, RecordRun, line_of, pop_member
from facade.ingest.turns import CHECKPOINT_CHARACTERS, checkpoint

ANY_TIME = range(1, 2**63)
SAME_TIME_NS = 1_000_000  # a member that is closer to the time of its record says nothing more, and is not stored
HEADER_CHARACTERS = 40  # of a line hold the priority and the time of syslog
FEW_LEVELS = 4  # of objects within objects
SERILOG_TIME = "@t"  # of its compact format, which leaves out the level Information

_MAY_HAVE_FIELDS = lazy_regex(
    r"(?![A-Za-z]++ [A-Za-z])"  # rules out most sentences at once
    rf"{PREFIX.pattern}(?(priority)|(?(stamp)|(?(container)|(?:\s*+\{{|{STARTS_WITH_PAIR.pattern}|stdout |stderr ))))"
    r'|[^"]*+(?:(?<=\] )"|""\ \[)'
    rf"|(?=[<\d]|... [ \d])(?![^ ]++ ++(?:INFO|DEBUG|WARN|WARNING|ERROR) ){WITHOUT_COLON.pattern}",
    re.ASCII,
)
_MONGODB = {"F": levels.FATAL, "E": levels.ERROR, "W": levels.WARN, "I": levels.INFO, "D": levels.DEBUG}
_POSTGRESQL = levels.NAMES | {"log": levels.INFO}
_DATADOG = frozenset(("emergency", "alert", "critical", "error", "warn", "warning", "notice", "info", "debug"))
# For each divisor of a second, the largest power of ten in it.
_UNITS_NS: dict[int, int] = {2**twos * 5**fives: 10 ** min(twos, fives) for twos in range(10) for fives in range(10)}
LEVEL_HINTS = ("s", "error_severity", "PRIORITY", "dyno", "L", "record")


class LineReader:
    """Reads the lines of records.

    Args:
        timestamps: reads times without an offset or a year.
        storable_ns: the times that are neither older than retention nor in the future.
        most_fields: the limit on the fields of a message.
        defaults: the fields that the sender gives to each record that lacks them.

    Attributes:
        hosts: the machines that prefixes have named so far. They are recognised even in a prefix without a colon.
    """

    def __init__(
        self,
        timestamps: Timestamps | None = None,
        storable_ns: Container[int] = ANY_TIME,
        most_fields: int = Limits().fields,
        defaults: Mapping[str, Any] = NO_FIELDS,
    ) -> None:
        self._timestamps = timestamps or Timestamps()
        self._storable_ns, self._most_fields = storable_ns, most_fields
        self.hosts = Hosts()
        self._pairs = PairReader(most_fields, defaults)
        self._replaced: list[tuple[str, object]] = []  # the times that shippers gave the current record, with names
        self._syslog_line = ""  # of the current record, whose time is converted only if no inner one replaces it

    def in_runs(self, lines: list[str]) -> Iterator[list[str] | RecordRun]:
        """The lines of a file, but long sequences of dated access lines or logfmt as records that are already read.

        That takes a fraction of the time of `read`, and gives the same records. The first and the last line of a
        sequence remain lines, because their undated neighbours may belong to them.
        """
        start = end = 0
        for is_dated, sequence in groupby(map(self._dated_line, lines), bool):
            rows: list[Any] = list(sequence)
            end += len(rows)
            if is_dated and (count := len(rows) - 2) >= FEWEST_ROWS:
                yield lines[start : end - count - 1]
                fields, times, names = map(list, zip(*rows[1:-1], strict=True))
                yield RecordRun(lines[end - count - 1 : end - 1], fields, times, names, [""] * count, is_read=True)
                start = end - 1
        yield lines[start:]

    def _dated_line(self, line: str) -> tuple[dict[str, Any], object, str] | None:
        """The fields, the time and its name of an ordinary access line or logfmt; None for any other line."""
        if ESCAPE in line:
            return None
        if '] "' in line and (access := access_line(line)):
            fields, logged = access
            time = logged if type(logged) is int else as_time(logged, self._timestamps)
            return (fields, time, "time") if time and not may_have_level(fields) and JOB not in fields else None
        if pairs := logfmt_line(line):
            message = pop_logfmt_text(pairs)
            if JOB in pairs or ("=" in message and pairs_at_end(message)):
                return None
            names, time, written = time_in(pairs, self._timestamps, LOGFMT_TIME_NAMES)
            if len(names) == 1 and not may_have_level(pairs) and (written is time or not says_more(written)):
                del pairs[names[0]]
                return pairs, time, names[0]
        return None

    def read(self, record: LogRecord) -> LogRecord:
        """Change a record by what its line holds, and return it."""
        text = record.text
        has_job_of_line = record.has_job_of_line or JOB not in record.fields
        prose = "" if record.reading is Reading.VERBATIM else text
        if prose and self._has_layers(prose):
            text, prose = self._take_layers(record)
            if len(record.text) > CHECKPOINT_CHARACTERS:
                checkpoint()
        self.complete(record, text, pairs_in(prose) if "=" in prose else {}, has_job_of_line=has_job_of_line)
        return record

    def _has_layers(self, text: str) -> bool:
        """False if a text has no colours and no prefix, and is neither JSON, logfmt nor an access line."""
        if ESCAPE in text:
            return True
        match = _MAY_HAVE_FIELDS.match(text)
        return match is not None and (not match["bare_host"] or names_host(match, self.hosts))

    def complete(self, record: LogRecord, text: str, pairs: dict[str, Any], *, has_job_of_line: bool) -> None:
        """The steps of `read` that follow the layers, given the innermost text and its pairs."""
        if not record.time:
            leading = self._timestamps.leading
            time = (text is not record.text and leading(record.text)) or leading(text) or record.nearby_time
            record.time = time or record.time
        if (may_have_level(record.fields) or record.time_field == SERILOG_TIME) and (level := _level_in(record, text)):
            record.fields = {**record.fields, "level": level}
        if not HIDDEN.isdisjoint(record.fields):  # a line must not write our notes
            record.fields = {
                name + EXTRACTED if name in HIDDEN else name: value for name, value in record.fields.items()
            }
        if pairs or JOB in record.fields:
            self._pairs.read(record, pairs, has_job_of_line=has_job_of_line)

    def _take_layers(self, record: LogRecord) -> tuple[str, str]:
        """Take the fields and the time of each layer. Returns the innermost text, and what may end with pairs."""
        line = text = record.text
        self._replaced.clear()
        for layer in layers(line, json_in, self.hosts, skips_colours=True):
            prefix, syntax = layer.prefix, layer.syntax
            access = access_line(layer.source.partition("\n")[0]) if syntax is PLAIN else None
            if prefix:
                _resolve_prefix_conflicts(prefix, access[0] if access else layer.members)
                self._take_prefix(record, prefix, without_colours(text), is_before_text=syntax is PLAIN and not access)
            if syntax is LOGFMT:
                self._take_members(record, layer.members, LOGFMT_TIME_NAMES)
            elif syntax is JSON:
                if text is line and record.reading is not Reading.KEEP and line.lstrip()[0] == "{":  # the whole line
                    record.text = layer.message or (
                        line_of(json_in(line)) if record.reading is Reading.DOCKER else line
                    )
                self._take_members(record, layer.members, TIME_NAMES)
            elif access:
                fields, logged = access
                time = logged if type(logged) is int else as_time(logged, self._timestamps)
                self._take_time(record, time, logged, Dated.LOGGED)
                self._add(record, fields)
            text = layer.message or text
        # If the last layer is JSON, its message is what a visitor has sent.
        prose = layer.message if syntax is LOGFMT else layer.source if syntax is PLAIN and not access else ""
        if self._syslog_line:
            self._take_syslog_time(record)
        self._add_replaced_times(record, self._replaced)
        return text, prose

    def _add_replaced_times(self, record: LogRecord, replaced: list[tuple[str, object]]) -> None:
        """They come last, so that they displace no field of the line."""
        for name, time in replaced:
            if name in record.fields or name in record.shared:
                self._add(record, {name: time})
            else:
                record.fields = {**record.fields, name: time}

    def _take_prefix(self, record: LogRecord, prefix: dict[str, str], line: str, *, is_before_text: bool) -> None:
        if (written := prefix.pop("time", "")) and not is_before_text:
            self._take_time(record, as_time(written, self._timestamps), written, Dated.LOGGED)
        elif not record.time and "program" in prefix:
            self._take_syslog_time(record)  # that of an outer layer
            self._syslog_line = line
        if prefix and (not is_before_text or is_unmistakable(line, self.hosts)):
            if is_before_text and "host" in prefix:
                self.hosts.learn(prefix["host"], line)
            self._add(record, prefix)

    def _take_syslog_time(self, record: LogRecord) -> None:
        line, self._syslog_line = self._syslog_line, ""
        if line and not record.time:
            record.time, record.dated = self._timestamps.leading(line), Dated.GUESSED

    def _take_members(self, record: LogRecord, members: dict[str, Any], time_names: tuple[str, ...]) -> None:
        names, time, written = time_in(members, self._timestamps, time_names)
        if names:
            if self._syslog_line and names[-1] in BUSINESS_TIME_NAMES:
                self._take_syslog_time(record)
            may_be_other_event = record.time and names[-1] in BUSINESS_TIME_NAMES
            is_rounded = _rounds_pushed_time(record, time)
            may_take = not may_be_other_event and not is_rounded
            is_taken = may_take and self._take_time(record, time, written, Dated.by(names[0], members))
            is_same = is_taken or is_rounded or abs(ns_of(time) - ns_of(record.time)) < SAME_TIME_NS
            if is_same and (written is time or not says_more(written)):
                for name in names:
                    del members[name]
            if is_taken:
                record.time_field = names[0]
        self._add(record, members)

    def _take_time(self, record: LogRecord, time: object, written: object, dated: Dated) -> bool:
        """Give the record the time of an inner layer if that is the better one; True if so."""
        if not time or (record.time and record.dated is Dated.LOGGED):
            return False
        if self._syslog_line and not is_exact(written):
            self._take_syslog_time(record)
        if record.time and record.dated is Dated.SHIPPED:
            if not is_exact(written) or (time_ns := ns_of(time)) not in self._storable_ns:
                return False
            if _rounds_pushed_time(record, time_ns):  # the pushed one is more precise, and orders the stream
                return False
            time = time_ns
            if abs(time_ns - ns_of(record.time)) >= SAME_TIME_NS:
                self._replaced.append((record.time_field or "time", record.time))
        elif record.time and not is_exact(written) and is_exact(record.text[:HEADER_CHARACTERS]):
            return False
        record.time, record.dated = time, dated
        return True

    def _add(self, record: LogRecord, members: dict[str, Any]) -> None:
        """Add the members of a line to the fields. One that contradicts a field or a label is named NAME_extracted."""
        outer, labels = record.fields, record.shared
        if not outer and not labels:
            record.fields = members
        elif _are_apart(members, {**labels, **outer}):
            record.fields = {**outer, **members}
        else:
            record.fields = fields = dict(leaves_of(outer))
            labels = dict(leaves_of(labels))
            known = labels | fields
            for name, value in leaves_of(members):
                if (free := name_beside(known, name, value)) not in known:
                    fields[free] = known[free] = value
        if labels and len(record.fields) + len(labels) > self._most_fields:  # the last ones are dropped
            record.fields = {**labels, **record.fields}


def _rounds_pushed_time(record: LogRecord, time: object) -> bool:
    """True if a time equals the pushed time but has fewer digits, such as whole seconds."""
    if not record.push:
        return False
    time_ns = ns_of(time)
    return are_roundings([time_ns], [ns_of(record.time) - time_ns])[0]


def may_have_layers(text: str) -> bool:
    """False if `LineReader` finds no layers in a text, whichever hosts it knows."""
    return ESCAPE in text or bool(_MAY_HAVE_FIELDS.match(text))


def are_roundings(times_ns: list[int], delays_ns: list[int]) -> list[bool]:
    """Whether each time results from rounding or truncating a more precise time, which is its delay later."""
    units_ns = map(_UNITS_NS.__getitem__, map(math.gcd, times_ns, repeat(10**9)))
    return [-unit_ns // 2 <= delay_ns < unit_ns for unit_ns, delay_ns in zip(units_ns, delays_ns, strict=True)]


def _resolve_prefix_conflicts(prefix: dict[str, Any], members: Mapping[str, Any]) -> None:
    """Where a line contradicts its prefix, the line's value keeps the name and the other becomes prefix.NAME."""
    for name in list(filter(members.__contains__, prefix)):
        if name != "time" and isinstance(value := members[name], str | int | float | list) and value != prefix[name]:
            prefix[name], prefix[f"prefix.{name}"] = value, prefix[name]


def _are_apart(members: Mapping[str, Any], outer: Mapping[str, Any]) -> bool:
    """True if no member collides with an outer field, even after nested objects are flattened to dotted names."""
    if not members.keys().isdisjoint(outer):
        return False
    if dict in map(type, members.values()):
        return dict not in map(type, outer.values()) and "." not in "".join(outer) and _has_no_dots(members)
    return dict not in map(type, outer.values()) or "." not in "".join(members)


def _has_no_dots(members: Mapping[str, Any], depth: int = FEW_LEVELS) -> bool:
    """True if no name has a dot, so that no two nested members become one field. False for a deep object."""
    if not depth or "." in "".join(members):
        return False
    for value in members.values():  # noqa: SIM110 (a generator takes twice as long)
        if type(value) is dict and not _has_no_dots(value, depth - 1):
            return False
    return True


def may_have_level(fields: Mapping[str, Any]) -> bool:
    status = fields.get("status")
    return (type(status) is str and status.lower() in _DATADOG) or not fields.keys().isdisjoint(LEVEL_HINTS)


def _level_in(record: LogRecord, text: str) -> str:
    """The level of a record that has it under an unusual name; "" if it has none, or a usual one."""
    fields: Mapping[str, Any] = record.fields
    level = ""
    if isinstance(status := fields.get("status"), str) and status.lower() in _DATADOG:
        if "method" not in fields and ("service" in fields or "ddsource" in fields):  # else it is any status
            level = levels.NAMES[status.lower()]
    elif isinstance(severity := fields.get("error_severity"), str):
        level = _POSTGRESQL.get(severity.lower().rstrip("12345"), "")
    elif isinstance(letter := fields.get("s"), str) and "c" in fields and "ctx" in fields:
        level = _MONGODB.get(letter.rstrip("12345"), "")
    elif "dyno" in fields and fields.get("at") in ("info", "warning", "error"):  # Heroku's router
        level = levels.NAMES[fields["at"]]
    elif "M" in fields and isinstance(name := fields.get("L"), str):  # zap's settings for development
        level = levels.NAMES.get(name.lower(), "")
    elif "record" in fields and (of_loguru := pop_member(dict(fields), "record.level.name")):
        level = levels.NAMES.get(str(of_loguru).lower(), "")
    elif fields.get("PRIORITY") == "6":  # the journal gives it to all that a service prints
        level = levels.level_of(text, {}).replace(levels.INFO, "")
    elif record.time_field == SERILOG_TIME and "@l" not in fields and not levels.level_of(text, {}):
        level = levels.INFO
    return level if level and "level" not in fields and not stated_by({**record.shared, **fields}).is_final else ""
