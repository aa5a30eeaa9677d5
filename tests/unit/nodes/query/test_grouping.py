"""Grouping is exact however its rows are divided, and a table over a limit is refused or marked as approximate."""

import math
import random
from collections import Counter

import pyarrow as pa
import pytest

from common.errors import TableLimitError
from common.query.cost import TimeBudget
from common.query.table.parser import parse_table
from nodes.query import grouping
from nodes.query.table.rows import Rows
from nodes.query.table.stats import Aggregation


def aggregation_of(query, values):
    plan = parse_table(query).plan
    aggregation = Aggregation(plan.stages[0], plan.schema().columns)
    for start in range(0, len(values), 1_500):
        rows = Rows({"x": pa.array(map(str, values[start : start + 1_500]))}, TimeBudget(math.inf), start)
        aggregation.add(aggregation.partials(rows))
    return aggregation


@pytest.mark.parametrize("texts", [[None], [""], [None, "", "\0", "é", "a" * 200, *map(str, range(300))]])
@pytest.mark.parametrize("threshold", ["PARTITIONED_ROWS", "SHARDED_BYTES"])
def test_partitions_keep_equal_keys_together(monkeypatch, texts, threshold):
    monkeypatch.setattr(grouping, threshold, 700)
    chance, groups, expected = random.Random(1), grouping.Grouping(["a", "b"], {"n": "sum"}), Counter()
    for _ in range(3):
        a, b = chance.choices(texts, k=1_000), chance.choices(texts[:3], k=1_000)
        expected.update(zip(a, b, strict=True))
        groups.add(pa.table({"a": pa.array(a, pa.string()), "b": pa.array(b, pa.string()), "n": [1] * len(a)}))

        assert expected == {(row["a"], row["b"]): row["n"] for row in groups.merged().to_pylist()}


@pytest.mark.parametrize("limit", [0, 1, 10, 1_100])
@pytest.mark.parametrize("values", [[None, 1, 2], [None] * 500 + [1], range(100)])
def test_the_first_rows_are_those_of_a_full_sort(limit, values):
    chance, order = random.Random(limit), [("a", "descending"), ("b", "ascending")]
    table = pa.table({name: chance.choices(values, k=10_000) for name in "ab"} | {"row": pa.arange(0, 10_000)})

    assert table.sort_by(order)[:limit] == grouping.first_rows(table, order, limit)


@pytest.mark.parametrize("query", ["| stats count() by x", "| stats distinct(x)"])
@pytest.mark.parametrize(("limit", "size", "word"), [("GROUPS", 2_000, "2,000"), ("STATE_BYTES", 40_000, "memory")])
def test_a_table_over_a_limit_is_refused_before_its_input_ends(monkeypatch, query, limit, size, word):
    for name, value in {limit: size, "WAITING_ROWS": 100, "WAITING_BYTES": 10_000}.items():
        monkeypatch.setattr(grouping, name, value)

    assert aggregation_of(query, [*range(2_000)] * 5).finish()
    with pytest.raises(TableLimitError, match=word):
        aggregation_of(query, range(10_000))


@pytest.mark.parametrize(("limit", "approximate"), [(10_000, set()), (3_000, {"low", "high"})])
def test_percentiles_of_too_many_numbers_say_that_they_are_approximate(monkeypatch, limit, approximate):
    monkeypatch.setattr(grouping, "GROUPS", limit)
    monkeypatch.setattr(grouping, "WAITING_ROWS", 100)
    aggregation = aggregation_of("| stats p10(x) as low, p99(x) as high", range(-4_999, 5_001))
    (row,) = aggregation.finish().to_pylist()

    assert pytest.approx({"low": -4_000, "high": 4_900}, rel=0.01 * bool(approximate)) == row
    assert approximate == aggregation.approximate
