"""Collects the status of the cluster for `GET /v1/cluster`, and samples this facade's request rate.

One *collection* asks the registries for their *leases*, which name all processes, and then asks each process for its
*report*. A process is *listed* while a registry hands out its address. The *feeder* is the logging node that copies
messages into the Hazelcast map. The package's docstring has an overview.
"""

import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

import msgspec
import structlog

from common import VERSION, ids
from common.client.peer_health import NodeCounts
from common.cluster.host_roster import Roster
from common.errors import ForeignError
from common.protocol.admin import HEALTH, Health, Inspect, LeaseInfo, Leases, ListLeases, Report, TopicReport
from common.protocol.cluster_identity import Profile
from common.protocol.requests_and_replies import Lookup, LookupResult
from common.protocol.status_diagnosis import Diagnosis
from common.telemetry.metrics import quantile
from facade.client.client import Client
from facade.greenlet_scheduler import SingleFlight
from facade.status import backup_status, topics
from facade.status.config_agreement import (
    agreement_warnings,
    disagreements,
    filter_warnings,
    listed_elsewhere,
    token_warnings,
)
from facade.status.feature_interface import StatusPart
from facade.status.host_down_warnings import PeerWatch
from facade.status.process_polling import Inquiry, TimedReply
from facade.status.safety_and_warnings import (
    DOWN,
    ONE_COPY,
    SAFE,
    TOO_FEW_NODES,
    archive_warnings,
    changes,
    clock_warnings,
    disk_warnings,
    feeder_warnings,
    full_disk_advice,
    is_one_copy,
    map_warnings,
    member_warnings,
    sealing_warnings,
    slow_disk_warnings,
    why_not_safe,
)
from facade.status.schema import (
    ClusterStatus,
    HazelcastStatus,
    MemberStatus,
    NodeStatus,
    Reachability,
    RequestRateSample,
    ServerStatus,
    StatusEvent,
)
from facade.status.warning_types import ConcernOrigin, as_concern, server_concern
from facade.status.warnings_to_diagnosis import diagnose

log = structlog.get_logger()

ANSWER_S = 0.2  # A collection waits this long, twice, so hanging processes delay the page by at most 0.5 s.
# A listed process is down after this long without an answer. The peers of a hung node unlist it sooner.
SILENCE_S = 2.0
SLOW_S = 5.0  # For alerts, a node that has replied within this time is only slow, even if it is shown as down.
SINGLE_SILENCE_S = 15.0  # A single host gets longer: it may be slow, and no old report can make it look safe.
# A node's view of the Hazelcast members is judged once it has been the same for this long. A member starts within 5 s,
# and three on one busy machine within 15 s.
STEADY_S = 20.0
INTERVAL_S = 1.0  # `watch` is called this often.
QUIET_S = 10.0  # A healthy cluster in which nothing changes is collected only this often, unless a request asks.
MAX_AGE_S = 0.5  # The status in a response is at most this old. A collection takes up to 0.4 s.
EVENTS = 200  # At most this many events are remembered.
SAMPLES = 300  # At most this many samples of the request rate are kept, which is five minutes.
SAMPLE_S = 1.0  # The status page draws one point a second.
LATENCIES = 10_000  # A sample keeps at most this many durations. Further requests are only counted.
LOGGING = "logging-service"
MESSAGES = "messages-service"
FACADE = "facade"


class _ObservedStatus(NamedTuple):
    """Whether a process is reachable, and since when, in milliseconds since 1970."""

    status: Reachability
    since_ms: int


class _MemberView(NamedTuple):
    """The Hazelcast member that a logging node has started, and the UUIDs of all members that it sees."""

    own_member: str
    uuids: set[str]


class _Verdict(NamedTuple):
    """Whether the cluster is safe. `problems` has all reasons against; the other fields are those of ClusterStatus."""

    safe: bool
    one_copy: bool
    reason: str
    problems: Sequence[str] = ()


class RequestRate:
    """Counts requests for messages, shared by the requests of a facade.

    Args:
        clock: seconds from any start.
        now_ms: milliseconds since 1970.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic, *, now_ms: Callable[[], int] = ids.now_ms) -> None:
        self._clock = clock
        self._now_ms = now_ms
        self._began_s = clock()
        self._count = 0
        self._spent_s: list[float] = []
        self._samples: deque[RequestRateSample] = deque(maxlen=SAMPLES)

    def record(self, seconds: float) -> None:
        self._count += 1
        if len(self._spent_s) < LATENCIES:
            self._spent_s.append(seconds)

    def last(self) -> RequestRateSample:
        """Return the latest sample. If SAMPLE_S has passed, first make a new one from the requests recorded since."""
        elapsed_s = self._clock() - self._began_s
        if self._samples and elapsed_s < SAMPLE_S:
            return self._samples[-1]

        # Take the requests of the past interval, and start a new one.
        durations_s = sorted(self._spent_s)
        rate = self._count / max(elapsed_s, SAMPLE_S)
        self._count = 0
        self._spent_s = []
        self._began_s = self._clock()

        p50_ms = p99_ms = None
        if durations_s:
            p50_ms = round(1_000 * quantile(durations_s, 0.5), 2)
            p99_ms = round(1_000 * quantile(durations_s, 0.99), 2)
        sample = RequestRateSample(
            time=ids.text_of_ms(self._now_ms()), requests_per_s=round(rate, 1), p50_ms=p50_ms, p99_ms=p99_ms
        )
        self._samples.append(sample)
        return sample

    def samples(self) -> list[RequestRateSample]:
        """The samples of the last five minutes, the oldest first."""
        return list(self._samples)


class StatusCollector:
    """Asks all processes for their status at the same time, and remembers what has changed.

    Args:
        client: has the registries, and knows what this facade observed of each node.
        parts: what features add to the status.
        own: host:port of this facade.
        settings: the `Config.shared` of this facade, which are compared with those of the logging nodes.
        warnings: about unprotected interfaces of this facade, which precede those about the cluster.
        config_warnings: about settings that this facade ignores.
        auth_warnings: returns the problems of this facade with the cluster's tokens.
        is_single_host: True while `threefold serve` runs the cluster on one host, whose one copy is intended.
        roster: returns the hosts of the cluster, or None unless `threefold serve` runs it.
        command_of: spells a command of `threefold cluster` for a warning, so that it finds this cluster.
        answer_s: how long a collection waits for all registries, then for all others.
        clock: seconds from any start.
        now_ms: milliseconds since 1970.

    Attributes:
        last: the last status, without events; None before the first collection.
        topics: the state of the topics at the last collection.
        backup_ms: when the latest backup of any node began, or 0.
        diagnosis: the problems that the last collection has found.
    """

    def __init__(
        self,
        client: Client,
        *,
        parts: Sequence[StatusPart] = (),
        own: str = "",
        settings: Mapping[str, str] | None = None,
        warnings: Sequence[str] = (),
        config_warnings: Sequence[str] = (),
        auth_warnings: Callable[[], Sequence[str]] = list,
        is_single_host: Callable[[], bool] = lambda: False,
        roster: Callable[[], Roster | None] = lambda: None,
        command_of: topics.CommandOf = topics.plain_command,
        answer_s: float = ANSWER_S,
        clock: Callable[[], float] = time.perf_counter,
        now_ms: Callable[[], int] = ids.now_ms,
    ) -> None:
        self._is_single_host = is_single_host
        self._roster = roster
        self._peer_watch = PeerWatch(clock)
        self._command_of = command_of
        self._clock = clock
        self._now_ms = now_ms
        self.client = client
        self._scheduler = client.scheduler
        self._own = own
        self._settings = settings or {}
        self._warnings = warnings  # This list is not copied, because under waitress the first request may add to it.
        self._config_warnings = config_warnings
        self._auth_warnings = auth_warnings

        self.request_rate = RequestRate()
        self.last: ClusterStatus | None = None
        self.topics: list[TopicReport] = []
        self.backup_ms = 0
        self.diagnosis = Diagnosis()
        self.parts = parts
        self._events: deque[StatusEvent] = deque(maxlen=EVENTS)
        self._shared = SingleFlight(self._scheduler, self._with_events, clock=clock)

        # What is remembered from one collection to the next.
        self._since: dict[str, _ObservedStatus] = {}  # by address
        self._healths: dict[str, dict[str, Any]] = {}  # the last health of each node that answers
        self._views: dict[str, _MemberView] = {}  # by the address of the logging node
        self._view_since_s: dict[str, float] = {}  # since when each of these views has been the same
        self._leases: dict[tuple[str, str], LeaseInfo] = {}  # by service and address
        self._members: tuple[str, ...] = ()  # the addresses of the configured Hazelcast members

        # One inquiry for each type of request that a collection sends.
        inquiry = partial(Inquiry, client, answer_s=answer_s, clock=clock, now_ms=now_ms)
        self._ask_leases: Inquiry[Leases] = inquiry(ListLeases(), Leases, silence_s=SILENCE_S)
        self._ask_reports: Inquiry[Report] = inquiry(Inspect(), Report, silence_s=SILENCE_S)
        # A health reply has the node's time. A late one says little about its clock, so it gets a short timeout.
        self._ask_healths: Inquiry[LookupResult] = inquiry(Lookup(name=HEALTH), LookupResult, silence_s=answer_s)
        self._foreign: dict[str, ForeignError] = {}  # the refusals of this collection, by address
        self._collected_fingerprint: object = None  # as it was at the last collection
        self._quiet_until_s = float("-inf")

    def watch(self) -> None:
        """Take a sample of the request rate, and collect the status if it may have changed, so that events are noted.

        While the cluster is healthy, only the registries are asked: a node that fails loses its place in their lists.
        """
        self.request_rate.last()
        is_due = self._clock() >= self._quiet_until_s
        if is_due or self._fingerprint(self._registry_replies()) != self._collected_fingerprint:
            self.status()

        # Nobody may be reading the status, so pass on what is wrong.
        if roster := self._roster():
            self._peer_watch.check(roster, self.diagnosis.silent)
        for part in self.parts:
            part.follow(self.diagnosis)

    def status(self, *, max_age_s: float = MAX_AGE_S) -> ClusterStatus:
        """The status with the latest events, at most `max_age_s` old; shared by the requests of a facade."""
        return self._shared.get(max_age=max_age_s)

    def retention_days(self, topic: str) -> float:
        """The limit of age that is in force for a topic now; 0 if there is none, or if no node reports it."""
        self.status()
        return next((report.retention_days for report in self.topics if report.topic == topic), 0.0)

    def at_risk_until_ms(self, topic: str) -> int:
        """The time up to which a topic's limit of size may soon remove messages; now if no node reports the topic."""
        self.status()
        report = next((report for report in self.topics if report.topic == topic), None)
        return topics.at_risk_until_ms(report, self._now_ms()) if report else self._now_ms()

    def _with_events(self) -> ClusterStatus:
        """Collect the status, record how it differs from the last one as events, and return it with recent events."""
        status = self.collect()
        if self.last:
            self._events.extendleft(changes(self.last, status))
        self.last = status
        return msgspec.structs.replace(status, events=list(self._events))

    def collect(self) -> ClusterStatus:
        """Ask all processes, and return the cluster's current status, without events.

        This takes at most about 2 * `answer_s`, unless the first answer of a listed process is late.
        """
        # First round: the registries say which processes exist. Each process has a *lease* there, and is *listed* while
        # they hand out its address. A stale answer is an earlier one that stands in for a late reply.
        registries = self._registry_replies()
        fingerprint = self._fingerprint(registries)
        fresh_leases = [answer.reply for answer in registries.values() if not answer.is_stale]
        self._update_leases(fresh_leases or [answer.reply for answer in registries.values()])

        # Second round: ask those processes. Facades answer no status requests.
        addresses = [address for service, address in self._leases if service != FACADE]
        addresses.extend(registries)
        listed = {lease.address for lease in self._leases.values() if lease.listed and lease.alive}
        listed.update(registries)
        # The nodes' health (clock and disk) and the status of features such as alerts are requested in the background,
        # so that all requests share one waiting time.
        logging_addresses = [lease.address for lease in self._leases_of(LOGGING)]
        pending_healths = self._scheduler.started(partial(self._ask_healths.replies, logging_addresses))
        messages_addresses = [lease.address for lease in self._leases_of(MESSAGES)]
        pending_parts = [part.begin(messages_addresses, listed) for part in self.parts]
        self._ask_reports.silence_s = SINGLE_SILENCE_S if self._is_single_host() else SILENCE_S
        answers = self._ask_reports.replies(addresses, listed=listed)
        healths = self._scheduler.wait(pending_healths)
        self._foreign = self._ask_leases.foreign() | self._ask_reports.foreign()

        # `answers` are those of all processes, and `reports` only those of the logging nodes.
        nodes = [
            self._node_status(lease, answers.get(lease.address), healths.get(lease.address))
            for lease in self._leases_of(LOGGING)
        ]
        reports = {node.address: answers[node.address].reply for node in nodes if node.address in answers}
        profiles = {address: answer.reply.profile for address, answer in answers.items() if answer.reply.profile}

        for finish_part in pending_parts:
            finish_part(reports)

        verdict = self._judge(nodes, reports, profiles, registry_answers=bool(registries))

        # `watch` may skip collections for QUIET_S only if the cluster is healthy and nothing is about to change: no
        # reply is late, and each node has seen the same Hazelcast members for a while.
        steady = self._steady_reports(reports)
        members_have_met = all(address in steady or report.engine == "embedded" for address, report in reports.items())
        has_settled = members_have_met and not any(answer.is_stale for answer in answers.values())
        self._collected_fingerprint = fingerprint
        self._quiet_until_s = self._clock()
        if (verdict.safe or verdict.one_copy) and has_settled:
            self._quiet_until_s += QUIET_S

        # A node that is down no longer says which member it has started, while the others may still see that member.
        starters = {member.address: member.node for member in self.last.hazelcast.members} if self.last else {}
        silent = {node.address for node in nodes} - reports.keys()
        silent_starters = {member: node for member, node in starters.items() if node in silent}

        # A node that copies the files of a peer has no engine yet, and reports no topics.
        opened = {address: report for address, report in reports.items() if report.engine}
        self.topics = topics.combined(opened)
        self.backup_ms = max((report.backup_ms for report in reports.values()), default=0)
        # These include late replies. A node that is fenced for its slow disk often answers too late for the round.
        recent_reports = self._ask_reports.recent_replies(SLOW_S)
        warnings = [
            *(server_concern(warning, self._own) for warning in (*self._warnings, *self._config_warnings)),
            *agreement_warnings(reports, [answer.reply for answer in answers.values()], self._foreign),
            *filter_warnings(reports, self._settings),
            *topics.topic_warnings(opened, self._command_of),
            *self._check_tokens(profiles, nodes),
            *clock_warnings(nodes, self._own),
            *disk_warnings(nodes),
            *full_disk_advice(nodes, reports),
            *slow_disk_warnings(recent_reports),
            *sealing_warnings(reports),
            *archive_warnings(reports),
            *backup_status.set_aside_warnings(reports),
            *backup_status.stray_warnings(reports),
            *backup_status.unreadable_warnings(reports),
            *member_warnings(steady),
            *feeder_warnings(nodes, steady),
            *map_warnings(reports),
            *(warning for part in self.parts for warning in part.warnings()),
        ]
        self.diagnosis = diagnose(
            [*verdict.problems, *warnings],
            nodes,
            recent_reports,
            server=self._own,
            roster=self._roster(),
            now_ms=self._now_ms(),
        )
        return ClusterStatus(
            safe=verdict.safe,
            one_copy=verdict.one_copy,
            reason=str(verdict.reason),
            cluster_id=next((node.cluster_id for node in nodes if node.cluster_id), ""),
            time=ids.text_of_ms(self._now_ms()),
            engine=next((report.engine for report in opened.values()), ""),
            registries=[
                self._server_status(address, answers.get(address), is_up=address in registries)
                for address in self.client.registries
            ],
            facades=[
                self._server_status(lease.address, None, lease, is_up=lease.alive or lease.address == self._own)
                for lease in self._leases_of(FACADE)
            ],
            messages_nodes=[
                self._server_status(lease.address, answers.get(lease.address), lease, is_up=lease.address in answers)
                for lease in self._leases_of(MESSAGES)
            ],
            logging_nodes=nodes,
            topics=topics.statuses(self.topics) or msgspec.UNSET,
            log=backup_status.log_status(self.topics, reports, self._now_ms()) or msgspec.UNSET,
            hazelcast=_hazelcast_status(reports, self._members, silent_starters),
            traffic=self.request_rate.last(),
            warnings=[*map(str, warnings)],
            events=[],
        )

    def _judge(
        self,
        nodes: Sequence[NodeStatus],
        reports: Mapping[str, Report],
        profiles: Mapping[str, Profile],
        *,
        registry_answers: bool,
    ) -> _Verdict:
        """Decide whether the cluster is safe, is a healthy single host, or has a problem, and name the worst one."""
        # A conflict is a sign that another cluster lists these nodes, or a difference between them that affects safety.
        conflicts = [*listed_elsewhere(profiles, len(nodes)), *disagreements(reports)]
        problems = list(why_not_safe(nodes, registry_answers=registry_answers, disagreements=conflicts))
        # A single host always has the problem of too few nodes, but its one copy is intended.
        one_copy = self._is_single_host() and not conflicts and is_one_copy(nodes, registry_answers=registry_answers)
        if problems and not one_copy:
            reason = problems[0]
            if self._is_single_host():
                problems = [problem for problem in problems if as_concern(problem).subject != TOO_FEW_NODES]
            return _Verdict(safe=False, one_copy=False, reason=reason, problems=problems)

        # The log itself is fine, but a feature such as alerts may have a reason of its own.
        for part in self.parts:
            if reason := part.why_not_safe():
                return _Verdict(safe=False, one_copy=False, reason=reason, problems=[reason])
        if one_copy:
            return _Verdict(safe=False, one_copy=True, reason=ONE_COPY)
        return _Verdict(safe=True, one_copy=False, reason=SAFE)

    def _check_tokens(self, profiles: Mapping[str, Profile], nodes: Sequence[NodeStatus]) -> list[str]:
        """Return warnings that a revoked token may still work. Log new ones, as nobody may read the status."""
        # A host that is down may miss a revocation. That cannot happen while no node serves, because none can be
        # stored.
        is_serving = any(node.listed for node in nodes)
        absent = [node.address for node in nodes if is_serving and node.state == DOWN]
        own_warnings = [server_concern(warning, self._own, ConcernOrigin.OUTAGE) for warning in self._auth_warnings()]
        warnings = [*own_warnings, *token_warnings(profiles, absent)]
        for warning in warnings:
            if self.last is None or warning not in self.last.warnings:
                log.warning("tokens may be out of date", reason=str(warning))
        return warnings

    def _registry_replies(self) -> dict[str, TimedReply[Leases]]:
        return self._ask_leases.replies(self.client.registries, listed=self.client.registries, one_suffices=True)

    def _fingerprint(self, leases: Mapping[str, TimedReply[Leases]]) -> object:
        """Summarise what is known without asking the nodes. `watch` collects a new status when this value changes."""
        leases_by_registry = {
            address: [(lease.address, lease.listed, lease.alive) for lease in answer.reply.leases]
            for address, answer in leases.items()
        }
        suspects = set(self.client.detector.suspects())
        failed_requests = sum(counts.failures.total() for counts in self.client.statistics.nodes.values())
        warnings = (*self._warnings, *self._auth_warnings())
        return leases_by_registry, suspects, failed_requests, warnings

    def _update_leases(self, answers: Sequence[Leases]) -> None:
        """Replace the known leases with those that the registries report. If none answered, keep the old addresses."""
        if not answers:
            # A negative `renewed_s` makes the status show no age for the lease.
            self._leases = {key: lease._replace(renewed_s=-1.0) for key, lease in self._leases.items()}
            return
        self._leases = {}
        for answer in answers:
            for lease in answer.leases:
                # Where registries disagree about a process, the most favourable lease wins: listed, then alive.
                key = (lease.service, lease.address)
                best = self._leases.get(key)
                if best is None or (lease.listed, lease.alive) > (best.listed, best.alive):
                    self._leases[key] = lease
        self._members = answers[0].members

        # Forget the status of addresses that are gone.
        known = {*self.client.registries, *(address for _, address in self._leases)}
        self._since = {address: since for address, since in self._since.items() if address in known}

    def _leases_of(self, service: str) -> list[LeaseInfo]:
        return [lease for (name, _), lease in self._leases.items() if name == service]

    def _since_time(self, address: str, status: Reachability, report: Report | None = None) -> str:
        """Record a process's current status, and return since when it has had that status, as RFC 3339 text.

        That is when this facade noticed the change or, at the first collection, the time that the process reports.
        """
        observed = self._since.get(address)
        if observed is None and report and report.since_ms:
            self._since[address] = _ObservedStatus(status, report.since_ms)
        elif observed is None or observed.status != status:
            self._since[address] = _ObservedStatus(status, ids.now_ms())
        return ids.text_of_ms(self._since[address].since_ms)

    def _steady_reports(self, reports: Mapping[str, Report]) -> dict[str, Report]:
        """Return the reports of the nodes whose view of the Hazelcast members has not changed for STEADY_S.

        Only those are checked for missing members, because views differ while members start. At the first collection, a
        node's view counts as unchanged for as long as the node has been in its current state.
        """
        now_s = self._clock()
        views: dict[str, _MemberView] = {}
        since_s: dict[str, float] = {}

        # Find for each node since when it has seen the same members.
        for address, report in reports.items():
            views[address] = _MemberView(report.own_member, {member.uuid for member in report.members})
            if address not in self._views:
                in_state_s = max(self._now_ms() - report.since_ms, 0) / 1_000
                since_s[address] = now_s - in_state_s
            elif views[address] == self._views[address]:
                since_s[address] = self._view_since_s[address]
            else:
                since_s[address] = now_s

        self._views = views
        self._view_since_s = since_s
        return {address: report for address, report in reports.items() if now_s - since_s[address] >= STEADY_S}

    def _server_status(
        self, address: str, answer: TimedReply[Report] | None, lease: LeaseInfo | None = None, *, is_up: bool
    ) -> ServerStatus:
        """Build the status entry of one process. `answer` is its report, or None if it is down or is a facade."""
        status: Reachability
        if not is_up:
            status = "down"
        elif address in self.client.detector:
            status = "suspect"
        else:
            status = "up"

        report = None
        round_trip_ms = None
        version = ""
        if answer:
            report = answer.reply
            round_trip_ms = answer.round_trip_ms
            version = report.version
        elif address == self._own:
            version = VERSION

        return ServerStatus(
            address=address,
            status=status,
            since=self._since_time(address, status, report),
            version=version,
            round_trip_ms=round_trip_ms,
            lease_age_s=round(lease.renewed_s, 1) if lease and lease.renewed_s >= 0 else None,
        )

    def _node_status(
        self, lease: LeaseInfo, answer: TimedReply[Report] | None, health: TimedReply[LookupResult] | None
    ) -> NodeStatus:
        """Build a logging node's status from its report and health, and this facade's statistics about it."""
        address = lease.address
        is_up = answer is not None
        server = self._server_status(address, answer, lease, is_up=is_up)

        # A node without an answer is down. The reason is known only if it has refused this cluster's call.
        if answer:
            reported = _reported_fields(answer.reply)
        else:
            refusal = self._foreign.get(address)
            reported = {"state": DOWN, "reason": refusal.reason if refusal else ""}

        # Add what this facade has measured of its own requests to the node.
        counts = self.client.statistics.nodes.get(address, NodeCounts())
        p50_ms = p99_ms = None
        if counts.recent_s:
            p50_ms = round(counts.quantile_ms(0.5), 2)
            p99_ms = round(counts.quantile_ms(0.99), 2)

        return NodeStatus(
            **msgspec.structs.asdict(server),
            listed=lease.listed,
            served=counts.answers,
            errors=counts.failures.total(),
            p50_ms=p50_ms,
            p99_ms=p99_ms,
            **reported,
            **self._last_health(address, health, is_up=is_up),
        )

    def _last_health(self, address: str, answer: TimedReply[LookupResult] | None, *, is_up: bool) -> dict[str, Any]:
        """Return the clock and disk fields for a node's status. A node that is up but did not answer keeps its last."""
        # A fresh answer replaces the remembered one. Without an answer, the remembered one is put back only if the node
        # is still up.
        health = self._healths.pop(address, {}) if answer is None else _health_fields(answer)
        if not is_up:
            return {}
        if health:
            self._healths[address] = health
        return health


def _reported_fields(report: Report) -> dict[str, Any]:
    """Convert a node's report into keyword arguments for `NodeStatus`."""
    return {
        "state": str(report.state),
        "started": ids.text_of_ms(report.started_ms),
        "total": report.served,
        "member": report.own_member,
        "members": len(report.members),
        "term": report.term,
        "in_sync": list(report.in_sync),
        "missing_nodes": list(report.missing_nodes or ()),
        "unconfirmed": report.unconfirmed,
        "reason": report.reason,
        "cluster_id": report.profile.cluster_id if report.profile else "",
        "messages": report.messages,
        "journal_bytes": report.journal_bytes,
        "key_bytes": report.key_bytes,
        "erasure_bytes": report.erasure_bytes,
        "segments": report.segments,
        "sealed_messages": report.sealed_messages,
        "synced": ids.text_of_ms(report.synced_ms) if report.synced_ms else "",
    }


def _health_fields(answer: TimedReply[LookupResult]) -> dict[str, Any]:
    """Compute the clock offset and the disk fields of a node's status from its health reply; {} if it is invalid."""
    try:
        health = Health.of(answer.reply)
    except ValueError:
        return {}
    # Assume that the node read its clock halfway through the round trip.
    asked_ms = answer.arrived_ms - answer.round_trip_ms / 2
    return {
        "clock_ahead_s": round((health.now_ms - asked_ms) / 1_000, 2) + 0.0,  # Adding 0.0 turns -0.0 into 0.0.
        "free_bytes": health.free_bytes if health.free_bytes >= 0 else None,
        "full_in_s": health.full_s if health.full_s >= 0 else None,
    }


def _hazelcast_status(
    reports: Mapping[str, Report], configured: Sequence[str], silent_starters: Mapping[str, str]
) -> HazelcastStatus:
    """Build the status of the Hazelcast map from the logging nodes' reports, which are keyed by address.

    `configured` has the addresses of the members that should exist. `silent_starters` maps the address of a member to
    the node that started it, for the nodes that do not answer now.
    """
    feeders = [address for address, report in reports.items() if report.map]
    # The feeder, the node that copies messages into the map, has the latest counts. Without one, ask all nodes.
    counting_reports = [reports[address] for address in feeders or reports]
    entries = max((report.entries for report in counting_reports), default=-1)  # Negative means unknown.
    messages = max(map(_messages_in_default_topic, counting_reports), default=0)

    known_entries = None
    summary = ""
    if entries >= 0:
        known_entries = entries
        summary = f"{min(entries, messages):,} of {messages:,} messages in the map"

    # If nodes answer and none of them sees a member, as with the embedded engine, no members are shown.
    shows_members = not reports or any(report.members for report in reports.values())
    partition_counts = [sum(member.partitions for member in report.members) for report in reports.values()]
    return HazelcastStatus(
        partitions=max(partition_counts, default=0),
        entries=known_entries,
        members=_member_statuses(reports, configured, silent_starters) if shows_members else [],
        messages=messages,
        feeder=next(iter(feeders), ""),
        summary=summary,
    )


def _messages_in_default_topic(report: Report) -> int:
    """The map holds only the topic `default`, which a report lists first, if it lists topics at all."""
    if report.topics:
        return report.topics[0].messages
    return report.messages


def _member_statuses(
    reports: Mapping[str, Report], configured: Sequence[str], silent_starters: Mapping[str, str]
) -> list[MemberStatus]:
    """Build the status of each configured Hazelcast member, and then of any other that a logging node sees."""
    seen = {member.address: member for report in reports.values() for member in report.members}
    # After a split, each side has its own partition table. So prefer what a member's own node says about it.
    for report in reports.values():
        for member in report.members:
            if member.address == report.own_member:
                seen[member.address] = member

    # Index the reports: which node runs each member, how many entries each member has, and what each node sees.
    node_by_member = dict(silent_starters)
    entries_by_uuid: dict[str, int] = {}
    visible_by_node: dict[str, set[str]] = {}
    for node, report in reports.items():
        if report.own_member:
            node_by_member[report.own_member] = node
        if report.map:
            entries_by_uuid.update(report.map.shares)
        visible_by_node[node] = {member.address for member in report.members}

    # A configured member that no node sees is listed with empty values.
    statuses = []
    for address in dict.fromkeys([*configured, *seen]):
        node = node_by_member.get(address, "")
        if address not in seen:
            statuses.append(MemberStatus(address=address, uuid="", node=node, partitions=0, seen_by=[]))
            continue
        member = seen[address]
        statuses.append(
            MemberStatus(
                address=address,
                uuid=member.uuid,
                node=node,
                partitions=member.partitions,
                seen_by=[observer for observer, visible in visible_by_node.items() if address in visible],
                entries=None if address in silent_starters else entries_by_uuid.get(member.uuid),
            )
        )
    return statuses
