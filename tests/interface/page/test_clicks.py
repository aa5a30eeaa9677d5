"""Two people and two clicks: nothing is overwritten unseen or done twice, and no button is there only to refuse."""

import re

import pytest

from common.security.tokens import Scope, Token, digest_of
from scripts.client import Client
from scripts.command_line.admin import tokens
from tests.support.clusters import another_facade
from tests.support.host import running_host
from tests.support.page import CHROMIUM, expect, line_of, new_context, search, url
from tests.support.receiver import Receiver

COLLEAGUE = "boss sesame"
ZONE = "Pacific/Auckland"
SCOPES = {"boss": Scope.ADMIN, "ada": Scope.ADMIN, "reader": Scope.READ}
TOKENS = [Token(name, (scope,), digest_of(f"{name} sesame")) for name, scope in SCOPES.items()]
SECURITY = '\n[security]\ntokens = "tokens.toml"\n'

pytestmark = pytest.mark.needs(CHROMIUM)


@pytest.fixture(scope="module")
def ops():
    with Receiver() as receiver:
        yield receiver


@pytest.fixture(scope="module")
def host(tmp_path_factory, ops):
    folder = tmp_path_factory.mktemp("clicks")
    tokens.write(folder / "tokens.toml", TOKENS)
    with running_host(folder, f'{SECURITY}[notify.ops]\nkind = "webhook"\nurl = "{ops.url}"\n') as running:
        yield running


@pytest.fixture
def colleague(host):
    """The client of another user. Each test starts without rules and saved searches."""
    with Client(host.settings.facade.address, token=COLLEAGUE, proxy_loopback=False) as client:
        yield client
        for rule in client.alerts():
            client.remove_alert(rule["name"])
        for saved in client.saved_searches():
            client.remove_search(saved["name"])


@pytest.fixture(scope="module")
def shared_context(browser):
    with new_context(browser, timezone_id=ZONE) as context:
        yield context


@pytest.fixture
def private_context(browser):
    """Its clock can be moved."""
    with new_context(browser, timezone_id=ZONE) as context:
        context.clock.install()
        yield context


@pytest.fixture
def page(page, host):
    """Ada's tab."""
    sign_in(page, host, "ada")
    return page


def sign_in(page, host, name):
    assert page.request.post(url(host, "/v1/session"), data={"token": f"{name} sesame"}).ok


def button(parent, name):
    return parent.get_by_role("button", name=name, exact=True)


def edit_rule(page, host):
    page.goto(url(host, "/alerts"))
    button(page, "Edit").click()
    return page.get_by_role("dialog")


def writes_of(page):
    """A list that collects the last part of the path of each request that changes something."""
    paths = []
    page.on("request", lambda request: request.method != "GET" and paths.append(request.url.split("/")[-1]))
    return paths


def lose_next_answer(page, pattern, method):
    """The server carries out the request, but its response never arrives."""
    lost = []

    def forward(route):
        if lost or route.request.method != method:
            return route.continue_()
        lost.append(route.fetch())
        return route.abort()

    page.route(pattern, forward)


def test_saving_a_rule_names_a_colleagues_change_and_then_keeps_both(page, host, colleague):
    colleague.put_alert("disk", "full", notify="ops")
    form = edit_rule(page, host)
    form.get_by_label("At most once every").fill("10m")
    colleague.put_alert("disk", "nearly full", notify="ops")

    button(form, "Save changes").click()
    expect(form.get_by_role("alert")).to_contain_text(re.compile("boss has changed.*query is now “nearly full”"))
    assert colleague.alert("disk")["cooldown"] is None

    button(form, "Replace their version").click()
    expect(form).to_have_count(0)
    rule = colleague.alert("disk")
    assert ("nearly full", "10m") == (rule["query"], rule["cooldown"])


def test_a_rule_that_changes_during_the_question_is_not_removed(page, host, colleague):
    colleague.put_alert("disk", "full", notify="ops")
    page.goto(url(host, "/alerts"))
    page.once("dialog", lambda question: (colleague.put_alert("disk", "empty", notify="ops"), question.accept()))

    button(page, "Remove").click()

    expect(page.locator(".alert .wrong")).to_contain_text(re.compile("Not removed.*query"))
    assert "empty" == colleague.alert("disk")["query"]


def test_the_form_outlasts_the_removal_of_its_rule_and_restores_it_only_when_asked(page, host, colleague):
    colleague.put_alert("disk", "full", notify="ops")
    form = edit_rule(page, host)
    form.get_by_label("Query").fill("my careful work")
    colleague.remove_alert("disk")
    expect(form.locator(".notice")).to_contain_text("removed")

    button(form, "Save changes").click()
    expect(form.get_by_role("alert")).to_contain_text("has been removed")
    assert [] == colleague.alerts()

    button(form, "Save it anew").click()
    expect(form).to_have_count(0)
    assert "my careful work" == colleague.alert("disk")["query"]


@pytest.mark.parametrize("action", ["Replace", "Pin slow", "Remove slow"])
def test_a_saved_search_that_a_colleague_has_changed_is_kept(page, host, colleague, action):
    colleague.save_search("slow", "ms>100")
    page.on("dialog", lambda question: question.accept())
    page.goto(url(host, saved="slow"))
    search(page, "ms>200")
    button(page, "Saved").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_role("textbox", name="Name").fill("slow")
    expect(dialog.get_by_role("listitem")).to_contain_text("ms>100")
    colleague.save_search("slow", "ms>300")

    button(dialog, action).click()

    expect(dialog.get_by_role("alert")).to_contain_text(re.compile("has changed.*query"))
    expect(dialog.get_by_role("listitem")).to_contain_text("ms>300")
    saved = colleague.saved_search("slow")
    assert ("ms>300", False) == (saved["query"], saved["pinned"])


def test_a_double_click_acts_once(page, host, colleague, ops):
    colleague.put_alert("disk", "full", notify="ops")
    page.goto(url(host, "/alerts"))
    writes, notified = writes_of(page), len(ops.notifications)

    button(page, "Test").dblclick()
    expect(page.locator(".alert").get_by_role("status")).to_contain_text("delivered")
    button(page, "History").dblclick()
    expect(button(page, "History")).to_have_attribute("aria-expanded", "true")
    button(page, "Mute").click()
    button(page, "Unmute").hover()  # By the second click, this has taken the place of Mute.
    page.mouse.down(click_count=2)
    page.mouse.up(click_count=2)
    button(page, "Edit").dblclick(delay=100)

    expect(page.get_by_label("Query")).to_be_focused()
    assert ["test", "mute"] == [path for path in writes if path != "preview"]
    assert notified + 1 == len(ops.notifications)
    assert "muted" == colleague.alert("disk")["state"]


def test_a_double_click_on_the_chart_zooms_once(page, host, colleague):
    colleague.send("zoomed")
    page.goto(url(host, q="zoomed", range="1h"))
    expect(page.locator(".total b")).to_have_text("1")
    plot = page.locator(".plot")
    plot.click()
    expect(page.locator(".total b")).to_have_text("0")
    zoomed = page.url

    plot.hover()
    page.mouse.down(click_count=2)
    page.mouse.up(click_count=2)

    assert zoomed == page.evaluate("location.href")


def test_each_quick_click_on_a_step_counts(page, host, colleague):
    sent = [colleague.send("the belt slipped", level="error") for _ in range(4)]

    def click_quickly(name):
        """Click three times so that the browser counts them as one series. The page's URL changes each time."""
        for count in (1, 2, 3):
            before = page.url
            expect(page.locator("main[aria-busy=true]")).to_have_count(0)
            button(page, name).hover()
            page.mouse.down(click_count=count)
            page.mouse.up(click_count=count)
            expect(page).not_to_have_url(before)

    page.goto(url(host, view="error", at=sent[-1]))
    click_quickly("Older")
    assert sent[0] in page.url

    page.goto(url(host, from_="2020-01-01T10:00:00Z", to="2020-01-01T10:01:00Z"))
    click_quickly("Zoom out")


def test_a_second_enter_does_not_send_a_message_twice(page, host, colleague):
    colleague.send("so that the log is not empty")
    page.goto(url(host))
    button(page, "More").click()
    button(page, "Send a message").click()
    held, writes = [], writes_of(page)
    page.route("**/v1/messages", lambda route: held.append(route))  # noqa: PLW0108 (Playwright needs a function)
    page.get_by_role("textbox", name="Message").fill("only once")

    with page.expect_request("**/v1/messages"):
        page.keyboard.press("Enter")
    page.keyboard.press("Enter")
    held[0].continue_()

    expect(page.get_by_role("dialog")).to_contain_text("stored as")
    assert ["messages"] == writes


def test_a_lost_answer_is_not_called_a_failure_and_saving_again_succeeds(page, host, colleague):
    page.goto(url(host, q="full"))
    dialog = page.get_by_role("dialog")
    lose_next_answer(page, "**/v1/alerts/disk", "PUT")
    lose_next_answer(page, "**/v1/searches/disk", "PUT")

    button(page, "Add alert").click()
    dialog.get_by_label("Name", exact=True).fill("disk")
    button(dialog, "Create alert").click()
    expect(dialog.get_by_role("alert")).to_contain_text("may have been saved")
    assert "full" == colleague.alert("disk")["query"]
    button(dialog, "Create alert").click()
    expect(dialog).to_contain_text("The alert disk is on")
    button(dialog, "Close").click()

    button(page, "Saved").click()
    dialog.get_by_role("textbox", name="Name").fill("disk")
    button(dialog, "Save").click()
    expect(dialog.get_by_role("alert")).to_contain_text("may have been saved")
    expect(dialog.get_by_role("listitem")).to_contain_text("disk")


@pytest.mark.usefixtures("private_context")
def test_a_click_on_a_value_opens_its_row_and_a_double_click_selects_it(page, host, colleague):
    colleague.send("parcel shipped", depot="north-1.example.com")
    page.goto(url(host, q="parcel"))
    line = line_of(page, "parcel shipped")

    def double_click(element):
        """Return the text that this selects, once any delayed effect of the first click is over."""
        element.dblclick(position={"x": 5, "y": 5})
        page.clock.run_for(1_000)
        return page.evaluate("getSelection().toString()")

    closed_value = page.locator(".values .value > bdi", has_text="north")
    assert "north-1.example.com" == double_click(closed_value)
    expect(line).to_have_attribute("aria-expanded", "false")
    page.clock.pause_at(page.evaluate("Date.now()") / 1_000 + 5)
    page.evaluate("getSelection().removeAllRanges()")
    closed_value.click(position={"x": 5, "y": 5})
    page.clock.run_for(400)  # A slow double click selects it too.
    page.mouse.down(click_count=2)
    page.mouse.up(click_count=2)
    page.clock.run_for(1_000)
    page.clock.resume()
    assert "north-1.example.com" == page.evaluate("getSelection().toString()")
    expect(line).to_have_attribute("aria-expanded", "false")
    page.evaluate("getSelection().removeAllRanges()")
    closed_value.click()
    expect(line).to_have_attribute("aria-expanded", "true")
    assert "north-1.example.com" == double_click(page.locator(".fields .value", has_text="north"))
    assert "parcel" == double_click(line.locator("mark"))
    expect(line).to_have_attribute("aria-expanded", "true")
    expect(page.get_by_role("searchbox")).to_have_value("parcel")


def test_a_reader_sees_no_button_that_would_refuse(page, host, colleague):
    colleague.put_alert(
        "jams", "jammed | stats count() as n by tray | where n>0", notify="ops", window="5m", every="1s"
    )
    colleague.save_search("theirs", "jammed")
    colleague.send("the printer jammed", level="error", tray="upper")
    sign_in(page, host, "reader")
    changing = re.compile(r"^(Edit|Test|Mute|Unmute|Retire|Remove|Resolve|Ignore|Reopen|Add a|Send|Pin|Replace)")
    refusing = page.locator("button:visible").filter(has_text=changing)

    page.goto(url(host, "/alerts"))
    button(page, "Groups").click()
    expect(page.get_by_role("listitem")).to_contain_text("tray=upper")
    expect(refusing).to_have_count(0)

    page.goto(url(host, view="errors", q="jammed"))
    row = page.locator(".error-kind")
    expect(row).to_have_count(1)
    expect(row.locator("button, input")).to_have_count(0)
    row.get_by_role("link").click()
    expect(page.locator(".error-state")).to_be_visible()
    expect(refusing).to_have_count(0)

    page.goto(url(host, q="jammed"))
    button(page, "More").click()
    expect(button(page, "Keyboard shortcuts")).to_be_visible()
    expect(refusing).to_have_count(0)
    page.keyboard.press("Escape")
    button(page, "Saved").click()
    name = page.get_by_role("textbox", name="Name")
    name.fill("theirs")
    expect(page.get_by_role("dialog")).to_contain_text("taken")
    expect(refusing).to_have_count(0)
    name.fill("mine")  # Readers may keep searches of their own.
    name.press("Enter")
    expect(refusing).to_have_text(["Pin", "Remove"])


def test_a_muted_group_is_not_listed_as_firing(page, host, colleague):
    colleague.put_alert("heat", "hot | stats count() as n by rack | where n>0", notify="ops", window="5m", every="1s")
    colleague.send("hot", rack="a")
    colleague.send("hot", rack="b")
    page.goto(url(host, "/alerts"))
    button(page, "Groups").click()
    expect(page.get_by_text("2 firing")).to_be_visible()

    button(page.get_by_role("listitem").filter(has_text="rack=a"), "Mute group").click()

    expect(page.get_by_role("listitem")).to_contain_text(["rack=b", "rack=a muted until"])
    expect(page.get_by_role("listitem")).to_have_count(2)
    expect(page.get_by_text("1 firing")).to_be_visible()
    expect(page.get_by_role("group", name="What is wrong").locator("p")).to_have_count(1)
    expect(page.locator(".alert h2")).to_contain_text("firing")

    button(page, "Mute group").click()
    expect(page.locator(".alert h2")).to_contain_text("groups muted")

    colleague.put_alert("rack", "hot | stats count() as n | where n>0", notify="ops", window="5m", every="1s")
    expect(page.locator(".is-firing")).to_have_count(1)
    page.goto(url(host))
    expect(page.get_by_role("region", name="Firing alerts").get_by_role("link")).to_have_text(["rack"])


def test_the_form_accepts_its_own_titles_and_a_label_with_spaces(page, host, colleague):
    colleague.put_alert("disk", "full", notify="ops")
    for kind in ("any", "new", "above", "absent", "changes"):
        form = edit_rule(page, host)
        form.get_by_label("Notify when").select_option(kind)
        example = form.get_by_label("Title").get_attribute("placeholder")
        form.get_by_label("Title").fill(example)
        form.get_by_label("Labels").fill("team = billing ")
        button(form, "Save changes").click()
        expect(form).to_have_count(0)
        rule = colleague.alert("disk")
        assert (example, {"team": "billing"}) == (rule["title"], rule["labels"])


def test_the_next_user_of_a_browser_is_not_offered_the_recent_queries(page, host, colleague, tmp_path):
    colleague.send("so that the log is not empty")
    tokens.write(tmp_path / "tokens.toml", TOKENS)
    with another_facade(host, tmp_path) as address:
        page.goto(f"http://{address}/?q=salary")
        expect(page.locator(".total")).to_contain_text("0 messages")
        tokens.write(tmp_path / "tokens.toml", [token for token in TOKENS if token.name != "ada"])
        expect(page.get_by_label("Token", exact=True)).to_be_visible()
        page.get_by_label("Token", exact=True).fill("reader sesame")
        page.evaluate("history.replaceState(null, '', '?q=weather')")
        with page.expect_event("load"):
            page.keyboard.press("Enter")

        search(page, "")
        page.get_by_role("searchbox").click()
        expect(page.get_by_role("listbox").get_by_role("option")).to_have_text(["weather"])
