"""Which notifications follow from the state of a condition, and from what receivers were told."""

import pytest
from msgspec.structs import replace

from common.alerts.notifications import Occasion
from common.alerts.rules import Retirement
from nodes.alerts.conditions import any_match, burst_state_machine, notification_builder
from nodes.alerts.conditions.burst_state_machine import BurstEvent, FiringWindow
from nodes.alerts.conditions.notification_builder import RuleNotifier
from nodes.alerts.conditions.state import ConditionState, GroupState, MatchRange, sources
from nodes.alerts.conditions.tracing_rows_to_messages import Row
from tests.unit.nodes.alerts.conditions.rules import DB, MINUTE, START, WEB, condition, rule_of, tally

ABSENT = rule_of(absent_ms=MINUTE, remind_ms=5 * MINUTE)


def notifier_of(watcher, now_ms=START, told=(), known=(), *, is_settled=True):
    last = {(watcher.rule.by, notification.group): notification for notification in told}
    return RuleNotifier(watcher, last, set(known).__contains__, now_ms, is_settled=is_settled)


def due(watcher, *arguments, **options):
    return [*notifier_of(watcher, *arguments, **options).due()]


def counts(notifications):
    return {notification.group: notification.count for notification in notifications}


def silent(rule=ABSENT):
    """A condition in which DB fires."""
    watcher = condition(rule)
    watcher.groups[DB] = GroupState(DB, is_firing=True, since_ms=START - MINUTE, sources=("a",))
    return watcher


def test_a_cooldown_gathers_the_matches_of_its_group_and_holds_no_other():
    watcher = condition(rule_of(cooldown_ms=MINUTE))
    watcher.observe([tally(DB, START)])
    assert {DB: 1} == counts(due(watcher))

    watcher.observe([tally(DB, START + 5, messages=2), tally(DB, START + 1, messages=3), tally(WEB, START)])
    assert {WEB: 1} == counts(due(watcher, START + MINUTE - 1))
    (gathered,) = due(watcher, START + MINUTE)
    assert 5 == gathered.count
    assert START + 1 == gathered.from_ms
    assert START + 6 == gathered.to_ms


@pytest.mark.parametrize("cause", ["clock set back", "retirement"])
def test_a_cooldown_ends_early(cause):
    watcher = condition(rule_of(cooldown_ms=MINUTE))
    watcher.observe([tally(DB, START)])
    due(watcher)
    watcher.observe([tally(DB, START + 1)])
    if cause == "retirement":
        watcher.retire(Retirement("r", "1", "", DB, "2", at_ms=START))

    assert {DB: 1} == counts(due(watcher, START if cause == "retirement" else START - MINUTE))


def test_a_successor_does_not_repeat_a_notification_and_keeps_no_idle_group():
    first, successor = condition(rule_of()), condition(rule_of())
    for watcher in (first, successor):
        watcher.observe([tally(DB, START)])
    (sent,) = due(first)

    assert [] == due(successor, START + MINUTE, known=[sent.id])
    assert {} == successor.groups


def test_the_groups_beyond_the_limit_are_reported_together(monkeypatch):
    monkeypatch.setattr(any_match, "GROUPS", 1)
    watcher = condition(rule_of())
    watcher.observe([tally(group, START) for group in (DB, WEB, ("mail",), DB)])

    assert {DB: 2, (): 2} == counts(due(watcher))


def test_a_reminder_is_due_after_its_time_and_has_a_new_id():
    watcher = silent()
    (firing,) = due(watcher)
    assert [] == due(watcher, START + 5 * MINUTE - 1, [firing])
    assert [] == due(silent(replace(ABSENT, remind_ms=0)), START + 5 * MINUTE, [firing])

    (first,) = due(watcher, START + 5 * MINUTE, [firing])
    (second,) = due(watcher, START + 10 * MINUTE, [first])
    assert Occasion.REMINDER is first.occasion
    assert 3 == len({firing.id, first.id, second.id})


def test_a_state_that_changes_back_gets_a_new_id():
    (earlier,) = due(silent())
    (again,) = due(silent(), known=[earlier.id])

    assert earlier.id != again.id


def test_a_condition_that_has_not_caught_up_changes_no_state():
    (firing,) = due(silent())
    watcher = silent()
    assert [] == due(watcher, is_settled=False)

    watcher.groups[DB].is_firing = False
    assert [] == due(watcher, START, [firing], is_settled=False)
    assert [Occasion.RESOLVED] == [end.occasion for end in due(watcher, START, [firing])]


def test_a_group_is_unwatched_if_the_settled_rule_lacks_it_or_reads_other_topics():
    (firing,) = due(silent())

    assert [] == notifier_of(condition(ABSENT), told=[firing], is_settled=False).unwatched
    assert [(("host",), DB)] == notifier_of(condition(ABSENT), told=[firing]).unwatched
    assert [(("host",), DB)] == notifier_of(silent(replace(ABSENT, topics=("audit",))), told=[firing]).unwatched


def test_a_silence_that_has_ended_unreported_fires_and_resolves_at_once():
    watcher = condition(ABSENT)
    watcher.groups[DB] = GroupState(DB)
    watcher.groups[DB].gather_event(MatchRange(0, (), START - MINUTE, START), START - MINUTE)
    firing, end = due(watcher)

    assert firing.is_over
    assert Occasion.RESOLVED is end.occasion


def test_a_respelled_group_ends_under_the_name_that_receivers_know():
    (firing,) = due(silent())
    watcher = condition(ABSENT)
    watcher.groups[WEB] = GroupState(WEB, told_as=DB)
    (end,) = due(watcher, START, [firing])

    assert DB == end.group
    assert ("a",) == end.sources
    assert () == watcher.groups[WEB].told_as


@pytest.mark.parametrize(
    ("change", "expected"), [({"topics": ("audit",)}, {DB: 1, WEB: 2}), ({"by": ("site",)}, {(): 3})], ids=str
)
def test_an_edit_reports_the_waiting_matches_and_without_values_if_the_grouping_changes(change, expected):
    watcher = condition(rule_of())
    watcher.observe([tally(DB, START), tally(WEB, START, messages=2)])
    closing = due(condition(rule_of(**change), watcher.stored()))

    assert expected == counts(closing)
    assert {None} == {notification.topics for notification in closing}


@pytest.mark.parametrize(
    ("change", "kept_sources"),
    [({"delay_ms": 1}, [("a",)]), ({"topics": ("audit",)}, [()]), ({"by": ("site",)}, []), ({"absent_ms": 0}, [])],
    ids=str,
)
def test_an_edit_keeps_groups_of_the_same_kind_and_grouping_and_sources_of_the_same_topics(change, kept_sources):
    edited = condition(replace(ABSENT, **change), silent().stored())

    assert kept_sources == [group.sources for group in edited.groups.values() if group.is_firing]


def test_the_matches_of_an_erased_group_are_reported_without_its_values():
    watcher = condition(rule_of())
    watcher.observe([tally(DB, START, messages=2), tally(WEB, START)])
    notification_builder.forget(watcher, {DB}, START)

    assert {(): 2, WEB: 1} == counts(due(watcher))


def test_a_group_keeps_its_two_latest_sources():
    group = GroupState(DB)
    group.add_sources(("a", "b"))
    group.add_sources(("c", "c"))

    assert [(DB, "b"), (DB, "c")] == [*sources([group])]


def test_a_group_that_fires_again_within_its_cooldown_is_announced_when_that_ends():
    watcher = silent(replace(ABSENT, cooldown_ms=MINUTE))
    watcher.groups[DB].fired_ms = START

    assert [] == due(watcher, START + MINUTE - 1)
    assert [Occasion.FIRING] == [made.occasion for made in due(watcher, START + MINUTE)]


def test_an_end_waits_while_a_cooldown_holds_a_later_silence_of_its_group():
    (firing,) = due(silent())
    watcher = condition(replace(ABSENT, cooldown_ms=MINUTE))
    watcher.groups[DB] = GroupState(DB, fired_ms=START)
    watcher.groups[DB].gather_event(MatchRange(0, (), START, START + 1), START)

    assert [] == due(watcher, START + 1, [firing])
    assert ["firing", "resolved"] == [made.occasion for made in due(watcher, START + MINUTE, [firing])]


def test_a_group_is_unwatched_if_its_values_are_those_of_other_dimensions():
    (firing,) = due(silent())
    told = {(("site",), DB): firing}

    assert [*told] == RuleNotifier(silent(), told, set().__contains__, START, is_settled=True).unwatched


def test_an_erasure_removes_only_the_texts_and_the_lines_of_its_messages():
    watcher = silent()
    group = watcher.groups[DB]
    group.values, group.text_sources = (("a", "erased text"), ("b", "kept text")), (("a", "erased"), ("b", "kept"))
    group.latest = MatchRange(2, ("kept", "erased"), START, START + 1)
    watcher.state.closing = due(watcher)
    notification_builder.forget_texts(watcher, {"erased"})

    assert (("b", "kept text"),) == group.values == watcher.state.closing[0].values
    assert ("kept",) == group.latest.ids


def test_a_notification_has_only_the_lines_of_its_own_matches_and_the_sources_of_its_group():
    watcher = condition(rule_of(cooldown_ms=MINUTE))
    watcher.observe([tally(DB, START)])
    due(watcher)
    watcher.observe(later := [tally(DB, START + 1), tally(DB, START + 2), tally((), START)])
    of_group, of_rule = due(watcher, START + MINUTE)

    assert (*later[0].ids, *later[1].ids) == of_group.ids == of_group.sources
    assert () == of_rule.sources
    assert not of_group.is_over


def test_the_last_notifications_of_an_edit_are_made_once_and_at_the_present_time():
    watcher = condition(rule_of())
    watcher.observe([tally(DB, START)])
    edited = condition(rule_of(by=("site",)), watcher.stored())
    assert not edited.stored().has_reported_all

    assert [START + MINUTE] == [made.made_ms for made in due(edited, START + MINUTE, is_settled=False)]
    assert edited.state.has_dropped
    assert [] == due(edited)
    assert not edited.state.has_dropped


def test_only_an_any_match_rule_can_have_reported_all():
    assert ConditionState().has_reported_all
    assert not condition(ABSENT).stored().has_reported_all


def test_every_kind_of_notification_has_an_id_of_32_characters():
    watcher = silent()
    (firing,) = due(watcher)
    made = [firing, *due(watcher, START + 5 * MINUTE, [firing]), *due(watcher, known=[firing.id])]
    watcher.groups[DB].is_firing = False
    made += due(watcher, START, [firing])

    assert [32] * 4 == [len(each.id) for each in made]


def test_a_silence_is_reported_from_its_start_and_an_end_without_matches_from_its_firing():
    watcher = silent()
    (firing,) = due(watcher)
    assert START - MINUTE == firing.from_ms
    assert not firing.is_over

    watcher.groups[DB].is_firing, watcher.groups[DB].sources = False, ("newer",)
    (end,) = due(watcher, START + MINUTE, [firing])
    assert START == end.from_ms
    assert START + MINUTE + 1 == end.to_ms
    assert ("newer",) == end.sources
    assert not end.is_over


def ended(to_ms=START + 1):
    """A condition in which DB has ended with three matches."""
    watcher = condition(ABSENT)
    watcher.groups[DB] = GroupState(DB, ending=MatchRange(3, (), to_ms - 1, to_ms))
    return watcher


def test_a_condition_that_has_not_caught_up_sends_an_end_only_if_that_is_new():
    (firing,) = due(silent())
    (end,) = due(ended(), START, [firing], is_settled=False)

    assert 3 == end.count
    assert [] == due(ended(), START, [firing], [end.id], is_settled=False)


def test_an_end_from_before_its_firing_has_another_id_than_the_earlier_end():
    (firing,) = due(silent())
    (end,) = due(ended(), START, [firing])
    (outdated,) = due(ended(firing.from_ms), START, [firing])

    assert end.id != outdated.id


def test_an_end_that_nobody_needs_is_dropped_and_an_expired_cooldown_frees_its_group():
    watcher, matches = ended(), condition(rule_of(cooldown_ms=MINUTE))
    matches.groups[DB] = GroupState(DB, fired_ms=START)

    assert [] == due(watcher) == due(matches, START + MINUTE)
    assert watcher.groups[DB].ending is None
    assert {} == matches.groups


def test_a_group_is_unwatched_if_it_has_fired_for_another_kind_of_condition():
    (firing,) = due(silent())
    of_threshold = replace(firing, kind=rule_of(above=0, window_ms=MINUTE).kind)

    assert [(("host",), DB)] == notifier_of(silent(), told=[of_threshold]).unwatched


def test_an_end_waits_until_its_burst_is_counted():
    (firing,) = due(silent())
    watcher = condition(ABSENT)
    watcher.groups[DB] = GroupState(DB, unfinished=[(START, START + MINUTE)])

    assert [] == due(watcher, START, [firing])


def test_the_end_of_a_threshold_does_not_wait_for_the_windows_that_a_cooldown_holds():
    rule = rule_of(above=0, window_ms=MINUTE, cooldown_ms=MINUTE)
    (firing,) = due(silent(rule))
    watcher = condition(rule)
    watcher.groups[DB] = GroupState(DB, fired_ms=START, ending=MatchRange(9, (), START, START + 1))
    watcher.groups[DB].gather_event(MatchRange(4, (), START, START + 1), START)

    assert {DB: 9} == counts(due(watcher, START + 1, [firing], is_settled=False))


def test_the_last_match_of_a_window_is_watched_for_erasure_only_while_its_group_fires():
    group = GroupState(DB, latest=MatchRange(2, ("first", "last"), START, START + 1))

    assert [] == [*sources([group])]
    assert [((), "last")] == [*sources([replace(group, is_firing=True)])]


def test_an_erasure_spares_a_firing_group_without_a_window_and_the_waiting_notifications_of_others():
    watcher = silent()
    watcher.state.closing = due(watcher)
    notification_builder.forget_texts(watcher, {"erased"})
    notification_builder.forget(watcher, {WEB}, START)

    assert watcher.groups[DB].is_firing
    assert [DB] == [waiting.group for waiting in watcher.state.closing]


def mark_all_windows_as_queried(watcher):
    watcher._stale_steps.begin_query()
    watcher._stale_steps.remove((START, START + 60 * MINUTE))


def bursting(rule, *minutes):
    """A condition in which DB has fired in the windows of these minutes, each of which has begun a burst."""
    watcher = condition(rule)
    group = watcher.groups[DB] = GroupState(DB)
    for minute in minutes:
        if group.is_firing:
            burst_state_machine.end_burst(group)
        steps = START + minute * MINUTE, START + (minute + 1) * MINUTE
        burst_state_machine.add_window(group, rule, FiringWindow(steps, steps, Row(1, (), ())), BurstEvent.FIRES)
    return watcher


@pytest.mark.parametrize(("every_ms", "minutes", "firings"), [(MINUTE, [3], 0), (MINUTE, [0, 3], 1), (0, [3], 1)])
def test_a_burst_that_the_other_side_of_a_split_has_announced_does_not_fire_again(every_ms, minutes, firings):
    """A second burst does, and so does each window of a plain threshold."""
    rule = rule_of(above=0, window_ms=MINUTE + every_ms, every_ms=every_ms)
    told = due(bursting(rule, 0))
    watcher = bursting(rule, *minutes)
    mark_all_windows_as_queried(watcher)

    assert firings == len(due(watcher, told=told))


@pytest.mark.parametrize(("gap_fires", "firings"), [(True, 0), (False, 1)])
def test_what_looks_like_a_second_burst_waits_until_the_window_before_it_is_queried(gap_fires, firings):
    rule = rule_of(above=0, window_ms=2 * MINUTE, every_ms=MINUTE)
    told = due(bursting(rule, 0))
    watcher = bursting(rule, 0, 2)
    gap = START + MINUTE, START + 2 * MINUTE

    assert not due(watcher, told=told)

    mark_all_windows_as_queried(watcher)
    if gap_fires:
        window = FiringWindow(gap, gap, Row(1, (), ()))
        burst_state_machine.add_window(watcher.groups[DB], rule, window, BurstEvent.FIRES)
    assert firings == len(due(watcher, told=told))
