"""Stages and functions on the page, in a real Chromium. The page knows them only from the server."""

import re
from datetime import UTC, datetime, timedelta

import pytest

from common.query.editor import language_reference
from scripts.client import Client
from tests.support.page import (
    CHROMIUM,
    assert_accessible_and_fits,
    downloaded,
    expect,
    filter_by,
    live,
    post,
    post_at,
    search,
    texts,
    url,
    violations,
)

pytestmark = pytest.mark.needs(CHROMIUM)
START = datetime.now(UTC).replace(second=0, microsecond=0) - timedelta(minutes=30)
ENTRIES = (
    language_reference.row_stages()
    + language_reference.table_stages()
    + language_reference.aggregates()
    + language_reference.scalars()
)


@pytest.fixture(scope="module")
def log(module_host):
    """Twelve requests to three hosts, one every two minutes, and some odd lines."""
    requests = []
    for at in range(12):
        fields = {"host": "abc"[at % 3], "path": f"/p{at}", "took": 10 * at, "level": "error"}
        requests.append((START + timedelta(minutes=2 * at), {"msg": f"served {at}", **fields}))
    post_at(module_host, *requests)
    post(module_host, {"msg": "ran ps aux | grep x"}, {"msg": "ran cat y | sort key"})
    post(module_host, *({"msg": "retried", "fields": {"upstream": value}} for value in ("1.5", "3.000, 0.020")))
    return module_host


def column(page, number):
    return page.locator(f".grid td:nth-child({number})")


def series(page):
    return page.get_by_role("list", name="Series").get_by_role("listitem")


def test_the_slowest_requests_are_a_table_that_is_sorted_downloaded_and_clicked(strict_page, log):
    page = strict_page
    page.goto(url(log, q="took=* | sort took desc | limit 3 | fields @time, path, took"))
    expect(column(page, 3)).to_have_text(["110", "100", "90"])
    page.get_by_role("columnheader").get_by_role("button", name="took").click()
    expect(column(page, 3)).to_have_text(["90", "100", "110"])
    assert 4 == len(downloaded(page, "CSV").splitlines())
    assert_accessible_and_fits(page)
    column(page, 2).first.get_by_role("button").click()
    expect(texts(page)).to_have_text(["served 9"])

    search(page, "served | sort took desc | limit 1 by host")
    expect(page.locator(".grid th")).to_have_text(["@time", "took", "host", "msg"])
    assert "@time,took,host,msg" == downloaded(page, "CSV").splitlines()[0].removeprefix("\ufeff")
    page.get_by_role("columnheader").get_by_role("button", name="msg").click()
    expect(column(page, 4)).to_have_text(["served 10", "served 11", "served 9"])


def test_row_stages_give_a_live_list_whose_fields_and_patterns_filter(strict_page, log):
    page = strict_page
    page.goto(url(log, q="moved | rename old as new"))
    expect(live(page)).to_have_text("Live")
    post(log, *({"msg": "moved house", "fields": {"old": place}} for place in ("north", "south")))
    expect(texts(page)).to_have_count(2)
    page.get_by_role("searchbox").press("End")
    page.get_by_role("searchbox").press_sequentially(" | new=n")
    expect(page.get_by_role("listbox").get_by_role("option")).to_have_text(["north"])
    page.reload()
    filter_by(page, "new=south")
    expect(page.get_by_role("searchbox")).to_have_value("moved | rename old as new | where new=south")
    expect(texts(page)).to_have_count(1)
    page.get_by_role("button", name="Patterns").click()
    page.locator(".pattern", has_text="moved").get_by_role("button").first.click()
    expect(page.get_by_role("searchbox")).to_have_value(re.compile("new=south.*@record"))
    expect(texts(page)).to_have_count(1)


def test_a_text_that_is_no_pipeline_is_searched_for(page, log):
    page.goto(url(log, q="ps aux | grep x"))
    expect(texts(page)).to_have_text(["ran ps aux | grep x"])
    search(page, "served | limit five")
    expect(page.locator(".problem .wrong")).to_contain_text("the number of rows")
    search(page, "served | stats count() as n | sort m")
    expect(page.locator(".problem mark")).to_have_text("m")
    expect(page.get_by_role("searchbox")).to_have_attribute("aria-invalid", "true")


def test_an_outline_is_requested_once_and_only_for_a_bar(strict_page, log):
    page = strict_page
    asked = []
    page.on("request", lambda request: asked.append(request.url))
    page.goto(url(log, q="served"))
    for _ in range(2):
        expect(texts(page)).to_have_count(12)
        search(page, "served | stats count()")
        expect(page.locator(".numbers dd")).to_have_text("12")
        search(page, "served")
    assert 1 == sum("v1/outline" in address for address in asked)


def test_the_outline_is_requested_again_after_a_failure(page, log):
    page.route("**/v1/outline?*", lambda route: route.fulfill(status=503, json={"message": "busy"}))
    page.goto(url(log, q="served | stats count()"))
    expect(page.get_by_role("alert")).to_have_text("busy")
    page.unroute("**/v1/outline?*")
    expect(page.locator(".numbers dd")).to_have_text("12")


def test_the_example_of_every_stage_gives_a_result(strict_page, log):
    """The page treats all functions alike, and test_contracts.py runs their examples."""
    page = strict_page
    page.goto(url(log))
    for example in dict.fromkeys(
        entry.example for entry in language_reference.row_stages() + language_reference.table_stages()
    ):
        with page.expect_response(lambda response: "v1/table" in response.url and "limit+1001" in response.url):
            search(page, example)
        expect(page.locator(".grid, .numbers")).to_be_visible()
        expect(page.get_by_role("alert")).to_have_count(0)


def test_renamed_and_computed_columns_are_charted_and_clicked(strict_page, log):
    page = strict_page
    query = "served | rename host as h | stats count() as n, values(path) by h | math n / total(n) as share"
    page.goto(url(log, q=f"{query} | fields n, h as server"))
    expect(series(page)).to_have_text(["a 4", "b 4", "c 4"])
    column(page, 2).last.get_by_role("button").click()
    expect(texts(page)).to_have_text([f"served {at}" for at in (11, 8, 5, 2)])


@pytest.mark.parametrize("step", ["1m", "week", "month"])
def test_the_page_supplies_a_step(strict_page, log, step):
    span = {"from_": START.isoformat(), "to": (START + timedelta(minutes=4)).isoformat()}
    strict_page.goto(url(log, q="served | stats count() as n | fill", step=step, **span))
    if step == "1m":
        expect(column(strict_page, 2)).to_have_text(["1", "0", "1", "0"])
    expect(strict_page.locator(".grid th")).to_have_text(["@time", "n"])
    expect(series(strict_page)).to_have_text(["n"])


def test_the_page_supplies_a_start_and_says_so(strict_page, log):
    strict_page.goto(url(log, q="served | stats rate() as r"))
    expect(strict_page.locator(".numbers dd")).to_have_text(re.compile(r"0\.00\d"))
    expect(strict_page.locator(".result")).to_contain_text("for the time since")


def test_a_list_of_values_is_completed_and_survives_a_click(strict_page, log):
    page = strict_page
    page.goto(url(log, q="host=(a, b)"))
    filter_by(page, "host=b")
    expect(page.get_by_role("searchbox")).to_have_value("host=(a, b) host=b")
    expect(texts(page)).to_have_count(4)
    page.get_by_role("searchbox").fill("path=(/p2, /p1")
    expect(page.get_by_role("listbox").get_by_role("option").first).to_have_text(re.compile("/p1[01]"))


def test_completion_and_help_have_all_stages_and_functions(strict_page, log):
    page = strict_page
    page.goto(url(log, q="served"))
    options = page.get_by_role("listbox").get_by_role("option")
    for head, entries in (
        ("served | ", language_reference.table_stages() + language_reference.row_stages()),
        ("served | math ", language_reference.scalars()),
    ):
        page.get_by_role("searchbox").fill(head)
        expect(options.locator("small")).to_have_text([entry.summary.replace("`", "") for entry in entries])
    assert [] == violations(page)
    page.get_by_role("button", name="Query syntax").click()
    expect(page.get_by_role("dialog").locator("dt")).to_contain_text([entry.usage for entry in ENTRIES])
    assert [] == violations(page)


def test_saved_pipelines_and_plain_searches_keep_their_meaning(strict_page, log):
    page = strict_page
    with Client(url(log)) as client:
        client.save_search("Words", 'cat y "| sort" key', pinned=True)
        page.goto(url(log, q="served | sort took desc | limit 2"))
        page.get_by_role("button", name="Saved").click()
        page.get_by_role("textbox", name="Name").fill("Slowest")
        page.get_by_label("Pin to the overview").check()
        page.get_by_role("button", name="Save", exact=True).click()
        page.get_by_role("status").get_by_role("link").click()
        expect(column(page, 2)).to_have_text(["110", "100"])
        assert "served | sort took desc | limit 2" == client.saved_search("Slowest")["query"]

        page.goto(url(log, saved="Words"))
        expect(texts(page)).to_have_text(["ran cat y | sort key"])
        page.goto(url(log, "/overview"))
        expect(page.get_by_role("region", name="Words").get_by_role("definition")).to_have_text("1")
        expect(column(page.get_by_role("region", name="Slowest"), 2)).to_have_text(["110", "100"])


def test_caveats_are_shown_in_charts_and_tiles(strict_page, log):
    page = strict_page
    query = "retried | stats max(upstream) as slowest"
    page.goto(url(log, q=query, view="patterns"))
    expect(series(page).filter(has_text="skipped")).to_contain_text("slowest")
    expect(page.locator(".notice").filter(has_text="3.000, 0.020")).to_be_visible()
    with Client(url(log)) as client:
        client.save_search("Retries", query, pinned=True)
    page.goto(url(log, "/overview"))
    expect(page.get_by_role("region", name="Retries")).to_contain_text("3.000, 0.020")
