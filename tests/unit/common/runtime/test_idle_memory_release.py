"""An idle process unmaps the pages of libraries that it has used, and can use them again."""

import mmap
import platform
from types import SimpleNamespace
from unittest.mock import Mock

import psutil
import pyarrow as pa
import pyarrow.compute as pc
import pytest

from common.runtime import idle_memory_release
from common.runtime.idle_memory_release import CHECK_S, GROWTH_BYTES, REMAPPED_BYTES, IdleMemory
from tests.support.waiting import ManualClock


def mapped_bytes():
    return sum(
        mapping.rss - mapping.anonymous for mapping in psutil.Process().memory_maps() if "libarrow" in mapping.path
    )


def work():
    return pc.sum(pc.utf8_length(pa.array(["disk", "full"]))).as_py()


@pytest.mark.slow
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="needs glibc")
def test_libraries_are_unmapped_only_when_the_process_is_idle():
    """A busy process would map them again at once."""
    times = {"wall": 0.0, "cpu": 0.0}
    memory = IdleMemory(clock=lambda: times["wall"], cpu_clock=lambda: times["cpu"])

    def pass_two_checks(cores):
        for _ in range(2):
            times["wall"] += CHECK_S
            times["cpu"] += cores * CHECK_S
            memory.check()

    work()
    used_bytes = mapped_bytes()
    pass_two_checks(cores=0.5)
    assert mapped_bytes() > used_bytes / 2

    pass_two_checks(cores=0.01)
    assert mapped_bytes() < used_bytes / 2
    assert 8 == work()


@pytest.fixture
def idle(monkeypatch):
    """An idle process with a scripted /proc and C library; `check` tells if it has released memory."""
    files, libc, clock, cpu_clock = {}, Mock(), ManualClock(), ManualClock()
    monkeypatch.setattr(idle_memory_release, "Path", lambda path: SimpleNamespace(read_bytes=files[path]))
    monkeypatch.setattr(idle_memory_release, "sys", SimpleNamespace(platform="linux"))
    monkeypatch.setattr(
        idle_memory_release, "ctypes", SimpleNamespace(CDLL=lambda _name: libc, c_void_p=int, c_size_t=int)
    )
    memory = IdleMemory(clock=clock, cpu_clock=cpu_clock)

    def check(resident_bytes, after_s=CHECK_S, error=None, cores=0.01):
        files["/proc/self/statm"] = Mock(return_value=b"1 %d" % (resident_bytes // mmap.PAGESIZE), side_effect=error)
        files["/proc/self/smaps"] = lambda: (
            b"1000-3000 r-xp 0 /lib/clean.so.1\nAnonymous: 0 kB\n"
            b"3000-4000 r--p 0 /lib/relocated.so\nAnonymous: 4 kB\n"
            b"4000-5000 rw-p 0 /lib/writable.so\nAnonymous: 0 kB\n"
        )
        libc.reset_mock()
        clock.now_s += after_s
        cpu_clock.now_s += cores * after_s
        memory.check()
        return libc.malloc_trim.called

    return SimpleNamespace(check=check, libc=libc)


def test_a_busy_process_releases_nothing(idle):
    assert [False, False] == [idle.check(REMAPPED_BYTES, cores=0.5) for _ in range(2)]
    assert [False, True] == [idle.check(REMAPPED_BYTES) for _ in range(2)]


def test_only_pages_that_were_unchanged_at_two_checks_are_unmapped(idle):
    assert not idle.check(REMAPPED_BYTES, error=PermissionError)
    assert not idle.check(REMAPPED_BYTES)
    assert not idle.check(REMAPPED_BYTES, after_s=0.1)
    assert idle.check(REMAPPED_BYTES)
    idle.libc.madvise.assert_called_once_with(0x1000, 0x2000, mmap.MADV_DONTNEED)


def test_memory_is_released_again_only_after_it_has_grown_from_its_lowest_size(idle):
    assert [False, True] == [idle.check(REMAPPED_BYTES) for _ in range(2)]
    assert [False, False] == [idle.check(2 * REMAPPED_BYTES) for _ in range(2)]
    assert not idle.check(REMAPPED_BYTES)
    assert [False, True] == [idle.check(REMAPPED_BYTES + 2 * GROWTH_BYTES) for _ in range(2)]


def test_at_a_trickle_only_a_large_growth_is_released_at_once(idle):
    def releases(megabytes, after_s=CHECK_S):
        return any(idle.check(megabytes * 10**6, after_s, cores=0.02) for _ in range(2))

    assert releases(50)
    assert not releases(70)
    assert releases(70, idle_memory_release.TRICKLE_S)
    assert releases(120)
