"""The chart, the table, the counts and the downloads show the same numbers, at any time and in any zone."""

import contextlib
import csv
import io
import itertools
import json
import math
import random
import re
from collections import defaultdict
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from zoneinfo import ZoneInfo

import pytest
import urllib3

from common.query.grouping.time_buckets import parse_step, step_at
from scripts.client import Client
from scripts.shared.shown_numbers import number_text
from tests.support.page import CHROMIUM, assert_fits, downloaded, expect, live, new_context, post_at, search, texts, url

pytestmark = pytest.mark.needs(CHROMIUM)
NOW = datetime(2025, 12, 1, 12, tzinfo=UTC)
ORDERS_BEGIN = NOW - timedelta(days=3)
NEW_YORK = "America/New_York"
# A time at which the clocks of each zone change. Lord Howe moves by half an hour, and Santiago skips a midnight.
CHANGES = {
    NEW_YORK: datetime(2025, 11, 2, 6, tzinfo=UTC),
    "Europe/Berlin": datetime(2025, 3, 30, 1, tzinfo=UTC),
    "Australia/Lord_Howe": datetime(2025, 4, 5, 15, tzinfo=UTC),
    "America/Santiago": datetime(2025, 9, 7, 4, tzinfo=UTC),
    "Asia/Kathmandu": datetime(2025, 11, 2, 6, tzinfo=UTC),  # It has none, but is 5:45 ahead.
}
STEPS = {"1m": 2, "7m": 9, "1h": 40, "90m": 60, "6h": 200, "1d": 400, "3d": 900, "week": 2_000, "month": 4_000}  # hours
# Steps of up to an hour, longer ones, weeks and months each have their own rule. A zone has those that it can upset.
STEPS_BY_ZONE = {
    NEW_YORK: ["1m", "1h", "90m", "1d", "month"],
    "Europe/Berlin": ["7m", "90m", "6h", "week"],
    "Australia/Lord_Howe": ["1h", "90m", "3d"],
    "America/Santiago": ["6h", "1d", "month", "7m"],  # Only 7m is moved by a negative offset of whole hours.
    "Asia/Kathmandu": ["7m", "1h", "week"],
}
GOOGLEBOT = "Mozilla/5.0 (compatible; Googlebot/2.1; +http://www.google.com/bot.html)"
# The page corrects its clock by the server's header Date. Without that header, the test's clock counts.
HIDE_SERVER_CLOCK = """const get = Headers.prototype.get;
    Headers.prototype.get = function (name) { return name === "Date" ? null : get.call(this, name); };"""
# Steps through the chart with the keyboard, and returns the span and the values of each step's tip.
READ_TIPS = """async (plot) => {
    const tips = [];
    for (let at = 0; at < plot.querySelector("svg").viewBox.baseVal.width; at += 1) {
        plot.dispatchEvent(new KeyboardEvent("keydown", { key: at ? "ArrowRight" : "Home" }));
        await null;  // Preact draws in a microtask
        const tip = plot.querySelector(".tip");
        const values = [...tip.querySelectorAll("div")]
            .map((line) => line.textContent.match(/^(\\S+) (.*)$/s).slice(1).reverse());
        tips.push([tip.firstChild.textContent, Object.fromEntries(values)]);
    }
    return tips;
}"""


def draw_requests():
    """Requests whose times cluster around each change of the clocks, on every scale from minutes to months."""
    chance = random.Random(1)
    return [
        (
            change + timedelta(seconds=round(3_600 * hours * chance.uniform(-0.5, 0.1 if hours > 900 else 0.5))),
            {"msg": "served", "host": chance.choice("ab"), "took": chance.randrange(1, 999)},
        )
        for change in sorted(set(CHANGES.values()))
        for hours in STEPS.values()
        for _ in range(20)
    ]


def draw_orders():
    """An hour of orders to 300 paths, of which some have odd names. The last five minutes add paths and a region."""
    chance = random.Random(2)
    odd = ['/a "b" \\ (c)|d.*', "/Case", "/case", "/кошик/" + "ї" * 150, "/cafe\u0301", None]
    paths = [*odd, *(f"/shop/items/{number}/reviews" for number in range(294))]
    orders = []
    for cents in chance.sample(range(100, 900_000), 2_000):
        minute = chance.randrange(60)
        is_late = minute >= 55 and chance.random() < 0.3
        path = chance.choice(["/late", "/later"] if is_late else odd if chance.random() < 0.1 else paths)
        region = "new" if is_late else f"r{chance.randrange(30)}"
        extra = 2_000_000 if is_late else 1_000_000 if path in odd else 0
        fields = {"region": region, "price": (cents + extra) / 100} | ({"path": path} if path else {})
        orders.append((ORDERS_BEGIN + timedelta(minutes=minute), {"msg": "ordered", **fields}))
    return orders


REQUESTS = draw_requests()
ORDERS = draw_orders()


@pytest.fixture(scope="module")
def log(module_host):
    def minutes_ago(minutes, text, **fields):
        return NOW - timedelta(minutes=minutes), {"msg": text, **fields}

    post_at(
        module_host,
        *REQUESTS,
        *(minutes_ago(9, "paid", amount=amount, fee=fee) for amount, fee in ((1234.5, 0.1), (0.06, 0.2), (0, 0))),
        *(minutes_ago(minutes, "till jammed", level=50, env="prod") for minutes in (14, 13, 2)),
        minutes_ago(3, "till jammed", level=50, env="staging"),
        minutes_ago(3, "till is out of paper", level=50, env="prod"),
        minutes_ago(1, "till opened", level=30, agent=GOOGLEBOT),
        *(minutes_ago(5, "billed", customer=name, service=name) for name in ("A.C", "A.C", "A.C", "a.c", "a.c", "ABC")),
        *(minutes_ago(1_440 * day, "booted", service="api", release=f"1.{day}") for day in range(1, 366)),
    )
    post_at(module_host, *ORDERS)
    return module_host


@pytest.fixture(scope="module")
def shared_context(browser):
    with new_context(browser, timezone_id=NEW_YORK) as context:
        yield context


@contextlib.contextmanager
def at_now(page):
    """Set the clock of a tab to NOW. No script may fail in it."""
    page.add_init_script(HIDE_SERVER_CLOCK)
    page.clock.set_fixed_time(NOW)
    failures = []
    page.on("pageerror", lambda error: failures.append(str(error)))
    yield page
    assert [] == failures


@pytest.fixture
def page(page):
    """A tab in New York, whose clock stands at NOW."""
    with at_now(page):
        yield page


def set_clock(page, minutes):
    """Set the clock to some minutes after NOW. Timers go on, and no running request seems to have taken that long."""
    page.clock.set_fixed_time(NOW + timedelta(minutes=minutes))


def total(page):
    return page.locator(".total b")


def tips(page):
    return page.locator(".bars[aria-busy=false] .plot").evaluate(READ_TIPS)


def csv_rows(page):
    return list(csv.DictReader(io.StringIO(downloaded(page, "CSV"), newline="")))


def around(time, hours):
    """The parameters of a range with a time in its middle."""
    half = timedelta(hours=hours / 2)
    return {"from_": (time - half).isoformat(), "to": (time + half).isoformat()}


def label(time_ms, zone):
    """A time as the page writes it."""
    time = datetime.fromtimestamp(time_ms / 1_000, ZoneInfo(zone))
    return f"{time.day} {time:%b}{'t' if time.month == 9 else ''}, {time:%H:%M}"


def zoned(time_ms, zone):
    """A time as the page's CSV has it."""
    time = datetime.fromtimestamp(time_ms / 1_000, ZoneInfo(zone))
    return time.isoformat(timespec="milliseconds").replace("+00:00", "Z")


@pytest.mark.parametrize("zone", CHANGES)
def test_the_chart_the_table_and_the_download_agree(browser, log, zone):
    """Each step gets a drawn table and range. All three must show what the requests add up to."""
    chance = random.Random(zone)
    with new_context(browser, timezone_id=zone) as context, at_now(context.new_page()) as page:
        for step in STEPS_BY_ZONE[zone]:
            hours = STEPS[step]
            function, compute = chance.choice([("count()", len), ("max(took)", max), ("min(took)", min)])
            groups = chance.choice([[], ["host"]])
            time_group, chosen_step = chance.choice([(f"bin({step})", ""), (f"bin({step})", "2h"), ("@time", step)])
            last_stage = chance.choice(["", " | sort n desc", f" | fields {', '.join(['@time', *groups, 'n'])}"])
            query = f"served | stats {function} as n by {', '.join([time_group, *groups])}{last_stage}"
            span = around(CHANGES[zone] + timedelta(minutes=round(hours * chance.uniform(-10, 10))), hours)

            values = defaultdict(list)
            for time, request in REQUESTS:
                if span["from_"] <= time.isoformat() < span["to"]:
                    begin_ms, _ = step_at(round(time.timestamp() * 1_000), parse_step(step), ZoneInfo(zone))
                    values[begin_ms, request["host"] if groups else "n"].append(request["took"])
            expected = sorted((*key, str(compute(took))) for key, took in values.items())
            expected_texts = sorted((label(begin_ms, zone), name, value) for begin_ms, name, value in expected)
            assert expected

            page.goto(url(log, q=query, step=chosen_step, **span))
            expect(page.locator(".keys .series0")).to_be_visible()
            charted = [
                (between.split(" to ")[0], name, value)
                for between, points in tips(page)
                for name, value in points.items()
                if value != "0"
            ]
            assert expected_texts == sorted(charted), page.url
            rows = [row.split("\t") for row in page.locator(".grid tbody tr").all_inner_texts()]
            assert expected_texts == sorted((row[0], row[1] if groups else "n", row[-1]) for row in rows), page.url
            saved = [(row["@time"], row.get("host", "n"), row["n"]) for row in csv_rows(page)]
            assert sorted((zoned(begin_ms, zone), *rest) for begin_ms, *rest in expected) == sorted(saved), page.url


def p95(prices):
    return sorted(prices)[math.ceil(0.95 * len(prices)) - 1]


@pytest.mark.parametrize(
    ("function", "compute", "groups", "has_steps", "stages", "keeps"),
    [
        ("sum", sum, ["region"], True, "", None),
        ("p95", p95, ["path"], True, " | sort n", None),
        ("p95", p95, ["path", "region"], False, "", None),
        ("max", max, ["region", "path"], True, " | where n<25000 | limit 2000", lambda n: n < 25_000),
        ("min", min, ["path", "region"], False, " | math n * 3 - n - n as n | where n<20000", lambda n: n < 20_000),
    ],
)
def test_they_agree_on_tables_of_over_1000_rows_whose_highest_groups_begin_late(
    page, log, function, compute, groups, has_steps, stages, keeps
):
    """The chart has the groups with the highest rows, each with all its points, and says how many there are."""
    prices = defaultdict(list)  # by the group, and by the minute or None for the whole range
    for time, order in ORDERS:
        for minute in (round(time.timestamp() * 1_000), None):
            prices[tuple(order.get(name) for name in groups), minute].append(Decimal(str(order["price"])))
    values = {key: compute(numbers) for key, numbers in prices.items()}
    table = {key: n for key, n in values.items() if bool(key[1]) == has_steps and (not keeps or keeps(n))}
    assert len(table) > 1_000
    ranked = list(dict.fromkeys(group for group, _ in sorted(table, key=table.get, reverse=True)))

    def name_of(group):
        return " · ".join(value or "no value" for value in group)

    def text_of(n):
        shown = n if function != "p95" else round(n, max(0, 3 - len(str(round(n)))))
        return f"{shown.normalize():,f}"

    by = ", ".join(["bin(1m)"] * has_steps + groups)
    span = around(ORDERS_BEGIN + timedelta(minutes=30), 1)
    page.goto(url(log, q=f"ordered | stats {function}(price) as n by {by}{stages}", step="1m", **span))
    count = "over 1,000" if len(ranked) > 1_000 else len(ranked)
    expect(page.locator(".coverage")).to_contain_text(f"8 of {count} series")
    names = page.locator(".keys li bdi")
    drawn = names.all_text_contents()
    assert name_of(ranked[0]) == drawn[0]
    expected = [
        (label(minute, NEW_YORK), name_of(group), text_of(n))
        for (group, minute), n in values.items()
        if minute and name_of(group) in drawn
    ]
    charted = [(between.split(" to ")[0], *point) for between, points in tips(page) for point in points.items()]
    assert sorted(expected) == sorted(point for point in charted if point[-1] != "0")

    offered = ranked if len(ranked) <= 200 else ranked[:50]
    page.get_by_role("button", name=re.compile(f"^Show (all )?{len(offered)}$")).click()
    expect(page.locator(".coverage")).to_contain_text(f"{len(offered)} of {count} series")
    assert list(map(name_of, offered)) == names.all_text_contents()
    assert all(page.locator(".lined path").evaluate_all("paths => paths.map((path) => path.getAttribute('d'))"))

    saved = {
        (tuple(row[name] or None for name in groups), row.get("@time")): round(Decimal(row["n"]), 6)
        for row in csv_rows(page)
    }
    assert {(group, minute and zoned(minute, NEW_YORK)): n for (group, minute), n in table.items()} == saved
    if function != "p95":
        cells = page.locator(".grid td.measure").all_text_contents()
        assert [text_of(n) for n in saved.values()][:1_000] == cells


def test_a_filled_table_and_a_column_without_early_values_are_charted_whole(page, log):
    span = {"step": "1m", **around(ORDERS_BEGIN + timedelta(minutes=30), 1)}
    for query in ("max(price) as n by region | fill", "max(price) if (region=new) as n by bin(1m), region"):
        page.goto(url(log, q=f"ordered | stats {query}", **span))
        expect(page.locator(".coverage")).to_contain_text("8 of 31 series")
        expect(page.locator(".keys li bdi").first).to_have_text("new")


def test_only_means_and_the_like_are_rounded_and_a_tooltip_has_their_digits(page, log):
    stats = "sum(amount) as s, max(amount) as m, mean(fee), p99(amount), max(fee) as f"
    page.goto(url(log, q=f"paid | stats {stats} | math s - m as rest, f + 0.1 as more, s / 7 as daily"))
    numbers = page.locator(".numbers dd")
    expect(numbers).to_have_text(["1,234.56", "1,234.5", "0.1", "1,235", "0.2", "0.06", "0.3", "176.4"])
    expect(numbers.nth(3)).to_have_attribute("title", "1,234.5")

    page.goto(url(log, q="paid", of="amount", stat="sum"))
    expect(page.locator(".keys b")).to_have_text("1,234.56")
    assert [{"sum": "1,234.56"}] == [points for _, points in tips(page) if points]


def test_the_page_and_the_command_line_remove_the_noise_of_floats_alike(page, log):
    chance = random.Random(3)
    expected, floats = [], []
    for _ in range(500):
        left, right = (Decimal(chance.randrange(10 ** chance.randint(1, 7))) / 100 for _ in range(2))
        for exact, noisy in (
            (left * right / 100, float(left) * float(right) / 100),
            (left + right, float(left) + float(right)),
            (right % 1, float(left + right % 1) - float(left)),
        ):
            if len(exact.as_tuple().digits) <= 12:
                expected.append(float(exact))
                floats.append(noisy)
    page.goto(url(log))
    show = "async (all) => { const { precise } = await import('./assets/format.js'); return all.map(SHOW); }"
    shown = page.evaluate(show.replace("SHOW", "(value) => precise(value, 'float')"), floats)

    assert expected == [float(text.replace(",", "")) for text in shown]
    assert expected == [float(number_text(value, "float")) for value in floats]


def test_the_csv_of_messages_has_the_times_of_the_page_also_in_utc(page, log):
    span = around(CHANGES[NEW_YORK], 2)
    times = sorted(time.timestamp() * 1_000 for time, _ in REQUESTS if span["from_"] <= time.isoformat() < span["to"])
    page.goto(url(log, q="served", **span))
    assert [zoned(time, NEW_YORK) for time in times] == [row["time"] for row in csv_rows(page)]

    page.evaluate("localStorage.setItem('threefold-utc', '1')")
    page.reload()
    assert [zoned(time, "UTC") for time in times] == [row["time"] for row in csv_rows(page)]


def test_the_word_about_a_failed_download_goes_away(page, log):
    page.goto(url(log, q="billed | stats count()"))
    expect(page.locator(".numbers dd")).to_have_text("6")
    page.route("**/v1/table?*", lambda route: route.fulfill(status=503, json={"message": "busy"}))
    page.get_by_role("button", name="Download CSV").click()
    expect(page.locator(".downloads")).to_contain_text("not saved: busy")

    page.clock.run_for(11_000)
    expect(page.locator(".downloads")).not_to_contain_text("not saved", timeout=5_000)


def test_a_bin_sets_the_step_of_the_chart_and_one_that_is_too_short_is_refused(page, log):
    page.goto(url(log, q="served | stats count() as n by bin(1m)", **around(CHANGES[NEW_YORK], 48)))
    expect(page.locator(".menus")).to_contain_text("per 1m")
    expect(page.locator(".bars[aria-busy=false] svg")).to_have_attribute("viewBox", "0 0 2880 1")

    search(page, "served | stats count() as n by bin(1s)")
    expect(page.get_by_role("alert")).to_contain_text("Too many steps of 1s")


def test_days_last_from_one_local_midnight_to_the_next(page, log):
    first, last = "2025-10-29T04:00:00+00:00", "2025-11-06T05:00:00+00:00"
    page.goto(url(log, q="served", step="1d", from_=first, to=last))
    days = ["29 Oct", "30 Oct", "31 Oct", *(f"{day} Nov" for day in range(1, 7))]

    bars = tips(page)
    assert [f"{day}, 00:00 to {after}, 00:00" for day, after in itertools.pairwise(days)] == [
        between for between, _ in bars
    ]
    assert sum(first <= time.isoformat() < last for time, _ in REQUESTS) == sum(int(bar["other"]) for _, bar in bars)
    expect(page.locator(".ticks span")).to_have_text(days[1:-1])
    page.locator(".plot").press("Enter")
    expect(page).to_have_url(re.compile("from=2025-11-05T05%3A00.*to=2025-11-06T05%3A00"))


def test_the_last_15_minutes_move_with_the_clock(page, log):
    page.goto(url(log, q="till", range="15m"))
    expect(total(page)).to_have_text("6")
    expect(live(page)).to_have_text("Live")

    set_clock(page, minutes=5)
    expect(total(page)).to_have_text("4")
    expect(texts(page)).to_have_count(4)
    expect(page.get_by_role("group", name="Field env").get_by_role("button").first).to_have_text("env 3")
    assert 4 == len(csv_rows(page))

    search(page, "till | stats count()")
    expect(page.locator(".numbers dd")).to_have_text("4")
    expect(live(page)).to_have_text("Live")
    set_clock(page, minutes=13.5)
    expect(page.locator(".numbers dd")).to_have_text("1")


def test_the_errors_of_the_last_15_minutes_move_with_the_clock_and_on_refresh(page, log):
    page.goto(url(log, q="jammed", view="errors", range="15m"))
    count = page.locator(".error-kind b").first
    expect(count).to_have_text("4")

    set_clock(page, minutes=1.5)
    with page.expect_request(re.compile("v1/errors.*from=2025-12-01T11%3A46%3A30")):
        page.get_by_role("button", name="Refresh").click()
    expect(count).to_have_text("3")
    set_clock(page, minutes=5)
    expect(count).to_have_text("2")


def test_a_typed_filter_is_marked_and_runs_when_a_range_is_chosen(page, log):
    page.goto(url(log))
    page.get_by_role("searchbox").fill("jammed")
    page.get_by_role("searchbox").blur()
    expect(page.get_by_text("Not searched yet")).to_be_visible()

    page.get_by_role("combobox", name="Range").select_option("1h")
    expect(total(page)).to_have_text("4")
    expect(page.get_by_text("Not searched yet")).to_be_hidden()
    assert ["till jammed"] * 4 == [row["msg"] for row in csv_rows(page)]


def test_a_download_runs_a_filter_that_is_only_typed(page, log):
    page.goto(url(log, q="till"))
    expect(total(page)).to_have_text("6")

    page.get_by_role("searchbox").fill("jammed")
    assert ["till jammed"] * 4 == [row["msg"] for row in csv_rows(page)]
    expect(total(page)).to_have_text("4")
    page.get_by_role("searchbox").fill("jammed | stats count() as n")
    assert [{"n": "4"}] == csv_rows(page)


def test_the_range_form_keeps_the_repeated_hour_and_refuses_a_reversed_range(page, log):
    page.goto(url(log, from_="2025-11-02T06:10:00Z", to="2025-11-02T06:40:00Z"))
    page.get_by_role("combobox", name="Range").select_option("edit")
    page.get_by_label("To", exact=True).fill("2025-11-02T01:05")
    page.get_by_role("button", name="Show", exact=True).click()
    expect(page.get_by_role("alert")).to_have_text("From must be before To.")

    page.get_by_label("To", exact=True).fill("2025-11-02T01:50")
    page.get_by_role("button", name="Show", exact=True).click()
    expect(page).to_have_url(re.compile("from=2025-11-02T06%3A10.*to=2025-11-02T06%3A50"))


def test_pinned_errors_have_the_count_of_their_view_and_a_pinned_table_its_bin(page, log):
    with Client(url(log)) as client:
        client.save_search("Tills", "till", view={"view": "errors", "environment": "prod"}, pinned=True)
        client.save_search("Hourly", "billed | stats count() as n by bin(1h)", pinned=True)
    page.goto(url(log, "/overview"))
    errors = page.get_by_role("region", name="Tills").get_by_role("definition")
    expect(errors).to_have_text("4")
    expect(page.get_by_role("region", name="Hourly").locator(".charted")).to_have_text("n per 1h")

    mark = {"kind": "till is out of paper", "service": None, "state": "ignored"}
    assert urllib3.request("POST", url(log, "/v1/marks"), json=mark).status < 300
    page.reload()
    expect(errors).to_have_text("3")


def test_a_year_of_daily_releases_has_marks_and_a_word_about_the_limit(page, log):
    page.goto(url(log, q="booted", range="365d"))

    expect(page.locator(".release-marker").first).to_be_visible()
    expect(page.locator(".coverage")).to_contain_text("releases may be missing")


@pytest.mark.parametrize(
    ("place", "values"),
    [
        ({"q": "billed", "field": "customer"}, "aside .top"),
        ({"q": "billed", "field": "@service"}, "aside .top"),
        ({"q": "billed", "by": "customer"}, ".keys button"),
        ({"q": "billed | stats count() as n by customer | sort n desc"}, ".grid td button"),
    ],
)
def test_a_value_finds_as_many_messages_as_it_counts_beside_one_in_another_case(page, log, place, values):
    page.goto(url(log, **place))
    page.locator(values).first.click()

    expect(total(page)).to_have_text("3")


def test_a_sorted_table_is_downloaded_in_its_order_and_the_status_goes_with_the_search(page, log):
    page.goto(url(log, q="billed | stats count() as n by customer | sort n"))
    page.get_by_role("columnheader").get_by_role("button", name="n", exact=True).click()
    expect(page.locator(".grid .measure:not(th)")).to_have_text(["3", "2", "1"])
    assert ["3", "2", "1"] == [row["n"] for row in csv_rows(page)]
    status = page.locator(".downloads").get_by_role("status")
    expect(status).to_have_text("3 rows saved")

    search(page, "jammed")
    expect(total(page)).to_have_text("4")
    expect(page.locator(".downloads")).not_to_contain_text("saved")


def test_a_phone_has_the_downloads_in_sight_and_csv_has_the_level_and_the_text_as_it_was(page, log):
    page.set_viewport_size({"width": 390, "height": 800})
    page.goto(url(log, q="opened"))
    expect(total(page)).to_have_text("1")
    buttons = page.locator(".downloads button")
    expect(buttons.last).to_be_in_viewport(ratio=1)
    expect(page.get_by_label("Step", exact=True)).to_be_in_viewport(ratio=1)

    [row] = csv_rows(page)
    assert "30" == row["level"]
    assert "info" == row["@level"]
    assert GOOGLEBOT == row["agent"]
    assert "level" not in json.loads(downloaded(page, "NDJSON"))
    expect(buttons.last).to_be_in_viewport(ratio=1)
    assert_fits(page)
