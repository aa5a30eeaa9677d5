"""Metric queries: windows, the special values of operators, limits, and the use of cubes."""

import asyncio
import itertools
import json
import math
import random
import statistics
from contextlib import ExitStack, contextmanager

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
from nodes.storage.index import Cube
from nodes.storage.segments.index import cubes
from nodes.storage.values import SegmentLimits
from tests.support.facade import MemorySystem

START_MS, END_MS = 1_767_225_600_000, 1_767_225_780_000
MINUTES, AT_END = Grid.covering(START_MS, END_MS, 60_000), Grid.instant(END_MS)
RNG = random.Random(0)
RECORDS = {
    time_ms: {"app": RNG.choice(["web", "Web"]), "level": RNG.choice(["info", "error"]), "took": RNG.gauss(50, 99)}
    for time_ms in range(START_MS, END_MS, 1_000)
}


@contextmanager
def asking(messages, *, is_sealed=True):
    system = MemorySystem()
    system.store(messages)
    if is_sealed:
        journal = system.tables.journal
        journal.maintenance.sealing, journal.engine.sizes = True, SegmentLimits(indexed_rows=1)
        asyncio.run(journal.engine.sealer.seal_all())

    def ask(query, grid=AT_END, must_end=lambda: False):
        with ExitStack() as held:
            log = source.LogSource(system.client, Timing(), must_end, ["app"], held)
            return evaluation.evaluate(parse(query), grid, log)

    yield ask
    system.scheduler.close()


@pytest.fixture(scope="module")
def ask():
    with asking([Message(ids.id_at(ms * 10**6, 1), "done", json.dumps(it)) for ms, it in RECORDS.items()]) as ask:
        yield ask


@pytest.mark.parametrize("stage", ["", '| label_format took="{{.took}} "'], ids=["table", "lines"])
@pytest.mark.parametrize(
    ("step_ms", "range_ms"), [(10_000, 10_000), (7_855, 31_000), pytest.param(20_000, 3_000, marks=pytest.mark.slow)]
)
@pytest.mark.parametrize(
    ("call", "reduce", "tolerance"),
    [
        ("sum_over_time(", math.fsum, 1e-9),
        ("avg_over_time(", statistics.mean, 1e-9),
        ("min_over_time(", min, 0),
        ("quantile_over_time(0.5,", statistics.median, 1e-9),
        ("stdvar_over_time(", statistics.pvariance, 1e-9),
        ("first_over_time(", lambda numbers: numbers[0], 0),
        ("last_over_time(", lambda numbers: numbers[-1], 0),
    ],
)
def test_a_window_has_the_lines_from_after_its_start_to_its_end(
    ask, *, call, reduce, tolerance, step_ms, range_ms, stage
):
    grid = Grid.covering(START_MS, END_MS + 60_000, step_ms)
    took = {ms + 2_000: fields["took"] for ms, fields in RECORDS.items() if fields["app"] == "web"}
    windows = {end_ms: [took[ms] for ms in took if end_ms - range_ms < ms <= end_ms] for end_ms in grid.times_ms}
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
        ("vector(1) % 0", ["NaN"]),
        ("(0 - vector(10)) ^ 401", ["-Inf"]),
        ("(0 - vector(10)) ^ 400", ["+Inf"]),
        ("vector(5) < bool 1", ["0"]),
        ('sum(rate({app="none"}[1m])) or vector(0)', ["0"]),
        ('sum(bytes_rate({app=~".+"}[1m] offset 1s))', ["4"]),
        ('count(sum by (took) (count_over_time({app=~".+"}[100y])))', ["180"]),
        ('sum_over_time({app="web"} | unwrap level [1h])', []),
    ],
)
def test_values(ask, query, texts):
    assert [evaluation.sample_text(value) for series in ask(query) for _, value in series.points] == texts


def having(value, **labels):
    """A query for one series."""
    query = f"vector({value})"
    for name, text in labels.items():
        query = f'label_replace({query}, "{name}", "{text}", "", "")'
    return query


PARTS = f"({having(1, host='a', code='ok')} or {having(3, host='a', code='bad')} or {having(5, host='b', code='ok')})"
TOTALS = having(4, host="a", rack="r1")
ADDRESS = having(1, at="db:5432")


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        (f"{TOTALS} or on() vector(0)", {"host=a rack=r1": 4}),
        (f"{TOTALS} > 9 or on() vector(0)", {"": 0}),
        (f"{PARTS} unless on (host) {TOTALS}", {"code=ok host=b": 5}),
        (f"{PARTS} and ignoring (code, rack) {TOTALS}", {"code=bad host=a": 3, "code=ok host=a": 1}),
        (f"({PARTS} > 2) / on (host) {TOTALS}", {"host=a": 0.75}),
        (f"({PARTS} > 2) / on (host) group_left (rack) {TOTALS}", {"code=bad host=a rack=r1": 0.75}),
        (f"{TOTALS} - on (host) group_right () {PARTS}", {"code=bad host=a": 1, "code=ok host=a": 3}),
        (f"{TOTALS} > on (host) group_right () ({PARTS} > 2)", {"code=bad host=a": 4}),
        (f'label_replace({ADDRESS}, "to", "$2/${{n}}x$1x$$", "at", "(?P<n>.*):(.*)")', {"at=db:5432 to=5432/dbx$": 1}),
        (f'label_replace({ADDRESS}, "at", "x", "at", "db")', {"at=db:5432": 1}),
        (f'sum without (a) (label_replace({PARTS}, "code", "", "", ""))', {"host=a": 4, "host=b": 5}),
        ('absent_over_time({app="none", a=~"b", c="d", c!="e"}[1m])', {"app=none": 1}),
        ('absent_over_time({app="web"}[1m])', {}),
        ('max(absent_over_time({app="web"} | unwrap nothing [1m]))', {"": 1}),
        (f"stdvar by (host) ({PARTS})", {"host=a": 1, "host=b": 0}),
        (f"topk(2, {PARTS})", {"code=bad host=a": 3, "code=ok host=b": 5}),
        (f"sort_desc({PARTS} > 2)", {"code=ok host=b": 5, "code=bad host=a": 3}),
        (f"sort({PARTS} > 2)", {"code=bad host=a": 3, "code=ok host=b": 5}),
        (f"bottomk(1, {PARTS})", {"code=ok host=a": 1}),
        (f"topk by (host) (1, {PARTS})", {"code=bad host=a": 3, "code=ok host=b": 5}),
        (f"avg by (host) ({PARTS})", {"host=a": 2, "host=b": 5}),
        (f"min without (code) ({PARTS})", {"host=a": 1, "host=b": 5}),
        (f"{having(2, host='a', rack='old')} * on (host) group_left (rack) {TOTALS}", {"host=a rack=r1": 8}),
        (f"{having(2, host='a', zone='old')} * on (host) group_left (zone) {TOTALS}", {"host=a": 8}),
        (f"{TOTALS} / on (host) group_right (rack) {having(2, host='a', rack='old')}", {"host=a rack=r1": 2}),
        (f"{TOTALS} or {having(9, host='a', rack='r1')}", {"host=a rack=r1": 4}),
        (f"{TOTALS} < bool on (host) {having(2, host='a')}", {"host=a": 0}),
        (f"{TOTALS} < on (host) {having(2, host='a')}", {}),
        (f'label_replace({ADDRESS}, "to", "<$0>", "at", "db.*")', {"at=db:5432 to=<db:5432>": 1}),
        ('absent_over_time({app="none", empty=""}[1m])', {"app=none": 1}),
    ],
    ids=itertools.count(),
)
def test_labels_and_their_order(ask, query, expected):
    result = [(" ".join(map("=".join, labels.items())), value) for labels, [(_, value)] in ask(query)]
    assert result == list(expected.items())


@pytest.mark.parametrize(
    ("query", "reason"),
    [
        (f"{TOTALS} / on (host) {PARTS}", "many-to-many"),
        (f"{PARTS} / on (host) {TOTALS}", "must be explicit"),
        (f"{PARTS} / on (host) group_left (code) {TOTALS}", "must differ"),
        (f'label_replace({PARTS}, "code", "", "", "")', 'several series the labels {host="a"}'),
        (f'label_replace({PARTS}, "code", "", "", "(")', "not valid"),
    ],
    ids=itertools.count(),
)
def test_ambiguous_series_are_refused(ask, query, reason):
    with pytest.raises(RequestError, match=reason):
        ask(query)


@pytest.mark.parametrize(("late_ns", "lines"), [(-1, 1), (0, 2), (500, 2)])
def test_an_instant_has_nanoseconds(ask, late_ns, lines):
    grid = Grid.instant(*divmod((START_MS + 1_000) * 10**6 + late_ns, 10**6))
    [series] = ask('sum(count_over_time({app=~".+"}[1001ms]))', grid)
    assert lines == series.points[0][1]


@pytest.mark.parametrize("index", ["current", "of 0.4.0", "none"])
def test_only_a_line_precisely_on_a_minute_belongs_to_the_minute_before(monkeypatch, index):
    late_ns = [0, 500, 60 * 10**9 - 500, 60 * 10**9, 60 * 10**9, 60 * 10**9 + 500, 120 * 10**9]
    messages = [Message(ids.id_at(START_MS * 10**6 + ns, n), "done", '{"app":"web"}') for n, ns in enumerate(late_ns)]
    if index == "current":
        monkeypatch.delattr(reducer, "BatchRows")
    elif index == "of 0.4.0":
        monkeypatch.setattr(cubes, "Cube", lambda **parts: Cube(**parts | {"on_minute": None}))

    with asking(messages, is_sealed=index != "none") as ask:
        [series] = ask('count_over_time({app="web"}[1m])', MINUTES)

    assert series.points == [(START_MS, 1), (START_MS + 60_000, 4), (START_MS + 120_000, 2)]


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


@pytest.mark.parametrize(
    "query",
    [
        'label_replace(count_over_time({app="web"}[1m]), "copy", "$1", "level", "(.*)")',
        'topk by (app) (5, count_over_time({app="web"}[1m])) and on (level) count_over_time({app="web"}[1m])',
    ],
)
def test_a_field_that_an_outer_function_names_becomes_a_label(ask, query):
    assert [series.labels.get("level") for series in ask(query)] == ["error", "info"]


def test_a_range_is_rounded_outwards_to_its_steps():
    assert list(Grid.covering(15, 31, 10).times_ms) == [10, 20, 30, 40]
    assert list(Grid.covering(10, 30, 10).times_ms) == [10, 20, 30]


def test_a_range_has_at_most_11000_steps():
    assert Grid.covering(0, 11_000, 1)
    with pytest.raises(RequestError, match="longer step"):
        Grid.covering(0, 11_001, 1)


def test_lines_between_two_windows_count_for_neither(ask):
    [series] = ask('sum(count_over_time({app=~".+"}[3s]))', MINUTES)

    assert [count for _, count in series.points] == [1, 3, 3, 2]


@pytest.mark.parametrize(
    ("aggregation", "function", "join"), [("max", "count", max), ("max", "min", max), ("sum", "avg", sum)]
)
def test_an_aggregation_takes_the_results_of_the_series_and_not_their_lines(ask, aggregation, function, join):
    inner = f'{function}_over_time({{app=~".+"}} {"" if function == "count" else "| unwrap took"} [1m])'

    [joined] = ask(f"{aggregation}({inner})")

    assert joined.points[0][1] == pytest.approx(join(series.points[0][1] for series in ask(inner)))


def test_a_range_function_can_leave_labels_out(ask):
    [series] = ask('max_over_time({app=~".+"} | unwrap took [1h]) without (app)')

    assert series.points[0][1] == max(fields["took"] for fields in RECORDS.values())


def test_the_series_of_a_range_are_in_the_order_of_their_labels_even_after_a_sort(ask):
    result = ask(f"sort_desc({PARTS} > 2)", MINUTES)

    assert [series.labels["host"] for series in result] == ["a", "b"]


def test_a_label_that_group_left_takes_may_be_a_field_of_the_partner(ask):
    [series] = ask('vector(1) * on () group_left (level) count_over_time({app="web"} | level="info" [1m])')

    assert series.labels == {"level": "info"}


def test_a_filter_on_a_formatted_line_limits_a_count(ask):
    [series] = ask('sum(count_over_time({app=~".+"} | line_format "<{{.app}}>" |= "<web>" [1h]))')

    assert series.points[0][1] == sum(fields["app"] == "web" for fields in RECORDS.values())


def test_a_rate_is_per_second_of_its_range(ask):
    [series] = ask('sum(rate({app=~".+"}[10s] offset 1s))')

    assert series.points[0][1] == 1


def test_beside_the_detected_level_a_raw_level_is_no_label(ask):
    result = ask('sum by (level, detected_level) (count_over_time({app="web"}[1m]))')

    assert [series.labels for series in result] == [{"detected_level": "error"}, {"detected_level": "info"}]


def test_an_aggregation_keeps_the_grouping_of_its_range_function(ask):
    [series] = ask('max by (app) (max_over_time({app="web"} | unwrap took [1m]) by (level))')

    assert series.labels == {}
