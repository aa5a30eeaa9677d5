"""The page, the command line, Python and MCP list the same errors in the same order."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from scripts.client import Client
from scripts.client.error_lists import SORTS
from scripts.mcp_server.tools import Tools
from tests.support import commands
from tests.support.page import CHROMIUM, expect, post_at, url

pytestmark = pytest.mark.needs(CHROMIUM)
NOISE = ["cart", "coupon", "invoice", "label", "login", "order", "parcel", "price", "refund", "review", "stock", "tax"]
DAY = 24 * 60  # in minutes


@pytest.fixture(scope="module")
def client(module_host):
    """Twelve errors of one service, and a rare one of another. Others are old, back, ignored, or ignored in part."""
    now = datetime.now(UTC)

    def log(service, text, minutes_ago, **fields):
        record = {"msg": text, "level": "error", "service": service, **fields}
        post_at(module_host, *((now - timedelta(minutes=age), record | {"user": age % 7}) for age in minutes_ago))

    for number, word in enumerate(NOISE):
        log("shop", f"{word} failed", range(10 + number, 12 + number + number % 5))
    log("billing", "ledger is locked", [50])
    log("db", "disk full", [400 * DAY, *range(30, 40)])  # The page's chart leaves out the time before such a gap.
    log("cron", "known nuisance", [5, 6])
    log("mail", "relay refused", [2 * DAY, 8], env="production")
    log("mail", "relay refused", [1, 2, 3], env="staging")
    log("api", "token expired", [3 * DAY])
    with Client(commands.url(module_host)) as client:
        client.ignore_kind("known nuisance", service="cron")
        client.ignore_kind("relay refused", service="mail", environment="staging")
        client.resolve_kind("token expired", service="api")
        log("api", "token expired", [-1])
        yield client


@pytest.mark.parametrize("sort", SORTS)
def test_all_list_the_same_rows(strict_page, module_host, client, sort):
    in_python = client.errors(sort=sort).errors
    rows = [(row.title, row.occurrences, row.new, row.back, row.ignored) for row in in_python]
    assert len(rows) == 16
    if sort == "priority":
        assert [row.title for row in in_python[:3]] == ["token expired", "login failed", "ledger is locked"]

    def of_json(listed):
        return [
            (it["title"], it["occurrences"], it.get("new", 0), it.get("back", 0), it.get("ignored", 0)) for it in listed
        ]

    command = ("--url", commands.url(module_host), "errors", "--sort", sort)
    assert rows == of_json(json.loads(commands.threefold(*command, "-o", "json").stdout)["patterns"])
    assert rows == of_json(json.loads(Tools(client).errors(sort=sort, limit=50))["data"]["errors"])
    piped = commands.table(commands.threefold(*command))[1:]
    assert rows == [(cells[6], int(cells[8]), cells[1] == "yes", cells[1] == "back", int(cells[10])) for cells in piped]

    strict_page.goto(url(module_host, view="errors"))
    if sort != "priority":
        strict_page.get_by_label("Order").select_option(sort)
    kinds = strict_page.locator(".error-kind")
    expect(kinds.locator("bdi")).to_have_text([row.title for row in in_python])
    expect(kinds.locator("b")).to_have_text([str(row.occurrences) for row in in_python])
    expect(kinds.locator(".level")).to_have_text(
        ["BACK" if row.back else "NEW" if row.new else "" for row in in_python]
    )
    expect(kinds.filter(has_text="3 more ignored").locator("bdi")).to_have_text("relay refused")
