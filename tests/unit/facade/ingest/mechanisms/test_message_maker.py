"""Tests of facade.ingest.encoding.message_maker: ids, keys, storable times, and requests to the cluster."""

import itertools
import json
from datetime import UTC

import pytest
from hypothesis import given
from hypothesis import strategies as st

from common import ids
from common.config import Limits, TopicSettings
from common.errors import RequestError
from common.protocol.log_message import check_fields
from common.text import times
from facade.ingest.encoding.message_maker import FUTURE_MS, MARGIN_MS, MessageMaker, StorableTimes, UndatedBatch
from facade.ingest.record_types import DecodedBatch, ExactBatch, ExactRecord, LogRecord, ParsedBatch
from tests.support.ingest import converted

pytestmark = pytest.mark.usefixtures("endless_turns")
NOW_MS = 1_795_507_200_000
DAY_MS = 86_400_000
SMALL = Limits(message_bytes=20, fields=4, fields_bytes=300)


def maker(limits=None, **more):
    """A maker with a clock that stands still, whose ids are `new`."""
    return MessageMaker(limits, new_id=lambda: ids.first_id(NOW_MS), now_ms=lambda: NOW_MS, **more)


def message_of(maker, *record):
    """The message of a LogRecord with these arguments."""
    return converted([LogRecord(*record)], maker=maker)[0]


any_text = st.text(st.characters())
json_values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | any_text,
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(any_text, inner, max_size=6),
    max_leaves=8,
)


@given(st.text(st.characters(), min_size=1), st.dictionaries(any_text, json_values, max_size=6), st.booleans())
@pytest.mark.slow
def test_every_record_becomes_a_message_that_nodes_take(text, fields, is_small):
    """Whatever its values are."""
    limits = SMALL if is_small else Limits()
    message = message_of(maker(limits), text, fields)

    assert len(message.msg.encode()) <= limits.message_bytes
    assert len(message.fields.encode()) <= limits.fields_bytes
    if message.fields:
        check_fields(message.fields)
        assert len(json.loads(message.fields)) <= limits.fields


def test_records_of_one_time_keep_their_order():
    """Over several requests, in batches of any size, and also when another facade takes the later ones."""
    now_ms = NOW_MS
    makers = [MessageMaker(now_ms=lambda: now_ms) for _ in range(2)]
    made = []
    for turn in range(10):
        made += [m.id for m in converted([LogRecord("a", {}, NOW_MS - 1_000)] * 500, maker=makers[turn % 2])]
        now_ms += 250

    assert made == sorted(set(made))
    assert {NOW_MS - 1_000} == {ids.time_ms(message_id) for message_id in made}


def test_keys_of_two_clients_are_different_keys():
    """With tokens. A record of any age keeps its key."""
    record = LogRecord("paid", {}, "2020-01-01T00:00:00Z", key="k")
    keys = [maker().message(record, client).key for client in ("", "alice", "bob")]

    assert "k" == keys[0]
    assert 3 == len(set(keys))


@pytest.mark.slow
def test_ids_of_batches_are_unique_ordered_and_compressible():
    """Also with single posts between the batches, and at two facades that get records of the same times."""
    first, second = MessageMaker(), MessageMaker()
    untimed = [m.id for size in (5_000, 1, 5_000, 1) for m in converted([LogRecord("a", {})] * size)]
    records = [LogRecord("a", {}, NOW_MS - DAY_MS + number // 3) for number in range(1_000)]
    timed = [message.id for facade in (first, second) for message in converted(records, maker=facade)]

    assert untimed == sorted(set(untimed))
    assert 2_000 == len(set(timed))
    assert timed[:1_000] == sorted(timed[:1_000])
    assert len({message_id[-12:] for message_id in timed}) < 100
    counters = [int(message_id[-12:], 16) for message_id in untimed]
    assert sum(after != before + 1 for before, after in itertools.pairwise(counters)) < 30


@pytest.mark.parametrize("odd", [[], ["2026-11-24T07:59:60Z", "2026-11-24 07:00:00", "1795507100123"]])
def test_each_record_of_a_batch_gets_its_own_time(odd):
    """To a fraction of a microsecond, whether or not all times have the usual form."""
    texts = ["2026-11-24T07:59:58.123456789Z", "2026-11-24 08:59:59,9999995+01:00", "2020-01-01T00:00:00.001Z", *odd]
    messages = converted([LogRecord("a", {}, text) for text in texts], maker=maker())

    assert [ids.id_at(times.ns_of_text(text, UTC), 0)[:18] for text in texts] == [m.id[:18] for m in messages]


def test_a_time_can_be_stored_from_a_minute_within_retention_to_a_little_ahead():
    now_ms = 100 * DAY_MS
    storable = StorableTimes(now_ms, 7, None)
    oldest_ns = (now_ms - 7 * DAY_MS + MARGIN_MS) * 10**6
    assert oldest_ns in storable
    assert oldest_ns - 1 not in storable
    assert (now_ms + FUTURE_MS) * 10**6 in storable
    assert (now_ms + FUTURE_MS + 1) * 10**6 not in storable


def test_the_cluster_is_asked_for_its_retention_once_and_only_about_an_old_time():
    asked = []
    storable = StorableTimes(100 * DAY_MS, 7, lambda: asked.append(True) or 30)
    assert 99 * DAY_MS * 10**6 in storable
    assert [] == asked
    assert 80 * DAY_MS * 10**6 in storable
    assert 60 * DAY_MS * 10**6 not in storable
    assert 1 == len(asked)


def test_a_record_that_was_encoded_early_still_gets_its_unreadable_time_as_a_field():
    (batch,) = maker().batches(
        [ParsedBatch(["a"], [{}], ["soon"], [""], [""], {"app": "web"}, encoded=['{"app":"web"}'])]
    )

    assert isinstance(batch, UndatedBatch)
    assert {"time": "soon", "app": "web"} == json.loads(batch.fields[0])


def test_the_ids_of_a_topic_do_not_reveal_how_many_records_other_topics_have_got():
    shared = maker()

    first, _, second = (shared.message(LogRecord("a", {}, NOW_MS), topic=topic) for topic in ("web", "audit", "web"))

    assert 1 == int(second.id[-12:], 16) - int(first.id[-12:], 16)


def test_large_labels_are_copied_in_steps_that_lose_no_record():
    labels, texts = {"dump": "x" * 50_000}, [*"abcde"]

    batches = [*maker().batches([LogRecord(text, {}, shared=labels) for text in texts])]

    assert len(batches) > 1
    assert texts == [text for batch in batches for text in batch.texts]


def test_one_old_record_among_others_gets_the_longer_retention_of_its_topic_in_the_cluster():
    in_force = maker(topics={"audit": TopicSettings(retention_days=2)}, days_in_force={"audit": 30}.__getitem__)
    times_ms = [NOW_MS - 5 * DAY_MS, NOW_MS]

    (batch,) = in_force.batches([DecodedBatch.of([LogRecord("a", {}, time_ms) for time_ms in times_ms])], topic="audit")

    assert times_ms == [*map(ids.time_ms, batch.ids)]
    assert "audit" == batch.topic


def test_the_cluster_is_not_asked_about_records_without_a_time():
    asked = []

    converted(
        [LogRecord("a", {}), LogRecord("b", {}, NOW_MS)], maker=maker(retention_days=2, days_in_force=asked.append)
    )

    assert [] == asked


def test_each_record_of_a_batch_is_judged_by_its_own_time():
    times_ms = [NOW_MS - 1, NOW_MS + DAY_MS, NOW_MS - 3 * DAY_MS, None]
    batch = DecodedBatch.of([LogRecord("a", {}, time_ms) for time_ms in times_ms])

    valid, future, expired, undated = converted([batch], maker=maker(retention_days=2))

    assert NOW_MS - 1 == ids.time_ms(valid.id)
    assert {"time": NOW_MS + DAY_MS} == json.loads(future.fields)
    assert isinstance(expired, RequestError)
    assert NOW_MS == ids.time_ms(undated.id)
    assert "" == undated.fields


@pytest.mark.parametrize("scope", [{"client": "shop"}, {"topic": "audit"}])
def test_a_batch_scopes_a_key_as_a_single_message_does_and_adds_none(scope):
    (batch,) = maker().batches([ExactBatch(["a", "b"], ["", ""], ["k", ""])], **scope)

    assert "k" != batch.keys[0]
    assert [maker().message(ExactRecord("a", key="k"), **scope).key, ""] == batch.keys


def test_values_that_json_cannot_hold_become_texts():
    message = message_of(maker(), "a", {"": 1, "x": "\ud83d!", "y": float("inf"), "z": [float("nan")]})

    assert {"unnamed": 1, "x": "\ufffd!", "y": "Infinity", "z": "[NaN]"} == json.loads(message.fields)
