"""Tests of registry.service_directory."""

import asyncio

import pytest
from msgspec.structs import replace

from common import config
from common.cluster.host_roster import Roster, ports_of
from common.config import Config
from common.errors import ConfigError, InvalidMessageError
from common.protocol.admin import Inspect, Leases, ListLeases, Report
from common.protocol.replication import NO_SET, Bootstrap, Fence, Identity, InSyncSet, Member, Renew, Renewed, Standing
from common.protocol.requests_and_replies import (
    LEASE_S,
    Code,
    Deregister,
    Describe,
    Failure,
    LeaseGranted,
    Lookup,
    LookupResult,
    Ping,
    Register,
    State,
    Status,
)
from common.protocol.roster_exchange import HostEntry
from registry.in_sync_replicas import FIRST_RENEWALS_S
from registry.service_directory import FIRST_LEASE_S, Directory, parse_service_ips
from tests.support.waiting import ManualClock


@pytest.fixture
def directory():
    """The directory of the default configuration."""
    return Directory.from_config(config.load())


@pytest.mark.parametrize(
    ("name", "values"),
    [
        ("messages-service", ("127.0.0.1:5001",)),
        ("configured-logging-service", ("127.0.0.1:5002", "127.0.0.1:5003", "127.0.0.1:5004")),
        ("hazelcast-cluster-name", ("microservice",)),
        ("hazelcast-clients", ("127.0.0.1:5701", "127.0.0.1:5702", "127.0.0.1:5703")),
    ],
)
def test_a_lookup_returns_the_configured_values(directory, name, values):
    """Services and Hazelcast settings are found under the names of config.toml."""
    assert LookupResult(name=name, values=values) == asyncio.run(directory.handle(Lookup(name=name)))


@pytest.mark.parametrize(
    ("request_", "reason"),
    [
        (
            Lookup(name="logging"),
            (
                "unknown name 'logging'; known: messages-service, logging-service, facade, hazelcast-cluster-name, "
                "hazelcast-clients, configured-logging-service"
            ),
        ),
        (
            Register(name="hazelcast-clients", address="h:1"),
            "nobody registers for 'hazelcast-clients'; known: messages-service, facade",
        ),
        (
            Register(name="logging-service", address="h:1"),  # a logging node renews with its in-sync set instead
            "nobody registers for 'logging-service'; known: messages-service, facade",
        ),
    ],
)
def test_the_error_for_an_unknown_name_lists_the_known_names(directory, request_, reason):
    """The error helps somebody who mistyped a name."""
    assert Failure(code=Code.UNKNOWN_NAME, reason=reason) == asyncio.run(directory.handle(request_))


def test_a_registry_reports_its_state(directory):
    """To probes and to operators; it refuses requests that are for other services."""
    assert Status(service="registry", state=State.STARTING) == asyncio.run(directory.handle(Ping()))
    report = asyncio.run(directory.handle(Inspect()))
    assert Report is type(report)
    assert "registry" == report.service
    with pytest.raises(InvalidMessageError, match="a registry does not answer Describe"):
        asyncio.run(directory.handle(Describe()))


def test_service_ips_replace_the_addresses_of_the_services_they_name():
    """--service-ips changes the services that it names, and no others."""
    services = parse_service_ips("logging-service 127.0.0.1:6002, logging-service 127.0.0.1:6003")
    changed = config.with_service_ips(config.load(), services)

    assert ("127.0.0.1:6002", "127.0.0.1:6003") == changed.service_ips.logging_service
    assert ("127.0.0.1:5001",) == changed.service_ips.messages_service


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("logging 127.0.0.1:6002", "unknown service 'logging'; did you mean 'logging-service'?"),
        ("logging-service", "it must be host:port, such as 127.0.0.1:5000"),
        ("logging-service nowhere", "it must be host:port, such as 127.0.0.1:5000"),
        ("", "unknown service ''"),
    ],
)
def test_wrong_service_ips_are_named_in_the_error(text, expected):
    """The error names the part of --service-ips that is wrong."""
    with pytest.raises(ConfigError, match=expected.replace("?", r"\?")):
        config.with_service_ips(config.load(), parse_service_ips(text))


class MessagesLeases:
    """A directory with a clock that the test moves, and the requests of the messages service."""

    def __init__(self, *configured):
        self.now = 100.0
        self.directory = Directory({"messages-service": configured}, {}, clock=lambda: self.now)

    def register(self, address):
        """Renew the lease of a node."""
        return asyncio.run(self.directory.handle(Register(name="messages-service", address=address)))

    def leave(self, address):
        """Deregister a node."""
        return asyncio.run(self.directory.handle(Deregister(name="messages-service", address=address)))

    def listed(self):
        """The addresses that a lookup returns."""
        known = asyncio.run(self.directory.handle(Lookup(name="messages-service")))
        assert isinstance(known, LookupResult)
        return known.values


def test_an_address_is_listed_while_its_lease_is_renewed():
    """An address whose lease has lapsed is listed again as soon as it renews."""
    leases = MessagesLeases("a", "b", "c")
    assert ("a", "b", "c") == leases.listed()
    for _ in range(5):
        leases.now += 1.0
        assert LeaseGranted(seconds=LEASE_S) == leases.register("a") == leases.register("c")
    assert ("a", "c") == leases.listed()
    leases.register("b")
    assert ("a", "b", "c") == leases.listed()


def test_a_new_registry_lists_configured_addresses_for_one_heartbeat():
    """Configured addresses that nobody has renewed by then are no longer listed."""
    leases = MessagesLeases("a", "b")
    leases.register("b")
    leases.now += FIRST_LEASE_S - 0.1
    assert ("a", "b") == leases.listed()
    leases.now += 0.2
    assert ("b",) == leases.listed()


def test_without_any_lease_all_configured_addresses_are_listed():
    """If nobody renews, the fault is more likely at the registry than at all nodes."""
    leases = MessagesLeases("a", "b")
    leases.register("x")
    leases.now += 10 * LEASE_S

    assert ("a", "b") == leases.listed()


def test_a_node_outside_the_configuration_can_register():
    """Its address is listed at once, and no longer once it has deregistered."""
    leases = MessagesLeases("a")
    leases.register("x")
    assert ("a", "x") == leases.listed()
    assert LeaseGranted(seconds=0) == leases.leave("x") == leases.leave("a") == leases.leave("never known")
    leases.register("b")
    assert ("b",) == leases.listed()


def test_the_number_of_addresses_is_limited(monkeypatch):
    """Nobody can fill the memory of a registry with addresses."""
    monkeypatch.setattr("registry.service_directory.ADDRESSES", 3)
    leases = MessagesLeases()
    for number in range(3):
        leases.register(f"h:{number}")
    refused = leases.register("one more")

    assert isinstance(refused, Failure)
    assert Code.OVERLOADED is refused.code
    assert 3 == len(leases.listed())
    leases.now += 2 * LEASE_S  # lapsed leases make room
    assert LeaseGranted(seconds=LEASE_S) == leases.register("one more")
    assert ("one more",) == leases.listed()


class Replicas:
    """A directory whose start is over, and a logging node `n:1` that uses it."""

    def __init__(self, configured=("n:1", "n:2")):
        self.now = 0.0
        self.directory = Directory(
            {"messages-service": ("m:1",), "logging-service": configured},
            {"hazelcast-clients": ("h:1",)},
            clock=lambda: self.now,
            draw=lambda: 7,
        )
        self.now = FIRST_RENEWALS_S + 0.1

    def renew(self, held=NO_SET):
        """Renew the node's lease; the node serves if it has a set."""
        ready = bool(held.members)
        return asyncio.run(
            self.directory.handle(Renew(node="n:1", incarnation=1, registry=7, in_sync=held, ready=ready))
        )


def test_only_logging_nodes_in_sync_are_listed():
    """A configured node that has not said that it is in sync is not listed."""
    replicas = Replicas()
    directory, lookup = replicas.directory, Lookup(name="logging-service")
    replicas.renew()
    assert LookupResult(name="logging-service", values=()) == asyncio.run(directory.handle(lookup))
    found = Bootstrap(node="n:1", incarnation=1, term=0, members=(Identity("n:1", 1),))
    founded = asyncio.run(directory.handle(found))
    assert isinstance(founded, Renewed)
    assert InSyncSet(1, (Member("n:1", 1, 1, True),)) == founded.in_sync
    replicas.renew(founded.in_sync)
    assert LookupResult(name="logging-service", values=("n:1",)) == asyncio.run(directory.handle(lookup))
    assert Status(service="registry", state=State.READY) == asyncio.run(directory.handle(Ping()))
    left = asyncio.run(directory.handle(Fence(node="n:1", incarnation=1, targets=(Identity("n:1", 1),))))
    assert isinstance(left, Renewed)
    assert Standing.LISTED is left.standing
    assert () == left.live


def test_a_new_registry_does_not_answer_for_logging_nodes(directory):
    """It answers `starting`, so that a client asks another registry, or uses its last answer."""
    reply = asyncio.run(directory.handle(Lookup(name="logging-service")))

    assert (
        Failure(code=Code.STARTING, reason="this registry has just started, and is waiting for the in-sync set")
        == reply
    )


@pytest.mark.parametrize(("configured", "answer"), [(("n:1",), LookupResult), (("n:1", "n:2"), Failure)])
def test_a_registry_that_stood_still_lists_only_a_node_that_nobody_can_replace(configured, answer):
    replicas = Replicas(configured)
    replicas.renew(InSyncSet(1, (Member("n:1", 1, 1, True),)))
    replicas.now += LEASE_S

    assert isinstance(asyncio.run(replicas.directory.handle(Lookup(name="logging-service"))), answer)


@pytest.mark.parametrize(("configured", "listed"), [(("n:1",), ("n:1",)), (("n:1", "n:2"), ())])
async def test_the_only_node_stays_listed_although_it_misses_every_answer(configured, listed):
    """Its lease lapses once, so the registry starts again. Any other node must first learn the id of that start."""
    clock = ManualClock()
    directory = Directory({"logging-service": configured}, {}, clock=clock)
    in_sync = InSyncSet(1, (Member("n:1", 1, 1, True),))
    renewal = Renew(node="n:1", incarnation=1, registry=directory.replicas.id, in_sync=in_sync, ready=True)
    await directory.handle(renewal)
    clock.now_s += LEASE_S
    for _ in range(10):
        clock.now_s += 1.0
        await directory.handle(renewal)

    assert listed == (await directory.handle(Lookup(name="logging-service"))).values


def test_the_leases_show_an_operator_every_address():
    """Each address is listed, leased or configured or not, with the time since its last renewal."""
    replicas = Replicas()
    replicas.renew(InSyncSet(1, (Member("n:1", 1, 1, True),)))
    replicas.now += 0.5
    called = asyncio.run(replicas.directory.handle(ListLeases()))
    assert isinstance(called, Leases)
    assert [
        ("logging-service", "n:1", True, True, True, 0.5),
        ("logging-service", "n:2", False, False, True, -1.0),
        ("messages-service", "m:1", True, False, True, -1.0),
    ] == [(*lease[:5], round(lease.renewed_s, 3)) for lease in called.leases]
    assert ("h:1",) == called.members


async def test_the_leases_show_a_dead_configured_node_but_no_facade_that_has_gone():
    now_s = [0.0]
    directory = Directory({"facade": (), "messages-service": ("m:1",)}, {}, clock=lambda: now_s[0])
    await directory.handle(Register(name="facade", address="f:1"))
    now_s[0] += LEASE_S

    assert ["m:1"] == [lease.address for lease in (await directory.handle(ListLeases())).leases]


async def test_an_address_that_is_no_known_node_is_never_listed():
    directory = Directory({"messages-service": ("m:1", "gone:1")}, {}, is_known="m:1".__eq__, clock=lambda: 0.0)
    await directory.handle(Register(name="messages-service", address="stranger:1"))

    assert ("m:1",) == (await directory.handle(Lookup(name="messages-service"))).values


async def test_a_roster_leaves_an_external_hazelcast_alone_and_hides_the_lease_of_a_removed_node():
    own, removed = HostEntry("10.0.0.1:5000"), HostEntry("10.0.0.2:5000", removed=True)
    directory = Directory({}, {"hazelcast-clients": ("external:5701",)}, members_follow_roster=False, draw=lambda: 1)
    node = ports_of(removed.address).node
    await directory.handle(Renew(node=node, incarnation=1, registry=1, in_sync=NO_SET, ready=False))
    directory.use_roster(Roster(own.address, (own, removed)))
    shown = await directory.handle(ListLeases())

    assert ("external:5701",) == shown.members
    assert [ports_of(own.address).node] == [lease.address for lease in shown.leases]


async def test_a_configured_directory_gives_no_place_to_unknown_nodes():
    directory = Directory.from_config(Config(), is_known="m:1".__eq__)
    for address in ("m:1", "stranger:1"):
        await directory.handle(Register(name="messages-service", address=address))
    await directory.handle(
        Renew(node="stranger:1", incarnation=1, registry=directory.replicas.id, in_sync=NO_SET, ready=False)
    )

    assert ("m:1",) == (await directory.handle(Lookup(name="messages-service"))).values
    assert {} == directory.replicas.leases


@pytest.mark.parametrize("launch", [True, False])
async def test_a_roster_replaces_the_configured_nodes_and_only_launched_members(launch):
    settings, host = Config(), ports_of("10.0.0.1:5000")
    directory = Directory.from_config(replace(settings, hazelcast=replace(settings.hazelcast, launch=launch)))
    directory.use_roster(Roster("10.0.0.1:5000", (HostEntry("10.0.0.1:5000"),)))

    assert (host.node,) == (await directory.handle(Lookup(name="configured-logging-service"))).values
    members = (await directory.handle(Lookup(name="hazelcast-clients"))).values
    assert ((host.member,) if launch else settings.hazelcast.clients) == members


async def test_the_leases_show_a_running_facade_and_a_dead_logging_node_outside_the_configuration():
    now_s = [0.0]
    directory = Directory({"facade": ()}, {}, clock=lambda: now_s[0], draw=lambda: 7)
    await directory.handle(Renew(node="n:1", incarnation=1, registry=7, in_sync=NO_SET, ready=False))
    now_s[0] += LEASE_S
    await directory.handle(Register(name="facade", address="f:1"))
    leases = (await directory.handle(ListLeases())).leases

    assert {"n:1": False, "f:1": True} == {lease.address: lease.alive for lease in leases}
    assert not any(lease.configured for lease in leases)


async def test_the_node_of_a_removed_host_is_shown_while_it_still_serves():
    own, removed = HostEntry("10.0.0.1:5000"), HostEntry("10.0.0.2:5000", removed=True)
    directory, node = Directory({}, {}, clock=lambda: 0.0, draw=lambda: 7), ports_of(removed.address).node
    held = InSyncSet(1, (Member(node, 1, 1, True),))
    await directory.handle(Renew(node=node, incarnation=1, registry=7, in_sync=held, ready=True))
    directory.use_roster(Roster(own.address, (own, removed)))

    assert [node] == [lease.address for lease in (await directory.handle(ListLeases())).leases if lease.listed]


def test_a_service_with_all_its_addresses_still_renews_them(monkeypatch):
    monkeypatch.setattr("registry.service_directory.ADDRESSES", 1)

    assert LeaseGranted(seconds=LEASE_S) == MessagesLeases("a").register("a")


async def test_a_registry_that_stood_still_does_not_list_two_nodes_because_one_may_have_fenced_the_other():
    now_s = [0.0]
    directory = Directory({"logging-service": ("n:1", "n:2")}, {}, clock=lambda: now_s[0], draw=lambda: 7)
    held = InSyncSet(1, (Member("n:1", 1, 1, True), Member("n:2", 1, 1, True)))
    for member in held.members:
        await directory.handle(Renew(node=member.address, incarnation=1, registry=7, in_sync=held, ready=True))
    now_s[0] += LEASE_S

    assert Code.STARTING is (await directory.handle(Lookup(name="logging-service"))).code
