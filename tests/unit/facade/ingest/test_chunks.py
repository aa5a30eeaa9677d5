"""Tests of facade.ingest.protocols.chunks: what is taken of the collector's chunks, and what it must send again."""

import json

import msgspec
import pytest

from common.errors import RequestError
from common.formats.timestamps import Timestamps
from common.security.tokens import PRINTED_PREFIX, new_secret
from common.topics import FilterSettings
from facade.ingest.encoding.maker import MessageMaker
from facade.ingest.encoding.parts import PART
from facade.ingest.filters.topic import Filters
from facade.ingest.pipeline import IngestPipeline
from facade.ingest.protocols.chunks import BODY_BYTES, PATH, ChunkReader, CollectRequest, FileChunk
from facade.ingest.protocols.containers import DOCKER_PIECE
from facade.ingest.protocols.table import FormatOptions

pytestmark = pytest.mark.usefixtures("endless_turns")
NOW_MS = 1_795_507_200_000  # 2026-11-24T08:00:00Z
FIRST, SECOND = "2026-11-24T07:00:00Z INFO started", "2026-11-24T07:00:01Z ERROR failed"
OLD = "2026-10-01T07:00:00Z INFO old"
FRAME = "\tat App.main(App.java:1)"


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


def test_the_admin_token_that_a_host_has_printed_is_not_stored():
    secret = new_secret()
    data = lines(f"export {PRINTED_PREFIX}{secret}")

    reader, records = read(FileChunk(data), FileChunk(entries=(data,)))

    assert 2 == len(records)
    assert secret not in repr(records)
    assert len(data) == reader.results[0].taken


@pytest.mark.parametrize(("size", "error"), [(BODY_BYTES, "/v1/ingest"), (BODY_BYTES + 1, "limit")])
def test_another_body_is_refused(size, error):
    with pytest.raises(RequestError, match=error):
        ChunkReader(b"x" * size, Timestamps(), {})


def test_a_blank_entry_takes_a_key_as_in_the_previous_release():
    _, with_blank = read(FileChunk(entries=(b"a", b"", b"c")))
    _, with_text = read(FileChunk(entries=(b"a", b"b", b"c")))

    assert with_text[-1].key == with_blank[-1].key


def test_backlog_that_ends_in_the_unfinished_line_is_all_that_is_taken():
    data = lines(OLD, OLD) + b"unfinished"

    _, records = taken(FileChunk(data, end="pause", backlog=len(data) - 1))

    assert [OLD, OLD] == texts(records)
    assert all(record.time for record in records)


def test_a_line_that_has_arrived_does_not_join_the_backlog():
    _, (old, arrived) = taken(FileChunk(lines(OLD, "plain"), backlog=len(lines(OLD))))

    assert old.time
    assert not arrived.time


def test_a_trace_that_ends_with_its_chunk_is_not_cut():
    result, (record,) = taken(FileChunk(lines(SECOND, FRAME, FRAME) + FIRST.encode(), end="limit"))

    assert not result.cut
    assert PART not in record.fields


def test_flat_lines_that_fill_a_chunk_are_not_cut():
    assert not taken(FileChunk(lines(SECOND, "detail") + b"more", end="limit"))[0].cut


def test_a_cut_line_is_not_continued_after_its_line_end():
    result, _ = taken(FileChunk(f"{SECOND} one two three".encode(), end="limit"))

    _, (record,) = taken(FileChunk(lines("", FIRST), is_first=False, cut=result.cut))

    assert PART not in record.fields


def test_a_long_line_of_utf_16_is_cut_between_its_characters():
    data = f"{SECOND} \u0a41\u0100 two".encode("utf-16-le")  # the two characters have the bytes of a line end

    result, (start,) = taken(FileChunk(data[:-1], end="limit"))

    assert len(data) - 2 == result.taken
    assert "1/?" == start.fields[PART]


@pytest.mark.parametrize(
    "piece",
    [
        "2026-11-24T07:00:00Z stderr P start",
        json.dumps({"log": "a" * DOCKER_PIECE, "stream": "stderr"}, separators=",:"),
    ],
    ids=["cri", "docker"],
)
def test_the_piece_of_a_long_line_waits_for_its_rest_although_lines_of_json_follow(piece):
    others = ['2026-11-24T07:00:00Z stdout F {"msg":"a"}'] * 30

    _, records = taken(FileChunk(lines(piece, *others), end="open"))

    assert {"stderr"}.isdisjoint(record.fields["stream"] for record in records)


@pytest.mark.parametrize(
    ("path", "head", "host"),
    [
        ("/var/log/app.log", FIRST, None),
        ("/var/log/syslog", FIRST, "pluto7"),
        ("/var/log/app.log", "Nov 24 07:00:00 pluto7 cron[7]: ran", "pluto7"),
    ],
)
def test_the_name_or_the_head_of_a_file_shows_that_its_lines_name_hosts(path, head, host):
    data = lines("Nov 24 07:00:01 pluto7 billing invoice sent")

    _, (record,) = taken(FileChunk(data, lines(head), is_first=False, fields={PATH: path}))

    assert host == record.fields.get("host")


def test_the_host_of_the_collector_is_known_also_without_its_domain():
    body = msgspec.json.encode(
        CollectRequest("0" * 32, [FileChunk(lines("Nov 24 07:00:01 pluto billing invoice sent"))])
    )
    reader = ChunkReader(body, Timestamps(), {"collector.host": "pluto.example"})

    (batch,) = parts_of(reader, Filters())

    assert "pluto" == batch.fields[0]["host"]


def test_only_the_first_record_of_a_chunk_continues_the_parts_of_a_cut_one():
    result, _ = taken(FileChunk(lines(SECOND, FRAME, FRAME) + b"\tat", end="limit"))

    _, (rest, whole) = taken(FileChunk(lines(FRAME, FIRST), is_first=False, cut=result.cut))

    assert "2/2" == rest.fields[PART]
    assert {} == whole.fields


def test_a_line_that_goes_on_through_a_whole_chunk_keeps_counting_its_parts():
    first, _ = taken(FileChunk(f"{SECOND} one two".encode(), end="limit"))

    second, (middle,) = taken(FileChunk(b"two three four", is_first=False, end="limit", cut=first.cut))

    assert "2/?" == middle.fields[PART]
    assert 2 == second.cut.parts


def test_an_unfinished_row_of_a_table_is_left_whole():
    complete = lines("time,message", "2026-11-24T07:00:00Z,first")

    result, records = taken(FileChunk(lines('2026-11-24T07:00:01Z,"open'), complete, is_first=False, end="open"))

    assert 0 == result.taken
    assert [] == records


def test_the_fields_of_a_chunk_belong_to_each_of_its_records_and_to_no_other():
    _, records = read(FileChunk(lines(*[FIRST] * 30), fields={PATH: "a"}), FileChunk(lines(FIRST), fields={PATH: "b"}))

    assert ["a"] * 30 + ["b"] == [record.shared[PATH] for record in records]
    assert 31 == len({record.key for record in records})


def test_a_crash_at_the_start_of_a_later_chunk_of_a_dated_log_is_one_record():
    crash = "panic: no\n\ngoroutine 1 [running]:\nmain.main()"

    assert [crash] == texts(taken(FileChunk(lines(crash), lines(FIRST), is_first=False))[1])


def test_the_rest_of_a_cut_line_keeps_its_time_although_it_starts_like_a_dated_line():
    result, (start,) = taken(FileChunk(f"{SECOND} one two".encode(), end="limit"))

    _, (rest, *_) = taken(FileChunk(lines(*[FIRST] * 10), is_first=False, cut=result.cut))

    assert start.time == rest.time


def test_backlog_from_before_the_given_time_is_left_out():
    body = msgspec.json.encode(CollectRequest("0" * 32, [FileChunk(lines(OLD, FIRST))]))
    reader = ChunkReader(body, Timestamps(), {}, since_ns=(NOW_MS - 86_400_000) * 10**6)

    (batch,) = parts_of(reader, Filters())

    assert [FIRST] == batch.texts


@pytest.mark.parametrize(
    "chunk",
    [
        FileChunk(lines(OLD, FIRST)),
        FileChunk(lines(FIRST), backlog=0),
        FileChunk(lines("", FIRST), backlog=1),
        FileChunk(lines(OLD, FIRST), backlog=1_000, is_history=False),
    ],
    ids=["no backlog given", "none", "only blank", "ended before"],
)
def test_only_a_chunk_that_began_in_the_history_ends_it(chunk):
    assert not taken(chunk)[0].ends_history


def test_a_job_in_a_collected_line_is_no_label():
    assert taken(FileChunk(lines('{"msg":"a","job":"web"}')))[1][0].has_job_of_line


def test_entries_are_those_of_the_journal_if_any_is_json_and_none_is_left_of_a_closed_chunk():
    result, records = taken(FileChunk(entries=(b'{"MESSAGE":"a"}', OLD.encode() + b"\r\n\0")))

    assert ["a", OLD] == texts(records)
    assert records[1].time
    assert msgspec.UNSET is result.left


@pytest.mark.parametrize("start", [b"\x1f\x8b\x08", b"LPKSHHRH"])
def test_a_later_chunk_is_refused_for_the_signature_in_its_head(start):
    result, records = taken(FileChunk(lines(FIRST), start, is_first=False))

    assert result.refused
    assert [] == records


def test_utf_16_is_no_binary_file_and_has_no_carriage_returns_in_its_characters():
    text = "čeká Dvořák"

    assert [text] == texts(taken(FileChunk(text.encode("utf-16")))[1])


@pytest.mark.parametrize("head", [b"10%\r20%\n", b"10%\r"])
def test_a_carriage_return_ends_lines_only_if_the_head_shows_no_other_line_end(head):
    assert ["30%\r40%"] == texts(taken(FileChunk(b"30%\r40%\n", head, is_first=False))[1])


def test_the_head_of_a_first_chunk_is_not_read_twice():
    data = lines("time,message", "2026-11-24T07:00:00Z,first")

    assert ["first"] == texts(taken(FileChunk(data, data))[1])


def test_a_later_chunk_without_a_head_is_no_table():
    data = lines("time,message", "2026-11-24T07:00:00Z,first")

    assert 2 == len(taken(FileChunk(data, is_first=False))[1])


@pytest.mark.parametrize(
    ("head", "host", "is_host"),
    [
        ([FIRST, "Nov 24 07:00:00 pluto cron[7]: ran"], "pluto", True),
        ([FIRST, "Nov 24 07:00:00 pluto cron[7]: ran"], "venus7", False),
        (["Nov 24 07:00:00 pluto cron[7]: ran", FIRST], "venus7", True),
    ],
)
def test_any_line_of_the_head_shows_its_own_host_and_the_first_shows_a_file_of_syslog(head, host, is_host):
    data = lines(f"Nov 24 07:00:01 {host} billing invoice sent")

    _, (record,) = taken(FileChunk(data, lines(*head), is_first=False))

    assert is_host == ("host" in record.fields)


def test_the_first_line_of_a_first_chunk_shows_a_file_of_syslog():
    data = lines("Nov 24 07:00:00 pluto cron[7]: ran", "Nov 24 07:00:01 venus7 billing invoice sent")

    assert "venus7" == taken(FileChunk(data))[1][1].fields["host"]


def test_a_quoted_cell_waits_for_its_end_although_its_lines_are_json():
    head = lines("time,message", "2026-11-24T07:00:00Z,first")
    row = lines("2026-11-24T07:00:01Z,second")
    data = row + lines('2026-11-24T07:00:02Z,"open', *['{""msg"":1}'] * 30)

    result, records = taken(FileChunk(data, head, is_first=False, end="open"))

    assert ["second"] == texts(records)
    assert len(row) == result.taken


def test_a_row_stays_whole_although_the_backlog_ends_in_it():
    start = lines("time,message", '2026-11-24T07:00:00Z,"a')

    assert ["a\nb"] == texts(taken(FileChunk(start + b'b"\n', backlog=len(start)))[1])


@pytest.mark.parametrize(
    ("before", "last"),
    [
        ([FIRST] * 20, [SECOND, FRAME]),
        (['{"msg":"a"}'] * 30 + [FIRST], [SECOND, FRAME]),
        ([FIRST] * 20, [SECOND, *["detail"] * 20]),
        (["plain"] * 20, ["failed", *[FRAME] * 3]),
        ([FIRST] * 20, [SECOND, *[f"  {FIRST}"] * 20]),
        ([], ["2026-11-24T07:00:00Z stderr F failed", *[f"2026-11-24T07:00:00Z stderr F {FRAME}"] * 20]),
    ],
    ids=["dated", "json", "flat", "undated", "indented times", "container"],
)
def test_exactly_the_last_entry_of_many_is_left(before, last):
    result, records = taken(FileChunk(lines(*before, *last), end="open"))

    assert len(lines(*before)) == result.taken
    assert len(before) == len(records)


def test_nothing_is_left_after_a_record_that_nothing_can_continue():
    data = lines(FIRST, '{"msg":"a"}')

    assert len(data) == taken(FileChunk(data, end="open"))[0].taken


def test_a_cut_line_leaves_some_text_for_its_last_part():
    data = f"{SECOND} one two   ".encode()

    result, _ = taken(FileChunk(data, end="limit"))

    assert b"two" == data[result.taken :].strip()


def test_a_dropped_trace_that_goes_on_in_a_long_line_is_dropped_to_the_end_of_that_line():
    result, _ = taken(FileChunk(lines(SECOND, FRAME, FRAME) + b"\tat", end="limit"))
    cut = msgspec.structs.replace(result.cut, is_dropped=True)

    middle, _ = taken(FileChunk(b"\tat one two three", is_first=False, end="limit", cut=cut))

    assert [FIRST] == texts(taken(FileChunk(lines("three", FIRST), is_first=False, cut=middle.cut))[1])


def test_a_long_trace_becomes_the_parts_of_one_record():
    frame = f"\tat {'a' * 20_000}(A.java:1)"
    printed = [
        json.dumps({"MESSAGE": text, "__REALTIME_TIMESTAMP": "1795507100000000", "_STREAM_ID": "a"}).encode()
        for text in ("ERROR failed", *[f"\tat A.b(A.java:1) {frame}"] * 4)
    ]

    for chunk in (FileChunk(lines(SECOND, *[frame] * 4)), FileChunk(entries=tuple(printed))):
        assert ["1/2", "2/2"] == [record.fields.get(PART) for record in taken(chunk)[1]]


def test_a_mask_does_not_change_a_key_that_it_matches_by_chance():
    chunk = FileChunk(lines("card 000000"))

    _, (plain,) = read(chunk)
    _, (masked,) = read(chunk, masks=("0{6}",))

    assert "000000" not in masked.text
    assert plain.key == masked.key


def test_a_short_chunk_of_a_topic_with_masks_is_cut_in_its_middle():
    reader, _ = read(FileChunk(b"word " * 20, end="limit"), masks=("pin",))

    assert 50 == reader.results[0].taken


def test_the_end_of_a_dropped_record_leaves_no_cut():
    result, _ = taken(FileChunk(f"{SECOND} one two three".encode(), end="limit"))
    cut = msgspec.structs.replace(result.cut, is_dropped=True)

    last, records = taken(FileChunk(lines("three"), is_first=False, cut=cut))

    assert [] == records
    assert not last.cut


def test_a_piece_of_docker_waits_for_its_rest_although_much_json_follows():
    piece = json.dumps({"log": "a" * DOCKER_PIECE, "stream": "stderr"}, separators=",:")
    others = [json.dumps({"msg": "a" * (DOCKER_PIECE // 20)})] * 30

    _, records = taken(FileChunk(lines(piece, *others), end="open"))

    assert not any("stream" in record.fields for record in records)
