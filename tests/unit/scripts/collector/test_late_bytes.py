"""A file's size may grow before its bytes arrive, as on NFS. Each line is still stored once."""

import gzip
import os
import shutil

import pytest

from scripts.collector.plain_or_compressed_reader import HOLE_S, OpenFile


def lines(*numbers, encoding="utf-8"):
    return "".join(f"order {number} paid\n" for number in numbers).encode(encoding)


def texts(*numbers):
    return [f"order {number} paid" for number in numbers]


def fill(path, offset, data, *, keeps_time=False):
    before = path.stat()
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(data)
    if keeps_time:
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


@pytest.mark.parametrize("keeps_time", [False, True])
@pytest.mark.parametrize("following", [(), (4,)], ids=["at the end", "in the middle"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_nuls_that_turn_into_text_are_no_rewrite(machine, encoding, following, keeps_time):
    first, late = lines(1, encoding=encoding), lines(2, 3, encoding=encoding)
    path = machine.write(first)
    machine.start()
    machine.run(2)
    machine.write(bytes(len(late)) + lines(*following, encoding=encoding))
    machine.run(2)
    assert texts(1) == machine.texts()
    fill(path, len(first), late, keeps_time=keeps_time)
    machine.run(2)

    assert texts(1, 2, 3, *following) == machine.texts()
    assert [] == machine.reports()


def test_a_preallocated_file_is_followed_through_a_restart_and_its_final_truncation(machine):
    path = machine.write(b"")
    os.truncate(path, 2**34)
    machine.start()
    written = b""
    for piece in (b"order 1", b" paid\n", lines(2), lines(3)):
        machine.run(2)
        fill(path, len(written), piece)
        written += piece
        if piece == lines(2):
            machine.start()
    os.truncate(path, len(written))
    machine.run(2)

    assert texts(1, 2, 3) == machine.texts()
    assert [] == machine.reports()


def test_since_skips_only_the_text_of_a_preallocated_file(machine):
    path = machine.write(lines(1) + bytes(200_000))
    os.utime(path, (1e9, 1e9))
    machine.start(tracking={"since": {str(machine.logs / "*.log"): 1.5e9}})
    machine.run(2)
    fill(path, len(lines(1)), lines(2))
    machine.run(2)

    assert texts(2) == machine.texts()


def test_nuls_that_stay_delay_the_later_lines_once_and_a_single_run_waits_for_those(machine):
    machine.write(lines(1) + bytes(5_000) + lines(2) + bytes(99))
    machine.start()
    machine.run(2)
    assert texts(1) == machine.texts()
    assert not machine.delivery.is_drained()
    for number in range(3, 7):  # The file is never idle for long.
        machine.write(lines(number) if number > 3 else b"")
        machine.run(1, HOLE_S / 2)
    machine.write(bytes(99))
    machine.run(2)

    assert texts(1, 2, 4, 5, 6) == machine.texts()
    assert machine.delivery.is_drained()


def test_an_old_hole_causes_no_wait(machine):
    os.utime(machine.write(lines(1) + bytes(5_000) + lines(2)), (1e9, 1e9))
    machine.start()
    machine.run(1)

    assert texts(1, 2) == machine.texts()


def copy_and_truncate(path):
    shutil.copy(path, f"{path}.1")
    os.truncate(path, 0)


def compress(path):
    path.with_suffix(".log.1.gz").write_bytes(gzip.compress(path.read_bytes()))
    path.unlink()


@pytest.mark.parametrize("rotate", [lambda path: path.rename(f"{path}.1"), copy_and_truncate, compress, os.unlink])
@pytest.mark.parametrize("end", [bytes(3_000), bytes(3_000) + lines(3)], ids=["at the end", "in the middle"])
def test_a_file_with_nuls_is_stored_once_through_a_rotation(machine, rotate, end):
    machine.start()
    path = machine.write(lines(1, 2) + end)
    machine.run(2)
    rotate(path)
    machine.write(lines(4))
    machine.run(8)

    assert (texts(1, 2, 3, 4) if end.endswith(b"\n") else texts(1, 2, 4)) == machine.texts()
    assert [] == machine.losses()


def test_a_saved_position_after_nuls_is_continued(machine, monkeypatch):
    """Earlier releases have read the NULs at the end of a file."""
    machine.write(lines(1) + bytes(100))
    with monkeypatch.context() as earlier:
        earlier.setattr(OpenFile, "arrived_length", lambda file, _known: file.length())
        machine.start()
        machine.run(2, 300)
    machine.start()
    machine.run(2)
    machine.write(lines(2))
    machine.run(2)

    assert texts(1, 2) == machine.texts()
    assert [] == machine.reports()
