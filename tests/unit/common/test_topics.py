"""Tests of common.topics: a limit to topics compares whole names."""

import pytest

from common import topics
from common.topics import includes, intersection, is_within, key_prefix


@pytest.mark.parametrize("topic", ["audit-eu", "aud", "_audit", ""])
def test_a_similar_name_is_another_topic(topic):
    assert not includes(("audit",), topic)
    assert not is_within(("audit", topic), ("audit",))
    assert ("audit",) == intersection(("audit", topic), ("audit",))
    assert key_prefix("audit") + "-eu1" != key_prefix(topic) + "1"


def test_a_read_of_all_topics_covers_an_internal_one_only_by_its_name():
    assert includes(None, "audit_eu")
    assert not includes(None, "_tokens")
    assert includes(("_tokens",), "_tokens")


def test_a_limit_to_no_topics_allows_none():
    """Only None stands for all topics."""
    assert not includes((), "")
    assert not is_within(None, ())
    assert not is_within(("audit",), ())
    assert () == intersection((), None)
    assert () == intersection(None, ())


def test_a_limit_must_allow_every_topic_of_a_read():
    assert topics.is_within(("a",), ("a", "b"))
    assert not topics.is_within(("a", "c"), ("a", "b"))
    assert not topics.is_within(None, ("a", "b"))
    assert topics.is_within(None, None)
