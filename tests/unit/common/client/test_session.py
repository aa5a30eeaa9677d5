"""Tests of common.client.read_your_writes."""

import pytest

from common.client.read_your_writes import RESET_AFTER_S, SESSION_ORIGINS, Session
from common.errors import RefusedError
from common.protocol.requests_and_replies import Code
from tests.support.waiting import ManualClock


def test_a_session_keeps_the_highest_number_of_each_origin():
    """Replies may come in any order; one without a record has origin 0. Those not seen for longest are dropped."""
    session = Session()
    session.observe([(0, 5)])
    assert () == session.vector
    session.observe([(1, 5), (2, 7)])
    session.observe([(1, 4), (2, 8)])
    assert {(1, 5), (2, 8)} == set(session.vector)
    for origin in range(3, SESSION_ORIGINS + 1):
        session.observe([(origin, 1)])
    session.observe([(1, 6)])
    session.observe([(SESSION_ORIGINS + 1, 1)])

    seen = dict(session.vector)
    assert SESSION_ORIGINS == len(seen)
    assert 6 == seen[1]
    assert seen.get(2) is None
    assert 1 == seen[SESSION_ORIGINS + 1]


@pytest.mark.parametrize(
    ("interval_s", "count", "caught_up", "resets"),
    [
        (1.0, 9, False, 0),
        (1.0, 10, False, 1),
        (RESET_AFTER_S, 2, False, 1),
        (1.0, 50, True, 0),
    ],
)
def test_a_session_is_reset_when_replicas_have_been_behind_without_a_break(interval_s, count, caught_up, resets):
    """Later records are in it as before."""
    clock = ManualClock()
    session = Session(clock=clock)
    session.observe([(1, 5)])
    for _ in range(count):
        session.note_failed_round([RefusedError("n:1", "it has less", Code.BEHIND)])
        clock.now_s += interval_s
        if caught_up:
            session.caught_up()
    session.observe([(2, 1)])

    assert resets == session.resets
    assert (resets == 0) == ((1, 5) in session.vector)
    assert (2, 1) in session.vector


def test_a_full_session_forgets_the_origin_that_has_not_advanced_for_longest():
    session = Session()
    session.observe((origin, 1) for origin in range(1, SESSION_ORIGINS + 1))
    session.observe([(1, 2), (SESSION_ORIGINS + 1, 1)])
    assert {1, *range(3, SESSION_ORIGINS + 2)} == set(dict(session.vector))


def test_a_session_is_not_reset_by_nodes_that_fail_for_other_reasons():
    clock = ManualClock()
    session = Session(clock=clock)
    for clock.now_s in (0, 2 * RESET_AFTER_S):
        session.note_failed_round([RefusedError("n:1", "it is joining", Code.STARTING)])
    assert 0 == session.resets


def test_after_a_reset_replicas_get_the_whole_time_again():
    clock = ManualClock()
    session = Session(clock=clock)
    for clock.now_s in (0, RESET_AFTER_S, RESET_AFTER_S + 1):
        session.note_failed_round([RefusedError("n:1", "it has less", Code.BEHIND)])
    assert 1 == session.resets
