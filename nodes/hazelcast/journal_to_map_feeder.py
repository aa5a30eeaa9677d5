"""Copies the newest messages of a journal into the Hazelcast map, and removes the old and erased ones from it.

The *hot set* is the newest messages that fit the map's budget; its *floor* is the id below them. A feeder loads the hot
set from the journal, *audits* the map by comparing each entry with it, and then follows the journal. An id is *dirty*
if it must be looked up in the journal again, and an entry is *foreign* if another program has put it.

A feeder assumes nothing about the map at its start, so every failure is handled by starting a new one. It works in
steps of about one page, so that it neither blocks the event loop nor competes with a *flood*, a high rate of posts.
Only one node runs a feeder; DESIGN.md explains which.
"""

import asyncio
import bisect
import re
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from itertools import islice
from typing import NamedTuple

from common import ids
from common.errors import StoreError
from common.flow_control.backoff import Backoff
from common.flow_control.batches import batched
from common.flow_control.pacing import Pacer
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import PAGE_BYTES, PAGE_MESSAGES
from nodes.hazelcast.client import MapClient, MapEntry
from nodes.hazelcast.newest_messages_in_budget import ENTRY_BYTES, HotSet
from nodes.storage.interface import Journal

MAPPED = ("",)  # the topics in the map: it has no authentication, so only `default`
POLL_S = 0.5  # shortest pause when there is no work; messages that gather meanwhile are put at a fraction of the cost
START_SHARE = 0.1  # the map may exceed its budget by this fraction until a new feeder has audited it
NEARLY_EMPTY = 100  # a map with no more entries is filled while the hot set is loaded; nodes may have put a few posts
FILL_S = 0.25  # duration of one step of that
COUNT_S = 4.0  # interval between two counts of the map while nothing changes
AUDIT_S = 30.0  # shortest interval between two routine audits
AUDITED_PER_S = 100  # a larger map is audited less often: 300,000 messages every 50 minutes
# Between audits that do not correct the size of the map. `_check` subtracts the first pause: 0, 1, 3, 7 ... 60 s.
AUDIT_BACKOFF = Backoff(1.0, 61.0)
FLOOD_MESSAGES, FLOOD_BYTES = 1_000, 2_000_000  # arrivals a second from which the feeder yields fully to ingestion
FLOOD_REST = 15  # in a flood, each step is followed by a rest of so many times its duration
# The rest is this many times as long as a step during which a client has posted or read. Even a few posts count: on a
# slow host, a new feeder would otherwise take the whole processor for minutes, get its node fenced, and start over.
CLIENT_REST = 3
LONGEST_REST_S = 5.0  # so that an erasure does not wait long after a step that a hung member has delayed
RATE_S = 3.0  # period over which the arrival rate is measured; longer than the gaps between large batches

_UUID7 = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}")


class Budget(NamedTuple):
    """What the map holds: the newest messages up to `size_bytes` of heap and `age_s` of age (0: any age)."""

    size_bytes: int
    age_s: float = 0.0


class Source(NamedTuple):
    """The log as a feeder reads it.

    Attributes:
        confirmed: returns when all that the journal has may be shown to readers.
        arrived: returns when the journal's last arrival is above a number, or earlier.
    """

    journal: Journal
    confirmed: Callable[[], Awaitable[None]]
    arrived: Callable[[int], Awaitable[None]] = lambda _number: asyncio.sleep(0)


class ArrivalRate:
    """How busy ingestion is. It outlives a feeder, so that a new one does not take a flood for a quiet time.

    Attributes:
        text_bytes: the mean size of recent texts.
    """

    def __init__(self) -> None:
        self.text_bytes = 0.0
        self._samples: deque[tuple[float, int]] = deque()

    def load(self, now_s: float, last_arrival: int) -> float:
        """Record a sample of the journal's arrival counter, and return the load, from 0 (idle) to 1 (a flood)."""
        # Keep the samples of the last RATE_S, and one before them as the starting point.
        self._samples.append((now_s, last_arrival))
        while len(self._samples) > 1 and now_s - self._samples[1][0] >= RATE_S:
            self._samples.popleft()
        first_sample_s, first_arrival = self._samples[0]
        rate = (last_arrival - first_arrival) / max(now_s - first_sample_s, RATE_S)

        # A flood is either many messages or many bytes per second, so the larger of the two shares counts.
        return min(max(rate / FLOOD_MESSAGES, rate * self.text_bytes / FLOOD_BYTES), 1.0)


class Feeder:
    """Feeds the map while `run` runs.

    Args:
        client: the map.
        source: the log.
        budget: what the map holds.
        rate: measures ingestion.
        on_put: called with the duration of each put, in seconds.
        now_ms: returns milliseconds since 1970.

    Attributes:
        hot_set: the messages that belong in the map.
        held: the number of messages in the map at the last count; -1 before the first one.
        complete_s: the loop time at which the map was last seen to be complete.
    """

    def __init__(
        self,
        client: MapClient,
        source: Source,
        budget: Budget,
        rate: ArrivalRate,
        *,
        on_put: Callable[[float], object] = lambda _seconds: None,
        now_ms: Callable[[], int] = ids.now_ms,
    ) -> None:
        self._client, self._budget, self._on_put, self._now_ms = client, budget, on_put, now_ms
        self._journal, self._confirmed, self._arrived = source
        self._idle: asyncio.Future[None] | None = None  # the last wait for an arrival
        self._rate = rate
        self._clock = asyncio.get_running_loop().time
        self.hot_set = HotSet(budget.size_bytes, client.partitions())
        self.held = -1
        self.complete_s = self._counted_s = self._audited_s = float("-inf")
        self._cursor = self._journal.last_arrival()  # the arrival number up to which new messages have been put
        self._dirty: set[str] = set()  # ids to look up in the journal again
        self._expired_until = ""  # a cut-off whose ids are not in `_dirty` yet
        self._foreign = 0  # entries of other programs at the last audit
        self._members = client.addresses()
        self._audit: AsyncIterator[None] | None = None  # the remaining steps of the running audit, if any
        self._audits = 0  # the number of audits since the size of the map was last right

    async def run(self) -> None:
        """Feed the map; return when it is so far behind that a new feeder, which skips ahead, is faster.

        Raises:
            StoreError: a request to the map or the journal failed.
        """
        began_s = self._clock()
        activity_before = self._client_activity()
        async for is_idle in self._steps():  # it yields after each step of work
            load = self._rate.load(self._clock(), self._journal.last_arrival())  # from 0 to 1, which is a flood
            # Give up if the messages still to be put would replace the whole map anyway. During a flood, a new feeder
            # would fall behind just as well, so the lag counts only after it.
            lag_bytes = (self._journal.last_arrival() - self._cursor) * (ENTRY_BYTES + self._rate.text_bytes)
            if self._has_too_many_dirty_ids() or (load < 1 and lag_bytes > self._budget.size_bytes):
                return

            # Clients come first: rest for a multiple of the step's duration, if they have posted or read meanwhile.
            rest_factor = FLOOD_REST * load
            if self._client_activity() != activity_before:
                rest_factor = max(rest_factor, CLIENT_REST)
            rest_s = Pacer(rest_factor, longest_s=LONGEST_REST_S).rest_s(self._clock() - began_s)
            await asyncio.sleep(max(rest_s, POLL_S if is_idle else 0))
            if is_idle:
                await self._wait_for_work()

            began_s = self._clock()
            activity_before = self._client_activity()
            await self._refresh_dirty()

    def removed(self, message_ids: Collection[str]) -> None:
        """Note that messages have left the log."""
        if not self._has_too_many_dirty_ids():
            self._dirty.update(message_ids)
        self._wake()

    def expired(self, until: str) -> None:
        """Note that retention may have removed messages up to an id."""
        self._expired_until = max(until, self._expired_until)
        self._wake()

    def pending_erasures(self) -> list[str]:
        """The erased ids that this feeder has not removed yet, so that its successor need not wait for an audit."""
        return [key for key in self._dirty if key in self._journal.erased]

    def overwritten(self, key: str, value: str | None) -> None:
        """Note that a client has replaced a value of the map."""
        if not self.hot_set.matches(key, value) and (self.hot_set.size(key) or _UUID7.fullmatch(key)):
            self.removed([key])

    def _client_activity(self) -> tuple[int, int]:
        """Return two counters: one changes with each post, and the other with each read."""
        return self._journal.last_arrival(), self._journal.maintenance.client_pages

    def _wake(self) -> None:
        if self._idle:
            self._idle.cancel()

    def _has_too_many_dirty_ids(self) -> bool:
        """True if more ids wait to be looked up than the map has room for, even with empty texts.

        `removed` then stops collecting ids, and this feeder ends, so that a new one loads the hot set afresh.
        """
        return len(self._dirty) > self._budget.size_bytes // ENTRY_BYTES

    async def _wait_for_work(self) -> None:
        """Wait until a message has arrived, an id has become dirty, or it is time to count the map's entries again."""
        # There is work already if ids must be looked up again, messages have expired, or the map's size is wrong.
        if self._dirty or self._expired_until or self.held != len(self.hot_set):
            return
        self._idle = asyncio.ensure_future(self._arrived(self._cursor))
        try:
            await asyncio.wait([self._idle], timeout=self._counted_s + COUNT_S - self._clock())
        finally:
            self._idle.cancel()

    async def _steps(self) -> AsyncIterator[bool]:
        """Feed the map in small steps, forever. After each step, yield True if no work is left for now."""
        # The first steps load the hot set (the newest messages that fit the map) and audit the map against it. Until
        # then the map may be full of stale entries, so new messages get only a little room.
        room_bytes = self._budget.size_bytes * START_SHARE
        async for _ in self._first_steps():
            if self._clock() - self._counted_s >= POLL_S:
                if room_bytes > 0:
                    room_bytes -= await self._put_new_arrivals() * (ENTRY_BYTES + self._rate.text_bytes)
                await self._count()
            yield False

        # Each further step does a little of everything: new messages, expiry, older messages that fit, and the audit.
        while True:
            cursor_before = self._cursor
            entries_before = len(self.hot_set)
            last_arrival = self._journal.last_arrival()
            await self._put_new_arrivals()
            has_more_to_expire = await self._expire()
            if self.hot_set.has_room:
                await self._put(await self._extend())
            if self._audit:
                await anext(self._audit, None)

            # The map is up to date if no new message, expiry, older message or changed id is waiting.
            is_current = not (self._cursor < last_arrival or has_more_to_expire or self.hot_set.has_room or self._dirty)
            # The map is counted sooner if new messages were put, or if the last count differs from the hot set.
            may_have_changed = self._cursor != cursor_before or self.held != entries_before
            if self._clock() - self._counted_s >= (POLL_S if may_have_changed else COUNT_S):
                await self._check(is_current=is_current)
            yield is_current and not self._audit

    async def _first_steps(self) -> AsyncIterator[None]:
        """Load the hot set and audit the map, yielding after each step.

        A nearly empty map is filled during the loading, so that the log is read only once.
        """
        await self._expire()
        is_empty = await self._client.size() <= NEARLY_EMPTY
        while self.hot_set.has_room:
            await (self._fill() if is_empty else self._extend())
            yield
        async for _ in self._audit_steps():
            yield

    # From the journal to the map

    async def _put_new_arrivals(self) -> int:
        """Copy the next page of newly stored messages from the journal into the map, and return their number.

        The journal numbers its messages as they arrive, and `_cursor` is the last number that was handled.
        """
        if self._cursor == (last_arrival := self._journal.last_arrival()):
            return 0
        # MAPPED selects only the topic `default`, because the map has no authentication.
        messages, self._cursor = await self._journal.arrivals(self._cursor, last_arrival, MAPPED)
        await self._add(messages)
        return len(messages)

    async def _extend(self) -> list[Message]:
        """Read the next page of older messages, add those that fit to the hot set, and return the whole page.

        The hot set has the newest messages, all above the id `floor`. This lowers that floor.
        """
        before = f"{self.hot_set.floor}~"  # includes the floor itself
        messages, last = await self._journal.read("", PAGE_MESSAGES, before=before, newest_first=True, topics=MAPPED)

        # `last` is the oldest id of a full page, so the next page begins just below it. Otherwise the log has ended.
        self.hot_set.extend(messages, ids.previous(last) if last else "")
        return messages

    async def _fill(self) -> None:
        """Load older pages into the hot set and the map for FILL_S. Each page is read while the previous one is put."""
        ends_s = self._clock() + FILL_S
        page = await self._extend()
        while self.hot_set.has_room and self._clock() < ends_s:
            putting = asyncio.create_task(self._put(page))
            try:
                page = await self._extend()
                await putting
            finally:
                putting.cancel()
        await self._put(page)

    async def _expire(self) -> bool:
        """Remove a page of messages that are too old; return whether there may be more."""
        if not self._budget.age_s:
            return False
        until = ids.last_id(max(self._now_ms() - int(1_000 * self._budget.age_s), 0))
        await self._client.remove(expired := self.hot_set.expire(until, PAGE_MESSAGES))
        return len(expired) == PAGE_MESSAGES

    async def _refresh_dirty(self) -> None:
        """Correct the map for one page of *dirty* ids, whose messages may have been erased, expired or changed.

        They are looked up in the journal again. The *floor* is the id at and below which no message belongs in the map.
        """
        # Collect the expired ids between steps, because a read that was running during the cut-off may have added more.
        self.removed(self.hot_set.up_to(self._expired_until))
        self._expired_until = ""

        # The generator is lazy, so only the ids that `islice` takes below leave the set.
        popped = (self._dirty.pop() for _ in range(len(self._dirty)))
        # Retention mostly removes messages below the floor, which need nothing, so up to ten pages of ids are taken. An
        # erased id is always handled, in case the map still has its text.
        relevant = [
            key
            for key in islice(popped, 10 * PAGE_MESSAGES)
            if key >= self.hot_set.floor or key in self._journal.erased
        ]

        # Refresh the first page of them. The others stay dirty, and so does that page if the refresh fails.
        page = next(batched(relevant, self.hot_set.size, max_bytes=PAGE_BYTES, max_items=PAGE_MESSAGES), [])
        self._dirty.update(relevant[len(page) :])
        try:
            if page:
                await self._refresh(page)
        except StoreError:
            self._dirty.update(page)
            raise

    async def _refresh(self, message_ids: Sequence[str]) -> None:
        """Make the hot set and the map agree with the journal about some ids."""
        messages = await self._journal.get(message_ids, MAPPED)
        gone = set(message_ids).difference(message.id for message in messages)
        for message_id in gone:
            self.hot_set.discard(message_id)
        await self._client.remove(gone)
        await self._add(messages)

    async def _add(self, messages: Sequence[Message]) -> None:
        await self._client.remove(self.hot_set.add(messages))
        await self._put(messages)

    async def _put(self, messages: Sequence[Message]) -> None:
        """Put those of the messages that belong to the hot set into the map, once all replicas have confirmed them."""
        if hot_messages := [message for message in messages if message.id > self.hot_set.floor]:
            self._rate.text_bytes = sum(len(message.msg) for message in hot_messages) / len(hot_messages)
            await self._confirmed()
            began_s = self._clock()
            await self._client.put(hot_messages)
            self._on_put(self._clock() - began_s)

    # From the map to the journal

    async def _count(self) -> int:
        """Count the map; return by how many entries it is larger than expected."""
        held = await self._client.size() - self._foreign
        self.held, self._counted_s = max(held, 0), self._clock()
        return held - len(self.hot_set)

    async def _check(self, *, is_current: bool) -> None:
        """Count the map, and start an audit if its size is wrong, its members have changed, or a routine one is due."""
        # The surplus is the number of entries in the map beyond those expected; it is negative if some are missing.
        surplus = await self._count()
        if is_current and surplus >= 0:
            self.complete_s = self._clock()
        if self._audit:
            return
        # Nodes put occasional posts into the map themselves, before this feeder gets to them. So a surplus is normal up
        # to the number of messages that have arrived beyond `_cursor`.
        size_is_plausible = 0 <= surplus <= self._journal.last_arrival() - self._cursor
        if size_is_plausible:
            self._audits = 0
            interval_s = max(AUDIT_S, len(self.hot_set) / AUDITED_PER_S)
        else:
            # Audit at once the first time (the subtraction makes that pause 0), and after growing pauses if the size
            # stays wrong.
            interval_s = AUDIT_BACKOFF.pause_s(self._audits + 1) - AUDIT_BACKOFF.first_s
        if self._clock() - self._audited_s >= interval_s or self._members != self._client.addresses():
            self._members, self._audit = self._client.addresses(), self._audit_steps()
            self._audits += 1

    async def _audit_steps(self) -> AsyncIterator[None]:
        """Compare each partition of the map with the hot set, the messages that belong there. Yield after each page.

        Entries that do not belong are removed, and then the missing or altered ones are put again. Entries of other
        programs stay, and are only counted in `_foreign`, so that the size of the map can still be checked.
        """
        foreign, missing = 0, []
        for partition in range(self._client.partitions()):
            expected = self.hot_set.ids(partition)
            unseen = dict.fromkeys(expected)  # almost in order, unlike a set, and so quick to sort
            async for page in self._client.scan(partition):
                # An entry with an altered value stays in `unseen`, and so is put again like a missing one.
                unexpected = []
                for entry in page:
                    if entry.key is None or entry.key not in expected:
                        unexpected.append(entry)
                    elif self.hot_set.matches(entry.key, entry.value):
                        unseen.pop(entry.key, None)
                foreign += await self._remove_stale(unexpected, partition)
                yield
            missing.append(sorted(unseen))
        async for _ in self._refill(missing):
            yield
        self._audit, self._audited_s = None, self._clock()
        self._foreign, self._counted_s = foreign, float("-inf")  # count again at once

    async def _refill(self, missing: Sequence[list[str]]) -> AsyncIterator[None]:
        """Put the messages that the map lacks, newest first, and yield after each page.

        `missing` has one ascending list of ids for each partition, and these lists are consumed. The log is read in
        pages, skipping stretches without a missing id. Looking the ids up by partition would decode the same segments
        again and again, because each partition's ids are spread over the whole hot set.
        """
        while True:
            newest = max((keys[-1] for keys in missing if keys), default="")
            if newest <= self.hot_set.floor:
                return
            # "~" sorts after every character of an id, so the page begins with `newest` itself.
            page, oldest_in_page = await self._journal.read(
                self.hot_set.floor, PAGE_MESSAGES, before=f"{newest}~", newest_first=True, topics=MAPPED
            )

            # Take the ids that this page covers off the end of each list. On the last page, that is all of them.
            wanted = set[str]()  # the missing ids within the range of this page
            for keys in missing:
                first = bisect.bisect_left(keys, oldest_in_page or "")
                wanted.update(keys[first:])
                del keys[first:]
            messages = [message for message in page if message.id in wanted]
            self.removed(wanted.difference(message.id for message in messages))  # these have left the log
            await self._add(messages)
            yield

    async def _remove_stale(self, entries: Sequence[MapEntry], partition: int) -> int:
        """Handle the entries of a partition that should not be there, and return how many belong to other programs.

        A key is foreign if it is neither a message id nor an erased one, and such entries stay. An entry is removed if
        it is too old for the map (at or below the `floor`) or in the wrong partition. The rest are checked against the
        journal later.
        """
        stale, foreign = [], 0
        for key, _, raw_key in entries:
            if key is None or not (_UUID7.fullmatch(key) or key in self._journal.erased):
                foreign += 1
            elif key <= self.hot_set.floor or self.hot_set.partition(key) != partition:
                stale.append(raw_key)  # earlier versions chose the partition of a key by its time
            else:
                self._dirty.add(key)  # either newer than the cursor, or no longer in the log
        await self._client.remove(stale)
        return foreign
