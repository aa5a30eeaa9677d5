"""Tests of alerts on the page, in a real Chromium."""

import re

import pytest

from common import ids
from common.security.tokens import Scope, Token, digest_of
from scripts.client import Client
from scripts.command_line.admin import tokens
from tests.support.clusters import restore
from tests.support.host import running_host
from tests.support.page import CHROMIUM, expect, texts, url, violations
from tests.support.receiver import Receiver
from tests.support.waiting import eventually

ADMIN, EDITOR, READER = "open sesame", "edit sesame", "read sesame"
HOST = "<img src=x onerror=alert(1)>\u202e"
WIDTH = "document.documentElement.scrollWidth + document.querySelector('main').scrollWidth"

pytestmark = pytest.mark.needs(CHROMIUM)


@pytest.fixture(scope="module")
def alerting(tmp_path_factory):
    """A host with tokens, an admin's client, and the receivers of its destinations `ops` and `broken`."""
    folder = tmp_path_factory.mktemp("alerting")
    known = [Token("reader", (Scope.READ,), digest_of(READER)), Token("boss", (Scope.ADMIN,), digest_of(ADMIN))]
    known.append(Token("ada", (Scope.EDIT,), digest_of(EDITOR)))
    tokens.write(folder / "tokens.toml", known)
    with Receiver() as ops, Receiver() as broken:
        broken.status = 500
        more = '[security]\ntokens = "tokens.toml"\n' + "".join(
            f'[notify.{name}]\nkind = "webhook"\nurl = "{receiver.url}"\n'
            for name, receiver in {"ops": ops, "broken": broken}.items()
        )
        with (
            running_host(folder, more) as cluster,
            Client(cluster.settings.facade.address, token=ADMIN, proxy_loopback=False) as client,
        ):
            yield cluster, client, ops


def sign_in(page, cluster, token):
    assert page.request.post(url(cluster, "/v1/session"), data={"token": token}).ok


def assert_an_admin_sees_the_retry(page, cluster):
    sign_in(page, cluster, ADMIN)
    page.goto(url(cluster, "/cluster"))
    expect(page.get_by_role("note").filter(has_text="the alert payments")).to_contain_text("retrying 1 delivery")
    expect(page.locator(".banner")).not_to_contain_text("payments")


def test_a_search_becomes_an_alert_that_is_watched_muted_tested_and_removed(page, alerting):
    """On a phone, and with the keyboard in the form. Values of the log stay text, and a failing delivery shows."""
    cluster, client, ops = alerting
    errors = []
    page.on("pageerror", lambda error: errors.append(str(error)))
    client.send("payment failed", level="error", host="old")
    sign_in(page, cluster, EDITOR)
    page.set_viewport_size({"width": 390, "height": 800})
    page.goto(url(cluster, q="payment OR refund", levels="error,warn"))
    page.get_by_role("button", name="Add alert").press("Enter")
    expect(page.get_by_label("Name", exact=True)).to_be_focused()
    page.keyboard.type("payments")
    page.get_by_label("Separately by").fill("host")
    expect(page.locator(".preview")).to_contain_text(re.compile(r"fired (about )?1 time; 1 message"))
    page.keyboard.press("Enter")
    expect(page.get_by_role("alert")).to_contain_text("at least one destination")
    page.get_by_label("ops (webhook)").press("Space")
    page.get_by_label("broken (webhook)").press("Space")
    assert [] == violations(page)
    page.get_by_role("button", name="Create alert").press("Enter")
    expect(page.get_by_role("link", name="Show it")).to_be_focused()
    page.keyboard.press("Enter")

    client.send("payment made", level="info", host=HOST)
    client.send("refund failed", level="error", host=HOST)
    rule = page.get_by_role("region", name="payments")
    entry = rule.get_by_role("listitem")
    expect(entry).to_contain_text(re.compile(r"1 match host=<img src=x onerror=alert\(1\)>\\u202e"))
    expect(entry).to_contain_text(re.compile(r"ops\s+delivered"))
    expect(entry).to_contain_text(re.compile(r"broken\s+pending.*500"))
    expect(rule).to_contain_text("1 being retried")
    assert [] == violations(page)
    assert 2 * 390 == page.evaluate(WIDTH)
    assert 0 == page.locator("img").count()
    entry.get_by_role("link").click()
    expect(texts(page)).to_have_text(["refund failed"])
    assert_an_admin_sees_the_retry(page, cluster)

    sign_in(page, cluster, EDITOR)
    page.get_by_role("link", name="Alerts").click()
    rule.get_by_role("button", name="Test").click()
    expect(rule.get_by_role("status")).to_contain_text(re.compile(r"ops\s+delivered"))
    assert 2 == len(ops.notifications)
    rule.get_by_role("button", name="Mute").press("Enter")
    expect(rule.get_by_role("heading")).to_contain_text("muted until")
    page.keyboard.press("Enter")
    expect(rule.get_by_role("heading")).not_to_contain_text("muted")
    page.once("dialog", lambda question: question.accept())
    rule.get_by_role("button", name="Remove").click()
    expect(rule).to_have_count(0)
    assert [] == errors
    assert not any(alert["name"] == "payments" for alert in client.alerts())


def test_the_form_explains_what_prevents_an_alert(page, alerting):
    """A token that only reads, a wrong duration, and a name that is taken, whose rule stays as it is."""
    cluster, client, _ = alerting
    client.put_alert("taken", "backup", notify="ops", absent="26h")
    sign_in(page, cluster, READER)
    page.goto(url(cluster, "/alerts"))
    expect(page.locator(".signin")).to_contain_text("needs the scope edit")
    expect(page.locator('a[href="cluster"]')).to_have_count(0)
    page.get_by_label("Token", exact=True).fill(EDITOR)
    with page.expect_event("load"):
        page.keyboard.press("Enter")

    page.get_by_role("region", name="taken").get_by_text("Query and counters").click()
    page.get_by_role("link", name="backup").click()
    page.get_by_role("button", name="Add alert").click()
    page.get_by_label("Name", exact=True).fill("taken")
    page.get_by_label("ops (webhook)").check()
    page.get_by_label("Notify when").select_option("above")
    page.get_by_label("In a window of").fill("soon")
    expect(page.locator(".preview")).to_contain_text("window must be a duration")
    page.get_by_label("In a window of").fill("1m")
    page.keyboard.press("Enter")
    expect(page.get_by_role("alert")).to_contain_text("already an alert taken")
    page.get_by_label("Name", exact=True).fill("many")
    page.keyboard.press("Enter")
    page.get_by_role("link", name="Show it").click()
    expect(page.get_by_role("region", name="many")).to_contain_text("More than 100 matches in 1m")
    expect(page.locator(".signin")).to_have_count(0)
    assert "absent" == client.alert("taken")["kind"]


def test_a_group_of_a_computed_rule_is_listed_muted_and_retired(page, alerting):
    cluster, client, _ = alerting
    query, runbook = "checkout | stats max(ms) as took by host | where took>500", "https://wiki.example/slow"
    client.put_alert("slow", query, notify="ops", window="5m", every="1s", runbook=runbook)
    client.send("checkout", host=HOST, ms=900)
    sign_in(page, cluster, ADMIN)
    page.goto(url(cluster, "/alerts"))
    rule = page.get_by_role("region", name="slow")
    expect(rule.get_by_role("link", name="Runbook")).to_have_attribute("href", runbook)
    rule.get_by_role("button", name="Groups").click()
    rule.get_by_role("button", name="Mute group").click()
    expect(rule.get_by_role("listitem")).to_contain_text(["muted until"])
    rule.get_by_role("button", name="Unmute group").click()
    expect(rule.get_by_role("listitem")).to_contain_text([re.compile(r"host=<img.*took=900")])
    rule.get_by_role("button", name="Retire").click()
    expect(rule).to_contain_text("0 firing")
    client.remove_alert("slow")


def test_a_firing_rule_is_on_the_main_page_and_editing_keeps_its_other_options(page, alerting):
    cluster, client, _ = alerting
    options = {"window": "5m", "every": "1s", "cooldown": "1m", "remind": "4h", "severity": "critical"}
    options |= {"labels": {"team": "a=b, c", "tier": "1"}, "runbook": "https://wiki.example/queue", "notify": ["ops"]}
    options["title"] = "{host} has {n} waiting"
    client.put_alert("a-quiet-one", "never", notify="ops")
    query = "queued | stats count() as n by host | where n>0"
    client.put_alert("queue", query, **options)
    client.send("queued", host="a")
    eventually(lambda: client.alert("queue")["state"] == "firing")
    sign_in(page, cluster, ADMIN)
    page.goto(url(cluster))
    page.get_by_role("region", name="Firing alerts").get_by_role("link", name="queue").click()
    rule = page.get_by_role("region", name="queue")
    expect(page.locator(".alert h2").first).to_contain_text("queue")
    expect(rule.get_by_role("group", name="What is wrong")).to_contain_text("a has 1 waiting")
    expect(rule.locator("code")).to_be_hidden()
    rule.get_by_role("button", name="Edit").click()
    page.get_by_label("Query").fill(f"{query}.5")
    assert [] == violations(page)
    page.get_by_role("button", name="Save changes").click()

    expect(rule.locator("code")).to_have_text(f"{query}.5")
    assert options == {name: value for name, value in client.alert("queue").items() if name in options}
    client.remove_alert("queue")
    client.remove_alert("a-quiet-one")


def test_new_kinds_of_errors_are_offered_without_a_search(page, alerting):
    cluster, client, _ = alerting
    sign_in(page, cluster, ADMIN)
    page.goto(url(cluster))
    page.get_by_role("button", name="Add alert").click()
    page.get_by_label("Name", exact=True).fill("new-errors")
    page.get_by_label("Separately by").fill("@service")
    page.get_by_label("ops (webhook)").check()
    page.get_by_role("button", name="Create alert").click()
    page.get_by_role("link", name="Show it").click()
    rule = page.get_by_role("region", name="new-errors")
    rule.get_by_role("button", name="Edit").click()
    page.get_by_label("Not seen for").fill("7d")
    page.get_by_role("button", name="Save changes").click()

    expect(rule).to_contain_text("Each kind of message not seen for 7d, by @service")
    assert "level>=error" == client.alert("new-errors")["query"]

    client.put_alert("new-errors", notify="ops", changes="07:00", tz="Asia/Tokyo")
    page.reload()
    rule.get_by_role("button", name="Edit").click()
    page.get_by_label("Send the digest at").fill("07:30")
    page.get_by_role("button", name="Save changes").click()
    expect(rule).to_contain_text("A digest of changes at 07:30 Asia/Tokyo")
    client.remove_alert("new-errors")


def test_a_job_that_has_stopped_is_named_in_the_list_and_the_form_until_it_is_retired(page, alerting):
    cluster, client, _ = alerting
    stopped = {"msg": "exported", "job": HOST, "time": ids.text_of_ms(ids.now_ms() - 3 * 86_400_000)}
    target, headers = url(cluster, "/v1/messages?msg_field=msg&time_field=time"), {"Authorization": f"Bearer {ADMIN}"}
    assert page.request.post(target, data=[stopped], headers=headers).ok
    client.send("exported", job="daily")
    client.put_alert("jobs", "exported", notify="ops", absent="26h", delay="10m", by="job")
    sign_in(page, cluster, ADMIN)
    page.goto(url(cluster, "/alerts"))
    rule = page.get_by_role("region", name="jobs")
    expect(rule.locator(".notice")).to_contain_text("job=<img")
    rule.get_by_role("button", name="Edit").click()
    expect(page.get_by_role("list", name="Watched", exact=True)).to_contain_text("job=daily last seen")
    expect(page.get_by_role("list", name="until they return")).to_contain_text("job=<img")
    assert [] == violations(page)
    page.get_by_role("button", name="Save changes").click()
    rule.get_by_role("button", name="Retire").click()

    expect(rule.locator(".notice")).to_have_count(0)
    assert "10m" == client.alert("jobs")["delay"]
    client.remove_alert("jobs")


def test_the_preview_and_the_list_warn_about_values_that_a_rule_skips(page, alerting):
    cluster, client, _ = alerting
    query = "retried | stats max(upstream) as slowest | where slowest>1"
    client.put_alert("retries", query, notify="ops", window="5m", every="1s")
    client.send("retried", upstream="3.000, 0.020")
    sign_in(page, cluster, ADMIN)
    page.goto(url(cluster, "/alerts"))
    rule = page.get_by_role("region", name="retries")
    expect(rule.locator(".notice", has_text="slowest skips values")).to_be_visible()
    rule.get_by_role("button", name="Edit").click()
    expect(page.locator(".preview")).to_contain_text("slowest skips values")
    client.remove_alert("retries")


def test_the_preview_and_the_list_warn_about_a_comparison_that_cannot_read_a_value(page, alerting):
    cluster, client, _ = alerting
    client.put_alert("compared", "repeated waited>1", notify="ops")
    client.send("repeated", waited="3.000, 0.020")
    sign_in(page, cluster, ADMIN)
    page.goto(url(cluster, "/alerts"))
    rule = page.get_by_role("region", name="compared")
    warning = rule.locator(".notice", has_text="3.000, 0.020")
    expect(warning).to_be_visible()
    rule.get_by_role("button", name="Edit").click()
    expect(page.locator(".preview")).to_contain_text("3.000, 0.020")
    client.put_alert("compared", "repeated", notify="ops")
    expect(warning).to_have_count(0)
    client.remove_alert("compared")


@pytest.fixture
def many_rules(alerting):
    """The names of enough rules to fill several screens. Each compares a value that it cannot read."""
    _, client, _ = alerting
    names = [f"many-{number:02}" for number in range(25)]
    for name in names:
        client.put_alert(name, "queued stalled>1", notify="ops")
    client.send("queued", stalled="3.000, 0.020")
    yield names
    for name in names:
        client.remove_alert(name)


def test_a_rule_is_checked_for_mistakes_only_near_the_screen_and_then_keeps_its_warning(page, alerting, many_rules):
    cluster, _, _ = alerting
    requested = set()
    page.on("request", lambda request: requested.add(request.url.rpartition("/")[2]))
    sign_in(page, cluster, ADMIN)
    page.goto(url(cluster, "/alerts"))
    first, last = (page.get_by_role("region", name=name) for name in (many_rules[0], many_rules[-1]))
    expect(first.locator(".notice", has_text="3.000, 0.020")).to_be_visible()
    assert many_rules[0] in requested
    assert many_rules[-1] not in requested

    last.scroll_into_view_if_needed()

    expect(last.locator(".notice", has_text="3.000, 0.020")).to_be_visible()
    expect(first.locator(".notice", has_text="3.000, 0.020")).to_have_count(1)


@pytest.mark.parametrize(
    ("query", "condition"),
    [
        ("weighed | rename g as grams | where grams>5", "any message matches"),
        ("weighed | where g>5 | fields g", "any message matches"),
        ("weighed | stats count by g", "the table has a row"),
    ],
)
def test_a_typed_pipeline_becomes_a_rule_that_means_the_same(page, alerting, query, condition):
    cluster, client, _ = alerting
    sign_in(page, cluster, ADMIN)
    page.goto(url(cluster, q=query))
    page.get_by_role("button", name="Add alert").click()
    expect(page.get_by_label("Notify when").locator("option").first).to_have_text(condition)
    page.get_by_label("Name", exact=True).fill("heavy")
    page.get_by_label("ops (webhook)").check()
    if "table" in condition:
        page.get_by_label("Evaluate every").fill("1s")
    page.get_by_role("button", name="Create alert").click()
    page.get_by_role("link", name="Show it").click()
    assert query == client.alert("heavy")["query"]
    eventually(lambda: client.send("weighed", g=7) and client.alert("heavy")["history"])
    client.remove_alert("heavy")


def test_the_form_says_that_a_rule_on_a_table_needs_stats(page, alerting):
    cluster, _, _ = alerting
    sign_in(page, cluster, ADMIN)
    page.goto(url(cluster, q="weighed | sort g desc | limit 1"))
    page.get_by_role("button", name="Add alert").click()
    expect(page.locator(".preview")).to_contain_text("needs stats")


def test_rules_without_an_evaluator_are_a_warning(page, alerting):
    """The list does not show them as well, and the status warns about them."""
    cluster, client, _ = alerting
    client.put_alert("orphan", "never", notify="ops")
    sign_in(page, cluster, ADMIN)
    next(cluster.process(spec) for spec in cluster.specs if spec.name.startswith("messages")).kill()
    try:
        page.goto(url(cluster, "/alerts"))
        expect(page.get_by_role("alert")).to_contain_text("No messages node is evaluating")
        expect(page.get_by_role("heading", name="orphan")).to_contain_text("unknown")
        expect(page.locator(".state")).to_have_attribute("title", re.compile("no messages node evaluates"))
    finally:
        restore(cluster)


def test_without_a_destination_the_page_shows_how_to_configure_one(strict_page, host):
    """In the form and in the list."""
    strict_page.goto(url(host))
    expect(strict_page.locator(".state.warn")).to_be_visible()
    strict_page.get_by_role("button", name="Add alert").click()
    expect(strict_page.get_by_role("dialog")).to_contain_text("[notify.ops]")
    strict_page.keyboard.press("Escape")
    strict_page.get_by_role("button", name="More", exact=True).click()
    strict_page.get_by_role("link", name="Alerts").click()
    expect(strict_page.get_by_role("main")).to_contain_text(re.compile(r"\[notify\.ops].*No alerts yet", re.DOTALL))
