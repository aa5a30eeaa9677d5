"""A replica waits longer for its peers while its own commits are slow, but a hung disk is still fenced quickly."""

import pytest

from common.protocol.replication import Fence
from nodes.replication.core.commit_times import LAST_FLUSH_S, SLOW_COMMITS
from nodes.replication.core.state_machine import DEFAULT
from tests.support.nodes.driven_core import A, B, C, DrivenCore, set_of


def fenced(driven):
    return {target.address for ask in driven.asked_registries(Fence) for target in ask.message.targets}


def post(driven, *, own_s, confirming=(A, C)):
    """Append a message whose commit takes `own_s`. Some peers confirm it at the same moment."""
    driven.disk_waits = True
    driven.append()
    driven.pass_time(own_s)
    driven.flush()
    for peer in confirming:
        driven.confirms(peer)


def seconds_until_a_fence(driven):
    began_s = driven.now_s
    while not fenced(driven) and driven.now_s - began_s < 100:
        driven.pass_time(0.1)
        driven.effects = driven.asked_registries(Fence)
    return driven.now_s - began_s


@pytest.mark.parametrize("flush_s", [1, 4])
def test_nobody_is_fenced_when_all_disks_become_slow_and_recover(flush_s):
    driven = DrivenCore.in_sync()
    for own_s in (0, *[flush_s] * 3, *[0] * 30):
        post(driven, own_s=own_s)
        driven.after(0.01)

    assert set() == fenced(driven)


def test_a_slow_average_from_a_slow_spell_is_no_reason_to_fence_after_many_quick_commits():
    driven = DrivenCore.in_sync()
    for _ in range(3):
        post(driven, own_s=4)
    for upto in range(1, 50):
        driven.replicates(A, term=5, origin=A, after=upto - 1, upto=upto)
    driven.after(0.01)

    assert set() == fenced(driven)


@pytest.mark.parametrize(("own_s", "patience_s"), [(1, SLOW_COMMITS), (10, DEFAULT.confirm_ceiling_s)])
def test_during_a_slow_spell_a_hung_disk_gets_several_commits_but_at_most_the_ceiling(own_s, patience_s):
    driven = DrivenCore.in_sync()
    post(driven, own_s=own_s, confirming=[C])

    assert pytest.approx(patience_s, abs=0.2) == own_s + seconds_until_a_fence(driven)
    assert {A} == fenced(driven)


@pytest.mark.parametrize(("flush_s", "waits_s"), [(1, DEFAULT.confirm_max_s), (4, LAST_FLUSH_S)])
def test_just_after_a_slow_spell_a_hung_disk_gets_the_usual_limit_or_one_more_flush(flush_s, waits_s):
    driven = DrivenCore.in_sync()
    post(driven, own_s=flush_s)
    post(driven, own_s=0, confirming=[C])

    assert pytest.approx(waits_s, abs=0.2) == seconds_until_a_fence(driven)
    assert {A} == fenced(driven)


def test_a_commit_of_ordinary_length_adds_no_time():
    driven = DrivenCore.in_sync()
    post(driven, own_s=0.08)

    assert DEFAULT.confirm_s == driven.core.replica.answer_timeout_s(driven.core.replica.peer(A))


def test_a_slow_commit_of_long_ago_adds_no_time():
    driven = DrivenCore.in_sync()
    post(driven, own_s=1)
    driven.now_s += SLOW_COMMITS
    driven.run()

    assert DEFAULT.confirm_max_s == driven.core.replica.answer_timeout_s(driven.core.replica.peer(A))


def reports_of_a(driven, uptos):
    """Let A report each half second up to which number its disk has its own records."""
    for upto in uptos:
        driven.beats(A, set_of(5, A, B, C), has={A: upto})
        driven.pass_time(0.5)


@pytest.mark.parametrize(
    ("own_s", "uptos", "is_fenced"),
    [
        pytest.param(0, [1] * 4, False, id="a hiccup"),
        pytest.param(0, [1] * 6, True, id="its disk hangs"),
        pytest.param(0, [1, 1, 1, 2, 2, 2, 3, 3, 3], False, id="it makes progress"),
        pytest.param(0, [5] * 9, False, id="it is idle"),
        pytest.param(1, [1] * 9, False, id="our disk is slow too"),
    ],
)
def test_a_member_that_gets_all_writes_is_fenced_if_it_does_not_commit_them(own_s, uptos, is_fenced):
    driven = DrivenCore.in_sync()
    driven.disk_waits = True
    driven.replicates(A, term=5, origin=A, upto=5)
    driven.pass_time(own_s)
    driven.flush()
    reports_of_a(driven, uptos)

    assert ({A} if is_fenced else set()) == fenced(driven)
