"""The notifications of all rules: a queue with retries for each destination, and a short history."""

import asyncio
import contextlib
import math
import secrets
from collections import defaultdict
from collections.abc import Awaitable, Callable, Container, Iterable, Sequence

import structlog
from msgspec import structs

from common import process
from common.notifier import Notifier
from common.protocol.alert_rules import Rule, RuleKind
from common.protocol.alerts import Delivery, Notified
from common.protocol.messages import REASON_CHARACTERS
from common.protocol.notifications import LINES, Notification, Occasion
from nodes.alerts.destinations import DeliveryError
from nodes.alerts.erased_groups import RuleGroup
from nodes.alerts.store import StoredDelivery

log = structlog.get_logger()

RETRY_MS = 86_400_000  # a delivery is given up this long after its notification was made, and is listed as long again
PAUSE_S = 1.0  # of a destination after any failed attempt
BACKOFF_S = 30.0  # longest pause between two attempts at one notification
RETRY_AFTER_S = 3_600.0  # limit on the pause that a destination may ask for
HISTORY = 10  # finished notifications that are kept for each rule
UNRESOLVED = 64  # unresolved notifications that are kept beyond HISTORY; a rule has no more groups than this

# When so many notifications of a rule wait for a destination, a new one is gathered with an earlier one ...
GATHER_MATCHES = 10  # ... of its group, if the rule reports any match
GATHER_CHANGES = 100  # ... of its group and occasion, for the other conditions
GATHER_GROUPS = 300  # ... of its occasion, without a group


class Outbox:
    """Holds deliveries, and sends those that are stored.

    Args:
        send: makes one attempt; raises DeliveryError.
        is_obsolete: tells by name and origin whether a rule is gone, and its deliveries with it.
        now_ms: milliseconds since 1970.

    Attributes:
        unverified: the thresholds and absences whose latest notifications may contradict their states, because one
            came from another evaluator, or was dropped as a repeat.
    """

    def __init__(
        self,
        send: Callable[[StoredDelivery], Awaitable[None]],
        is_obsolete: Callable[[str, str], bool],
        now_ms: Callable[[], int],
    ) -> None:
        self.unverified: set[str] = set()
        self._send = send
        self._is_obsolete = is_obsolete
        self._now_ms = now_ms
        self._deliveries: dict[tuple[str, str], StoredDelivery] = {}
        self._pending: dict[str, dict[str, dict[str, StoredDelivery]]] = {}  # by destination, rule and id
        self._changed: dict[tuple[str, str], StoredDelivery] = {}  # since the last commit
        self._unstored: set[tuple[str, str]] = set()  # these must not be sent yet
        self._untried: set[tuple[str, str]] = set()  # made here and never sent, so their counts may still move
        self._due_s: dict[tuple[str, str], float] = {}
        self._since_ms: dict[tuple[str, str], int] = {}  # a replacement inherits the time of waiting
        self._senders: list[asyncio.Task[None]] = []
        self._sending = 0
        self._is_closed = False
        self._wake = Notifier()

    def add(self, notification: Notification, origin: str, rule: Rule, *, is_earlier: bool = False) -> None:
        """Queue a new notification. It is sent after the commit that stores it."""
        for destination in rule.notify:
            delivery = StoredDelivery(notification=notification, origin=origin, destination=destination, by=rule.by)
            delivery.earlier = rule if is_earlier else None
            if delivery.key not in self._deliveries:
                delivery.notification = self._gathered(delivery)
                self._changed[delivery.key] = delivery
                self._unstored.add(delivery.key)
                self._untried.add(delivery.key)
                self._put(delivery)
            elif notification.kind is not RuleKind.ANY:
                self.unverified.add(notification.rule)

    def adopt(self, deliveries: Iterable[StoredDelivery]) -> None:
        """Take over what other evaluators have stored. A finished delivery stays finished."""
        for delivery in deliveries:
            known = self._deliveries.get(delivery.key)
            self._untried.discard(delivery.key)
            # If both sides of a split have sent a notification, keep the later copy, which the receiver saw last.
            if known is None or (
                delivery.state != "pending" and (known.state == "pending" or _made_ms(delivery) > _made_ms(known))
            ):
                self._put(delivery)
                if delivery.notification.kind is not RuleKind.ANY:
                    self.unverified.add(delivery.notification.rule)
        self._wake.notify()

    async def store(self, commit: Callable[[Sequence[StoredDelivery]], Awaitable[None]]) -> None:
        """Pass the changed deliveries to `commit`, and release the new ones if it succeeds."""
        changed, self._changed = self._changed, {}
        try:
            await commit([*changed.values()])
        except BaseException:
            self._changed = changed | self._changed
            raise
        self._unstored -= changed.keys()
        self._wake.notify()

    @property
    def has_changes(self) -> bool:
        return bool(self._changed)

    def forget(self, erased: Container[RuleGroup]) -> None:
        """Drop the values of these groups from all deliveries. The next compaction stores that."""
        for delivery in self._deliveries.values():
            if (delivery.notification.rule, delivery.notification.group) in erased:
                delivery.notification = structs.replace(delivery.notification, group=(), sources=())
                delivery.had_values = delivery.state != "pending"

    def prune(self) -> list[StoredDelivery]:
        """Keep and return only the deliveries that are pending, recently failed, unresolved, or in a history."""
        kept: list[StoredDelivery] = []
        for deliveries in self.by_rule().values():
            finished = dict.fromkeys(delivery.notification.id for delivery in deliveries if delivery.state != "pending")
            unresolved = [last.id for last in latest(deliveries) if last.occasion is Occasion.FIRING]
            recent = {*[*finished][-HISTORY:], *unresolved[-UNRESOLVED:]}
            kept += [
                delivery
                for delivery in deliveries
                if delivery.state == "pending" or self.has_failed_lately(delivery) or delivery.notification.id in recent
            ]
        self._deliveries = {delivery.key: delivery for delivery in kept}
        return kept

    def by_rule(self) -> dict[str, list[StoredDelivery]]:
        """The deliveries of each rule that exists, the oldest first."""
        deliveries = defaultdict(list)
        for delivery in sorted(self._deliveries.values(), key=_made_ms):
            if delivery.state != "gathered" and not self._is_obsolete(delivery.notification.rule, delivery.origin):
                deliveries[delivery.notification.rule].append(delivery)
        return deliveries

    def has_failed_lately(self, delivery: StoredDelivery) -> bool:
        """True for a delivery that was given up within the last day."""
        return delivery.state == "failed" and self._now_ms() < delivery.notification.made_ms + 2 * RETRY_MS

    async def close(self, wait_s: float) -> None:
        """Begin no further attempt, and give those under way some time to end."""
        self._is_closed = True
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    while self._sending:
                        await self._wake.wait()
        finally:
            for sender in self._senders:
                sender.cancel()

    def _put(self, delivery: StoredDelivery) -> None:
        self._deliveries[delivery.key] = delivery
        if delivery.destination not in self._pending:
            self._pending[delivery.destination] = {}
            self._senders += process.in_background(self._deliver(delivery.destination))
        waiting = self._pending[delivery.destination].setdefault(delivery.notification.rule, {})
        if delivery.state == "pending":
            waiting[delivery.notification.id] = delivery
        else:
            waiting.pop(delivery.notification.id, None)
            self._untried.discard(delivery.key)
            self._due_s.pop(delivery.key, None)
            self._since_ms.pop(delivery.key, None)

    def _gathered(self, delivery: StoredDelivery) -> Notification:
        """The notification for a new delivery. In a long queue it absorbs an unsent one, and gets a new id."""
        new = delivery.notification
        waiting = self._pending.get(delivery.destination, {}).get(new.rule, {})
        if len(waiting) < (GATHER_MATCHES if new.kind is RuleKind.ANY else GATHER_CHANGES):
            return new
        untried = {
            other.notification.group: other
            for other in waiting.values()
            if other.key in self._untried
            and (other.origin, other.by, other.notification.kind, other.notification.occasion)
            == (delivery.origin, delivery.by, new.kind, new.occasion)
            and other.notification.topics == new.topics
        }
        if new.group not in untried and len(waiting) >= GATHER_GROUPS:
            new = structs.replace(new, id=secrets.token_hex(16), group=())
        if not (earlier := untried.get(new.group)):
            return new
        since_ms = self._waits_since_ms(earlier)
        earlier.state = "gathered"
        self._finish(earlier)
        old = earlier.notification
        if new.occasion is not Occasion.RESOLVED:  # that reports a state, and no matches
            new = structs.replace(
                new,
                id=secrets.token_hex(16),
                count=old.count + new.count,
                ids=(*old.ids, *new.ids)[:LINES],
                from_ms=min(old.from_ms, new.from_ms),
                to_ms=max(old.to_ms, new.to_ms),
            )
        self._since_ms[new.id, delivery.destination] = since_ms
        return new

    def _waits_since_ms(self, delivery: StoredDelivery) -> int:
        return self._since_ms.get(delivery.key, delivery.notification.made_ms)

    def _finish(self, delivery: StoredDelivery) -> None:
        self._changed[delivery.key] = delivery
        self._put(delivery)

    async def _deliver(self, destination: str) -> None:
        """Send the deliveries of one destination, one at a time."""
        loop = asyncio.get_running_loop()
        served_s: dict[str, float] = {}
        while not self._is_closed:
            delivery = self._next(destination, served_s)
            wait_s = self._due_s.get(delivery.key, 0.0) - loop.time() if delivery else math.inf
            if delivery and wait_s <= 0:
                served_s[delivery.notification.rule] = loop.time()
                await asyncio.sleep(await self._attempt(delivery))
                continue
            if not delivery:
                served_s.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(wait_s if delivery else None):
                    await self._wake.wait()

    def _next(self, destination: str, served_s: dict[str, float]) -> StoredDelivery | None:
        """The delivery that is due first. Those of one rule and group go in order, so a refusal delays no others.

        Among those that were never refused, the rules take turns; `served_s` has the time of each one's last attempt.
        """
        heads: dict[RuleGroup, StoredDelivery] = {}
        waiting = [delivery for deliveries in self._pending[destination].values() for delivery in deliveries.values()]
        for delivery in sorted(waiting, key=_made_ms):
            notification = delivery.notification
            if self._is_obsolete(notification.rule, delivery.origin):
                delivery.state = "failed"
                self._put(delivery)
            elif delivery.key not in self._unstored:
                heads.setdefault((notification.rule, notification.group), delivery)

        def rank(delivery: StoredDelivery) -> tuple[float, float, int]:
            turn_s = served_s.get(delivery.notification.rule, -math.inf)
            return self._due_s.get(delivery.key, 0.0), turn_s, self._waits_since_ms(delivery)

        return min(heads.values(), key=rank, default=None)

    async def _attempt(self, delivery: StoredDelivery) -> float:
        """Make one attempt. Returns the seconds for which its destination must be left alone."""
        self._untried.discard(delivery.key)
        self._sending += 1
        try:
            await self._send(delivery)
        except DeliveryError as error:
            delivery.attempts += 1
            delivery.error = str(error)[:REASON_CHARACTERS]
            is_over = self._now_ms() >= delivery.notification.made_ms + RETRY_MS
            if is_over or delivery.attempts == 1:
                event = "a delivery was given up" if is_over else "a delivery failed, and will be retried"
                log.warning(
                    event, rule=delivery.notification.rule, destination=delivery.destination, reason=delivery.error
                )
            if is_over:
                delivery.state = "failed"
                self._finish(delivery)
            else:
                backoff_s = min(PAUSE_S * 2 ** min(delivery.attempts - 1, 10), BACKOFF_S)
                self._due_s[delivery.key] = asyncio.get_running_loop().time() + backoff_s
            return min(max(error.retry_after_s or 0.0, PAUSE_S), RETRY_AFTER_S)
        else:
            delivery.state, delivery.attempts, delivery.error = "delivered", delivery.attempts + 1, ""
            self._finish(delivery)
            return 0.0
        finally:
            self._sending -= 1
            self._wake.notify()


def history(deliveries: Sequence[StoredDelivery]) -> tuple[Notified, ...]:
    """The last notifications among the deliveries of a rule, the newest first."""
    reports: dict[Notification, list[Delivery]] = defaultdict(list)
    for delivery in deliveries:
        if delivery.state != "gathered":
            reports[delivery.notification].append(
                Delivery(
                    destination=delivery.destination,
                    state=delivery.state,
                    attempts=delivery.attempts,
                    error=delivery.error,
                )
            )
    newest = [*reports][-HISTORY:][::-1]
    return tuple(
        Notified(notification=notification, deliveries=tuple(reports[notification])) for notification in newest
    )


def latest(deliveries: Iterable[StoredDelivery]) -> list[Notification]:
    """The last notification of each group of a threshold or absence, unless it was given up. The oldest are first."""
    last = {
        delivery.notification.group: delivery
        for delivery in deliveries
        if delivery.notification.kind is not RuleKind.ANY and not delivery.had_values
    }
    return [delivery.notification for delivery in sorted(last.values(), key=_made_ms) if delivery.state != "failed"]


def _made_ms(delivery: StoredDelivery) -> int:
    return delivery.notification.made_ms
