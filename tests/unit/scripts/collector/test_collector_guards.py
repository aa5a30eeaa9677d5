"""The collector gives up unsent lines and saved positions only beyond its limits."""

from unittest.mock import Mock

import pytest

from scripts.collector.deleted_file_disk_limit import DeletedFiles
from tests.support.waiting import ManualClock


def deleted_file(size, *, mtime_ns=0, device=1, disk=(0, 0)):
    return Mock(device=device, mtime_ns=mtime_ns, disk_bytes=lambda: size, file_system_bytes=lambda: disk)


def given_up(files, budget=100, *, after_s=10, advancing=()):
    """The indexes of the files that must go after some time, in which only those in `advancing` had lines stored."""
    clock = ManualClock()
    deleted = DeletedFiles(budget, clock)
    assert [] == deleted.over_budget({file: Mock(offset=0) for file in files})
    clock.now_s += after_s
    streams = {file: Mock(offset=int(index in advancing)) for index, file in enumerate(files)}
    return [files.index(file) for file in deleted.over_budget(streams)]


@pytest.mark.parametrize(
    ("newest_first", "options", "expected"),
    [
        ([50, 50], {}, []),
        ([51, 50], {}, [1]),
        ([100, 1], {}, [1]),
        ([101, 50], {}, [0]),
        ([60, 60, 60], {}, [2, 1]),
        ([51, 50], {"after_s": 9.9}, []),
        ([51, 50], {"advancing": [1]}, []),
    ],
)
def test_only_stalled_files_beyond_the_budget_are_given_up(newest_first, options, expected):
    files = [deleted_file(size, mtime_ns=-age) for age, size in enumerate(newest_first)]

    assert expected == given_up(files, **options)


def test_each_file_system_has_its_own_budget():
    assert [] == given_up([deleted_file(100, device=1), deleted_file(100, device=2)])


@pytest.mark.parametrize(("capacity", "free", "budget"), [(0, 0, 10**9), (1_000, 500, 100), (1_000, 20, 20)])
def test_the_default_budget_follows_the_disk_if_that_reports_its_size(capacity, free, budget):
    assert [] == given_up([deleted_file(budget, disk=(capacity, free))], None)
    assert [0] == given_up([deleted_file(budget + 1, disk=(capacity, free))], None)
