"""A failure counts once, although it may be an event, a log of the SDK and a line. The list can be sorted."""

import pytest

from common.query.error_tracking import sentry_fields as names
from tests.support.facades.logged_copies import HOUR_S, KIND, TEMPLATE, TRACE, Shop

SDK_LOG = {names.SDK: "sentry.node 9", names.ENVIRONMENT: "production", names.RELEASE: "1.0"}


@pytest.fixture
def shop(system, http):
    return Shop(system, http)


@pytest.fixture
def page(http):
    return lambda **params: http.simulate_get("/v1/error", params={"kind": KIND, "service": "shop", **params}).json


def older_ones(page, occurrence):
    """Return the occurrences that Older leads through."""
    visited = []
    while occurrence["older"]:
        occurrence = page(at=occurrence["older"])["occurrence"]
        visited.append(occurrence)
    return visited


def word(number):
    return "".join("bcdfghklmnprstvz"[(number >> shift) & 15] + "a" for shift in (0, 4, 8))


def bug(number):
    return f"TypeError: no cart\n    at {word(number)} (/app/cart.js:3:43)"


@pytest.mark.sampled
@pytest.mark.parametrize(("pause_s", "has_sdk_logs"), [(0.01, True), (7, False), (HOUR_S, False), (HOUR_S, True)])
def test_a_crash_that_is_sent_and_logged_counts_once(shop, page, has_sdk_logs, pause_s):
    """A page reads two neighbours on each side, so it cannot see all of four crashes."""
    for number in range(4):
        at_s = -8 * HOUR_S + number * pause_s
        shop.crash(at_s)
        if has_sdk_logs:
            shop.log(at_s + 0.001, **SDK_LOG)

    (row,) = shop.rows()
    whole = page()
    assert row["occurrences"] == sum(row["occurrence_trend"]) == 4
    assert row["messages"] == whole["messages"] == (12 if has_sdk_logs else 8)
    for shown in (whole, page(environment="production")):
        assert shown["occurrences"] == sum(shown["trend"]["occurrences"]) == 4
        assert [value["occurrences"] for value in shown["releases"] + shown["environments"]] == [4, 4]
        assert "Occurrences: 4," in shown["markdown"]
    visited = [whole["occurrence"], *older_ones(page, whole["occurrence"])]
    visited_ids = [occurrence["message"]["id"] for occurrence in visited]
    assert len(visited) == 4
    assert [occurrence["newer"] for occurrence in visited] == [None, *visited_ids[:-1]]


@pytest.mark.parametrize("has_mark", [False, True])
def test_the_trend_of_a_row_does_not_rise_where_failures_have_more_copies(shop, has_mark):
    if has_mark:
        shop.mark("ignored", kind="another error")
    for number in range(3):
        shop.crash(-5 * HOUR_S + number / 100)
        shop.log(-HOUR_S + number / 100, service="billing")

    (row,) = shop.rows()
    assert sum(row["trend"]) == 9
    assert [count for count in row["occurrence_trend"] if count] == [3, 3]


def test_sampled_events_do_not_absorb_the_other_lines(shop, page):
    for number in range(250):
        shop.log(-HOUR_S + 10 * number)
        if number % 25 == 0:
            shop.send(-HOUR_S + 10 * number)

    assert shop.rows()[0]["occurrences"] == page()["occurrences"] == 250


@pytest.mark.sampled
@pytest.mark.parametrize("has_mark", [False, True])
@pytest.mark.parametrize(("lost_events", "lost_lines"), [({0, 17}, ()), ((), {30, 49}), ({5, 17}, {30})])
def test_a_row_and_its_page_agree_if_some_messages_are_lost(shop, page, has_mark, lost_events, lost_lines):
    if has_mark:
        shop.mark("ignored", kind="another error")
    for number in range(50):
        if number not in lost_events:
            shop.send(-9 * HOUR_S + number * 200)
        if number not in lost_lines:
            shop.log(-9 * HOUR_S + number * 200 + 1)

    (row,) = shop.rows()
    assert row["occurrences"] == sum(row["occurrence_trend"]) == page()["occurrences"]
    assert row["occurrences"] >= 50 - min(len(lost_events), len(lost_lines))
    assert row["occurrences"] <= 50


def test_events_in_a_gap_of_the_log_are_further_failures(shop, page):
    for number in range(10):
        shop.log(-9 * HOUR_S + number)
        shop.send(-5 * HOUR_S + number)
        shop.log(-HOUR_S + number)

    assert shop.rows()[0]["occurrences"] == page()["occurrences"] == 30


def test_a_copy_in_the_next_step_counts_with_its_event(shop, page):
    shop.send(-50)
    shop.log(-20)
    shop.log(-10)

    trend = page()["trend"]
    assert trend["step_s"] < 30
    assert sum(trend["occurrences"]) == shop.rows()[0]["occurrences"] == 2


@pytest.mark.slow
def test_events_and_lines_at_different_times_are_different_failures(shop, page):
    for hour in (-9, -5, -1):
        shop.send(hour * HOUR_S)
    shop.log(-7 * HOUR_S)
    shop.log(-3 * HOUR_S)
    shop.log(-HOUR_S + 1)

    shown = page()
    assert shop.rows()[0]["occurrences"] == shown["occurrences"] == 5
    assert len(older_ones(page, shown["occurrence"])) == 4


def test_a_line_is_not_a_copy_of_an_event_in_another_environment(shop, page):
    shop.send(-60)
    shop.log(-59, env="staging")

    shown = page()
    assert shop.rows()[0]["occurrences"] == shown["occurrences"] == 2
    assert len(older_ones(page, shown["occurrence"])) == 1


def test_the_neighbours_of_a_copy_are_other_failures(shop, page, http):
    for at_s in (-30, -20, -10):
        shop.crash(at_s)
    first, _, event, copy, last, _ = (message["id"] for message in http.simulate_get("/v1/messages").json["messages"])

    occurrence = page(at=copy)["occurrence"]
    assert (occurrence["older"], occurrence["newer"]) == (first, last)
    assert occurrence["copy_of"] == event
    assert "copy_of" not in page(at=event)["occurrence"]


def test_a_copy_with_another_kind_counts_once_also_beside_a_mark(shop):
    for at_s in (-3 * HOUR_S, -HOUR_S):
        shop.fail_to_sync(at_s, "night shift", "ERROR shop.sync ")
        shop.crash(at_s, environment="staging")
    shop.crash(-60)
    assert {row["kind"]: row["occurrences"] for row in shop.rows()} == {TEMPLATE: 2, KIND: 3}

    shop.mark("ignored", environment="staging")
    assert {row["kind"]: row["occurrences"] for row in shop.rows()} == {TEMPLATE: 2, KIND: 1}
    assert [row["occurrences"] for row in shop.rows("hidden")] == [2]
    assert [row["occurrences"] for row in shop.rows("off")] == [3, 2]


def test_each_page_has_the_number_of_its_row_if_copies_have_another_kind(shop, page):
    for number in range(3):
        shop.log(-5 * HOUR_S + number, "ERROR shop.sync cannot sync the group night shift")
    shop.fail_to_sync(-HOUR_S, "night shift", "ERROR shop.sync ")
    for number in range(20):  # The SDK has sampled these away.
        shop.log(-HOUR_S + 1 + number, "ERROR shop.sync cannot sync the group night shift")

    rows = shop.rows()
    assert [row["occurrences"] for row in rows] == [21, 3]
    assert [page(kind=row["kind"])["occurrences"] for row in rows] == [21, 3]


def test_changes_list_no_copies_that_have_another_kind(shop, http):
    for hour in range(-30, 0):
        shop.log(hour * HOUR_S, "all is well", level="info")
    for number in range(7):
        shop.fail_to_sync(-600 + number, "night shift", "ERROR shop.sync ")

    (change,) = http.simulate_get("/v1/changes").json["changes"]
    assert (change["kind"], change["summary"], change["also"]) == (TEMPLATE, "7 times", [])


def test_changes_count_failures(shop, http):
    for hour in range(-30, 0):
        shop.log(hour * HOUR_S, "all is well", level="info")
    for number in range(7):
        shop.crash(-600 + number)

    (change,) = http.simulate_get("/v1/changes").json["changes"]
    assert (change["messages"], change["occurrences"], change["summary"]) == (14, 7, "7 times")


@pytest.mark.parametrize(("sort", "leader"), [("occurrences", 0), ("users", 1), ("new", 2), ("last", 3)])
def test_the_list_is_sorted_and_keeps_the_first_row_of_every_order(shop, sort, leader):
    for number in range(10, 40):
        shop.log(-900, bug(number), user="ann")
        shop.log(-800, bug(number))
    for at_s in range(-990, -985):
        shop.log(at_s, bug(0))
    for user in ("ann", "bob"):
        shop.log(-990, bug(1), user=user)
    shop.log(-500, bug(2))
    shop.log(-990, bug(3))
    shop.log(-1, bug(3))

    kinds = [row["kind"] for row in shop.rows(sort=sort, top=10)]
    assert len(kinds) == 10
    assert word(leader) in kinds[0]
    assert all(word(number) in str(kinds) for number in range(4))


def test_users_count_once_in_a_merged_row_and_not_where_it_is_hidden(shop):
    for queue, user in zip(("red", "blue", "green", "pink", "gray"), ("ann", "bob", "ann", "eve", "ann"), strict=True):
        shop.log(-60, f"the queue {queue} is much too long", user=user)
    shop.log(-60, TRACE, user="ann", env="production")
    shop.log(-60, TRACE, user="tester", env="staging")
    shop.log(-60, bug(0))
    assert [row["users"] for row in shop.rows(sort="users")] == [3, 2, None]

    shop.mark("ignored", environment="staging")
    assert [row["users"] for row in shop.rows(sort="users")] == [3, 1, None]


def test_the_users_of_a_route_that_is_ignored_do_not_count(shop):
    for user, fields in (("ann", {"route": "/pay"}), ("bob", {}), ("robot", {"route": "/cart"})):
        shop.log(-60, user=user, **fields)
    shop.mark("ignored", only={"route": "/cart"})

    assert [row["users"] for row in shop.rows(sort="users")] == [2]
    assert [row["users"] for row in shop.rows("hidden", sort="users")] == [1]


def test_a_sort_that_needs_marks_says_so(http):
    response = http.simulate_get("/v1/patterns", params={"by": "kind", "sort": "users"})
    assert response.status_code == 400
    assert "marks=open" in response.text
