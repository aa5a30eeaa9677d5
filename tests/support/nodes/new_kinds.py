"""Restarts a rule for new kinds, and lists what it has reported."""

from asyncio import sleep

HOUR_MS, DAY_MS = 3_600_000, 86_400_000


def told(world):
    """The patterns that have arrived, also repeated ones."""
    return [dict(content.notification.values).get("pattern") for content in world.receivers.received["ops"]]


async def restart(world):
    hosts = sorted(world.services)
    for host in hosts:
        world.kill(host)
    for host in hosts:
        world.start(host)
    await sleep(10)
