"""The suites: `make test` runs `quick`, and `make test-all` adds `rest` beside `simulated`, and then `alone`."""

NAMES = ("quick", "rest", "simulated", "alone")
SIMULATED = "tests/simulation/"
WALK = "tests/cluster/interface/test_walk.py"
QUICK = (
    "tests/unit/",
    *(f"tests/simulation/test_{name}.py" for name in ("simulation", "core_schedules", "slow_schedules")),
    WALK,
)
# Files in which most tests build long histories or start programs.
SLOW = tuple(
    f"tests/unit/{folder}/test_{name}.py"
    for folder, names in {
        "common": ["process"],
        "common/telemetry": ["tracing"],
        "facade": ["main", "wsgi"],
        "facade/api/read": ["divided_scans", "groups", "stages"],
        "nodes": ["main"],
        "nodes/alerts": ["changes", "conditions", "incidents", "service", "stored_format"],
        "nodes/query": ["grouping", "limits"],
        "nodes/storage": ["backup", "feed", "indexes", "ranges"],
        "nodes/storage/archive": ["archiver", "checkpoints", "compacted_topics", "damage", "independence", "large"],
        "nodes/storage/segments": ["large", "long_log", "merging", "steps"],
        "scripts/collector": ["rotation"],
    }.items()
    for name in names
)


def may_have_tests(suite, file, root):
    """False if a file certainly has no test of a suite."""
    if suite == "alone":
        return "mark.alone" in file.read_text()
    path = file.relative_to(root).as_posix()
    if suite == "quick":
        return path.startswith(QUICK) and not path.startswith(SLOW)
    return suite == _long_suite(path)


def suite_of(item):
    """The suite of a test. One that is slow, or needs root or a further program, is not quick."""
    if item.get_closest_marker("alone"):
        return "alone"
    is_long = item.nodeid.startswith(SLOW) or item.get_closest_marker("slow") or item.get_closest_marker("needs")
    return "quick" if item.nodeid.startswith(WALK if is_long else QUICK) else _long_suite(item.nodeid)


def _long_suite(path):
    return "simulated" if path.startswith(SIMULATED) else "rest"
