"""Runs the stages of a search, such as `| extract` or `| where`, on a single message in plain Python.

Facades use it to filter a live stream, and to show a message with the fields that the stages make. `MessageRow`
implements the same `Rows` interface that nodes implement for whole columns, so each stage is written only once.
"""

import json
import math
from collections.abc import Collection, Iterable, Sequence
from typing import Any

from common import ids
from common.formats.lines.compile_and_parse import CompiledFormat
from common.protocol.log_message import FieldValue
from common.query.conditions import condition_tree
from common.query.conditions.condition_tree import And, Builtin, Condition, IsNumber, Not, Or, Subject, Term
from common.query.conditions.message_matching import DecodedMessage
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.functions.base import CellFunction
from common.query.grouping import group_by_dimensions
from common.query.labels.loki_labels import extracted_name
from common.query.levels.log_level_from_fields import is_read
from common.query.levels.log_levels import level_of
from common.query.pipelines.column_types import ID, NOW, TIME, Cell, as_shown, is_internal
from common.query.pipelines.pipeline_plans import StagedQuery
from common.query.pipelines.stage_row_interfaces import Cells, Rows
from common.query.records import service_and_host as sources
from common.query.records.query_time_line_parsing import given_fields
from common.query.stages.base import RowStage
from common.query.stages.where import Where
from common.query.values import masking_for_patterns
from common.query.values.text_normalisation import NOTES, as_text, composed
from common.query.values.value_shapes import shape_of

_DERIVED_NAMES = (*sources.DERIVED, TIME, ID, NOW)  # They look like names of fields, but their values are computed.


def is_found(message: DecodedMessage, search: StagedQuery) -> bool:
    """True if a search finds a message."""
    if not message.satisfies(search.condition):
        return False
    return not search.stages or MessageRow(message).run(search.stages).is_kept


def matched_subjects(message: DecodedMessage, search: StagedQuery) -> set[Subject]:
    """Return the places (the text, or names of fields) that made a search match a message. Negated terms give none.

    If a term matches a field that a stage has made, the result has the stored values from which that field came.
    """
    row = MessageRow(message)
    matched = row.matched_by(search.condition)
    origins: dict[Subject, set[Subject]] = {}  # For each field that a stage has made, the stored values it comes from.

    def stored(subjects: Iterable[Subject]) -> set[Subject]:
        return {origin for subject in subjects for origin in origins.get(subject, (subject,))}

    for stage in search.stages:
        for condition in stage.conditions():
            matched |= stored(row.matched_by(condition))
        stage.apply(row)
        origins |= {name: stored(stage.sources_of(name)) for name in stage.writes() if name in row.written}
    return matched


class MessageRow(Rows):
    """One message as Rows. Its cells are texts, floats and None. It has no caveats, because the nodes report them.

    Attributes:
        is_kept: no stage has dropped it.
        written: the fields that stages have changed; None for one that is absent now.
        copied: for each written field that has the value of a stored one, the name of that.
        formatted: the fields that a line format has given. Otherwise they count as stored.
    """

    def __init__(self, message: DecodedMessage) -> None:
        self.budget = TimeBudget(math.inf)
        self.is_kept = True
        self.written: dict[str, FieldValue | None] = {}
        self.copied: dict[str, str] = {}
        self.formatted: set[str] = set()
        self._stored_message = message
        self._parsed_message = message  # with the fields and the level of any line format
        self._keeps_stored = True  # the fields that are not `written` still exist

    @property
    def level(self) -> str:
        """The normalised level after the stages, or ""."""
        return self._parsed_message.level

    def run(self, stages: Iterable[RowStage]) -> "MessageRow":
        """Apply the stages, until one drops the row."""
        for stage in stages:
            if self.is_kept:
                stage.apply(self)
        return self

    def show(self, stages: Iterable[RowStage]) -> "MessageRow":
        """Like `run`, for a message that a node has found. No filter stops it, not even one on `now()`."""
        for stage in stages:
            if not isinstance(stage, Where):
                stage.apply(self)
        return self

    def fields(self) -> dict[str, FieldValue]:
        """The fields after the stages. Those that stages have written come last."""
        stored = self._parsed_message.fields.items() if self._keeps_stored else ()
        unchanged = {name: value for name, value in stored if composed(name) not in self.written}
        made = {name: value for name, value in self.written.items() if value is not None and not is_internal(name)}
        return unchanged | made

    def satisfies(self, condition: Condition) -> bool:
        return condition_tree.holds(condition, self._passes)

    def matched_by(self, condition: Condition, *, is_positive: bool = True) -> set[Subject]:
        """Return the places (the text, or names of fields) whose values make a condition hold for this row.

        `is_positive` is False inside a negation, where a term matches by its absence and so has no place.
        """
        match condition:
            case Not(operand):
                return self.matched_by(operand, is_positive=not is_positive)
            case And(operands) | Or(operands):
                # A branch that fails as a whole is not the reason for the match, even if one of its terms holds.
                places: set[Subject] = set()
                for operand in operands:
                    if self.satisfies(operand) == is_positive:
                        places |= self.matched_by(operand, is_positive=is_positive)
                return places
        if not is_positive:
            return set()

        # The condition is a single term. If a stage has written its field, that field is the place. If a line format
        # has parsed the field from the text, the text is.
        if self._is_changed(condition.subject):
            return {extracted_name(str(condition.subject))}
        if condition.subject in self.formatted:
            return {Builtin.TEXT}
        return self._message_for(condition.subject).matched_by(condition)

    def read(self, subject: Subject) -> Cell:
        """Return a subject's value: a float for a computed number or a time, else a text, or None if absent."""
        if isinstance(subject, str) and subject in self.written:
            value = self.written[subject]

            # A number that a stage has computed stays a number. One that was copied from a stored field is read as
            # text, like any field.
            is_computed = isinstance(value, int | float) and subject not in self.copied
            return float(value or 0) if is_computed else self.field(subject)
        if isinstance(subject, str) and group_by_dimensions.is_field(subject) and subject not in _DERIVED_NAMES:
            return self.field(subject)
        return self._derived(subject)

    def field(self, name: str) -> str | None:
        if not self._is_changed(name):
            return self._stored_text(name)
        value = self.written.get(extracted_name(name))
        return None if value is None else as_text(value)

    def constant(self, cell: str | float) -> Cell:
        return cell

    def compute(self, function: CellFunction, *arguments: Cells) -> Any:
        result = function.of_row(arguments)
        if isinstance(result, float):
            return result + 0.0 if math.isfinite(result) else None  # the addition turns -0 into 0
        return result

    def write(self, name: str, cells: Cell) -> None:
        self.written[name] = as_shown(cells)
        self.copied.pop(name, None)

    def write_present(self, name: str, texts: str | None) -> None:
        if texts is not None:
            self.write(name, texts)

    def read_by_format(self, line_format: CompiledFormat, cost: int) -> None:  # noqa: ARG002
        """Parse the text with a line format, and add the fields that it gives. The level is derived again if needed."""
        text = self._stored_text(Builtin.TEXT) or ""
        given = given_fields(line_format, text, self._stored_message.fields)
        if not given:
            return

        # Derive the level again only if one of the new fields can affect it.
        level = level_of(text, self._stored_message.fields | given) if any(map(is_read, given)) else self.level
        self._parsed_message = DecodedMessage(text, json.dumps(self._parsed_message.fields | given))
        self._parsed_message.level = level
        self.formatted.update(given)

        # `written` takes precedence over the message's fields. So the new values must also go there if an earlier stage
        # has written that name, or has dropped the stored fields.
        for name, value in given.items():
            if name in self.written or not self._keeps_stored:
                self.written[name] = value
                self.copied[name] = name

    def copy(self, sources: dict[str, Subject]) -> None:
        """Set each name in `sources` to the value of its subject. All are read before any is written.

        A copy of a stored field keeps that field's original type.
        """
        origins = {name: self._stored_name(subject) for name, subject in sources.items()}
        cells = {name: self.read(subject) for name, subject in sources.items()}
        for name, origin in origins.items():
            self.write(name, cells[name])
            if origin is not None:
                self.written[name] = self._parsed_message.fields[origin]
                self.copied[name] = origin

    def remove(self, name: str) -> None:
        self.write(name, None)

    def remove_others(self, names: Collection[str]) -> None:
        self.copy({name: name for name in names if name not in self.written})
        kept = [*names, *filter(is_internal, self.written)]
        self.written = {name: self.written[name] for name in kept}
        self._keeps_stored = False

    def keep_matching(self, condition: Condition) -> None:
        self.is_kept &= self.satisfies(condition)

    def keep_present(self, cells: Cell) -> None:
        self.is_kept &= cells is not None

    def count_unmatched(self, cells: Cell) -> None:
        pass

    def _are_texts(self, cells: Cell) -> bool:
        return isinstance(cells, str)

    def _as_texts(self, cells: Cell) -> str | None:
        value = as_shown(cells)
        return None if value is None else as_text(value)

    def _count_skipped(self, column: str, readings: Sequence[tuple[Cell, Cell]]) -> None:
        pass

    def _check_rounding(self, column: str, cells: Cell) -> None:
        pass

    def _is_changed(self, subject: Subject) -> bool:
        return isinstance(subject, str) and (extracted_name(subject) in self.written or not self._keeps_stored)

    def _message_for(self, subject: Subject) -> DecodedMessage:
        """Return the version of the message to read `subject` from. `| format` changes only fields and the level."""
        return self._parsed_message if isinstance(subject, str) or subject is Builtin.LEVEL else self._stored_message

    def _passes(self, term: Term) -> bool:
        """Check whether the row matches one term, using the value that a stage has written if there is one."""
        if not self._is_changed(term.subject):
            return self._message_for(term.subject).passes(term)
        value = self.written.get(extracted_name(str(term.subject)))
        if value is None or (isinstance(term, IsNumber) and isinstance(value, str)):
            return False
        return term.passes(as_text(value))

    def _derived(self, subject: Subject) -> Cell:
        """Return the value of a subject that is computed, such as `@time`, `@pattern` or `@shape(x)`."""
        if subject == NOW:
            return float(ids.now_ms())
        if subject == TIME:
            return float(ids.time_ms(self._stored_message.id)) if self._stored_message.id else None
        if subject == ID:
            return self._stored_message.id
        if subject == group_by_dimensions.PATTERN:
            return masking_for_patterns.spelled(self._stored_message.form)
        if isinstance(subject, str):
            if field_name := group_by_dimensions.shape_field(subject):  # The subject is `@shape(NAME)`.
                text = (
                    self._stored_text(Builtin.TEXT)
                    if field_name == group_by_dimensions.TEXT
                    else self.field(field_name)
                )
                return None if text is None else shape_of(text)
            subject = sources.DERIVED.get(subject, subject)  # A name such as `@service` stands for a Builtin.
        return self._stored_text(subject)

    def _stored_text(self, subject: Subject) -> str | None:
        return next(iter(self._message_for(subject).values_of(subject).values()), None)

    def _stored_name(self, subject: Subject) -> str | None:
        """Return the name of the stored field whose value a subject has, or None if it is computed or absent.

        After `rename a as b`, the subject `b` gives "a". A stored name may be in another Unicode normal form than the
        query's.
        """
        if not isinstance(subject, str) or self._is_changed(subject):
            return self.copied.get(str(subject)) if subject in self.written else None
        if not group_by_dimensions.is_field(subject) or subject in _DERIVED_NAMES or subject in NOTES:
            return None
        return next((name for name in self._parsed_message.fields if composed(name) == subject), None)
