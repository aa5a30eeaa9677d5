"""Lets the query engine add the stored kinds to the index of a part that is still being written.

The engine's `KindIndexer` counts the kinds of messages, such as errors and requests. It expects a `Batch`, so `NewPart`
presents the columns in memory as one.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import cached_property

import pyarrow as pa
import structlog

from common.protocol.log_message import Message
from nodes.storage.segments.arrow.json_field_conversion import FieldArrays
from nodes.storage.segments.arrow.segment_file_batch import overflow_of
from nodes.storage.segments.arrow_batch import Batch
from nodes.storage.segments.index.stored_format import KINDS, OVERFLOW_COLUMN, TEXT_COLUMN
from nodes.storage.segments.parquet.columns import KIND
from nodes.storage.value_types import KindIndexer

logger = structlog.get_logger()


class NewPart(Batch):
    """The columns from which an index is built, as a batch. It has no topic and no whole messages."""

    def __init__(
        self, table: pa.Table, fields: Mapping[str, pa.Array], levels: pa.Array, normalised: pa.Array | None
    ) -> None:
        self.columns = list(fields)
        self._table = table
        self._fields = fields
        self._levels = levels
        self._normalised = normalised

    def __len__(self) -> int:
        return len(self._table)

    def kind_sections(self, indexer: KindIndexer, rest: Callable[[], None]) -> dict[str, bytes]:
        """Run the indexer on this part, and return its sections by their stored names.

        An empty section named KINDS is always added. It records the attempt, so that no job repeats one that gave
        nothing.
        """
        try:
            sections = indexer.build(self, self._known_kinds(), rest)
        except Exception as error:  # Sealing must not fail for a shortcut. The error's text might quote a message.
            logger.warning("a segment gets no stored kinds, so views read its lines", reason=type(error).__name__)
            sections = {}
        return {KINDS: b""} | {KINDS + name: content for name, content in sections.items()}

    def ids(self) -> pa.Array:
        return self._table["id"].combine_chunks()

    def times(self) -> pa.Array:
        return self._table["time"].combine_chunks().view(pa.int64())

    def texts(self) -> pa.Array:
        return self._table[TEXT_COLUMN].combine_chunks()

    def texts_where(self, mask: pa.Array) -> pa.Array:
        return self._table[TEXT_COLUMN].filter(mask).combine_chunks()

    def levels(self) -> pa.Array:
        return self._levels

    def normalised_texts(self) -> pa.Array | None:
        return self._normalised

    def field(self, name: str) -> pa.Array | None:
        return self._fields[name] if name in self._fields else super().field(name)

    def overflow(self) -> FieldArrays:
        return self._overflow

    def topics(self) -> pa.Array:
        raise NotImplementedError

    def messages(self, rows: Sequence[int]) -> list[Message]:
        raise NotImplementedError

    def _known_kinds(self) -> pa.Array:
        """Return the kind (class of messages) that is already known for each row, or null.

        When files are merged, the kinds from their indexes come along in the column KIND, and need not be derived
        again.
        """
        if KIND not in self._table.column_names:
            return pa.nulls(len(self), pa.string()).dictionary_encode()
        return self._table[KIND].unify_dictionaries().combine_chunks()

    @cached_property
    def _overflow(self) -> FieldArrays:
        return overflow_of(self._table[OVERFLOW_COLUMN].combine_chunks())
