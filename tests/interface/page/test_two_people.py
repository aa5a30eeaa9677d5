"""Ada and Bob are signed in at two hosts of one cluster. Neither overwrites an edit of the other without being told."""

import re
import secrets
from contextlib import contextmanager

import pytest

from common.security.tokens import Scope, Token, digest_of
from scripts.client import Client
from scripts.command_line.admin import tokens
from tests.support.clusters import another_facade, running_cluster, wait_for_all_nodes
from tests.support.page import CHROMIUM, assert_accessible_and_fits, expect, new_context, search
from tests.support.receiver import Receiver
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs(CHROMIUM)
OVERRIDE = "Replace their version"


class Person:
    """A signed-in tab at one host, and a client with the same token."""

    def __init__(self, address, page, client):
        self.address, self.page, self.client = address, page, client
        self.conflict = page.locator(".edit-failures")

    def open(self, place):
        self.page.goto(f"http://{self.address}/{place}")

    def button(self, name, within=None):
        return (within or self.page).get_by_role("button", name=name, exact=True)

    def click(self, *names):
        for name in names:
            self.button(name).click()

    def save_search(self, name):
        self.click("Saved")
        self.page.get_by_role("textbox", name="Name").fill(name)
        self.page.keyboard.press("Enter")

    def expect_saved_search(self):
        expect(self.page.get_by_role("dialog").get_by_role("status")).to_contain_text("Saved.")
        self.click("Close")

    def write_note(self, text):
        self.page.get_by_label("Note", exact=True).fill(text)
        self.page.keyboard.press("Enter")

    def expect_note(self, text):
        expect(self.page.locator(".page-note bdi")).to_have_text([text])


@pytest.fixture(scope="module")
def addresses(tmp_path_factory):
    folder = tmp_path_factory.mktemp("two-people")
    tokens.write(folder / "tokens.toml", [Token(name, (Scope.ADMIN,), digest_of(name)) for name in ("ada", "bob")])
    with Receiver() as ops:
        settings = f'[security]\ntokens = "tokens.toml"\n[notify.ops]\nkind = "webhook"\nurl = "{ops.url}"\n'
        with running_cluster(folder, engine="embedded", more=settings) as cluster:
            wait_for_all_nodes(cluster)
            with another_facade(cluster, folder) as other:
                yield {"ada": cluster.settings.facade.address, "bob": other}


@contextmanager
def signed_in(browser, addresses, name):
    address, failures = addresses[name], []
    with new_context(browser) as context, Client(address, token=name, proxy_loopback=False) as client:
        page = context.new_page()
        page.on("dialog", lambda question: question.accept())
        page.on("pageerror", lambda error: failures.append(str(error)))
        assert page.request.post(f"http://{address}/v1/session", data={"token": name}).ok
        yield Person(address, page, client)
    assert [] == failures


@pytest.fixture
def ada(browser, addresses):
    with signed_in(browser, addresses, "ada") as person:
        yield person


@pytest.fixture
def bob(browser, addresses):
    with signed_in(browser, addresses, "bob") as person:
        yield person


@pytest.fixture
def error(ada):
    """The place of the page of a new error, which two services have."""
    kind = "".join(secrets.choice("ghijklmnop") for _ in range(12)) + " is broken"
    for service in ("shop", "mail"):
        ada.client.send(kind, level="error", service=service)
    return f"?view=error&kind={kind}"


def test_a_host_compares_with_what_the_other_has_only_just_stored(ada, bob):
    ada.client.send("disk full", level="error")
    edits = [
        ("PUT", "alerts/turns", lambda turn: {"query": f"turn{turn}", "notify": "ops"}),
        ("PUT", "searches/turns", lambda turn: {"query": f"turn{turn}"}),
        ("POST", "marks", lambda turn: {"kind": "disk full", "service": None, "state": "ignored", "for": f"{turn}h"}),
        ("POST", "notes", lambda turn: {"kind": "disk full", "service": None, "text": f"turn {turn}"}),
    ]

    def send(person, method, path, body, tag):
        headers = {"If-Match": f'"{tag}"'}
        return person.page.request.fetch(
            f"http://{person.address}/v1/{path}", method=method, data=body, headers=headers
        )

    for method, path, body_of in edits:
        tag = "none"
        for turn in range(1, 7):
            first, second = (ada, bob) if turn % 2 else (bob, ada)
            assert send(first, method, path, body_of(turn), tag).ok
            refusal = send(second, method, path, body_of(100 + turn), tag)
            assert 412 == refusal.status
            [tag] = refusal.json()["etags"]
    ada.client.remove_alert("turns")


def test_a_rule(ada, bob):
    ada.client.put_alert("disk", "full", notify="ops")
    for person in (ada, bob):
        person.open("alerts")
        person.click("Edit")
        person.page.get_by_label("Query").fill(f"full {person.address}")
    bob.page.get_by_label("At most once every").fill("10m")
    bob.click("Save changes")
    expect(bob.page.get_by_role("dialog")).to_have_count(0)

    for _ in range(2):  # A second Enter overrides nothing.
        with ada.page.expect_response(lambda response: response.status == 412):
            ada.click("Save changes")
        expect(ada.conflict).to_contain_text(f"bob has changed this alert meanwhile: query is now “full {bob.address}”")
    ada.click(OVERRIDE)
    expect(ada.page.get_by_role("dialog")).to_have_count(0)
    rule = bob.client.alert("disk")
    assert (f"full {ada.address}", "10m") == (rule["query"], rule["cooldown"])

    # Ada's screen falls behind, so she removes a rule that she has not seen.
    expect(ada.page.locator(".alert")).to_contain_text(ada.address)
    ada.page.route("**/v1/alerts", lambda route: route.abort())
    bob.client.put_alert("disk", "empty", notify="ops")
    ada.click("Remove")
    expect(ada.conflict).to_contain_text("query is now “empty”")
    with ada.page.expect_response(lambda response: response.status == 204):
        ada.click("Remove their version")
    assert [] == bob.client.alerts()


def test_a_saved_search(ada, bob):
    ada.client.save_search("slow", "ms>100")
    for person in (ada, bob):
        person.open("?saved=slow")
    search(ada.page, "ms>200")
    search(ada.page, "ms>201")
    ada.page.go_back()
    ada.page.reload()
    for query in ("ms>300", "ms>400"):  # His own earlier edit is no conflict, and he need not press Enter.
        bob.page.get_by_role("searchbox").fill(query)
        bob.save_search("slow")
        bob.expect_saved_search()

    ada.save_search("slow")
    expect(ada.conflict).to_contain_text("“ms>400”")
    assert_accessible_and_fits(ada.page)
    bob.client.save_search("slow", "ms>500")
    ada.click(OVERRIDE)  # This replaces only the version that she was told of.
    expect(ada.conflict).to_contain_text("“ms>500”")
    ada.click(OVERRIDE)
    ada.expect_saved_search()
    assert "ms>200" == bob.client.saved_search("slow")["query"]

    # Pinning the current version does not mean that Bob has edited that one.
    bob.click("Saved", "Pin slow")
    expect(bob.button("Pin slow")).to_have_text("Pinned")
    bob.click("Close")
    bob.save_search("slow")
    expect(bob.conflict).to_contain_text("“ms>200”")

    ada.client.save_search("slow", "ms>600")
    bob.click("Remove slow", "Remove their version")
    expect(bob.page.get_by_role("textbox", name="Name")).to_be_focused()


def test_a_mark(ada, bob, error):
    for person in (ada, bob):
        person.open(error)
        expect(person.button("Resolve")).to_be_visible()
    bob.click("Ignore", "for a week")
    expect(bob.page.locator(".mark-outcome")).to_contain_text("You ignored this error until")
    expect(bob.button("Reopen")).to_be_visible()

    ada.click("Resolve")
    expect(ada.conflict).to_contain_text(re.compile(r"token bob ignored it at \d+ \w+, \d\d:\d\d"))
    ada.page.keyboard.press("Tab")
    expect(ada.button(OVERRIDE)).to_be_focused()
    ada.page.keyboard.press("Enter")
    expect(ada.page.locator(".error-state")).to_have_text("Resolved")

    bob.click("Reopen")
    expect(bob.conflict).to_contain_text("token ada resolved it")
    bob.click("Remove their version")
    expect(bob.page.locator(".error-state")).to_have_text("Open")


def test_a_note(ada, bob, error):
    for person in (ada, bob):
        person.open(error)
        person.click("Add a note")
    bob.write_note("mine, <b>Bob")
    bob.expect_note("mine, <b>Bob")
    with ada.page.expect_response("**/v1/error?*"):
        ada.click("Refresh")

    ada.write_note("mine, Ada")
    expect(ada.conflict.locator(".wrong")).to_have_text("Not saved: token bob has written “mine, <b>Bob” meanwhile")
    assert_accessible_and_fits(ada.page)
    ada.click(OVERRIDE)
    ada.expect_note("mine, Ada")

    bob.click("Edit note", "Delete note")
    expect(bob.conflict).to_contain_text("“mine, Ada”")
    bob.click("Cancel")
    bob.expect_note("mine, Ada")
    bob.click("Edit note", "Delete note")
    expect(bob.button("Add a note")).to_be_visible()

    ada.click("Edit note")
    ada.write_note("still mine")
    expect(ada.conflict).to_contain_text("the note has been deleted")
    ada.click("Save it anew")
    ada.expect_note("still mine")


def test_a_note_that_is_partly_saved_names_the_service_that_lacks_it(ada, bob, error):
    ada.open(error)
    ada.click("Add a note")
    bob.open(f"{error}&service=mail")
    bob.click("Add a note")
    bob.write_note("mine, Bob")
    bob.expect_note("mine, Bob")

    ada.write_note("mine, Ada")
    expect(ada.conflict).to_contain_text("The note for mail was not saved: token bob")
    ada.click(OVERRIDE)
    ada.expect_note("mine, Ada")


def test_an_alert_is_made_of_the_query_that_is_only_typed(ada):
    ada.open("?q=earlier")
    ada.page.get_by_role("searchbox").fill("typed")
    ada.click("Add alert")
    expect(ada.page.get_by_role("dialog").get_by_label("Query")).to_have_value("typed")


def test_the_page_of_an_error_says_what_is_going_on(ada, error):
    ada.open(error)
    ada.click("Add a note")
    ada.write_note("   ")
    expect(ada.conflict).to_have_text("Not saved: a note needs a text")

    held = []
    ada.page.route("**/v1/marks/batch*", lambda route: held.append(route))  # noqa: PLW0108 (no built-in method)
    ada.click("Resolve")
    expect(ada.page.locator(".mark-outcome")).to_have_text("Saving …")
    ada.page.unroute_all()
    expect(ada.page.locator(".mark-outcome")).to_contain_text("You resolved")

    ada.open("?view=error&kind=never+logged")
    expect(ada.page.locator(".error-state")).to_have_text("No lines")


def test_a_firing_rule_is_polled_only_near_the_screen(ada):
    names = [f"fire-{number:02}" for number in range(12)]
    for name in names:
        ada.client.put_alert(name, "smoke", notify="ops", above=0, window="1h")
    ada.client.send("smoke")
    page, asked = ada.page, []
    page.set_viewport_size({"width": 800, "height": 400})
    page.on("request", lambda request: asked.append(request.url.rpartition("/")[2]))
    eventually(lambda: all(rule["state"] == "firing" for rule in ada.client.alerts()))

    ada.open("alerts")
    eventually(lambda: page.wait_for_timeout(100) or asked.count(names[0]) > 2)
    assert names[-1] not in asked

    page.get_by_role("region", name=names[-1]).scroll_into_view_if_needed()
    expect(page.get_by_role("region", name=names[-1]).locator(".trouble")).to_contain_text("since")
    for name in names:
        ada.client.remove_alert(name)
