"""A mark can be limited to one caller, route or host, and an ignore can end at a surge."""

import itertools

import pytest

from common import ids
from common.error_tracking.marks.mark_storage import LIMITED_MARKS, MARKS
from common.protocol.log_message import Message, canonical
from tests.support.facades.logged_copies import counts, mark, rows
from tests.support.stored_objects import texts_in

KIND = "disk full"
MINUTE_MS = 60_000
DAY_MS = 86_400_000
CART = {"route": "/cart"}


@pytest.fixture
def log(system):
    numbers = itertools.count()
    start_ms = ids.now_ms() // MINUTE_MS * MINUTE_MS

    def log(count=1, at_ms=-MINUTE_MS, text=KIND, **fields):
        stored = canonical({"level": "error", "service": "shop"} | fields)
        time_ns = (start_ms + at_ms) * 1_000_000
        system.store([Message(ids.id_at(time_ns, next(numbers)), text, stored) for _ in range(count)])

    return log


@pytest.fixture
def mixed_row(log):
    log(1, route="/cart", host="web-1", env="production", release="1")
    log(2, route="/cart", host="web-2", env="staging")
    log(4, route="/pay", host="web-1", env="production", release="2")
    log(8)


def page(http):
    return http.simulate_get("/v1/error", params={"kind": KIND, "service": "shop"}).json


@pytest.mark.sampled
@pytest.mark.usefixtures("mixed_row")
@pytest.mark.parametrize(
    ("state", "limits", "hidden"),
    [
        ("ignored", {"only": CART}, 3),
        ("resolved", {"only": {"route": "/CART"}}, 3),
        ("ignored", {"only": {"host": "web-1"}}, 5),
        ("resolved", {"only": CART, "environment": "staging"}, 2),
        ("ignored", {"only": CART, "query": "@record(environment) = production"}, 1),
        ("ignored", {"query": '@record(route) = "/pay"'}, 4),
        ("resolved", {"query": "@record(route) = *"}, 7),
    ],
)
def test_the_rest_of_the_row_stays_open(http, state, limits, hidden):
    made = mark(http, state=state, **limits).json

    assert made.get("outside_query", 0) == 0
    assert counts(http) == {KIND: 15 - hidden}
    assert counts(http, "hidden") == {KIND: hidden}
    error_page = page(http)
    assert error_page["state"] == "open"
    for shown in (rows(http, "hidden")[KIND], error_page):
        assert {made["id"] for made in made["marks"]} == {listed["id"] for listed in shown["marks"]}
        assert all(listed["only"]["value"] for listed in shown["marks"])


def trace(caller, message="no answer"):
    return (
        "Traceback (most recent call last):\n"
        f'  File "/app/shop/views.py", line 9, in {caller}\n    fetch(url)\n'
        '  File "/app/shop/http.py", line 4, in fetch\n    raise FetchError(url)\n'
        f"FetchError: {message}"
    )


LONG_NAME = "compute_the_tax_" * 7


@pytest.mark.sampled
@pytest.mark.parametrize(("function", "by_query"), [("tax", False), (LONG_NAME, False), (LONG_NAME, True)])
def test_a_mark_can_be_limited_to_a_caller(http, log, function, by_query):
    log(1, text=trace(function))
    log(2, text=trace("charge"))
    (kind,) = rows(http)
    caller = f"shop/views.py:{function}"

    mark(http, kind, **{"query": f'@record(caller) = "{caller}"'} if by_query else {"only": {"caller": caller}})

    assert counts(http) == {kind: 2}
    assert counts(http, "hidden") == {kind: 1}


@pytest.mark.parametrize(("host", "is_hidden"), [("tax.example.com", True), ("pay.example.com", False)])
def test_a_mark_can_be_limited_to_a_remote_host(http, log, host, is_hidden):
    log(text=trace("tax", "timed out: https://tax.example.com/v1"))
    (kind,) = rows(http)

    mark(http, kind, only={"remote_host": host})

    assert counts(http, "hidden" if is_hidden else "open") == {kind: 1}


@pytest.mark.usefixtures("mixed_row")
def test_a_limited_resolution_ends_only_by_a_line_with_its_value(http, log):
    mark(http, state="resolved", only=CART)
    log(at_ms=2 * MINUTE_MS, route="/pay")
    assert counts(http, "hidden") == {KIND: 3}
    assert not rows(http)[KIND]["back"]

    log(at_ms=2 * MINUTE_MS, route="/cart")
    assert counts(http) == {KIND: 17}
    assert page(http)["state"] == "back"


@pytest.mark.usefixtures("mixed_row")
def test_the_next_release_is_one_that_no_route_has_had(http, log):
    mark(http, state="resolved", only=CART, next_release=True)
    log(at_ms=2 * MINUTE_MS, route="/cart", release="2")
    assert counts(http, "hidden") == {KIND: 4}


@pytest.mark.usefixtures("mixed_row")
def test_a_limited_mark_stores_no_text_and_replaces_no_other(system, http):
    mark(http, state="resolved")
    mark(http, only=CART)
    mark(http, only={"route": "/pay"})

    assert len(http.simulate_get("/v1/marks").json["marks"]) == 3
    assert sum(bool(entry.mark) for entry, _ in MARKS.decode(texts_in(system.client, MARKS.topic))) == 1
    assert "/cart" not in "".join(texts_in(system.client, LIMITED_MARKS.topic))


@pytest.mark.parametrize(
    "members",
    [
        {"only": {}},
        {"only": {"browser": "Safari"}},
        {"only": {"route": ""}},
        {"only": CART | {"host": "web-1"}},
        {"state": "resolved", "until_surge": True},
    ],
)
def test_a_wrong_limit_is_refused(http, members):
    assert mark(http, **members).status_code == 400


def test_a_surge_is_ten_times_the_busiest_hour_of_the_past_week_and_at_least_100(http, log):
    def surge_lines(**members):
        return mark(http, **members).json["marks"][0]["surge_lines"]

    log(50, -8 * DAY_MS)
    log(50, level="info")
    log(50, service="mail")
    log(3)
    assert surge_lines(until_surge=True) == 100

    log(11, -2 * DAY_MS, route="/cart")
    log(6, -2 * DAY_MS + 59 * MINUTE_MS)
    log(5, -2 * DAY_MS + 60 * MINUTE_MS)
    assert surge_lines(until_surge=True) == 170
    assert surge_lines(until_surge=True, only=CART) == 110
    assert surge_lines() is None
