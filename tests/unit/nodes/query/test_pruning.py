"""What the index of a part proves without reading a row, and what it must leave open."""

import asyncio

import pytest

from common import ids
from common.protocol.requests_and_replies import Read
from common.protocol.search import NO_SEARCH
from common.query.conditions import condition_tree
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.grouping.time_buckets import ALL_MS
from common.query.labels.loki_labels import Label
from common.query.protocol.search import condition_of, encoded_search
from common.query.protocol.summary_requests import Classify, Count, Survey
from nodes.query.evaluation import apply_search_to_batch, service_and_host
from nodes.query.evaluation.time_buckets import Steps
from nodes.query.shortcuts import pruning
from nodes.query.shortcuts.index_lookups import (
    logql_label_fields,
    precomputed_counts,
    pruning_by_column_type,
    service_and_host_fields,
)
from nodes.query.shortcuts.omissions import OmissionCheck
from nodes.query.shortcuts.readability import ReadabilityCheck
from nodes.storage.arrow_batch_exports import MessageBatch
from nodes.storage.search_index_exports import FIELD, MINUTE_MS
from nodes.storage.segments.index import building
from tests.unit.nodes.query.small_logs import NOW_MS, indexed_batch, message, reducer_of, search_of, table_request

MESSAGES = [
    message("disk full", ms=NOW_MS, service="cart", env="prod", n=1, took="fast", tags='["x"]'),
    message("ERROR net down", ms=NOW_MS + 30_000, service="cart", env="prod", n=2, took=5, path="/a/1"),
    message("user=eve left", ms=NOW_MS + MINUTE_MS + 1_000, service="shop", env="prod", n=3, path="/a/2"),
]


@pytest.fixture(scope="module")
def batch():
    return asyncio.run(indexed_batch(MESSAGES))


def read_of(query):
    return Read(after="", limit=10, search=search_of(query))


@pytest.mark.parametrize(
    ("possible", "impossible"),
    [
        ("disk", "absent"),
        ("env=prod", "env=dev"),
        ("path=*", "absent=*"),
        ("n>2", "n>3"),
        ("n=2.0 OR 3", "4"),
        ("tags=x", "env=x"),
        ("level=error", "level=warn"),
        ("@topic=default", "@topic=audit"),
        ("@service=shop", "@service=other"),
        ("@service=sh*", "@host=*"),
        ('msg~"disk.*full"', 'msg~"disk.*down"'),
        ("disk net", "disk absent"),
        ("absent OR net", "absent OR env=dev"),
        ("-service=cart", "-env=prod"),
        ("-path=*", "-env=*"),
        ("-@service=cart", "-@service=*"),
        ("-(env=prod n>1)", "-(env=prod OR n>1)"),
    ],
)
def test_a_part_is_skipped_only_if_it_cannot_match(batch, possible, impossible):
    assert pruning.may_match(condition_of(search_of(possible)), batch.index)
    assert not pruning.may_match(condition_of(search_of(impossible)), batch.index)


@pytest.mark.parametrize(
    ("label", "value", "may_pass"),
    [
        (Label("service_name"), "shop", True),
        (Label("service_name"), "other", False),
        (Label("detected_level"), "unknown", True),
        (Label("detected_level"), "warn", False),
        (Label("absent", or_label="env"), "prod", True),
        (Label("absent", or_text="json"), "anything", True),
    ],
)
def test_a_label_may_have_the_values_of_its_sources_and_its_default(batch, label, value, may_pass):
    assert pruning.may_pass(condition_tree.OneOf(label.subject, (value,)), batch.index) == may_pass


async def test_a_bound_that_is_rounded_to_the_compared_number_proves_nothing():
    batch = await indexed_batch([message(n=-(2**53) - 1), message(n=2**53 + 1)])
    for query in (f"n>{2**53}", f"n<-{2**53}"):
        assert pruning.may_match(condition_of(search_of(query)), batch.index), query


async def test_a_list_of_values_that_is_not_complete_proves_nothing(monkeypatch):
    monkeypatch.setattr(building, "SENT_VALUES", 1)
    batch = await indexed_batch([message(service=name, n=n) for name, n in (("cart", 1), ("cart", 1), ("shop", "x"))])
    for query in ("-service=cart", "-@service=cart", "@service=sh*", "@service=shop", "n=x"):
        assert pruning.may_match(condition_of(search_of(query)), batch.index), query
    assert pruning.may_pass(condition_tree.Unreadable("n", "number"), batch.index)


def test_a_search_uses_indexes_up_to_a_number_of_words():
    words = [
        condition_tree.Contains(condition_tree.Builtin.TEXT, f"w{number}")
        for number in range(apply_search_to_batch.MOST_WORDS + 1)
    ]
    assert apply_search_to_batch.uses_indexes(encoded_search(condition_tree.Or(tuple(words[1:]))))
    assert not apply_search_to_batch.uses_indexes(encoded_search(condition_tree.Or(tuple(words))))


@pytest.mark.parametrize(("query", "cost"), [("", 1), ("a=1 b=2", 2), ('msg~"disk.*full" n>1', 3)])
def test_each_word_and_each_other_term_costs_a_look_up(query, cost):
    assert apply_search_to_batch.index_cost(search_of(query)) == cost


@pytest.mark.slow
async def test_a_search_learns_nothing_that_hides_a_match_from_the_next_one():
    batch = await indexed_batch([message(tags='["x"]', state="Do\x1b[0mwn"), message("r\x1b[0med", tags="y")])
    expected = {"tags=z": [False, False], "tags=x": [True, False], "state=down": [True, False], "red": [False, True]}
    for query in [*expected] * 2:
        batch.index.verdicts.clear()
        assert apply_search_to_batch.matching(batch, search_of(query)).to_pylist() == expected[query], query


@pytest.mark.parametrize(
    ("records", "is_named"),
    [
        ([{"service": "a", "job": "j"}, {"service": "b", "job": "j"}], True),
        ([{"service": "a"}, {}], True),
        ([{"service": "a"}, {"job": "j"}], False),
        ([{"service": "a", "job": "j"}, {"service": "-", "job": "j"}], False),
        ([{"service": "a", "service.name": "b"}], False),
    ],
    ids=["overrules all", "is the only one", "is absent once", "names nothing once", "is overruled"],
)
async def test_an_index_tells_whether_the_field_service_names_every_service(records, is_named):
    batch = await indexed_batch([message(**fields) for fields in records])
    assert service_and_host_fields.is_named_by("service", batch.index) == is_named


async def test_a_service_in_a_text_is_found_again_after_it_has_been_derived():
    batch = await indexed_batch([message(service="a"), message("Jan  2 03:04:05 box sshd[41]: accepted")])
    assert service_and_host.column(batch, condition_tree.Builtin.SERVICE).to_pylist() == ["a", "sshd"]
    assert service_and_host_fields.needs_texts(batch.index, condition_tree.Builtin.SERVICE)
    assert not service_and_host_fields.is_named_by("service", batch.index)


@pytest.mark.parametrize(
    ("second", "needed"),
    [({"service": "b"}, ["service"]), ({"service": ""}, ["service", "job"]), ({}, ["service", "job"])],
)
async def test_a_label_needs_no_source_after_one_that_is_always_set(second, needed):
    batch = await indexed_batch([message(service="a", job="j"), message(job="j", **second)])
    assert logql_label_fields.sources_in(batch.index, Label("service_name")) == needed


@pytest.mark.parametrize(
    ("query", "omits_nothing"),
    [("service=cart", True), ("user=eve", False), ("env=prod user=eve", False), ("user=bob", True), ("error", True)],
)
@pytest.mark.parametrize("is_sealed", [False, True])
def test_an_omission_is_noticed_in_rows_and_in_an_index(batch, is_sealed, query, omits_nothing):
    check = OmissionCheck(read_of(query))
    check.add(batch if is_sealed else MessageBatch(MESSAGES), TimeBudget(60))
    check.add(MessageBatch([message()]), TimeBudget(60))
    assert check.holds is omits_nothing


@pytest.mark.slow
@pytest.mark.parametrize(
    ("query", "fields", "omits_nothing"),
    [
        ("service=cart", {"app": "cart"}, False),
        ("service=cart", {"app": "cart", "service": "cart"}, True),
        ("level=error", {"status": 503}, False),
        ("level=error", {"status": 503, "level": "info"}, True),
    ],
)
async def test_an_index_tells_whether_another_field_has_what_a_term_means(query, fields, omits_nothing):
    check = OmissionCheck(read_of(query))
    check.add_part((await indexed_batch([message(**fields), message(app="shop", status=200)])).index)
    assert check.holds is omits_nothing


@pytest.mark.parametrize(
    ("scan_request", "is_readable"),
    [
        (Count(step_ms=1_000, of="n"), True),
        (Count(step_ms=1_000, of="took"), False),
        (Count(step_ms=1_000), None),
        (table_request("| stats count() if (took>1)"), False),
        (table_request("| stats count() if (n>1)"), True),
        (read_of("n>1 took>1"), False),
        (read_of('| extract "a <x>" | extract "b <y>" | n>1'), True),
        (read_of('| extract "a <x>" | extract "b <x>" | extract "c <y>" | n>1'), False),
        (Classify(search=search_of("n>1")), False),
    ],
)
def test_a_scan_vouches_only_for_the_values_that_it_has_read_as_numbers(batch, scan_request, is_readable):
    for stored in (MessageBatch(MESSAGES), batch, batch):
        check = ReadabilityCheck(scan_request)
        check.add(stored, TimeBudget(60))
        assert check.holds is is_readable


@pytest.mark.parametrize(
    ("query", "dimensions", "groups"),
    [
        ("", ("service", "env"), {("cart", "prod"): 2, ("shop", "prod"): 1}),
        ("n>1", ("@level",), {("error",): 1, (None,): 1}),
        ("@service=cart", ("@topic",), {("default",): 2}),
        ("-absent=1", ("@service", "absent"), {("cart", None): 2, ("shop", None): 1}),
        ("", ("@shape(path)",), {("/a/*",): 2, (None,): 1}),
        ("", (Label("service_name").subject,), {("cart",): 2, ("shop",): 1}),
        ("env=prod disk", (), None),
        ("env=prod n=1.50", (), None),
        ("", ("env", "@pattern"), None),
        ("", ("env", "état"), None),
    ],
)
def test_a_cube_counts_by_fields_but_leaves_texts_and_types_to_the_rows(batch, query, dimensions, groups):
    steps = precomputed_counts.CubeCounter(search_of(query), Steps(ALL_MS, "").at, dimensions).steps(batch.index)
    assert steps == (groups and [(0, groups)])


def test_a_cube_counts_whole_minutes_but_no_shorter_steps(batch):
    by_minute, by_second = (
        precomputed_counts.CubeCounter(NO_SEARCH, Steps(ms, "").at, ()) for ms in (MINUTE_MS, 1_000)
    )
    assert by_minute.steps(batch.index) == [(NOW_MS, {(): 2}), (NOW_MS + MINUTE_MS, {(): 1})]
    assert by_second.steps(batch.index) is None


async def test_a_step_that_includes_its_end_gets_the_messages_precisely_on_it():
    on_end = message()._replace(id=ids.first_id(NOW_MS + MINUTE_MS))
    batch = await indexed_batch([on_end, message(ms=NOW_MS + MINUTE_MS + 1), message(ms=NOW_MS + MINUTE_MS + 2)])
    counter = precomputed_counts.CubeCounter(NO_SEARCH, Steps(MINUTE_MS, "").at, (), includes_ends=True)
    assert counter.steps(batch.index) == [(NOW_MS, {(): 1}), (NOW_MS + MINUTE_MS, {(): 2})]


@pytest.mark.parametrize(
    ("scan_request", "is_summarised"),
    [
        (Count(step_ms=MINUTE_MS, by=("env",)), True),
        (Count(step_ms=MINUTE_MS, by=("env", "@level")), False),
        (Count(step_ms=MINUTE_MS, of="n"), False),
        (Count(step_ms=1_000), False),
        (Survey(), True),
        (Survey(name="env"), True),
        (Survey(name="absent"), True),
        (Survey(name="@service"), False),
        (Survey(search=search_of("disk")), False),
        (table_request("| stats count(), count() if (n>1) by env"), True),
        (table_request("| stats count(), count() if (disk)"), False),
        (table_request("| stats sum(n)"), False),
        (table_request("| stats count() by env, msg"), False),
        (table_request("| stats count() by env, len(env)"), False),
    ],
)
@pytest.mark.shortcuts
def test_a_reducer_does_without_the_rows_only_if_the_index_has_its_answer(batch, scan_request, is_summarised):
    assert reducer_of(scan_request).is_summarised(batch.index) == is_summarised


@pytest.mark.shortcuts
async def test_a_request_for_one_field_gets_the_values_that_its_index_has_left_out(monkeypatch):
    monkeypatch.setattr(building, "SENT_VALUES", 1)
    batch = await indexed_batch([message(host=host) for host in "aab"])
    for name, values in {"": {"a": 2}, "host": {"a": 2, "b": 1}}.items():
        reducer = reducer_of(Survey(name=name))
        reducer.add([batch])
        [(_, summary)] = reducer.finish(None).fields
        assert dict(summary.values) == values
        assert summary.messages == 3
        assert summary.has_more == (not name)


@pytest.mark.parametrize(
    ("values", "kind", "may_be_unreadable"),
    [([1, 2], "number", False), ([1, True], "number", True), ([1, 2], "duration", True), (["1s"], "duration", False)],
)
async def test_an_index_tells_whether_a_comparison_can_read_a_column(values, kind, may_be_unreadable):
    part = (await indexed_batch([message(v=value) for value in values])).index
    assert pruning_by_column_type.may_pass(condition_tree.Unreadable("v", kind), f"{FIELD}v", part) == may_be_unreadable
