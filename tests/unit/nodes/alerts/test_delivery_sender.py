"""With which rule and which lines a delivery is sent."""

from asyncio import sleep

import pytest
from msgspec.structs import replace

from common.alerts.destinations.chat_and_mail_text import NoticeLayout
from common.client.log_client import loop_time
from common.errors import DeliveryError, FailureScope
from common.protocol.requests_and_replies import Code, Failure
from nodes.alerts.delivery_ledger import Ledger
from nodes.alerts.delivery_sender import LINES_TIMEOUT_S, DeliverySender
from tests.support.alert_world import AlertWorld, now_ms
from tests.support.nodes.alert_state import delivery, reader
from tests.support.notifications import content_of
from tests.support.outbox import world_with_rule
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.alerts.evaluation import client_of

pytestmark = pytest.mark.usefixtures("one_host")

EACH_MINUTE = {"above": 0, "window": "1m", "every": "1m"}


async def courier_of(world, handle=None):
    client = client_of(handle or world.logs["c"].handle)
    return DeliverySender(await reader(world), client, world.receivers, Ledger(), now_ms)


@in_virtual_time
async def test_a_delivery_is_sent_with_its_own_rule_dimensions_and_topics_and_the_time_that_it_has_waited():
    world = world_with_rule()
    courier, origin = await courier_of(world), world.rules()["r"].origin
    pending = delivery(1, origin=origin, by=("site",), topics=("audit",), earlier=content_of(query="earlier").rule)
    await sleep(3)
    await courier.send([pending, delivery(2, origin=origin, state="delivered")])
    first, repeated = world.receivers.received["ops"]

    assert "earlier" == first.rule.query
    assert {"site": "db"} == first.group
    assert ("audit",) == first.rule.topics
    assert pytest.approx(3_000, abs=100) == first.waited_ms
    assert "boom" == repeated.rule.query
    assert 0 == repeated.waited_ms


@in_virtual_time
async def test_a_delivery_whose_rule_is_unknown_is_neither_routed_nor_muted_nor_sent():
    world = world_with_rule()
    world.mute("r", 60)
    courier, unknown = await courier_of(world), delivery(1)

    assert not courier.is_routed(unknown)
    assert not courier.is_muted(unknown)
    assert courier.is_muted(delivery(1, origin=world.rules()["r"].origin))
    with pytest.raises(DeliveryError, match="rule has not reached"):
        await courier.send([unknown])


@pytest.mark.parametrize(("down_s", "texts"), [(1, ["boom"]), (LINES_TIMEOUT_S + 1, [])])
@in_virtual_time
async def test_a_notification_waits_a_limited_time_for_its_lines(down_s, texts):
    async def handle(request):
        if loop_time() < down_s:
            return Failure(code=Code.STARTING, reason="joining")
        return await world.logs["c"].handle(request)

    world = world_with_rule()
    stored = delivery(1, origin=world.rules()["r"].origin)
    stored.notification = replace(stored.notification, ids=(world.post("boom"),))
    await (await courier_of(world, handle)).send([stored])

    assert texts == [line.msg for line in world.receivers.received["ops"][0].lines]


@in_virtual_time
async def test_a_defect_in_one_request_is_a_failure_of_unknown_cause():
    world = world_with_rule()
    world.receivers.refusal = lambda _: KeyError("private")
    with pytest.raises(DeliveryError) as caught:
        await (await courier_of(world)).send([delivery(1, origin=world.rules()["r"].origin)])

    assert FailureScope.UNKNOWN is caught.value.scope
    assert "private" not in caught.value.reason


async def post_each_minute(world, texts):
    for text in texts:
        world.post(text)
        await sleep(60)


@pytest.mark.slow
@in_virtual_time
async def test_people_hear_of_a_second_burst_even_if_the_end_of_the_first_was_refused():
    def refuse_ends(notification):
        return None if notification.occasion.is_firing else DeliveryError("400", scope=FailureScope.MESSAGE)

    async with AlertWorld() as world:
        world.receivers.pace = world.receivers.pace._replace(is_for_people=True)
        world.receivers.refusal = refuse_ends
        world.define("r", "boom", **EACH_MINUTE)
        world.define("other", "ping")
        await sleep(4)
        for _ in range(2):  # The chat accepts the pings, so it does not count as broken.
            await post_each_minute(world, ["boom"] * 3 + ["ping"] * 7)

        assert ["firing", "firing"] == world.told("r")[""]


@pytest.mark.slow
@in_virtual_time
async def test_people_get_no_repeat_when_missed_windows_and_their_end_are_made_together():
    async with AlertWorld(("c",)) as world:
        world.receivers.pace = world.receivers.pace._replace(is_for_people=True)
        world.define("r", "boom", **EACH_MINUTE)
        await sleep(4)
        await post_each_minute(world, ["boom"] * 2)
        await world.stop("c")
        await post_each_minute(world, ["boom"] * 3 + ["ping"] * 2)
        world.start("c")
        await sleep(300)

        assert ["firing", "resolved"] == world.told("r")[""]


@pytest.mark.slow
@in_virtual_time
async def test_people_get_no_repeat_when_an_edit_ends_one_alert_and_opens_the_next():
    async with AlertWorld(("c",)) as world:
        world.receivers.pace = world.receivers.pace._replace(is_for_people=True)
        world.define("r", "ping", absent="1m")
        await sleep(4)
        await post_each_minute(world, ["boom"] * 3)
        world.define("r", "boom", **EACH_MINUTE)
        await post_each_minute(world, ["boom"] * 4)
        await sleep(300)

        assert ["firing", "unwatched", "firing", "resolved"] == world.told("r")[""]


@in_virtual_time
async def test_an_end_repeats_the_figures_and_the_host_for_people_but_no_stored_text():
    async with AlertWorld() as world:
        world.receivers.pace = world.receivers.pace._replace(is_for_people=True)
        world.define("r", "boom | stats count() as failed, last(user) as who | where failed>2", window="10s")
        await sleep(4)
        world.post_from("web-1", "boom", count=7, user="user-17")
        await sleep(40)
        firing, end = (NoticeLayout().body([content]) for content in world.receivers.received["ops"])

    assert "who=user-17" in firing
    assert "user-17" not in end
    assert "failed=7" in end
    assert "Host: web-1" in end
