"""What the title, the body, the link and the request of a notification say. Nothing is sent."""

import json
from urllib.parse import parse_qsl, urlsplit

import pytest

from common import ids
from common.alerts.destinations import new_message_kinds_text
from common.alerts.destinations.chat_and_mail_text import NoticeLayout
from common.alerts.destinations.kinds import alertmanager, discord, pagerduty, slack, teams, webhook
from common.alerts.destinations.notification_content import combined
from common.alerts.destinations.rendering import FIELDS_BYTES, LINE_BYTES, SAMPLES_BYTES, Layout, headline, plain, title
from common.alerts.destinations.web_ui_links import group_query, search_link
from common.alerts.notifications import FLOOD_KINDS, Occasion
from common.alerts.rules import RuleKind
from common.error_tracking.extract_error_headline import error_line
from common.protocol.log_message import Message
from tests.support.notifications import NOW_MS, PAGE, changed, content_of, envelope, silent_hosts

FROM, TO = ids.text_of_ms(NOW_MS - 60_000), ids.text_of_ms(NOW_MS)


def new_kind(pattern, host="db", **texts):
    values = {"pattern": pattern, "template": pattern, **texts}
    return changed(content_of(pattern, group=(host,), by=("host",)), new_kinds=1, values=tuple(values.items()))


def counted_kinds(count):
    return changed(content_of(by=("host",)), new_kinds=count)


def paragraphs(*contents, limit=3_800):
    return [paragraph.split("\n") for paragraph in Layout(limit).body(contents).split("\n\n")]


def facts(*contents):
    return dict(line.split(": ", 1) for line in paragraphs(*contents)[-1])


def parameters(content):
    return dict(parse_qsl(urlsplit(search_link(PAGE, content)).query, keep_blank_values=True))


def posted(service, *contents):
    return json.loads(service(envelope(*contents)).body)


def test_the_facts_leave_out_what_a_notification_does_not_have():
    assert ["Query", "Notification"] == [*facts(changed(content_of(query=""), to_ms=0))]
    assert "*" == facts(content_of(query=""))["Query"]


def test_the_facts_have_the_range_the_query_in_one_line_the_topics_and_the_labels():
    shown = facts(content_of(query="disk \n full", topics=("audit", "web"), labels=(("team", "db"),)))

    assert f"{FROM} to {TO}" == shown["Time"]
    assert "disk full" == shown["Query"]
    assert "audit,web" == shown["Topic"]
    assert "team=db" == shown["Labels"]


def test_the_time_of_a_single_millisecond_is_no_range():
    assert FROM == facts(changed(content_of(), to_ms=NOW_MS - 59_999))["Time"]


def test_a_message_that_cannot_be_read_is_marked_among_the_ids():
    content = content_of("kept", "erased")
    kept, erased = content.notification.ids

    assert f"{kept}, {erased} (not available)" == facts(content._replace(lines=content.lines[:1]))["Messages"]


def test_a_line_and_its_fields_each_have_a_limit():
    fields = json.dumps(dict.fromkeys(("host", "service", "level", "status", "error"), "v" * 59))
    content = content_of("x")
    line = paragraphs(content._replace(lines=[Message(content.lines[0].id, "word " * 200, fields)]))[0][-1]
    text, shown_fields = line.removesuffix("]").split(" [")

    assert LINE_BYTES == len(text.encode())
    assert FIELDS_BYTES == len(shown_fields.encode())


def test_a_line_without_fields_has_no_brackets():
    assert ["disk full"] == paragraphs(content_of()._replace(lines=[Message(ids.first_id(NOW_MS), "disk full")]))[0]


@pytest.mark.parametrize(
    "content",
    [content_of(json.dumps({"padding": "x" * 500, "msg": "disk full " * 9})), new_kind("word " * 99, cause="no room")],
    ids=["an error before the line", "a new kind"],
)
def test_the_lines_get_the_room_that_the_rest_of_a_body_leaves(content):
    assert 630 < len(Layout(650).body([content]).encode()) <= 650


def test_a_summary_names_as_many_groups_as_leave_room_for_its_lines():
    hosts = silent_hosts(10)
    entries, shown_facts = paragraphs(*hosts[:4])[0], paragraphs(hosts[0])[-1]
    limit = SAMPLES_BYTES + len("\n".join([*entries, *shown_facts]))

    assert 4 == Layout(limit).fitting(hosts)
    assert 3 == Layout(limit - 1).fitting(hosts)


def test_a_summary_has_a_heading_for_each_run_of_one_state():
    entries = paragraphs(*silent_hosts(2), *silent_hosts(1, Occasion.RESOLVED))[0]

    assert {0: "No match for 5m:", 3: "Resolved:"} == {at: line for at, line in enumerate(entries) if line[-1] == ":"}


def test_an_entry_of_a_summary_has_its_group_and_its_count_or_else_the_name_of_its_rule():
    entries = paragraphs(content_of(group=("db",), by=("host",)), changed(content_of(), count=0))[0]

    assert ["Firing:", "host=db: 1,234 matches", "payments"] == entries


def test_a_single_new_kind_has_its_line_and_only_the_details_that_are_known():
    assert ["disk full [host=web-1]", "Pattern: disk full"] == paragraphs(new_kind("disk full"))[0]
    assert "Cause: no room" in paragraphs(new_kind("disk full", cause="no room"))[0]


def test_a_summary_of_kinds_lists_the_named_ones_and_counts_the_others():
    named = new_kind("disk full", cause="no room"), new_kind("fan stopped", "web", cause="stopped")
    entries = ["disk full (cause: no room) [host=db]", "fan stopped [host=web]"]

    assert entries == paragraphs(*named)[0]
    assert [*entries, "and 5 more"] == paragraphs(*named, counted_kinds(5))[0]


def test_a_summary_of_kinds_that_are_only_counted_has_only_its_facts():
    (only,) = paragraphs(counted_kinds(2), counted_kinds(3))

    assert only[0].startswith("Time")


def test_a_title_names_the_first_group_and_counts_the_others_if_all_are_known():
    db, web = new_kind("disk full"), new_kind("fan stopped", "web")

    assert title([db, web]).endswith("(host=db and 1 more)")
    assert title([db, db]).endswith("(host=db)")
    assert "(" not in title([db, web, counted_kinds(5)])
    assert title([content_of(group=("db",), by=("host",)), content_of()]).endswith("(host=db and 1 more)")
    assert "(" not in title([content_of(), content_of(group=("db",), by=("host",))])


@pytest.mark.parametrize(("occasion", "is_shown"), [(Occasion.REMINDER, True), (Occasion.RESOLVED, False)])
def test_a_title_has_the_severity_only_until_the_end(occasion, is_shown):
    assert is_shown == title(silent_hosts(1, occasion, severity="critical")).startswith("[critical] ")


def test_a_title_does_not_describe_a_notification_by_a_condition_that_its_rule_has_got_since():
    assert "payments: 3 matches" == title([changed(content_of(absent_ms=60_000), kind=RuleKind.ANY, count=3)])


@pytest.mark.parametrize(("occasion", "state"), [(Occasion.FIRING, "firing"), (Occasion.RESOLVED, "resolved")])
def test_without_any_detail_a_title_and_a_headline_have_just_the_state(occasion, state):
    contents = [changed(content_of(occasion=occasion), count=0)]

    assert f"payments: {state}" == title(contents) == headline(contents)


def test_a_headline_says_that_a_single_firing_is_already_over():
    over, end = (changed(*silent_hosts(1, occasion), is_over=True) for occasion in (Occasion.FIRING, Occasion.RESOLVED))

    assert headline([over]).endswith("(host=web-0.example.org, already over)")
    assert "already over" not in headline([over, over])
    assert "already over" not in headline([end])


def test_a_short_printable_text_is_escaped_too_and_a_tiny_limit_leaves_the_ellipsis():
    assert "a&lt;b" == plain("a<b", 100, {"<": "&lt;"})
    assert "…" == plain("abc", 2)


def test_a_summary_fires_if_any_part_does_and_has_the_range_of_those_that_have_one():
    end, firing = changed(*silent_hosts(1, Occasion.RESOLVED), from_ms=5, to_ms=9), silent_hosts(2)[1]
    whole = combined([end, firing, changed(firing, from_ms=0, to_ms=0, count=6)]).notification

    assert Occasion.FIRING is whole.occasion
    assert () == whole.group
    assert 1_240 == whole.count
    assert 5 == whole.from_ms
    assert NOW_MS == whole.to_ms


def test_the_id_of_a_notification_is_escaped_for_headers():
    assert "a%2Fb%0A" == changed(content_of(), id="a/b\n").key


def test_with_a_cooldown_several_new_kinds_are_always_one_summary():
    assert 1 == new_message_kinds_text.flood_of(content_of(cooldown_ms=1).rule)
    assert FLOOD_KINDS == new_message_kinds_text.flood_of(content_of().rule) == new_message_kinds_text.flood_of(None)


@pytest.mark.parametrize(
    ("content", "times"),
    [
        pytest.param(content_of(), {"from": FROM, "to": TO}, id="matches"),
        pytest.param(changed(content_of(), to_ms=0), {}, id="no range"),
        pytest.param(content_of(absent_ms=1), {}, id="an absence"),
        pytest.param(content_of(absent_ms=1, occasion=Occasion.RESOLVED), {"from": FROM, "to": TO}, id="its end"),
        pytest.param(counted_kinds(1), {"from": FROM}, id="a new kind"),
        pytest.param(counted_kinds(2), {"from": FROM, "view": "patterns", "new": "1"}, id="several kinds"),
    ],
)
def test_a_link_opens_the_range_and_the_view_that_show_the_messages(content, times):
    assert {"q": "level>=error", **times} == parameters(content)


def test_a_link_encodes_a_space_as_a_percent_sequence():
    assert "q=disk%20full" in search_link(PAGE, content_of(query="disk full"))


def test_a_link_that_is_too_long_loses_its_group_and_leads_to_a_new_kind_by_its_id():
    long = "é" * 180
    content = content_of("disk full", group=(long, long), by=("a", "b"))
    of_kind = changed(content, new_kinds=1, values=(("template", "disk full"),))

    assert {"q": "level>=error", "from": FROM, "to": TO} == parameters(content)
    assert {"q": "level>=error", "from": FROM, "id": content.lines[0].id} == parameters(of_kind)


def test_the_link_of_a_computed_rule_ignores_a_dimension_that_the_rule_no_longer_has():
    content = content_of(group=("x", "db"), by=("site", "host"), query="boom | stats count() by host", window_ms=1_000)

    assert "boom host=db" == parameters(content)["q"]


@pytest.mark.parametrize(("name", "term"), [("host", "host=a"), ("my field", '"my field"=a'), ("OR", '"OR"=a')])
def test_a_link_quotes_the_name_of_a_field_that_is_no_plain_word(name, term):
    assert term == group_query("", {name: "a"})


@pytest.mark.parametrize(
    ("text", "expected"), [('status=500 error="no room"', "no room"), ('{"status":500}', '{"status":500}')]
)
def test_a_record_without_a_text_is_shown_by_its_error_or_else_as_it_is(text, expected):
    assert expected == error_line(Message(ids.first_id(NOW_MS), text))


def test_a_webhook_gets_the_number_of_new_kinds_and_the_patterns_of_the_named_ones():
    summary = posted(webhook.post, new_kind("disk full"), new_kind("fan stopped"), counted_kinds(5))

    assert 7 == summary["new_kinds"]
    assert [{"pattern": "disk full"}, {"pattern": "fan stopped"}] == [
        each["values"] for each in summary["notifications"]
    ]
    assert ["disk full"] == [line["msg"] for line in summary["lines"]]
    assert "new_kinds" not in posted(webhook.post, content_of())


def test_a_webhook_gets_null_for_a_missing_range_and_an_empty_object_for_missing_fields():
    content = changed(content_of(), to_ms=0)._replace(lines=[Message(ids.first_id(NOW_MS), "disk full")])
    body = posted(webhook.post, content)

    assert body["from"] is None
    assert body["to"] is None
    assert {} == body["lines"][0]["fields"]


def test_pagerduty_gets_a_key_for_each_match_and_the_same_one_again_for_its_expiry():
    match = content_of()
    expiry = content_of(occasion=Occasion.RESOLVED)._replace(alert_key=match.notification.id)

    for content in (match, expiry):
        assert f"threefold/payments/{match.notification.id}" == posted(pagerduty.post, content)["dedup_key"]


@pytest.mark.parametrize(
    ("members", "waited_ms", "back_ms"),
    [
        ({}, alertmanager.PROMPT_MS, 0),
        ({}, alertmanager.PROMPT_MS + 1, alertmanager.GROUP_WAIT_MS),
        ({}, 90_000, 90_000),
        ({"is_over": True}, 90_000, 0),
        ({"kind": RuleKind.ANY}, 90_000, 0),
        ({"occasion": Occasion.RESOLVED}, 90_000, alertmanager.SKEW_MS),
    ],
    ids=str,
)
def test_alertmanager_gets_an_earlier_start_only_for_an_open_firing_that_has_waited(members, waited_ms, back_ms):
    (alert,) = posted(alertmanager.post, changed(*silent_hosts(1), **members)._replace(waited_ms=waited_ms))

    assert ids.text_of_ms(NOW_MS - back_ms) == alert["startsAt"]


def test_alertmanager_gets_no_severity_group_or_runbook_that_the_rule_lacks():
    (alert,) = posted(alertmanager.post, content_of(absent_ms=1))

    assert {"alertname", "threefold_kind"} == set(alert["labels"])
    assert "runbook_url" not in alert["annotations"]


def test_the_labels_of_a_rule_prevail_over_the_values_of_a_group():
    (alert,) = posted(alertmanager.post, content_of(group=("forged",), by=("team",), labels=(("team", "db"),)))

    assert "db" == alert["labels"]["team"]


def test_slack_gets_the_lines_of_the_body_and_a_preview_with_its_quotes():
    content = content_of('cannot open "a"', "second", query="open")
    body = posted(slack.post, content)

    assert NoticeLayout().body([content]) == body["blocks"][1]["text"]["text"]
    assert 'cannot open "a"' in body["text"]


def test_teams_gets_a_title_that_stands_out():
    (heading,) = posted(teams.post, content_of())["attachments"][0]["content"]["body"][0]["inlines"]

    assert "Bolder" == heading["weight"]
    assert "Medium" == heading["size"]


def test_discord_is_asked_to_confirm_a_message_and_keeps_the_other_parameters_of_its_url():
    post = discord.post(envelope(content_of(), url="https://discord.example/hook?thread_id=1&wait=false"))

    assert "https://discord.example/hook?thread_id=1&wait=true" == post.url
