"""The Hazelcast map of recent messages: a projection of the journals, on which no answer of the product depends.

Stored messages wait in a short queue, from which one request after another puts them into the map. So a node never has
more than one request at the members, however fast messages come and however slowly the map takes them. What does not
fit into the queue, and what a request has lost, is put again from the journal when the load has ended.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import AsyncIterator, Callable, Sequence, Set
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, Never

import structlog
from hazelcast.errors import HazelcastError

from common import ids
from common.errors import StoreError
from common.process import in_background
from common.protocol.admin import HazelcastMember
from common.protocol.content import Message
from nodes.hazelcast.client import MapClient, first_line
from nodes.hazelcast.member import HazelcastCluster, keep_running, running_member

log = structlog.get_logger()

PUT_S = 0.1  # how long the answer to an append waits for the map; a put takes 1 ms as a rule
PUT_BYTES = 1_048_576  # limit of one put, of which every member has to hold a copy or two beside the map
PUT_MESSAGES = 1_000  # limit of one put
QUEUE_BYTES = 8 * PUT_BYTES  # limit of the messages that wait in this node: some 15,000 short ones
ENTRY_BYTES = 400  # what a message takes in a member beside its text
SHORT_BYTES = 131_072  # limit of a queue for whose end an append waits: 250 short messages, or two of the longest
PUT_REST = 3  # while clients post, a put that was slow, or after which many messages wait, is followed by such a rest
GATHER_S = 0.25  # between two puts while clients post: together, messages take a third of the members' CPU time
PAUSE_S = 1.0  # at least, after a put that failed
POLL_S = 0.5  # between two looks at whether the map lacks messages
QUIET_S = 3.0  # without a change of members, and without a message too many, before messages are put again
MERGE_S = 30.0  # after a change of the members, within which they have merged their entries
LACKS = 50_000  # limit of the messages that a node puts again when the map has missed them
REPAIR_REST = 10  # a repair is followed by a rest of so many times its duration
SIZE_S = 10.0  # between two counts of the map: each asks all partitions, and facades ask every second
LARGE_PART = 10  # the large texts of all nodes take at most this part of a heap
REPAIR_PART = 4  # a repair reads messages of at most this part of a heap from the journal
OLD_MS = 60_000  # a message that is older when it is stored is an import, and is not put into the map


class _Waiting(NamedTuple):
    """Messages that wait for the map, their size there, and the future of whoever waits for them."""

    entries: Sequence[Message]
    size: int
    taken: "asyncio.Future[None]"


class Projection:
    """The map as one node fills it, while `run` runs.

    Args:
        messages: the map at the members.
        repair_bytes: limit of the messages that one repair reads from the journal.
        erased: the ids of all erased messages; it grows.
        observed: called with the duration of each successful put, in seconds.

    Attributes:
        missed: the number of messages that the map did not take when they were stored.
    """

    def __init__(
        self,
        messages: MapClient,
        *,
        repair_bytes: int,
        erased: Set[str] = frozenset(),
        observed: Callable[[float], object] = lambda _seconds: None,
    ) -> None:
        self._messages = messages
        self._repair_bytes = repair_bytes
        self._erased = erased
        self._observed = observed
        self.missed = 0
        self._queue: deque[_Waiting] = deque()
        self._queued_bytes = 0
        self._filled = asyncio.Event()
        self._free = asyncio.Lock()  # held by the one put in flight
        self._put_began_s: float | None = None
        self._next_put_s = self._put_ended_s = float("-inf")
        self._sent_s = self._missed_s = self._changed_s = self._rested_s = float("-inf")
        self._lacks: deque[str] = deque(maxlen=LACKS)  # ids of messages that the map may lack
        self._members: frozenset[str] = frozenset()
        self._changed = False  # the members have changed since the recent messages were put again
        self._size = -1
        self._counting: asyncio.Task[None] | None = None
        self._counted_s = float("-inf")

    def send(self, entries: Sequence[Message], now_ms: int) -> "asyncio.Future[None] | None":
        """Hand stored messages to the map, except those that are older than OLD_MS.

        Returns: a future that is done when the map has taken or missed them; None if it is not worth waiting for it.
        """
        self._sent_s = asyncio.get_running_loop().time()
        oldest = ids.last_id(now_ms - OLD_MS)
        recent = [entry for entry in entries if entry.id > oldest]
        if not recent:
            return None
        size = _size(recent)
        if self._queued_bytes + size > QUEUE_BYTES:
            self._miss(recent, "it is slower than messages come")
            return None
        waiting = _Waiting(recent, size, asyncio.get_running_loop().create_future())
        self._queue.append(waiting)
        self._queued_bytes += size
        self._filled.set()
        return None if self._is_late() else waiting.taken

    def _is_late(self) -> bool:
        """Whether the map will hardly take the messages in the queue within PUT_S."""
        now_s = asyncio.get_running_loop().time()
        slow = self._put_began_s is not None and now_s - self._put_began_s > PUT_S
        return slow or self._next_put_s > now_s or self._queued_bytes > SHORT_BYTES or not self._messages.is_connected

    def _miss(self, entries: Sequence[Message], reason: str) -> None:
        if not self._lacks:
            log.warning("the map lacks messages, which will be put again", reason=reason)
        self.missed += len(entries)
        self._missed_s = asyncio.get_running_loop().time()
        self._lacks.extend(entry.id for entry in entries)

    async def run(self) -> Never:
        """Put what waits in the queue, until this is cancelled."""
        while True:
            await self._filled.wait()
            while self._queue:
                while not self._messages.is_connected:
                    await asyncio.sleep(POLL_S)
                waiting = self._take()
                entries = [entry for one in waiting for entry in one.entries]
                try:
                    await self._put(entries)
                except StoreError as error:
                    self._miss(entries, str(error))
                for one in waiting:
                    if not one.taken.done():
                        one.taken.set_result(None)
            self._filled.clear()

    def _take(self) -> list[_Waiting]:
        """What the next put takes from the queue: together, short posts are as cheap as a batch."""
        taken = [self._queue.popleft()]
        size, messages = taken[0].size, len(taken[0].entries)
        while self._queue and size + self._queue[0].size <= PUT_BYTES:
            messages += len(self._queue[0].entries)
            if messages > PUT_MESSAGES:
                break
            size += self._queue[0].size
            taken.append(self._queue.popleft())
        self._queued_bytes -= size
        return taken

    async def _put(self, entries: Sequence[Message]) -> None:
        """Put messages when it is time for the next put; raises StoreError if the map may lack some of them."""
        loop = asyncio.get_running_loop()
        async with self._free:
            await asyncio.sleep(self._next_put_s - loop.time())
            self._put_began_s = began_s = loop.time()
            if began_s - self._put_ended_s < 2 * GATHER_S:
                self._next_put_s = began_s + GATHER_S
            try:
                await self._messages.put([entry for entry in entries if entry.id not in self._erased])
                self._observed(loop.time() - began_s)
            except StoreError:
                self._next_put_s = loop.time() + PAUSE_S
                raise
            finally:
                self._put_began_s, self._put_ended_s = None, loop.time()
                took_s = self._put_ended_s - began_s
                busy = took_s > PUT_S or self._queued_bytes > SHORT_BYTES
                if busy and loop.time() - self._sent_s < QUIET_S:
                    self._next_put_s = max(self._next_put_s, loop.time() + PUT_REST * took_s)

    async def remove_erased(self, keep_s: float) -> Never:
        """Remove erased messages from a map that keeps messages for `keep_s`, until this is cancelled.

        Each node does it after its own put in flight, which may have the message. It is repeated for MERGE_S after each
        change of the members, because those that were apart bring back what they had.
        """
        removed: set[str] = set()
        while True:
            await asyncio.sleep(POLL_S)
            if asyncio.get_running_loop().time() < self._changed_s + MERGE_S:
                await asyncio.sleep(PAUSE_S)
                removed.clear()
            if len(removed) == len(self._erased) or not self._messages.is_connected:
                continue
            new = set(self._erased) - removed
            oldest = ids.first_id(max(ids.now_ms() - int(2_000 * keep_s), 0))  # a repair renews the time to live
            recent = [one for one in new if one > oldest]
            try:
                for begin in range(0, len(recent), PUT_MESSAGES):
                    async with self._free:
                        await self._messages.put((), recent[begin : begin + PUT_MESSAGES])
                removed |= new
            except StoreError as error:
                log.warning("the map may still have erased messages", reason=str(error))

    # Repairs

    async def repair(self, repairs: Callable[[], bool], recent: Callable[[], AsyncIterator[Message]]) -> Never:
        """Put messages again that the map may lack, until this is cancelled.

        Each node puts again what it has missed. After a change of the members, `repairs` returns True on the one
        replica that puts all recent messages again. `recent` yields them, the newest first.
        """
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(POLL_S)
            members = frozenset(member.uuid for member in self._messages.members())
            if members and members != self._members:
                self._members, self._changed, self._changed_s = members, True, loop.time()
            began_s = loop.time()
            if not members or began_s < max(self._missed_s + QUIET_S, self._changed_s + QUIET_S, self._rested_s):
                continue
            whole = self._changed and repairs()
            if not whole and not self._lacks:
                continue
            wanted = set(self._lacks)
            self._lacks.clear()
            self._changed = self._changed and not whole
            try:
                count = await self._put_recent(None if whole else wanted, recent())
                log.info("recent messages were put into the map again", messages=count)
            except StoreError as error:
                log.warning("the map did not take recent messages", reason=str(error))
                self._changed = self._changed or whole
                self._lacks.extend(wanted)
            self._rested_s = loop.time() + REPAIR_REST * (loop.time() - began_s)

    async def _put_recent(self, wanted: set[str] | None, recent: AsyncIterator[Message]) -> int:
        """Put the wanted messages again, or all (None), after those in the queue; returns their number."""
        chunk: list[Message] = []
        count = total = size = 0
        oldest = min(wanted) if wanted else ""
        async for entry in recent:
            entry_size = _size([entry])
            total += entry_size
            if entry.id < oldest or total > self._repair_bytes:
                break
            if wanted is not None and entry.id not in wanted:
                continue
            if len(chunk) == PUT_MESSAGES or size + entry_size > PUT_BYTES:
                count += await self._put_again(chunk)
                chunk, size = [], 0
            chunk.append(entry)
            size += entry_size
        return count + await self._put_again(chunk)

    async def _put_again(self, entries: Sequence[Message]) -> int:
        while self._queue:
            await asyncio.sleep(PUT_S)
        if entries:
            await self._put(entries)
        return len(entries)

    # Inspection

    def members(self) -> tuple[HazelcastMember, ...]:
        """The members that this node sees, each with the number of partitions that it owns."""
        return self._messages.members()

    async def entries(self) -> int:
        """The number of messages in the map, counted in the background every SIZE_S; -1 if it is not known."""
        now_s = asyncio.get_running_loop().time()
        if self._messages.is_connected and self._counting is None and now_s - self._counted_s >= SIZE_S:
            self._counting = asyncio.create_task(self._count())
        return self._size if self._messages.is_connected else -1

    async def _count(self) -> None:
        try:
            self._size = await self._messages.size()
            self._counted_s = asyncio.get_running_loop().time()
        except StoreError as error:
            log.debug("the map was not counted", reason=str(error))
        finally:
            self._counting = None


def _size(entries: Sequence[Message]) -> int:
    """The bytes that messages take in a member."""
    return sum(ENTRY_BYTES + len(entry.msg.encode()) for entry in entries)


def quiet_abandoned_calls(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Exception handler of an event loop: logs an abandoned Hazelcast call that fails later at level debug only."""
    error = context.get("exception")
    if isinstance(error, HazelcastError):
        log.debug("an abandoned Hazelcast call failed", reason=first_line(error))
    else:
        loop.default_exception_handler(context)


@contextlib.asynccontextmanager
async def opened(
    cluster: HazelcastCluster,
    *,
    heap_mb: int,
    keep_s: int,
    log_path: Path,
    observed: Callable[[float], object],
    repairs: Callable[[], bool],
    recent: Callable[[], AsyncIterator[Message]],
    erased: Set[str],
) -> AsyncIterator[Projection]:
    """Run the node's own member and fill the map while the block runs, which begins at once.

    Args:
        cluster: from `find_cluster`.
        heap_mb: maximum heap of the node's own member.
        keep_s: how long the map keeps a message.
        log_path: log file of the node's own member.
        observed: called with the duration of each put, in seconds.
        repairs: see `Projection.repair`.
        recent: the same.
        erased: see `Projection`.

    Yields: the map. Whatever happens to it, the block goes on.
    """
    # A cluster of the user's own may have no time to live in its configuration of the map.
    messages = MapClient(
        cluster.cluster_name,
        sorted(cluster.members, key=lambda one: one != cluster.own),  # its own member first
        large_bytes=heap_mb * 1_048_576 // LARGE_PART // len(cluster.members),
        keep_s=None if cluster.own else keep_s,
    )
    projection = Projection(messages, repair_bytes=heap_mb * 1_048_576 // REPAIR_PART, erased=erased, observed=observed)
    works = [messages.run(), projection.run(), projection.repair(repairs, recent), projection.remove_erased(keep_s)]
    if cluster.own:
        with contextlib.suppress(OSError):  # if it can be neither removed nor written, no member starts
            log_path.unlink()
        member = partial(
            running_member,
            address=cluster.own,
            members=cluster.members,
            cluster_name=cluster.cluster_name,
            heap_mb=heap_mb,
            log_path=log_path,
            keep_s=keep_s,
        )
        works.append(keep_running(member))
    tasks = in_background(*works)
    try:
        yield projection
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
