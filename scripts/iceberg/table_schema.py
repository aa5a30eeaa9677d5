"""Defines the schema of the Iceberg table, and converts messages to its rows, as Arrow tables."""

import bisect
from collections.abc import Iterator, Sequence

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.io.pyarrow import schema_to_pyarrow
from pyiceberg.partitioning import PartitionField, PartitionSpec
from pyiceberg.schema import Schema
from pyiceberg.transforms import DayTransform
from pyiceberg.types import MapType, NestedField, StringType, TimestamptzType

from common import ids
from common.protocol.log_message import Message
from common.query.conditions.condition_tree import Builtin
from common.query.records.original_number_spellings import as_sent
from nodes.query.evaluation import service_and_host
from nodes.storage.arrow_batch_exports import MessageBatch, offsets

DAY_MS = 86_400_000
SCHEMA = Schema(
    NestedField(1, "id", StringType(), required=True),
    NestedField(2, "time", TimestamptzType(), required=True),
    NestedField(3, "cluster", StringType(), required=True),
    NestedField(4, "topic", StringType(), required=True),
    NestedField(5, "service", StringType()),
    NestedField(6, "host", StringType()),
    NestedField(7, "level", StringType()),
    NestedField(8, "msg", StringType(), required=True),
    NestedField(9, "fields", MapType(10, StringType(), 11, StringType(), value_required=False), required=True),
)
BY_DAY = PartitionSpec(PartitionField(source_id=2, field_id=1000, transform=DayTransform(), name="time_day"))
ARROW_SCHEMA = schema_to_pyarrow(SCHEMA, include_field_ids=False)


def rows_of(messages: Sequence[Message], cluster: str) -> pa.Table:
    """Convert a non-empty list of messages to rows. Service, host and level are derived as they are in queries."""
    # `shown` is the batch without the server's own notes, which are the fields named `threefold.*`.
    batch = MessageBatch(messages)
    shown = batch
    # The notes are still needed in `batch`, to derive the service and the host.
    if any('"threefold.' in message.fields for message in messages):
        shown = MessageBatch([Message(message.id, "", as_sent(message.fields)) for message in messages])

    # The fields as three parallel arrays: the row, the name and the value of each. They become one map for each row.
    fields = shown.overflow()
    columns = {
        "id": batch.ids(),
        "time": pc.min_element_wise(batch.times(), ids.LAST_TEXT_MS).cast(pa.timestamp("ms", "UTC")),
        "cluster": pa.repeat(cluster, len(batch)),
        "topic": batch.topics(),
        "service": service_and_host.column(batch, Builtin.SERVICE),
        "host": service_and_host.column(batch, Builtin.HOST),
        "level": batch.levels_to_store(),
        "msg": batch.texts(),
        "fields": pa.MapArray.from_arrays(offsets(fields.rows, len(batch)), fields.names, fields.values),
    }
    return pa.table(columns).cast(ARROW_SCHEMA)


def by_day(rows: pa.Table) -> Iterator[tuple[int, pa.Table]]:
    """Divide rows by their day since 1970."""
    # The column's times are in microseconds.
    days = pc.divide(rows["time"].cast(pa.int64()), DAY_MS * 1_000)
    distinct = days.unique().to_pylist()
    for day in distinct:
        yield day, rows if len(distinct) == 1 else rows.filter(pc.equal(days, day))


def row_time_ms(message_id: str) -> int:
    """The value of the column `time` for an id."""
    return min(ids.time_ms(message_id), ids.LAST_TEXT_MS)


def ids_between(message_ids: pa.Array, lowest: str, highest: str) -> pa.Array:
    """The slice of an ascending array of ids that lies within inclusive bounds."""
    start = bisect.bisect_left(message_ids, lowest, key=str)
    return message_ids[start : bisect.bisect_right(message_ids, highest, key=str)]
