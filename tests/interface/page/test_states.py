"""No screen shows a state that is not true: old data looks stale, and links and forms keep what they stand for."""

import re
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest

from common.security.tokens import Scope, Token, digest_of
from scripts.client import Client
from scripts.command_line.admin import tokens
from scripts.launcher.prepare_java import prepare
from tests.support.clusters import another_facade, running_cluster
from tests.support.host import running_host
from tests.support.page import CHROMIUM, errors_of, expect, launch, new_context, post, post_at, texts, url
from tests.support.receiver import Receiver
from tests.support.selection.requirements import JAVA
from tests.support.traffic import CHECKOUT, shop_requests
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs(CHROMIUM)
ZONE = "Asia/Kathmandu"


@pytest.fixture(scope="module")
def shared_context(browser):
    with new_context(browser, timezone_id=ZONE) as context:
        yield context


@pytest.fixture
def private_context(browser):
    """Its clock can be moved. Each tab has its own process, or many of them would time out on a busy machine."""
    with launch(browser.browser_type) as own_browser, new_context(own_browser, timezone_id=ZONE) as context:
        context.clock.install()
        yield context


@pytest.fixture(scope="module")
def alerting(tmp_path_factory):
    """A host, its client, and the receiver of its destination `ops`. The destination `broken` always fails."""
    with Receiver() as ops, Receiver() as broken:
        broken.status = 500
        more = "".join(
            f'[notify.{name}]\nkind = "webhook"\nurl = "{receiver.url}"\n'
            for name, receiver in {"ops": ops, "broken": broken}.items()
        )
        with (
            running_host(tmp_path_factory.mktemp("states"), more) as host,
            Client(host.settings.facade.address, proxy_loopback=False) as client,
        ):
            yield host, client, ops


def stale_notice(page):
    return page.locator("main > .out-of-date")


def looks_stale(element):
    """True if an element is drawn without its colours."""
    return element.evaluate(
        """element => {
            for (let at = element; at; at = at.parentElement)
                if (getComputedStyle(at).filter.includes("grayscale")) return true;
            return false;
        }"""
    )


@pytest.mark.usefixtures("private_context")
def test_every_screen_looks_stale_after_the_server_has_stopped(page, alerting, tmp_path):
    host, client, _ = alerting
    client.put_alert("quiet", "never", notify="ops")
    client.send("the disk is full", level="error")
    past = datetime.now(UTC) - timedelta(minutes=5)  # The report of a later range is renewed, and fails, in a minute.
    post_at(host, (past - timedelta(minutes=1), {"msg": "all is well"}))
    data_by_path = {
        "/cluster": "table .badge.up >> nth=0",  # first, because it waits only 3 s for an answer
        "/": ".text >> nth=0",
        "/?view=errors": ".error-kind >> nth=0",
        "/?view=error&kind=the+disk+is+full": ".error-state",
        f"/?view=changes&to={past:%FT%TZ}": ".compared",
        f"/?view=compare&q=disk&from=2026-01-01&to={datetime.now(UTC) + timedelta(minutes=1):%FT%TZ}": ".comparison h2",
        "/sources": "tbody th >> nth=0",
        "/alerts": ".alert .badge.up >> nth=0",
        "/overview": ".changed-lately",
    }
    tabs = {path: page.context.new_page() for path in data_by_path}
    with another_facade(host, tmp_path) as address:
        for path, tab in tabs.items():
            tab.goto(f"http://{address}{path}")
            assert not looks_stale(tab.locator(data_by_path[path]))
        expect(tabs["/cluster"].locator(".banner")).to_contain_text("1/1 nodes ready")

    tabs["/?view=error&kind=the+disk+is+full"].get_by_role("button", name="Refresh").click()
    page.clock.fast_forward(30_000)  # The overview refreshes twice a minute.
    for path, tab in tabs.items():
        expect(stale_notice(tab), path).to_contain_text("Out of date since")
        assert looks_stale(tab.locator(data_by_path[path])), path
    expect(tabs["/cluster"].locator(".banner")).not_to_contain_text("nodes ready")
    expect(tabs["/overview"].locator(".overview-tools")).not_to_contain_text("Updated")


@pytest.mark.usefixtures("private_context")
def test_messages_look_stale_while_their_stream_is_silent_and_current_after_it_is_back(page, alerting):
    """The connection stays open, as it does when a server freezes or a network drops its packets."""
    host, client, _ = alerting
    client.send("before the silence")
    page.goto(url(host, q="silence"))
    expect(page.locator(".live")).to_have_text("Live")
    expect(texts(page)).to_have_count(1)

    page.route("**/v1/messages?*", lambda route: route.abort())
    page.clock.fast_forward(30_000)
    expect(stale_notice(page)).to_contain_text("not responding")
    assert looks_stale(texts(page))

    client.send("during the silence")
    page.unroute_all()
    expect(texts(page)).to_have_count(2)
    expect(stale_notice(page)).to_have_count(0)


@pytest.mark.usefixtures("private_context")
def test_screens_are_stale_while_the_server_is_frozen_and_catch_up_soon_after(page, alerting):
    host, client, _ = alerting
    client.send("pipe burst", level="error", service="cellar")
    errors = page.context.new_page()
    errors.goto(url(host, view="errors", q="service=cellar"))
    expect(errors.locator(".error-kind")).to_have_count(1)
    page.goto(url(host, "/overview"))
    tools = page.locator(".overview-tools")
    expect(tools).to_contain_text("Updated")
    facade = host.process(next(spec for spec in host.specs if spec.name == "facade"))

    facade.suspend()
    try:
        with errors.expect_request("**/v1/errors?*"):
            errors.get_by_role("button", name="Refresh").click()
        with errors.expect_event("requestfailed", lambda request: request.url.endswith("/readyz")):
            page.clock.run_for(20_000)
        expect(stale_notice(errors)).to_be_visible()
        expect(stale_notice(page)).to_contain_text("not responding")
        expect(tools).not_to_contain_text("Updated")
    finally:
        facade.resume()
    expect(stale_notice(page)).to_have_count(0)
    expect(errors.get_by_role("button", name="Refresh")).to_be_enabled()
    client.send("the pump has stopped", level="error", service="cellar")
    expect(errors.locator(".error-kind")).to_have_count(2)


@pytest.fixture
def with_member(tmp_path):
    """A cluster of one logging node and its Hazelcast member."""
    with ThreadPoolExecutor() as pool:  # This may need an event loop, and Playwright has that of the main thread.
        pool.submit(prepare, lambda _line: None).result()
    with running_cluster(tmp_path, engine="hazelcast", nodes=1) as cluster:
        yield cluster


@pytest.mark.needs(JAVA)
def test_nothing_is_green_after_all_nodes_were_killed(page, with_member):
    cluster = with_member
    messages = page.context.new_page()  # of a user who may not read the cluster's status
    messages.route("**/v1/cluster", lambda route: route.fulfill(status=403, json={"message": "needs admin"}))
    post(cluster, {"msg": "the last words"})
    messages.goto(url(cluster))
    expect(messages.locator(".live")).to_have_text("Live")
    page.goto(url(cluster, "/cluster"))
    members = page.locator("section", has=page.get_by_role("heading", name="Hazelcast members")).locator(".badge")
    expect(members).to_have_text(["up"])

    cluster.kill([1])

    expect(page.locator(".banner")).to_contain_text("0/1 nodes ready")
    expect(members).to_have_text(["down"])
    expect(stale_notice(messages)).to_be_visible()
    expect(messages.locator(".live")).to_have_text(re.compile("^Not "))


def test_the_rules_leave_the_screen_when_the_token_is_revoked(page, alerting, tmp_path):
    host, client, _ = alerting
    client.put_alert("quiet", "never", notify="ops")
    boss, ada = (Token(name, (Scope.ADMIN,), digest_of(f"{name} sesame")) for name in ("boss", "ada"))
    tokens.write(tmp_path / "tokens.toml", [boss, ada])
    with another_facade(host, tmp_path, more='\n[security]\ntokens = "tokens.toml"\n') as address:
        assert page.request.post(f"http://{address}/v1/session", data={"token": "ada sesame"}).ok
        page.goto(f"http://{address}/alerts")
        expect(page.get_by_role("region", name="quiet")).to_be_visible()

        tokens.write(tmp_path / "tokens.toml", [boss])

        expect(page.get_by_role("button", name="Sign in")).to_be_visible()
        expect(page.locator(".alert")).to_have_count(0)


def test_a_rule_whose_deliveries_fail_is_not_green(page, alerting):
    host, client, _ = alerting
    client.put_alert("unheard", "shout", notify="broken")
    page.goto(url(host, "/alerts"))
    badge = page.get_by_role("region", name="unheard").locator("h2 .badge")
    expect(badge).to_have_text("ok")

    client.send("shout")

    expect(badge).to_have_text("not delivered")
    expect(badge).not_to_have_class(re.compile(r"\bup\b"))
    client.remove_alert("unheard")


def test_compare_names_the_failing_endpoint_after_a_late_start_and_says_when_a_range_is_empty(page, alerting):
    host, _, _ = alerting
    begin = datetime.now(UTC) - timedelta(days=1)
    records = [
        (begin + timedelta(seconds=number / 3), {"msg": "request", **fields})
        for number, fields in enumerate(shop_requests(0, 1_200, 900))
    ]
    for first in range(0, len(records), 1_000):
        post_at(host, *records[first : first + 1_000])
    errors = errors_of(page)

    def compare(from_s, to_s):
        since, until = (begin + timedelta(seconds=seconds) for seconds in (from_s, to_s))
        page.goto(url(host, view="compare", q="status>=500", from_=since.isoformat(), to=until.isoformat()))

    compare(1_500, 2_100)
    expect(page.locator(".finding").first).to_contain_text(CHECKOUT)
    expect(page.locator(".finding button", has_text="web-")).to_have_count(0)
    page.get_by_label("Ignore the time before").check()
    expect(page.locator(".finding").first).to_contain_text("more than elsewhere")

    compare(-600, -300)
    expect(page.locator(".comparison")).to_have_text("There are no messages in this range.")
    expect(page.locator("header")).to_have_count(1)
    assert errors == []


@pytest.mark.usefixtures("private_context")
def test_a_view_that_cannot_be_drawn_says_so_once(page, alerting):
    host, _, _ = alerting
    page.route("**/v1/alerts", lambda route: route.fulfill(json={}))

    page.goto(url(host, "/alerts"))

    expect(page.get_by_role("alert")).to_contain_text("This page has failed")
    page.clock.fast_forward(5_000)
    expect(page.locator("header")).to_have_count(1)


def test_an_error_without_a_text_has_a_page(page, alerting):
    host, client, _ = alerting
    post(host, {"msg": "", "level": "error", "service": "mute"}, query="?msg_field=msg")
    client.send("something else", level="error", service="mute")
    page.goto(url(host, view="errors", q="service=mute"))

    page.locator(".error-kind", has_not_text="something else").get_by_role("link").click()

    expect(page.locator(".error-state")).to_have_text("Open")
    expect(page).to_have_url(re.compile("kind=&"))
    expect(page.locator("main")).not_to_contain_text("has no lines")


def test_an_alert_from_the_errors_tab_fires_only_for_the_errors_of_its_environment(page, alerting):
    host, client, ops = alerting
    client.send("invoice lost", level="error", environment="prod")
    page.goto(url(host, view="errors", q="invoice OR receipt", environment="prod"))
    page.get_by_role("button", name="Add alert").click()
    page.get_by_label("Name", exact=True).fill("invoices")
    page.get_by_label("ops (webhook)").check()
    page.get_by_role("button", name="Create alert").click()
    page.get_by_role("link", name="Show it").click()

    client.send("invoice sent", level="info", environment="prod")
    client.send("invoice lost in a test", level="error", environment="staging")
    client.send("receipt lost", level="error", environment="prod")

    page.get_by_role("region", name="invoices").get_by_role("link", name="1 match").click()
    expect(texts(page)).to_have_text(["receipt lost"])
    assert notification_of(ops, "invoices")["count"] == 1


def notification_of(receiver, rule):
    return eventually(lambda: next((sent for sent in receiver.notifications if sent["rule"] == rule), None))


def test_the_links_of_a_notification_keep_their_query_after_an_edit(page, alerting):
    """It is made during a mute, and sent after the edit."""
    host, client, ops = alerting
    client.put_alert("fruit", "apple", notify="ops")
    client.mute_alert("fruit", "1h")
    client.send("apple dropped")
    eventually(lambda: client.alert("fruit")["last_matched"])
    client.put_alert("fruit", "pear", notify="ops")
    client.mute_alert("fruit", 0)

    page.goto(notification_of(ops, "fruit")["link"])
    expect(texts(page)).to_have_text(["apple dropped"])

    page.goto(url(host, "/alerts", name="fruit"))
    page.get_by_role("region", name="fruit").get_by_role("link", name="1 match").click()
    expect(texts(page)).to_have_text(["apple dropped"])


def test_matches_that_wait_for_a_cooldown_keep_their_query_after_an_edit(page, alerting):
    host, client, ops = alerting
    client.put_alert("trees", "oak", notify="ops", cooldown="1h")
    client.send("oak planted")
    notification_of(ops, "trees")
    client.send("oak felled")
    client.put_alert("trees", "birch", notify="ops", cooldown="1h")

    page.goto(url(host, "/alerts", name="trees"))
    links = page.get_by_role("region", name="trees").get_by_role("link", name="1 match")
    expect(links).to_have_count(2)
    links.first.click()
    expect(texts(page)).to_have_text(["oak felled"])


def test_the_links_of_a_rule_by_pattern_open_only_that_pattern(page, alerting):
    host, client, _ = alerting
    client.put_alert("birds", "bird", notify="ops", by=["@pattern"], cooldown="1h")
    now = datetime.now(UTC)
    post_at(host, (now, {"msg": "bird sings"}), (now, {"msg": "a bird has left its nest"}))

    for lines in (".events li", ".trouble p"):
        page.goto(url(host, "/alerts", name="birds"))
        page.get_by_role("region", name="birds").locator(lines, has_text="sings").get_by_role("link").click()
        expect(texts(page)).to_have_text(["bird sings"])
