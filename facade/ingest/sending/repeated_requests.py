"""Recognises a request that a shipper repeats because it got no confirmation, so that its lines are stored only once.

Requests with the same source and the same bytes are *attempts* at one *delivery*, as long as at most one of them can
receive a confirmation. The attempts run in turn and give their messages the same ids, which nodes store once. So no
request is discarded, and there are at least as many copies as confirmations. A *peer* is a client's connection, and a
*sample* is a cheap hash of a few bytes of the body, which rules out most other deliveries.

A delivery is remembered only if it ends unconfirmed, or may have overtaken an abandoned attempt that still waits for
memory. Other requests are neither hashed in full nor kept.

A client that closes at once never retries. So its request counts as new if it is under BUFFERED_BYTES and its lines
have no times. Under HTTPS, a client that gave up while the facade was paused looks the same.
"""

import hashlib
from collections.abc import Callable, Collection
from weakref import WeakSet

from msgspec import Struct

from common import ids
from common.errors import OverloadError
from facade.client.write_outcomes import Acknowledgement
from facade.client_disconnects import HttpPeer
from facade.greenlet_scheduler import Scheduler, Semaphore
from facade.ingest.sending.outgoing_batch import BatchOutcome, PreparedBatch

REMEMBER_S = 900.0  # after the last attempt; Alloy pauses for up to 5 minutes
MEMORY_BYTES = 32 * 2**20  # of all remembered deliveries: about 900,000 ids
DELIVERY_BYTES = 2_000  # memory of a delivery without its ids
WAIT_S, WAITING = 30.0, 8  # limits on the attempts that wait for an earlier one
BUFFERED_BYTES = 65_536  # the end of a larger body may arrive only with the FIN, however long its client has waited
SAMPLE_BYTES = 256  # bytes sampled evenly from a body; their hash rules out nearly all other deliveries
CANDIDATES = 8  # running deliveries with the same sample that a request looks at, the oldest first
SIMILAR = 256  # the same limit for remembered ones, the newest first


class Attempt(Struct, frozen=True):
    """One request of a shipper.

    Attributes:
        source: who has sent it, and everything besides the body that decides what is stored where.
        began_ms: since 1970. A message with an earlier id has a time of its own.
    """

    source: tuple[object, ...]
    body: bytes
    peer: HttpPeer
    began_ms: int

    def sample(self) -> int:
        return hash((self.source, len(self.body), self.body[:: len(self.body) // SAMPLE_BYTES + 1]))

    def digest(self) -> bytes:
        digest = hashlib.sha256(ascii(self.source).encode())
        digest.update(self.body)
        return digest.digest()


class _Delivery:
    """What the attempts with one body share."""

    def __init__(self, scheduler: Scheduler, sample_hash: int) -> None:
        self.sample = sample_hash
        self.attempts: list[Attempt] = []  # those that run or wait
        self.turn = Semaphore(scheduler, 1, queue=WAITING)
        self.item_ids = ""  # see `PreparedBatch.item_ids`; empty while nothing can have been stored
        self.acknowledged_by = ""  # a node, once all messages are stored under these ids
        self.is_confirmed = False  # a client that was still there has been told that all is stored
        self.overtaken: Collection[HttpPeer] = ()  # closed clients whose bodies were unparsed at the confirmation
        self.digest = b""  # this and the next are set while it is remembered
        self.expires_s = 0.0


class Repeats:
    """The deliveries of one process that run, or that have ended without a confirmation.

    Attributes:
        preparing: the clients of the requests that have not reached `store` yet. The sink adds them.
    """

    def __init__(self, scheduler: Scheduler, memory_bytes: int = MEMORY_BYTES) -> None:
        """Start without any deliveries. A *delivery* is a request together with its retries.

        They are indexed by their *sample*, a cheap hash of a few bytes of the body. `memory_bytes` limits those that
        are remembered after they have ended.
        """
        self._scheduler = scheduler
        self._free_bytes = memory_bytes
        self.preparing: set[HttpPeer] = set()
        self._running: dict[int, list[_Delivery]] = {}  # by sample
        self._remembered: dict[int, list[_Delivery]] = {}
        self._remembered_by_age: dict[_Delivery, None] = {}  # an ordered set, oldest first

    def store(
        self, attempt: Attempt, batch: PreparedBatch, send: Callable[[PreparedBatch], BatchOutcome]
    ) -> BatchOutcome:
        """Store a batch with `send`. If the request is a retry, reuse the earlier ids, so that nothing is stored twice.

        An *attempt* is one HTTP request, and a *delivery* is all attempts with the same source and body. A delivery is
        *confirmed* once a client that is still connected has been told that everything is stored.

        Raises:
            OverloadError: an earlier attempt runs for too long.
        """
        # Join the delivery that this request repeats, or start a new one.
        self._trim()
        sample_hash = attempt.sample()
        delivery = self._find(attempt, sample_hash, batch) or _Delivery(self._scheduler, sample_hash)
        self._start_attempt(attempt, delivery, sample_hash)
        try:
            return self._store_in_turn(delivery, attempt.peer, batch, send)
        finally:
            self._end_attempt(attempt, delivery)

    def _start_attempt(self, attempt: Attempt, delivery: _Delivery, sample_hash: int) -> None:
        """Register that an HTTP request (`attempt`) begins to store its body.

        `delivery` is the state that the request shares with its retries. A retry will find it by `sample_hash`.
        """
        self.preparing.discard(attempt.peer)  # The request's body has been parsed by now.
        if delivery in self._remembered_by_age:  # It had ended, and was remembered for a retry like this one.
            self._forget(delivery)
        if not delivery.attempts:
            self._running.setdefault(sample_hash, []).append(delivery)
        delivery.attempts.append(attempt)

    def _end_attempt(self, attempt: Attempt, delivery: _Delivery) -> None:
        """Register that an HTTP request (`attempt`) has ended. `delivery` is the state shared with its retries.

        After the last attempt, the delivery is remembered if the same body may come again, so that its messages then
        get the same ids and are not stored twice.
        """
        delivery.attempts.remove(attempt)
        if delivery.attempts:
            return
        _remove(self._running, delivery)
        # The body may come again if no client was told of the success, or if the original request, which this retry has
        # overtaken, is still being parsed. `item_ids` is empty if nothing can have been stored.
        may_be_repeated = delivery.overtaken or not delivery.is_confirmed
        if delivery.item_ids and may_be_repeated:
            self._remember(delivery, attempt.digest())

    def _find(self, attempt: Attempt, sample_hash: int, batch: PreparedBatch) -> _Delivery | None:
        """Return the running or remembered delivery that this request repeats, or None if the request is new.

        A *delivery* is a request with its retries, a *peer* is a client's connection, and `sample_hash` is a cheap hash
        of the body. Two equal requests that both get a confirmation are two events, and must both be stored. So a
        request joins a delivery only if the earlier clients have left unconfirmed, or if its own client has left. The
        latter happens after a pause of the facade, when a retry has overtaken its original.
        """
        # Cheap tests come first, because most requests are not repeats.
        peers = self._running_peers(sample_hash)
        if not peers and sample_hash not in self._remembered:
            return None
        closed = [peer for peer in (*peers, attempt.peer) if peer.has_closed()]
        may_join_running = peers and closed
        if not may_join_running and not self._remembered_for(attempt, sample_hash):
            return None

        # A client that closes without waiting for a response never retries, so its equal lines are new events, unless
        # they have their own times (an id from before the request). For a large body, the waiting cannot be measured.
        is_dated = ids.time_ms(min(batch.columns.ids)) < attempt.began_ms
        if not is_dated and len(attempt.body) < BUFFERED_BYTES and not attempt.peer.is_patient(self._scheduler.sleep):
            return None

        # A client that has closed its side may still read. Only a probe, which waits, tells whether it has gone.
        for peer in closed:
            if peer is attempt.peer or peer in self._running_peers(sample_hash):  # it may have been answered meanwhile
                peer.probe(self._scheduler.sleep)

        return self._joinable_delivery(attempt, sample_hash)

    def _joinable_delivery(self, attempt: Attempt, sample_hash: int) -> _Delivery | None:
        """Find an earlier request of which `attempt` is a retry, and return its delivery, or None.

        A *delivery* is the state that a request shares with its retries.

        The same source and body are not enough: if two clients both get a success response, their lines must be stored
        twice. So either all earlier clients have disconnected without that confirmation, or this attempt's own client
        has disconnected.

        This method must not wait, or another request could take the same delivery meanwhile.
        """
        for delivery in self._running.get(sample_hash, ()):
            first_attempt = delivery.attempts[0]
            is_abandoned = not delivery.is_confirmed and all(other.peer.is_gone() for other in delivery.attempts)
            may_join = is_abandoned or attempt.peer.is_gone()
            if may_join and first_attempt.source == attempt.source and first_attempt.body == attempt.body:
                return delivery

        # No running delivery fits, so try those that have ended. Their bodies are not kept, so compare the digests.
        digest = attempt.digest()
        for delivery in self._remembered_for(attempt, sample_hash):
            if delivery.digest == digest and (not delivery.is_confirmed or attempt.peer.is_gone()):
                return delivery
        return None

    def _running_peers(self, sample_hash: int) -> list[HttpPeer]:
        return [
            other.peer for delivery in self._running.get(sample_hash, ())[:CANDIDATES] for other in delivery.attempts
        ]

    def _remembered_for(self, attempt: Attempt, sample_hash: int) -> list[_Delivery]:
        deliveries = self._remembered.get(sample_hash, [])[-SIMILAR:]
        return [delivery for delivery in deliveries if not delivery.is_confirmed or attempt.peer in delivery.overtaken]

    def _store_in_turn(
        self, delivery: _Delivery, peer: HttpPeer, batch: PreparedBatch, send: Callable[[PreparedBatch], BatchOutcome]
    ) -> BatchOutcome:
        """Wait for earlier attempts at this request, store the batch under their ids, and keep those for later ones.

        `delivery` is the state that all attempts share. Its `item_ids` are set once messages may have been stored, and
        its `acknowledged_by` once all of them certainly are.
        """
        if not delivery.turn.acquire(WAIT_S):
            raise OverloadError("an earlier attempt at this request is still being stored; send it again")
        try:
            outcome = _send_under_earlier_ids(delivery, batch, send)

            # `probe` is true if the client has gone, and so will not get the confirmation.
            if not outcome.unconfirmed and not peer.probe(self._scheduler.sleep):
                self._confirm(delivery)

            may_be_repeated = not delivery.is_confirmed or delivery.overtaken or len(delivery.attempts) > 1
            if may_be_repeated and outcome.may_have_stored:
                _save_ids_for_retry(delivery, batch, outcome)
            return outcome
        finally:
            delivery.turn.release()

    def _confirm(self, delivery: _Delivery) -> None:
        """Record that a client is being told that its request is stored.

        That request may be a retry that was faster than its original. The original would then still be among the
        requests being parsed (`preparing`), with a closed connection. Those connections are saved in `overtaken`, so
        that the original is recognised later, and is not stored again.
        """
        delivery.is_confirmed = True
        closed = [other for other in self.preparing if other.has_closed()]
        if closed:
            delivery.overtaken = WeakSet(closed)

    def _remember(self, delivery: _Delivery, digest: bytes) -> None:
        """Keep a finished delivery for REMEMBER_S, so that a later retry can reuse its ids."""
        delivery.digest = digest
        delivery.expires_s = self._scheduler.time() + REMEMBER_S
        self._remembered.setdefault(delivery.sample, []).append(delivery)
        self._remembered_by_age[delivery] = None
        self._free_bytes -= DELIVERY_BYTES + len(delivery.item_ids)
        self._trim()

    def _forget(self, delivery: _Delivery) -> None:
        _remove(self._remembered, delivery)
        del self._remembered_by_age[delivery]
        self._free_bytes += DELIVERY_BYTES + len(delivery.item_ids)

    def _trim(self) -> None:
        """Forget the oldest remembered deliveries, while they have expired or take too much memory."""
        while oldest := next(iter(self._remembered_by_age), None):
            if self._free_bytes >= 0 and self._scheduler.time() < oldest.expires_s:
                return
            self._forget(oldest)


def _send_under_earlier_ids(
    delivery: _Delivery, batch: PreparedBatch, send: Callable[[PreparedBatch], BatchOutcome]
) -> BatchOutcome:
    """Send a batch. If the request is a retry, reuse the message ids of the earlier attempt, which nodes store once.

    If a node has already acknowledged all of those ids, nothing is sent, and the acknowledgements are made here.
    """
    has_reused_ids = False
    if delivery.item_ids:
        has_reused_ids = batch.reuse_ids(delivery.item_ids)
    if has_reused_ids and delivery.acknowledged_by:
        acknowledgements = [Acknowledgement(message_id, delivery.acknowledged_by) for message_id in batch.columns.ids]
        return BatchOutcome(batch, [acknowledgements])
    return send(batch)


def _save_ids_for_retry(delivery: _Delivery, batch: PreparedBatch, outcome: BatchOutcome) -> None:
    """Save the message ids of a sent batch in `delivery`, so that a retry of the request can reuse them.

    If all messages are stored under these ids, also save a node that has acknowledged them. A retry then sends nothing.

    Call this only if `outcome.may_have_stored`, because an empty batch has no such node.
    """
    delivery.item_ids = batch.item_ids()
    # A message with an idempotency key may be stored under another id, from an unrelated request. Only the node knows
    # that id, so such a batch must be sent again.
    is_stored_under_ids = outcome.stored == len(batch.columns.ids) and not any(batch.columns.keys)
    delivery.acknowledged_by = next(iter(outcome.nodes)) if is_stored_under_ids else ""


def _remove(by_sample: dict[int, list[_Delivery]], delivery: _Delivery) -> None:
    by_sample[delivery.sample].remove(delivery)
    if not by_sample[delivery.sample]:
        del by_sample[delivery.sample]
