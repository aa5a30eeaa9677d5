"""Routes the evaluator's notifications to the queues of their destinations, and stores them with the rules' progress.

Each notification becomes one *delivery* for each destination of its rule. A *commit* writes the changed deliveries and
the progress to the internal topic of alerts. Commits run in the background, so neither evaluating nor sending stops
while the log cannot be written. A rule's `origin` tells it from an earlier rule of the same name. A *sign-off* ends a
firing group at a destination that the rule no longer names.
"""

import asyncio
import contextlib
import secrets
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

import structlog
from msgspec.structs import replace

from common.alerts.evaluator_protocol import RuleReport
from common.alerts.notifications import Notification, Occasion
from common.alerts.rules import Rule, RuleKind, pager_refusal
from common.client.log_client import LogClient, loop_time
from common.errors import UnavailableError
from common.flow_control.backoff import Backoff
from common.protocol.requests_and_replies import REASON_CHARACTERS
from common.runtime import process_setup
from nodes.alerts.delivery_ledger import GroupKey, Ledger
from nodes.alerts.delivery_queue import DeliveryQueue
from nodes.alerts.delivery_record import StoredDelivery, Subject
from nodes.alerts.delivery_report import history, with_deliveries
from nodes.alerts.delivery_sender import DeliverySender
from nodes.alerts.destinations import Destinations, missing_destination
from nodes.alerts.forgetting_erased_values import RuleGroup
from nodes.alerts.migrations.stored_deliveries import upgrade_delivery
from nodes.alerts.network_side import NetworkSide
from nodes.alerts.split_review import SplitReview
from nodes.alerts.store import AlertStore, RuleProgress

log = structlog.get_logger()

STOP_S = 2.0  # limit on finishing the requests under way, and on storing their results
WRITE_BACKOFF = Backoff(0.25, 8.0)  # after a commit that has failed
PROBLEM_S = 5.0  # commits that fail for this long are reported
RECONCILE_S = 15.0  # The time between two comparisons of what the destinations were told with the states of the groups.


class Outbox:
    """The notifications of all rules, for one term of an evaluator.

    Attributes:
        problem: why commits keep failing; "" if they do not.
    """

    def __init__(
        self,
        store: AlertStore,
        client: LogClient,
        destinations: Destinations,
        now_ms: Callable[[], int],
        side: NetworkSide | None = None,
    ) -> None:
        self.problem = ""
        self._store = store
        self._client = client
        self._side = side or NetworkSide()
        self._destinations = destinations
        self._now_ms = now_ms
        self._elected_ms = now_ms()
        self._ledger = Ledger()
        self._sender = DeliverySender(store, client, destinations, self._ledger, now_ms)
        self._queues: dict[str, DeliveryQueue] = {}
        self._queue_tasks: list[asyncio.Task[None]] = []
        self._writer: asyncio.Task[None] | None = None
        self._reading = asyncio.Lock()
        self._progress: dict[tuple[str, str], RuleProgress] = {}  # for the next commit, by name and origin
        self._inherited: list[StoredDelivery] = []
        self._open_at_restart: set[Subject] = set()  # the inherited alerts that this outbox has not ended yet
        self._routed_versions: set[str] = set()  # of the rules, when the deliveries were last routed
        self._must_compact = False
        self._reconcile_s = loop_time() + RECONCILE_S

    def inherit(self, previous: "Outbox") -> None:
        """Start with what a closed outbox knew. The topic may lack that, as after a restore."""
        self._inherited = [*previous._inherited, *previous._ledger.deliveries()]
        still_open = (subject for subject, latest in previous._ledger.latest.items() if latest.is_firing)
        self._open_at_restart = previous._open_at_restart.union(still_open)

    async def read(self) -> None:
        """Read the internal topic of alerts, and take over other evaluators' deliveries and users' edits of rules.

        Raises UnavailableError.
        """
        async with self._reading:
            stored = await self._store.read()
        for delivery in stored:
            rule = self._store.last_rule(delivery.notification.rule, delivery.origin)
            upgrade_delivery(delivery, rule, is_for_pager=self._destinations.limits(delivery.destination).is_pager)

        # After the evaluation has restarted, the previous outbox may know deliveries that the topic lacks, as after a
        # restore. A compaction writes them all back.
        inherited, self._inherited = self._inherited, []
        self._must_compact |= bool(inherited)
        for delivery in self._ledger.adopt([*stored, *inherited]):
            self._queue(delivery.destination).adopt(delivery)

        # Put off repeating the groups' states to destinations, so that the rules can first correct what was just
        # merged.
        if stored:
            self._reconcile_s = loop_time() + RECONCILE_S

        # If there are new deliveries or a rule has changed, check that each pending one goes to its rule's
        # destinations.
        versions = {entry.version for entry in self._store.rules.values()}
        if stored or inherited or versions != self._routed_versions:
            self._routed_versions = versions
            self._follow_rules()

    def firing(self, name: str) -> Mapping[GroupKey, Notification]:
        """The last notification of each firing group of a rule. It changes with `add` and `unwatch`."""
        return self._ledger.firing[name]

    def knows(self, notification_id: str) -> bool:
        """True for a notification that is pending, recent, or the state of a group."""
        return self._ledger.knows(notification_id)

    def add(self, notification: Notification, origin: str, rule: Rule, *, is_earlier: bool = False) -> None:
        """Queue a notification for each destination of its rule, unless it is a repeat.

        `origin` identifies the rule among those that have had its name. `is_earlier` means that `rule` has been edited
        since, so the deliveries keep a copy of it for their wording.
        """
        notification = replace(notification.found_by(rule.query), missing_nodes=self._client.missing_nodes())

        # The draft has no destination yet. It goes to those of the rule's latest version, even if `rule` is an earlier
        # one.
        draft = StoredDelivery(notification=notification, origin=origin, destination="", by=rule.by)
        draft.earlier = rule if is_earlier else None
        draft.may_lack_matches = (
            notification.kind is RuleKind.ABSENT and draft.is_firing and self._side.may_lack_matches
        )
        notify = (self._store.last_rule(rule.name, origin) or rule).notify

        # A known id is a repeat, as after a takeover. It is sent only if it says that the group fires or has ended, and
        # receivers believe the opposite. It then needs a new id, or they would drop it as a duplicate.
        if self.knows(notification.id):
            was_firing = (rule.by, notification.group) in self.firing(rule.name)
            if not draft.is_state or draft.is_firing == was_firing:
                return
            draft.notification = replace(notification, id=secrets.token_hex(16))

        # A restored rule makes its old notifications again, also those that the ledger has forgotten. A receiver may
        # remember their ids, so none of them can end an alert that was opened since.
        if not draft.is_firing and draft.subject in self._open_at_restart:
            self._open_at_restart.remove(draft.subject)
            draft.notification = replace(notification, id=secrets.token_hex(16))

        # If the group still fires under another type of rule, as after an edit from a threshold to an absence, end that
        # alert first. Pagers keep it under another key, so the new one would not replace it.
        last = self.firing(rule.name).get((rule.by, notification.group))
        if last and last.kind is not notification.kind:
            self.unwatch(rule.name, [(rule.by, notification.group)])
        self._enqueue(draft, notify)

    def unwatch(self, name: str, groups: Iterable[GroupKey]) -> None:
        """Close the alerts of those of a rule's `groups` that fire, by telling receivers that they are not watched now.

        Each group is given by the rule's `by` fields and its values. If the rule is no longer known, only the
        destination of the group's last delivery is told.
        """
        for by, group in [key for key in groups if key in self.firing(name)]:
            latest = self._ledger.latest[Subject(name, by, group)]
            rule = self._store.last_rule(name, latest.origin)
            self._enqueue(self._unwatched_delivery(latest), rule.notify if rule else (latest.destination,))

    def forget(self, erased: Collection[RuleGroup]) -> None:
        """End the alerts of groups whose messages were erased, and drop their values here and from the topic.

        `erased` has pairs of a rule's name and a group.
        """
        if not erased:
            return

        # First queue the ends, also for destinations that the rule no longer names (`_sign_off`). That must happen
        # while the values are known, because Alertmanager needs them to close an alert.
        for name in {name for name, _ in erased}:
            self.unwatch(name, [(by, group) for by, group in self.firing(name) if (name, group) in erased])
        self._sign_off()
        for queue in self._queues.values():
            queue.keep_labels(erased)

        # Then remove the values. The queues are indexed by them, and only a compaction removes them from the topic.
        self._ledger.forget(erased)
        self._store.erased.update(erased)
        for queue in self._queues.values():
            queue.regroup()
        self._must_compact = True

    def forget_texts(self, erased: Collection[str]) -> None:
        """Drop the computed texts that quote these messages, here and from the topic."""
        for delivery in self._ledger.deliveries():
            if delivery.notification.text_sources:
                delivery.notification = delivery.notification.without_texts(erased)
        self._must_compact = True

    def save(self, progress: Sequence[RuleProgress]) -> None:
        """End a round: start a background commit of this progress and of all deliveries that have changed.

        Every RECONCILE_S, it also repeats the states of groups for destinations that may not know them.
        """
        self._store.advance(progress)
        self._progress |= {(stored.name, stored.origin): stored for stored in progress}
        if loop_time() >= self._reconcile_s:
            self._reconcile_s = loop_time() + RECONCILE_S
            self._reconcile()
            self._sign_off()

        # At most one task writes at a time. One that is still running picks up the new progress by itself.
        if self._writer and self._writer.done():
            writer, self._writer = self._writer, None
            writer.result()  # raises if it has crashed, which restarts the evaluation
        if not self._writer and (self._progress or self._ledger.changed or self._needs_compaction):
            self._writer = asyncio.create_task(self._write())

    def report(self, report: RuleReport, *, has_history: bool) -> RuleReport:
        """Complete the report of a rule with its deliveries and the errors of its destinations.

        A report has room for one error, so the most serious one wins: that of the evaluation, of the configuration, of
        a pending or failed delivery, and last a warning.
        """
        entry = self._store.rules.get(report.name)
        if not entry or not entry.rule:
            return report
        rule = entry.rule

        # Leave out those of a removed rule of the same name (another `origin`), and sign-offs, which only close an
        # alert at a single destination.
        deliveries = [
            delivery
            for delivery in self._ledger.of_rule(rule.name)
            if delivery.origin == entry.origin and not delivery.is_sign_off
        ]
        if not report.error:
            report = replace(report, error=self._config_error(rule))
        report = with_deliveries(report, deliveries, rule.topics, self._now_ms())
        if not report.error:
            report = replace(report, error=self._warning(rule, deliveries))
        if has_history:
            report = replace(report, history=history(deliveries))
        return report

    async def close(self, *, saves: bool) -> None:
        """Stop sending. If `saves` is set, wait briefly for running requests and store which deliveries are done.

        That keeps the next evaluator from repeating them.
        """
        tasks = [*self._queue_tasks, *filter(None, [self._writer])]
        for queue in self._queues.values():
            queue.close()
        try:
            if saves and tasks:
                await asyncio.wait(tasks, timeout=STOP_S)
        finally:
            for task in (*tasks, *self._queue_tasks):
                task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        if saves:
            with contextlib.suppress(UnavailableError, TimeoutError):
                async with asyncio.timeout(STOP_S):
                    await self._commit()

    def _config_error(self, rule: Rule) -> str:
        """Return the error to show if the configuration is invalid or a rule's destination is unusable, or ""."""
        if error := self._destinations.config_error:
            return error
        for name in rule.notify:
            if name not in self._destinations.names:
                return missing_destination(name)
            if rule.changes_at and self._destinations.limits(name).is_pager:
                return pager_refusal(name)
        return ""

    def _warning(self, rule: Rule, deliveries: Sequence[StoredDelivery]) -> str:
        """Return the first warning of a rule's destinations, or "": a failed re-send, or refused recipients."""
        # In an accepted delivery, `error` is a warning. The last delivery of each destination overwrites the others.
        warnings = {delivery.destination: delivery.error for delivery in deliveries if delivery.state == "delivered"}
        for name, queue in self._queues.items():
            if resend_error := queue.resending.errors.get(rule.name):
                warnings[name] = resend_error
        for name in rule.notify:
            if warnings.get(name):
                return f"{name}: {warnings[name]}"[:REASON_CHARACTERS]
        return ""

    def _queue(self, destination: str) -> DeliveryQueue:
        """Return the queue of a destination, and create and start it on first use."""
        if destination not in self._queues:
            review = SplitReview(destination, self._side, self._client, self._ledger, self._sender, now_ms=self._now_ms)
            self._queues[destination] = DeliveryQueue(
                destination, self._ledger, self._sender, self._now_ms, self._elected_ms, review=review
            )
            self._queue_tasks += process_setup.in_background(self._queues[destination].run())
        return self._queues[destination]

    def _enqueue(self, template: StoredDelivery, destinations: tuple[str, ...]) -> None:
        """Queue a copy of a delivery for each of the `destinations`.

        The copies share the next number in the order of notifications. They also remember all these destinations in
        `routed`, which later shows whether an edit of the rule has added one. Both are set on `template` itself too.
        """
        template.sequence = self._ledger.next_sequence()
        template.routed = destinations
        for destination in destinations:
            self._queue(destination).add(template.copy_for(destination))

    def _follow_rules(self) -> None:
        """Apply edits and removals of rules to the deliveries.

        The alerts of a removed rule are closed, and pending deliveries move to the destinations that their rule names
        now. An `origin` identifies a rule among those that have had the same name.
        """
        removed = self._removed_origins()
        for subject, latest in list(self._ledger.latest.items()):
            if latest.origin in removed and not latest.had_values:  # an erased group's alert is closed already
                self.unwatch(subject.rule, [(subject.by, subject.group)])

        # Then go through the pending deliveries, from the oldest to the newest.
        pending = [delivery for delivery in self._ledger.deliveries() if delivery.state == "pending"]
        for delivery in sorted(pending, key=lambda delivery: delivery.sequence):
            rule = self._store.last_rule(delivery.notification.rule, delivery.origin)
            if delivery.origin in removed:
                # A removed rule sends only the ends of its groups. Each keeps a copy of the rule, because compaction
                # drops the rule's entries.
                delivery.earlier = delivery.earlier or rule
                if delivery.is_firing or not delivery.earlier:
                    self._queue(delivery.destination).drop(delivery)
            elif rule and delivery.is_sign_off:
                # A sign-off closes an alert at a destination that was removed from the rule. It is needless if the rule
                # names that again, unless it closes a one-off event at a pager (`is_expiry`).
                if delivery.destination in rule.notify and not delivery.is_expiry:
                    self._queue(delivery.destination).drop(delivery)
            elif rule:
                self._reroute(delivery, rule.notify)

    def _reroute(self, delivery: StoredDelivery, notify: tuple[str, ...]) -> None:
        """Copy a pending delivery to its rule's new destinations, and drop it if its own destination was removed."""
        # `routed` has the destinations that the rule named when this delivery was last routed.
        added = [destination for destination in notify if destination not in delivery.routed]
        delivery.routed = notify

        # Queue a copy for each new destination, unless it has one already. The state "gathered" also marks a dropped
        # one.
        for copy in map(delivery.copy_for, added):
            known = self._ledger.find(copy)
            if known and known.state != "gathered":
                continue
            if known:  # it was dropped there earlier; a finished delivery stays finished, so it needs a new id
                copy.notification = replace(copy.notification, id=secrets.token_hex(16))
            self._ledger.record(copy)
            self._queue(copy.destination).adopt(copy)
        if delivery.destination not in notify:
            self._queue(delivery.destination).drop(delivery)

    def _reconcile(self) -> None:
        """Send the latest state of each group (firing or ended) again to the destinations that may not know it.

        That is so for a destination that was just added to the rule, one whose delivery was given up, and one that two
        evaluators have told different things.
        """
        for subject, latest in list(self._ledger.latest.items()):
            if latest.had_values and latest.is_firing:
                continue  # its values were erased, so it must not be announced any more
            entry = self._store.entry(subject.rule, latest.origin)
            notify = entry.rule.notify if entry and entry.rule else ()
            for destination in notify:
                # Unless something about the group is queued anyway, repeat the notification. It gets a new id, or it
                # would count as a duplicate.
                if not (self._ledger.is_informed(destination, subject) or self._queue(destination).has(subject)):
                    repeated = replace(latest.notification, id=secrets.token_hex(16))
                    draft = replace(latest, notification=repeated, routed=notify, sequence=self._ledger.next_sequence())
                    self._queue(destination).add(draft.copy_for(destination))

    def _sign_off(self) -> None:
        """Close the alerts that are still open at a destination which their rule no longer names.

        If a user replaces `pager` by `chat` while a group fires, the pager would otherwise never hear of its end. The
        delivery that tells it is a *sign-off*: it goes only to that destination, and does not change the group's own
        state.
        """
        for destination in self._destinations.names:
            for subject, told in list(self._ledger.told.get(destination, {}).items()):
                # `told` is the last delivery about this group that the destination has accepted.
                rule = self._store.last_rule(subject.rule, told.origin) if told.is_firing else None
                if rule and destination not in rule.notify and not self._queue(destination).has(subject):
                    ending = replace(
                        self._unwatched_delivery(told), is_sign_off=True, sequence=self._ledger.next_sequence()
                    )
                    ending.earlier = rule  # the rule may be removed before this is sent
                    self._queue(destination).add(ending)

    def _unwatched_delivery(self, firing: StoredDelivery) -> StoredDelivery:
        """Build the delivery which says that the group of a firing delivery is no longer watched.

        It closes the alert at the same destination. It keeps the alert's group and start, but reports no matches.
        """
        now_ms = self._now_ms()
        ending = replace(firing.notification, id=secrets.token_hex(16), occasion=Occasion.UNWATCHED, missing_nodes=())
        ending = replace(ending, made_ms=now_ms, to_ms=max(now_ms, ending.to_ms), count=0, ids=(), values=())
        return replace(firing.copy_for(firing.destination), notification=ending)

    def _removed_origins(self) -> set[str]:
        rules = {(delivery.notification.rule, delivery.origin) for delivery in self._ledger.deliveries()}
        return {origin for name, origin in rules if self._store.is_obsolete(name, origin)}

    @property
    def _needs_compaction(self) -> bool:
        return self._must_compact or self._store.needs_compaction

    async def _write(self) -> None:
        """Commit until no progress is left to store, and compact the topic if that is due.

        Failures are retried with back-off. If they last for PROBLEM_S, they are reported in `problem`.
        """
        began_s = loop_time()
        pauses = WRITE_BACKOFF.pauses()
        while True:
            try:
                await self._commit()
                if self._needs_compaction:
                    await self._compact()
            except UnavailableError as error:
                if loop_time() - began_s >= PROBLEM_S:
                    if not self.problem:
                        log.warning("notifications cannot be stored, and are sent all the same", reason=str(error))
                    self.problem = str(error)
                    # Drop old deliveries, so that memory stays bounded while nothing can be stored. That also drops
                    # changes which were never written, so the topic must be rewritten in full afterwards.
                    self._must_compact = True
                    self._ledger.prune(self._removed_origins(), self._now_ms())
                await asyncio.sleep(next(pauses))
            else:
                self.problem = ""
                if not self._progress:  # else a round has added more during the commit
                    return
                began_s = loop_time()

    async def _commit(self) -> None:
        """Store the pending progress and the changed deliveries, and release those for sending.

        If that fails, both are kept for the next attempt.
        """
        progress, self._progress = self._progress, {}
        changed, self._ledger.changed = self._ledger.changed, {}
        try:
            if progress or changed:
                await self._store.commit([*progress.values()], [*changed.values()])
        except BaseException:
            # Put them back. What was added during the attempt is newer, and wins.
            self._progress, self._ledger.changed = progress | self._progress, changed | self._ledger.changed
            raise
        for delivery in changed.values():
            self._queues[delivery.destination].release(delivery)

    async def _compact(self) -> None:
        """Rewrite the topic with only the deliveries that are still needed."""
        await self.read()
        self._ledger.prune(self._removed_origins(), self._now_ms())
        was_forced, self._must_compact = self._must_compact, False
        try:
            await self._store.compact(self._ledger.deliveries())
        except UnavailableError:
            self._must_compact |= was_forced
            raise
