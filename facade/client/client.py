"""The client of the other services: sends requests to any node of a service, and falls back to the next on failure.

It asks a registry for the addresses before every access, tries them as `attempts` says, and asks for no less than what
this facade has seen before (`Session`).
"""

import contextlib
import copy
import itertools
import random
import secrets
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Self, TypeVar

import structlog
from msgspec import structs

from common import ids
from common.cluster.registry_client import ANSWER_S, LookupOutcome, RegistryLookup
from common.cluster.roster import Roster
from common.errors import (
    CostlyQueryError,
    DisconnectedError,
    FailedError,
    NotErasableError,
    OverloadError,
    PeerError,
    RefusedError,
    TimedOutError,
    UnavailableError,
    UnreachableError,
)
from common.protocol.codec import Request
from common.protocol.content import Message, Vector, VectorEntry
from common.protocol.messages import (
    NOT_ERASABLE,
    PAGE_MESSAGES,
    PENDING_S,
    TAIL_S,
    Append,
    Appended,
    Arrived,
    Classify,
    Code,
    Count,
    Describe,
    Description,
    Erase,
    Erased,
    Lookup,
    LookupResult,
    Page,
    Ping,
    Read,
    ReadSince,
    ScanRequest,
    State,
    Status,
    Survey,
    Tail,
    Tailed,
    WireMessage,
)
from common.protocol.search import NO_SEARCH, TOO_COSTLY, Search
from common.protocol.versions import for_version_6, negotiate, refuses_version_7
from common.rpc.client import Transport, ask
from common.telemetry.metrics import Timing
from common.topics import Topics, intersection
from facade.client.health import FailureDetector, NodeStatistics, ScanLoad
from facade.client.posts import BATCH_BYTES, REFUSAL_S, AheadError, Posts, raise_if_too_new
from facade.client.throttle import Throttle
from facade.scheduler import Scheduler, Semaphore, SingleFlight, is_abandoned

log = structlog.get_logger()

FIRST_PAUSE_S = 0.05  # after the first round in which every address failed ...
LONGEST_PAUSE_S = 0.4  # ... doubled after each further round, up to this
LATE_S = 0.1  # the logging nodes are looked up again when an answer takes longer, and at this interval
PROBE_INTERVAL_S = 0.3  # a recovered node gets requests again within this time and one ping
PING_TIMEOUT_S = 0.25  # many times the answer of a busy node, and less than the pause before the next probe
TAIL_MARGIN_S = 1.0  # added to the time for which a node holds a Tail request
SESSION_ORIGINS = 256  # most incarnations that a session remembers; each start of a node makes one
SESSION_PROBE_S = 0.5  # without a read for this long, a ping checks that some replica still covers the session
RESET_SHARE = 0.85  # of `reset_after_s` is waited; the rest is for noticing, and for the next attempt of a read
FEED_READS = 8  # limit on reads by position in flight: a message wakes all their readers, and posts must get through
BATCH_SHARE = 0.8  # of the deadline is the timeout of one attempt with a batch
RESUME_S = 1.5 * PENDING_S  # a pending read is not resumed in less time: a timeout would make its node a suspect
OLDER_S = 10.0  # how long an address gets requests of wire version 6 after it has refused a newer one
RESET_AFTER_S = 10.0  # the default of `[storage] assemble_s`

ReplyType = TypeVar("ReplyType", bound=WireMessage)


@dataclass(frozen=True, slots=True)
class RetryPolicy:
    """The time limits of one request.

    Attributes:
        attempt_timeout_s: seconds for one attempt at one address.
        deadline_s: seconds for all attempts together.
        rounds: how often each address is tried at most.
    """

    attempt_timeout_s: float
    deadline_s: float
    rounds: int = 1_000  # practically no limit: the pauses allow about 30 in 10 s


@dataclass(frozen=True, slots=True)
class Attempt:
    """Try `address` for at most `timeout_s` seconds; a success ends the request."""

    address: str
    timeout_s: float


@dataclass(frozen=True, slots=True)
class Pause:
    """Wait for some seconds, because every address failed in this round."""

    seconds: float


def attempts(
    lookup: Callable[[], Sequence[str]],
    policy: RetryPolicy,
    *,
    clock: Callable[[], float],
    ordered: Callable[[Sequence[str]], Sequence[str]],
) -> Iterator[Attempt | Pause]:
    """Yield an attempt at each address, then a pause, and so on until the deadline or the last round.

    Args:
        lookup: returns the addresses; called before each round.
        policy: the time limits.
        clock: seconds from any start.
        ordered: sorts the addresses into the order in which they are tried.
    """
    deadline = clock() + policy.deadline_s
    pause_s = FIRST_PAUSE_S
    for _ in range(policy.rounds):
        for address in ordered(lookup()):
            if (left_s := deadline - clock()) <= 0:
                return
            yield Attempt(address, min(policy.attempt_timeout_s, left_s))
        if deadline - clock() <= pause_s:
            return
        yield Pause(pause_s)
        pause_s = min(2 * pause_s, LONGEST_PAUSE_S)


ONE_ROUND = RetryPolicy(attempt_timeout_s=0.5, deadline_s=2.0, rounds=1)  # for answers that a client can do without


class Session:
    """A version vector that is shared by the requests of a facade: what its clients saw acknowledged or read.

    If every replica stays behind the vector, a backup was restored, or an origin has died with records that only it
    had. Then the vector is reset, which is counted and logged.

    Args:
        reset_after_s: seconds within which reads are served again. Use `[storage] assemble_s`, the time for
            which a starting replica waits for replicas that may have more.
        clock: seconds from any start.

    Attributes:
        vector: the version vector that a replica must cover before it answers a read.
        resets: how often it was reset.
        covered_s: when a replica last covered it.
    """

    def __init__(self, *, reset_after_s: float = RESET_AFTER_S, clock: Callable[[], float] = time.monotonic) -> None:
        self.resets = 0
        self._reset_after_s = reset_after_s
        self._clock = clock
        self._seen: dict[int, int] = {}
        self.vector: Vector = ()
        self._behind_since_s: float | None = None
        self.covered_s = float("-inf")

    def observe(self, entries: Iterable[tuple[int, int]]) -> None:
        """Raise the vector to the (origin, sequence) pairs of a reply."""
        newer = [(origin, upto) for origin, upto in entries if origin and upto > self._seen.get(origin, 0)]
        if not newer:
            return
        for origin, upto in newer:
            self._seen[origin] = max(upto, self._seen.pop(origin, 0))
        while len(self._seen) > SESSION_ORIGINS:
            del self._seen[next(iter(self._seen))]
        self.vector = tuple(VectorEntry(*entry) for entry in self._seen.items())

    def caught_up(self) -> None:
        """Note that a replica covered the vector."""
        self._behind_since_s, self.covered_s = None, self._clock()

    def behind(self, node: str) -> None:
        """Note that no replica that answered covers the vector; reset the vector if that has lasted long enough."""
        now_s = self._clock()
        if self._behind_since_s is None:
            self._behind_since_s = now_s
        if now_s - self._behind_since_s < RESET_SHARE * self._reset_after_s:
            return
        self.resets += 1
        self._behind_since_s = None
        self._seen, self.vector = {}, ()
        log.warning("session reset: no replica has what it has seen", node=node, seconds=self._reset_after_s)


class Client:
    """Sends requests to services by name; shared by all requests of a facade.

    Args:
        scheduler: runs the requests.
        transport: carries the requests.
        registries: host:port of each registry; one of them is asked before every access.
        policy: the time limits of one request.
        reset_after_s: see `Session`.
        abandon: called with an address that is no longer listed, so that no request waits for its answer.
        clock: seconds from any start.
        now_ms: milliseconds since 1970.
        shuffled: returns addresses in random order.

    Attributes:
        detector: the failure detector, which is updated after each attempt.
        statistics: the counts of attempts.
        scan_load: what the scans of this facade occupy.
        session: the session vector of this facade.
        has_suspects, is_waiting: set while `probe_suspects` and `look_again` may have something to do.
        posts: stores messages.
        append, append_all: see `Posts`.
        topics: the only topics that its reads and erasures cover; see `within`.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        transport: Transport,
        registries: Sequence[str],
        policy: RetryPolicy,
        *,
        reset_after_s: float = RESET_AFTER_S,
        abandon: Callable[[str], None] = lambda _address: None,
        clock: Callable[[], float] = time.monotonic,
        now_ms: Callable[[], int] = ids.now_ms,
        shuffled: Callable[[Sequence[str]], Sequence[str]] = lambda addresses: random.sample(addresses, len(addresses)),
    ) -> None:
        self.scheduler = scheduler
        self.transport = transport
        self.topics: Topics = None
        self.registries = tuple(registries)
        self.detector = FailureDetector()
        self.statistics = NodeStatistics()
        self.scan_load = ScanLoad()
        self.session = Session(reset_after_s=reset_after_s, clock=clock)
        self._policy = policy
        self.has_suspects, self.is_waiting = scheduler.event(), scheduler.event()
        self._waiting_s: dict[object, float] = {}  # since when each attempt waits for its answer, the oldest first
        self._refused_ends_s: dict[str, float] = {}  # by node: until when it is the last to be asked to store messages
        self._older_ends_s: dict[str, float] = {}  # by address: until when it gets requests of wire version 6
        self._clock = clock
        self._shuffled = shuffled
        self._registry_lookup = RegistryLookup(registries)
        self._shared_lookups: dict[str, SingleFlight[tuple[str, ...]]] = {}
        self._listed: dict[str, tuple[str, ...]] = {}  # the addresses of each service at its last lookup
        self._abandon = abandon
        self._removed: set[str] = set()  # the addresses of removed hosts
        self._feed_reads = Semaphore(scheduler, FEED_READS)
        self._throttle = Throttle(scheduler, policy.deadline_s, clock)
        self._flood_throttle = Throttle(scheduler, policy.deadline_s, clock)
        self.posts = Posts(scheduler, self._append, policy.deadline_s, clock, now_ms)
        self.append, self.append_all = self.posts.append, self.posts.append_all

    def within(self, topics: Topics) -> Self:
        """A client for one request, which cannot ask for other topics than these. It shares all state with this one."""
        narrowed = copy.copy(self)
        narrowed.topics = intersection(topics, self.topics)
        return narrowed

    def internal(self, topic: str) -> Self:
        """A client that reads only one internal topic. Its caller must decide what a token may see of that."""
        other = copy.copy(self)
        other.topics = (topic,)
        return other

    def use_roster(self, roster: Roster) -> None:
        """Ask the registries of these hosts from now on, and stop probing the hosts that were removed."""
        self.registries = roster.registries
        self._registry_lookup.use_registries(roster.registries)
        self._removed = {address for host in roster.removed for address in host}

    def _append(self, request: Append, left_s: float, failures: list[PeerError], timing: Timing) -> Appended:
        """Send messages to any logging node within `left_s`; there is always time for one attempt. See `ask`."""
        send = partial(self.ask, "logging-service", request, Appended, failures=failures, timing=timing)
        attempt_s = self._policy.attempt_timeout_s
        if not request.is_batch:
            return send(policy=replace(self._policy, deadline_s=max(left_s, attempt_s)))
        # A slow node keeps a batch, because the next node would repeat the same work. A node that hangs or is cut off
        # loses it long before this timeout: its connection breaks, or it is no longer listed.
        timeout_s = max(attempt_s, BATCH_SHARE * self._policy.deadline_s)
        throttle = self._flood_throttle if any(map(self.posts.is_flooded, request.topics_written)) else self._throttle
        try:
            with throttle.turn(_fullness(request)) as stalled_s:
                return send(policy=RetryPolicy(timeout_s, max(left_s - stalled_s, attempt_s), self._policy.rounds))
        except TimeoutError as error:
            raise UnavailableError("logging-service", "earlier batches still wait for a logging node") from error

    def erase(self, message_id: str, timing: Timing) -> Erased:
        """Erase a message at all nodes.

        Raises:
            NotErasableError: its topic does not allow that.
            UnavailableError: it may be erased or not.
        """
        return self.ask("logging-service", Erase(id=message_id), Erased, timing=timing)

    def erase_all(self, message_ids: tuple[str, ...], timing: Timing, *, topics: Topics = None) -> None:
        """Like `erase`, for up to PAGE_MESSAGES messages. Without any, check that `topics` allow a bulk erasure."""
        policy = replace(self._policy, attempt_timeout_s=BATCH_SHARE * self._policy.deadline_s)
        self.ask("logging-service", Erase(ids=message_ids, topics=topics), Erased, policy=policy, timing=timing)

    def page(
        self,
        after: str,
        *,
        before: str = "",
        limit: int = PAGE_MESSAGES,
        newest_first: bool = False,
        search: Search = NO_SEARCH,
        timing: Timing | None = None,
        first: str = "",
    ) -> Page:
        """A page of messages between two ids, both exclusive, from any logging node; raises UnavailableError.

        With a `search`, a page may be short, even empty, although `next` continues it; see `facade.client.scans`.
        Pass the node of the previous page as `first`, because it may have read ahead.
        """
        request = Read(
            after=after,
            before=before,
            limit=limit,
            newest_first=newest_first,
            search=search,
        )
        return self.ask("logging-service", request, Page, timing=timing, first=first)

    def since(
        self, position: str, limit: int, search: Search, *, each: bool, timing: Timing, first: str = ""
    ) -> Arrived:
        """Messages that a position lacks, from any logging node; see ReadSince. Raises ServiceError."""
        try:
            with self._feed_reads.held(self._policy.deadline_s):
                request = ReadSince(position=position, limit=limit, search=search, each=each)
                return self.ask("logging-service", request, Arrived, timing=timing, first=first)
        except TimeoutError as error:
            raise OverloadError("earlier reads by position still wait for a logging node") from error

    def find(self, message_id: str, timing: Timing | None = None) -> tuple[Message | None, str]:
        """A message by its id, None if there is none, and the node that answered; raises UnavailableError.

        Asking one node is enough, because a listed node has every acknowledged message.
        """
        page = self.page(ids.previous(message_id), limit=1, timing=timing)
        return next((message for message in page.entries if message.id == message_id), None), page.node

    def tail(self, journal: str, after: int, node: str, prefetch: str = "") -> Tailed:
        """The messages that a journal received after the number `after`, as a long poll.

        Asks `node` first. If it does not answer, another node returns the end of its own journal. Returns when there
        are new messages, or after TAIL_S.

        Raises:
            UnavailableError: no node answered.
        """
        policy = replace(self._policy, attempt_timeout_s=TAIL_S + TAIL_MARGIN_S)
        return self.ask(
            "logging-service", Tail(journal=journal, after=after, prefetch=prefetch), Tailed, first=node, policy=policy
        )

    def states(self, *, until_ready: bool) -> Iterator[tuple[str, str]]:
        """The address and state of each logging node, or why it has none; with `until_ready`, stops at a ready node."""
        with contextlib.suppress(UnavailableError):
            for address in self.detector.suspects_last(self.addresses("logging-service", Timing())):
                try:
                    state = str(self._try(address, Ping(), Status, ONE_ROUND.attempt_timeout_s).state)
                except PeerError as error:
                    state = error.reason
                yield address, state
                if state == State.READY and until_ready:
                    return

    def scan(self, request: ScanRequest, expect: type[ReplyType], timing: Timing, *, first: str = "") -> ReplyType:
        """One reply to a search, a count or a survey, preferably from the node `first`; raises UnavailableError.

        Only a precomputed count begins at the messages service, whose short timeout would make a second node repeat
        the work of a scan.
        """
        if isinstance(request, Count) and not request.needs_scan and not first:
            with contextlib.suppress(UnavailableError):
                return self.ask("messages-service", request, expect, policy=ONE_ROUND, timing=timing)
        return self.ask("logging-service", request, expect, timing=timing, first=first)

    def description(self) -> str:
        """What the messages service says about the log. Tries each node once; raises UnavailableError."""
        return self.ask("messages-service", Describe(), Description, policy=ONE_ROUND).text

    def ask(
        self,
        service: str,
        request: Request,
        expect: type[ReplyType],
        *,
        failures: list[PeerError] | None = None,
        policy: RetryPolicy | None = None,
        first: str = "",
        timing: Timing | None = None,
    ) -> ReplyType:
        """The first good answer from any node of a service.

        Args:
            service: the name of the service at the registries.
            request: the request.
            expect: the type of the reply.
            failures: a list to which failed attempts are appended, about 10 per second.
            policy: the time limits, instead of those of this client.
            first: an address that is tried before the others.
            timing: records the durations of this request.

        Raises:
            AheadError: all nodes refused the request in one round, because a message is ahead of their clocks.
            OldLimitError, PackingRefusedError, TopicsRefusedError: see `raise_if_too_new`.
            UnavailableError: no node gave a good answer, or one was still reading at the deadline.
        """
        failures = [] if failures is None else failures
        round_begins = len(failures)
        timing, policy = timing or Timing(), policy or self._policy
        ends_s = self._clock() + policy.deadline_s
        request = with_ticket(_limited(request, self.topics))
        steps = attempts(
            lambda: self.addresses(service, timing),
            policy,
            clock=self._clock,
            ordered=lambda addresses: self._ordered(addresses, first, is_append=isinstance(request, Append)),
        )
        for step in itertools.takewhile(lambda _: not (failures and _is_unwanted(request)), steps):
            match step:
                case Pause(seconds=seconds):
                    if _all_refuse(last_round := failures[round_begins:], Code.AHEAD):
                        raise AheadError(service, [failure.address for failure in last_round])
                    if _all_refuse(last_round, Code.INVALID) and _may_be_too_new(request):
                        reason = f"finish the upgrade, a process of an earlier version runs ({failures[-1]})"
                        raise UnavailableError(service, reason)
                    self._note_behind(last_round)
                    round_begins = len(failures)
                    self.scheduler.sleep(seconds)
                case Attempt():
                    try:
                        return self._attempt(step, request, expect, timing, ends_s)
                    except PeerError as error:
                        failures.append(error)
                        raise_if_too_new(request, error)
                        if isinstance(error, RefusedError) and error.code == Code.AHEAD:
                            self._refused_ends_s[error.address] = self._clock() + REFUSAL_S
                        log.warning("trying the next node", service=service, node=step.address, reason=error.reason)
        # The deadline may cut the last attempt short, so a node's own explanation says more than a timeout.
        causes = [error for error in failures if isinstance(error, FailedError)] or failures
        raise UnavailableError(service, str(causes[-1]) if causes else "it has no address")

    def addresses(self, service: str, timing: Timing) -> tuple[str, ...]:
        """The addresses of a service; requests that ask in the same turn of the loop share one lookup.

        Raises:
            UnavailableError: no registry answers, and no earlier answer is known.
        """
        with timing.measured("registry"):
            if self.scheduler.turn is None:  # the caller is outside of the loop, and alone
                return self._look_up(service)
            if service not in self._shared_lookups:
                self._shared_lookups[service] = SingleFlight(
                    self.scheduler, partial(self._look_up, service), clock=lambda: self.scheduler.turn or 0
                )
            return self._shared_lookups[service].get(max_age=0)

    def listed_nodes(self) -> list[str]:
        """The logging nodes of the last lookup that are not suspected, in random order."""
        listed = self._listed.get("logging-service")
        return [address for address in self._shuffled(listed) if address not in self.detector] if listed else []

    def _look_up(self, service: str) -> tuple[str, ...]:
        """Ask the registries, the suspected ones only if no earlier answer can be used."""
        found, errors = None, list[PeerError]()
        for registry in self._registry_lookup.registries(service, self.detector):
            try:
                answer = self._try(registry, Lookup(name=service), LookupResult, ANSWER_S)
                found = self._registry_lookup.answered(service, answer)
                break
            except PeerError as error:
                log.warning("registry does not answer", service=service, registry=registry, reason=error.reason)
                errors.append(error)
        try:
            found = found or self._registry_lookup.unanswered(service, errors)
        except UnavailableError:
            self.statistics.lookups[LookupOutcome.FAILED] += 1
            raise
        self.statistics.lookups[found.outcome] += 1
        if found.values:  # else nobody could answer instead
            for address in set(self._listed.get(service, ())) - set(found.values):
                self._abandon(address)
            self._listed[service] = found.values
        return found.values

    def probe_suspects(self) -> None:
        """Ping each suspected address once, and clear those that report to be ready."""
        if not self.detector.suspects():
            self.has_suspects.clear()
        for address in self.detector.suspects():
            if address in self._removed:
                self.detector.clear(address)
                continue
            try:
                status = ask(self.transport, address, Ping(), Status, timeout_s=PING_TIMEOUT_S)
            except PeerError:
                continue
            if (status.state is State.READY or status.service == "registry") and self.detector.clear(address):
                log.info("address answers again", node=address)

    def probe_session(self) -> None:
        """Check that some replica covers the session, so that a restore is noticed while no client reads."""
        if not self.session.vector or self._clock() - self.session.covered_s < SESSION_PROBE_S:
            return
        ping, failures = Ping(session=self.session.vector), list[PeerError]()
        for address in self.detector.suspects_last(self._listed.get("logging-service", ())):
            try:
                if ask(self.transport, address, ping, Status, timeout_s=PING_TIMEOUT_S).state is State.READY:
                    self.session.caught_up()
                    return
            except PeerError as error:
                failures.append(error)
        self._note_behind(failures)
        if not _all_refuse(failures, Code.INVALID):  # other nodes may be listed by now
            with contextlib.suppress(UnavailableError):
                self.addresses("logging-service", Timing())

    def _note_behind(self, failures: Sequence[PeerError]) -> None:
        """Tell the session if a round over all nodes has failed, and some node was behind."""
        if behind := [error for error in failures if isinstance(error, RefusedError) and error.code == Code.BEHIND]:
            self.session.behind(behind[0].address)

    def look_again(self) -> None:
        """Look up the logging nodes again if an answer is late: its node may no longer be listed."""
        if not self._waiting_s:
            self.is_waiting.clear()
        elif self._clock() - next(iter(self._waiting_s.values())) > LATE_S:
            with contextlib.suppress(UnavailableError):
                self.addresses("logging-service", Timing())

    def _ordered(self, addresses: Sequence[str], first: str, *, is_append: bool) -> list[str]:
        """The addresses in the order in which they are tried: `first`, and last those that are likely to fail."""
        now_s, order = self._clock(), self._shuffled(addresses)
        if is_append and self._refused_ends_s:
            order = sorted(order, key=lambda address: self._refused_ends_s.get(address, 0.0) > now_s)
        return self.detector.suspects_last(sorted(order, key=lambda address: address != first))

    def _attempt(
        self, attempt: Attempt, request: Request, expect: type[ReplyType], timing: Timing, ends_s: float
    ) -> ReplyType:
        """The reply to one attempt, which is counted and timed; raises as `_try_while_pending`."""
        began_s, waiting = timing.clock(), object()
        if hasattr(request, "session"):  # set for each attempt, because it may have been reset
            request = structs.replace(request, session=self.session.vector)
        if not isinstance(request, Tail):
            self._waiting_s[waiting] = self._clock()
            self.is_waiting.set()
        try:
            with timing.measured("node"):
                reply = self._try_while_pending(attempt, request, expect, ends_s)
        except PeerError as error:
            self.statistics.record(attempt.address, timing.clock() - began_s, error.kind)
            raise
        finally:
            self._waiting_s.pop(waiting, None)
        if not isinstance(request, Tail):  # the wait of a long poll is not latency
            self.statistics.record(attempt.address, timing.clock() - began_s)
        timing.add("store", getattr(reply, "took_ms", 0.0) / 1_000)
        # Older nodes answer other reads without checking the session.
        if isinstance(reply, Page | Arrived | Erased) or (isinstance(reply, Tailed) and reply.position):
            self.session.caught_up()
        self.session.observe(getattr(reply, "vector", ()))
        return reply

    def _try_while_pending(
        self, attempt: Attempt, request: Request, expect: type[ReplyType], ends_s: float
    ) -> ReplyType:
        """Ask one node, and again at once while it answers PENDING.

        Raises:
            PeerError: the attempt failed.
            CostlyQueryError, NotErasableError: the node has refused the request, as any other would.
            UnavailableError: the node is still reading shortly before `ends_s`; another one would take as long.
        """
        timeout_s = attempt.timeout_s
        while True:
            try:
                return self._try(attempt.address, request, expect, timeout_s)
            except RefusedError as error:
                if error.reason.endswith(TOO_COSTLY):
                    raise CostlyQueryError(TOO_COSTLY) from error
                if (reason := error.reason.removeprefix(f"{Code.INVALID}: ")).startswith(NOT_ERASABLE):
                    raise NotErasableError(reason) from error
                if error.code != Code.PENDING:
                    raise
                if (left_s := ends_s - self._clock()) < RESUME_S or _is_unwanted(request):
                    raise UnavailableError("logging-service", error.reason) from error
                timeout_s = min(timeout_s, left_s)

    def _try(self, address: str, request: Request, expect: type[ReplyType], timeout_s: float) -> ReplyType:
        """Make one attempt, and tell the failure detector whether the address answered; raises PeerError."""

        def send(sent: Request) -> ReplyType:
            try:
                return ask(self.transport, address, sent, expect, timeout_s=timeout_s)
            except RefusedError as error:
                if refuses_version_7(error.reason):  # remembered, so that not every batch travels twice
                    self._older_ends_s[address] = self._clock() + OLDER_S
                raise

        if address in self._older_ends_s and self._clock() < self._older_ends_s[address]:
            request = for_version_6(request)
        try:
            reply = negotiate(request, send)
        except (UnreachableError, TimedOutError, DisconnectedError):
            if self.detector.suspect(address):
                self.has_suspects.set()
                log.warning("address is suspected", node=address)
            raise
        self.detector.clear(address)
        return reply


def with_ticket(request: Request, draw: Callable[[], int] = lambda: secrets.randbits(63)) -> Request:
    """The request with a new ticket if a node may have to read old data for it; else the same request."""
    if getattr(request, "fresh", False) or not hasattr(request, "ticket"):
        return request
    return structs.replace(request, ticket=draw())


def _limited(request: Request, topics: Topics) -> Request:
    """The request for no other topics than these, if it reads or erases."""
    if topics is None or not hasattr(request, "topics"):
        return request
    return structs.replace(request, topics=intersection(request.topics, topics))


def _is_unwanted(request: Request) -> bool:
    """True for a read whose result nobody waits for any more. A node cancels what nobody resumes."""
    return hasattr(request, "search") and is_abandoned()


def _fullness(request: Append) -> float:
    """The size of a request as a multiple of the largest list, by messages or by text."""
    if request.packed:
        return max(len(request.packed) / PAGE_MESSAGES, request.packed.content_bytes / BATCH_BYTES)
    if len(request.entries) == PAGE_MESSAGES:
        return 1.0
    characters = sum(len(entry.msg) + len(entry.fields) for entry in request.entries)
    return max(len(request.entries) / PAGE_MESSAGES, characters / BATCH_BYTES)


def _may_be_too_new(request: Request) -> bool:
    """True for requests that nodes of some earlier release refuse as invalid."""
    return getattr(request, "topics", None) is not None or (
        bool(request.search.tree)
        if isinstance(request, Read)
        else isinstance(request, ReadSince | Erase | Count | Survey | Classify)
    )


def _all_refuse(failures: Sequence[PeerError], code: Code) -> bool:
    """True if each node that could be reached has refused a request with this code."""
    answers = [failure for failure in failures if not isinstance(failure, UnreachableError)]
    return bool(answers) and all(isinstance(answer, RefusedError) and answer.code == code for answer in answers)
