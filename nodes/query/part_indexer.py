"""Collects what the shortcuts store in the index of each new part: its kinds, and the sizes of its pushed lines."""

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
