"""Groups of tests: each runs in one process of pytest-xdist, one test after the other."""

from xdist.scheduler import LoadScopeScheduling

# (start of a path, group). The tests of a group share clusters, or are too heavy to run beside each other.
# Tests without a group are spread file by file.
GROUPS = (
    # Chromium aborts its requests when a network interface comes or goes, so it never runs beside the tests that make
    # network namespaces.
    *((f"tests/cluster/test_{name}.py", "networks") for name in ("host_runbooks", "identity", "serve_runbooks")),
    ("tests/cluster/hazelcast/test_split.py", "networks"),
    ("tests/cluster/chaos/test_torture.py", "networks"),
    ("tests/interface/page/", "networks"),
    ("tests/interface/http/test_https.py", "networks"),
    *((f"tests/cluster/test_{name}.py", "serve") for name in ("demo", "serve")),
    ("tests/cluster/chaos/", "chaos"),
    *((f"tests/cluster/hazelcast/test_{name}.py", "nodes") for name in ("budget", "map")),
    ("tests/cluster/test_", "nodes"),
    ("tests/cluster/interface/", "nodes"),
    ("tests/interface/", "interface"),
    ("tests/cluster/", "others"),
    ("tests/fuzz/", "fuzz"),
)
# The longest work starts first, so that no process runs alone at the end: the groups, long files, and all other files.
ORDER = ["networks", "nodes", "others", "interface", "chaos", "serve", "fuzz"]
LONG_FILES = ("tests/replay/", "tests/simulation/", "tests/unit/nodes/storage/")
# The order of tests in a group, by the clusters that they use. A cluster ends when the next test does not use it.
ENGINES = [(), ("embedded",), ("embedded", "hazelcast"), ("hazelcast",)]


def engines_of(item):
    """The engines of the shared clusters that a test uses."""
    fixtures = getattr(item, "fixturenames", ())
    return tuple(one for one, name in (("embedded", "embedded_cluster"), ("hazelcast", "cluster")) if name in fixtures)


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

    def _split_scope(self, nodeid):  # the method that pytest-xdist documents for this
        return _group(nodeid) or nodeid.partition("::")[0]


def _group(nodeid):
    return next((group for start, group in GROUPS if nodeid.startswith(start)), None)
