"""What the collector concludes from the content, name and times of one file: whether it is a copy, and is wanted."""

import bz2
import gzip
import lzma
import os
from pathlib import Path

import pytest

from scripts.collector import copy_detection
from scripts.collector.file_streams import Stream
from scripts.collector.known_file_streams import Catalog
from scripts.collector.plain_or_compressed_reader import COMPARED_BYTES, prefix_bytes
from scripts.collector.preexisting_lines import FirstUse
from tests.unit.scripts.collector.fakes import MemoryState
from tests.unit.scripts.collector.tracked import STEPS, WRITTEN_S, timed

SECOND_NS = 10**9
FEWER_STEPS, MORE_STEPS = STEPS[:1_530], STEPS + b"finished\n"
BEGAN_S = 1_000  # the first write to the log app.log; the last is at WRITTEN_S


def stream_in(file):
    stream = Stream(file.name.path, 0, "", 0, path=file.name.path, identity=file.identity, version=file.version)
    stream.first_mtime_ns = BEGAN_S * SECOND_NS
    assert stream.grow_with(file)
    return stream


def is_continued(file, stream):
    (catalog := Catalog(MemoryState())).save(stream)
    return stream in copy_detection.originals_of(file, catalog) and copy_detection.continues(file, stream)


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
    assert is_proven == copy_detection.is_proven(opened(name, data, written_s), stream, is_compared=is_compared)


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
        ("app-1.log", STEPS, 1, "truncated", True),
        ("app.log", STEPS, 1, "deleted", False),
        ("app.log", MORE_STEPS, 1, "truncated", False),
        ("app.log", STEPS, 1, "truncated long ago", False),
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
    assert continues == is_continued(opened(name, data, WRITTEN_S + later_s), stream)


@pytest.mark.parametrize(("data", "more"), [(b"done\n", b""), (b"ok\n" * 400, b"ok\n")], ids=["short", "repetitive"])
def test_a_new_file_with_the_same_trivial_lines_is_a_new_log(opened, data, more):
    stream = stream_in(opened("app.log", data))
    assert not is_continued(opened("app.log", data + more, WRITTEN_S + 1), stream)


def test_a_file_that_was_empty_for_long_is_a_log_of_its_own_until_it_is_truncated(opened):
    stream = stream_in(opened("app.log", STEPS))
    stream.note_truncation()
    errors = opened("error.log", b"")
    errors.refresh(10.0)
    overwrite(errors, STEPS)
    assert not copy_detection.continues(errors, stream)
    overwrite(errors, b"")
    overwrite(errors, STEPS)
    assert copy_detection.continues(errors, stream)


@pytest.mark.parametrize(
    ("name", "data", "is_copy"),
    [("app.log.1", STEPS[:170], True), ("web.log", STEPS[:170], False), ("app.log.1", b"other\n", False)],
    ids=["rotated", "another log", "other content"],
)
def test_a_short_copy_has_the_first_lines_and_a_rotated_name(opened, name, data, is_copy):
    stream = stream_in(opened("app.log", STEPS))
    stream.note_truncation()
    assert is_copy == copy_detection.is_short_copy(opened(name, data), stream)


@pytest.mark.parametrize(
    ("name", "is_newer", "is_trusted"), [("app.prev", True, True), ("secrets", True, False), ("app.prev", False, False)]
)
def test_an_unlisted_file_is_read_further_only_if_it_is_newer_and_named_like_the_log(
    opened, name, is_newer, is_trusted
):
    stream = stream_in(opened("app.log", STEPS))
    file = opened(name, MORE_STEPS, pattern="", is_matched=False)
    file.birth_ns = stream.first_mtime_ns + (1 if is_newer else 0)
    assert is_trusted == copy_detection.is_trusted(file, stream)


def test_of_two_logs_that_fit_a_copy_the_longer_one_gets_it(opened):
    short, long = stream_in(opened("a.log", FEWER_STEPS)), stream_in(opened("b.log", STEPS))
    copy = opened("copy", MORE_STEPS)
    assert copy_detection.rank(copy, long) > copy_detection.rank(copy, short)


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
    assert waits_s == copy_detection.rotation_timeout_s(opened(name, data), stream_in(opened("a.log", data)))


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
    stream.shorten_to(copy, copy.text_length())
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


@pytest.mark.parametrize(
    ("data", "is_stored", "continues"),
    [(STEPS, False, True), (STEPS, True, False), (timed(0, 1), True, True)],
    ids=["unsent", "stored", "unique"],
)
def test_an_old_unlisted_file_takes_over_only_with_unique_bytes_or_to_save_unsent_ones(
    opened, data, is_stored, continues
):
    stream = stream_in(opened("app.log", data))
    stream.offset = len(data) if is_stored else 0
    file = born(opened("other", data + b"more\n", pattern="", is_matched=False), 1)
    assert continues == copy_detection.continues(file, stream)


@pytest.mark.parametrize(
    ("name", "is_truncated", "is_gone", "continues"),
    [
        ("app.log", True, True, False),
        ("app.log", True, False, True),
        ("app.log", False, True, True),
        ("b.log", True, True, True),
    ],
)
def test_unique_bytes_continue_a_log_except_in_its_own_file_long_after_a_truncation(
    opened, name, is_truncated, is_gone, continues
):
    stream = stream_in(opened("app.log", timed(0, 1)))
    if is_truncated:
        stream.note_truncation()
    stream.gone_at = WRITTEN_S if is_gone else 0
    assert continues == is_continued(opened(name, timed(0, 1, 2), WRITTEN_S + 100), stream)


@pytest.mark.parametrize(
    ("compress", "is_matched", "waits_s"), [(bytes, True, 5), (bytes, False, 60), (gzip.compress, True, 60)]
)
def test_an_archive_or_an_unmatched_file_looks_like_a_copy_whatever_its_name(opened, compress, is_matched, waits_s):
    stream = stream_in(opened("app.log", STEPS))
    whole = opened("x", compress(STEPS), WRITTEN_S + 1, is_matched=is_matched)
    short = opened("y", compress(STEPS[:170]), is_matched=is_matched)
    assert waits_s == copy_detection.rotation_timeout_s(short, stream)
    assert (waits_s == 60) == copy_detection.continues(whole, stream)
    assert (waits_s == 60) == copy_detection.is_short_copy(short, stream)


@pytest.mark.parametrize(
    ("name", "data", "pattern", "born_s", "is_trusted"),
    [
        pytest.param("other", timed(0, 1, 2), "*", 1, True, id="listed"),
        pytest.param("other", timed(0, 1), "", 1, True, id="not longer"),
        pytest.param("other", timed(0, 1, 2), "", 1, False, id="older"),
        pytest.param("other", timed(0, 1, 2), "", BEGAN_S + 1, True, id="newer"),
        pytest.param("other", timed(0, 1, 2), "", 0, True, id="of unknown age"),
        pytest.param("app.log.prev", timed(0, 1, 2), "", 1, True, id="older and named after the log"),
    ],
)
def test_a_file_with_unique_bytes_is_read_further_unless_it_may_be_an_older_debug_log(
    opened, name, data, pattern, born_s, is_trusted
):
    stream = stream_in(opened("app.log", timed(0, 1)))
    assert is_trusted == copy_detection.is_trusted(born(opened(name, data, pattern=pattern), born_s), stream)


def test_an_older_file_that_is_named_after_the_log_still_needs_unique_bytes(opened):
    stream = stream_in(opened("app.log", STEPS))
    assert not copy_detection.is_trusted(born(opened("app.log.prev", MORE_STEPS, pattern=""), 1), stream)


@pytest.mark.parametrize(("name", "count", "is_copy"), [("other", 2, True), ("other", 3, False), ("app.log", 2, False)])
def test_a_short_copy_is_shorter_and_is_not_the_new_file_of_the_log(opened, name, count, is_copy):
    stream = stream_in(opened("app.log", timed(0, 1, 2)))
    assert is_copy == copy_detection.is_short_copy(opened(name, timed(*range(count))), stream)


@pytest.mark.parametrize(
    ("name", "is_proven"), [("app.log.1", True), ("app.log.2", False), ("target.1", True), ("target", False)]
)
def test_a_copy_may_be_named_after_the_log_or_after_its_current_file(opened, name, is_proven):
    stream = stream_in(opened("app.log.2" if name.startswith("app") else "target", STEPS))
    stream.label = "/logs/app.log"
    assert is_proven == copy_detection.is_proven(opened(name, STEPS), stream, is_compared=True)


def test_unique_bytes_prove_a_copy_only_if_the_log_has_them_too(opened):
    stream = stream_in(opened("app.log", timed(0)))
    assert not copy_detection.is_proven(opened("other", timed(0, 1)), stream, is_compared=True)


def test_copies_rank_by_their_time_then_by_a_pattern_or_name_and_then_by_their_place(opened):
    stream = stream_in(opened("app.log", STEPS))
    best_first = [
        opened("same time", STEPS, pattern=""),
        opened("app.prev", STEPS, WRITTEN_S + 1, pattern=""),
        opened("listed", STEPS, WRITTEN_S + 1),
        opened("app.log", STEPS, WRITTEN_S + 1),
        opened("longer", MORE_STEPS, WRITTEN_S + 1),
        opened("unlisted", STEPS, WRITTEN_S + 1, pattern=""),
    ]
    assert best_first[::-1] == sorted(best_first, key=lambda file: copy_detection.rank(file, stream))


def test_a_difference_between_the_samples_shows_that_a_file_lacks_the_log(opened):
    data = timed(*range(400))
    stream = stream_in(opened("app.log", data))
    other = opened("other", data[:5_000] + b"!" + data[5_001:])
    assert stream.agrees_with(other)
    assert not stream.is_all_in(other)
    assert not copy_detection.continues(other, stream)


@pytest.mark.parametrize(
    ("length", "sampled"), [(100, 100), (1_055, 1_024), (1_056, 1_056), (8_191, 4_096), (8_192, 8_192)]
)
def test_a_shorter_file_is_compared_up_to_the_last_sample_that_it_reaches(opened, length, sampled):
    stream, file = stream_in(opened("app.log", STEPS * 6)), opened("copy", (STEPS * 6)[:length])
    assert sampled == stream.sampled_length(file)
    assert min(sampled, 4_096) == prefix_bytes(file.prefix())


def test_a_growing_log_keeps_few_samples(opened):
    stream = stream_in(file := opened("app.log", STEPS * 3))
    for count in range(1, 7):
        overwrite(file, STEPS * 3 + b"\n" * count)
        assert stream.grow_with(file)
    assert [2_048, 4_096, 5_103, 5_104, 5_105, 5_106] == [mark.end for mark in stream.marks]


@pytest.mark.parametrize(
    "compress",
    [bytes, gzip.compress, bz2.compress, lambda data: lzma.compress(data, preset=0)],
    ids=["plain", "gz", "bz2", "xz"],
)
def test_the_text_of_a_file_starts_after_its_hole_and_is_another_stream_than_without_it(opened, compress):
    file = opened("holed", compress(bytes(10) + b"text\n"))
    assert 10 == file.first_sample().start
    assert b"text\n" == file.first_sample().sample
    assert 15 == file.length()
    assert not stream_in(opened("app.log", b"text\n")).starts_like(file)


def test_a_damaged_archive_that_is_replaced_has_its_new_content_and_no_damage(opened):
    file = opened("a.gz", gzip.compress(b"old\n")[:-4])
    assert 4 == file.length()
    assert b"old\n" == file.first_sample().sample
    assert file.damage
    overwrite(file, gzip.compress(b"newer\n"))
    assert 6 == file.length()
    assert b"newer\n" == file.first_sample().sample
    assert not file.damage


def test_a_zstd_archive_names_the_program_that_it_needs(opened, monkeypatch):
    def start(*_, **__):
        raise FileNotFoundError

    monkeypatch.setattr("subprocess.Popen", start)
    with pytest.raises(OSError, match="zstd is not installed"):
        opened("a.zst", b"\x28\xb5\x2f\xfd....").length()


def test_a_file_on_a_stale_mount_counts_as_deleted_and_takes_no_space(opened, monkeypatch):
    def fail(_descriptor):
        raise OSError("stale")

    file = opened("a", b"text\n")
    with monkeypatch.context() as stale:
        stale.setattr(os, "fstat", fail)
        stale.setattr(os, "fstatvfs", fail)
        assert file.is_deleted()
        assert 0 == file.disk_bytes()
        assert not any(file.file_system_bytes())


@pytest.mark.parametrize(
    ("compress", "written_s", "born_s", "is_old"),
    [
        pytest.param(bytes, 2_999, 2_999, True, id="older"),
        pytest.param(bytes, 3_000, 3_000, False, id="made at the first use"),
        pytest.param(bytes, 2_999, 0, True, id="older, without a birth time"),
        pytest.param(bytes, 3_000, 0, False, id="newer, without a birth time"),
        pytest.param(gzip.compress, 2_999, 4_000, True, id="compressed later"),
    ],
)
def test_a_file_from_before_the_first_use_is_a_backlog_and_is_unwanted_if_it_is_rotated(
    opened, compress, written_s, born_s, is_old
):
    file = born(opened("a.log.1", compress(b"line\n"), written_s, is_matched=False), born_s)
    assert is_old == after_restart().is_backlog(file)
    assert is_old == after_restart().is_unwanted(file)


@pytest.mark.parametrize(("written_s", "born_s"), [(2_500, 4_000), (4_000, 2_500)], ids=["backdated", "written since"])
def test_a_rotated_file_with_one_old_time_is_wanted_as_a_backlog(opened, written_s, born_s):
    file = born(opened("a.log.1", b"line\n", written_s, is_matched=False), born_s)
    assert after_restart().is_backlog(file)
    assert not after_restart().is_unwanted(file)


@pytest.mark.parametrize(
    ("earlier", "used_s", "born_s", "is_new"),
    [("a*", 1, 1_550, True), ("a*", 1, 0, True), ("b*", 1, 1_550, False), ("a*", 1_550, 1_550, False)],
    ids=["matches", "no birth time", "does not match", "not older than the file"],
)
def test_a_file_is_no_backlog_if_a_pattern_was_already_waiting_for_it(
    opened, tmp_path, earlier, used_s, born_s, is_new
):
    first_use = after_restart(last_scan_s=1_500, earlier_patterns={f"{tmp_path}/{earlier}": used_s * SECOND_NS})
    assert is_new != first_use.is_backlog(born(opened("a.log", b"old\n", 1_600), born_s))


def test_since_now_skips_the_lines_of_a_busy_file_only_in_the_first_listing(opened):
    first_use, file = FirstUse(["*"], {"*": 4 * 10**9}, MemoryState(), 0), opened("a.log", b"line\n", 4 * 10**9 + 1)
    assert 5 == first_use.first_offset(file)
    assert not first_use.is_unwanted(file), "its later lines are wanted"
    first_use.end_first_listing()
    assert 0 == first_use.first_offset(file)
