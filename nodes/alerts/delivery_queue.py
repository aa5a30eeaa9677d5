"""The queue of alert deliveries for one destination, with fair turns, mutes, rate limits, summaries and retries.

`run` waits until the rate limit and the back-off (`destination_backoff.py`) allow a request. It takes the due
deliveries of the rule whose turn it is (`delivery_backlog.py`), and turns them into the messages of one request. For a
pager, a message is the current state of a group (`pager_messages.py`). A success finishes those deliveries, and a
failure schedules retries. Between these requests, it repeats the open alerts for a destination that would let them
expire (`repeat_schedule.py`).

A *subject* is one group of one rule, and a *state* is a delivery which says that its subject fires or has ended. An
alert is *open* while the destination believes that it fires. A *probe* is a request that finds out, after many
refusals, whether the destination accepts anything. A *summary* is one request with several notifications.
"""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Iterator, Sequence

import structlog
from msgspec.structs import replace

from common.alerts.destinations import new_message_kinds_text, unit_failure_text
from common.alerts.destinations.pager_labels_and_expiry import LIFETIME_MS
from common.alerts.notifications import Notification, Occasion
from common.alerts.rules import RuleKind, pager_refusal
from common.client.log_client import loop_time
from common.errors import DeliveryError, FailureScope
from common.flow_control.async_change_signal import Notifier
from common.flow_control.pacing import TokenBucket
from common.protocol.requests_and_replies import REASON_CHARACTERS
from nodes.alerts.delivery_backlog import QueuedDelivery, RuleBacklog, until_first_end
from nodes.alerts.delivery_ledger import Ledger
from nodes.alerts.delivery_record import StoredDelivery, Subject
from nodes.alerts.delivery_sender import DeliverySender
from nodes.alerts.destination_backoff import BACKOFF, DestinationPause
from nodes.alerts.forgetting_erased_values import RuleGroup
from nodes.alerts.pager_messages import Dispatch, expiry_of, fires_again, present_state, with_erased_values
from nodes.alerts.repeat_schedule import Resending
from nodes.alerts.split_review import RECHECK_S, SplitReview, Verdict

log = structlog.get_logger()

RETRY_S = 86_400.0  # a delivery is given up when it has been tried for this long
OVERTAKE_ATTEMPTS = 4  # after so many failures of unknown cause, the next state of the group is tried too
COMMIT_S = 2.0  # a new delivery waits this long for its commit, and is then sent unstored
POLL_S = 1.0  # interval at which mutes and the configuration are checked


class DeliveryQueue:
    """Sends the pending deliveries of one destination, one request at a time, and records the outcomes."""

    def __init__(
        self,
        destination: str,
        ledger: Ledger,
        sender: DeliverySender,
        now_ms: Callable[[], int],
        elected_ms: int,
        *,
        review: SplitReview,
    ) -> None:
        self.resending = Resending(ledger.told[destination], self._still_fires)
        self._destination = destination
        self._ledger = ledger
        self._sender = sender
        self._split_review = review
        self._now_ms = now_ms
        self._elected_ms = elected_ms  # the start of the evaluator's term
        self._limits = sender.limits(destination)
        self._backlogs: dict[str, RuleBacklog] = defaultdict(RuleBacklog)  # by rule, in the order of their turns
        self._pause = DestinationPause()
        self._outage = ""  # why the last request has failed, if that holds up all messages
        self._revision: object = None  # of the destination's table and files, at the last request
        self._bucket = TokenBucket()
        self._is_closed = False
        self._wake = Notifier()

    def add(self, delivery: StoredDelivery) -> None:
        """Queue a new delivery and record it in the ledger. It may be merged with an unsent one of its group.

        It is held back until a commit has stored it, but for at most COMMIT_S.
        """
        backlog = self._backlogs[delivery.notification.rule]
        waiting = QueuedDelivery(delivery, loop_time(), held_s=loop_time() + COMMIT_S, is_unsent=True)
        is_muted = self._sender.is_muted(delivery)

        # This is stored. It tells the next evaluator that this change of state is unsent, and may still be merged.
        delivery.was_muted = is_muted and delivery.is_state
        if not is_muted:
            delivery.error = self._outage  # if the destination is failing, show that now, not only after an attempt
        is_open = self._ledger.is_open(self._destination, delivery.subject)
        redundant = backlog.gather(waiting, is_muted=is_muted, is_open=is_open)
        backlog.put(waiting)
        self._ledger.record(delivery)
        for gathered in redundant:
            self.drop(gathered)

    def adopt(self, delivery: StoredDelivery) -> None:
        """Queue or remove a delivery according to the state that another evaluator has stored for it."""
        if delivery.state == "pending":
            # The other evaluator may have sent it without recording that, and then it must not be merged with others.
            # Only one that was made during a mute which still lasts is certainly unsent.
            is_unsent = delivery.was_muted and not delivery.attempts and self._sender.is_muted(delivery)
            self._backlogs[delivery.notification.rule].put(QueuedDelivery(delivery, loop_time(), is_unsent=is_unsent))
        else:
            self._backlogs[delivery.notification.rule].remove(delivery)
            if delivery.is_refuted:
                self._split_review.note_refuted(delivery)

    def release(self, delivery: StoredDelivery) -> None:
        """Let a delivery be sent now, because the commit that stores it has succeeded."""
        backlog = self._backlogs[delivery.notification.rule]
        if waiting := backlog.waiting.get(delivery.notification.id):
            waiting.held_s = 0.0
            backlog.offer_turn(waiting)
            self._wake.notify()

    def drop(self, delivery: StoredDelivery) -> None:
        """Finish a delivery without sending it."""
        delivery.state = "gathered"
        self._backlogs[delivery.notification.rule].remove(delivery)
        self._ledger.record(delivery)

    def has(self, subject: Subject) -> bool:
        return subject in self._backlogs[subject.rule].subjects

    def keep_labels(self, erased: Container[RuleGroup]) -> None:
        """Before groups are erased, copy their values to the queued deliveries that end their alerts.

        Alertmanager identifies an alert by those values, and could not close it without them. The copy is only in
        memory. `erased` has pairs of a rule's name and a group.
        """
        if not self._limits.is_keyed_by_values:
            return
        for waiting in self._waiting():
            notification = waiting.delivery.notification
            if not waiting.delivery.is_firing and (notification.rule, notification.group) in erased:
                waiting.erased_group = notification.group

    def regroup(self) -> None:
        for backlog in self._backlogs.values():
            backlog.regroup()

    def close(self) -> None:
        """Let `run` return after the request that is under way."""
        self._is_closed = True
        self._wake.notify()

    async def run(self) -> None:
        """Send the due deliveries, one request at a time, until the queue is closed."""
        settings = None
        while not self._is_closed:
            # New settings, a new secret or a successful test may have repaired the destination, so its pause ends.
            may_be_repaired = self._pause.failures > 0 and self._revision != self._sender.revision(self._destination)
            if may_be_repaired or settings != self._sender.settings(self._destination):
                settings = self._sender.settings(self._destination)
                self._resume()

            # Wait for the rate limit and the back-off, in short steps so that changed settings are noticed.
            self._limits = self._sender.limits(self._destination)
            wait_s = self._wait_s()
            if wait_s > 0:
                await self._sleep(min(wait_s, POLL_S))
                continue

            # After refusals, the next request is a probe: it shows whether the destination accepts anything at all. If
            # open alerts are due to be repeated, they are the best probe, because it has accepted them before, and they
            # must not expire behind refused messages.
            if self._pause.needs_probe and await self._resend():
                continue
            due = self._next_probe() if self._pause.needs_probe else self._next_turn()
            if due:
                credible = await self._withhold_false_firings(due)
                await self._attempt(self._next_messages(self._without_repeats(credible)))

            # If a further request is allowed, repeat open alerts. With nothing to do at all, sleep.
            has_resent = self._wait_s() <= 0 and await self._resend()
            if not (due or has_resent):
                await self._sleep(POLL_S)

    def _resume(self) -> None:
        """End all back-offs, because the destination may have been repaired, or may be another server now."""
        self._pause.end()
        self.resending.hurry()
        for backlog in self._backlogs.values():
            backlog.reset_backoff(loop_time())

    def _wait_s(self) -> float:
        """The time until the destination takes the next request."""
        return round(max(self._pause.until_s, self._bucket.ready_s(self._limits.rate)) - loop_time(), 3)

    async def _sleep(self, seconds: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._wake.wait()

    def _waiting(self) -> list[QueuedDelivery]:
        return [waiting for backlog in self._backlogs.values() for waiting in backlog.waiting.values()]

    def _queued(self, subject: Subject) -> Sequence[QueuedDelivery]:
        """The waiting deliveries of a subject, the oldest first."""
        backlog = self._backlogs.get(subject.rule)
        return backlog.subjects.get(subject, ()) if backlog else ()

    def _is_paged(self, delivery: StoredDelivery) -> bool:
        """True if it is not sent as it is, but as a part of the present state of its group."""
        return self._limits.is_pager and delivery.is_state

    def _next_turn(self) -> list[QueuedDelivery]:
        """Return the due deliveries of the first rule that has any, in order, and move that rule to the back."""
        for rule, backlog in list(self._backlogs.items()):
            # Try the order that was cached at the last sort. Otherwise sort the deliveries that wait for no earlier one
            # of their group (`heads`). The order is cached only for a destination that takes one message in a request.
            due = [*self._due(backlog.next_ranked())]
            if not due:
                due = backlog.in_order(self._due(backlog.heads()))
                backlog.remember_order(due if self._limits.batch == 1 else [])
            if due:
                # Inserting the key again moves it to the end of the dict.
                self._backlogs[rule] = self._backlogs.pop(rule)
                return due
            if not backlog.waiting:
                del self._backlogs[rule]
        return []

    def _next_probe(self) -> list[QueuedDelivery]:
        """Return the due delivery, of any rule, that is most likely to be accepted after many refusals, or []."""
        due = [(backlog, waiting) for backlog in self._backlogs.values() for waiting in self._due(backlog.heads())]
        if not due:
            return []
        backlog, probe = min(due, key=lambda pair: RuleBacklog.probe_rank(*pair))

        # If this one is accepted, the untried deliveries before it go next, so the cached order no longer holds.
        backlog.probe_sequence = probe.delivery.sequence
        backlog.remember_order([])
        return [probe]

    def _due(self, candidates: Iterable[QueuedDelivery]) -> Iterator[QueuedDelivery]:
        """Yield the candidates that may be sent now: those not waiting for a retry, a commit or the end of a mute."""
        now_s = loop_time() + 0.001  # a timer may end slightly early
        for waiting in candidates:
            # Refused messages also share one back-off, so that many of them cannot flood the destination with retries.
            if waiting.due_s > now_s or (waiting.shares_pause and self._pause.retries_until_s > now_s):
                continue
            if self._is_paged(waiting.delivery) and self._queued(waiting.delivery.subject)[-1].held_s > now_s:
                continue  # a pager gets the group's newest state, which still waits for its commit
            if self._is_withheld(waiting):
                # Time for which it is held back on purpose does not count towards giving it up.
                waiting.failed_s = None
            else:
                yield waiting

    def _is_withheld(self, waiting: QueuedDelivery) -> bool:
        """Check whether a delivery is held back on purpose, for one of three reasons."""
        delivery = waiting.delivery
        age_ms = abs(self._now_ms() - delivery.notification.made_ms)

        # It closes a one-off event at a pager. That event must first stay open long enough to page somebody.
        if delivery.is_expiry:
            return age_ms < LIFETIME_MS

        # It tells people of a failed systemd unit. That is reported only once, and in its first seconds a crash loop
        # looks like one crash, so wait for what systemd does next.
        if (
            self._limits.is_for_people
            and age_ms < 1_000 * unit_failure_text.AFTER_S
            and unit_failure_text.is_about_systemd_unit(delivery.notification)
        ):
            return True

        # It is muted. But an alert that the destination already knows still gets its end.
        return self._sender.is_muted(delivery) and waiting not in self._sent_despite_mute(delivery.subject)

    def _sent_despite_mute(self, subject: Subject) -> Sequence[QueuedDelivery]:
        """Return the queued deliveries of a subject (one group of one rule) that are sent even during a mute.

        A mute must not leave an alert open forever. So if the destination believes that the group fires, it still gets
        the queue up to the first delivery that ends the alert: of [reminder, resolved, firing], the first two.
        """
        queued = self._queued(subject)
        if not self._ledger.is_open(self._destination, subject):
            return ()
        if self._limits.is_pager and fires_again(queued):
            # A pager gets only the present state. The group fires again, so its alert stays open.
            return ()
        return until_first_end(queued)

    async def _withhold_false_firings(self, due: Sequence[QueuedDelivery]) -> list[QueuedDelivery]:
        """Hold back or drop the deliveries that only a network split has caused, and return the others.

        For example, a host that is cut off reports all other hosts as down, which the log later disproves.
        """
        verdicts = await self._split_review.verdicts(due, queue_of=self._queued)
        credible = []
        for waiting in due:
            notification = waiting.delivery.notification
            is_still_queued = self._backlogs[notification.rule].waiting.get(notification.id) is waiting
            if not is_still_queued:
                continue  # It was merged or finished during the review.
            match verdicts.get(waiting):
                case None:
                    credible.append(waiting)
                case Verdict.DROP:
                    self.drop(waiting.delivery)
                case Verdict.HOLD:  # It is reviewed again later, and does not count as failing meanwhile.
                    waiting.turn_s = loop_time() + RECHECK_S
                    waiting.failed_s = None
                    waiting.delivery.error = ""
                case Verdict.UNREACHABLE:  # The destination cannot be reached, so the time counts towards giving up.
                    waiting.turn_s = loop_time() + RECHECK_S
                    self._count_failed_time(waiting, self._split_review.connection_error)

        # A mute may have begun during the review.
        return [*self._due(credible)]

    def _without_repeats(self, due: Sequence[QueuedDelivery]) -> list[QueuedDelivery]:
        """Drop the deliveries that only report another window of an announced burst, and return the others.

        Human readers do not need those, and the end of the burst counts their matches.
        """
        kept = []
        for waiting in due:
            if self._is_repeat(waiting.delivery):
                self.drop(waiting.delivery)
            else:
                kept.append(waiting)
        return kept

    def _is_repeat(self, delivery: StoredDelivery) -> bool:
        """Check whether a delivery only tells people again that a threshold is still exceeded, and so can be dropped.

        A threshold rule makes a notification for each window above it, but people need only the first of a series.
        """
        announced = self._announced_burst(delivery)
        if not announced:
            return False
        # With `remind`, these notifications keep postponing the rule's own reminder. So when one is due, this delivery
        # is let through in its place.
        rule = self._sender.find_rule(delivery)
        return not (rule and 0 < rule.remind_ms <= abs(delivery.notification.made_ms - announced.made_ms))

    def _announced_burst(self, delivery: StoredDelivery) -> Notification | None:
        """If people have already been told that this group exceeds its threshold, return that notification.

        `delivery` then only reports a further window of the same burst. Return None for any other delivery, and for
        destinations such as webhooks, which get the count of every window.
        """
        notification = delivery.notification
        is_window = notification.kind is RuleKind.ABOVE and notification.occasion is Occasion.FIRING
        return self._ledger.repeated_announcement(delivery) if is_window and self._limits.is_for_people else None

    def _next_messages(self, due: Sequence[QueuedDelivery]) -> list[Dispatch]:
        """Build the messages of the next request from the `due` deliveries, which are in the order of sending."""
        if not due:
            return []
        first = due[0]
        if self._limits.is_pager and first.delivery.notification.is_digest:
            # A pager takes no daily digest. The destination must have been reconfigured since the rule was checked.
            # Give up at once, because failing attempts would pause it, and so delay the pages of other rules.
            first.delivery.error = pager_refusal(self._destination)
            self._give_up(first.delivery)
            return []

        batch = self._next_batch(due)
        if not self._limits.is_pager:
            return [Dispatch.of(waiting) for waiting in batch]

        # A pager gets the present state of each group, instead of the deliveries as they are. `reopened` has the alerts
        # that have fired again since their group was erased, which the erased group's end must not close.
        reopened = self._ledger.reopened(self._destination, [waiting.delivery for waiting in batch])
        return [self._for_pager(waiting, reopened) for waiting in batch]

    def _next_batch(self, due: Sequence[QueuedDelivery]) -> list[QueuedDelivery]:
        """Choose which of the `due` deliveries go into the next request.

        Normally that is only the first one. If many are due, those that can share a summary with it are added.
        """
        first = due[0]
        if first.is_new_kind:  # Reports of new kinds of messages have their own threshold, and any number may be sent.
            max_sent_singly = new_message_kinds_text.flood_of(self._sender.find_rule(first.delivery))
            max_messages = len(due)
        else:
            max_sent_singly = self._limits.flood
            max_messages = self._limits.batch
        if len(due) <= max_sent_singly:
            return [first]
        similar = [waiting for waiting in due if waiting.summary_key == first.summary_key]
        # `max_batch` is unlimited at first. It shrinks when a failed summary is bisected to find the message at fault.
        return similar[: min(first.max_batch, max_messages)]

    def _for_pager(self, waiting: QueuedDelivery, reopened: Container[str]) -> Dispatch:
        """Return the message that a pager gets when it is a delivery's turn.

        A report of matches is sent as it is. If the delivery says that its group fires or has ended (`is_state`), all
        the group's queued changes are collapsed into its present state. `reopened` has the keys of alerts that were
        erased, and have since been opened again.
        """
        delivery, subject = waiting.delivery, waiting.delivery.subject
        if not delivery.is_state:
            return Dispatch.of(waiting)
        queued = self._queued(subject)

        # During a mute, only the end of an open alert gets through, and not what is queued behind it.
        if self._sender.is_muted(delivery):
            queued = self._sent_despite_mute(subject) or queued
        dispatch = present_state(queued, is_open=self._ledger.is_open(self._destination, subject))

        # The rest is for the end of a group whose values were erased (`had_values`). It is not sent if it would close a
        # new alert with the same key. Otherwise a pager that identifies alerts by their values gets those back.
        if not delivery.had_values or dispatch.source.is_firing:
            return dispatch
        if delivery.alert_key in reopened:
            return dispatch._replace(notification=None)
        return with_erased_values(dispatch) if self._limits.is_keyed_by_values else dispatch

    async def _attempt(self, dispatches: Sequence[Dispatch]) -> None:
        """Send the messages in one request. Those that have nothing to say are finished without being sent."""
        for dispatch in dispatches:
            if not dispatch.notification:
                self._settle(dispatch, "")
        if dispatches := [dispatch for dispatch in dispatches if dispatch.notification]:
            await self._send(dispatches)
        await asyncio.sleep(0)  # an attempt may fail without any I/O

    async def _send(self, dispatches: Sequence[Dispatch]) -> None:
        """Make one request with as many of the messages as fit, and record its outcome.

        Each dispatch is one message. Its `settled` has the queued deliveries that it stands for, which may be several
        for a pager. A success finishes them all, and a failure counts against the first.
        """
        first = dispatches[0].settled[0]
        backlog = self._backlogs[first.delivery.notification.rule]

        messages = [*map(self._message, dispatches)]
        try:
            dispatches = dispatches[: self._sender.fitting(messages)]
            for dispatch in dispatches:
                self._split_review.note_attempt(dispatch.settled[0])
                backlog.note_turn(dispatch.settled[0])
            with _prevent_merging(dispatches):
                warning = await self._request(messages[: len(dispatches)])
        except DeliveryError as error:
            self._fail([dispatch.settled[0] for dispatch in dispatches], error)
        else:
            if first.delivery.attempts:  # a retry has succeeded, so the rule's other deliveries need not wait
                backlog.reset_backoff(loop_time())
            for dispatch in dispatches:
                self._settle(dispatch, warning[:REASON_CHARACTERS])

    def _message(self, dispatch: Dispatch) -> StoredDelivery:
        """Return a copy of a dispatch's delivery with the notification that is actually to be sent."""
        source = dispatch.source

        # Alertmanager identifies an alert by its labels, so they must not change between its start and its end.
        if self._limits.is_keyed_by_values and source.is_state:
            with contextlib.suppress(DeliveryError):  # without a rule, the request fails for the same reason
                self._ledger.pin_labels(source, self._sender.rule(source))
        notification = dispatch.notification or source.notification

        # People already know that this threshold is exceeded, so a further window is worded as a reminder.
        if self._announced_burst(source):
            notification = replace(notification, occasion=Occasion.REMINDER)
        return replace(source, notification=notification)

    async def _request(self, deliveries: Sequence[StoredDelivery]) -> str:
        """Make one request, count it against the rate limit, and return its warning. Success ends the back-off."""
        # Note the state of the destination's secrets. If this request fails and they change, `run` retries at once.
        self._revision = self._sender.revision(self._destination)
        self._outage = ""
        try:
            warning = await self._sender.send(deliveries)
        finally:
            self._bucket.take(self._limits.rate, loop_time())
        self._pause.end()
        return warning

    def _settle(self, dispatch: Dispatch, warning: str) -> None:
        """Finish the deliveries of a message that the destination has accepted.

        If a group fired and ended before a pager could be told, the pager has got both as one *event*, with a key of
        its own. That needs two further steps, marked by `is_past_burst` below.
        """
        is_past_burst = dispatch.notification and dispatch.notification.is_over and dispatch.source.is_firing
        to_finish = dispatch.settled

        # The event does not close the group's own alert, which another evaluator may have opened. So its end stays
        # queued.
        if is_past_burst and not to_finish[-1].delivery.is_firing and self._may_be_announced(dispatch.source):
            to_finish = to_finish[:-1]
        for waiting in to_finish:
            self._confirm(waiting.delivery, warning)
        if dispatch.source.notification.occasion is Occasion.UNWATCHED:
            # After an edit such as from `host` to `@host`, the old group and the new one have the same labels. So this
            # end may have closed the new group's alert too, and repeating the open alerts at once restores it.
            self.resending.hurry()

        # A pager that needs no repeats (`resend_s` is 0) never lets an alert expire, so queue an end for the event.
        if is_past_burst and self._limits.is_pager and not self._limits.resend_s:
            expiry = expiry_of(dispatch, self._now_ms())
            expiry.sequence = self._ledger.next_sequence()
            with contextlib.suppress(DeliveryError):  # the rule may be removed before the expiry is sent
                expiry.earlier = self._sender.rule(dispatch.source)
            self.add(expiry)

    def _may_be_announced(self, firing: StoredDelivery) -> bool:
        """True if another evaluator may have opened its alert: in a split, or while it could not store that."""
        began_earlier = 0 < firing.notification.from_ms < self._elected_ms
        return began_earlier or self._ledger.is_open(self._destination, firing.subject)

    def _confirm(self, delivery: StoredDelivery, warning: str) -> None:
        """Record that the destination has accepted a delivery, and deal with the older ones that it has overtaken.

        That matters for *states*, which say that their group fires or has ended: an older one that arrives later would
        replace the newer one at the receiver.
        """
        self._backlogs[delivery.notification.rule].remove(delivery)
        delivery.attempts += 1
        self._split_review.note_arrival(delivery)
        self._ledger.confirm(delivery, warning)
        for overtaken in list(self._queued(delivery.subject)):
            if not overtaken.delivery.is_state or overtaken.delivery.sequence > delivery.sequence:
                continue
            if overtaken.is_refused or not overtaken.delivery.is_firing:
                self._give_up(overtaken.delivery)
            else:
                # This firing may only have failed in an outage that has just ended, so it gets one last attempt: with
                # `tried_s` at the limit, the next failure gives it up. The outbox then repeats the newer state.
                overtaken.turn_s = loop_time()
                overtaken.delivery.tried_s = RETRY_S

    def _fail(self, batch: Sequence[QueuedDelivery], error: DeliveryError) -> None:
        """Handle a failed request: back off from the destination, and schedule the deliveries' retries.

        If one message of a summary may be to blame, the summary is halved instead, to find that message.
        """
        first = batch[0]
        if not first.delivery.attempts:
            self._warn("a delivery failed, and will be retried", first.delivery, str(error))
        self._pause_after(error, is_new=len(batch) == 1 and not first.has_failed)

        # `scope` says what is to blame. If that may be one message of several, the next request has half as many, and
        # this one counts as no attempt for any of them.
        is_bisected = len(batch) > 1 and error.scope in (FailureScope.MESSAGE, FailureScope.UNKNOWN)
        for waiting in batch:
            waiting.is_reviewed = False
            if is_bisected:
                waiting.max_batch = len(batch) // 2
                waiting.failed_s = None
            else:
                self._schedule_retry(waiting, error, len(batch))
                self._count_failed_time(waiting, str(error))

    def _pause_after(self, error: DeliveryError, *, is_new: bool) -> None:
        """Back off after a failed request. `is_new` means that it had one message, which had not failed before.

        If the destination is down, or has refused so many messages that it seems broken (`needs_probe`), few of the
        waiting deliveries get an attempt of their own. So they all get its error, and the time counts towards giving
        them up.
        """
        self._pause.note_failure(error, self._limits, loop_time(), is_new=is_new)
        if error.scope is FailureScope.DESTINATION:
            self._outage = str(error)[:REASON_CHARACTERS]
            self.resending.hurry()  # it may come back without its alerts
        elif self._pause.needs_probe:  # the reason may quote a message, which the readers of other rules must not see
            self._outage = f"its last {self._pause.failures:,} requests were refused; send a test to check it"
        else:
            return
        for waiting in self._waiting():
            waiting.is_reviewed = False
            if self._is_withheld(waiting):
                # It is held back on purpose, as by a mute, so its clock stops.
                waiting.failed_s = None
            elif waiting.has_failed and self._pause.needs_probe:
                # It keeps its own error. But as everything is refused, its message may not be to blame after all.
                waiting.doubt_refusal()
                self._count_failed_time(waiting, waiting.delivery.error)
            else:
                self._count_failed_time(waiting, self._outage)

    def _schedule_retry(self, waiting: QueuedDelivery, error: DeliveryError, batch_size: int) -> None:
        """Set when a failed delivery is retried, and whether later deliveries of its group may overtake it."""
        delivery, now_s = waiting.delivery, loop_time()
        delivery.attempts += 1
        waiting.turn_s = now_s + BACKOFF.pause_s(delivery.attempts)
        waiting.may_overtake = False

        # Record the recipients that did get the message, so that the retry can leave them out.
        if len(error.delivered_to) > len(delivery.delivered_to):
            delivery.delivered_to = error.delivered_to
            self._ledger.record(delivery)

        # An outage says nothing about this message. Everything below is for failures that the message may have caused.
        if error.scope is FailureScope.DESTINATION:
            return
        backlog = self._backlogs[delivery.notification.rule]
        backlog.refused_s = now_s
        # Refused messages share one back-off for their retries. A first failure of unknown cause, such as a status 500,
        # is usually over at once, so it stays out of that.
        waiting.shares_pause = waiting.has_failed or error.scope is not FailureScope.UNKNOWN
        waiting.has_failed = True
        waiting.max_batch = batch_size
        if self._is_paged(delivery):  # a pager always gets the group's newest state, so nothing needs to overtake it
            return

        # Later deliveries of its group may overtake a refused one. But if the destination may be at fault instead,
        # `doubt_refusal` takes that back for a change of state. After several such attempts, the next one is tried all
        # the same.
        waiting.is_refused = True
        if error.scope is FailureScope.UNKNOWN or self._pause.needs_probe:
            waiting.doubt_refusal()
        if not waiting.is_refused and delivery.attempts >= OVERTAKE_ATTEMPTS:
            backlog.allow_overtaking(waiting, now_s)

    def _count_failed_time(self, waiting: QueuedDelivery, reason: str) -> None:
        """Add the time since a delivery's last failure to its `tried_s`, and give it up after RETRY_S."""
        delivery, now_s = waiting.delivery, loop_time()
        delivery.error = reason[:REASON_CHARACTERS]

        # It is None before the first failure, and after a time that must not count, such as a mute.
        if waiting.failed_s is not None:
            delivery.tried_s += now_s - waiting.failed_s
        waiting.failed_s = now_s
        if delivery.tried_s >= RETRY_S and delivery.state == "pending":
            self._give_up(delivery)

    def _give_up(self, delivery: StoredDelivery) -> None:
        self._warn("a delivery was given up", delivery, delivery.error)
        self._backlogs[delivery.notification.rule].remove(delivery)
        self._ledger.give_up(delivery, self._now_ms())

    def _warn(self, event: str, delivery: StoredDelivery, reason: str) -> None:
        log.warning(event, rule=delivery.notification.rule, destination=self._destination, reason=reason)

    def _still_fires(self, told: StoredDelivery) -> bool:
        """Check whether an alert must be sent again, so that the destination does not let it expire.

        `told` is the last delivery of the group that the destination has accepted. The alert is left to expire if it
        was a one-off event (`is_over`), if its values were erased (`had_values`), if the group has ended or its end is
        queued, or if the rule no longer names this destination.
        """
        if not told.is_firing or told.notification.is_over or told.had_values:
            return False

        # `latest` has the group's newest notification, sent or not. Without one, `told` is the newest.
        has_ended = not self._ledger.latest.get(told.subject, told).is_firing
        is_ending = bool(self._sent_despite_mute(told.subject))
        return not (has_ended or is_ending) and self._sender.is_routed(told)

    async def _resend(self) -> bool:
        """Send the next batch of open alerts again, so that they do not expire. Return False if none is due."""
        firing = self.resending.next_batch(self._limits, loop_time())
        if not firing:
            return False
        rule = firing[0].notification.rule
        try:
            firing = firing[: self._sender.fitting(firing)]

            # Each keeps the labels with which it was opened, and counts as the last thing that the destination has
            # heard.
            for delivery in firing:
                self._ledger.pin_labels(delivery, self._sender.rule(delivery))
                self._ledger.note_resent(delivery)
            await self._request(firing)
        except DeliveryError as error:
            self.resending.errors[rule] = str(error)
            self._pause_after(error, is_new=True)

        # Move on even after a failure. The next round of repeats includes these alerts again.
        self.resending.advance(rule, len(firing))
        return True


@contextlib.contextmanager
def _prevent_merging(dispatches: Sequence[Dispatch]) -> Iterator[None]:
    """While a request is under way, keep new deliveries from being merged with the ones that it is sending.

    Only a delivery with `is_unsent` can be merged, so that flag is cleared. A message to a pager may stand for several
    deliveries (`dispatch.settled`), such as [fires, ended, fires]. Only the first of them counts as attempted, so the
    others get their flag back when the request ends.
    """
    mergeable_afterwards = []
    for dispatch in dispatches:
        mergeable_afterwards += [waiting for waiting in dispatch.settled[1:] if waiting.is_unsent]
    for dispatch in dispatches:
        for waiting in dispatch.settled:
            waiting.is_unsent = False
    try:
        yield
    finally:
        # After a failure, this lets the changes of a flapping group be merged while the pager is down. After a success
        # it does no harm, because the caller removes the finished deliveries from the queue.
        for waiting in mergeable_afterwards:
            waiting.is_unsent = True
