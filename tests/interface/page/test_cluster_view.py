"""The state of three nodes on the page."""

import re

import pytest

from tests.support.clusters import another_facade
from tests.support.page import CHROMIUM, LAYOUT_CHECKS, expect, url, violations

SAFE = re.compile(r"^\s*healthy")  # the number of warnings may follow, which depends on the machine

pytestmark = pytest.mark.needs(CHROMIUM)


def test_the_view_of_a_safe_cluster_is_accessible_and_fits(strict_page, embedded_cluster):
    strict_page.goto(url(embedded_cluster, "/cluster"))
    for width, check in LAYOUT_CHECKS.items():
        strict_page.set_viewport_size({"width": width, "height": 800})
        expect(strict_page.locator(".banner.good")).to_contain_text("3/3 nodes ready, 3/3 in sync")
        check(strict_page)


def test_the_page_warns_of_a_facade_that_is_open_to_everybody(strict_page, embedded_cluster, tmp_path):
    """A facade that listens at all addresses without tokens is named in a notice, below a banner that is green."""
    with another_facade(embedded_cluster, tmp_path, host="0.0.0.0") as address:
        strict_page.goto(f"http://{address}/cluster")
        expect(strict_page.locator(".notice", has_text="everybody who reaches 0.0.0.0")).to_be_visible()
        expect(strict_page.locator(".banner.good")).to_be_visible()


def test_the_state_of_the_cluster_is_one_word_that_opens_its_own_view(strict_page, embedded_cluster):
    """It changes after a death, and after the return; the view says why, and has the nodes and what happened."""
    strict_page.goto(url(embedded_cluster))
    word = strict_page.locator(".state")
    expect(word).to_have_text(SAFE)
    embedded_cluster.kill([2])
    expect(word).to_contain_text("at risk")

    word.click()
    address = embedded_cluster.settings.service_ips.logging_service[1]
    expect(strict_page.locator(".banner.warn")).to_contain_text(f"at risk {address} is down")
    expect(strict_page.locator(".banner.warn")).to_contain_text("2/3 nodes ready")
    expect(strict_page.locator(".events")).to_contain_text(f"node {address} does not answer")
    for node in embedded_cluster.settings.service_ips.logging_service:
        expect(strict_page.get_by_role("rowheader", name=node)).to_be_visible()
    embedded_cluster.start([2], lambda _line: None)
    expect(strict_page.locator(".banner.good")).to_contain_text("healthy any two nodes may die")
    expect(strict_page.locator(".events")).to_contain_text(f"logging node {address} is in sync")
    headings = strict_page.locator("section > h2").all_text_contents()
    assert [
        "Logging nodes",
        "The newest messages",
        "The last five minutes",
        "What happened",
        "Other processes",
    ] == headings
    assert [] == violations(strict_page)
