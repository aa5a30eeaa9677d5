"""Charts, patterns, columns and order on the page, in a real Chromium."""

import json
import re
from datetime import UTC, datetime, timedelta

import pytest

from tests.support import page_cases as cases
from tests.support.page import CHROMIUM, expect, filter_by, line_of, live, post, post_at, search, texts, url, violations
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs(CHROMIUM)
OLD = datetime(2005, 6, 14, 12, tzinfo=UTC)


@pytest.fixture(scope="module")
def now():
    """The time at which the incidents end."""
    return datetime.now(UTC)


@pytest.fixture(scope="module")
def log(module_host, now):
    """A host with three incidents, and a file from 2005."""
    cases.store_slow_endpoint(url(module_host, ""), now, 10_000)
    cases.store_deploy(url(module_host, ""), now, 2_000)
    cases.store_requests(url(module_host, ""), now)
    post_at(module_host, *((OLD + timedelta(seconds=at), {"msg": f"FATAL ancient {at}"}) for at in range(250)))
    return module_host


def series(page):
    """The entries of the chart's legend."""
    return page.get_by_role("list", name="Series").get_by_role("listitem")


def total(page):
    """The number of messages that match."""
    return page.locator(".total b")


def test_which_endpoint_became_slow_and_since_when(browser, log, now):
    """Two steps: chart the number, and split by the shape of the path. A link shows the same."""
    with browser.new_context(timezone_id="UTC") as context:
        page = context.new_page()
        page.goto(url(log))
        page.get_by_label("Chart", exact=True).select_option("request_time")
        page.get_by_label("Split by").select_option("shape of path")

        expect(series(page)).to_contain_text(["/api/report", "/api/orders/*", "/api/cart", "/api/users/*", "/health"])
        page.reload()
        changed = series(page).filter(has_text="since")
        expect(changed).to_contain_text(["/api/orders/*"])
        ratio, since = re.search(r"(\d+). higher since about .* (\d\d:\d\d)", changed.text_content()).groups()
        assert 22 <= int(ratio) <= 28
        assert since in [f"{now - cases.SLOW_SINCE - timedelta(minutes=off):%H:%M}" for off in range(-6, 7)]
        changed.get_by_role("button").click()
        expect(series(page)).to_have_count(1)
        expect(texts(page).filter(has_not_text="/api/orders/")).to_have_count(0)


def test_a_group_that_became_slow_is_charted_among_slower_ones(strict_page, log, now):
    """It is not one of the eight highest. The groups are not searched for, which is slow."""
    timed = []
    for minute in range(30):
        took = {f"slow{at}": 900 + at for at in range(9)} | {"quick": 2 if minute < 20 else 50}
        time = now - timedelta(minutes=30 - minute)
        timed += [(time, {"msg": "paced", "task": task, "took_ms": ms}) for task, ms in took.items()]
    post_at(log, *timed)
    asked = []
    strict_page.on("request", lambda request: asked.append(request.url))
    strict_page.goto(url(log, q="paced", step="1m", of="took_ms", by="task"))
    expect(series(strict_page).filter(has_text="since")).to_contain_text([re.compile("quick 50 ms.*25. higher")])
    expect(strict_page.locator(".value-ticks span")).to_have_text(["0", "500 ms", "1 s"])
    assert not [address for address in asked if "slow8" in address]


def test_a_split_counts_a_value_also_in_steps_where_it_is_rare(strict_page, log, now):
    """There, it is not among the values that a step lists."""
    early, late = now - timedelta(minutes=9), now - timedelta(minutes=3)
    crowd = [(late, {"msg": "crowded", "guest": f"g{at // 2}"}) for at in range(420)]
    post_at(log, *crowd, *((time, {"msg": "crowded", "guest": "regular"}) for time in [early] * 5 + [late]))
    strict_page.goto(url(log, q="crowded", by="guest"))
    expect(series(strict_page).first).to_have_text("regular 6")
    expect(series(strict_page).last).to_have_text("all others 406")


def test_odd_names_and_numbers_do_not_mislead(strict_page, log):
    """A split by such a name would show other fields, and all digits of such a number would widen the page."""
    post(log, {"msg": "peculiar", "fields": {"a,b": "x", "@pattern": "y", "vast": 1e300}})
    strict_page.goto(url(log, q="peculiar", of="vast") + "&field=a,b&field=@pattern&field=vast")
    expect(series(strict_page)).to_have_text(["p95 1E300", "p50 1E300"])
    expect(strict_page.get_by_role("button", name=re.compile("^Column "))).to_have_count(3)
    expect(strict_page.get_by_role("button", name="Split the chart")).to_have_count(1)
    options = strict_page.get_by_label("Split by").locator("option")
    derived = ["level", "@service", "@host", "@record(environment)", "@record(release)", "@record(status)"]
    derived += ["@record(kind)", "@error(type)", "@error(frame)", "@error(kind)"]
    strict_page.get_by_label("Split by").select_option("More fields …")
    expect(options).to_have_text(["nothing", *derived, "vast"])


def test_the_menu_offers_the_splits_that_help_and_the_others_on_request(strict_page, log):
    def fields(at):
        sdk = {"sentry.contexts.runtime.build": f"3.11.{at % 2}", "sentry.contexts.device.free_memory": at * 1.5}
        return {"path": f"/orders/{at}", "plan": f"plan{at % 2}", "zone": "eu", "order": at, "took_ms": at, **sdk}

    post(log, *({"msg": "splittable", "fields": fields(at)} for at in range(30)))
    strict_page.goto(url(log, q="splittable"))
    menu = strict_page.get_by_label("Split by")
    stored = menu.locator("option").filter(has_not_text=re.compile("^@|^level$"))
    expect(stored).to_have_text(["shape of path", "plan", "More fields …"])
    measures = strict_page.get_by_label("Chart", exact=True)
    expect(measures).to_contain_text("took_ms")
    expect(measures).not_to_contain_text("free_memory")

    menu.select_option("More fields …")
    expect(stored).to_contain_text(["order", "path", "shape of sentry.contexts.runtime.build", "zone"])
    expect(menu).to_have_value("")
    menu.select_option("zone")
    strict_page.reload()
    expect(stored).to_have_text(["shape of path", "plan", "zone", "More fields …"])


def test_which_kinds_of_errors_are_new(strict_page, log):
    """Three steps: patterns, a range, only new ones. A click shows the messages of one."""
    strict_page.goto(url(log))
    strict_page.get_by_role("button", name="Patterns").click()
    strict_page.get_by_label("Range", exact=True).select_option("Last hour")
    strict_page.get_by_label("New in this range").check()

    patterns = strict_page.locator(".pattern.error")
    expect(patterns).to_contain_text(
        [re.compile(r"34\s*ERROR\s*shop\s*column discount"), "cannot parse the price list"]
    )
    strict_page.reload()
    expect(patterns.locator("b")).to_have_text(["34", "5"])
    patterns.last.get_by_role("button").first.press("Enter")
    expect(texts(strict_page)).to_have_text([re.compile("cannot parse the price list")] * 5)


def test_one_request_is_followed_through_four_services(strict_page, log):
    """Three steps: search for the symptom, open it, find its id everywhere. The rows tell the rest without a click."""
    strict_page.goto(url(log, q="priced"))
    after_the_key_fields = strict_page.locator(".trailing").first.locator(".value")
    expect(after_the_key_fields).to_contain_text(["user=", "requestId=", "env=production"])
    strict_page.goto(url(log, levels="error", range="1d"))
    search(strict_page, "declined")
    line_of(strict_page, "card declined").click()
    strict_page.get_by_role("button", name="Find everywhere: X-Request-ID").click()

    expect(texts(strict_page)).to_have_text(cases.REQUEST_STEPS)
    strict_page.reload()
    expect(texts(strict_page)).to_have_text(cases.REQUEST_STEPS)
    expect(strict_page.locator(".service")).to_have_text([*cases.SERVICES, "gateway"])
    headings = strict_page.locator("aside [aria-expanded]")
    expect(headings.first).to_have_text("Service 5")
    assert ["Service 5", "Host 5", "Level 5"] == [text.strip() for text in headings.all_text_contents()[:3]]
    billing = strict_page.locator(".row.error .leading .value")
    expect(billing).to_contain_text(["/v2/charges", "status_code=402", "latency_ms=", "X-Request-ID="])
    for width in (1_280, 390):
        strict_page.set_viewport_size({"width": width, "height": 800})
        expect(billing.nth(2)).to_be_in_viewport(ratio=1)


def test_a_crowded_row_shows_its_whole_text_and_wraps_for_the_rest(strict_page, log):
    """A long service, a long text, an unrounded duration and the id that was searched for all compete with it."""
    request_id = "b1f500eed291856a503fdd79eacd5e97"
    fields = {
        "service": "shop-backend-for-frontend",
        "CorrelationId": request_id,
        "RequestPath": "/v2/basket/2268",
        "StatusCode": 200,
        "Latency": 35.10625452667346,
    }
    post(log, {"msg": "HTTP {RequestMethod} {RequestPath} responded {StatusCode} in {Latency} ms", "fields": fields})
    strict_page.set_viewport_size({"width": 1_280, "height": 800})
    strict_page.goto(url(log, q=request_id))

    shown = strict_page.locator(".leading .value")
    expect(shown).to_contain_text(["RequestPath=/v2/basket/2268", "StatusCode=200", "Latency=35.106…"])
    assert texts(strict_page).evaluate("text => text.scrollWidth === text.clientWidth")
    strict_page.get_by_label("Wrap").check()
    expect(shown.first.locator("> bdi")).to_be_in_viewport(ratio=0.99)
    expect(shown.nth(2)).to_be_in_viewport(ratio=1)


def test_numbers_and_ids_in_a_text_are_found_everywhere(strict_page, log):
    """An id is found as a number and as a text, but not inside a longer one."""
    spelled = [{"job": 7700123}, {"jobId": 7700123}, {"task": "7700123"}, {"task": "77001234"}]
    post(log, *({"msg": f"queued {at} by req-4f9a2", "fields": fields} for at, fields in enumerate(spelled)))
    strict_page.goto(url(log, q="job=7700123"))
    line_of(strict_page, "queued 0").click()
    strict_page.get_by_role("button", name="Find everywhere: job=").click()
    expect(texts(strict_page)).to_have_text([f"queued {at} by req-4f9a2" for at in range(3)])
    line_of(strict_page, "queued 1").click()
    strict_page.get_by_role("button", name="Find everywhere: req-4f9a2").click()
    expect(texts(strict_page)).to_have_count(4)


def test_an_old_file_does_not_stretch_the_chart(strict_page, log):
    """The page says what the chart leaves out; the total and the list have it. Old matches alone are charted."""
    chart, old_year = strict_page.locator(".bars"), re.compile("from .* 2005")
    strict_page.goto(url(log, levels="error,fatal"))
    expect(strict_page.locator(".omitted")).to_contain_text(re.compile(r"250 older messages, from 1\d Jun 2005"))
    expect(strict_page.locator(".levels .fatal b")).to_have_text("250")
    expect(chart).not_to_have_attribute("aria-label", old_year)
    expect(live(strict_page)).to_have_text("Live")
    post_at(log, (OLD + timedelta(minutes=1), {"msg": "FATAL ancient, imported later"}))
    expect(strict_page.locator(".omitted")).to_contain_text("251 older messages")
    strict_page.get_by_role("button", name="Include", exact=True).click()
    strict_page.reload()
    expect(chart).to_have_attribute("aria-label", old_year)
    strict_page.go_back()
    strict_page.get_by_role("button", name="Show only these").click()
    expect(total(strict_page)).to_have_text("251")
    expect(chart).to_have_attribute("aria-label", re.compile("per 5s"))
    strict_page.goto(url(log, levels="fatal"))
    expect(chart).to_have_attribute("aria-label", re.compile("^251 messages.*per 5s"))


def test_a_split_adds_up_and_keeps_values_as_text(strict_page, log):
    """Further values and messages without one are a series too. The keyboard reads a step, and zooms in."""
    values = ["<b>x</b>"] * 4 + ["__proto__"] * 3 + ['a "b" | c'] * 2 + [f"v{at}" for at in range(9)]
    sent = datetime.now(UTC)
    post_at(log, (sent, {"msg": "divided"}), *((sent, {"msg": "divided", "part": value}) for value in values))
    strict_page.goto(url(log, q="divided", by="part", to=(sent + timedelta(milliseconds=1)).isoformat()))
    expect(series(strict_page)).to_contain_text(["<b>x</b> 4", "__proto__ 3", 'a "b" | c 2', "all others 5"])
    strict_page.locator(".plot").press("End")
    expect(strict_page.locator(".tip")).to_contain_text("4 <b>x</b>")
    strict_page.keyboard.press("Enter")
    expect(strict_page).to_have_url(re.compile("from=.*by=part"))
    series(strict_page).nth(2).get_by_role("button").click()
    expect(total(strict_page)).to_have_text("2")


def test_a_numeric_field_has_a_distribution_whose_ranges_filter(strict_page, log):
    """Also an extracted one. Lines that do not fit are reported, and a click adds its term after the stage."""
    post(log, {"msg": "lap skipped"}, *({"msg": f"lap took {at}ms on h{at % 2}"} for at in range(101)))
    strict_page.goto(url(log, q='lap OR lapse | extract "took <ms>ms on <host>"', range="15m"))
    expect(strict_page.locator(".unmatched")).to_contain_text("1 line does not fit")
    strict_page.get_by_role("group", name="Field ms").get_by_role("button").click()
    strict_page.reload()
    ranges = strict_page.get_by_role("list", name="Distribution of ms").get_by_role("button")
    expect(ranges.first).to_be_visible()
    counts = ranges.locator("span").all_text_contents()
    assert 101 == sum(map(int, counts))
    for at in (0, -1):
        ranges.nth(at).click()
        expect(total(strict_page)).to_have_text(counts[at])
        strict_page.go_back()
        expect(ranges.locator("span")).to_have_text(counts)

    search(strict_page, 'lap | extract "took <ms>ms on <host>" | where ms<4 OR ms>98')
    expect(total(strict_page)).to_have_text("6")
    filter_by(strict_page, "host=h1")
    expect(texts(strict_page)).to_have_text([f"lap took {at}ms on h1" for at in (99, 3, 1)])
    strict_page.get_by_role("button", name="Patterns").click()
    strict_page.locator(".pattern", has_text="lap took").click()
    expect(texts(strict_page)).to_have_count(3)


def test_columns_and_the_order_are_in_the_url(strict_page, log):
    """Oldest first reads on beyond its first page."""
    post(log, *({"msg": f"ordered {at}", "fields": {"seat": f"s{at}", "row": at // 10}} for at in range(150)))
    strict_page.goto(url(log, q="ordered seat=*", range="15m"))
    line_of(strict_page, "ordered 149").click()
    strict_page.locator(".details").get_by_role("button", name="Column seat").click()
    strict_page.get_by_label("Oldest first").check()
    strict_page.reload()
    expect(strict_page.locator(".cell")).to_contain_text(["s0", "s1", "s2"])
    scroll = "list => void list.scrollTo(0, list.scrollHeight)"
    eventually(lambda: strict_page.locator(".list").evaluate(scroll) or line_of(strict_page, "ordered 149").count())
    expect(texts(strict_page).last).to_have_text("ordered 149")
    strict_page.get_by_role("button", name="Remove the column seat").click()
    expect(strict_page.locator(".cell")).to_have_count(0)
    strict_page.get_by_role("checkbox", name="Oldest first").uncheck()
    expect(texts(strict_page).first).to_have_text("ordered 149")


def test_a_wrapped_message_shows_its_text_and_opens_to_the_stored_one(strict_page, log):
    """Matches are highlighted in the text, and one outside it is shown too."""
    stored = json.dumps({"level": "info", "msg": "unwrapped <i>gift</i>", "paper": "glossy"})
    post(log, {"msg": stored})
    strict_page.goto(url(log, q="unwrapped", range="15m"))
    expect(texts(strict_page)).to_have_text(["unwrapped <i>gift</i>"])
    expect(texts(strict_page).locator("mark")).to_have_text(["unwrapped"])
    line_of(strict_page, "unwrapped").click()
    expect(strict_page.locator(".stored bdi")).to_have_text(stored)
    search(strict_page, "glossy")
    expect(strict_page.locator(".line mark")).to_have_text(["glossy"])


def test_a_hint_is_shown_beside_results(strict_page, log):
    """One alternative finds something, while the other is written for another tool."""
    strict_page.goto(url(log, q="declined OR level:error"))
    expect(texts(strict_page)).to_have_text(["card declined"])
    expect(strict_page.locator(".correction")).to_contain_text("declined OR level=error")


def test_refusals_and_partial_answers_are_shown(page, log):
    """Neither looks like a complete, empty answer."""
    partial = {"messages": 0, "patterns": [], "more_patterns": False, "approximate": True}
    page.route("**/v1/patterns?*", lambda route: route.fulfill(json=partial))
    page.goto(url(log, q="declined", view="patterns", by="@nonsense(", of="x" * 500))
    expect(page.locator(".patterns .notice")).to_contain_text("Approximate")
    expect(page.locator(".chart").get_by_role("alert")).to_be_visible()


def test_charts_patterns_and_columns_are_accessible_and_fit(page, log):
    """No view is larger than the window."""
    extracted = 'status=404 | extract "GET <url> " | extract "time=<s>"'
    for place, shown in (
        ({"q": extracted, "of": "s", "by": "@shape(url)", "column": "s", "field": "s", "range": "1h"}, ".keys b"),
        ({"q": "service=shop OR level=fatal", "view": "patterns"}, ".pattern"),
    ):
        page.goto(url(log, **place))
        for scheme, width, has_fields in (("dark", 1_280, True), ("light", 390, False)):
            page.emulate_media(color_scheme=scheme)
            page.set_viewport_size({"width": width, "height": 800})
            expect(page.locator("aside")).to_be_visible(visible=has_fields)
            expect(page.locator(shown).first).to_be_visible()
            assert [] == violations(page)
            assert width == page.evaluate("document.documentElement.scrollWidth")
