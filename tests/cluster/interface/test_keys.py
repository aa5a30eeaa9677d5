"""Tests of keys on a real cluster."""

import pytest

from common.errors import PeerError, UnreachableError
from common.protocol.requests_and_replies import Lookup, LookupResult, Ping
from common.rpc.client import ask
from common.runtime import process_setup
from common.security import curve_keyring
from tests.support.clusters import running_cluster, wait_for_all_nodes
from tests.support.http_client import client
from tests.support.servers import single
from tests.support.waiting import eventually


def test_a_cluster_with_keys_answers_only_its_own_processes(tmp_path):
    """Registry, nodes and facade work together; a client without keys gets no answer."""
    with (
        running_cluster(tmp_path, engine="embedded", keyed=True) as cluster,
        client(cluster.settings.facade.address) as http_client,
    ):
        assert 200 == http_client.post("with keys").status
        nodes = cluster.settings.service_ips.logging_service
        with single(None) as transport:
            for address in (*cluster.settings.registry.addresses, *nodes):
                with pytest.raises(UnreachableError):
                    transport.call(address, Ping(), timeout_s=1.0)
        wait_for_all_nodes(cluster)
        cluster.kill([1])
        assert 200 == http_client.post("with one node less").status
        assert eventually(lambda: listed_nodes(cluster) == set(nodes[1:]))
        (tmp_path / "keys" / f"{nodes[1]}.pub").unlink()
        assert eventually(lambda: listed_nodes(cluster) == {nodes[2]})
        assert 200 == http_client.post("by the last node").status


def listed_nodes(cluster):
    """The logging nodes that the registry lists; none while it waits for the first renewals or stands still."""
    ring = process_setup.keyring_of(cluster.settings, cluster.path.parent, curve_keyring.OPERATOR)
    with single(ring) as transport:
        registry = cluster.settings.registry.addresses[0]
        try:
            return set(ask(transport, registry, Lookup(name="logging-service"), LookupResult, timeout_s=2.0).values)
        except PeerError:
            return set()
