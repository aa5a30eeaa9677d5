"""Tables, comparisons and the charts' series and steps, in a real Chromium."""

import random
import re
from datetime import UTC, datetime, timedelta

import pytest

from tests.support import changes
from tests.support.page import CHROMIUM, assert_accessible_and_fits, downloaded, expect, post, post_at, texts, url

pytestmark = pytest.mark.needs(CHROMIUM)
START = datetime.now(UTC).replace(second=0, microsecond=0) - timedelta(minutes=90)
MINUTES, INCIDENT, LEAK = 80, 60, 30
END = (START + timedelta(minutes=MINUTES)).isoformat()  # without it, a chart ends now
CUSTOMERS = ["acme", "globex", "hooli", "initech", "<b>umbrella</b>"]
PHONE = {"width": 390, "height": 800}


def requests(chance):
    """Traffic doubles, and 7 of the 20 users of initech begin to fail. Globex has always had more errors."""
    for minute in range(MINUTES):
        for at in range(100 if minute >= INCIDENT else 50):
            customer, user = CUSTOMERS[at % 5], chance.randrange(20)
            rate = {"globex": 0.3, "initech": (user < 7) * (0.7 if minute >= INCIDENT else 0.05)}.get(customer, 0.02)
            level = "error" if chance.random() < rate else "info"
            fields = {"level": level, "customer": customer, "user": f"{customer}-{user}", "serial": minute * 100 + at}
            fields["duration_ms"] = 10 + at // 5
            yield START + timedelta(minutes=minute, seconds=at / 2), {"msg": "checkout", **fields}


def heartbeats(chance):
    """The worker kk grows by a quarter, past a gigabyte, and still uses the least memory."""
    for minute in range(MINUTES):
        for at, letter in enumerate("abcdefghijklmn"):
            size = (880 + 4 * max(minute - LEAK, 0) if letter == "k" else 1_200 + 30 * at) + chance.randint(-12, 12)
            rss = f"{size / 1_000} GB" if size > 1_040 else f"{size:,.1f} MB"
            time = START + timedelta(minutes=minute)
            yield time, {"msg": f"{time:%F %T} INFO [{2 * letter}] rss {rss}, {chance.randrange(2_000):,} jobs"}


@pytest.fixture(scope="module")
def log(module_host):
    chance = random.Random(1)
    post_at(module_host, *requests(chance), *heartbeats(chance))
    return module_host


def series(page):
    return page.get_by_role("list", name="Series").get_by_role("listitem")


def column(page, number):
    return page.locator(f".grid td:nth-child({number})")


def test_whose_error_rate_rose_and_for_how_many_users(strict_page, log):
    """Three steps: drag over the rise, ask what is different, compare the error rates."""
    page = strict_page
    page.goto(url(log, q="checkout", to=END))
    box = page.locator(".bars[aria-busy=false] .plot").bounding_box()
    page.mouse.move(box["x"] + box["width"] * 0.76, box["y"] + 20)
    page.mouse.down()
    page.mouse.move(box["x"] + box["width"] - 2, box["y"] + 20, steps=3)
    page.mouse.up()
    page.get_by_role("button", name="What is different here?").click()
    page.get_by_role("button", name="Compare error rates").click()

    finding = page.locator(".finding").first
    expect(finding.get_by_role("button")).to_have_text("customer=initech")
    expect(finding).to_contain_text("user 7 of 20")
    expect(finding.locator(".spread bdi")).to_have_text(["user", "serial", "duration_ms", "level"])
    assert_accessible_and_fits(page)
    finding.get_by_role("button").click()
    expect(page.get_by_role("searchbox")).to_have_value("checkout customer=initech")
    expect(texts(page).first).to_contain_text("checkout")


def test_which_worker_leaks_and_since_when(strict_page, log):
    """Two steps: patterns, and chart the numbers of one."""
    page = strict_page
    page.goto(url(log))
    page.get_by_role("button", name="Patterns").click()
    page.locator(".pattern", has_text="rss").get_by_role("button", name="Chart numbers").click()

    expect(page.locator(".coverage")).to_contain_text("8 of 14")
    leaking = series(page).filter(has_text="since")
    expect(leaking).to_have_text([re.compile(r"^kk .*rising")])
    since = re.search(r"\d\d:\d\d", leaking.text_content())[0]
    assert since in [f"{START.astimezone() + timedelta(minutes=LEAK + off):%H:%M}" for off in range(-3, 4)]
    page.get_by_role("button", name="Show all 14").click()
    expect(series(page)).to_have_count(14)
    expect(page.locator(".value-ticks span")).to_have_text(["0", "500 MB", "1 GB", "1.5 GB", "2 GB"])
    page.get_by_label("Chart", exact=True).select_option("jobs")
    expect(series(page).first).to_contain_text(re.compile(r"1,9\d\d"))


def test_numbers_and_names_in_a_text_are_read_whole(strict_page, log):
    strict_page.goto(url(log, q="nothing"))
    lines = [
        '29/Dec/2026 08:15:02,123 INFO w07: heap used 990.5 MB, disk used  51/400, 12 jobs on "oak"',
        '30/Dec/2026 09:15:02,123 WARN w08: heap used 1.1 GB, disk used 1,024/4,000, 1,200 jobs on "élan"',
    ]
    script = "async (lines) => (await import('./assets/chart/number-extraction.js')).valuesIn(lines)"
    values = strict_page.evaluate(script, lines)
    fields = {value["name"]: re.search(value["stage"].split('"')[1], lines[1], re.IGNORECASE)[1] for value in values}
    assert {
        "w": "w08",
        "heap_used": "1.1 GB",
        "disk_used": "1,024",
        "used": "4,000",
        "jobs": "1,200",
        "name": "élan",
    } == fields


def test_stats_give_a_table_and_a_chart_of_its_rows(strict_page, log):
    """`where` and `limit` choose the rows, and take no steps from their series."""
    page = strict_page
    page.set_viewport_size(PHONE)
    query = "checkout | where user=* | stats count() as n, count() if (level=error) as bad by customer"
    page.goto(url(log, q=f"{query} | math bad / n as rate | where n>500 | sort rate desc | limit 2", to=END))
    expect(column(page, 1)).to_have_text(["globex", "initech"])
    page.get_by_label("Chart", exact=True).select_option("n")
    page.get_by_label("Step", exact=True).select_option("30s")
    page.reload()
    expect(series(page)).to_contain_text(["globex 1,000", "initech 1,000"])
    page.locator(".plot").press("End")
    expect(page.locator(".tip div")).to_have_text(["8 globex", "8 initech"])
    page.locator(".plot").press("Home")
    page.locator(".plot").press("ArrowRight")
    expect(page.locator(".tip div")).to_have_text(["0 globex", "0 initech"])
    assert_accessible_and_fits(page)


def test_sorting_covers_the_rows_that_are_not_shown(strict_page, log):
    page = strict_page
    page.goto(url(log, q="checkout|stats max(serial) by serial, customer"))
    expect(page.locator(".grid caption")).to_contain_text(["over 1,000 rows"])
    expect(page.locator(".coverage")).to_contain_text(["8 of over 1,000"])
    assert 5_001 == len(downloaded(page, "CSV").splitlines())
    page.locator(".grid th button").last.click()
    page.reload()
    expect(column(page, 3).first).to_have_text(["7,999"])
    expect(column(page, 2).first).to_have_text("<b>umbrella</b>")
    column(page, 2).first.locator("button").click()
    expect(page.locator(".total b")).to_have_text(["1,000"])


def test_a_table_reports_skipped_values_and_mistakes(page, log):
    page.goto(url(log, q="stats count(customer), sum(customer)"))
    expect(page.locator(".numbers dd").first).to_have_text("5,000")
    expect(page.locator(".result")).to_contain_text("not numbers: 5,000")
    page.goto(url(log, q="| stats median(serial)"))  # a link is not corrected
    expect(page.locator(".problem").get_by_role("alert")).to_contain_text("p50(")


def test_what_changed_in_a_range(strict_page, log):
    """A few failed requests show beside many lines. Changes, Compare without a query and the overview tell the same."""
    page = strict_page
    post(
        log,
        *changes.lines("wiki", "page served", range(-1_200, 600, 4)),
        *changes.lines("db", "<b>disk</b> is full", [95], level="error"),
        *changes.requests("proxy", "GET /cart 502", range(200, 210)),
        *changes.lines("shop", "basket shown", range(-1_200, 400, 5)),
        query="?msg_field=msg&time_field=time",
    )
    span = {"from_": changes.moment(0), "to": changes.moment(600)}
    story = ["stopped", "GET /cart 502", "<b>disk</b> is full"]
    page.goto(url(log, **span))
    expect(page.get_by_role("img", name="errors: up to 1 ")).to_be_visible()
    expect(page.get_by_role("img", name="5xx: up to 10 ")).to_be_visible()
    page.get_by_role("button", name="What changed?").click()
    expect(page.locator(".change")).to_contain_text(story)
    expect(page.locator(".plot .mark")).to_have_text(["Change 3", "Change 2", "Change 1"])
    page.set_viewport_size(PHONE)
    assert_accessible_and_fits(page)

    page.get_by_role("button", name="Compare", exact=True).click()
    page.locator(".change > button").first.click()
    expect(texts(page).first).to_have_text("basket shown")
    page.goto(url(log, "/overview", **span))
    page.locator(".change > button").last.click()
    expect(texts(page)).to_have_text(story[-1:])


def test_a_new_release_is_marked_as_text(strict_page, shared_host):
    now = datetime.now(UTC)
    releases = {minutes: "1.9" if minutes > 10 else "2.0 <b>" for minutes in range(1, 20)}
    lines = [
        (now - timedelta(minutes=minutes), {"msg": "deployable", "service": "kiosk", "release": release})
        for minutes, release in releases.items()
    ]
    post_at(shared_host, *lines)

    strict_page.goto(url(shared_host, q="deployable"))

    marker = strict_page.get_by_role("img", name="New release: kiosk 2.0 <b>")
    expect(marker).to_have_text("Release 2.0 <b>")
    expect(strict_page.locator(".release-marker")).to_have_count(1)
