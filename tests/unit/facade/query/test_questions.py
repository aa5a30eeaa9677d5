"""Ordinary questions, each asked as a user would."""

import random

import pytest

from common import ids
from facade.query import table_handler
from nodes.query.reducers.table.ungrouped_rows import MessageList
from tests.unit.facade.query.conftest import BEGIN_MS

REQUESTS = [
    {"_msg": "GET", "host": "a", "path": "/x", "took": 20},
    {"_msg": "GET slow", "host": "a", "path": "/y", "took": 900},
    {"_msg": "ERROR failed", "host": "b", "path": "/x", "took": "100"},
    {"_msg": "started", "host": "b"},
    {"_msg": "GET", "host": "a", "path": "/x", "took": 3.5},
]


@pytest.fixture
def rows(get):
    def rows_of(q, **params):
        answer = get("table", q=q, **params)
        assert "rows" in answer, answer
        return answer["rows"]

    return rows_of


def test_the_slowest_requests_with_chosen_columns(get, store):
    store(REQUESTS)

    answer = get("table", q="took=* | sort took desc | limit 2 | fields @time, path, took")

    assert ["@time", "path", "took"] == answer["columns"]
    assert [["2026-01-01T00:00:00.001Z", "/y", "900"], ["2026-01-01T00:00:00.002Z", "/x", "100"]] == answer["rows"]
    assert 4 == answer["messages"]


def test_without_fields_a_list_shows_what_its_stages_name(get, store):
    store(REQUESTS)

    answer = get("table", q="| math took * 2 as twice | sort host desc | limit 1")

    assert ["@time", "took", "twice", "host", "msg"] == answer["columns"]
    assert [["2026-01-01T00:00:00.002Z", "100", 200, "b", "ERROR failed"]] == answer["rows"]


@pytest.mark.parametrize(
    ("q", "expected"),
    [
        ("| limit 2 | fields took", [["20"], ["900"]]),
        ("| fields level, msg as text | where level>=warn", [["error", "ERROR failed"]]),
        ("| sort took desc | limit 3 | where get -slow | fields took", [["20"]]),
        ("| sort took desc | limit 3 | where level=error OR took>500 | stats sum(took), first(path)", [[1000, "/y"]]),
        ("| sort took | fields path | limit 2", [["/x"], ["/x"]]),
        ("| fields host | stats count() by host", [["a", 3], ["b", 2]]),
        ("| stats count() as n by host | sort n | fields host", [["b"], ["a"]]),
        ('| sort took desc | limit 1 | extract "GET <how>" | fields how', [["slow"]]),
        ("nothing | sort took | math took + 1 as x | fields x", []),
    ],
)
def test_stages_go_on_after_messages_are_sorted_or_cut(shared_get, q, expected):
    get = shared_get(REQUESTS)

    assert expected == get("table", q=q)["rows"]


@pytest.mark.slow
def test_a_scan_keeps_only_the_messages_that_a_limit_may_keep(rows, get, store, monkeypatch):
    """Unless the dropped ones have caveats."""
    monkeypatch.setattr("nodes.query.reducers.table.ungrouped_rows.WAITING_ROWS", 0)
    store([{"took": number * 7 % 100} for number in range(100)] + [{"took": "slow"}])

    assert [["0"], ["1"]] == rows("| sort took | limit 2 | fields took")
    answer = get("table", q="| sort took | math took + 1 as next | limit 1 | fields next")
    assert [[1]] == answer["rows"]
    assert {"next": 1} == answer["skipped"]


def test_a_search_can_show_only_some_fields(get, store):
    store(REQUESTS)

    messages = get("messages", q="> slow | fields took, host")["messages"]

    assert [{"took": 900, "host": "a"}] == [message["fields"] for message in messages]
    assert ["host"] == [field["name"] for field in get("fields", q="> | fields host")["fields"]]


@pytest.mark.slow
def test_a_renamed_field_keeps_its_values_and_their_types(http, get, rows):
    http.simulate_post(
        "/v1/ingest", body='{"msg":"a","n":19.90,"e":"","m":1}\n{"msg":"b","n":"19.9"}\n{"msg":"c","x":5}'
    )
    q = "> | rename n as x, e as empty"

    page = http.simulate_get("/v1/messages", params={"q": f"{q} | where x=19.90"}).text

    assert '"fields":{"m":1,"x":19.90,"empty":""}' in page
    assert 1 == page.count('"msg"')
    assert [["19.9", 2], [None, 1]] == rows(f"{q} | stats count() by x")
    assert [] == get("messages", q=f"{q} | where n=*")["messages"]
    assert [[1]] == rows("m=1 | rename m as k | where k=1 -m=* | stats count()")


def test_a_renamed_column_keeps_its_place_and_the_order_of_the_rows(get, store):
    store(REQUESTS)

    answer = get("table", q="| stats count(), max(took) by host | sort count | rename count as n, host as machine")

    assert ["machine", "n", "max(took)"] == answer["columns"]
    assert [["b", 2, 100], ["a", 3, 900]] == answer["rows"]


@pytest.mark.slow
def test_the_top_paths_of_each_host(rows, store):
    store(REQUESTS)

    top = rows("| stats count() as n by host, path | sort n desc | limit 1 by host")

    assert [["a", "/x", 2], ["b", "/x", 1]] == top
    assert [["900"], ["100"]] == rows("| sort took desc | limit 1 by host | fields took")
    assert [["/x"], ["/y"], [None]] == rows("| limit 1 by @shape(path) | fields path")
    assert [] == rows("| limit 0 by host") == rows("nothing | limit 1 by host")


@pytest.mark.slow
def test_the_share_of_each_group(get, rows, store):
    store(REQUESTS, every_ms=400)
    q = "| stats count() as n by host | math n / total(n) as share"

    assert ["host", "n", "share"] == get("table", q=q)["columns"]
    assert [["a", 3, 0.6], ["b", 2, 0.4]] == rows(q)
    assert [["b", 2, 1]] == rows("| stats count() as n by host | where host=b | math n / total(n) as share")
    assert [2 / 3, 1 / 3, 0.5, 0.5] == [row[-1] for row in rows(q, step="1s")]
    assert [[1023.5]] == rows("| math total(took) as all | limit 1 | fields all")
    assert 400 == get("messages", q="> | math total(took) as all")["status"]


@pytest.mark.slow
def test_the_values_of_each_group(rows, store):
    store([*REQUESTS, {"host": "c"}])

    assert [["a", '["3.5","20","900"]'], ["b", '["100"]'], ["c", None]] == rows("| stats values(took) by host")
    assert [["a"]] == rows('| stats values(path) as paths by host | where paths="/y" | fields host')
    assert [["[1,2,3]"]] == rows("| stats count() as n by host | stats values(n)")


@pytest.mark.sampled
@pytest.mark.parametrize("offset", [0, 10**9, 10**15])
def test_the_spread_of_large_numbers(rows, store, offset):
    store([{"host": "a", "x": offset + number} for number in (2, 4, 4, 4, 5, 5, 7, 9)] + [{"host": "b", "x": 1}, {}])

    assert [["a", 2], ["b", 0], [None, None]] == rows("| stats stddev(x) by host")


def test_quiet_steps_are_filled_for_each_group(rows, store):
    store(REQUESTS[1:3], every_ms=2_000)
    q = "| stats count(), sum(took), max(took) by host | fill"

    filled = [[row[0][17:19], *row[1:]] for row in rows(q, step="1s")]

    assert [
        *(["00", "a", 1, 900, 900], ["00", "b", 0, 0, None], ["01", "a", 0, 0, None]),
        *(["01", "b", 0, 0, None], ["02", "a", 0, 0, None], ["02", "b", 1, 100, 100]),
    ] == filled


@pytest.mark.slow
def test_a_mean_per_minute_counts_the_quiet_minutes_or_says_that_it_does_not(get, rows, store):
    store([{}, {}], every_ms=600_000)
    span = {"step": "1m", "from": BEGIN_MS // 1_000 - 600, "to": BEGIN_MS // 1_000 + 5_400}

    filled = get("table", q="| stats count() as n by @time | fill | stats mean(n)", **span)

    assert [[0.02]] == filled["rows"]
    assert "hint" not in filled
    assert "| fill" in get("table", q="| stats count() as n by @time | stats mean(n)", **span)["hint"]
    assert "hint" not in get("table", q="| stats count() as n by @time | stats max(n)", **span)
    assert 100 == len(rows("nothing | stats count() | fill", **span))
    assert (
        []
        == rows("nothing | stats count() by host | fill", **span)
        == rows("nothing | stats count() | fill", step="1m")
    )


@pytest.mark.parametrize(
    ("q", "step", "advice"),
    [
        ("| stats count() | fill", "all", "needs a step"),
        ("| stats count() as n | where n>1 | fill", "1m", "directly follow"),
        ("| stats count() by @time | stats count() | fill", "1m", "groups by @time"),
        ("| stats count() | fill", "1ms", "longer step"),
    ],
)
def test_fill_says_what_it_needs(get, q, step, advice):
    assert advice in get("table", q=q, step=step, **{"from": "1h"})["message"]


def test_a_column_may_be_called_like_a_later_stage(rows, store):
    store(REQUESTS)

    assert [[5]] == rows("| stats count() as fill | fill >= 5")


@pytest.mark.slow
def test_balanced_accounts_have_no_balance(get, store):
    chance = random.Random(1)
    for account, digits in enumerate([4, 9, 14] * 10):
        first, second = (chance.randrange(10**digits) for _ in range(2))
        store({"account": account, "amount": cents / 100} for cents in (first, second, -first - second))

    answer = get(
        "table", q="| stats sum(amount) as balance, mean(amount) as mean by account | where balance!=0 OR mean!=0"
    )

    assert [] == answer["rows"]
    assert "approximate" not in answer


@pytest.mark.parametrize(
    ("numbers", "total", "is_exact"),
    [
        ([0.1, 0.2], 0.3, True),
        ([0.000000000001, 0.000000000002], 3e-12, True),
        ([123456789012.345, -123456789012.344], 0.001, True),
        ([2**53 - 1, -(2**52)], 2**52 - 1, False),
        ([123456789012.345, 0.0000001], 123456789012.345, False),
        ([0.0000001, 0.9999999], 1, True),
        ([1 / 3, 1 / 3], 2 / 3, False),
        ([1e300, 1.5, -1e300], 1.5, False),
        ([1e-30, 1e-30], 2e-30, False),
    ],
)
def test_a_sum_is_exact_or_marked(get, store, numbers, total, is_exact):
    store({"x": number} for number in numbers)

    answer = get("table", q="| stats sum(x) as total")

    assert [[total]] == answer["rows"]
    assert is_exact != ("approximate" in answer)


def test_a_rate_per_second(get, rows, store):
    store([{"size": 10}] * 180, every_ms=500)
    begin_s = BEGIN_MS // 1_000

    assert [[2, 20], [1, 10]] == [row[1:] for row in rows("| stats rate(), rate(size)", step="1m")]
    assert [2, 2] == [row[1] for row in rows("| stats rate()", step="1m", **{"from": begin_s + 45, "to": begin_s + 70})]
    assert [[0.5, 0]] == rows("| stats rate(), rate() if (size=0)", **{"from": begin_s, "to": begin_s + 360})
    assert "give from" in get("table", q="| stats rate()")["message"]


@pytest.mark.slow
def test_lower_case_and_length(get, rows, store):
    store([{"user": "Ann"}, {"user": "ANN"}, {"user": "ÉMIL"}, {"user": ""}, {}])

    assert [["", 1], ["ann", 2], ["émil", 1], [None, 1]] == rows("| stats count() by lower(user)")
    assert [[4, 0, 3]] == rows("| stats max(len(lower(user))), min(len(user)), distinct(lower(user))")
    assert [["émil"]] == rows("| math len(user) as n, lower(user) as user | where n>3 | fields user")
    assert "| math len(…) as x" in get("table", q="len(user)>3 | stats count()")["hint"]


@pytest.mark.slow
def test_a_field_in_a_list(get, rows, store):
    store(REQUESTS)

    assert [[3]] == rows('took=( 20,"100" , 9*) | stats count()')
    assert [[2]] == rows("took!=(20, 100, 900) | stats count()")
    assert [[1]] == rows("level=(error, fatal) | stats count()")
    assert [["b", 2]] == rows("| stats count() as n by host | where n=(1, 2)")
    for q in ("host=()", "host=(a,)", "host=(a b)", "host=(a"):
        assert "web 1" in get("messages", q=q)["message"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "ending",
    [
        "| where now() - last > 1h",
        "| where last < now() - 2 * 30m",
        "| math now() - last as silent | where silent>1h",
        "| math (now() - last) / 1h as hours | where hours>1",
        '| where (now() - "last") / 1h > 1',
        "| math (now() - last) / 1h as hours | where (hours)>1",
        "| where ((now() - last) > 1h) -(host=alive)",
        "| math now() - 1h as cutoff | where last<cutoff",
    ],
)
def test_hosts_that_have_been_silent_for_an_hour(rows, store, ending):
    store([{"host": "dead"}, {"host": "alive"}], begin_ms=ids.now_ms() - 3_700_000, every_ms=200_000)

    assert [["dead"]] == rows(f"| stats max(@time) as last by host {ending} | fields host")


@pytest.mark.slow
def test_a_duration_takes_the_unit_beside_it(get, rows, store):
    store([{"dur": "2s", "host": "Web"}])

    assert [[1.5, 2_000, -90_000]] == rows(
        "| math seconds(dur) - 500ms as a, seconds(dur) / 1ms as b, -1m30s as c | fields a, b, c"
    )
    assert [["Web", 1]] == rows("| stats count() as n by host | where lower(host)=w* len(host) * n = 3")
    assert "needs a time" in get("table", q="| math seconds(dur) * 1000 - 1s as x | fields x")["message"]


def test_the_rate_of_the_present_step_is_not_diluted_by_its_future(rows, store, monkeypatch):
    monkeypatch.setattr(ids, "now_ms", lambda: BEGIN_MS + 60_000)
    store([{}] * 60, every_ms=1_000)

    assert [1] == [row[1] for row in rows("| stats rate()", step="month")]


@pytest.mark.parametrize(
    ("values", "hint", "mended", "slowest"),
    [
        ([900, "-", 20, "3.000, 0.020", 5000], "took>=0", "took>=0 | sort took desc", "5000"),
        (["900ms", "2s", "15s", "95ms"], "sort seconds(took)", "| sort seconds(took) desc", "15s"),
    ],
)
def test_a_sort_that_cannot_find_the_slowest_says_how_it_could(get, store, values, hint, mended, slowest):
    store({"took": value} for value in values)

    assert hint in get("table", q="took=* | sort took desc | limit 1")["hint"]
    answer = get("table", q=f"{mended} | limit 1 | fields took, len(took)")
    assert [[slowest, len(slowest)]] == answer["rows"]
    assert "non-numeric" not in answer.get("hint", "")


@pytest.mark.parametrize(
    ("q", "advice"),
    [
        ("| stats max(seconds(dur)) as d, max(@time) as t | where now() - t > d", "seconds with milliseconds"),
        ("| math 1s as lim, seconds(dur) - lim as d | fields d", "mixes seconds"),
        ("| where now()-@time<1h | stats count()", "| math now(…)"),
        ("| stats count() by dur | where lower(dur) = lower(dur)", 'with the text "lower(dur)"'),
        ("| stats count() as n | fields n | math n / total(n) as share", "must keep @time"),
        ("| stats count() as n | where -(n+1)<-2", "negate the whole comparison"),
        ("@shape(dur)=(a,b) | stats count()", "takes no list"),
        ("| fields dur | stats count()", "must keep @time"),
    ],
)
def test_a_query_that_only_looks_right_is_explained(shared_get, q, advice):
    get = shared_get([{"dur": "5s"}])

    answer = get("table", q=q, step="1m" if "stats" in q else "all")

    assert advice in answer.get("message", "") + answer.get("hint", "")


@pytest.mark.sampled
@pytest.mark.parametrize("value", [0.1, 0.7, 0.0007, 1.23456789e-9, 123456789012.345])
def test_the_mean_of_equal_numbers_is_that_number(get, rows, store, value):
    store([{"x": value}] * 3 + [{"x": "none", "host": "b"}])

    assert [[None], [value]] == rows("| stats mean(x) as m by host | fields m")
    assert value == get("counts", step="all", of="x")["counts"][0]["stats"]["mean"]


def test_a_request_carries_the_time_if_its_query_reads_it():
    """A node of 0.4.0 would take the time for a missing field; it refuses a request with `now_ms`."""
    assert table_handler.parse({"q": "| math now() as t | stats count(t)"}, has_topics=False).request.now_ms
    assert not table_handler.parse({"q": "| stats count()"}, has_topics=False).request.now_ms


@pytest.mark.slow
def test_a_limit_keeps_few_rows_and_counts_what_the_dropped_ones_have_skipped(get, store, monkeypatch):
    collected = []
    finish = MessageList.finish
    monkeypatch.setattr(
        MessageList, "finish", lambda self, limits: collected.append(self.nbytes) or finish(self, limits)
    )
    store({"took": took, "upstream": "-" if took % 3 == 2 else 1} for took in range(300))

    answer = get("table", q="| sort took desc | math upstream * 1000 as ms | limit 2 | fields took, ms")

    assert [["299", None], ["298", 1_000]] == answer["rows"]
    assert {"ms": 100} == answer["skipped"]
    assert collected[0] < 2_000


def test_a_mean_of_large_numbers_that_cancel_is_marked(get, store):
    store([{"x": 999_999_999_999_999}] * 11 + [{"x": -999_999_999_999_999}] * 11)

    assert ["m"] == get("table", q="| stats mean(x) as m")["approximate"]
    assert "mean" in get("counts", step="all", of="x")["counts"][0]["approximate_stats"]


@pytest.mark.parametrize("route", ["messages", "table"])
@pytest.mark.parametrize("q", ["> host=b| took=100", "> host=b|took>1"])
@pytest.mark.slow
def test_a_pipe_without_a_space_before_it_is_explained(shared_get, route, q):
    get = shared_get(REQUESTS)

    assert "a space before" in get(route, q=f"{q} | fields host")["hint"]


@pytest.mark.parametrize("q", ["host=b|fields host", "> host=b|math took * 2 as twice", "> msg~(slow|failed)"])
def test_a_pipe_that_needs_no_space_gets_no_hint(shared_get, q):
    get = shared_get(REQUESTS)

    assert "hint" not in get("messages", q=q)


@pytest.mark.parametrize("values", [[9999999999999.99, -9999999999999.98], [9999999.99999999, -9999999.98999999]])
def test_a_sum_is_exact_just_below_a_power_of_ten(get, store, values):
    store({"x": value} for value in values)

    answer = get("table", q="| stats sum(x)")

    assert [[0.01]] == answer["rows"]
    assert "approximate" not in answer
