"""For Errors, marks and an error's page, an event and its logged copy are one error."""

from types import SimpleNamespace

import pytest

from common.error_tracking.logged_copies import MOST_KINDS_PER_QUOTE
from common.error_tracking.migrations.joined_copies import is_older_than_join
from common.query.error_tracking import sentry_fields as names
from common.query.error_tracking.classify_record import exact
from tests.support.facades.logged_copies import HOUR_S, KIND, TEMPLATE, TRACE, Shop


@pytest.fixture
def shop(system, http):
    return Shop(system, http)


def test_a_copy_has_the_route_of_its_event(shop):
    for at_s, route in ((-HOUR_S, "/cart"), (-600, "/pay"), (-300, "/cart")):
        shop.send(at_s, **{names.PLATFORM: "node", names.FRAME: "cart.js:total", names.STACKTRACE: TRACE}, route=route)
        shop.log(at_s + 0.5)
    shop.mark("ignored", only={"route": "/cart"})

    assert shop.counts() == {KIND: 2}
    assert shop.counts("hidden") == {KIND: 4}
    shop.mark("ignored", only={"route": "/pay"})
    assert shop.state() == "ignored"


@pytest.mark.sampled
@pytest.mark.parametrize(("lag_s", "state"), [(-121, "back"), (-119, "resolved"), (119, "resolved"), (121, "back")])
def test_a_line_has_the_release_of_an_event_within_two_minutes(shop, lag_s, state):
    shop.crash(-HOUR_S)
    shop.mark("resolved", next_release=True)
    shop.send(200)
    shop.log(200 + lag_s)

    assert shop.state() == state
    assert shop.counts() == ({KIND: 4} if state == "back" else {})


@pytest.mark.parametrize(("kinds", "lone_lines"), [(MOST_KINDS_PER_QUOTE, 0), (MOST_KINDS_PER_QUOTE + 1, 1)])
def test_a_line_counts_alone_if_too_many_kinds_of_events_have_its_message(shop, kinds, lone_lines):
    for number in range(kinds):
        shop.send(-5, **{names.STACKTRACE: f"Error{number}: the bank is closed"})
    shop.log(-4, "the bank is closed")

    assert shop.counts(top=100).get("the bank is closed", 0) == lone_lines


def test_a_new_release_brings_both_back(shop):
    shop.crash(-HOUR_S)
    shop.mark("resolved", next_release=True)
    shop.crash(60, release="1.1")

    assert shop.counts() == {KIND: 4}


def test_a_mark_on_an_environment_covers_the_copies_of_its_events_only(shop):
    for at_s in range(-48 * HOUR_S, 0, HOUR_S):
        shop.crash(at_s)
        shop.crash(at_s + 5, environment="staging")
    shop.log(-24.5 * HOUR_S)
    shop.log(-HOUR_S + 1, env="qa")
    shop.mark("resolved", environment="production")

    assert shop.counts("hidden") == {KIND: 96}
    assert shop.counts() == {KIND: 98}


def test_a_line_between_two_crashes_in_one_step_of_the_chart_counts_alone(shop):
    for at_s in (-2_000 * HOUR_S, -1_200, -900, -300):
        shop.crash(at_s)
    shop.log(-600)
    shop.mark("ignored", environment="production")

    assert shop.counts() == {KIND: 1}
    assert shop.counts("hidden") == {KIND: 8}


def test_a_copy_is_covered_even_if_the_search_excludes_its_event(shop):
    shop.send(-60)
    shop.log(-59, file="shop.log")
    shop.mark("resolved", environment="production")

    assert shop.state() == "resolved"
    assert not shop.counts(q="file=shop.log")


@pytest.mark.parametrize(
    "other", [{"env": "production"}, {"service": "mail", names.ENVIRONMENT: "production"}], ids=str
)
def test_a_line_follows_neither_another_line_nor_another_service(shop, other):
    shop.log(-60, **other)
    shop.log(-59)
    shop.mark("ignored", environment="production")

    assert shop.state() == "open"


@pytest.mark.sampled
@pytest.mark.parametrize("prefix", ["2027-01-04 13:35:26,291 ERROR shop.sync ", "ERROR:shop.sync:", "[error] "])
def test_the_copy_of_a_template_may_have_the_prefix_of_its_logger(shop, prefix):
    for at_s in (-3 * HOUR_S, -2 * HOUR_S, -HOUR_S):
        shop.fail_to_sync(at_s, "night shift", prefix)
    shop.log(-1.5 * HOUR_S, f"{prefix}cannot sync the group night shift")

    (row, alone) = shop.rows()
    assert (row["kind"], row["messages"]) == (TEMPLATE, 6)
    assert alone["messages"] == 1


def in_go(message):
    trace = f"*fmt.wrapError: {message}\nmain.fail(...)\n\t/srv/main.go:24"
    fields = {names.PLATFORM: "go", names.FRAME: "main.go:fail", names.STACKTRACE: trace}
    return fields | {"text": f"*fmt.wrapError: {message}", names.EXCEPTION_MESSAGE: message}


IN_RUST = {names.PLATFORM: "native", names.FRAME: "orders.rs:price", names.STACKTRACE: "panic: sold out"}


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("event", "line", "counts"),
    [
        (in_go('look up "tea": not found'), 'ERROR request failed: look up "tea": not found', [2]),
        (in_go("not found"), "ERROR look up the user: not found", [1, 1]),
        (in_go("read stock: not found"), "ERROR read stock: not found, so nothing is sold", [1, 1]),
        ({"text": "panic: sold out", **IN_RUST}, "thread 'main' panicked at src/orders.rs:8:11:\nsold out", [2]),
        ({"text": "panic: sold out", **IN_RUST}, "thread 'main' panicked at src/stock.rs:8:11:\nsold out", [1, 1]),
        ({}, f"{TRACE} {{\n  code: 'ERR_NO_CART'\n}}", [2]),
        ({}, TRACE.replace("total", "pay") + " {\n  code: 'ERR_NO_CART'\n}", [1, 1]),
        ({"text": "the till is shut", names.PLATFORM: "python"}, "ERROR shop.tills the till is shut", [2]),
    ],
)
def test_a_copy_without_the_frame_of_its_event_is_known_by_its_end(shop, event, line, counts):
    shop.send(-60, **event)
    shop.log(-59, line)

    rows = shop.rows()
    assert [row["messages"] for row in rows] == counts
    assert [shop.found(row["query"]) for row in rows] == counts


@pytest.mark.parametrize("suffix", [" trace_id=b647465ff9024f88ab3026cdf8a43b5f", " request_id=4711 span.id=7"])
def test_the_copy_of_a_template_may_end_with_ids(shop, suffix):
    for name in ("night shift", "cooks"):
        shop.fail_to_sync(-HOUR_S, name, "ERROR shop.sync ", suffix)

    assert shop.counts() == {TEMPLATE: 4}


def test_the_example_of_a_row_opens_its_page_although_a_copy_is_newer(shop, http):
    for name in ("night shift", "cooks"):
        shop.fail_to_sync(-HOUR_S, name, "ERROR shop.sync ")

    (row,) = shop.rows()
    assert http.simulate_get("/v1/error", params={"at": row["example"]["id"]}).json["kind"] == TEMPLATE


def test_the_copies_of_a_template_are_in_its_row_and_under_its_mark(shop):
    for name in ("night shift", "cooks"):
        shop.fail_to_sync(-HOUR_S, name)
    (row,) = shop.rows()
    assert row["messages"] == sum(row["trend"]) == shop.found(row["query"]) == 4

    shop.log(-60, "cannot sync the group cooks")
    assert shop.counts() == {TEMPLATE: 4, "cannot sync the group cooks": 1}
    shop.mark("ignored", TEMPLATE, environment="production")
    assert shop.counts() == {"cannot sync the group cooks": 1}
    assert shop.counts("hidden") == {TEMPLATE: 4}


@pytest.mark.parametrize("name", ["cron", 'c.r\\o(n "é'])
def test_the_query_of_a_row_tells_apart_services_that_differ_in_case(shop, name):
    for service in (name, name.upper(), name.upper()):
        shop.log(-60, "no space left", service=service)
    shop.mark("ignored", "no space left", service=name.upper())

    assert [shop.found(row["query"]) for row in shop.rows()] == [1]
    assert [shop.found(row["query"]) for row in shop.rows("hidden")] == [2]


REQUEST = "GET /cart/* 500"


def answer_500(shop, at_s):
    shop.log(at_s, '"GET /cart/7 HTTP/1.1" 500', level="info", method="GET", path="/cart/7", status=500)


def crash_in_request(shop, at_s, frame="cart.js:total", url="https://shop.example:8443/cart/7", method="GET"):
    request = {names.REQUEST_METHOD: method, names.REQUEST_URL: url}
    shop.send(at_s, **{names.PLATFORM: "node", names.FRAME: frame, names.STACKTRACE: TRACE}, **request)
    answer_500(shop, at_s + 0.2)


def test_the_access_line_of_a_crash_is_in_its_row_and_is_no_further_failure(shop):
    for at_s in (-HOUR_S, -300, -290):
        crash_in_request(shop, at_s)
        shop.log(at_s + 0.1)

    (row,) = shop.rows()

    assert (row["kind"], row["messages"], row["occurrences"]) == (KIND, 9, 3)
    assert shop.found(row["query"]) == 9
    shop.mark("ignored", environment="production")
    assert shop.counts() == {}


@pytest.mark.sampled
@pytest.mark.parametrize(
    "other_failure",
    [
        lambda shop: answer_500(shop, -299),
        lambda shop: answer_500(shop, -HOUR_S),
        lambda shop: crash_in_request(shop, -299, url="https://shop.example/pay"),
        lambda shop: crash_in_request(shop, -299, method="POST"),
        lambda shop: crash_in_request(shop, -299, frame="cart.js:price"),
    ],
    ids=["at the same time", "earlier", "another path", "another method", "another error"],
)
def test_an_ignored_crash_hides_no_request_that_also_fails_for_another_reason(shop, other_failure):
    crash_in_request(shop, -300)
    other_failure(shop)
    shop.mark("ignored")

    assert shop.counts()[REQUEST] == 2


def test_a_mark_on_a_request_covers_its_lines_in_the_row_of_a_crash(shop):
    crash_in_request(shop, -300)
    shop.mark("ignored", kind=REQUEST)

    assert shop.counts() == {KIND: 1}


def test_an_older_mark_on_a_crash_does_not_cover_its_access_lines():
    mark = SimpleNamespace(covers_all_copies=False, is_up_to_date=True)

    assert is_older_than_join(mark, exact(REQUEST), exact(KIND))
