"""Counts and LogQL give the numbers and the caveats of a table."""

import functools
import json
import random

import pytest

from common import ids
from common.protocol.log_message import Message
from common.query.grouping import percentile_sketch

BEGIN_MS = 1_767_225_600_000
STATISTICS = ("count", "sum", "mean", "min", "max", "p50", "p99")
TABLE = "| stats " + ", ".join(f"{name}(took) as {name}" for name in STATISTICS)


def store_values(system, values):
    rng = random.Random(1)
    records = [{"app": "web", "service": rng.choice("aaabbc"), "took": value} for value in values]
    for record in records[::7]:
        del record["service"]
    system.store(
        [Message(ids.id_at((BEGIN_MS + 20 * n + 1) * 10**6, 1), "done", json.dumps(it)) for n, it in enumerate(records)]
    )


def decimals(count):
    rng = random.Random(0)
    return [round(rng.lognormvariate(5, 1), 3) for _ in range(count)]


def logql(http, call, stage="", window="10m"):
    query = f'{call}{{app="web"}} {stage} | unwrap took [{window}])'
    given = {"query": query, "start": BEGIN_MS // 1_000 + 300, "end": BEGIN_MS // 1_000 + 600, "step": "5m"}
    answer = http.simulate_get("/loki/api/v1/query_range", params=given).json
    return answer["data"]["result"], answer.get("warnings", [])


@pytest.mark.parametrize(
    ("step", "is_divided", "grouping"),
    [
        ("2s", False, {}),
        ("all", True, {"by": "service"}),
        ("2s", False, {"by": "@service", "top": 2}),
        ("all", True, {"by": "service", "top": 1, "sort": "p99"}),
    ],
)
@pytest.mark.slow
def test_counts_have_the_statistics_of_a_table(request, system, get, *, step, grouping, is_divided):
    if is_divided:
        request.getfixturevalue("short_scans")
    store_values(system, [*decimals(290), "3.000, 0.020", ""])
    answer = get("counts", of="took", percentiles="50,99", step=step, **grouping)

    @functools.cache
    def table(search=""):
        return [
            dict(zip(STATISTICS, row[-7:], strict=True)) for row in get("table", q=search + TABLE, step=step)["rows"]
        ]

    assert {"took": get("table", q=TABLE)["skipped"]["sum"]} == answer["skipped"]
    steps = [counted for counted in answer["counts"] if "stats" in counted]
    assert table("took>0 ") == [counted["stats"] for counted in steps]
    assert not any("approximate_percentiles" in counted or "approximate_stats" in counted for counted in steps)
    for place, counted in enumerate(steps if grouping else ()):
        for service, stats in counted["stats_by"].items():
            assert table(f"took>0 service={service} ")[place] == stats
        unlisted = "".join(f"NOT service={service} " for service in counted["by"])
        assert table(f"took>0 {unlisted}")[place] == counted["rest"]["stats"]


@pytest.mark.sampled
@pytest.mark.parametrize("window", ["5m", pytest.param("10m", marks=pytest.mark.slow)])
@pytest.mark.parametrize("stage", ["", '| label_format took="{{.took}} "'], ids=["table", "lines"])
def test_logql_has_the_statistics_of_a_table(system, http, get, stage, window):
    store_values(system, [*decimals(50), "3.000, 0.020"])
    expected = dict(zip(STATISTICS, get("table", q=TABLE)["rows"][0], strict=True))
    calls = {"sum": "sum_over_time(", "mean": "avg_over_time(", "max": "quantile_over_time(1,"}

    for name, call in calls.items():
        [series], [warning] = logql(http, call, stage + " | drop service, service_name", window)
        assert expected[name] == float(series["values"][0][1])
        assert warning.startswith('The column took skips values, such as "3.000, 0.020')


@pytest.mark.slow
def test_a_long_sum_is_marked_at_every_door(system, http, get):
    store_values(system, [1 / 3, 1.5])

    assert ["sum"] == get("table", q=TABLE)["approximate"]
    assert ["sum"] == get("counts", of="took")["counts"][0]["approximate_stats"]
    for window in ("5m", "10m"):
        assert ["Approximate: sum_over_time(took)."] == logql(http, "sum_over_time(", window=window)[1]
        assert [] == logql(http, "avg_over_time(", window=window)[1]


@pytest.mark.slow
@pytest.mark.usefixtures("short_scans")
@pytest.mark.parametrize(("limit", "is_marked"), [(500, False), (499, True)])
def test_percentiles_are_marked_only_beyond_the_limit(system, http, get, monkeypatch, *, limit, is_marked):
    monkeypatch.setattr(percentile_sketch, "EXACT_POINTS", limit)
    store_values(system, [1_000 + number / 8 for number in range(500)] * 3)
    [step] = get("counts", of="took")["counts"]
    [series], warnings = logql(http, "quantile_over_time(0.5,", "| drop service, service_name")

    assert is_marked == step.get("approximate_percentiles", False) == bool(warnings)
    assert (1_031.875 if is_marked else 1_031.125) == step["stats"]["p50"]
    assert (1_031.875 if is_marked else 1_031.1875) == float(series["values"][0][1])
