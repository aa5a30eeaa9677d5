"""The numbers of a step give the same statistics however they are divided into batches."""

import math
import random
from collections import defaultdict
from decimal import Decimal

import pyarrow as pa
import pytest

from common.query.grouping import percentile_sketch
from common.query.reducers.counts_by_value import REST, Summary
from nodes.query.reducers import numeric_field_statistics
from tests.support.selection.cases import quick_only


def encoded(values):
    """A dictionary array of strings."""
    return pa.array(values, pa.string()).dictionary_encode()


@pytest.mark.sampled
@pytest.mark.parametrize("batches", quick_only([7], [7, 30]))
@pytest.mark.parametrize("exact_points", [200, 100_000])
@pytest.mark.parametrize("waiting", [50, pytest.param(100_000, marks=pytest.mark.slow)])
def test_statistics_equal_those_of_a_sorted_list(monkeypatch, waiting, exact_points, batches):
    """With large, small and absent groups, values that are no numbers, and slices of longer columns."""
    monkeypatch.setattr(numeric_field_statistics, "WAITING_NUMBERS", waiting)
    monkeypatch.setattr(numeric_field_statistics, "WAITING_POINTS", waiting)
    monkeypatch.setattr(numeric_field_statistics, "FEW_POINTS", waiting)
    monkeypatch.setattr(percentile_sketch, "EXACT_POINTS", exact_points)
    rng, table, expected, summary = (
        random.Random(1),
        numeric_field_statistics.NumberTable(),
        defaultdict(list),
        Summary(),
    )
    skipped = 0
    for batch in range(batches):
        numbers = [round(rng.lognormvariate(3, 2), 1) * rng.choice((-1, 0, 1, 1)) for _ in range(300)]
        odd = rng.choice([[], [None], [None, "slow", "1e999", ""]])
        spelled = [rng.choice([str(number), f"{number}0", *odd]) for number in numbers]
        groups = rng.choices(["web", "db", "rare", None], [50, 30, 1, 40], k=300) if batch % 5 else [None] * 300
        rows = slice(rng.choice([0, 7, 290, 300]), None)
        table.add(numeric_field_statistics.rows_of(encoded(spelled), encoded(groups) if batch % 10 else None)[rows])
        for number, text, group in zip(numbers[rows], spelled[rows], groups[rows], strict=True):
            skipped += text in odd[1:]
            for value in {"", group or REST} if text not in odd else ():
                expected[value].append(number)
    summary.values.counts.update(["web", "db", "rare"])
    table.add_to(summary, is_grouped=True)

    assert {"", "web", "db", "rare", REST} == summary.numbers.keys()
    assert skipped == summary.skipped
    for value, found in summary.numbers.items():
        numbers = sorted(expected[value])
        statistics = found.statistics(list(map(str, range(1, 100))))
        ranked = [numbers[math.ceil(len(numbers) * percent / 100) - 1] for percent in range(1, 100)]
        assert (len(set(numbers)) > exact_points) == found.is_sketched
        assert len(numbers) == statistics["count"]
        assert numbers[0] == statistics["min"]
        assert numbers[-1] == statistics["max"]
        assert float(sum(Decimal(str(number)) for number in numbers)) == statistics["sum"]
        assert pytest.approx(ranked, rel=0.01 if found.is_sketched else 0) == list(statistics.values())[5:]


def test_the_size_of_a_reply_counts_equal_numbers_once():
    """Also while they wait to be counted."""
    table = numeric_field_statistics.NumberTable()
    table.add(numeric_field_statistics.rows_of(encoded([str(number % 10) for number in range(500)]), None))

    assert [False, True, False] == [table.exceeds(points) for points in (500, 9, 10)]
