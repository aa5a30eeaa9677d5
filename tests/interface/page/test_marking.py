"""Resolving, ignoring, reopening and undoing, for one row or several, in a real Chromium."""

import secrets
from datetime import UTC, datetime, timedelta

import pytest

from scripts.client import Client
from tests.support.page import CHROMIUM, assert_accessible_and_fits, expect, post_at, url

pytestmark = pytest.mark.needs(CHROMIUM)
DISK, MAIL, BANK = "disk is full", "mail <b>bounced", "the bank has timed out again"


class Team:
    """A service of its own on the shared host, with a colleague who uses the API."""

    def __init__(self, host, page, client):
        self.host, self.page, self.colleague = host, page, client
        self.service = f"team-{secrets.token_hex(4)}"
        self.rows = page.locator(".error-kind")
        self.outcome = page.locator(".mark-outcome")

    def log(self, *texts, age_s=60, **fields):
        time = datetime.now(UTC) - timedelta(seconds=age_s)
        post_at(
            self.host, *((time, {"msg": text, "level": "error", "service": self.service, **fields}) for text in texts)
        )

    def open_list(self, rows):
        self.page.goto(url(self.host, view="errors", q=f"@service={self.service}"))
        expect(self.rows).to_have_count(rows)

    def button(self, name, row=None):
        within = self.rows.filter(has_text=row) if row else self.page
        return within.get_by_role("button", name=name, exact=True)

    def marks(self):
        return [mark for mark in self.colleague.marks() if mark["service"] == self.service]


@pytest.fixture
def team(shared_host, strict_page):
    with Client(url(shared_host).rstrip("/")) as client:
        yield Team(shared_host, strict_page, client)


def test_selected_rows_are_marked_together_failures_are_named_and_undo_spares_a_newer_mark(team):
    team.log(DISK, BANK, release="1.0.0")
    team.log(MAIL)
    earlier = team.colleague.resolve_kind(DISK, service=team.service)
    team.log(DISK, age_s=0, release="1.0.0")
    team.open_list(3)
    team.rows.first.get_by_role("checkbox").click()
    team.rows.last.get_by_role("checkbox").click(modifiers=["Shift"])
    assert_accessible_and_fits(team.page)

    team.button("Resolve in the next release").click()
    expect(team.outcome).to_contain_text("You resolved 2 errors in the next release")
    expect(team.outcome.get_by_role("alert")).to_contain_text(f"“{MAIL}” was not resolved: no line")
    expect(team.rows).to_have_count(1)
    expect(team.rows.get_by_role("checkbox")).to_be_checked()
    assert_accessible_and_fits(team.page)

    newer = team.colleague.ignore_kind(BANK, service=team.service)
    team.button("Undo").click()
    expect(team.outcome.get_by_role("alert")).to_contain_text(f"“{BANK}” was not undone")
    expect(team.rows.filter(has_text=DISK)).to_contain_text("BACK")
    assert [*newer, *earlier] == team.marks()

    for name in ("Select all 2", "Ignore", "for a day"):
        team.button(name).click()
    expect(team.rows).to_have_count(0)
    assert ["ignored"] * 3 == [mark["state"] for mark in team.marks()]


def test_a_decision_that_the_page_has_not_shown_is_replaced_only_on_request(team):
    team.log(DISK)
    team.open_list(1)
    team.button("Resolve or ignore").click()
    unseen = team.colleague.ignore_kind(DISK, service=team.service)

    team.button("Resolve").click()
    expect(team.outcome).to_contain_text("somebody ignored it")
    assert unseen == team.marks()

    team.button("Replace their version").click()
    expect(team.outcome).to_contain_text("You resolved")
    team.button("Undo").click()
    expect(team.outcome).to_contain_text("Undone")
    assert unseen == team.marks()


@pytest.mark.parametrize("view", ["error", "errors"])
def test_reopen_keeps_the_ignore_of_another_environment_and_can_be_undone(team, view):
    for environment in ("staging", "production"):
        team.log(DISK, env=environment)
    ignore = team.colleague.ignore_kind(DISK, service=team.service, environment="staging")
    team.colleague.resolve_kind(DISK, service=team.service)
    both = team.marks()
    if view == "error":
        team.page.goto(url(team.host, view="error", kind=DISK, service=team.service))
    else:
        team.open_list(0)
        team.button("Show hidden").click()
    expect(team.button("Reopen in staging")).to_be_visible()

    team.button("Reopen").click()
    expect(team.outcome).to_contain_text("You reopened")
    assert ignore == team.marks()

    team.button("Undo").click()
    expect(team.outcome).to_contain_text("Undone")
    assert both == team.marks()


@pytest.mark.parametrize("is_slow", [False, True])
def test_a_double_click_on_resolve_acts_once(team, is_slow):
    page = team.page
    team.log(DISK)
    page.goto(url(team.host, view="error", kind=DISK, service=team.service))
    changes = []
    page.on("request", lambda request: request.method != "GET" and changes.append(request.method))
    state = page.locator(".error-state")

    if is_slow:  # By the second click, Reopen has taken the place of Resolve.
        team.button("Resolve").click()
        expect(state).to_have_text("Resolved")
        team.button("Reopen").hover()
        page.mouse.down(click_count=2)
        page.mouse.up(click_count=2)
    else:
        team.button("Resolve").evaluate("button => { button.click(); button.click(); }")
        expect(state).to_have_text("Resolved")

    team.button("Undo").click()
    expect(state).to_have_text("Open")
    assert ["POST", "POST"] == changes
    assert [] == team.marks()


def test_undo_is_in_sight_on_a_phone_far_down_the_list(team):
    team.page.set_viewport_size({"width": 390, "height": 700})
    team.log(*(f"{letter * 3}Error: " + "very " * count + "bad" for count, letter in enumerate("ABCDEFGHIJKLMNOPQRST")))
    team.open_list(20)
    for name in ("Resolve or ignore", "Resolve"):
        team.rows.nth(15).get_by_role("button", name=name, exact=True).click()
    expect(team.rows).to_have_count(19)
    expect(team.button("Undo")).to_be_in_viewport(ratio=1)
    assert_accessible_and_fits(team.page)

    team.rows.nth(15).get_by_role("checkbox").click()
    expect(team.button("Resolve")).to_be_in_viewport(ratio=1)
    team.button("Resolve").click()
    expect(team.rows).to_have_count(18)
    team.button("Undo").click()
    expect(team.rows).to_have_count(19)


def test_the_link_to_errors_and_back_lead_to_the_same_hidden_list(team):
    team.log(DISK, BANK, environment="prod")
    team.colleague.ignore_kind(DISK, service=team.service)
    page = team.page
    page.goto(url(team.host, q=f"@service={team.service}", range="1h", view="errors", environment="prod"))
    team.button("Show hidden").click()
    expect(team.rows).to_contain_text([DISK])
    hidden_list = page.url

    for go_back in (page.go_back, page.get_by_role("link", name="Errors", exact=True).click):
        team.rows.get_by_role("link").click()
        expect(page.locator(".error-state")).to_have_text("Ignored")
        page.reload()
        go_back()
        expect(page).to_have_url(hidden_list)
        expect(team.rows).to_contain_text([DISK])
