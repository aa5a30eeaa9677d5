"""The order of all works, and the routes and commands that have none."""

from tests.bench.growth import operating, reading, saving, screens, writing
from tests.bench.growth.works import Series, Stage, series

# The stages that only read come first, while the log is as generated. Rules come late, because they keep a host busy.
STAGES = [
    Stage([], [*screens.SCREENS, *reading.ROUTES, *reading.COMMANDS]),
    operating.STARTS,
    operating.TOOLS,
    saving.SEARCHES,
    saving.MARKS,
    saving.ACCESS,
    writing.WRITES,
    writing.COLLECTING,
    writing.ERASING,
    operating.RECOVERY,
    saving.RULES,
]
NOT_TIMED = {
    "need root": ("threefold setup", "threefold invite", "threefold rotate"),
    "need an invitation, which needs root": ("POST /v1/join", "POST /v1/join/check", "GET /v1/ca", "GET /v1/hosts"),
    "needs Hazelcast": ("threefold cluster map",),
    "needs a retention that waits for it": ("threefold cluster confirm-retention",),
    "needs a second host": ("threefold cluster remove",),
    "refuse to act on a host of `threefold serve`": tuple(
        f"threefold cluster {name}" for name in ("up", "down", "start", "kill")
    ),
    "make their own load for a fixed time": ("threefold demo", "threefold bench"),
}


def selected(names=()):
    """The series that have a work with one of the names in its own, or all, each after the works that it needs."""

    def is_wanted(work):
        return not names or any(name.lower() in work.name.lower() for name in names)

    plan = []
    for stage in STAGES:
        every = [entry if isinstance(entry, Series) else series(entry) for entry in stage.series]
        wanted = [entry for entry in every if any(map(is_wanted, entry.works))]
        if wanted or any(map(is_wanted, stage.fill)):
            plan += [series(work, rounds=1) for work in stage.fill] + wanted
    if not plan and not any(map(is_wanted, reading.FILL)):
        return []
    return [*(series(work, rounds=1) for work in reading.FILL), *plan]
