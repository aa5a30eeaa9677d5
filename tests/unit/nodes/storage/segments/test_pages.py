"""Undecoded pages have every value of their chunk, however Arrow has written them."""

import io
import random

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from nodes.query.shortcuts import substrings
from nodes.storage.segments.parquet import chunks, pages


def contents_of(texts, **options):
    file = io.BytesIO()
    options["write_statistics"] = False
    pq.write_table(pa.table({"msg": texts}), file, compression="zstd", write_page_checksum=True, **options)
    start, end = chunks.range_of(pq.read_metadata(file).row_group(0), 0)
    return pages.plain_contents(memoryview(file.getvalue())[start:end])


@pytest.mark.sampled
@pytest.mark.parametrize("version", ["1.0", "2.0"])
@pytest.mark.parametrize("count", [1, 300])
@pytest.mark.parametrize("encoding", ["PLAIN", "DELTA_LENGTH_BYTE_ARRAY"])
def test_each_number_is_found(version, count, encoding):
    chance = random.Random(1)
    numbers = [f"{chance.randrange(10**6)}.1" for _ in range(count)]
    texts = [number + "é" * row for row, number in enumerate(numbers)]
    contents = contents_of(
        texts, use_dictionary=False, column_encoding=encoding, data_page_version=version, max_rows_per_page=70
    )
    assert all(any(map(substrings.finder(number), contents)) for number in numbers)
    assert not any(map(substrings.finder("....."), contents))


@pytest.mark.parametrize("options", [{}, {"use_dictionary": False, "column_encoding": "DELTA_BYTE_ARRAY"}])
def test_other_encodings_are_not_searched(options):
    assert contents_of(["12345", "12346"], **options) is None
