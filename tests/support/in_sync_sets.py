"""Registries that keep the set of in-sync replicas, on a clock that a test moves."""

import itertools

from common.protocol.replication import NO_SET, Admit, Bootstrap, Fence, Identity, InSyncSet, Lineage, Member, Renew
from registry.in_sync_replicas import InSyncDirectory

A, B, C, D = "a:1", "b:1", "c:1", "d:1"
INCARNATIONS = {A: 1, B: 2, C: 3, D: 4}
STEP_S = 0.25  # at most between two calls of `observe`


def member(address, *, since=1, listed=True):
    """A member of an in-sync set."""
    return Member(address, INCARNATIONS[address], since, listed)


def set_of(term, *addresses):
    """An in-sync set of listed members."""
    return InSyncSet(term, tuple(member(address) for address in addresses))


def identity(address):
    """The identity of the first process at an address."""
    return Identity(address, INCARNATIONS[address])


class World:
    """A registry, its clock, and the replicas that ask it."""

    def __init__(self, **options):
        self.now_s = 100.0
        self.registry = InSyncDirectory(
            lambda: self.now_s, itertools.count(1).__next__, is_known=lambda address: address != "stranger:1", **options
        )

    def wait(self, seconds, *renewing, held=NO_SET):
        """Advance the clock while the registry observes it, and while replicas that hold a set renew."""
        ends_s = self.now_s + seconds
        while self.now_s < ends_s:
            self.now_s = min(self.now_s + STEP_S, ends_s)
            self.registry.observe()
            for address in renewing:
                self.renew(address, held)

    def renew(
        self,
        address,
        held=NO_SET,
        *,
        ready=True,
        start=None,
        incarnation=None,
        records=None,
    ):
        """Renew the lease of a replica that holds a set, for a start of the registry (by default the present one)."""
        return self.registry.renew(
            Renew(
                node=address,
                incarnation=INCARNATIONS.get(address, 9) if incarnation is None else incarnation,
                registry=self.registry.id if start is None else start,
                in_sync=held,
                lineage=None if records is None else Lineage(records=records),
                ready=ready,
            )
        )

    def fence(self, asking, *targets):
        """Fence replicas at the request of a member, or of the replica itself."""
        identities = tuple(map(identity, targets))
        return self.registry.fence(Fence(node=asking, incarnation=INCARNATIONS[asking], targets=identities))

    def admit(self, asking, joiner):
        """Admit a joiner at the request of a member, or list it at its own request."""
        since = next((one.since for one in self.registry.in_sync.members if one.address == joiner), 0)
        return self.registry.admit(
            Admit(node=asking, incarnation=INCARNATIONS[asking], joiner=identity(joiner), since=since),
        )

    def found(self, *members, term=0):
        """Found a set of some replicas at the request of the first of them."""
        identities = tuple(map(identity, members))
        return self.registry.bootstrap(
            Bootstrap(node=members[0], incarnation=INCARNATIONS[members[0]], term=term, members=identities)
        )
