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
from common.protocol.notifications import LINES, Group, Notification, Occasion
from nodes.alerts.destinations import DeliveryError
from nodes.alerts.store import Parcel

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

Lane = tuple[str, Group]  # the notifications of one rule and group are delivered in order


class Outbox:
    """Holds parcels, and sends those that are stored.

    Args:
        send: makes one attempt; raises DeliveryError.
        is_obsolete: tells by name and origin whether a rule is gone, and its parcels with it.
        now_ms: milliseconds since 1970.

    Attributes:
        unverified: the thresholds and absences whose latest notifications may contradict their states, because one
            came from another evaluator, or was dropped as a repeat.
    """

    def __init__(
        self,
        send: Callable[[Parcel], Awaitable[None]],
        is_obsolete: Callable[[str, str], bool],
        now_ms: Callable[[], int],
    ) -> None:
        self.unverified: set[str] = set()
        self._send = send
        self._is_obsolete = is_obsolete
        self._now_ms = now_ms
        self._parcels: dict[tuple[str, str], Parcel] = {}
        self._pending: dict[str, dict[str, dict[str, Parcel]]] = {}  # by destination, rule and id
        self._changed: dict[tuple[str, str], Parcel] = {}  # since the last commit
        self._unstored: set[tuple[str, str]] = set()  # these must not be sent yet
        self._untried: set[tuple[str, str]] = set()  # made here and never sent, so their counts may still move
        self._due_s: dict[tuple[str, str], float] = {}
        self._since_ms: dict[tuple[str, str], int] = {}  # a parcel that replaces another inherits its time of waiting
        self._senders: list[asyncio.Task[None]] = []
        self._sending = 0
        self._is_closed = False
        self._wake = Notifier()

    def add(self, notification: Notification, origin: str, rule: Rule, *, is_earlier: bool = False) -> None:
        """Queue a new notification. It is sent after the commit that stores it."""
        for destination in rule.notify:
            parcel = Parcel(notification=notification, origin=origin, destination=destination, by=rule.by)
            parcel.earlier = rule if is_earlier else None
            if parcel.key not in self._parcels:
                parcel.notification = self._gathered(parcel)
                self._changed[parcel.key] = parcel
                self._unstored.add(parcel.key)
                self._untried.add(parcel.key)
                self._put(parcel)
            elif notification.kind is not RuleKind.ANY:
                self.unverified.add(notification.rule)

    def adopt(self, parcels: Iterable[Parcel]) -> None:
        """Take over what other evaluators have stored. A finished delivery stays finished."""
        for parcel in parcels:
            known = self._parcels.get(parcel.key)
            self._untried.discard(parcel.key)
            # If both sides of a split have sent a notification, keep the later copy, which the receiver saw last.
            if known is None or (
                parcel.state != "pending" and (known.state == "pending" or _made_ms(parcel) > _made_ms(known))
            ):
                self._put(parcel)
                if parcel.notification.kind is not RuleKind.ANY:
                    self.unverified.add(parcel.notification.rule)
        self._wake.notify()

    async def store(self, commit: Callable[[Sequence[Parcel]], Awaitable[None]]) -> None:
        """Pass the changed parcels to `commit`, and release the new ones if it succeeds."""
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
        """True if there is something to store."""
        return bool(self._changed)

    def forget(self, erased: Container[Lane]) -> None:
        """Drop the values of these groups from all parcels. The next compaction stores that."""
        for parcel in self._parcels.values():
            if (parcel.notification.rule, parcel.notification.group) in erased:
                parcel.notification = structs.replace(parcel.notification, group=(), witnesses=())
                parcel.had_values = parcel.state != "pending"

    def prune(self) -> list[Parcel]:
        """Drop what is neither pending, nor failed lately, nor unresolved, nor in a history. Returns the rest."""
        kept: list[Parcel] = []
        for parcels in self.by_rule().values():
            finished = dict.fromkeys(parcel.notification.id for parcel in parcels if parcel.state != "pending")
            unresolved = [last.id for last in latest(parcels) if last.occasion is Occasion.FIRING]
            recent = {*[*finished][-HISTORY:], *unresolved[-UNRESOLVED:]}
            kept += [
                parcel
                for parcel in parcels
                if parcel.state == "pending" or self.has_failed_lately(parcel) or parcel.notification.id in recent
            ]
        self._parcels = {parcel.key: parcel for parcel in kept}
        return kept

    def by_rule(self) -> dict[str, list[Parcel]]:
        """The parcels of each rule that exists, the oldest first."""
        parcels = defaultdict(list)
        for parcel in sorted(self._parcels.values(), key=_made_ms):
            if parcel.state != "gathered" and not self._is_obsolete(parcel.notification.rule, parcel.origin):
                parcels[parcel.notification.rule].append(parcel)
        return parcels

    def has_failed_lately(self, parcel: Parcel) -> bool:
        """True for a delivery that was given up within the last day."""
        return parcel.state == "failed" and self._now_ms() < parcel.notification.made_ms + 2 * RETRY_MS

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

    def _put(self, parcel: Parcel) -> None:
        self._parcels[parcel.key] = parcel
        if parcel.destination not in self._pending:
            self._pending[parcel.destination] = {}
            self._senders += process.in_background(self._deliver(parcel.destination))
        waiting = self._pending[parcel.destination].setdefault(parcel.notification.rule, {})
        if parcel.state == "pending":
            waiting[parcel.notification.id] = parcel
        else:
            waiting.pop(parcel.notification.id, None)
            self._untried.discard(parcel.key)
            self._due_s.pop(parcel.key, None)
            self._since_ms.pop(parcel.key, None)

    def _gathered(self, parcel: Parcel) -> Notification:
        """The notification of a new parcel; if many wait, one with a new id that also replaces an untried one."""
        new = parcel.notification
        waiting = self._pending.get(parcel.destination, {}).get(new.rule, {})
        if len(waiting) < (GATHER_MATCHES if new.kind is RuleKind.ANY else GATHER_CHANGES):
            return new
        untried = {
            other.notification.group: other
            for other in waiting.values()
            if other.key in self._untried
            and (other.origin, other.by, other.notification.kind, other.notification.occasion)
            == (parcel.origin, parcel.by, new.kind, new.occasion)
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
        self._since_ms[new.id, parcel.destination] = since_ms
        return new

    def _waits_since_ms(self, parcel: Parcel) -> int:
        return self._since_ms.get(parcel.key, parcel.notification.made_ms)

    def _finish(self, parcel: Parcel) -> None:
        self._changed[parcel.key] = parcel
        self._put(parcel)

    async def _deliver(self, destination: str) -> None:
        """Send the parcels of one destination, one at a time."""
        loop = asyncio.get_running_loop()
        served_s: dict[str, float] = {}
        while not self._is_closed:
            parcel = self._next(destination, served_s)
            wait_s = self._due_s.get(parcel.key, 0.0) - loop.time() if parcel else math.inf
            if parcel and wait_s <= 0:
                served_s[parcel.notification.rule] = loop.time()
                await asyncio.sleep(await self._attempt(parcel))
                continue
            if not parcel:
                served_s.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(wait_s if parcel else None):
                    await self._wake.wait()

    def _next(self, destination: str, served_s: dict[str, float]) -> Parcel | None:
        """Of the first parcels of all lanes, the one that is due first. So a refused one holds up only its own lane.

        Among those that were never refused, the rules take turns; `served_s` has the time of each one's last attempt.
        """
        heads: dict[Lane, Parcel] = {}
        waiting = [parcel for parcels in self._pending[destination].values() for parcel in parcels.values()]
        for parcel in sorted(waiting, key=_made_ms):
            notification = parcel.notification
            if self._is_obsolete(notification.rule, parcel.origin):
                parcel.state = "failed"
                self._put(parcel)
            elif parcel.key not in self._unstored:
                heads.setdefault((notification.rule, notification.group), parcel)

        def rank(parcel: Parcel) -> tuple[float, float, int]:
            turn_s = served_s.get(parcel.notification.rule, -math.inf)
            return self._due_s.get(parcel.key, 0.0), turn_s, self._waits_since_ms(parcel)

        return min(heads.values(), key=rank, default=None)

    async def _attempt(self, parcel: Parcel) -> float:
        """Try to deliver a parcel. Returns the seconds for which its destination must be left alone."""
        self._untried.discard(parcel.key)
        self._sending += 1
        try:
            await self._send(parcel)
        except DeliveryError as error:
            parcel.attempts += 1
            parcel.error = str(error)[:REASON_CHARACTERS]
            is_over = self._now_ms() >= parcel.notification.made_ms + RETRY_MS
            if is_over or parcel.attempts == 1:
                event = "a delivery was given up" if is_over else "a delivery failed, and will be retried"
                log.warning(event, rule=parcel.notification.rule, destination=parcel.destination, reason=parcel.error)
            if is_over:
                parcel.state = "failed"
                self._finish(parcel)
            else:
                backoff_s = min(PAUSE_S * 2 ** min(parcel.attempts - 1, 10), BACKOFF_S)
                self._due_s[parcel.key] = asyncio.get_running_loop().time() + backoff_s
            return min(max(error.retry_after_s or 0.0, PAUSE_S), RETRY_AFTER_S)
        else:
            parcel.state, parcel.attempts, parcel.error = "delivered", parcel.attempts + 1, ""
            self._finish(parcel)
            return 0.0
        finally:
            self._sending -= 1
            self._wake.notify()


def history(parcels: Sequence[Parcel]) -> tuple[Notified, ...]:
    """The last notifications among the parcels of a rule, the newest first."""
    deliveries: dict[Notification, list[Delivery]] = defaultdict(list)
    for parcel in parcels:
        if parcel.state != "gathered":
            deliveries[parcel.notification].append(
                Delivery(
                    destination=parcel.destination, state=parcel.state, attempts=parcel.attempts, error=parcel.error
                )
            )
    newest = [*deliveries][-HISTORY:][::-1]
    return tuple(
        Notified(notification=notification, deliveries=tuple(deliveries[notification])) for notification in newest
    )


def latest(parcels: Iterable[Parcel]) -> list[Notification]:
    """The last notification of each group of a threshold or absence, unless it was given up. The oldest are first."""
    last = {
        parcel.notification.group: parcel
        for parcel in parcels
        if parcel.notification.kind is not RuleKind.ANY and not parcel.had_values
    }
    return [parcel.notification for parcel in sorted(last.values(), key=_made_ms) if parcel.state != "failed"]


def _made_ms(parcel: Parcel) -> int:
    return parcel.notification.made_ms
