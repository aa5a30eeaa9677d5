"""The page shows what an entry of the journal says before how it was collected."""

import pytest

from tests.support.page import CHROMIUM, expect, line_of, post, search, texts, url, violations

JOURNAL = {"__CURSOR": "s=1;i=2", "_CAP_EFFECTIVE": "1ff", "_HOSTNAME": "till-1", "SYSLOG_IDENTIFIER": "till"}
TRACE = (
    "PHP Fatal error:  Uncaught RuntimeException: <b>drawer</b> in /srv/till.php:4\n"
    "Stack trace:\n#0 /srv/till.php(20): count_coins()\n#1 {main}"
)

pytestmark = pytest.mark.needs(CHROMIUM)


def entry(text, **fields):
    return {"msg": text, "fields": JOURNAL | fields}


def test_an_open_error_has_a_readable_trace_and_folds_its_bookkeeping(strict_page, host):
    page = strict_page
    post(host, entry(TRACE.replace("\n", "\\n"), coins=3))
    page.goto(url(host, q="count_coins"))
    line_of(page, "drawer").click()
    assert TRACE == page.locator(".open .text").text_content()
    expect(page.locator(".fields dt:visible")).to_have_text(["coins", "_HOSTNAME"])

    for place in (page.locator(".details"), page.locator("aside")):
        expect(place.get_by_text("Bookkeeping fields")).to_be_visible()
        expect(place.get_by_text("__CURSOR")).to_be_hidden()
        place.get_by_text("Bookkeeping fields").click()
        expect(place.get_by_text("__CURSOR")).to_be_visible()
    assert [] == violations(page)

    page.goto(url(host, q="count_coins _CAP_EFFECTIVE=*"))
    expect(page.locator(".values .value")).to_have_text(["_CAP_EFFECTIVE=1ff", "coins=3"])
    expect(page.get_by_role("group", name="Field _CAP_EFFECTIVE")).to_be_visible()
    page.get_by_role("searchbox").fill("_C")
    expect(page.get_by_role("listbox").get_by_role("option").first).to_have_text("_CAP_EFFECTIVE=")


def test_a_search_for_an_id_shows_the_message_and_the_id(strict_page, host):
    page = strict_page
    post(host, entry(f"the till is jammed {'once more ' * 40}ref=req-7f3a {'and so on ' * 40}"))
    page.goto(url(host))
    search(page, "req-7f3a")
    expect(texts(page).locator("mark")).to_have_count(1)
    for width in (1_280, 390):
        page.set_viewport_size({"width": width, "height": 800})
        start = texts(page).get_by_text("the till is jammed")
        expect(start).to_be_in_viewport(ratio=0.9)
        assert start.bounding_box()["width"] > 300
        expect(texts(page).locator("mark")).to_be_in_viewport(ratio=0.9)


def test_a_failed_request_is_marked_in_context(strict_page, host):
    page = strict_page
    post(host, *(entry("GET /receipt", status=status, PRIORITY="6") for status in (502, 404, 200)))
    page.goto(url(host, q="receipt @service=till status=200"))
    line_of(page, "/receipt").click()
    page.get_by_role("button", name="Show context").click()
    context = page.get_by_role("dialog", name="Context")
    context.get_by_label("Messages to show").select_option("Same @service")

    expect(context.locator(".failed-status")).to_have_text(["404", "502"])
    expect(context.locator(".server-error .failed-status")).to_have_text(["502"])
    assert [] == violations(page)
