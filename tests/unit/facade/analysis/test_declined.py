"""Sources counts the items that were declined, by service and kind, over all facades."""

import pytest

from common import ids
from facade.client.declined_item_counts import DAY_MS, OTHERS, DeclinedCounts
from scripts.client import Client
from tests.support.commands import threefold
from tests.support.facade import NODES
from tests.support.ingest import stored
from tests.support.servers import serving_http


def declined(http, **params):
    response = http.simulate_get("/v1/sources", params=params)
    assert 200 == response.status_code, response.text
    return {(row["service"], row["kind"]): row["count"] for row in response.json["declined"]}


@pytest.fixture
def counts(system):
    return DeclinedCounts(system.client)


def test_the_counts_of_all_facades_are_added_once_and_are_not_messages(system, counts):
    other = DeclinedCounts(system.client)
    for _ in range(2):
        other.add("", "shop", "span", 5)
        other.save()
    counts.add("", "shop", "span", 1)
    counts.save()
    counts.add("", "", "session")  # A facade shows its own counts before it has saved them.
    counts.add("", "shop", "profile", 0)

    http = system.http(declined=counts)
    assert {("shop", "span"): 11, (None, "session"): 1} == declined(http)
    assert [] == stored(http)


def test_only_the_readers_of_a_topic_see_its_counts(system, counts):
    counts.add("", "shop", "span")
    counts.add("audit", "bank", "span")
    http = system.http(declined=counts, topics=["audit"])

    assert {("bank", "span"): 1} == declined(http, topic="audit")
    assert {("shop", "span"): 1} == declined(http, topic="default")


def test_the_time_range_selects_days_and_counts_expire(system, http):
    for days_ago in (0, 3, 8):
        counts = DeclinedCounts(system.client, lambda days_ago=days_ago: ids.now_ms() - days_ago * DAY_MS)
        counts.add("", "shop", "span", 10**days_ago)
        counts.save()

    assert {("shop", "span"): 1_001} == declined(http)
    assert {("shop", "span"): 1} == declined(http, **{"from": "1h"})
    assert {("shop", "span"): 1_000} == declined(http, to="2d")


def test_counts_are_saved_after_an_outage(system, counts, http):
    counts.add("", "shop", "span")
    for node in NODES:
        system.transport.kill(node)
    counts.save()
    for node in NODES:
        system.transport.revive(node)
    counts.save()

    assert {("shop", "span"): 1} == declined(http)


@pytest.mark.parametrize("name", ["s", "\0\ud800" * 200], ids=["short", "long"])
def test_endless_names_fit_a_message_and_no_item_is_lost(counts, http, name):
    for number in range(2_000):
        counts.add("", f"{number}{name}", name, 10**9)
    counts.save()

    answer = http.simulate_get("/v1/sources").json
    assert OTHERS in {(row["service"], row["kind"]) for row in answer["declined"]}
    assert 2_000 * 10**9 == sum(row["count"] for row in answer["declined"])


def test_the_client_and_the_command_show_them_and_a_pipe_gets_only_the_table(system, counts):
    counts.add("", "shop\x1b", "span", 7)
    with serving_http(system.http(declined=counts).app, scheduler=system.scheduler) as server:
        with Client(url := f"http://{server.address}") as client:
            (items,) = client.sources().declined
        result = threefold("--url", url, "sources")

    assert ("shop\x1b", "span", 7) == (items.service, items.kind, items.count)
    assert "shop\\x1b, span: 7" in result.stderr
    assert "span" not in result.stdout
