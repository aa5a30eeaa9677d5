"""A Hazelcast map in a dict."""

import asyncio

from common.errors import StoreError
from nodes.hazelcast.client import MapEntry
from nodes.hazelcast.codec import Text
from tests.support.nodes.entries import map_items

PARTITIONS = 3


class DictClient:
    """A MapClient whose requests take `delay_s`."""

    is_connected = True

    def __init__(self):
        self.texts, self.delay_s, self.failures = {}, 0.01, 0
        self.busy_s = self.puts = self.most = 0

    async def _request(self):
        self.busy_s += self.delay_s
        await asyncio.sleep(self.delay_s)
        if self.failures:
            self.failures -= 1
            raise StoreError("the member has left")

    async def put(self, messages):
        texts = map_items(messages)
        await self._request()
        self.texts |= texts
        self.puts, self.most = self.puts + len(texts), max(self.most, len(self.texts))

    async def get(self, keys, into):
        await self._request()
        into.update((key, self.texts[key]) for key in keys if key in self.texts)

    async def remove(self, keys):
        if keys:
            await self._request()
        for key in keys:
            self.texts.pop(key, None)

    async def scan(self, partition):
        page = [MapEntry(key, text, key) for key, text in self.texts.items()]
        await self._request()
        yield [entry for entry in page if Text(entry.key).partition(PARTITIONS) == partition]

    async def size(self):
        await self._request()
        return len(self.texts)

    def partitions(self):
        return PARTITIONS

    def owners(self):
        return ["a", "b", "a"]

    def addresses(self):
        return {"a": "m:1", "b": "m:2"}
