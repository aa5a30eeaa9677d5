"""Keeps a few cases of a parametrized test in `make test`."""

import pytest


def quick_only(quick_cases, cases):
    """The values of one parameter, of which those that are not in `quick_cases` have the mark `slow`."""
    return [case if case in quick_cases else pytest.param(case, marks=pytest.mark.slow) for case in cases]
