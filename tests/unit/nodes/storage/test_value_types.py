"""Tests of nodes.storage.value_types, and of the hourly sums."""

import pytest

from common import ids
from common.protocol.log_message import Message
from common.protocol.replication import Record
from nodes.storage import value_types
from nodes.storage.segments import hourly_checksums
from nodes.storage.value_types import (
    DEFAULT_LIMITS,
    HOUR_MS,
    SAME_USE_MS,
    Claim,
    Cutoff,
    IdRange,
    SegmentLimits,
    decide,
)

EARLY, MIDDLE, LATE = (ids.first_id(time_ms) for time_ms in (1_000, 2_000, 3_000))


@pytest.mark.parametrize(
    ("owner", "other"),
    [
        pytest.param(Claim(LATE, "same", term=2), Claim(EARLY, "same", term=1), id="the higher term"),
        pytest.param(Claim(EARLY, "same"), Claim(LATE, "same"), id="then the lower id"),
        pytest.param(Claim(EARLY, "same"), Claim(LATE, "same", made_ms=SAME_USE_MS), id="a retry at the last moment"),
        pytest.param(Claim(LATE, "new", made_ms=SAME_USE_MS + 1), Claim(EARLY, "old", term=2), id="a new use"),
    ],
)
def test_the_owner_of_a_key_does_not_depend_on_the_order_of_the_claims(owner, other):
    assert owner == decide(owner, other)
    assert owner == decide(other, owner)


def test_a_key_stays_with_its_first_content():
    known = Claim(LATE, "first", term=1)
    assert known == decide(known, Claim(EARLY, "second", term=2))


@pytest.mark.parametrize("hash_of", [value_types.digest, value_types.fingerprint])
def test_a_claim_matches_the_same_text_and_fields_in_any_order(hash_of):
    claim = Claim(EARLY, hash_of(Message(EARLY, "text", '{"a":1,"b":2}')))
    assert claim.matches(Message(LATE, "text", '{"b":2,"a":1}'))
    assert not claim.matches(Message(EARLY, "text", '{"a":1,"b":3}'))
    assert not claim.matches(Message(EARLY, "text"))
    assert not claim.matches(Message(EARLY, "other", '{"a":1,"b":2}'))


def test_a_key_counts_from_its_arrival_and_else_from_its_id():
    imported, fresh = Record(1, EARLY, "", "a", arrived_ms=9_000), Record(2, MIDDLE, "", "b")
    assert 9_000 == value_types.key_time_ms(imported) == Claim.implied_by(imported).made_ms
    assert 2_000 == value_types.key_time_ms(fresh)
    earliest_ms, latest_ms = value_types.key_time_bounds([imported, Record(3, LATE, "", "c"), fresh])
    assert 2_000 == earliest_ms
    assert 9_000 == latest_ms


def test_a_cutoff_covers_its_topic_up_to_both_of_its_bounds():
    cutoff, last = Cutoff(11, 5, MIDDLE, "app"), Record(5, MIDDLE, "", topic="app")
    assert cutoff.covers(last)
    assert not cutoff.covers(last._replace(sequence=6))
    assert not cutoff.covers(last._replace(id=LATE))
    assert not cutoff.covers(last._replace(topic=""))


def test_a_vector_covers_another_only_in_every_origin():
    assert value_types.covers({1: 5, 2: 1}, {1: 5})
    assert not value_types.covers({1: 5, 2: 1}, {1: 4, 2: 2})
    assert not value_types.covers({1: 5}, {1: 5, 2: 1})


def test_ranges_of_ids_include_their_bounds():
    assert IdRange(EARLY, MIDDLE).overlaps(MIDDLE, LATE)
    assert IdRange(MIDDLE, LATE).overlaps(EARLY, MIDDLE)
    assert not IdRange(EARLY, MIDDLE).overlaps(LATE, LATE)
    assert not IdRange(MIDDLE, LATE).overlaps(EARLY, EARLY)


def test_little_memory_lowers_the_limits_and_much_does_not_raise_them():
    small = DEFAULT_LIMITS.within(15_000_000)
    assert 3_000_000 == small.segment_bytes
    assert 5_000_000 == small.large_bytes
    assert 3 == small.fan_in == small.runs
    assert DEFAULT_LIMITS == DEFAULT_LIMITS.within(10**12)


def test_full_segments_get_an_index_however_small_they_are():
    assert SegmentLimits.for_segments_of(100).indexed_rows <= 100
    assert DEFAULT_LIMITS.indexed_rows == SegmentLimits.for_segments_of(100_000).indexed_rows


@pytest.mark.parametrize("fields", [("", ""), ("", '{"a":1}'), ('{"a":1}', '{"a":2}')])
def test_the_checksums_of_a_batch_are_those_of_its_messages(fields):
    columns = [EARLY, LATE], ["one", "two"], fields
    assert list(map(value_types.checksum, map(Message, *columns))) == list(value_types.checksums_of(*columns))


def test_sums_are_kept_for_each_hour_that_has_messages():
    pairs = [(ids.first_id(HOUR_MS), 100), (ids.last_id(HOUR_MS - 1), 10), (EARLY, 1)]
    assert [(0, 2, 11), (1, 1, 100)] == hourly_checksums.sums_of(pairs)
    assert [(0, 2, 11)] == hourly_checksums.total(
        hourly_checksums.sums_of(pairs) + hourly_checksums.negated(hourly_checksums.sums_of(pairs[:1]))
    )
