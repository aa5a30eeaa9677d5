"""Names, finds, reads and writes the Parquet data files of the Iceberg table.

Iceberg records the lowest and highest value of some columns for each file. These *bounds* tell which files may contain
a message id, so that only those are read. Every `message_ids` argument must be sorted in ascending order.
"""

import gc
import itertools
import re
import secrets
import uuid
from collections.abc import Iterable, Iterator, Sequence

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from pyiceberg.expressions import AlwaysTrue
from pyiceberg.io.pyarrow import ArrowScan, ParquetFormatWriter, schema_to_pyarrow
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat
from pyiceberg.partitioning import PartitionFieldValue, PartitionKey
from pyiceberg.schema import Schema
from pyiceberg.table import FileScanTask, Table

from common import ids
from common.flow_control.batches import batched
from scripts.iceberg.table_schema import SCHEMA, ids_between, row_time_ms

PART_BYTES = 32_000_000  # An engine may have made huge files, so rows are read and written in parts of this size.
GARBAGE_BYTES = 16_000_000  # Below this much Arrow memory, a garbage collection is not worth its time.
READ_ROWS = 1_024  # Even with the longest messages, this many rows fit into memory.
_FILE_SCHEMA = schema_to_pyarrow(SCHEMA, include_field_ids=True)
_ID_FIELD = SCHEMA.find_field("id").field_id
_CLUSTER_FIELD = SCHEMA.find_field("cluster").field_id


# Names


def new_file_id(table: Table) -> uuid.UUID:
    """A UUID for the name of a file. It contains the table's sequence number, and a part of the table's own UUID.

    So maintenance recognises the files that a killed exporter has left, also if another table has the same folder.
    """
    sequence_number = table.metadata.next_sequence_number() - 1
    return uuid.UUID(f"{sequence_number:08x}{_table_tag(table)}{secrets.token_hex(6)}")


def written_at(table: Table, name: str) -> int | None:
    """The table's sequence number when an exporter named a file; None for a file of any other program."""
    match = re.search(f"([0-9a-f]{{8}}){_table_tag(table)}", name)
    return int(match[1], 16) if match else None


def name_of(path: str) -> str:
    """The last part of a path. Writers differ in how they spell the rest, as in `file:/a` and `file:///a`."""
    return path.rpartition("/")[2]


def _table_tag(table: Table) -> str:
    """Return the marker by which the exporter recognizes its own data files of this table from their names.

    Each name contains a UUID, and the marker is its three middle groups. It carries the last ten hex digits of the
    table's UUID, so `1a2b3c4d5e` gives `-1a2b-83c4-8d5e-`. The two 8s are the UUID's version and variant. Version 8 is
    reserved for custom layouts, while other writers use version 4.
    """
    digits = table.metadata.table_uuid.hex
    return f"-{digits[-10:-6]}-8{digits[-6:-3]}-8{digits[-3:]}-"


# Finding


def candidates(table: Table, cluster: str, message_ids: pa.Array) -> list[FileScanTask]:
    """Return the files that, by their bounds, may contain a row of this cluster with one of these ids."""
    if not len(message_ids):
        return []
    first, last = (row_time_ms(message_ids[end].as_py()) for end in (0, -1))
    scan = table.scan(f"cluster = '{cluster}' AND {time_filter(first, last)}")
    return [task for task in scan.plan_files() if len(ids_between(message_ids, *id_bounds(task.file)))]


def time_filter(first_ms: int, last_ms: int) -> str:
    """A filter for the rows from one time to another, inclusive."""
    first, last = (ids.text_of_ms(ms).replace("Z", "+00:00") for ms in (first_ms, last_ms))
    return f"time >= '{first}' AND time <= '{last}'"


def find(table: Table, task: FileScanTask, cluster: str, message_ids: pa.Array) -> Iterator[pa.ChunkedArray]:
    """Yield those of `message_ids` that a file contains for a cluster, in non-empty batches."""
    possible_ids = ids_between(message_ids, *id_bounds(task.file))
    for rows in read(table, [task], SCHEMA.select("id", "cluster")):
        known_ids = rows["id"].filter(is_among(rows, cluster, possible_ids))
        if len(known_ids):
            yield known_ids


def absent(table: Table, tasks: Iterable[FileScanTask], cluster: str, message_ids: pa.Array) -> pa.Array:
    """Return those of `message_ids` that none of the files contains for a cluster."""
    for task in tasks:
        if len(ids_between(message_ids, *id_bounds(task.file))):
            for known_ids in find(table, task, cluster, message_ids):
                message_ids = message_ids.filter(pc.invert(pc.is_in(message_ids, known_ids)))
    return message_ids


def may_have_cluster(file: DataFile, cluster: str) -> bool:
    """False if the bounds of a file exclude a cluster."""
    # Iceberg records a file's lowest and highest value of the column. A missing bound defaults to the name itself, and
    # so excludes nothing.
    name = cluster.encode()
    lowest = (file.lower_bounds or {}).get(_CLUSTER_FIELD, name)
    highest = (file.upper_bounds or {}).get(_CLUSTER_FIELD, name)
    return lowest <= name <= highest


def is_among(rows: pa.Table, cluster: str, message_ids: pa.Array) -> pa.ChunkedArray:
    """For each row, whether it belongs to the cluster and has one of the ids."""
    return pc.and_(pc.is_in(rows["id"], message_ids), pc.equal(rows["cluster"], cluster))


def paths_of(tasks: Iterable[FileScanTask]) -> set[str]:
    """The data files of some tasks, and the delete files that apply to them."""
    return {file.file_path for task in tasks for file in (task.file, *task.delete_files)}


def id_bounds(file: DataFile) -> tuple[str, str]:
    """Inclusive bounds on the ids in a file."""
    lowest = (file.lower_bounds or {}).get(_ID_FIELD, b"")
    highest = (file.upper_bounds or {}).get(_ID_FIELD, b"~")
    return lowest.decode(), highest.decode()


# Reading and writing


def read(table: Table, tasks: Sequence[FileScanTask], columns: Schema = SCHEMA) -> Iterator[pa.Table]:
    """Yield some columns of files, in parts. Small files share a part."""
    schema = schema_to_pyarrow(columns, include_field_ids=False)  # Engines write other Arrow types than we do.
    batches = (batch.cast(schema) for task in tasks for batch in _batches(table, task, columns))
    for part in batched(batches, lambda batch: batch.nbytes, max_bytes=PART_BYTES, max_items=READ_ROWS):
        yield pa.Table.from_batches(part)


def _batches(table: Table, task: FileScanTask, columns: Schema) -> Iterator[pa.RecordBatch]:
    """Yield some columns of one file in batches, without the rows that Iceberg's delete files remove."""
    if task.delete_files:  # An engine has deleted rows by merge-on-read. pyiceberg reads such a file at once.
        yield from ArrowScan(table.metadata, table.io, columns, AlwaysTrue()).to_table([task]).to_batches()
        return
    with table.io.new_input(task.file.file_path).open() as stream:
        file = pq.ParquetFile(stream, buffer_size=2**20, pre_buffer=False)
        yield from file.iter_batches(READ_ROWS, columns=[field.name for field in columns.fields], use_threads=False)


def write(table: Table, day: int, parts: Iterable[pa.Table]) -> list[DataFile]:
    """Write rows to a new Parquet file in the partition of `day` (days since 1970). The file is not yet committed.

    Returns a list with that one file, or an empty list if there are no rows.
    """
    # Look at the first part with rows, so that no empty file is created.
    parts = (part for part in parts if len(part))
    first = next(parts, None)
    if first is None:
        return []

    spec = table.spec()
    partition = PartitionKey([PartitionFieldValue(spec.fields[0], day)], spec, SCHEMA)
    path = table.location_provider().new_data_location(f"{new_file_id(table)}.parquet", partition)
    output = table.io.new_output(path)
    with ParquetFormatWriter(output, SCHEMA, table.properties) as writer:
        for part in itertools.chain([first], parts):
            writer.write(part.cast(_FILE_SCHEMA))
    if pa.total_allocated_bytes() > GARBAGE_BYTES:
        gc.collect()  # Reference cycles keep written rows alive, and the collector does not see their size.
        pa.default_memory_pool().release_unused()

    # Describe the file for the table's manifest, with the statistics that the writer has gathered.
    file = DataFile.from_args(
        content=DataFileContent.DATA,
        file_path=path,
        file_format=FileFormat.PARQUET,
        partition=partition.partition,
        file_size_in_bytes=len(output),
        **writer.result().to_serialized_dict(),
    )
    return [file]
