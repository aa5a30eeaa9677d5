"""Answers Sample requests: draws random samples of the messages that meet a condition, and of those that do not.

The facade compares the two samples, to show which field values set the selected messages apart.
"""

import math
from collections.abc import Sequence

import pyarrow as pa
import pyarrow.compute as pc

from common.protocol.requests_and_replies import PAGE_BYTES
from common.query.grouping.group_by_dimensions import PATTERN
from common.query.protocol.sample_encoding import CHUNK_MESSAGES, SAMPLED_CHARACTERS, SampleChunk, SampleColumn
from common.query.protocol.search import condition_of, search_cost, stages_of
from common.query.protocol.summary_requests import Sample, Sampled
from nodes.query.evaluation import apply_search_to_batch, group_by_dimensions
from nodes.query.evaluation.arrow_rows_for_stages import BatchRows
from nodes.query.evaluation.batch_after_stages import StagedBatch, spread
from nodes.query.reducers.base import ParallelReducer, PortionOverflowError
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.storage.arrow_batch_exports import Batch

MOST_BYTES = 3 * PAGE_BYTES  # of a reply
OVERHEAD_BYTES = 8  # of a column in a reply
COLUMNS_PER_COST = 8  # so many whole columns of the largest portion usually fit into a reply

_Chunks = list[tuple[SampleChunk, int]]  # each with its size in bytes


class SampleReducer(ParallelReducer[Sample, _Chunks], answers=Sample):
    """The step of time and some dimensions of each sampled message."""

    def __init__(self, request: Sample, limits: ScanLimits) -> None:
        super().__init__(request, limits)
        self.cost = math.floor(len(request.names) * max(request.other_share, 1 / 4) / COLUMNS_PER_COST)
        self.condition_cost = search_cost(request.selection) - 1
        self._chunks, self._size_bytes = list[SampleChunk](), 0

    def prepare(self, batch: Batch, limits: ScanLimits) -> _Chunks:
        """Draw a random sample from the messages that the search finds. Return it as chunks, each with its size.

        The found messages are divided into those that also meet the request's `selection` (here the "matches"), and the
        others. Each side is drawn with its own probability, so that a rare side still gets enough messages.
        """
        request = self.request
        times = batch.times()
        is_found = apply_search_to_batch.matching(batch, request.search, limits)
        is_match = self._selected(batch, is_found, limits)  # These also meet the condition that is compared.
        # The seed depends only on the batch, so that the same question draws the same messages.
        random_numbers = pc.random(len(batch), initializer=times[0].as_py() + len(batch))
        chances = pc.if_else(is_match, request.match_share, request.other_share)
        mask = pc.and_(is_found, pc.less(random_numbers, chances))
        if not mask.true_count:
            return []

        # The first column has the step of time. A chunk has either only matches or only other messages.
        columns = [pc.divide(times.filter(mask), request.step_ms)]
        columns += [group_by_dimensions.column(batch, name, mask) for name in request.names]

        # These columns must not be truncated: the step, which is a number, and a pattern.
        is_whole = [True, *(name == PATTERN for name in request.names)]
        chunks = _Chunks()

        # Split each of the two samples into chunks, and encode each column of a chunk.
        for matches in (True, False):
            indices = pc.indices_nonzero(pc.equal(is_match.filter(mask), matches))
            for start in range(0, len(indices), CHUNK_MESSAGES):
                taken = (column.take(indices[start : start + CHUNK_MESSAGES]) for column in columns)
                encoded, sizes = zip(*map(_encoded, taken, is_whole), strict=True)
                chunks.append((SampleChunk(matches, encoded), sum(sizes)))
        return chunks

    def _selected(self, batch: Batch, is_found: pa.Array, limits: ScanLimits) -> pa.Array:
        """Return a mask of the messages, among those that the search has found, that meet the request's selection."""
        selection = self.request.selection

        # A selection with stages of its own starts from the stored messages. One without sees the fields that the
        # search's stages have written.
        if stages_of(selection):
            return apply_search_to_batch.matching(
                batch.stored if isinstance(batch, StagedBatch) else batch, selection, limits
            )
        is_match = BatchRows(batch, is_found, limits.budget).meeting(condition_of(selection))
        return spread(is_match, is_found).fill_null(fill_value=False)

    def merge(self, prepared: Sequence[_Chunks]) -> None:
        """Add the chunks of one portion. Raises PortionOverflowError, and adds nothing, if the reply lacks room."""
        size_bytes = self._size_bytes + sum(size for chunks in prepared for _, size in chunks)
        if size_bytes > MOST_BYTES:
            raise PortionOverflowError
        self._size_bytes = size_bytes
        self._chunks += [chunk for chunks in prepared for chunk, _ in chunks]

    def finish(self, cursor: str | None) -> Sampled:
        return Sampled(chunks=tuple(self._chunks), next=cursor)


def _encoded(column: pa.Array, is_whole: bool) -> tuple[SampleColumn, int]:
    """Encode a column as its distinct values and a 16-bit index for each row. Return it with its size in bytes.

    Unless `is_whole` is set, the values are truncated to SAMPLED_CHARACTERS.
    """
    column = column.dictionary_encode()

    # Renumber the indices, so that only the values in use are sent. Null gets an index like any other value.
    used = column.indices.dictionary_encode(null_encoding="encode")
    values = column.dictionary.take(used.dictionary).cast(pa.string())
    if not is_whole:
        values = pc.utf8_slice_codeunits(values, 0, SAMPLED_CHARACTERS)

    # Buffer 1 of an Arrow array has its raw values, here two bytes for each row.
    codes = used.indices.cast(pa.uint16()).buffers()[1][: 2 * len(column)].to_pybytes()
    return SampleColumn(tuple(values.to_pylist()), codes), values.nbytes + len(codes) + OVERHEAD_BYTES
