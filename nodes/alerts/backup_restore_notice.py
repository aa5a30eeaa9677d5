"""Notifies all alert destinations after the log was restored from a backup.

The restore has lost which groups began to fire after the backup, so their alerts may never be resolved.
"""

import asyncio
from collections.abc import Collection
from pathlib import Path

from msgspec.structs import replace

from common.alerts.destinations.notification_content import digest
from common.alerts.notifications import Notification, Occasion
from common.alerts.rules import Rule
from common.errors import UnavailableError
from common.protocol.search import NO_SEARCH
from nodes.alerts.delivery_record import StoredDelivery
from nodes.alerts.outbox import WRITE_BACKOFF
from nodes.alerts.store import AlertStore

_RULE = Rule(name="threefold", query="", search=NO_SEARCH, notify=(), severity="warning")


async def announce_restore(marker: Path, destinations: Collection[str], store: AlertStore) -> None:
    """If `threefold restore` has left its marker file, store a notice for each destination and remove the marker.

    The evaluator finds these deliveries in the topic, and sends them like any others. Their id is derived from the
    marker's time, so it does no harm if several nodes share the folder, or if a crash leaves the marker behind.
    """
    try:
        made_ms = marker.stat().st_mtime_ns // 1_000_000
        already_notified = marker.read_text().splitlines()  # A marker may list destinations that have the notice.
    except FileNotFoundError:
        return
    notice = Notification(
        id=digest(made_ms), rule=_RULE.name, kind=_RULE.kind, occasion=Occasion.RESTORED, made_ms=made_ms
    )
    draft = StoredDelivery(notification=notice, origin=store.topic.new_id(), destination="", earlier=_RULE)
    deliveries = [replace(draft, destination=name) for name in destinations if name not in already_notified]
    pauses = WRITE_BACKOFF.pauses()
    while deliveries:
        try:
            await store.commit([], deliveries)
            break
        except UnavailableError:
            await asyncio.sleep(next(pauses))
    marker.unlink(missing_ok=True)
