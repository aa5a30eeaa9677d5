"""A pytest plugin for `--share=2/3`, which runs the second of three shares of the test files.

`make test` starts one pytest for each share. Under pytest-xdist, every process would collect all tests and report each
one to a further process, which takes a tenth of the quick tests' CPU time.
"""

import zlib

import pytest


def pytest_addoption(parser):
    parser.addoption("--share", type=_share, metavar="K/N", help="Run only the Kth of N shares of the test files.")


@pytest.hookimpl(tryfirst=True)
def pytest_make_collect_report(collector):
    """Report a file of another share as empty, without importing it."""
    share = collector.config.getoption("share")
    if share and isinstance(collector, pytest.Module):
        number, shares = share
        if zlib.crc32(collector.nodeid.encode()) % shares != number - 1:
            return pytest.CollectReport(collector.nodeid, "passed", None, [])
    return None


def _share(text):
    number, shares = map(int, text.split("/"))
    if not 1 <= number <= shares:
        raise ValueError(text)
    return number, shares
