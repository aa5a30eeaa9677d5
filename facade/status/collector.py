"""The status of the cluster: the registries name all processes, and each process reports.

The status also has the rate of the requests that this facade answers.
"""

import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec
import structlog

from common import VERSION, ids
from common.client.health import NodeCounts
from common.errors import ForeignError
from common.protocol.admin import HEALTH, Health, Inspect, LeaseInfo, Leases, ListLeases, Report, TopicReport
from common.protocol.alerts import AlertReport, InspectAlerts
from common.protocol.identity import Profile
from common.protocol.messages import Lookup, LookupResult
from common.telemetry.metrics import quantile
from facade.client.client import Client
from facade.scheduler import SingleFlight
from facade.status import topics
from facade.status.agreement import agreement_warnings, disagreements, filter_warnings, listed_elsewhere, token_warnings
from facade.status.alerts import AlertInquiry, AlertStatus, alert_warnings, why_unevaluated
from facade.status.inquiry import Inquiry, TimedReply
from facade.status.judgement import (
    DOWN,
    ONE_COPY,
    SAFE,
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

log = structlog.get_logger()

ANSWER_S = 0.2  # so that hanging processes delay the page by at most 0.5 s
SILENCE_S = 2.0  # a listed process is down after this time without an answer; the peers of a hung node unlist it sooner
SINGLE_SILENCE_S = 15.0  # the same on a single host: it may be slow, and no old report can make it look safe
STEADY_S = 20.0  # a member starts within 5 s, and three on one busy machine within 15 s
INTERVAL_S = 1.0  # between two calls of `watch`
QUIET_S = 10.0  # between two collections while no request asks, the cluster is healthy, and nothing changes
MAX_AGE_S = 0.5  # of the status in a response; a collection takes up to 0.4 s
EVENTS = 200  # most events that are remembered
SAMPLES = 300  # most samples of the request rate that are kept: five minutes
SAMPLE_S = 1.0  # the status page draws one point a second
LATENCIES = 10_000  # most durations that are kept in one second; further requests are only counted
LOGGING, MESSAGES, FACADE = "logging-service", "messages-service", "facade"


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
        """The last sample; makes a new one if SAMPLE_S have passed since then."""
        elapsed_s = self._clock() - self._began_s
        if not self._samples or elapsed_s >= SAMPLE_S:
            spent_s, rate = sorted(self._spent_s), self._count / max(elapsed_s, SAMPLE_S)
            self._count, self._spent_s, self._began_s = 0, [], self._clock()
            p50_ms, p99_ms = (round(1_000 * quantile(spent_s, share), 2) if spent_s else None for share in (0.5, 0.99))
            self._samples.append(
                RequestRateSample(
                    time=ids.text_of_ms(self._now_ms()), requests_per_s=round(rate, 1), p50_ms=p50_ms, p99_ms=p99_ms
                )
            )
        return self._samples[-1]

    def samples(self) -> list[RequestRateSample]:
        """The samples of the last five minutes, the oldest first."""
        return list(self._samples)


class StatusCollector:
    """Asks all processes for their status at the same time, and remembers what has changed.

    Args:
        client: has the registries, and knows what this facade observed of each node.
        own: host:port of this facade.
        settings: its `shared_settings`.
        warnings: about unprotected interfaces of this facade, which precede those about the cluster.
        auth_warnings: returns the problems of this facade with the cluster's tokens.
        is_single_host: True while `threefold serve` runs the cluster on one host, whose one copy is intended.
        command_of: spells a command of `threefold cluster` for a warning, so that it finds this cluster.
        answer_s: how long a collection waits for all registries, then for all others.
        clock: seconds from any start.
        now_ms: milliseconds since 1970.

    Attributes:
        last: the last status, without events; None before the first collection.
        topics, alerts: those of the last collection.
    """

    def __init__(
        self,
        client: Client,
        *,
        own: str = "",
        settings: Mapping[str, str] | None = None,
        warnings: Sequence[str] = (),
        auth_warnings: Callable[[], Sequence[str]] = list,
        is_single_host: Callable[[], bool] = lambda: False,
        command_of: topics.CommandOf = topics.plain_command,
        answer_s: float = ANSWER_S,
        clock: Callable[[], float] = time.perf_counter,
        now_ms: Callable[[], int] = ids.now_ms,
    ) -> None:
        self._is_single_host = is_single_host
        self._command_of = command_of
        self._clock = clock
        self._now_ms = now_ms
        self.client = client
        self._scheduler = client.scheduler
        self._own = own
        self._settings = settings or {}
        self._warnings = warnings  # not copied: under waitress the first request may add one
        self._auth_warnings = auth_warnings
        self.request_rate = RequestRate()
        self.last: ClusterStatus | None = None
        self.topics: list[TopicReport] = []
        self.alerts = AlertStatus()
        self._events: deque[StatusEvent] = deque(maxlen=EVENTS)
        self._shared = SingleFlight(self._scheduler, self._with_events, clock=clock)
        self._since: dict[str, tuple[Reachability, int]] = {}
        self._healths: dict[str, dict[str, Any]] = {}  # the last health of each node that answers
        self._views: dict[str, tuple[object, float]] = {}  # the members that each node sees, and since when
        self._leases: dict[tuple[str, str], LeaseInfo] = {}
        self._members: tuple[str, ...] = ()
        inquiry = partial(Inquiry, client, answer_s=answer_s, clock=clock, now_ms=now_ms)
        self._ask_leases: Inquiry[Leases] = inquiry(ListLeases(), Leases, silence_s=SILENCE_S)
        self._ask_reports: Inquiry[Report] = inquiry(Inspect(), Report, silence_s=SILENCE_S)
        # A late answer says little about a clock.
        self._ask_healths: Inquiry[LookupResult] = inquiry(Lookup(name=HEALTH), LookupResult, silence_s=answer_s)
        self._ask_alerts = AlertInquiry(
            client, inquiry(InspectAlerts(), AlertReport, silence_s=SILENCE_S), answer_s=answer_s, clock=clock
        )
        self._has_alerts = False  # according to the last reports of logging nodes
        self._foreign: dict[str, ForeignError] = {}  # the refusals of this collection, by address
        self._collected_signs: object = None  # see `_signs`
        self._quiet_until_s = float("-inf")

    def watch(self) -> None:
        """Take a sample of the request rate, and collect the status if it may have changed, so that events are noted.

        While the cluster is healthy, only the registries are asked: a node that fails loses its place in their lists.
        """
        self.request_rate.last()
        if self._clock() >= self._quiet_until_s or self._signs(self._registry_replies()) != self._collected_signs:
            self.status()

    def status(self, *, max_age_s: float = MAX_AGE_S) -> ClusterStatus:
        """The status with the latest events, at most `max_age_s` old; shared by the requests of a facade."""
        return self._shared.get(max_age=max_age_s)

    def retention_days(self, topic: str) -> float:
        """The limit of age that is in force for a topic now; 0 if there is none, or if no node reports it."""
        self.status()
        return next((report.retention_days for report in self.topics if report.topic == topic), 0.0)

    def _with_events(self) -> ClusterStatus:
        status = self.collect()
        if self.last:
            self._events.extendleft(changes(self.last, status))
        self.last = status
        return msgspec.structs.replace(status, events=list(self._events))

    def collect(self) -> ClusterStatus:
        """The current status, without events.

        It takes at most about 2 * `answer_s`, unless the first answer of a listed process is late.
        """
        leases = self._registry_replies()
        signs, fresh = self._signs(leases), [answer.reply for answer in leases.values() if not answer.is_stale]
        self._update_leases(fresh or [answer.reply for answer in leases.values()])
        asked = {address: None for service, address in self._leases if service != FACADE} | dict.fromkeys(leases)
        listed = {*leases, *(lease.address for lease in self._leases.values() if lease.listed and lease.alive)}
        healths = self._scheduler.started(
            partial(self._ask_healths.replies, [lease.address for lease in self._of(LOGGING)])
        )
        ask_alerts = partial(self._ask_alerts.status, [lease.address for lease in self._of(MESSAGES)], listed)
        alerts = self._scheduler.started(ask_alerts) if self._has_alerts else None
        self._ask_reports.silence_s = SINGLE_SILENCE_S if self._is_single_host() else SILENCE_S
        answers = self._ask_reports.replies(asked, listed=listed)
        health = self._scheduler.wait(healths)
        self._foreign = self._ask_leases.foreign() | self._ask_reports.foreign()
        nodes = [
            self._node(lease, answers.get(lease.address), health.get(lease.address)) for lease in self._of(LOGGING)
        ]
        reports = {node.address: answers[node.address].reply for node in nodes if node.address in answers}
        if reports:
            self._has_alerts = any(report.has_alerts for report in reports.values())
        self.alerts = self._scheduler.wait(alerts) if alerts else ask_alerts() if self._has_alerts else AlertStatus()
        engine = next((report.engine for report in reports.values() if report.engine), "")
        profiles = {address: answer.reply.profile for address, answer in answers.items() if answer.reply.profile}
        conflicts = [*listed_elsewhere(profiles, len(nodes)), *disagreements(reports)]
        reason = next(why_not_safe(nodes, registry_answers=bool(leases), disagreements=conflicts), "")
        one_copy = self._is_single_host() and not conflicts and is_one_copy(nodes, registry_answers=bool(leases))
        if (one_copy or not reason) and (unevaluated := why_unevaluated(self.alerts)):
            reason, one_copy = unevaluated, False
        steady = self._steady(reports)
        members_have_met = all(address in steady or report.engine == "embedded" for address, report in reports.items())
        has_settled = members_have_met and not any(answer.is_stale for answer in answers.values())
        is_quiet = (one_copy or not reason) and has_settled
        self._collected_signs, self._quiet_until_s = signs, self._clock() + (QUIET_S if is_quiet else 0)
        # A node that copies the files of a peer has no engine yet, and reports no topics.
        opened = {address: report for address, report in reports.items() if report.engine}
        self.topics = topics.combined(opened)
        return ClusterStatus(
            safe=not reason,
            one_copy=one_copy,
            reason=ONE_COPY if one_copy else reason or SAFE,
            cluster_id=next((node.cluster_id for node in nodes if node.cluster_id), ""),
            time=ids.text_of_ms(self._now_ms()),
            engine=engine,
            registries=[
                self._server(address, answers.get(address), address in leases) for address in self.client.registries
            ],
            facades=[
                self._server(lease.address, None, lease.alive or lease.address == self._own, lease)
                for lease in self._of(FACADE)
            ],
            messages_nodes=[
                self._server(lease.address, answers.get(lease.address), lease.address in answers, lease)
                for lease in self._of(MESSAGES)
            ],
            logging_nodes=nodes,
            topics=topics.statuses(self.topics) or msgspec.UNSET,
            hazelcast=_hazelcast(reports, self._members),
            traffic=self.request_rate.last(),
            warnings=[
                *self._warnings,
                *agreement_warnings(reports, [answer.reply for answer in answers.values()], self._foreign),
                *filter_warnings(reports, self._settings),
                *topics.topic_warnings(opened, self._command_of),
                *self._check_tokens(profiles, nodes),
                *clock_warnings(nodes, self._own),
                *disk_warnings(nodes),
                *full_disk_advice(nodes, reports),
                *sealing_warnings(reports),
                *archive_warnings(reports),
                *member_warnings(steady),
                *feeder_warnings(nodes, steady),
                *map_warnings(reports),
                *alert_warnings(self.alerts, self._now_ms()),
            ],
            events=[],
        )

    def _check_tokens(self, profiles: Mapping[str, Profile], nodes: Sequence[NodeStatus]) -> list[str]:
        """The warnings that a revoked token may still work. New ones are logged, because nobody may read the status."""
        is_serving = any(node.listed for node in nodes)
        absent = [node.address for node in nodes if is_serving and node.state == DOWN]
        warnings = [*self._auth_warnings(), *token_warnings(profiles, absent)]
        for warning in warnings:
            if self.last is None or warning not in self.last.warnings:
                log.warning("tokens may be out of date", reason=warning)
        return warnings

    def _registry_replies(self) -> dict[str, TimedReply[Leases]]:
        return self._ask_leases.replies(self.client.registries, listed=self.client.registries, one_suffices=True)

    def _signs(self, leases: Mapping[str, TimedReply[Leases]]) -> object:
        """A fingerprint of the state that needs no request to the nodes. When it changes, the nodes are asked."""
        return (
            {
                address: [(lease.address, lease.listed, lease.alive) for lease in answer.reply.leases]
                for address, answer in leases.items()
            },
            set(self.client.detector.suspects()),
            sum(counts.failures.total() for counts in self.client.statistics.nodes.values()),
            (*self._warnings, *self._auth_warnings()),
        )

    def _update_leases(self, answers: Sequence[Leases]) -> None:
        """Take the leases that the registries report; if none answers, keep the addresses of the last collection."""
        if not answers:
            self._leases = {key: lease._replace(renewed_s=-1.0) for key, lease in self._leases.items()}
            return
        self._leases = {}
        for lease in (lease for answer in answers for lease in answer.leases):
            key = (lease.service, lease.address)
            best = self._leases.get(key)
            if best is None or (lease.listed, lease.alive) > (best.listed, best.alive):
                self._leases[key] = lease
        self._members = answers[0].members
        listed = {*self.client.registries, *(address for _, address in self._leases)}
        self._since = {address: since for address, since in self._since.items() if address in listed}

    def _of(self, service: str) -> list[LeaseInfo]:
        return [lease for (name, _), lease in self._leases.items() if name == service]

    def _since_time(self, address: str, status: Reachability, report: Report | None = None) -> str:
        """When the status of a process began.

        It is the time at which this facade noticed it or, at the first collection, the time that the process reports.
        """
        last = self._since.get(address)
        if last is None or last[0] != status:
            since_ms = report.since_ms if report and last is None and report.since_ms else ids.now_ms()
            self._since[address] = last = (status, since_ms)
        return ids.text_of_ms(last[1])

    def _steady(self, reports: Mapping[str, Report]) -> dict[str, Report]:
        """The reports of the nodes that have seen the same Hazelcast members for STEADY_S.

        At the first collection, a node counts as steady for as long as it has been in its state.
        """
        now_s, before, self._views = self._clock(), self._views, {}
        for address, report in reports.items():
            view = (report.own_member, {member.uuid for member in report.members})
            last, since_s = before.get(address, (view, now_s - max(self._now_ms() - report.since_ms, 0) / 1_000))
            self._views[address] = view, since_s if last == view else now_s
        return {address: report for address, report in reports.items() if now_s - self._views[address][1] >= STEADY_S}

    def _server(
        self, address: str, answer: TimedReply[Report] | None, up: bool, lease: LeaseInfo | None = None
    ) -> ServerStatus:
        """The status of a process. Facades answer no status requests, so one is up if it has a lease."""
        status: Reachability = "down" if not up else "suspect" if address in self.client.detector else "up"
        return ServerStatus(
            address=address,
            status=status,
            since=self._since_time(address, status, answer.reply if answer else None),
            version=answer.reply.version if answer else VERSION if address == self._own else "",
            round_trip_ms=answer.round_trip_ms if answer else None,
            lease_age_s=round(lease.renewed_s, 1) if lease and lease.renewed_s >= 0 else None,
        )

    def _node(
        self, lease: LeaseInfo, answer: TimedReply[Report] | None, health: TimedReply[LookupResult] | None
    ) -> NodeStatus:
        address, counts = lease.address, self.client.statistics.nodes.get(lease.address, NodeCounts())
        report = answer.reply if answer else None
        server = self._server(address, answer, answer is not None, lease)
        reported: dict[str, Any] = (
            {
                "started": ids.text_of_ms(report.started_ms),
                "total": report.served,
                "member": report.own_member,
                "members": len(report.members),
                "term": report.term,
                "in_sync": list(report.in_sync),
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
            if report
            else {"reason": self._foreign[address].reason if address in self._foreign else ""}
        )
        return NodeStatus(
            **msgspec.structs.asdict(server),
            state=str(report.state) if report else DOWN,
            listed=lease.listed,
            served=counts.answers,
            errors=counts.failures.total(),
            p50_ms=round(counts.quantile_ms(0.5), 2) if counts.recent_s else None,
            p99_ms=round(counts.quantile_ms(0.99), 2) if counts.recent_s else None,
            **reported,
            **self._last_health(address, health, up=answer is not None),
        )

    def _last_health(self, address: str, answer: TimedReply[LookupResult] | None, *, up: bool) -> dict[str, Any]:
        """The health fields of a node's status. A node that is up but too busy to answer keeps its last values."""
        health = self._healths.pop(address, {}) if answer is None else _health(answer)
        if up and health:
            self._healths[address] = health
        return health if up else {}


def _health(answer: TimedReply[LookupResult]) -> dict[str, Any]:
    """The fields of a node's status about its clock and its disk."""
    try:
        health = Health.of(answer.reply)
    except ValueError:
        return {}
    asked_ms = answer.arrived_ms - answer.round_trip_ms / 2  # when the node read its clock, by that of this facade
    return {
        "clock_ahead_s": round((health.now_ms - asked_ms) / 1_000, 2) + 0.0,  # never -0.0
        "free_bytes": health.free_bytes if health.free_bytes >= 0 else None,
        "full_in_s": health.full_s if health.full_s >= 0 else None,
    }


def _hazelcast(reports: Mapping[str, Report], configured: Sequence[str]) -> HazelcastStatus:
    """The configured Hazelcast members and those that nodes see, each as its own node reports it, if that answers."""
    seen = {member.address: member for report in reports.values() for member in report.members}
    for report in reports.values():  # after a split each side has its own partition table
        seen |= {member.address: member for member in report.members if member.address == report.own_member}
    owners = {report.own_member: address for address, report in reports.items() if report.own_member}
    feeders = {address: report.map for address, report in reports.items() if report.map}
    shares = {uuid: count for fed in feeders.values() for uuid, count in fed.shares}
    members = [
        MemberStatus(
            address=address,
            uuid=seen[address].uuid if address in seen else "",
            node=owners.get(address, ""),
            partitions=seen[address].partitions if address in seen else 0,
            seen_by=[
                node for node, report in reports.items() if address in {member.address for member in report.members}
            ],
            entries=shares.get(seen[address].uuid) if address in seen else None,
        )
        for address in dict.fromkeys([*configured, *seen])
    ]
    counters = [reports[address] for address in feeders or reports]  # a feeder has the latest count
    entries = max((report.entries for report in counters), default=-1)
    messages = max(((report.topics or [report])[0].messages for report in counters), default=0)  # of `default`
    return HazelcastStatus(
        partitions=max((sum(member.partitions for member in report.members) for report in reports.values()), default=0),
        entries=entries if entries >= 0 else None,
        members=members if not reports or any(report.members for report in reports.values()) else [],
        messages=messages,
        feeder=next(iter(feeders), ""),
        summary=f"{min(entries, messages):,} of {messages:,} messages in the map" if entries >= 0 else "",
    )
