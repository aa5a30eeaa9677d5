"""A rule for new kinds does not report the kinds that users have ignored."""

from asyncio import sleep

import pytest

from common.query.values.text_normalisation import FAILED_UNIT
from tests.support.alert_world import AlertWorld
from tests.support.virtual_time import in_virtual_time

RULE = {"new": "10m", "by": "@host"}


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_kind_is_skipped_only_where_it_is_ignored():
    async with AlertWorld() as world:
        world.define("skipping", "failed", **RULE)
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


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_marks_on_a_kind_that_was_split_apply_to_its_parts():
    async with AlertWorld() as world:
        world.define("r", "failed", **RULE)
        world.mark("BankError at Http.java:call", "shop", "ignored")
        world.mark("MailError at Http.java:call", "shop", "resolved")
        await sleep(2)
        frames = "\n\tat java.net.Socket.read(S.java:1)\n\tat a.Http.call(Http.java:2)\n\tat a.Pay.run(Pay.java:3)"
        world.post(f"failed\nBankError: the till is shut{frames}", host_name="ignored", service="shop")
        world.post(f"failed\nMailError: the box is full{frames}", host_name="resolved", service="shop")
        await sleep(6)

    [content] = world.receivers.received["ops"]
    assert dict(content.notification.values)["record_kind"] == "MailError at Http.java:call; Caller: Pay.java:run"
    assert "resolved_at" in dict(content.notification.values)
