"""Groups of tests: each runs in one process of pytest-xdist, one test after the other.

The mark `xdist_group` would do this, but pytest-xdist 3.8 ignores it under pytest 9.2.

The longest group bounds the time of the suite, so split one that takes over 12 minutes.
"""

import fcntl
import os

import pytest
from xdist.scheduler import LoadScopeScheduling

# (start of a path, group). The tests of a group share clusters, or are too heavy to run beside each other.
# Tests without a group are spread file by file, and simulations one by one.
GROUPS = (
    *((f"tests/cluster/test_{name}_runbooks.py", "runbooks") for name in ("host", "serve")),
    ("tests/cluster/test_removable_parts.py", "removal"),
    ("tests/cluster/test_tutorial.py", "splits"),
    ("tests/cluster/test_identity.py", "splits"),
    ("tests/cluster/hazelcast/test_split.py", "splits"),
    ("tests/cluster/containers/test_running.py", "splits"),
    ("tests/cluster/chaos/test_torture.py", "torture"),
    *((f"tests/interface/page/test_{name}.py", "browser-2") for name in ("alerts", "answers", "charts")),
    ("tests/interface/page/", "browser-1"),
    ("tests/interface/sentry/", "browser-1"),
    ("tests/stack/", "browser-2"),
    ("tests/interface/http/test_https.py", "browser-2"),
    *((f"tests/cluster/test_{name}.py", "serve") for name in ("demo", "serve", "rollback", "small_host")),
    *((f"tests/cluster/test_{name}_folders.py", "chaos") for name in ("data", "moved")),
    ("tests/cluster/chaos/", "chaos"),
    *((f"tests/cluster/hazelcast/test_{name}.py", "nodes") for name in ("budget", "map")),
    ("tests/cluster/test_", "nodes"),
    ("tests/cluster/interface/", "nodes"),
    ("tests/interface/", "interface"),
    ("tests/cluster/", "others"),
    ("tests/fuzz/", "fuzz"),
)
# The longest work starts first, so that no process runs alone at the end: the groups, long files, and all other files.
ORDER = [
    *("runbooks", "splits", "nodes", "others", "interface"),
    *("torture", "browser-1", "browser-2", "chaos", "serve", "removal", "fuzz"),
]
LONG_FILES = (
    *("tests/replay/", "tests/simulation/test_simulation.py", "tests/unit/facade/server/test_connection.py"),
    *(f"tests/unit/nodes/{name}" for name in ("replication/test_anti_entropy.py", "storage/", "logging_node/")),
)
# Groups with different locks never run at the same time. Chromium aborts its requests when the interface of a network
# namespace comes or goes, and torture could choose the subnet of other simulated hosts.
NETWORK_LOCKS = {
    "runbooks": "hosts",
    "splits": "hosts",
    "torture": "torture",
    "browser-1": "browser",
    "browser-2": "browser",
}
# The order of tests in a group, by the clusters that they use. A cluster ends when the next test does not use it.
ENGINES = [(), ("embedded",), ("embedded", "hazelcast"), ("hazelcast",)]
CLUSTER_FIXTURES = {"embedded": "embedded_cluster", "hazelcast": "cluster"}


def engines_of(item):
    """The engines of the shared clusters that a test uses."""
    fixtures = getattr(item, "fixturenames", ())
    return tuple(engine for engine, name in CLUSTER_FIXTURES.items() if name in fixtures)


def sort_key(item):
    """Sorts tests: groups in their order, then the rest; in a group, those of one cluster follow each other.

    The tests of the page are the last of their group, so that they share one browser.
    """
    group, browser = _group(item.nodeid), item.nodeid.startswith("tests/interface/page/")
    engines = ENGINES.index(engines_of(item))
    rank = ORDER.index(group) if group else len(ORDER) + (not item.nodeid.startswith(LONG_FILES))
    return rank, browser, -engines if browser else engines


class GroupScheduling(LoadScopeScheduling):  # type: ignore[misc]  # pytest-xdist ships no types
    """Gives the next group, or the next file, to the process that has finished."""

    def __init__(self, config, log):
        config.option.loadscopereorder = False  # the order is that of the collection
        super().__init__(config, log)

    def mark_test_complete(self, node, item_index, duration=0):
        """Also forget the finished files. After each test, pytest-xdist would look at all the tests of its process."""
        super().mark_test_complete(node, item_index, duration)
        work = self.assigned_work[node]
        for scope in [scope for scope, is_done in work.items() if all(is_done.values())]:
            del work[scope]

    def _split_scope(self, nodeid):  # the method that pytest-xdist documents for this
        if nodeid.startswith("tests/simulation/"):
            return nodeid
        return _group(nodeid) or nodeid.partition("::")[0]


class NetworkLock:
    """A pytest plugin that holds the lock of a group from its first test to its last; see NETWORK_LOCKS."""

    _descriptor = None

    @pytest.hookimpl(wrapper=True, tryfirst=True)  # so that waiting does not count toward the test's timeout
    def pytest_runtest_protocol(self, item, nextitem):
        group = _group(item.nodeid)
        if group in NETWORK_LOCKS and self._descriptor is None:
            self._descriptor = _acquire(item.config.rootpath / ".pytest_cache" / "locks", NETWORK_LOCKS[group])
        try:
            return (yield)
        finally:
            if self._descriptor is not None and (nextitem is None or _group(nextitem.nodeid) != group):
                os.close(self._descriptor)
                self._descriptor = None

    def pytest_runtest_setup(self, item):
        needs = {name for mark in item.iter_markers("needs") for name in mark.args}
        if needs >= {"ip", "nft"} and NETWORK_LOCKS.get(_group(item.nodeid)) in (None, "browser"):
            pytest.fail("a test on simulated hosts needs a group in NETWORK_LOCKS, or it aborts Chromium's requests")


def _acquire(folder, name):
    """Wait until no process holds another lock, and share this one. Closing the returned descriptor releases it."""
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "turn").open("w") as turn:
        fcntl.flock(turn, fcntl.LOCK_EX)  # Nobody else acquires a lock meanwhile.
        for other in set(NETWORK_LOCKS.values()) - {name}:
            with (folder / other).open("w") as file:
                fcntl.flock(file, fcntl.LOCK_EX)
        descriptor = os.open(folder / name, os.O_RDONLY | os.O_CREAT)
        fcntl.flock(descriptor, fcntl.LOCK_SH)
        return descriptor


def _group(nodeid):
    return next((group for start, group in GROUPS if nodeid.startswith(start)), None)
