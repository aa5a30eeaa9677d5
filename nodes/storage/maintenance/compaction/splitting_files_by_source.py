"""Decides how the messages of a large segment are divided by source among its files, which are called *runs*.

The source of a message is the service that its fields name; failing that, its pod or its host. A search for one service
can then skip most runs. No read depends on this choice: a search skips a run only if the run's index rules it out.
"""

import heapq
import itertools
from collections import Counter
from collections.abc import Callable, Iterator, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from common.protocol.log_message import Message
from common.query.conditions.condition_tree import Builtin
from common.query.records.service_and_host import DENIALS, FIELDS
from nodes.storage.segments.arrow.merging import RowBatch
from nodes.storage.segments.arrow.segment_file_batch import FileBatch
from nodes.storage.segments.arrow_batch import Batch
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.segments.parquet.field_columns import most_frequent
from nodes.storage.value_types import SegmentLimits, Stored

RUN_SHARE = 1 / 16  # A source needs this share of the rows of a full segment for its own run. Otherwise it is small.
COUNTED_SOURCES = 1_000  # In each part of a file, only this many of the most frequent sources are counted.

_POD_FIELDS = ("kubernetes.pod_name", "kubernetes.pod.name", "kubernetes.pod", "resource.k8s.pod.name", "pod")
# The first of these fields that a message has names its source.
SOURCE_FIELDS = (*FIELDS[Builtin.SERVICE], *_POD_FIELDS, *FIELDS[Builtin.HOST])


class RunPlan:
    """Which sources share a run.

    Each source that is not small gets its own, as far as the limit on runs allows. The small ones share the last run,
    so that thousands of them cost no more than one.

    Args:
        counts: the number of rows of each source.
        limits: the size of a full segment, and the limit on runs.

    Attributes:
        run_count: the number of runs. The last one may stay empty.
    """

    def __init__(self, counts: Counter[str], limits: SegmentLimits) -> None:
        least_rows = RUN_SHARE * limits.segment_rows
        # Each run is its number of rows with its sources, so the heap has the smallest run first.
        runs = [(rows, [source]) for source, rows in counts.items() if rows >= least_rows]
        heapq.heapify(runs)
        # While there are too many runs to leave one for the small sources, join the two smallest. Sharing a run makes
        # searches read more, and this affects the fewest messages.
        while len(runs) >= max(limits.runs, 2):
            rows, sources = heapq.heappop(runs)
            more_rows, more_sources = heapq.heappop(runs)
            heapq.heappush(runs, (rows + more_rows, sources + more_sources))
        self.run_count = len(runs) + 1
        # Build a table of two columns: each source that is not small, and the number of its run.
        all_sources: list[str] = []
        run_numbers: list[int] = []
        for run_number, (_, sources) in enumerate(runs):
            all_sources += sources
            run_numbers += [run_number] * len(sources)
        self._sources = pa.array(all_sources, pa.string())
        self._run_numbers = pa.array(run_numbers, pa.int32())

    @classmethod
    def single(cls) -> "RunPlan":
        """Return the plan that puts all rows into one run."""
        return cls(Counter(), SegmentLimits())

    @classmethod
    def for_files(cls, readers: Sequence[FileReader], limits: SegmentLimits, rest: Callable[[], None]) -> "RunPlan":
        """Make the plan for merging some files, by counting the sources of their visible rows."""
        counts = Counter[str]()
        for reader in readers:
            for groups in reader.parts:
                rest()
                if batch := FileBatch(reader, reader.rows_of(groups), _content_of):
                    counts += most_frequent(_sources_of(batch).drop_null(), COUNTED_SOURCES)
        return cls(counts, limits)

    def divide(self, rows: pa.RecordBatch) -> Iterator[tuple[int, pa.RecordBatch]]:
        """Split rows among the runs by their source. Yields (run number, its rows) for each run that gets some."""
        if self.run_count == 1:
            yield 0, rows
            return

        # Look up the run of each row. Rows whose source is not in the table go to the last run.
        source_indices = pc.index_in(_sources_of(RowBatch(rows)), self._sources)  # null for a small source, or none
        run_numbers = self._run_numbers.take(source_indices).fill_null(self.run_count - 1)

        # Sort the rows by run, and find where each run starts: the runs [0, 0, 2] of 3 give the starts [0, 2, 2, 3].
        order = pc.array_sort_indices(run_numbers)  # stable, so each run keeps the order of ids
        rows = pc.take(rows, order, boundscheck=False)  # A bounds check would be repeated for each column.
        starts = pc.search_sorted(run_numbers.take(order), pa.arange(0, self.run_count + 1).cast(pa.int32()))
        for run, (start, stop) in enumerate(itertools.pairwise(starts.to_pylist())):
            if start < stop:
                yield run, rows[start:stop]


def _content_of(stored: Stored) -> Message:
    return Message(stored.record.id, stored.record.msg, stored.record.fields)


def _sources_of(batch: Batch) -> pa.Array:
    """Return the source of each message: the value of the first of SOURCE_FIELDS that it has, or null.

    Those fields name its service, pod or host. A placeholder in DENIALS, such as "unknown_service", counts as missing.
    """
    present = set(batch.names())
    sources = pa.nulls(len(batch), pa.string())
    for name in SOURCE_FIELDS:
        if not sources.null_count:
            break
        column = batch.field(name) if name in present else None
        if column is None:
            continue
        values = column.cast(pa.string())
        if name in DENIALS:
            values = pc.if_else(pc.equal(values, DENIALS[name]), None, values)

        # Fill in only the messages whose source is still null, so that earlier fields take precedence.
        sources = pc.coalesce(sources, values)
    return sources
