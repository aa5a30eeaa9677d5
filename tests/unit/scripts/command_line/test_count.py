"""Tests of counts in the client and of `threefold count`, with scripted responses."""

import json
from datetime import UTC, datetime

import pytest

from scripts.client import RefusedError, Step, Table
from scripts.command_line.commands import count as count_module
from scripts.command_line.commands import table_query as table_module
from scripts.command_line.commands.compare import compare
from scripts.command_line.commands.count import count, fields
from scripts.command_line.commands.count_jump_detection import Shift, onset
from scripts.command_line.commands.error_tracking.errors import errors
from scripts.command_line.commands.error_tracking.patterns import patterns
from tests.support.commands import objects, table
from tests.unit.scripts.fakes import message_of, run_scripted, scripted_client
from tests.unit.scripts.screens import run_on_screen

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
    arguments = ["--by", "path", "--of", "took"]
    assert not run_scripted(count, arguments, part(PLAIN)).stderr
    assert note in run_scripted(count, arguments, part(PLAIN | step)).stderr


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
    table = Table(["host", "n"], [["a", 0.123456], [None, 12.34567], ["b", 0]])
    lines = table_module._aligned_lines(table, {"n": "rounded"})
    assert ["host         n\n", "a       0.1235\n", "(none)  12.346\n", "b            0\n"] == list(lines)


@pytest.mark.parametrize(
    ("changes", "note"),
    [
        ({"messages": 5}, "none of 5 messages is of a new kind"),
        ({}, "no message matches since 1h"),
        ({"more_patterns": True}, "--top"),
        ({"approximate": True, "note": "why"}, "partial. why"),
        ({"unmatched": 1}, "1 message did not fit the pattern of extract, regexp or format"),
    ],
)
def test_patterns_says_why_its_list_is_empty_or_incomplete(changes, note):
    assert note in run_scripted(patterns, ["--new-since", "1h"], summary_of(messages=0) | changes).stderr


@pytest.mark.parametrize(("top", "advice"), [(1, "--top raises"), (2, "a narrower query")])
def test_compare_has_each_share_in_its_column_and_says_how_to_see_more(top, advice):
    period = {"from": "2026-01-01T00:00:00Z", "to": "2026-01-02T00:00:00Z", "matches": 1, "others": 3}
    finding = FINDING | {"share_others": 0.00123}
    response = comparison_of(finding, range=period, more_findings=True, notes=["assumed"])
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
    ended = run_scripted(count, ["--by", "x"], part({"by": {"a": 2}, "approximate": True}))
    assert ["(other)", "3"] == table(ended)[-1]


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


def two_hours(first, second):
    steps = [{"time": "2026-01-01T00:00:00Z"} | first, {"time": "2026-01-01T01:00:00Z"} | second]
    return part(*steps, step="1h")


HOURLY = ["--step", "1h", "--tz", "UTC"]
PLAIN = {"by": {"/": 5}, "stats": {"count": 5, "sum": 1}}


@pytest.mark.parametrize(
    ("second", "notes"),
    [
        ({"approximate_percentiles": True}, ["1 % off"]),
        ({"approximate": True}, ["values are approximate"]),
        ({"more_values": True}, ["20 most frequent"]),
        ({"more_values": True, "by": {"/orders/4711": 1}}, ["20 most frequent", "@shape(path)"]),
        ({"by": {"/orders/4711": 5}}, []),
        ({"stats": {}, "by": {}}, []),
    ],
)
def test_a_caveat_of_one_step_is_reported_but_not_a_field_that_only_one_step_lacks(second, notes):
    ended = run_scripted(count, ["--by", "path", "--of", "took", *HOURLY], two_hours(PLAIN, PLAIN | second))
    assert 0 == ended.exit_code
    for note, line in zip(notes, ended.stderr.splitlines(), strict=True):
        assert note in line


@pytest.mark.parametrize(("by", "values"), [("@shape(path)", {"/orders/4711": 1}), ("path", {})])
def test_a_cut_list_gets_no_advice_that_does_not_apply(by, values):
    ended = run_scripted(count, ["--by", by], part({"by": values, "more_values": True}))
    [note] = ended.stderr.splitlines()
    assert "--top" in note


def test_a_cut_list_names_the_statistic_that_chose_its_values():
    response = part(PLAIN | {"more_values": True}, sort="sum")
    ended = run_scripted(count, ["--by", "path", "--of", "took", "--sort", "sum", "--top", 1], response)
    assert "1 values with the highest sum" in ended.stderr


def test_a_count_without_matches_does_not_blame_its_fields():
    ended = run_scripted(count, ["--by", "path", "--of", "took"], part(hint="odd"))
    assert "hint: odd\n" == ended.stderr


def test_only_the_dimension_that_no_message_has_is_named():
    ended = run_scripted(count, ["--group", "host,port"], part({"groups": [{"values": ["a", None], "messages": 4}]}))
    assert [["host", "port", "messages"], ["a", "(none)", "4"], ["(none)", "(none)", "1"]] == table(ended)
    assert "value for port" in ended.stderr
    assert "host" not in ended.stderr


def test_a_pipe_gets_every_column_and_whole_times_however_narrow_the_terminal_is(monkeypatch):
    monkeypatch.setenv("COLUMNS", "10")
    ended = run_scripted(count, ["--of", "took", *HOURLY], two_hours({"stats": {"count": 5, "min": 1}}, {}))
    assert [
        ["time", "messages", "min"],
        ["2026-01-01T00:00:00+00:00", "5", "1"],
        ["2026-01-01T01:00:00+00:00", "5", ""],
    ] == table(ended)


@pytest.mark.parametrize(
    ("statistic", "sort", "is_first_longer"), [("p50", {}, False), ("mean", {}, True), ("p50", {"sort": "max"}, True)]
)
def test_the_bars_show_the_sorted_statistic_or_the_median_or_else_the_messages(statistic, sort, is_first_longer):
    first = {"messages": 8, "stats": {"count": 8, statistic: 1, "max": 8}}
    second = {"messages": 2, "stats": {"count": 2, statistic: 4, "max": 4}}
    shown = run_on_screen(count, ["--of", "took", *HOURLY], two_hours(first, second) | sort)
    _, first_row, second_row = shown.stdout.splitlines()
    assert is_first_longer == (first_row.count("█") > second_row.count("█"))
    assert first_row.startswith("2026-01-01T00:00:00+00:00"), "a wide terminal has room for whole times"


def test_without_steps_the_bars_show_the_messages_and_a_narrow_terminal_keeps_the_labels():
    long_value = "Total-of-a-rather-long-name"
    stats = {"count": 1, "min": 1, "p50": 1}
    step = {"by": {long_value: 4, "b": 1}, "stats": stats, "stats_by": {long_value: stats, "b": stats | {"p50": 9}}}
    shown = run_on_screen(count, ["--by", "min", "--of", "took"], part(step), columns=50)
    header, first, second = shown.stdout.splitlines()
    assert ["min", "messages", "p50"] == header.split()
    assert first.startswith(long_value)
    assert first.count("█") > second.count("█")
    assert "also shows min" in shown.stderr


def test_the_bins_of_each_step_have_its_time_and_a_bar():
    bins = [{"from": 0, "to": 10, "messages": 1}, {"from": 10, "to": 20, "messages": 4}]
    response = two_hours({}, {"stats": {"count": 5}, "distribution": bins})
    shown = run_on_screen(count, ["--of", "took", "--step", "1h", "--tz", "Asia/Tokyo"], response)
    header, low, high = shown.stdout.splitlines()[-3:]
    assert header.startswith("time")
    assert ["2026-01-01T10:00:00+09:00", "10", "20", "4"] == high.split()[:4]
    assert high.count("█") == 4 * low.count("█") > 0


@pytest.mark.parametrize(("hosts", "is_cut"), [("abcde", False), ("abcdef", True)])
def test_the_five_largest_changes_are_named_with_one_further_request(hosts, is_cut):
    def step(medians):
        stats_by = {host: {"count": 50, "p50": median} for host, median in zip(hosts, medians, strict=False)}
        return {"by": dict.fromkeys(hosts, 50), "stats": {"count": 50, "p50": 1}, "stats_by": stats_by}

    response = two_hours(step([1] * 6), step(range(4, 10)))
    ended = run_scripted(count, ["--by", "host", "--of", "took", *HOURLY], response, hourly())
    notes = ended.stderr.splitlines()
    assert list(hosts[::-1][:5]) == [note.split()[3] for note in notes if "times higher" in note]
    assert "p50 5, before 1" in ended.stderr
    assert "until" not in ended.stderr
    assert is_cut == ("1 smaller" in notes[-1])
    assert 2 == len(ended.requests)


@pytest.mark.parametrize("variable", ["Asia/Tokyo", ":Asia/Tokyo", "/usr/share/zoneinfo/Asia/Tokyo"])
def test_counts_and_tables_have_the_time_zone_of_the_environment(monkeypatch, variable):
    monkeypatch.setenv("TZ", variable)
    assert "Asia/Tokyo" == run_scripted(count, [], part()).requests[0].query["tz"]
    [request] = run_scripted(table_module.table, [], {"columns": [], "rows": []}).requests
    assert "Asia/Tokyo" == json.loads(request.body)["tz"]


def test_a_count_in_ndjson_has_a_line_for_each_step():
    ended = run_scripted(count, HOURLY, two_hours({"messages": 1}, {"messages": 2}), form="ndjson")
    assert [1, 2] == [step["messages"] for step in objects(ended.stdout)]


def test_fields_in_ndjson_has_a_line_for_each_field_and_only_the_notes_that_apply():
    listed = [{"name": name, "messages": 1, "values": []} for name in "ab"]
    ended = run_scripted(fields, [], {"messages": 1, "fields": listed, "hint": "odd", "unmatched": 2}, form="ndjson")
    hint, note = ended.stderr.splitlines()
    assert listed == objects(ended.stdout)
    assert "hint: odd" == hint
    assert "2 messages did not fit" in note


def test_a_table_has_the_format_of_the_program_and_the_notes_about_its_query():
    response = {"columns": ["a"], "rows": [[1]], "hint": "odd", "unmatched": 2}
    ended = run_scripted(table_module.table, [], response, form="ndjson")
    assert [{"a": 1}] == objects(ended.stdout)
    assert "hint: odd" in ended.stderr
    assert "2 messages did not fit" in ended.stderr


def test_a_long_cell_is_printed_whole_on_a_terminal_but_does_not_widen_other_rows():
    shown = run_on_screen(table_module.table, [], {"columns": ["a", "n"], "rows": [["x" * 90, 1], ["y", 2]]})
    _, long_row, short_row = shown.stdout.splitlines()
    assert "x" * 90 + "  1" == long_row
    assert "y".ljust(80) + "  2" == short_row


KIND = {
    "pattern": "disk <*>",
    "query": "disk",
    "messages": 7,
    "level": None,
    "trend": [0, 1, 8],
    "first": "2026-01-01T00:00:00Z",
    "last": "2026-01-01T00:00:00Z",
    "example": {"id": CURSOR, "msg": "disk\n  full"},
}


def summary_of(*kinds, messages=7):
    trend = {"from": "2026-01-01T00:00:00Z", "step_s": 1}
    return {"messages": messages, "patterns": kinds, "trend": trend, "more_patterns": False, "approximate": False}


@pytest.mark.parametrize(
    ("arguments", "response"),
    [([], summary_of()), ([], summary_of(messages=0)), (["--new-since=1h"], summary_of(KIND))],
)
def test_a_complete_list_of_patterns_has_no_note(arguments, response):
    ended = run_scripted(patterns, arguments, response)
    assert 0 == ended.exit_code
    assert "" == ended.stderr


def test_a_pattern_is_one_row_with_its_trend_its_example_and_on_request_its_query():
    ended = run_scripted(patterns, ["--queries"], summary_of(KIND))
    expected = {"messages": "7", "level": "", "trend": "·▁█", "example": "disk full", "query": "disk"}
    assert dict(zip(*table(ended), strict=True)).items() >= expected.items()


@pytest.mark.parametrize(
    ("changes", "column", "expected"),
    [
        ({"example": {"msg": "x" * 200}}, "example", "x" * 200),
        ({"example": {"msg": "x" * 201}}, "example", "x" * 200 + "…"),
        ({"example": None}, "example", ""),
        ({"trend": [1, 1] + [0] * 12 + [1, 0]}, "trend", "█······▄"),
    ],
    ids=["whole", "cut", "unreadable", "trend"],
)
def test_a_long_example_is_cut_and_a_long_trend_is_summed(changes, column, expected):
    ended = run_scripted(patterns, [], summary_of(KIND | changes))
    assert expected == dict(zip(*table(ended), strict=True))[column]


def test_a_terminal_has_the_example_below_its_pattern_and_ndjson_a_line_for_each():
    _, row, below = run_on_screen(patterns, [], summary_of(KIND)).stdout.splitlines()
    assert ["7", "·▁█", "disk", "<*>"] == row.split()
    assert "disk full" in below
    assert [KIND] == objects(run_scripted(patterns, [], summary_of(KIND), form="ndjson").stdout)


SHARES = {"share": 0.5, "share_others": 0.1, "share_before": None, "rate": 0.25, "rate_before": 0.0}
FINDING = {"field": "a", "value": "b", "within": {}, "query": "a=b", "kind": "new", "matches": 7} | SHARES


def comparison_of(*findings, **changes):
    empty = {"against": "both", "range": None, "before": None, "more_findings": False, "approximate": False}
    return empty | {"findings": findings, "notes": []} | changes


def test_a_comparison_without_findings_says_so_and_passes_on_its_hint():
    before = {"from": "2026-01-01T00:00:00Z", "to": "2026-01-02T00:00:00Z", "matches": 3, "others": 0}
    ended = run_scripted(compare, [], comparison_of(before=before, hint="odd"))
    period, note, hint = ended.stderr.splitlines()
    assert "" == ended.stdout
    assert period.startswith("before: ")
    assert period.endswith(", 3 messages")
    assert "nothing stands out" in note
    assert "hint: odd" == hint


def test_a_finding_is_a_row_on_a_terminal_and_a_line_in_ndjson():
    row = run_on_screen(compare, [], comparison_of(FINDING)).stdout.splitlines()[-1]
    assert ["a=b", "new", "7", "50.0%", "10.0%", "-", "25.0%", "0%"] == row.split()
    assert [FINDING] == objects(run_scripted(compare, [], comparison_of(FINDING), form="ndjson").stdout)


@pytest.mark.parametrize("against", ["both", "before", "others"])
def test_an_empty_comparison_suggests_the_other_messages_only_where_that_can_help(against):
    ended = run_scripted(compare, [], comparison_of(against=against))

    assert (against == "both") == ("--against others" in ended.stderr)


@pytest.mark.parametrize(("arguments", "expected"), [([], "words"), (["--queries"], "a=b")])
def test_a_terminal_has_findings_in_words_unless_it_asks_for_queries(arguments, expected):
    assert expected in run_on_screen(compare, arguments, comparison_of(FINDING | {"title": "words"})).stdout


@pytest.mark.parametrize(
    ("command", "response"),
    [(patterns, summary_of(KIND)), (compare, comparison_of(FINDING))],
)
def test_a_terminal_asks_for_kinds(command, response):
    ended = run_on_screen(command, [], response)

    assert ["kind"] == [request.query["by"] for request in ended.requests]
    assert "7" in ended.stdout.split()


def test_errors_names_a_server_that_is_too_old():
    ended = run_scripted(errors, [], RefusedError(404, "there is nothing at /v1/errors"))

    assert "older than this client" in str(ended.exception)
