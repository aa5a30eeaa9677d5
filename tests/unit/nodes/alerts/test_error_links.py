"""A notification about an error names its environment and release, and links to the error's page."""

import json
import shlex
from asyncio import sleep
from urllib.parse import parse_qsl, urlsplit

import pytest

from common import ids
from common.alerts.destinations import error_links
from common.alerts.destinations.chat_and_mail_text import NoticeLayout, heading
from common.alerts.destinations.kinds import discord, ntfy, pagerduty, slack, teams, telegram, webhook
from common.alerts.destinations.web_ui_links import links_for_people, row_links
from common.alerts.notifications import Occasion
from common.protocol.log_message import Message
from common.query.grouping.group_by_dimensions import ENVIRONMENT
from scripts.installer.host.default_alert_rules import RULES, TITLES
from scripts.installer.migrations.earlier_alert_rules import RULES_OF_0_8
from tests.support.alert_world import AlertWorld
from tests.support.notifications import PAGE, changed, content_of, envelope
from tests.support.virtual_time import in_virtual_time

OPEN_TELEMETRY = {
    "level": "error",
    "severity_number": 17,
    "trace_id": "ab" * 16,
    "span_id": "cd" * 8,
    "code.file.path": "venv/lib/python3.11/site-packages/django/utils/log.py",
    "scope.name": "django.request",
    "resource.service.name": "shop",
    "resource.service.version": "1.5.0",
    "resource.deployment.environment.name": "staging",
    "order": "A17",
}


def new_error(text="relay refused", fields=OPEN_TELEMETRY, *, kind=None, environment="staging", title=""):
    line = Message(ids.new_id(), text, json.dumps(fields), topic="web")
    content = content_of(group=("shop", environment), by=("@service", ENVIRONMENT), new_ms=1_000, title=title)
    values = (("pattern", text), ("record_kind", kind or text))
    return changed(content._replace(lines=[line]), new_kinds=1, count=1, ids=(line.id,), values=values)


def parameters(*contents):
    link = error_links.error_link(PAGE, contents)
    return dict(parse_qsl(urlsplit(link).query, keep_blank_values=True))


def test_the_room_goes_to_the_environment_the_release_and_the_fields_of_the_application():
    body = NoticeLayout().body([new_error()])

    assert " in staging: " in heading([new_error()])
    assert body.startswith("Release: 1.5.0\n")
    assert "\norder=A17\n" in body


def test_a_summary_names_the_environment_and_the_release_of_each_kind_and_links_to_it():
    contents = [new_error("relay refused"), new_error("disk failed")]

    assert "shop, staging: disk failed (release 1.5.0)" in NoticeLayout().body(contents)
    assert "kind=disk%20failed" in row_links(PAGE, contents)["2. shop: disk failed"]
    assert {} == parameters(*contents)


def test_the_links_of_a_summary_name_their_errors_in_words_that_no_chat_interprets():
    kinds = ["KeyError at cart.py:pay", "no /cart/* 500", "<!here> [x](//a.example) @all_*", "<*>", "very long " * 9]

    assert [
        "1. shop: KeyError in pay",
        "2. shop: no cart 500",
        "3. shop: here x a example all",
        "4. shop: Error",
        "5. shop: very long very long very long very long…",
    ] == list(row_links(PAGE, [new_error(kind=kind) for kind in kinds]))


@pytest.mark.parametrize("title", [TITLES["new-errors"], ""])
def test_a_heading_reads_well_with_and_without_an_environment(title):
    plain = new_error(fields={"level": "error", "service": "shop"}, environment=None, title=title)

    assert "shop in staging: relay refused" == heading([new_error(title=title)])
    assert "shop: relay refused" == heading([plain])
    assert "Environment" not in NoticeLayout().body([plain])


def test_the_link_names_the_error_and_its_topic_also_when_the_example_is_gone():
    content = new_error("user eve left", kind="user <*> left")
    expected = {"view": "error", "kind": "user <*> left", "service": "shop", "environment": "staging"}
    expected["at"] = content.lines[0].id

    assert expected | {"topic": "web"} == parameters(content)
    assert expected == parameters(content._replace(lines=[]))


def test_a_failed_request_links_to_its_own_path_and_a_line_without_a_service_says_so():
    request = {"method": "GET", "path": "/cart", "status": 500}
    link = parameters(new_error("done", request, kind="GET /<*> 500"))

    assert "GET /cart 500" == link["kind"]
    assert "" == link["service"]


def test_only_a_firing_error_has_a_link():
    assert {} == parameters(new_error("user signed in", {"level": "info"}))
    assert {} == parameters(changed(new_error(), occasion=Occasion.RESOLVED))


def test_a_link_that_would_be_too_long_names_only_the_occurrence():
    assert {"view", "at", "topic"} == parameters(new_error("ошибка " * 70)).keys()


@pytest.mark.parametrize("service", [slack, discord, teams, telegram, ntfy])
def test_people_get_the_link_to_the_error_before_that_to_the_search(service):
    post = service.post(envelope(new_error()))
    sent = json.dumps(dict(post.headers)) + post.body.decode()

    assert 0 < sent.find("?view=error") < sent.find("?q=")


def test_a_webhook_gains_the_link_and_a_pager_stays_as_it_was():
    content = new_error()
    body = json.loads(webhook.post(envelope(content)).body)

    assert error_links.error_link(PAGE, [content]) == body["error_link"]
    assert body["link"].startswith(f"{PAGE}?q=")
    assert b"view=error" not in pagerduty.post(envelope(content)).body


@pytest.mark.parametrize(
    ("arguments", "status_field"),
    [
        (RULES["failed-requests"], "status"),
        (RULES["failed-requests"], "res.statusCode"),
        (RULES_OF_0_8["failed-requests"][0], "status"),
    ],
    ids=["access log", "pino-http", "rule of 0.8.0"],
)
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_the_rule_for_failed_requests_links_to_the_error_of_its_example(arguments, status_field):
    request = {"service": "shop", "level": "info", "method": "GET", "path": "/cart"}
    async with AlertWorld() as world:
        world.define("failed-requests", shlex.split(arguments)[0], window="4s")
        await sleep(1)
        world.post("done", count=5, **request, **{status_field: 502})
        world.post("done", count=10, **request, **{status_field: 200})
        await sleep(6)
        firing = world.receivers.received["ops"][0]

    assert "GET /cart 502" == parameters(firing)["kind"]
    assert ["Open the error", "Open the search", "What changed"] == list(links_for_people(PAGE, [firing]))
    body = json.loads(webhook.post(envelope(firing)).body)
    assert error_links.error_link(PAGE, [firing]) == body["error_link"]
    assert body["link"].startswith(f"{PAGE}?q=")
