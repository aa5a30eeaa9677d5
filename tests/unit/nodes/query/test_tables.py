"""A table has the same rows and caveats however its messages are divided into batches and its rows into slices."""

import pytest

from common import ids
from common.errors import OverrunError, TableLimitError
from common.query.arrow import columns
from common.query.protocol.tables import Answer
from common.query.stages import fill
from nodes.query.reducers import grouping
from nodes.query.reducers.table import finish_and_encode, ungrouped_rows
from nodes.query.resources.memory import DEFAULT_MEMORY
from nodes.storage.arrow_batch_exports import MessageBatch
from tests.unit.nodes.query.small_logs import NOW_MS, message, reducer_of, table_request

MESSAGES = [
    message("took 5ms", ms=NOW_MS, host="b", n=3, path="/z/1", dur="1s"),
    message("ERROR disk", ms=NOW_MS + 500, host="a", n=1, path="/a/2", dur="250ms", unit="kept"),
    message("took 9ms", ms=NOW_MS + 2_000, host="b", n="many", m="few", path="/z/3"),
    message("idle", ms=NOW_MS + 2_500, host="a", n=8, m="few"),
]
HUGE = "| math n * 1e16 as big"


def table_of(query, messages=MESSAGES, memory=DEFAULT_MEMORY, **options):
    """The answer after two batches that overlap, of which the later one comes first."""
    reducer = reducer_of(table_request(query, now_ms=NOW_MS + 4_000, **options), memory)
    for batch in (messages[1::2], messages[::2]):
        reducer.add([MessageBatch(batch)])
    return Answer(finish_and_encode.pages_of(reducer, 0, reducer.limits))


@pytest.fixture(autouse=True)
def _small_slices(monkeypatch):
    monkeypatch.setattr(columns, "SLICE_ROWS", 2)
    monkeypatch.setattr(ungrouped_rows, "WAITING_ROWS", 0)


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
        ("| math now() - @time as age | fields age", [[4_000], [3_500], [2_000], [1_500]]),
        ("| math n + 1 as n | math n * 2 as n | fields n", [[8], [4], [None], [18]]),
        ("| math n + 1 as x | where host=a | math x + n as y | fields y", [[3], [17]]),
        ("| math n + 1 as x | rename x as y | stats count(x), count(y)", [[0, 3]]),
        ("| rename n as k | stats count(n), count(k)", [[0, 4]]),
        ("| fields host as n, n as host | limit 1", [["b", "3"]]),
        ("| rename n as k | sort k desc | limit 1 | fields k, n", [["many", None]]),
        ("| limit 3 | rename n as k | sort n, k | fields k", [["1"], ["3"], ["many"]]),
        ("| sort n desc | stats count(), first(n)", [[4, "many"]]),
        ("| sort host | sort n desc | limit 2 | sort host | fields n", [["8"], ["many"]]),
        ("| stats count() as c by host | where c>9 | math c + 1 as d | sort d", []),
        ("| stats first(absent), values(absent), p50(absent), distinct(absent), count()", [[None, None, None, 0, 4]]),
        ("| stats sum(n), max(len(host)), distinct(len(n))", [[12, 1, 2]]),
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
        (f"{HUGE} | where big>0 | math 1 as one | fields one", set()),
        (f"{HUGE} | math big + 1 as more | stats count() as c", set()),
        (f"{HUGE} | sort @time | math 1 as big | fields big", set()),
        (f"{HUGE} | fields big, host | rename big as large", {"large"}),
        ("| stats max(n) as m | math m * 1e16 as big", {"big"}),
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
    monkeypatch.setattr(finish_and_encode, "PAGE_BYTES", 12)
    table = table_of("| fields n")
    assert len(table.pages) > 1
    assert list(table.rows()) == [["3"], ["1"], ["many"], ["8"]]


@pytest.mark.parametrize("direction", ["asc", "desc"])
def test_the_rows_that_a_limit_drops_early_still_give_their_hint(direction):
    assert "n>=0" in table_of(f"| sort n {direction} | limit 1").caveats.hint


@pytest.mark.parametrize("direction", ["asc", "desc"])
def test_a_skipped_value_is_counted_once_whether_a_limit_keeps_its_row_or_not(direction):
    assert table_of(f"| sort @time {direction} | math n + 1 as x | limit 2").caveats.skipped == {"x": 1}


def test_the_example_of_a_skipped_value_is_from_the_first_operand_that_has_one():
    assert table_of("| where host=b | math n + m as x | fields x").caveats.examples == {"x": "many"}


def test_the_caveats_of_the_scan_and_of_each_later_stage_add_up():
    table = table_of("| math n + 1 as a | sort @time | math m + 1 as b | math path + 1 as c | fields a, b, c")
    assert table.caveats.skipped == {"a": 1, "b": 2, "c": 3}


@pytest.mark.parametrize(
    "query",
    [
        "| math 1 as x | rename n as k | where k>2 | fields k",
        "| stats count() by host, n | where host=b n>2",
        "| sort @time | where n>2 | limit 1",
    ],
    ids=["in the scan", "after it", "in a row that a limit drops"],
)
def test_an_unreadable_cell_is_quoted_wherever_it_is_compared(query):
    assert table_of(query).caveats.unreadable.example == "many"


def test_the_rows_that_a_limit_drops_early_still_count_as_unmatched():
    assert table_of('| sort @time | extract "took <ms>ms" | limit 1').caveats.unmatched == 2


@pytest.mark.shortcuts
def test_a_table_tells_whether_its_scan_has_met_an_unreadable_value_or_an_omission():
    table = table_of("host=a | stats count()")
    assert table.messages == 2
    assert table.omits_nothing is True
    assert table.is_readable is None


def test_each_page_of_a_table_takes_the_rows_that_fit(monkeypatch):
    monkeypatch.setattr(finish_and_encode, "ENCODED_CELLS", 1)
    monkeypatch.setattr(finish_and_encode, "PAGE_BYTES", len('["b"]["a"]'))
    assert [page.rows for page in table_of("| fields host").pages] == [b'[["b"],["a"]]'] * 2


def test_a_row_longer_than_a_page_gets_its_own_up_to_a_limit(monkeypatch):
    monkeypatch.setattr(finish_and_encode, "PAGE_BYTES", 1)
    monkeypatch.setattr(finish_and_encode, "ROW_BYTES", len('["many"]'))
    assert len(table_of("| fields n").pages) == len(MESSAGES)
    monkeypatch.setattr(finish_and_encode, "ROW_BYTES", len('["many"]') - 1)
    with pytest.raises(TableLimitError, match="one row"):
        table_of("| fields n")


def test_an_answer_is_refused_by_the_size_of_all_its_rows_as_json(monkeypatch):
    monkeypatch.setattr(finish_and_encode, "ENCODED_CELLS", 2)
    messages = [message(a="\x01" * 100 + letter) for letter in "xy"]  # JSON needs six bytes for each of these.
    assert table_of("| stats count() by a", messages, DEFAULT_MEMORY._replace(answer_bytes=1_300)).messages == 2
    with pytest.raises(TableLimitError, match="sort and send"):
        table_of("| stats count() by a", messages, DEFAULT_MEMORY._replace(answer_bytes=1_000))


@pytest.mark.parametrize(("limit", "is_refused"), [(1, False), (4, True), (20, True)])
def test_rows_that_are_too_large_to_sort_are_refused_unless_only_the_first_are_wanted(limit, is_refused):
    messages = [message(a=f"{number:0100}") for number in range(40)]
    query = f"| stats count() by a | sort a desc | limit {limit} | stats max(len(a))"
    memory = DEFAULT_MEMORY._replace(answer_bytes=300)
    if is_refused:
        with pytest.raises(TableLimitError, match="sort and send"):
            table_of(query, messages, memory)
    else:
        assert list(table_of(query, messages, memory).rows()) == [[100]]


def test_a_table_that_a_later_stage_makes_too_large_is_refused(monkeypatch):
    monkeypatch.setattr(grouping, "STATE_BYTES", 150)
    messages = [message(a="x" * 100)]
    assert table_of("| stats count() by a | fields a", messages).messages == 1
    with pytest.raises(TableLimitError, match="memory or disk"):
        table_of("| stats count() by a | fields a, a as b", messages)


def test_a_list_under_a_limit_may_take_only_half_of_the_memory():
    """The other half is for the rows that arrive between two sorts."""
    messages = [message("x" * 1_000) for _ in range(6)]
    memory = DEFAULT_MEMORY._replace(answer_bytes=8_000)
    assert len(list(table_of("| fields msg", messages, memory).rows())) == 6
    with pytest.raises(TableLimitError, match="listed messages"):
        table_of("| fields msg | limit 5", messages, memory)


@pytest.mark.slow
def test_a_list_keeps_no_more_rows_than_its_limit_needs_however_many_batches_follow(monkeypatch):
    monkeypatch.setattr(ungrouped_rows, "WAITING_ROWS", 1)
    reducer = reducer_of(table_request("| sort n desc | limit 1"), DEFAULT_MEMORY._replace(small_bytes=4_000))
    for number in range(8):
        reducer.add([MessageBatch([message("x" * 1_000, n=number)])])
        assert not reducer.is_large()


def test_a_list_is_the_same_after_it_has_waited_on_the_disk(monkeypatch):
    monkeypatch.setattr("nodes.query.resources.spill.FREE_BYTES", 0)
    reducer = reducer_of(table_request("| fields n"), DEFAULT_MEMORY._replace(small_bytes=10))
    assert not reducer.is_large()
    reducer.add([MessageBatch(MESSAGES[2:])])
    assert reducer.is_large()
    reducer.spill()
    reducer.add([MessageBatch(MESSAGES[:2])])
    assert list(Answer(finish_and_encode.pages_of(reducer, 0, reducer.limits)).rows()) == [
        ["3"],
        ["1"],
        ["many"],
        ["8"],
    ]


def test_a_cancelled_table_is_not_encoded():
    reducer = reducer_of(table_request("| stats count()"))
    reducer.limits.cancel()
    with pytest.raises(OverrunError):
        finish_and_encode.pages_of(reducer, 0, reducer.limits)


@pytest.mark.parametrize(
    ("query", "reads_texts"),
    [
        ("| stats sum(n) by host", False),
        ("| stats count() by host, @pattern", True),
        ("| stats count() if (disk)", True),
        ("| sort n | fields n", False),
        ("| sort n | fields n, msg", True),
        ("| sort n | where disk | fields n", True),
        ("| sort n | stats count() by host | where host=a", False),
    ],
)
def test_a_table_fetches_the_texts_only_if_a_stage_reads_them(query, reads_texts):
    assert reducer_of(table_request(query)).reads_texts == reads_texts


@pytest.mark.parametrize(
    "query",
    [
        '| stats count() if (msg~"a.{20}b")',
        '| sort n | where msg~"a.{20}b" | fields n',
        '| math 1 as x | regexp "(?P<y>a.{20}b)" | stats count()',
    ],
)
def test_the_expressions_of_a_table_count_towards_the_limits_of_its_scan(query):
    assert reducer_of(table_request(query)).condition_cost > 20 + reducer_of(table_request("| stats count()")).cost


def test_a_huge_number_makes_only_the_aggregates_approximate_that_have_read_it():
    messages = [message(host="a", n=2**53 + 1), message(host="a", n=1), message(host="b", n=1), message(host="b", n=2)]
    table = table_of("| stats min(n) if (host=b) as exact, min(n) as rounded", messages)
    assert table.caveats.approximate == {"rounded"}
