"""Tells the destinations that the log was restored, and has lost which groups began to fire after its backup."""

import asyncio
import contextlib
import fcntl
import os
from pathlib import Path

import structlog

from common.client.log import loop_time
from common.protocol.alert_rules import Rule
from common.protocol.notifications import Notification, Occasion
from common.protocol.search import NO_SEARCH
from nodes.alerts.delivery_queue import BACKOFF, RETRY_S
from nodes.alerts.destinations import DeliveryError, Destinations, NotificationContent
from nodes.alerts.destinations.content import digest

log = structlog.get_logger()

_RULE = Rule(name="threefold", query="", search=NO_SEARCH, notify=(), severity="warning")


async def announce_restore(marker: Path, destinations: Destinations) -> None:
    """If `threefold restore` has left its marker, send the notice to every destination, and then remove the marker.

    The marker lists the destinations that are done, so that a restart does not page them again while another one fails.
    """
    with contextlib.suppress(FileNotFoundError, BlockingIOError), marker.open() as file:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)  # several nodes may share the folder
        made_ns = marker.stat().st_mtime_ns
        made_ms = made_ns // 1_000_000
        notice = Notification(
            id=digest(made_ms), rule=_RULE.name, kind=_RULE.kind, occasion=Occasion.RESTORED, made_ms=made_ms
        )

        async def tell(name: str) -> None:
            await _deliver(notice, destinations, name)
            with contextlib.suppress(OSError), marker.open("ab", buffering=0) as done:  # a full disk risks a repeat
                done.write(f"{name}\n".encode())
                os.utime(marker, ns=(made_ns, made_ns))  # the time makes the id of the notice

        await asyncio.gather(*map(tell, {*destinations.names} - {*file.read().splitlines()}))
        marker.unlink()


async def _deliver(notice: Notification, destinations: Destinations, name: str) -> None:
    ends_s = loop_time() + RETRY_S
    content = NotificationContent(notice, _RULE)
    while name in destinations.names and loop_time() < ends_s:
        try:
            await destinations.send(name, content)
        except DeliveryError as error:
            log.warning("the notice of a restore was not delivered", destination=name, reason=str(error))
            content = content._replace(delivered_to=error.delivered_to or content.delivered_to)
            await asyncio.sleep(max(error.retry_after_s, BACKOFF.longest_s))
        else:
            return
