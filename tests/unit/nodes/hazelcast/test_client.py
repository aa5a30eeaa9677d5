"""Tests of nodes.hazelcast.client: the bytes of texts; tests/cluster/hazelcast/test_client.py has real members."""

import asyncio
import contextlib
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest
from hazelcast.config import Config
from hazelcast.hash import hash_to_index
from hazelcast.lifecycle import LifecycleState
from hazelcast.serialization.data import Data
from hazelcast.serialization.service import SerializationServiceV1
from hypothesis import given
from hypothesis import strategies as st

from common.errors import StoreError
from nodes.hazelcast import client as client_module
from nodes.hazelcast.client import MapClient
from nodes.hazelcast.codec import Text, text_of
from tests.support.nodes.texts import new_entries
from tests.support.virtual_time import in_virtual_time
from tests.support.waiting import becomes

CLIENT = SerializationServiceV1(Config())


@pytest.mark.parametrize("text", ["", "a", "ab", "abc", "abcd", "é\U0001f600\x00", "x" * 65_536])
def test_text_is_serialized_as_by_any_client(text):
    """Equal bytes and an equal hash mean that `map.get(id)` of another client finds the message."""
    made, expected = Text(text), CLIENT.to_data(text)
    assert made.buffer == expected.buffer
    assert made.partition(271) == hash_to_index(expected.get_partition_hash(), 271)
    assert text == text_of(expected)


@pytest.mark.slow
@given(st.text(st.characters(exclude_categories=["Cs"])))
def test_any_text_is_serialized_as_by_any_client(text):
    """The same for texts that nobody thought of."""
    test_text_is_serialized_as_by_any_client(text)


@pytest.mark.parametrize(
    "data", [None, Data(b""), CLIENT.to_data(b"bytes"), CLIENT.to_data({"a"}), Data(Text("a").buffer[:-1] + b"\xff")]
)
def test_anything_but_a_valid_string_is_no_text(data):
    """Any program can put any bytes into the map."""
    assert text_of(data) is None


async def test_without_a_member_a_put_fails_at_once():
    """Nothing waits for a member that may never come."""
    client = MapClient("nobody", ["127.0.0.1:9"])
    assert client.is_connected is False
    assert () == client.members()
    with pytest.raises(StoreError, match="no Hazelcast member is connected"):
        await client.put(new_entries("a"))
    with pytest.raises(StoreError, match="no Hazelcast member is connected"):
        await client.size()


async def test_a_member_that_hangs_does_not_keep_a_node_from_the_others(monkeypatch):
    """The first one accepts the connection and never answers; the next one is asked after a limited time."""
    for name, seconds in (("CONNECT_S", 0.3), ("PAUSE_S", 0.05), ("CLOSE_S", 0.1)):
        monkeypatch.setattr(client_module, name, seconds)
    asked = []

    def member(number):
        async def hang(reader, writer):
            asked.append(number)
            await reader.read()  # until the client gives up
            writer.close()

        return asyncio.start_server(hang, "127.0.0.1", 0)

    async with await member(1) as own, await member(2) as other:
        addresses = [f"127.0.0.1:{one.sockets[0].getsockname()[1]}" for one in (own, other)]
        running = asyncio.create_task(MapClient("x", addresses).run())

        async def first_six():
            return asked[:6]

        await becomes([1, 2] * 3, first_six)
        running.cancel()
        await asyncio.wait([running])


@contextlib.asynccontextmanager
async def connected(monkeypatch):
    """A MapClient whose library is a mock with three partitions. Yields it, the library's class and its map."""
    proxy = Mock(_register_listener=AsyncMock())
    proxy._partition_service.partition_count = 3
    library = MagicMock(
        _start=AsyncMock(),
        _internal_cluster_service=AsyncMock(),
        get_map=AsyncMock(return_value=proxy),
        shutdown=AsyncMock(),
    )
    library.partition_service.get_partition_count.return_value = 3
    monkeypatch.setattr(client_module, "HazelcastClient", make := Mock(return_value=library))
    client = MapClient("logs", ["m:1"])
    running = asyncio.create_task(client.run())
    await asyncio.sleep(1)
    try:
        yield client, make, proxy
    finally:
        running.cancel()
        await asyncio.wait([running])


@in_virtual_time
async def test_a_client_is_replaced_only_if_it_stays_disconnected(monkeypatch):
    async with connected(monkeypatch) as (client, make, _proxy):
        (report_state,) = make.call_args.kwargs["lifecycle_listeners"]
        report_state(LifecycleState.DISCONNECTED)
        await asyncio.sleep(client_module.AWAY_S - 1)
        assert not client.is_connected
        assert [] == client.owners()
        report_state(LifecycleState.CONNECTED)
        await asyncio.sleep(2 * client_module.AWAY_S)
        assert 1 == make.call_count
        report_state(LifecycleState.DISCONNECTED)
        await asyncio.sleep(2 * client_module.AWAY_S)
        assert 2 == make.call_count
        report_state(LifecycleState.SHUTDOWN)
        assert client.is_connected, "the end of the replaced client does not count"


@in_virtual_time
async def test_a_put_has_one_request_for_each_partition_and_fails_with_any_of_them(monkeypatch):
    messages = new_entries(*"x" * 20)
    async with connected(monkeypatch) as (client, _make, proxy):
        proxy._invoke_on_partition = AsyncMock(side_effect=[OSError("first line\nstack"), None, None])
        with pytest.raises(StoreError, match=r"^first line$"):
            await client.put(messages)
    partitions = [call.args[1] for call in proxy._invoke_on_partition.call_args_list]
    assert sorted({Text(message.id).partition(3) for message in messages}) == sorted(partitions)


@in_virtual_time
async def test_a_request_to_a_hung_member_fails_without_being_cancelled(monkeypatch):
    async with connected(monkeypatch) as (client, _make, proxy):
        proxy._invoke.return_value = request = asyncio.Future()
        await client.remove([])
        with pytest.raises(StoreError, match="did not respond"):
            await client.remove(["key"])
        assert not request.cancelled()


@in_virtual_time
async def test_a_scan_follows_its_cursor_to_the_last_page_and_decodes_only_texts(monkeypatch):
    truncated = Data(Text("longer").buffer[:-1])
    pages = [([(Text("a"), Text("first"))], (5, 8)), ([(Text("b"), truncated)], ())]
    async with connected(monkeypatch) as (client, _make, proxy):
        proxy._invoke_on_partition = AsyncMock(side_effect=pages)

        assert {"a": "first", "b": None} == {entry.key: entry.value async for page in client.scan(1) for entry in page}
