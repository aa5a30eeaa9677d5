"""Tests of scripts.collector.deleted_file_disk_limit."""

from dataclasses import dataclass
from types import SimpleNamespace

import pytest

from scripts.collector.deleted_file_disk_limit import DeletedFiles
from tests.support.waiting import ManualClock


@dataclass(frozen=True)
class SizedFile:
    """Stands for a deleted file and its file system."""

    mtime_ns: int
    size: int
    device: int = 1
    capacity: int = 1_000
    free: int = 1_000

    def disk_bytes(self):
        return self.size

    def file_system_bytes(self):
        return self.capacity, self.free


def given_up(files, budget=100, waited_s=10, progressing=()):
    """The times of the files that must go."""
    chooser = DeletedFiles(budget, clock := ManualClock(1_000.0))
    assert not chooser.over_budget({file: SimpleNamespace(offset=0) for file in files})
    clock.now_s += waited_s
    streams = {file: SimpleNamespace(offset=int(file in progressing)) for file in files}
    return [file.mtime_ns for file in chooser.over_budget(streams)]


def test_a_file_that_exceeds_the_budget_alone_goes_first_and_then_the_oldest():
    assert [4, 1] == given_up([SizedFile(3, 50), SizedFile(1, 50), SizedFile(2, 50), SizedFile(4, 101)])


def test_each_file_system_has_a_budget_of_its_own():
    assert not given_up([SizedFile(1, 100), SizedFile(2, 100, device=2)])


def test_a_file_that_is_being_stored_is_spared_and_no_newer_one_goes_in_its_place():
    files = [SizedFile(1, 60), SizedFile(2, 60)]
    assert not given_up(files, progressing=files[:1])
    assert not given_up(files, waited_s=9)


@pytest.mark.parametrize(
    ("capacity", "free", "budget"), [(1_000, 500, 100), (1_000, 30, 30), (10**12, 10**12, 10**9), (0, 0, 10**9)]
)
def test_the_default_budget_is_the_least_of_a_gigabyte_a_tenth_and_the_free_space(capacity, free, budget):
    assert not given_up([SizedFile(1, budget, capacity=capacity, free=free)], budget=None)
    assert given_up([SizedFile(1, budget + 1, capacity=capacity, free=free)], budget=None)
