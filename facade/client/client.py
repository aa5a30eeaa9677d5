"""Defines `Client`, through which the facade's handlers append to, read, follow and erase from the log.

Each handler gets a copy that is restricted to the topics of its request (see `Client.within`).
"""

import copy
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Self

from msgspec import structs

from common import ids
from common.client.discovery import LOGGING, MESSAGES, ReplyType
from common.client.log_client import RetryPolicy, in_random_order
from common.client.read_your_writes import RESET_AFTER_S, Session
from common.errors import OverloadError
from common.protocol.codec import Request
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import (
    PAGE_MESSAGES,
    READ_IDS,
    TAIL_S,
    Arrived,
    BaseScan,
    Describe,
    Description,
    Erase,
    Erased,
    KeyOwners,
    Page,
    Read,
    ReadKeys,
    ReadSince,
    Tail,
    Tailed,
)
from common.protocol.search import Search
from common.rpc.client import Transport
from common.runtime.memory_budget import ROOMY
from common.telemetry.metrics import Timing
from common.topics import Topics, intersection
from facade.client.batch_writes import BATCH_SHARE, LOOKUP_AGE_S, Batches
from facade.client.cluster_connection import ClusterConnection
from facade.client.single_message_writes import Posts
from facade.greenlet_scheduler import Scheduler, Semaphore
from facade.memory_limits import MemoryPool, ServerMemory

TAIL_MARGIN_S = 1.0  # The timeout of a Tail request is this much longer than the time for which a node holds it.
COMPARISONS = 2  # At most this many comparisons run at once, because each holds a sample in memory.
WAITING_COMPARISONS = 16
FEED_READS = 8  # At most this many reads by position are in flight: a message wakes all readers, and posts must pass.
ONE_ROUND = RetryPolicy(attempt_timeout_s=0.5, deadline_s=2.0, rounds=1, is_optional=True)


@dataclass(slots=True)
class ScanLoad:
    """Tracks how busy this facade's scans keep each node. `facade.query.client.parallel_scans` uses it to choose nodes.

    Attributes:
        running: the number of unanswered requests by the address of their node.
        ahead: the number of parts of scans that were started early, or whose replies wait for their turn.
        preferred: the order in which nodes are asked. It is stable, so that a query finds warm caches.
    """

    running: Counter[str] = field(default_factory=Counter)
    ahead: int = 0
    preferred: list[str] = field(default_factory=list)

    def prefer_last(self, node: str) -> None:
        """Move a node to the end of the preferred order, because another node had to take over its request."""
        self.preferred.sort(key=lambda other: other == node)  # The sort is stable, so only this node moves.

    def idle(self, nodes: list[str]) -> list[str]:
        """Those of the listed nodes that have no request, in the preferred order. New nodes come last."""
        self.preferred = [node for node in dict.fromkeys([*self.preferred, *nodes]) if node in nodes]
        return [node for node in self.preferred if not self.running[node]]


class Client:
    """Appends to the log, scans it, follows it and erases from it; shared by all requests of a facade.

    Args:
        registries: host:port of each registry; one of them is asked before every access, but see LOOKUP_AGE_S.
        policy: the time limits of one request.
        memory_bytes: this facade's share of the host's memory.
        reset_after_s: see `Session`.
        abandon: called with an address that is no longer listed, so that no request waits for its answer.
        clock: seconds from any start.
        now_ms: milliseconds since 1970.
        shuffled: returns addresses in random order.

    Attributes:
        detector, statistics: which addresses are suspected, and the counts of attempts.
        scan_load: what the scans of this facade occupy.
        session: the session vector of this facade.
        memory: the limits on the memory for uploads and answers.
        answers: the memory that large answers hold now.
        followed_topics: the copies that `FollowedTopics` keeps.
        posts, batches: store messages.
        append, append_all: see `Posts` and `Batches`.
        topics: the only topics that its reads and erasures cover; see `within`.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        transport: Transport,
        registries: Sequence[str],
        policy: RetryPolicy,
        *,
        memory_bytes: int = ROOMY.server,
        reset_after_s: float = RESET_AFTER_S,
        abandon: Callable[[str], None] = lambda _address: None,
        clock: Callable[[], float] = time.monotonic,
        now_ms: Callable[[], int] = ids.now_ms,
        shuffled: Callable[[Sequence[str]], Sequence[str]] = in_random_order,
    ) -> None:
        self.scheduler = scheduler
        self.topics: Topics = None

        # The limits on what queries and their answers may occupy.
        self.scan_load = ScanLoad()
        self.memory = ServerMemory.of(memory_bytes)
        self.answers = MemoryPool(scheduler, self.memory.answer_bytes)

        # The connection to the cluster, and shortcuts to its parts.
        self.clock = clock
        self.session = Session(reset_after_s=reset_after_s, clock=clock)
        self.connection = connection = ClusterConnection(
            scheduler,
            transport,
            registries,
            policy,
            session=self.session,
            abandon=abandon,
            clock=clock,
            shuffled=shuffled,
        )
        self.detector = connection.discovery.detector
        self.statistics = connection.discovery.statistics
        self.listed_nodes = connection.listed_nodes
        self.states = connection.states

        self.followed_topics: dict[object, Any] = {}
        self._policy = policy
        self._feed_reads = Semaphore(scheduler, FEED_READS)
        self.comparisons = Semaphore(scheduler, COMPARISONS, queue=WAITING_COMPARISONS)

        # The write path.
        self.posts = Posts(scheduler, connection.ask, policy, clock, now_ms)
        self.batches = Batches(scheduler, self.posts, policy, clock)
        self.append = self.posts.append
        self.append_all = self.batches.append_all

    @property
    def transport(self) -> Transport:
        """For a request to one particular process."""
        return self.connection.transport

    @property
    def registries(self) -> tuple[str, ...]:
        return self.connection.discovery.registries

    def within(self, topics: Topics) -> Self:
        """A client for one request, which cannot ask for other topics than these. It shares all state with this one."""
        narrowed = copy.copy(self)
        narrowed.topics = intersection(topics, self.topics)
        return narrowed

    def reusing_lookups(self) -> Self:
        """A client for a request that reads many times in a row. Like a batch, each read may use a recent lookup."""
        other = copy.copy(self)
        other._policy = structs.replace(self._policy, lookup_age_s=LOOKUP_AGE_S)
        return other

    def internal(self, *topics: str) -> Self:
        """A client that reads only these internal topics. Its caller must decide what a token may see of them."""
        other = copy.copy(self)
        other.topics = topics
        return other

    def erase(self, message_id: str, timing: Timing) -> Erased:
        """Erase a message at all nodes.

        Raises:
            NotErasableError: its topic does not allow that.
            UnavailableError: it may be erased or not.
        """
        return self.ask(LOGGING, Erase(id=message_id), Erased, timing=timing)

    def erase_all(self, message_ids: tuple[str, ...], timing: Timing, *, topics: Topics = None) -> Erased:
        """Like `erase`, for up to PAGE_MESSAGES messages. Without any, check that `topics` allow a bulk erasure."""
        policy = structs.replace(self._policy, attempt_timeout_s=BATCH_SHARE * self._policy.deadline_s)
        return self.ask(LOGGING, Erase(ids=message_ids, topics=topics), Erased, policy=policy, timing=timing)

    def page(self, after: str, *, limit: int = PAGE_MESSAGES, first: str = "", timing: Timing | None = None) -> Page:
        """The first messages after an id, from any logging node, preferably `first`; raises UnavailableError."""
        return self.ask(LOGGING, Read(after=after, limit=limit), Page, first=first, timing=timing)

    def intact_page(self, after: str) -> Page:
        """Like `page`, without the damaged segments, which `Page.skipped` names."""
        return self.ask(LOGGING, Read(after=after, limit=PAGE_MESSAGES, skips_damage=True), Page)

    def since(
        self, position: str, limit: int, search: Search, *, each: bool, timing: Timing, first: str = ""
    ) -> Arrived:
        """Read up to `limit` matching messages that arrived after `position`, preferably from the node `first`.

        `ReadSince` explains `each`. Raises OverloadError if too many such reads are waiting, and ServiceError if no
        node answers.
        """
        try:
            with self._feed_reads.held(self._policy.deadline_s):
                request = ReadSince(position=position, limit=limit, search=search, each=each)
                return self.ask(LOGGING, request, Arrived, timing=timing, first=first)
        except TimeoutError as error:
            raise OverloadError("earlier reads by position are still waiting for a logging node") from error

    def find(self, message_id: str, timing: Timing | None = None) -> tuple[Message | None, str]:
        """Look up a message by its id. Return it (or None) and the node that answered. Raises UnavailableError.

        Asking one node is enough, because a listed node has every acknowledged message.
        """
        after, before = ids.around(message_id)
        page = self.ask(LOGGING, Read(after=after, before=before, limit=1), Page, timing=timing)
        return next((message for message in page.entries if message.id == message_id), None), page.node

    def find_all(self, message_ids: Sequence[str]) -> Iterator[Message]:
        """Yield the messages that have these ids, fetching a batch at a time as needed; raises UnavailableError."""
        for start in range(0, len(message_ids), READ_IDS):
            batch = tuple(message_ids[start : start + READ_IDS])
            yield from self.ask(LOGGING, Read(after="", limit=len(batch), ids=batch), Page).entries

    def find_keys(self, keys: Sequence[str]) -> dict[str, str]:
        """Return the id of the message under each idempotency key that is in use, in order; raises UnavailableError."""
        owners: dict[str, str] = {}
        for start in range(0, len(keys), PAGE_MESSAGES):
            request = ReadKeys(keys=tuple(keys[start : start + PAGE_MESSAGES]))
            owners.update(self.ask(LOGGING, request, KeyOwners).owners)
        return owners

    def tail(self, journal: str, after: int, node: str, prefetch: str = "") -> Tailed:
        """Long-poll a node for the messages that its journal received after the sequence number `after`.

        `journal` identifies the journal of `node` that `after` refers to. If that node does not answer, another one
        returns the end of its own journal. The call returns when there are new messages, or after TAIL_S. If `prefetch`
        is a position, `after` only decides when the wait ends, and the reply has the messages after that position.

        Raises:
            UnavailableError: no node answered.
        """
        policy = structs.replace(self._policy, attempt_timeout_s=TAIL_S + TAIL_MARGIN_S)
        return self.ask(
            LOGGING, Tail(journal=journal, after=after, prefetch=prefetch), Tailed, first=node, policy=policy
        )

    def scan(self, request: BaseScan, expect: type[ReplyType], timing: Timing, *, first: str = "") -> ReplyType:
        """One reply to a search, a count or a survey, preferably from the node `first`; raises UnavailableError."""
        return self.ask(LOGGING, request, expect, timing=timing, first=first)

    def description(self) -> str:
        """What the messages service says about the log. Tries each node once; raises UnavailableError."""
        return self.ask(MESSAGES, Describe(), Description, policy=ONE_ROUND).text

    def ask(
        self,
        service: str,
        request: Request,
        expect: type[ReplyType],
        *,
        policy: RetryPolicy | None = None,
        first: str = "",
        timing: Timing | None = None,
        must_end: Callable[[], bool] = lambda: False,
    ) -> ReplyType:
        """Send a request to a node of `service`, with retries and failover, and return its reply of type `expect`.

        A request that reads or erases is first restricted to this client's topics. `first` is the node to try first,
        `policy` overrides the timeouts, and `must_end` returns True once the caller no longer wants the reply.
        """
        if self.topics is not None and hasattr(request, "topics"):
            request = structs.replace(request, topics=intersection(request.topics, self.topics))
        return self.connection.ask(
            request,
            expect,
            service=service,
            policy=policy or self._policy,
            first=first,
            timing=timing,
            must_end=must_end,
        )
