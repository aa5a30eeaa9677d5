"""Keeps a few cases of a parametrized test in `make test`.

Use the mark `sampled` if the cases are alike, such as seeds or sizes, or if each takes over a tenth of a second. To
choose the quick ones yourself, name them with `quick_only`.
"""

import math
import zlib
from collections import defaultdict

import pytest

SAMPLED_SHARE = 0.25


def quick_only(quick_cases, cases):
    """The values of one parameter, of which those that are not in `quick_cases` have the mark `slow`."""
    return [case if case in quick_cases else pytest.param(case, marks=pytest.mark.slow) for case in cases]


def mark_unsampled_as_slow(items):
    """Of each test with the mark `sampled`, leave a share of the cases in `make test`, and at least one.

    Checksums of their names choose the cases, so every process makes the same choice. A fixed stride could miss a value
    of one of several parameters every time.
    """
    cases_by_test = defaultdict(list)
    for item in items:
        if item.get_closest_marker("sampled") and not item.get_closest_marker("slow"):
            cases_by_test[item.path, item.originalname].append(item)
    for cases in cases_by_test.values():
        cases.sort(key=lambda case: zlib.crc32(case.name.encode()))
        for case in cases[math.ceil(len(cases) * SAMPLED_SHARE) :]:
            case.add_marker("slow")
