"""What the collector reads, reports and keeps open while files come and go, without a server."""

import gzip
import os
import resource
import time
from contextlib import closing
from types import SimpleNamespace

import pytest

from scripts.collector import keeping_files_open, known_file_streams, plain_or_compressed_reader, rotation
from tests.unit.scripts.collector.tracked import LINE_BYTES, STEPS, TrackedFolder, timed


@pytest.fixture
def logs(tmp_path, monkeypatch):
    """Files age only by the clock of the test."""
    with closing(TrackedFolder(tmp_path)) as folder:
        monkeypatch.setattr(plain_or_compressed_reader, "time", SimpleNamespace(time=lambda: folder.began_s))
        yield folder


def stored_log(logs, data, *patterns, age_s=None, **options):
    """The path of app.log, all of which a running collector has stored."""
    path = logs.write(data, age_s=age_s)
    logs.start(*patterns, **options)
    assert data == logs.store()["app.log"]
    return path


def test_the_unsent_bytes_of_a_truncated_log_are_one_loss_after_two_seconds_of_search(logs):
    path = stored_log(logs, timed(0, 1))
    logs.write(timed(2))
    logs.poll(0)
    path.write_bytes(timed(7))
    logs.poll(0, 1.5)
    assert {"app.log": timed(7)} == logs.store()
    assert [] == logs.losses()
    logs.poll(0.5)
    assert logs.tracker.is_settled()
    logs.start()
    logs.poll(2)
    [loss] = logs.losses()
    assert f" {LINE_BYTES} bytes" in loss
    assert [] == logs.doubts()


@pytest.mark.parametrize("searched_s", [0, 2], ids=["during the search", "after the search"])
def test_a_loss_that_waits_for_a_request_keeps_its_cause_through_a_restart(logs, searched_s):
    path = logs.write(timed(0, 1))
    logs.start()
    path.write_bytes(b"")
    logs.poll(0, searched_s, is_sending=True)
    assert not logs.tracker.is_settled()
    assert [] == logs.losses()
    logs.start()
    logs.poll(2)
    [loss] = logs.losses()
    assert "no collector ran" not in loss


def test_a_truncation_that_a_read_discovers_is_reported_like_any_other(logs):
    path = logs.write(timed(0, 1))
    logs.start()
    path.write_bytes(timed(5, 6))
    assert {} == logs.store()
    assert not logs.tracker.stream_of
    logs.poll(0, 2)
    assert {"app.log": timed(5, 6)} == logs.store()
    assert 1 == len(logs.losses())


def test_a_file_that_is_no_text_loses_nothing_when_it_is_truncated(logs):
    path = logs.write(timed(0, 1))
    logs.start()
    logs.files.acknowledge(logs.files.read(1_000), [{"taken": 0, "refused": "it is no text"}])
    path.write_bytes(b"")
    logs.poll(0, 2)
    assert [] == logs.losses()
    assert logs.tracker.is_settled()


@pytest.mark.parametrize(("idle_s", "unseen_s", "doubts"), [(0, 0, 1), (10, 0, 0), (10, 20, 1)])
def test_a_truncation_is_a_doubt_if_the_writer_may_have_gone_on_unseen(logs, idle_s, unseen_s, doubts):
    path = stored_log(logs, timed(0))
    logs.write(timed(1))
    logs.poll(0, idle_s)
    logs.store()
    path.write_bytes(b"")
    logs.poll(unseen_s, 2)
    assert doubts == len(logs.doubts())
    assert [] == logs.losses()


@pytest.mark.parametrize("name", ["app.log.1", "kept"])
def test_a_short_copy_is_read_once_its_missing_end_is_reported(logs, name):
    path = stored_log(logs, timed(0))
    logs.write(timed(1, 2, 3))
    logs.poll(0)
    logs.write(timed(0, 1, 2), name)
    path.write_bytes(b"")
    logs.poll(0, 2, is_sending=True)
    assert {} == logs.store()
    logs.poll(0)
    assert {"app.log": timed(1, 2)} == logs.store()
    [loss] = logs.losses()
    assert f" {LINE_BYTES} bytes" in loss
    assert name in loss


def test_a_stored_log_continues_at_the_end_of_its_short_copy(logs):
    path = stored_log(logs, STEPS, age_s=100)
    logs.write(STEPS[:170], "app.log.1")
    path.write_bytes(b"")
    logs.poll(0, 2)
    [stream] = logs.tracker.stream_of.values()
    assert 170 == stream.offset
    assert {} == logs.store()
    assert [] == logs.losses()


@pytest.mark.parametrize("name", ["app.log.1", "kept"])
def test_a_deleted_log_gives_way_to_its_copy_and_frees_its_space(logs, name):
    path = logs.write(timed(0, 1), age_s=100)
    logs.start()
    path.unlink()
    logs.poll(0)
    logs.write(timed(0, 1, 2), name)
    logs.poll(2, 2)
    assert [name] == logs.open_names()
    assert 1 == len(logs.tracker.stream_of)
    assert {"app.log": timed(0, 1, 2)} == logs.store()
    assert logs.tracker.is_settled()
    assert logs.reports.is_drained()


def test_the_copy_of_a_log_that_was_just_deleted_waits_to_take_over(logs):
    path = stored_log(logs, b"first\n")
    logs.write(STEPS)
    logs.poll(0)
    logs.write(b"first\n" + STEPS + b"last\n", "app.log.1")
    path.unlink()
    logs.poll(0, 1, 5, 2)
    assert {"app.log": STEPS + b"last\n"} == logs.store()


def test_a_deleted_log_without_a_copy_stays_open_until_it_is_stored(logs):
    path = logs.write(timed(0, 1), age_s=100)
    logs.start()
    path.unlink()
    logs.poll(0)
    assert not logs.tracker.is_settled()
    logs.poll(2, 2)
    assert logs.tracker.is_settled(), "the search for a copy is not repeated"
    assert {"app.log": timed(0, 1)} == logs.store()
    logs.poll(0, 2)
    assert [] == logs.open_names()
    assert logs.reports.is_drained()


def test_a_deleted_log_that_is_written_again_is_not_given_up(logs):
    path = logs.write(timed(0), age_s=100)
    logs.start(tracking={"deleted_bytes": 0})
    with path.open("ab", buffering=0) as writer:
        path.unlink()
        logs.poll(0)
        writer.write(timed(1))
    logs.poll(10)
    assert {"app.log": timed(0, 1)} == logs.store()


def test_a_deleted_log_beyond_the_budget_is_closed_and_reported_once(logs):
    path = logs.write(timed(0, 1), age_s=100)
    logs.start(tracking={"deleted_bytes": 0})
    path.unlink()
    logs.poll(0, 10)
    assert [] == logs.open_names()
    logs.poll(10, 10)
    [loss] = logs.losses()
    assert "--keep-deleted" in loss


def test_a_renamed_log_is_outside_the_budget_and_is_closed_when_it_is_idle_and_stored(logs):
    path = logs.write(timed(0, 1))
    logs.start(tracking={"deleted_bytes": 0})
    path.rename(logs.folder / "away")
    logs.poll(0, 300, 10, 10)
    assert {"app.log": timed(0, 1)} == logs.store()
    logs.poll(0, 2)
    assert [] == logs.open_names()
    (logs.folder / "away").unlink()
    logs.start()
    logs.poll(2)
    assert logs.reports.is_drained()


@pytest.mark.parametrize(
    ("age_s", "new_name", "pattern", "doubts"),
    [
        pytest.param(3_000, "app.log", "*.log", 1, id="in use"),
        pytest.param(4_000, "app.log", "*.log", 0, id="idle for over an hour"),
        pytest.param(0, "app.log.1", "*.log", 0, id="rotated"),
        pytest.param(0, "away", "*.log", 0, id="moved away"),
        pytest.param(0, "app.log", "*.txt", 0, id="no longer wanted"),
    ],
)
def test_a_file_that_vanishes_between_runs_is_a_doubt_only_if_it_was_the_active_log(
    logs, age_s, new_name, pattern, doubts
):
    path = stored_log(logs, timed(0, 1), age_s=age_s).rename(logs.folder / new_name)
    logs.poll(0, 0)
    logs.close()
    path.unlink()
    for _ in range(2):
        logs.start(pattern)
        logs.poll(2)
    assert doubts == len(logs.doubts())
    assert [] == logs.losses()


def test_an_archive_that_vanishes_between_runs_has_had_no_further_lines(logs):
    path = logs.write(gzip.compress(timed(0, 1)), "app.gz", age_s=100)
    logs.start("*.gz")
    assert {"app": timed(0, 1)} == logs.store()
    logs.close()
    path.unlink()
    logs.start("*.gz")
    logs.poll(2)
    assert logs.reports.is_drained()


def test_a_restart_continues_each_log_in_its_own_file_without_a_report(logs):
    path = stored_log(logs, b"done\n")
    logs.close()
    logs.write(b"more\n")
    path.rename(logs.folder / "away")
    logs.start()
    assert {"app.log": b"more\n"} == logs.store()
    assert logs.tracker.is_settled()
    assert logs.reports.is_drained()


@pytest.mark.parametrize("restarts", [False, True])
def test_a_job_that_prints_the_same_into_its_emptied_log_is_stored_again(logs, restarts):
    stored_log(logs, timed(0, 1), age_s=4_000).write_bytes(b"")
    if restarts:
        logs.start()
    logs.poll(0, 2)
    logs.write(timed(0, 1))
    logs.poll(0)
    assert {"app.log": timed(0, 1)} == logs.store()


def test_a_log_that_returns_under_another_name_continues(logs):
    stored_log(logs, timed(0, 1), age_s=100).unlink()
    logs.poll(0, 2, 2)
    logs.write(timed(0, 1, 2), "app.log.1")
    logs.poll(0)
    assert {"app.log": timed(2)} == logs.store()


@pytest.mark.parametrize(
    ("name", "idle_s", "expected"),
    [
        pytest.param("app.log.1", 0, {"app.log": timed(3)}, id="still being copied"),
        pytest.param("app.log.1", 2, {}, id="complete"),
        pytest.param("kept", 0, {}, id="unlisted"),
        pytest.param("other.log", 0, {"app.log": timed(3)}, id="matched and still being copied"),
        pytest.param("other.log", 2, {"other.log": timed(3)}, id="a log of its own"),
    ],
)
def test_what_a_copy_gains_belongs_to_the_log_only_while_it_is_being_made(logs, name, idle_s, expected):
    path = stored_log(logs, timed(0, 1), age_s=100)
    logs.write(timed(0, 1), name)
    path.write_bytes(b"")
    logs.poll(0)
    logs.write(timed(2), name)
    logs.poll(0)
    logs.store()
    logs.write(timed(3), name)
    logs.poll(idle_s)
    assert expected == logs.store()


def test_a_copy_that_has_become_a_log_is_followed_when_it_is_renamed(logs):
    path = stored_log(logs, timed(0, 1), age_s=100)
    logs.write(timed(0, 1), "other.log", age_s=50)
    path.write_bytes(b"")
    logs.poll(0)
    other = logs.write(timed(2), "other.log")
    logs.poll(2)
    other.rename(logs.folder / "away")
    logs.poll(2)
    logs.write(timed(3), "away")
    logs.poll(2)
    assert {"other.log": timed(2, 3)} == logs.store()


@pytest.mark.parametrize(("more", "doubts"), [(b"", 0), (timed(2), 1)], ids=["a copy", "a log"])
def test_the_truncation_of_a_copy_is_a_doubt_only_once_it_has_become_a_log(logs, more, doubts):
    path = stored_log(logs, timed(0, 1), age_s=100)
    other = logs.write(timed(0, 1), "other.log")
    path.write_bytes(b"")
    logs.poll(0)
    logs.write(more, "other.log")
    logs.poll(2)
    logs.store()
    other.write_bytes(b"")
    logs.poll(5, 2)
    assert doubts == len(logs.doubts())


def test_a_renamed_log_keeps_its_name_however_long_its_writer_pauses(logs):
    stored_log(logs, timed(0, 1)).rename(logs.folder / "other.log")
    logs.poll(0, 100)
    logs.write(timed(2), "other.log")
    logs.poll(0)
    assert {"app.log": timed(2)} == logs.store()


def test_each_of_two_logs_that_are_rotated_at_once_continues_in_its_own_copy(logs):
    paths = [logs.write(timed(0, 1), "a.log", age_s=100), logs.write(timed(5, 6), "b.log", age_s=100)]
    logs.start()
    logs.store()
    for name, data in {"x": timed(0, 1), "y": timed(0, 1, 2), "z": timed(5, 6, 7)}.items():
        logs.write(data, name)
    for path in paths:
        path.write_bytes(b"")
    logs.poll(0, 2)
    assert {"a.log": timed(2), "b.log": timed(7)} == logs.store()
    assert ["a.log", "b.log", "y", "z"] == logs.open_names()
    assert logs.reports.is_drained()


def test_a_backup_that_was_skipped_takes_over_when_its_log_is_truncated(logs):
    path = logs.write(timed(0, 1))
    logs.start()
    logs.write(timed(0, 1), "app.log.bak")
    logs.poll(0)
    assert logs.tracker.is_settled()
    path.write_bytes(b"")
    logs.poll(0, 2)
    assert {"app.log": timed(0, 1)} == logs.store()
    assert logs.reports.is_drained()


def test_a_copy_that_no_pattern_covers_is_read_only_as_far_as_it_is_known(logs):
    path = logs.write(STEPS, age_s=100)
    logs.start()
    logs.write(STEPS + b"secret\n", "other")
    path.write_bytes(b"")
    logs.poll(0, 2)
    assert {"app.log": STEPS} == logs.store()
    [doubt] = logs.doubts()
    assert f"byte {len(STEPS)}" in doubt


@pytest.mark.parametrize(
    ("name", "data", "age_s", "expected", "doubts"),
    [
        pytest.param("app.old1", timed(5), -900, timed(2, 5), 0, id="the same series"),
        pytest.param("app.old1", timed(5), 200, timed(2), 0, id="an earlier rotation"),
        pytest.param("app.next", timed(5), -900, timed(2), 1, id="the same stem"),
        pytest.param("app.next", b"", -900, timed(2), 0, id="empty"),
        pytest.param("app.next", timed(8, 9), -900, timed(2), 0, id="the copy of another log"),
        pytest.param("sub/app.next", timed(5), -900, timed(2), 0, id="in another folder"),
        pytest.param("notes", timed(5), -900, timed(2), 0, id="unrelated"),
    ],
)
def test_a_second_unseen_rotation_is_read_or_suspected_by_its_name(logs, name, data, age_s, expected, doubts):
    logs.write(timed(8, 9), "web.log")
    path = stored_log(logs, timed(0, 1), age_s=100)
    logs.write(timed(0, 1, 2), "app.old2")
    logs.write(data, name, age_s=age_s)
    path.write_bytes(b"")
    logs.poll(0, 2)
    assert {"app.log": expected} == logs.store()
    assert doubts == len(logs.doubts())


@pytest.mark.parametrize(
    ("data", "waits_s", "doubts"),
    [(b"done\n", 5, 0), (STEPS, 60, 1), (b"ok\n" * 400, 5, 0), (b"10:00:00 up\n", 5, 0)],
    ids=["short", "long", "repetitive", "one time"],
)
def test_a_repeat_without_proof_is_stored_after_a_wait_and_is_a_doubt_if_it_is_long(logs, data, waits_s, doubts):
    stored_log(logs, data)
    logs.write(data, "app-b.log")
    logs.poll(0)
    assert {} == logs.store()
    assert not logs.tracker.is_settled()
    logs.poll(waits_s)
    assert {"app-b.log": data} == logs.store()
    assert doubts == len(logs.doubts())


def test_the_wait_for_a_rotation_starts_again_while_the_copy_grows(logs):
    stored_log(logs, b"one\ntwo\nsix\n")
    for line in (b"one\n", b"two\n"):
        logs.write(line, "other.log")
        logs.poll(0, 3)
    assert {} == logs.store()
    logs.poll(2)
    assert {"other.log": b"one\ntwo\n"} == logs.store()


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        pytest.param(timed(0, 1), timed(0, 1), {}, id="a proven copy"),
        pytest.param(timed(0, 1, 2), timed(0, 1), {}, id="a proven short copy"),
        pytest.param(timed(0, 1), timed(0, 1, 2), {"other.log": timed(0, 1, 2)}, id="longer than its original"),
        pytest.param(b"up\n", b"up\ndown\n", {"other.log": b"up\ndown\n"}, id="longer without proof"),
    ],
)
@pytest.mark.usefixtures("files_created_apart")
def test_of_a_file_that_begins_like_a_log_only_the_proven_repeats_are_left_out(logs, first, second, expected):
    stored_log(logs, first)
    logs.write(second, "other.log")
    logs.poll(0)
    assert expected == logs.store()
    assert logs.tracker.is_settled()


def test_a_file_continues_after_the_longest_log_that_it_repeats(logs):
    stored_log(logs, timed(0, 1))
    for name, count in {"app.log.b.log": 3, "app.log.b.log.c.log": 4}.items():
        logs.write(timed(*range(count)), name)
        logs.poll(0)
        assert {name: timed(count - 1)} == logs.store()


@pytest.mark.parametrize(
    ("name", "compress", "expected"),
    [("b.txt", bytes, {"b.txt": timed(*range(40))}), ("b.txt.1", bytes, {}), ("b.txt", gzip.compress, {})],
    ids=["a log", "a rotated copy", "an archive"],
)
@pytest.mark.usefixtures("files_created_apart")
def test_a_copy_for_another_topic_is_stored_only_if_it_is_a_plain_log(logs, name, compress, expected):
    stored_log(
        logs, timed(*range(40)), "*.log", "*.txt", tracking={"destinations": {f"{logs.folder}/*.txt": "topic=b"}}
    )
    logs.write(compress(timed(*range(40))), name)
    logs.poll(0, 60)
    assert expected == logs.store()
    assert logs.reports.is_drained()


def test_a_log_that_only_begins_like_a_vanished_one_is_stored(logs):
    stored_log(logs, STEPS, age_s=100).unlink()
    logs.poll(0, 2, 2)
    logs.write(STEPS[:170], "app.log.1")
    logs.poll(0)
    assert {"app.log": STEPS[:170]} == logs.store()


def test_a_skipped_copy_is_closed_a_few_seconds_after_it_is_deleted(logs):
    stored_log(logs, timed(0, 1))
    copy = logs.write(timed(0, 1), "app.log.1")
    logs.poll(0, 300)
    assert ["app.log", "app.log.1"] == logs.open_names()
    copy.unlink()
    logs.poll(5)
    assert ["app.log"] == logs.open_names()
    logs.close()
    assert [] == logs.open_names()


@pytest.mark.parametrize(
    ("name", "age_s", "waits"), [("app.log", 100, False), ("app.log.1", 0, False), ("app.log.1", 100, True)]
)
def test_new_lines_are_seen_at_once_but_in_an_idle_rotated_file_within_five_seconds(logs, name, age_s, waits):
    logs.write(timed(0), name, age_s=age_s)
    logs.start()
    logs.store()
    logs.write(timed(1), name)
    logs.poll(4)
    assert waits != bool(logs.files.backlog_bytes())
    logs.poll(1)
    assert {"app.log": timed(1)} == logs.store()


def test_a_new_file_is_found_within_five_seconds_although_the_time_of_its_folder_stays(logs):
    os.utime(logs.folder, (1, 1))
    logs.start()
    logs.write(timed(0))
    os.utime(logs.folder, (1, 1))
    logs.poll(4)
    assert {} == logs.store()
    logs.poll(1)
    assert {"app.log": timed(0)} == logs.store()
    logs.write(timed(5), "other.log")
    logs.poll(0)
    assert {"other.log": timed(5)} == logs.store()


def test_the_time_of_the_last_scan_is_saved_every_ten_minutes_and_at_the_end(logs):
    logs.start()
    assert logs.state.values.pop("last scan")
    logs.poll(599)
    assert "last scan" not in logs.state.values
    logs.poll(1)
    assert logs.state.values.pop("last scan")
    logs.close()
    assert logs.state.values.pop("last scan")


def test_a_file_with_several_names_is_read_once_under_the_first_that_matches(logs):
    path = logs.write(timed(0), "a.log.1")
    for name in ("b.log", "c.log"):
        os.link(path, logs.folder / name)
    logs.start("a.log", "b.log", "c.log")
    assert {"b.log": timed(0)} == logs.store()


def test_folders_and_dangling_links_that_match_a_pattern_are_ignored(logs):
    (logs.folder / "folder.log").mkdir()
    (logs.folder / "link.log").symlink_to("absent")
    stored_log(logs, timed(0))
    assert logs.reports.is_drained()


def test_a_log_beyond_the_limit_on_open_files_is_reported_but_not_as_lost(logs, monkeypatch):
    for number, name in enumerate("abc"):
        logs.write(timed(number), f"{name}.log")
    logs.start()
    monkeypatch.setattr(resource, "getrlimit", lambda _kind: (4, 4))
    logs.start("a.log", "b.log", "c.log")
    logs.poll(2)
    assert ["a.log", "b.log"] == logs.open_names()
    [doubt] = logs.doubts()
    assert "ulimit" in doubt
    assert [] == logs.losses()


def test_a_file_that_may_not_be_opened_is_reported_and_read_once_it_may(logs, monkeypatch):
    def refuse(*_):
        raise PermissionError(13, "denied")

    logs.write(timed(0))
    with monkeypatch.context() as patch:
        patch.setattr(keeping_files_open.os, "open", refuse)
        logs.start()
    assert logs.reports.has_failures
    logs.poll(5)
    assert {"app.log": timed(0)} == logs.store()


def test_an_old_rotated_file_is_read_under_its_own_name_once_a_pattern_matches_it(logs):
    logs.write(timed(0, 1), "app.log.1", age_s=100)
    logs.state.set("patterns", {f"{logs.folder}/*.log": time.time_ns() + 10**12})
    logs.start(is_first=True)
    assert {} == logs.store()
    logs.start("*.log.1")
    assert {"app.log.1": timed(0, 1)} == logs.store()
    logs.start("*.log.1")
    assert {} == logs.store()


def test_old_archives_that_no_pattern_matches_are_neither_read_nor_awaited_nor_reported(logs):
    logs.write(gzip.compress(timed(0, 1)), "app.log.1.gz", age_s=10)
    logs.write(b"\x1f\x8bdamaged", "app.log.2.gz", age_s=10)
    logs.start(is_first=True)
    assert not list(logs.tracker.streams)
    assert logs.tracker.is_settled()
    assert logs.reports.is_drained()


@pytest.mark.parametrize(
    ("written_s", "scanned_s", "restarts", "is_found"),
    [(50, 1_000, False, True), (900, 1_000, False, False), (900, -100, False, True), (900, 1_000, True, True)],
    ids=["within a minute", "long before", "since the last scan", "at a start"],
)
def test_an_unlisted_copy_is_found_unless_it_was_made_long_before_the_last_write(
    logs, monkeypatch, written_s, scanned_s, restarts, is_found
):
    """The times count from the making of the copy. At a start, the clock may have been corrected since."""
    clock = SimpleNamespace(time_ns=lambda: int((logs.began_s + scanned_s) * 10**9))
    monkeypatch.setattr(rotation, "time", clock)
    path = stored_log(logs, timed(0, 1), age_s=100)
    logs.write(timed(2), age_s=-written_s)
    logs.poll(0)
    logs.write(timed(0, 1, 2), "kept")
    path.write_bytes(b"")
    if restarts:
        logs.start()
    logs.poll(0, 2)
    assert is_found == bool(logs.store())
    assert is_found != bool(logs.losses())


def test_a_log_without_times_continues_in_a_file_of_any_name_that_appears_at_its_truncation(logs):
    path = stored_log(logs, STEPS, age_s=100)
    logs.write(STEPS + b"last\n", "next.log")
    path.write_bytes(b"")
    logs.poll(0)
    assert {"app.log": b"last\n"} == logs.store()


def test_one_copy_saves_only_one_of_two_equal_logs(logs):
    paths = [logs.write(STEPS, name, age_s=100) for name in ("a.log", "b.log")]
    logs.start()
    logs.poll(60)
    logs.write(STEPS, "kept")
    for path in paths:
        path.write_bytes(b"")
    logs.poll(0, 2)
    assert [STEPS] == list(logs.store().values())
    assert 1 == len(logs.losses())


def test_a_copy_that_arrives_after_the_report_of_a_loss_continues_at_the_stored_position(logs):
    path = stored_log(logs, timed(0, 1))
    logs.write(timed(2))
    logs.poll(0)
    path.write_bytes(b"")
    logs.poll(0, 2)
    assert logs.losses()
    logs.write(timed(0, 1, 2), "app.log.1")
    logs.poll(0)
    assert {"app.log": timed(2)} == logs.store()


def test_an_unlisted_copy_is_still_read_no_further_after_a_restart(logs):
    path = stored_log(logs, timed(0, 1), age_s=100)
    logs.write(timed(0, 1), "kept")
    path.write_bytes(b"")
    logs.poll(0)
    logs.write(timed(2), "kept")
    logs.start()
    assert {} == logs.store()


@pytest.mark.parametrize(("text", "is_awaited"), [(timed(0), True), (timed(5), False)], ids=["its own", "another"])
def test_the_report_of_a_loss_waits_only_for_an_unfinished_archive_of_that_log(logs, text, is_awaited):
    path = logs.write(timed(0, 1))
    logs.start()
    logs.write(gzip.compress(text)[:-4], "app.log.1.gz")
    path.write_bytes(b"")
    logs.poll(0, 2)
    assert is_awaited != bool(logs.losses())


def test_a_deleted_file_that_becomes_unreadable_is_closed_and_its_unsent_bytes_are_a_loss(logs, monkeypatch):
    def fail(*_):
        raise OSError("stale")

    path = logs.write(timed(0))
    logs.start()
    path.unlink()
    logs.poll(0)
    monkeypatch.setattr(plain_or_compressed_reader.OpenFile, "refresh", fail)
    logs.poll(0)
    assert [] == logs.open_names()
    logs.poll(2)
    [loss] = logs.losses()
    assert f" {LINE_BYTES} bytes" in loss


def test_a_quiet_log_that_is_written_again_counts_as_in_use_at_the_next_start(logs):
    path = stored_log(logs, timed(0), age_s=4_000)
    logs.write(timed(1))
    logs.poll(0)
    logs.store()
    path.unlink()
    logs.start()
    logs.poll(2)
    assert 1 == len(logs.doubts())


def test_a_file_that_was_first_seen_under_a_rotated_name_may_vanish_between_runs(logs):
    path = logs.write(timed(0), "app.log.1")
    logs.start()
    assert {"app.log": timed(0)} == logs.store()
    path.unlink()
    logs.start()
    logs.poll(2)
    assert logs.reports.is_drained()


def test_only_the_latest_streams_without_a_file_are_remembered(logs, monkeypatch):
    monkeypatch.setattr(known_file_streams, "MAX_GONE", 1)
    path = stored_log(logs, timed(0))
    for number in (1, 2, 3):
        path.write_bytes(timed(number))
        logs.poll(0, 2)
        logs.store()
    assert 3 == len(list(logs.tracker.streams)), "the current one, the one that was just reported, and one more"


@pytest.mark.parametrize(
    ("data", "age_s", "is_stored"),
    [(STEPS, 50, False), (STEPS[:1_530], 50, False), (STEPS[:1_530], 200, True)],
    ids=["equal", "shorter", "older than the log"],
)
def test_a_rotated_name_proves_a_copy_without_times_unless_it_is_older_than_the_log(logs, data, age_s, is_stored):
    stored_log(logs, STEPS, age_s=100)
    logs.write(data, "app.log.1", age_s=age_s)
    logs.poll(0, 60)
    assert is_stored == bool(logs.store())


@pytest.mark.usefixtures("files_created_apart")
def test_a_file_waits_at_most_a_minute_for_a_deleted_log_that_is_still_written(logs):
    path = stored_log(logs, timed(0, 1))
    with path.open("ab", buffering=0) as writer:
        path.unlink()
        logs.write(timed(*range(9)), "other.log")
        for number, pause_s in enumerate((0, 59), 2):
            writer.write(timed(number))
            logs.poll(pause_s)
        assert "other.log" not in logs.store()
        logs.poll(1)
    assert {"other.log": timed(*range(4, 9))} == logs.store()


def test_since_skips_only_what_the_first_listing_finds(logs):
    logs.write(timed(0))
    logs.start(is_first=True, tracking={"since": {f"{logs.folder}/*.log": logs.began_s + 1_000}})
    logs.write(timed(5), "later.log", age_s=-2_000)
    logs.poll(0)
    assert {"later.log": timed(5)} == logs.store()


def test_a_new_log_is_no_backlog_even_if_it_has_lines_when_it_is_found(logs):
    logs.write(timed(0))
    logs.start()
    [chunk] = logs.files.read(1_000).chunks
    assert 0 == chunk["backlog"]
    assert not chunk["is_history"]
