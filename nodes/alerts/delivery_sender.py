"""Sends pending alert deliveries to their destination, one attempt at a time.

A stored delivery has only ids and counts. Just before each attempt, this module looks up the current rule and reads the
matching log lines, so that erased lines are left out. `delivery_queue.py` decides what to send and when to retry.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterator, Sequence

import structlog
from msgspec.structs import replace

from common import ids
from common.alerts.destinations import error_links, unit_failure_text
from common.alerts.group_mutes import muted_until_ms
from common.alerts.notifications import Occasion
from common.alerts.rules import Rule, RuleKind
from common.client.log_client import LogClient
from common.client.replicated_objects import CompactedTopic, ObjectTable
from common.config import NotifySettings
from common.error_tracking.error_notes import ERROR_NOTES, NoteIndex, notes_in
from common.errors import CostlyQueryError, DeliveryError, FailureScope, QueryError, UnavailableError
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import FindErased, FoundErased, Page, Read
from common.query.protocol.search import encoded_search
from common.query.syntax.parser import parse
from common.topics import Topics, is_within
from nodes.alerts.delivery_ledger import Ledger
from nodes.alerts.delivery_record import StoredDelivery
from nodes.alerts.destinations import DeliveryLimits, Destinations, NotificationContent, missing_destination
from nodes.alerts.store import AlertStore

log = structlog.get_logger()

DEFECT = "internal error; see the log of the messages node"
NOTIFICATIONS_WITH_LINES = 10  # lines are read for only this many notifications of a summary
LINES_TIMEOUT_S = 5.0  # after this time, a notification whose lines cannot be read is sent without them
LINES_RETRY_S = 0.5
UNIT_LINES = 1_000  # With more lines than this around its failure, a unit is only said to have failed.


class DeliverySender:
    """Builds the content of deliveries and makes single attempts to send them. The queues decide what is sent when."""

    def __init__(
        self,
        store: AlertStore,
        client: LogClient,
        destinations: Destinations,
        ledger: Ledger,
        now_ms: Callable[[], int],
    ) -> None:
        self._store = store
        self._client = client
        self._destinations = destinations
        self._ledger = ledger
        self._now_ms = now_ms

    def limits(self, destination: str) -> DeliveryLimits:
        return self._destinations.limits(destination)

    def settings(self, destination: str) -> NotifySettings | None:
        return self._destinations.settings(destination)

    def revision(self, destination: str) -> object:
        return self._destinations.revision(destination)

    async def connection_error(self, destination: str) -> str:
        """Connect to a destination without sending anything. Return why that fails, or ""."""
        return await self._destinations.connection_error(destination)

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
        """Check whether a delivery's rule, or its group within the rule, is muted now."""
        entry = self._store.entry(delivery.notification.rule, delivery.origin)

        # The rule was removed, and its mutes with it.
        if not (entry and entry.rule):
            return False

        # Mutes of groups apply only if the rule's `by` is still that of the delivery, or has only got further fields.
        mutes = self._store.mutes.of(entry) if entry.rule.subdivides(delivery.by) else {}
        return self._now_ms() < max(entry.muted_until_ms, muted_until_ms(mutes, delivery.notification.group))

    def fitting(self, deliveries: Sequence[StoredDelivery]) -> int:
        """Return how many of the first deliveries fit into one request. Raises DeliveryError."""
        if len(deliveries) == 1:
            return 1
        with self._attempt(destination := deliveries[0].destination):
            return self._destinations.fitting(destination, [*map(self._content, deliveries)])

    async def send(self, deliveries: Sequence[StoredDelivery]) -> str:
        """Send deliveries of one rule in one request, and return the destination's warning or "".

        The log lines of the first notifications are included, as far as they can be read within LINES_TIMEOUT_S. Raises
        DeliveryError if the attempt fails.
        """
        with self._attempt(destination := deliveries[0].destination):
            contents = [*map(self._content, deliveries)]
            if contents[0].notification.is_digest:  # It is never part of a summary.
                return await self._destinations.send(destination, await self._checked_digest(contents[0]))

            # Add the lines first, and then further context for people. After the timeout, send what has been added so
            # far.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LINES_TIMEOUT_S):
                    for index, content in enumerate(contents[:NOTIFICATIONS_WITH_LINES]):
                        contents[index] = await self._with_lines(content)
                    contents = await self._with_notes(contents)
                    if self.limits(destination).is_for_people:
                        for index, content in enumerate(contents[:NOTIFICATIONS_WITH_LINES]):
                            contents[index] = await self._with_history(content, deliveries[index])
            return await self._destinations.send(destination, *contents)

    @contextlib.contextmanager
    def _attempt(self, destination: str) -> Iterator[None]:
        """Guard an attempt: check that the destination is configured, and turn any crash into a DeliveryError."""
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
        """Combine a stored delivery with its rule into what a destination renders. It has no log lines yet."""
        # The rule may have been edited since, but the group and the links need the `by` and the topics of that time.
        rule = replace(self.rule(delivery), by=delivery.by, topics=delivery.notification.topics)
        return NotificationContent(
            delivery.notification,
            rule,
            label_sets=delivery.label_sets,
            delivered_to=delivery.delivered_to,
            alert_key=delivery.alert_key,
            # A delivery that is not pending is the repeat of an open alert, which has not been kept waiting.
            waited_ms=self._now_ms() - delivery.notification.made_ms if delivery.state == "pending" else 0,
        )

    def _topics(self, content: NotificationContent) -> Topics:
        """Return the topics whose texts may be sent. They are the current rule's, because the destinations are too."""
        entry = self._store.rules.get(content.notification.rule)
        return (entry.rule if entry and entry.rule else content.rule).topics

    async def _checked_digest(self, content: NotificationContent) -> NotificationContent:
        """Return a daily digest without the rows whose messages were erased, or that the rule may no longer read.

        Each row quotes one message, whose id is in `text_sources`. This is checked here because a new evaluator sends
        before it has looked for erasures.
        """
        digest = content.notification

        # Withhold all rows, unless the rule may still read the digest's topics. Then withhold only the erased ones.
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
        """Add the notification's log lines to its content. Retries until the log answers; the caller sets a timeout."""
        topics = self._topics(content)
        while True:
            with contextlib.suppress(UnavailableError):
                return content._replace(lines=await self._client.messages(content.notification.ids, topics))
            await asyncio.sleep(LINES_RETRY_S)

    async def _with_notes(self, contents: list[NotificationContent]) -> list[NotificationContent]:
        """Add the notes on the errors that the notifications are about, unless they cannot be read.

        They are read for each attempt, so that a deleted note is not sent. An error is known by one of the lines, so
        its note is in a topic that the rule may read.
        """
        errors = [error_links.named_error(content) for content in contents]
        if not any(errors):
            return contents
        table = ObjectTable(ERROR_NOTES)
        try:
            await CompactedTopic(ERROR_NOTES.topic, self._client, self._now_ms).read(table.add)
        except UnavailableError:
            return contents
        index = NoteIndex(notes_in(table.entries.values(), None))
        return [
            content._replace(error_notes=index.find(error.kind, [(error.scope, error.key)])) if error else content
            for content, error in zip(contents, errors, strict=True)
        ]

    async def _with_history(self, content: NotificationContent, delivery: StoredDelivery) -> NotificationContent:
        """Add context for human readers: systemd's lines around a unit's failure, or the alert that is resolved."""
        notification = content.notification
        if unit_failure_text.is_about_systemd_unit(notification) and content.lines:
            return content._replace(unit_lines=await self._unit_lines(content.lines[0], self._topics(content)))

        # A resolution reminds people of what had fired, by repeating that notification with its lines. Texts that quote
        # messages are left out of it, because those may have been erased since.
        is_end_of_burst = notification.occasion is Occasion.RESOLVED and notification.kind is not RuleKind.ABSENT
        if is_end_of_burst and (firing := self._ledger.announcement(delivery)):
            firing = firing.without_texts({source for _, source in firing.text_sources})
            return content._replace(announced=await self._with_lines(NotificationContent(firing, content.rule)))
        return content

    async def _unit_lines(self, failure: Message, topics: Topics) -> list[Message]:
        """Return all of systemd's lines about a unit around the time of its failure.

        Return [] if they cannot all be read, because an incomplete list might hide a restart.
        """
        failed_ms = ids.time_ms(failure.id)
        after = ids.first_id(max(failed_ms - 1_000 * unit_failure_text.BEFORE_S, 0))
        before = ids.first_id(failed_ms + 1_000 * unit_failure_text.AFTER_S)

        # Read page by page. Only reaching the last page returns the lines; too many of them, or an error, gives [].
        lines: list[Message] = []
        with contextlib.suppress(UnavailableError, CostlyQueryError, QueryError):
            search = encoded_search(parse(unit_failure_text.query_of(failure)))
            while len(lines) < UNIT_LINES:
                request = Read(after=after, before=before, limit=UNIT_LINES, search=search, topics=topics)
                page = await self._client.ask(request, Page)
                lines += page.entries
                if not page.next:
                    return lines
                after = page.next
        return []
