"""Tests of `@topic` in queries and counts, as clients see it."""

import pytest

from common import ids
from common.protocol.log_message import Message
from common.query.protocol.search import encoded_search
from common.query.syntax.parser import parse
from facade.query.client.live_subscriptions import FeedDelivery
from tests.support.facade import MemorySystem

PLAIN = Message(ids.first_id(1_000), "plain")
PRETENDING = Message(ids.first_id(2_000), "pretending", '{"@topic":"audit"}')
AUDITED = Message(ids.first_id(3_000), "audited", topic="audit")


@pytest.fixture
def system():
    """A system with a message in `default`, and another there with a field called `@topic`."""
    system = MemorySystem()
    system.store([PLAIN, PRETENDING])
    yield system
    system.scheduler.close()


def found(http, query, **more):
    """The texts that a query finds."""
    page = http.simulate_get("/v1/messages", params={"q": query, "with": "matches", **more}).json
    return [message["msg"] for message in page["messages"]]


def counted(http, **parameters):
    """The only step of a count."""
    return http.simulate_get("/v1/counts", params={"step": "all", **parameters}).json["counts"][0]


@pytest.mark.slow
def test_the_topic_selects_and_groups_and_no_field_can_pretend_to_be_it(system):
    """In every kind of read."""
    system.store([AUDITED])
    http = system.http(topics=["audit"])

    assert ["audited"] == found(http, "@topic=audit") == found(http, "@topic!=default", position="")
    assert ["pretending"] == found(http, '"@topic"=audit') == found(http, "", **{"field.@topic": "audit"})
    assert {"default": 2, "audit": 1} == counted(http, by="@topic")["by"]
    groups = counted(http, group="@topic,@level", q="@topic=def*")["groups"]
    assert [(["default", None], 2)] == [(group["values"], group["messages"]) for group in groups]
    for path in ("/v1/fields", "/v1/patterns"):
        assert 2 == http.simulate_get(path, params={"q": "@topic=default"}).json["messages"]
    assert 400 == http.simulate_get("/v1/counts?by=@topic,host").status_code


def test_without_declared_topics_it_is_a_field_as_in_earlier_releases(system):
    """Messages without that field have no value."""
    http = system.http()

    assert ["pretending"] == found(http, "@topic=audit") == found(http, "@topic=*")
    assert {"audit": 1} == counted(http, by="@topic")["by"] == counted(http, by="@topic,host")["by"]


def test_a_facade_filters_its_followers_by_the_topic(system):
    """As a node would."""
    delivery, search = (
        FeedDelivery([PLAIN, PRETENDING, AUDITED], (), ""),
        encoded_search(parse("@topic=audit", has_topics=True)),
    )

    assert [AUDITED] == list(delivery.matching(search, system.scheduler).entries)


@pytest.mark.slow
def test_a_mistyped_topic_gets_a_hint(system):
    """Otherwise an empty result would look like an empty audit trail."""
    http = system.http(topics=["audit"])

    def hint(query):
        return http.simulate_get("/v1/messages", params={"q": query}).json.get("hint")

    assert "@topic=audti names none of these topics: default, audit." == hint("@topic=audti") == hint("-@topic=audti")
    assert "Did you mean @topic?" in hint("topic=audit")
    assert hint("@topic=Audit OR @topic=x*") is None
