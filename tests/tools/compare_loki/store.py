"""Writes streams as Loki stores them: a chunk for each stream, and one TSDB index. Nothing is compressed.

Numbers of a fixed size are big-endian, and each checksum is a CRC-32C.
"""

import base64
import gzip
import json
import re
import struct
from collections import defaultdict
from typing import NamedTuple

import cramjam

from tests.tools.compare_loki.streams import MS, START_MS

TENANT = "fake"  # the one that logcli reads by default
DAY_MS = 86_400_000  # An index table covers one day.
CHUNK_HEADER = bytes.fromhex("012ee56a 04 00")  # magic number, version 4, no compression
LOG_ENCODING = 129
INDEX_HEADER = bytes.fromhex("baaad700 02")  # magic number, version 2
SERIES_ALIGNMENT = 16  # A series is referred to by its offset divided by this.
CASTAGNOLI = 0x82F63B78


class _Series(NamedTuple):
    """What the index says about a stream and its one chunk."""

    fingerprint: int
    labels: dict
    from_ms: int
    through_ms: int
    lines: int
    checksum: int


def write_store(folder, streams):
    """Fill the folder of a `filesystem` store with schema v13. All lines must be of the day of START_MS."""
    all_series = []
    for fingerprint, stream in enumerate(streams, 1):  # A reader needs only distinct fingerprints.
        from_ms = stream.lines[0].time_ms
        through_ms = stream.lines[-1].time_ms + 1
        description = {
            "userID": TENANT,
            "fingerprint": fingerprint,
            "from": from_ms / 1_000,
            "through": through_ms / 1_000,
            "metric": stream.stored_labels | {"__name__": "logs"},
            "encoding": LOG_ENCODING,
        }
        framed = bytes(cramjam.snappy.compress(json.dumps(description).encode()))
        body = _chunk_body(stream.lines)
        chunk = struct.pack(">I", 4 + len(framed)) + framed + struct.pack(">I", len(body)) + body
        checksum = _crc(chunk)
        name = base64.b64encode(f"{from_ms:x}:{through_ms:x}:{checksum:x}".encode()).decode()
        _write(folder / TENANT / f"{fingerprint:x}" / name, chunk)
        all_series.append(_Series(fingerprint, stream.stored_labels, from_ms, through_ms, len(stream.lines), checksum))
    day = START_MS // DAY_MS
    from_ms = day * DAY_MS
    through_ms = from_ms + DAY_MS - 1
    path = folder / "index" / f"index_{day}" / TENANT / f"1-compactor-{from_ms}-{through_ms}-0.tsdb.gz"
    _write(path, gzip.compress(_index(all_series, from_ms, through_ms)))


def _chunk_body(lines):
    """The header, the symbols of the metadata, one block of lines, the list of blocks, and where the sections are."""
    symbols = {}
    block = b""
    for line in lines:
        references = _uvarint(len(line.metadata))
        for name, value in line.metadata.items():
            for symbol in (re.sub(r"\W", "_", name), value):
                references += _uvarint(symbols.setdefault(symbol, len(symbols)))
        block += _varint(line.time_ms * MS) + _sized(line.text.encode()) + _sized(references)
    symbol_table = _uvarint(len(symbols)) + b"".join(_sized(symbol.encode()) for symbol in symbols)
    body = CHUNK_HEADER + _checked(symbol_table)
    blocks = _uvarint(1) + _uvarint(len(lines)) + _varint(lines[0].time_ms * MS) + _varint(lines[-1].time_ms * MS)
    blocks += _uvarint(len(body)) + _uvarint(len(block)) + _uvarint(len(block))  # offset, plain size, stored size
    body += _checked(block)
    sections = struct.pack(">4Q", len(symbol_table), len(CHUNK_HEADER), len(blocks), len(body))
    return body + _checked(blocks) + sections


def _index(all_series, from_ms, through_ms):
    """The header, symbols, series, postings, the table of postings, and the table of contents."""
    symbols = sorted({text for series in all_series for pair in series.labels.items() for text in pair})
    index = INDEX_HEADER + _section([_sized(symbol.encode()) for symbol in symbols])

    series_offset = len(index)
    postings = defaultdict(list)
    for series in all_series:
        index += bytes(-len(index) % SERIES_ALIGNMENT)
        for pair in (("", ""), *series.labels.items()):  # The empty pair lists all series.
            postings[pair].append(struct.pack(">I", len(index) // SERIES_ALIGNMENT))
        entry = struct.pack(">Q", series.fingerprint) + _uvarint(len(series.labels))
        entry += b"".join(_uvarint(symbols.index(text)) for pair in sorted(series.labels.items()) for text in pair)
        entry += _uvarint(1) + _varint(series.from_ms) + _uvarint(series.through_ms - series.from_ms)  # one chunk
        entry += _uvarint(1) + _uvarint(series.lines) + struct.pack(">I", series.checksum)  # of about 1 kB
        index += _uvarint(len(entry)) + _checked(entry)

    postings_offset = len(index)
    table = []
    for (name, value), references in sorted(postings.items()):
        table.append(_uvarint(2) + _sized(name.encode()) + _sized(value.encode()) + _uvarint(len(index)))
        index += _section(references)
    table_offset = len(index)
    index += _section(table)

    # Queries without shards read neither the indexes of labels nor the offsets of fingerprints.
    empty_offset = len(index)
    index += _section([])
    offsets = (
        len(INDEX_HEADER),
        series_offset,
        empty_offset,
        empty_offset,
        postings_offset,
        table_offset,
        empty_offset,
    )
    return index + _checked(struct.pack(">9Q", *offsets, from_ms, through_ms))


def _section(entries):
    content = struct.pack(">I", len(entries)) + b"".join(entries)
    return struct.pack(">I", len(content)) + _checked(content)


def _checked(content):
    return content + struct.pack(">I", _crc(content))


def _crc(content):
    crc = 0xFFFFFFFF
    for byte in content:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ CASTAGNOLI if crc & 1 else crc >> 1
    return crc ^ 0xFFFFFFFF


def _sized(content):
    return _uvarint(len(content)) + content


def _varint(positive):
    return _uvarint(2 * positive)  # The lowest bit is the sign.


def _uvarint(number):
    encoded = bytearray()
    while number >= 0x80:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)


def _write(path, content):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)
