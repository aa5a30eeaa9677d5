"""Workers that log the same lines at the same moment are all stored. A copy of one of their logs is not."""

import gzip
import os
import shutil
import time
from contextlib import closing

import pytest

from tests.unit.scripts.collector.tracked import TrackedFolder, timed

NAMES = {
    "services": ["billing.log", "mailer.log", "search.log"],
    "workers": ["worker.log", "worker-2.log", "worker.3.log", "worker.4.log"],
    "folders": ["app.log", "a/app.log", "b/app.log"],
    "processes": ["app.log.311", "app.log.312", "app.log.313"],
    "thirty": [f"worker-{number}.log" for number in range(30)],
}


@pytest.fixture
def logs(tmp_path):
    with closing(TrackedFolder(tmp_path)) as folder:
        yield folder


def collected(logs, pattern="**/*.log*", *, restarts=False):
    """What is stored within ten seconds, which leaves nothing undecided or lost."""
    if restarts or not logs.files:
        logs.start(pattern)
    logs.poll(0.5, 5, 2, 2)
    stored = logs.store()
    assert logs.tracker.is_settled()
    assert [] == logs.losses()
    return stored


def write_all(logs, names, data):
    for name in names:
        logs.write(data, name)


@pytest.mark.parametrize("restarts", [False, True], ids=["running", "once"])
@pytest.mark.parametrize("kind", NAMES)
def test_equal_lines_are_stored_for_each_worker(logs, kind, restarts):
    collected(logs)
    for lines in (timed(0, 1), timed(*range(2, 90)), timed(90)):
        write_all(logs, NAMES[kind], lines)
        assert dict.fromkeys(NAMES[kind], lines) == collected(logs, restarts=restarts)
    assert [] == logs.doubts()


@pytest.mark.parametrize("age_s", [None, 3_600], ids=["written here", "unpacked"])
def test_logs_from_before_the_first_start_are_stored_although_one_is_the_start_of_another(logs, age_s):
    written = {"a.log": timed(*range(50)), "b.log": timed(*range(50)), "c.log": timed(*range(40)), "d.log": timed(0, 1)}
    for name, lines in written.items():
        logs.write(lines, name, age_s=age_s)
    logs.start(is_first=True)
    assert written == collected(logs)


def test_the_logs_of_containers_are_all_stored(logs):
    write_all(logs, [f"{name * 64}/{name * 64}-json.log" for name in "abc"], timed(0, 1))
    logs.start("*/*-json.log*")
    assert ["a" * 12, "b" * 12, "c" * 12] == sorted(
        chunk["fields"]["container_id"] for chunk in logs.files.read(10_000).chunks
    )


def rename(path):
    path.rename(f"{path}.1")
    path.touch()


def copy_and_truncate(path):
    shutil.copyfile(path, f"{path}.1")
    os.truncate(path, 0)


def compress(path):
    archive = path.with_name(f"{path.name}.1.gz")
    archive.write_bytes(gzip.compress(path.read_bytes()))
    os.utime(archive, (1e9, 1e9))  # complete, and with the same time for all workers
    os.truncate(path, 0)


@pytest.mark.slow
@pytest.mark.parametrize("is_seen", [False, True], ids=["unseen", "seen"])
@pytest.mark.parametrize("restarts", [False, True], ids=["running", "once"])
@pytest.mark.parametrize("rotate", [rename, copy_and_truncate, compress])
@pytest.mark.parametrize("kind", ["services", "workers", "folders"])
def test_each_worker_continues_in_its_own_rotated_file(logs, kind, rotate, restarts, is_seen):
    names, expected = NAMES[kind], {}
    collected(logs, "**/*.log")
    write_all(logs, names, timed(0, 1))
    if is_seen:
        collected(logs, "**/*.log")
    for count, name in enumerate(names):
        rest = timed(*range(2, 3 + count))
        rotate(logs.write(rest, name))
        expected[name] = rest if is_seen else timed(0, 1) + rest
    assert expected == collected(logs, "**/*.log", restarts=restarts)


def test_a_worker_does_not_stand_in_for_one_whose_log_is_deleted(logs):
    names = NAMES["workers"]
    write_all(logs, names, timed(0, 1))
    logs.start()
    stored = logs.store()
    for name in stored:
        (logs.folder / name).unlink()
    logs.poll(0.5, 5, 2, 60)
    assert dict.fromkeys(names, timed(0, 1)) == stored | logs.store()


@pytest.mark.parametrize("name", ["app.log.bak", "app.log.1", "app.log.orig", "app-2026-11-24.log"])
@pytest.mark.parametrize("original", ["app.log", "app.log.7"])
def test_a_backup_from_before_the_first_start_is_known_by_its_name(logs, name, original):
    logs.write(timed(0, 1), name)
    logs.write(timed(0, 1, 2), original)
    is_worker = (name, original) == ("app.log.1", "app.log.7")
    assert {original: timed(0, 1, 2)} | ({name: timed(0, 1)} if is_worker else {}) == collected(logs)


@pytest.mark.parametrize("copy", [shutil.copyfile, pytest.param(shutil.copy2, marks=pytest.mark.slow)])
def test_a_later_copy_of_any_name_is_skipped_and_named_until_it_is_written_to(logs, capsys, copy):
    path = logs.write(timed(0, 1))
    collected(logs)
    time.sleep(0.55)  # no test can set the birth time of a file
    copy(path, logs.folder / "saved.log")
    assert {} == collected(logs)
    assert 1 == capsys.readouterr().err.count("saved.log is skipped")
    assert {} == collected(logs, restarts=True)
    for name in ("app.log", "saved.log"):
        logs.write(timed(2), name, age_s=-30)
    assert {"app.log": timed(2), "saved.log": timed(0, 1, 2)} == collected(logs)


def test_a_numbered_file_that_grows_with_the_log_is_that_of_a_worker(logs):
    names = ["app.log", "app.log.2"]
    write_all(logs, names, timed(0, 1))
    collected(logs)
    for name in names:
        logs.write(timed(2), name, age_s=-30)
    assert {"app.log": timed(2), "app.log.2": timed(0, 1, 2)} == collected(logs)


def test_a_log_that_is_always_rotated_onto_the_same_matched_file_is_stored_once(logs):
    logs.write(timed(90, 91), "previous.log")
    collected(logs)
    for first in (0, 10, 20):
        path = logs.write(timed(first, first + 1), age_s=30)
        assert {"app.log": timed(first, first + 1)} == collected(logs)
        shutil.copyfile(path, logs.folder / "previous.log")
        logs.poll(0)
        os.truncate(path, 0)
        assert {} == collected(logs)


@pytest.mark.slow
@pytest.mark.parametrize("is_rename_seen", [False, True], ids=["at once", "in steps"])
@pytest.mark.parametrize("pattern", ["**/*.log", "**/*.log*"])
@pytest.mark.parametrize("kind", ["services", "workers", "folders"])
def test_logs_that_are_compressed_just_after_their_first_lines_are_stored_once(logs, kind, pattern, is_rename_seen):
    """The equal logs still wait for a rotation of the first when logrotate's `compress` replaces them."""
    names, lines = NAMES[kind], timed(0, 1)
    collected(logs, pattern)
    write_all(logs, names, lines)
    logs.poll(0.5)
    stored = list(logs.store().values())
    for name in names:
        rename(logs.folder / name)
    if is_rename_seen:
        logs.poll(0.5)
    for name in names:
        rotated, archive = logs.folder / f"{name}.1", logs.folder / f"{name}.1.gz"
        archive.write_bytes(gzip.compress(rotated.read_bytes()))
        shutil.copystat(rotated, archive)
        rotated.unlink()
    logs.poll(0.5, 2, 2, 2, 2, 2, 60, 5, 5)
    stored += logs.store().values()
    assert lines * len(names) == b"".join(stored)
