"""The input of a run: hosts that write logs, and the shippers that bring them. It never reads from the product."""

import asyncio
import itertools
import json
from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple

from common.protocol.log_message import Message
from tests.support.alert_world import new_id, now_ms

BEAT_MS = 10_000
BEHAVIOURS = ("healthy", "silent", "failing")  # the hosts of these names never change
ERRORS = 4  # of a failing host in each beat
BURST = 8  # the errors of a job
IGNORED_CRASHES = ("timer abort", "nightly import job abort", "the thumbnail worker got an abort")  # one for each round


class Shipper(NamedTuple):
    """How the records of a host arrive.

    Attributes:
        lag_ms: from a record's own time to its arrival. A store cannot tell a late shipper from a wrong clock.
        batch_ms: the interval between two requests.
    """

    name: str
    lag_ms: int = 0
    batch_ms: int = BEAT_MS


PROMPT = Shipper("prompt")
BATCHING = Shipper("batching", batch_ms=20_000)
SLOW = Shipper("slow", batch_ms=60_000)


class Beat(NamedTuple):
    """What a host has written at one time. The times are true ones, and `due_ms` is that of its shipper's request."""

    written_ms: int
    due_ms: int
    errors: int


@dataclass
class Host:
    """A sender. It writes one good request in each beat, or errors, or nothing.

    Attributes:
        ids: of its messages in the log.
        buffered: its messages that wait, each with the time of their request.
        retry_ms: its shipper sends nothing before this time, because the store was down.
        retired_ms, erased_ms: when the operator retired it from the absence rules, or erased its messages.
        is_set_back: its clock was set back by less than its lag, so a burst waits until its times are there again.
    """

    name: str
    shipper: Shipper = PROMPT
    behaviour: str = "healthy"
    beats: list[Beat] = field(default_factory=list)
    ids: list[str] = field(default_factory=list)
    buffered: list[tuple[int, Message]] = field(default_factory=list)
    retry_ms: float = 0
    retired_ms: int = 0
    erased_ms: int = 0
    is_set_back: bool = False

    @property
    def text(self):
        """The name is part of it, so that each host has a pattern of its own."""
        return f"request to {self.name} took 12 ms"

    def message(self, dated_ms, status):
        fields = {"host": self.name, "shipper": self.shipper.name, "status": status}
        return Message(new_id(dated_ms), self.text, json.dumps(fields, separators=",:"))


class Fleet:
    """All hosts of a world, and a shop whose orders are declined.

    Attributes:
        changing: the hosts whose behaviour changes in each round.
        orders: the number of declined payments of each order.
        crashes: the texts with which the shop crashes while it takes orders. Each is of another kind.
    """

    def __init__(self, world, chance):
        self.world, self._chance = world, chance
        late = Shipper("late", lag_ms=chance.choice([60_000, 300_000]))
        skewed = Shipper("skewed", lag_ms=chance.choice([-30_000, 10_800_000, 259_200_000]))
        shippers = {"web": PROMPT, "cache": PROMPT, "balancer": late, "router": skewed, "queue": BATCHING, "cdn": SLOW}
        self.changing = [Host(name, shipper) for name, shipper in shippers.items()]
        self.hosts = {host.name: host for host in (*map(Host, BEHAVIOURS), *self.changing)}
        self.orders, self.takes_orders, self.crashes = Counter(), False, []
        self._shop = Host("shop")
        self._ignored_crashes = itertools.cycle(IGNORED_CRASHES)

    @property
    def senders(self):
        return [*self.hosts.values(), self._shop]

    def add(self, kind, shipper=PROMPT, behaviour="silent"):
        """A new host."""
        name = kind + self._word()
        self.hosts[name] = Host(name, shipper, behaviour)
        return self.hosts[name]

    def run_job(self, shipper):
        """A new host writes one burst of errors, and nothing else."""
        job = self.add("job", shipper)
        self._write(job, BURST)
        return job

    def invent_crash(self):
        """The text of a new kind of error."""
        return " ".join([*(self._word() for _ in range(4)), "panic"])

    def crash(self, text, age_ms=0):
        """A message of that kind."""
        return Message(new_id(self.clock_ms - age_ms), f"{text} after {self._chance.randint(1, 999)} ms", "")

    def crash_unnoticed(self):
        """The shop logs a further kind of error that the operator has ignored."""
        message = Message(new_id(self.clock_ms), next(self._ignored_crashes), '{"host":"shop"}')
        self._shop.buffered.append((now_ms(), message))

    def store(self, messages):
        """Append to the log of the last host that runs."""
        if messages:
            self.world.logs[self._entry].append(messages)

    async def run(self):
        """Write and ship for ever. The beats are in the middle between the ends of windows."""
        await asyncio.sleep((BEAT_MS // 2 - now_ms()) % BEAT_MS / 1_000)
        for beat in itertools.count():
            for host in self.hosts.values():
                if host.behaviour != "silent":
                    self._write(host, ERRORS if host.behaviour == "failing" else 0)
            if self.takes_orders:
                self._decline(order=str(beat // 2))
                self._shop.buffered += [(now_ms(), self.crash(text)) for text in self.crashes if beat % 2]
            self._ship()
            await asyncio.sleep(BEAT_MS / 1_000)

    @property
    def clock_ms(self):
        """The senders have the clock of the store, also if that is wrong."""
        return self.world.clock_ms(self._entry)

    @property
    def _entry(self):
        return max(self.world.services, default="c")

    def _word(self):
        """It has no digits, not even hexadecimal ones, which a pattern would mask."""
        return "".join(self._chance.choices("ghjklmnpqrstvwxz", k=5))

    def _write(self, host, errors):
        due_ms = now_ms() + (BEAT_MS // 2 - now_ms()) % host.shipper.batch_ms
        host.beats.append(Beat(now_ms(), due_ms, errors))
        dated_ms = self.clock_ms - host.shipper.lag_ms
        host.buffered += [(due_ms, host.message(dated_ms, status)) for status in [500] * errors or [200]]

    def _decline(self, order):
        """An order has few matches, so that a repeat of one order cannot hide the loss of another."""
        count, age_ms = self._chance.randint(1, 3), self._chance.choice([0, 0, 18_000_000])
        self.orders[order] += count
        for _ in range(count):
            message = Message(new_id(self.clock_ms - age_ms), "declined", json.dumps({"order": order}))
            self._shop.buffered.append((now_ms(), message))

    def _ship(self):
        shipped = []
        for host in self.senders:
            if now_ms() >= host.retry_ms:
                due = [message for due_ms, message in host.buffered if due_ms <= now_ms()]
                del host.buffered[: len(due)]
                host.ids += [message.id for message in due]
                shipped += due
        self.store(shipped)
