"""The evaluator's record of alert deliveries: what is pending, what each destination was told, and which groups fire.

A *subject* is one group of one rule, and a *state* is a delivery which says that its subject fires or has ended. When
the messages of a group are erased, its deliveries lose their values (`had_values`), and the hash `alert_key` stands for
the group until its end is sent. During a *split* (a network partition), two evaluators may both send states of the same
subject, and either may arrive last. This module does no I/O.
"""

import secrets
from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Sequence

from msgspec.structs import replace

from common.alerts.destinations.notification_content import alert_key
from common.alerts.notifications import LabelSet, Notification
from common.alerts.rules import Group, Rule
from nodes.alerts.delivery_record import DeliveryKey, Receipt, StoredDelivery, Subject
from nodes.alerts.forgetting_erased_values import RuleGroup

HISTORY = 10  # finished notifications that are kept for each rule

GroupKey = tuple[tuple[str, ...], Group]  # the dimensions of a group, and its values


class Ledger:
    """The deliveries that one evaluator knows, ordered by a Lamport clock.

    Attributes:
        changed: the deliveries that the next commit must store.
        latest: a delivery of the last notification of each subject.
        firing: by rule, those last notifications that say that their group fires.
        told: by destination, the last delivery of each subject that it has accepted.
    """

    def __init__(self) -> None:
        self.changed: dict[DeliveryKey, StoredDelivery] = {}
        self.latest: dict[Subject, StoredDelivery] = {}
        self.firing: dict[str, dict[GroupKey, Notification]] = defaultdict(dict)
        self.told: dict[str, dict[Subject, StoredDelivery]] = defaultdict(dict)
        self._by_rule: dict[str, dict[DeliveryKey, StoredDelivery]] = defaultdict(dict)
        self._ids: set[str] = set()
        # By subject: the `_creation_order` of each notification that ends an alert, even if it was not delivered.
        self._ends: dict[Subject, set[tuple[int, int]]] = defaultdict(set)
        # By destination and subject: what another evaluator sent in a split, which may have arrived after `told`.
        self._concurrent: dict[tuple[str, Subject], StoredDelivery] = {}
        self._sender = secrets.token_hex(4)
        self._sequence = 0
        self._seen = 0  # the highest sequence of another evaluator's receipt

    def deliveries(self) -> list[StoredDelivery]:
        return [delivery for deliveries in self._by_rule.values() for delivery in deliveries.values()]

    def of_rule(self, name: str) -> list[StoredDelivery]:
        """The deliveries of a rule, the oldest first, without the gathered ones."""
        listed = (delivery for delivery in self._by_rule[name].values() if delivery.state != "gathered")
        return sorted(listed, key=lambda delivery: delivery.sequence)

    def find(self, delivery: StoredDelivery) -> StoredDelivery | None:
        """The recorded delivery of the same notification to the same destination."""
        return self._by_rule[delivery.notification.rule].get(delivery.key)

    def knows(self, notification_id: str) -> bool:
        return notification_id in self._ids

    def next_sequence(self) -> int:
        self._sequence += 1
        return self._sequence

    def record(self, delivery: StoredDelivery) -> None:
        """Note a delivery that this evaluator has made or changed."""
        self.changed[delivery.key] = delivery
        self._index(delivery)

    def confirm(self, delivery: StoredDelivery, warning: str) -> None:
        """Note that a destination has accepted a delivery."""
        delivery.state, delivery.error = "delivered", warning
        delivery.receipt = Receipt(self.next_sequence(), self._sender, self._seen)
        self.record(delivery)
        self._note_told(delivery)

    def note_resent(self, delivery: StoredDelivery) -> None:
        """Renew the receipt of a re-sent firing, which may have overridden an end from the other side of a split.

        The receipt is not stored, because that would take a commit each minute.
        """
        delivery.receipt = Receipt(self.next_sequence(), self._sender, self._seen)

    def give_up(self, delivery: StoredDelivery, now_ms: int) -> None:
        """Record that a delivery has failed permanently. A failed sign-off still counts as having ended its alert."""
        delivery.state, delivery.failed_ms = "failed", now_ms
        if delivery.counts_as_told:
            delivery.receipt = Receipt(self.next_sequence(), self._sender, self._seen)
        self.record(delivery)
        self._note_told(delivery)

    def pin_labels(self, delivery: StoredDelivery, rule: Rule) -> None:
        """Set the labels with which a delivery is sent, so that they stay the same from an alert's start to its end.

        Alertmanager identifies an alert by its labels, so an end with edited labels would not close it. The labels are
        those with which the destination was told that the group fires, or else those of an earlier attempt, or else the
        rule's.
        """
        told = self.told[delivery.destination].get(delivery.subject)
        opened = told.label_sets if told and told.is_firing else ()
        label_sets = opened or delivery.label_sets or (LabelSet(rule.severity, rule.labels),)
        if label_sets != delivery.label_sets:
            delivery.label_sets = label_sets
            self.record(delivery)

    def adopt(self, stored: Iterable[StoredDelivery]) -> list[StoredDelivery]:
        """Merge the deliveries that other evaluators have stored, and return those that are new or have progressed.

        The same delivery may be stored several times, such as pending and later delivered. The copy with the highest
        `progress` wins, so a finished one stays finished. `sequence` is a logical clock that orders the notifications,
        and `receipt.sequence` says by the same clock when a destination accepted one.
        """
        adopted = {}
        # Deliveries without a sequence, such as the notice of a restore, get one here, in the order of their times.
        ordered = sorted(stored, key=lambda copy: (not copy.sequence, copy.sequence, copy.notification.made_ms))
        for delivery in ordered:
            # As in any Lamport clock, the sequences of this evaluator stay above all that it has read.
            self._seen = max(self._seen, delivery.receipt.sequence)
            self._sequence = max(self._sequence, self._seen, delivery.sequence)
            known = self.find(delivery)
            if known and known.progress >= delivery.progress:
                continue
            # `changed` is what the next commit writes. Add a delivery that gets its first sequence below, and replace
            # an outdated copy that is waiting there.
            if not delivery.sequence or delivery.key in self.changed:
                self.changed[delivery.key] = delivery

            # A delivery never moves back in the order, and one without a sequence goes to the end.
            if known:
                delivery.sequence = max(delivery.sequence, known.sequence)
            if not delivery.sequence:
                delivery.sequence = self.next_sequence()
            adopted[delivery.key] = delivery
            self._index(delivery)

        # Go through them again in the order in which they were sent, to learn what each destination was told last.
        for delivery in sorted(ordered, key=_sending_order):
            known = self.find(delivery)

            # If the group's values were erased here (`had_values`), an old copy must not bring them back.
            self._note_told(known if known and known.had_values else delivery)
        return [*adopted.values()]

    def is_informed(self, destination: str, subject: Subject) -> bool:
        """True if the last thing that a destination has heard of a subject agrees with its latest notification."""
        heard = {delivery.is_firing for delivery in self._last_heard(destination, subject)} or {False}
        return heard == {self.latest[subject].is_firing}

    def is_open(self, destination: str, subject: Subject) -> bool:
        """True if a destination may believe that a group fires."""
        return any(delivery.is_firing for delivery in self._last_heard(destination, subject))

    def announcement(self, delivery: StoredDelivery) -> Notification | None:
        """Return the notification that told the delivery's destination that its group fires.

        Return None unless the destination certainly believes that. After a network partition, either of two messages
        may have arrived last, and then both must say so. They must also be from this rule (`origin`), and not from a
        removed one of the same name.
        """
        announcing = self._announcing_delivery(delivery)
        return announcing.notification if announcing else None

    def repeated_announcement(self, firing: StoredDelivery) -> Notification | None:
        """Return the `announcement` that a firing would only repeat, or None if the firing is news to its destination.

        If a destination refuses the end of an alert, it still believes that the group fires. But a firing that was made
        after that end is a new incident.
        """
        announcing = self._announcing_delivery(firing)
        if not announcing:
            return None
        ends = self._ends.get(firing.subject, ())
        has_ended_between = any(_creation_order(announcing) < end < _creation_order(firing) for end in ends)
        return None if has_ended_between else announcing.notification

    def reopened(self, destination: str, deliveries: Sequence[StoredDelivery]) -> set[str]:
        """Return the keys of the alerts that the end of an erased group among `deliveries` might wrongly close.

        When a group's messages are erased, its deliveries lose their values (`had_values`), and only a hash of them,
        the alert key, is left to end its alert. If new messages with the same values make it fire again first, the new
        alert has the same key. So this returns the keys of all alerts that the destination was told of after the oldest
        erased delivery.
        """
        erased = [delivery.sequence for delivery in deliveries if delivery.had_values]
        if not erased:
            return set()
        oldest = min(erased)
        later = (told for told in self.told[destination].values() if told.sequence > oldest)
        return {alert_key(told.notification, told.by) for told in later if told.is_firing and not told.had_values}

    def forget(self, erased: Container[RuleGroup]) -> None:
        """Remove the values of erased groups, such as a user's name, from all deliveries, and set `had_values`.

        `erased` has pairs of a rule's name and a group. A delivery that opens or ends an alert keeps a hash of the
        values in `alert_key`, so that a pager can still be told which alert to close.
        """
        deliveries = [
            stored for stored in self.deliveries() if (stored.notification.rule, stored.notification.group) in erased
        ]
        for delivery in deliveries:
            self._drop(delivery.subject)
            if delivery.is_state:
                delivery.alert_key = alert_key(delivery.notification, delivery.by)
            delivery.notification = replace(delivery.notification, group=(), sources=(), values=())
            delivery.had_values = True

        # They were indexed by their values, so index them again under their new keys.
        for delivery in sorted(deliveries, key=_sending_order):
            self._index(delivery)
            self._note_told(delivery)

    def prune(self, removed: Container[str], now_ms: int) -> None:
        """Forget the deliveries that are not needed any more, to bound the memory and the size of the topic.

        It keeps those that reports show. For a *subject* (one group of one rule) that still fires or is shown, it also
        keeps the latest *state*, which is a delivery saying that it fires or has ended. `removed` has the origins (ids)
        of the rules that no longer exist.
        """
        kept = {delivery.key: delivery for delivery in self._shown_in_reports(removed, now_ms)}
        listed_subjects = {delivery.subject for delivery in kept.values()}
        pending_subjects = {delivery.subject for delivery in kept.values() if delivery.state == "pending"}

        # Of a subject that still matters, keep its latest state and what each destination has heard last.
        for subject, latest in list(self.latest.items()):
            states = [latest]
            for destination in self.told:
                states += self._last_heard(destination, subject)
            is_open = any(state.is_firing and state.origin not in removed for state in states)
            # An erased group is known only by `alert_key`, a hash of its values. It is dropped as soon as its end is
            # sent, even if a history lists it.
            needed_subjects = pending_subjects if subject.alert_key else listed_subjects
            if is_open or subject in needed_subjects:
                for state in states:
                    kept[state.key] = self.find(state) or state
            else:
                self._drop(subject)

        # A finished delivery of an erased group (`had_values`) may stay in a history, but without that hash.
        for delivery in kept.values():
            if delivery.had_values and delivery.state != "pending" and delivery.subject not in self.latest:
                delivery.alert_key = ""  # its alert has ended, and the hash could confirm a guess of the erased values

        # Build the indexes again from what is kept.
        self._ids = {notification_id for notification_id, _destination in kept}
        self._by_rule.clear()
        self._ends.clear()
        for key, delivery in kept.items():
            self._by_rule[delivery.notification.rule][key] = delivery
            self._note_end(delivery)
        self.changed = {key: delivery for key, delivery in self.changed.items() if key in kept}

    def _shown_in_reports(self, removed_rule_ids: Container[str], now_ms: int) -> Iterator[StoredDelivery]:
        """Yield the deliveries that reports show: pending ones, recent failures, and each rule's last notifications."""
        for rule_name in self._by_rule:
            deliveries = self.of_rule(rule_name)
            recent_ids = _last_finished_ids(deliveries)
            for delivery in deliveries:
                # `origin` is the id of its rule. A new rule does not inherit the history of a removed one of that name.
                is_history = delivery.notification.id in recent_ids and delivery.origin not in removed_rule_ids
                if delivery.state == "pending" or delivery.has_failed_lately(now_ms) or is_history:
                    yield delivery

    def _index(self, delivery: StoredDelivery) -> None:
        """Add a delivery to the indexes, and to `latest` and `firing` if it is the newest state of its group.

        A *state* is a delivery which says that its group fires or has ended, unlike one that only reports matches.
        """
        self._by_rule[delivery.notification.rule][delivery.key] = delivery
        self._ids.add(delivery.notification.id)
        self._note_end(delivery)

        # A sign-off does not count as a state: it closes an alert at just one destination, while the group may go on
        # firing.
        subject = delivery.subject
        if not delivery.is_state or delivery.is_sign_off:
            return

        # An older state must not replace a newer one.
        known_state = self.latest.get(subject)
        if known_state is not None and delivery.sequence < known_state.sequence:
            return
        self.latest[subject] = delivery

        # `firing` is keyed by the group's field values, so it cannot be updated from a delivery whose values were
        # erased. `had_values` marks such a delivery.
        if delivery.had_values:
            return
        if delivery.is_firing:
            self.firing[subject.rule][subject.by, subject.group] = delivery.notification
        else:
            self.firing[subject.rule].pop((subject.by, subject.group), None)

    def _note_end(self, delivery: StoredDelivery) -> None:
        if delivery.is_state and not delivery.is_firing and not delivery.is_sign_off:
            self._ends[delivery.subject].add(_creation_order(delivery))

    def _note_told(self, delivery: StoredDelivery) -> None:
        """Record in `told` the last thing that a destination has heard about whether a group fires.

        During a network partition, two evaluators may each send such a message without knowing of the other's. Either
        may have arrived last, so the one that seems earlier is remembered too, in `_concurrent`.
        """
        # Mere reports of matches say nothing about firing, and unsent deliveries have told nobody.
        if not (delivery.is_state and delivery.counts_as_told):
            return
        told, key = self.told[delivery.destination], (delivery.destination, delivery.subject)

        # Order it against the one known so far. If there is none, both are this delivery.
        earlier, later = sorted([told.get(delivery.subject, delivery), delivery], key=_sending_order)
        told[delivery.subject] = later

        # The displaced one, and any that was in doubt before, stay in doubt unless the sender of `later` knew of them.
        candidates = earlier, self._concurrent.pop(key, earlier)
        if concurrent := [other for other in candidates if not later.receipt.follows(other.receipt)]:
            self._concurrent[key] = max(concurrent, key=_sending_order)

    def _announcing_delivery(self, delivery: StoredDelivery) -> StoredDelivery | None:
        """Return the delivery that opened the alert at this destination, or None; see `announcement`."""
        heard = self._last_heard(delivery.destination, delivery.subject)
        if heard and all(told.is_firing and told.origin == delivery.origin for told in heard):
            return heard[0]
        return None

    def _last_heard(self, destination: str, subject: Subject) -> list[StoredDelivery]:
        """The deliveries of a subject that may have reached a destination last."""
        return [*filter(None, [self.told[destination].get(subject), self._concurrent.get((destination, subject))])]

    def _drop(self, subject: Subject) -> None:
        """Forget whether a subject (one group of one rule) fires, and what each destination was told about it."""
        self.latest.pop(subject, None)
        self._ends.pop(subject, None)

        # A subject with an `alert_key` is an erased group, which is not in `firing`. Its values are (), so removing
        # them could hit the real group ().
        if not subject.alert_key:
            self.firing[subject.rule].pop((subject.by, subject.group), None)
        for destination, told in self.told.items():
            told.pop(subject, None)
            self._concurrent.pop((destination, subject), None)


def _last_finished_ids(deliveries: Sequence[StoredDelivery]) -> set[str]:
    """Return the ids of the last HISTORY notifications that have a finished delivery. `deliveries` are oldest first.

    Sign-offs, which only close an alert at a single destination, do not count.
    """
    finished = (delivery for delivery in deliveries if delivery.state != "pending" and not delivery.is_sign_off)
    # A notification has one delivery for each destination, so its id may be repeated.
    distinct_ids = list(dict.fromkeys(delivery.notification.id for delivery in finished))
    return set(distinct_ids[-HISTORY:])


def _creation_order(delivery: StoredDelivery) -> tuple[int, int]:
    """Sort deliveries by creation time. The sequence breaks ties, because one round gives them all the same time."""
    return delivery.notification.made_ms, delivery.sequence


def _sending_order(delivery: StoredDelivery) -> int:
    return delivery.receipt.sequence or delivery.sequence
