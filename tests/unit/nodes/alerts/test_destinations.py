"""Tests of nodes.alerts.destinations, against servers on loopback."""

import asyncio
import base64
import html
import io
import logging
import re
import socket
import threading
import unicodedata
from datetime import datetime
from email.utils import formatdate
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import pytest
from msgspec.structs import replace

from common import config
from common.alerts.destinations.rendering import Layout, count_within, headline, plain
from common.alerts.destinations.threads_with_timeout import THREADS
from common.alerts.destinations.web_ui_links import group_query, search_link
from common.alerts.notifications import Occasion
from common.alerts.rules import RuleKind
from common.error_tracking.extract_error_headline import error_line
from common.protocol.log_message import Message
from common.query.syntax.parser import parse
from nodes.alerts.destinations import DeliveryError, Destinations, FailureScope
from nodes.alerts.destinations.secrets import Secrets
from tests.support import certificates
from tests.support.mail_server import MailServer
from tests.support.notifications import (
    MAIL,
    NOW_MS,
    PRIVATE,
    content_of,
    destinations_of,
    failure_of,
    send,
    send_all,
    silent_hosts,
)
from tests.support.receiver import Receiver
from tests.support.selection.cases import quick_only
from tests.support.waiting import eventually

MARKUP = "<!channel> @here <@U1> <https://x.example|y> *b* &lt;\r\n.\r\nBcc: x@example.org\n\0\x1b[2J\u202e\u2028\x85"
CHATS = ["slack", "ntfy", "teams", "telegram", "discord"]
TEXTS = [
    MARKUP,
    "=?utf-8?q?=0A?= ``` </pre> {{{DATE(0)}} " * 200,
    *(character * 16_000 for character in '&\0😀"x\n\U000e0041'),
    "@all " * 9_000,
]
QUICK_TEXTS = [text for text in TEXTS if not text.startswith(('"', "x", "\U000e0041"))]


@pytest.fixture(scope="module")
def shared_receiver():
    """One server for most tests."""
    with Receiver() as receiver:
        yield receiver


@pytest.fixture
def receiver(shared_receiver):
    """A server that answers 200, and has no requests yet."""
    shared_receiver.requests, shared_receiver.status, shared_receiver.headers = [], 200, {}
    shared_receiver.body = b""
    return shared_receiver


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    """A certificate for 127.0.0.1."""
    return certificates.issue(tmp_path_factory.mktemp("server"))


def largest(text):
    """A content that has a text wherever one can be."""
    by = tuple(f"{text[:100]}{number}" for number in range(4))
    topics = tuple(f"{'t' * 60}{number}" for number in range(100))
    rule = {"by": by, "query": text[:4_000], "name": "n" * 64, "topics": topics, "labels": (("team", "&" * 200),) * 2}
    content = content_of(*[text] * 5, group=(text[:1_000],) * 4, **rule)
    return content._replace(notification=replace(content.notification, values=(("last", text[:1_000]),)))


def service_at(receiver, kind):
    """A destination of any HTTP kind that sends to the receiver."""
    keys = {
        "telegram": {"token_env": "T", "chat_id": -100},
        "pagerduty": {"token_env": "T"},
        "webhook": {"summaries": True},
    }.get(kind, {})
    return destinations_of({"kind": kind, "url": receiver.url, **keys}, T=PRIVATE)


def delivered(receiver, kind, content):
    """The request that a kind of destination gets."""
    send(service_at(receiver, kind), content)
    return receiver.requests[-1]


def is_printable(text):
    """True if a text has no control or invisible character, except line feeds."""
    return not {unicodedata.category(character) for character in text.replace("\n", "")} & {"Cc", "Cf", "Zl", "Zp"}


def new_kind(text, pattern, cause="a.Error: why"):
    content = content_of(text, group=("shop",), by=("@service",), new_ms=1_000)
    values = ("pattern", pattern), ("template", pattern.lower().replace("*", "#")), ("cause", cause)
    return content._replace(notification=replace(content.notification, kind=RuleKind.ANY, values=values, new_kinds=1))


def test_a_new_kind_comes_with_its_example_its_cause_and_a_link_to_its_messages(receiver):
    content = new_kind("Took 5 ms", "Took <*> ms")
    hook, ntfy = (delivered(receiver, kind, content) for kind in ("webhook", "ntfy"))
    link = dict(parse_qsl(urlsplit(hook.json["link"]).query))

    assert "new" == hook.json["kind"]
    assert "a.Error: why" == hook.json["values"]["cause"]
    assert 'level>=error @service=shop @pattern="took <#> ms"' == link["q"]
    assert "to" not in link
    assert "shop: Took 5 ms" == ntfy.headers["Title"]
    assert Layout().body([content]).startswith("Took 5 ms [host=web-1]\nCause: a.Error: why\nPattern: Took <*> ms\n")
    assert "payments: Took 5 ms (new kind of message, @service=shop)" == headline([content])


@pytest.mark.sampled
@pytest.mark.parametrize(("kind", "limit"), [("webhook", 131_072), ("alertmanager", 8_000), ("ntfy", 4_096)])
def test_a_flood_of_new_kinds_is_one_message_within_the_limit_of_its_service(receiver, kind, limit):
    contents = [new_kind(text, text) for text in (f"kind {number} {'é' * 300}" for number in range(200))]
    destinations = destinations_of({"kind": kind, "url": receiver.url})
    send(destinations, *contents)
    (request,) = receiver.requests

    assert 200 == destinations.fitting("ops", contents)
    assert len(request.body) < limit
    assert b"kind 3 " in request.body
    assert (b"and 17" if kind == "ntfy" else b"200 new kinds") in request.body


def test_the_webhook_gets_the_documented_json(receiver):
    """Its properties are those of the manual, its text is unchanged, and its id is the Idempotency-Key."""
    content = content_of(MARKUP, group=("web-1",), by=("host",))
    request = delivered(receiver, "webhook", content)
    body, (line,) = request.json, request.json["lines"]
    manual = (config.CHECKOUT.parent / "docs/reference/notifications.md").read_text()

    assert set(re.findall(r'"(\w+)":', manual)) == {*body, *line, "host"}
    assert content.notification.id == body["id"] == request.headers["Idempotency-Key"]
    assert "payments" == body["rule"]
    assert 1_234 == body["count"]
    assert {"host": "web-1"} == body["group"]
    assert content.lines[0].id == line["id"]
    assert MARKUP == line["msg"]
    assert {"host": "web-1"} == line["fields"]
    assert not line["truncated"]
    assert body["link"].startswith("http://127.0.0.1:5000/?q=")


@pytest.mark.parametrize("kind", [*CHATS, "alertmanager", "pagerduty"])
def test_each_service_gets_the_whole_notification(receiver, kind):
    """The rule, the count, the lines and the link. Pagers also get the ids, even of a line that was erased."""
    content = content_of(
        "disk full", "erased since", severity="warning", labels=(("team", "billing"),), runbook="https://wiki.example/a"
    )
    request = delivered(receiver, kind, content._replace(lines=content.lines[:1]))
    text = f"{request.headers}{request.body.decode()}"
    first, second = content.notification.ids

    for part in ("payments", "1,234", "disk full", "web-1", "/?q=level%3E%3Derror"):
        assert part in text
    for internal_id in (content.notification.id, first, second):
        assert (internal_id in request.body.decode()) == (kind not in CHATS)
    assert all(part in text for part in ("[warning]", "team=billing", "https://wiki.example/a"))


@pytest.mark.sampled
@pytest.mark.parametrize("text", quick_only(QUICK_TEXTS, TEXTS), ids=range(len(TEXTS)))
def test_log_text_stays_text_and_fits(receiver, text):
    """No text makes a mention, markup, a line or a header, or exceeds a limit of a service."""
    content = largest(text)
    webhook, slack, ntfy, alertmanager = (
        delivered(receiver, kind, content) for kind in ("webhook", "slack", "ntfy", "alertmanager")
    )

    assert len(webhook.body) < 131_072
    assert all(text.startswith(line["msg"]) and line["truncated"] == (text != MARKUP) for line in webhook.json["lines"])

    header, *sections, link = (block["text"] for block in slack.json["blocks"])
    assert len(slack.body) < 16_000
    assert len(header["text"]) <= 150
    assert all(len(part["text"].encode()) <= 3_000 and is_printable(part["text"]) for part in (*sections, link))
    assert {"plain_text"} == {part["type"] for part in sections}
    assert not re.search("[<>]|@here|@all|&(?!amp;|lt;|gt;)", "".join(part["text"] for part in sections))
    assert re.fullmatch(r"(<http://127.0.0.1:5000/[^<>| ]*\|(Open the search> . |What changed>)){2}", link["text"])

    assert len(ntfy.body) < 4_096
    assert is_printable(ntfy.body.decode())
    assert 12 == len(ntfy.body.decode().splitlines())
    assert ntfy.headers["Title"].isascii()

    (alert,) = alertmanager.json
    values = "".join([*alert["labels"].values(), *alert["annotations"].values()])
    assert all(re.fullmatch("[A-Za-z][A-Za-z0-9_]*", name) for name in alert["labels"])
    assert is_printable(values)
    assert not re.search("<[!@h]|@here|@all", values)


@pytest.mark.sampled
@pytest.mark.parametrize("text", quick_only(QUICK_TEXTS, TEXTS), ids=range(len(TEXTS)))
def test_log_text_cannot_leave_its_block_in_a_chat(receiver, text):
    teams, telegram, discord = (delivered(receiver, kind, largest(text)) for kind in ("teams", "telegram", "discord"))

    runs = [run for block in teams.json["attachments"][0]["content"]["body"] for run in block["inlines"]]
    assert all(run["type"] == "TextRun" and "{{" not in run["text"] for run in runs)
    assert len(teams.body) < 28_000

    assert ["code", "/code", "pre", "/pre", "a", "/a", "a", "/a"] == re.findall("<([^ >]*)", telegram.json["text"])
    assert len(html.unescape(re.sub("<.*?>", "", telegram.json["text"])).encode("utf-16-le")) <= 2 * 4_096
    assert f"/hook/bot{PRIVATE}/sendMessage" == telegram.path
    assert -100 == telegram.json["chat_id"]

    block, link = (embed["description"] for embed in discord.json["embeds"])
    assert re.fullmatch("`[^`]+`", discord.json["content"])
    assert re.fullmatch("```[^`]{1,4090}```", block)
    assert len(block + link) <= 6_000
    assert {"parse": []} == discord.json["allowed_mentions"]


@pytest.mark.sampled
@pytest.mark.parametrize("kind", [*CHATS, "webhook", "alertmanager"])
def test_summaries_name_500_groups_within_the_rate_of_the_service(receiver, kind):
    destinations = service_at(receiver, kind)
    send_all(destinations, silent_hosts(500))
    limits = destinations.limits("ops")

    assert 500 == len({host for request in receiver.requests for host in re.findall(rb"web-\d+\.", request.body)})
    assert len(receiver.requests) <= 6
    assert (len(receiver.requests) - limits.burst) * limits.interval_s <= 15


def test_a_webhook_gets_no_summary_unless_it_asks(receiver):
    send_all(destinations_of({"kind": "webhook", "url": receiver.url}), silent_hosts(5))

    assert len({str(body["group"]) for body in receiver.notifications}) == 5
    assert not any("notifications" in body for body in receiver.notifications)


def test_a_summary_tells_the_state_of_each_group(receiver):
    contents = [*silent_hosts(2), silent_hosts(3, Occasion.UNWATCHED)[2]]
    for kind in ("ntfy", "webhook"):
        send(service_at(receiver, kind), *contents)
    text, body = receiver.requests[0].body.decode(), receiver.requests[1].json

    assert ["No match", "web-0", "web-1", "No longer", "web-2"] == re.findall(r"No \w+|web-\d", text)
    assert "2 firing, 1 no longer watched" in body["title"]
    assert ["firing", "firing", "unwatched"] == [part["occasion"] for part in body["notifications"]]
    assert {*delivered(receiver, "webhook", contents[0]).json} < {*body}


def test_pagerduty_resolves_the_alert_of_the_group(receiver):
    send_all(
        service_at(receiver, "pagerduty"), [*silent_hosts(2), *silent_hosts(1, Occasion.RESOLVED, severity="info")]
    )
    first, second, end = events = receiver.notifications

    assert ["trigger", "trigger", "resolve"] == [event["event_action"] for event in events]
    assert end["dedup_key"] == first["dedup_key"] != second["dedup_key"]
    assert PRIVATE == first["routing_key"]


def test_pagerduty_gets_a_flood_of_matches_as_one_event(receiver):
    send_all(service_at(receiver, "pagerduty"), [content_of(by=("host",), group=(f"web-{n}",)) for n in range(500)])
    (event,) = receiver.notifications

    assert 500 == event["payload"]["custom_details"]["description"].count("host=web-")


@pytest.mark.parametrize(
    ("kind", "status", "body", "reason", "scope", "wait_s"),
    [
        ("slack", 400, "invalid_blocks", "invalid_blocks", "MESSAGE", 0),
        ("slack", 410, "channel_is_archived", "archived", "DESTINATION", 0),
        ("telegram", 400, '{"description": "Bad Request: chat not found"}', "chat not found", "DESTINATION", 0),
        ("telegram", 400, '{"description": "Bad Request: message is too long"}', "too long", "MESSAGE", 0),
        ("telegram", 429, '{"parameters": {"retry_after": 34}}', "429", "DESTINATION", 34),
        ("telegram", 404, f"no /bot{PRIVATE}/sendMessage", "no /bot***/", "DESTINATION", 0),
        ("discord", 429, '{"message": "rate limited", "retry_after": 1.5}', "rate limited", "DESTINATION", 1.5),
        ("teams", 400, '{"error": {"code": "WorkflowTriggerIsNotEnabled"}}', "NotEnabled", "DESTINATION", 0),
        ("pagerduty", 400, '{"errors": ["routing_key is too short"]}', "too short", "DESTINATION", 0),
        ("webhook", 422, f'{{"detail": [{{"msg": "no team", "input": "{PRIVATE}"}}]}}', "no team", "MESSAGE", 0),
        ("webhook", 403, "blocked by rule 942100", "942100", "UNKNOWN", 0),
        ("webhook", 500, "[" * 99_999, "500", "UNKNOWN", 0),
    ],
    ids=range(12),
)
def test_a_refusal_has_the_reason_and_the_scope_that_the_service_gives(
    receiver, *, kind, status, body, reason, scope, wait_s
):
    receiver.status, receiver.body = status, body.encode()
    error = failure_of(service_at(receiver, kind))

    assert reason in error.reason
    assert len(error.reason) <= 300
    assert FailureScope[scope] == error.scope
    assert wait_s == error.retry_after_s
    assert error.status == status


@pytest.mark.parametrize(
    ("rule", "occasion", "title"),
    [
        ({"above": 100, "window_ms": 300_000}, Occasion.FIRING, "payments: 1,234 matches in 5m, above 100"),
        (
            {"above": 100, "window_ms": 10_000},
            Occasion.FIRING,
            "payments: 1,234 matches in several windows of 10s, each above 100",
        ),
        ({"absent_ms": 93_600_000}, Occasion.FIRING, "payments: no match for 26h"),
        ({"absent_ms": 1_000}, Occasion.RESOLVED, "payments: back to normal"),
        ({"absent_ms": 1_000}, Occasion.REMINDER, "payments: still firing, no match for 1s"),
        ({"by": ("host",), "group": ("a",)}, Occasion.UNWATCHED, "payments: no longer watched (host=a)"),
        ({}, Occasion.TEST, "payments: test notification"),
    ],
)
def test_the_title_says_what_happened(receiver, rule, occasion, title):
    """For each condition and occasion."""
    assert title == delivered(receiver, "ntfy", content_of(occasion=occasion, **rule)).headers["Title"]


def test_a_notification_begins_with_the_error(receiver):
    content = content_of("ERROR card declined", "later", by=("host",), group=("web-1",))
    content = content._replace(notification=replace(content.notification, from_ms=NOW_MS - 1))
    sent = {kind: delivered(receiver, kind, content) for kind in (*CHATS, "alertmanager", "pagerduty", "webhook")}
    annotations = sent["alertmanager"].json[0]["annotations"]

    headlines = {
        sent["ntfy"].headers["Title"],
        sent["slack"].json["blocks"][0]["text"]["text"],
        sent["teams"].json["attachments"][0]["content"]["body"][0]["inlines"][0]["text"],
        sent["telegram"].json["text"].removeprefix("<code>").partition("</code>")[0],
        sent["slack"].json["text"],
        sent["discord"].json["content"].strip("`"),
        sent["pagerduty"].json["payload"]["summary"],
        annotations["summary"],
    }
    assert annotations["description"].startswith("ERROR card declined")
    assert headlines == {"payments: ERROR card declined (1,234 matches, host=web-1)"}
    assert "Time: 2027-01-15T07:59:59.999Z\n" in annotations["description"]
    assert sent["webhook"].json["title"] == "payments: 1,234 matches (host=web-1)"


@pytest.mark.parametrize(
    ("content", "start"),
    [
        (content_of("2027-01-15 07:59:59,120 ERROR disk full\n  at main"), "payments: ERROR disk full (1,234"),
        (content_of("disk full", above=1, window_ms=60_000, occasion=Occasion.RESOLVED), "payments: resolved"),
        (content_of("alive", absent_ms=60_000), "payments: no match for 1m"),
    ],
)
def test_a_headline_has_the_error_only_while_there_is_one(content, start):
    assert headline([content]).startswith(start)


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ('{"time":"2027-01-15T07:59:59Z","level":"error","message":"declined"}', "declined"),
        ('{"level":50,"err":{"message":"declined"},"msg":"charge failed"}', "charge failed: declined"),
        ('{"level":"error","error":"declined"}', "declined"),
        ('level=error msg="charge failed" err="declined"', "charge failed: declined"),
        (
            'Traceback (most recent call last):\n  File "a.py", line 1\n    f()\nKeyError: 7',
            "KeyError: 7 at a.py:<module>",
        ),
        ("a.Wrapper: failed\n\tat a.b(C.java:1)\nCaused by: a.Root: full", "a.Root: full at C.java:b"),
        ("2027-01-15T07:59:59Z ERROR 123 --- [nio-8080-exec-7] c.e.billing.Payments   : declined", "declined"),
        ("[Fri Jan 15 07:59:59.1 2027] [proxy:error] [pid 12:tid 14] [client 10.0.0.9:512] AH1: no", "AH1: no"),
        ("ERROR [worker-17] [card was declined] 402", "ERROR [worker-17] [card was declined] 402"),
        ("2027-01-15T07:59:59Z backup failed: disk full", "backup failed: disk full"),
    ],
)
def test_the_error_is_found_in_wrappers_and_stack_traces_and_behind_a_long_preamble(text, error):
    content = content_of(text)

    assert headline([content]) == f"payments: {error} (1,234 matches)"
    assert error in Layout().body([content])[:120]


def test_alertmanager_tells_matches_apart_and_resolves_what_fired(receiver):
    """Labels identify an alert. A late burst is not dropped."""

    def alerts(content):
        found = delivered(receiver, "alertmanager", content).json
        return [(alert["labels"], datetime.fromisoformat(alert["endsAt"]).timestamp() * 1_000) for alert in found]

    above = {"above": 1, "window_ms": 60_000, "by": ("alertname",)}
    firing = content_of(group=("x" * 500 + "a",), **above)
    ((labels, ends_ms),) = alerts(firing)
    ((resolved, resolved_ms),) = alerts(
        content_of(group=firing.notification.group, occasion=Occasion.RESOLVED, **above)
    )
    ((other_group, _),) = alerts(content_of(group=("x" * 500 + "b",), **above))
    late = alerts(firing._replace(notification=replace(firing.notification, is_over=True)))
    (first,), (second,) = alerts(content_of("a")), alerts(content_of("a"))

    assert "/hook/api/v2/alerts" == receiver.requests[0].path
    assert "payments" == labels["alertname"]
    assert labels == resolved != other_group
    assert resolved_ms < NOW_MS < NOW_MS + 600_000 < ends_ms
    assert [found for found, _ in late] == [labels | {"threefold_id": firing.notification.id}]
    assert first[0] != second[0]
    assert NOW_MS + 600_000 < first[1] < NOW_MS + 3_600_000


@pytest.mark.parametrize(
    ("query", "by", "group", "expected"),
    [
        ("a OR b", ("host", "@level"), ("web 1", "error"), '(a OR b) host="web 1" level=error'),
        ("", ("level", "@topic"), (None, "audit"), '-"level"=* @topic=audit'),
        ('a | extract "in <ms>ms"', ("ms",), ("7",), 'a | extract "in <ms>ms" | ms=7'),
        ("a", ("@shape(path)", "@shape(x)"), ("/a/*", None), 'a @shape(path)="/a/*" -x=*'),
        ("a", ("host",), ('" OR \\\n*',), r'a host="\" OR \\\u000a*"'),
        ("a", ("host",), ("x" * 100,), f'a host="{"x" * 100}"*'),
        ("a", ("@pattern",), ("timeout",), 'a @pattern="timeout"'),
        ("a", ("host",), (), "a"),
        ("a " * 100, ("host",), ("b",), ("a " * 100).strip()),
        ("a", ("x", "y"), ("😀" * 99,) * 2, "a"),
    ],
    ids=range(10),
)
def test_the_link_opens_the_search_of_the_group(query, by, group, expected):
    """With its topics and time range. The group is left out if the query or the link would exceed its limit."""
    link = search_link("https://logs.example/", content_of(query=query, by=by, group=group, topics=("", "audit")))
    times = {"from": "2027-01-15T07:59:00.000Z", "to": "2027-01-15T08:00:00.000Z"}

    assert {"q": expected, "topic": "default,audit", **times} == dict(parse_qsl(urlsplit(link).query))
    assert parse(expected, has_topics=True)


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("service=api | stats count() if (status>=500) as n by host\n | where n>1", "service=api host=7"),
        ("stats count() by node as host", "node=7"),
        ("a | where b | math ms / 10 as host | stats count() by host", "(a) (b)"),
        ('| extract "on <host>" | host>1 | stats count() by host', '| extract "on <host>" | where host>1 | host=7'),
    ],
)
def test_the_link_of_a_computed_rule_opens_the_messages_behind_the_row(query, expected):
    link = search_link("https://logs.example/", content_of(query=query, window_ms=1, by=("host",), group=("7",)))

    assert expected == dict(parse_qsl(urlsplit(link).query))["q"]


@pytest.mark.parametrize(
    ("tables", "start"),
    [
        ({"alerts": {"public_url": "https://example.org/logs"}}, "https://example.org/logs/?"),
        ({"facade": {"address": "0.0.0.0:80"}, "serve": {"host": "logs1:5000"}}, "http://logs1:80/?"),
        ({"facade": {"cluster_https": True}, "serve": {"host": "logs1:5000"}}, "https://logs1:5443/?"),
    ],
)
def test_links_lead_to_the_public_url(receiver, tables, start):
    """Else to the address at which others reach this host."""
    send(Destinations(config.check({"notify": {"ops": {"kind": "webhook", "url": receiver.url}}, **tables}), Path()))

    assert receiver.notifications[0]["link"].startswith(start)


def test_secrets_come_from_files_and_variables(receiver, tmp_path):
    """A file is read for each attempt, so it can be replaced without a restart."""
    bearer = destinations_of({"kind": "ntfy", "url_env": "URL", "token_file": "token"}, tmp_path, URL=receiver.url)
    for token in ("old", "new"):
        (tmp_path / "token").write_text(f"{token}\n")
        send(bearer)
    (tmp_path / "url").write_text(f"{receiver.url}?key=1\r\n")
    send(destinations_of({"kind": "webhook", "url_file": "url", "user": "u", "password_env": "P"}, tmp_path, P="p"))

    basic = f"Basic {base64.b64encode(b'u:p').decode()}"
    assert ["Bearer old", "Bearer new", basic] == [request.headers["Authorization"] for request in receiver.requests]
    assert "/hook?key=1" == receiver.requests[-1].path


def test_a_new_secret_or_a_successful_request_is_a_new_revision(receiver, tmp_path):
    """That ends the pause of the destination."""
    destinations = destinations_of({"kind": "slack", "url_file": "url"}, tmp_path)
    missing = destinations.revision("ops")
    (tmp_path / "url").write_text(receiver.url)
    written = destinations.revision("ops")
    assert missing != written == destinations.revision("ops")
    send(destinations)
    assert destinations.revision("ops") != written


@pytest.mark.parametrize(
    ("keys", "content", "reason"),
    [
        ({"url_file": PRIVATE}, b"", "cannot read the url_file of [notify.ops]: No such file"),
        ({"url_file": "file"}, b"\n", "is empty"),
        ({"url_file": "file"}, PRIVATE.encode() + b"\xff", "not UTF-8"),
        ({"url_file": "file"}, PRIVATE.encode(), "must begin with https://"),
        ({"url_env": PRIVATE}, b"", "is not set"),
        ({"url_env": "URL", "token_file": "file"}, f"{PRIVATE}\nX: y".encode(), "one word"),
        ({"url_env": "URL", "ca_file": "file"}, b"x", "no PEM certificate"),
    ],
)
def test_an_unusable_secret_is_named_but_not_shown(receiver, tmp_path, keys, content, reason):
    """Both before and at an attempt."""
    (tmp_path / "file").write_bytes(content)
    destinations = destinations_of({"kind": "webhook", **keys}, tmp_path, URL=receiver.url.replace("http", "https"))

    assert [failure_of(destinations).reason] == destinations.problems()
    assert reason in destinations.problems()[0]


@pytest.mark.parametrize(
    ("status", "retry_after", "wait_s"),
    [(429, "7", 7), (503, formatdate(2 * NOW_MS / 1_000), 3_600), (500, "soon", 0), (307, "-1", 0)],
)
def test_only_2xx_is_a_delivery(receiver, status, retry_after, wait_s):
    """No redirect is followed, and Retry-After is passed on, up to an hour."""
    receiver.status, receiver.headers = status, {"Location": f"{receiver.url}/{PRIVATE}", "Retry-After": retry_after}
    error = failure_of(destinations_of({"kind": "slack", "url": f"{receiver.url}/{PRIVATE}"}))

    assert str(status) in error.reason
    assert wait_s == error.retry_after_s
    assert 1 == len(receiver.requests)


def test_a_date_in_retry_after_is_by_the_clock_of_the_server(receiver):
    receiver.status, receiver.headers = 429, {"Date": formatdate(1_000), "Retry-After": formatdate(1_040)}

    assert failure_of(destinations_of({"kind": "slack", "url": receiver.url})).retry_after_s == 40


def test_a_response_is_neither_read_nor_logged(receiver, monkeypatch):
    """An endless body is not awaited, and a malformed header does not put the URL into the log."""
    log = io.StringIO()
    monkeypatch.setattr(logging.root, "handlers", [logging.StreamHandler(log)])
    receiver.headers = {"Content-Length": "999999999999", "no header": "x"}
    send(destinations_of({"kind": "webhook", "url": f"{receiver.url}/{PRIVATE}"}))

    assert receiver.notifications
    assert PRIVATE not in log.getvalue()


def test_a_destination_that_is_down_or_unknown_is_an_error():
    """The next attempt succeeds when it is back."""
    with Receiver() as receiver:
        destinations = destinations_of({"kind": "webhook", "url": f"{receiver.url}/{PRIVATE}"})
        receiver.down()
        assert "refused" in failure_of(destinations).reason
        receiver.up()
        send(destinations)

    assert 1 == len(receiver.wait())
    assert "[notify.ops]" in failure_of(Destinations(config.Config(), Path())).reason


def test_a_hung_destination_delays_no_other_and_keeps_no_thread(receiver):
    """A response that comes byte by byte ends at the time limit, or when the attempt is cancelled."""

    async def run(destinations):
        hung = [asyncio.create_task(destinations.send("hung", content_of())) for _ in range(50)]
        await destinations.send("ops", content_of())
        with pytest.raises(DeliveryError, match=r"no answer within 0\.2 s"):
            await destinations.send("brief", content_of())
        assert not any(task.done() for task in hung)
        assert len(slow.requests) <= THREADS + 1

    with Receiver() as slow:
        slow.drips = True
        tables = {
            name: {"kind": "webhook", "url": server.url, "timeout_s": timeout_s}
            for name, server, timeout_s in (("ops", receiver, 60), ("hung", slow, 60), ("brief", slow, 0.2))
        }
        asyncio.run(run(Destinations(config.check({"notify": tables}), Path())))
        eventually(lambda: "notify" not in [thread.name for thread in threading.enumerate()], timeout_s=30)


def test_the_heartbeat_requests_its_url(receiver):
    """Without one, nothing is sent."""
    destinations = Destinations(config.check({"alerts": {"heartbeat_url_env": "URL"}}), Path(), {"URL": receiver.url})
    asyncio.run(Destinations(config.Config(), Path()).heartbeat())
    asyncio.run(destinations.heartbeat())

    assert [("GET", "/hook")] == [(request.method, request.path) for request in receiver.requests]
    assert Destinations(config.check({"alerts": {"heartbeat_url_env": "URL"}}), Path(), {"URL": "x"}).problems()


@pytest.mark.needs("openssl")
def test_https_is_verified(pair, tmp_path):
    """The certificate needs a trusted issuer and the name of the host."""
    with Receiver(pair=pair) as receiver:
        table = {"kind": "webhook", "url": f"{receiver.url}/{PRIVATE}"}
        assert "not trusted" in failure_of(destinations_of(table)).reason
        send(destinations_of({**table, "ca_file": str(pair.certificate)}))
    other = certificates.issue(tmp_path, names="DNS:other.example")
    with Receiver(pair=other) as misnamed:
        table = {"kind": "webhook", "url": misnamed.url, "ca_file": str(other.certificate)}
        assert "mismatch" in failure_of(destinations_of(table)).reason

    assert 1 == len(receiver.requests)
    assert 0 == len(misnamed.requests)


@pytest.mark.slow
def test_an_email_is_plain_text_with_the_id_as_message_id():
    """No text makes a header, ends the message, or exceeds the length of a line."""
    contents = [largest(text) for text in TEXTS[:4]]
    with MailServer() as server:
        for content in contents:
            send(destinations_of({**MAIL, "url": server.url, "starttls": False}), content)

    for content, mail in zip(contents, server.mails, strict=True):
        message, text = mail.message, mail.message.get_content().replace("\r\n", "\n")
        assert MAIL["to"] == mail.recipients
        assert "text/plain" == message.get_content_type()
        assert message["Bcc"] is None
        assert f"Message-ID: <{content.notification.id}@example.org>\r\n".encode() in mail.data
        assert message["Subject"].startswith(f"[Threefold] {'n' * 64}: ")
        assert message["Subject"].isprintable()
        assert mail.data.isascii()
        assert max(map(len, mail.data.splitlines())) <= 998
        assert is_printable(text)
        assert "http://127.0.0.1:5000/?" in text


def test_the_greeting_is_a_full_name_or_an_address(monkeypatch):
    with MailServer() as server:
        for hostname in ("log1.example.org", "log1", "log_1.example.org", "localhost.localdomain"):
            monkeypatch.setattr(socket, "gethostname", hostname.lower)
            send(destinations_of({**MAIL, "url": server.url, "starttls": False}))

    assert server.greetings == ["log1.example.org", "[127.0.0.1]", "[127.0.0.1]", "[127.0.0.1]"]
    assert server.mails[0].message["Subject"] == "[Threefold] payments: disk full (1,234 matches)"
    assert server.mails[0].message.get_content().startswith("Host: web-1")


def test_a_recipient_who_has_left_keeps_no_email_from_the_others():
    """Only a refusal of all recipients is a failure of the destination."""
    with MailServer() as server:
        destinations = destinations_of({**MAIL, "url": server.url, "starttls": False})
        server.refused = {"b@example.org"}
        for _ in range(3):
            assert "b@example.org with code 550: unknown" in send(destinations)
        assert [["a@example.org"]] * 3 == [mail.recipients for mail in server.mails]
        server.verdict = "554 looks like spam"
        assert FailureScope.MESSAGE == failure_of(destinations).scope
        server.refused = {*MAIL["to"]}
        assert FailureScope.DESTINATION == failure_of(destinations).scope


@pytest.mark.slow
def test_a_retry_goes_only_to_the_recipients_that_were_deferred():
    contents = silent_hosts(500)
    with MailServer() as server:
        destinations = destinations_of({**MAIL, "url": server.url, "starttls": False})
        server.deferred = {"b@example.org"}
        for _ in range(2):
            error = failure_of(destinations, *contents)
            assert FailureScope.RECIPIENT == error.scope
            contents = [content._replace(delivered_to=error.delivered_to) for content in contents]
        server.deferred = set()
        send_all(destinations, contents)

    assert [["a@example.org"], ["b@example.org"]] == [mail.recipients for mail in server.mails]
    assert [500, 500] == [mail.message.get_content().count("host=web-") for mail in server.mails]


def test_an_email_is_not_sent_in_clear_text_by_mistake():
    """STARTTLS is required by default. A server that talks without end is left."""
    with MailServer() as server:
        destinations = destinations_of({**MAIL, "url": server.url, "timeout_s": 60})
        assert "starttls = false" in failure_of(destinations).reason
        server.babbles = True
        assert "Disconnected" in failure_of(destinations).reason

    assert [] == server.mails


@pytest.mark.needs("openssl")
@pytest.mark.parametrize("scheme", ["smtp", "smtps"])
def test_the_login_is_encrypted_and_the_server_verified(pair, scheme):
    """With STARTTLS and with TLS from the start. The error about a wrong password does not repeat it."""
    with MailServer(pair, scheme) as server:
        table = {**MAIL, "url": server.url, "user": "logs", "password_env": "P"}
        trusting = destinations_of({**table, "ca_file": str(pair.certificate)}, P=PRIVATE)
        assert "not trusted" in failure_of(destinations_of(table, P=PRIVATE)).reason
        assert "ASCII" in failure_of(destinations_of(table, P="pässword")).reason
        send(trusting)
        server.refused = {PRIVATE}
        assert "the login with code 535" in failure_of(trusting).reason

    assert [(("logs", PRIVATE), True)] == [(mail.login, mail.is_encrypted) for mail in server.mails]


def test_a_refused_heartbeat_is_an_error_without_its_url(receiver):
    url = f"{receiver.url}/{PRIVATE}"
    receiver.status, receiver.body = 404, f"no check {PRIVATE}".encode()
    destinations = Destinations(config.check({"alerts": {"heartbeat_url_env": "URL"}}), Path(), {"URL": url})
    with pytest.raises(DeliveryError, match="404") as caught:
        asyncio.run(destinations.heartbeat())

    assert PRIVATE not in caught.value.reason


def test_a_heartbeat_to_an_https_url_is_not_sent_in_clear_text():
    settings = config.check({"alerts": {"heartbeat_url_env": "URL"}}).alerts

    assert Secrets(Path(), {"URL": "HTTPS://check.example/a"}).of_heartbeat(settings).tls


@pytest.mark.parametrize(("ahead_s", "starts_s"), [(15, [0, 0]), (600, [0, 600, 600]), (-600, [0, -600, -600])])
def test_alertmanager_gets_its_alerts_again_and_from_then_on_by_its_own_clock_if_that_differs(
    receiver, ahead_s, starts_s
):
    receiver.headers = {"Date": formatdate(NOW_MS / 1_000 + ahead_s, usegmt=True)}
    destinations = service_at(receiver, "alertmanager")
    for _ in range(2):
        send(destinations)
    starts = [datetime.fromisoformat(request.json[0]["startsAt"]) for request in receiver.requests]

    assert starts_s == [start.timestamp() - NOW_MS / 1_000 for start in starts]


def test_the_clock_of_a_chat_causes_no_second_message(receiver):
    receiver.headers = {"Date": formatdate(NOW_MS / 1_000 + 600, usegmt=True)}
    send(service_at(receiver, "slack"))

    assert 1 == len(receiver.requests)


@pytest.mark.parametrize("body", [b"<html>private</html>", b'{"request": "private'])
def test_a_refusal_quotes_neither_a_web_page_nor_truncated_json(receiver, body):
    receiver.status, receiver.body = 400, body

    assert "private" not in failure_of(service_at(receiver, "webhook")).reason


def test_a_webhook_gets_no_fields_that_are_too_long_and_is_told_so(receiver):
    content = content_of("boom", runbook="https://wiki.example/a")
    line = content.lines[0]._replace(fields=f'{{"a":"{"x" * 4_000}"}}')
    body = delivered(receiver, "webhook", content._replace(lines=[line])).json

    assert {} == body["lines"][0]["fields"]
    assert body["lines"][0]["truncated"]
    assert "https://wiki.example/a" == body["runbook"]


@pytest.mark.parametrize(
    ("verdict", "scope"), [("451 later", FailureScope.DESTINATION), ("500 no", FailureScope.MESSAGE)]
)
def test_only_a_permanent_refusal_of_an_email_is_blamed_on_the_message(verdict, scope):
    with MailServer() as server:
        server.verdict = verdict

        assert scope == failure_of(destinations_of({**MAIL, "url": server.url, "starttls": False})).scope


def test_a_text_is_cut_only_if_it_exceeds_its_limit_and_keeps_its_joiners():
    assert "abcd" == plain("abcd", 4) == plain("abcd", 4, {"x": "y"})
    assert "a…" == plain("abcde", 4)
    assert "a\u200db" == plain("a\u200db", 9)
    assert 2 == count_within(5, [2, 3, 1])
    assert 1 == count_within(5, [6])


@pytest.mark.parametrize(
    ("text", "fields", "expected"),
    [
        ("saved", '{"error":"null"}', "saved"),
        ("", '{"error":"disk full"}', "disk full"),
        ("a" * 51, '{"error":"disk full"}', f"{'a' * 50}…: disk full"),
    ],
)
def test_an_error_field_follows_the_start_of_the_text_unless_it_says_that_there_is_none(text, fields, expected):
    assert expected == error_line(Message("", text, fields))


def test_the_link_of_a_group_without_a_level_finds_the_messages_that_have_none():
    assert "boom -level=*" == group_query("boom", {"@level": ""})


def test_computed_numbers_are_shown_with_their_significant_digits():
    content = content_of(window_ms=60_000)
    values = ("rate", 0.000123456), ("p99", 1234.56789)
    computed = content._replace(notification=replace(content.notification, values=values))

    assert "rate=0.0001235 p99=1234.568" in headline([computed])


@pytest.mark.parametrize(
    ("api", "retry_after", "wait_s"),
    [("api", "1500", 1.5), ("api/v6", "43000", 43), ("api", "2.0", 2), ("api/v8", "3", 3), ("api/v10", "64.57", 64.57)],
)
def test_the_unit_of_discords_pause_depends_on_the_version_of_its_api(receiver, api, retry_after, wait_s):
    receiver.status, receiver.headers = 429, {"Retry-After": retry_after}
    receiver.body = f'{{"message": "You are being rate limited.", "retry_after": {retry_after}}}'.encode()

    error = failure_of(destinations_of({"kind": "discord", "url": f"{receiver.url}/{api}/webhooks/1/{PRIVATE}"}))

    assert error.retry_after_s == wait_s
