"""The logs that are not collected, on the Sources page, in a real Chromium."""

import json

import pytest

from scripts.collector.uncollected_log_search import NAME
from tests.support.page import CHROMIUM, assert_accessible_and_fits, expect, post, url

pytestmark = pytest.mark.needs(CHROMIUM)


def test_the_page_lists_each_log_under_its_host_with_a_command(page, module_host):
    logs = [{"file": f"/var/log/shop/<b>{name * 150}.log", "pattern": "/var/log/shop/*.log"} for name in "ab"]
    report = json.dumps({"logs": logs, "more": 0, "is_set_up": True})
    post(module_host, {"msg": "searched", "fields": {"service": NAME, "host": "web-1", "uncollected": report}})

    page.goto(url(module_host))
    page.get_by_role("link", name="Sources", exact=True).click()

    section = page.locator("section", has_text="Not collected on web-1")
    expect(section.get_by_role("listitem")).to_have_text([log["file"] for log in logs])
    expect(section.get_by_role("group", name="Command")).to_contain_text("--add '/var/log/shop/*.log'")
    assert_accessible_and_fits(page)
