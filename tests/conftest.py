"""Fixtures: the Java that members run on, and real clusters. And how tests are spread over processes (pytest-xdist)."""

import fcntl
import gc
import os
import signal
import weakref
from contextlib import ExitStack
from unittest.mock import patch

import greenlet
import hypothesis
import pytest
import structlog
from coverage import Coverage

from common.rpc.client import SingleTransport
from nodes.query import shortcut_hooks
from scripts.launcher.prepare_java import AHEAD_OF_TIME_S, prepare
from tests.support.clusters import restore, running_cluster
from tests.support.forking import templates
from tests.support.selection import requirements, shares
from tests.support.selection.cases import mark_unsampled_as_slow
from tests.support.selection.groups import GroupScheduling, NetworkLock, engines_of, sort_key
from tests.support.sqlite_speed import disable_memory_statistics

# Tests whose processes count for `make coverage`. Measuring is slow, and the others show nothing new.
MEASURED = (
    "tests/unit/",
    "tests/interface/",
    "tests/cluster/log/test_archive.py",
    "tests/cluster/log/test_erasure.py",
    "tests/cluster/log/test_positions.py",
    "tests/cluster/log/test_sealed.py",
    "tests/cluster/test_cluster_https.py",
    "tests/cluster/test_demo.py",
    "tests/cluster/test_launcher.py",
    "tests/cluster/test_serve.py",
    "tests/cluster/test_workers.py",
)

gc.set_threshold(50_000, 20, 100)  # Python's defaults take a tenth of the simulator's time

if not Coverage.current():  # It may have its database open.
    disable_memory_statistics()

# By default structlog highlights each traceback with its variables, which takes about a second.
structlog.dev.ConsoleRenderer.get_active().exception_formatter = structlog.dev.plain_traceback

# The same examples each time, and no failure because the machine is busy.
hypothesis.settings.register_profile(
    "steady", derandomize=True, deadline=None, suppress_health_check=[hypothesis.HealthCheck.too_slow]
)
hypothesis.settings.load_profile("steady")


def pytest_addoption(pluginmanager):
    pluginmanager.register(shares)


def pytest_configure(config):
    """Without a path or `-m`, run the quick tests. A `-m` in pyproject.toml would also hide tests of a named file."""
    if config.args_source is pytest.Config.ArgsSource.TESTPATHS and not config.option.markexpr:
        config.option.markexpr = "not slow"
    config.pluginmanager.register(requirements)
    config.pluginmanager.register(NetworkLock())


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    """Let one process at a time import a test file, so that the first compiles it and the others read its bytecode."""
    if not isinstance(collector, pytest.Module):
        return (yield)
    with collector.path.open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


@pytest.hookimpl(tryfirst=True)  # before `-m` reads the marks
def pytest_collection_modifyitems(config, items):
    """Mark all tests outside `testpaths` as slow, and put the longest groups first."""
    quick_paths = tuple(config.getini("testpaths"))
    for item in items:
        if not item.nodeid.startswith(quick_paths):
            item.add_marker("slow")
    mark_unsampled_as_slow(items)
    items.sort(key=sort_key)


def pytest_collection_finish():
    """Modules and tests live to the end, so the garbage collector need not visit them again."""
    gc.freeze()


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config, log):
    """Run each group in one process."""
    return GroupScheduling(config, log)


def pytest_sessionfinish():
    """Save the coverage of this process now: pytest-xdist kills a process that takes over 10 s to exit."""
    if measuring := Coverage.current():
        measuring.save()


@pytest.fixture(autouse=True, scope="session")
def _signals():
    """Let SIGINT reach the processes that tests start, and let SIGTERM end the clusters, too.

    A shell starts a job in the background with SIGINT ignored, and so would be each process that the job starts.
    With Python's own handler, each `asyncio.run` would install another, and format its whole result to remove it.
    """

    def interrupt(_number, _frame):
        raise KeyboardInterrupt

    before = {number: signal.signal(number, interrupt) for number in (signal.SIGINT, signal.SIGTERM)}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


@pytest.fixture(autouse=True, scope="session")
def _state_folder(tmp_path_factory):
    """Keep tests and their processes away from the user's own log and positions, in ~/.local/state."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        yield


@pytest.fixture(autouse=any(name.startswith("COVERAGE_") for name in os.environ), scope="module")
def _processes_that_do_not_count(request):
    """Start the processes of tests that are not in MEASURED without coverage."""
    with pytest.MonkeyPatch.context() as patch:
        if not request.node.nodeid.startswith(MEASURED):
            for name in [name for name in os.environ if name.startswith("COVERAGE_")]:
                patch.delenv(name)
        yield


@pytest.fixture
def logged():
    """The log lines of this process during the test."""
    with structlog.testing.capture_logs() as lines:
        yield lines


@pytest.fixture(scope="session")
def runtime():
    """Java and the Hazelcast jar, with the class-data archive."""
    return prepare(lambda _line: None, limit_s=AHEAD_OF_TIME_S)


class SharedClusters:
    """The clusters that tests of this process share, by engine: a start costs 3 to 7 s of CPU time.

    Each is started for the first test that needs it, and ended when the next test does not: an idle one costs 5 %
    of a core.
    """

    def __init__(self):
        self._running = {}

    def get(self, engine, folders):
        """The cluster with an engine."""
        if engine not in self._running:
            stack = ExitStack()
            cluster = running_cluster(folders.mktemp(engine), engine=engine, forked=False)
            self._running[engine] = stack, stack.enter_context(cluster)
        return self._running[engine][1]

    def end_all_but(self, engines):
        """End the clusters with other engines."""
        for engine in self._running.keys() - engines:
            self._running.pop(engine)[0].close()


shared = SharedClusters()


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(nextitem):
    """End the clusters that the next test does not use; `sort_key` puts tests of one cluster next to each other."""
    shared.end_all_but(engines_of(nextitem) if nextitem else ())
    if nextitem and nextitem.nodeid.startswith("tests/unit/"):
        templates.end()  # A unit test starts without child processes.


@pytest.fixture(autouse=True, scope="session")
def _no_shared_cluster_is_left():
    """After Ctrl-C or `--exitfirst`, the next test does not come."""
    yield
    shared.end_all_but(())


@pytest.fixture(autouse=True, scope="session")
def _templates():
    templates.enable()
    yield
    templates.end()


@pytest.fixture
def cluster(runtime, tmp_path_factory):
    """A real cluster that many tests share: they leave it intact, and expect messages of others in it."""
    del runtime
    return shared.get("hazelcast", tmp_path_factory)


@pytest.fixture
def embedded_cluster(tmp_path_factory):
    """A shared cluster on the embedded engine; all its parts are ready. Tests may end some, and share its log."""
    running = shared.get("embedded", tmp_path_factory)
    restore(running)  # not after a test, because the cluster may end then
    return running


@pytest.fixture
def transport():
    """A transport on real sockets, which are closed after the test."""
    made = SingleTransport()
    yield made
    made.close()


@pytest.fixture(autouse=True)
def _no_greenlet_is_left(request):
    """End the greenlets of each test; those of a browser live as long as it.

    CPython 3.11 raises SystemError in `ast.parse` if the garbage collector ends a greenlet meanwhile.
    """
    if "browser" in request.fixturenames:
        yield
        return
    seen = weakref.WeakSet()
    before = greenlet.settrace(lambda _event, switch: seen.update(switch))
    yield
    greenlet.settrace(before)
    for left in [task for task in seen if not task.dead and task.parent is not None]:
        try:
            left.throw()
        except greenlet.error:  # it belongs to a thread that has ended
            continue


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    """Under QUERY_SHORTCUTS_OFF, give the shortcuts back to a test of the work that they save."""
    if not (shortcut_hooks.switched_off and item.get_closest_marker("shortcuts")):
        return (yield)
    with patch.object(shortcut_hooks, "switched_off", set()):
        return (yield)
