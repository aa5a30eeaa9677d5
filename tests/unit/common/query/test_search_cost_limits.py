"""The estimate of a search's work, and the budget for its time."""

import pytest

from common.query.conditions import search_cost_limits
from common.query.conditions.condition_tree import HasElement, Wildcard
from common.query.syntax.parser import parse


def test_terms_on_the_same_bytes_add_up_and_those_on_different_fields_do_not():
    single = search_cost_limits.cost_of(parse('a~"x.{20}y"'))
    assert single > 1
    assert search_cost_limits.cost_of(parse('a~"x.{20}y" b~"x.{20}z"')) == single
    assert search_cost_limits.cost_of(parse('a~"x.{20}y" a~"x.{20}z"')) == 2 * single
    assert search_cost_limits.cost_of(parse('a~"x.{20}y" msg~"x.{20}z"')) == 2 * single


def test_a_budget_counts_only_the_time_inside_its_steps_and_refuses_the_step_after_it_is_spent(monkeypatch):
    budget = search_cost_limits.TimeBudget(1.0)
    with monkeypatch.context() as patch:
        patch.setattr(
            search_cost_limits, "time", type("Clock", (), {"thread_time": iter([0, 0.75, 10, 10.5]).__next__})
        )
        for _ in range(2):
            with budget:
                pass

    assert budget.spent_s == 1.25
    with pytest.raises(search_cost_limits.OverrunError), budget:
        pass


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("*", 1),
        ("a b -c", 3),
        ("a=1 b=2 c=3 d=4", 2),
        ("@shape(a)=x", search_cost_limits.SHAPE_COST),
        ('@pattern="x"', search_cost_limits.FORM_COST),
    ],
)
def test_a_word_costs_one_and_masking_a_text_costs_more(query, expected):
    assert search_cost_limits.cost_of(parse(query)) == expected


def test_an_element_costs_as_much_as_the_same_test_of_a_whole_value():
    assert search_cost_limits.term_cost(HasElement("a", ("a long word",))) == 1
    assert search_cost_limits.term_cost(HasElement("a", ("x", "y"))) == search_cost_limits.term_cost(
        Wildcard("a", ("x", "y"))
    )


def test_a_cancelled_budget_refuses_the_next_step():
    budget = search_cost_limits.TimeBudget(0)
    budget.check()
    budget.is_cancelled = True
    with pytest.raises(search_cost_limits.OverrunError):
        budget.check()
