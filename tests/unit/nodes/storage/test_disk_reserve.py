"""Tests of nodes.storage.db.disk_reserve, on an imitated disk. test_full_disk has real ones."""

import errno
import os
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from nodes.storage.db import disk_reserve as reserve_module
from nodes.storage.db.disk_reserve import MARGIN_BYTES, STEP_BYTES, Reserve

RESERVE_BYTES = 4_194_304
FULL = OSError(errno.ENOSPC, "No space left on device")


class Disk:
    """A disk on which the reserve may take `room_bytes`."""

    def __init__(self, path):
        self.path = path
        self.total_bytes = self.room_bytes = 100 * RESERVE_BYTES
        self.error = FULL

    @property
    def reserved_bytes(self):
        return self.path.stat().st_size

    def allocate(self, descriptor, offset, length):
        if offset + length > self.room_bytes:
            raise self.error
        os.ftruncate(descriptor, offset + length)

    def disk_usage(self, _folder):
        return SimpleNamespace(
            total=self.total_bytes, free=self.room_bytes - (self.path.exists() and self.reserved_bytes)
        )


@pytest.fixture
def disk(tmp_path, monkeypatch):
    disk = Disk(tmp_path / "reserve")
    monkeypatch.setattr(os, "posix_fallocate", disk.allocate, raising=False)
    monkeypatch.setattr(reserve_module, "shutil", disk)
    monkeypatch.setattr(reserve_module, "RESERVE_BYTES", RESERVE_BYTES)
    return disk


def filled(disk):
    reserve = Reserve(disk.path)
    reserve.refill()
    return reserve


@pytest.mark.parametrize(
    ("total_mb", "headroom_mb"), [(60, 12), (1_000, 128), (20_000, 400), (2_000_000, 1_000)], ids=str
)
def test_clients_leave_the_headroom_and_peers_half_of_it(disk, total_mb, headroom_mb):
    disk.total_bytes = total_mb * 10**6
    reserve = filled(disk)

    def with_free(share):
        disk.room_bytes = disk.reserved_bytes + int(share * headroom_mb * 10**6)
        return reserve

    assert not with_free(1).lacks_headroom()
    assert with_free(0.99).lacks_headroom()
    assert with_free(0.5).may_replicate()
    assert not with_free(0.49).may_replicate()
    assert with_free(1).lacks_headroom(), "the state must not flap"
    assert not with_free(1.1).lacks_headroom()


def test_a_new_file_takes_the_reserve_instead_of_the_last_headroom(disk):
    disk.total_bytes = 50_000_000
    reserve = filled(disk)
    disk.room_bytes = RESERVE_BYTES + 5_000_000

    def write():
        disk.room_bytes -= RESERVE_BYTES // 2

    reserve.cover(write, RESERVE_BYTES // 2)
    assert 5_000_000 == disk.disk_usage(None).free
    disk.room_bytes += RESERVE_BYTES
    assert not reserve.is_disk_full()
    assert RESERVE_BYTES == disk.reserved_bytes


def test_the_reserve_takes_at_most_a_fifth_of_a_small_disk(disk):
    filled(disk)
    assert RESERVE_BYTES == disk.reserved_bytes
    disk.total_bytes = 10_000_000
    filled(disk)
    assert 2_000_000 == disk.reserved_bytes


def test_a_disk_is_full_until_it_has_room_for_the_reserve_and_a_margin(disk):
    disk.room_bytes = RESERVE_BYTES + MARGIN_BYTES - 1
    reserve = filled(disk)
    assert reserve.is_disk_full()
    disk.room_bytes += 1
    assert not reserve.is_disk_full()
    assert RESERVE_BYTES == disk.reserved_bytes


def test_another_error_does_not_make_the_disk_full(disk):
    disk.room_bytes = 0
    disk.error = OSError(errno.EFBIG, "File too large")
    assert not filled(disk).is_disk_full()


def test_the_reserve_is_low_below_a_quarter_whether_it_is_lent_or_not(disk):
    disk.room_bytes = RESERVE_BYTES // 4 - STEP_BYTES
    reserve = filled(disk)
    assert reserve.is_low()
    disk.room_bytes += STEP_BYTES
    assert not reserve.is_low()
    with reserve.lent():
        assert not reserve.is_low()


def test_the_reserve_is_taken_back_when_its_last_borrower_has_ended(disk):
    reserve = filled(disk)
    with reserve.lent(0.25):
        assert 0.75 * RESERVE_BYTES == disk.reserved_bytes
        with reserve.lent(), reserve.lent(0.25):
            assert 0 == disk.reserved_bytes
        assert 0 == disk.reserved_bytes
    assert RESERVE_BYTES == disk.reserved_bytes


def test_a_write_that_finds_the_disk_full_is_repeated_with_the_whole_reserve(disk):
    def write():
        if disk.reserved_bytes:
            raise FULL
        return "written"

    assert "written" == filled(disk).cover(write)
    assert RESERVE_BYTES == disk.reserved_bytes


def test_a_write_is_not_repeated_after_another_error_or_without_a_reserve(disk):
    for reserve, error in ((filled(disk), OSError(errno.EIO, "Input/output error")), (Reserve(None), FULL)):
        write = Mock(side_effect=error)
        with pytest.raises(OSError, match=error.strerror):
            reserve.cover(write)
        write.assert_called_once()
