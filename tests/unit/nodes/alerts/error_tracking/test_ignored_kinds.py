"""A rule with `skip_ignored` does not report the kinds that users have ignored."""

from asyncio import sleep

import msgspec
import pytest

from common.alerts.migrations.rule_encoding import RULES
from common.alerts.rules import RuleEntry
from common.errors import RequestError
from common.query.text_normalisation import FAILED_UNIT
from facade.alerts import validation
from facade.alerts.schema import AlertRequest
from tests.support.alert_world import AlertWorld
from tests.support.virtual_time import in_virtual_time

RULE = {"new": "10m", "per_kind": True, "by": "@host"}


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_kind_is_skipped_only_where_it_is_ignored():
    async with AlertWorld() as world:
        world.define("skipping", "failed", skip_ignored=True, **RULE)
        world.define("plain", "failed", **RULE)
        world.mark("news.service failed", "systemd", "ignored")
        world.mark("disk failed", "shop", "ignored", environment="staging")
        world.mark("mail failed", "shop", "resolved")
        await sleep(2)
        world.post("it has failed", host_name="unit", service="systemd", **{FAILED_UNIT: "news.service"})
        world.post("disk failed", host_name="staging", service="shop", env="staging")
        world.post("disk failed", host_name="production", service="shop", env="production")
        world.post("disk failed", host_name="two-services", service="shop", env="staging", count=9)
        world.post("disk failed", host_name="two-services", service="mail", env="staging")
        world.post("mail failed", host_name="resolved", service="shop")
        await sleep(4)

    assert {"production", "two-services", "resolved"} == world.told("skipping").keys()
    assert {"unit", "staging", "production", "two-services", "resolved"} == world.told("plain").keys()


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_marks_on_a_kind_that_was_split_apply_to_its_parts():
    async with AlertWorld() as world:
        world.define("r", "failed", skip_ignored=True, regressions=True, **RULE)
        world.mark("BankError", "shop", "ignored")
        world.mark("MailError", "shop", "resolved")
        await sleep(2)
        world.post("failed: BankError: the till is shut", host_name="ignored", service="shop")
        world.post("failed: MailError: the box is full", host_name="resolved", service="shop")
        await sleep(6)

    [content] = world.receivers.received["ops"]
    assert dict(content.notification.values)["record_kind"] == "MailError - the box is full"
    assert "resolved_at" in dict(content.notification.values)


def test_the_option_is_stored_in_the_search_which_an_earlier_release_copies_but_cannot_evaluate():
    rule = validation.rule("r", AlertRequest(query="", notify="ops", skip_ignored=True, **RULE), None, has_topics=False)
    entry = RuleEntry(name="r", version="1", rule=rule)

    text = RULES.encode(entry)

    assert [(entry, text)] == [*RULES.decode([text])]
    stored = msgspec.json.decode(text)["rule"]
    assert "skip_ignored" not in stored
    assert "skip_ignored needs a release after 0.8.0" in str(stored["search"])


def test_the_option_needs_the_kinds_that_marks_are_about():
    with pytest.raises(RequestError, match="skip_ignored needs new and per_kind"):
        validation.rule("r", AlertRequest(query="x", notify="ops", new="1h", skip_ignored=True), None, has_topics=False)
