"""`make growth` leaves out nothing that users call, and does not succeed without doing what was asked."""

from itertools import pairwise
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from facade.feature_wiring import ROUTES
from scripts.command_line import program
from tests.bench.growth import __main__ as growth
from tests.bench.growth import plan, rounds
from tests.bench.growth.host import Cost
from tests.bench.growth.works import series, work


def commands(name, command):
    if isinstance(command, program.LazyCommand):
        command = command.load()
    if not hasattr(command, "commands"):
        yield name
    for word, subcommand in getattr(command, "commands", {}).items():
        yield from commands(f"{name} {word}", subcommand)


def test_each_route_and_command_is_timed_or_has_a_reason():
    routes = {f"{method.upper()} {path}" for path, route in ROUTES.items() for method in route.operations}
    aliases = {name for name in routes if name.endswith("/") and name[:-1] in routes}
    timed = {work.name.partition(",")[0] for series in plan.selected() for work in series.works}
    left_out = {name for names in plan.NOT_TIMED.values() for name in names}

    assert left_out == {*routes, *commands("threefold", program.main)} - aliases - timed


@pytest.mark.parametrize("options", [["--only", "Errors", "--only", "Erors"], ["--against", "1" * 40]])
def test_a_wrong_name_or_commit_is_refused(options, tmp_path):
    result = CliRunner().invoke(growth.main, ["--folder", str(tmp_path), *options])

    assert result.exit_code == 2
    assert options[-1] in result.output


def test_a_round_without_measurable_cpu_time_does_not_change_the_ratio():
    usual, unmeasured = Cost(0.001, 0, 0.002, 0), Cost(0, 0, 0.002, 0)
    result = rounds.Result("a short request")
    result.costs[rounds.OURS, rounds.LARGE] = [usual, usual, usual]
    result.costs[rounds.THEIRS, rounds.LARGE] = [usual, unmeasured, usual]

    assert result.ratio(rounds.LARGE) == 1


def test_the_checkouts_take_turns_at_going_first_and_no_host_runs_twice_in_a_row():
    order = []

    def host(key):
        def cost_of(_steps):
            order.append(key)
            return Cost(0.001, 0, 0.002, 0)

        return Mock(cost_of=cost_of)

    keys = [(side, size) for size in (rounds.SMALL, rounds.LARGE) for side in (rounds.OURS, rounds.THEIRS)]

    rounds.measure(series(work("a short request"), rounds=4), {key: host(key) for key in keys}, alternates=True)

    assert [side for side, size in order if size == rounds.LARGE][::2] == [rounds.OURS, rounds.THEIRS] * 2
    assert all(first != second for first, second in pairwise(order))
