"""The connection of a node to the map `messages-map`, and the requests that it sends. It reconnects automatically.

It uses private parts of hazelcast-python-client 5.7; tests/cluster/hazelcast/test_client.py checks them.
"""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from typing import Any, NamedTuple, Never

import structlog
from hazelcast.asyncio import HazelcastClient, Map
from hazelcast.errors import TargetDisconnectedError
from hazelcast.lifecycle import LifecycleState
from hazelcast.protocol.client_message import InboundMessage
from hazelcast.protocol.codec import (
    map_add_entry_listener_codec,
    map_execute_on_keys_codec,
    map_get_all_codec,
    map_put_all_codec,
    map_size_codec,
)
from hazelcast.proxy.base import EntryEventType
from hazelcast.serialization.data import Data

from common.errors import StoreError
from common.flow_control.async_change_signal import Notifier
from common.protocol.admin import HazelcastMember
from common.protocol.log_message import Message
from nodes.hazelcast.codec import FIRST_PAGE, REMOVE, Text, decode_fetch, encode_fetch, text_of

log = structlog.get_logger()

MAP = "messages-map"
CONNECT_S = 3.0  # timeout for connecting to one member, which usually takes 0.1 s
REQUEST_S = 30.0  # timeout of a request; the client itself waits for a hung member until the connection is closed
REPORTED_ATTEMPTS = 12  # failed connection attempts for each warning: some fail while the members start
AWAY_S = 30.0  # a client that was disconnected for so long is replaced, because it may be waiting for a hung member
PAUSE_S = 1.0  # The time between two clients.
CLOSE_S = 1.0  # timeout for closing a client
SWEEP_S = 10.0  # interval of the client's own search for requests on closed connections; see `_fail_on_close`
# A silent connection is closed after 50 to 65 s. The defaults, 5 and 60 s, take as long with three times the pings.
HEARTBEAT_S, HEARTBEAT_TIMEOUT_S = 15.0, 50.0
SCAN_ENTRIES = 500  # entries in one page of a scan


class MapEntry(NamedTuple):
    """An entry of the map. `key` and `value` are None if they are not strings; `raw_key` is for `MapClient.remove`."""

    key: str | None
    value: str | None
    raw_key: Data


class MapClient:
    """The map, while `run` runs. Requests raise StoreError when they fail or no member is connected.

    Args:
        cluster_name: the name of the Hazelcast cluster.
        members: host:port of each of its members, in the order in which they are tried.

    Attributes:
        seeds: as `members`; a change applies from the next connection on.
        on_change: called when `is_connected` or `addresses` may have changed.
        on_overwritten: called with the key and the new value (None if it is not a string) when any client replaces one.
    """

    def __init__(self, cluster_name: str, members: Sequence[str]) -> None:
        self.on_overwritten: Callable[[str, str | None], object] = lambda _key, _value: None
        self.on_change: Callable[[], object] = lambda: None
        self._lifecycle = Notifier()  # fires when the client reports a new connection state
        self._cluster_name = cluster_name
        self.seeds = list(members)
        self._client: HazelcastClient | None = None
        self._map: Map[Any, Any] | None = None
        self._is_disconnected = False
        self._current_attempt = object()  # identifies the present client, so that reports of old ones are ignored

    @property
    def is_connected(self) -> bool:
        return self._map is not None and not self._is_disconnected

    async def put(self, messages: Iterable[Message]) -> None:
        """Store the texts of messages under their ids, and wait for the backups.

        This is `map.put_all`, with the same request to each partition. The public method is not used, because it
        cancels its other requests when one fails, and the client leaks a cancelled request if its connection breaks.
        """
        proxy, partitions = self._proxy(), self.partitions()

        # Hazelcast spreads keys over partitions, and each request goes to one. `Text` is a string in its wire format.
        groups: dict[int, list[tuple[Text, Text]]] = defaultdict(list)
        for message in messages:
            key = Text(message.id)
            groups[key.partition(partitions)].append((key, Text(message.msg)))
        await _wait_for_results(
            proxy._invoke_on_partition(map_put_all_codec.encode_request(MAP, pairs, False), partition)
            for partition, pairs in groups.items()
        )

    async def get(self, keys: Iterable[str], into: dict[str | None, str | None]) -> None:
        """Add the values of keys to a dict as each partition responds, so that a caller can use a partial result."""
        proxy, partitions = self._proxy(), self.partitions()

        # Hazelcast spreads keys over partitions, and each request goes to one. `Text` is a string in its wire format.
        groups: dict[int, list[Text]] = defaultdict(list)
        for key in map(Text, keys):
            groups[key.partition(partitions)].append(key)

        def received(response: InboundMessage) -> None:
            into.update((text_of(key), text_of(value)) for key, value in map_get_all_codec.decode_response(response))

        await _wait_for_results(
            proxy._invoke_on_partition(map_get_all_codec.encode_request(MAP, group), partition, received)
            for partition, group in groups.items()
        )

    async def remove(self, keys: Iterable[str | Data]) -> None:
        """Remove entries, if they exist."""
        if encoded := [Text(key) if isinstance(key, str) else key for key in keys]:
            await _wait_for_results(
                [self._proxy()._invoke(map_execute_on_keys_codec.encode_request(MAP, REMOVE, encoded))]
            )

    async def scan(self, partition: int) -> AsyncIterator[list[MapEntry]]:
        """Yield the entries of a partition in pages. Entries that are added or removed meanwhile may be left out."""
        cursor: tuple[int, ...] = FIRST_PAGE
        while cursor:
            request = encode_fetch(MAP, cursor, SCAN_ENTRIES)
            ((pairs, cursor),) = await _wait_for_results(
                [self._proxy()._invoke_on_partition(request, partition, decode_fetch)]
            )
            yield [MapEntry(text_of(key), text_of(value), key) for key, value in pairs]

    async def size(self) -> int:
        """The number of entries, including those of other programs."""
        request = map_size_codec.encode_request(MAP)
        (size,) = await _wait_for_results([self._proxy()._invoke(request, map_size_codec.decode_response)])
        return int(size)

    def partitions(self) -> int:
        return int(self._proxy()._partition_service.partition_count)

    def owners(self) -> list[str]:
        """The UUID of the member that owns each partition; empty without a connection."""
        if self._client is None or self._is_disconnected:
            return []
        service = self._client.partition_service
        return [str(service.get_partition_owner(partition)) for partition in range(service.get_partition_count())]

    def addresses(self) -> dict[str, str]:
        """The host:port of each member that this node sees, by UUID."""
        if self._client is None or self._is_disconnected:
            return {}
        members = self._client.cluster_service.get_members()
        return {str(member.uuid): f"{member.address.host}:{member.address.port}" for member in members}

    def owner_of(self, key: str) -> str:
        """The host:port of the member that owns a key; "" while that is not known."""
        owners = self.owners()
        return self.addresses().get(owners[Text(key).partition(len(owners))], "") if owners else ""

    def members(self) -> tuple[HazelcastMember, ...]:
        """The members that this node sees, each with the number of partitions that it owns."""
        owners = self.owners()
        return tuple(HazelcastMember(uuid, address, owners.count(uuid)) for uuid, address in self.addresses().items())

    def _proxy(self) -> "Map[Any, Any]":
        if self._map is None:
            raise StoreError("no Hazelcast member is connected")
        return self._map

    # The connection

    async def run(self) -> Never:
        """Keep a client connected until this is cancelled.

        Each attempt asks one member, because a client waits without limit for the answer to its authentication. From
        that member it learns of the others, and connects to them in the background.
        """
        attempts = 0
        while True:
            # Try the members in turn. `attempts` counts the attempts since the last connection.
            client = HazelcastClient(**self._client_options(self.seeds[attempts % len(self.seeds)]))
            attempts += 1
            opening = asyncio.create_task(self._open(client))
            try:
                await asyncio.wait([opening], timeout=CONNECT_S)
                if opening.done() and (map_proxy := opening.result()):
                    self._client, self._map = client, map_proxy
                    self.on_change()
                    log.info("connected to the Hazelcast map", members=len(self.members()))
                    attempts = 0
                    await self._wait_until_lost(client)
                # Warn when a connection is lost, and then only after every REPORTED_ATTEMPTS failures.
                if attempts % REPORTED_ATTEMPTS == 0:
                    log.warning("no Hazelcast member answers", members=self.seeds)
            finally:
                self._client = self._map = None
                self.on_change()
                # `opening` is not cancelled: it ends with an error when the client is closed, and closes its sockets.
                await asyncio.wait([asyncio.create_task(_close(client)), opening], timeout=CLOSE_S)
            await asyncio.sleep(PAUSE_S)

    async def _wait_until_lost(self, client: HazelcastClient) -> None:
        """Wait until the client has shut down, or has been disconnected for AWAY_S.

        The caller then replaces it, because a client that takes so long to reconnect may be waiting for a hung member.
        """
        with contextlib.suppress(TimeoutError):
            while client.lifecycle_service.is_running():
                async with asyncio.timeout(AWAY_S if self._is_disconnected else None):
                    await self._lifecycle.wait()

    def _client_options(self, address: str) -> dict[str, Any]:
        """Return the options for a new HazelcastClient that connects to one member, and reset the connection state."""
        self._is_disconnected = False
        # This marker identifies the new client's events, because a client that was replaced may still report its end.
        this_attempt = object()
        self._current_attempt = this_attempt

        def changed(state: str) -> None:  # must not raise: an exception here would break the client's connection
            """Track whether the current client is connected, and wake those who wait for a change."""
            if this_attempt is self._current_attempt:
                self._is_disconnected = state not in {
                    LifecycleState.STARTING,
                    LifecycleState.STARTED,
                    LifecycleState.CONNECTED,
                }
                self._lifecycle.notify()
                self.on_change()

        def member_changed(_member: object) -> None:
            self.on_change()

        return {
            "cluster_name": self._cluster_name,
            "cluster_members": [address],
            "async_start": True,  # else it waits for the answers of all members
            "heartbeat_interval": HEARTBEAT_S,
            "heartbeat_timeout": HEARTBEAT_TIMEOUT_S,
            "redo_operation": True,  # safe: all our requests are idempotent
            # Otherwise the members that hold backups confirm each put to this client directly, and it waits 5 s for one
            # that it does not know yet.
            "backup_ack_to_client_enabled": False,
            "lifecycle_listeners": [changed],
            "membership_listeners": [(member_changed, member_changed)],
        }

    async def _open(self, client: HazelcastClient) -> "Map[Any, Any] | None":
        """Start a client and subscribe to overwrites; return the map, or None if no member could be reached."""

        def updated(key: Data | None, value: Data | None, *_details: object) -> None:
            if name := text_of(key):
                self.on_overwritten(name, text_of(value))

        listener = map_add_entry_listener_codec
        try:
            _fail_on_close(client)
            await client._start()
            await client._internal_cluster_service.wait_initial_member_list_fetched()
            proxy: Map[Any, Any] = await client.get_map(MAP)

            # Register at the protocol level, because the client's own decoding of values unpickles them. The three
            # callbacks decode the registration, would end it, and handle each event.
            await proxy._register_listener(
                listener.encode_request(
                    MAP, include_value=True, listener_flags=EntryEventType.UPDATED, local_only=True
                ),
                listener.decode_response,
                lambda _registration: None,  # No request is needed, because it ends with the connection.
                lambda event: listener.handle(event, updated),
            )
        except Exception as error:  # whatever the client raises, the next one may succeed
            log.debug("the Hazelcast client did not start", reason=first_line(error))
            return None
        return proxy


def _fail_on_close(client: HazelcastClient) -> None:
    """Make a client fail the pending requests of a connection as soon as it closes, so that they are sent again.

    By default the client polls for such requests ten times a second, even when idle. This lets it poll rarely.
    """
    service = client._invocation_service

    def closed(connection: Any) -> None:
        for request in list(service._pending.values()):
            if request.sent_connection is connection:
                service._notify_error(request, TargetDisconnectedError(connection.close_reason))

    service._CLEAN_RESOURCES_PERIOD = SWEEP_S
    client._connection_manager.add_listener(on_connection_closed=closed)


async def _wait_for_results(requests: "Iterable[asyncio.Future[Any]]") -> list[Any]:
    """Wait for requests and return their results. Raises StoreError if one fails or times out.

    No request is ever cancelled, because the client leaks a cancelled request if its connection breaks.
    """
    responses = asyncio.gather(*requests, return_exceptions=True)
    await asyncio.wait([responses], timeout=REQUEST_S)
    if not responses.done():
        raise StoreError(f"a Hazelcast member did not respond within {REQUEST_S:.0f} s")
    for result in responses.result():
        if isinstance(result, BaseException):
            raise StoreError(first_line(result)) from result
    return responses.result()


async def _close(client: HazelcastClient) -> None:
    try:
        await client.shutdown()
    except Exception as error:  # it is not used any more
        log.debug("the Hazelcast client did not close", reason=first_line(error))


def first_line(error: BaseException) -> str:
    """The first line of an error, which may be a Java stack trace."""
    return (str(error).partition("\n")[0] or type(error).__name__)[:300]
