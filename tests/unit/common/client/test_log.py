"""Tests of common.client.log and discovery on virtual time: who is asked, in which order, and for how long."""

import asyncio
from itertools import islice

import pytest

from common.client.discovery import LOGGING, Discovery
from common.client.log import LONGEST_PAUSE_S, LogClient, RetryPolicy, loop_time
from common.client.session import Session
from common.errors import Cause, CostlyQueryError, NotErasableError, TimedOutError, UnavailableError
from common.protocol.messages import Code, Lookup, LookupResult, Page, Read, failure
from tests.support.virtual_time import in_virtual_time

POLICY = RetryPolicy(attempt_timeout_s=1.0, deadline_s=10.0)
READ = Read(after="", limit=1)


class Network:
    """Two registries, R and S, and nodes with lower-case names.

    Attributes:
        listed: the nodes that each registry lists.
        faults: by address, a Failure, or the seconds after which an attempt fails.
        asked: the addresses of all calls.
    """

    def __init__(self, nodes="abc", policy=POLICY, *, is_proxy=False):
        self.listed, self.faults, self.asked, self.last_request = dict.fromkeys("RS", nodes), {}, "", None
        self.discovery = Discovery(self, "RS")
        self.client = LogClient(self.discovery, policy, None if is_proxy else Session(clock=loop_time), shuffled=list)

    async def call(self, address, request, *, timeout_s):
        self.asked, self.last_request = self.asked + address, request
        if isinstance(fault := self.faults.get(address), float):
            await asyncio.sleep(min(fault, timeout_s))
            raise TimedOutError(address, "no reply")
        if isinstance(request, Lookup):
            return fault or LookupResult(name=request.name, values=tuple(self.listed[address]))
        return fault or Page(entries=(), next=None, node=address, vector=((7, 9),))

    def read(self):
        return self.client.ask(READ, Page)


def test_the_pause_between_rounds_doubles_up_to_a_limit():
    assert [0.0, 0.05, 0.1, 0.2, 0.4, 0.4] == [*islice(POLICY.pauses(), 6)]


@in_virtual_time
async def test_each_round_has_a_lookup_and_tries_each_node_once():
    """The error has a node's own explanation rather than the last timeout."""
    network = Network(policy=RetryPolicy(1.0, 10.0, rounds=2))
    network.faults = {"a": 0.0, "b": failure(Code.STARTING, "disk full"), "c": 0.0}
    with pytest.raises(UnavailableError, match="disk full"):
        await network.read()

    assert "RabcRbac" == network.asked


@pytest.mark.parametrize("nodes", ["", "a", "ab", "abcdefghijklm"])
@pytest.mark.parametrize("attempt_s", [0.0, 0.3, 5.0])
@in_virtual_time
async def test_a_request_ends_at_its_deadline(nodes, attempt_s):
    """With dead or hung nodes, many or none, and not much before."""
    network = Network(nodes)
    network.faults = dict.fromkeys(nodes, attempt_s)
    with pytest.raises(UnavailableError):
        await network.read()

    assert POLICY.deadline_s - LONGEST_PAUSE_S <= loop_time() <= POLICY.deadline_s + 1e-6


@pytest.mark.parametrize(
    ("cause", "error", "asked"),
    [
        (Cause.COSTLY_SEARCH, CostlyQueryError, "Ra"),
        (Cause.NOT_ERASABLE, NotErasableError, "Ra"),
        (None, UnavailableError, "Rabc"),
    ],
)
@in_virtual_time
async def test_a_refusal_that_no_retry_can_change_ends_the_request(cause, error, asked):
    network = Network()
    network.faults = dict.fromkeys("abc", failure(Code.INVALID, "any words", cause))
    with pytest.raises(error):
        await network.read()

    assert asked == network.asked


@in_virtual_time
async def test_a_sticky_client_keeps_its_node_until_it_fails():
    network = Network(policy=RetryPolicy(1.0, 10.0, rounds=1, is_sticky=True))
    for network.faults in ({}, {}, {"a": failure(Code.STARTING, "joining")}, {}):
        await network.read()

    assert "RaaaRbb" == network.asked


@pytest.mark.parametrize(("is_proxy", "session"), [(False, ((7, 9),)), (True, ((1, 2),))])
@in_virtual_time
async def test_a_proxy_passes_on_the_session_of_its_caller(is_proxy, session):
    network = Network(is_proxy=is_proxy)
    await network.read()
    await network.client.ask(Read(after="", limit=1, session=((1, 2),)), Page)

    assert (session, is_proxy) == (network.last_request.session, not network.last_request.ticket)


@in_virtual_time
async def test_a_registry_that_lists_nobody_does_not_hide_the_nodes():
    network = Network()
    network.listed["R"] = ""

    assert "a" == (await network.read()).node


@in_virtual_time
async def test_the_last_answer_is_used_unless_a_registry_is_starting():
    """A suspected registry is asked only without an earlier answer, so that it does not delay every request."""
    network = Network("a")
    network.faults = {"R": 5.0, "S": 0.0}
    with pytest.raises(UnavailableError, match=r"no registry answers .*no reply"):
        await network.read()
    answers = []
    for network.faults["S"] in (None, failure(Code.STARTING, "starting"), 0.0, 0.0):
        answers += [await network.discovery.addresses(LOGGING)]

    assert ([("a",), (), ("a",), ("a",)], "RSRSSS") == (answers, network.asked)
    assert {"answered": 1, "stale": 2, "failed": 2} == network.discovery.statistics.lookups
