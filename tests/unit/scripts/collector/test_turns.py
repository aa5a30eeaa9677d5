"""Which files scripts.client.collector.files puts into a batch, without a server."""

import base64
import os
from types import SimpleNamespace

import pytest

from scripts.client.collector.content import OpenFile
from scripts.client.collector.files import Files
from scripts.client.collector.reports import Reports
from scripts.client.collector.rotation import Tracker
from tests.unit.scripts.collector.fakes import MemoryState, MovedClock


@pytest.fixture
def files_of(tmp_path):
    """Makes the source for some texts by file name, each with a pattern of its own. The first is the oldest."""
    opened = []

    def make(texts, queries=(), **options):
        for time_s, (name, text) in enumerate(texts.items(), 1):
            (tmp_path / name).write_text(text)
            os.utime(tmp_path / name, (time_s, time_s))
        state, clock = MemoryState(), MovedClock()
        state.folder, reports = tmp_path / "state", Reports(state)
        tracker = Tracker([str(tmp_path / name) for name in texts], [], state, reports, clock)
        by_pattern = {str(tmp_path / name): query for name, query in dict(queries).items()}
        opened.append(files := Files(tracker, reports, clock, queries=by_pattern, **options))
        files.poll(is_sending=False)
        return SimpleNamespace(files=files, tracker=tracker, reports=reports, clock=clock)

    yield make
    for files in opened:
        files.close()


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
    made.files.poll(is_sending=False)
    assert not made.files.is_drained()
    made.clock.now_s += 2
    made.files.poll(is_sending=False)
    assert made.files.is_drained()


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_file_that_becomes_unreadable_is_retried_unless_it_is_gone(files_of, tmp_path, monkeypatch, is_deleted):
    def fail(*_):
        raise OSError("stale")

    made = files_of({"a": "a\n"})
    if is_deleted:
        (tmp_path / "a").unlink()
        made.files.poll(is_sending=False)
    with monkeypatch.context() as broken:
        broken.setattr(OpenFile, "refresh", fail)
        made.files.poll(is_sending=False)
    assert made.reports.has_failures
    assert is_deleted != bool(made.files.read(10_000))


def test_a_log_that_returns_after_it_was_given_up_continues_and_is_searched_for_again(files_of, tmp_path):
    made = files_of({"a": "a\n"})
    take(made.files)
    [stream] = made.tracker.streams
    (tmp_path / "a").rename(tmp_path / "away")
    for _ in range(2):
        made.clock.now_s += 5
        made.files.poll(is_sending=False)
    assert stream.gone_at
    (tmp_path / "away").rename(tmp_path / "a")
    made.files.poll(is_sending=False)
    assert [stream] == list(made.tracker.stream_of.values())
    assert not stream.gone_at
    assert not stream.is_finished


def test_a_loss_is_counted_only_when_no_request_may_have_its_bytes(files_of, tmp_path):
    made = files_of({"a": "a\n"})
    batch = made.files.read(10_000)
    (tmp_path / "a").write_text("")
    for _ in range(2):
        made.clock.now_s += 5
        made.files.poll(is_sending=True)
    made.files.acknowledge(batch, [{"taken": 2}])
    made.files.poll(is_sending=False)
    assert not made.reports.has_failures
