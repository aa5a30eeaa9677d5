"""A search in joined or undecoded bytes finds exactly what a test of each value does."""

import io
import random

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from common.protocol.requests_and_replies import Read
from common.query.protocol.summary_requests import Survey
from nodes.query import shortcut_hooks
from nodes.query.shortcuts import rare_words
from nodes.storage.segments.parquet import chunk_checksums, pages
from tests.support.nodes.shortcuts import switched_off
from tests.support.selection.cases import quick_only
from tests.unit.nodes.query.small_logs import NOW_MS, Node, message, search_of


def test_a_word_is_found_only_within_one_string_of_a_slice():
    chance = random.Random(1)
    for _ in range(300):
        values = [chance.choice([None, "", "".join(chance.choices("11\0é", k=length % 5))]) for length in range(16)]
        rows = slice(chance.randrange(4), chance.randrange(4, 17))
        word = "".join(chance.choices("11\0é", k=chance.randint(1, 3)))
        mask = rare_words.containing(word, pa.array(values, pa.string())[rows])
        assert mask.to_pylist() == [word in (value or "") for value in values[rows]]


def test_the_bytes_of_a_null_are_no_match():
    _, offsets, data = pa.array(["404", "404"]).buffers()
    values = pa.Array.from_buffers(pa.string(), 2, [pa.py_buffer(b"\x02"), offsets, data])
    assert rare_words.containing("404", values).to_pylist() == [False, True]


def test_a_frequent_word_is_left_to_the_plain_engine():
    assert rare_words.containing("404", pa.array(["404"] * 1_000)) is None


@pytest.mark.parametrize("version", ["1.0", "2.0"])
@pytest.mark.parametrize(
    ("options", "is_searchable"),
    [
        ({"use_dictionary": True}, True),
        ({"use_dictionary": True, "dictionary_pagesize_limit": 100}, False),  # Later pages are plain.
        ({"column_encoding": "PLAIN"}, True),
        ({"column_encoding": "DELTA_LENGTH_BYTE_ARRAY"}, True),
        ({"column_encoding": "DELTA_BYTE_ARRAY"}, False),  # It stores a common prefix once.
    ],
)
def test_only_a_chunk_that_keeps_its_values_whole_rules_a_word_out(version, options, is_searchable):
    values = [None] * 40 + [str(47_000 + n) for n in range(114)]
    file = io.BytesIO()
    usual = {"compression": "zstd", "use_dictionary": False, "write_statistics": False, "write_page_checksum": True}
    small_pages = {"data_page_version": version, "data_page_size": 1, "write_batch_size": 20}
    pq.write_table(pa.table({"text": values}), file, **usual | small_pages | options)
    start, end = chunk_checksums.range_of(pq.read_metadata(file).row_group(0), 0)
    chunk = memoryview(file.getvalue())[start:end]
    assert pages.may_contain(chunk, b"47000")
    assert pages.may_contain(chunk, b"47113")
    assert pages.may_contain(chunk, b"55555") != is_searchable


@pytest.mark.parametrize("seed", quick_only([0], range(6)))
async def test_a_number_is_found_in_any_column_and_row_group(seed):
    chance = random.Random(seed)
    numbers = range(47_100, 47_130)
    messages = []
    for second in range(40):
        text = chance.choice(["loan {}", "blk_9{}1", "4\x1b[1m7113" if seed % 2 else "idle"])
        fields = {"id": f"a{chance.choice(numbers)}f", "size": chance.choice([int, float])(chance.choice(numbers))}
        if second >= 16:
            fields["path"] = f"/{numbers[second // 12]}/" + "é" * 120 + str(second % 2)
        messages.append(message(text.format(chance.choice(numbers)), ms=NOW_MS + 1_000 * second, **fields))
    node = Node(indexed_rows=0, group_rows=8)
    await node.add_sealed(messages)
    if seed % 3 == 2:
        await node.remove(await node.journal.plan_erasure(chance.choice(messages).id))

    for query in ["47102", "47113 OR 47129", *(f"{number} OR -{number + 1}" for number in numbers[: 3 * seed])]:
        options = {"search": search_of(query), "after": chance.choice(messages[:12]).id}
        requests = Survey(**options), Read(limit=100, **options)
        replies = [await node.scan(request) for request in requests]
        with switched_off(shortcut_hooks.ALL):
            assert replies == [await node.scan(request) for request in requests], query
        node.journal.engine.segments.decoded.discard_if(lambda _key: True)  # Cached texts would bypass the pages.
