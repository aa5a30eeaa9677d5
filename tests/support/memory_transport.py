"""The in-memory twins of the transports, for tests and for the whole system in one process."""

import asyncio
import threading
import time

from common.errors import DisconnectedError, TimedOutError, UnreachableError
from common.protocol import codec
from common.rpc.server import answer_request
from common.telemetry import request_context


class MemoryServers:
    """Handlers by address, which are called with the same encoding as on a socket, and the faults of the addresses.

    Args:
        handlers: the handler at each address.

    Attributes:
        called: the address and request of each call, in order, also of those that failed.
    """

    def __init__(self, handlers):
        self._handlers = dict(handlers)
        self._dead = set()
        self._hung = set()
        self._cut = set()
        self.called = []

    def kill(self, address):
        """Make the address unreachable from now on."""
        self._dead.add(address)

    def hang(self, address):
        """Make the address receive requests and never answer, from now on."""
        self._hung.add(address)

    def cut(self, address):
        """Make the address handle each request, and break the connection before its reply, from now on."""
        self._cut.add(address)

    def revive(self, address):
        """Undo all faults of the address."""
        for faults in (self._dead, self._hung, self._cut):
            faults.discard(address)

    def _reach(self, address, request):
        """Note a call; raises UnreachableError if nothing listens at the address."""
        self.called.append((address, request))
        if address in self._dead or address not in self._handlers:
            raise UnreachableError(address, "no connection")

    async def _exchange(self, address, request):
        """The reply of the handler; raises DisconnectedError if the connection is cut."""
        sent = codec.decode_request(codec.encode(request, request_context.current()))
        frame = codec.encode(await answer_request(self._handlers[address], *sent))
        if address in self._cut:
            raise DisconnectedError(address, "the connection broke before the reply")
        return codec.decode_reply(frame)


class MemoryTransport(MemoryServers):
    """The twin of `common.rpc.client.SingleTransport`.

    Args:
        handlers: see MemoryServers.
        sleep: waits for a number of seconds; a test passes a function that advances its own clock.
    """

    def __init__(self, handlers, *, sleep=time.sleep):
        super().__init__(handlers)
        self._sleep = sleep

    def call(self, address, request, *, timeout_s):
        """See Transport."""
        self._reach(address, request)
        if address in self._hung:
            self._sleep(timeout_s)
            raise _timed_out(address, timeout_s)
        return run_isolated(self._exchange(address, request))


class AsyncMemoryTransport(MemoryServers):
    """The twin of `common.rpc.client.PipelinedTransport`."""

    async def call(self, address, request, *, timeout_s):
        """See Transport."""
        self._reach(address, request)
        try:
            async with asyncio.timeout(timeout_s):
                if address in self._hung:
                    await asyncio.Event().wait()
                return await self._exchange(address, request)
        except TimeoutError as error:
            raise _timed_out(address, timeout_s) from error


def run_isolated(work):
    """Run a coroutine to its end in a loop of its own, also while the loop of a facade runs in this thread."""
    running = asyncio._get_running_loop()
    asyncio._set_running_loop(None)
    runner = asyncio.Runner(loop_factory=_LoopWithoutSockets)
    loop = runner.get_loop()
    try:
        # `asyncio.run` would start the loop twice more to shut it down, which costs as much as a small request.
        return loop.run_until_complete(work)
    finally:
        if asyncio.all_tasks(loop):
            runner.close()  # cancels them
        loop.close()
        asyncio._set_running_loop(running)


class _LoopWithoutSockets(asyncio.BaseEventLoop):
    """Waits only for timers and threads. Opening the sockets of a usual loop costs more than a small request."""

    def __init__(self):
        super().__init__()
        self._selector = self
        self._woken = threading.Event()

    def select(self, timeout_s):
        if timeout_s != 0:
            self._woken.wait(timeout_s)
            self._woken.clear()
        return []

    def _write_to_self(self):
        self._woken.set()

    def _process_events(self, _events):
        pass


def _timed_out(address, timeout_s):
    return TimedOutError(address, f"no reply in {timeout_s:.3g} s")
