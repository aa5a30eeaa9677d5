"""Peers and nodes with the id of a cluster."""

import asyncio

from common.protocol.cluster_identity import Certainty, Profile

PROVISIONAL, COPIED, FINAL = Certainty


class Blocking:
    """A blocking transport on top of another one."""

    def __init__(self, transport):
        self.call = lambda *arguments, **options: asyncio.run(transport.call(*arguments, **options))


def node(number, hosts="123", cluster_id="", certainty=PROVISIONAL, name="logs"):
    """The profile of a logging node whose configuration has a node and a registry on some hosts."""
    return Profile(
        address=f"{number}:5002",
        name=name,
        cluster_id=cluster_id,
        certainty=certainty,
        nodes=tuple(f"{host}:5002" for host in hosts),
        registries=tuple(f"{host}:5005" for host in hosts),
    )
