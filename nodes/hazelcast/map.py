"""The Hazelcast map as the requests of a logging node use it: a post puts its text, and a read gets the texts.

A broken map changes no response. Every wait has a short timeout, and every text is verified by a keyed digest. The work
in the background is in `nodes.hazelcast.feeder_supervisor`.
"""

import asyncio
from collections.abc import Callable, Sequence

from common.errors import StoreError
from common.flow_control.pacing import RateLimit, TokenBucket
from common.protocol.admin import MAP_WAIT_S, SHOWN_CHARACTERS, FoundInMap, OwnedEntry
from common.protocol.log_message import Message
from common.protocol.packed_batch import WORTH_PACKING, Packed
from common.telemetry import tracing
from common.topics import Topics
from nodes.hazelcast.background_requests import OpenRequests
from nodes.hazelcast.client import MapClient
from nodes.hazelcast.journal_to_map_feeder import MAPPED
from nodes.hazelcast.text_verification_hashes import CAPACITY, TextDigests
from nodes.storage.interface import Journal
from nodes.storage.value_types import KnownText, Matches, Range, Stored

PUT_S = 0.1  # how long a post waits for the map; a put usually takes 2 ms
READ_S = 0.03  # how long a read waits for the map
# A node puts posts itself up to this burst and rate. A long text counts once more for each OCCASIONAL_CHARACTERS.
OCCASIONAL, OCCASIONAL_CHARACTERS = RateLimit(burst=15, interval_s=1 / 6), 8_192
LONGEST_DEBT_S = 0.5  # after frequent posts have ended, the bucket of that limit begins to fill within this time


class MessageMap:
    """Puts and reads texts for one node, while `client.run` runs.

    Args:
        client: the connection to the members.
        journal: the log.
        on_put: called with the duration of each successful put, in seconds.

    Attributes:
        missed: the number of occasional posts that the map did not take before they were answered.
        requests: the requests to the map that have not ended yet.
    """

    def __init__(
        self, client: MapClient, journal: Journal, *, on_put: Callable[[float], object] = lambda _seconds: None
    ) -> None:
        self.missed = 0
        self.requests = OpenRequests(client)
        self._client = client
        self._journal = journal
        self._on_put = on_put
        self._loop = asyncio.get_running_loop()
        self._bucket = TokenBucket()
        self._digests = TextDigests()
        journal.watch_commits(self._digest_committed)

    async def put_if_occasional(self, messages: Sequence[Message]) -> None:
        """Put stored messages and wait up to PUT_S, unless posts are frequent. The feeder puts them in any case.

        Messages of other topics than `default` are ignored.
        """
        if isinstance(messages, Packed):
            messages = messages if messages.topic in MAPPED else ()
        else:
            messages = [message for message in messages if message.topic in MAPPED]
        began_s = self._loop.time()
        # A token bucket detects frequent posts: a message costs one token, and more if it is long. Larger batches are
        # over the limit anyway, so only their start is counted.
        cost = sum(1 + len(message.msg) // OCCASIONAL_CHARACTERS for message in messages[: 2 * OCCASIONAL.burst])
        is_occasional = self._bucket.ready_s(OCCASIONAL, cost) <= began_s
        # Posts that are not put use up tokens too, so that none is put while the rate stays high.
        self._bucket.take(OCCASIONAL, began_s, cost, longest_debt_s=LONGEST_DEBT_S)
        if not is_occasional or not messages:
            return
        if self.requests.is_responsive():
            request = self.requests.start(self._put(messages))
            with tracing.client_span("wait for the map", "hazelcast"):
                await asyncio.wait([request], timeout=PUT_S)
            if request.done() and request.result():
                self._on_put(self._loop.time() - began_s)
                return
        self.missed += len(messages)

    async def _put(self, messages: Sequence[Message]) -> None:
        try:
            await self._client.put(message for message in messages if message.id not in self._journal.erased)
        finally:  # a slow put may have landed after the feeder removed an erased message
            await self._client.remove([message.id for message in messages if message.id in self._journal.erased])

    async def read(self, after: str, limit: int, topics: Topics) -> tuple[Matches, int]:
        """Read the first messages above an id. The journal says which exist, and the map gives their texts.

        A text is read from the journal only if it has no digest, or if the map lacks it, has altered it, or is late.
        So are those of a large batch until it is sealed, because its ids and texts are stored as one value.

        Returns: the page, and how many of its texts came from the map.
        """
        if after < self._digests.lower_bound:
            # Most pages of a long log are too old for digests, and need no separate lookup of their ids.
            page = await self._journal.read(after, limit, before=self._digests.lower_bound, topics=topics)
            if page.next:  # The page is full. A shorter one reaches the digests, and is read again below.
                return page, 0

        texts: dict[str, KnownText] = {}
        if self._digests and self.requests.is_responsive():
            message_ids = await self._journal.page_ids(after, limit, topics)
            texts = await self._verified_texts(self._digests.verifiable(message_ids))
        # The page comes from one later snapshot, so it has no message that was removed during the wait for the map.
        page, from_disk = await self._journal.read_with_texts(after, limit, texts, topics)
        await self._digest_read(from_disk)
        return page, len(page.entries) - len(from_disk)

    async def find(self, message_ids: Sequence[str]) -> FoundInMap:
        """Return what the map itself has under some ids, and the owner of each entry. The texts are not verified."""
        values: dict[str | None, str | None] = {}
        has_answered = False
        if self.requests.is_responsive():
            request = self.requests.start(self._client.get(message_ids, into=values))
            await asyncio.wait([request], timeout=MAP_WAIT_S)
            has_answered = request.done() and request.result()
        found = tuple(
            OwnedEntry(key, text[:SHOWN_CHARACTERS], self._client.owner_of(key))
            for key in message_ids
            if (text := values.get(key)) is not None
        )
        return FoundInMap(found=found, problem="" if has_answered else "a Hazelcast member does not answer")

    async def _verified_texts(self, message_ids: Sequence[str]) -> dict[str, KnownText]:
        """Get the texts that the map returns within READ_S, and that match their digests."""
        if not message_ids:
            return {}
        # The request fills `values` as its answers arrive, so what has come by the timeout is used.
        values: dict[str | None, str | None] = {}
        await asyncio.wait([self.requests.start(self._client.get(message_ids, into=values))], timeout=READ_S)
        return {key: text for key in message_ids if (text := self._digests.verify(key, values.get(key)))}

    def _digest_committed(self, ranges: Sequence[Range]) -> None:
        """Add the digests of new messages, whichever node has accepted them."""
        for committed in ranges:
            if len(committed.records) >= WORTH_PACKING:  # Work for each message would slow bulk ingestion down.
                continue
            for record in committed.records:
                if record.id not in self._digests:  # The journal, too, keeps the first text of an id.
                    self._digests.add(committed.origin, record)

    async def _digest_read(self, from_disk: Sequence[Stored]) -> None:
        """Add the digests of the newest texts that were read from the journal, as after a restart or a large batch."""
        if not any(self._digests.needs(stored.origin, stored.record) for stored in from_disk):
            return
        # Without this bound, the first read of a long log would compute a digest for each of its messages.
        try:
            bound = await self._journal.newest_bound(CAPACITY, MAPPED)
        except StoreError:  # An unreadable segment outside of the page must not fail the read.
            return
        for stored in from_disk:
            if stored.record.id > bound:
                self._digests.add(stored.origin, stored.record)
