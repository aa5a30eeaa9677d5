"""The Sources page and the pointer to it, in a real Chromium."""

import time
from urllib.parse import urljoin

import pytest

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
