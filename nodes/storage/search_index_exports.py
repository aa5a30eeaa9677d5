"""Exports the search index to the query engine: what storage knows about messages without reading them.

With `read_snapshot` and `arrow_batch_exports`, this forms the read interface of storage. A file consists of *parts* of
up to 65,536 messages, and each part has a `PartIndex`. Recent messages have none. A scan meets an index twice: its
`PartTests` decide whether the part is read at all, and `Batch.index` helps to filter it.

- **Pruning.** The `may_…` methods return False only if no message of the part matches. True promises nothing.
- **Exact answers.** `values` has the frequent values of a field, and `cube` has counts by time, level and fields. Both
  also count removed messages. Use them only if `Batch.is_whole_part`, which means that no row is hidden.
- **Normalised texts.** Normalising folds a text to lower case, and puts "0" for each number and hexadecimal id. Logs
  have few distinct results, so a word is tested once for each of those, not for each message.
- **Colours.** A value may match as it is stored, or without its colours. Pruning allows for both.

A *column* is TEXT_COLUMN, FIELD followed by a name in `entry.fields`, or OVERFLOW_COLUMN for all other fields. Words
and values are passed in folded form. `segments/index/stored_format` documents the attributes of `PartEntry`, `Values`
and `Cube`, because they are also the stored format. This module imports pyarrow.
"""

from nodes.storage.segments.index.normalised_texts import normalise
from nodes.storage.segments.index.part_index_reader import PartIndex, PartTests
from nodes.storage.segments.index.precomputed_count_cubes import GRAINS_MS, MINUTE_MS, MOST_VALUES
from nodes.storage.segments.index.stored_format import OVERFLOW_COLUMN, TEXT_COLUMN, Cube, PartEntry, Values
from nodes.storage.segments.parquet.columns import FIELD
from nodes.storage.segments.search_match_cache import KnownMatches

__all__ = [
    "FIELD",
    "GRAINS_MS",  # the lengths that the intervals of a cube may have
    "MINUTE_MS",
    "MOST_VALUES",  # of one field in a cube
    "OVERFLOW_COLUMN",
    "TEXT_COLUMN",
    "Cube",
    "KnownMatches",
    "PartEntry",
    "PartIndex",
    "PartTests",
    "Values",
    "normalise",
]
