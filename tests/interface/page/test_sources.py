"""The Sources page and the pointer to it, in a real Chromium."""

import pytest
from playwright.sync_api import expect

from tests.support.page import CHROMIUM, assert_accessible_and_fits, errors_of, post, texts, url

pytestmark = pytest.mark.needs(CHROMIUM)
SERVICE = "<b>shop</b>"


def test_the_page_points_to_a_remedy_until_that_is_dismissed(browser, module_host):
    lines = [f"04/11/2025 08:00:0{second} | E | <i>ann</i> | card declined" for second in range(5)]
    post(module_host, *({"msg": line, "fields": {"service": SERVICE}} for line in lines))
    with browser.new_context() as context:  # The fixture `page` has dismissed the pointer.
        page = context.new_page()
        errors = errors_of(page)
        page.goto(url(module_host))
        page.get_by_role("link", name="One source could be read better").click()

        expect(page.locator("tbody th")).to_have_text([SERVICE])
        expect(page.locator("samp")).to_contain_text("<i>ann</i>")
        expect(page.get_by_role("group", name="Configuration")).to_contain_text('pattern = "<time> | <level> | <msg>"')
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
