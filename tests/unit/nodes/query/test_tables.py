"""A table has the same rows and caveats however its messages are divided into batches and its rows into slices."""

import math

import pytest

from common import ids
from common.errors import TableLimitError
from common.protocol.tables import Answer
from common.query.arrow import columns
from common.query.stages import fill
from nodes.query import grouping
from nodes.query.limits import ScanLimits
from nodes.query.memory import DEFAULT_MEMORY
from nodes.query.spill import Workspace
from nodes.query.table import answer, listing
from nodes.query.table.reducer import TableReducer
from nodes.storage.batch import MessageBatch
from tests.unit.nodes.query.small_logs import NOW_MS, message, table_request

MESSAGES = [
    message("took 5ms", ms=NOW_MS, host="b", n=3, path="/z/1", dur="1s"),
    message("ERROR disk", ms=NOW_MS + 500, host="a", n=1, path="/a/2", dur="250ms", unit="kept"),
    message("took 9ms", ms=NOW_MS + 2_000, host="b", n="many", m="few", path="/z/3"),
    message("idle", ms=NOW_MS + 2_500, host="a", n=8, m="few"),
]
HUGE = "| math n * 1e16 as big"


def table_of(query, messages=MESSAGES, memory=DEFAULT_MEMORY, **options):
    """The answer after two batches that overlap, of which the later one comes first."""
    limits = ScanLimits(math.inf, memory=memory)
    reducer = TableReducer(table_request(query, now_ms=NOW_MS + 4_000, **options), limits, Workspace(memory))
    for batch in (messages[1::2], messages[::2]):
        reducer.add([MessageBatch(batch)])
    return Answer(answer.pages_of(reducer, 0, limits))


@pytest.fixture(autouse=True)
def _small_slices(monkeypatch):
    monkeypatch.setattr(columns, "SLICE_ROWS", 2)
    monkeypatch.setattr(listing, "WAITING_ROWS", 0)


@pytest.mark.parametrize(
    ("query", "rows"),
    [
        ("| stats first(n), last(n), first(m)", [["3", "8", "few"]]),
        ("| sort n desc | stats first(n), last(n)", [["many", "1"]]),
        ("| stats count() as c by host, n | sort host desc | fields n", [["3"], ["many"], ["1"], ["8"]]),
        ("| sort n desc | sort host desc | fields n", [["many"], ["3"], ["8"], ["1"]]),
        ("| sort n | limit 3 | math 0 - n as n | fields n", [[-1], [-3], [-8]]),
        (
            "| sort @shape(path) | rename host as path | fields n, @shape(path)",
            [["1", "a"], ["3", "b"], ["many", "b"], ["8", "a"]],
        ),
        ("| limit 1 | fields @shape(msg), @pattern", [["took 5ms", "took <#>"]]),
        ('| limit 2 | extract "took <unit>ms" | fields unit', [["5"], ["kept"]]),
        ("| sort n | where error OR idle | fields n", [["1"], ["8"]]),
        ("| stats p100(n) if (host=b) as b, p100(n) as all, p0(n) as low", [[3, 8, 1]]),
        ("| stats distinct(path) if (host=a) as a, distinct(path) as all", [[1, 3]]),
        ("| stats values(n), stddev(n) if (host=a) as s", [['["1","3","8","many"]', 3.5]]),
        ("| stats sum(n) as s by host | math s / total(s) as share | fields share", [[0.75], [0.25]]),
        ("| stats max(n) as x, min(n) as y by host | where x != y + 0 | fields host", [["a"]]),
        ("| stats max(n) as x, min(n) as y by host | where x = y + 0 | fields host", [["b"]]),
        ("| stats max(m) as x, max(n) as y | where -x=* y=*", [[None, 8]]),
        ("| stats max(@time) as t by host | where now() - t > 2s - 400ms | fields host", [["b"]]),
        (
            "| limit 1 | math seconds(dur) + -250ms as a, 1s + 2 * 1m as b, 1m / 30s as c | fields a, b, c",
            [[0.75, 121_000, 2]],
        ),
        ("| stats count() by level | where level>=warn", [["error", 1]]),
        ('| stats count() by @shape(path) | where @shape(path)="/z/*"', [["/z/*", 2]]),
        ('| stats count() by lower(host) | sort len("lower(host)"), lower(host) desc', [["b", 2], ["a", 2]]),
    ],
)
def test_a_query_gives_its_rows(query, rows):
    assert list(table_of(query).rows()) == rows


@pytest.mark.parametrize(
    ("query", "cells"),
    [
        ("| stats count() by host, @time | fill", [1, 0, 1, 1, 0, 1]),
        ("| stats max(n) by @time, host | fill", [1, 3, None, None, 8, None]),
        ("| sort n desc | limit 3 | stats count() by @time", [1, 2]),
        ("| stats sum(n) as s by host | math total(s) as t", [4, 4, 8, 8]),
        ("| stats sum(n) as s by @time | math total(s) as t", [12, 12]),
        ("| stats count() as c by @time | stats sum(c)", [4]),
        ("| stats count() as c by host | stats sum(c)", [2, 2]),
    ],
)
def test_with_a_step_a_query_gives_its_last_column(query, cells):
    assert [row[-1] for row in table_of(query, step_ms=1_000).rows()] == cells


def test_a_rate_without_an_end_is_about_the_time_until_now():
    after = ids.last_id(NOW_MS - 1)
    assert list(table_of("| stats rate()", after=after).rows()) == [[1]]
    assert [rate for _, rate in table_of("| stats rate()", step_ms=10_000, after=after).rows()] == [1]


def test_fill_refuses_only_more_rows_than_its_limit(monkeypatch):
    monkeypatch.setattr(fill, "MOST_ROWS", 3)
    assert len(list(table_of("| stats count() | fill", step_ms=1_000).rows())) == 3
    with pytest.raises(TableLimitError, match="rows"):
        table_of("| stats count() by host | fill", step_ms=1_000)


@pytest.mark.parametrize(
    ("query", "skipped"),
    [
        ("| math n + m as x | fields x", {"x": 2}),
        ("| math path + n as x | fields x", {"x": 3}),
        ("| stats sum(n) if (host=a) as a, sum(m) as x", {"x": 2}),
        ("| stats sum(n) if (host=a) as a by seconds(m) as x", {"x": 2}),
    ],
)
def test_a_row_with_values_that_are_no_numbers_is_reported_once_by_each_column_that_reads_it(query, skipped):
    assert table_of(query).caveats.skipped == skipped


def test_a_row_that_fits_neither_of_two_stages_is_unmatched_once():
    table = table_of('| math 1 as x | extract "took <a>ms" | extract "took <b>ms" | fields a')
    assert table.caveats.unmatched == 2


@pytest.mark.parametrize(
    ("query", "is_reported"),
    [("| stats count() by n | where n>2", True), ("| stats count() by n, host | where n>2 host=a", False)],
)
def test_a_cell_that_a_comparison_cannot_read_is_reported_if_it_costs_a_row(query, is_reported):
    assert bool(table_of(query).caveats.unreadable) == is_reported


@pytest.mark.parametrize(
    ("query", "approximate"),
    [
        (f"{HUGE} | stats max(big) as m, count() as c", {"m"}),
        (f"{HUGE} | where big>0 | stats count() as c", {"c"}),
        ("| math n / 3 as x | stats sum(x) as s, max(x) as m", {"s"}),
        ("| sort host | math n / 3 as x | stats sum(x) as s | math s + 1 as t, 2 as u", {"s", "t"}),
        ("| math n * 1e15 as x | stats sum(x) as s, mean(x) as m, max(x) as h", {"s", "m"}),
    ],
)
def test_a_column_is_approximate_if_it_depends_on_a_rounded_number(query, approximate):
    assert table_of(query).caveats.approximate == approximate


def test_percentiles_of_too_many_numbers_become_approximate_instead_of_being_refused(monkeypatch):
    monkeypatch.setattr(grouping, "GROUPS", 10)
    monkeypatch.setattr(grouping, "WAITING_ROWS", 0)
    table = table_of("| stats p50(n) as p, max(n) as m", [message(n=10_000 + number) for number in range(40)])
    assert next(table.rows()) == pytest.approx([10_019, 10_039], rel=0.01)
    assert table.caveats.approximate == {"p"}


@pytest.mark.parametrize("query", ["| stats count() by n", "| stats distinct(n)"])
def test_a_table_with_more_groups_or_values_than_the_limit_is_refused(query, monkeypatch):
    monkeypatch.setattr(grouping, "GROUPS", 4)
    assert table_of(query).messages == 4
    monkeypatch.setattr(grouping, "GROUPS", 3)
    with pytest.raises(TableLimitError, match="over 3"):
        table_of(query)


def test_a_table_whose_groups_need_too_much_room_is_refused(monkeypatch):
    monkeypatch.setattr(grouping, "STATE_BYTES", 10)
    with pytest.raises(TableLimitError, match="memory or disk"):
        table_of("| stats count() by n")


def test_a_list_that_outgrows_its_memory_is_refused_unless_a_limit_keeps_it_short():
    messages = [message("x" * 1_000, n=number) for number in range(10)]
    memory = DEFAULT_MEMORY._replace(answer_bytes=8_000)
    assert [n for _, n, _ in table_of("| sort n desc | limit 2", messages, memory).rows()] == ["9", "8"]
    with pytest.raises(TableLimitError, match="listed messages"):
        table_of("| sort n desc", messages, memory)


def test_the_pages_of_a_table_have_each_row_once_in_order(monkeypatch):
    monkeypatch.setattr(answer, "PAGE_BYTES", 12)
    table = table_of("| fields n")
    assert len(table.pages) > 1
    assert list(table.rows()) == [["3"], ["1"], ["many"], ["8"]]


@pytest.mark.parametrize("direction", ["asc", "desc"])
def test_the_rows_that_a_limit_drops_early_still_give_their_hint(direction):
    assert "n>=0" in table_of(f"| sort n {direction} | limit 1").caveats.hint


@pytest.mark.parametrize("direction", ["asc", "desc"])
def test_a_skipped_value_is_counted_once_whether_a_limit_keeps_its_row_or_not(direction):
    assert table_of(f"| sort @time {direction} | math n + 1 as x | limit 2").caveats.skipped == {"x": 1}
