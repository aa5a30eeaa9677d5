"""A copy is known by its content, whatever its name is. An error means a loss, and a warning a doubt."""

import gzip
import json
import os
import random
import time
from collections import Counter
from types import SimpleNamespace

import pytest

from scripts.collector.file_streams import Stream
from scripts.collector.known_file_streams import Catalog
from scripts.collector.plain_or_compressed_reader import FirstSample
from tests.support.selection.cases import quick_only
from tests.unit.scripts.collector.fakes import MemoryState

TODAY = time.strftime("%Y-%m-%d", time.gmtime())


def lines(*numbers):
    return "".join(f"{TODAY}T00:00:00.{number + 1:03}Z INFO line {number}\n" for number in numbers)


def stored_numbers(machine):
    return sorted(int(text.split()[-1]) for text in machine.texts())


@pytest.mark.sampled
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    ("name", "compress"),
    [
        ("app__2026-11-24_00-00-00.log", bytes),
        ("2026-11/x", gzip.compress),
        pytest.param("kept", bytes, marks=pytest.mark.slow),
    ],
)
def test_unread_lines_are_found_in_a_copy_of_any_name(machine, name, compress, restarts):
    path = machine.write(lines(0))
    machine.start()
    machine.run(2)
    machine.write(compress(lines(0, 1).encode()), name)
    path.write_text(lines(2))
    if restarts:
        machine.start()
    machine.run(4)

    assert [0, 1, 2] == stored_numbers(machine)
    assert [str(path)] * 3 == [message["fields"]["log.file.path"] for message in machine.messages()]
    assert [] == machine.reports()


@pytest.mark.parametrize(
    ("first", "later", "expected", "doubts"),
    [
        pytest.param("app-1.log", "app-2.log", [0, 1, 2], 0, marks=pytest.mark.slow),
        ("app-1.log", "app2-1.log", [0, 2], 0),
        pytest.param("app-1.log", "billing/app-2.log", [0, 2], 0, marks=pytest.mark.slow),
        ("app.log.Mon", "app.log.Tue", [0, 2], 1),
        ("kept", "other", [0, 2], 1),
    ],
)
def test_a_second_unseen_rotation_to_an_unlisted_name_is_stored_or_named(machine, first, later, expected, doubts):
    path = machine.write(lines(0))
    machine.start("app.log")
    machine.run(2)
    machine.kill()
    path.rename(machine.logs / first)
    machine.write(lines(1), later)
    machine.write(lines(2))
    machine.start("app.log")
    machine.run(4)

    assert expected == stored_numbers(machine)
    assert [True] * doubts == [later in text for text in machine.reports()]


def test_an_unlisted_file_with_the_same_header_is_not_collected(machine):
    machine.write("id,name\n1,secret\n", "customers")
    os.utime(machine.logs / "customers", (1e9, 1e9))
    path = machine.write("id,name\n")
    machine.start()
    machine.run(2)
    path.write_text("")
    machine.run(3)

    assert [] == machine.texts("secret")


@pytest.mark.slow
@pytest.mark.usefixtures("files_created_apart")
def test_a_file_that_only_began_like_another_is_stored_from_its_start(machine):
    machine.write(lines(0, 1))
    machine.write(lines(0), "other.log")
    machine.start()
    machine.run(3)
    assert [0, 1] == stored_numbers(machine)
    machine.write(lines(2), "other.log")
    machine.run(2)

    assert [0, 0, 1, 2] == stored_numbers(machine)


@pytest.mark.slow
@pytest.mark.parametrize("reason", ["was empty", "has another topic"])
def test_an_error_log_is_no_copy_of_the_full_log(machine, reason):
    machine.write("", "app.log")
    machine.write("", "error.log")
    destinations = {str(machine.logs / "error.log"): "audit"} if reason == "has another topic" else {}
    machine.start("app.log", "error.log", tracking={"destinations": destinations})
    machine.run(0 if destinations else 3)
    machine.write(lines(0, 1))
    machine.write(lines(0), "error.log")
    machine.run(4)

    assert [0, 0, 1] == stored_numbers(machine)


@pytest.mark.slow
def test_the_equal_output_of_a_daily_job_is_stored_each_day(machine):
    output = "".join(f"table {number} is saved{'.' * 90}\n" for number in range(10))
    for day in (24, 25, 26):
        os.utime(machine.write(output, f"job-2026-11-{day}.log"), (time.time() - 27 + day,) * 2)
        (machine.logs / f"job-2026-11-{day - 2}.log").unlink(missing_ok=True)
        machine.start()
        machine.run(3, 40)

    assert 30 == len(machine.texts())
    assert [] == machine.losses()


@pytest.mark.slow
def test_a_clean_up_and_a_job_that_overwrites_its_log_are_not_reported(machine):
    old = machine.write(lines(0), "shop.log")
    os.utime(old, (time.time() - 2 * 86_400,) * 2)
    machine.start()
    machine.run(2)
    machine.kill()
    old.unlink()
    machine.start()
    for number in (1, 2):
        (machine.logs / "job.log").write_text(lines(number))
        machine.run(3)

    assert [0, 1, 2] == stored_numbers(machine)
    assert [] == machine.reports()


@pytest.mark.slow
@pytest.mark.parametrize(("copied", "stored"), [((), [0]), ((0, 1, 2), [0, 1, 2])])
def test_only_the_bytes_that_no_request_and_no_copy_has_are_reported_as_lost(machine, copied, stored):
    machine.write("")  # The real clock gives the age of a new file, and the test's clock that of a later write.
    machine.start()
    machine.run(1)
    machine.write(lines(0, 1))
    machine.fault = "outage"
    machine.run(2)
    path = machine.write(lines(2, 3))
    machine.run(1)
    machine.write(lines(*copied), "app.log.1")
    path.write_text("")
    machine.run(3)
    machine.fault = None
    machine.run(3)

    (loss,) = machine.losses()
    assert stored == stored_numbers(machine)
    assert f" {len(lines(0)) * (4 - len(stored))} bytes" in loss


@pytest.mark.slow
@pytest.mark.parametrize(
    "wrapped",
    [
        str,
        lambda line: json.dumps({"log": f"{line}\n", "stream": "stdout", "time": f"{TODAY}T00:00:00Z"}),
        f"{TODAY}T00:00:00Z stdout F {{}}".format,
    ],
    ids=["plain", "Docker", "CRI"],
)
def test_an_event_without_a_text_is_stored_and_a_blank_line_is_not(machine, wrapped):
    events = ['{"msg":"","path":"/admin/x","host":"web-1"}', "", '{"message":"","@version":"1","host":"web-1"}']
    machine.write("".join(f"{wrapped(line)}\n" for line in events))
    machine.start()
    machine.run(3)

    assert ["web-1", "web-1"] == [message["fields"]["host"] for message in machine.messages()]


def test_an_unreadable_file_is_stored_once_as_a_warning(machine):
    os.mkfifo(machine.logs / "app.log")
    machine.start()
    machine.run(3, 1_000)

    assert [True] == ["app.log" in text for text in machine.doubts()]


@pytest.mark.slow
@pytest.mark.parametrize(("ago_s", "expected"), [(0, [2, 3]), (3_600, [1, 2, 3])])
def test_since_skips_older_files_at_the_first_start_only(machine, ago_s, expected):
    os.utime(machine.write(lines(0), "old.log"), (1e9, 1e9))
    machine.write(lines(1))
    for number in (2, 3):
        machine.start(tracking={"since": {str(machine.logs / "*.log"): time.time() - ago_s}})
        machine.run(2)
        machine.kill()
        machine.write(lines(number), "old.log")
    machine.start()
    machine.run(2)

    assert expected == stored_numbers(machine)


def test_the_catalog_finds_exactly_the_streams_that_start_like_a_file():
    chance = random.Random(1)
    heads = ["".join(chance.choices("a\n\0\xff", k=chance.randint(1, 5))) for _ in range(100)]
    catalog = Catalog(MemoryState())
    for head in heads:
        catalog.save(Stream("label", 0, head, 0))

    for head in heads:
        file = SimpleNamespace(first_sample=lambda: FirstSample(0, b""), prefix=lambda head=head: head)
        assert Counter(stream for stream in catalog if stream.starts_like(file)) == Counter(catalog.starting_like(file))


BUILT = '{"built":"2025-03-01T10:11:12.345Z"}\n'
SAME_SECOND = "".join(f"2025/11/24 08:00:00 [notice] worker {number} starts\n" for number in range(10))
RESULT = "".join(f"row {number} of 2025-03-01 10:11:{number % 60:02}\n" for number in range(400))


@pytest.mark.parametrize("is_first_gone", [pytest.param(False, marks=pytest.mark.slow), True])
@pytest.mark.parametrize(
    ("first", "second"),
    [
        (BUILT, BUILT),
        (SAME_SECOND, SAME_SECOND),
        pytest.param(RESULT, RESULT.replace("row 170", "bad 170"), marks=pytest.mark.slow),
    ],
    ids=["a time in a banner", "replicas", "a difference between the samples"],
)
def test_a_time_that_two_programs_print_does_not_make_a_copy(machine, first, second, is_first_gone):
    path = machine.write(first, "a.log")
    machine.start()
    machine.run(2)
    if is_first_gone:
        path.unlink()
        machine.run(4)
    os.utime(machine.write(second, "b.log"), (2e9, 2e9))
    machine.run(3, 40)

    assert 2 * first.count("\n") == sum(text.count("\n") + 1 for text in machine.texts())


@pytest.mark.sampled
@pytest.mark.parametrize("name", ["debug.txt", "app.debug"])
def test_of_an_older_unlisted_file_only_the_known_lines_are_read(machine, name):
    machine.write(lines(0, 1), name)
    path = machine.write(lines(0))
    machine.start()
    machine.delivery.poll()
    path.write_text("")
    machine.run(3)

    assert [0] == stored_numbers(machine)
    assert [True] == [name in text for text in machine.doubts()]


@pytest.mark.slow
def test_a_pattern_that_is_added_later_reads_the_old_rotated_files(machine):
    machine.write(lines(0), "app.log.1")
    machine.write(lines(1))
    for pattern, expected in (("*.log", [1]), ("*.log*", [0, 1]), ("*.log*", [0, 1])):
        machine.start(pattern)
        machine.run(2)
        assert expected == stored_numbers(machine)


@pytest.mark.slow
def test_a_backup_does_not_hide_the_longer_file(machine):
    path = machine.write(lines(0))
    machine.start()
    machine.run(2)
    machine.kill()
    machine.write(lines(0), "app.log.bak")
    machine.write(lines(1)).rename(machine.logs / "app.log.prev")
    path.touch()
    machine.start()
    machine.run(3)

    assert [0, 1] == stored_numbers(machine)


def test_a_rotated_file_from_before_the_first_start_is_not_stored_when_it_is_compressed(machine):
    old = machine.write(lines(0), "app.log.1")
    machine.write(lines(1))
    machine.start()
    machine.run(2)
    time.sleep(0.02)  # the clock of file systems lags by a tick
    machine.write(gzip.compress(old.read_bytes()), "app.log.2.gz")
    old.unlink()
    machine.run(4)

    assert [1] == stored_numbers(machine)


@pytest.mark.slow
def test_an_archive_to_which_each_log_is_appended_repeats_nothing(machine):
    machine.start()
    for number in range(3):
        path = machine.write(lines(number))
        machine.run(2)
        machine.write(path.read_bytes(), "app.all")
        path.write_text("")
        machine.run(2)

    assert [0, 1, 2] == stored_numbers(machine)


@pytest.mark.parametrize("restarts", quick_only([True], [False, True]))
def test_an_archive_that_lacks_the_last_line_of_a_log_without_times_is_a_copy(machine, restarts):
    texts = [f"step {number:03} is done" for number in range(100)]
    path = machine.write("\n".join([*texts, ""]))
    machine.start()
    machine.run(2)
    machine.write(gzip.compress(path.read_bytes()[: -len(texts[-1]) - 1]), "app.log.1.gz")
    path.unlink()
    machine.run(4)
    if restarts:
        machine.start()
    machine.run(3, 40)

    assert texts == machine.texts()
    assert [] == machine.reports()


def test_a_log_that_was_rotated_unseen_into_the_old_folder_is_stored(machine):
    machine.write("")
    machine.start()
    machine.run(1)
    time.sleep(0.02)  # the clock of file systems lags by a tick
    machine.write(lines(0), "old/app.log.1")
    machine.write(lines(1), "old/other.log.1")
    machine.run(3)

    assert [0] == stored_numbers(machine)


def test_short_copies_of_a_stored_log_repeat_nothing(machine):
    path = machine.write(lines(0, 1, 2, 3))
    machine.start("*")
    machine.run(2)
    machine.kill()
    machine.write(lines(0), "app.log.1")
    machine.write(lines(0, 1), "app.log.2")
    path.write_text("")
    machine.start("*")
    machine.run(3)
    assert [0, 1, 2, 3] == stored_numbers(machine)


def test_a_renamed_log_is_followed_while_its_writer_pauses_for_minutes(machine):
    path = machine.write(lines(0))
    machine.start()
    machine.run(1)
    path.rename(machine.logs / "unlisted")
    machine.run(4, 70)
    machine.write(lines(1), "unlisted")
    machine.run(2)
    assert [0, 1] == stored_numbers(machine)


@pytest.mark.slow
@pytest.mark.parametrize("restarts", [False, True])
def test_a_log_in_use_that_is_truncated_without_a_copy_is_one_doubt(machine, restarts):
    path = machine.write(lines(0))
    machine.start()
    machine.run(2)
    machine.write(lines(1))
    machine.run(2, 0.4)
    machine.run(1, 0 if restarts else 1.5)
    path.write_text("")
    if restarts:
        machine.start()
    machine.run(3, 5)
    assert 1 == len(machine.reports())


def test_a_loss_that_waits_for_a_server_outlasts_a_restart(machine):
    machine.write(lines(0, 1))
    machine.start()
    machine.fault = "outage"
    machine.run(1)
    machine.write(lines(2)).write_text("")
    machine.run(3)
    machine.stop()
    machine.fault = None
    machine.start()
    machine.run(3)
    assert 1 == len(machine.losses())


def test_an_archive_that_is_damaged_at_its_start_is_reported(machine):
    os.utime(machine.write(gzip.compress(b"line\n")[:10] + b"\xff" * 9, "app.log.1.gz"), (1e9, 1e9))
    machine.start("*")
    machine.run(2)
    assert [True] == ["app.log.1.gz" in text for text in machine.doubts()]


def test_a_pattern_that_covers_the_state_does_not_collect_it(machine):
    machine.start("../state/*")
    machine.run(2)
    assert [] == machine.messages("")


def test_equal_lines_of_two_logs_are_both_stored_on_a_machine_whose_clock_is_not_set(machine):
    for name in ("a.log", "b.log"):
        os.utime(machine.write("started\n", name), (60, 60))
    machine.start()
    machine.run(3)
    assert ["started", "started"] == machine.texts()


@pytest.mark.slow
@pytest.mark.parametrize(("pattern", "paths"), [("*.log", ["app.log"]), ("*", ["app.log", "app.log.1"])])
def test_what_a_finished_copy_gains_later_is_read_only_under_its_own_name(machine, pattern, paths):
    path = machine.write(lines(0))
    machine.start(pattern)
    machine.run(1)
    machine.write(lines(0), "app.log.1")
    path.write_text("")
    machine.run(3)
    machine.write(lines(1), "app.log.1")
    machine.run(3)
    assert paths == [message["fields"]["log.file.path"].rpartition("/")[2] for message in machine.messages()]


@pytest.mark.slow
def test_a_copy_of_a_missing_log_is_awaited_while_it_is_compressed(machine):
    path = machine.write(lines(*range(9)))
    os.utime(path, (time.time() - 10,) * 2)  # the copy must be newer, also by the coarse clock of files
    machine.start()
    machine.run(1)
    archive = gzip.compress(lines(*range(10)).encode())
    machine.write(archive[:-9], "saved.gz")
    path.write_text("")
    machine.run(3)
    machine.write(archive[-9:], "saved.gz")
    machine.run(3)
    assert list(range(10)) == stored_numbers(machine)
    assert [] == machine.reports()


@pytest.mark.slow
def test_of_several_short_copies_the_longest_is_read(machine):
    machine.start()
    machine.is_disk_full = True
    path = machine.write(lines(0))
    machine.run(1)
    machine.write(lines(1, 2, 3))
    machine.run(1)
    machine.write(lines(0, 1), "short")
    machine.write(lines(0, 1, 2), "long")
    path.write_text("")
    machine.run(2)
    machine.is_disk_full = False
    machine.run(3)
    assert [0, 1, 2] == stored_numbers(machine)
    assert 1 == len(machine.losses())


@pytest.mark.slow
def test_a_file_that_differs_from_another_only_in_its_last_bytes_is_no_copy(machine):
    machine.write(lines(*range(40)))
    machine.write(lines(*range(29))[:-3] + "99\n", "other.log")
    machine.start()
    machine.run(3)
    assert 99 in stored_numbers(machine)
