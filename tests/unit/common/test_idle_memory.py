"""An idle process unmaps the pages of libraries that it has used, and can use them again."""

import platform

import psutil
import pyarrow as pa
import pyarrow.compute as pc
import pytest

from common.idle_memory import CHECK_S, IdleMemory


def mapped_bytes():
    return sum(
        mapping.rss - mapping.anonymous for mapping in psutil.Process().memory_maps() if "libarrow" in mapping.path
    )


def work():
    return pc.sum(pc.utf8_length(pa.array(["disk", "full"]))).as_py()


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
