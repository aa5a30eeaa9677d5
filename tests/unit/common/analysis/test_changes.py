"""`/v1/changes` tells the story of a range, and is silent about what is usual."""

import time
from types import SimpleNamespace
from unittest.mock import ANY

import pytest

from common.analysis.changes import log_queries
from common.analysis.changes import slowdowns as durations
from facade.analysis import changes_handler as route
from tests.support.changes import DAY, HOUR, MINUTE, START, lines, moment, requests, scattered
from tests.support.facades.change_requests import BEFORE, END, EVERY_DAY, NAMES, WIKI, answer, daily, store


def story(http, *span, **params):
    return [f"{row['finding']} {row['service']}: {row['title']}" for row in answer(http, *span, **params)["changes"]]


def test_an_incident_is_told_in_order_with_numbers_examples_and_queries(http):
    store(
        http,
        WIKI,
        requests("git", "GET /raw/prices.csv 200", range(BEFORE, 60, 10)),
        requests("git", "DELETE /collaborators/bot 204", [55]),
        requests("git", "GET /raw/prices.csv 404", range(65, END, 10)),
        requests("proxy", "GET /raw/prices.csv 404", range(65, END, 10)),
        lines("shop", "basket shown", [*range(BEFORE, 130, 2), *range(130, END, 20)]),
        lines("wiki", "theme changed", [500]),
    )
    told = answer(http)

    assert [(row["began"][11:19], row["finding"], row["service"], row["title"]) for row in told["changes"]] == [
        ("12:01:05", "new", "git", "GET /raw/prices.csv 404"),
        ("12:02:11", "fell", "shop", "all lines"),
    ]
    assert [row["summary"] for row in told["changes"]] == ["54 times", "3.1 a minute, usually 30"]
    assert [row["important"] for row in told["changes"]] == [True, True]
    assert [line["title"] for line in told["changes"][0]["preceded_by"]] == ["DELETE /collaborators/bot 204"]
    assert {(other["finding"], other["service"]) for other in told["changes"][0]["also"]} == {
        ("new", "proxy"),
        ("stopped", "git"),
    }
    assert told["changes"][1]["example"]["time"] == moment(128)
    assert "little history" in told["notes"][0]
    for row in told["changes"]:
        found = http.simulate_get("/v1/messages", params={"q": row["query"], "from": row["from"], "to": row["to"]})
        assert len(found.json["messages"]) == row["messages"]
    assert story(http, q="service=wiki") == []
    assert answer(http, q="basket")["changes"][0]["query"].startswith("basket ")


def slow_after(text, usual, slow):
    return lines("api", times=range(BEFORE, 300, 10), **text | usual) + lines(
        "api", times=range(300, END, 10), **text | slow
    )


PAID = {"text": "paid"}
STORIES = {
    "a single new error": (lines("wiki", "disk 3 is full", [90], level="error"), ["new: disk 3 is full"]),
    "a line of times": (lines("", "12:00:00 " * 99 + "7", [90], level="error"), [ANY]),
    "a line that begins with a value": (lines("", "10.0.0.5 is gone", [90], level="error"), ["new: 10.0.0.5 is gone"]),
    "a header that ends with a bar": (
        lines("", "2025-06-02 12:01:30.000|ERROR|Billing|Not all were saved", [90], level="error"),
        ["new: Not all were saved"],
    ),
    "a sentence with a time": (
        lines("", "3 jobs not done at 12:00:00 today", [90], level="error"),
        ["new: 3 jobs not done at 12:00:00 today"],
    ),
    "a single harmless line": (lines("wiki", "theme changed", [90]), []),
    "errors fifteenfold": (
        lines("wiki", "page served", scattered(BEFORE, END, 30) + scattered(200, 400, 50), level="error"),
        ["rose: page served"],
    ),
    "the same incident again": (
        lines("wiki", "no backend", [*range(-500, -470), *range(100, 130)], level="error"),
        ["rose: no backend"],
    ),
    "fewer errors": (lines("wiki", "no backend", range(BEFORE, 0, 20), level="error"), []),
    "a burst every five minutes": (lines("wiki", "retry", [*range(BEFORE, END, 300)] * 20, level="error"), []),
    "a heartbeat ends": (lines("wiki", "synced", range(BEFORE, 300, 60)), ["stopped: synced"]),
    "a random pause": (lines("wiki", "synced", scattered(BEFORE, 300, 25)), []),
    "new users": (
        [line for n, name in enumerate(NAMES) for line in lines("wiki", f"login {name}", [BEFORE + 60 * n] * 5)],
        [],
    ),
    "many infrequent errors": (
        [
            line
            for n in range(30)
            for line in lines("", "bad" + " thing" * n, scattered(BEFORE, END, 2, n), level="error")
        ],
        [],
    ),
    "a scanner": ([line for name in NAMES for line in requests("wiki", f"GET /{name} 404", range(90, 95))], []),
    "an outage on all paths": (
        [line for n, name in enumerate(NAMES) for line in requests("wiki", f"GET /{name} 502", [90 + n])],
        ["new: requests with status 502"],
    ),
    "one host is silent": (
        lines("api", "paid", range(BEFORE, END, 10), host="a")
        + lines("api", "paid", range(BEFORE, 200, 10), host="b")
        + lines("api", "paid", [500], host="c"),
        ["stopped: all lines on b"],
    ),
    "a pod is replaced": (
        lines("api", "paid", range(200, END, 10), host="a") + lines("api", "paid", range(BEFORE, 200, 10), host="b"),
        [],
    ),
    "slower by a number": (slow_after(PAID, {"took_ms": 20}, {"took_ms": 900}), ["slower: paid"]),
    "slower by a text": (slow_after({"text": "sent"}, {"latency": "20ms"}, {"latency": "1.5s"}), ["slower: sent"]),
    "slower in the line": (
        slow_after({}, {"text": "paid in 20 ms"}, {"text": "paid in 900 ms"}),
        ["slower: paid in <*> ms"],
    ),
    "two requests hang": (
        lines("", '"curl" 0.020', range(BEFORE, END, 20), agent="curl")
        + lines("", '"curl" 51.071', [90, 90], agent="curl"),
        ['slower: "curl" <*>'],
    ),
    "slower, but still quick": (slow_after(PAID, {"took_ms": 2}, {"took_ms": 30}), []),
}


@pytest.mark.parametrize("is_news", [True, False])
def test_against_the_time_before(http, is_news):
    """Each story plays in a service of its own."""
    stories = {name: told for name, told in STORIES.items() if bool(told[1]) == is_news}
    store(http, (line | {"service": name} for name, (records, _) in stories.items() for line in WIKI + records))
    found = {name: [] for name in stories}
    for row in answer(http)["changes"]:
        found[row["service"]].append(f"{row['finding']}: {row['title']}")
    assert found == {name: expected for name, (_, expected) in stories.items()}


WORKDAYS = [3, 4, 5, 6, 7, 14]  # before a Monday


def test_against_earlier_days_and_weeks(http):
    store(
        http,
        lines("old", "installed", [-15 * DAY]),
        lines("nightly", "done", daily([60], EVERY_DAY)),
        lines("on-workdays", "done", daily([120], WORKDAYS)),
        lines("weekly", "done", daily([180], [7, 14])),
        lines("not-on-mondays", "done", daily([60], [1, 2, 3, 4, 5, 6, 8])),
        lines("stopped-earlier", "done", daily([60], EVERY_DAY[1:])),
        lines("visitor", "done", [*daily([180], [7, 14]), 900 - 2 * DAY]),
        lines("late", "done", [*daily([60], EVERY_DAY), 400]),
        lines("noisy", "skipped", daily(range(20), [0, *EVERY_DAY]), level="error"),
        lines("noisy-weekly", "skipped", daily(range(20), [0, 7, 14]), level="error"),
        lines("closes-at-noon", "sold", daily(range(-HOUR, 0, 60), [0, 1, 7])),
    )
    assert story(http) == ["stopped nightly: done", "stopped on-workdays: done", "stopped weekly: done"]


def test_seldom_visited_pages_do_not_hide_the_first_failure(http):
    visits = [requests("wiki", f"GET /{name} 200", [-100 * number]) for number, name in enumerate(NAMES[:6], 1)]
    store(http, WIKI, *visits, requests("wiki", "POST /order 500", [90]))
    assert story(http) == ["new wiki: POST /order 500"]


def test_a_job_with_a_random_delay_is_missed_only_if_it_has_not_run(http):
    minutes = [60, 10, 120, 150, 100, 140, 130, 90, 110, 20]
    runs = [day * DAY + 7 * HOUR + minute * MINUTE for day, minute in enumerate(minutes)]
    store(http, lines("web", "up", [0]), lines("ran", "done", runs), lines("missed", "done", runs[:-1]))
    assert story(http, 9 * DAY, 10 * DAY) == ["stopped missed: done"]


def test_the_last_run_of_a_job_may_lie_between_the_compared_periods(http):
    store(http, lines("mirror", "done", range(-4 * DAY, 0, 6 * HOUR)))
    [row] = answer(http)["changes"]
    assert row["summary"] == "did not run; last run 6 h earlier"
    assert row["example"]["time"] == moment(-6 * HOUR)


@pytest.mark.slow
def test_a_range_of_several_days_has_a_missed_run(http):
    store(http, lines("backup", "done", daily([0], range(1, 13))))
    assert story(http, HOUR - 3 * DAY, HOUR) == ["stopped backup: done"]


@pytest.mark.slow
def test_a_silence_counts_up_to_half_a_minute_ago(http, monkeypatch):
    monkeypatch.setattr(
        route, "time", SimpleNamespace(monotonic=time.monotonic, time_ns=lambda: int(START.timestamp()) * 10**9)
    )
    store(http, lines("shop", "sold", range(-7 * HOUR, -5 * MINUTE, 60)), lines("late", "sent", range(-200, -25)))
    assert "stopped shop: all lines" in story(http, -3 * HOUR, 0)
    assert story(http, -MINUTE, 0, q="sent") == []


@pytest.mark.slow
def test_a_stray_old_line_does_not_make_a_young_log_new(http):
    store(http, lines("dpkg", "installed", [-9 * HOUR]), lines("shop", "sold", [*range(100, 400), *range(429, END)]))
    (row,) = answer(http)["changes"]
    assert (row["finding"], row["summary"]) == ("stopped", "none for 30 s, usually 1 a second")


@pytest.mark.slow
def test_the_same_rows_can_be_listed_by_time(http):
    store(http, WIKI, lines("wiki", "page moved", range(100, 120)), lines("db", "no space", [400], level="error"))
    assert story(http) == ["new db: no space", "new wiki: page moved"]
    assert story(http, ranked="false") == story(http)[::-1]


@pytest.mark.slow
def test_a_shutdown_is_one_row(http):
    store(http, *(lines(name, "alive", range(-END, 300, 30)) for name in NAMES[:5]))
    (row,) = answer(http)["changes"]
    assert {row["service"], *(other["service"] for other in row["also"])} == set(NAMES[:5])


@pytest.mark.slow
def test_the_same_hours_follow_the_clocks_of_a_zone(http):
    after_change = -64 * DAY  # Berlin's clocks went forward that morning.
    times = daily([after_change + HOUR + 60], range(1, 5))
    store(http, lines("old", "installed", [after_change - 4.5 * DAY]), lines("backup", "done", times))
    assert story(http, after_change, after_change + END, tz="Europe/Berlin") == ["stopped backup: done"]
    assert story(http, after_change, after_change + END) == []


@pytest.mark.slow
def test_fifteen_rows_are_listed_and_one_service_hides_no_other(http):
    noisy = [lines("api", "bad" + " thing" * n, [10 * n] * 3, level="error") for n in range(20)]
    store(http, WIKI, *noisy, lines("wiki", "disk full", [500], level="error"))
    told = answer(http)
    assert (len(told["changes"]), told["left_out"]) == (15, 6)
    assert "disk full" in [row["title"] for row in told["changes"]]


@pytest.mark.slow
def test_a_young_log_is_compared_with_its_own_beginning(http):
    assert answer(http)["notes"]
    store(http, WIKI, lines("wiki", "disk full", [500], level="error"))
    told = answer(http, -DAY)
    assert [row["title"] for row in told["changes"]] == ["disk full"]
    assert moment(BEFORE) < told["from"] < moment(0)
    assert "little history" in told["notes"][0]


@pytest.mark.slow
@pytest.mark.parametrize(("module", "limit", "value"), [(route, "HISTORY_S", -1), (log_queries, "MAX_GROUPS", 1)])
def test_an_answer_says_when_a_limit_has_cut_it(http, monkeypatch, module, limit, value):
    store(http, WIKI, lines("old", "installed", [-DAY, 1]))
    monkeypatch.setattr(module, limit, value)
    told = answer(http)
    assert told["approximate"]
    assert "narrow the query" in told["notes"][-1]


def test_durations_with_too_many_steps_for_one_table_give_the_same_answer(http, monkeypatch):
    in_text = slow_after({}, {"text": "sent in 20 ms"}, {"text": "sent in 900 ms"})
    store(http, slow_after(PAID, {"took_ms": 20}, {"took_ms": 900}), (line | {"service": "web"} for line in in_text))
    told = answer(http)
    assert [row["finding"] for row in told["changes"]] == ["slower", "slower"]
    monkeypatch.setattr(durations, "MAX_STEP_ROWS", 2)
    assert answer(http) == told


def test_an_answer_says_when_it_lacks_some_durations(http, monkeypatch):
    store(http, lines("api", "paid", range(BEFORE, END, 100), took_ms=20))
    monkeypatch.setattr(durations, "MAX_STEP_ROWS", 2)
    monkeypatch.setattr(durations, "MAX_GROUPS", 2)
    told = answer(http)
    assert told["approximate"]
    assert "slowdowns may be missing" in told["notes"][-1]


@pytest.mark.slow
@pytest.mark.parametrize(("stages", "slowdowns"), [(6, 2), (7, 2), (8, 0)])
def test_durations_in_texts_are_read_as_far_as_a_search_has_room_for_their_stages(http, stages, slowdowns):
    in_text = slow_after({}, {"text": "paid in 20 ms"}, {"text": "paid in 900 ms"})
    after_agent = slow_after({"agent": "curl"}, {"text": '"curl" 0.020'}, {"text": '"curl" 5.020'})
    store(http, in_text, (line | {"service": "web"} for line in after_agent))
    told = answer(http, q=" ".join(f'| extract "paid <word{number}> "' for number in range(stages)))
    assert [row["finding"] for row in told["changes"]] == ["slower"] * slowdowns
    assert told["approximate"] == (slowdowns < 2)


@pytest.mark.parametrize("query", ["from=1h&to=2h", "tz=Mars", "top=3", "q=(a", "from=soon"])
def test_a_wrong_request_is_refused(http, query):
    assert http.simulate_get("/v1/changes", query_string=query).status_code == 400
