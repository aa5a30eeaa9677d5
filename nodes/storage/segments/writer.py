"""Encodes records as a segment file, one row group at a time."""

import itertools
import zlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

import msgspec
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from common.protocol.content import Message
from common.query.text import folded
from nodes.storage.segments import columns, fields
from nodes.storage.segments.batch import Batch
from nodes.storage.segments.catalog import Segment, Span, name_of
from nodes.storage.segments.columns import FIELD, FIELD_COLUMNS, FOOTER_KEY, HASHES, UNCHANGED, Footer
from nodes.storage.segments.fields import FieldArrays

GROUP_BYTES = 3_000_000  # limit on the texts and fields of a row group, which a read of one message decodes
RARE = 200  # a field gets no column if fewer than one in so many messages have it
SPAN_GAP = 10_000  # sequence numbers further apart begin a new span, so that a repair fetches little in vain
INDEXED = 4  # limit on the fields with an index, which takes about 3 bytes for each value
ZSTD_LEVEL = 3

_ENCODINGS = {
    **dict.fromkeys(("id", "key"), "DELTA_BYTE_ARRAY"),
    **dict.fromkeys(("time", "sequence", "arrival", "arrived_ms"), "DELTA_BINARY_PACKED"),
}


class Encoded(NamedTuple):
    """A segment file with its catalog entries."""

    data: bytes
    segment: Segment
    spans: list[Span]


class _Group(Batch):
    """The records of one row group."""

    def __init__(self, records: pa.RecordBatch) -> None:
        self.records = records
        self._fields, self._inexact = fields.split(records["fields"])
        self.hashes = {
            f"{name}_hashes": columns.hashes(records[name].drop_null().to_pylist()) for name in ("id", "key")
        }

    def __len__(self) -> int:
        return len(self.records)

    def ids(self) -> pa.Array:
        return self.records["id"]

    def texts(self) -> pa.Array:
        return self.records["msg"]

    def overflow(self) -> FieldArrays:
        return self._fields

    def messages(self, rows: Sequence[int]) -> list[Message]:
        return [Message(*(self.records[name][row].as_py() for name in ("id", "msg", "fields"))) for row in rows]

    def index(self, name: str) -> None:
        values = self.field(name)
        self.hashes[HASHES + name] = columns.hashes(map(folded, values.dictionary.to_pylist()) if values else ())

    def encode(self, names: Sequence[str], hashes: pa.RecordBatch) -> pa.RecordBatch:
        return pa.record_batch(
            {
                "time": self.times().cast(pa.timestamp("ms")),
                "level": self.levels().dictionary_decode(),
                **{name: self.records[name] for name in UNCHANGED},
                **dict(zip(hashes.column_names, hashes.columns, strict=True)),
                **columns.encode_fields(self.records["fields"], self._fields, self._inexact, names),
            }
        )


def encode(records: pa.RecordBatch, group_rows: int, rest: Callable[[], None]) -> Encoded:
    """Encode RECORDS, at least one, with distinct and ascending ids; `rest` is called between steps."""
    sizes = content_sizes(records)
    starts = list(_group_starts(sizes, group_rows))
    groups = []
    for start, stop in itertools.pairwise(starts):
        rest()
        groups.append(_Group(records[start:stop]))
    names = _frequent_fields(groups, len(records))
    footer = Footer(
        fields=names,
        dictionaries=["level", "layout", *(FIELD + name for name in names if _is_repetitive(groups, name))],
        has_overflow=any(set(group.names()).difference(names) for group in groups),
        starts=starts,
        first_ids=[group.ids()[0].as_py() for group in groups],
        last_ids=[group.ids()[-1].as_py() for group in groups],
        row_bytes=[group.records.nbytes // len(group) for group in groups],
    )
    if len(groups) > 1:  # else the values are read as quickly as an index
        distinct = [name for name in names if FIELD + name not in footer.dictionaries]
        ids_first = sorted(distinct, key=lambda name: not name.lower().endswith("id"))
        for group, name in itertools.product(groups, ids_first[:INDEXED]):
            rest()
            group.index(name)
    data = _write(groups, footer, rest)
    first_arrival, last_arrival = pc.min_max(records["arrival"]).as_py().values()
    first_key, last_key = pc.min_max(records["key"]).as_py().values()
    segment = Segment(
        name=name_of(first_arrival, data),
        size_bytes=len(data),
        footer_crc=zlib.crc32(columns.footer_bytes(pa.BufferReader(data))),
        length=len(records),
        content_bytes=pc.sum(sizes).as_py(),
        first_id=footer.first_ids[0],
        last_id=footer.last_ids[-1],
        first_arrival=first_arrival,
        last_arrival=last_arrival,
        first_key=first_key or "",
        last_key=last_key or "",
        keyed=pc.count(records["key"]).as_py(),
        last_key_ms=max(map(_last_key_ms, groups)) if last_key else 0,
        messages=len(records),
        newest_arrival=last_arrival,
        has_claims=True,
    )
    return Encoded(data, segment, list(_spans(records)))


def content_sizes(records: pa.RecordBatch) -> pa.Array:
    """The bytes of text and fields of each record."""
    return pc.add(pc.binary_length(records["msg"]), pc.binary_length(records["fields"])).cast(pa.int64())


def _write(groups: Sequence[_Group], footer: Footer, rest: Callable[[], None]) -> bytes:
    hashes = pa.record_batch({name: _sorted_hashes(groups, name) for name in groups[0].hashes})
    encoded = (
        group.encode(footer.fields, hashes.slice(start, len(group)))
        for group, start in zip(groups, footer.starts, strict=False)
    )
    first, sink = next(encoded), pa.BufferOutputStream()
    with pq.ParquetWriter(
        sink,
        first.schema,
        compression="zstd",
        compression_level=ZSTD_LEVEL,
        use_dictionary=[*footer.dictionaries, "origin", "term", "overflow.list.element.name"],
        column_encoding=_ENCODINGS | dict.fromkeys(hashes.column_names, "DELTA_BINARY_PACKED"),
        write_statistics=["time", "id", "level", "origin", "sequence"],  # no text or field is copied into the footer
        write_page_checksum=True,
        store_schema=False,
    ) as writer:
        for batch in itertools.chain([first], encoded):
            rest()
            writer.write_batch(batch)
            rest()
        writer.add_key_value_metadata({FOOTER_KEY: msgspec.json.encode(footer)})
    return bytes(sink.getvalue())


def _group_starts(sizes: pa.Array, group_rows: int) -> Iterator[int]:
    totals, start = pc.cumulative_sum(sizes), 0
    while start < len(sizes):
        yield start
        start = min(start + group_rows, pc.search_sorted(totals, totals[start].as_py() + GROUP_BYTES).as_py())
    yield start


def _frequent_fields(groups: Iterable[_Group], count: int) -> list[str]:
    """The fields that get a column. SQL engines ignore case, so only one spelling of a name gets one."""
    counts = Counter[str]()
    for group in groups:
        top = group.overflow().names.value_counts()
        top = top.take(pc.array_sort_indices(top.field("counts"), order="descending")[: 2 * FIELD_COLUMNS])
        counts.update({entry["values"]: entry["counts"] for entry in top.to_pylist()})
    chosen: dict[str, str] = {}
    for name, messages in counts.most_common(FIELD_COLUMNS):
        if messages * RARE >= count and name.isprintable():
            chosen.setdefault(name.lower(), name)
    return list(chosen.values())


def _is_repetitive(groups: Iterable[_Group], name: str) -> bool:
    """True if a field's values occur twice on average, in the first row group that has it."""
    values = next(values for group in groups if (values := group.field(name)) is not None)
    return bool(2 * len(values.dictionary) <= len(values) - values.null_count)


def _sorted_hashes(groups: Sequence[_Group], name: str) -> pa.Array:
    """The hashes of a column's values in ascending order, padded with nulls."""
    hashes = [group.hashes[name] for group in groups]
    padding = pa.nulls(sum(map(len, groups)) - sum(map(len, hashes)), pa.uint32())
    return pa.concat_arrays([*hashes, padding]).sort()


def _last_key_ms(group: _Group) -> int:
    times = pc.max_element_wise(group.times(), group.records["arrived_ms"])
    return int(pc.max(times.filter(group.records["key"].is_valid())).as_py() or 0)


def _spans(records: pa.RecordBatch) -> Iterator[Span]:
    for origin in records["origin"].unique():
        numbers = records["sequence"].filter(pc.equal(records["origin"], origin)).sort()
        gaps = pc.indices_nonzero(pc.greater(pc.pairwise_diff(numbers), SPAN_GAP)).to_pylist()
        for start, stop in itertools.pairwise([0, *gaps, len(numbers)]):
            yield Span(origin.as_py(), numbers[start].as_py() - 1, numbers[stop - 1].as_py())
