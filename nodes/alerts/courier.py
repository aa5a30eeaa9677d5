"""Turns deliveries into one request to their destination, with the rule and the lines as they are at that time."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator, Sequence

import structlog
from msgspec.structs import replace

from common.alerts.rules import Rule
from common.client.log import LogClient
from common.config import NotifySettings
from common.errors import DeliveryError, FailureScope, UnavailableError
from common.protocol.messages import FindErased, FoundErased
from common.topics import Topics, is_within
from nodes.alerts.deliveries import StoredDelivery
from nodes.alerts.destinations import DeliveryLimits, Destinations, NotificationContent, missing_destination
from nodes.alerts.store import AlertStore

log = structlog.get_logger()

DEFECT = "internal error; see the log of the messages node"
NOTIFICATIONS_WITH_LINES = 10  # lines are read for only this many notifications of a summary
LINES_TIMEOUT_S = 5.0  # after this time, a notification whose lines cannot be read is sent without them
LINES_RETRY_S = 0.5


class Courier:
    """Makes single attempts; the queues decide what is sent when."""

    def __init__(
        self, store: AlertStore, client: LogClient, destinations: Destinations, now_ms: Callable[[], int]
    ) -> None:
        self._store = store
        self._client = client
        self._destinations = destinations
        self._now_ms = now_ms

    def limits(self, destination: str) -> DeliveryLimits:
        return self._destinations.limits(destination)

    def settings(self, destination: str) -> NotifySettings | None:
        return self._destinations.settings(destination)

    def revision(self, destination: str) -> object:
        return self._destinations.revision(destination)

    def find_rule(self, delivery: StoredDelivery) -> Rule | None:
        return delivery.earlier or self._store.last_rule(delivery.notification.rule, delivery.origin)

    def rule(self, delivery: StoredDelivery) -> Rule:
        """The rule with which a delivery is sent; raises DeliveryError."""
        rule = self.find_rule(delivery)
        if not rule:
            raise DeliveryError("its rule has not reached this host yet")
        return rule

    def is_routed(self, delivery: StoredDelivery) -> bool:
        """True if its rule still exists and names its destination."""
        entry = self._store.entry(delivery.notification.rule, delivery.origin)
        return bool(entry and entry.rule and delivery.destination in entry.rule.notify)

    def is_muted(self, delivery: StoredDelivery) -> bool:
        entry = self._store.entry(delivery.notification.rule, delivery.origin)
        if not (entry and entry.rule):
            return False
        mute = self._store.mutes.of(entry).get(delivery.notification.group) if delivery.by == entry.rule.by else None
        return self._now_ms() < max(entry.muted_until_ms, mute.until_ms if mute else 0)

    def fitting(self, deliveries: Sequence[StoredDelivery]) -> int:
        """How many of the first deliveries fit into one request; raises DeliveryError."""
        if len(deliveries) == 1:
            return 1
        with self._attempt(destination := deliveries[0].destination):
            return self._destinations.fitting(destination, [*map(self._content, deliveries)])

    async def send(self, deliveries: Sequence[StoredDelivery]) -> str:
        """Send deliveries of one rule in one request. Returns the destination's warning; raises DeliveryError."""
        with self._attempt(destination := deliveries[0].destination):
            contents = [*map(self._content, deliveries)]
            if contents[0].notification.is_digest:  # It is never part of a summary.
                return await self._destinations.send(destination, await self._checked_digest(contents[0]))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LINES_TIMEOUT_S):
                    for index, content in enumerate(contents[:NOTIFICATIONS_WITH_LINES]):
                        contents[index] = await self._with_lines(content)
            return await self._destinations.send(destination, *contents)

    @contextlib.contextmanager
    def _attempt(self, destination: str) -> Iterator[None]:
        if destination not in self._destinations.names:
            raise DeliveryError(missing_destination(destination))
        try:
            yield
        except DeliveryError:
            raise
        except Exception as error:  # a defect with one notification must not end the queue of its destination
            log.exception("a delivery has crashed", destination=destination)
            raise DeliveryError(DEFECT, scope=FailureScope.UNKNOWN) from error

    def _content(self, delivery: StoredDelivery) -> NotificationContent:
        rule = replace(self.rule(delivery), by=delivery.by, topics=delivery.notification.topics)
        return NotificationContent(
            delivery.notification,
            rule,
            label_sets=delivery.label_sets,
            delivered_to=delivery.delivered_to,
            alert_key=delivery.alert_key,
            waited_ms=self._now_ms() - delivery.notification.made_ms if delivery.state == "pending" else 0,
        )

    def _topics(self, content: NotificationContent) -> Topics:
        """The destinations are those of the current rule, so they get texts only from its topics."""
        entry = self._store.rules.get(content.notification.rule)
        return (entry.rule if entry and entry.rule else content.rule).topics

    async def _checked_digest(self, content: NotificationContent) -> NotificationContent:
        """A digest without the rows that may have been erased. A new evaluator sends before it looks for erasures."""
        digest = content.notification
        withheld = tuple(source for _, source in digest.text_sources)
        if is_within(digest.topics, self._topics(content)):
            try:
                async with asyncio.timeout(LINES_TIMEOUT_S):
                    withheld = await self._erased(withheld)
            except TimeoutError as error:  # A digest is not urgent, and is of no use without its rows.
                raise DeliveryError("the digest waits until the log can be read", scope=FailureScope.MESSAGE) from error
        return content._replace(notification=digest.without_texts(withheld))

    async def _erased(self, message_ids: tuple[str, ...]) -> tuple[str, ...]:
        while True:
            with contextlib.suppress(UnavailableError):
                return (await self._client.ask(FindErased(ids=message_ids), FoundErased)).ids
            await asyncio.sleep(LINES_RETRY_S)

    async def _with_lines(self, content: NotificationContent) -> NotificationContent:
        topics = self._topics(content)
        while True:
            with contextlib.suppress(UnavailableError):
                return content._replace(lines=await self._client.messages(content.notification.ids, topics))
            await asyncio.sleep(LINES_RETRY_S)
