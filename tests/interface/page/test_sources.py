"""The Sources page and the pointer to it, in a real Chromium."""

import time
from urllib.parse import urljoin

import pytest

from tests.support.clusters import another_facade
from tests.support.filtering import collect_body
from tests.support.page import CHROMIUM, assert_accessible_and_fits, errors_of, expect, post, texts, url

pytestmark = pytest.mark.needs(CHROMIUM)
SERVICE = "<b>shop</b>"


def test_the_page_points_to_a_remedy_until_that_is_dismissed(browser, module_host):
    lines = [f"04/11/2025 08:00:0{second} | E | <i>ann</i> | card declined" for second in range(5)]
    post(module_host, *({"msg": line, "fields": {"service": SERVICE}} for line in lines))
    query = "2025-11-04 08:00:00.000 UTC [147] LOG:  duration: 1.5 ms  statement: SELECT 1"
    post(module_host, {"msg": query, "fields": {"service": "db"}}, {"msg": "hello", "fields": {"service": "job"}})
    with browser.new_context() as context:  # The fixture `page` has dismissed the pointer.
        page = context.new_page()
        errors = errors_of(page)
        page.goto(url(module_host))
        page.get_by_role("link", name="One source could be read better").click()

        expect(page.locator("tbody th")).to_have_text([SERVICE, "db", "job"])
        remedies = ["description", "format (optional)", "none found for level and time"]
        expect(page.locator("tbody td:last-child")).to_have_text(remedies)
        remedy = page.locator(".remedy").first
        expect(remedy).to_contain_text("Levels with it: 5 error")
        expect(remedy.locator("samp")).to_contain_text("<i>ann</i>")
        expect(remedy.get_by_role("group", name="Configuration")).to_contain_text(
            'pattern = "<time> | <level> | <msg>"'
        )
        page.get_by_role("link", name="description").click()
        assert_accessible_and_fits(page)

        page.route("**/v1/sources*", lambda route: route.fulfill(json={"sources": []}))  # The pointer needs no request.
        page.get_by_role("link", name="5", exact=True).click()
        expect(texts(page)).to_have_count(5)
        page.get_by_role("button", name="Dismiss").click()
        page.reload()
        expect(texts(page)).to_have_count(5)
        expect(page.locator(".pointer")).to_have_count(0)

    assert [] == errors


def test_the_page_lists_what_was_declined(page, module_host):
    resource = {"attributes": [{"key": "service.name", "value": {"stringValue": SERVICE}}]}
    traces = {"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": [{}, {}, {}]}]}]}
    assert page.request.post(urljoin(url(module_host), "/v1/traces"), data=traces).ok
    page.goto(urljoin(url(module_host), "/sources"))

    expect(page.locator(".declined tbody tr > *")).to_contain_text([SERVICE, "span", "3"])
    assert_accessible_and_fits(page)


def test_advice_shows_code_without_its_backticks(strict_page, module_host):
    trace = ["java.lang.IllegalStateException: no stock", "\tat com.shop.Cart.pay(Cart.java:3)"]
    values = [[str(time.time_ns()), f"2025-11-24 08:00:00 ERROR [stderr] {line}"] for line in trace * 6]
    push = {"streams": [{"stream": {"service": "split"}, "values": values}]}
    assert strict_page.request.post(url(module_host, "/loki/api/v1/push"), data=push).ok

    strict_page.goto(url(module_host, "/sources", q="@service=split"))

    advice = strict_page.locator(".remedy > p").first
    expect(advice.locator("code")).not_to_have_count(0)
    expect(advice).not_to_contain_text("`")


def test_misdated_lines_do_not_skew_the_share_with_a_time(strict_page, module_host):
    """They got the time of their arrival, so they are the newest."""
    dated = [f"2025-11-04 08:{n // 60:02}:{n % 60:02} INFO paid\n" for n in range(340)]
    text = "".join([*dated, *(f"INFO call {n} has ended\n" for n in range(60))])
    body = collect_body(text.encode(), fields={"collector.service": "calls", "log.file.path": "/calls.log"})
    assert strict_page.request.post(url(module_host, "/v1/collect"), data=body).ok

    strict_page.goto(url(module_host, "/sources", q="@service=calls"))

    expect(strict_page.locator("tbody td")).to_contain_text(["400", "85%"])


def test_a_mended_log_needs_no_remedy_and_a_source_that_was_not_sampled_says_so(strict_page, module_host, tmp_path):
    def jobs(numbers):
        lines = [f"<20251104-08{n // 60:02}{n % 60:02}> ~{('info', 'error')[n % 2]}~ job {n} done" for n in numbers]
        return "".join(f"{line}\n" for line in lines)

    def send(address, text):
        body = collect_body(text.encode(), fields={"collector.service": "jobs", "log.file.path": "/jobs.log"})
        assert strict_page.request.post(f"http://{address}/v1/collect", data=body).ok

    send(module_host.settings.facade.address, jobs(range(80)))
    listing = strict_page.request.get(url(module_host, "/v1/sources", q="@service=jobs")).json()
    cells = strict_page.locator("table").first.locator("tbody td")  # Another table may list what was declined.
    with another_facade(module_host, tmp_path, more=f"\n{listing['sources'][0]['remedy']['config']}") as address:
        send(address, jobs(range(80, 160)))
        strict_page.goto(f"http://{address}/sources?q=@service=jobs")
        expect(cells).to_contain_text(["160", "jobs", "50%", "100%"])
        expect(cells.last.get_by_role("link")).to_have_count(0)
        expect(strict_page.locator(".remedy")).to_contain_text("Older lines are stored without the format jobs")

        listing["sources"][0] |= {"sampled": 0, "time_share": None, "format": None, "remedy": None, "lacks": []}
        strict_page.route("**/v1/sources*", lambda route: route.fulfill(json=listing))
        strict_page.reload()
        expect(cells.last).to_have_text("not checked")
        strict_page.goto("about:blank")  # The page must not report that this facade stops.
