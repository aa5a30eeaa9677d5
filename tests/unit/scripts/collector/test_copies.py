"""What the collector concludes from the content, name and times of one file: whether it is a copy, and is wanted."""

import gzip
import os
from pathlib import Path

import pytest

from scripts.client.collector import copies
from scripts.client.collector.content import COMPARED_BYTES, OpenFile
from scripts.client.collector.first_use import FirstUse
from scripts.client.collector.listing import Name
from scripts.client.collector.streams import Stream
from tests.unit.scripts.collector.fakes import MemoryState

SECOND_NS = 10**9
STEPS = b"".join(b"step %03d is done\n" % number for number in range(100))  # no times, so the bytes prove nothing
FEWER_STEPS, MORE_STEPS = STEPS[:1_530], STEPS + b"finished\n"
BEGAN_S, WRITTEN_S = 1_000, 2_000  # the first and the last write to the log app.log


@pytest.fixture
def opened(tmp_path):
    """Makes and opens a file. Each has a new inode, even if its name is taken."""
    files = []

    def open_file(name, data, written_s=WRITTEN_S, *, pattern="*", is_matched=True):
        path = tmp_path / name
        path.unlink(missing_ok=True)
        path.write_bytes(data)
        os.utime(path, (written_s, written_s))
        files.append(OpenFile(os.open(path, os.O_RDONLY), Name(str(path), str(path), pattern, is_matched), 0.0))
        return files[-1]

    yield open_file
    for file in files:
        file.close()


def stream_in(file):
    stream = Stream(file.name.path, 0, "", 0, path=file.name.path, identity=file.identity, version=file.version)
    stream.first_mtime_ns = BEGAN_S * SECOND_NS
    assert stream.grow_with(file)
    return stream


def overwrite(file, data):
    Path(file.name.path).write_bytes(data)
    os.utime(file.name.path, (WRITTEN_S + 1, WRITTEN_S + 1))
    assert file.refresh(0.0)


@pytest.mark.parametrize(
    ("name", "data", "written_s", "is_compared", "is_proven"),
    [
        pytest.param("app.log.1", STEPS, WRITTEN_S, True, True, id="equal"),
        pytest.param("app.log.1", STEPS, WRITTEN_S, False, False, id="equal in the samples only"),
        pytest.param("app.log.1", STEPS, WRITTEN_S - 1, True, False, id="whole before the last write"),
        pytest.param("app.log.1", MORE_STEPS, WRITTEN_S, True, False, id="longer"),
        pytest.param("web.log.1", STEPS, WRITTEN_S, True, False, id="of another log"),
        pytest.param("app.log.1", FEWER_STEPS, BEGAN_S, False, True, id="shorter"),
        pytest.param("app.log.1", FEWER_STEPS, BEGAN_S - 1, True, False, id="older than the log"),
        pytest.param("app.log.1", FEWER_STEPS, WRITTEN_S + 60, False, True, id="from a slow rotation"),
        pytest.param("app.log.1", FEWER_STEPS, WRITTEN_S + 61, False, False, id="from a later run"),
        pytest.param("app.log.1", FEWER_STEPS, WRITTEN_S + 61, True, True, id="a later backup"),
        pytest.param("app.log.1", STEPS[:170], WRITTEN_S, True, False, id="only a banner"),
    ],
)
def test_a_copy_without_times_needs_a_fitting_name_length_and_age(
    opened, name, data, written_s, is_compared, is_proven
):
    stream = stream_in(opened("app.log", STEPS))
    assert is_proven == copies.is_proven(opened(name, data, written_s), stream, is_compared=is_compared)


@pytest.mark.parametrize(
    ("name", "data", "later_s", "fate", "continues"),
    [
        ("app.log.1", STEPS, 1, "deleted", True),
        ("app.log.1", FEWER_STEPS, 1, "deleted", False),
        ("app.log.1", STEPS, -5, "deleted", True),
        ("app.log.1", STEPS, -6, "deleted", False),
        ("app.log.1", STEPS, 1, "deleted long ago", False),
        ("next.log", STEPS, 1, "deleted", False),
        ("next.log", STEPS, 0, "deleted long ago", True),
        ("next.log", MORE_STEPS, 0, "deleted", False),
        ("next.log", STEPS, 1, "truncated", True),
        ("app.log", STEPS, 1, "deleted", True),
        ("app.log", MORE_STEPS, 1, "truncated", False),
        ("app.log", STEPS, 0, "truncated long ago", False),
    ],
    ids=lambda value: f"{len(value)} bytes" if isinstance(value, bytes) else None,
)
def test_a_log_without_times_continues_only_where_a_rotation_may_have_put_it(
    opened, name, data, later_s, fate, continues
):
    """Any other equal file is the next run of a job, whose lines must be stored again."""
    stream = stream_in(opened("app.log", STEPS))
    if "truncated" in fate:
        stream.note_truncation()
    if "long ago" in fate:
        stream.gone_at = WRITTEN_S
    assert continues == copies.continues(opened(name, data, WRITTEN_S + later_s), stream)


@pytest.mark.parametrize(("data", "more"), [(b"done\n", b""), (b"ok\n" * 400, b"ok\n")], ids=["short", "repetitive"])
def test_a_new_file_with_the_same_trivial_lines_is_a_new_log(opened, data, more):
    stream = stream_in(opened("app.log", data))
    assert not copies.continues(opened("app.log", data + more, WRITTEN_S + 1), stream)


def test_a_file_that_was_empty_for_long_is_a_log_of_its_own_until_it_is_truncated(opened):
    stream = stream_in(opened("app.log", STEPS))
    stream.note_truncation()
    errors = opened("error.log", b"")
    errors.refresh(10.0)
    overwrite(errors, STEPS)
    assert not copies.continues(errors, stream)
    overwrite(errors, b"")
    overwrite(errors, STEPS)
    assert copies.continues(errors, stream)


@pytest.mark.parametrize(
    ("name", "data", "is_copy"),
    [("app.log.1", STEPS[:170], True), ("web.log", STEPS[:170], False), ("app.log.1", b"other\n", False)],
    ids=["rotated", "another log", "other content"],
)
def test_a_short_copy_has_the_first_lines_and_a_rotated_name(opened, name, data, is_copy):
    stream = stream_in(opened("app.log", STEPS))
    stream.note_truncation()
    assert is_copy == copies.is_short_copy(opened(name, data), stream)


@pytest.mark.parametrize(
    ("name", "is_newer", "is_trusted"), [("app.prev", True, True), ("secrets", True, False), ("app.prev", False, False)]
)
def test_an_unlisted_file_is_read_further_only_if_it_is_newer_and_named_like_the_log(
    opened, name, is_newer, is_trusted
):
    stream = stream_in(opened("app.log", STEPS))
    file = opened(name, MORE_STEPS, pattern="", is_matched=False)
    file.birth_ns = stream.first_mtime_ns + (1 if is_newer else 0)
    assert is_trusted == copies.is_trusted(file, stream)


def test_of_two_logs_that_fit_a_copy_the_longer_one_gets_it(opened):
    short, long = stream_in(opened("a.log", FEWER_STEPS)), stream_in(opened("b.log", STEPS))
    copy = opened("copy", MORE_STEPS)
    assert copies.rank(copy, long) > copies.rank(copy, short)


@pytest.mark.parametrize(
    ("name", "data", "waits_s"),
    [
        ("b.log", b"done\n", 5),
        ("b.log", b"half a li", 60),
        ("b.log", STEPS[:1_023] + b"\n", 60),
        ("a.log.1", b"done\n", 60),
        ("a.log.1", b"ok\n" * 9, 5),
    ],
    ids=["short", "unfinished", "long", "rotated", "repetitive"],
)
def test_only_a_likely_copy_waits_a_minute_for_its_rotation(opened, name, data, waits_s):
    assert waits_s == copies.rotation_timeout_s(opened(name, data))


def test_files_are_compared_in_their_whole_start_and_at_their_end(opened):
    data = b"x" * (COMPARED_BYTES + 2_000)
    file = opened("a", data)
    assert file.starts_with(opened("b", data[:-1]))
    assert not file.starts_with(opened("b", data[:-1] + b"y"))
    assert not file.starts_with(opened("b", data[:100_000] + b"y" + data[100_001:]))


def test_an_archive_is_read_at_any_offset_in_any_order(opened):
    file = opened("a.gz", gzip.compress(STEPS))
    assert STEPS[100:110] == file.read(100, 10)
    assert STEPS[5:15] == file.read(5, 10)
    assert len(STEPS) == file.length()
    assert STEPS[-3:] == file.read(len(STEPS) - 3, 10)


@pytest.mark.parametrize(
    "data", [b"S" + STEPS[1:], STEPS[:-2] + b"!\n", STEPS[:-2] + b"!\nmore\n", FEWER_STEPS], ids=range(4)
)
def test_a_file_that_is_overwritten_no_longer_holds_its_stream_whatever_its_length(opened, data):
    stream = stream_in(file := opened("app.log", STEPS))
    overwrite(file, data)
    assert not stream.grow_with(file)
    assert len(STEPS) == stream.length


def test_a_long_log_is_told_from_another_by_samples_of_its_earlier_parts(opened):
    data = STEPS * 6
    stream = stream_in(file := opened("app.log", data))
    for count in range(1, 6):
        overwrite(file, data + b"line\n" * count)
        assert stream.grow_with(file)
    assert stream.agrees_with(opened("short", data[:8_192]))
    assert not stream.agrees_with(opened("other", data[:8_191] + b"!"))


def test_a_stream_that_is_shortened_to_a_copy_is_all_in_that_copy(opened):
    stream, copy = stream_in(opened("app.log", STEPS)), opened("app.log.1", FEWER_STEPS)
    stream.offset = len(STEPS)
    assert not stream.is_all_in(copy)
    stream.shorten_to(copy)
    assert stream.is_all_in(copy)
    assert 0 == stream.unsent_bytes


def test_an_archive_that_has_changed_is_read_again(opened):
    stream = stream_in(file := opened("app.log.gz", gzip.compress(STEPS)))
    stream.is_compressed = True
    assert stream.is_archived_in(file)
    overwrite(file, gzip.compress(MORE_STEPS))
    assert not stream.is_archived_in(file)


@pytest.mark.parametrize(
    ("idle_s", "unseen_s", "is_moved", "is_in_doubt"),
    [(9, 1, False, True), (10, 1, False, False), (99, 100, False, True), (0, 100, True, False)],
)
def test_only_a_log_that_was_in_use_may_have_lost_unseen_lines(idle_s, unseen_s, is_moved, is_in_doubt):
    stream = Stream("app.log", 0, "", 0, is_moved=is_moved)
    assert is_in_doubt == stream.may_have_unseen_lines(idle_s, unseen_s, recent_s=10)


def after_restart(*, last_scan_s=0, earlier_patterns=()):
    """The pattern `*` was first used at 3,000 s, for the lines since 2,000 s."""
    used_ns = dict(earlier_patterns) | {"*": 3_000 * SECOND_NS}
    return FirstUse(
        ["*"], {"*": 9_000}, MemoryState({"patterns": used_ns, "since": {"*": 2_000}}), last_scan_s * SECOND_NS
    )


def born(file, time_s):
    file.birth_ns = time_s * SECOND_NS
    file.earliest_ns = min(file.birth_ns, file.mtime_ns)
    return file


@pytest.mark.parametrize(
    ("written_s", "born_s", "offset"),
    [(1_999, 1_000, 4), (2_000, 1_000, 0), (1_999, 3_001, 0)],
    ids=["older", "recent", "put here later"],
)
def test_since_skips_the_whole_lines_of_an_old_file_that_was_there_at_the_first_start(
    opened, written_s, born_s, offset
):
    assert offset == after_restart().first_offset(born(opened("a.log", b"old\nunfinis", written_s), born_s))


def test_since_skips_nothing_that_was_written_after_a_truncation(opened):
    file = born(opened("a.log", b"old\n", 1_000), 1_000)
    overwrite(file, b"")
    overwrite(file, b"new\n")
    assert 0 == FirstUse(["*"], {"*": 10**10}, MemoryState(), 0).first_offset(file)


@pytest.mark.parametrize(("written_s", "is_unwanted"), [(1_999, True), (2_000, False)])
def test_an_archive_from_before_since_is_unwanted_even_if_it_was_made_later(opened, written_s, is_unwanted):
    assert is_unwanted == after_restart().is_unwanted(born(opened("a.gz", gzip.compress(STEPS), written_s), 4_000))


@pytest.mark.parametrize(("born_s", "offset"), [(1_499, 4), (1_500, 0)])
def test_a_file_that_an_earlier_pattern_would_have_read_is_wanted_if_it_came_after_the_last_run(
    opened, tmp_path, born_s, offset
):
    first_use = after_restart(last_scan_s=1_500, earlier_patterns={f"{tmp_path}/a*": 1})
    assert offset == first_use.first_offset(born(opened("a.log", b"old\n", 1_600), born_s))


def test_an_archive_is_a_backlog_if_the_first_listing_finds_it_whatever_its_time(opened):
    first_use, archive = FirstUse(["*"], {}, MemoryState(), 0), opened("a.gz", gzip.compress(STEPS), 4 * 10**9)
    assert first_use.is_backlog(archive)
    first_use.end_first_listing()
    assert not first_use.is_backlog(archive)
