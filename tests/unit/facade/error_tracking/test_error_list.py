"""`GET /v1/errors` decides what an error is, what is new, and what comes first."""

import itertools

import pytest

from facade.error_tracking.error_list import ranking
from tests.support.changes import DAY, lines, moment, ndjson, requests
from tests.support.facades.logged_copies import Shop, mark

WORDS = ["".join(letters) for letters in itertools.product("klmnprstvw", "aiou", "xzgjq")]
SINCE_START = {"from": moment(0)}


@pytest.fixture
def store(http):
    def store(*groups):
        body = ndjson(itertools.chain(*groups))
        assert http.simulate_post("/v1/ingest", body=body, content_type="application/x-ndjson").status_code == 200

    return store


@pytest.fixture
def errors(http):
    def errors(**params):
        response = http.simulate_get("/v1/errors", params=params)
        assert response.status_code == 200, response.text
        return response.json

    return errors


def failures(service, text, times, **fields):
    return lines(service, text, times, level="error", **fields)


def noise(kinds):
    return [line for at, word in enumerate(WORDS[:kinds], 100) for line in failures("page", f"{word} failed", [at] * 2)]


def values(answer, name):
    return [row[name] for row in answer["errors"]]


def test_an_error_has_a_high_level_or_a_5xx(store, errors):
    store(
        failures("mail", "relay refused", [1, 2, 3], env="staging"),
        requests("api", "POST /pay 502", [1, 2]),
        lines("mail", "queue is long", [1], level="warn"),
    )

    assert values(errors(), "title") == ["relay refused", "POST /pay 502"]
    assert values(errors(environment="staging"), "title") == ["relay refused"]
    assert values(errors(q=["@service=mail"] * 4), "title") == ["relay refused"]
    assert values(errors(q="@service=mail", all_levels="true"), "title") == ["relay refused", "queue is long"]


@pytest.mark.parametrize("bound", [SINCE_START, {"to": moment(DAY)}])
def test_new_errors_come_first_and_a_later_rare_one_does_not_bury_an_outage(store, errors, bound):
    store(
        failures("db", "disk full", [-1, *range(10)]),
        failures("db", "relay refused", range(5)),
        failures("db", "no such table", [60]),
    )

    answer = errors(**bound)

    assert values(answer, "title") == ["relay refused", "no such table", "disk full"]
    assert values(answer, "new") == [True, True, False]
    assert answer["new_since"] == moment(0)


@pytest.mark.parametrize(("kinds", "places"), [(10, [10, 11]), (12, [1, 13]), (30, [1, 11])])
def test_a_service_that_would_fill_the_screen_takes_turns(store, errors, monkeypatch, kinds, places):
    monkeypatch.setattr(ranking, "FLOOD_KINDS", 20)
    store(noise(kinds), failures("new", "relay refused", [1]), failures("known", "disk full", range(-1, 9)))

    services = values(errors(**SINCE_START), "services")

    assert [services.index(["new"]), services.index(["known"])] == places


def test_a_cut_list_keeps_the_order_and_the_worst_and_newest_errors(store, errors):
    store(noise(60), failures("page", "disk full", range(-1, 9)), failures("page", "relay refused", [500]))

    for sort in ("priority", "last", "first", "count", "users"):
        whole = errors(sort=sort, top=100, **SINCE_START)
        short = errors(sort=sort, top=10, **SINCE_START)
        titles = values(short, "title")
        assert titles == [title for title in values(whole, "title") if title in titles]
        assert {"disk full", "relay refused"} <= set(titles)
        assert (len(titles), short["left_out"]) == (10, 52)
        assert short["occurrences"] == sum(values(whole, "occurrences"))


def test_services_share_a_cut_list_unless_it_is_sorted(store, errors):
    store(noise(60), failures("billing", "disk full", [-1, 1]))

    assert values(errors(top=3, **SINCE_START), "services") == [["page"], ["page"], ["billing"]]
    assert values(errors(top=3, sort="count", **SINCE_START), "services") == [["page"]] * 3


def test_an_open_row_counts_the_failures_that_marks_hide(system, http, errors):
    shop = Shop(system, http)
    for number, environment in enumerate(["production", "staging", "staging", "test", "test", "test"]):
        shop.crash(-300 * (number + 1), environment=environment)
    shop.mark("ignored", environment="staging")
    shop.mark("resolved", environment="test")

    (row,) = errors()["errors"]

    assert (row["occurrences"], row["ignored"], row["resolved"]) == (1, 2, 3)
    assert values(errors(marks="hidden"), "occurrences") == [5]
    assert values(errors(marks="off"), "ignored") == [0]


def test_a_template_that_is_ignored_in_one_service_says_so_in_the_others(store, http, errors):
    for service, names in (("shop", WORDS[:5]), ("cart", WORDS[5:11])):
        store(*(failures(service, f"cannot notify {name} today", [1]) for name in names))
    mark(http, "cannot notify <*> today")

    (row,) = errors()["errors"]

    assert (row["occurrences"], row["ignored"]) == (6, 5)


def test_hints_are_about_the_typed_query(store, errors):
    store(failures("shop", "disk full", [1], status=500), lines("mail", "sent", [1], queue="out"))

    answer = errors(q="staus=500")

    assert answer["suggestion"] == "status=500"
    assert "level" not in answer["hint"]
    assert "hint" not in errors(q="queue=out")


@pytest.mark.parametrize(
    ("query", "named"),
    [
        ("sort=new", "priority"),
        ("marks=all", "hidden"),
        ("top=0", "1000"),
        ("by=kind", "sort"),
        ("all_levels=1", "true"),
    ],
)
def test_an_invalid_parameter_is_refused_with_what_is_allowed(http, query, named):
    response = http.simulate_get("/v1/errors", query_string=query)

    assert response.status_code == 400
    assert named in response.json["message"]
