"""A whole system in memory for tests of the facade, with a clock that only waits move."""

import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import msgspec
from falcon import testing

from common import config, ids
from common.client.discovery import Discovery
from common.client.log_client import RetryPolicy
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Lookup
from facade.api.application import create_app
from facade.api.health_and_status import client_limits, facade_documents
from facade.api.responses import StreamSemaphore
from facade.api.running_queries import RunningQueries
from facade.auth.access import Access
from facade.auth.cross_site_protection import Origins
from facade.client.client import Client
from facade.client.declined_item_counts import DeclinedCounts
from facade.feature_wiring import ROUTES, AllServices, adapter_states, status_parts
from facade.greenlet_scheduler import Scheduler
from facade.ingest.api.http_upload_adapter import SinkIntake
from facade.ingest.encoding.message_maker import MessageMaker
from facade.ingest.store_request_body import Sink
from facade.openapi import OPENAPI_DOCUMENTS
from facade.query.client.live_subscriptions import Subscriptions
from facade.status.metrics import FacadeMetrics
from facade.status.status_collection import StatusCollector
from nodes.messages_node.service import MessagesNode
from registry.service_directory import Directory
from tests.support.memory_node import MemoryNode, SharedTables, register_nodes
from tests.support.memory_transport import AsyncMemoryTransport, MemoryTransport, run_isolated

NODES = ("127.0.0.1:5002", "127.0.0.1:5003", "127.0.0.1:5004")
REGISTRY, OTHER_REGISTRY, MESSAGES = "127.0.0.1:5005", "127.0.0.1:5105", "127.0.0.1:5001"

DEFAULTS = config.load()
CLIENT_LIMITS = client_limits(msgspec.structs.replace(DEFAULTS, facade=config.Facade(streams=4)))
THREADS = 32  # for calls that block at the same time


class InstantScheduler(Scheduler):
    """A scheduler whose sleeps take no time.

    Args:
        on_sleep: called with the seconds of each sleep, to move a clock.
    """

    def __init__(self, on_sleep):
        super().__init__()
        self._on_sleep = on_sleep

    def sleep(self, seconds):
        """Let the other greenlets run once."""
        self._on_sleep(seconds)
        super().sleep(0.0)


class ManualScheduler(Scheduler):
    """A scheduler whose clock, in seconds, a test moves."""

    now_s = 0.0

    def time(self):
        """The time that the test has set."""
        return self.now_s


class MemorySystem:
    """A facade, two registries and three nodes that share their tables, all in memory.

    The clock of the registries stands still, so no lease lapses.

    Args:
        new_node: makes a node from its address and the shared tables.
        threaded: clients call from threads, so that the loop turns while a node keeps a request waiting.

    Attributes:
        now_s: the time, which only waits move.
        transport: carries requests in memory, and can kill, hang and cut an address.
    """

    def __init__(self, new_node=MemoryNode, *, threaded=False):
        self.now_s = 0.0
        self.tables = SharedTables()
        self.nodes = {address: new_node(address, self.tables) for address in NODES}
        registry = Directory(
            {"messages-service": (MESSAGES,), "logging-service": NODES, "facade": ()},
            {"hazelcast-clients": DEFAULTS.hazelcast.clients, "configured-logging-service": NODES},
            clock=lambda: 0.0,
        )
        run_isolated(register_nodes(registry, NODES))
        handlers = {address: node.handle for address, node in self.nodes.items()}
        handlers |= {REGISTRY: registry.handle, OTHER_REGISTRY: registry.handle}
        handlers[MESSAGES] = MessagesNode(Discovery(AsyncMemoryTransport(handlers), (REGISTRY,))).handle
        self.scheduler = InstantScheduler(self.advance)
        self.transport = MemoryTransport(handlers, sleep=self.advance)
        self._threaded = threaded
        self.client = self.new_client()
        self.collector = StatusCollector(self.client, parts=status_parts(self.client))
        self.metrics = FacadeMetrics(self.collector)

    def new_client(self):
        """A client that tries nodes in the order in which the registry lists them."""
        return Client(
            self.scheduler,
            ThreadedTransport(self.scheduler, self.transport) if self._threaded else self.transport,
            [REGISTRY, OTHER_REGISTRY],
            RetryPolicy(attempt_timeout_s=1.0, deadline_s=10.0),
            clock=lambda: self.now_s,
            shuffled=lambda addresses: addresses,
        )

    def store(self, entries):
        """Let the first node accept messages without the facade."""
        run_isolated(self.nodes[NODES[0]].store(entries))

    def store_message(self, text, message_id=None):
        """Let the first node accept one message without the facade."""
        entry = Message(message_id or ids.new_id(), text)
        self.store([entry])
        return entry

    @property
    def documents(self):
        """The documents of the facade, by path."""
        return facade_documents(self.client, self.collector, CLIENT_LIMITS)

    def http(
        self,
        streams=None,
        *,
        maker=None,
        draining=lambda: False,
        access=None,
        origins=None,
        topics=(),
        subscriptions=None,
        destinations=None,
        filters=None,
        formats=None,
        loki_labels=DEFAULTS.facade.loki_labels,
        dsn_keys=None,
        declined=None,
        routes=ROUTES,
        **options,
    ):
        """An HTTP client of a new facade in front of the nodes; for the arguments see `AllServices`.

        `topics` are the names of the declared topics, or their settings by name.
        """
        declared = topics if isinstance(topics, dict) else dict.fromkeys(topics, config.TopicSettings())
        queries = RunningQueries()
        documents = facade_documents(
            self.client, self.collector, CLIENT_LIMITS, draining=draining, long_queries=queries.longest
        )
        all_topics = config.Config(topics=declared).all_topics
        maker = maker or MessageMaker()
        sink = Sink(self.client, maker, filters, formats)

        loki = config.Facade(loki_labels=tuple(loki_labels))
        states = adapter_states(self.client, config.Config(facade=loki), None)
        if dsn_keys:
            states[type(dsn_keys)] = dsn_keys

        services = AllServices(
            client=self.client,
            intake=SinkIntake(sink, all_topics),
            subscriptions=subscriptions or Subscriptions(self.client),
            streams=streams or StreamSemaphore(4),
            documents=documents | OPENAPI_DOCUMENTS,
            metrics=self.metrics,
            queries=queries,
            adapter_states=states,
            declined=declined or DeclinedCounts(self.client),
            access=access or Access(),
            maker=maker,
            sink=sink,
            formats=sink.formats,
            topics=all_topics,
            destinations={} if destinations is None else destinations,
            **options,
        )
        return testing.TestClient(create_app(routes, services, origins or Origins()))

    def attempts(self):
        """The addresses of all attempts so far, without lookups at the registries."""
        return [address for address, request in self.transport.called if not isinstance(request, Lookup)]

    def advance(self, seconds):
        """Move the clock."""
        self.now_s += seconds


class ThreadedTransport:
    """Calls a blocking transport from threads, so that the loop of a facade turns meanwhile.

    Args:
        scheduler: of the greenlets that call.
        transport: carries a request in the thread of its caller.
    """

    def __init__(self, scheduler, transport):
        self._scheduler = scheduler
        self._transport = transport
        self._threads = ThreadPoolExecutor(THREADS)

    def call(self, address, request, *, timeout_s):
        """See Transport."""
        ended, (reading, writing) = self._scheduler.event(), socket.socketpair()
        with reading, writing:
            reply = self._threads.submit(self._transport.call, address, request, timeout_s=timeout_s)
            reply.add_done_callback(lambda _: _wake(writing))
            self._scheduler.loop.add_reader(reading.fileno(), ended.set)
            try:
                ended.wait()
            finally:
                self._scheduler.loop.remove_reader(reading.fileno())
        return reply.result()


def _wake(writing):
    with suppress(OSError):  # the caller has gone, and its socket is closed
        writing.send(b"x")
