"""Topics on the page."""

import csv
import io
from urllib.parse import parse_qs, urlsplit

import pytest

from scripts.client import Client
from tests.support.host import running_host
from tests.support.page import CHROMIUM, downloaded, expect, line_of, live, texts, url, violations

TOPICS = ("audit", "debug")

pytestmark = pytest.mark.needs(CHROMIUM)


@pytest.fixture(scope="module")
def log(tmp_path_factory):
    """A host with topics."""
    more = "".join(f"[topics.{name}]\n" for name in TOPICS)
    with running_host(tmp_path_factory.mktemp("topics"), more) as host:
        yield host


@pytest.fixture
def client(log):
    """A client for all topics."""
    with Client(url(log, "")) as client:
        yield client


def test_the_selector_limits_every_request_of_the_page(strict_page, log, client):
    """The choice is in the URL, and a new message of another topic does not appear."""
    page, audit, asked = strict_page, client.in_topic("audit"), []
    audit.send("page login", user="ada")
    client.send("page noise", host="web")
    page.goto(url(log, q="page"))
    expect(page.locator(".row", has_text="page login").locator(".value").first).to_have_text("@topic=audit")
    page.get_by_label("Split by").select_option("@topic")
    expect(page.get_by_role("list", name="Series")).to_contain_text("audit")
    page.get_by_role("searchbox").fill("@to")
    page.get_by_role("option", name="@topic=", exact=True).click()
    page.keyboard.type("au")
    expect(page.locator("#suggestions li")).to_have_text(["audit"])
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    expect(texts(page)).to_have_text(["page login"])

    page.goto(url(log, q="page"))
    page.get_by_label("Topic", exact=True).select_option("audit")
    expect(texts(page)).to_have_text(["page login"])
    page.goto("about:blank")
    page.on("request", lambda request: asked.append(urlsplit(request.url)))
    page.go_back()
    expect(live(page)).to_have_text("Live")
    client.send("page noise")
    page.get_by_role("button", name="More").click()
    page.get_by_role("button", name="Send a message").click()
    page.get_by_label("Message to audit").fill("page logout")
    page.keyboard.press("Enter")
    expect(texts(page)).to_have_text(["page logout", "page login"])
    page.keyboard.press("Escape")
    expect(page.locator(".total b")).to_have_text("2")
    assert ["audit"] * 2 == [row["topic"] for row in csv.DictReader(io.StringIO(downloaded(page, "CSV")))]
    line_of(page, "page login").click()
    page.get_by_role("button", name="Show context").click()
    expect(texts(page.get_by_role("dialog", name="Context"))).to_have_text(["page logout", "page login"])
    page.keyboard.press("Escape")
    page.get_by_role("button", name="Patterns").click()
    expect(page.locator(".pattern").first).to_be_visible()

    without_messages = ("/v1/cluster", "/v1/topics", "/v1/alerts", "/v1/session")
    reads = [part for part in asked if part.path.startswith("/v1/") and part.path not in without_messages]
    resources = {"messages", "counts", "fields", "releases", "patterns", "suggestion"}
    assert resources == {part.path.split("/")[2] for part in reads}
    assert [] == [part for part in reads if parse_qs(part.query).get("topic") != ["audit"]]
    assert [] == violations(page)


def test_without_topics_there_is_no_selector(strict_page, host):
    """A facade without `[topics]` lists only `default`."""
    with strict_page.expect_response("**/v1/topics"):
        strict_page.goto(url(host))

    expect(live(strict_page)).to_have_text("Live")
    expect(strict_page.get_by_label("Topic", exact=True)).to_have_count(0)


def test_the_cluster_view_lists_the_topics(strict_page, log):
    """Each has a row, `default` too."""
    strict_page.goto(url(log, "/cluster"))

    expect(strict_page.locator("section", has_text="age limit").locator("tbody tr")).to_have_count(len(TOPICS) + 1)
