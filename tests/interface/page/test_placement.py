"""The newest messages and the map's newest entries in the cluster view, with real members."""

import pytest
import urllib3

from tests.support.clusters import quiet, restore, wait_for_all_nodes
from tests.support.page import CHROMIUM, LAYOUT_CHECKS, expect, get, url
from tests.support.stock_client import stock_map, wait_for_members
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs(CHROMIUM)


def post(cluster, text):
    return urllib3.request("POST", url(cluster, "/facade"), json={"msg": text}, timeout=60.0).json()["uuid"]


def column(page, table, label, count):
    """The first cells of a column, from the top."""
    return page.locator(f".{table} td[data-label='{label}']").all_inner_texts()[:count]


def owners(cluster, keys):
    """The member of each key, as a stock client of Hazelcast finds it."""
    with stock_map(cluster) as the_map:
        context = the_map._wrapped._context
        partitions = map(context.partition_service.get_partition_id, map(context.serialization_service.to_data, keys))
        members = map(
            context.cluster_service.get_member, map(context.partition_service.get_partition_owner, partitions)
        )
        return [f"{member.address.host}:{member.address.port}" for member in members]


def test_each_message_has_its_node_and_its_member_while_two_nodes_die_and_return(page, cluster):
    wait_for_members(cluster, 3)
    texts = [*(f"msg{number}" for number in range(1, 10)), "<b>msg10</b> " + "long " * 100]
    keys = [post(cluster, text) for text in texts][::-1]
    nodes = [get(cluster, key)["node"] for key in keys]
    page.goto(url(cluster, "/cluster"))

    expect(page.locator(".map-entries tbody th").first).to_contain_text("<b>msg10</b>")
    eventually(lambda: keys == column(page, "map-entries", "key", 10))
    eventually(lambda: owners(cluster, keys) == column(page, "map-entries", "member", 10))
    eventually(lambda: nodes == column(page, "received", "logging node", 10))
    page.set_viewport_size({"width": 390, "height": 800})
    LAYOUT_CHECKS[390](page)
    page.set_viewport_size({"width": 1_280, "height": 1_000})

    wait_for_all_nodes(cluster)
    try:
        cluster.kill([1, 2])
        keys.insert(0, post(cluster, "alone"))
        survivor, last_member = cluster.logging_nodes()[2], cluster.settings.hazelcast.clients[2]
        marked = [survivor] + [node if node == survivor else f"{node} (down)" for node in nodes]
        eventually(lambda: marked == column(page, "received", "logging node", 11))
        eventually(lambda: [last_member] * 11 == column(page, "map-entries", "member", 11), timeout_s=120.0)
        eventually(lambda: keys == column(page, "map-entries", "key", 11))
        cluster.start([1, 2], quiet)
    finally:
        restore(cluster)
        wait_for_members(cluster, 3)

    eventually(lambda: [survivor, *nodes] == column(page, "received", "logging node", 11))
    eventually(lambda: set(column(page, "map-entries", "member", 11)) - {last_member}, timeout_s=120.0)
    expect(page.locator(".placement .notice")).to_have_count(0)
