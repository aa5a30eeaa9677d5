"""Reads the lines of a run of records by column, with the same result as `lines` has for each record.

These questions are answered once for the run: whether a text has layers or pairs, which members of its lines of JSON
hold the text and the time, and whether their other members meet a field or a label. Only the records with an unusual
answer get Python code of their own, from `LineReader`. The fields of the others are encoded at once, which also shows
whether any of their names collide.
"""

from collections.abc import Collection, Container, Hashable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from itertools import compress, filterfalse, repeat
from operator import and_, is_, not_, or_, sub
from typing import Any, cast

from common.config import Limits
from common.formats.timestamps import Timestamps, is_exact
from common.formats.wrappers import BUSINESS_TIME_NAMES, DATA_NAMES, HOISTED_NAMES, TEXT_NAMES, TIME_NAMES, hoisted
from common.query import levels
from common.query.level_fields import may_state
from common.query.loki.notes import EXTRACTED
from common.query.sources import JOB
from common.query.text import HIDDEN
from facade.ingest.columns import (
    MemberColumn,
    Members,
    form_of,
    picked,
    rows_where,
    rows_with,
    samples_of,
    texts_in,
    times_in,
)
from facade.ingest.fields import FieldEncoder, FlatRecords
from facade.ingest.jsontext import DecodedLines, json_in
from facade.ingest.lines import (
    ANY_TIME,
    LEVEL_HINTS,
    SAME_TIME_NS,
    SERILOG_TIME,
    LineReader,
    are_roundings,
    may_have_level,
)
from facade.ingest.members import leaves_of
from facade.ingest.odd_rows import OddRows
from facade.ingest.pairs import has_special_meaning
from facade.ingest.record_times import ns_of_each
from facade.ingest.records import NO_FIELDS, SHORTEST_RUN, Dated, Item, LogRecord, Reading, RecordRun, line_of, lines_of
from facade.ingest.turns import checkpoint

COPIED_CHARACTERS = 1_048_576  # limit on the copies of shared fields; `maker` encodes a larger run in steps

_NAMES_TO_COMPLETE = (*LEVEL_HINTS, *HIDDEN, JOB, "threefold")  # the members of an object `threefold` may be hidden

ReplacedTime = tuple[str, object]  # the time that a shipper has given a record, with the name of its field


class RunReader(LineReader):
    """Reads runs as well as single records. `maker` must get the same limits and defaults."""

    def __init__(
        self,
        limits: Limits,
        timestamps: Timestamps | None = None,
        storable_ns: Container[int] = ANY_TIME,
        defaults: Mapping[str, Any] = NO_FIELDS,
    ) -> None:
        super().__init__(timestamps, storable_ns, limits.fields, defaults)
        self._limits = limits
        self._defaults = defaults
        self._shared = NO_FIELDS  # the shared fields of the previous run
        self._encoder: FieldEncoder | None = None  # for those fields

    def read_all(self, items: Iterable[Item]) -> Iterator[Item]:
        """The same items, with each record read."""
        for item in items:
            if type(item) is LogRecord:
                self.read(item)
            elif type(item) is RecordRun and not item.is_read:
                self.read_run(item)
            yield item

    def read_run(self, run: RecordRun) -> RecordRun:
        """Change the records of a run by what their lines hold, and return it."""
        checkpoint()
        proses = run.texts
        if Reading.VERBATIM in run.readings:
            proses = ["" if how is Reading.VERBATIM else text for text, how in zip(proses, run.readings, strict=True)]
        if len(proses) < SHORTEST_RUN:
            self._read_singly(run, dict(enumerate(run.records())))
        elif any(are_json := list(map(str.startswith, proses, repeat('{"')))):
            self._read_json(run, proses, are_json)
        else:
            self._read_texts(run, proses)
        run.is_read = True
        return run

    def _read_singly(self, run: RecordRun, records: dict[int, LogRecord]) -> None:
        for row in sorted(records):  # in order, because a line may teach the name of a host
            checkpoint()
            run.put(row, self.read(records[row]))

    def _read_texts(self, run: RecordRun, proses: list[str]) -> None:
        """Read a run without lines of JSON."""
        odd = OddRows(proses)
        odd.keep_originals(run, odd.layered)
        names = set[str]().union(*run.fields)
        unfinished = _unfinished_rows(run, run.texts, names, odd)
        for row in unfinished - odd.originals.keys():
            checkpoint()
            record = run.record(row)
            self.complete(record, record.text, {}, has_job_of_line=record.has_job_of_line)
            run.put(row, record)
        odd.unusual |= unfinished
        self._finish(run, self._flattened(run, odd.unusual), names, odd)

    def _read_json(self, run: RecordRun, proses: list[str], are_json: list[bool]) -> None:
        """Read a run with lines of JSON. Any other line counts as an empty object.

        The irregular records are found first and set aside. Then the columns are changed for all records, and those
        that need more are finished one by one.
        """
        lines = DecodedLines(proses, are_json)
        checkpoint()
        objects = lines.objects
        irregular = {*lines.invalid, *_rows_without_own_time(run)}
        shapes = list(map(tuple, objects)) if run.pushes else []
        names = set[str]().union(*objects)
        if not names.isdisjoint(HOISTED_NAMES):
            names = set[str]().union(*map(hoisted, objects))
            shapes = []  # the objects have changed, so their lines cannot share a layout
        texts = texts_in(objects, [name for name in TEXT_NAMES if name in names])
        times = times_in(objects, [name for name in TIME_NAMES if name in names], self._timestamps)
        irregular.update(texts.irregular, times.irregular)
        if not names.isdisjoint(BUSINESS_TIME_NAMES):
            irregular.update(rows_where(map(BUSINESS_TIME_NAMES.__contains__, times.names)))
        messages, proses = _inner_texts(run, texts, proses, are_json)
        odd = OddRows(proses)
        irregular.update(odd.layered, filter(are_json.__getitem__, odd.doubtful))
        odd.keep_originals(run, irregular)
        times.clear(irregular)

        run.texts = _stored_texts(run, texts, messages, are_json)
        texts.remove_from(objects)
        replaced = self._take_times(run, objects, times)
        outer = run.fields
        names, unfinished = self._merge(run, objects, replaced)
        unfinished |= _unfinished_rows(run, messages, names, odd)
        odd.unusual |= unfinished | (odd.logfmt & replaced.keys())  # a replaced time follows the fields of logfmt
        flat = self._flattened(run, odd.unusual)
        if not flat or _may_depend_on_flattening(run, flat.names):
            flat = None
            unfinished = set(range(len(objects)))
        for row in unfinished - odd.originals.keys():
            checkpoint()
            record = run.record(row)
            record.fields = outer[row]
            if are_json[row]:
                self._add(record, objects[row])
            if row in replaced:
                self._add_replaced_times(record, [replaced[row]])
            self.complete(record, messages[row], {}, has_job_of_line=record.has_job_of_line or JOB not in outer[row])
            run.put(row, record)
        if flat and shapes:
            forms_of_fields = flat.forms or [map(form_of, _usual_fields(run, odd.unusual))]
            _note_forms(run, lines, [shapes, *forms_of_fields], texts, times)
        self._finish(run, flat, names, odd)

    def _take_times(self, run: RecordRun, objects: list[Members], times: MemberColumn) -> dict[int, ReplacedTime]:
        """`_take_members` for the times in the objects. Those that stay members are cleared from `times`.

        Returns the times that they have replaced, by row.
        """
        if not (rows := rows_where(times.names)):
            return {}
        written = picked(times.values, rows)
        inner_ns = ns_of_each(written)
        outer_ns = run.ns()
        delays_ns = list(map(sub, picked(outer_ns, rows), inner_ns))
        differing: Iterable[int] = range(len(rows))
        if run.pushes:  # a pushed time is more precise than one that only rounds it
            differing = rows_where(map(not_, are_roundings(inner_ns, delays_ns)))
        may_take = self._may_take(written, inner_ns, picked(run.dated, rows))
        replaced, kept = {}, []
        for index in differing:
            row = rows[index]
            is_close = -SAME_TIME_NS < delays_ns[index] < SAME_TIME_NS
            if may_take[index]:
                if not is_close:
                    replaced[row] = run.time_fields[row] or "time", run.times[row]
                run.times[row] = outer_ns[row] = inner_ns[index]
                run.time_fields[row] = times.names[row]
            elif not is_close:
                kept.append(row)
        times.clear(kept)
        times.remove_from(objects)
        return replaced

    def _may_take(self, written: list[Any], times_ns: list[int], dated: list[Dated]) -> list[bool]:
        """Whether each time replaces the one that its record has."""
        are_shipped = list(map(is_, dated, repeat(Dated.SHIPPED)))
        if not any(are_shipped):
            return are_shipped
        kinds = set(map(type, written))
        storable_ns = self._storable_ns
        are_exact = str not in kinds or all(map(is_exact, samples_of(written) if kinds == {str} else written))
        if are_exact and min(times_ns) in storable_ns and max(times_ns) in storable_ns:
            return are_shipped
        are_valid = [is_exact(time) and time_ns in storable_ns for time, time_ns in zip(written, times_ns, strict=True)]
        return list(map(and_, are_shipped, are_valid))

    def _merge(
        self, run: RecordRun, objects: list[Members], replaced: dict[int, ReplacedTime]
    ) -> tuple[set[str], set[int]]:
        """Add the members of the objects to the fields. Returns all names, and the rows that need `_add` instead."""
        outer = cast("list[Members]", run.fields)
        labels = run.shared
        outer_names = set[str]().union(*outer)
        inner_names = set[str]().union(*objects)
        names = outer_names | inner_names
        fields = list(map(or_, outer, objects) if outer_names else map(dict.copy, objects))
        unmerged = set[int]()
        if len(names) + len(labels) > self._most_fields:
            unmerged.update(row for row, own in enumerate(fields) if len(own) + len(labels) > self._most_fields)
        for name in inner_names & outer_names:
            for row in rows_with(objects, name):
                if type(value := objects[row][name]) is not str or value != outer[row].get(name):
                    unmerged.add(row)
        for name in (inner_names - outer_names) & labels.keys():
            renamed = name + EXTRACTED
            is_free = renamed not in names and renamed not in labels
            unmerged.update(_set_beside_label(fields, name, labels[name], renamed if is_free else ""))
            names.add(renamed)
        for row, (name, time) in replaced.items():
            if name in fields[row] or name in labels:
                unmerged.add(row)
            else:
                fields[row][name] = time
        run.fields = [*fields]
        return names, unmerged

    def _encoder_of(self, run: RecordRun) -> FieldEncoder:
        if run.shared is not self._shared or not self._encoder:
            self._shared, self._encoder = run.shared, FieldEncoder(self._limits, run.shared, self._defaults)
        return self._encoder

    def _flattened(self, run: RecordRun, unusual: set[int]) -> FlatRecords | None:
        """The `_usual_fields`, flattened; None if they need repair."""
        checkpoint()
        with suppress(ValueError):
            return self._encoder_of(run).flattened(_usual_fields(run, unusual))
        return None

    def _finish(self, run: RecordRun, flat: FlatRecords | None, names: set[str], odd: OddRows) -> None:
        """Add the pairs, read the records that are left, and encode all fields.

        `flat` is the result of `_flattened`, and `names` has the names of all fields before they were flattened.
        """
        plain = self._plain_pairs(run, flat, names, odd.pairs) if flat and odd.pairs else {}
        plain = {row: added for row, added in plain.items() if row not in odd.unusual}
        for row, added in plain.items():
            run.fields[row] = {**run.fields[row], **added}
        singles = {row: record for row, record in odd.originals.items() if row not in plain}
        self._read_singly(run, singles)
        encoder = self._encoder_of(run)
        others = sorted(odd.unusual.union(singles))
        if not flat or len(encoder.shared_json) * len(run.texts) > COPIED_CHARACTERS:
            return
        with suppress(ValueError):  # `maker` repairs them
            encoded = encoder.encode_flat(run.texts, flat, plain)
            if others:
                flat_others = encoder.flattened(picked(run.fields, others), are_alike=False)
                of_others = encoder.encode_flat([""], flat_others)  # the size of all texts was checked above
                list(map(encoded.__setitem__, others, of_others))
            run.encoded = encoded
        for row in others if run.forms else ():
            run.forms[row] = None

    def _plain_pairs(
        self, run: RecordRun, flat: FlatRecords, names: set[str], pairs: dict[int, Members]
    ) -> dict[int, Members]:
        """The pairs that only add fields: each has a name that is free and cannot pass for a level or a source."""
        if _may_depend_on_flattening(run, flat.names) or not self._encoder_of(run).is_apart_from(flat):
            return {}
        common = [*leaves_of(run.shared), *leaves_of(self._defaults)]
        taken = {*names, *flat.names, *run.shared, *(name for name, _ in common)}
        widest = max(flat.width, *map(len, run.fields))
        room = self._most_fields - widest - len(common) - len(run.shared) - len(HIDDEN)
        taken.update(filterfalse(_is_plain_name, set[str]().union(*pairs.values())))
        return {row: added for row, added in pairs.items() if len(added) <= room and taken.isdisjoint(added)}


def _usual_fields(run: RecordRun, unusual: set[int]) -> list[Mapping[str, Any]]:
    """The fields of a run. A usual record stands in for the others, because their names would be columns for all."""
    fields = list(run.fields)
    stand_in = next((own for row, own in enumerate(fields) if row not in unusual), {})
    for row in unusual:
        fields[row] = stand_in
    return fields


def _set_beside_label(fields: list[Members], name: str, label: object, renamed: str) -> Iterator[int]:
    """Remove a member that repeats a label, and rename one that contradicts it. Yields the doubtful rows."""
    for row in rows_with(fields, name):
        value = fields[row][name]
        kind = type(value)
        if kind is str and value == label:
            del fields[row][name]
        elif renamed and kind in (str, int) and _contradicts(str(value), label):
            fields[row] = {renamed if other == name else other: member for other, member in fields[row].items()}
        else:
            yield row


def _contradicts(value: str, label: object) -> bool:
    return type(label) is str and value.rstrip("\r\n") != label.rstrip("\r\n")


def _rows_without_own_time(run: RecordRun) -> list[int]:
    if all(run.times) and Dated.GUESSED not in run.dated:
        return []
    return [row for row, time in enumerate(run.times) if not time or run.dated[row] is Dated.GUESSED]


def _inner_texts(
    run: RecordRun, texts: MemberColumn, proses: list[str], are_json: list[bool]
) -> tuple[list[str], list[str]]:
    """The innermost text of each record, in two lists. The second has "" for a text that is not to be read further."""
    if all(texts.names):
        messages = inner = lines_of(texts.values)
    else:
        messages = lines_of([text or "" for text in texts.values])
        inner = [text if is_json else prose for text, is_json, prose in zip(messages, are_json, proses, strict=True)]
        messages = [message or line for message, line in zip(messages, run.texts, strict=True)]
    if not DATA_NAMES.isdisjoint(texts.names):
        inner = ["" if name in DATA_NAMES else text for name, text in zip(texts.names, inner, strict=True)]
    return messages, inner


def _stored_texts(run: RecordRun, texts: MemberColumn, messages: list[str], are_json: list[bool]) -> list[str]:
    """The text that each record keeps; see `Reading`."""
    stored = list(messages)
    for row in rows_where(map(is_, run.readings, repeat(Reading.KEEP))) if Reading.KEEP in run.readings else ():
        stored[row] = run.texts[row]
    for row in () if all(texts.names) else rows_where(map(not_, texts.names)):
        if are_json[row] and run.readings[row] is Reading.DOCKER:
            stored[row] = line_of(json_in(run.texts[row]))
    return stored


@lru_cache(maxsize=1_024)
def _is_plain_name(name: str) -> bool:
    return not has_special_meaning(name) and name not in _NAMES_TO_COMPLETE


def _unfinished_rows(run: RecordRun, texts: list[str], names: set[str], odd: OddRows) -> set[int]:
    """The rows that need `LineReader.complete`, given the innermost texts and the names of all fields.

    It is not needed for the usual lines of Serilog, which get their level here.
    """
    fields = cast("list[Members]", run.fields)
    rows = set(() if all(run.times) else rows_where(map(not_, run.times)))
    for name in names.intersection(_NAMES_TO_COMPLETE):
        rows.update(rows_with(fields, name))
    if "status" in names and str in set(map(type, map(dict.get, fields, repeat("status")))):
        rows.update(rows_where(map(may_have_level, fields)))
    if SERILOG_TIME not in run.time_fields:
        return rows
    lacking = [row for row, name in enumerate(run.time_fields) if name == SERILOG_TIME and "@l" not in fields[row]]
    if any(map(may_state, names - {"@l"} | run.shared.keys())):
        return rows.union(lacking)
    rows.update(lacking[index] for index in levels.texts_that_may_name_level(picked(texts, lacking)))
    rows.update(odd.logfmt.intersection(lacking))  # the level follows the fields of logfmt
    for row in set(lacking) - rows:
        fields[row] = {**fields[row], "level": levels.INFO}
    return rows


def _may_depend_on_flattening(run: RecordRun, names: Collection[str]) -> bool:
    """True if fields with these flat names may come out differently when they are flattened before they are merged.

    `LineReader._add` does that whenever it cannot rule out a conflict.
    """
    dotted = [name for name in names if "." in name]
    if any(name.partition(".")[0] in TIME_NAMES for name in dotted):  # a time that cannot be stored would meet it
        return True
    if SERILOG_TIME in run.time_fields and any(map(may_state, dotted)):
        return True
    return any(name in dotted for name, _ in leaves_of(run.shared))


def _note_forms(
    run: RecordRun, lines: DecodedLines, members: list[Iterable[Hashable]], texts: MemberColumn, times: MemberColumn
) -> None:
    """Tell `layouts` which pushed lines differ only in their values, given what tells their members apart."""
    sent = [push.line for push in run.pushes]
    ends = repeat("") if sent == lines.texts else map(str.removeprefix, sent, lines.texts)
    styles = lines.styles()
    run.forms = list(zip(texts.names, times.names, styles, ends, map(type, times.values), *members, strict=False))
    run.line_times = times.values
    for row in () if all(styles) else rows_where(map(not_, styles)):
        run.forms[row] = None
    given = list(filter(None, texts.values))
    if lines_of(given) is not given:  # some have a line break, and may have lost it at their end
        for row in compress(range(len(sent)), texts.values):
            if texts.values[row] != run.texts[row]:
                run.forms[row] = None
