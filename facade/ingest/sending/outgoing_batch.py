"""Holds the messages of one write request before they are sent to the logging nodes, and the outcomes afterwards.

An *item* is one element of the request: a message, or something that is not stored, such as an invalid record, a
dropped record or a blank line. Messages are sent in *chunks*, each of which is one request to a node. A record that is
stored in parts is one item, for which its first part stands.
"""

import itertools
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from operator import add

from common import ids
from common.errors import OutcomeUnknownError, RequestError, ServiceError, ThreefoldError
from common.protocol.log_message import Message, fields_of, text_bytes
from common.protocol.packed_batch import WORTH_PACKING, Packed
from common.protocol.requests_and_replies import LIST_BYTES, PAGE_MESSAGES
from common.query.values.text_normalisation import CLOCK_PREFIX, LAYOUT
from facade.client.write_outcomes import Acknowledgement, Acknowledgements, Dropped, Outcome
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.encoding.fields import CUT
from facade.ingest.encoding.message_maker import EncodedBatch, LongRecord

CHUNK_MESSAGES, CHUNK_BYTES = 2_500, 800_000  # with its ids, a packed chunk stays below PACKED_BYTES
ITEM_BYTES = 400  # memory of a message and its outcome, in addition to its content
NOT_SENT = ServiceError("it was not sent, because an earlier one failed")


class PreparedBatch:
    """The messages of a request, before they are sent.

    Attributes:
        columns: all messages, with the topic of the first.
        skipped: the items that are not stored, by their index among all items.
        is_fresh: its ids are new, so nodes need not look for them in their history.
        later_parts: the other parts of each long record, by the index of its first part in `columns`.
        cut: for each item that is too long even for parts, the names of what has lost something, by its index.
    """

    def __init__(self) -> None:
        self.columns = EncodedBatch([], [], [], [])
        self.skipped: dict[int, RequestError | Dropped | None] = {}
        self.is_fresh = True
        self.later_parts: dict[int, EncodedBatch] = {}
        self.cut: dict[int, str] = {}
        self._later_bytes = 0  # the memory of `later_parts`
        # A piece is the messages of one call of `add`.
        self._messages_at_boundary = [0]  # the number of messages up to the end of each piece
        self._bytes_at_boundary = [0]  # their bytes
        self._topics: list[str] = []  # the topic of each piece

    @property
    def count(self) -> int:
        return len(self.columns.ids) + len(self.skipped)

    @property
    def memory_bytes(self) -> int:
        """An upper bound on the memory of the items and their outcomes."""
        return self.size_bytes + self.count * ITEM_BYTES + self._later_bytes

    def add(self, piece: EncodedBatch | LongRecord | Dropped | RequestError | None) -> None:
        """Append a batch of messages, or remember the position of an item that is not stored."""
        if isinstance(piece, EncodedBatch):
            # `columns` has room for only one topic, and gets the first. A batch with several is split before it is
            # sent.
            if not self._topics:
                self.columns = self.columns._replace(topic=piece.topic)
            self._topics.append(piece.topic)
            self.columns.ids.extend(piece.ids)
            self.columns.texts.extend(piece.texts)
            self.columns.fields.extend(piece.fields)
            self.columns.keys.extend(piece.keys)

            # These are running totals, with one entry for each piece: the messages and the bytes up to its end.
            self._messages_at_boundary.append(len(self.columns.ids))
            self._bytes_at_boundary.append(self._bytes_at_boundary[-1] + piece.size())
        elif isinstance(piece, LongRecord):
            parts = piece.parts
            if cut_names := fields_of(parts.fields[0]).get(CUT):
                self.cut[self.count] = str(cut_names)
            if len(parts.ids) > 1:
                later = self.later_parts[len(self.columns.ids)] = parts.rows(slice(1, None))
                self._later_bytes += later.size() + len(later.ids) * ITEM_BYTES
            self.add(parts.rows(slice(1)))
        else:
            if isinstance(piece, RequestError):  # its frames and causes would keep the decoded record alive
                piece.__traceback__ = piece.__cause__ = piece.__context__ = None
            self.skipped[self.count] = piece

    def item_ids(self) -> str:
        """The id of each item, separated by commas; an empty one for an item that is not stored."""
        message_ids = iter(self.columns.ids)
        return ",".join(["" if index in self.skipped else next(message_ids) for index in range(self.count)])

    def reuse_ids(self, item_ids: str) -> bool:
        """Give the messages the ids from an earlier attempt at the same request, so that nodes store them only once.

        `item_ids` is that attempt's result of `item_ids()`. Return True if every message got its earlier id.
        """
        # There is one id for each item of the request, and "" for an item that was not a message.
        id_by_item = item_ids.split(",")
        if len(id_by_item) != self.count:
            return False

        # Keep the ids of the items that are messages now. "" stands for one that has no usable earlier id.
        earlier_ids = [message_id for index, message_id in enumerate(id_by_item) if index not in self.skipped]
        for index, fields in enumerate(self.columns.fields):
            # For a line from Loki's API, a hidden field may say "spell the timestamp from the message's id" (a
            # *clock*). If the earlier id has another time, such as that of arrival, it would restore a wrong line.
            has_clock = CLOCK_PREFIX in fields and LAYOUT in fields
            if not has_clock or not earlier_ids[index]:
                continue
            if ids.time_ns(earlier_ids[index]) != ids.time_ns(self.columns.ids[index]):
                earlier_ids[index] = ""

        self.columns.ids[:] = [old or new for old, new in zip(earlier_ids, self.columns.ids, strict=True)]
        self.is_fresh = False
        return all(earlier_ids)

    @property
    def size_bytes(self) -> int:
        """An upper bound on the bytes of all texts, fields and keys."""
        return self._bytes_at_boundary[-1]

    @property
    def has_several_topics(self) -> bool:
        """True if it must be split `by_topic` before it is sent."""
        return len(set(self._topics)) > 1

    def by_topic(self) -> dict[str, "PreparedBatch"]:
        """Split the batch into one for each topic, keeping the order of the messages."""
        batches = {topic: PreparedBatch() for topic in dict.fromkeys(self._topics)}

        # Each piece that was added has one topic, and two consecutive running totals give the range of its messages.
        for topic, (start, stop) in zip(self._topics, itertools.pairwise(self._messages_at_boundary), strict=True):
            message_ids, texts, fields, keys, _ = self.columns
            rows = slice(start, stop)
            batches[topic].add(EncodedBatch(message_ids[rows], texts[rows], fields[rows], keys[rows], topic=topic))
            batches[topic].is_fresh = self.is_fresh
            checkpoint()
        return batches

    def in_order(self, outcomes: Mapping[str, Iterator[Outcome]]) -> list[Outcome]:
        """Merge the outcomes of the batches from `by_topic` back into the original order of the messages."""
        pieces = zip(self._topics, itertools.pairwise(self._messages_at_boundary), strict=True)
        return [
            outcome for topic, (start, stop) in pieces for outcome in itertools.islice(outcomes[topic], stop - start)
        ]

    @property
    def is_small(self) -> bool:
        """True if it is a single chunk that can share its request to a node with other uploads."""
        return self.is_fresh and 0 < len(self.columns.ids) <= PAGE_MESSAGES and self.size_bytes <= LIST_BYTES

    def chunk(self, start: int, share: float) -> Sequence[Message]:
        """Return the messages from index `start` on for one request to a node. There is always at least one.

        They come in the compact form `Packed`, or as a list if only some of them have idempotency keys, or if their ids
        were reused from an earlier attempt (`is_fresh` is false). `share` scales the limits on their number and size.
        """
        message_ids, texts, fields, keys, topic = self.columns
        # A packed chunk may be larger than a list. Try those higher limits first, and keep them only for a chunk that
        # certainly stays packed on its way: one of many fresh messages without keys.
        stop = start
        if not keys[start]:
            stop = self._chunk_end(start, int(CHUNK_MESSAGES * share), int(CHUNK_BYTES * share))
        may_become_list = stop - start < WORTH_PACKING or any(keys[start:stop]) or not self.is_fresh
        if may_become_list:
            stop = self._chunk_end(start, int(PAGE_MESSAGES * share), int(LIST_BYTES * share))
        rows = slice(start, stop)
        only_some_have_keys = any(keys[rows]) and not all(keys[rows])
        if only_some_have_keys or not self.is_fresh:
            return self.columns.messages(start, stop)
        return Packed.of(message_ids[rows], texts[rows], fields[rows], keys[rows] if keys[start] else (), topic=topic)

    def _chunk_end(self, start: int, max_messages: int, max_bytes: int) -> int:
        """Decide how many messages, from index `start` on, go into one request to a node. Return the end index.

        The request has at most `max_messages` messages and `max_bytes`, but always at least one message.
        """
        stop = min(start + max_messages, len(self.columns.ids))

        # The messages were added in groups, and running totals are known only at the boundaries between those.
        boundary_before = bisect_right(self._messages_at_boundary, start) - 1
        boundary_after = bisect_left(self._messages_at_boundary, stop)

        # If everything between those boundaries fits, no single message needs to be measured.
        if self._bytes_at_boundary[boundary_after] - self._bytes_at_boundary[boundary_before] <= max_bytes:
            return stop

        # Otherwise count the messages for which the running total of sizes is at most `max_bytes`.
        contents = map(add, self.columns.texts[start:stop], self.columns.fields[start:stop])  # text + encoded fields
        sizes = map(text_bytes, contents)
        totals_that_fit = itertools.takewhile(max_bytes.__ge__, itertools.accumulate(sizes))
        return start + max(1, sum(1 for _ in totals_that_fit))


class BatchOutcome:
    """What became of a batch.

    Args:
        batch: its items.
        chunks: the outcomes of its messages, chunk by chunk.

    Attributes:
        count: the number of items.
        has_only_keyed_messages: each message has an idempotency key.
        stored: the number of stored messages.
        dropped: the number of records that a drop query has found.
        nodes: the nodes that have stored them.
        refused: why items are not valid, by index.
        cut: see PreparedBatch.
        unconfirmed: the ids of the messages that no node has confirmed, by index.
    """

    def __init__(self, batch: PreparedBatch, chunks: list[Iterable[Outcome]]) -> None:
        """Count the stored messages, and find the items that were refused or not confirmed."""
        self._chunks = chunks
        self._skipped = skipped = batch.skipped
        self.count = batch.count
        self.cut = batch.cut
        self.has_only_keyed_messages = all(batch.columns.keys)

        self.stored = 0
        self.nodes: dict[str, None] = {}  # an ordered set
        for chunk in chunks:
            if isinstance(chunk, Acknowledgements):  # one node has stored all of it, so no outcome needs a look
                self.stored += len(chunk.entries)
                self.nodes[chunk.appended.node] = None
            else:
                nodes = [outcome.node for outcome in chunk if isinstance(outcome, Acknowledgement)]
                self.stored += len(nodes)
                self.nodes |= dict.fromkeys(nodes)

        # Some items were never sent, because they are invalid or dropped.
        self.refused = {index: str(error) for index, error in skipped.items() if isinstance(error, RequestError)}
        self.dropped = sum(isinstance(item, Dropped) for item in skipped.values())

        # Others have become messages, which the nodes have refused or not confirmed.
        self.unconfirmed: dict[int, str] = {}
        message_ids = batch.columns.ids
        if self.stored < len(message_ids):
            self._collect_failures(message_ids)

    def _collect_failures(self, message_ids: list[str]) -> None:
        """Add the messages that the nodes have refused to `refused`, and those without an answer to `unconfirmed`."""
        # `message_ids` has no item for a skipped record, whereas `outcomes` has one for every record.
        indexes_of_messages = (index for index in range(self.count) if index not in self._skipped)
        for index, message_id in zip(indexes_of_messages, message_ids, strict=True):
            outcome = self.outcomes[index]
            if isinstance(outcome, RequestError):
                self.refused[index] = str(outcome)
            elif isinstance(outcome, ServiceError):
                self.unconfirmed[index] = message_id
        # `refused` already had the records that were never sent, so restore the order of the request.
        self.refused = dict(sorted(self.refused.items()))

    @cached_property
    def outcomes(self) -> list[Outcome | Dropped | None]:
        """One for each item, in order; None for a blank line."""
        sent, skipped = itertools.chain.from_iterable(self._chunks), self._skipped
        if not skipped:
            return list(sent)
        return [skipped[index] if index in skipped else next(sent) for index in range(self.count)]

    @property
    def cut_warning(self) -> str:
        """A sentence for the sender about the records that have lost something, or ""."""
        if not self.cut:
            return ""
        index, names = next(iter(self.cut.items()))
        others = f", and {len(self.cut) - 1} more records are cut too" if len(self.cut) > 1 else ""
        return f"record {index + 1} is too long, so it has lost some of {names}{others}"

    @property
    def may_have_stored(self) -> bool:
        """False if certainly no message is stored."""
        return bool(self.stored) or any(isinstance(outcome, OutcomeUnknownError) for outcome in self.outcomes)

    @property
    def error(self) -> ThreefoldError | None:
        """The error to report if any item was refused or not confirmed, and otherwise None.

        A failure of the nodes comes before invalid items.
        """
        if self.unconfirmed:
            # NOT_SENT only says that an earlier message has failed, so prefer that message's own error.
            errors = (self.outcomes[index] for index in self.unconfirmed)
            return next(
                (error for error in errors if isinstance(error, ServiceError) and error is not NOT_SENT), NOT_SENT
            )
        if self.refused:
            invalid = f"{len(self.refused)} of {self.count} messages are not valid"
            return RequestError(f"{invalid}, and only those were rejected; see results")
        return None
