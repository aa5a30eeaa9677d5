"""A node renews at registries of the previous release, which refuse the field `lineage`."""

import asyncio

from msgspec.structs import replace

from common.protocol.messages import Code, failure
from common.protocol.replication import NO_SET, Lineage, Renew, Renewed, Standing
from nodes.previous_release import RegistryFallback, snapshot_request, topic_settings_of
from tests.support.nodes.peers import ScriptedPeers
from tests.support.virtual_time import in_virtual_time

RENEWAL = Renew(node="a:1", incarnation=1, registry=0, in_sync=NO_SET, ready=False, lineage=Lineage(records=7))


class Registry:
    """A transport to one registry, which notes for each request whether it has a lineage."""

    def __init__(self):
        self.start, self.knows_lineage, self.lineages = 1, True, []

    async def call(self, _address, request, *, timeout_s):
        del timeout_s
        self.lineages.append(request.lineage is not None)
        if request.lineage and not self.knows_lineage:
            return failure(Code.INVALID, "Renew: Object contains unknown field `lineage`")
        return Renewed(registry=self.start, standing=Standing.OUTSIDE, in_sync=NO_SET, live=())


def test_every_renewal_is_answered_through_a_rollback_and_an_upgrade_of_the_registry():
    """The old registry is asked twice only once, and the upgraded one gets the lineage again."""
    registry = Registry()
    transport = RegistryFallback(registry)

    def renew_twice():
        registry.lineages.clear()
        for _ in range(2):
            assert isinstance(asyncio.run(transport.call("r:1", RENEWAL, timeout_s=1.0)), Renewed)
        return registry.lineages

    assert [True, True] == renew_twice()
    registry.start, registry.knows_lineage = 2, False
    assert [True, False, False] == renew_twice()
    registry.start, registry.knows_lineage = 3, True
    assert [False, True] == renew_twice()


@in_virtual_time
async def test_a_refusal_is_not_repeated_if_the_lineage_cannot_be_its_cause():
    for request, code in ((RENEWAL, Code.OVERLOADED), (replace(RENEWAL, lineage=None), Code.INVALID)):
        registry = ScriptedPeers({"r:1": failure(code, "refused")})

        assert code is (await RegistryFallback(registry).call("r:1", request, timeout_s=1.0)).code
        assert ["r:1"] == registry.asked


@in_virtual_time
async def test_a_busy_peer_of_the_previous_release_has_unknown_settings():
    assert await topic_settings_of(ScriptedPeers({"b:1": failure(Code.OVERLOADED, "busy")}), "b:1", 1.0) is None


def test_a_joiner_tells_the_previous_release_that_it_reads_packed_erasures():
    assert snapshot_request().packed_erasures
