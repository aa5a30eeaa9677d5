"""The main screens work in Firefox too. All other tests of the page use Chromium."""

import csv
from datetime import UTC, datetime, timedelta

import pytest

from scripts.client import Client
from tests.support.firefox import ENTER, FIREFOX, firefox
from tests.support.host import running_host
from tests.support.page import post, post_at, url
from tests.support.receiver import Receiver
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs(FIREFOX)
TRACE = 'Traceback (most recent call last):\n  File "/srv/cart.py", line 3, in pay\n    total()\nKeyError: 7'
CLOCK_CHANGE = datetime(2025, 11, 2, 6, tzinfo=UTC)  # in New York


@pytest.fixture
def shop(tmp_path_factory):
    """A host with a few messages, a pinned search and a destination."""
    with (
        Receiver() as ops,
        running_host(tmp_path_factory.mktemp("shop"), f'[notify.ops]\nkind = "webhook"\nurl = "{ops.url}"\n') as host,
        Client(url(host)) as client,
    ):
        post_at(host, *((CLOCK_CHANGE + timedelta(hours=hours), {"msg": "counted"}) for hours in range(-2, 24)))
        client.send("order paid", level="info", service="shop")
        client.send(TRACE, level="error", service="shop")
        client.save_search("Orders", "order | stats count()", pinned=True)
        yield host


def test_the_main_screens_work_in_firefox(shop, tmp_path):
    with firefox(tmp_path, "America/New_York") as tab:
        tab.goto(url(shop, range="1h"))
        tab.expect("script[src*='app.js?joined']", "")
        tab.expect(".total", "2 messages")
        tab.click("[type=search]")
        tab.type(f"order{ENTER}")
        tab.expect(".text", "order paid")
        tab.expect(".live", "Live")
        post(shop, {"msg": "order sent"})
        tab.expect(".text", "order sent", "order paid")

        tab.click(".downloads button", "CSV")
        saved = eventually(
            lambda: next((path for path in tmp_path.glob("downloads/*.csv") if path.stat().st_size), None)
        )
        assert ["order paid", "order sent"] == sorted(
            row["msg"] for row in csv.DictReader(saved.read_text().splitlines())
        )

        tab.click("button", "Patterns")
        tab.expect(".pattern", "order", "order")
        tab.click("button", "Compare")
        tab.expect(".comparison h2", "What is different here?")
        tab.click("button", "Changes")
        tab.expect(".compared", "compared with the time before")

        tab.click("button", "Add alert")
        tab.click("dialog input[name=name]")
        tab.type(f"orders{ENTER}")
        tab.click("dialog a", "Show it")
        tab.expect(".alert > h2", "orders")

        tab.click("nav a", "Errors")
        tab.click(".error-kind a", "KeyError")
        tab.expect(".exception .call", "cart.py:3")
        tab.click("button", "Copy as Markdown")
        tab.expect(".copy", "Copied")
        tab.click("button", "Resolve")
        tab.expect(".error-state", "Resolved")
        tab.click("button", "Undo")
        tab.expect(".error-state", "Open")

        tab.goto(
            url(shop, q="counted | stats count() by bin(1d)", from_="2025-11-02T04:00:00Z", to="2025-11-04T05:00:00Z")
        )
        tab.expect(".grid td", "2 Nov", "25", "3 Nov", "1")
        tab.expect(".keys .series0", "count")

        tab.click("nav a", "Overview")
        tab.expect("[aria-label=Orders] dd", "2")
        tab.click("nav a", "Sources")
        tab.expect("h1", "Sources")
        tab.click("tbody th", "shop")
        tab.click("a.state")
        tab.expect(".banner", "1/1 nodes ready")
        assert [] == tab.errors
