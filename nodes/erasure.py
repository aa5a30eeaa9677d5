"""Carries out an Erase: checks that the topics and the disk allow it, and appends the erasures."""

import asyncio
import contextlib
from collections.abc import Collection, Sequence

from common.batches import batched
from common.cluster.settings import UNDECLARED
from common.errors import Cause
from common.protocol.messages import NOT_ERASABLE, Code, Failure, failure
from common.protocol.replication import Record
from nodes.agreement import Agreement
from nodes.replication.core.effects import AppendOutcome, FinishAppend
from nodes.replication.runtime import Replicator
from nodes.storage.journal import SqliteJournal

# Limits on the erasures of one commit, which takes 10 to 30 ms then, so that posts do not wait long behind it.
PLAIN_AT_ONCE, KEYED_AT_ONCE = 500, 100
SETTLE_S, POLL_S = 2.0, 0.05  # limit on the wait of a batch on a full disk, and the pause between two looks


async def topic_refusal(topics: Collection[str], agreement: Agreement | None) -> Failure | None:
    """The refusal of an erasure in some topics, unless the nodes agree that all of them are erasable."""
    if not any(topics):  # `default` always is
        return None
    agreed = await agreement.settings() if agreement else {}
    for topic in sorted(filter(None, topics)):
        if not agreed.get(topic, UNDECLARED).erasable:
            own = agreement.topics.get(topic) if agreement else None
            if agreement and own and own.erasable and not agreement.dissenters(topic):  # so the client tries again
                return failure(Code.STARTING, f"a node has not said yet whether the topic {topic} is erasable")
            why = "it has erasable = false" if own and not own.erasable else "not every host declares it as erasable"
            return failure(Code.INVALID, f"{NOT_ERASABLE} in the topic {topic}, because {why}", Cause.NOT_ERASABLE)
    return None


async def room_refusal(journal: SqliteJournal) -> Failure | None:
    """The refusal of a batch that would use up the reserve of a full disk.

    On such a disk it first waits for earlier batches to be settled, because they take six times the space until then.
    """
    if not journal.why_full():
        return None
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(SETTLE_S):
            while await journal.in_writer(lambda log: log.pending.has_unresolved):
                await asyncio.sleep(POLL_S)
    if journal.segments.reserve.is_low():
        await journal.scrub()
    if journal.segments.reserve.is_low():
        return failure(Code.STARTING, f"the reserve has no room for more erasures; {journal.why_full()}")
    return None


async def append(erasures: Sequence[Record], replicator: Replicator) -> list[FinishAppend]:
    """Append erasures in short commits, until one of them fails."""
    finishes, keyed_cost = [], PLAIN_AT_ONCE // KEYED_AT_ONCE
    for some in batched(
        erasures, lambda erasure: keyed_cost if erasure.key else 1, max_bytes=PLAIN_AT_ONCE, max_items=PLAIN_AT_ONCE
    ):
        finishes.append(finish := await replicator.append(some))
        if finish.outcome is not AppendOutcome.STORED:
            break
    return finishes
