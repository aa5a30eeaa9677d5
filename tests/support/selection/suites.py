"""The suites: `make test` runs `quick`, and `make test-all` adds `rest` beside `simulated`, and then `alone`."""

import re
import zlib
from typing import NamedTuple

import pytest

NAMES = ("quick", "rest", "simulated", "alone")
SIMULATED = "tests/simulation/"
WALK = "tests/cluster/interface/test_walk.py"
QUICK = (
    "tests/unit/",
    *(f"tests/simulation/test_{name}.py" for name in ("simulation", "core_schedules", "slow_schedules")),
    WALK,
)
QUICK_NEEDS = {"node", "openssl"}  # Many machines have these programs, and they start at once.
LONG_MARKS = re.compile(r"mark\.(slow|needs|sampled)|quick_only")  # A unit test leaves the quick suite only by these.


class Part(NamedTuple):
    """The test files of one of several processes. Each file belongs to exactly one part, by a checksum of its path."""

    number: int  # from 1 to `parts`
    parts: int

    @classmethod
    def of(cls, text):
        """The part that is written as `2/4`."""
        number, parts = map(int, text.split("/"))
        if not 1 <= number <= parts:
            raise ValueError(f"there is no part {number} of {parts}")
        return cls(number, parts)

    def has(self, file, root):
        path = file.relative_to(root).as_posix()
        return zlib.crc32(path.encode()) % self.parts + 1 == self.number


def may_have_tests(suite, file, root):
    """False if a file certainly has no test of a suite."""
    if suite == "alone":
        return "mark.alone" in file.read_text()
    path = file.relative_to(root).as_posix()
    if suite == "quick":
        return path.startswith(QUICK)
    if suite != _long_suite(path):
        return False
    return not path.startswith("tests/unit/") or bool(LONG_MARKS.search(file.read_text()))


def check_none_is_lost(items, root):
    """Fail if a test belongs to a suite that would not import its file, as with a mark from another module."""
    places = {(suite_of(item), item.path) for item in items}
    if lost := [f"{file} ({suite})" for suite, file in sorted(places) if not may_have_tests(suite, file, root)]:
        raise pytest.UsageError(f"name the mark in the file itself, or its suite skips the file: {', '.join(lost)}")


def suite_of(item):
    """The suite of a test. One that is slow, or needs root or a further program, is not quick."""
    if item.get_closest_marker("alone"):
        return "alone"
    if item.nodeid.startswith(WALK):
        return "quick"
    needs = {name for mark in item.iter_markers("needs") for name in mark.args}
    if item.nodeid.startswith(QUICK) and needs <= QUICK_NEEDS and not item.get_closest_marker("slow"):
        return "quick"
    return _long_suite(item.nodeid)


def _long_suite(path):
    return "simulated" if path.startswith(SIMULATED) else "rest"
