"""Each line of a file is stored once however the file is rotated, or else its loss is reported."""

import bz2
import gzip
import lzma
import os
import random
import subprocess
import time

import pytest

from tests.unit.scripts.collector.tracked import timed

BANNER = "banner " * 200


def rotation_steps(path, *, copies, compresses):
    """Rotate as logrotate does. Yields in each intermediate state, True if a write would be safe then."""
    for old in sorted(path.parent.glob(f"{path.name}.*"), key=lambda old: -int(old.name.split(".")[2])):
        number = int(old.name.split(".")[2])
        old.rename(old.with_name(old.name.replace(f".{number}", f".{number + 1}")))
    yield True
    data, first = path.read_bytes(), path.with_name(f"{path.name}.1")
    if copies:
        yield from written_in_steps(first, data)
        os.truncate(path, 0)
    else:
        path.rename(first)
        touch(first)
        yield False
        path.touch()
    yield True
    if compresses:
        yield from written_in_steps(first.with_name(f"{first.name}.gz"), gzip.compress(data))
        first.unlink()


def written_in_steps(path, data):
    for part in (data[:1], data[1 : len(data) // 2], data[max(1, len(data) // 2) :]):
        with path.open("ab") as file:
            file.write(part)
        touch(path)
        yield False


def touch(path):
    """The kernel's clock for files lags by some milliseconds."""
    os.utime(path, ns=(time.time_ns(),) * 2)


def rotate(path, *, copies=False, compresses=False):
    list(rotation_steps(path, copies=copies, compresses=compresses))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_random_rotations_kills_and_outages(machine, seed):
    """Also if all files start alike, the pattern matches the copies, and the collector sees them half written."""
    chance, written = random.Random(seed), []
    pattern, banner = chance.choice(["*.log", "*"]), chance.choice(["", "started", BANNER])
    rotations = {machine.write("", name): iter(()) for name in ("a.log", "b.log")}
    may_write = dict.fromkeys(rotations, True)
    machine.start(pattern)
    machine.run(1)
    for _ in range(300):
        path, action = chance.choice(list(rotations)), chance.random()
        if action < 0.3 and may_write[path]:
            lines = [f"line {len(written) + n} {'x' * chance.choice([1, 700])}" for n in range(chance.randint(1, 4))]
            lines[:0] = [banner] if banner and not path.stat().st_size else []
            machine.write("\n".join([*lines, ""]), path.name)
            written += lines
        elif action < 0.65:
            may_write[path] = next(rotations[path], "ended")
            if may_write[path] == "ended":
                rotations[path] = rotation_steps(path, copies=chance.random() < 0.5, compresses=chance.random() < 0.5)
        elif action < 0.9:
            machine.run(1, chance.choice([0.5, 0.5, 3]))
        elif action < 0.95:
            machine.fault = chance.choice([None, None, "outage", "lost answer"])
        elif machine.state and chance.random() < 0.5:
            machine.kill()
        else:
            machine.start(pattern)
    for steps in rotations.values():
        list(steps)
    machine.fault = None
    if not machine.state:
        machine.start(pattern)
    machine.run()

    assert sorted(written) == machine.texts()
    assert [] == machine.losses()


@pytest.mark.slow
@pytest.mark.needs("logrotate")
@pytest.mark.parametrize("method", ["copytruncate", "create", "renamecopy\ncreate"])
def test_real_logrotate_compresses_twice_in_an_outage(machine, tmp_path, method):
    """The collector sees each plain copy, and keeps it open, before its archive exists."""
    (settings := tmp_path / "logrotate.conf").write_text(
        f"{machine.logs}/app.log {{\nrotate 7\n{method}\ncompress\ndelaycompress\n}}\n"
    )
    settings.chmod(0o600)
    machine.start()
    machine.fault = "outage"
    written = []
    for number in range(4):
        written.append(f"2025-11-24T08:00:00.123Z INFO line {number}")
        machine.write(f"{written[-1]}\n")
        machine.run(1)
        subprocess.run(["logrotate", "--force", "--state", tmp_path / "logrotate.state", settings], check=True)
        machine.run(1)
    machine.fault = None
    machine.run()

    assert written == machine.texts()
    assert [] == machine.reports()


def zstd(data):
    return subprocess.check_output(["zstd"], input=data)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "compress"),
    [
        ("app.log-20261124.bz2", bz2.compress),
        ("app-2026-11-24T08-00-00.000.log.gz", gzip.compress),
        ("app.1.log", bytes),
        ("old/app.log.1.xz", lambda data: lzma.compress(data, preset=0)),
        pytest.param("app.log.1.zst", zstd, marks=[pytest.mark.slow, pytest.mark.needs("zstd")]),
    ],
)
def test_the_rest_is_found_in_a_copy(machine, name, compress):
    """Meanwhile the file has grown past its old position."""
    path = machine.write("a\n")
    machine.start("*.log", "old/*")
    machine.run()
    machine.write(compress(b"a\nb\n"), name)
    path.write_text("c\nd\ne\n")
    machine.start("*.log", "old/*")
    machine.run()

    assert list("abcde") == machine.texts()
    assert [] == machine.losses()


@pytest.mark.slow
@pytest.mark.parametrize("compresses", [False, True])
@pytest.mark.parametrize("copies", [False, True])
def test_equal_files_are_all_stored(machine, copies, compresses):
    """A job may write the same line every day, and another job, too."""
    machine.start()
    for _ in range(3):
        paths = [machine.write("done\n", name) for name in ("a.log", "b.log")]
        machine.run()
        for path in paths:
            rotate(path, copies=copies, compresses=compresses)
        machine.run()

    assert ["done"] * 6 == machine.texts()
    assert [] == machine.losses()


@pytest.mark.slow
@pytest.mark.parametrize("fault", [None, pytest.param("outage", marks=pytest.mark.slow)])
@pytest.mark.parametrize("compresses", [False, True])
@pytest.mark.parametrize("copies", [False, True])
def test_equal_lines_are_all_stored_after_several_unseen_rotations(machine, copies, compresses, fault):
    """Each file is a prefix of the longer ones."""
    line = f"2025-11-24T08:00:00Z {'ok ' * 50}\n"
    machine.write(line * 8)
    machine.start()
    machine.run(2)
    machine.fault = fault
    for count in (2, 9, 12):
        path = machine.write(line * count)
        machine.run(2 if fault else 0)
        rotate(path, copies=copies, compresses=compresses)
    machine.write(line * 20)
    machine.fault = None
    machine.run()

    assert 51 == len(machine.texts())
    assert [] == machine.losses()


def test_a_file_from_before_another_is_not_its_copy(machine):
    os.utime(machine.write("started\ndone\n", "app.log.1"), (1e9, 1e9))
    machine.write("started\ndone\n")
    machine.start("*")
    machine.run()

    assert 4 == len(machine.texts())


@pytest.mark.slow
def test_a_backup_is_not_stored(machine):
    """Its lines have no times, so its name decides."""
    texts = [f"step {number:03} is done" for number in range(100)]
    path = machine.write("\n".join([*texts[:-1], ""]))
    machine.start("*")
    machine.run(1)
    machine.write(path.read_bytes(), "app.log.bak")
    machine.write(f"{texts[-1]}\n")
    machine.run(4, 60)

    assert texts == machine.texts()


@pytest.mark.slow
def test_a_quiet_file_with_a_rotated_name_is_followed_in_a_busy_folder(machine):
    machine.start()
    for text in "ab":
        machine.write(f"{text}\n", "app-2026-11-24.log")
        for number in range(30):
            machine.write("", f"{text}{number}.tmp")
            machine.run(1)

    assert ["a", "b"] == machine.texts()


@pytest.mark.slow
def test_a_file_with_a_rotated_name_is_rotated_itself(machine):
    path = machine.write("a\n", "worker.1.log")
    machine.start()
    machine.run()
    touch(machine.write("a\nb\n", "worker.1.log.1"))
    path.write_text("c\n")
    machine.start()
    machine.run()

    assert list("abc") == machine.texts()
    assert [] == machine.losses()


@pytest.mark.slow
@pytest.mark.parametrize(("pattern", "expected"), [("*.log", ["new"]), ("*.log*", ["new", "old"])])
def test_earlier_rotations_are_read_only_if_they_match(machine, pattern, expected):
    os.utime(machine.write(gzip.compress(b"old\n"), "app.log.1.gz"), (1e9, 1e9))
    machine.write("new\n")
    machine.start(pattern)
    machine.run()

    assert expected == machine.texts()


@pytest.mark.slow
def test_lines_between_copy_and_truncation_are_not_repeated(machine):
    path = machine.write("a\nb\n")
    machine.start("*")
    machine.write("a\n", "app.log.1")
    machine.run()
    path.write_text("c\n")
    machine.run()

    assert list("abc") == machine.texts()
    assert [] == machine.losses()


@pytest.mark.slow
def test_a_writer_without_append_leaves_holes(machine):
    machine.start()
    with (path := machine.logs / "app.log").open("wb", buffering=0) as file:
        file.seek(1_000_000)
        for number in range(3):
            file.write(b"read %d\n" % number)
            machine.run()
            file.write(b"copied %d\n" % number)
            rotate(path, copies=True, compresses=number == 1)
    machine.run()

    assert [f"{word} {number}" for word in ("copied", "read") for number in range(3)] == machine.texts()


@pytest.mark.slow
def test_files_that_are_deleted_in_an_outage_are_stored(machine):
    machine.start()
    machine.fault = "outage"
    for text in "abc":
        path = machine.write(f"{text}\n")
        machine.run()
        path.unlink()
    machine.fault = None
    machine.run()

    assert list("abc") == machine.texts()
    assert [] == machine.losses()


@pytest.mark.slow
def test_a_file_that_is_replaced_by_a_longer_version_continues(machine):
    """As rsync does it. The times show that these are not the runs of a job."""
    machine.start()
    for count in (2, 3, 4):
        machine.write(timed(*range(count)), "next").rename(machine.logs / "app.log")
        machine.run(1, 1.5)
    machine.run()

    assert timed(*range(4)).decode().splitlines() == machine.texts()
    assert [] == machine.losses()


@pytest.mark.slow
def test_positions_outlast_other_patterns_and_unusual_names(machine):
    for pattern, text in (("*.log", "a\n"), ("other", "b\n"), ("app.*", "c\n")):
        machine.write(text)
        machine.start(pattern)
        machine.run()
    machine.write("d\n").rename(machine.logs / "finished")
    machine.start()
    machine.run()

    assert list("abcd") == machine.texts()
    assert [] == machine.losses()


@pytest.mark.slow
@pytest.mark.parametrize("remove", [os.unlink, lambda path: os.truncate(path, 0)])
def test_a_log_that_vanishes_while_no_collector_runs_is_one_warning(machine, remove, capsys):
    machine.write("a\n")
    machine.start()
    machine.run()
    machine.kill()
    remove(machine.write("lost\n"))
    machine.write("b\n")
    for _ in range(2):
        machine.start()
        machine.run()

    (doubt,) = machine.doubts()
    assert ["a", "b"] == machine.texts()
    assert [] == machine.losses()
    assert "app.log" in doubt
    assert doubt in capsys.readouterr().err


@pytest.mark.slow
def test_a_backdated_file_that_is_rotated_unseen_is_stored(machine):
    machine.start()
    machine.run()
    time.sleep(0.02)  # the clock of file systems lags by a tick
    os.utime(machine.write("a\n", "app.log.1"), (1e9, 1e9))
    machine.write("b\n")
    machine.run()

    assert ["a", "b"] == machine.texts()


def test_a_damaged_archive_is_read_as_far_as_possible(machine):
    machine.write(gzip.compress(b"a\nb\n")[:-4], "app.log.1.gz")
    machine.start("*")
    machine.run(1)
    assert not machine.delivery.is_drained()  # it may be half written, so --once waits
    machine.run(3, 60)

    assert ["a", "b"] == machine.texts()
    assert "damaged" in machine.losses()[0]


@pytest.mark.slow
def test_links_are_read_once_and_odd_files_are_named(machine, capsys):
    target = machine.write("a\n", "pods/0.log")
    for name, to in (("one.log", target), ("two.log", target), ("loop.log", "loop.log"), ("dangling.log", "none")):
        (machine.logs / name).symlink_to(to)
    os.mkfifo(machine.logs / "fifo.log")
    machine.write(b"\x07\0\0\0\0\0pts/0\n", "wtmp.log")
    machine.write("secret\n", "skipped.log")
    machine.write("c\n", os.fsdecode(b"\xff\n.log"))
    machine.start(exclude=["skip*"])
    machine.run()
    rotate(machine.write("b\n", "pods/0.log"), copies=True, compresses=True)
    machine.run()

    warnings = capsys.readouterr().err
    assert list("abc") == machine.texts()
    assert [1, 1, 1] == [warnings.count(name) for name in ("fifo.log", "loop.log", "wtmp.log")]
