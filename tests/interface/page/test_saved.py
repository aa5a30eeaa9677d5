"""Saved searches, their overview, and the memory of the search box."""

import re
from urllib.parse import unquote_plus

import pytest

from common.error_tracking.error_line_definition import ERRORS
from scripts.client import Client
from tests.support.clusters import another_facade
from tests.support.page import CHROMIUM, assert_accessible_and_fits, expect, post, search, texts, url
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs(CHROMIUM)


def test_a_colleague_opens_the_link_at_another_server_after_two_nodes_died(page, browser, embedded_cluster, tmp_path):
    post(embedded_cluster, {"msg": "voucher refused", "fields": {"shop": "north"}}, {"msg": "voucher accepted"})
    page.goto(url(embedded_cluster, q="voucher refused", range="1h", by="shop"))
    page.get_by_role("button", name="Saved").click()
    page.get_by_role("textbox", name="Name").fill("Größe > 5 % & <b>?")
    page.keyboard.press("Enter")
    link = page.get_by_role("status").get_by_role("link").get_attribute("href")
    assert_accessible_and_fits(page)
    page.close()

    with another_facade(embedded_cluster, tmp_path) as address, browser.new_context() as context:
        embedded_cluster.kill([1, 2])
        colleague = context.new_page()
        colleague.goto(f"http://{address}/{link}")
        expect(texts(colleague)).to_contain_text(["voucher refused"])
        expect(colleague.get_by_role("searchbox")).to_have_value("voucher refused")
        expect(colleague.get_by_role("combobox", name="Range")).to_have_value("1h")
        expect(colleague.get_by_role("combobox", name="Split by")).to_have_value("shop")


@pytest.mark.usefixtures("private_context")
def test_pinned_searches_share_one_range_until_they_are_removed(page, shared_host):
    post(shared_host, *({"msg": "parcel weighed", "fields": {"grams": grams}} for grams in (300, 437)))
    with Client(url(shared_host)) as client:
        client.save_search("Weight", "parcel | stats sum(grams)", view={"to": "2001-01-01T00:00:00Z"}, pinned=True)
        client.save_search("All parcels", "parcel weighed")
        page.goto(url(shared_host, saved="All parcels"))
        page.get_by_role("button", name="Saved").click()
        page.get_by_role("button", name="Pin All parcels").click()
        expect(page.get_by_role("button", name="Pin All parcels")).to_have_text("Pinned")
        assert client.saved_search("All parcels")["pinned"]

        page.get_by_role("dialog").get_by_role("link", name="overview").click()
        page.get_by_role("combobox", name="Range").select_option("1h")
        expect(page.get_by_role("region", name="Weight")).to_contain_text("737")
        expect(page.get_by_role("region", name="All parcels").get_by_role("definition")).to_have_text("2")
        expect(page.get_by_role("link", name="Weight")).to_have_attribute("href", re.compile("range=1h$"))
        assert_accessible_and_fits(page)

        page.get_by_role("combobox", name="Range").select_option("Any time")
        page.clock.install()
        page.reload()
        expect(page.get_by_role("combobox", name="Range")).to_have_value("")
        weight = page.get_by_role("region", name="Weight").get_by_role("definition")
        expect(weight).to_have_text("737")
        client.send("parcel weighed", grams=100)
        eventually(lambda: page.clock.fast_forward(30_000) or weight.text_content() == "837")

        for saved in client.saved_searches():
            client.remove_search(saved["name"])
    page.goto(url(shared_host, saved="Weight"))
    expect(page.get_by_role("alert")).to_contain_text("no saved search")


def test_a_pinned_list_of_errors_charts_what_the_server_calls_an_error(page, shared_host):
    with Client(url(shared_host)) as client:
        client.save_search("Broken", "@service=kiln", view={"view": "errors"}, pinned=True)
        with page.expect_request(lambda request: "/v1/counts" in request.url and "kiln" in request.url) as counted:
            page.goto(url(shared_host, "/overview"))
        client.remove_search("Broken")
    assert ERRORS in unquote_plus(counted.value.url)


def test_stages_are_completed_and_valid_queries_are_remembered(page, shared_host):
    post(shared_host, {"msg": "crate packed", "fields": {"depot": "east"}})
    page.goto(url(shared_host, q="crate packed"))
    box, options = page.get_by_role("searchbox"), page.get_by_role("listbox").get_by_role("option")
    box.fill("crate ")
    steps = {"| st": "stats", "di": "distinct(", "depo": "depot)", "as n | so": "sort", "": "n"}
    for typed, suggested in steps.items():
        box.press_sequentially(typed)
        expect(options.first.locator("bdi")).to_have_text(suggested)
        box.press("Tab")
    expect(box).to_have_value("crate | stats distinct(depot) as n | sort n")

    search(page, "(crate")
    expect(box).to_have_attribute("aria-invalid", "true")
    page.goto(url(shared_host))
    box.click()
    expect(options).to_have_text(["crate packed"])
    options.click()
    expect(page).to_have_url(re.compile(r"q=crate\+packed"))
