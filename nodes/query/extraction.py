"""Runs the stages of a query (`common.query.stages`) on the columns of a batch."""

from collections.abc import Iterator, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from common.arrow import strings
from common.protocol.content import Message
from common.query.cost import STEP_WORK, TimeBudget, stage_cost
from common.query.labels import Label, label_of
from common.query.stages import Stage
from common.query.text import composed
from nodes.query import labels
from nodes.query.unwrapping import inner_texts
from nodes.storage.batch import Batch, FieldArrays, columns_named

_NO_TEXT = pa.scalar(None, pa.string())


class ExtractedBatch(Batch):
    """A batch with extracted fields. It has no index, because an index knows only what is stored.

    `overflow` and `messages` are those of the stored batch; a facade adds the fields to the messages that it shows.

    Attributes:
        stored: the batch without them.
        mask: the messages that have met all conditions so far. Only these get fields.
        unmatched: the messages that have reached a stage which they do not fit.
        replaced: for each extracted field, the messages in which a stage has found it.
    """

    def __init__(self, stored: Batch, mask: pa.Array) -> None:
        self.stored, self.mask = stored, mask
        self.unmatched = pc.and_not(mask, mask)
        self.columns = stored.columns
        self.replaced: dict[str, pa.Array] = {}
        self._extracted: dict[str, pa.Array] = {}

    def extract(self, stage: Stage, budget: TimeBudget) -> None:
        """Add the fields of a stage."""
        source = self.field(stage.source) if isinstance(stage.source, str) else None
        if not isinstance(stage.source, str):
            values = self.stored.texts_where(self.mask) if self.mask.false_count else self.stored.texts()
        elif source is None:
            values = pa.nulls(self.mask.true_count, pa.string())
        else:
            values = source.filter(self.mask)
        groups = _groups(stage, values, budget)
        rows = None  # for each message, its index among the selected ones
        if self.mask.false_count:
            rows = pc.inverse_permutation(pc.indices_nonzero(self.mask).cast(pa.int32()), max_index=len(self) - 1)
        fits = pc.replace_with_mask(self.mask, self.mask, groups.is_valid()) if groups.null_count else self.mask
        self.unmatched = pc.or_(self.unmatched, pc.and_not(self.mask, fits))
        for name, column in zip(stage.names, groups.flatten(), strict=True):
            found = pc.if_else(pc.equal(column, ""), _NO_TEXT, column)
            has_gaps = found.null_count > 0
            found = found if rows is None else found.take(rows)
            self.replaced[name] = pc.or_(found.is_valid(), self.replaced.get(name, False))
            if has_gaps and (earlier := self.field(name)) is not None:
                found = pc.coalesce(found, earlier.cast(pa.string()))
            self._extracted[name] = found
            self.columns = dict.fromkeys([name, *self.columns])

    def field(self, name: str) -> pa.Array | None:
        """The values of a field. A message in which no stage has found one keeps its stored value."""
        if label := label_of(name):
            return labels.first_values(len(self), self._label_columns(label))
        if (extracted := self._extracted.get(composed(name))) is not None:
            return extracted
        columns = columns_named(self.stored, name)
        if len(columns) > 1:
            return pc.coalesce(*(column.cast(pa.string()) for column in columns))
        return columns[0] if columns else None

    def _label_columns(self, label: Label) -> Iterator[pa.Array]:
        if label.name in self.replaced:
            yield pc.if_else(self.replaced[label.name], self._extracted[label.name], _NO_TEXT)
        yield labels.column(self.stored, label)

    def names(self) -> list[str]:
        """The names of all fields, each in one spelling."""
        return list(dict.fromkeys(map(composed, super().names())))

    def __len__(self) -> int:
        return len(self.mask)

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
        """The levels of the stored messages."""
        return self.stored.levels()

    def overflow(self) -> FieldArrays:
        """The stored fields that have no column."""
        return self.stored.overflow()

    def messages(self, rows: Sequence[int]) -> list[Message]:
        """The stored messages at some indices."""
        return self.stored.messages(rows)


def _groups(stage: Stage, values: pa.Array, budget: TimeBudget) -> pa.Array:
    """For each of some values, at least one, a struct with the groups of its match; null if it does not fit."""
    encoded = values.dictionary_encode()  # hashing a value is many times as fast as capturing from it
    if 0 < len(encoded.dictionary) < len(values):
        return _captured(stage, encoded.dictionary, budget).take(encoded.indices)
    return _captured(stage, values.cast(pa.string()), budget)


def _captured(stage: Stage, values: pa.Array, budget: TimeBudget) -> pa.Array:
    parts = []
    for some in strings.slices(values, STEP_WORK // stage_cost(stage)):
        inner = None if isinstance(stage.source, str) else inner_texts(some)
        with budget:
            texts = strings.composed(some)
            if inner is not None and inner.null_count < len(inner):
                inner = strings.composed(inner)
                fits = pc.match_substring_regex(inner, stage.expression).fill_null(fill_value=False)
                texts = pc.if_else(fits, inner, texts)
            parts.append(pc.extract_regex(texts, stage.expression))
    return pa.concat_arrays(parts)
