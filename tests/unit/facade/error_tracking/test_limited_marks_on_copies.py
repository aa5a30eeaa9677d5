"""A limited mark covers a crash with its logged copy, and no other crash. Open and hidden add up."""

import itertools
import random
from unittest.mock import Mock

import pytest

from common import ids
from common.error_tracking import messages_of_one_failure
from common.error_tracking.marks import limited_lines
from common.query.error_tracking import sentry_fields as names
from tests.support.facades.logged_copies import HOUR_S, TEMPLATE, TRACE, Shop

CHECKOUT = {"route": "/checkout"}


@pytest.fixture
def shop(system, http):
    return Shop(system, http)


def crash(shop, at_s, path, *, sent=True, logged=True, node="node-7", container="", clue="", proxy=""):
    """Store the messages of one crash. `clue` is what its line shares with its event. A `proxy` logs the request."""
    caller = path.split("/")[1] if clue == "caller" else "handle"
    stack = f"{TRACE}\n    at {caller} (/app/views.js:9:1)"
    trace_id = f"{round(-1_000 * at_s):032x}"
    if sent:
        event = {
            names.PLATFORM: "node",
            names.FRAME: "cart.js:total",
            names.STACKTRACE: stack,
            names.TRACE_ID: trace_id,
        }
        request = {names.REQUEST_METHOD: "GET", names.REQUEST_URL: f"https://shop.example{path}"}
        route = "/cart/<article>" if path.startswith("/cart/") else path
        shop.send(
            at_s, **event, **request, **{names.TRANSACTION: route, names.HOST: container or f"container-on-{node}"}
        )
    if logged:
        fields = {"trace": {"trace_id": trace_id}, "other tracer": {"trace_id": f"f{trace_id[1:]}"}}.get(clue, {})
        heading = f"Exception on {path} [GET]\n" if clue == "heading" else ""
        shop.log(at_s + 0.25, heading + stack, host=node, truth=path, **fields)
    if proxy:
        served = {"method": "GET", "path": path, "status": 500, "host": proxy}
        shop.log(at_s + 0.3, f'"GET {path} HTTP/1.1" 500', level="info", **served)


def open_and_hidden(shop, member="occurrences", **params):
    return [sum(row[member] for row in shop.rows(marks, **params)) for marks in ("open", "hidden")]


def assert_that_queries_find_what_rows_count(shop):
    for marks in ("open", "hidden"):
        for row in shop.rows(marks):
            assert shop.found(row["query"]) == row["messages"], row["query"]


@pytest.mark.parametrize(
    ("clue", "hidden_messages"), [("", 7), ("other tracer", 7), ("trace", 14), ("caller", 14), ("heading", 14)]
)
def test_a_line_is_hidden_only_if_it_is_certainly_of_the_ignored_route(shop, clue, hidden_messages):
    for number in range(13):
        crash(shop, -100 + number / 10, "/checkout" if number % 3 == 1 else "/cart/tea", clue=clue)
    shop.mark("ignored", only=CHECKOUT)
    assert open_and_hidden(shop) == [9, 4]

    for number in range(9):
        crash(shop, -50 + number / 10, "/cart/tea" if number % 3 else "/checkout", sent=not number % 3, clue=clue)
    assert open_and_hidden(shop) == [15, 7]
    assert open_and_hidden(shop, "messages") == [38 - hidden_messages, hidden_messages]
    assert open_and_hidden(shop, q="truth=/cart/tea") == [15, 0]
    assert_that_queries_find_what_rows_count(shop)


@pytest.mark.parametrize("clue", ["trace", "caller", "heading"])
def test_a_line_never_follows_an_event_that_it_contradicts(shop, http, clue):
    crash(shop, -60, "/checkout", logged=False, clue=clue)
    crash(shop, -60.1, "/cart/tea", sent=False, clue=clue)
    shop.mark("ignored", only=CHECKOUT)

    assert open_and_hidden(shop) == open_and_hidden(shop, "messages") == [1, 1]
    (row,) = shop.rows()
    page = http.simulate_get("/v1/error", params={"at": row["example"]["id"]}).json
    assert (page["state"], page["occurrences"]) == ("open", 2)
    assert "copy_of" not in page["occurrence"]


def test_a_path_tells_the_route_although_the_sdk_also_sends_its_log(shop):
    for number in range(8):
        path = "/checkout" if number % 2 else "/cart/tea"
        crash(shop, -60 + number, path, sent=number < 2, clue="heading")
        shop.log(-60 + number, f"Exception on {path} [GET]\n{TRACE}", **{names.SDK: "sentry.python.flask 3.1.0"})
    shop.mark("ignored", only=CHECKOUT)

    assert open_and_hidden(shop) == [4, 4]
    assert open_and_hidden(shop, "messages") == [9, 9]


def test_uncertain_lines_are_hidden_once_every_route_is(shop):
    for number in range(4):
        crash(shop, -60 + number, "/checkout" if number % 2 else "/cart/tea", proxy="node-1")
    shop.mark("ignored", only=CHECKOUT)
    assert open_and_hidden(shop) == [2, 2]

    shop.mark("resolved", only={"route": "/cart/*"})
    assert open_and_hidden(shop, "messages") == [0, 12]


@pytest.mark.parametrize("name", ["node-7", "container-on-node-7"])
def test_a_host_may_have_two_names(shop, http, name):
    for number in range(5):
        crash(shop, -60 + number, "/checkout")
    (row,) = shop.rows()
    page = http.simulate_get("/v1/error", params={"kind": row["kind"]}).json
    assert [(host["value"], host["occurrences"]) for host in page["hosts"]] == [("node-7", 5)]

    shop.mark("ignored", only={"host": name})
    assert open_and_hidden(shop) == [0, 5]
    assert shop.state() == "ignored"


@pytest.mark.parametrize("name", ["node-7", "container-on-node-7"])
@pytest.mark.parametrize("nodes", [["node-7"], ["node-7", "node-8"]])
def test_either_name_of_a_host_hides_the_crashes_whose_events_are_lost(shop, name, nodes):
    for number in range(12):
        for offset_s, node in enumerate(nodes):
            crash(shop, -1_000 + 70 * number + 20 * offset_s, "/checkout", node=node, sent=number % 4 == 2)
    shop.mark("ignored", only={"host": name})

    elsewhere = 12 * (len(nodes) - 1)
    assert open_and_hidden(shop) == [elsewhere, 12]
    assert open_and_hidden(shop, "messages") == [elsewhere * 15 // 12, 15]
    assert open_and_hidden(shop, q="host=node-8") == [elsewhere, 0]
    assert_that_queries_find_what_rows_count(shop)


@pytest.mark.parametrize("second_container", ["same error", "other error", "has the collector's name", "successor"])
def test_a_line_that_may_be_from_another_container_stays_open(shop, second_container):
    for number in range(6):
        crash(shop, -3_000 + 2 * number, "/checkout", container="first", sent=number % 2)
    at_s = -1_000 if second_container == "successor" else -2_995
    crash(shop, at_s, "/cart/tea", sent=False)
    if second_container == "same error":
        crash(shop, -2_993, "/cart/tea", container="second")
    elif second_container != "successor":
        name = "second" if second_container == "other error" else "node-7"
        shop.send(-2_000, text="disk full", **{names.HOST: name})
    shop.mark("ignored", only={"host": "first"})

    assert not shop.rows("hidden", q="truth=/cart/tea")
    still_open, hidden = open_and_hidden(shop, q="-disk")
    assert hidden == (6 if second_container == "successor" else 3)
    assert still_open + hidden == (8 if second_container == "same error" else 7)


def test_a_mark_for_a_route_pairs_no_line_with_the_event_of_another_host(shop):
    for number in range(6):
        crash(shop, -100 + 5 * number, "/checkout", node=f"node-{7 + number % 2}")
    crash(shop, -60, "/checkout", node="node-8", logged=False)
    crash(shop, -50, "/cart/tea", node="node-7", sent=False)
    shop.mark("ignored", only=CHECKOUT)

    assert open_and_hidden(shop) == [1, 7]
    assert not shop.rows("hidden", q="truth=/cart/tea")


def test_a_busy_host_is_not_taken_for_the_one_whose_collector_lags(shop):
    for number in range(40):
        shop.log(-60 + number / 10, f"{TRACE}\n    at handle (/app/views.js:9:1)", host="node-8")
    for number in range(3):
        crash(shop, -60 + number, "/checkout")
    shop.mark("ignored", only={"host": "container-on-node-7"})

    assert open_and_hidden(shop) == [40, 3]


def test_a_row_that_has_only_access_lines_counts_their_failures(shop):
    for number in range(4):
        crash(shop, -60 + number, "/checkout", proxy=f"proxy-{number % 2}")
    shop.mark("ignored", only={"host": "proxy-0"})

    assert open_and_hidden(shop) == [2, 2]


def test_a_query_says_that_it_finds_too_much_if_only_time_tells_lines_apart(shop, http):
    crash(shop, -600, "/checkout")
    crash(shop, -60, "/cart/tea")
    shop.mark("ignored", only=CHECKOUT)

    for marks in ("open", "hidden"):
        answer = http.simulate_get("/v1/errors", params={"marks": marks}).json
        assert [row["messages"] for row in answer["errors"]] == [2]
        assert "queries of some rows also find" in answer["note"]


def test_a_route_stands_for_all_its_paths_in_a_query(shop):
    for number, name in enumerate(map("".join, itertools.product("klmnopqrst", repeat=2))):
        crash(shop, -200 + number, f"/cart/{name}" if number % 9 else "/checkout", clue="heading")
    crash(shop, -50, "/cart/7", clue="heading")
    crash(shop, -49, "/cart/unknown", sent=False, clue="heading")
    shop.mark("ignored", only={"route": "/cart/*"})

    assert open_and_hidden(shop, "messages") == [25, 178]
    assert_that_queries_find_what_rows_count(shop)


def test_a_line_outside_the_range_keeps_its_event(shop):
    crash(shop, -70, "/checkout")
    crash(shop, -30, "/cart/tea", sent=False)
    shop.mark("ignored", only=CHECKOUT)

    (row,) = shop.rows("hidden")
    assert open_and_hidden(shop, **{"from": "50s"}) == [1, 0]
    assert open_and_hidden(shop, to="50s") == [0, row["occurrences"]]


def test_a_host_is_ignored_by_the_name_that_only_a_copy_of_another_kind_has(shop, http):
    for at_s in (-60, -59):
        shop.send(at_s, text="cannot sync the group cooks", **{names.TEMPLATE: "cannot sync the group %s"})
        shop.log(at_s + 0.5, "ERROR shop.sync cannot sync the group cooks", host="node-7")
    shop.mark("ignored", TEMPLATE, only={"host": "node-7"})

    assert open_and_hidden(shop) == [0, 2]
    assert http.simulate_get("/v1/error", params={"kind": TEMPLATE}).json["state"] == "ignored"


def test_the_query_of_an_open_row_excludes_the_route_that_is_ignored_and_no_other(shop):
    crash(shop, -600, "/cart/tea", logged=False)
    crash(shop, -599, "/cart/tea", logged=False)
    shop.log(-598, f"{TRACE}\n    at handle (/app/views.js:9:1)", env="production", **{"http.route": "/cart/tea"})
    shop.mark("ignored", only={"route": "/cart/tea"})

    (row,) = shop.rows()
    assert shop.found(row["query"]) == row["messages"] == 2


@pytest.mark.parametrize("is_flood", [False, True])
def test_a_lost_line_and_a_lost_event_in_one_step_of_the_chart_do_not_cancel_out(shop, monkeypatch, is_flood):
    if is_flood:
        monkeypatch.setattr(limited_lines, "MOST_MESSAGES_BY_TRACE", 5)
    step_start_s = -2 * HOUR_S - ids.now_ms() // 1_000 % HOUR_S + 5
    crash(shop, -40 * HOUR_S, "/checkout")
    crash(shop, step_start_s, "/checkout")
    crash(shop, step_start_s + 400, "/checkout", logged=False)
    crash(shop, step_start_s + 800, "/cart/tea", sent=False)
    crash(shop, step_start_s + 1_200, "/checkout")
    shop.mark("ignored", only=CHECKOUT)

    if is_flood:
        assert open_and_hidden(shop, "messages") == [3, 5]
    else:
        assert open_and_hidden(shop) == [1, 4]
        assert open_and_hidden(shop, "messages") == [1, 7]


@pytest.mark.parametrize("events", [1, 2])
def test_few_events_count_once_with_lines_that_have_the_ids_of_another_tracer(shop, events):
    for number in range(8):
        crash(
            shop,
            -100 + 5 * number,
            "/cart/tea" if number % 2 else "/checkout",
            sent=number < events,
            clue="other tracer",
        )
    shop.mark("ignored", only=CHECKOUT)

    assert open_and_hidden(shop) == [7, 1]


def test_an_event_at_another_moment_than_all_lines_with_other_ids_is_another_crash(shop):
    crash(shop, -70, "/checkout", logged=False)
    for number in range(6):
        crash(shop, -60 + number, "/cart/tea", sent=False, clue="trace")
    shop.mark("ignored", only=CHECKOUT)

    assert open_and_hidden(shop) == [6, 1]


def test_a_flood_is_paired_without_its_trace_ids(shop, monkeypatch):
    monkeypatch.setattr(limited_lines, "MOST_MESSAGES_BY_TRACE", 5)
    for number in range(9):
        crash(shop, -60 + number, "/cart/tea" if number % 3 else "/checkout", sent=not number % 3, clue="trace")
    shop.mark("ignored", only=CHECKOUT)

    assert open_and_hidden(shop) == [6, 3]
    assert open_and_hidden(shop, "messages") == [9, 3]


def test_lines_with_names_in_their_paths_are_not_compared_with_every_event(shop, monkeypatch):
    for number, name in enumerate(map("".join, itertools.product("klmnopqrst", repeat=2))):
        crash(shop, -200 + number, f"/cart/{name}", sent=number % 2, clue="heading")
    shop.mark("ignored", only=CHECKOUT)
    comparisons = Mock(wraps=messages_of_one_failure.contradict)
    monkeypatch.setattr(messages_of_one_failure, "contradict", comparisons)

    assert [row["occurrences"] for row in shop.rows()] == [100]
    assert 0 < comparisons.call_count < 500


@pytest.mark.parametrize("seed", range(6))
def test_open_and_hidden_add_up_and_nothing_outside_the_limit_is_hidden(shop, seed):
    choices = random.Random(seed)
    clue = ("", "trace", "caller", "heading")[seed % 4]
    limit = (CHECKOUT, {"host": "node-7"}, {"host": "container-on-node-7"})[seed % 3]
    at_s = -HOUR_S
    inside = 0
    for _ in range(20):
        at_s += choices.choice([0.1, 0.1, 5, 100, 170])
        path, node = choices.choice(["/checkout", "/cart/tea"]), choices.choice(["node-7", "node-8"])
        crash(shop, at_s, path, sent=choices.random() < 0.7, node=node, clue=clue)
        inside += path == "/checkout" if limit is CHECKOUT else node == "node-7"
    shop.mark("ignored", only=limit)

    still_open, hidden = open_and_hidden(shop)
    assert still_open + hidden == 20
    assert 0 < hidden <= inside
    assert not shop.rows("hidden", q="truth=/cart/tea" if limit is CHECKOUT else "host=node-8")


@pytest.mark.parametrize(("sent_share", "other_failures"), [(1, 0), (3, 0), (1, 9), (3, 9)])
def test_changes_list_failed_requests_only_if_no_crash_explains_them(shop, http, sent_share, other_failures):
    for hour in range(-30, 0):
        shop.log(hour * HOUR_S, "all is well", level="info")
    for number in range(20):
        path = ("/checkout", "/pay", "/login", "/search", "/help")[number % 5]
        crash(shop, -600 + number, path, sent=not number % sent_share, proxy="node-1")
    for number in range(other_failures):
        shop.log(-600 + number, '"GET /up HTTP/1.1" 500', level="info", method="GET", path="/up", status=500)

    changes = http.simulate_get("/v1/changes").json["changes"]
    titles = [finding["title"] for change in changes for finding in (change, *change["also"])]
    assert any("TypeError" in title for title in titles)
    assert any("500" in title for title in titles) == bool(other_failures)
