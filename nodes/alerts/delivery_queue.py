"""The queue of one destination: fair turns, its rate limit, summaries, retries and re-sending."""

import asyncio
import contextlib
import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence

import structlog

from common.backoff import Backoff
from common.client.log import loop_time
from common.errors import DeliveryError, FailureScope
from common.notifier import Notifier
from common.pacing import TokenBucket
from common.protocol.messages import REASON_CHARACTERS
from nodes.alerts.backlog import QueuedDelivery, RuleBacklog
from nodes.alerts.courier import Courier
from nodes.alerts.deliveries import StoredDelivery, Subject
from nodes.alerts.destinations import DeliveryLimits
from nodes.alerts.ledger import Ledger

log = structlog.get_logger()

RETRY_S = 86_400.0  # a delivery is given up when it has been tried for this long
PAUSE_S = 1.0  # after a failure of the destination, and before the first retry of a delivery
BACKOFF = Backoff(PAUSE_S, 30.0)  # between two attempts at one delivery
OVERTAKE_ATTEMPTS = 4  # after so many failures of unknown cause, the next state of the group is tried too
COMMIT_S = 2.0  # a new delivery waits this long for its commit, and is then sent unstored
POLL_S = 1.0  # interval at which mutes and the configuration are checked


class DeliveryQueue:
    """Sends the pending deliveries of one destination, one request at a time, and records the outcomes.

    Attributes:
        resend_errors: by rule, why the last re-sending of its firing groups failed.
    """

    def __init__(self, destination: str, ledger: Ledger, courier: Courier, now_ms: Callable[[], int]) -> None:
        self.resend_errors: dict[str, str] = {}
        self._destination = destination
        self._ledger = ledger
        self._courier = courier
        self._now_ms = now_ms
        self._backlogs: dict[str, RuleBacklog] = defaultdict(RuleBacklog)  # by rule, in the order of their turns
        self._resends: dict[str, list[Subject]] = {}  # by rule, what remains of the current re-sending
        self._resent_s = -math.inf
        self._paused_s = 0.0  # no request begins before this time
        self._bucket = TokenBucket()
        self._is_closed = False
        self._wake = Notifier()

    def add(self, delivery: StoredDelivery) -> None:
        """Record and queue a new delivery."""
        backlog = self._backlogs[delivery.notification.rule]
        waiting = QueuedDelivery(delivery, loop_time(), held_s=loop_time() + COMMIT_S, is_unsent=True)
        needless = backlog.gather(waiting, is_muted=self._courier.is_muted(delivery))
        backlog.put(waiting)
        self._ledger.record(delivery)
        for gathered in needless:
            self.drop(gathered)

    def adopt(self, delivery: StoredDelivery) -> None:
        """Follow what another evaluator has stored about a delivery."""
        if delivery.state == "pending":
            self._backlogs[delivery.notification.rule].put(QueuedDelivery(delivery, loop_time()))
        else:
            self._backlogs[delivery.notification.rule].remove(delivery)

    def release(self, delivery: StoredDelivery) -> None:
        """End the wait of a delivery for its commit."""
        if waiting := self._backlogs[delivery.notification.rule].waiting.get(delivery.notification.id):
            waiting.held_s = 0.0
            self._wake.notify()

    def drop(self, delivery: StoredDelivery) -> None:
        """Finish a delivery without sending it."""
        delivery.state = "gathered"
        self._backlogs[delivery.notification.rule].remove(delivery)
        self._ledger.record(delivery)

    def has(self, subject: Subject) -> bool:
        return subject in self._backlogs[subject.rule].subjects

    def regroup(self) -> None:
        for backlog in self._backlogs.values():
            backlog.regroup()

    def close(self) -> None:
        """Let `run` return after the request that is under way."""
        self._is_closed = True
        self._wake.notify()

    async def run(self) -> None:
        settings = None
        while not self._is_closed:
            if settings != (current := self._courier.settings(self._destination)):
                settings = current
                self._resume()
            limits = self._courier.limits(self._destination)
            if (wait_s := self._wait_s(limits)) > 0:
                await self._sleep(min(wait_s, POLL_S))
                continue
            if due := self._next_turn(limits):
                await self._attempt(self._summarised(due, limits), limits)
            if self._wait_s(limits) <= 0 and (firing := self._next_resend(limits)):
                await self._resend(firing, limits)
            elif not due:
                await self._sleep(POLL_S)

    def _resume(self) -> None:
        """End all pauses, because the name of the destination may stand for another server now."""
        self._paused_s, self._resent_s = 0.0, -math.inf
        for backlog in self._backlogs.values():
            backlog.reset_backoff(loop_time())

    def _wait_s(self, limits: DeliveryLimits) -> float:
        """The time until the destination takes the next request."""
        return round(max(self._paused_s, self._bucket.ready_s(limits.rate)) - loop_time(), 3)

    async def _sleep(self, seconds: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._wake.wait()

    def _next_turn(self, limits: DeliveryLimits) -> list[QueuedDelivery]:
        """The due deliveries of the first rule that has any, in their order. That rule then goes last."""
        now_s = loop_time() + 0.001  # a timer may end slightly early
        for rule, backlog in list(self._backlogs.items()):
            due = self._due(backlog.next_ranked(), now_s)
            if not due:
                due = sorted(self._due(backlog.heads(), now_s), key=backlog.rank)
                backlog.remember_order(due if limits.batch == 1 else [])
            if due:
                self._backlogs[rule] = self._backlogs.pop(rule)
                return due
            if not backlog.waiting:
                del self._backlogs[rule]
        return []

    def _due(self, candidates: Iterable[QueuedDelivery], now_s: float) -> list[QueuedDelivery]:
        due = []
        for waiting in candidates:
            if waiting.due_s > now_s:
                continue
            if self._courier.is_muted(waiting.delivery):
                waiting.failed_s = None
            else:
                due.append(waiting)
        return due

    def _summarised(self, due: Sequence[QueuedDelivery], limits: DeliveryLimits) -> Sequence[QueuedDelivery]:
        """The deliveries for the next request: the first one, and in a flood those that can go with it."""
        first = due[0]
        if len(due) <= limits.flood:
            return [first]
        alike = [waiting for waiting in due if waiting.summary_key == first.summary_key]
        return alike[: min(first.max_batch, limits.batch)]

    async def _attempt(self, batch: Sequence[QueuedDelivery], limits: DeliveryLimits) -> None:
        backlog = self._backlogs[batch[0].delivery.notification.rule]
        backlog.has_retried_refused = batch[0].is_refused
        try:
            batch = batch[: self._courier.fitting([waiting.delivery for waiting in batch])]
            for waiting in batch:
                waiting.is_unsent = False
            warning = await self._request([waiting.delivery for waiting in batch], limits)
        except DeliveryError as error:
            self._pause(error)
            if not (first := batch[0].delivery).attempts:
                self._warn("a delivery failed, and will be retried", first, str(error))
            for waiting in batch:
                self._retry(waiting, error, len(batch))
        else:
            if batch[0].failed_s is not None:  # the cause of the failures is gone
                backlog.reset_backoff(loop_time())
            for waiting in batch:
                self._confirm(waiting.delivery, warning[:REASON_CHARACTERS])
        await asyncio.sleep(0)  # an attempt may fail without any I/O

    async def _request(self, deliveries: Sequence[StoredDelivery], limits: DeliveryLimits) -> str:
        if limits.resend_s:
            for delivery in deliveries:
                self._ledger.add_labels(delivery, self._courier.rule(delivery))
        try:
            return await self._courier.send(deliveries)
        finally:
            self._bucket.take(limits.rate, loop_time())

    def _pause(self, error: DeliveryError) -> None:
        if error.scope in (FailureScope.DESTINATION, FailureScope.UNKNOWN):
            self._paused_s = loop_time() + max(error.retry_after_s, PAUSE_S)

    def _confirm(self, delivery: StoredDelivery, warning: str) -> None:
        """Record an accepted delivery, and deal with the earlier states of its group that it has overtaken."""
        backlog = self._backlogs[delivery.notification.rule]
        backlog.remove(delivery)
        delivery.attempts += 1
        self._ledger.confirm(delivery, warning)
        for overtaken in list(backlog.subjects.get(delivery.subject, ())):
            if not overtaken.delivery.is_state or overtaken.delivery.sequence > delivery.sequence:
                continue
            if overtaken.is_refused or not overtaken.delivery.is_firing:
                self._give_up(overtaken.delivery)  # it would replace a newer state at the receiver
            else:  # An outage may just have ended, so it gets a last attempt. The outbox then repeats the newer state.
                overtaken.turn_s, overtaken.delivery.tried_s = loop_time(), RETRY_S

    def _retry(self, waiting: QueuedDelivery, error: DeliveryError, batch: int) -> None:
        """Schedule the next attempt at a delivery, or give it up. The failed request had `batch` deliveries."""
        delivery, now_s = waiting.delivery, loop_time()
        if error.scope in (FailureScope.MESSAGE, FailureScope.UNKNOWN) and batch > 1:
            waiting.max_batch, waiting.failed_s = batch // 2, None  # bisect the summary to find what is refused
            return
        if len(error.delivered_to) > len(delivery.delivered_to):
            delivery.delivered_to = error.delivered_to
            self._ledger.record(delivery)
        if error.scope is not FailureScope.DESTINATION:
            waiting.max_batch = batch
            # An overtaken state is given up, so a state counts as refused only if that is certain.
            waiting.is_refused = error.scope is not FailureScope.UNKNOWN or not delivery.is_state
        delivery.attempts, delivery.error = delivery.attempts + 1, str(error)[:REASON_CHARACTERS]
        if error.scope is FailureScope.UNKNOWN and delivery.is_state and delivery.attempts >= OVERTAKE_ATTEMPTS:
            self._backlogs[delivery.notification.rule].allow_overtaking(waiting, now_s)
        waiting.may_overtake = False
        if waiting.failed_s is not None:
            delivery.tried_s += now_s - waiting.failed_s
        waiting.failed_s = now_s
        waiting.turn_s = now_s + BACKOFF.pause_s(delivery.attempts)
        if delivery.tried_s >= RETRY_S and delivery.state == "pending":
            self._give_up(delivery)

    def _give_up(self, delivery: StoredDelivery) -> None:
        self._warn("a delivery was given up", delivery, delivery.error)
        self._backlogs[delivery.notification.rule].remove(delivery)
        self._ledger.give_up(delivery, self._now_ms())

    def _warn(self, event: str, delivery: StoredDelivery, reason: str) -> None:
        log.warning(event, rule=delivery.notification.rule, destination=self._destination, reason=reason)

    def _next_resend(self, limits: DeliveryLimits) -> list[StoredDelivery]:
        """Firing groups of one rule for a destination that ends an alert unless it hears of it again."""
        told = self._ledger.told[self._destination]
        if limits.resend_s and not self._resends and loop_time() >= self._resent_s + limits.resend_s:
            self._resent_s, self.resend_errors = loop_time(), {}
            for subject in told:
                self._resends.setdefault(subject.rule, []).append(subject)
        for rule, subjects in list(self._resends.items()):
            firing = [told[subject] for subject in subjects if subject in told and told[subject].is_firing]
            firing = [*filter(self._courier.is_routed, firing)]
            if firing:
                self._resends[rule] = [delivery.subject for delivery in firing]
                return firing[: limits.batch]
            del self._resends[rule]
        return []

    async def _resend(self, firing: Sequence[StoredDelivery], limits: DeliveryLimits) -> None:
        rule = firing[0].notification.rule
        try:
            firing = firing[: self._courier.fitting(firing)]
            await self._request(firing, limits)
        except DeliveryError as error:
            self._pause(error)
            self.resend_errors[rule] = str(error)
        del self._resends[rule][: len(firing)]
