"""The map `messages-map` as a Hazelcast client of this node sees it, through a connection that is made again by itself.

It uses private parts of hazelcast-python-client 5.7, and tests/cluster/hazelcast/test_client.py checks them: requests
with several texts for one partition, texts that are serialized ten times as fast, and the limits on what is read.
"""

import asyncio
import heapq
import struct
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from typing import Any, Never

import mmh3
import structlog
from hazelcast.asyncio import HazelcastClient, Map
from hazelcast.errors import HazelcastError
from hazelcast.lifecycle import LifecycleState
from hazelcast.protocol.codec import map_delete_codec, map_put_all_codec, map_set_codec
from hazelcast.serialization.data import Data

from common import ids
from common.errors import StoreError
from common.protocol.admin import HazelcastMember
from common.protocol.content import Message

log = structlog.get_logger()

MAP = "messages-map"
LARGE_BYTES = 1_024  # of a text in UTF-8; log lines are shorter as a rule
CONNECT_S = 3.0  # limit of connecting to one member; 0.1 s as a rule, for ever if it hangs
REPORTED_ATTEMPTS = 12  # a warning after each of so many attempts: some fail while the members start
AWAY_S = 30.0  # a client that has had no connection for so long is replaced: it may wait for a member that hangs
PAUSE_S = 1.0  # between two clients, and between two checks of one
CLOSE_S = 1.0  # limit of closing a client

_HEAD = struct.Struct(">iii")  # partition hash (0: the hash of the content), type, length in bytes
_STRING = -11  # CONSTANT_TYPE_STRING of the client
_HASHED_FROM = 8  # the hash does not cover the first two numbers
_SEED = 0x01000193  # of Hazelcast's MurmurHash3


class Text(Data):
    """A key or value, serialized as by the client, which would not do it again; its own hash is pure Python."""

    __slots__ = ()

    def __init__(self, text: str) -> None:
        encoded = text.encode()
        self.buffer = _HEAD.pack(0, _STRING, len(encoded)) + encoded

    def get_partition_hash(self) -> int:
        """The hash from which the client computes the partition of a key."""
        hashed: int = mmh3.hash(self.buffer[_HASHED_FROM:], _SEED)
        return hashed


class LargeTexts:
    """The texts over LARGE_BYTES that this node has put: their total size has a limit, and the newest ones stay.

    Hazelcast limits the number of messages, which are short as a rule; only who puts them knows their sizes.
    """

    def __init__(self, limit_bytes: int) -> None:
        self._free_bytes = limit_bytes
        self._sizes: dict[str, int] = {}
        self._oldest: list[str] = []  # a heap of the ids

    def add(self, entries: Sequence[Message]) -> set[str]:
        """Note that messages will be put; the ids, also of these, for which there is no room any more."""
        outdated = set()
        for entry in entries:
            if len(entry.msg) * 4 > LARGE_BYTES and entry.id not in self._sizes:
                size = len(entry.msg.encode())
                if size > LARGE_BYTES:
                    self._sizes[entry.id] = size
                    self._free_bytes -= size
                    heapq.heappush(self._oldest, entry.id)
        while self._free_bytes < 0:
            outdated.add(oldest := heapq.heappop(self._oldest))
            self._free_bytes += self._sizes.pop(oldest)
        return outdated


class MapClient:
    """The map, as long as a member can be reached.

    Args:
        cluster_name: the name of the Hazelcast cluster.
        members: host:port of each of its members, in the order in which they are asked.
        large_bytes: limit of the large texts that this node puts; see `LargeTexts`.
        keep_s: the time to live of a message, from the time in its id; None if the configuration of the map has it.
    """

    def __init__(
        self, cluster_name: str, members: Sequence[str], *, large_bytes: int, keep_s: float | None = None
    ) -> None:
        self._cluster_name = cluster_name
        self._addresses = list(members)
        self._keep_s = keep_s
        self._large = LargeTexts(large_bytes)
        self._client: HazelcastClient | None = None
        self._map: Map[Any, Any] | None = None
        self._away = False
        self._started = object()

    async def run(self) -> Never:
        """Keep a client connected until this is cancelled.

        Each attempt asks one member, because a client waits without limit for the answer to its authentication. From
        that member it learns of the others, and connects to them in the background.
        """
        attempts = 0
        while True:
            client = HazelcastClient(**self._settings(self._addresses[attempts % len(self._addresses)]))
            attempts += 1
            opening = asyncio.create_task(_open(client))
            try:
                await asyncio.wait([opening], timeout=CONNECT_S)
                if opening.done() and (messages := opening.result()):
                    self._client, self._map = client, messages
                    log.info("connected to the Hazelcast map", members=len(self.members()))
                    attempts = 0
                    await self._lost(client)
                if attempts % REPORTED_ATTEMPTS == 0:
                    log.warning("no Hazelcast member answers", members=self._addresses)
            finally:
                self._client = self._map = None
                # `opening` is not cancelled: it ends with an error when the client is closed, and closes its sockets.
                await asyncio.wait([asyncio.create_task(_close(client)), opening], timeout=CLOSE_S)
            await asyncio.sleep(PAUSE_S)

    async def _lost(self, client: HazelcastClient) -> None:
        """Return when the client has ended, or has had no connection for AWAY_S."""
        loop = asyncio.get_running_loop()
        connected_s = loop.time()
        while client.lifecycle_service.is_running() and loop.time() - connected_s < AWAY_S:
            await asyncio.sleep(PAUSE_S)
            if not self._away:
                connected_s = loop.time()

    def _settings(self, address: str) -> dict[str, Any]:
        self._away = False
        self._started = started = object()  # a client that was replaced may still report its end

        def changed(state: str) -> None:  # must not raise: an exception here would break the client's connection
            if started is self._started:
                self._away = state not in {LifecycleState.STARTING, LifecycleState.STARTED, LifecycleState.CONNECTED}

        return {
            "cluster_name": self._cluster_name,
            "cluster_members": [address],
            "async_start": True,  # else it waits for the answers of all members
            "redo_operation": True,  # safe: repeating a put changes nothing
            # Members with a copy would tell this client, which waits 5 s if it does not know a new one yet.
            "backup_ack_to_client_enabled": False,
            "lifecycle_listeners": [changed],
        }

    @property
    def is_connected(self) -> bool:
        """Whether a member can be reached."""
        return self._map is not None and not self._away

    async def put(self, entries: Sequence[Message], erased: Iterable[str] = ()) -> None:
        """Put messages, remove the `erased` ids, and wait until every member with a copy has answered, or not for 5 s.

        Raises:
            StoreError: the map may lack some of them.
        """
        if self._map is None:
            raise StoreError("no Hazelcast member is connected")
        outdated = self._large.add(entries).union(erased)
        kept = [entry for entry in entries if entry.id not in outdated]
        send = self._send_together if self._keep_s is None else self._send_each
        try:
            requests = self._send_removals(self._map, outdated) + send(self._map, kept)
            answers = await asyncio.gather(*requests, return_exceptions=True)
        except HazelcastError as error:  # the client has lost its partition table
            raise StoreError(first_line(error)) from error
        if failures := [answer for answer in answers if isinstance(answer, BaseException)]:
            raise StoreError(first_line(failures[0])) from failures[0]

    def _send_removals(self, messages: "Map[Any, Any]", message_ids: Iterable[str]) -> "list[asyncio.Future[Any]]":
        """Send one request for each message that the map shall not have any more."""
        return [
            messages._invoke_on_partition(
                map_delete_codec.encode_request(MAP, key, 0), messages._partition_service.get_partition_id(key)
            )
            for key in map(Text, message_ids)
        ]

    def _send_together(self, messages: "Map[Any, Any]", entries: Sequence[Message]) -> "list[asyncio.Future[Any]]":
        """Send one request for each partition."""
        partitions: dict[int, list[tuple[Text, Text]]] = defaultdict(list)
        for entry in entries:
            key = Text(entry.id)
            partitions[messages._partition_service.get_partition_id(key)].append((key, Text(entry.msg)))
        return [
            messages._invoke_on_partition(map_put_all_codec.encode_request(MAP, pairs, False), partition)
            for partition, pairs in partitions.items()
        ]

    def _send_each(self, messages: "Map[Any, Any]", entries: Sequence[Message]) -> "list[asyncio.Future[Any]]":
        """Send one request for each message: before Hazelcast 5.4 no other one has a time to live."""
        requests = []
        for entry in entries:
            key, age_ms = Text(entry.id), ids.now_ms() - ids.time_ms(entry.id)
            left_ms = max(int(1_000 * (self._keep_s or 0)) - age_ms, 1)
            request = map_set_codec.encode_request(MAP, key, Text(entry.msg), 0, left_ms)
            requests.append(messages._invoke_on_partition(request, messages._partition_service.get_partition_id(key)))
        return requests

    async def size(self) -> int:
        """The number of messages in the map; asks all partitions. Raises StoreError if they do not answer."""
        if self._map is None:
            raise StoreError("no Hazelcast member is connected")
        try:
            return int(await self._map.size())
        except (HazelcastError, OSError) as error:
            raise StoreError(first_line(error)) from error

    def members(self) -> tuple[HazelcastMember, ...]:
        """The members that this node sees, each with the number of partitions that it owns."""
        if self._client is None or self._away:
            return ()
        partitions = self._client.partition_service
        owned = Counter(map(partitions.get_partition_owner, range(partitions.get_partition_count())))
        return tuple(
            HazelcastMember(str(one.uuid), f"{one.address.host}:{one.address.port}", owned[one.uuid])
            for one in self._client.cluster_service.get_members()
        )


async def _open(client: HazelcastClient) -> "Map[Any, Any] | None":
    """Start a client; the map, or None if no member could be reached."""
    try:
        await client._start()
        await client._internal_cluster_service.wait_initial_member_list_fetched()
        read_text_only(client)
        return await client.get_map(MAP)
    except Exception as error:  # whatever the client raises, the next one may succeed
        log.debug("the Hazelcast client did not start", reason=first_line(error))
        return None


async def _close(client: HazelcastClient) -> None:
    try:
        await client.shutdown()
    except Exception as error:  # it is not used any more
        log.debug("the Hazelcast client did not close", reason=first_line(error))


def read_text_only(client: HazelcastClient) -> None:
    """Restrict a client to reading null and text; any other value raises HazelcastSerializationError.

    By default the client unpickles values, also within lists, so anybody who can connect to a member could run code
    here.
    """
    registry = client._serialization_service._registry
    null, text = 0, 11
    registry._constant_type_ids = {kind: registry._constant_type_ids[kind] for kind in (null, text)}
    registry._id_dict = {}


def first_line(error: BaseException) -> str:
    """The first line of an error, which may be a Java stack trace."""
    return (str(error).partition("\n")[0] or type(error).__name__)[:300]
