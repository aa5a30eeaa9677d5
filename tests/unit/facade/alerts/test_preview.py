"""What a rule finds in the log before it is stored: its firings, its new kinds and its senders. The clock stands."""

import json

import pytest
from msgspec import UNSET

from common import ids
from common.alerts.notifications import FLOOD_KINDS
from common.alerts.rules import WATCH_GRACE_MS
from common.errors import UnavailableError
from common.protocol.log_message import Message
from common.query.protocol.tables import decoded_plan
from common.telemetry.metrics import Timing
from facade.alerts import new_message_kinds_preview, preview, senders_of_absence_rule
from facade.alerts.preview_query_budget import BoundedTables, ExhaustedError
from facade.alerts.senders_of_absence_rule import Senders, WatchFacts
from tests.support.facade import NODES
from tests.support.facades.alert_routes import rule

SECOND, MINUTE, HOUR, DAY = 1_000, 60_000, 3_600_000, 86_400_000  # in milliseconds
NOW = 20_000 * DAY


@pytest.fixture(autouse=True)
def _standing_clock(monkeypatch):
    monkeypatch.setattr(ids, "now_ms", lambda: NOW)
    monkeypatch.setattr(preview, "DAY_MS", 10 * MINUTE)


def match(age_ms, text="failed", **fields):
    return Message(ids.first_id(NOW - age_ms), text, json.dumps(fields))


def ago(age_ms):
    return ids.text_of_ms(NOW - age_ms)


def tables_of(system, watched, most_rows=100, must_end=lambda: False):
    return BoundedTables(system.client, watched, Timing(), must_end, limit_s=600, most_rows=most_rows)


def hosts_of(tables, from_age_ms, to_age_ms):
    plan = decoded_plan(rule(query="| stats count() by host", window="1m").plan)
    return [host for host, _ in tables.rows(plan, NOW - from_age_ms, NOW - to_age_ms)]


def previewed(system, **members):
    return preview.preview(system.client, rule(**members), Timing(), lambda: False)


def senders_of(system, watch_age_ms=0, must_end=lambda: False, **members):
    watch = WatchFacts(NOW - watch_age_ms, set(), {})
    return Senders(system.client, rule(**{"absent": "26h", "by": "host"} | members), watch, Timing(), must_end)


def test_tables_include_the_start_of_their_range_and_share_their_rows(system):
    system.store([match(age, host=str(age)) for age in (4, 3, 2, 1)])
    tables = tables_of(system, rule(), most_rows=3)

    assert hosts_of(tables, 3, 1) == ["2", "3"]
    assert hosts_of(tables, 1, 0) == ["1"]
    with pytest.raises(ExhaustedError):
        hosts_of(tables, 4, 3)


def test_a_table_that_fails_is_exhausted_only_if_its_request_has_ended(system):
    for node in NODES:
        system.transport.kill(node)

    with pytest.raises(ExhaustedError):
        hosts_of(tables_of(system, rule(), must_end=lambda: bool(system.attempts())), 1, 0)
    with pytest.raises(UnavailableError):
        hosts_of(tables_of(system, rule()), 1, 0)


@pytest.mark.parametrize(
    ("members", "is_approximate"),
    [
        ({}, True),
        ({"new": "1h"}, True),
        ({"query": "other"}, False),
        ({"above": 0, "window": "1m"}, False),
        ({"above": 0, "window": "1m", "cooldown": "1s"}, True),
    ],
)
def test_a_preview_is_an_estimate_if_its_firings_depend_on_the_time_of_each_match(system, members, is_approximate):
    system.store([match(0)])

    answer = previewed(system, **members)

    assert answer.notifications == answer.matches == (0 if "query" in members else 1)
    assert answer.is_approximate == is_approximate
    assert answer.warning is UNSET


def test_a_preview_with_a_warning_about_its_limits_is_approximate(system, monkeypatch):
    monkeypatch.setattr(preview, "PREVIEW_S", -1)

    assert previewed(system, new="1h").is_approximate


@pytest.mark.slow
@pytest.mark.parametrize(("cooldown", "ages_ms"), [("1s", [MINUTE, 55 * SECOND]), ("1h", [MINUTE])])
def test_matches_in_different_steps_are_notified_apart_unless_a_cooldown_joins_them(system, cooldown, ages_ms):
    system.store([match(MINUTE), match(55 * SECOND)])

    answer = previewed(system, cooldown=cooldown)

    assert [firing.since for firing in answer.firings] == [*map(ago, ages_ms)]


@pytest.mark.parametrize(
    "members", [{"above": 1}, {"query": "failed | stats count() as n | where n>1"}], ids=["threshold", "table"]
)
def test_a_match_before_the_preview_counts_in_its_first_window_but_not_among_its_matches(system, members):
    system.store([match(11 * MINUTE), match(10 * MINUTE)])

    answer = previewed(system, window="3m", every="1m", **members)

    assert answer.since == ago(10 * MINUTE)
    assert answer.matches == 1
    assert [[*firing.values.values()] for firing in answer.firings] == [[2]]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("members", "worst"),
    [
        ({"above": 0, "every": "30s"}, [{"count": 4}, {"count": 1}]),
        ({"above": 0, "cooldown": "5m"}, [{"count": 2}, {"count": 4}]),
        ({"query": "| stats count() as n | where n>0 | rename n as m"}, [{"m": 4}, {"m": 1}]),
        ({"query": "| stats min(free) as f, count() as n | where NOT f>=9 n>0 n<9"}, [{"f": 6}, {"f": 4}]),
    ],
)
def test_each_firing_has_the_worst_values_of_its_own_windows(system, members, worst):
    ages = [8, 8, 7, 6, 6, 6, 6, 4]
    system.store([match(age * MINUTE - at, free=age) for at, age in enumerate(ages)])

    assert [firing.worst for firing in previewed(system, window="1m", **members).firings] == worst


def test_a_limit_for_each_service_applies_in_each_window_and_takes_no_scan_of_its_own(system):
    query = "| stats count() as n by service, env | sort n desc | limit 1 by service"
    records = [(8, "a"), (8, "a"), (8, "b"), (4, "b")]
    system.store([match(age * MINUTE - at, service="shop", env=env) for at, (age, env) in enumerate(records)])

    assert ["a", "b"] == [firing.group["env"] for firing in previewed(system, query=query, window="1m").firings]
    assert preview._by_window(decoded_plan(rule(query=query, window="1m").plan), NOW, MINUTE)


def test_a_window_that_is_no_multiple_of_its_step_has_only_its_own_matches(system):
    system.store([match(5 * MINUTE - 10 * SECOND), match(5 * MINUTE - 40 * SECOND), match(3 * MINUTE + 20 * SECOND)])

    assert previewed(system, above=1, window="90s", every="1m").notifications == 1
    assert previewed(system, above=2, window="90s", every="1m").notifications == 0


def store_bursts(system, **spans_ms):
    """Store 11 matches of each host. The first comes half a second before a step."""
    ages = {host: [5 * MINUTE + 500 - span * number // 10 for number in range(11)] for host, span in spans_ms.items()}
    system.store([match(age_ms, host=host) for host in ages for age_ms in ages[host]])


def test_a_burst_within_its_window_is_previewed_wherever_the_steps_fall(system):
    store_bursts(system, within=19_999, beyond=20_000)

    [firing] = previewed(system, above=10, window="20s", by="host").firings

    assert firing.group == {"host": "within"}
    assert firing.values == {"count": 11}


def test_a_preview_says_so_if_it_cannot_read_the_exact_times(system, monkeypatch):
    store_bursts(system, within=19_000)
    monkeypatch.setattr(preview, "MOST_ROWS", 12)

    answer = previewed(system, above=10, window="20s")

    assert answer.is_approximate
    assert "may miss bursts" in answer.warning


def test_an_absence_is_found_between_matches_of_different_ranges(system):
    system.store([match(minutes * MINUTE) for minutes in (11, 9, 8, 3, 1)])

    [firing] = previewed(system, absent="2m").firings

    assert firing.since == ago(6 * MINUTE)
    assert firing.until == ago(3 * MINUTE)


@pytest.mark.slow
def test_a_table_fires_for_windows_without_matches(system):
    system.store([match(minutes * MINUTE) for minutes in (12, 10, 8, 2)])

    [firing] = previewed(system, query="failed | stats count() as n | where n=0", window="2m").firings

    assert firing.since == ago(4 * MINUTE)
    assert firing.until == ago(0)


def replayed(system, **members):
    """The new kinds of the last 230 minutes."""
    watched = rule(query="", new="1h", **members)
    return new_message_kinds_preview.replay(tables_of(system, watched), watched, NOW - 230 * MINUTE, NOW)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("minutes", "fired", "matches"),
    [([230], [230], 1), ([280, 229], [], 1), ([229, 180, 130], [229], 3), ([229, 30], [229, 30], 2), ([0], [], 0)],
)
def test_a_kind_is_new_if_it_has_stayed_away_since_its_last_match(system, minutes, fired, matches):
    system.store([match(age * MINUTE) for age in minutes])

    replay = replayed(system)

    assert [firing.from_ms for firing in replay.firings.get((), [])] == [NOW - age * MINUTE for age in fired]
    assert replay.matches == matches
    assert replay.warning == ""


def test_kinds_that_arrive_together_fire_in_their_groups_at_the_time_of_the_first(system):
    system.store([match(MINUTE - number, host=str(number)) for number in range(FLOOD_KINDS)])

    fired = replayed(system, by="host").firings

    assert fired.keys() == {(str(number),) for number in range(FLOOD_KINDS)}
    assert {firing.from_ms for [firing] in fired.values()} == {NOW - MINUTE}


@pytest.mark.parametrize(("members", "notifications"), [({}, 2), ({"cooldown": "5m"}, 1)])
def test_kinds_that_arrive_together_in_one_group_are_merged_only_by_a_cooldown(system, members, notifications):
    system.store([match(MINUTE), match(MINUTE - 1, "the backup of the disk has failed")])

    assert previewed(system, new="10m", **members).notifications == notifications


def test_a_replay_without_time_stops_and_says_so_once(system, monkeypatch):
    monkeypatch.setattr(new_message_kinds_preview, "COMPARING_S", -1)
    system.store([match(2 * MINUTE), match(MINUTE, "disk full")])

    replay = replayed(system)

    assert not replay.firings
    assert ago(2 * MINUTE) in replay.warning
    assert ago(MINUTE) not in replay.warning


def test_a_sender_is_watched_from_the_start_of_the_grace_period_and_overdue_after_the_absence(system):
    ages = {"due": 26 * HOUR, "first": 26 * HOUR + WATCH_GRACE_MS, "before": 26 * HOUR + WATCH_GRACE_MS + 1}
    system.store([match(age, host=host) for host, age in ages.items()])

    survey = senders_of(system).survey()

    assert [sender.group["host"] for sender in survey.watched.groups] == ["first", "due"]
    assert [sender.is_overdue for sender in survey.watched.groups] == [True, False]
    assert [sender.group["host"] for sender in survey.stopped.groups] == ["before"]


def test_a_job_without_groups_is_watched_even_if_its_last_match_precedes_the_watch(system):
    system.store([match(8 * DAY)])

    assert senders_of(system, watch_age_ms=-DAY, by=None).survey().watched.count == 1


@pytest.mark.slow
def test_a_group_that_is_not_watched_has_stopped_only_when_it_is_overdue(system):
    system.store([match(50 * DAY, host="quiet"), match(101 * DAY)])

    stopped = senders_of(system, absent="100d").stopped()

    assert stopped.last_ms == {(None,): NOW - 101 * DAY}
    assert "host=(none)" in stopped.warning
    assert "more" not in stopped.warning
    assert "search" not in stopped.warning


@pytest.mark.parametrize(
    ("others_age_ms", "caveat"), [(100 * HOUR, "searched for a return"), (280 * HOUR, "cut short")]
)
def test_a_search_that_ends_early_names_the_groups_that_it_has_found(system, monkeypatch, others_age_ms, caveat):
    monkeypatch.setattr(senders_of_absence_rule, "MOST_ROWS", 2)
    system.store([match(127 * HOUR, host="dead"), *(match(others_age_ms + n, host=str(n)) for n in range(3))])

    stopped = senders_of(system, watch_age_ms=100 * HOUR).stopped()

    assert stopped.last_ms.keys() == {("dead",)}
    assert "host=dead" in stopped.warning
    assert caveat in stopped.warning


@pytest.mark.parametrize(
    ("watch_age_ms", "match_age_ms", "is_warned"),
    [
        (0, 26 * HOUR, False),
        (0, 26 * HOUR + 1, True),
        (26 * HOUR + WATCH_GRACE_MS, 27 * HOUR, True),
        (26 * HOUR + WATCH_GRACE_MS + 1, 27 * HOUR, False),
        (26 * HOUR + MINUTE, 26 * HOUR + SECOND, False),
    ],
)
def test_an_overdue_job_is_a_warning_only_until_its_rule_could_fire(system, watch_age_ms, match_age_ms, is_warned):
    system.store([match(match_age_ms)])

    assert bool(senders_of(system, watch_age_ms, by=None).stopped().warning) == is_warned


def test_a_search_for_a_job_says_that_it_was_cut_short(system):
    assert "cut short" in senders_of(system, must_end=lambda: True, by=None).stopped().warning
