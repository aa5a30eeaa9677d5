"""Tests of counts in the client and of `threefold count`, with scripted responses."""

import json
from datetime import UTC, datetime

import pytest

from scripts.client import Step, Table
from scripts.commands import count as count_module
from scripts.commands import table as table_module
from scripts.commands.compare import compare
from scripts.commands.count import count, fields
from scripts.commands.patterns import patterns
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


def hourly(*medians):
    steps = [
        {"time": f"2026-01-01T0{hour}:00:00Z", "messages": 99, "stats": {"count": 99, "p50": median}}
        for hour, median in enumerate(medians)
    ]
    return {"step": "1h", "counts": steps, "next": None}


def test_a_change_is_named_and_its_start_is_looked_for_in_its_step_and_the_one_before():
    ended = run_scripted(count, ["--of", "took", "--step", "1h", "--tz", "UTC"], hourly(8, 8, 2, 8), hourly())
    assert "4 times lower since about 2026-01-01T02:00:00+00:00 until the step at 2026-01-01T03:00" in ended.stderr
    expected = {"from": "2026-01-01T01:00:00.000Z", "to": "2026-01-01T03:00:00.000Z", "step": "60s"}
    assert ended.requests[1].query.items() >= expected.items()


@pytest.mark.parametrize(
    ("columns", "kept", "omitted"), [(37, "", []), (36, "", ["min"]), (36, "min", ["sum"]), (1, "sum", ["min", "max"])]
)
def test_a_narrow_terminal_first_shortens_times_and_then_drops_statistics_but_not_the_sorted_one(
    monkeypatch, columns, kept, omitted
):
    monkeypatch.setenv("COLUMNS", str(columns))
    header, row = ["time", "sum", "min", "max"], ["2026-11-24T08:30:00+01:00", "sum", "min", "max"]
    assert omitted == count_module._fit_to_terminal(header, [row], first_statistic=1, has_times=True, kept=kept)
    assert ["2026-11-24 08:30", *header[1:]] == row


def test_a_terminal_gets_texts_on_the_left_and_rounded_numbers_on_the_right():
    lines = table_module._aligned_lines(Table(["host", "n"], [["a", 0.123456], [None, 12.34567], ["b", 0]]))
    assert ["host         n\n", "a       0.1235\n", "(none)  12.346\n", "b            0\n"] == list(lines)


@pytest.mark.parametrize(
    ("changes", "note"),
    [
        ({"messages": 5}, "none of 5 messages is of a new kind"),
        ({}, "no message matches since 1h"),
        ({"more_patterns": True}, "--top"),
        ({"approximate": True, "note": "why"}, "partial. why"),
        ({"unmatched": 1}, "1 message did not fit"),
    ],
)
def test_patterns_says_why_its_list_is_empty_or_incomplete(changes, note):
    empty = {
        "messages": 0,
        "patterns": [],
        "trend": {"from": "2026-01-01T00:00:00Z", "step_s": 1},
        "more_patterns": False,
        "approximate": False,
    }
    assert note in run_scripted(patterns, ["--new-since", "1h"], empty | changes).stderr


@pytest.mark.parametrize(("top", "advice"), [(1, "--top raises"), (2, "a narrower query")])
def test_compare_has_each_share_in_its_column_and_says_how_to_see_more(top, advice):
    shares = {"share": 0.5, "share_others": 0.00123, "share_before": None, "rate": 0.25, "rate_before": 0.0}
    finding = {"field": "a", "value": "b", "within": {}, "query": "a=b", "kind": "new", "matches": 7} | shares
    period = {"from": "2026-01-01T00:00:00Z", "to": "2026-01-02T00:00:00Z", "matches": 1, "others": 3}
    response = {
        "findings": [finding],
        "against": "both",
        "range": period,
        "before": None,
        "more_findings": True,
        "approximate": False,
        "notes": ["assumed"],
    }
    ended = run_scripted(compare, ["--top", top], response)
    expected = {"share": "50.0%", "of others": "0.12%", "before": "-", "rate": "25.0%", "rate before": "0%"}
    assert dict(zip(*table(ended), strict=True)).items() >= expected.items()
    for note in ("4 messages, 1 match (25.0%)", "note: assumed", advice):
        assert note in ended.stderr


def test_a_distribution_is_asked_for_and_printed():
    step = {"stats": {"count": 5}, "distribution": [{"from": 0, "to": 10, "messages": 5}]}
    ended = run_scripted(count, ["--of", "took", "--bins", 4], part(step))
    assert "4" == ended.requests[0].query["bins"]
    assert [["took from", "below", "messages"], ["0", "10", "5"]] == table(ended)[-2:]


def test_the_rest_of_approximate_values_is_not_said_to_lack_the_field():
    assert ["(other)", "3"] == table(run_scripted(count, ["--by", "x"], part({"by": {"a": 2}, "approximate": True})))[
        -1
    ]


def test_fields_marks_what_is_approximate_cut_or_left_out():
    field = {
        "name": "a",
        "messages": 3,
        "approximate": True,
        "values": [{"value": "b", "truncated": True, "messages": 2}],
    }
    ended = run_scripted(fields, [], {"messages": 3, "fields": [field], "approximate": True})
    assert ["a", "3", "b… (~2), …"] == table(ended)[1]
    assert "approximate" in ended.stderr


def test_a_table_has_its_zone_and_its_caveats_and_no_formula_in_csv():
    response = {"columns": ["a"], "rows": [["=1+1"]], "skipped": {"n": 2}, "approximate": ["p"], "of a newer server": 1}
    ended = run_scripted(table_module.table, ["a", "-o", "csv", "--tz", "Asia/Tokyo"], response)
    assert "Asia/Tokyo" == json.loads(ended.requests[0].body)["tz"]
    assert ["a", "'=1+1"] == ended.stdout.splitlines()
    assert "2 in n" in ended.stderr
    assert "approximate: p" in ended.stderr
