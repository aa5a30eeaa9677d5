"""What a browser has to fetch before it shows an error's link. `tests.bench.error_link` measures the time."""

import re
from urllib.parse import urlsplit

import pytest

from tests.support.page import CHROMIUM, expect, post, url

pytestmark = [pytest.mark.needs(CHROMIUM), pytest.mark.usefixtures("private_context")]
TRACE = 'Traceback (most recent call last):\n  File "/srv/loading.py", line 3, in load\n    wait()\nTooSlow: 85 files'


@pytest.fixture(scope="module")
def link(module_host):
    [posted] = post(module_host, {"msg": TRACE, "fields": {"level": "error", "service": "loading"}})
    return url(module_host, view="error", at=posted)


def expect_stack_trace(page):
    expect(page.locator(".exception .call").first).to_contain_text("loading.py:3")


def test_the_stack_trace_needs_few_requests_and_a_second_visit_fewer(strict_page, link):
    page, responses = strict_page, []
    page.on("response", lambda response: responses.append(urlsplit(response.url).path))
    page.goto(link)
    expect_stack_trace(page)

    assert len(set(responses)) <= 18
    assert ["/assets/app.js"] == [path for path in responses if re.fullmatch(r"/assets/(?!vendor/).*\.js", path)]

    page.goto(link)
    expect_stack_trace(page)
    fetched = page.evaluate("performance.getEntriesByType('resource').filter(r => r.transferSize).map(r => r.name)")
    assert [] == [address for address in fetched if ".js" in address or "style.css" in address]


def test_the_error_is_requested_once_and_without_waiting_for_the_view(strict_page, link):
    page, held, asked = strict_page, [], []
    page.on("request", lambda request: asked.append(urlsplit(request.url).path))
    page.route("**/assets/errors/errors.css", lambda route: held.append(route))  # noqa: PLW0108 (no built-in method)
    with page.expect_response("**/v1/error?*"):
        page.goto(link, wait_until="commit")

    page.unroute_all()
    expect_stack_trace(page)
    assert 1 == asked.count("/v1/error")


def test_the_page_says_that_it_is_loading_before_any_file_has_arrived(page, link):
    held = []
    page.route("**/assets/**", lambda route: held.append(route))  # noqa: PLW0108 (no built-in method)
    page.goto(link, wait_until="commit")
    page.wait_for_function("() => performance.getEntriesByName('first-contentful-paint').length")
    expect(page.get_by_text("Loading Threefold")).to_be_visible()

    page.unroute_all()
    expect_stack_trace(page)
    expect(page.get_by_text("Loading Threefold")).to_have_count(0)


def test_the_modules_also_work_one_by_one(strict_page, link):
    """A cache that drops the query of `app.js?joined` leads to that."""
    page = strict_page
    page.route("**/app.js?*", lambda route: route.continue_(url=route.request.url.partition("?")[0]))
    with page.expect_response("**/assets/errors/error-page.js"):
        page.goto(link)
    expect_stack_trace(page)


def test_an_incomplete_answer_puts_a_notice_above_the_screen(strict_page, link):
    def mark(route):
        response = route.fetch()
        route.fulfill(response=response, headers=response.headers | {"X-Incomplete": "it lacks <b>10.0.0.2:5002"})

    strict_page.route("**/v1/error?*", mark)
    strict_page.goto(link)
    expect_stack_trace(strict_page)

    expect(strict_page.get_by_role("alert")).to_contain_text("It lacks <b>10.0.0.2:5002")
