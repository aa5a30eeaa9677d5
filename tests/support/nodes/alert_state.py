"""Builds and reads what the evaluator of alerts stores."""

import msgspec

from common.alerts.notifications import Notification, Occasion
from common.alerts.rules import RuleKind
from nodes.alerts.conditions.state import ConditionState
from nodes.alerts.delivery_record import StoredDelivery
from nodes.alerts.store import AlertStore, RuleProgress
from tests.support.alert_world import now_ms
from tests.support.notifications import NOW_MS
from tests.unit.nodes.alerts.evaluation import client_of


def delivery(number, occasion=Occasion.FIRING, host="db", kind=RuleKind.ABSENT, topics=None, **attributes):
    notification = Notification(
        id=str(number), rule="r", kind=kind, occasion=occasion, made_ms=NOW_MS, group=(host,), topics=topics
    )
    attributes = {"origin": "1", "destination": "ops", "by": ("host",), "sequence": number, **attributes}
    return StoredDelivery(notification=notification, **attributes)


async def reader(world):
    store = AlertStore(client_of(world.logs["c"].handle), now_ms)
    await store.read()
    return store


async def compacted(world):
    """What a new reader finds after a compaction."""
    await (await reader(world)).compact([])
    return await reader(world)


def progress(entry, version, *groups):
    state = msgspec.Raw(msgspec.json.encode(ConditionState(groups=[*groups])))
    return RuleProgress(name="r", origin=entry.origin, entry=entry.version, version=version, position="", state=state)
