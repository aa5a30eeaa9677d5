"""Every kind of rule, at every kind of destination, says that the log may be incomplete."""

from asyncio import sleep

import pytest

from common.alerts.destinations.catalog import services
from common.alerts.destinations.chat_and_mail_text import NoticeLayout
from common.alerts.destinations.rendering import Layout
from common.alerts.evaluator_protocol import ShareDiagnosis
from common.alerts.rules import RuleKind
from common.analysis.changes.baseline_periods import DAY_MS, HOUR_MS
from common.protocol.status_diagnosis import Diagnosis, StatusProblem
from nodes.alerts.delivery_backlog import merged
from tests.support.alert_world import START_MS, AlertWorld
from tests.support.incomplete_log import MISSING
from tests.support.notifications import changed, content_of, envelope, silent_hosts
from tests.support.virtual_time import in_virtual_time

STATUS = "status"  # Such a rule has the kind COMPUTED.
RULES = {
    RuleKind.ANY: ("failed", {}),
    RuleKind.ABOVE: ("failed", {"above": 1, "window": "10s"}),
    RuleKind.ABSENT: ("backup done", {"absent": "20s"}),
    RuleKind.COMPUTED: ("failed | stats count() as n | where n > 1", {"window": "10s"}),
    RuleKind.NEW: ("failed", {"new": "1d"}),
    RuleKind.CHANGES: ("", {"changes": "09:00"}),
    STATUS: ("", {"status": 10}),
}

pytestmark = pytest.mark.usefixtures("one_host")


@pytest.mark.parametrize("kind", [*RuleKind, STATUS])
@in_virtual_time
async def test_each_kind_of_rule_says_it(kind):
    query, members = RULES[kind]
    full_disk = Diagnosis(problems=(StatusProblem(subject="disk", text="the disk is full"),), uptime_s=3_600)
    async with AlertWorld() as world:
        world.missing_nodes = (MISSING,)
        world.post("started", time_ms=START_MS - 2 * DAY_MS)
        world.define("r", query, **members)
        await sleep(5)
        world.post("payment failed", count=20, service="shop", level="error")
        if kind is RuleKind.CHANGES:
            world.skew_ms["c"] = HOUR_MS + 600_000  # The digest is due.
        for _ in range(60):
            await world.handlers["c:3"](ShareDiagnosis(diagnosis=full_disk))
            await sleep(5)
            if world.receivers.received["ops"]:
                break

        assert (MISSING,) == world.receivers.received["ops"][0].notification.missing_nodes


@in_virtual_time
async def test_a_delayed_notification_keeps_the_notice_and_a_later_one_has_none():
    async with AlertWorld() as world:
        world.missing_nodes = (MISSING,)
        world.receivers.down["ops"] = 1.0
        world.define("job", "backup done", absent="20s")
        await sleep(60)
        world.missing_nodes = ()
        await sleep(5)
        world.receivers.down.clear()
        await sleep(60)
        world.post("backup done")
        await sleep(10)

        firing, resolved = (content.notification for content in world.receivers.received["ops"])
        assert (MISSING,) == firing.missing_nodes
        assert () == resolved.missing_nodes


@in_virtual_time
async def test_a_test_notification_says_it():
    async with AlertWorld() as world:
        world.missing_nodes = (MISSING,)
        world.define("r", "failed")
        await world.services["c"].send_test("r")

        assert (MISSING,) == world.receivers.received["ops"][0].notification.missing_nodes


@pytest.mark.parametrize("kind", services())
@pytest.mark.parametrize("count", [1, 3], ids=["alone", "last of a summary"])
def test_each_kind_of_destination_shows_it(kind, count):
    *complete, last = silent_hosts(count)
    contents = [*complete, changed(last, missing_nodes=(MISSING,))]
    if post := services()[kind].post:
        with_notice, without = (post(envelope(*sent)).body.decode() for sent in (contents, silent_hosts(count)))
    else:
        assert "email" == kind
        with_notice, without = (NoticeLayout().body(sent) for sent in (contents, silent_hosts(count)))

    assert f"may be incomplete: it has started without {MISSING}" in with_notice
    assert "incomplete" not in without


@pytest.mark.parametrize("layout", [Layout(), NoticeLayout()], ids=["plain", "for people"])
def test_the_notice_takes_its_room_from_the_limit_of_a_body(layout):
    nodes = tuple(f"host-{number}.hosts.threefold.svc.cluster.local:5002" for number in range(16))
    contents = [changed(content, missing_nodes=nodes) for content in silent_hosts(500)]
    long_lines = changed(content_of(*(f"{number} {'x' * 5_000}" for number in range(5))), missing_nodes=nodes)

    assert len(layout.body(contents[: layout.fitting(contents)]).encode()) <= layout.limit
    assert len(type(layout)(1_500).body([long_lines]).encode()) <= 1_500


def test_merging_two_notifications_keeps_the_notice():
    complete = content_of("failed")
    doubtful = changed(complete, missing_nodes=(MISSING,))

    assert (MISSING,) == merged(doubtful.notification, complete.notification).missing_nodes
