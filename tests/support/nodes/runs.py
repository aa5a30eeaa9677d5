"""Fields of uneven services, which make large segments with several runs, and the checks of such segments."""

import zlib
from collections import Counter

import pyarrow as pa
import pyarrow.parquet as pq

from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import SEALED
from nodes.storage.segments.hourly_checksums import sums_of, total
from nodes.storage.value_types import checksum

MOST_MERGE_STEPS = 1_000  # far more than any log of a test needs


def service_fields(text):
    """The fields of a text: of one of three uneven services, of one of many small ones, or none.

    Two services have a field that no other has. `order` repeats the text, so it must go when the message is erased.
    """
    number = zlib.crc32(text.encode())
    percentile, rest = number % 100, number // 100
    if percentile < 50:
        return {"service": "proxy", "status": 200 + rest % 3}
    if percentile < 72:
        return {"order": text, "service": "checkout"}
    if percentile < 82:
        return {"service": "mail"}
    if percentile < 88:
        return {"service": f"job-{rest % 50}"}
    return {}


def divided_sets(names):
    """The ids of the sets that have several files among these names."""
    files = Counter(name.partition(catalog.IN_SET)[2].partition("-")[0] for name in names)
    return {run_set for run_set, count in files.items() if run_set and count > 1}


async def merge_to_the_end(journal, *, eager=False):
    """Do all merges that are due. Raises AssertionError if they do not end."""
    for _ in range(MOST_MERGE_STEPS):
        if not await journal.engine.compactor.merge(eager=eager):
            return
    raise AssertionError("merging does not end")


def with_wrong_sums(log):
    """The names of the files and objects whose hourly sums do not match their visible rows."""
    wrong = []
    for segment in [segment for tier in SEALED for segment in catalog.in_tier(log.sql, tier)]:
        rows = [row for row, is_visible in enumerate(segment.visible()) if is_visible]
        records = [stored.record for stored in log.stored_reader(segment).stored(rows)] if rows else []
        if sums_of((record.id, checksum(record)) for record in records) != total(catalog.hours(log.sql, segment.name)):
            wrong.append(segment.name)
    return wrong


def strings_in(data):
    """All texts and field values of a file, also those that only a dictionary has."""
    metadata = pq.read_metadata(pa.BufferReader(data))
    chunks = map(metadata.row_group(0).column, range(metadata.num_columns))
    encoded = [chunk.path_in_schema for chunk in chunks if chunk.has_dictionary_page]
    table = pq.ParquetFile(pa.BufferReader(data), read_dictionary=encoded).read(use_threads=False)
    strings = set(table["overflow"].combine_chunks().flatten().field("value").to_pylist())
    for name in table.column_names:
        for chunk in table[name].chunks if name.startswith(("msg", "field.", "verbatim")) else ():
            strings.update(chunk.dictionary_encode().dictionary.to_pylist())
    return strings
