"""Reads the whole map once, for `threefold cluster map`."""

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

from common import hostport
from common.errors import StoreError
from nodes.hazelcast.client import CONNECT_S, MapClient

JOIN_S = 15.0  # A member that accepts connections may still be starting, or taking over from a dead one.


class MapContents(NamedTuple):
    """The texts in the map by their ids, without entries that are not strings, and the addresses of the members."""

    texts: dict[str, str]
    members: list[str]


def read_map(cluster_name: str, members: Sequence[str]) -> MapContents:
    """Read the map from whichever members run. Raises StoreError if none answers."""
    # The client would wait several seconds for each dead member before it tries the next.
    listening = [member for member in members if hostport.is_listening(member, CONNECT_S)]
    if not listening:
        raise StoreError(f"no Hazelcast member runs at {', '.join(members)}")
    return asyncio.run(_read(MapClient(cluster_name, listening)))


async def _read(client: MapClient) -> MapContents:
    changed = asyncio.Event()
    client.on_change = changed.set
    running = asyncio.create_task(client.run())
    try:
        async with asyncio.timeout(JOIN_S):
            while not client.is_connected:
                await changed.wait()
                changed.clear()
        texts = {}
        for partition in range(client.partitions()):
            async for page in client.scan(partition):
                texts.update({key: text for key, text, _ in page if key is not None and text is not None})
        return MapContents(texts, sorted(client.addresses().values()))
    except TimeoutError as error:
        raise StoreError(f"no Hazelcast member at {', '.join(client.seeds)} answered within {JOIN_S:.0f} s") from error
    finally:
        running.cancel()
        await asyncio.wait([running])
