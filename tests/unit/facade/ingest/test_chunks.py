"""Tests of facade.ingest.formats.chunks: what is taken of the collector's chunks, and what it must send again."""

import msgspec
import pytest

from common.config import Limits
from common.formats.timestamps import Timestamps
from facade.ingest.filters.topic import Filters
from facade.ingest.formats.chunks import PATH, ChunkReader, CollectRequest, FileChunk
from facade.ingest.formats.table import FormatOptions
from facade.ingest.maker import StorableTimes
from facade.ingest.parts import PART

NOW_MS = 1_795_507_200_000  # 2026-11-24T08:00:00Z
FIRST, SECOND = "2026-11-24T07:00:00Z INFO started", "2026-11-24T07:00:01Z ERROR failed"
OLD = "2026-10-01T07:00:00Z INFO old"
FRAME = "\tat App.main(App.java:1)"


def lines(*texts):
    return "".join(f"{text}\n" for text in texts).encode()


def read(*chunks, key="0" * 32):
    """The reader of a request, and its records."""
    reader = ChunkReader(msgspec.json.encode(CollectRequest(key, [*chunks])), Limits(), Timestamps(), {})
    runs = reader.records(StorableTimes(NOW_MS, 0, None), Filters().of_upload("", Limits(), FormatOptions()))
    return reader, [record for run in runs for record in run.records()]


def taken(chunk):
    """The result of one chunk, and its records."""
    reader, records = read(chunk)
    return reader.results[0], records


def texts(records):
    return [record.text for record in records]


@pytest.mark.parametrize(
    ("end", "stored"),
    [
        ("open", [FIRST]),
        ("limit", [FIRST]),
        ("pause", [FIRST, f"{SECOND}\n{FRAME}"]),
        ("close", [FIRST, f"{SECOND}\n{FRAME}\n\tat unfinished"]),
    ],
)
def test_the_end_of_a_chunk_says_how_much_is_left_for_the_next(end, stored):
    data = lines(FIRST, SECOND, FRAME) + b"\tat unfinished"
    result, records = taken(FileChunk(data, end=end))
    assert stored == texts(records)
    assert min(len(lines(*stored)), len(data)) == result.taken


def test_a_long_trace_is_left_whole():
    result, _ = taken(FileChunk(lines(FIRST, SECOND, *[FRAME] * 20), end="open"))
    assert len(lines(FIRST)) == result.taken


def test_an_only_entry_is_left_unless_the_chunk_is_at_its_limit():
    data = lines(SECOND, FRAME)
    assert 0 == taken(FileChunk(data, end="open"))[0].taken
    assert len(data) == taken(FileChunk(data, end="limit"))[0].taken


def test_lines_of_json_are_taken_up_to_the_last_line_end():
    complete = lines(*['{"msg":"a"}'] * 30)
    result, records = taken(FileChunk(complete + b'{"msg":', end="open"))
    assert len(complete) == result.taken
    assert 30 == len(records)


def test_a_line_that_fills_several_chunks_becomes_parts_with_its_time():
    line = f"{SECOND} one two three four five six seven".encode()
    result, (start,) = taken(FileChunk(line, end="limit"))
    _, (rest, following) = taken(FileChunk(line[result.taken :] + lines("", FIRST), is_first=False, cut=result.cut))
    assert line.decode() == start.text + rest.text
    assert "1/?" == start.fields[PART]
    assert "2/2" == rest.fields[PART]
    assert (NOW_MS - 3_599_000) * 10**6 == rest.time
    assert PART not in following.fields


def test_a_trace_that_was_cut_is_continued_only_by_an_indented_line():
    result, _ = taken(FileChunk(lines(SECOND, FRAME, FRAME) + b"\tat", end="limit"))
    _, (frame,) = taken(FileChunk(lines(FRAME), is_first=False, cut=result.cut))
    _, (entry,) = taken(FileChunk(lines(FIRST), is_first=False, cut=result.cut))
    assert "2/2" == frame.fields[PART]
    assert PART not in entry.fields


def test_the_rest_of_a_dropped_record_is_dropped_and_no_other():
    result, _ = taken(FileChunk(f"{SECOND} one two three".encode(), end="limit"))
    cut = msgspec.structs.replace(result.cut, is_dropped=True)
    middle, records = taken(FileChunk(b"four five six seven", is_first=False, end="limit", cut=cut))
    assert [] == records
    assert [FIRST] == texts(taken(FileChunk(lines("seven", FIRST), is_first=False, cut=middle.cut))[1])


def test_the_head_gives_a_later_chunk_its_columns_and_is_not_stored_again():
    head = lines("time,user,message", "2026-11-24T07:00:00Z,ada,first")
    _, (record,) = taken(FileChunk(lines("2026-11-24T07:00:01Z,bob,second"), head, is_first=False))
    assert "second" == record.text
    assert "bob" == record.fields["user"]


@pytest.mark.parametrize(("path", "is_table"), [("/a/export.CSV", True), ("/a/app.log", False), ("/a.csv/app", False)])
def test_a_header_below_other_lines_counts_only_in_a_file_that_is_named_as_a_table(path, is_table):
    data = lines("Export", "time,user,message", "2026-11-24T07:00:00Z,ada,first")
    assert is_table == ("first" in texts(taken(FileChunk(data, fields={PATH: path}))[1]))


@pytest.mark.parametrize(("encoding", "line_end"), [("utf-16-le", "\n"), ("utf-16-be", "\n"), ("utf-8", "\r")])
def test_the_head_gives_a_later_chunk_its_encoding_and_its_line_ends(encoding, line_end):
    first, second = ((text + line_end).encode(encoding) for text in (FIRST, SECOND))
    result, records = taken(FileChunk(first + second, first * 2, is_first=False, end="open"))
    assert [FIRST] == texts(records)
    assert len(first) == result.taken


def test_a_binary_file_is_refused_alone():
    reader, records = read(FileChunk(b"\x07\0\0\0\0\0\0\0pts/0\0\0\0\0\n"), FileChunk(lines(FIRST)))
    assert reader.results[0].refused
    assert not reader.results[1].refused
    assert [FIRST] == texts(records)


def test_keys_are_unique_across_chunks_and_the_same_only_in_a_repeat():
    def keys(key):
        return {record.key for record in read(FileChunk(lines(FIRST, SECOND)), FileChunk(lines(FIRST)), key=key)[1]}

    assert 3 == len(keys("0" * 32))
    assert keys("0" * 32) == keys("0" * 32)
    assert keys("0" * 32).isdisjoint(keys("0" * 31 + "1"))


def test_rejected_records_are_counted_for_their_chunk_with_the_first_reason():
    reader, _ = read(FileChunk(lines(FIRST)), FileChunk(lines(FIRST, SECOND)))
    reader.reject(1, "first reason")
    reader.reject(2, "second reason")
    assert not reader.results[0].rejected
    assert 2 == reader.results[1].rejected
    assert "first reason" == reader.results[1].message


@pytest.mark.parametrize(
    ("backlog", "kept"), [(msgspec.UNSET, 2), (0, 0), (1, 1), (len(OLD) + 1, 1), (len(OLD) + 2, 2)]
)
def test_a_line_is_backlog_and_keeps_its_old_time_if_its_start_was_not_seen_arriving(backlog, kept):
    _, records = taken(FileChunk(lines(OLD, OLD), backlog=backlog))
    assert kept == sum(bool(record.time) for record in records)


def test_the_first_recent_line_of_a_backlog_ends_the_history():
    assert not taken(FileChunk(lines(OLD), backlog=1_000))[0].ends_history
    assert taken(FileChunk(lines(OLD, FIRST), backlog=1_000))[0].ends_history


def test_entries_of_the_journal_are_backlog_by_default_and_those_of_syslog_are_not():
    journal = b'{"MESSAGE":"old","__REALTIME_TIMESTAMP":"1790000000000000"}'
    assert taken(FileChunk(entries=(journal,)))[1][0].time
    assert not taken(FileChunk(entries=(OLD.encode(),)))[1][0].time
    _, records = taken(FileChunk(entries=(journal, b"", journal), backlog=2))
    assert [True, False] == [bool(record.time) for record in records]


def test_a_printed_line_of_the_journal_is_left_only_while_the_chunk_is_open():
    entry = (
        b'{"MESSAGE":"Traceback (most recent call last):","__REALTIME_TIMESTAMP":"1795507100000000","_STREAM_ID":"a"}'
    )
    assert [0] == taken(FileChunk(entries=(entry,), end="open"))[0].left
    assert not taken(FileChunk(entries=(entry,), end="pause"))[0].left


def test_a_collected_line_is_never_a_batch():
    assert 1 == len(taken(FileChunk(lines('{"logs":[{"msg":"a"},{"msg":"b"}]}')))[1])
