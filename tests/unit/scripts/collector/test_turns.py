"""Which files scripts.collector.file_source puts into a batch, without a server."""

import base64
import bz2
import gzip
import json
import lzma
import os
import zlib
from contextlib import closing
from functools import partial

import pytest

from scripts.collector.plain_or_compressed_reader import COMPARED_BYTES, OpenFile
from scripts.collector.source_interface import Batch
from tests.unit.scripts.collector.tracked import TrackedFolder


@pytest.fixture
def files_of(tmp_path):
    """Makes the source for some texts by file name, each with a pattern of its own. The first is the oldest."""

    def make(texts, queries=(), **options):
        for time_s, (name, text) in enumerate(texts.items(), 1):
            os.utime(logs.write(text if isinstance(text, bytes) else text.encode(), name), (time_s, time_s))
        by_pattern = {str(tmp_path / name): query for name, query in dict(queries).items()}
        logs.start(*texts, is_first=True, queries=by_pattern, **options)
        return logs

    with closing(TrackedFolder(tmp_path)) as logs:
        yield make


def take(files, most_bytes=10_000):
    """Store a batch, and return the first letter of each of its chunks."""
    batch = files.read(most_bytes)
    texts = [base64.b64decode(chunk["data"]).decode() for chunk in batch.chunks]
    files.acknowledge(batch, [{"taken": len(text)} for text in texts])
    return "".join(text[0] for text in texts)


def test_busy_logs_take_turns_and_only_the_first_chunk_is_a_part_of_a_file(files_of):
    files = files_of({"a": "a" * 1_500, "b": "b" * 1_500}).files
    assert ["a", "b", "a", "b"] == [take(files, 600) for _ in range(4)]
    assert 600 == files.backlog_bytes()


def test_a_batch_has_one_query_string_and_none_that_is_refused(files_of):
    files = files_of({name: name for name in "abcd"}, {"a": "x", "b": "y", "c": "z", "d": "y"}).files
    batch = files.read(10_000, {"x"})
    assert "y" == batch.query == files.query_for(batch)
    assert [b"b", b"d"] == [base64.b64decode(chunk["data"]) for chunk in batch.chunks]


def test_a_log_that_keeps_growing_is_drained_with_what_it_had_at_first(files_of, tmp_path):
    files = files_of({"a": "a\n"}).files
    assert not files.is_drained()
    take(files)
    (tmp_path / "a").write_text("a\nmore\n")
    files.poll(is_sending=False)
    assert files.backlog_bytes()
    assert files.is_drained()


def test_bytes_that_replace_a_file_since_the_last_poll_are_not_sent_as_its_own(files_of, tmp_path):
    files = files_of({"a": "a\n"}).files
    (tmp_path / "a").write_text("other\n")
    assert files.read(10_000) is None


def test_an_unreadable_file_is_reported_and_holds_up_no_other(files_of, monkeypatch):
    def read(file, *place):
        if file.name.path.endswith("/a"):
            raise OSError("stale")
        return original(file, *place)

    made, original = files_of({"a": "a", "b": "b"}), OpenFile.read
    monkeypatch.setattr(OpenFile, "read", read)
    assert "b" == take(made.files)
    assert made.reports.has_failures
    assert made.files.is_drained()


def test_a_file_that_a_server_refuses_is_reported_and_not_sent_again(files_of):
    made = files_of({"a": "a" * 1_000})
    made.files.acknowledge(made.files.read(300), [{"taken": 0, "refused": "it is no text"}])
    assert made.reports.has_failures
    assert made.files.read(300) is None


@pytest.mark.parametrize(
    ("text", "quiet_s", "follows", "end"),
    [
        ("a\n", 0.5, True, "open"),
        ("a\n", 1, True, "pause"),
        ("a", 4, True, "open"),
        ("a", 5, True, "pause"),
        ("a", 299, True, "pause"),
        ("a", 300, True, "close"),
        ("a", 5, False, "close"),
    ],
)
def test_the_end_of_a_file_becomes_more_final_the_longer_it_is_quiet(files_of, text, quiet_s, follows, end):
    made = files_of({"a": text}, follows=follows)
    [file] = made.tracker.stream_of
    file.written_s = made.clock.now_s - quiet_s
    assert end == made.files.read(10_000).chunks[0]["end"]


def test_a_chunk_has_fewer_bytes_if_its_lines_are_tiny(files_of):
    [chunk] = files_of({"a": "a\n" * 100}).files.read(400).chunks
    assert b"a\n" * 25 == base64.b64decode(chunk["data"])
    assert "limit" == chunk["end"]


def test_the_oldest_file_goes_first(files_of):
    assert "ba" == take(files_of({"b": "b", "a": "a"}).files)


def test_a_collector_is_not_drained_while_it_searches_for_a_copy(files_of, tmp_path):
    made = files_of({"a": "a\n"})
    take(made.files)
    (tmp_path / "a").write_text("")
    made.poll(0)
    assert not made.files.is_drained()
    made.poll(2)
    assert made.files.is_drained()


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_file_that_becomes_unreadable_is_retried_unless_it_is_gone(files_of, tmp_path, monkeypatch, is_deleted):
    def fail(*_):
        raise OSError("stale")

    made = files_of({"a": "a\n"})
    if is_deleted:
        (tmp_path / "a").unlink()
        made.poll(0)
    with monkeypatch.context() as broken:
        broken.setattr(OpenFile, "refresh", fail)
        made.poll(0)
    assert made.reports.has_failures
    assert is_deleted != bool(made.files.read(10_000))


def test_a_log_that_returns_after_it_was_given_up_continues_and_is_searched_for_again(files_of, tmp_path):
    made = files_of({"a": "a\n"})
    take(made.files)
    [stream] = made.tracker.streams
    (tmp_path / "a").rename(tmp_path / "away")
    for _ in range(2):
        made.poll(5)
    assert stream.gone_at
    (tmp_path / "away").rename(tmp_path / "a")
    made.poll(0)
    assert [stream] == list(made.tracker.stream_of.values())
    assert not stream.gone_at
    assert not stream.is_finished


def test_a_loss_is_counted_only_when_no_request_may_have_its_bytes(files_of, tmp_path):
    made = files_of({"a": "a\n"})
    batch = made.files.read(10_000)
    (tmp_path / "a").write_text("")
    for _ in range(2):
        made.poll(5, is_sending=True)
    made.files.acknowledge(batch, [{"taken": 2}])
    made.poll(0)
    assert not made.reports.has_failures


def test_three_busy_logs_take_turns_in_a_fixed_order(files_of):
    files = files_of({name: name * 2_000 for name in "abc"}).files
    assert "abcabca" == "".join(take(files, 600) for _ in range(7))


@pytest.mark.parametrize(("most_bytes", "expected"), [(635, "a"), (636, "ab"), (1_171, "ab"), (1_172, "abc")])
def test_a_further_file_joins_a_batch_only_if_it_fits_beside_the_heads_and_fields(files_of, most_bytes, expected):
    """Each chunk costs its 100 bytes, its head in Base64, and 300 bytes for its fields."""
    files = files_of({name: name * 100 for name in "abc"}).files
    assert expected == take(files, most_bytes)


def test_a_chunk_has_the_first_lines_of_its_file_and_says_what_was_there_at_the_start(files_of):
    made = files_of({"a": "old\n" * 20})
    made.write(b"new\n", "a")
    made.poll(0)
    batch = made.files.read(10_000)
    [first] = batch.chunks
    assert first["is_first"]
    assert first["is_history"]
    assert 80 == first["backlog"]
    made.files.acknowledge(batch, [{"taken": 30, "ends_history": True, "cut": {"part": 1}}])
    made.start("a")
    [second] = made.files.read(10_000).chunks
    assert b"old\n" * 12 == base64.b64decode(second["head"])
    assert not second["is_first"]
    assert not second["is_history"]
    assert 50 == second["backlog"]
    assert {"part": 1} == second["cut"]


def test_a_rest_that_a_server_has_left_is_offered_again_only_when_it_changes_and_keeps_its_cut(files_of):
    made = files_of({"a": "abc"})
    made.files.acknowledge(made.files.read(1_000), [{"taken": 1, "cut": "rest"}])
    assert made.files.read(1_000) is None
    made.write(b"d", "a")
    made.poll(0)
    made.files.acknowledge(made.files.read(1_000), [{"taken": 0}])
    assert made.files.read(1_000) is None
    made.poll(5)
    [chunk] = made.files.read(1_000).chunks
    assert b"bcd" == base64.b64decode(chunk["data"])
    assert "rest" == chunk["cut"]


@pytest.mark.parametrize(("name", "end"), [("a", "pause"), ("a.1", "close"), ("away", "close")])
def test_the_unfinished_line_of_a_rotated_file_is_complete_after_five_seconds(files_of, name, end):
    made = files_of({"a": "a"})
    made.write(b"b", "a").rename(made.folder / name)
    made.poll(0, 5)
    assert end == made.files.read(1_000).chunks[0]["end"]


def test_an_archive_is_read_to_its_end_before_the_next_but_plain_logs_keep_their_turns(files_of):
    files = files_of({"a": gzip.compress(b"a" * 1_500), "b": gzip.compress(b"b" * 1_500), "c": "c" * 1_500}).files
    assert "acacabcbb" == "".join(take(files, 600) for _ in range(9))


def test_an_archive_is_a_backlog_in_its_whole_length_and_has_a_head_that_fits_the_request(files_of):
    [chunk] = files_of({"a": gzip.compress(b"a" * 1_500)}).files.read(600).chunks
    assert 1_500 == chunk["backlog"]
    assert b"a" * 600 == base64.b64decode(chunk["head"])


def test_a_collector_is_not_drained_while_any_log_lacks_lines_from_the_first_call(files_of):
    made = files_of({"a": "a\n", "b": "b\n"}, {"b": "refused"})
    assert not made.files.is_drained()
    made.files.acknowledge(made.files.read(1_000, {"refused"}), [{"taken": 2}])
    made.write(b"more\n", "a")
    made.poll(0)
    assert not made.files.is_drained()


def test_a_saved_request_may_name_a_file_that_is_forgotten(files_of):
    files = files_of({"a": "a\n"}, {"a": "x"}).files
    batch = files.read(1_000)
    saved = Batch(batch.chunks * 2, ["forgotten", *batch.position])
    assert "" == files.query_for(saved)
    files.acknowledge(saved, [{"taken": 2}] * 2)
    assert 0 == files.backlog_bytes()


def test_the_lines_of_a_renamed_container_get_its_new_name(files_of, tmp_path):
    made = files_of({"abc/abc-json.log": "a\n"})
    (tmp_path / "abc/config.v2.json").write_text(json.dumps({"Name": "/shop"}))
    assert "shop" == made.files.read(1_000).chunks[0]["fields"]["container_name"]


@pytest.mark.parametrize(
    ("suffix", "compress"), [("gz", gzip.compress), ("bz2", bz2.compress), ("xz", partial(lzma.compress, preset=0))]
)
@pytest.mark.parametrize("size", [2**20, 2**20 + 5])
def test_an_archive_is_decompressed_once_to_measure_it_and_once_to_send_it(
    files_of, monkeypatch, suffix, compress, size
):
    """The work does not depend on where the last power of two lies, at which the collector takes a sample."""
    text = b"".join(b"line %d%s\n" % (number, b"." * 200) for number in range(5_100))[:size]  # Runs compress quickly.
    assert size == len(text)
    decompressed, blocks = OpenFile._decompressed, []
    monkeypatch.setattr(OpenFile, "_decompressed", lambda file: (blocks.append(b) or b for b in decompressed(file)))
    logs = files_of({f"a.{suffix}": compress(text)})

    sent = b""
    while batch := logs.files.read(200_000):
        data = base64.b64decode(batch.chunks[0]["data"])
        logs.files.acknowledge(batch, [{"taken": len(data)}])
        sent += data

    assert text == sent
    assert sum(map(len, blocks)) <= 2 * size + 2 * COMPARED_BYTES
    (stream,) = logs.tracker.streams
    assert [zlib.crc32(text[start:end]) for start, end, _ in stream.marks] == [mark.checksum for mark in stream.marks]
