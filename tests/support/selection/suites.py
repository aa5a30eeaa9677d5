"""Which tests `make test` runs (the quick suite), and which are left to `make test-all` (the rest)."""

WALK = "tests/cluster/interface/test_readme.py"
QUICK = (
    "tests/unit/",
    *(f"tests/simulation/test_{name}.py" for name in ("simulation", "core_schedules", "storage_schedules")),
    WALK,
)


def suite_of(item):
    """The suite of a test. One that is marked as slow, or needs root or a further program, is not quick."""
    is_marked = item.get_closest_marker("slow") or item.get_closest_marker("needs")
    return "quick" if item.nodeid.startswith(WALK if is_marked else QUICK) else "rest"
