"""Tests of facade.ingest.protocols.collector_chunks: later steps report rejected records to their chunks."""

import msgspec
import pytest

from common.formats.timestamps import Timestamps
from common.topics import FilterSettings
from facade.ingest.encoding.message_maker import MessageMaker
from facade.ingest.filters.per_topic_masks_and_drops import Filters
from facade.ingest.pipeline import IngestPipeline
from facade.ingest.protocols.body_formats import FormatOptions
from facade.ingest.protocols.collector_chunks import ChunkReader, CollectRequest, FileChunk

pytestmark = pytest.mark.usefixtures("endless_turns")
NOW_MS = 1_795_507_200_000  # 2026-11-24T08:00:00Z
FIRST, SECOND = "2026-11-24T07:00:00Z INFO started", "2026-11-24T07:00:01Z ERROR failed"


def lines(*texts):
    return "".join(f"{text}\n" for text in texts).encode()


def parts_of(reader, filters):
    return IngestPipeline(MessageMaker(now_ms=lambda: NOW_MS), filters, FormatOptions()).collected_parts(reader)


def read(*chunks, key="0" * 32, masks=()):
    """The reader of a request, and its records."""
    reader = ChunkReader(msgspec.json.encode(CollectRequest(key, [*chunks])), Timestamps(), {})
    filters = Filters({"": FilterSettings(mask_patterns=masks)})
    batches = parts_of(reader, filters)
    return reader, [record for batch in batches for record in batch.records()]


def texts(records):
    return [record.text for record in records]


def test_rejected_records_are_counted_for_their_chunk_with_the_first_reason():
    reader, _ = read(FileChunk(lines(FIRST)), FileChunk(lines(FIRST, SECOND)))
    reader.reject(1, "first reason")
    reader.reject(2, "second reason")
    assert not reader.results[0].rejected
    assert 2 == reader.results[1].rejected
    assert "first reason" == reader.results[1].message
