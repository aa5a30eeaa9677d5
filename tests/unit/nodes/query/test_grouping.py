"""Grouping is exact however its rows are divided, and a table over a limit is refused or marked as approximate."""

import math
import random
from collections import Counter, defaultdict

import pyarrow as pa
import pyarrow.compute as pc
import pytest

from common.errors import TableLimitError
from common.query.arrow.columns import without_nulls
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.pipelines.column_types import Schema, Timeframe
from common.query.syntax.parser import parse_table
from nodes.query import shortcut_hooks
from nodes.query.evaluation.arrow_rows_for_stages import TableRows
from nodes.query.reducers import grouping, hash_partitions
from nodes.query.reducers.table import distinct_value_counts
from nodes.query.reducers.table.aggregation import Aggregation
from nodes.query.resources import spill, threads
from nodes.query.resources.memory import DEFAULT_MEMORY, QueryMemory
from nodes.query.resources.spill import Workspace
from nodes.query.shortcuts import unique_keys


def aggregation_of(query, values, memory=DEFAULT_MEMORY):
    plan = parse_table(query).plan
    aggregation = Aggregation(plan.stages[0], Schema(), Timeframe(None, None, 0, None), Workspace(memory), None)
    for start in range(0, len(values), 1_500):
        rows = TableRows({"x": pa.array(map(str, values[start : start + 1_500]))}, TimeBudget(math.inf), start)
        aggregation.add(aggregation.partials(rows))
    return aggregation


@pytest.fixture(params=["at once", "in shards", "on the disk"])
def workspace(request, monkeypatch):
    monkeypatch.setattr(spill, "FREE_BYTES", 0)
    monkeypatch.setattr(hash_partitions, "SHARDS", 4)
    monkeypatch.setattr(grouping, "WAITING_ROWS", 3)
    workspace = Workspace(DEFAULT_MEMORY if request.param == "at once" else DEFAULT_MEMORY._replace(merged_bytes=60))
    workspace.is_spilling = request.param == "on the disk"
    return workspace


def test_equal_keys_meet_whatever_the_other_rows_of_their_partials(workspace):
    groups, expected = grouping.Grouping(["key"], {"n": "sum"}, workspace), Counter()
    words = ["12345678", "a" * 200, "abcdefgh"]
    for keys in (["a", None, "", "é", *words], ["é", "a", "a\0", "", None], [None], words, [""], [], words[::-1]):
        expected.update(keys)
        groups.add(pa.table({"key": ["cut", *keys], "n": [1] * (1 + len(keys))})[1:])
        assert expected == Counter(dict(zip(*groups.merged().to_pydict().values(), strict=True)))
        assert len(expected) == groups.groups


@pytest.mark.parametrize(("form", "rounds"), [("{}", 16), ("request-{:09}", 1), ("{:08}@example.org", 16)])
def test_rare_repeats_among_ids_are_merged(monkeypatch, form, rounds):
    """Texts that differ only in the middle or by blanks have the same fingerprint, and stay apart."""
    for name, value in {"FEW_ROWS": 300, "ROUNDS": rounds, "SLICE_ROWS": 700}.items():
        monkeypatch.setattr(unique_keys, name, value)
    monkeypatch.setattr(shortcut_hooks, "switched_off", set())
    shortcut_hooks.taken.clear()
    chance, groups, expected = random.Random(1), grouping.Grouping(["id"], {"n": "sum"}, Workspace()), Counter()
    for _ in range(3):
        texts = [None, "", " ", "a" * 20, "a" * 21, *map(form.format, chance.choices(range(30_000), k=1_000))]
        expected.update(texts)
        groups.add(pa.table({"id": texts, "n": [1] * len(texts)}))

        assert expected == dict(zip(*groups.merged().to_pydict().values(), strict=True))
    assert shortcut_hooks.taken["unique_keys"] == 3


@pytest.mark.parametrize("values", [[-1.5, 0.0, 2.0, 10.0], ["9", "10", "", "a"]])
def test_each_group_lists_its_values_in_order_with_their_weights(workspace, values):
    chance, expected = random.Random(1), defaultdict(Counter)
    lists = distinct_value_counts.ValueLists(["step", "host"], workspace, may_sketch=False)
    for start in (0, 2, 4):  # Every other step lies in two batches.
        steps, hosts, cells = (chance.choices(pool, k=30) for pool in (range(start, start + 3), ["a", None], values))
        for step, host, cell in zip(steps, hosts, cells, strict=True):
            expected[step, host][cell] += 1
        lists.add(distinct_value_counts.partial_of({"step": pa.array(steps), "host": pa.array(hosts)}, pa.array(cells)))

    assert lists.size() == sum(map(len, expected.values()))
    for row in lists.merged().to_pylist():
        weights = expected.pop((row["step"], row["host"]))
        assert row["values"] == sorted(weights, key=values.index)
        assert row["weights"] == [weights[value] for value in row["values"]]
    assert not expected


@pytest.mark.parametrize(("groups", "repeats"), [(2, 1), (2, 2), (30, 2)])
def test_the_lists_are_in_order_whether_or_not_the_groups_share_their_values(groups, repeats):
    numbers = random.Random(1).sample(range(60), 60) * repeats
    partial = distinct_value_counts.partial_of(
        {"key": pa.array(n % groups for n in numbers)}, pa.array(numbers, pa.float64())
    )

    lists = {row["key"]: row["values"] for row in partial.to_pylist()}
    assert lists == {key: list(range(key, 60, groups)) for key in range(groups)}


@pytest.mark.parametrize("odd", ["1.0", "-0", "2s", "slow", "1e999", "9007199254740993"])
def test_a_dictionary_changes_no_statistic_and_no_caveat(odd, monkeypatch):
    aggregates = "count(), p50(x), avg(x), stddev(x), max(seconds(x)), sum(x) if (host=a), sum(y), last(x)"
    monkeypatch.setattr("nodes.query.reducers.table.aggregation.NULLS_PER_GROUP", 1)
    (stats,) = parse_table(f"| stats {aggregates} by host").plan.stages
    cells = {"host": [*"aabb", None, *"accccc"], "x": ["1", odd, "0", "1", "1", *[None] * 6], "y": ["7"] * 11}

    def answer(kind):
        aggregation = Aggregation(stats, Schema(), Timeframe(None, None, 0, None), Workspace(), None)
        rows = TableRows({name: pa.array(texts, kind) for name, texts in cells.items()}, TimeBudget(math.inf))
        aggregation.add(aggregation.partials(rows))
        return aggregation.finish().sort_by("host").to_pylist(), rows.caveats

    assert answer(pa.dictionary(pa.int32(), pa.string())) == answer(pa.string())


def test_equal_values_of_a_dictionary_are_listed_once():
    values = pa.DictionaryArray.from_arrays([0, 1, 2, 2], [5.0, 1.0, 5.0, 3.0])
    (row,) = distinct_value_counts.partial_of({"key": pa.array([0] * 4)}, values).to_pylist()

    assert row["values"] == [1, 5]
    assert row["weights"] == [1, 3]


@pytest.mark.slow
def test_the_merges_of_many_groups_read_at_most_twice_the_rows_that_were_added(monkeypatch):
    for name, value in {"GROUPS": 60, "SHARDED_GROUPS": 5, "SHARDED_ROWS": 5, "WAITING_ROWS": 9}.items():
        monkeypatch.setattr(grouping, name, value)
    monkeypatch.setattr(hash_partitions, "SHARDS", 2)
    sizes, original = [], grouping.grouped
    monkeypatch.setattr(grouping, "grouped", lambda rows, *rest: sizes.append(len(rows)) or original(rows, *rest))
    groups = grouping.Grouping(["key"], {"n": "sum"}, Workspace())
    for start in [*range(0, 50, 10)] * 6:
        groups.add(partial_with(range(start, start + 10)))
        assert groups.rows <= 2 * grouping.GROUPS

    assert groups.merged()["n"].to_pylist() == [6] * 50
    assert sum(sizes) <= 2 * 300


@pytest.mark.parametrize("dimensions", [1, 2, 16])
@pytest.mark.parametrize("state", [[True], [False], [True, False], [0, 5]])
def test_a_partial_has_the_totals_of_its_rows(dimensions, state):
    """The codes of 16 dimensions would overflow."""
    chance, expected, totals = random.Random(1), Counter(), Counter()
    columns = [chance.choices([None, *map(str, range(30))], k=200) for _ in range(dimensions)]
    numbers = chance.choices(state, k=200)
    keys = {str(number): pa.array(column) for number, column in enumerate(columns)}
    partial = grouping.partial_of(keys, {"n": pa.array(numbers)}, {"n": "sum"})
    for counter, rows in (expected, [*columns, numbers]), (totals, partial.to_pydict().values()):
        for *key, number in zip(*rows, strict=True):
            counter[tuple(key)] += number or 0

    assert dict(expected) == dict(totals)


@pytest.mark.parametrize("by", ["id", "host, id", "len(id), id"])
def test_ids_that_some_rows_lack_give_the_same_groups_if_they_are_left_for_the_merge(by, monkeypatch):
    cells = {"id": ["a", None, "bb", None, "a", None], "host": list("xxyxxy"), "n": ["1", "2", "3", None, "5", "6"]}
    stats = parse_table(f"| stats count() as c, sum(n), stddev(n), last(n), distinct(n) by {by}").plan.stages[0]

    def groups():
        aggregation = Aggregation(stats, Schema(), Timeframe(None, None, 0, None), Workspace(), None)
        partials = aggregation.partials(
            TableRows({name: pa.array(cells[name]) for name in cells}, TimeBudget(math.inf))
        )
        aggregation.add(partials)
        return len(partials["main"]), sorted(aggregation.finish().to_pylist(), key=str)

    _, expected = groups()
    monkeypatch.setattr(grouping, "SAMPLE_ROWS", 2)
    assert groups() == (len(expected) + 1, expected)


def test_nulls_are_dropped_from_any_slice_even_if_they_hide_bytes():
    texts = pa.array([None, "", "ab", None, "é", None])
    hiding = pa.Array.from_buffers(pa.string(), 6, [pa.py_buffer(b"\x12"), *texts.buffers()[1:]])
    for column in (whole[start:stop] for whole in (texts, hiding) for stop in range(7) for start in range(stop)):
        assert column.drop_null() == without_nulls(column, pc.indices_nonzero(column.is_valid()))


@pytest.mark.parametrize("limit", [0, 1, 10, 110])
@pytest.mark.parametrize("values", [[None, 1, 2], [None] * 50 + [1], range(100)])
@pytest.mark.parametrize("directions", [("descending", "ascending"), ("ascending", "descending")])
def test_the_first_rows_are_those_of_a_full_sort(limit, values, directions, monkeypatch):
    monkeypatch.setattr(grouping, "SLICE_ROWS", 300)
    chance, order = random.Random(limit), list(zip("ab", directions, strict=True))
    table = pa.table({name: chance.choices(values, k=1_000) for name in "ab"} | {"row": pa.arange(0, 1_000)})

    assert table.sort_by(order)[:limit] == grouping.first_rows(table, order, limit)


@pytest.mark.slow
@pytest.mark.parametrize("query", ["| stats count() by x", "| stats distinct(x)"])
@pytest.mark.parametrize(("limit", "size", "word"), [("GROUPS", 2_000, "2,000"), ("STATE_BYTES", 40_000, "memory")])
def test_a_table_over_a_limit_is_refused_before_its_input_ends(monkeypatch, query, limit, size, word):
    for name, value in {limit: size, "WAITING_ROWS": 100}.items():
        monkeypatch.setattr(grouping, name, value)
    memory = DEFAULT_MEMORY._replace(merged_bytes=10_000)

    assert aggregation_of(query, [*range(2_000)] * 5, memory).finish()
    with pytest.raises(TableLimitError, match=word):
        aggregation_of(query, range(10_000), memory)


@pytest.mark.slow
@pytest.mark.parametrize(("limit", "approximate"), [(10_000, set()), (3_000, {"low", "high"})])
def test_percentiles_of_too_many_numbers_say_that_they_are_approximate(monkeypatch, limit, approximate):
    monkeypatch.setattr(grouping, "GROUPS", limit)
    monkeypatch.setattr(grouping, "WAITING_ROWS", 100)
    aggregation = aggregation_of("| stats p10(x) as low, p99(x) as high", range(-4_999, 5_001))
    (row,) = aggregation.finish().to_pylist()

    assert pytest.approx({"low": -4_000, "high": 4_900}, rel=0.01 * bool(approximate)) == row
    assert approximate == aggregation.approximate


def partial_with(keys):
    return pa.table({"key": list(keys), "n": [1] * len(keys)})


@pytest.mark.parametrize(("keys", "exceeds"), [("ab", False), ("ab" * 5, False), ("abc", True), ("a" * 8 + "bc", True)])
def test_a_grouping_exceeds_a_limit_by_its_groups_and_not_by_its_rows(keys, exceeds):
    groups = grouping.Grouping(["key"], {"n": "sum"}, Workspace())
    groups.add(partial_with(keys))
    assert groups.exceeds(2) == exceeds


@pytest.mark.parametrize("limits", [{"WAITING_PARTIALS": 2}, {"WAITING_ROWS": 4}])
def test_partials_wait_up_to_a_limit_and_then_take_the_room_of_their_groups(limits, monkeypatch):
    monkeypatch.setattr(hash_partitions, "SHARDS", 1)
    for name, value in limits.items():
        monkeypatch.setattr(grouping, name, value)
    groups, partial = grouping.Grouping(["key"], {"n": "sum"}, Workspace()), partial_with("ab")
    groups.add(partial)
    groups.add(partial)
    assert groups.rows == 4
    assert groups.nbytes == 2 * partial.nbytes
    groups.add(partial)
    assert groups.rows == groups.groups == 2
    assert groups.nbytes < 2 * partial.nbytes


@pytest.mark.parametrize("is_spilling", [False, True])
def test_shards_keep_their_totals_through_a_spill(is_spilling, monkeypatch, tmp_path):
    monkeypatch.setattr(hash_partitions, "SHARDS", 2)
    monkeypatch.setattr(spill, "FREE_BYTES", 0)
    workspace = Workspace(DEFAULT_MEMORY._replace(merged_bytes=1), tmp_path)
    groups = grouping.Grouping(["key"], {"n": "sum"}, workspace)
    groups.add(partial_with([1.0, 2.5, None, 1.0]))
    groups.merged()
    groups.add(partial_with([2.5, 7.0]))
    workspace.is_spilling = is_spilling
    groups.spill()
    groups.add(partial_with([None, 1.0]))
    assert dict(zip(*groups.merged().to_pydict().values(), strict=True)) == {1: 3, 2.5: 2, 7: 1, None: 2}


def test_a_partial_has_counts_beside_other_states():
    states = {"n": pa.array([True, True, True]), "high": pa.array([1, 5, 2])}
    partial = grouping.partial_of({"key": pa.array("aab")}, states, {"n": "sum", "high": "max"})
    assert partial.sort_by("key").to_pydict() == {"key": ["a", "b"], "n": [2, 1], "high": [5, 2]}


@pytest.mark.parametrize(("limit", "size", "word"), [("GROUPS", 3, "over 3 groups"), ("STATE_BYTES", 10, "memory")])
def test_one_batch_over_a_limit_ends_a_table_at_once(limit, size, word, monkeypatch):
    monkeypatch.setattr(hash_partitions, "SHARDS", 1)
    monkeypatch.setattr(grouping, "WAITING_ROWS", 0)
    monkeypatch.setattr(grouping, limit, size)
    with pytest.raises(TableLimitError, match=word):
        aggregation_of("| stats count() by x", range(20), DEFAULT_MEMORY._replace(merged_bytes=400))


@pytest.mark.parametrize(("values", "is_spilling"), [([1] * 50, False), (range(50), True)])
def test_groups_go_to_the_disk_only_if_they_outgrow_their_memory(values, is_spilling, monkeypatch):
    monkeypatch.setattr(spill, "FREE_BYTES", 0)
    aggregation = aggregation_of("| stats count() by x", values, DEFAULT_MEMORY._replace(resident_bytes=300))
    assert aggregation.workspace.is_spilling == is_spilling
    assert len(aggregation.finish()) == len(set(values))


@pytest.mark.parametrize("reason", ["state", "one group"])
def test_percentiles_that_need_too_much_memory_are_sketched(reason, monkeypatch):
    monkeypatch.setattr(hash_partitions, "SHARDS", 1)
    if reason == "state":
        monkeypatch.setattr(grouping, "STATE_BYTES", 1_000)
    else:
        monkeypatch.setattr("common.query.grouping.percentile_sketch.EXACT_POINTS", 10)
    memory = DEFAULT_MEMORY._replace(merged_bytes=1_000)
    aggregation = aggregation_of("| stats p50(x) as p, max(x) as m", range(10_000, 10_100), memory)
    assert aggregation.finish().to_pylist() == [{"p": pytest.approx(10_049, rel=0.01), "m": 10_099}]
    assert aggregation.approximate == {"p"}


@pytest.mark.parametrize("order", [1, -1])
def test_only_the_group_that_outgrows_a_merge_becomes_a_sketch(order, monkeypatch):
    monkeypatch.setattr(hash_partitions, "SHARDS", 1)
    monkeypatch.setattr("common.query.grouping.percentile_sketch.EXACT_POINTS", 10)
    lists = distinct_value_counts.ValueLists(
        ["host"], Workspace(DEFAULT_MEMORY._replace(merged_bytes=100)), may_sketch=True
    )
    for start in range(10_000, 10_040, 8)[::order]:
        numbers = pa.array(range(start, start + 8), pa.float64())
        lists.add(distinct_value_counts.partial_of({"host": pa.array(["quiet"] + ["busy"] * 7)}, numbers))

    values = {row["host"]: row["values"] for row in lists.merged().to_pylist()}
    assert values == {"busy": [10_039], "quiet": [*range(10_000, 10_040, 8)]}
    assert lists.is_approximate


def test_the_limits_of_a_query_are_shares_of_the_memory_for_all():
    assert QueryMemory.of(320) == QueryMemory(small_bytes=10, resident_bytes=80, merged_bytes=40, answer_bytes=120)


@pytest.mark.parametrize(("shares", "expected"), [(0, 1), (2, 2), (9, 4)])
def test_a_query_has_as_many_threads_as_its_memory_allows_but_at_least_one(shares, expected, monkeypatch):
    monkeypatch.setattr(threads, "THREADS", 4)
    threads.fit_into(shares * threads.THREAD_BYTES)
    assert expected == threads.THREADS


def test_a_deviation_weighs_merged_states_by_their_counts():
    assert aggregation_of("| stats stddev(x) as s", [0] * 2_000 + [100] * 2_000).finish().to_pylist() == [{"s": 50}]
