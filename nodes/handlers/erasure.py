"""Handles the requests that erase messages on a logging node.

An erasure is a record that is replicated like a message. It is refused if a topic is not erasable, or if a full disk
has too little of its reserved space left. An erasure is *settled* once the compactor has applied it.
"""

import asyncio
import contextlib
from collections.abc import Collection, Sequence
from functools import partial

from common.cluster.settings_comparison import UNDECLARED
from common.errors import Cause, StoreError
from common.flow_control.batches import batched
from common.protocol.codec import Reply
from common.protocol.replication import Record
from common.protocol.requests_and_replies import (
    ERASED_AT_ONCE,
    NOT_ERASABLE,
    Code,
    Erase,
    Erased,
    Failure,
    FindErased,
    Forget,
    FoundErased,
    failure,
)
from common.topics import has_blobs, is_internal, shown_name
from nodes.handlers.appends import not_stored, vector_of
from nodes.handlers.read_barrier import ReadBarrier
from nodes.replication.core.effects import AppendOutcome, FinishAppend
from nodes.replication.core.state import merge, to_wire
from nodes.replication.io_runtime import Replicator
from nodes.storage.interface import Journal
from nodes.topics.agreed_retention_limits import Agreement

# Limits on the erasures of one commit, which takes 10 to 30 ms then, so that posts do not wait long behind it.
PLAIN_AT_ONCE = 500
KEYED_AT_ONCE = ERASED_AT_ONCE  # of messages with an idempotency key
SETTLE_S = 2.0  # On a full disk, a batch waits at most this long for the earlier ones to be settled.
FREE_S = 15.0  # An erasure of blobs waits at most this long for their space. That allows for several rounds of tidying.
POLL_S = 0.05  # The pause between two looks during these waits.


class ErasureHandler:
    """Erases the messages of clients, and removes the outdated records of internal topics."""

    def __init__(self, journal: Journal, replicator: Replicator, barrier: ReadBarrier, agreement: Agreement) -> None:
        self._address = replicator.core.replica.own
        self._journal, self._replicator = journal, replicator
        self._barrier, self._agreement = barrier, agreement

    async def erase(self, request: Erase) -> Reply:
        """Erase the messages with the requested ids, and reply with the ids that the journal does not know.

        A message that is already erased gets another erasure record, because the first one may not be replicated yet.
        """
        message_ids = [request.id, *request.ids] if request.id else [*request.ids]
        if not message_ids:  # such a request only asks whether its topics may be erased
            refusal = await topic_refusal(request.topics or (), self._agreement)
            return refusal or Erased(known=False, node=self._address)
        if request.is_bulk:
            refusal = await room_refusal(self._journal)
            if refusal:
                return refusal

        # Build an erasure record for each id that the journal knows. The barrier first waits until this node has
        # everything that the client has seen.
        plan = partial(self._journal.plan_erasure, *message_ids, topics=request.topics)
        erasures, _vector = await self._barrier.read(request, plan)
        # If any message that is not erased yet is in a topic that forbids it, none is erased.
        topics = {record.topic for record in erasures if record.id not in self._journal.erased}
        if refusal := await topic_refusal(topics, self._agreement):
            return refusal
        finishes = await _append_in_batches(erasures, self._replicator)
        if refusal := not_stored(finishes):
            return refusal
        if any(has_blobs(record.topic) for record in erasures):
            await _wait_until_blobs_are_freed(self._journal)

        known_ids = {record.id for record in erasures}
        unknown = tuple(message_id for message_id in request.ids if message_id not in known_ids)
        return Erased(known=bool(erasures), node=self._address, vector=vector_of(finishes), unknown=unknown)

    async def forget(self, request: Forget) -> Reply:
        """Remove the records of an internal topic up to a position. The reply's `known` says whether there were any."""
        if not is_internal(request.topic):
            return failure(Code.INVALID, f"only an internal topic can be forgotten, not {shown_name(request.topic)}")

        # The removal is a retention cut-off, a record that is replicated like a message.
        plan = partial(self._journal.plan_forgetting, request.topic, request.position)
        cutoffs, vector = await self._barrier.read(request, plan)  # The barrier waits until all replicas have them.
        finishes = await _append_in_batches(cutoffs, self._replicator)

        # The reply's vector covers what was read and the new cut-offs, so the client's next read sees their effect.
        versions = dict(vector)
        merge(versions, vector_of(finishes))
        return not_stored(finishes) or Erased(known=bool(cutoffs), node=self._address, vector=to_wire(versions))

    async def find_erased(self, request: FindErased) -> FoundErased:
        erased = self._journal.erased
        return FoundErased(ids=tuple(filter(erased.__contains__, request.ids)), node=self._address)


async def topic_refusal(topics: Collection[str], agreement: Agreement) -> Failure | None:
    """Return the Failure that refuses an erasure in these topics, or None if all nodes agree that they are erasable."""
    # The topic `default`, whose name is "" here, is always erasable. So are blobs, which no host declares.
    configurable = sorted(topic for topic in topics if topic and not has_blobs(topic))
    if not configurable:
        return None
    agreed = await agreement.settings()
    for topic in configurable:
        if not agreed.get(topic, UNDECLARED).erasable:
            local_settings = agreement.topics.get(topic)
            # This node allows it and no host is known to disagree, so some node has not answered yet. STARTING makes
            # the client try again.
            if local_settings and local_settings.erasable and not agreement.dissenters(topic):
                return failure(Code.STARTING, f"a node has not yet reported whether the topic {topic} is erasable")
            reason = (
                "it has erasable = false"
                if local_settings and not local_settings.erasable
                else "not every host declares it as erasable"
            )
            return failure(Code.INVALID, f"{NOT_ERASABLE} in the topic {topic}, because {reason}", Cause.NOT_ERASABLE)
    return None


async def room_refusal(journal: Journal) -> Failure | None:
    """Return the Failure that refuses a bulk erasure on a full disk, or None if there is room for it.

    On a full disk, erasures use a reserve of space. This first waits for earlier erasures to be settled, because they
    take six times the space until then.
    """
    if not journal.health.why_full():
        return None
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(SETTLE_S):
            while await journal.maintenance.has_unsettled():
                await asyncio.sleep(POLL_S)
    if journal.health.is_reserve_low():
        with contextlib.suppress(StoreError):  # Even this may lack room.
            await journal.maintenance.scrub()
    if journal.health.is_reserve_low():
        return failure(Code.STARTING, f"the reserve has no room for more erasures; {journal.health.why_full()}")
    return None


async def _wait_until_blobs_are_freed(journal: Journal) -> None:
    """Wait for up to FREE_S until erased blobs have left this disk, because their owner then writes new ones."""
    with contextlib.suppress(TimeoutError, StoreError):  # The erasure holds anyway.
        async with asyncio.timeout(FREE_S):
            while await journal.maintenance.has_erased_blobs():
                await asyncio.sleep(POLL_S)


async def _append_in_batches(erasures: Sequence[Record], replicator: Replicator) -> list[FinishAppend]:
    """Replicate erasure records in small batches, so that posts do not wait long behind one large commit.

    Return the outcome of each batch. The first batch that is not stored is the last one tried.
    """

    def weight(erasure: Record) -> int:
        """Count an erasure with an idempotency key as several plain ones, because it is slower to commit."""
        return PLAIN_AT_ONCE // KEYED_AT_ONCE if erasure.key else 1

    results = []
    max_weight = PLAIN_AT_ONCE
    # `max_bytes` limits the sum of whatever `weight` returns, so it does not count bytes here.
    for batch in batched(erasures, weight, max_bytes=max_weight, max_items=PLAIN_AT_ONCE):
        result = await replicator.append(batch)
        results.append(result)
        if result.outcome is not AppendOutcome.STORED:
            break
    return results
