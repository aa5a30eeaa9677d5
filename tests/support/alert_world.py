"""Three hosts with real alert services and model logging nodes, on virtual time. Requests go through the codec."""

import asyncio
import contextlib
import json
import random
from collections import Counter, defaultdict

from common import ids
from common.client.discovery import Discovery
from common.client.object_kinds import RULES
from common.client.objects import ObjectTable
from common.errors import DeliveryError, TimedOutError
from common.protocol.alert_rules import TOPIC, Rule, RuleEntry
from common.protocol.alerts import FindErased, Forget, FoundErased, Match, Matched, MatchTally, Watched
from common.protocol.content import Message, VectorEntry
from common.protocol.messages import (
    Append,
    Appended,
    Arrived,
    Code,
    Count,
    Counted,
    Erased,
    Failure,
    LookupResult,
    Page,
    Ping,
    Read,
    ReadSince,
    State,
    Status,
    StepCount,
    Tail,
    Tailed,
)
from common.protocol.search import Search
from common.protocol.summaries import SentSummary
from common.query.dimensions import key_of
from nodes.alerts.service import AlertService
from nodes.messages import MessagesNode
from tests.support.memory_transport import AsyncMemoryTransport

HOSTS = ("a", "b", "c")
START_MS = 1_800_000_000_000
BROKEN = "broken"  # a word that cannot be searched for


def now_ms():
    """The virtual clock."""
    return START_MS + round(1_000 * asyncio.get_running_loop().time())


def new_id(time_ms=None):
    """An id of the virtual clock, or of another time."""
    return ids.id_at((time_ms or now_ms()) * 1_000_000, random.getrandbits(62))


class ModelLog:
    """The log of one host: for each origin a list of messages and of Forget requests. A position counts them.

    Attributes:
        step, took_ms, truncated, error: the records that a Match reads of each origin, and what it reports.
    """

    step, took_ms, truncated, error = 1_000, 1.0, False, ""

    def __init__(self, world, host):
        self.world, self.host = world, host
        self.records = {origin: [] for origin in range(1, len(HOSTS) + 1)}

    def append(self, records):
        """Store records here and at the hosts that this one reaches."""
        self.records[HOSTS.index(self.host) + 1] += records
        self.world.replicate()

    def end(self):
        """The position after all records."""
        return json.dumps([len(records) for records in self.records.values()])

    def between(self, position="", end=None, *, internal=False):
        """The messages between two positions that are neither erased nor forgotten."""
        starts = json.loads(position or "[0, 0, 0]")
        if internal:
            forgets = [one for records in self.records.values() for one in records if isinstance(one, Forget)]
            starts = map(max, starts, starts, *(json.loads(forget.position) for forget in forgets))
        return [
            record
            for records, start, stop in zip(self.records.values(), starts, json.loads(end or self.end()), strict=True)
            for record in records[start:stop]
            if isinstance(record, Message) and bool(record.topic) == internal and record.id not in self.world.erased
        ]

    async def handle(self, request):
        """Answer like a logging node."""
        await asyncio.sleep(0.002)
        if any(len(self.records[origin]) < upto for origin, upto in getattr(request, "session", ())):
            return Failure(code=Code.BEHIND, reason="behind")
        if isinstance(request, Ping):
            return Status(service="logging-service", state=State.READY)
        if isinstance(request, Append | Forget):
            self.append(request.entries if isinstance(request, Append) else [request])
        if isinstance(request, Tail) and (request.journal, request.after) == (self.host, self._arrivals()):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(1):  # wait_for of Python 3.11 loses a cancellation that meets the event
                    await self.world.changed.wait()
        if isinstance(request, FindErased):
            return FoundErased(ids=tuple(self.world.erased.intersection(request.ids)), node=self.host)
        kind, members = self._answer(request)
        vector = tuple(VectorEntry(origin, len(records)) for origin, records in self.records.items())
        return kind(node=self.host, vector=vector, **members)

    def _arrivals(self):
        return sum(map(len, self.records.values()))

    def _answer(self, request):
        match request:
            case Append() | Forget():
                return (Appended, {}) if isinstance(request, Append) else (Erased, {"known": True})
            case Tail():
                return Tailed, {"journal": self.host, "entries": (), "next": self._arrivals(), "more": False}
            case ReadSince():
                stored = tuple(self.between(request.position, internal=True))
                return Arrived, {"entries": stored, "positions": (), "next": self.end(), "more": False}
            case Read():
                page = tuple(message for message in self.between() if request.after < message.id < request.before)
                return Page, {"entries": page, "next": None}
            case Match():
                return Matched, {"results": tuple(map(self._watch, request.watches)), "took_ms": self.took_ms}
            case Count():
                return Counted, self._count(request)

    def _count(self, request):
        steps = defaultdict(Counter)
        for message in self.between():
            if request.after < message.id < request.before and request.search.contains in message.msg:
                begin_ms = ids.time_ms(message.id) // request.step_ms * request.step_ms
                steps[begin_ms][key_of(_group(message, request.group))] += 1
        return {
            "steps": tuple(StepCount(begin_ms, groups.total()) for begin_ms, groups in steps.items()),
            "summaries": tuple(SentSummary(groups.total(), tuple(groups.items())) for groups in steps.values()),
            "next": None,
        }

    def _watch(self, watch):
        if self.error:
            return Watched(next=watch.position, error=self.error)
        if watch.search.contains == BROKEN:
            return Watched(next=watch.position, error="too costly")
        starts, stops, missing = json.loads(watch.position), json.loads(self.end()), 0
        for other in watch.also:
            starts = list(map(max, starts, json.loads(other)))
        if watch.until:
            until = json.loads(watch.until)
            starts, stops = list(map(min, starts, until)), list(map(min, stops, until))
            missing = sum(until) - sum(stops)
        bounds = list(zip(starts, stops, strict=True))
        ends = [max(start, min(start + self.step, end)) for start, end in bounds]
        groups = defaultdict(list)
        for message in self.between(json.dumps(starts), json.dumps(ends)):
            if watch.search.contains in message.msg:
                step = watch.step_ms and ids.time_ms(message.id) // watch.step_ms
                groups[_group(message, watch.by), step].append(message.id)
        tallies = tuple(
            MatchTally(
                group=group,
                messages=len(matches),
                ids=tuple(matches[:5]),
                first_ms=ids.time_ms(min(matches)),
                last_ms=ids.time_ms(max(matches)),
            )
            for (group, _), matches in groups.items()
        )
        behind = sum(max(end - reached, 0) for (_, end), reached in zip(bounds, ends, strict=True))
        return Watched(next=json.dumps(ends), tallies=tallies, behind=behind, missing=missing, truncated=self.truncated)


def _group(message, dimensions):
    return tuple(json.loads(message.fields or "{}").get(name) for name in dimensions)


class Receivers:
    """Stands for Destinations.

    Attributes:
        down: the error that each failing destination raises.
        attempts, received: by destination, the times of all attempts, and what has arrived.
    """

    names = ("ops", "chat")

    def __init__(self):
        self.down, self.attempts, self.received = {}, defaultdict(list), defaultdict(list)
        self.heartbeats = 0

    async def send(self, name, content):
        """See Destinations."""
        self.attempts[name].append(now_ms())
        await asyncio.sleep(0.01)
        if name in self.down:
            raise DeliveryError("it is down", self.down[name])
        self.received[name].append(content)

    async def heartbeat(self):
        """See Destinations."""
        if "heartbeat" in self.down:
            raise DeliveryError("it is down")
        self.heartbeats += 1

    def counted(self, name="ops"):
        """The matches that have arrived, for a receiver that ignores a repeated id."""
        return sum(
            {content.notification.id: content.notification.count for content in self.received[name][::-1]}.values()
        )


class _HostTransport(AsyncMemoryTransport):
    def __init__(self, world, host):
        super().__init__({})
        self._handlers, self._world, self._host, self.is_dead = world.handlers, world, host, False

    async def call(self, address, request, *, timeout_s):
        world = self._world
        is_blocked = (self._host, address) in world.blocked
        if self.is_dead or is_blocked or not world.reaches(self._host, address.partition(":")[0]):
            await asyncio.sleep(timeout_s)
            raise TimedOutError(address, "no reply")
        world.requests[type(request)] += 1
        reply = await super().call(address, request, timeout_s=timeout_s)
        self.called.clear()
        if isinstance(request, Append) and world.lost_replies:
            world.lost_replies -= 1
            raise TimedOutError(address, "no reply")
        return reply


class AlertWorld:
    """The hosts. Each has a registry at port 1, a logging node at port 2 and a messages node at port 3.

    Attributes:
        blocked: pairs of a host and an address that it cannot reach.
        lost_replies: the number of further appends whose replies get lost.
        requests: how many of each type were sent.
    """

    def __init__(self):
        self.receivers, self.logs = Receivers(), {host: ModelLog(self, host) for host in HOSTS}
        self.handlers, self.services, self._running = {}, {}, {}
        self.blocked, self.erased, self.apart, self.lost_replies = set(), set(), set(), 0
        self.requests, self.changed = Counter(), asyncio.Event()
        self._tasks = []

    async def __aenter__(self):
        for host in HOSTS:
            self.start(host)
        return self

    async def __aexit__(self, *_):
        for task in self._tasks:
            task.cancel()
        await asyncio.wait(self._tasks, timeout=60)
        assert all(task.cancelled() for task in self._tasks)

    def start(self, host):
        """Start a host, whose messages node remembers nothing."""

        async def registry(request):
            if isinstance(request, Ping):
                return Status(service="registry", state=State.READY)
            port = 2 if request.name == "logging-service" else 3
            listed = tuple(f"{other}:{port}" for other in HOSTS if self.reaches(host, other))
            return LookupResult(name=request.name, values=listed)

        transport = _HostTransport(self, host)
        discovery = Discovery(transport, [f"{other}:1" for other in HOSTS])
        service = self.services[host] = AlertService(
            f"{host}:3", discovery, self.receivers, heartbeat_s=10, now_ms=now_ms
        )
        node = MessagesNode(discovery, alerts=service)
        self.handlers |= {f"{host}:1": registry, f"{host}:2": self.logs[host].handle, f"{host}:3": node.handle}
        self._tasks.append(asyncio.create_task(service.run()))
        self._running[host] = transport, self._tasks[-1]
        self.replicate()

    def kill(self, host):
        """End a host at once."""
        transport, task = self._running.pop(host)
        transport.is_dead = True
        del self.services[host]
        task.cancel()

    def split(self, *hosts):
        """Separate these hosts from the others; none to heal the network."""
        self.apart = set(hosts)
        self.replicate()

    def reaches(self, host, other):
        """True if both hosts run on one side."""
        return {host, other} <= self._running.keys() and (host in self.apart) == (other in self.apart)

    def replicate(self):
        """Copy records between the hosts that reach each other."""
        for host, log in self.logs.items():
            for source in (self.logs[other] for other in HOSTS if self.reaches(host, other)):
                for origin, records in log.records.items():
                    records += source.records[origin][len(records) :]  # noqa: PLW2901
        self.changed.set()
        self.changed.clear()

    def post(self, text, host="c", *, time_ms=None, count=1, **fields):
        """Store messages, and return the id of the last one."""
        messages = [Message(new_id(time_ms), text, json.dumps(fields) if fields else "") for _ in range(count)]
        self.logs[host].append(messages)
        return messages[-1].id

    def rules(self, host="c"):
        """The entries as a facade reads them."""
        return ObjectTable(RULES, (message.msg for message in self.logs[host].between(internal=True))).entries

    def put(self, name, word="boom", *, notify=("ops",), changed_at="", **members):
        """Make or change a rule; without a word, remove it."""
        old, log = self.rules().get(name), self.logs["c"]
        version = max(new_id(), ids.following(old.version)) if old else new_id()
        start = {"origin": version, "position": log.end(), "made_ms": now_ms()}
        rule = Rule(name=name, query=word, search=Search(word), notify=notify, **members) if word else None
        if old and old.rule:
            start = {key: getattr(old, key) for key in (*start, "revision", "changed_at")}
            if rule and rule.watched != old.rule.watched:
                start |= {"revision": version, "changed_at": changed_at or log.end()}
        entry = RuleEntry(name=name, version=version, rule=rule, **start)
        log.append([Message(version, RULES.encode(entry), topic=TOPIC)])

    def evaluators(self):
        """The hosts that say that they evaluate."""
        return sorted(host for host, service in self.services.items() if service.report("").is_evaluating)

    def report(self, name):
        """The report of a rule from the one evaluator."""
        (host,) = self.evaluators()
        (report,) = self.services[host].report(name).rules
        return report
