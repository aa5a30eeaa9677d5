"""Tests of whole clusters: real processes, real Hazelcast members, real kills."""

import http.client
import json
import socket
import time
from contextlib import ExitStack
from functools import partial

import psutil

from common.errors import PeerError
from common.hostport import split
from common.protocol.requests_and_replies import Lookup, LookupResult, Page, Read, State
from common.rpc.client import SingleTransport, ask
from scripts.launcher.free_ports import free_addresses, is_free
from tests.support.clusters import fill, quiet, wait_for_all_nodes
from tests.support.http_client import client
from tests.support.processes import started, wait_for
from tests.support.servers import facade_on
from tests.support.waiting import eventually


def facade(cluster):
    """host:port of the facade."""
    return cluster.settings.facade.address


def test_a_node_outside_the_configuration_joins_and_leaves(cluster):
    """A fourth node with a member joins by one command, and gets requests until it leaves.

    It has the earlier messages, too, and what it accepted stays in the log.
    """
    node, member = free_addresses(2)
    sent = ["join-0"]

    def taken_by(http_client):
        sent.extend(f"join-{len(sent) + number}" for number in range(40))
        return {http_client.post(text).headers["x-logging-node"] for text in sent[-40:]}

    with ExitStack() as stack:
        http_client = stack.enter_context(client(facade(cluster)))
        (earliest, *_) = http_client.read() or ["join-0"]
        http_client.post("join-0")
        command = ["nodes", "logging", "--port", node.partition(":")[2], "--member", member]
        stack.enter_context(started(*command, "--config", str(cluster.path)))
        eventually(lambda: node in listed(cluster.transport, cluster.settings.registry.addresses[0]), timeout_s=120.0)
        eventually(lambda: node in taken_by(http_client), timeout_s=60.0, pause=partial(time.sleep, 0.3))
        eventually(lambda: {4} == {status.members for status in cluster.status() if status.spec.member}, timeout_s=60.0)
        transport = SingleTransport()
        stack.callback(transport.close)
        assert earliest == eventually(partial(first_message, transport, node))
    with client(facade(cluster)) as http_client:
        nodes = set(cluster.settings.service_ips.logging_service)
        assert nodes >= taken_by(http_client)
        eventually(lambda: nodes == taken_by(http_client), pause=partial(time.sleep, 0.3))
        assert sorted(sent) == sorted(text for text in http_client.read() if text.startswith("join-"))


def first_message(transport, node):
    """The first message that a node returns; None while it joins: on a busy machine it may be fenced and join again."""
    try:
        return ask(transport, node, Read(after="", limit=1), Page, timeout_s=2.0).entries[0].msg
    except PeerError:
        return None


def listed(transport, registry, name="logging-service"):
    """The addresses that a registry lists; none while it is starting or stands still."""
    try:
        return ask(transport, registry, Lookup(name=name), LookupResult, timeout_s=1.0).values
    except PeerError:
        return ()


def test_a_killed_node_is_no_longer_listed(embedded_cluster, transport):
    """The registry stops listing a dead node by itself, and lists it again when it is back."""
    (registry,) = embedded_cluster.settings.registry.addresses
    nodes = embedded_cluster.settings.service_ips.logging_service

    eventually(lambda: listed(transport, registry) == nodes)
    embedded_cluster.kill([2])
    eventually(lambda: listed(transport, registry) == (nodes[0], nodes[2]))
    embedded_cluster.start([2], quiet)
    eventually(lambda: listed(transport, registry) == nodes)


def test_a_restarted_registry_lists_the_right_nodes(embedded_cluster, transport):
    """A node that died while the registry was away is not listed, since the others have fenced it."""
    (registry,) = embedded_cluster.settings.registry.addresses
    nodes = embedded_cluster.settings.service_ips.logging_service
    (pid,) = [status.pid for status in embedded_cluster.status() if status.spec.name == "registry-1"]
    wait_for_all_nodes(embedded_cluster)
    psutil.Process(pid).kill()
    embedded_cluster.kill([2])
    with client(facade(embedded_cluster)) as http_client:
        assert 200 == http_client.post("while the registry is dead").status
    with started("registry", "--port", registry.rpartition(":")[2], "--config", str(embedded_cluster.path)):
        wait_for(transport, registry, State.READY)
        eventually(lambda: (nodes[0], nodes[2]) == listed(transport, registry))


def test_a_long_log_is_streamed_in_order_with_flat_memory(embedded_cluster):
    """5,000 messages are read in order again and again, and the memory of the facade does not grow."""
    texts = [f"long-{number:05d}-" + "x" * 400 for number in range(5_000)]

    fill(embedded_cluster, texts)
    (pid,) = [status.pid for status in embedded_cluster.status() if status.spec.name == "facade"]
    process = psutil.Process(pid)
    with client(facade(embedded_cluster)) as reader:
        assert texts == [text for text in reader.read() if text.startswith("long-")]
        for _ in range(25):  # until memory is stable
            reader.read()
        before = process.memory_info().rss
        for _ in range(15):
            assert texts == [text for text in reader.read() if text.startswith("long-")]

    assert process.memory_info().rss - before < 5_000_000  # bytes; all texts of all reads together are 30,000,000


def test_a_connection_survives_bad_requests(embedded_cluster):
    """Each mistake of a client is a 4xx with a problem document, and the connection can be used again."""
    connection = http.client.HTTPConnection(*split(facade(embedded_cluster)), timeout=15.0)
    for method, path, body, kind, status in (
        ("POST", "/facade", b"{", "application/json", 400),
        ("POST", "/facade", b'{"msg": ""}', "application/json", 400),
        ("POST", "/facade", b"msg=hi", "application/x-www-form-urlencoded", 415),
        ("POST", "/facade", json.dumps({"msg": "x" * 70_000}).encode(), "application/json", 413),
        ("PATCH", "/facade", b"", "application/json", 405),
        ("GET", "/no%ffwhere", b"", "application/json", 404),
    ):
        connection.request(method, path, body, {"Content-Type": kind})
        response = connection.getresponse()
        document = json.loads(response.read())
        assert status == response.status
        assert "application/problem+json" == response.getheader("content-type")
        assert ("failure" if path == "/facade" else status) == document["status"]
        assert document["message"]
    connection.request("POST", "/facade", b'{"msg": "fine"}', {"Content-Type": "application/json"})
    assert 200 == connection.getresponse().status
    connection.close()


def test_a_facade_that_is_stopped_answers_accepted_requests(embedded_cluster):
    """Requests that are accepted but cannot finish before SIGTERM are stored and get their whole response."""
    texts = [f"draining-{number}" for number in range(8)]
    with facade_on("built-in", embedded_cluster.path) as (address, process), ExitStack() as stack:
        uploads = [stack.enter_context(socket.create_connection(split(address), timeout=60.0)) for _ in texts]
        for upload, text in zip(uploads, texts, strict=True):
            upload.sendall(
                b"POST /v1/messages HTTP/1.1\r\nHost: x\r\nContent-Type: text/plain\r\n"
                b"Expect: 100-continue\r\nContent-Length: %d\r\n\r\n" % len(text)
            )
            assert b"HTTP/1.1 100 Continue\r\n\r\n" == upload.recv(100)
        process.terminate()
        eventually(lambda: is_free(address))  # it has stopped listening
        for upload, text in zip(uploads, texts, strict=True):
            upload.sendall(text.encode())
        for upload in uploads:
            with http.client.HTTPResponse(upload) as response:
                response.begin()
                assert 201 == response.status
                assert "close" == response.getheader("Connection")
                assert json.loads(response.read())["id"]
        assert 0 == process.wait(60.0)
    with client(facade(embedded_cluster)) as reader:
        assert texts == sorted(text for text in reader.read() if text.startswith("draining-"))


def test_all_ports_listen_on_tcp(cluster):
    """Tools that find processes by port find each process of the cluster."""
    settings = cluster.settings
    expected = {
        *settings.service_ips.messages_service,
        *settings.service_ips.logging_service,
        *settings.hazelcast.clients,
        *settings.registry.addresses,
        settings.facade.address,
    }
    listening = {
        f"{found.laddr.ip.removeprefix('::ffff:')}:{found.laddr.port}"
        for found in psutil.net_connections("tcp")
        if found.laddr and found.status == psutil.CONN_LISTEN
    }

    assert set() == expected - listening


def test_the_registry_returns_the_hazelcast_settings(cluster, transport):
    """Nodes look up the addresses of the members by the name of the setting."""
    registry = cluster.settings.registry.addresses[0]
    known = eventually(lambda: listed(transport, registry, "hazelcast-clients"))

    assert cluster.settings.hazelcast.clients == known
