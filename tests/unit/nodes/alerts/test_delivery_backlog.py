"""The order of the deliveries that wait for a destination, and which of them are merged."""

import pytest
from msgspec.structs import replace

from common.alerts.notifications import Occasion
from common.alerts.rules import RuleKind
from nodes.alerts import delivery_backlog as backlog_module
from nodes.alerts.delivery_backlog import GATHER_MATCHES, QueuedDelivery, RuleBacklog
from nodes.alerts.pager_messages import fires_again, present_state
from tests.support.nodes.alert_state import delivery


def queued(number, occasion=Occasion.FIRING, *, is_unsent=True, **attributes):
    """A delivery whose number is also its count, its time and its turn."""
    stored = delivery(number, occasion, **attributes)
    stored.notification = replace(stored.notification, count=number, from_ms=number, to_ms=number + 1)
    return QueuedDelivery(stored, turn_s=number, is_unsent=is_unsent)


def match(number, **attributes):
    return queued(number, kind=RuleKind.ANY, **attributes)


def backlog_of(*deliveries):
    backlog = RuleBacklog()
    for waiting in deliveries:
        backlog.put(waiting)
    return backlog


def gathered(backlog, new, *, is_muted=True, is_open=False):
    return [each.sequence for each in backlog.gather(new, is_muted=is_muted, is_open=is_open)]


def test_the_deliveries_of_a_group_go_in_order_but_overtake_a_refused_one():
    first = queued(1)
    backlog = backlog_of(queued(3), first, queued(2), queued(4, host="web"))
    assert [1, 4] == [head.delivery.sequence for head in backlog.heads()]

    first.is_refused = True
    assert [1, 2, 4] == [head.delivery.sequence for head in backlog.heads()]
    backlog.reset_backoff(0)
    assert [1, 4] == [head.delivery.sequence for head in backlog.heads()]


def test_in_a_long_queue_a_match_takes_over_the_count_range_and_turn_of_the_last_one():
    backlog, new = backlog_of(*map(match, range(1, GATHER_MATCHES))), match(50)
    assert [] == gathered(backlog, new, is_muted=False)

    backlog.put(match(20))
    assert [20] == gathered(backlog, new, is_muted=False)
    assert 70 == new.delivery.notification.count
    assert 20 == new.delivery.notification.from_ms
    assert 51 == new.delivery.notification.to_ms
    assert 20 == new.turn_s


@pytest.mark.parametrize("other", [{"is_unsent": False}, {"host": "web"}, {"origin": "2"}, {"topics": ("a",)}], ids=str)
def test_a_match_is_not_merged_with_an_attempted_one_or_one_of_another_group_rule_or_topic(other):
    assert [1] == gathered(backlog_of(match(1)), match(2))
    assert [] == gathered(backlog_of(match(1, **other)), match(2))


def test_a_reminder_is_needless_behind_a_firing_and_does_not_hold_up_a_muted_end():
    assert [2] == gathered(backlog_of(queued(1)), queued(2, Occasion.REMINDER), is_muted=False)
    assert [1] == gathered(backlog_of(queued(1, Occasion.REMINDER)), queued(2, Occasion.RESOLVED))


def test_only_an_unsent_absence_is_dropped_with_its_end_within_a_mute():
    above = {"kind": RuleKind.ABOVE}

    assert [1, 2] == gathered(backlog_of(queued(1)), queued(2, Occasion.RESOLVED))
    assert [] == gathered(backlog_of(queued(1, is_unsent=False)), queued(2, Occasion.RESOLVED))
    assert [] == gathered(backlog_of(queued(1, **above)), queued(2, Occasion.RESOLVED, **above))


@pytest.mark.parametrize(("is_open", "expected"), [(True, []), (False, [1])])
def test_the_end_of_what_was_announced_is_not_merged_with_a_later_end(is_open, expected):
    end, firing, later_end = (
        queued(number, occasion, kind=RuleKind.ABOVE)
        for number, occasion in enumerate((Occasion.RESOLVED, Occasion.FIRING, Occasion.RESOLVED), 1)
    )

    assert expected == gathered(backlog_of(end, firing), later_end, is_open=is_open)


def test_a_pager_gets_the_sum_of_the_firings_without_their_reminders():
    waiting = [queued(1), queued(2, Occasion.REMINDER), queued(3, Occasion.RESOLVED), queued(4)]
    dispatch = present_state(waiting, is_open=False)

    assert waiting == dispatch.settled
    assert 1 + 4 == dispatch.notification.count
    assert fires_again(waiting)
    assert not fires_again([*waiting, queued(5, origin="2")]), "the rule was made anew"


def test_a_past_burst_is_one_event_and_its_end_is_sent_too_if_its_firing_was_attempted():
    for is_unsent, settled in ((True, 2), (False, 1)):
        dispatch = present_state([queued(1, is_unsent=is_unsent), queued(2, Occasion.RESOLVED)], is_open=False)

        assert dispatch.notification.is_over
        assert settled == len(dispatch.settled)


def test_a_reminder_is_sent_if_the_firing_before_it_is_refused_or_has_ended():
    refused = queued(1)
    refused.is_refused = True

    assert [] == gathered(backlog_of(refused), queued(2, Occasion.REMINDER), is_muted=False)
    assert [] == gathered(backlog_of(queued(1, Occasion.RESOLVED)), queued(2, Occasion.REMINDER), is_muted=False)


def test_a_late_match_widens_the_range_of_the_one_that_it_joins():
    late = match(2)
    gathered(backlog_of(match(9)), late)

    assert 2 == late.delivery.notification.from_ms
    assert 10 == late.delivery.notification.to_ms


def test_new_kinds_keep_their_patterns_until_the_limit_and_are_then_only_counted(monkeypatch):
    monkeypatch.setattr(backlog_module, "GATHER_KINDS", 2)
    first, second, third = kinds = [match(number) for number in (1, 2, 3)]
    for kind in kinds:
        kind.delivery.notification = replace(kind.delivery.notification, new_kinds=1, values=(("pattern", "a"),))
    assert [] == gathered(backlog_of(first), second)

    assert [2] == gathered(backlog_of(first, second), third)
    assert 2 == third.delivery.notification.new_kinds
    assert () == third.delivery.notification.values


def test_at_the_limit_of_groups_only_the_matches_of_a_further_group_lose_their_values(monkeypatch):
    monkeypatch.setattr(backlog_module, "GATHER_GROUPS", 1)
    for new, group in ((match(2), ("db",)), (queued(2, host="web"), ("web",)), (match(2, host="web"), ())):
        gathered(backlog_of(match(1)), new)

        assert group == new.delivery.notification.group


def test_a_remembered_order_skips_what_is_no_longer_the_first_of_its_group():
    waiting = [queued(number, host=str(number)) for number in range(1, 81)]
    backlog = backlog_of(*waiting)
    backlog.remember_order(waiting)
    backlog.remove(waiting[1].delivery)
    backlog.put(queued(0, host="3"))

    assert [waiting[3]] == backlog.next_ranked()


def test_a_firing_that_is_over_or_erased_opens_no_alert():
    over = queued(1)
    over.delivery.notification = replace(over.delivery.notification, is_over=True)
    for waiting in (over, queued(1, had_values=True, alert_key="key")):
        assert not fires_again([waiting])
        assert present_state([waiting], is_open=False).notification.is_over


def test_a_delivery_is_due_at_its_turn_but_not_before_its_commit():
    assert 5 == replace(queued(5), held_s=2).due_s
    assert 7 == replace(queued(5), held_s=7).due_s


def test_another_copy_of_a_delivery_replaces_it_and_its_group_leaves_with_it():
    copy = queued(1)
    backlog = backlog_of(queued(1), copy)
    assert [copy] == [*backlog.heads()]

    backlog.remove(copy.delivery)
    assert {} == backlog.subjects


def test_the_end_of_a_back_off_makes_all_due_in_their_order_and_in_whole_summaries():
    early, late = queued(1), replace(queued(9), max_batch=1, may_overtake=True)
    backlog = backlog_of(early, late)
    backlog.probe_sequence = 9
    backlog.reset_backoff(5)

    assert 1 == early.turn_s
    assert 5 == late.turn_s
    assert early.summary_key == late.summary_key
    assert [early] == [*backlog.heads()]
    assert backlog.rank(early) > backlog.rank(queued(0))


def test_a_refused_match_may_be_overtaken_even_if_it_may_not_be_to_blame():
    backlog = backlog_of(replace(match(1), is_refused=True), match(2))
    backlog.reset_backoff(0)

    assert 2 == len([*backlog.heads()])


def test_only_the_delivery_after_a_failing_one_may_overtake_it_and_is_due_at_once():
    failing, following = queued(1), queued(8)
    backlog = backlog_of(failing, following, queued(9))
    backlog.allow_overtaking(failing, 5)

    assert [failing, following] == [*backlog.heads()]
    assert 5 == following.turn_s


def new_kind(number, **attributes):
    waiting = match(number, **attributes)
    waiting.delivery.notification = replace(waiting.delivery.notification, new_kinds=1)
    return waiting


def test_new_kinds_of_one_group_do_not_wait_for_each_other():
    assert 2 == len([*backlog_of(new_kind(1), new_kind(2)).heads()])


def test_after_a_probe_the_untried_deliveries_before_it_go_first_and_the_newest_of_them_first():
    waiting = [replace(queued(1), has_failed=True), queued(2), queued(3), queued(5)]
    backlog = backlog_of(*waiting)
    backlog.probe_sequence = 4

    assert [3, 2, 1, 5] == [each.delivery.sequence for each in sorted(waiting, key=backlog.rank)]


def test_a_probe_is_the_newest_untried_delivery_of_a_group_without_failures():
    failed = [replace(queued(number, host=host), has_failed=True) for number, host in ((1, "a"), (2, "b"))]
    waiting = [*failed, queued(3, host="c"), queued(4, host="d"), queued(5, host="a")]

    assert [4, 3, 5, 1, 2] == [each.delivery.sequence for each in sorted(waiting, key=backlog_of(*waiting).probe_rank)]


@pytest.mark.parametrize("second", [new_kind(2, host="2"), replace(queued(2, host="2"), is_refused=True)])
def test_a_remembered_order_ends_before_a_new_kind_and_a_refused_delivery(second):
    waiting = [queued(1), second, *[queued(3, host="3")] * 78]
    backlog = backlog_of(*waiting[:3])
    backlog.remember_order(waiting)

    assert [] == backlog.next_ranked()


@pytest.mark.parametrize(("earlier_held_s", "held_s"), [(3, 3), (0, 7)])
def test_a_merged_match_waits_for_a_commit_no_longer_than_the_first_one_that_is_not_stored(earlier_held_s, held_s):
    new = replace(match(2), held_s=7)
    gathered(backlog_of(replace(match(1), held_s=earlier_held_s)), new)

    assert held_s == new.held_s


def test_a_mute_drops_no_firing_behind_a_reminder_and_no_end_behind_another_end():
    assert [] == gathered(backlog_of(queued(1, Occasion.REMINDER)), queued(2))
    assert [] == gathered(backlog_of(queued(1, Occasion.RESOLVED)), queued(2, Occasion.UNWATCHED))


@pytest.mark.parametrize(("first", "is_open"), [(Occasion.FIRING, True), (Occasion.RESOLVED, False)])
def test_a_pager_first_gets_the_end_of_an_alert_that_may_be_open(first, is_open):
    waiting = [queued(1, first), queued(2, Occasion.RESOLVED), queued(3), queued(4, Occasion.RESOLVED)]
    dispatch = present_state(waiting, is_open=is_open)

    assert Occasion.RESOLVED is dispatch.notification.occasion
    assert waiting[: 2 if is_open else 1] == dispatch.settled


def test_the_event_for_past_bursts_keeps_the_id_of_the_first_and_counts_no_ends():
    waiting = [queued(1), queued(2, Occasion.RESOLVED), queued(4), queued(8, Occasion.RESOLVED)]
    event = present_state(waiting, is_open=False).notification

    assert "1" == event.id
    assert 1 + 4 == event.count


def test_a_reminder_that_has_ended_before_its_alert_was_opened_pages_as_a_firing():
    event = present_state([queued(1, Occasion.REMINDER), queued(2, Occasion.RESOLVED)], is_open=False).notification

    assert Occasion.FIRING is event.occasion
    assert 1 == event.count


def test_the_retry_of_an_event_without_an_end_settles_its_firing():
    erased = queued(1, is_unsent=False, had_values=True, alert_key="key")

    assert [erased] == present_state([erased], is_open=True).settled
