"""The shortcuts for kinds and errors.

The *stored kinds* of a part are what Errors, Patterns and Changes ask, computed once when its file is written.

- A *group* has the rows that agree in their kind, service and level, and in a few fields. Each row has its *code*.
- An *interval* has the rows of one multiple of the part's *grain*, such as half an hour.
- A *cell* has the rows of one group in one interval: their number, their first and last time, and the sum and the
  maximum of each duration.

`precompute_for_index` computes them with the plain engine, `stored_format` stores them, and `search_on_stored_groups`
applies conditions to groups. `read_durations_from_rows` reads durations where cells are too coarse, and
`counts_for_reducers` turns cells into tables and patterns. The shortcuts `stored_kinds` and `kind_cells` use them.

A node has only one INDEXER, so this one also stores the sizes of pushed lines; see `line_sizes`.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from nodes.storage.value_types import KindIndexer

if TYPE_CHECKING:
    import pyarrow as pa

    from nodes.storage.arrow_batch_exports import Batch
    from nodes.storage.search_index_exports import PartIndex

LEAST_ROWS = 2_000  # Smaller files are merged soon, and are quick to read until then.


def _build(part: "Batch", known_keys: "pa.Array", rest: Callable[[], None]) -> dict[str, bytes]:
    from nodes.query.shortcuts import line_sizes  # noqa: PLC0415 (imports pyarrow)
    from nodes.query.shortcuts.error_tracking import precompute_for_index  # noqa: PLC0415

    return precompute_for_index.build(part, known_keys, rest) | line_sizes.index_sections(part)


def _read(part: "PartIndex") -> "pa.Array | None":
    from nodes.query.shortcuts.error_tracking import precompute_for_index  # noqa: PLC0415 (imports pyarrow)

    return precompute_for_index.read_kind_keys(part)


INDEXER = KindIndexer(_build, LEAST_ROWS, _read)
