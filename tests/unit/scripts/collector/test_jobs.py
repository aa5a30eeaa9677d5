"""Each run of a job is stored, however much it resembles another. A file that only moves is stored once."""

import gzip
import os
import shutil
import time
from contextlib import closing

import pytest

from scripts.collector import plain_or_compressed_reader
from tests.unit.scripts.collector.tracked import STEPS, TrackedFolder, timed

DONE = b"backup finished\n"
OUTPUTS = {
    "one line": [DONE] * 4,
    "equal": [STEPS] * 4,
    "longer": [STEPS + DONE * count for count in range(4)],
    "shorter": [STEPS + DONE * count for count in (3, 2, 1, 0)],
    "middle": [STEPS * 3 + b"failed=%d\n" % count + STEPS + DONE * (count // 2) for count in range(4)],
}


@pytest.fixture(params=["running", pytest.param("stopped", marks=pytest.mark.slow)])
def collect(request, tmp_path):
    """Returns the bytes that are stored since the last call, by the name of their log."""

    def stored():
        if not logs.files:
            logs.start()
        logs.poll(0.5, 5, 2, 60, 2)
        result = logs.store()
        assert logs.tracker.is_settled()
        assert [] == logs.losses()
        if request.param == "stopped":
            logs.close()
        next_tick(tmp_path / "tick")
        return result

    with closing(TrackedFolder(tmp_path)) as logs:
        stored()
        yield stored


def next_tick(probe):
    """Wait until the coarse clock of the file system has passed all earlier writes."""
    now_ns = time.time_ns()
    probe.touch()
    while probe.stat().st_mtime_ns <= now_ns:
        probe.touch()


def overwrite(path, data):
    path.write_bytes(data)


def overwrite_and_read(path, data):
    """As `job > log; mail ops < log`."""
    path.write_bytes(data)
    next_tick(path.with_name("tick"))
    path.read_bytes()


def recreate(path, data):
    path.unlink(missing_ok=True)
    path.write_bytes(data)


def replace(path, data):
    path.with_name("temporary").write_bytes(data)
    path.with_name("temporary").rename(path)


def compress(path):
    (archive := path.with_name(f"{path.name}.gz")).write_bytes(gzip.compress(path.read_bytes()))
    shutil.copystat(path, archive)
    path.unlink()


def rotate(path, suffix=""):
    """It keeps two rotated files."""
    if (first := path.with_name(f"{path.name}.1{suffix}")).exists():
        first.rename(f"{path}.2{suffix}")
    return path.rename(f"{path}.1")


def rotate_before(path, data):
    if path.exists():
        rotate(path)
    path.write_bytes(data)


def rotate_after(path, data):
    path.write_bytes(data)
    rotate(path)


def compress_after(path, data):
    path.write_bytes(data)
    compress(rotate(path, ".gz"))


def delay_compress(path, data):
    if (rotated := path.with_name(f"{path.name}.1")).exists():
        path.with_name(f"{path.name}.2.gz").unlink(missing_ok=True)
        compress(rotated.rename(f"{path}.2"))
    rotate_after(path, data)


def copy_and_truncate(path, name="job.log.1"):
    shutil.copyfile(path, path.with_name(name))
    os.truncate(path, 0)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("write", "kind"),
    [
        pytest.param(write, kind, marks=() if kind == "equal" or write is overwrite else pytest.mark.slow)
        for write in (overwrite, recreate, replace, rotate_before, rotate_after, compress_after, delay_compress)
        for kind in OUTPUTS
        if (write, kind) != (overwrite, "longer")  # this looks like an append
    ]
    + [(overwrite_and_read, "one line")],
)
def test_each_run_of_several_equal_jobs_is_stored(collect, tmp_path, write, kind):
    names = ("job.log", "job-db.log", "other.log")
    for output in OUTPUTS[kind]:
        for name in names:
            write(tmp_path / name, output)
        assert dict.fromkeys(names, output) == collect()
    assert {} == collect()


def test_a_new_job_is_no_copy_of_one_that_runs_again_at_the_same_time(collect, tmp_path):
    for names in (["job.log"], ["other.log", "job.log"]):
        for name in names:
            overwrite(tmp_path / name, STEPS)
        assert dict.fromkeys(names, STEPS) == collect()


def test_a_slow_job_with_a_longer_output_is_stored_whole(collect, tmp_path):
    for output in OUTPUTS["longer"][:2]:
        with (tmp_path / "job.log").open("wb", buffering=0) as log:
            for part in (output[:170], output[170:]):
                log.write(part)
                assert {"job.log": part} == collect()


def test_a_change_deep_in_a_large_report_with_times_is_stored(collect, tmp_path):
    for count in (0, 7):
        output = timed(0, 1) + STEPS * 200 + b"failed=%d\n" % count + STEPS
        overwrite(tmp_path / "job.log", output)
        assert {"job.log": output} == collect()


@pytest.mark.parametrize("write", [recreate, rotate_before])
def test_a_report_that_prints_the_same_times_again_is_stored(collect, tmp_path, write):
    for _ in range(2):
        write(tmp_path / "job.log", timed(0, 1) + DONE)
        assert {"job.log": timed(0, 1) + DONE} == collect()


def test_the_file_of_the_next_day_does_not_stand_in_for_a_deleted_one(collect, tmp_path):
    for day in (24, 25):
        (tmp_path / f"job-2026-11-{day - 1}.log.gz").unlink(missing_ok=True)
        overwrite(path := tmp_path / f"job-2026-11-{day}.log", STEPS)
        compress(path)
        assert [STEPS] == list(collect().values())


def test_a_reused_inode_without_a_generation_is_told_by_its_birth(tmp_path, monkeypatch):
    monkeypatch.setattr(plain_or_compressed_reader.fcntl, "ioctl", lambda *_: b"")
    with closing(TrackedFolder(tmp_path)) as logs:
        for birth_ns, expected in ((1, DONE), (1, DONE), (2, DONE * 3)):
            monkeypatch.setattr(plain_or_compressed_reader, "_birth_ns", lambda _, birth_ns=birth_ns: birth_ns)
            logs.write(DONE)
            logs.start()
            assert {"app.log": expected} == logs.store()


@pytest.mark.parametrize("reason", ["append under way", "full disk"])
def test_a_write_that_has_set_only_the_time_is_no_rewrite(opened, tmp_path, reason):
    file = opened("job.log", DONE)
    next_tick(tmp_path / "tick")
    overwrite(tmp_path / "job.log", DONE)
    file.refresh(0.0)
    assert file.was_written()
    if reason == "full disk":
        file.file_system_bytes = lambda: (1_000, 0)
    else:
        overwrite(tmp_path / "job.log", DONE * 2)
    assert not file.was_written()


MOVES = {
    "touch": os.utime,
    "chmod": lambda path: path.chmod(0o600),
    "rename": lambda path: path.rename(path.with_name("other.log")),
    "link": lambda path: os.link(path, path.with_name("other.log")),
    "copy": lambda path: shutil.copyfile(path, f"{path}.1"),
    "backup and rotation": lambda path: (shutil.copyfile(path, f"{path}.bak"), rotate(path)),
    "restore": lambda path: shutil.copy2(path, path.with_name("temporary")).rename(path),
    "copytruncate": copy_and_truncate,
    "pm2": lambda path: copy_and_truncate(path, "job__2026-11-24_00-00-00.log"),
    "any name": lambda path: copy_and_truncate(path, "other.log"),
    "compress": lambda path: compress(rotate(path)),
}


@pytest.mark.sampled
@pytest.mark.parametrize("output", [STEPS, pytest.param(timed(0, 1), marks=pytest.mark.slow)], ids=["plain", "timed"])
@pytest.mark.parametrize("move", MOVES)
def test_a_file_that_is_not_written_again_is_stored_once(collect, tmp_path, move, output):
    overwrite(tmp_path / "job.log", output)
    assert {"job.log": output} == collect()
    MOVES[move](tmp_path / "job.log")
    assert {} == collect()
    assert {} == collect()
