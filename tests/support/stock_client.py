"""The map of a real cluster as another program sees it, through a Hazelcast client without any of our code."""

from contextlib import contextmanager

import hazelcast

from tests.support.waiting import eventually


@contextmanager
def stock_map(cluster):
    """The blocking proxy of `messages-map`."""
    settings = cluster.settings.hazelcast
    client = hazelcast.HazelcastClient(
        cluster_name=settings.cluster_name,
        cluster_members=list(settings.clients),
        cluster_connect_timeout=120,
        redo_operation=True,
    )
    try:
        yield client.get_map("messages-map").blocking()
    finally:
        client.shutdown()


def wait_for_members(cluster, count):
    """Return when each logging node that runs sees so many members."""

    def seen():
        return {status.members for status in cluster.status() if status.pid and status.spec.name.startswith("logging")}

    eventually(lambda: seen() == {count}, timeout_s=120.0)
