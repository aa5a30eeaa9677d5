"""Evaluates the rules for as long as this node is elected.

One task repeats a round: wait for the log to change, read the topic, match the new records, make the notifications that
are due, and commit. A rule's position and state change together, with no `await` between, and a commit has both of them
and all notifications made so far. So whichever commit a successor starts from, it misses no match.

A rule goes through its entries in order, each up to the position at which the next one changed what is watched.
"""

import asyncio
import contextlib
from collections.abc import Callable, Sequence

import msgspec
import structlog
from msgspec.structs import replace

from common import process
from common.batches import batched
from common.client.log import LogClient
from common.errors import CostlyQueryError, UnavailableError
from common.protocol.alert_rules import Rule, RuleEntry
from common.protocol.alerts import WATCHES, Match, Matched, RuleReport, Watched
from common.protocol.content import Message
from common.protocol.messages import LIST_BYTES, REASON_CHARACTERS, TAIL_S
from common.protocol.notifications import Occasion
from nodes.alerts import conditions
from nodes.alerts.active_rule import CHANGE_ATTEMPTS, ActiveRule
from nodes.alerts.arrivals import RATE_S, Arrivals
from nodes.alerts.destinations import DeliveryError, Destinations, NotificationContent
from nodes.alerts.erased_groups import erased_groups
from nodes.alerts.outbox import Outbox, history, latest
from nodes.alerts.recount import count_windows, with_lines
from nodes.alerts.store import AlertStore, RuleProgress, StoredDelivery

log = structlog.get_logger()

NO_RULES_S = 0.5  # between two looks at a growing log while there are no rules
ROUND_S = (0.1, 0.5)  # shortest and longest pause between two rounds while records trickle in
REST_FACTOR = 9  # while records arrive fast, it rests this many times as long as its Match took ...
LONGEST_REST_S = 8.0
PACED_LAG_MS = 180_000  # ... unless a rule is this far behind
NOTIFY_MS = 1_000  # least time between two occasions on which a rule makes notifications
RECOUNT_WAIT_S = 0.2  # a round waits this long for recounts, and then goes on without their rules
RECOUNT_PAUSE_MS = 20_000  # between two recounts of a rule that is behind, so that each covers many windows
CHECKPOINT_MS = 60_000  # least time between two commits of positions that have led to no notification
ERASED_S = 5.0  # least time between two looks for groups whose messages were erased
LINE_ATTEMPTS = 3  # after so many attempts, a notification whose lines cannot be read is sent without them
DEFECT = "internal error; see the log of the messages node"
UNWATCHED = "it has too many groups to notice the absence of each; divide them among rules, such as with host=web-*"
STOP_S = 2.0  # limit on finishing the deliveries under way, and on storing their results


class RuleEvaluator:
    """One term of a node as the evaluator. It starts from what the topic has, and keeps nothing after `close`."""

    def __init__(self, client: LogClient, destinations: Destinations, now_ms: Callable[[], int]) -> None:
        self._client = client
        self._destinations = destinations
        self._now_ms = now_ms
        self._store = AlertStore(client, now_ms)
        self._outbox = Outbox(self._send, self._store.is_obsolete, now_ms)
        self._arrivals = Arrivals(client)
        self._rules: dict[str, ActiveRule] = {}
        self._is_topic_read = False
        self._recounting = asyncio.Lock()
        self._version = ""  # of this round
        self._rest_s = 0.0
        self._checkpoint_ms = self._notified_ms = now_ms()
        self._erasure_check_s = 0.0
        self._foreign = 0  # arrivals other than its own messages, at the last checkpoint

    async def round(self) -> None:
        """Wait briefly for new records, match them, make the due notifications, and commit.

        Raises:
            UnavailableError, CostlyQueryError: no logging node has served a request. The next round makes up for it.
        """
        try:
            await self._commit()  # if the last round could not, nothing more is made before this succeeds
            await self._wait()
            if not self._is_topic_read:
                await self._read_topic()
            self._version = self._store.topic.new_id()
            await self._match()
            await self._recount()
            has_forgotten = await self._forget_erased()
            self._notify()
            self._correct()
            self._change()
            await self._commit()
            if has_forgotten or self._store.needs_compaction:
                await self._read_topic()
                await self._store.compact(self._outbox.prune())
        except (UnavailableError, CostlyQueryError):
            for active in self._rules.values():
                active.is_current = False
            raise

    async def close(self, *, saves: bool) -> None:
        """Stop. If it `saves`, it stores which deliveries are done, so that its successor does not repeat them."""
        for active in self._rules.values():
            if active.recount:
                active.recount.cancel()
        await self._outbox.close(STOP_S if saves else 0)
        if not saves:
            return
        with contextlib.suppress(UnavailableError, TimeoutError):
            async with asyncio.timeout(STOP_S):
                await self._commit()

    def reports(self, name: str) -> tuple[RuleReport, ...]:
        """The state of one rule with its history, or of all rules without."""
        wanted = [active for active in self._rules.values() if name in ("", active.entry.name)]
        deliveries = self._outbox.by_rule() if wanted else {}
        return tuple(self._report(active, deliveries[active.entry.name], has_history=bool(name)) for active in wanted)

    def _report(self, active: ActiveRule, deliveries: Sequence[StoredDelivery], *, has_history: bool) -> RuleReport:
        pending = [delivery for delivery in deliveries if delivery.state == "pending"]
        refused = [delivery for delivery in pending if delivery.error]
        failing = {delivery.destination for delivery in refused}
        retried = [delivery for delivery in pending if delivery.destination in failing]
        failed = [delivery for delivery in deliveries if self._outbox.has_failed_lately(delivery)]
        errors = [
            active.error,
            *(self._missing(name) for name in active.rule.notify),
            *(f"{delivery.destination}: {delivery.error}" for delivery in refused),
            UNWATCHED if conditions.has_unwatched_groups(active.state) else "",
        ]
        return RuleReport(
            name=active.entry.name,
            firing=conditions.firing(active.state),
            last_fired_ms=active.last_fired_ms,
            lag_s=active.lag_ms(self._now_ms()) / 1_000,
            behind=active.behind,
            pending=len(retried),
            failed=len(failed),
            hidden_pending=sum(delivery.notification.topics != active.last_rule.topics for delivery in retried),
            hidden_failed=sum(delivery.notification.topics != active.last_rule.topics for delivery in failed),
            missed_ms=active.missed_ms,
            error=next(filter(None, errors), "")[:REASON_CHARACTERS],
            is_broken=bool(active.error),
            history=history(deliveries) if has_history else (),
        )

    async def _wait(self) -> None:
        """Rest, and then find out whether the log has changed. A long rest ends when the writers slow down."""
        rest_s, self._rest_s = self._rest_s, 0.0
        has_changed = False
        while rest_s > RATE_S:
            await asyncio.sleep(RATE_S)
            has_changed |= await self._arrivals.poll(may_wait=False)
            self._is_topic_read &= not has_changed  # at once, because the next poll may fail
            rest_s = rest_s - RATE_S if self._arrivals.is_fast else 0.0
        await asyncio.sleep(rest_s)
        now_ms = self._now_ms()
        is_due_soon = any(
            self._notified_ms < active.due_ms() < now_ms + 1_000 * TAIL_S for active in self._rules.values()
        )
        has_changed |= await self._arrivals.poll(may_wait=not (has_changed or is_due_soon or self._lagging(now_ms)))
        self._is_topic_read &= not has_changed
        for active in self._rules.values():
            active.is_current &= not has_changed
            if active.is_current:
                active.read_ms = self._now_ms()

    async def _read_topic(self) -> None:
        """Start, change and drop rules as the topic says. Where another evaluator has got further, go on from there."""
        self._outbox.adopt(await self._store.read())
        self._is_topic_read = True
        earlier = dict(self._rules)
        for name, active in earlier.items():
            if self._store.is_obsolete(name, active.entry.origin) or self._is_overtaken(active):
                del self._rules[name]
                if active.recount:
                    active.recount.cancel()
        now_ms = self._now_ms()
        for name, entry in self._store.rules.items():
            if entry.rule is None or (name in self._rules and self._rules[name].entry.version == entry.version):
                continue
            active = self._rules[name] = self._rules.get(name) or self._load(entry, entry.rule)
            active.follow(self._store.entries_from(entry, active.entry.version), now_ms)
        for progress in self._store.take_foreign():
            if progress.name in self._rules:
                state = msgspec.json.decode(progress.state, type=conditions.ConditionState)
                self._rules[progress.name].join(progress.entry, progress.position, state)
        for name, active in earlier.items():
            if self._rules.get(name, active) is not active:
                self._rules[name].join(active.entry.version, active.position, active.state)

    def _is_overtaken(self, active: ActiveRule) -> bool:
        """True if another evaluator has got further, with an entry that has arrived here."""
        stored, last = self._store.progress(active.entry), self._store.rules[active.entry.name]
        return bool(stored and stored.entry <= last.version and stored.rank > (active.entry.version, active.version))

    def _change(self) -> None:
        """Advance each changed rule to its next entry once it has finished the current one, or keeps failing."""
        for active in self._rules.values():
            if not active.later or active.recount:
                continue
            if active.failures >= CHANGE_ATTEMPTS:
                log.warning("a changed alert rule goes on early", rule=active.entry.name, reason=active.error)
                if active.error:  # else it has stopped before records that are missing, which the next entry gets
                    active.position = active.later[0].changed_at
            elif not active.has_ended or conditions.recounts(active.state):
                continue
            active.version, active.quiet_ms = self._version, 0  # so that each entry reports its own matches
            active.follow(active.later, self._now_ms())

    def _load(self, last: RuleEntry, rule: Rule) -> ActiveRule:
        stored = self._store.progress(last)
        entry = self._store.entries_from(last, stored.entry if stored else "")[0]
        if not stored:
            return ActiveRule(entry, rule, conditions.ConditionState(), entry.position, entry.position, self._now_ms())
        state = msgspec.json.decode(stored.state, type=conditions.ConditionState)
        return ActiveRule(
            entry,
            rule,
            state,
            seen_to_ms=max((to_ms for _, to_ms in conditions.recounts(state)), default=0),
            position=stored.position,
            stored_position=stored.position,
            loaded_ms=self._now_ms(),
            version=stored.version,
            missed_ms=stored.missed_ms,
            last_fired_ms=stored.last_fired_ms,
        )

    def _lagging(self, now_ms: int) -> list[ActiveRule]:
        """The rules that may have records to match, except those in a recount, which must cover all observed ones."""
        return [
            active
            for active in self._rules.values()
            if not (active.is_current or active.recount) and now_ms >= active.retry_ms
        ]

    async def _match(self) -> None:
        """Give each rule one step through the new records, and decide how long to rest afterwards."""
        lagging = self._lagging(self._now_ms())
        for active in lagging:
            self._observe_held(active)
        watched = [(active, active.watch()) for active in lagging]
        # Rules in a recount go along. Else each would get a position of its own, and the log be read again for it.
        holding = [
            (active, conditions.watch_of(active.rule, active.held[-1][1].next if active.held else active.position))
            for active in self._rules.values()
            if lagging and active.may_hold
        ]
        holders = {active.entry.name for active, _ in holding}
        loop, worked_s = asyncio.get_running_loop(), 0.0
        for batch in batched(
            watched + holding,
            lambda pair: len(msgspec.msgpack.encode(pair[1])),
            max_bytes=LIST_BYTES,
            max_items=WATCHES,
        ):
            asked_ms, began_s = self._now_ms(), loop.time()
            reply = await self._client.ask(Match(watches=tuple(watch for _, watch in batch)), Matched)
            worked_s += max(loop.time() - began_s, reply.took_ms / 1_000)  # `took_ms` lacks the attempts before PENDING
            for (active, watch), result in zip(batch, reply.results, strict=True):
                if active.entry.name not in holders:
                    self._observe(active, result, asked_ms)
                elif not result.error:
                    active.held.append((watch, result, asked_ms))
        # A rule that has not advanced is not asked again at once, because that would be a busy loop.
        behind = [active for active, watch in watched if active.behind and active.position != watch.position]
        if not self._rules:
            self._rest_s = ROUND_S[0] if self._arrivals.is_idle else NO_RULES_S
        elif self._arrivals.is_fast and all(active.lag_ms(self._now_ms()) < PACED_LAG_MS for active in behind):
            self._rest_s = min(max(REST_FACTOR * worked_s, ROUND_S[0]), LONGEST_REST_S)
        elif not behind:
            self._rest_s = min(max(REST_FACTOR * worked_s, ROUND_S[0]), ROUND_S[1])

    def _observe_held(self, active: ActiveRule) -> None:
        """Observe what was matched during a recount, unless the rule has changed since."""
        held, active.held = active.held, []
        for watch, result, asked_ms in held:
            if watch != active.watch():
                break
            self._observe(active, result, asked_ms)
            active.is_current = False

    def _observe(self, active: ActiveRule, result: Watched, asked_ms: int) -> None:
        now_ms = self._now_ms()
        active.behind = result.behind
        if result.error or not conditions.recounts(active.state):  # the error of a recount stays until one succeeds
            active.error = result.error
        if result.error:
            active.fail(result.error, now_ms)
            return
        active.seen_to_ms = max([active.seen_to_ms, *(tally.last_ms + 1 for tally in result.tallies)])
        conditions.observe(active.state, active.rule, result.tallies, now_ms)
        active.position, active.also, active.version = result.next, (), self._version
        active.has_new_matches |= bool(result.tallies)
        # A predecessor may have read these already. If they are not stored, each restart puts off the absence.
        active.must_store |= bool(result.tallies and active.rule.absent_ms and not active.read_ms)
        if result.truncated:
            log.warning("retention has removed records before an alert rule read them", rule=active.entry.name)
            active.must_store |= now_ms - active.missed_ms >= CHECKPOINT_MS
            active.missed_ms = now_ms
        if active.later:
            active.has_ended = not (result.behind or result.missing)
            if result.behind:
                active.failures = 0
            elif result.missing:
                active.fail(active.error, now_ms)
        elif not result.behind:
            active.is_current, active.read_ms = True, asked_ms

    async def _recount(self) -> None:
        """Start the recounts that rules need. They run beside the rounds, because they may scan a whole day."""
        now_ms, started = self._now_ms(), list[asyncio.Task[None]]()
        for active in self._rules.values():
            if (
                active.recount
                or active.held
                or (active.behind and 0 <= now_ms - active.recounted_ms < RECOUNT_PAUSE_MS)
            ):
                continue
            if now_ms >= active.retry_ms and conditions.recounts(active.state):
                (active.recount,) = process.in_background(self._recount_rule(active))
                started.append(active.recount)
        if started:
            await asyncio.wait(started, timeout=RECOUNT_WAIT_S)

    async def _recount_rule(self, active: ActiveRule) -> None:
        loop, rule, condition = asyncio.get_running_loop(), active.rule, active.state.condition
        try:
            for span in conditions.recounts(active.state):
                async with self._recounting:
                    began_s = loop.time()
                    counts = await count_windows(self._client, rule, (span[0], min(span[1], active.recounted_to_ms())))
                    counts = await with_lines(self._client, rule, counts, active.state.windows)
                    if active.state.condition != condition:
                        return
                    conditions.recounted(active.state, rule, span, counts, self._now_ms())
                    if self._arrivals.is_fast:
                        await asyncio.sleep(min(REST_FACTOR * (loop.time() - began_s), LONGEST_REST_S))
            active.error = ""
        except (UnavailableError, CostlyQueryError) as error:
            active.fail(f"cannot recount a window: {error}", self._now_ms())
        except Exception:
            log.exception("a recount has crashed", rule=rule.name)
            active.fail(DEFECT, self._now_ms())
        finally:
            active.recount, active.recounted_ms = None, self._now_ms()

    async def _forget_erased(self) -> bool:
        """Now and then, drop the values of groups whose messages were erased. True if the topic may have any."""
        loop = asyncio.get_running_loop()
        if (began_s := loop.time()) < self._erasure_check_s:
            return False
        held = {
            ((name, group), source)
            for name, active in self._rules.items()
            for group, source in conditions.sources(active.state)
        }
        try:
            erased = await erased_groups(self._client, held | self._store.sources)
        finally:  # without a pause, a hanging archive would fail every round before it notifies
            self._erasure_check_s = loop.time() + max(ERASED_S, REST_FACTOR * (loop.time() - began_s))
        self._outbox.forget(erased)
        for name in {name for name, _ in erased} & self._rules.keys():
            active, groups = self._rules[name], {group for rule, group in erased if rule == name}
            conditions.forget(active.state, active.entry, groups, self._now_ms())
            active.must_store, active.version = True, self._version
        return bool(erased)

    def _notify(self) -> None:
        now_ms = self._notified_ms = self._now_ms()
        for active in self._rules.values():
            if active.due_ms() > now_ms:
                continue
            for notification in conditions.due(active.state, active.entry, now_ms, active.read_ms):
                self._outbox.add(notification, active.entry.origin, active.rule, is_earlier=bool(active.later))
                active.must_store, active.version, active.quiet_ms = True, self._version, now_ms + NOTIFY_MS
                if notification.occasion is Occasion.FIRING and notification.topics == active.last_rule.topics:
                    active.last_fired_ms = now_ms

    def _correct(self) -> None:
        """Send a correction for each group whose last notification contradicts its state."""
        now_ms = self._now_ms()
        settled = [
            active
            for name, active in self._rules.items()
            if name in self._outbox.unverified and active.is_settled(now_ms)
        ]
        deliveries = self._outbox.by_rule() if settled else {}
        for active in settled:
            rule = active.rule
            sent = latest(delivery for delivery in deliveries[rule.name] if delivery.by == rule.by)
            for notification in conditions.corrections(active.state, sent, now_ms):
                self._outbox.add(notification, active.entry.origin, rule)
                active.must_store, active.version, active.quiet_ms = True, self._version, now_ms + NOTIFY_MS
            self._outbox.unverified.discard(rule.name)

    async def _commit(self) -> None:
        """Store the changed deliveries with their rules, and now and then all positions that have moved."""
        now_ms, foreign = self._now_ms(), self._arrivals.count - self._store.topic.written
        if abs(now_ms - self._checkpoint_ms) >= CHECKPOINT_MS and self._is_topic_read:
            for active in self._rules.values():
                has_moved = foreign > self._foreign and active.position != active.stored_position
                active.must_store |= has_moved or active.has_new_matches
            self._checkpoint_ms, self._foreign = now_ms, foreign
        changed = [active for active in self._rules.values() if active.must_store]
        if not (changed or self._outbox.has_changes):
            return
        progress = [
            RuleProgress(
                name=active.entry.name,
                origin=active.entry.origin,
                entry=active.entry.version,
                version=active.version,
                position=active.position,
                state=msgspec.Raw(msgspec.json.encode(active.state)),
                missed_ms=active.missed_ms,
                last_fired_ms=active.last_fired_ms,
            )
            for active in changed
        ]
        await self._outbox.store(lambda deliveries: self._store.commit(progress, deliveries))
        for active in changed:
            active.must_store, active.has_new_matches, active.stored_position = False, False, active.position

    async def _send(self, delivery: StoredDelivery) -> None:
        """Make one attempt, with the lines as the log has them now; raises DeliveryError."""
        if missing := self._missing(delivery.destination):
            raise DeliveryError(missing)
        entry = self._store.rules.get(delivery.notification.rule)
        if not (entry and entry.rule and entry.origin == delivery.origin):
            raise DeliveryError("its rule has not reached this host yet")
        lines: list[Message] = []
        try:
            lines = await self._client.messages(delivery.notification.ids, entry.rule.topics)
        except UnavailableError as error:
            if delivery.attempts < LINE_ATTEMPTS:
                raise DeliveryError(f"cannot read its lines: {error}") from error
        rule = replace(delivery.earlier or entry.rule, by=delivery.by, topics=delivery.notification.topics)
        try:
            await self._destinations.send(delivery.destination, NotificationContent(delivery.notification, rule, lines))
        except DeliveryError:
            raise
        except Exception as error:  # a defect with one notification must not end the queue of its destination
            log.exception("a delivery has crashed", rule=entry.name, destination=delivery.destination)
            raise DeliveryError(DEFECT) from error

    def _missing(self, destination: str) -> str:
        return "" if destination in self._destinations.names else missing_destination(destination)


def missing_destination(name: str) -> str:
    """The error for a destination that this host does not know."""
    return f"the configuration of the evaluating host has no [notify.{name}]: add it there, and restart that host"
