"""Loki's API reads durations as every other door does."""

from urllib.parse import urlencode

import falcon.testing
import pytest

from facade.loki.logql import literals
from facade.loki.parameters import Parameters, TimeRange
from tests.support.duration_spellings import (
    YEAR_MS,
    assert_answers_mistakes_with_an_example,
    assert_reads_every_spelling,
)


def loki(**given):
    return Parameters(falcon.testing.create_req(query_string=urlencode(given)))


def loki_since_ms(text):
    span = loki(since=text, end="1700000000").time_range()
    return (span.end_ns - span.start_ns) // 10**6


DOORS = {
    "range of LogQL": (literals.duration_ms, 0, YEAR_MS),
    "step of Loki": (lambda text: loki(step=text).step_ms(TimeRange(0, 0)), 1, YEAR_MS),
    "since of Loki": (loki_since_ms, 1, YEAR_MS),
}


@pytest.mark.parametrize("door", DOORS)
def test_it_reads_every_spelling_and_answers_a_mistake_with_an_example(door):
    assert_reads_every_spelling(DOORS[door])
    assert_answers_mistakes_with_an_example(DOORS[door])


@pytest.mark.parametrize("door", ["step of Loki", "since of Loki"])
def test_a_bare_number_is_in_seconds(door):
    assert 2_500 == DOORS[door][0]("2.5")
