"""Metric queries: windows, the special values of operators, limits, and the use of cubes."""

import itertools
import json
import math
import random
import statistics

import pytest

from common import ids
from common.errors import RequestError, UnavailableError
from common.protocol.log_message import Message
from common.query.grouping.time_buckets import ALL_MS
from facade.loki.logql import fetch_log_lines as lines
from facade.loki.logql import node_access
from facade.loki.logql.metrics import evaluation, range_functions, relabelling, sliding_window
from facade.loki.logql.metrics.time_grid import Grid, millisecond_of
from facade.loki.logql.query_memory import LogqlMemory
from nodes.query.reducers.table import reducer
from tests.support.logql_questions import AT_END, END_MS, MINUTES, START_MS, asking

RNG = random.Random(0)
RECORDS = {
    time_ms: {"app": RNG.choice(["web", "Web"]), "level": RNG.choice(["info", "error"]), "took": RNG.gauss(50, 99)}
    for time_ms in range(START_MS, END_MS, 1_000)
}


@pytest.fixture(scope="module")
def ask():
    with asking([Message(ids.id_at(ms * 10**6, 1), "done", json.dumps(it)) for ms, it in RECORDS.items()]) as ask:
        yield ask


@pytest.mark.sampled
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
        ("vector(10) ^ 400.5", ["+Inf"]),
        ("vector(0) ^ -0.5", ["+Inf"]),
        ("vector(2) - 5", ["-3"]),
        ("2 - vector(5)", ["-3"]),
        ("sum(vector(1) > 2)", []),
        ("count(vector(1) > 2)", []),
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
THREE_HOSTS = " or ".join(having(value, host=value) for value in (1, 2, 4))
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
        (f'sum by (to) (label_replace(sum by (code) ({PARTS}), "to", "$1", "code", "(o).*"))', {"": 3, "to=o": 6}),
        (f'sum(label_replace({THREE_HOSTS}, "host", "", "", ""))', {"": 7}),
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


@pytest.mark.parametrize("index", ["current", "none"])
@pytest.mark.shortcuts
def test_only_a_line_precisely_on_a_minute_belongs_to_the_minute_before(monkeypatch, index):
    late_ns = [0, 500, 60 * 10**9 - 500, 60 * 10**9, 60 * 10**9, 60 * 10**9 + 500, 120 * 10**9]
    messages = [Message(ids.id_at(START_MS * 10**6 + ns, n), "done", '{"app":"web"}') for n, ns in enumerate(late_ns)]
    if index == "current":
        monkeypatch.delattr(reducer, "BatchRows")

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
@pytest.mark.shortcuts
def test_whole_minutes_are_counted_without_reading_rows(ask, monkeypatch, query):
    monkeypatch.delattr(reducer, "BatchRows")
    assert len(ask(query, Grid.covering(START_MS, END_MS + 120_000, 60_000))) == 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("module", "limit"),
    [
        (evaluation, "SERIES"),
        (range_functions, "INNER_SERIES"),
        (lines, "FORMATTED_LINES"),
        (sliding_window, "WINDOW_SAMPLES"),
    ],
)
def test_a_query_is_answered_up_to_a_limit_and_refused_beyond_it(ask, monkeypatch, module, limit):
    query = 'sum by (both) (rate({app=~".+"} | label_format both="{{.app}}:{{.took}}" [5m]))'
    monkeypatch.setattr(module, limit, 180)
    assert len(ask(query, MINUTES)) == 180
    monkeypatch.setattr(module, limit, 179)
    with pytest.raises(RequestError, match="179"):
        ask(query, MINUTES)


def test_the_work_of_the_facade_ends_with_the_request(ask, monkeypatch):
    monkeypatch.setattr("facade.greenlet_scheduler.PACE_S", 0)
    with pytest.raises(UnavailableError):
        ask("vector(1)", MINUTES, must_end=lambda: True)


@pytest.mark.slow
@pytest.mark.parametrize(
    "query",
    [
        'quantile_over_time(0.5, {app=~".+"} | unwrap took [100m]) by ()',
        'sum(count_over_time({app=~".+"}[100m])) * max(quantile_over_time(0.5, {} | keep took | unwrap took [100m]))',
    ],
)
def test_a_quantile_becomes_approximate_before_it_is_refused(ask, monkeypatch, query):
    grid = Grid.covering(END_MS, END_MS + 1, 600_000)
    caveats = []
    [exact] = ask(query, grid, on_caveats=caveats.append)
    monkeypatch.setattr(sliding_window, "WINDOW_SAMPLES", len(RECORDS) - 1)
    [sketched] = ask(query, grid, on_caveats=caveats.append)

    assert [each.approximate for each in caveats] == [set(), {"quantile_over_time(took)"}]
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
    with pytest.raises(RequestError, match=r"longer step.*step=1s"):
        Grid.covering(0, 11_001, 1)


def test_lines_between_two_windows_count_for_neither(ask):
    [series] = ask('sum(count_over_time({app=~".+"}[3s]))', MINUTES)

    assert [count for _, count in series.points] == [1, 3, 3, 2]


@pytest.mark.slow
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


@pytest.mark.slow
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


@pytest.mark.parametrize(("range_ms", "offset_ms"), [(ALL_MS + 1, 0), (1, -ALL_MS - 1)])
def test_a_window_of_over_1000_years_is_refused(range_ms, offset_ms):
    assert MINUTES.windows(ALL_MS, ALL_MS)
    with pytest.raises(RequestError, match="1000y"):
        MINUTES.windows(range_ms, offset_ms)


def test_a_millisecond_includes_its_end():
    assert millisecond_of(ids.first_id(5)) == 4
    assert millisecond_of(ids.last_id(5)) == 5


@pytest.mark.parametrize(
    ("module", "limit", "size", "query"),
    [
        (evaluation, "SERIES", 3, THREE_HOSTS),
        (range_functions, "SERIES_LABELS", 2, 'sum by (app, level) (rate({app="web"}[1s]))'),
        (relabelling, "VALUE_CHARACTERS", 14, f'label_replace({ADDRESS}, "to", "$1$1", "at", "(.*)")'),
    ],
    ids=["series", "labels", "value"],
)
def test_the_size_of_a_result_is_limited(ask, monkeypatch, *, module, limit, size, query):
    monkeypatch.setattr(module, limit, size)
    ask(query)
    monkeypatch.setattr(module, limit, size - 1)
    with pytest.raises(RequestError, match=f"over {size - 1} "):
        ask(query)


def test_a_table_that_is_too_long_for_the_nodes_is_refused(ask, monkeypatch):
    monkeypatch.setattr(node_access, "PLAN_CHARACTERS", 10)
    with pytest.raises(RequestError):
        ask('rate({app="web"}[1m])')


@pytest.mark.parametrize(
    ("query", "names"),
    [
        ("sum by (level) (sum without (app) (avg_over_time({} | unwrap took [1m])))", {"level"}),
        ("sum by (level) (topk(9, count_over_time({}[1m])))", {"level"}),
        ("topk(9, max without (level) (count_over_time({}[1m])))", {"app"}),
        ("count_over_time({}[1m]) / ignoring (level) count_over_time({}[1m])", {"app"}),
        ("count_over_time({} | drop app [1m])", set()),
        ("count_over_time({} | label_format new=app [1m])", {"new"}),
        ("max_over_time({} | keep took, level | unwrap took [1m])", {"level"}),
    ],
)
def test_a_series_has_the_fields_that_its_query_keeps_by_name(ask, query, names):
    assert {frozenset(series.labels) for series in ask(query)} == {frozenset(names)}


@pytest.fixture(scope="module")
def ask_odd():
    """Asks about four lines whose numbers are huge, invalid or missing."""
    fields = [{"n": 2**60 + 1}, {"n": "many"}, {"n": "few"}, {}]
    messages = [
        Message(ids.first_id(END_MS - 9 + n), "é", json.dumps(it | {"app": "web"})) for n, it in enumerate(fields)
    ]
    with asking(messages, is_sealed=False) as ask:
        yield ask


@pytest.mark.parametrize("grid", [AT_END, Grid.covering(END_MS, END_MS + 1, 30_000)], ids=["instant", "sliding"])
@pytest.mark.parametrize("stage", ["", '| line_format "<{{.app}}>" |= "<"'], ids=["table", "lines"])
def test_skipped_and_inexact_numbers_are_reported_by_the_names_in_the_query(ask_odd, stage, grid):
    reported = []
    [series] = ask_odd(f"sum_over_time({{}} {stage} | unwrap n [1m])", grid, on_caveats=reported.append)

    [caveats] = reported
    assert series.points[0][1] == pytest.approx(2**60)
    assert caveats.skipped == {"n": 2}
    assert caveats.approximate == {"sum_over_time(n)"}


@pytest.mark.parametrize("stage", ["", '| line_format "<{{.app}}>" |= "<"'], ids=["table", "lines"])
def test_exact_results_have_no_caveats(ask, stage):
    reported = []
    ask(f"max(avg_over_time({{}} {stage} | unwrap took [5s]))", on_caveats=reported.append)

    assert not reported[0]


def test_the_size_of_a_formatted_line_is_in_bytes(ask_odd):
    [series] = ask_odd('bytes_over_time({} | line_format "<{{__line__}}>" [1m])')

    assert series.points[0][1] == 4 * len("<é>".encode())


def test_a_formatted_line_has_no_raw_level_beside_the_detected_one(ask):
    result = ask('sum by (level, detected_level) (count_over_time({} | line_format "<{{.app}}>" |= "<" [9s]))')

    assert {name for series in result for name in series.labels} == {"detected_level"}


def test_a_sum_of_series_with_too_many_digits_is_approximate(ask):
    reported = []
    ask("sum(vector(1) / 4)", on_caveats=reported.append)
    ask("sum(vector(100) / 3)", on_caveats=reported.append)

    assert [caveats.approximate for caveats in reported] == [set(), {"sum"}]


@pytest.fixture
def counted(monkeypatch):
    """The sizes in bytes that queries count towards their limit on memory."""
    sizes = []
    monkeypatch.setattr(LogqlMemory, "add", lambda _, size_bytes: sizes.append(size_bytes))
    return sizes


def test_each_point_of_a_result_counts_as_memory(ask, counted):
    ask("vector(1)", MINUTES)

    assert sum(counted) == 4 * evaluation.POINT_BYTES


def test_a_replaced_label_counts_as_memory(ask, counted):
    ask(having(1, host="h" * 1_000))

    assert sum(counted) > evaluation.POINT_BYTES + relabelling.LABEL_BYTES + 1_000


def test_a_series_and_the_most_samples_in_its_window_count_as_memory(ask, counted):
    ask('sum(count_over_time({} | decolorize |= "done" [3s]))', Grid.covering(START_MS, START_MS + 9_000, 1_000))

    assert range_functions.SERIES_BYTES in counted
    assert counted.count(sliding_window.SAMPLE_BYTES) == 4  # One enters before the oldest leaves.
