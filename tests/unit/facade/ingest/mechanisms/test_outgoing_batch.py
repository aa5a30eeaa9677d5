"""Tests of outgoing_batch: the chunks of an upload, and the report of what became of its items."""

import pytest

from common import ids
from common.errors import OutcomeUnknownError, RequestError, ServiceError
from common.protocol.log_message import Message
from common.protocol.packed_batch import Packed
from common.protocol.requests_and_replies import LIST_BYTES, PAGE_MESSAGES
from common.query.loki.restoring_pushed_lines import CLOCK_PREFIX
from common.query.values.text_normalisation import LAYOUT
from facade.client.write_outcomes import Acknowledgement, Dropped
from facade.ingest.encoding.message_maker import EncodedBatch
from facade.ingest.sending.outgoing_batch import CHUNK_MESSAGES, NOT_SENT, BatchOutcome, PreparedBatch


def encoded(*message_ids, topic="", text="a", key=""):
    count = len(message_ids)
    return EncodedBatch([*message_ids], [text] * count, [""] * count, [key] * count, topic)


def batch_of(*items):
    batch = PreparedBatch()
    for item in items:
        batch.add(item)
    return batch


def test_outcomes_are_reported_by_the_places_of_their_items():
    batch = batch_of(None, encoded("a", "b"), Dropped("c"), RequestError("invalid"), encoded("d", "e"))
    failure = ServiceError("no node")
    outcome = BatchOutcome(batch, [[Acknowledgement("a", "node"), RequestError("conflict")], [NOT_SENT, failure]])
    assert 1 == outcome.stored
    assert 1 == outcome.dropped
    assert [2, 4] == [*outcome.refused]
    assert {5: "d", 6: "e"} == outcome.unconfirmed
    assert failure is outcome.error


def test_a_batch_that_certainly_failed_has_stored_nothing():
    assert not BatchOutcome(batch_of(encoded("a")), [[ServiceError("no node")]]).may_have_stored
    assert BatchOutcome(batch_of(encoded("a")), [[Acknowledgement("a", "node")]]).may_have_stored


def test_a_repeat_takes_the_earlier_id_of_each_item_that_had_one():
    repeat = batch_of(encoded("x", "y"))
    assert not repeat.reuse_ids(batch_of(RequestError("invalid"), encoded("b")).item_ids())
    assert ["x", "b"] == repeat.columns.ids
    assert not repeat.is_fresh
    assert not repeat.is_small


def test_the_batches_of_each_topic_know_that_their_ids_are_reused_and_give_outcomes_in_order():
    batch = batch_of(encoded("x", topic="web"), encoded("y", "z"), encoded("w", topic="web"))
    assert batch.reuse_ids("a,b,c,d")
    by_topic = batch.by_topic()
    assert ["a", "d"] == by_topic["web"].columns.ids
    assert not any(part.is_fresh for part in by_topic.values())
    assert [*"abcd"] == batch.in_order({topic: iter(part.columns.ids) for topic, part in by_topic.items()})


@pytest.mark.parametrize(
    ("key", "is_fresh", "most"), [("", True, CHUNK_MESSAGES), ("k", True, PAGE_MESSAGES), ("", False, PAGE_MESSAGES)]
)
def test_only_fresh_messages_without_keys_travel_in_large_chunks(key, is_fresh, most):
    batch = batch_of(encoded(*[ids.first_id(1)] * 2_000, key=key))
    batch.is_fresh = is_fresh
    assert most // 2 == len(batch.chunk(0, 0.5))


def test_a_chunk_is_limited_in_bytes_but_has_at_least_one_message():
    batch = batch_of(encoded(*[ids.first_id(1)] * 5, text="é" * (LIST_BYTES // 50)))
    assert 2 == len(batch.chunk(0, 0.1))
    assert 1 == len(batch.chunk(0, 0.01))
    assert 1 == len(batch.chunk(4, 0.1))


def test_a_small_batch_fits_one_list_of_messages():
    assert batch_of(encoded(*"a" * PAGE_MESSAGES)).is_small
    assert not batch_of(encoded(*"a" * PAGE_MESSAGES), encoded("b")).is_small
    assert batch_of(encoded("a", text="x" * LIST_BYTES)).is_small
    assert not batch_of(encoded("a", text="x" * LIST_BYTES, key="k")).is_small
    assert not batch_of(encoded("a", text="é" * (LIST_BYTES // 2 + 1))).is_small
    assert not batch_of(None).is_small


@pytest.mark.parametrize("keys", [["", "k"], ["k", ""]])
def test_a_chunk_in_which_only_some_have_keys_is_a_list_that_keeps_them(keys):
    batch = batch_of(encoded("a", key=keys[0]), encoded(*"b" * PAGE_MESSAGES, key=keys[1]))

    chunk = batch.chunk(0, 1)

    assert PAGE_MESSAGES == len(chunk)
    assert keys == [message.key for message in chunk[:2]]


def test_reused_ids_travel_as_a_list_so_that_nodes_look_for_each():
    batch = batch_of(encoded("x", topic="web"))
    assert isinstance(batch.chunk(0, 1), Packed)

    batch.reuse_ids("a")

    assert not isinstance(batch.chunk(0, 1), Packed)
    assert "web" == batch.chunk(0, 1)[0].topic


def test_a_line_whose_time_is_restored_from_its_id_reuses_only_an_id_of_that_time():
    fields = f'{{"{LAYOUT}":"{CLOCK_PREFIX}"}}'
    new_ids = [ids.id_at(5_000_000, number) for number in (1, 2)]
    same_time, other_time = ids.id_at(5_000_000, 3), ids.id_at(9_000_000, 4)
    batch = batch_of(EncodedBatch(new_ids, ["a", "b"], [fields] * 2, ["", ""]))

    assert not batch.reuse_ids(f"{same_time},{other_time}")
    assert [same_time, new_ids[1]] == batch.columns.ids


def test_one_message_without_an_answer_is_enough_to_make_the_outcome_unknown():
    outcomes = [OutcomeUnknownError("a", "timeout"), NOT_SENT]

    assert BatchOutcome(batch_of(encoded("a", "b")), [outcomes]).may_have_stored


def test_a_batch_with_an_invalid_item_has_an_error_and_one_with_a_dropped_or_blank_item_has_none():
    stored = [[Acknowledgement("a", "node")]]

    assert isinstance(BatchOutcome(batch_of(encoded("a"), RequestError("invalid")), stored).error, RequestError)
    assert BatchOutcome(batch_of(encoded("a"), Dropped("b"), None), stored).error is None


def test_each_node_that_has_stored_a_part_is_named_once():
    chunks = [[Acknowledgement("a", "second"), Acknowledgement("b", "first")], [Acknowledgement("c", "second")]]

    assert ["second", "first"] == [*BatchOutcome(batch_of(encoded(*"abc")), chunks).nodes]


def test_a_packed_chunk_has_its_own_rows_with_their_keys_and_their_topic():
    batch = batch_of(*(encoded(name, topic="web", text=f"text {name}", key=f"key {name}") for name in "ab"))

    assert [Message("b", "text b", key="key b", topic="web")] == [*batch.chunk(1, 1)]
    assert isinstance(batch.chunk(1, 1), Packed)


@pytest.mark.parametrize("fields", [f'{{"{LAYOUT}":"$t"}}', f'{{"template":"{CLOCK_PREFIX}user}}"}}'])
def test_a_line_without_a_clock_reuses_an_id_of_any_time(fields):
    earlier = ids.id_at(9_000_000, 1)
    batch = batch_of(EncodedBatch([ids.id_at(5_000_000, 2)], ["a"], [fields], [""]))

    assert batch.reuse_ids(earlier)
    assert [earlier] == batch.columns.ids


def test_a_line_with_a_clock_keeps_its_new_id_if_it_had_none():
    new_id = ids.id_at(5_000_000, 2)
    batch = batch_of(EncodedBatch([new_id], ["a"], [f'{{"{LAYOUT}":"{CLOCK_PREFIX}"}}'], [""]))

    assert not batch.reuse_ids("")
    assert [new_id] == batch.columns.ids
