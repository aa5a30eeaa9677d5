"""Three hosts with real alert services and model logging nodes, on virtual time.

All requests but the polls go through the codec.
"""

import asyncio
import itertools
import json
import random
from collections import Counter, defaultdict

import msgspec

from common import ids
from common.alerts.destinations.catalog import services
from common.alerts.group_mutes import GroupTable
from common.alerts.rule_encoding import RULES
from common.alerts.rule_table import RuleTable
from common.alerts.rules import TOPIC, GroupMute, Retirement, Rule, RuleEntry
from common.client.discovery import Discovery
from common.client.replicated_objects import next_version
from common.error_tracking.marks.mark_storage import MarkEntry, MarkScope, StoredMark, store_of
from common.error_tracking.marks.message_kind_hashes import hash_of, value_hash_of, wildcards_of
from common.errors import DeliveryError, TimedOutError
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import (
    Append,
    Lookup,
    LookupResult,
    Ping,
    State,
    Status,
    Tail,
)
from common.query.protocol.search import encoded_search
from common.query.syntax.parser import parse
from facade.alerts import stored_rule_entries, validation
from facade.alerts.schema import AlertRequest
from nodes.alerts.service import AlertService
from nodes.messages_node.service import MessagesNode
from tests.support.alert_log import ModelLog, completed
from tests.support.memory_transport import AsyncMemoryTransport

HOSTS = ("a", "b", "c")
START_MS = 1_800_000_000_000
CONNECT_S = 10


def now_ms():
    """The virtual clock."""
    return START_MS + round(1_000 * asyncio.get_running_loop().time())


def new_id(time_ms=None):
    """An id of the virtual clock, or of another time."""
    return ids.id_at((time_ms or now_ms()) * 1_000_000, random.getrandbits(62))


class Receivers:
    """Stands for Destinations.

    Attributes:
        down: the error that each failing destination raises.
        attempts, received: by destination, the times of all attempts, and what has arrived.
        pace, delay_s: the limits of every destination, and the duration of a request.
        refusal: returns the error for a notification that is not accepted.
    """

    names, config_error = ("ops", "chat"), ""

    def __init__(self):
        self.down, self.attempts, self.received = {}, defaultdict(list), defaultdict(list)
        self.heartbeats = 0
        self.pace, self.delay_s, self.refusal = services()["webhook"].limits, 0.01, lambda _notification: None

    def settings(self, _name):
        return None

    def revision(self, _name):
        return None

    def limits(self, _name):
        return self.pace

    def fitting(self, _name, contents):
        return len(contents)

    async def send(self, name, *contents):
        """See Destinations."""
        self.attempts[name].append(now_ms())
        await asyncio.sleep(self.delay_s)
        if name in self.down:
            raise DeliveryError("it is down", self.down[name])
        for content in contents:
            if error := self.refusal(content.notification):
                raise error
        self.received[name] += contents
        return ""

    async def connection_error(self, _name):
        """See Destinations. One that is `down` still accepts connections."""
        return ""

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


class _HostReceivers:
    """The receivers as one host reaches them. Like TCP, an attempt keeps trying to connect until its timeout."""

    def __init__(self, world, host):
        self._world, self._host = world, host

    def __getattr__(self, name):
        return getattr(self._world.receivers, name)

    async def connection_error(self, _name):
        for _ in range(CONNECT_S):
            if self._host not in self._world.offline:
                return ""
            await asyncio.sleep(1)
        return "no answer"

    async def send(self, name, *contents):
        if error := await self.connection_error(name):
            raise DeliveryError(error)
        return await self._world.receivers.send(name, *contents)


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
        if isinstance(request, Lookup | Tail):  # Most requests are these polls, which only the models answer.
            return await self._handlers[address](request)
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
        offline: the hosts that cannot reach the receivers.
        unmerged: pairs of a host and an origin whose records that host does not copy yet.
        host_entries: the hosts that are stored with each rule, as a facade does for status rules.
        missing_nodes: those without which the logging nodes say that the log may be incomplete.
        lost_replies: the number of further appends whose replies get lost.
        is_full: the logging nodes refuse what the alert services write.
        skew_ms: how far the clock of each host is ahead.
        requests: how many of each type were sent.
    """

    def __init__(self, hosts=()):
        self.hosts = hosts = hosts or HOSTS  # It is looked up now, because the fixture `one_host` replaces it.
        self._origins = itertools.count(3, 2)
        self.receivers, self.logs = Receivers(), {host: ModelLog(self, host, next(self._origins)) for host in hosts}
        self.is_full, self.skew_ms = False, dict.fromkeys(self.hosts, 0)
        self.handlers, self.services, self._running = {}, {}, {}
        self.blocked, self.apart, self.lost_replies = set(), set(), 0
        self.offline = set()
        self.unmerged = set()
        self.host_entries = self.missing_nodes = ()
        self.requests, self.changed = Counter(), asyncio.Event()
        self._tasks = []

    async def __aenter__(self):
        for host in self.hosts:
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
            listed = tuple(f"{other}:{port}" for other in self.hosts if self.reaches(host, other))
            return LookupResult(name=request.name, values=listed)

        transport = _HostTransport(self, host)
        discovery = Discovery(transport, [f"{other}:1" for other in self.hosts])
        service = self.services[host] = AlertService(
            f"{host}:3", discovery, _HostReceivers(self, host), heartbeat_s=10, now_ms=lambda: self.clock_ms(host)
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

    async def stop(self, host):
        """End a host in order, so that it stores what it has done."""
        _, task = self._running[host]
        task.cancel()
        await asyncio.wait([task])
        self.kill(host)

    def power_off(self):
        """Begin an outage of everything. The caller posts nothing until `power_on`."""
        for host in [*self.services]:
            self.kill(host)

    def power_on(self):
        for host in self.hosts:
            self.logs[host].started_s = asyncio.get_running_loop().time()
        for host in self.hosts:
            if host not in self.services:
                self.start(host)

    def split(self, *hosts):
        """Separate these hosts from the others; none to heal the network."""
        self.apart = set(hosts)
        self.replicate()

    def reaches(self, host, other):
        """True if both hosts run on one side."""
        return host in self._running and other in self._running and (host in self.apart) == (other in self.apart)

    def replicate(self):
        """Copy records between the hosts that reach each other."""
        for host, log in self.logs.items():
            for source in (self.logs[other] for other in self.hosts if self.reaches(host, other)):
                for origin, records in source.records.items():
                    if (host, origin) not in self.unmerged:
                        copied = log.records.setdefault(origin, [])
                        copied += records[len(copied) :]
        self.changed.set()
        self.changed.clear()

    def post(self, text, host="c", *, time_ms=None, count=1, **fields):
        """Store messages, and return the id of the last one."""
        time_ms = time_ms or self.clock_ms(host)
        messages = [
            Message(new_id(time_ms), text, json.dumps(fields, separators=",:") if fields else "") for _ in range(count)
        ]
        self.logs[host].append(messages)
        return messages[-1].id

    def erase(self, *message_ids):
        log = self.logs["c"]
        log.append(completed(log.journal.plan_erasure(*message_ids)))

    async def expire(self, before_ms):
        """Remove the older messages, as retention does."""
        log = self.logs["c"]
        while cutoffs := await log.journal.plan_cutoffs(ids.first_id(before_ms)):
            log.append(cutoffs)

    def backup(self):
        return {origin: [*records] for origin, records in self.logs["c"].records.items()}

    def restore(self, backup):
        """Replace every log with a backup. The messages nodes keep running."""
        for log in self.logs.values():
            log.restore(backup, next(self._origins))
        self.replicate()

    def clock_ms(self, host):
        return now_ms() + self.skew_ms[host]

    def rules(self, host="c"):
        """The entries as a facade reads them."""
        return RuleTable(message.msg for message in self.logs[host].between(internal=True)).entries

    def put(self, name, word="boom", *, notify=("ops",), changed_at="", **members):
        """Make or change a rule; without a word, remove it."""
        rule = (
            Rule(name=name, query=word, search=encoded_search(parse(word)), notify=notify, **members) if word else None
        )
        self.put_rule(name, rule, changed_at)

    def define(self, name, query, notify="ops", **body):
        """Make or change a rule with the members of an HTTP request."""
        self.put_rule(
            name, validation.rule(name, AlertRequest(query=query, notify=notify, **body), None, has_topics=False)
        )

    def mute(self, name, seconds, group=None):
        """Mute a rule or one of its groups; 0 seconds end that."""
        entry, times = self.rules()[name], (round(1_000 * seconds), self.clock_ms("c"))
        old = self.groups(GroupMute, name).get(group)
        self._store(
            stored_rule_entries.group_mute(entry, group, old, *times)
            if group
            else stored_rule_entries.with_mute(entry, *times)
        )

    def mark(self, kind, service, state, environment=None, releases=(), at_ms=0, **members):
        """Ignore or resolve a kind in the default topic. With `releases`, it is resolved in the next one."""
        now_ms, scope = self.clock_ms("c"), MarkScope("default", service)
        mark = StoredMark(
            scope=scope,
            kind_hash=hash_of(kind),
            wildcards=wildcards_of(kind),
            state=state,
            author=None,
            at_ms=at_ms or now_ms,
            environment=environment,
            releases=frozenset(map(value_hash_of, releases)) or None,
            **{"is_up_to_date": True, "covers_all_copies": True} | members,
        )
        store = store_of(mark)
        text = store.encode(MarkEntry(mark.id, new_id(now_ms), mark))
        self.logs["c"].append([Message(new_id(now_ms), text, topic=store.topic)])

    def retire(self, name, group):
        old = self.groups(Retirement, name).get(group)
        self._store(stored_rule_entries.retirement(self.rules()[name], group, old, self.clock_ms("c")))

    def groups(self, entry_type, name):
        """The mutes or retirements of a rule by group."""
        texts = (message.msg for message in self.logs["c"].between(internal=True))
        return GroupTable(entry_type, texts).of(self.rules()[name])

    def put_rule(self, name, rule, changed_at=""):
        old, time_ms = self.rules().get(name), self.clock_ms("c")
        version = max(new_id(time_ms), next_version(old) if old else "")
        if rule:
            entry = stored_rule_entries.with_rule(old, rule, version, changed_at or self.logs["c"].end(), time_ms)
            entry = msgspec.structs.replace(entry, hosts=self.host_entries)
            self._store(stored_rule_entries.with_author(entry, "", time_ms))
        else:
            self._store(RuleEntry(name=name, version=version, rule=None))

    def _store(self, entry):
        text = RULES.encode(entry) if isinstance(entry, RuleEntry) else msgspec.json.encode(entry).decode()
        self.logs["c"].append([Message(new_id(self.clock_ms("c")), text, topic=TOPIC)])

    async def beat(self, hosts, seconds, every_s=1):
        """Post the heartbeat `alive` of these hosts for some time."""
        for _ in range(seconds // every_s):
            for host in hosts:
                self.post_from(host, "alive")
            await asyncio.sleep(every_s)

    def post_from(self, sender, text, *, count=1, age_ms=0, **fields):
        """Store messages with the field `host` at the last host that runs."""
        via, fields = max(self.services, default="c"), json.dumps({"host": sender, **fields}, separators=",:")
        self.logs[via].append([Message(new_id(self.clock_ms(via) - age_ms), text, fields) for _ in range(count)])

    def told(self, rule, destination="ops"):
        """The occasions that have arrived for each group of a rule, without immediate repeats of a notification."""
        groups = defaultdict(list)
        for content in self.receivers.received[destination]:
            if (notification := content.notification).rule == rule:
                groups[",".join(map(str, notification.group))].append((notification.id, str(notification.occasion)))
        return {group: [occasion for (_, occasion), _ in itertools.groupby(sent)] for group, sent in groups.items()}

    def evaluators(self):
        """The hosts that say that they evaluate."""
        return sorted(host for host, service in self.services.items() if service.report("").is_evaluating)

    def report(self, name):
        """The report of a rule from the one evaluator."""
        (host,) = self.evaluators()
        (report,) = self.services[host].report(name).rules
        return report
