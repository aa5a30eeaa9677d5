"""The pending deliveries of one alert rule to one destination: the order of sending them, and how they are merged.

A *subject* is one group of the rule, such as one host. A *state* is a delivery which says that its subject fires or has
ended. The *senders*, which are the services or else the hosts that the groups name, take turns. The deliveries of one
subject are sent in order. When the backlog grows long, or the rule is muted, a new delivery is merged with an unsent
one, which is called *gathering*. A *probe* is a delivery that is sent out of order after refusals, to find out whether
the destination refuses everything or only certain messages.

This module does no I/O.
"""

import itertools
import math
import secrets
import sys
from collections import Counter, deque
from collections.abc import Iterable, Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace

from common import fair_shares
from common.alerts.notifications import LINES, Notification, Occasion
from common.alerts.rules import Group, RuleKind
from common.alerts.senders import Sender
from nodes.alerts.delivery_record import StoredDelivery, Subject

# The lengths of a queue from which a new delivery is merged with an unsent one, which is called gathering.
GATHER_MATCHES = 10  # With this many deliveries of a rule, new matches join an unsent delivery of their group.
GATHER_CHANGES = 20  # With this many of one group, a change of state joins the last unsent one of the same occasion.
# At the next two limits, kinds and groups go unnamed. So they apply only to a sender that has used up its share.
GATHER_KINDS = 1_000  # With this many of a rule, further new kinds of messages are only counted.
GATHER_GROUPS = 50_000  # With this many of a rule, the matches of further groups are counted without their values.
RANKED_SHARE = 0.05  # This share of the due deliveries is sent one by one before all are ranked again.


class QueuedDelivery(Struct, eq=False):
    """A pending delivery with its schedule, in seconds of the monotonic clock.

    Attributes:
        turn_s: when it was queued, or when its retry is due. The earliest turn goes first.
        held_s: until when it waits for its commit.
        is_unsent: no evaluator has attempted it, so another delivery may take over its count.
        has_failed: a request with only this delivery has failed, and the cause may be its message.
        is_refused: the destination has refused this particular delivery, so later ones may overtake it.
        shares_pause: its retries take turns with those of all refused messages, in one pause.
        may_overtake: the delivery before it keeps failing for an unknown cause, so this one gets one attempt.
        failed_s: when its last attempt failed; None if the time since then does not count as tried.
        max_batch: the largest summary in which it may be sent.
        is_reviewed: the log has not refuted it, and no request has failed since; see `split_review.py`.
        failed_reviews: how many of its reviews in a row have had no answer from the log.
        erased_group: the values that its delivery has lost, if the destination needs them to end the alert.
    """

    delivery: StoredDelivery
    turn_s: float
    held_s: float = 0.0
    is_unsent: bool = False
    has_failed: bool = False
    is_refused: bool = False
    shares_pause: bool = False
    may_overtake: bool = False
    failed_s: float | None = None
    max_batch: int = sys.maxsize
    is_reviewed: bool = False
    failed_reviews: int = 0
    erased_group: Group = ()

    @property
    def due_s(self) -> float:
        return max(self.turn_s, self.held_s)

    @property
    def is_new_kind(self) -> bool:
        """True if it reports new kinds of messages. Such reports of one group do not wait for each other."""
        return bool(self.delivery.notification.new_kinds)

    @property
    def summary_key(self) -> tuple[object, ...]:
        """Only deliveries with the same key share a summary."""
        if self.delivery.notification.is_digest:
            return (self.delivery.notification.id,)
        delivery = self.delivery
        return self.max_batch, delivery.by, delivery.notification.query, delivery.delivered_to, self.is_new_kind

    def doubt_refusal(self) -> None:
        """Note that its message may not be to blame. A state must then not be overtaken, which would give it up."""
        if self.delivery.is_state:
            self.is_refused = False


class RuleBacklog:
    """The pending deliveries by the id of their notification, and by subject in the order in which they were made.

    Attributes:
        refused_s: when one of them was last refused.
        probe_sequence: the sequence of the last one that was sent as a probe.
    """

    def __init__(self) -> None:
        self.refused_s = -math.inf
        self.probe_sequence = 0
        self.waiting: dict[str, QueuedDelivery] = {}
        self.subjects: dict[Subject, list[QueuedDelivery]] = {}
        self._ranked = deque[QueuedDelivery]()
        self._ranked_counts = Counter[Sender]()  # of the deliveries in `_ranked`
        self._counts = Counter[Sender]()  # of the deliveries in `waiting`
        self._last_turns: dict[Sender, int] = {}  # the number of each waiting sender's latest turn, if it has had one
        self._turn_numbers = itertools.count(1)

    def put(self, waiting: QueuedDelivery) -> None:
        """Add a delivery, or replace the one with the same notification id. Each subject stays sorted by sequence."""
        self.remove(waiting.delivery)
        self.waiting[waiting.delivery.notification.id] = waiting
        queued = self.subjects.setdefault(waiting.delivery.subject, [])
        queued.append(waiting)
        queued.sort(key=lambda other: other.delivery.sequence)
        self._counts[waiting.delivery.sender] += 1
        self.offer_turn(waiting)

    def remove(self, delivery: StoredDelivery) -> None:
        """Remove a delivery from both indexes, if it is pending."""
        if waiting := self.waiting.pop(delivery.notification.id, None):
            subject = waiting.delivery.subject
            self.subjects[subject].remove(waiting)
            if not self.subjects[subject]:
                del self.subjects[subject]
            sender = waiting.delivery.sender
            self._counts[sender] -= 1
            if not self._counts[sender]:
                del self._counts[sender]
                self._last_turns.pop(sender, None)

    def regroup(self) -> None:
        """Index the deliveries again after some have lost their values."""
        self.subjects = {}
        for waiting in sorted(self.waiting.values(), key=lambda waiting: waiting.delivery.sequence):
            self.subjects.setdefault(waiting.delivery.subject, []).append(waiting)
        self._counts = Counter(waiting.delivery.sender for waiting in self.waiting.values())
        self._last_turns = {}
        self.remember_order([])

    def reset_backoff(self, now_s: float) -> None:
        """Make all deliveries due now and in their original order, and lift their limits on the size of a summary."""
        self.probe_sequence = 0
        for waiting in self.waiting.values():
            waiting.turn_s = min(waiting.turn_s, now_s)
            waiting.max_batch = sys.maxsize
            waiting.may_overtake = False
            waiting.doubt_refusal()

    def allow_overtaking(self, failed: QueuedDelivery, now_s: float) -> None:
        """Give the next delivery of a group one attempt now. Its result tells an outage from a refused message."""
        for earlier, later in itertools.pairwise(self.subjects.get(failed.delivery.subject, ())):
            if earlier is failed:
                later.turn_s = min(later.turn_s, now_s)
                later.may_overtake = True

    def heads(self) -> Iterator[QueuedDelivery]:
        """Yield the deliveries that do not have to wait for an earlier delivery of their subject.

        That is the first one of each subject, and any that follows only refused ones. Reports of new kinds, and
        deliveries that were allowed to overtake, never wait.
        """
        for queued in self.subjects.values():
            is_first = True
            for waiting in queued:
                if is_first or waiting.may_overtake or waiting.is_new_kind:
                    yield waiting
                is_first &= waiting.is_refused

    def in_order(self, due: Iterable[QueuedDelivery]) -> list[QueuedDelivery]:
        """Sort deliveries for sending: the senders take turns, beginning with the one whose last turn is the oldest."""
        ranked = sorted(due, key=self.rank)
        ranked.sort(key=lambda waiting: self._last_turns.get(waiting.delivery.sender, 0))
        return fair_shares.by_turns(ranked, lambda waiting: waiting.delivery.sender)

    def note_turn(self, waiting: QueuedDelivery) -> None:
        """Note that a delivery is being sent, so that its sender goes last."""
        if waiting.delivery.sender in self._counts:
            self._last_turns[waiting.delivery.sender] = next(self._turn_numbers)

    def offer_turn(self, waiting: QueuedDelivery) -> None:
        """Discard the cached order if it has no turn for the sender of a delivery that may have become due."""
        if self._ranked and not self._ranked_counts[waiting.delivery.sender]:
            self.remember_order([])

    def rank(self, waiting: QueuedDelivery) -> tuple[float, int]:
        """Return the key by which deliveries are sorted for sending. Normally the earliest turn goes first.

        The exception is the untried deliveries that a probe has overtaken. They go first, from the probe backwards,
        because the refused deliveries were at the other end of the queue.
        """
        sequence = waiting.delivery.sequence
        if sequence < self.probe_sequence and not waiting.has_failed:
            return -math.inf, -sequence
        return waiting.turn_s, sequence

    def probe_rank(self, waiting: QueuedDelivery) -> tuple[bool, bool, float, float]:
        """Return the sort key for choosing a *probe*: the delivery to try after the destination has refused several.

        The probe should show whether the destination accepts anything, so the one least like the refused ones sorts
        first. That is one which has not failed itself, then one whose group has not failed, then one of the rule whose
        last refusal is the oldest, and then the newest.
        """
        has_group_failed = self.subjects[waiting.delivery.subject][0].has_failed
        order = waiting.turn_s if waiting.has_failed else -waiting.delivery.sequence  # of failed ones, the longest due
        return waiting.has_failed, has_group_failed, self.refused_s, order

    def remember_order(self, ranked: Sequence[QueuedDelivery]) -> None:
        """Cache the first few deliveries after `ranked[0]`, so that `next_ranked` can return them without sorting.

        Sorting a long backlog again before each request would take quadratic time. For a short one, nothing is cached.
        """
        following = ranked[1 : int(RANKED_SHARE * len(ranked))]

        # `next_ranked` returns one delivery at a time, and only the first of its group. So stop before a refused one,
        # which others may overtake, and before a report of new kinds, which may be sent together with others.
        self._ranked = deque(
            itertools.takewhile(lambda waiting: not (waiting.is_refused or waiting.is_new_kind), following)
        )
        self._ranked_counts = Counter(waiting.delivery.sender for waiting in self._ranked)

    def next_ranked(self) -> list[QueuedDelivery]:
        """Take the next delivery from the order that `remember_order` has cached, as a list of one, or return [].

        Cached deliveries that are no longer at the front of their group's queue, such as those sent meanwhile, are
        skipped.
        """
        while self._ranked:
            waiting = self._ranked.popleft()
            self._ranked_counts[waiting.delivery.sender] -= 1
            queued = self.subjects.get(waiting.delivery.subject)
            if queued and queued[0] is waiting:
                return [waiting]
        return []

    def gather(self, new: QueuedDelivery, *, is_muted: bool, is_open: bool) -> list[StoredDelivery]:
        """Merge a new delivery with an unsent one of its group, during a mute or in a long queue.

        For example, "3 matches" and "2 matches" for one host become "5 matches". `new` is not queued yet, and is
        changed in place: it takes over the count and the place in the queue of the earlier one. `is_open` says that the
        destination believes the group to fire. A *state* is a delivery which says that its group fires or has ended.

        Returns:
            The deliveries that need not be sent any more, which may include the new one.
        """
        delivery = new.delivery
        if (
            not delivery.is_state
            and delivery.subject not in self.subjects
            and self._must_give_way(delivery, GATHER_GROUPS)
        ):
            # The queue is huge, so reports of matches in further groups lose their values, and merge with each other.
            delivery.notification = replace(delivery.notification, group=(), sources=())

        # Drop what the new delivery makes redundant. Beyond that, merge only in a long queue or during a mute.
        queued = self.subjects.get(delivery.subject)
        if not queued:
            return []
        if new.is_new_kind and not self._must_give_way(delivery, GATHER_KINDS):
            return []  # merging would lose the pattern that names the new kind
        redundant = _redundant_deliveries(queued[-1], delivery, is_muted=is_muted)
        if redundant:
            return redundant

        is_long = len(queued) >= GATHER_CHANGES if delivery.is_state else len(self.waiting) >= GATHER_MATCHES
        # Merging keeps only the rows of the later digest, so a mute alone does not justify it.
        if not is_long and (not is_muted or delivery.notification.is_digest):
            return []

        candidates = queued
        if is_open:
            # The destination awaits the end of an alert. Leave that end and all before it alone, so that it is not
            # merged with a later burst.
            candidates = queued[len(until_first_end(queued)) :]

        # Merge with the newest unsent delivery of the same sort. The result gets a new id, because its content is new.
        key = _merge_key(delivery)
        for earlier in reversed(candidates):
            if earlier.is_unsent and _merge_key(earlier.delivery) == key:
                combined = merged(earlier.delivery.notification, delivery.notification)
                delivery.notification = replace(combined, id=secrets.token_hex(16))
                delivery.may_lack_matches &= earlier.delivery.may_lack_matches
                new.turn_s = earlier.turn_s
                new.held_s = earlier.held_s or new.held_s  # keep the old wait for a commit, or a flood would extend it
                return [earlier.delivery]
        return []

    def _must_give_way(self, delivery: StoredDelivery, limit: int) -> bool:
        return len(self.waiting) >= limit and fair_shares.has_its_share(delivery.sender, self._counts, limit)


def until_first_end(queued: Sequence[QueuedDelivery]) -> Sequence[QueuedDelivery]:
    """Return a group's queued deliveries up to and including the first that does not fire, or () if all fire."""
    for number, waiting in enumerate(queued, 1):
        if not waiting.delivery.is_firing:
            return queued[:number]
    return ()


def merged(old: Notification, new: Notification) -> Notification:
    """Return a copy of `new` that also has the counts, the example ids and the time range of `old`."""
    return replace(
        new,
        # The description of one new kind would be wrong for several, so those are only counted.
        values=() if new.new_kinds else new.values,
        count=old.count + new.count,
        new_kinds=old.new_kinds + new.new_kinds,
        ids=(*old.ids, *new.ids)[:LINES],
        from_ms=min(old.from_ms, new.from_ms),
        to_ms=max(old.to_ms, new.to_ms),
        missing_nodes=new.missing_nodes or old.missing_nodes,
    )


def _redundant_deliveries(last: QueuedDelivery, new: StoredDelivery, *, is_muted: bool) -> list[StoredDelivery]:
    """Compare a group's `new` delivery with its `last` queued one, and return those of the two that need not be sent.

    For example, a new reminder is redundant while the notification that the group fires is still in the queue.
    """
    last_occasion = last.delivery.notification.occasion
    is_reminder = new.notification.occasion is Occasion.REMINDER
    # A delivery that the destination has refused may never arrive, so it cannot stand in for the reminder.
    is_firing_queued = last_occasion.is_firing and not last.is_refused
    if is_reminder and is_firing_queued:
        return [new]

    ends_during_mute = is_muted and not new.is_firing
    if not ends_during_mute:
        return []
    if last_occasion is Occasion.REMINDER:
        return [last.delivery]  # The muted reminder would hold up the end, which is sent even during a mute.
    is_unannounced = last_occasion is Occasion.FIRING and last.is_unsent
    if is_unannounced and new.notification.kind is RuleKind.ABSENT:
        return [last.delivery, new]  # Nobody has heard of this silence, and it is already over.
    return []


def _merge_key(delivery: StoredDelivery) -> tuple[object, ...]:
    notification = delivery.notification
    kind = RuleKind.CHANGES if notification.is_digest else notification.kind
    return delivery.origin, delivery.is_sign_off, kind, notification.occasion, notification.topics, notification.query
