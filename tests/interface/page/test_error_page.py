"""The page of one error and the way to it, in a real Chromium."""

import re
from datetime import UTC, datetime, timedelta

import pytest
import urllib3

from tests.support.page import CHROMIUM, assert_accessible_and_fits, expect, post_at, url

pytestmark = pytest.mark.needs(CHROMIUM)
PHONE = {"width": 360, "height": 740}
MARKUP = "<img src=x onerror=alert(1)>"
TRACE = """Internal Server Error: /checkout
Traceback (most recent call last):
  File "/srv/shop/payments.py", line 31, in charge
    response.raise_for_status()
  File "/usr/lib/python3/site-packages/requests/models.py", line 1024, in raise_for_status
    raise HTTPError(http_error_msg, response=self)
requests.exceptions.HTTPError: 502 Server Error

The above exception was the direct cause of the following exception:

Traceback (most recent call last):
  File "/srv/shop/views.py", line 88, in checkout
    charge(order)
PaymentFailed: order 7"""


def failed_request(time, user, environment):
    """The lines of one request: payments fails, then the shop, and then the proxy answers 500."""
    shared = {"trace_id": f"trace-{user}", "environment": environment}
    lines = [
        {"msg": "checkout started", "level": "info", "service": "shop"},
        {"msg": "bank is down", "level": "error", "service": "payments"},
        {"msg": TRACE, "level": "error", "service": "shop", "release": "2.1.0", "user_id": user, "host": "web-1"},
        {"msg": "request", "service": "nginx", "method": "POST", "path": "/checkout", "status": 500},
    ]
    return [(time + timedelta(milliseconds=10 * index), line | shared) for index, line in enumerate(lines)]


@pytest.fixture(scope="module")
def log(module_host):
    start = datetime.now(UTC) - timedelta(hours=1)
    for minutes, (user, environment) in enumerate([("ada", "staging"), ("bob", "production"), ("eve", "production")]):
        post_at(module_host, *failed_request(start + timedelta(minutes=minutes), user, environment))
    return module_host


def button(within, name):
    return within.get_by_role("button", name=name, exact=True)


def open_shop_error(page, log, **place):
    page.goto(url(log, view="errors", **place))
    page.locator(".error-kind", has_text="HTTPError").get_by_role("link").click()


def test_a_row_leads_to_the_release_the_code_the_failing_service_and_the_users(strict_page, log):
    page = strict_page
    page.goto(url(log))
    page.get_by_role("navigation").get_by_role("link", name="Errors").click()
    expect(page.locator(".answer-age")).to_contain_text(re.compile(r"Updated \d+ s ago"))
    expect(page.locator(".live")).to_have_count(0)
    page.get_by_label("Environment", exact=True).select_option("production")
    row = page.locator(".error-kind", has_text="HTTPError")
    expect(row.locator("b")).to_have_text("2")
    row.get_by_role("link").press("Enter")

    expect(page.locator(".glance dd")).to_contain_text(["payments.py:31 in charge", "bank is down"])
    expect(page.locator(".tags")).to_contain_text("2.1.0")
    expect(page.locator(".users dd")).to_have_text("2")
    expect(page.locator(".exception h3")).to_contain_text(["HTTPError", "PaymentFailed"])
    expect(page.locator(".call:visible")).to_contain_text(["payments.py:31", "views.py:88"])
    expect(page.locator(".call.library")).to_be_hidden()
    expect(page.locator(".related .service")).to_have_text(["shop", "payments", "shop", "nginx"])
    expect(page.locator(".related .card-title")).to_contain_text("4 lines from 3 services, 3 failing")
    assert_accessible_and_fits(page)

    shown = page.locator(".tags")
    expect(button(page, "Newest")).to_be_disabled()
    button(page, "Older").press("Enter")
    expect(shown).to_contain_text("bob")
    expect(button(page, "Newest")).to_be_enabled()
    expect(button(page, "Older")).to_be_disabled()  # The occurrence before it was in staging.
    expect(button(page, "Older")).to_be_focused()
    page.reload()
    expect(shown).to_contain_text("bob")
    page.go_back()
    expect(shown).to_contain_text("eve")
    page.go_back()
    expect(row.get_by_role("link")).to_be_focused()
    expect(page.get_by_label("Environment", exact=True).locator("option")).to_contain_text(
        ["All", "production", "staging"]
    )


def test_a_phone_shows_the_error_at_once(strict_page, log):
    page = strict_page
    page.set_viewport_size(PHONE)
    page.goto(url(log, view="errors"))
    assert page.locator(".error-kind").first.bounding_box()["y"] < PHONE["height"] / 4
    open_shop_error(page, log)
    expect(page.locator(".glance")).to_be_in_viewport(ratio=1)
    assert page.locator(".stack").bounding_box()["y"] < page.locator(".impact").bounding_box()["y"]
    assert_accessible_and_fits(page)


def test_an_ignore_can_be_limited_to_one_host_and_says_which_surge_ends_it(strict_page, log):
    page = strict_page
    page.set_viewport_size(PHONE)
    open_shop_error(page, log)
    part = page.get_by_label("Which part to resolve or ignore")
    host = part.locator("option[value^='host=']").first.get_attribute("value").removeprefix("host=")
    part.select_option(f"host={host}")
    button(page, "Ignore").click()
    expect(page.get_by_role("group", name="Ignore it")).to_contain_text("ten times")
    assert_accessible_and_fits(page)
    button(page, "until it surges").click()
    expect(page.locator(".marked")).to_contain_text(f"ignored only for host {host}")
    [mark] = urllib3.request("GET", url(log, "/v1/marks")).json()["marks"]
    expect(page.locator(".marked")).to_contain_text(f"unless an hour has {mark['surge_lines']:,} lines")
    button(page, "Undo").click()
    expect(page.locator(".marked")).to_have_count(0)


def test_a_mark_applies_to_the_chosen_environment_and_can_wait_for_the_next_release(strict_page, log):
    page = strict_page
    state = page.locator(".error-state")
    open_shop_error(page, log, environment="staging")
    button(page, "Ignore").click()
    expect(page.get_by_role("group", name="Ignore it")).to_contain_text("from shop in staging only")
    button(page, "for a day").click()
    expect(state).to_have_text("Ignored")
    page.get_by_role("link", name="All environments").click()
    expect(state).to_have_text("Open")
    button(page, "Reopen there").click()
    expect(page.locator(".marked")).to_have_count(0)

    button(page, "Resolve in the next release").click()
    expect(state).to_have_text("Resolved")
    [mark] = urllib3.request("GET", url(log, "/v1/marks")).json()["marks"]
    assert mark["next_release"]
    assert mark["environment"] is None
    button(page, "Undo").click()
    expect(state).to_have_text("Open")

    page.goto(url(log, view="error", kind="bank is down"))
    expect(button(page, "Resolve")).to_be_visible()
    expect(button(page, "Resolve in the next release")).to_have_count(0)


def test_ignoring_a_row_with_a_wildcard_leaves_the_row_beside_it(strict_page, shared_host):
    paths = [*(f"/{first}{second}x" for first in "bcdfghjklm" for second in "aeiou"), *["/checkout"] * 200]
    request = {"msg": "request", "service": "wildcards", "method": "GET", "status": 500}
    post_at(shared_host, *((datetime.now(UTC), request | {"path": path}) for path in paths))
    strict_page.goto(url(shared_host, view="errors", q="@service=wildcards"))
    rows = strict_page.locator(".error-kind")
    wide = rows.filter(has_text="GET /<*> 500")
    expect(wide.get_by_role("link")).to_have_attribute("href", re.compile("except=GET.*checkout"))
    for action in ("Resolve or ignore", "Ignore", "permanently"):
        button(wide, action).click()
    expect(rows.locator(".about > bdi")).to_have_text(["GET /checkout 500"])


def test_markdown_is_copied_without_the_clipboard_api(strict_page, log):
    page = strict_page
    page.add_init_script("delete Navigator.prototype.clipboard")  # as on plain HTTP
    open_shop_error(page, log)
    button(page, "Copy as Markdown").click()
    expect(button(page, "Copied")).to_be_visible()
    markdown = urllib3.request("GET", page.url.replace("/?view=error&", "/v1/error?")).json()["markdown"]

    page.evaluate("document.body.append(Object.assign(document.createElement('textarea'), {id: 'ticket'}))")
    page.locator("#ticket").press("Control+v")
    assert "payments.py" in markdown
    copied, link = re.fullmatch(r"(?s)(.*)\n\[Open the error]\(<(.*)>\)\n", page.input_value("#ticket")).groups()
    assert markdown == copied
    heading = page.locator("h1").inner_text()
    page.goto(link)
    expect(page.locator("h1")).to_have_text(heading)


def test_a_coloured_line_has_a_plain_heading(strict_page, shared_host):
    coloured = {"msg": "\x1b[31mthe kiln\x1b[0m is cold", "error": "\x1b[1mno gas\x1b[0m", "level": "error"}
    [posted] = post_at(shared_host, (datetime.now(UTC), coloured))

    strict_page.goto(url(shared_host, view="error", at=posted))

    expect(strict_page.locator("h1")).to_have_text("the kiln is cold: no gas")


def test_a_note_is_written_shown_in_the_row_and_deleted(strict_page, log):
    page = strict_page
    open_shop_error(page, log)
    button(page, "Add a note").click()
    page.get_by_label("Note", exact=True).fill(MARKUP)
    assert_accessible_and_fits(page)
    page.keyboard.press("Enter")
    expect(page.locator(".page-note bdi")).to_have_text(MARKUP)
    expect(button(page, "Edit note")).to_be_focused()

    page.go_back()
    expect(page.locator(".error-note bdi")).to_have_text([MARKUP])
    page.locator(".error-note").click()
    button(page, "Edit note").click()
    button(page, "Delete note").click()
    expect(button(page, "Add a note")).to_be_visible()


def test_markup_in_any_field_stays_text(strict_page, shared_host):
    page = strict_page
    trace = f'Traceback (most recent call last):\n  File "/app/{MARKUP}.py", line 7, in f\n    {MARKUP}\nE: {MARKUP}'
    names = ("service", "host", "sentry.environment", "sentry.release", "user_id", "trace_id", MARKUP)
    line = {"msg": trace, "level": "error", **dict.fromkeys(names, MARKUP)}
    [message_id] = post_at(shared_host, (datetime.now(UTC), line))
    page.goto(url(shared_host, view="error", at=message_id, utm_source="chat"))
    button(page, "Ignore").click()
    expect(page.locator(".tags dd")).to_have_text([MARKUP] * 6)
    expect(page.locator(".affected bdi")).to_have_text([MARKUP] * 3)
    expect(page.locator("img")).to_have_count(0)


def test_a_link_to_nothing_says_so(page, log):
    page.goto(url(log, view="error", kind="never happened"))
    expect(page.locator(".notice")).to_contain_text("no lines")
    expect(button(page, "Resolve")).to_have_count(0)
    page.goto(url(log, view="error"))
    expect(page.get_by_role("alert")).to_contain_text("kind")
    page.get_by_role("link", name="List all errors").click()
    expect(page.locator(".error-kind").first).to_be_visible()


def test_long_values_are_shortened(strict_page, log):
    page = strict_page
    values = {"environment": "e" * 6000, "release": "1." + "r" * 6000, "host": "h" * 6000, "user_id": "u" * 6000}
    post_at(log, (datetime.now(UTC), {"msg": "too long", "level": "error", "service": "wordy", **values}))
    page.goto(url(log, view="error", kind="too long", service="wordy"))

    expect(page.locator(".affected li bdi")).to_have_text([re.compile(r"^.{64}…$")] * 3)
    expect(page.locator(".tags bdi[title]")).to_have_count(4)
    expect(page.locator(".occurrence .fields")).to_be_hidden()
    assert_accessible_and_fits(page)
