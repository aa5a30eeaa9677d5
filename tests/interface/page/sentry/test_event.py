"""The page of an error and the list of messages for an event of a Sentry SDK, in a real Chromium."""

import secrets
import time

import pytest
import urllib3

from common.security.tokens import digest_of
from tests.support.dsn import Dsn
from tests.support.page import CHROMIUM, assert_accessible_and_fits, expect, url
from tests.support.sentry import crash, envelope, frame

pytestmark = pytest.mark.needs(CHROMIUM)
MARKUP = "<img src=x onerror=alert(1)>"
KIND = "KeyError at cart.py:total: vat"


@pytest.fixture(scope="module")
def log(module_host):
    key = secrets.token_hex(16)
    body = {"service": "shop", "sha256": digest_of(key)}
    added = urllib3.request("PUT", url(module_host, "/v1/dsn-keys/shop"), json=body).json()
    dsn = Dsn(key, added["keys"][0]["project"])

    caller = frame(filename="shop/views.py", function="pay", context_line="    total(cart)", vars={"cart": "<Cart 7>"})
    culprit = frame(
        pre_context=["def total(row):", f"    # {MARKUP}"],
        context_line="    return row['net'] + row['vat']",
        post_context=["", "def discount(row):"],
        vars={"row": {"net": 3, "name": MARKUP}, MARKUP: "x" * 300},
    )
    steps = [{"timestamp": time.time(), "category": "query", "message": f"SELECT {number}"} for number in range(12)]
    call = {"method": "GET", "url": "/prices", "__span": "9480b8bd", "status_code": 200, "response_body_size": 12}
    steps.append({"category": "fetch", "data": call})
    steps.append({"level": "error", "category": MARKUP, "message": MARKUP, "data": {"status_code": 502}})
    item = crash(caller, culprit, breadcrumbs=steps, release="1.5.0", user={"id": 7}, extra={"body": "long " * 20_000})
    response = urllib3.request("POST", url(module_host, dsn.path()), body=envelope(item), headers=dsn.headers)
    assert 200 == response.status
    return module_host


@pytest.mark.parametrize("width", [1280, 360])
def test_the_page_shows_source_lines_variables_and_breadcrumbs_as_text(strict_page, log, width):
    page = strict_page
    page.set_viewport_size({"width": width, "height": 740})
    page.goto(url(log, view="error", kind=KIND))

    expect(page.locator(".source:visible li")).to_contain_text(["21", MARKUP, "row['vat']", "24", "def discount"])
    expect(page.locator(".source:visible [aria-current=location] span")).to_have_text("23")
    expect(page.locator(".variables:visible")).to_contain_text(f'"name": "{MARKUP}"')
    expect(page.locator(".occurrence .notice")).to_contain_text("shortened")
    expect(page.locator(".breadcrumbs li:visible")).to_have_count(10)
    expect(page.locator(".breadcrumbs li").last).to_contain_text(f"{MARKUP} status_code=502")
    expect(page.locator("main img")).to_have_count(0)
    expect(page.locator(".glance")).to_be_in_viewport(ratio=1)

    call = page.locator(".breadcrumbs .said", has_text="/prices")
    expect(call).to_have_text("GET /prices 200")
    page.get_by_role("button", name="Show details").press("Enter")
    expect(call).to_have_text("GET /prices 200 __span=9480b8bd response_body_size=12")

    page.locator(".call summary", has_text="views.py").press("Enter")
    expect(page.get_by_text("<Cart 7>", exact=True)).to_be_visible()
    assert_accessible_and_fits(page)


def test_a_row_of_the_list_shows_the_error_without_the_json_of_its_frames(strict_page, log):
    strict_page.goto(url(log, q="@service=shop"))
    row = strict_page.locator(".row .line")
    expect(row).to_contain_text("KeyError: 'vat' at cart.py:total")
    expect(row).not_to_contain_text("lineno")
