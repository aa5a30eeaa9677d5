"""The labels of records from Loki's push route, beside other records and in the index of a file."""

import asyncio
import json

import pyarrow as pa
import pytest

from common.query.arrow.columns import constant
from common.query.conditions import condition_tree
from common.query.conditions.condition_tree import Builtin
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.labels.loki_labels import Label
from common.query.loki import restoring_pushed_lines
from common.query.loki.pushed_line_expressions import Asked, PushReading
from nodes.query.evaluation.loki_lines import (
    label_values,
    logql_pipeline,
    numeric_comparisons,
    restore_lines_and_labels,
)
from nodes.query.shortcuts import pruning
from nodes.query.shortcuts.index_lookups import loki_push_label_fields
from nodes.storage.arrow_batch_exports import MessageBatch
from tests.support.logql_questions import pushed, restored, stages_of
from tests.unit.nodes.query.small_logs import indexed_batch, message

SENT = [
    *pushed(['{"msg":"paid","zone":"own","n":1}'], {"app": "shop", "env": "prod"}, {"trace": "t"}),
    *pushed(["n=2 ERROR"], {"app": "cart", "env": "dev", "zone": "eu"}),
]


def label_with(asked, name, stages=""):
    return Label(name, reading=PushReading(asked, name, stages_of(stages)).encoded())


def values_of(messages, label, wanted=None):
    mask = pa.array(wanted or [True] * len(messages))
    return label_values.column(MessageBatch(messages), label, mask, TimeBudget(60)).to_pylist()


@pytest.fixture(scope="module")
def part():
    return asyncio.run(indexed_batch(SENT)).index


@pytest.mark.parametrize(
    ("label", "fields"),
    [
        (label_with(Asked.STREAM_LABEL, "env"), ["env"]),
        (label_with(Asked.STREAM_LABEL, "service_name"), ["app"]),
        (label_with(Asked.STREAM_LABEL, "trace"), []),
        (label_with(Asked.LABEL, "trace"), ["trace"]),
        (label_with(Asked.LABEL, "n"), []),
        (label_with(Asked.LABEL, "detected_level"), [Builtin.LEVEL]),
        (Label("n"), ["n"]),
        (label_with(Asked.STREAM_LABEL, "zone"), None),
        (label_with(Asked.STREAM_LABEL, "detected_level"), None),
        (label_with(Asked.LABEL, "n", "| json"), None),
        (label_with(Asked.NUMBER, "trace"), None),
        (label_with(Asked.LABEL, "trace")._replace(name="env"), None),
    ],
    ids=range(12),
)
def test_stored_fields_stand_for_a_label_only_if_they_have_it_as_it_was_sent(part, label, fields):
    assert loki_push_label_fields.sources_in(part, label) == fields


@pytest.mark.parametrize(
    ("name", "value", "may_pass"),
    [("env", "dev", True), ("env", "eu", False), ("trace", "t", False), ("service_name", "cart", True)],
)
def test_a_selector_skips_a_part_in_which_no_stream_has_its_value(part, name, value, may_pass):
    assert (
        pruning.may_pass(condition_tree.OneOf(label_with(Asked.STREAM_LABEL, name).subject, (value,)), part) == may_pass
    )


async def test_a_part_with_other_records_is_searched_by_their_fields_too():
    part = (await indexed_batch([*SENT, message(env="test")._replace(id=SENT[0].id[:-12] + "f" * 12)])).index
    label = label_with(Asked.STREAM_LABEL, "env")
    assert loki_push_label_fields.sources_in(part, label) is None
    assert pruning.may_pass(condition_tree.OneOf(label.subject, ("test",)), part)
    assert pruning.may_pass(condition_tree.OneOf(label_with(Asked.IN_CLOCK, "env").subject, ("test",)), part)


def test_a_pushed_record_gives_its_reading_and_any_other_its_field():
    messages = [*SENT, message(zone="field"), message()]
    label = label_with(Asked.STREAM_LABEL, "zone")
    assert values_of(messages, label) == [None, "eu", "field", None]
    assert values_of(messages, label, [False, False, True, True])[2:] == ["field", None]
    assert values_of(messages, label_with(Asked.NOTHING, "zone")) == [None, None, "field", None]
    assert values_of(messages, Label("zone")) == ["own", "eu", "field", None]


def test_records_with_more_layouts_than_are_cached_keep_their_order(monkeypatch):
    monkeypatch.setattr(restoring_pushed_lines, "CACHED_LAYOUTS", 1)
    monkeypatch.setattr(restore_lines_and_labels, "SLICE_ROWS", 1)
    assert values_of([SENT[0], message(), SENT[1]], label_with(Asked.LABEL, "env")) == ["prod", None, "dev"]


@pytest.mark.parametrize(
    ("stages", "name"),
    [
        ("| drop env | json", "env"),
        ("| drop env | json", "env_extracted"),
        ("| label_format old=env | json", "env_extracted"),
        ("| json", "env_extracted"),
        ('| json x="n", y="env"', "y"),
        ('| json env="n"', "env_extracted"),
        ("| json | label_format x=n, y=env", "y"),
        ('| json | keep n, env="prod"', "env"),
        ("| json", "list"),
        ('| json x="list"', "x"),
        ('| regexp "(?P<x>n)"', "__error__"),
    ],
)
def test_a_parser_treats_a_sent_label_as_it_does_in_a_single_line(stages, name):
    lines = ['{"env":"own","n":1,"list":[1]}', '{"env_extracted":"first","env":"second"}', "n=2"]
    messages = pushed(lines, {"env": "prod"})
    reading = PushReading(Asked.LABEL, name, stages_of(stages))
    assert values_of(messages, Label(name, reading=reading.encoded())) == [
        reading.of_entry(restored(record)) for record in messages
    ]


def test_labels_that_only_a_parser_knows_are_part_of_a_series():
    reading = PushReading(Asked.ALL_LABELS, stages=stages_of("| json"))
    values = values_of(SENT, Label("series", reading=reading.encoded()))
    assert values == [reading.of_entry(restored(record)) for record in SENT]
    assert '"n":"1"' in values[0]


@pytest.mark.parametrize(
    ("line_filter", "needs_lines"),
    [
        ('|= "paid"', False),
        ('|~ "(?i)PAID|error"', False),
        ('|= "level"', False),
        ('|= `\\"x`', False),
        ('|= `"x"`', True),
        ('|= `"level":"error"`', True),
        ('|~ "^paid"', True),
        ('|~ "error$"', True),
        ("!~ `\\Aerror`", True),
    ],
)
def test_a_match_in_one_piece_of_a_line_needs_no_restored_line(monkeypatch, line_filter, needs_lines):
    lines = [json.dumps({"msg": 'paid "x"', "level": "error", "n": n}, separators=(",", ":")) for n in range(30)]
    if "PAID" in line_filter:  # Only the field `level` of this line matches.
        lines.append('{"level":"error"}')
    messages = pushed(lines)
    batch = asyncio.run(indexed_batch(messages))
    reading = PushReading(Asked.PASSES, stages=stages_of(line_filter))
    records = restore_lines_and_labels.PushedRecords(batch, constant(len(lines), value=True), TimeBudget(60))
    if not needs_lines:
        monkeypatch.delattr(restore_lines_and_labels.PushedRecords, "lines")

    passes = logql_pipeline.read(records, reading).to_pylist()

    assert [reading.of_entry(restored(record)) for record in messages] == passes


def test_repeated_values_are_respelled_like_single_ones():
    values = pa.array(["5", "0x1p4", None, "5", "many", "0x1p4"])
    expected = numeric_comparisons.respelled(values, "number", TimeBudget(60)).to_pylist()
    assert numeric_comparisons.respelled(values.dictionary_encode(), "number", TimeBudget(60)).to_pylist() == expected
    assert float(expected[1]) == 16


def test_an_absent_value_is_not_combined_like_any_present_one():
    named = {"a": pa.array(["x", "y", "x"]), "b": pa.array([None, "z", "z"])}
    combined = restore_lines_and_labels.combined(named, 3, lambda labels: "".join(labels.values()))
    assert combined.to_pylist() == ["x", "yz", "xz"]


async def test_a_part_without_a_cube_of_its_layouts_proves_nothing_about_its_labels(monkeypatch):
    part = (await indexed_batch(SENT)).index  # The shared one has cached what its cube says.
    monkeypatch.setattr(type(part), "cube", lambda *_: None)
    assert loki_push_label_fields.sources_in(part, label_with(Asked.STREAM_LABEL, "env")) is None
    assert loki_push_label_fields.may_have_value(part, label_with(Asked.IN_CLOCK, "2025"))


@pytest.mark.slow
async def test_a_word_is_looked_for_in_the_times_of_lines_only_if_a_time_can_spell_it():
    messages = pushed(['{"time":"2025-11-24T08:00:00.123Z","msg":"paid"}', '{"msg":"paid"}'])
    part = (await indexed_batch(sorted(messages))).index
    assert loki_push_label_fields.may_have_value(part, label_with(Asked.IN_CLOCK, "24t08"))
    assert not loki_push_label_fields.may_have_value(part, label_with(Asked.IN_CLOCK, "paid"))
    assert list(map(bool, values_of(messages, label_with(Asked.IN_CLOCK, "24t08")))) == [True, False]
    assert not any(values_of(messages, label_with(Asked.IN_CLOCK, "24t09")))
