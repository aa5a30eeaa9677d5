"""Views give the same answers from stored kinds as from the lines, and then read no lines."""

import asyncio
import contextlib
import itertools
import os
from unittest.mock import patch

import pyarrow as pa
import pytest

from common import ids
from common.analysis.changes import slowdowns as durations
from common.analysis.changes import time_series_query_stages
from common.analysis.changes.baseline_periods import SteppedPeriod
from common.analysis.changes.duration_field_discovery import MAX_SOURCES, DurationSource
from common.analysis.changes.duration_field_names import AFTER_AGENT, IN_TEXT
from common.analysis.changes.log_queries import LogReader
from common.analysis.changes.time_series import LineSeries
from common.protocol.search import NO_SEARCH
from common.query.grouping.group_by_dimensions import RECORD_KEY
from common.query.protocol.tables import decoded_plan
from nodes.query import part_indexer, shortcut_hooks
from nodes.query.evaluation.error_tracking import message_kinds
from nodes.query.reducers.table.reducer import TableReducer
from nodes.query.shortcuts.error_tracking import (
    counts_for_reducers,
    kind_cells,
    number_column_encoding,
    precompute_for_index,
    read_durations_from_rows,
    stored_format,
)
from nodes.storage.maintenance.compaction.old_index_upgrades import UnindexedSegments
from nodes.storage.segments.catalog import Tier
from nodes.storage.value_types import KindIndexer
from tests.support.nodes.shortcuts import HOUR_S, START_S, compare, switched_off
from tests.support.nodes.stored_kinds import (
    BY_KIND,
    COUNTS,
    DURATIONS,
    STAGES,
    TEXTS,
    add,
    empty_log,
    seal_fields,
    stored_groups,
)
from tests.unit.nodes.query.small_logs import message

SEEDS = range(int(os.environ.get("SHORTCUT_SEEDS", "4")))
ERRORS = "level>=error OR status>=500 status<600 -level=*"
WORDS = ("saved", "paid", "sent", "lost", "read", "kept")
SLOW = (
    f"{STAGES}| where @service=web rt>0.125 OR -@service=web {IN_TEXT.field}>1.25ms"
    f" | stats count(), min(@time), max(rt) {BY_KIND}, @time"
)
NEW_ERRORS = f"level>=error -systemd.failed_unit=* -JOB_TYPE=stop | stats count(), min(@time), max(@time) {BY_KIND}"
HOSTS = "| stats count(), min(@time), max(@time) by @service, @host, @time"
QUESTIONS = [
    ("/v1/patterns", {"by": "kind", "q": ERRORS, "sort": "new", "marks": "open"}),
    ("/v1/table", {"q": COUNTS, "step": "30m"}),
    ("/v1/table", {"q": COUNTS, "step": "50s"}),
    ("/v1/table", {"q": DURATIONS, "step": "1h"}),
    ("/v1/table", {"q": SLOW, "step": "50s"}),
    ("/v1/table", {"q": f"order OR agent=curl {COUNTS}", "step": "1h"}),
]
FURTHER_QUESTIONS = [
    ("/v1/patterns", {"by": "kind", "with": "services"}),
    ("/v1/patterns", {"by": "kind", "new_since": str(START_S + 2 * HOUR_S)}),
    ("/v1/changes", {"ranked": "true"}),
    ("/v1/table", {"q": NEW_ERRORS}),
    ("/v1/messages", {"q": '@service=web @record(kind) = "GET /a/* 502" rt>1 OR -@record(kind) = "" @service=cart'}),
    ("/v1/table", {"q": HOSTS, "step": "1h", "tz": "Asia/Kathmandu"}),
    ("/v1/table", {"q": DURATIONS, "step": "50s"}),
    ("/v1/table", {"q": f"{STAGES}| stats mean(seconds({IN_TEXT.field})) as m {BY_KIND} | math round(m, 9) as m"}),
    ("/v1/table", {"q": f"| stats mean(seconds(rt)), max(took), max(seconds(took)), max(status) {BY_KIND}"}),
    ("/v1/table", {"q": f"| stats count({IN_TEXT.field}), count(agent) {BY_KIND}, status"}),
    ("/v1/table", {"q": f"rt>1 OR agent=curl | stats count() {BY_KIND}"}),
    ("/v1/table", {"q": f"| stats count() {BY_KIND}, rt"}),
    ("/v1/table", {"q": '@record(kind) = "GET /<*> 502" OR @service=SSH* | stats max(@time), count() if (level=*)'}),
    ("/v1/table", {"q": f'@record(kind) = "BankError" | stats count() if (level=*), max(@time) {BY_KIND}'}),
    ("/v1/table", {"q": f'-@record(kind) = "BankError" | stats count() {BY_KIND}'}),
    ("/v1/table", {"q": "status=502 OR status>300 | stats min(@time) by @topic"}),
    ("/v1/patterns", {"by": "kind", "q": "rt>1"}),
    *(
        ("/v1/table", {"q": f"{search} {COUNTS}", "step": "3h"})
        for search in (
            *("rt>-2", "rt>2", "rt>=2", "rt<1", "-rt>1", "rt>1s", "took>1", "took>2ms", "took>1kB"),
            *("rt>1 rt>0", "rt>0 OR rt>1", "status=502 OR rt>1", "rt>1 OR level=error -@service=web"),
            f"rt>1 {STAGES}",
            f"{STAGES}| where rt>1 OR {AFTER_AGENT.field}>11.25",
        )
    ),
]


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_stored_kinds_change_no_answer(seed, monkeypatch):
    monkeypatch.setattr(precompute_for_index, "GRAINS", [([30, 5, 180, 1][seed % 4], 0)])
    monkeypatch.setattr(kind_cells, "FEW_ROWS", 5)
    monkeypatch.setattr(kind_cells, "MOST_ROWS", 50 if seed % 4 == 2 else 1_000)
    monkeypatch.setattr(kind_cells, "QUICK_ROWS", 100)
    monkeypatch.setattr(counts_for_reducers, "FEW_CELLS", 1_000 if seed % 2 else -1_000)
    with empty_log(seed) as log:
        messages = add(log, 90)
        if seed:
            add(log, 130)
            log.merge()
            add(log, 30)
        shortcut_hooks.taken.clear()
        # Of three seeds, one asks a further question about a part of the log, and another about all of it.
        for question in QUESTIONS + (FURTHER_QUESTIONS[seed % 3 :: 3] if seed else []):
            compare(log.ask, *question, (log.chance.randint(1, 60), log.chance.choice([150, 163, 240])))
        # The second request finds pieces of the first in the cache, and the third finds whole parts.
        for question in QUESTIONS + FURTHER_QUESTIONS[(seed + 1) % 3 :: 3] if seed else []:
            assert compare(log.ask, *question) == log.ask(*question), f"{question} is wrong when it is asked again"
        assert {"kind_cells", "stored_kinds"} <= set(shortcut_hooks.taken)

        log.erase(messages[0])
        compare(log.ask, *QUESTIONS[1])


FOUND_BY_SEARCH = {
    "rt>2": "three",
    "rt>-1": "one two three",
    "rt>=2": "two three",
    "rt<2": "one",
    "rt<=2": "one two",
    "took>2s": "three",
    "took>=2s": "two three",
    "status>=502": "three unreadable",
    "rt>2 rt>1": "three",
    "rt>1 OR rt>2": "two three",
    "rt>2 OR status=500": "one three",
    "-rt>2": "one two unreadable none",
    "rt>1kB": "",
    "took>1kB": "",
    "rt>1 @service=*e*": "two three",
    "@service=*ar*": "none",
    "rt=- OR rt>2": "three unreadable",
    "-(@service=api status=501)": "one two three unreadable none",
    "took>1": "",
    "took>1B": "",
    "rt=2": "two",
    "-rt=*": "none",
    "-(@service=web status=501)": "one three unreadable none",
    "-(status=500 OR status=501)": "three unreadable none",
    "rt>0.5 took>2s": "three",
    # With the second term, the index cannot rule out the whole part.
    "took>0.5B OR @service=cart": "none",
    "took>0.5 OR @service=cart": "none",
    "rt>1s OR @service=cart": "none",
}


def test_stored_kinds_count_exactly_the_messages_that_a_search_finds():
    """The messages are named after their durations. `rt` has plain numbers, and `took` has units."""
    durations = {"one": (1, "1s"), "two": (2, "2s"), "three": (3, "3s"), "unreadable": ("-", "-")}
    messages = [
        message(name, ms=1_000 * START_S, service="web", rt=rt, took=took, status=500 + index)
        for index, (name, (rt, took)) in enumerate(durations.items())
    ]
    with empty_log() as log:
        log.system.store([*messages, message("none", ms=1_000 * START_S, service="cart")])
        log.seal()
        assert stored_groups(log) != [None]

        for search, expected in FOUND_BY_SEARCH.items():
            rows = log.ask("/v1/table", {"q": f"{search} | stats count() by @record(kind)"})["rows"]
            assert dict(rows) == dict.fromkeys(expected.split(), 1), search


def test_questions_that_stored_kinds_can_answer_only_in_part_get_the_plain_answer():
    queries = [
        "rt>1s | stats max(@time)",
        "status=502.0 | stats max(@time)",
        "took>0.5B | stats count(), max(@time)",
        "agent=firefox | stats max(@time)",
        "| stats max(rt), max(seconds(took)), min(@time) by @time",
        "took>0.5 | stats count(), max(@time)",
        "| stats count(), max(@time) by @topic, JOB_TYPE",
        "| stats max(@time) by rt",
        "| stats max(@time) by agent",
        f"{IN_TEXT.stage}| where {IN_TEXT.field}>9h | stats max(@time)",
        f"{IN_TEXT.stage}| stats mean(seconds({IN_TEXT.field})) as m, max(@time) | math round(m, 9) as m",
        '| extract "order <n> in" | where n=1 | stats max(@time)',
        "| stats max(@time) by path",
        f"| stats count({IN_TEXT.field}), min(@time)",
        f"{IN_TEXT.field}=* | stats min(@time)",
        "| stats mean(rt), max(seconds(took)), max(@time) if (level=error) by @service",
    ]
    with empty_log() as log:
        add(log, 40)
        for query in queries:
            compare(log.ask, "/v1/table", {"q": query} | ({"step": "50s"} if query.endswith("@time") else {}))


def test_messages_that_differ_only_in_lacking_a_field_are_counted_apart():
    with empty_log() as log:
        log.system.store([message("done", ms=1_000 * START_S, **fields) for fields in ({}, {"service": "web"}, {})])
        log.seal()
        rows = log.ask("/v1/table", {"q": "| stats count(), max(@time) by @service"})["rows"]

    assert {service: count for service, count, _ in rows} == {"web": 1, None: 2}


def test_parts_with_many_groups_or_huge_durations_are_counted_exactly(monkeypatch):
    """257 groups are the fewest whose numbers need two bytes. The range cuts the file, so those numbers are read."""
    monkeypatch.setattr(precompute_for_index, "FEW", 300)
    messages = [message("done", ms=1_000 * (START_S + index), service=f"s{index}", rt=1e308) for index in range(257)]
    with empty_log() as log:
        log.journal.engine.sizes = log.journal.engine.sizes._replace(segment_rows=300, group_rows=300)
        log.system.store(messages)
        log.seal()
        assert [groups.size for groups in stored_groups(log)] == [257]

        rows = log.ask("/v1/table", {"q": "| stats count(), max(@time) by @service"}, (4, 60))["rows"]
        assert {service for service, *_ in rows} == {f"s{index}" for index in range(240, 257)}
        compare(log.ask, "/v1/table", {"q": "| stats mean(rt), max(rt), max(@time)"})


@pytest.mark.parametrize(
    ("field", "count", "size"),
    [("service", 3, 3), ("service", 4, None), ("rt", 4, None), ("host", 4, 1)],
)
def test_a_part_stores_a_limited_number_of_groups_and_is_counted_either_way(monkeypatch, field, count, size):
    """The host is optional, so a part does without it. The unreadable values of a duration are not."""
    monkeypatch.setattr(precompute_for_index, "MOST_GROUPS", 3)
    with empty_log() as log:
        groups = seal_fields(log, [{field: word} for word in WORDS[:count]])
        rows = log.ask("/v1/table", {"q": f"| stats count(), max(@time) by {field}"})["rows"]

    assert (groups and groups.size) == size
    assert sorted(row[:2] for row in rows) == [[word, 1] for word in sorted(WORDS[:count])]


def test_a_part_does_not_store_groups_with_long_values(monkeypatch):
    monkeypatch.setattr(precompute_for_index, "FEW_VALUE_BYTES", 200)
    with empty_log() as log:
        assert seal_fields(log, [{"rt": letter * 90} for letter in "abc"]) is None


@pytest.mark.parametrize(("values", "is_stored"), [([1, "a"], True), ([1, "a", "b"], False), ([1, 10**30 + 1], False)])
def test_a_duration_is_not_stored_with_many_unreadable_values_or_a_huge_one(monkeypatch, values, is_stored):
    monkeypatch.setattr(precompute_for_index, "MOST_UNREADABLE", 1)
    with empty_log() as log:
        groups = seal_fields(log, [{"rt": value, "size": 1} for value in values])

    assert ("rt" in groups.durations) == is_stored
    assert "size" not in groups.durations


@pytest.mark.parametrize(
    ("text", "all_fields", "query"),
    [
        ("done", [{IN_TEXT.field: "9s"}, {}], f"{IN_TEXT.stage}| stats count({IN_TEXT.field}), max(@time)"),
        ("done in 1.2.3s", [{}], f"{IN_TEXT.stage}| stats count({IN_TEXT.field}), max(@time)"),
        ("done", [{}], f"{IN_TEXT.stage}| where {IN_TEXT.field}=* | stats count(), max(@time)"),
    ],
    ids=["a field with the name of an extraction", "an unreadable extraction", "no extraction"],
)
def test_unusual_fields_get_the_plain_answer(monkeypatch, text, all_fields, query):
    monkeypatch.setattr(precompute_for_index, "MOST_UNREADABLE", 0)
    with empty_log() as log:
        assert seal_fields(log, all_fields, text)
        compare(log.ask, "/v1/table", {"q": query})


@pytest.mark.parametrize(("size", "stored"), [(256, b"\xff"), (257, b"\xff\x00")])
def test_the_group_of_a_row_has_as_many_bytes_as_in_the_files_of_earlier_releases(size, stored):
    groups = stored_format.KindGroups({RECORD_KEY: ["done"] * size}, [], {}, [])
    codes = pa.array([255])

    sections = stored_format.sections_of(groups, codes, stored_format.cell_for_each(codes, pa.array([0])), {})

    assert sections[stored_format.CODES] == stored


def test_lines_without_a_duration_are_reported_even_if_no_other_line_matches():
    query = f"{IN_TEXT.stage}| where @service=cart {IN_TEXT.field}=* | stats count(), max(@time)"
    with empty_log() as log:
        log.system.store([message("done in 5 ms", ms=1_000 * START_S, service="web")])
        seal_fields(log, [{"service": "cart"}])

        compare(log.ask, "/v1/table", {"q": query})


def test_a_value_that_is_no_duration_can_still_meet_a_comparison():
    with empty_log() as log:
        seal_fields(log, [{"took": "1s"}, {"took": "2kB", "service": "cart"}])

        assert log.ask("/v1/table", {"q": "@service=cart took>1kB | stats count(), max(@time)"})["rows"][0][0] == 1


def test_a_duration_is_counted_in_a_part_beside_one_that_has_none():
    with empty_log() as log:
        for hour, all_fields in enumerate([[{"rt": 1}, {"rt": 3}, {}], [{}]]):
            log.system.store([message("done", ms=1_000 * (START_S + hour * HOUR_S), **fields) for fields in all_fields])
            log.seal()

        [[count, _]] = log.ask("/v1/table", {"q": "| stats count(rt), max(@time)"})["rows"]

    assert count == 2


def test_a_message_in_the_first_millisecond_of_a_step_is_counted_in_that_step(monkeypatch):
    monkeypatch.setattr(precompute_for_index, "GRAINS", [(30, 0)])
    with empty_log() as log:
        groups = seal_fields(log, [{}] * 61)
        assert len(groups.intervals) == 1

        rows = log.ask("/v1/table", {"q": "| stats count(), max(@time) by @time", "step": "1m"})["rows"]

    assert [count for _, count, _ in rows if count] == [60, 1]


def test_the_tables_of_views_read_no_row_of_a_whole_part():
    with empty_log() as log:
        add(log, 60)
        with patch.object(TableReducer, "prepare", None), patch.object(stored_format, "read_codes", None):
            for query in (COUNTS, DURATIONS, NEW_ERRORS, HOSTS):
                assert log.ask("/v1/table", {"q": query, "step": "30m"})["rows"]


def test_edges_short_steps_and_thresholds_need_no_plain_scan(monkeypatch):
    monkeypatch.setattr(precompute_for_index, "GRAINS", [(30, 0)])
    with empty_log() as log:
        add(log, 60)
        with patch.object(TableReducer, "prepare", None):
            for query, step in ((DURATIONS, "30m"), (DURATIONS, "50s"), (SLOW, "30m")):
                assert log.ask("/v1/table", {"q": query, "step": step}, (7, 163))["rows"]
            with patch.object(read_durations_from_rows, "_read", None):
                assert not log.ask("/v1/table", {"q": f"rt>2 {COUNTS}", "step": "30m"})["rows"]


def add_hour(log, hour):
    """Seal a file with a slow and a quick line for each of six kinds in one hour."""
    start_ms = 1_000 * (START_S + hour * HOUR_S)
    messages = [
        message(f"{word} in {took} ms", ms=start_ms + 1 + 290_000 * number, service="cart")
        for number, (took, word) in enumerate(itertools.product((1, 7), WORDS))
    ]
    log.system.store(messages)
    log.seal()
    return messages


@contextlib.contextmanager
def evaluated_parts():
    """Yield a list that gets the hour of each part whose groups are evaluated."""
    hours = []
    evaluate = kind_cells._evaluate

    def noting(scan, part, reader):
        hours.append((ids.time_ms(part.entry.first_id) // 1_000 - START_S) // HOUR_S)
        return evaluate(scan, part, reader)

    with patch.object(kind_cells, "_evaluate", noting):
        yield hours


def plain_answer(log, *question):
    with switched_off("all"):
        return log.ask(*question)


@pytest.mark.parametrize(
    "query", [pytest.param(DURATIONS, marks=pytest.mark.slow), SLOW], ids=["durations", "slow lines"]
)
def test_a_refresh_computes_only_the_new_parts_and_the_one_at_the_moving_edge(query):
    question = "/v1/table", {"q": query, "step": "30m"}
    with empty_log() as log:
        for hour in range(3):
            add_hour(log, hour)
        first = log.ask(*question, (7, 240))
        assert first["rows"]
        with patch.object(read_durations_from_rows, "cells_of", None):
            assert log.ask(*question, (7, 240)) == first

        add_hour(log, 3)
        with evaluated_parts() as hours:
            moved = log.ask(*question, (33, 266))

        assert set(hours) == {0, 3}
        assert moved == plain_answer(log, *question, (33, 266))


@pytest.mark.slow
@pytest.mark.parametrize("query", [DURATIONS, SLOW], ids=["durations", "slow lines"])
def test_remembered_durations_follow_an_erasure_and_a_cut_off(query):
    question = "/v1/table", {"q": query, "step": "30m"}
    with empty_log() as log:
        add_hour(log, 0)
        messages = add_hour(log, 1)
        answers = [log.ask(*question)]
        results = log.journal.engine.segments.results
        assert any(key.last_id == messages[-1].id for key in results._values)

        log.erase(messages[-1])
        assert not any(key.last_id == messages[-1].id for key in results._values)
        answers.append(log.ask(*question))
        assert answers[-1] == plain_answer(log, *question)
        log.expire(minutes=40)
        answers.append(log.ask(*question))
        assert answers[-1] == plain_answer(log, *question)

    assert answers[0]["rows"] != answers[1]["rows"] != answers[2]["rows"]


def test_a_search_for_several_kinds_derives_the_kind_of_each_line_once():
    terms = [("cart", "saved"), ("cart", "paid"), ("shop", "saved"), ("*", "sent"), ("shop", "lost")]
    query = " OR ".join(f'@service={service} @record(kind) = "{word}"' for service, word in terms)
    lines = list(itertools.product(("cart", "shop", "web"), WORDS))
    with empty_log() as log, patch.object(message_kinds, "keys_of", side_effect=message_kinds.keys_of) as derived:
        log.system.store([message(word, ms=1_000 * START_S, service=service) for service, word in lines])
        rows = log.ask("/v1/table", {"q": f"{query} | stats count() by service, msg"})["rows"]

    assert sum(call.args[1].true_count for call in derived.call_args_list) == len(lines)
    assert {tuple(row[:2]) for row in rows} == {*terms, ("cart", "sent"), ("shop", "sent"), ("web", "sent")} - {
        terms[3]
    }


@pytest.mark.parametrize(
    "column",
    [
        pa.array([0, 0]),
        pa.array([7, 1_700_000_000_000, *[0, 3_000, 256_000] * 50])[1:],
        pa.array([0.001, None, 65.536]),
        pa.array([0.000_001, 2.0]),
        pa.array([0.1 + 0.2, 1e-300]),
        pa.array([-1.0, 5.0]),
        pa.array([2.0**53 - 1, 1.0]),
        pa.array([2.0**70, 1.0]),
        pa.array([10**15, None], pa.decimal128(38, 0)),
        pa.array([10**22 + 1, 1], pa.decimal128(38, 0)),
    ],
)
def test_stored_numbers_come_back_exactly(column):
    stored = number_column_encoding.decoded(number_column_encoding.encoded({"column": column}))["column"]

    assert stored.cast(column.type).equals(column.fill_null(0))


def test_changes_can_name_many_or_long_services_that_have_durations_in_texts():
    fields = [DurationSource(f"{letter * 65}_took") for letter in "abcdefgh"]
    in_texts = [DurationSource(place.field, in_text=place) for place in (IN_TEXT, AFTER_AGENT)]
    for count, length in ((durations.MAX_NAMED_SERVICES, 1), (durations.MAX_NAMED_SERVICES, 200), (30, 1)):
        totals = [LineSeries(f"{number}{'s' * length}", {}) for number in range(count)]
        measures = dict.fromkeys(fields + in_texts, totals)
        request = next(
            durations._duration_stats(LogReader(NO_SEARCH, iter, bool), SteppedPeriod(0, 9, 1_000), measures)
        )

        assert len(decoded_plan(request.plan).stages[0].aggregates) == 1 + 4 * MAX_SOURCES


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("step_s", "old", "new", "is_taken"),
    [
        (1_800, "", "", True),
        (1, "", "", False),  # The counts of so many steps are rounded.
        (7 * 86_400, "", "", True),
        (1_800, "+ n", "- n", False),
        (1_800, "lines by @service, level", "lines by level", False),
    ],
)
def test_only_the_stages_of_a_series_are_computed_in_one_pass(step_s, old, new, is_taken):
    step_ms = 1_000 * step_s
    query = time_series_query_stages.stages(
        "@service, level", step_ms, time_series_query_stages.origin_of(1_000 * START_S, step_ms)
    ).replace(old, new)
    with empty_log(indexer=None) as log:
        add(log, 20)
        add(log, 20)
        shortcut_hooks.taken.clear()
        compare(log.ask, "/v1/table", {"q": query, "step": f"{step_s}s"}, (0, 240))

    assert ("series_lists" in shortcut_hooks.taken) == is_taken


def test_parts_with_different_groups_are_reduced_together():
    with empty_log() as log:
        add(log, 30, TEXTS[:3])
        add(log, 30, TEXTS[1:])
        with patch.object(counts_for_reducers, "reduced", side_effect=counts_for_reducers.reduced) as reduced:
            compare(log.ask, "/v1/table", {"q": COUNTS, "step": "1h"})

    assert len(reduced.call_args_list[0].args[1]) == 2


def test_the_access_log_of_a_php_site_gets_stored_kinds(monkeypatch):
    monkeypatch.setattr(precompute_for_index, "MOST_GROUPS", 3)
    monkeypatch.setattr("nodes.query.evaluation.error_tracking.error_dimensions.FEW_TEXTS", 3)
    line = '10.0.0.1 - - [02/Jan/2024:03:04:05 +0000] "GET /a.php?{}=column HTTP/1.1" 200 5 "http://a.example/" "curl"'
    with empty_log() as log:
        log.system.store([message(line.format(name), ms=1_000 * START_S, path="/a.php") for name in "ghijklmn"])
        log.seal()

        [groups] = stored_groups(log)
        assert groups.size == 1


def test_a_portion_reads_the_durations_of_a_limited_number_of_rows(monkeypatch):
    monkeypatch.setattr(precompute_for_index, "GRAINS", [(30, 0)])
    monkeypatch.setattr(kind_cells, "QUICK_ROWS", 45)
    with empty_log() as log, patch.object(kind_cells, "_quick_parts", return_value={}) as quick_parts:
        add(log, 30)
        add(log, 30)
        compare(log.ask, "/v1/table", {"q": DURATIONS, "step": "1s"})

    assert list(quick_parts.return_value.values()) == [30]


def test_an_erased_line_leaves_the_answers_at_once_and_the_stored_kinds_with_its_file():
    with empty_log() as log:
        secret = message("swordfish opens it", ms=1_000 * START_S, service="swordfish", rt="swordfish")
        log.system.store([secret])
        add(log, 10, ["fine"])
        assert "swordfish" in str(stored_groups(log))
        assert "swordfish" in str(log.ask(*QUESTIONS[1]))

        log.erase(secret)
        assert "swordfish" not in str(log.ask(*QUESTIONS[1]))
        log.merge()
        assert "fine" in str(stored_groups(log))
        assert "swordfish" not in str(stored_groups(log))
        assert secret.id not in str(stored_groups(log))
        assert asyncio.run(log.journal.engine.compactor.sweep())
        segments = log.journal.engine.segments
        for cache in (segments.indexes, segments.decoded, segments.columns):
            assert "swordfish" not in str(cache._values)


def upgrade(log):
    """Let the background job look at all segments as after a start; returns how many it rewrites."""
    engine = log.journal.engine
    engine.sizes = engine.sizes._replace(kinds=part_indexer.INDEXER._replace(least_rows=1))
    engine.compactor._unindexed = UnindexedSegments(engine, Tier.FILE)
    return sum(asyncio.run(engine.compactor.add_index()) for _ in range(3))


def test_without_stored_kinds_a_row_is_classified_once_for_all_questions(monkeypatch):
    classified = []
    keys_of = message_kinds.keys_of
    monkeypatch.setattr(
        message_kinds, "keys_of", lambda batch, mask: classified.append(mask.true_count) or keys_of(batch, mask)
    )
    with empty_log(indexer=None) as log:
        messages = add(log, 90)
        middle = sorted(stored.id for stored in messages)[45]
        questions = [
            {"q": "service=cart | stats count() by @record(kind)", "from": ids.time_text(middle)},
            {"q": "service=web | stats count() by @record(kind)"},
            {"q": "| stats count() by @record(kind), level"},
            {"q": "| stats count() by @record(kind), host"},
        ]

        def answers():
            return [log.http.simulate_get("/v1/table", params=params).json["rows"] for params in questions]

        with switched_off():
            cached = answers()
        assert sum(classified) == 90
        with switched_off("all"):
            assert answers() == cached


@pytest.mark.parametrize("indexer", [None, part_indexer.INDEXER], ids=["without kinds", "with other rules"])
def test_the_segment_of_an_earlier_release_is_rewritten_once(indexer):
    with empty_log(indexer=indexer) as log:
        with (
            patch("nodes.storage.segments.writer.INDEX_VERSION", 2),
            patch("nodes.storage.segments.index.message_kind_counts_hook.KINDS", "kinds 0 "),
        ):
            add(log, 10, ["fine"])
        assert stored_groups(log) == [None]
        answer = log.ask(*QUESTIONS[1])

        assert upgrade(log) == 1
        assert "fine" in str(stored_groups(log))
        assert log.ask(*QUESTIONS[1]) == answer


@pytest.mark.parametrize(
    "indexer", [part_indexer.INDEXER, KindIndexer(lambda *_: 1 / 0, 1)], ids=["too many", "a fault"]
)
def test_a_part_that_declines_is_sealed_and_answered_and_not_tried_again(indexer, monkeypatch):
    monkeypatch.setattr(precompute_for_index, "MOST_GROUPS", 2)
    monkeypatch.setattr("nodes.storage.segments.writer.INDEX_VERSION", 2)
    with empty_log(indexer=indexer) as log:
        add(log, 20, ["one", "two", "three"])

        assert stored_groups(log) == [None]
        assert log.ask("/v1/patterns", {"by": "kind"})["messages"] == 20
        assert upgrade(log) == 0


def test_changes_asks_for_all_durations_of_a_period_at_once():
    names = [f"{letter * 55}_took" for letter in "abcdefghijkl"]
    with empty_log() as log, patch.object(LogReader, "rows", autospec=True, side_effect=LogReader.rows) as asked:
        times_ms = range(1_000 * START_S, 1_000 * (START_S + 2 * HOUR_S), 600_000)
        log.system.store([message("done", ms=time_ms, **dict.fromkeys(names, "1ms")) for time_ms in times_ms])
        log.ask("/v1/changes", {}, (60, 120))

    means = [call.args[-1].count("mean(") for call in asked.call_args_list]
    assert [count for count in means if count] == [MAX_SOURCES, MAX_SOURCES]


def test_the_first_time_of_a_kind_is_found_before_the_range():
    with empty_log() as log:
        first_id = min(stored.id for stored in add(log, 20, ["fine"]))
        [kind] = log.ask("/v1/patterns", {"by": "kind", "sort": "new"}, (90, 240))["patterns"]

    assert kind["first_ever"] == ids.time_text(first_id)


def test_a_conditional_count_skips_messages_of_one_part_although_it_takes_all_of_another():
    with empty_log() as log:
        for minute, services in enumerate([("web", "web"), ("web", "cart")]):
            time_ms = 1_000 * (START_S + 60 * minute)
            log.system.store([message("done", ms=time_ms, service=service) for service in services])
            log.seal()
        shortcut_hooks.taken.clear()

        answer = log.ask("/v1/table", {"q": "| stats count(), count() if (@service=web) by @record(kind)"})

        assert answer["rows"] == [["done", 4, 3]]
        assert "kind_cells" in shortcut_hooks.taken
