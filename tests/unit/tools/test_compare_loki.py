"""The comparison with Loki lets no difference pass, except for rounding and ties."""

import pytest

from tests.tools.compare_loki.answers import Answer, Item
from tests.tools.compare_loki.cases import Case
from tests.tools.compare_loki.verdicts import DIFFERENT, EQUAL, judge

A, B, C = ((("app", name),) for name in "abc")
LOG = Case("query_range", '{app=~".+"}', 0, 9, limit=2)
METRIC = Case("query", 'rate({app=~".+"}[1m])', 9, 9)


@pytest.mark.parametrize(
    ("case", "ours", "theirs", "outcome"),
    [
        (LOG, [(1, "x", A)], [(1, "x\n", A)], DIFFERENT),
        (LOG, [(1, "x", A)], [(1, "x", B)], DIFFERENT),
        (LOG, [(1, "x", A), (1, "x", A)], [(1, "x", A)], DIFFERENT),
        (LOG, [(2, "x", A), (1, "y", A)], [(2, "x", A), (1, "z", B)], EQUAL),
        (LOG, [(2, "y", A), (1, "x", A)], [(2, "z", A), (1, "x", A)], DIFFERENT),
        (METRIC, [(9, 0.1 + 0.2, A)], [(9, 0.3, A)], EQUAL),
        (METRIC, [(9, 0.300001, A)], [(9, 0.3, A)], DIFFERENT),
        (METRIC, [(8, 1.0, A), (9, 1.0, A)], [(9, 1.0, A)], DIFFERENT),
        (METRIC, [], [(9, 0.0, A)], DIFFERENT),
    ],
)
def test_answers_are_compared_exactly(case, ours, theirs, outcome):
    """Only the lines at the time where the limit ends, and the last digits of numbers, may differ."""
    assert outcome == judge(case, _answer(ours), lambda _: _answer(theirs)).outcome


@pytest.mark.parametrize(("labels", "outcome"), [(B, EQUAL), (C, DIFFERENT)])
def test_topk_may_choose_any_of_equal_series(labels, outcome):
    """But the chosen series must really have that value."""
    case = METRIC._replace(query=f"topk(1, {METRIC.query})")
    ranked = [(9, 2.0, A), (9, 2.0, B), (9, 1.0, C)]
    verdict = judge(case, _answer([(9, 2.0, labels)]), lambda asked: _answer(ranked[:1] if asked == case else ranked))
    assert outcome == verdict.outcome


def _answer(items):
    return Answer([Item(*item) for item in items])
