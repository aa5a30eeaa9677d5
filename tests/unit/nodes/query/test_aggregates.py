"""The numbers of a step give the same statistics however they are divided into batches."""

import math
import random
from collections import defaultdict

import pyarrow as pa
import pytest

from common.query.reducers.summaries import EXACT_NUMBERS, REST, Summary
from nodes.query.reducers import aggregates


def encoded(values):
    """A dictionary array of strings."""
    return pa.array(values, pa.string()).dictionary_encode()


@pytest.mark.parametrize("waiting", [50, 100_000])
def test_statistics_equal_those_of_a_sorted_list(monkeypatch, waiting):
    """With large, small and absent groups, values that are no numbers, and slices of longer columns."""
    monkeypatch.setattr(aggregates, "WAITING_NUMBERS", waiting)
    monkeypatch.setattr(aggregates, "WAITING_POINTS", waiting)
    rng, table, expected, summary = random.Random(1), aggregates.NumberTable(), defaultdict(list), Summary()
    for batch in range(100):
        numbers = [round(rng.lognormvariate(3, 2), 1) * rng.choice((-1, 0, 1, 1)) for _ in range(300)]
        odd = rng.choice([[], [None], [None, "slow", "1e999", ""]])
        spelled = [rng.choice([str(number), f"{number}0", *odd]) for number in numbers]
        groups = rng.choices(["web", "db", "rare", None], [50, 30, 1, 40], k=300) if batch % 5 else [None] * 300
        rows = slice(rng.choice([0, 7, 290, 300]), None)
        table.add(aggregates.numbers_of(encoded(spelled))[rows], encoded(groups)[rows] if batch % 10 else None)
        for number, text, group in zip(numbers[rows], spelled[rows], groups[rows], strict=True):
            for value in {"", group or REST} if text not in odd else ():
                expected[value].append(number)
    summary.values.counts.update(["web", "db", "rare"])
    table.add_to(summary, is_grouped=True)

    assert {"", "web", "db", "rare", REST} == summary.numbers.keys()
    assert len(expected["rare"]) < EXACT_NUMBERS < len(expected["db"])
    for value, found in summary.numbers.items():
        numbers, error = sorted(expected[value]), 0 if value == "rare" else 0.01
        assert (len(numbers), numbers[0], numbers[-1]) == (sum(found.weights), found.lowest, max(found.points))
        assert pytest.approx(sum(numbers)) == found.total
        ranked = [numbers[math.ceil(len(numbers) * percent / 100) - 1] for percent in range(1, 100)]
        assert pytest.approx(ranked, rel=error) == found.percentiles(list(map(str, range(1, 100))))


def test_the_size_of_a_reply_counts_equal_numbers_once():
    """Also while they wait to be counted."""
    table = aggregates.NumberTable()
    table.add(aggregates.numbers_of(encoded([str(number % 10) for number in range(500)])), None)

    assert [False, True, False] == [table.exceeds(points) for points in (500, 9, 10)]
