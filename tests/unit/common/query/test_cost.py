"""The estimate of a search's work, and the budget for its time."""

import pytest

from common.query import cost
from common.query.parser import parse


def test_terms_on_the_same_bytes_add_up_and_those_on_different_fields_do_not():
    single = cost.cost_of(parse('a~"x.{20}y"'))
    assert single > 1
    assert cost.cost_of(parse('a~"x.{20}y" b~"x.{20}z"')) == single
    assert cost.cost_of(parse('a~"x.{20}y" a~"x.{20}z"')) == 2 * single
    assert cost.cost_of(parse('a~"x.{20}y" msg~"x.{20}z"')) == 2 * single


def test_a_budget_counts_only_the_time_inside_its_steps_and_refuses_the_step_after_it_is_spent(monkeypatch):
    budget = cost.TimeBudget(1.0)
    with monkeypatch.context() as patch:
        patch.setattr(cost, "time", type("Clock", (), {"thread_time": iter([0, 0.75, 10, 10.5]).__next__}))
        for _ in range(2):
            with budget:
                pass

    assert budget.spent_s == 1.25
    with pytest.raises(cost.OverrunError), budget:
        pass
