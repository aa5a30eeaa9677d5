"""Tests of common.cluster.registry_client: registrations, and which registry decides."""

import asyncio
import contextlib
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from common.cluster.registry_client import (
    ANSWER_S,
    PUBLISH_S,
    InSyncRegistries,
    Registration,
)
from common.errors import TimedOutError, UnreachableError
from common.protocol.replication import NO_SET, Fence, Identity, InSyncSet, Member, Renew, Renewed, Standing
from common.protocol.requests_and_replies import (
    LEASE_S,
    RENEWAL_S,
    Code,
    Deregister,
    Lookup,
    LookupResult,
    Register,
    failure,
)
from common.rpc.client import PipelinedTransport
from registry.service_directory import Directory
from scripts.launcher.free_ports import free_addresses
from tests.support.servers import serving, until_connected
from tests.support.virtual_time import in_virtual_time
from tests.support.waiting import becomes

NAME = "logging-service"
FIRST, SECOND = "first:1", "second:1"


async def test_an_address_is_registered_at_all_registries_until_it_leaves():
    """A registry that does not answer does not prevent that."""
    name, directories = "messages-service", [Directory({"messages-service": ("a:1",)}, {}) for _ in range(2)]
    with (
        serving(directories[0].handle) as first,
        serving(directories[1].handle) as second,
        contextlib.closing(PipelinedTransport()) as transport,
    ):

        async def served():
            replies = [await transport.call(one, Lookup(name=name), timeout_s=10.0) for one in (first, second)]
            return [reply.values for reply in replies if isinstance(reply, LookupResult)]

        for registry in (first, second):
            await until_connected(transport, registry)
        registries = [*free_addresses(1), first, second]
        registration = Registration(asyncio.get_running_loop(), transport, registries, name=name, address="n:1")
        registration.renew()
        await becomes([("a:1", "n:1")] * 2, served)
        await asyncio.wait(registration.deregister())
        assert [("a:1",)] * 2 == await served()


# The in-sync set

IN_SYNC = InSyncSet(2, (Member("a:1", 1, 1, listed=True),))
FENCE = Fence(node="a:1", incarnation=1, targets=(Identity("b:1", 2),))


class ScriptedTransport:
    """A transport to registries that answers, or raises, as scripted, and records the requests."""

    def __init__(self, **answers):
        self._answers = answers
        self.asked = []

    async def call(self, address, request, *, timeout_s):
        """Answer a request."""
        assert timeout_s == ANSWER_S
        self.asked.append((address, request))
        return self._answers[address.partition(":")[0]](request)


def renewed(*, start=7, standing=Standing.LISTED):
    """A registry that answers every request with the same renewal."""
    return lambda _request: Renewed(registry=start, standing=standing, in_sync=IN_SYNC, live=("a:1",))


def unreachable(_request):
    """A registry to which nothing can be sent."""
    raise UnreachableError(FIRST, "no connection")


def hung(_request):
    """A registry that does not answer, and may have received the request."""
    raise TimedOutError(FIRST, "no reply")


def renewal(in_sync=IN_SYNC):
    """A renewal of replica A."""
    return Renew(node="a:1", incarnation=1, registry=0, in_sync=in_sync, ready=True)


def registries_of(answers, *addresses):
    """The registries as replica A asks them."""
    return InSyncRegistries(answers, addresses or (FIRST, SECOND), renewal, ANSWER_S)


async def test_the_first_registry_that_answers_decides():
    """The second registry learns the new set by a renewal before the replica relies on it."""
    answers = ScriptedTransport(first=renewed(), second=renewed(start=8))

    reply, others = await registries_of(answers).ask(FENCE)
    assert 7 == (reply and reply.registry)
    assert [] == others
    assert [(FIRST, Fence), (SECOND, Renew), (SECOND, Renew)] == [(who, type(what)) for who, what in answers.asked]


async def test_an_unreachable_registry_is_skipped():
    """A dead registry does not keep a member from being fenced, since the next one is asked."""
    reply, _ = await registries_of(ScriptedTransport(first=unreachable, second=renewed(start=8))).ask(FENCE)
    assert reply
    assert 8 == reply.registry


async def test_a_starting_registry_decides_only_if_no_other_one_answers():
    """A starting registry has fenced nobody, so one that restarts repeatedly does not block a fence."""
    starting = renewed(standing=Standing.STARTING)
    reply, _ = await registries_of(ScriptedTransport(first=starting, second=renewed(start=8))).ask(FENCE)
    assert reply
    assert 8 == reply.registry
    reply, _ = await registries_of(ScriptedTransport(first=starting, second=unreachable)).ask(FENCE)
    assert reply
    assert Standing.STARTING is reply.standing


async def test_a_renewal_is_repeated_for_the_start_that_the_registry_names():
    """The first renewal does not count at a new start, since it may have waited in a queue since an earlier one."""
    answers = ScriptedTransport(first=renewed())

    registries = registries_of(answers, FIRST)
    await registries.ask(renewal())
    await registries.ask(renewal())
    assert [0, 7, 7] == [what.registry for _, what in answers.asked if isinstance(what, Renew)]


async def test_only_a_renewal_that_may_have_arrived_counts():
    """The last renewal that a registry may have received counts from the time when it was sent."""
    registries = registries_of(ScriptedTransport(first=unreachable, second=unreachable))
    assert (None, []) == await registries.ask(renewal())
    assert float("-inf") == registries.renewed_s
    registries = registries_of(ScriptedTransport(first=unreachable, second=hung))
    began_s = asyncio.get_running_loop().time()
    assert (None, []) == await registries.ask(renewal())
    assert began_s <= registries.renewed_s <= asyncio.get_running_loop().time()


@in_virtual_time
async def test_a_registration_is_renewed_at_the_current_registries_until_it_ends():
    answers = ScriptedTransport(first=renewed(), second=renewed())
    registration = Registration(asyncio.get_running_loop(), answers, [FIRST], name=NAME, address="n:1")
    registration.renew()
    registration.use_registries([SECOND])
    await asyncio.sleep(1.5 * RENEWAL_S)
    registration.deregister()
    await asyncio.sleep(LEASE_S)
    assert [FIRST, SECOND, SECOND] == [address for address, _ in answers.asked]
    assert [Register, Register, Deregister] == [type(request) for _, request in answers.asked]


@in_virtual_time
async def test_a_new_set_waits_for_a_hung_registry_until_its_leases_have_lapsed(logged):
    await registries_of(ScriptedTransport(first=renewed(), second=hung)).ask(FENCE)
    assert PUBLISH_S <= asyncio.get_running_loop().time() < 2 * PUBLISH_S
    assert 1 == len(logged)


@in_virtual_time
async def test_a_dropped_registry_gets_new_sets_for_one_more_lease():
    registries = registries_of(ScriptedTransport(first=renewed(), second=renewed(start=8)))
    await registries.ask(renewal())
    registries.use_registries([FIRST])
    _reply, others = await registries.ask(FENCE)
    assert [8] == [other.registry for other in others]
    await asyncio.sleep(LEASE_S + 1)
    _reply, others = await registries.ask(FENCE)
    assert [] == others


@pytest.mark.parametrize(
    "in_sync", [NO_SET, InSyncSet(2, (Member("a:1", 3, 1, listed=True),))], ids=["none", "foreign"]
)
async def test_a_replica_passes_on_only_a_set_that_it_is_in(in_sync):
    reply = Renewed(registry=7, standing=Standing.LISTED, in_sync=in_sync, live=())
    answers = ScriptedTransport(first=lambda _request: reply, second=renewed())
    await registries_of(answers).ask(FENCE)
    assert [FIRST] == [address for address, _ in answers.asked]


async def test_the_first_registry_decides_about_a_renewal_and_the_others_are_heard():
    registries = registries_of(ScriptedTransport(first=renewed(), second=renewed(start=8)))
    reply, others = await registries.ask(renewal())
    assert 7 == reply.registry
    assert [8] == [other.registry for other in others]


async def hang(address, _request, *, timeout_s):
    await asyncio.sleep(timeout_s if address == FIRST else 0)
    raise TimedOutError(address, "no reply")


@in_virtual_time
async def test_a_renewal_counts_while_it_is_unanswered_and_a_late_end_does_not_set_the_time_back():
    registries = registries_of(SimpleNamespace(call=hang), FIRST)
    slow = asyncio.create_task(registries.ask(renewal()))
    await asyncio.sleep(ANSWER_S / 2)
    assert 0 == registries.renewed_s
    registries.use_registries([SECOND])
    await registries.ask(renewal())
    await slow
    assert ANSWER_S / 2 == registries.renewed_s


@in_virtual_time
async def test_no_renewal_is_sent_together_with_the_deregistration():
    answers = ScriptedTransport(first=renewed())
    registration = Registration(asyncio.get_running_loop(), answers, [FIRST], name=NAME, address="n:1")
    registration.renew()
    await asyncio.wait(registration.deregister())
    assert [Deregister] == [type(request) for _, request in answers.asked]


async def test_each_outage_of_a_registry_is_logged_once(logged):
    timeout = TimedOutError(FIRST, "no reply")
    answers = ScriptedTransport(first=Mock(side_effect=[timeout, timeout, renewed()(FENCE), timeout]))
    registries = registries_of(answers, FIRST)
    for _ in range(4):
        await registries.ask(FENCE)
    assert [FIRST, FIRST] == [line["registry"] for line in logged]


async def test_a_registry_that_refuses_decides_nothing():
    answers = ScriptedTransport(first=lambda _request: failure(Code.OVERLOADED, "busy"), second=renewed(start=8))
    reply, others = await registries_of(answers).ask(renewal())
    assert 8 == reply.registry
    assert [] == others


async def test_of_several_starting_registries_the_first_one_answers():
    first, second = (renewed(start=start, standing=Standing.STARTING) for start in (7, 8))
    reply, _ = await registries_of(ScriptedTransport(first=first, second=second)).ask(FENCE)
    assert 7 == reply.registry


@in_virtual_time
async def test_a_new_set_does_not_wait_for_an_unreachable_registry():
    await registries_of(ScriptedTransport(first=renewed(), second=unreachable)).ask(FENCE)
    assert 0 == asyncio.get_running_loop().time()


async def test_a_registry_that_restarts_during_both_renewals_has_granted_none():
    answers = ScriptedTransport(first=lambda request: renewed(start=request.registry + 1)(request))
    reply, _ = await registries_of(answers, FIRST).ask(renewal())
    assert reply is None
    assert 2 == len(answers.asked)


async def test_a_process_may_leave_before_it_has_registered():
    answers = ScriptedTransport(first=hung)
    leaving = Registration(asyncio.get_running_loop(), answers, [FIRST], name=NAME, address="n:1").deregister()
    await asyncio.gather(*leaving)
    assert [Deregister(name=NAME, address="n:1")] == [request for _, request in answers.asked]


@in_virtual_time
async def test_only_the_current_registries_are_asked_and_only_their_answers_are_passed_on():
    answers = ScriptedTransport(first=unreachable, second=renewed(start=8))
    registries = registries_of(answers, FIRST)
    registries.use_registries([SECOND, FIRST])
    reply, others = await registries.ask(FENCE)
    assert 8 == reply.registry
    assert [] == others
