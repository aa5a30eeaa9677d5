"""An outbox that gets its notifications from a test, and stores them in a model log."""

import asyncio
import contextlib
from asyncio import sleep

from msgspec.structs import replace

from common import ids
from common.alerts.evaluator_protocol import RuleReport
from common.alerts.notifications import Notification, Occasion
from common.alerts.rule_encoding import RULES
from common.client.discovery import Discovery
from common.client.log_client import LogClient
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import LookupResult
from nodes.alerts.outbox import Outbox
from nodes.alerts.service import POLICY
from nodes.alerts.store import AlertStore
from tests.support.alert_world import AlertWorld, new_id, now_ms
from tests.support.memory_transport import AsyncMemoryTransport


def world_with_rule(**members):
    world = AlertWorld()
    world.put("r", by=("host",), **members)
    return world


@contextlib.asynccontextmanager
async def term(world, *, reads=True):
    """An outbox with the rounds of an evaluator. Unless it `reads`, it learns nothing after its start."""

    async def registry(request):
        return LookupResult(name=request.name, values=("log:2",))

    async def rounds():
        while True:
            if reads:
                await outbox.read()
            outbox.save([])
            await sleep(1)

    transport = AsyncMemoryTransport({"registry:1": registry, "log:2": world.logs["c"].handle})
    client = LogClient(Discovery(transport, ["registry:1"]), POLICY, None)
    outbox = Outbox(AlertStore(client, now_ms), client, world.receivers, now_ms)
    await outbox.read()
    task = asyncio.create_task(rounds())
    try:
        yield outbox
    finally:
        task.cancel()
        await outbox.close(saves=True)


def notify(world, outbox, hosts, occasion="firing", *, count=1):
    entry = world.rules()["r"]
    made = Notification(id="", rule="r", kind=entry.rule.kind, occasion=Occasion(occasion), made_ms=0, count=count)
    for host in hosts:
        outbox.add(replace(made, id=new_id(), group=(str(host),)), entry.origin, entry.rule)


def mute(world, seconds):
    entry = world.rules()["r"]
    muted = replace(entry, version=ids.following(entry.version), muted_until_ms=now_ms() + 1_000 * seconds)
    world.logs["c"].append([Message(new_id(), RULES.encode(muted), topic=RULES.topic)])


def heard(world, name="ops"):
    return [(*content.notification.group, content.notification.occasion) for content in world.receivers.received[name]]


def report(outbox):
    return outbox.report(RuleReport(name="r"), has_history=True)
