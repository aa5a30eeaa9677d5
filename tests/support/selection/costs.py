"""A pytest plugin that records the CPU time and wall time of each test, with its fixtures and child processes."""

import os
import resource
import time
from collections import Counter
from contextlib import suppress

import psutil
import pytest

RECORD = "build/test-costs.tsv"  # each test appends a line: CPU seconds, wall seconds, outcome, id


class Costs:
    """Measures in the process that runs a test, and sums up in the one that reports."""

    def __init__(self, config):
        self._is_worker = hasattr(config, "workerinput")
        path = config.rootpath / RECORD
        path.parent.mkdir(exist_ok=True)
        self._record = path.open("a", buffering=1)  # by line, because several processes append
        config.add_cleanup(self._record.close)
        self._shown = config.getoption("costs")
        self._cpu_s, self._wall_s = Counter(), Counter()
        self._failed = set()
        self._start_cpu_s = None  # Reading it is slow, so each test reuses the previous test's final reading.
        self._start_s = 0.0

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self):
        if self._start_cpu_s is None:
            self._start_cpu_s = cpu_time()
        self._start_s = time.monotonic()
        return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, call):
        report = yield
        if call.when == "teardown":  # pytest-xdist sends the attributes of a report along
            end_cpu_s = cpu_time()
            report.costs = max(end_cpu_s - self._start_cpu_s, 0.0), time.monotonic() - self._start_s
            self._start_cpu_s = end_cpu_s
        return report

    def pytest_runtest_logreport(self, report):
        if report.failed:
            self._failed.add(report.nodeid)
        if self._is_worker or not hasattr(report, "costs"):
            return
        cpu_s, wall_s = self._cpu_s[report.nodeid], self._wall_s[report.nodeid] = report.costs
        outcome = "failed" if report.nodeid in self._failed else "passed"
        self._record.write(f"{cpu_s:.3f}\t{wall_s:.3f}\t{outcome}\t{report.nodeid[:300]}\n")

    def pytest_terminal_summary(self, terminalreporter):
        if not self._shown or not self._cpu_s:
            return
        terminalreporter.section(f"{self._cpu_s.total():.0f} s of CPU time; each test is in {RECORD}")
        for title, separator in (("tests, with all their parameters", "["), ("files", "::")):
            cpu_s, wall_s = Counter(), Counter()
            for test in self._cpu_s:
                name = test.partition(separator)[0]
                cpu_s[name] += self._cpu_s[test]
                wall_s[name] += self._wall_s[test]
            terminalreporter.write_line(f"  CPU s  wall s  the costliest {title}")
            for name, seconds in cpu_s.most_common(self._shown):
                terminalreporter.write_line(f"{seconds:7.1f} {wall_s[name]:7.1f}  {name}")


def cpu_time():
    """The CPU seconds of this process and its descendants, running or ended, but not of orphans."""
    ended = resource.getrusage(resource.RUSAGE_CHILDREN)
    total = time.process_time() + ended.ru_utime + ended.ru_stime
    for child in psutil.Process().children(recursive=True) if _has_children() else ():
        with suppress(psutil.Error):
            times = child.cpu_times()
            total += times.user + times.system + times.children_user + times.children_system
    return total


def _has_children():
    """Ask the kernel, because psutil reads all of /proc, which takes longer than most tests."""
    try:
        if hasattr(os, "waitid"):
            os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True
