"""Metric queries: windows, the special values of operators, limits, and the use of cubes."""

import asyncio
import json
import math
import random
import statistics
from contextlib import ExitStack

import pytest

from common import ids
from common.errors import RequestError, UnavailableError
from common.protocol.content import Message
from common.telemetry.metrics import Timing
from facade.logql import lines, source
from facade.logql.metrics import evaluation, ranges, sliding
from facade.logql.metrics.grid import Grid
from facade.logql.parser import parse
from nodes.query.table import reducer
from nodes.storage.values import SegmentLimits
from tests.support.facade import MemorySystem

START_MS, END_MS = 1_767_225_600_000, 1_767_225_780_000
MINUTES, AT_END = Grid.covering(START_MS, END_MS, 60_000), Grid.instant(END_MS)
RNG = random.Random(0)
RECORDS = {
    time_ms: {"app": RNG.choice(["web", "Web"]), "level": RNG.choice(["info", "error"]), "took": RNG.gauss(50, 99)}
    for time_ms in range(START_MS, END_MS, 1_000)
}


@pytest.fixture(scope="module")
def ask():
    system = MemorySystem()
    system.store([Message(ids.id_at(ms * 10**6, 1), "done", json.dumps(fields)) for ms, fields in RECORDS.items()])
    journal = system.tables.journal
    journal.maintenance.sealing, journal.engine.sizes = True, SegmentLimits(indexed_rows=1)
    asyncio.run(journal.engine.sealer.seal_all())

    def ask(query, grid=AT_END, must_end=lambda: False):
        with ExitStack() as held:
            log = source.LogSource(system.client, Timing(), must_end, ["app"], held)
            return evaluation.evaluate(parse(query), grid, log)

    yield ask
    system.scheduler.close()


@pytest.mark.parametrize("stage", ["", '| label_format took="{{.took}} "'], ids=["table", "lines"])
@pytest.mark.parametrize(("step_ms", "range_ms"), [(10_000, 10_000), (7_855, 31_000), (20_000, 3_000)])
@pytest.mark.parametrize(
    ("call", "reduce", "tolerance"),
    [
        ("sum_over_time(", math.fsum, 1e-9),
        ("avg_over_time(", statistics.mean, 1e-9),
        ("min_over_time(", min, 0),
        ("quantile_over_time(0.5,", statistics.median_low, 0),
    ],
)
def test_a_window_has_the_lines_from_its_start_to_before_its_end(
    ask, *, call, reduce, tolerance, step_ms, range_ms, stage
):
    grid = Grid.covering(START_MS, END_MS + 60_000, step_ms)
    took = {ms + 2_000: fields["took"] for ms, fields in RECORDS.items() if fields["app"] == "web"}
    windows = {end_ms: [took[ms] for ms in took if end_ms - range_ms <= ms < end_ms] for end_ms in grid.times_ms}
    [series] = ask(f'{call}{{app="web"}} {stage} | unwrap took [{range_ms}ms] offset 2s)', grid)
    expected = {end_ms: reduce(numbers) for end_ms, numbers in windows.items() if numbers}
    assert series.labels == {"app": "web"}
    assert dict(series.points) == pytest.approx(expected, rel=tolerance)


@pytest.mark.parametrize(
    ("query", "texts"),
    [
        ("vector(1) + vector(1)", ["2"]),
        ("vector(1) / 0", ["NaN"]),
        ("vector(10) ^ 400", ["+Inf"]),
        ("(0 - vector(8)) ^ 0.5", ["NaN"]),
        ("-7 % vector(4)", ["-3"]),
        ("1 / vector(10000000)", ["0.0000001"]),
        ('sort_desc(vector(0) / 0 or rate({app="web"}[1m]) * 0)', ["0", "NaN"]),
        ('max(vector(0) / 0 or rate({app="web"}[1m]) * 0)', ["0"]),
        ("1 < vector(5)", ["5"]),
        ("vector(5) < 1", []),
        ("vector(5) < bool 1", ["0"]),
        ('sum(rate({app="none"}[1m])) or vector(0)', ["0"]),
        ('sum(bytes_rate({app=~".+"}[1m]))', ["4"]),
        ('count(sum by (took) (count_over_time({app=~".+"}[100y])))', ["180"]),
        ('sum_over_time({app="web"} | unwrap level [1h])', []),
    ],
)
def test_values(ask, query, texts):
    assert [evaluation.sample_text(value) for series in ask(query) for _, value in series.points] == texts


@pytest.mark.parametrize(
    "query",
    [
        'sum by (level) (count_over_time({app="web"}[1m]))',
        'sum by (level, detected_level) (count_over_time({service_name="web"} | drop __error__ [1m]))',
        'rate({app=~"[wW].*"} | json | level="error" [5m] offset 1m)',
    ],
)
def test_whole_minutes_are_counted_without_reading_rows(ask, monkeypatch, query):
    monkeypatch.delattr(reducer, "BatchRows")
    assert len(ask(query, Grid.covering(START_MS, END_MS + 120_000, 60_000))) == 2


@pytest.mark.parametrize(
    ("module", "limit"),
    [(evaluation, "SERIES"), (ranges, "INNER_SERIES"), (lines, "FORMATTED_LINES"), (sliding, "WINDOW_SAMPLES")],
)
def test_a_query_is_answered_up_to_a_limit_and_refused_beyond_it(ask, monkeypatch, module, limit):
    query = 'sum by (both) (rate({app=~".+"} | label_format both="{{.app}}:{{.took}}" [5m]))'
    monkeypatch.setattr(module, limit, 180)
    assert len(ask(query, MINUTES)) == 180
    monkeypatch.setattr(module, limit, 179)
    with pytest.raises(RequestError, match="179"):
        ask(query, MINUTES)


def test_the_work_of_the_facade_ends_with_the_request(ask, monkeypatch):
    monkeypatch.setattr("facade.scheduler.PACE_S", 0)
    with pytest.raises(UnavailableError):
        ask("vector(1)", MINUTES, must_end=lambda: True)


def test_a_quantile_becomes_approximate_before_it_is_refused(ask, monkeypatch):
    query, grid = (
        'quantile_over_time(0.5, {app=~".+"} | unwrap took [100m]) by ()',
        Grid.covering(END_MS, END_MS + 1, 600_000),
    )
    [exact] = ask(query, grid)
    monkeypatch.setattr(sliding, "WINDOW_SAMPLES", len(RECORDS) - 1)
    [sketched] = ask(query, grid)

    assert dict(exact.points) == pytest.approx(dict(sketched.points), rel=0.01)
