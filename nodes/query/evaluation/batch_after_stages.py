"""A view of a stored batch of messages with the changes that a query's stages have made.

Stages such as `extract` and `math` write or remove fields, and `where` drops messages. The stored batch stays as it is.
The fields of a line format are extracted lazily, when a later stage first asks for them.
"""

import functools
from collections.abc import Callable, Collection, Iterator, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from common.protocol.log_message import Message
from common.query.arrow import columns
from common.query.grouping.group_by_dimensions import LEVEL, RECORD_VALUES, is_field
from common.query.labels.loki_labels import Label, label_of
from common.query.pipelines.column_types import is_internal
from common.query.records.service_and_host import SUBJECTS
from common.query.values.text_normalisation import composed
from nodes.query.evaluation import derived_record_values, logql_labels, service_and_host
from nodes.query.evaluation.query_time_line_parsing import FormattedLines, GivenColumn
from nodes.storage.arrow_batch_exports import Batch, FieldArrays, columns_named, spellings_of


class WrittenField:
    """The cells that a stage has written for the messages which a mask selects.

    Args:
        is_number: gives, for all messages of the batch, whether the cell counts as a JSON number and not as a string.
    """

    def __init__(self, cells: pa.Array, mask: pa.Array, is_number: Callable[[], pa.Array]) -> None:
        self.cells = cells
        self.is_number = is_number
        self._mask = mask

    def selected(self, mask: pa.Array) -> pa.Array:
        """The cells of some of these messages."""
        return self.cells if mask is self._mask else self.cells.filter(mask.filter(self._mask))

    @functools.cached_property
    def of_all(self) -> pa.Array:
        """A cell for each message of the batch; null for those that were not selected."""
        return spread(self.cells, self._mask)

    @functools.cached_property
    def texts(self) -> pa.Array:
        return columns.as_texts(self.of_all)


class StagedBatch(Batch):
    """A stored batch with the fields that stages have written. It has no index, which knows only what is stored.

    `messages` are the stored ones; a facade runs the stages again on those that it shows.

    Attributes:
        mask: the messages that have met all conditions so far.
        counted: the messages that count, if `mask` also has later parts of long entries that do not; otherwise None.
        unmatched: the messages that have reached a stage which they do not fit.
        written: the fields that stages have written. Those of a line format are added when they are first asked for.
        extracted: for each field that `write_present` has written, the messages in which it has found a value.
    """

    def __init__(self, stored: Batch, mask: pa.Array) -> None:
        self.stored = stored
        self.mask = mask
        self.counted: pa.Array | None = None
        self.unmatched = columns.constant(len(mask), value=False)
        self.written: dict[str, WrittenField] = {}
        self.extracted: dict[str, pa.Array] = {}
        self._removed: set[str] = set()
        self._keeps_stored = True  # the fields that are neither written nor removed still exist
        self._formats: list[FormattedLines] = []
        self._pending: list[tuple[FormattedLines, set[str]]] = []  # each with the names that it can no longer change
        self._levels: pa.Array | None = None

    @property
    def columns(self) -> Collection[str]:  # type: ignore[override]
        self._take_all_formatted()
        written = [name for name in reversed(self.written) if not is_internal(name)]
        return dict.fromkeys([*written, *filter(self._is_stored, self.stored.columns)])

    @property
    def has_format(self) -> bool:
        """True if a line format may have changed the levels, and fields that are not `written` yet."""
        return bool(self._formats)

    def add_format(self, lines: FormattedLines) -> None:
        self._formats.append(lines)
        self._pending.append((lines, set()))
        self._levels = None

    def written_field(self, name: str) -> WrittenField | None:
        """Return a field as the stages have written it, or None if none has.

        A stage with a line format extracts each field only when it is first asked for, which happens here. `settled`
        has the names that this format has already extracted, or that a later stage has written or removed.
        """
        for lines, settled in self._pending:
            if name not in settled and is_field(name) and not is_internal(name):
                lines.narrow(self.mask)
                if given := lines.field(name):
                    self._take_formatted(name, given)
                settled.add(name)
        return self.written.get(name)

    def is_changed(self, name: str) -> bool:
        """True if a field, or LEVEL, no longer has its stored values."""
        if name == LEVEL and self.has_format:
            return True
        return bool(self.written_field(name)) or name in self._removed or not self._keeps_stored

    def write(self, name: str, field: WrittenField) -> None:
        self._settle(name)
        self.written[name] = field
        self.extracted.pop(name, None)

    def remove(self, name: str) -> None:
        self._settle(name)
        self.written.pop(name, None)
        self._removed.add(name)

    def remove_unwritten(self) -> None:
        self._keeps_stored = False
        self._pending.clear()

    def field(self, name: str) -> pa.Array | None:
        """The values of a field or a label after the stages; None if no message has it."""
        if written := self.written_field(composed(name)):
            return written.texts
        if label := label_of(name):
            return logql_labels.first_values(len(self), self._label_columns(label))
        return self._stored_field(name) if self._is_stored(name) else None

    def numbers_in(self, name: str) -> Callable[[], pa.Array]:
        """Return a function that tells for each message whether the field's current value is a JSON number.

        It is a function because few queries need the answer.
        """
        if written := self.written_field(name):
            return written.is_number
        if self._is_stored(name):
            return functools.partial(_stored_numbers, self.stored, name)
        return functools.partial(columns.constant, len(self), value=False)

    def names(self) -> list[str]:
        """The names of all fields, each in one spelling."""
        self._take_all_formatted()
        stored = filter(self._is_stored, self.stored.overflow().names.dictionary.to_pylist())
        return list(dict.fromkeys(map(composed, [*self.columns, *stored])))

    def __len__(self) -> int:
        return len(self.mask)

    def as_stored(self) -> Batch:
        return self.stored.as_stored()

    def ids(self) -> pa.Array:
        return self.stored.ids()

    def times(self) -> pa.Array:
        return self.stored.times()

    def time_bounds(self) -> tuple[int, int]:
        return self.stored.time_bounds()

    def texts(self) -> pa.Array:
        return self.stored.texts()

    def texts_where(self, mask: pa.Array) -> pa.Array:
        return self.stored.texts_where(mask)

    def topics(self) -> pa.Array:
        return self.stored.topics()

    def levels(self) -> pa.Array:
        """Return the level of each message: the one that the last line format gives, or else the stored one."""
        if not self._formats:
            return self.stored.levels()
        if self._levels is None:
            for lines in self._formats:
                lines.narrow(self.mask)

            # A format gives null where it leaves the level as it was, and "" where the message has no level.
            levels = pc.coalesce(*(lines.levels for lines in reversed(self._formats)))
            if pc.and_(levels.is_null(), self.mask).true_count:
                levels = pc.coalesce(levels, columns.plain(self.stored.levels()))

            # The "" has kept the stored level from filling in. Now it becomes null.
            self._levels = columns.only(
                levels, pc.not_equal(levels, "").fill_null(fill_value=False)
            ).dictionary_encode()
        return self._levels

    def overflow(self) -> FieldArrays:
        """The stored fields that have no column, without those that a stage has changed."""
        members = self.stored.overflow()
        is_kept = pa.array(map(self._is_stored, members.names.dictionary.to_pylist()), pa.bool_())
        return members.filter(is_kept.take(members.names.indices)) if is_kept.false_count else members

    def messages(self, rows: Sequence[int]) -> list[Message]:
        """The stored messages at some indices."""
        return self.stored.messages(rows)

    def _stored_field(self, name: str) -> pa.Array | None:
        stored_columns = columns_named(self.stored, name)  # There is one for each Unicode composition of the name.
        if len(stored_columns) > 1:
            return pc.coalesce(*(column.cast(pa.string()) for column in stored_columns))
        return stored_columns[0] if stored_columns else None

    def _settle(self, name: str) -> None:
        """Keep the pending line formats from setting this field, because a later stage has written or removed it."""
        for _, settled in self._pending:
            settled.add(name)

    def _take_formatted(self, name: str, given: GivenColumn) -> None:
        """Write the values that a line format has extracted for a field. Messages without one keep their value."""
        texts, is_number = given

        # Find the values that the field had before: those that a stage has written, or else the stored ones.
        earlier = None
        was_number: Callable[[], pa.Array] = functools.partial(_stored_numbers, self.stored, name)
        if name in self.written:
            earlier, was_number = self.written[name].texts, self.written[name].is_number
        elif self._keeps_stored and name not in self._removed and texts.null_count:
            earlier = self._stored_field(name)

        # Fill the gaps with them. Whether a value is a number then depends on where it came from.
        if earlier is not None:
            texts = pc.coalesce(texts, columns.plain(earlier))

            def is_number() -> pa.Array:
                return pc.if_else(given.texts.is_valid(), given.is_number(), was_number())

        self.written[name] = WrittenField(texts, columns.constant(len(self), value=True), is_number)

    def _take_all_formatted(self) -> None:
        for name in [name for lines, _ in self._pending for name in lines.names()]:
            self.written_field(name)
        self._pending.clear()

    def _is_stored(self, name: str) -> bool:
        return not self.is_changed(composed(name))

    def _label_columns(self, label: Label) -> Iterator[pa.Array]:
        """Yield the columns from which a label takes its value: what a stage has extracted, then the stored label."""
        if label.name in self.extracted:
            yield columns.only(self.written[label.name].texts, self.extracted[label.name])
        yield logql_labels.column(self.stored, label)


def columns_of(batch: Batch, name: str) -> list[pa.Array]:
    """Like `columns_named`, but `@service`, its kin and labels are derived. A label's reading is ignored."""
    if label := label_of(name):
        return [batch.field(name) if isinstance(batch, StagedBatch) else logql_labels.column(batch, label)]
    if name in RECORD_VALUES:
        return [derived_record_values.column(batch, name)]
    return [service_and_host.column(batch, SUBJECTS[name])] if name in SUBJECTS else columns_named(batch, name)


def spread(cells: pa.Array, mask: pa.Array) -> pa.Array:
    """The cells of the rows that a mask selects, as a column for all rows with null for the others."""
    if not mask.false_count:
        return cells
    return cells.take(pc.inverse_permutation(columns.true_rows(mask).cast(pa.int32()), max_index=len(mask) - 1))


def _stored_numbers(batch: Batch, name: str) -> pa.Array:
    """Return whether a stored field's value is something other than a JSON string. It is arbitrary where absent."""
    is_number = columns.constant(len(batch), value=False)

    # A name with accents may be stored in several Unicode compositions.
    for spelling in spellings_of(batch, name):
        if spelling in batch.columns:
            is_number = pc.or_(is_number, pc.invert(batch.is_text(spelling).fill_null(fill_value=True)))

        # The field may also be in the overflow, which lists (row, name, value) for the fields without a column.
        members = batch.overflow()
        is_named = pc.equal(members.names.dictionary, spelling).take(members.names.indices)
        rows = members.rows.filter(pc.and_not(is_named, members.is_text))
        is_number = pc.or_(is_number, pc.is_in(pa.arange(0, len(batch)), rows))
    return is_number
