"""First guesses on the page, in a real Chromium."""

import pytest

from tests.support.page import CHROMIUM, assert_accessible_and_fits, expect, post, search, texts, url

pytestmark = pytest.mark.needs(CHROMIUM)
PASTED = ["connection not found", "db:5432", "cat y | grep key"]


@pytest.fixture(scope="module")
def log(module_host):
    post(module_host, {"msg": "charge failed", "fields": {"level": "error", "took": 900, "app": "payments"}})
    post(module_host, {"msg": "GET /pay", "fields": {"status": 502}}, *({"msg": text} for text in PASTED))
    post(module_host, {"msg": "signup of ada@example.org"}, {"msg": "GET /in?email=ada%40example.org"})
    return module_host


def test_a_typed_guess_is_corrected_and_can_be_searched_literally(strict_page, log):
    page = strict_page
    page.goto(url(log))
    for typed, meant, found in (
        ("service:payments", "@service=payments", "charge failed"),
        ("staus>=500", "status>=500", "GET /pay"),
    ):
        search(page, typed)
        expect(page.get_by_role("searchbox")).to_have_value(meant)
        expect(texts(page)).to_have_text([found])
        page.locator(".correction").get_by_role("button", name=typed).click()
        expect(page.locator(".total b")).to_have_text("0")


def test_a_guess_whose_meaning_is_in_doubt_is_only_offered(strict_page, log):
    page = strict_page
    page.goto(url(log))
    for typed, meant in (("code:502", "status=502"), ("index=security charge | where took>500", "charge")):
        search(page, typed)
        expect(page.locator(".correction")).to_contain_text(f"Did you mean {meant}")
        expect(page.get_by_role("searchbox")).to_have_value(typed)


def test_a_search_for_an_address_tells_of_the_urls_that_have_it(strict_page, log):
    page = strict_page
    page.goto(url(log))
    search(page, "ada@example.org")
    expect(page.locator(".correction")).to_contain_text("as in a URL")
    expect(texts(page)).to_have_count(1)
    page.locator(".correction").get_by_role("button").click()
    expect(texts(page)).to_have_count(2)


def test_a_link_runs_as_it_is_and_offers_the_suggestion(strict_page, log):
    page = strict_page
    page.goto(url(log, q="level:error"))
    expect(page.locator(".correction")).to_contain_text("Did you mean")
    expect(page.locator(".total b")).to_have_text("0")
    assert_accessible_and_fits(page)
    page.locator(".correction").get_by_role("button").click()
    expect(texts(page)).to_have_text(["charge failed"])
    expect(page.locator(".correction")).to_have_count(0)


def test_a_pasted_piece_of_a_line_finds_its_line(strict_page, log):
    page = strict_page
    page.goto(url(log))
    for text in PASTED:
        with page.expect_response("**/v1/fields?*"):  # the last request of a search
            search(page, text)
        expect(texts(page)).to_have_text([text])
        expect(page.locator(".correction.ran")).to_have_count(0)


def test_a_button_includes_5xx_until_it_is_dismissed_and_a_phone_has_room_for_rows(strict_page, log):
    page = strict_page
    page.set_viewport_size({"width": 390, "height": 800})
    button = page.get_by_role("button", name="Include 5xx")
    for view in ({"levels": "error"}, {"q": "level>=error"}):
        page.goto(url(log, **view))
        expect(button).to_be_visible()
        assert page.locator(".row").first.bounding_box()["y"] < 340
        button.click()
        expect(texts(page)).to_have_count(2)
    page.go_back()
    page.get_by_role("button", name="Stop offering 5xx").click()
    page.reload()
    expect(texts(page)).to_have_count(1)
    expect(page.get_by_text("5xx")).to_have_count(0)
