"""Tests of nodes.storage.maintenance.seal.unsealed_backlog: which topic is sealed next, and when."""

import math

import pytest

from nodes.storage.maintenance.seal.unsealed_backlog import (
    BEHIND,
    BUSY_S,
    LINGER_S,
    MANY,
    PAUSE_S,
    QUIET_S,
    Backlog,
    SealingSchedule,
    is_behind,
)
from nodes.storage.value_types import DEFAULT_LIMITS


def waiting(messages=1, *, rows=0.0, blocks=0.0):
    return Backlog(messages, rows + blocks, rows, blocks)


def due_s(schedule, now_s, messages, *, has_topics=True):
    """When `app` is due, if it has some messages, and any topic has just been written to."""
    return schedule.next({"app": waiting(messages)}, now_s, now_s, has_topics=has_topics)[0]


def due_at_once(backlogs):
    """The topic that is sealed without waiting; None if all may wait."""
    time_s, topic = SealingSchedule().next(backlogs, 0, 0, has_topics=True)
    return None if time_s else topic


def test_nothing_is_due_without_a_backlog():
    assert math.inf == SealingSchedule().next({}, 0, 0, has_topics=True)[0]


def test_many_messages_are_sealed_after_a_short_pause_or_after_a_minute_without_one():
    schedule = SealingSchedule()
    assert PAUSE_S == due_s(schedule, 0, MANY)
    assert 10 + PAUSE_S == due_s(schedule, 10, MANY)
    assert BUSY_S == due_s(schedule, BUSY_S - 1, 2 * MANY)


def test_a_few_messages_wait_for_a_pause_in_their_own_topic_but_at_most_an_hour():
    schedule = SealingSchedule()
    assert QUIET_S == due_s(schedule, 0, 1)
    assert QUIET_S == due_s(schedule, 10, 1)
    assert 20 + QUIET_S == due_s(schedule, 20, 2)
    assert LINGER_S == due_s(schedule, LINGER_S - 1, MANY - 1)


@pytest.mark.parametrize(
    ("sealed", "has_topics", "next_s"),
    [(1, True, 100 + LINGER_S), (MANY, True, 200 + QUIET_S), (1, False, 200 + QUIET_S)],
)
def test_among_topics_a_few_messages_get_only_one_file_an_hour(sealed, has_topics, next_s):
    schedule = SealingSchedule()
    due_s(schedule, 0, sealed, has_topics=has_topics)
    schedule.note_sealed("app", 100, DEFAULT_LIMITS)
    assert next_s == due_s(schedule, 200, 1, has_topics=has_topics)


def test_the_wait_begins_anew_after_sealing():
    schedule = SealingSchedule()
    due_s(schedule, 0, MANY)
    schedule.note_sealed("app", BUSY_S, DEFAULT_LIMITS)
    assert BUSY_S + PAUSE_S == due_s(schedule, BUSY_S, MANY)


def test_the_topic_with_the_earliest_deadline_is_next():
    _, topic = SealingSchedule().next({"few": waiting(1), "many": waiting(MANY)}, 0, 0, has_topics=True)
    assert "many" == topic


def test_a_full_segment_is_due_at_once():
    assert "full" == due_at_once({"other": waiting(blocks=0.9), "full": waiting(rows=0.5, blocks=0.5)})
    assert due_at_once({"other": waiting(blocks=0.9)}) is None


def test_the_largest_topic_is_due_when_all_together_fill_ten_segments():
    backlogs = {f"topic{number}": waiting(blocks=0.5) for number in range(18)} | {"largest": waiting(blocks=0.75)}
    assert due_at_once(backlogs) is None
    assert "largest" == due_at_once(backlogs | {"last": waiting(rows=0.25)})


def test_the_topic_with_most_rows_is_due_when_all_rows_fill_two_segments():
    backlogs = {"a": waiting(rows=0.5), "b": waiting(rows=0.75), "c": waiting(rows=0.5), "d": waiting(blocks=0.9)}
    assert due_at_once(backlogs) is None
    assert "b" == due_at_once(backlogs | {"e": waiting(rows=0.25)})


def test_batches_wait_for_the_blocks_of_one_topic_or_of_all_together():
    assert not is_behind({})
    assert not is_behind({"app": waiting(rows=100, blocks=BEHIND - 0.5)})
    assert is_behind({"app": waiting(blocks=BEHIND), "other": waiting()})
    assert not is_behind({str(number): waiting(blocks=1) for number in range(13)})
    assert is_behind({str(number): waiting(blocks=1) for number in range(14)})
