"""Tests of counts in the client and of `threefold count`, with scripted responses."""

from datetime import UTC, datetime

import pytest

from scripts.client import Step
from scripts.commands.count import count
from scripts.commands.shifts import Shift, onset
from tests.support.commands import table
from tests.unit.scripts.fakes import message_of, run_scripted, scripted_client

CURSOR = message_of(1)["id"]


def part(*steps, following=None, **notes):
    return {"step": "all", "counts": [{"time": "", "messages": 5} | step for step in steps], "next": following, **notes}


@pytest.mark.parametrize(
    ("step", "note"),
    [
        ({"approximate_percentiles": True}, "1 % off"),
        ({"approximate_stats": ["sum"]}, "approximate: sum"),
        ({"approximate": True}, "counts of the values are approximate"),
        ({"stats": {}}, "has a number in the field took"),
        ({"by": {}}, "has a value for path"),
        ({"by": {"/orders/4711": 1}, "more_values": True}, "@shape(path)"),
    ],
)
def test_each_caveat_of_a_count_is_its_only_note(step, note):
    plain = {"by": {"/": 5}, "stats": {"count": 5, "sum": 1}}
    arguments = ["--by", "path", "--of", "took"]
    assert not run_scripted(count, arguments, part(plain)).stderr
    assert note in run_scripted(count, arguments, part(plain | step)).stderr


def test_values_keep_the_order_of_a_sort_and_the_rest_has_its_statistics():
    step = {
        "by": {"a\tb": 1, "": 3},
        "stats": {"sum": 9},
        "stats_by": {"a\tb": {"sum": 8.126}, "": {"sum": 0.01234}},
        "rest": {"messages": 1, "stats": {"sum": 2.0}},
    }
    ended = run_scripted(count, ["--by", "x", "--of", "y", "--sort", "sum"], part(step, sort="sum"))
    assert [['"a\\tb"', "1", "8.13"], ['""', "3", "0.0123"], ["(none)", "1", "2"]] == table(ended)[1:]


def test_the_notes_of_parts_add_up_and_the_hint_of_a_later_empty_part_is_ignored():
    first = part({}, following=CURSOR, unmatched=1, skipped={"took": 2})
    client, _ = scripted_client(first, part(unmatched=3, skipped={"took": 4}, hint="nothing matches"))
    counts = client.count()
    assert 4 == counts.unmatched
    assert {"took": 6} == counts.skipped
    assert not counts.hint


@pytest.mark.parametrize("was_cut", [False, True])
def test_a_sum_of_parts_is_approximate_only_if_a_part_was_cut(was_cut):
    first = part({"by": {"a": 2}, "messages": 2, "more_values": was_cut}, following=CURSOR)
    client, _ = scripted_client(first, part({"by": {"b": 5}}))
    [step] = client.count(by="x", top=1).steps
    assert {"b": 5} == step.by
    assert 2 == step.rest.messages
    assert was_cut == step.approximate


def test_level_is_the_normalised_level_unless_it_is_quoted():
    client, requests = scripted_client(part())
    client.count(group=["level", ' "level"'])
    assert "@level,level" == requests[0].query["group"]


@pytest.mark.parametrize(("before", "after"), [(1, 100), (100, 1)])
def test_a_change_starts_where_the_new_level_begins_to_prevail(before, after):
    medians = [after, before, before, after, after, before, after]
    steps = [
        Step(
            datetime(2026, 1, 1, 0, minute, tzinfo=UTC),
            9,
            {},
            {"count": 9, "p50": median},
            {},
            approximate=False,
            more_values=False,
        )
        for minute, median in enumerate(medians)
    ]
    assert 3 == onset(Shift((), "p50", steps[-1].time, None, before, after), steps).minute
