"""A world in one thread: virtual time, seeded chance, processes with event loops of their own, and a network.

A process is asyncio's own event loop in virtual time, so the product runs in it as it is. The same seed always gives
the same order of events.
"""

import asyncio
import heapq
import random
from asyncio import events
from itertools import count

from common.errors import DisconnectedError, InvalidMessageError, TimedOutError, UnreachableError
from common.protocol import codec
from common.protocol.requests_and_replies import Code, failure
from common.rpc.client import decoded

USUAL_S = (0.0001, 0.002)  # delay of a message
SLOW_S = (0.01, 0.06)  # delay of one message in SLOW_ONE_IN
SLOW_ONE_IN = 60
NOTICED_S = (3.0, 4.5)  # until both ends give up a connection that is cut, or whose other end hangs
CONNECT_S = (0.001, 0.2)  # until there is a new connection after the obstacle is gone
CONNECT_WAIT_S = 0.25  # how long a request waits for the first connection
PROBE_S = 0.5  # until a host that does not answer counts as not refusing
TURNS = 10_000  # of one event loop at one moment; more are an endless loop


def both_ways(one, *others):
    """The ways between a host and others, for `Network.cut`."""
    return [way for other in others for way in ((one, other), (other, one))]


class World:
    """The virtual clock with its scheduled actions.

    Args:
        seed: of all random choices.

    Attributes:
        defects: exceptions that nobody handled, in any process.
    """

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.now_s = 0.0
        self.drift = 0.0  # how much faster or slower the clock of a new process may run, as a share
        self.defects = []
        self._events = []
        self._numbers = count()

    def at(self, at_s, action):
        """Schedule an action for a time."""
        heapq.heappush(self._events, (at_s, next(self._numbers), action))

    def later(self, delay_s, action):
        """Schedule an action after a delay."""
        self.at(self.now_s + delay_s, action)

    def run(self, until_s):
        """Let time pass until `until_s`, and run the actions that are due."""
        while self._events and self._events[0][0] <= until_s:
            self.now_s, _, action = heapq.heappop(self._events)
            action()
        self.now_s = until_s


class Process(asyncio.BaseEventLoop):
    """A simulated process; callbacks take no time.

    Args:
        world: the clock.

    Attributes:
        hung: it is paused, as by SIGSTOP; what arrives meanwhile waits.
        behind_s: how far its monotonic clock is behind, because its host was paused with it.
        busy_s: until when its only thread does something else.
        turn_s: how long it is busy after each turn, as on an overloaded machine.
    """

    def __init__(self, world):
        super().__init__()
        self.world = world
        self._rate = 1 + world.random.uniform(-world.drift, world.drift) if world.drift else 1.0
        self.hung = False
        self.behind_s = self.busy_s = self.turn_s = self._hung_s = 0.0
        self._wake_s = float("inf")
        self.set_exception_handler(lambda _loop, context: world.defects.append(context))

    def time(self):
        """The monotonic clock of the process."""
        return (self.world.now_s - self.behind_s) * self._rate

    def call_soon(self, callback, *arguments, context=None):
        """As BaseEventLoop does it, without its checks: this is called more often than anything else."""
        handle = events.Handle(callback, arguments, self, context)
        self._ready.append(handle)
        return handle

    def run(self, callback, *arguments):
        """Run a callback in this process, as soon as it runs."""
        if not self.is_closed():
            self.call_soon(callback, *arguments)
            self._wake(self.world.now_s)

    def run_now(self, callback):
        """Run a callback in this process before any time passes, unless it hangs. Call this outside of a process."""
        self.run(callback)
        self._turn(self._wake_s)

    def _wake(self, at_s):
        if at_s < self._wake_s:
            self._wake_s = at_s
            self.world.at(at_s, lambda: self._turn(at_s))

    def _turn(self, at_s):
        """Run what is ready or due, unless an earlier turn has replaced this one."""
        if at_s != self._wake_s:
            return
        self._wake_s = float("inf")
        if self.is_closed() or self.hung:
            return
        if self.world.now_s < self.busy_s:
            self._wake(self.busy_s)
            return
        self._run_all()
        self.busy_s = max(self.busy_s, self.world.now_s + self.turn_s)
        if self._scheduled and not self.is_closed():
            rounding_s = 1e-9 if self.behind_s or self.world.drift else 0.0
            self._wake(max(self._scheduled[0]._when / self._rate + self.behind_s + rounding_s, self.world.now_s))

    def _run_all(self):
        """Run what is ready or due until nothing is; `BaseEventLoop` does the same in twice the time."""
        events._set_running_loop(self)
        ready, timers, now_s = self._ready, self._scheduled, self.time()
        try:
            for _ in range(TURNS):
                while timers and (timers[0]._cancelled or timers[0]._when <= now_s):
                    ready.append(heapq.heappop(timers))
                if not ready:
                    return
                for _ in range(len(ready)):
                    if not (handle := ready.popleft())._cancelled:
                        handle._run()
            self.world.defects.append({"message": "a process never becomes idle"})
        finally:
            events._set_running_loop(None)

    def hang(self):
        """Pause."""
        self.hung, self._hung_s = True, self.world.now_s

    def resume(self, *, unnoticed):
        """Go on after a pause; `unnoticed`: its clock stood still, too."""
        self.hung = False
        if unnoticed:
            self.behind_s += self.world.now_s - self._hung_s
        self._wake(self.world.now_s)

    def end(self):
        """End the process at once. Its tasks are unwound; nothing that they do has an effect any more."""
        while tasks := [] if self.is_closed() else asyncio.all_tasks(self):
            for task in tasks:
                task.cancel()
            self._run_all()
        self.close()


class Network:
    """Carries messages, in order on each connection; a cut loses them, and both ends notice it later.

    Args:
        world: the clock and the random choices.
    """

    def __init__(self, world):
        self.world = world
        self._cut = set()
        self._arrives_s = {}
        self._servers = {}  # by address: the process that listens there, and what it does with a frame
        self._wires = []

    @property
    def whole(self):
        """True if no way is cut."""
        return not self._cut

    def works(self, source, target):
        """True if messages pass from `source` to `target`."""
        return (source, target) not in self._cut

    def delay_s(self):
        """The delay of one message."""
        usual = self.world.random.randrange(SLOW_ONE_IN) > 0
        return self.world.random.uniform(*(USUAL_S if usual else SLOW_S))

    def carry(self, source, target, deliver):
        """Deliver a message after a random delay, in order, unless the way is cut meanwhile."""
        way = source, target
        if way in self._cut:
            return
        at_s = max(self.world.now_s + self.delay_s(), self._arrives_s.get(way, 0.0))
        self._arrives_s[way] = at_s
        self.world.at(at_s, lambda: way not in self._cut and deliver())

    # Servers

    def listen(self, address, process, take):
        """Let a process listen at an address; `take` gets each frame, and a function that sends the reply."""
        self._servers[address] = process, take
        self.changed()

    def server(self, address):
        """Who listens at an address; None if nobody does."""
        found = self._servers.get(address)
        return None if found is None or found[0].is_closed() else found

    def accepts(self, source, target):
        """True if `source` can connect to `target` now."""
        found = self.server(target)
        return bool(found and not found[0].hung and self.works(source, target) and self.works(target, source))

    def attach(self, wire):
        """Remember whom to tell about connections."""
        self._wires.append(wire)

    def changed(self):
        """Let all who wait for a connection try again: a server runs again, or a cut is healed."""
        self._wires = [wire for wire in self._wires if not wire.process.is_closed()]
        for wire in self._wires:
            wire.reconnect()

    def ended(self, address):
        """Break the connections to a process that has ended."""
        self._break(lambda source, target: target == address and self.works(target, source), (0.0005, 0.005))

    def hung(self, address):
        """Let the others give up their connections to a process if it still hangs after a while."""

        def look():
            found = self.server(address)
            if found and found[0].hung:
                self._break(lambda _source, target: target == address, (0.0, 0.0))

        self.world.later(self.world.random.uniform(*NOTICED_S), look)

    # Faults

    def cut(self, ways):
        """From now on lose all messages on these (source, target) ways."""
        for way in ways:
            self._cut.add(way)
            self.world.later(self.world.random.uniform(*NOTICED_S), lambda way=way: self._notice(way))

    def _notice(self, way):
        if way in self._cut:
            self._break(lambda source, target: (source, target) in (way, way[::-1]), (0.0, 0.0))

    def heal(self):
        """End all cuts. What was under way is lost; there are new connections."""
        cut, self._cut = self._cut, set()
        self._break(lambda source, target: (source, target) in cut or (target, source) in cut, (0.0, 0.001))
        self.changed()

    def reconnect(self, one, other):
        """Break the connections of two hosts, which connect again at once."""
        self._break(lambda source, target: {source, target} == {one, other}, (0.0, 0.001))

    def _break(self, which, delay_s):
        for wire in self._wires:
            for address in [address for address in wire.connections if which(wire.host, address)]:
                connection = wire.connections[address]
                self.world.later(self.world.random.uniform(*delay_s), lambda w=wire, c=connection: w.lose(c))


class Connection:
    """A connection to one address, with the requests that have no reply yet."""

    def __init__(self, address):
        self.address = address
        self.up = None  # None: the first one is being made
        self.waiting = {}


class Wire:
    """The network as one process uses it: a `common.rpc.client.Network`.

    Args:
        network: carries the frames.
        process: whose requests these are.
        host: its address.
    """

    def __init__(self, network, process, host):
        self._network, self.process, self.host = network, process, host
        self.connections = {}
        self._watchers = {}
        self._numbers = count()
        network.attach(self)

    def watch(self, address, watcher):
        """See Network."""
        self._watchers[address] = watcher
        self._to(address)

    def _to(self, address):
        if address not in self.connections:
            self.connections[address] = Connection(address)
            self._connect(self.connections[address])
        return self.connections[address]

    def reconnect(self):
        """Try again to make the connections that are missing."""
        for connection in self.connections.values():
            if not connection.up:
                self._connect(connection)

    def _connect(self, connection):
        world = self._network.world

        def connected():
            if not connection.up and self._network.accepts(self.host, connection.address):
                self.process.run(self._changed, connection, True)

        if self._network.accepts(self.host, connection.address):
            world.later(world.random.uniform(*CONNECT_S) if connection.up is False else 0.001, connected)
        elif connection.up is None:
            world.later(CONNECT_WAIT_S, lambda: connection.up is None and self.lose(connection))

    def lose(self, connection):
        """Let this process notice that a connection is lost."""
        self.process.run(self._changed, connection, False)

    def _changed(self, connection, up):
        was_up, connection.up = connection.up, up
        if not up:
            broken = DisconnectedError(connection.address, "the connection broke before the reply")
            waiting, connection.waiting = connection.waiting, {}
            for reply in waiting.values():
                if not reply.done():
                    reply.set_exception(broken)
            self._connect(connection)
        if up != was_up and connection.address in self._watchers:
            self._watchers[connection.address](connection.address, up)

    def send(self, address, request, *, timeout_s):
        """See Network."""
        connection = self._to(address)
        if not connection.up:
            raise UnreachableError(address, "no connection")
        number, frame, reply = next(self._numbers), codec.encode(request), self.process.create_future()
        connection.waiting[number] = reply
        timer = self.process.call_later(timeout_s, _fail, reply, TimedOutError(address, f"no reply in {timeout_s} s"))

        def forget(_reply):
            timer.cancel()
            connection.waiting.pop(number, None)

        reply.add_done_callback(forget)

        def back(answer):
            self._network.carry(address, self.host, lambda: self.process.run(_answer, connection, number, answer))

        def arrive():
            found = self._network.server(address)
            if found and number in connection.waiting:  # else the connection has broken
                found[0].run(found[1], frame, back)

        self._network.carry(self.host, address, arrive)
        return reply

    async def call(self, address, request, *, timeout_s):
        """See Network."""
        connection, waits_s = self._to(address), min(CONNECT_WAIT_S, timeout_s)
        while connection.up is None and waits_s > 0:
            await asyncio.sleep(0.01)
            waits_s -= 0.01
        return decoded(address, await self.send(address, request, timeout_s=timeout_s))

    async def refuses(self, address):
        """See Network."""
        network = self._network
        if network.works(self.host, address) and network.works(address, self.host):
            await asyncio.sleep(0.001)
            return network.server(address) is None
        await asyncio.sleep(PROBE_S)
        return False


def _answer(connection, number, frame):
    reply = connection.waiting.get(number)
    if reply and not reply.done():
        reply.set_result(frame)


def _fail(reply, error):
    if not reply.done():
        reply.set_exception(error)
        reply.exception()  # nobody may wait for it any more


def request_in(frame):
    """The request in a frame, or the refusal with which a server answers it."""
    try:
        return codec.decode_request(frame)[0]
    except InvalidMessageError as error:
        return failure(Code.INVALID, str(error))
