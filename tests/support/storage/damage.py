"""Damages segments, writes them as earlier releases did, and makes commits fail."""

import contextlib
import sqlite3
import zlib
from contextlib import contextmanager
from functools import partial

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from msgspec.structs import replace

from nodes.storage.segments import writer
from nodes.storage.segments.index import stored_format


@contextlib.contextmanager
def earlier_format(*, is_used=True):
    """Files get the footer of 0.3.0, which has no checksums of chunks."""
    close = writer.footers.with_description

    def without_checksums(end, value):
        footer = writer.msgspec.json.decode(value, type=writer.Footer)
        return close(end, writer.msgspec.json.encode(replace(footer, checksums=b"", has_index=False)))

    with pytest.MonkeyPatch.context() as patch:
        if is_used:
            patch.setattr(writer.footers, "with_description", without_checksums)
        yield


def flipped(data, bit):
    """The same bytes but for one bit."""
    changed = bytearray(data)
    changed[bit // 8] ^= 1 << bit % 8
    return bytes(changed)


def header_bits(data, column="origin", group=0):
    """The bits at the start of a column's data page, which Parquet's checksum does not cover."""
    metadata = pq.read_metadata(pa.BufferReader(data))
    start = metadata.row_group(group).column(metadata.schema.names.index(column)).data_page_offset
    return range(8 * start, 8 * (start + 24))


def damage(file, column="origin", group=0):
    """Flip a bit of a page header that Arrow ignores; returns the intact content."""
    data = file.read_bytes()
    for bit in header_bits(data, column, group)[::-1]:
        with contextlib.suppress(OSError, pa.ArrowException):
            pq.ParquetFile(pa.BufferReader(flipped(data, bit)), page_checksum_verification=True).read()
            file.write_bytes(flipped(data, bit))
            return data
    raise AssertionError("Arrow notices every flip")


def sqlite_error(code):
    error = sqlite3.OperationalError(f"error {code}")
    error.sqlite_errorcode = code
    return error


def fail_commits(tables, code, is_failing=lambda: True):
    execute = tables.connection.execute

    def failing(statement, values=()):
        if statement == "COMMIT" and is_failing():
            raise sqlite_error(code)
        return execute(statement, values)

    tables.connection.execute = failing


@contextmanager
def patched(owner, name, value):
    """Replace an attribute within a block."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(owner, name, value)
        yield


def index_of_format(attributes):
    """Within the block, the entries in the directory of an index have only so many attributes."""
    serialised = stored_format.serialised

    def shortened(parts):
        *sections, directory, _ = serialised(parts)
        directory = msgspec.msgpack.encode([entry[:attributes] for entry in msgspec.msgpack.decode(directory)])
        trailer = stored_format.TRAILER.pack(len(directory), zlib.crc32(directory), stored_format.MAGIC)
        return [*sections, directory, trailer]

    return patched(stored_format, "serialised", shortened)


as_in_0_3_0 = partial(index_of_format, 10)
