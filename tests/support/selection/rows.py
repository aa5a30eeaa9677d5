"""A pytest plugin that calls the rows of a table in one go, because pytest spends longer on a row than most rows take.

It applies to parametrized tests that have no fixture to make anew for each row. The first and the last row run as
usual, so that pytest sets up and tears down the shared fixtures. The rows between them are called right after the
first. Each row still has its own result.
"""

import asyncio
import inspect
import itertools

import pytest

# Rows may share the fixtures that our conftest files give to every test, unless the test takes them as arguments.
AUTOMATIC = {"_no_greenlet_is_left", "_small_reserve", "_whole_scans", "monkeypatch", "request"}


class JoinedRows:
    """It changes the list of tests while they run, so it cannot be used with pytest-xdist."""

    def __init__(self):
        self._inner_rows = {}  # by the first row of their table
        self._own_fixtures = set()  # the names of those that were made only for the running test
        self._passed = set()  # rows that are not reported yet
        self._errors = {}  # by row

    def pytest_collection_finish(self, session):
        for _, items in itertools.groupby(session.items, lambda item: (item.parent, item.originalname)):
            first, *others = items
            if others and _has_plain_parameters(first):
                self._inner_rows[first] = [row for row in others[:-1] if not row.callspec.marks]

    @pytest.hookimpl(tryfirst=True)
    def pytest_fixture_setup(self, fixturedef):
        if fixturedef.scope == "function":
            self._own_fixtures.add(fixturedef.argname)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item):
        self._own_fixtures.clear()
        result = yield
        if self._passed:
            item.session.items[:] = [other for other in item.session.items if other not in self._passed]
            for row in self._passed:
                report = pytest.TestReport(row.nodeid, item.location, {}, "passed", None, "call")
                item.config.hook.pytest_runtest_logreport(report=report)
            self._passed.clear()
        return result

    @pytest.hookimpl(wrapper=True)
    def pytest_pyfunc_call(self, pyfuncitem):
        if pyfuncitem in self._errors:
            raise self._errors.pop(pyfuncitem)
        result = yield
        if pyfuncitem in self._inner_rows:
            self._call_inner_rows(pyfuncitem)
        return result

    def _call_inner_rows(self, first):
        names = inspect.signature(first.obj).parameters.keys() & first.funcargs.keys()
        parameters = first.callspec.params.keys()
        if self._own_fixtures - AUTOMATIC - parameters or names & AUTOMATIC - parameters:
            return
        for row in self._inner_rows[first]:
            values = first.funcargs | row.callspec.params
            try:
                result = first.obj(**{name: values[name] for name in names})
                if inspect.iscoroutine(result):
                    asyncio.run(result)
            except (Exception, SystemExit, pytest.fail.Exception, pytest.skip.Exception) as error:
                self._errors[row] = error  # It is raised in the row's own turn, and the later rows run as usual.
                return
            self._passed.add(row)


def _has_plain_parameters(item):
    """True if the parameters of a test are only its arguments, and choose neither fixtures nor marks."""
    names = set()
    for mark in item.iter_markers("parametrize"):
        if mark.kwargs.keys() - {"ids"}:
            return False
        names.update([mark.args[0]] if isinstance(mark.args[0], str) else mark.args[0])
    return names == item.callspec.params.keys() and not item.callspec.marks
