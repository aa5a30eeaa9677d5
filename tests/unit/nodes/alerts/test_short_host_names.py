"""A message in a chat has a usable address even if the host of the web UI or the runbook has no dot."""

import html
import json
import re

import pytest

from common.alerts.destinations.kinds import discord, teams, telegram
from common.alerts.destinations.web_ui_links import links_for_people
from tests.support.notifications import PAGE, content_of, envelope, silent_hosts

SHORT_PAGE = "http://logbox:5000/"
RUNBOOK = "http://wiki/disks?a=1&b=2"


def sent(service, page_url, *contents):
    return json.loads(service.post(envelope(*contents)._replace(page_url=page_url)).body)


def telegram_text(page_url, *contents):
    """The text that Telegram shows, after checking that it is within the limit."""
    text = html.unescape(re.sub("<.*?>", "", sent(telegram, page_url, *contents)["text"]))
    assert len(text.encode("utf-16-le")) <= 2 * 4_096
    return text


@pytest.mark.parametrize("page_url", [SHORT_PAGE, "http://localhost/logs.v2/"])
def test_chats_show_each_address_whose_host_has_no_dot(page_url):
    content = content_of("disk full", runbook=RUNBOOK)
    card = sent(teams, page_url, content)["attachments"][0]["content"]
    teams_lines = [run["text"] for block in card["body"] for run in block["inlines"]]
    message = sent(discord, page_url, content)

    for caption, url in links_for_people(page_url, [content]).items():
        assert f"{caption}: {url}" in telegram_text(page_url, content).splitlines()
        assert f"{caption}: {url}" in teams_lines
        assert f"{caption}: <{url}>" in message["content"] + message["embeds"][1]["description"]


@pytest.mark.parametrize("page_url", [PAGE, "http://10.0.0.1:5000/", "http://[fd00::1]:5000/"])
def test_telegram_keeps_the_links_that_it_accepts(page_url):
    content = content_of("disk full", runbook=RUNBOOK)

    assert f'<a href="{page_url}?q=' in sent(telegram, page_url, content)["text"]
    assert page_url not in telegram_text(page_url, content)
    assert RUNBOOK in telegram_text(page_url, content)


def test_the_lines_make_room_for_a_long_address_in_telegram():
    lines = [f"{number} {'x' * 1_000}" for number in range(5)]
    content = content_of(*lines, query="a" * 1_800, by=("host", "path"), group=("h" * 900, "p" * 900))
    text = telegram_text(SHORT_PAGE, content)

    assert links_for_people(SHORT_PAGE, [content])["Open the search"] in text
    assert "0 xxx" in text


@pytest.mark.parametrize("query_characters", [10, 900, 1_800])
def test_a_full_summary_in_telegram_has_all_its_groups_and_an_address(query_characters):
    contents = silent_hosts(500, query="a" * query_characters, runbook=RUNBOOK)
    contents = contents[: telegram.SERVICE.fitting(contents)]
    text = telegram_text(SHORT_PAGE, *contents)

    assert all(content.group["host"] in text for content in contents)
    assert SHORT_PAGE in text
    assert RUNBOOK in text
