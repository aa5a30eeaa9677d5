"""Tests of a log that is larger than the map, on our own members and on a cluster of the user's own."""

import asyncio
import os
import subprocess
import time
from contextlib import ExitStack
from functools import partial

from common.config import Config
from common.hostport import split
from nodes.hazelcast.java_and_jar_lookup import environment
from nodes.hazelcast.member_process import running_member
from nodes.hazelcast.newest_messages_in_budget import ENTRY_BYTES
from scripts.client import Client
from scripts.launcher.free_ports import free_addresses
from tests.support.clusters import fill, quiet, running_cluster
from tests.support.stock_client import stock_map, wait_for_members
from tests.support.waiting import eventually

UNSEALED = "[storage]\nseal = false\n"  # Sealing is costly, and test_map.py fills the map from segments.
PLAIN_MEMBER = """hazelcast:
  cluster-name: {name}
  network:
    port: {{port: {port}, auto-increment: false}}
    interfaces: {{enabled: true, interfaces: [127.0.0.1]}}
    join:
      auto-detection: {{enabled: false}}
      tcp-ip: {{enabled: true, member-list: {members}}}
  map:
    messages-map: {{backup-count: 1}}
  properties:
    hazelcast.socket.bind.any: false
    hazelcast.phone.home.enabled: false
    hazelcast.merge.first.run.delay.seconds: 5
    hazelcast.merge.next.run.delay.seconds: 5
"""


def wait_for_the_newest(cluster, the_map):
    """Return the number of messages in the map when it has exactly the newest ones that fit, which are not all."""
    newest, room_bytes = [], cluster.settings.hazelcast.map_bytes
    with Client(cluster.settings.facade.address) as api:
        for message in api.read(newest_first=True):
            if (room_bytes := room_bytes - ENTRY_BYTES - len(message.text)) < 0:
                break
            newest.append(message)
    assert room_bytes < 0
    count, keys = len(newest), {message.id for message in newest}
    eventually(
        lambda: the_map.size() == count and set(the_map.key_set()) == keys,
        timeout_s=180.0,
        pause=partial(time.sleep, 1.0),
    )
    assert newest[-1].text == the_map.get(newest[-1].id)
    return count


def test_floods_of_short_and_of_the_longest_texts_fit_the_smallest_heap(runtime, tmp_path):
    """The map has the newest messages without holes, also after a member has joined, and no heap is exhausted."""
    environ = {**os.environ, "THREEFOLD_HAZELCAST__HEAP_MB": "64"}

    async def join_and_flood(cluster, the_map):
        settings, log = cluster.settings.hazelcast, cluster.folder / "logs/joining-member.log"
        options = {"members": settings.clients, "cluster_name": settings.cluster_name, "heap_mb": 64, "log_path": log}
        async with running_member(runtime, address=free_addresses(1)[0], **options):
            fill(cluster, ["x" * 65_536] * 1_100)  # more than the heap
            wait_for_members(cluster, 2)
            wait_for_the_newest(cluster, the_map)

    with running_cluster(tmp_path, engine="hazelcast", nodes=1, more=UNSEALED, environ=environ) as cluster:
        wait_for_members(cluster, 1)
        with stock_map(cluster) as the_map:
            fill(cluster, ["x" * 100] * 82_000)
            wait_for_the_newest(cluster, the_map)
            asyncio.run(join_and_flood(cluster, the_map))
    assert [] == [path.name for path in (cluster.folder / "logs").iterdir() if "OutOfMemory" in path.read_text()]


def test_the_default_budget_has_room_for_200_000_ordinary_lines():
    """The smallest heap shows that a budget fits, because each heap gives the map the same share."""
    assert Config().hazelcast.map_bytes >= 200_000 * (ENTRY_BYTES + 200)


def test_a_partitioned_cluster_of_the_users_own_is_fed_within_its_budget(runtime, tmp_path):
    """Three members with one backup. When two die at once, the partitions that only they had are refilled.

    Before that, the node restarts, so its new feeder takes over a full map.
    """
    addresses, members = free_addresses(3), []
    settings = {"LAUNCH": "false", "MAP_MB": "1", "HAZELCAST_CLIENTS": str(list(addresses))}
    environ = os.environ | {f"THREEFOLD_HAZELCAST__{key}": value for key, value in settings.items()}
    with ExitStack() as stack:
        cluster = stack.enter_context(running_cluster(tmp_path, engine="hazelcast", nodes=1, environ=environ))
        fill(cluster, map(str, range(5_000)))  # nodes serve before any member runs
        for address in addresses:
            name, port = cluster.settings.hazelcast.cluster_name, split(address)[1]
            (path := tmp_path / f"{port}.yaml").write_text(
                PLAIN_MEMBER.format(name=name, port=port, members=list(addresses))
            )
            command = runtime.command(
                f"-Dhazelcast.config={path}", f"-XX:SharedArchiveFile={runtime.archive}", heap_mb=128
            )
            members.append(stack.enter_context(subprocess.Popen(command, env=environment())))
            stack.callback(members[-1].kill)
        wait_for_members(cluster, 3)
        the_map = stack.enter_context(stock_map(cluster))
        api = stack.enter_context(Client(cluster.settings.facade.address))
        count = wait_for_the_newest(cluster, the_map)

        def is_shared_by_all():
            shares = [member["entries"] for member in api.cluster()["hazelcast"]["members"]]
            return len(shares) == 3 and all(shares) and sum(shares) == count

        eventually(is_shared_by_all)
        cluster.kill([1])
        cluster.start([1], quiet)
        fill(cluster, map(str, range(500)))
        wait_for_the_newest(cluster, the_map)
        for member in members[:2]:
            member.kill()
        fill(cluster, map(str, range(1_000)))
        wait_for_members(cluster, 1)
        wait_for_the_newest(cluster, the_map)
