"""Evaluates the alert rules for as long as this node is the elected evaluator.

One task repeats a *round*: wait for the log to change, read the internal topic that stores the rules, match the new
records, start the queries that are due, and hand notifications and progress to the outbox. A rule's position and state
change together, with no `await` between, and are never stored before its notifications. So whichever commit the next
evaluator starts from, it misses no match.

An *entry* is a message in the topic that creates, changes or removes a rule. Its `origin` is the version of the entry
that created the rule, which tells the rule from an earlier one of the same name. A rule goes through its entries in
order, each up to the position at which the next one changed what is watched.

A *split* is a network partition, during which each side may have an evaluator of its own. A *trickle* is a slow but
steady flow of new records.
"""

import asyncio
import itertools
import math
from collections.abc import Callable, Sequence

import msgspec
import structlog

from common import fair_shares
from common.alerts.evaluator_protocol import (
    LISTED_GROUPS,
    REPORTED_COLUMNS,
    WATCHES,
    FiringGroup,
    Match,
    Matched,
    RuleCaveats,
    RuleReport,
    Watch,
    Watched,
)
from common.alerts.notifications import Occasion
from common.alerts.rules import TOPIC, RuleKind
from common.alerts.senders import sender_of
from common.client.discovery import Discovery
from common.client.log_client import LogClient, loop_time
from common.errors import CostlyQueryError, TableLimitError, UnavailableError
from common.flow_control.batches import batched
from common.flow_control.pacing import Pacer
from common.protocol.requests_and_replies import LIST_BYTES, REASON_CHARACTERS, TAIL_S
from common.protocol.search import NO_SEARCH
from common.protocol.status_diagnosis import HOST_DOWN, Diagnosis
from common.query.hints.result_warnings import Caveats
from common.runtime import process_setup
from nodes.alerts.cluster_uptime import LogUptime
from nodes.alerts.conditions.cluster_status_problems import LastingProblems
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.conditions.notification_builder import RuleNotifier, forget, forget_texts
from nodes.alerts.conditions.state import sources
from nodes.alerts.delivery_sender import DEFECT
from nodes.alerts.destinations import Destinations
from nodes.alerts.error_tracking.surge_watch import SurgeWatch
from nodes.alerts.forgetting_erased_values import erased_values
from nodes.alerts.median_clock import TOLERANCE_MS, epoch_of
from nodes.alerts.network_side import NetworkSide
from nodes.alerts.new_records_poller import RATE_S, Arrivals
from nodes.alerts.outbox import Outbox
from nodes.alerts.replacing_erased_examples import SourceSearch
from nodes.alerts.rule_runtime_state import CHANGE_ATTEMPTS, CHECKPOINT_S, ActiveRule
from nodes.alerts.state_encoding import decoded_state
from nodes.alerts.store import AlertStore

log = structlog.get_logger()

IDLE_PAUSE_S = 0.1  # The pause after a round that found no new records.
TRICKLE_PAUSE_S = 0.5  # The pause after a round while records trickle in.
TRICKLE_MATCH_MS = 50  # A longer Match may be the start of a flood.
LONGEST_REST_S = 8.0
MATCH_PACER = Pacer(9, TRICKLE_PAUSE_S, LONGEST_REST_S)  # rests after the Match of a round while records arrive fast
TABLE_PACER = Pacer(19, longest_s=LONGEST_REST_S)  # rests after a table while records arrive fast
PACED_LAG_S = 180.0  # these two rests end when a rule is this far behind
QUERY_PACER = Pacer(9, longest_s=LONGEST_REST_S)  # rests between two queries of one rule
QUERY_WAIT_S = 0.2  # a round waits this long for table queries, and then goes on beside them
CLOCK_STEP_MS = 200  # a larger change between the clock and the event loop's time means that the clock was set
ERASED_PACER = Pacer(9, shortest_s=5.0)  # rests between two looks for groups whose messages were erased ...
ERASED_RATE = 500  # ... which check at most this many ids a second


class RuleEvaluator:
    """One term of a node as the evaluator. It starts from what the topic has, and keeps nothing after `close`.

    Args:
        predecessor_epoch_ms: the clock by which the stored states were made, if that is known; see `median_clock.py`.
        side: tells whether hosts are missing; by default, none is.
    """

    def __init__(
        self,
        client: LogClient,
        discovery: Discovery,
        destinations: Destinations,
        now_ms: Callable[[], int],
        predecessor_epoch_ms: int | None,
        *,
        side: NetworkSide | None = None,
    ) -> None:
        self._client = client
        self._now_ms = now_ms
        self._store = AlertStore(client, now_ms)
        self.outbox = Outbox(self._store, client, destinations, now_ms, side)
        self._arrivals = Arrivals(client)
        self._log_uptime = LogUptime(discovery)
        self._tables = Tables(client, self._table_rest_s)
        self._source_search = SourceSearch(self._tables, QUERY_WAIT_S)
        self.surges = SurgeWatch(client, self._tables, now_ms)
        self._rules: dict[str, ActiveRule] = {}
        self._is_topic_read = False
        self._topic_position = ""  # up to which the rules agree with the topic
        self._version = ""  # of this round
        self._epoch_ms = epoch_of(now_ms())
        self._predecessor_epoch_ms = predecessor_epoch_ms
        self._rest_s = 0.0
        self._checkpoint_s = loop_time()
        self._erasure_check_s = 0.0
        self._foreign_count = 0  # arrivals other than its own messages, at the last checkpoint

    async def round(self) -> None:
        """Wait briefly for new records, evaluate them, and queue the due notifications.

        Raises:
            UnavailableError, CostlyQueryError: no logging node has served a request. The next round makes up for it.
        """
        try:
            # While records arrive slowly but steadily, one request does the work of the poll, the read and the Match
            # below.
            if not await self._match_trickle():
                await self._wait()
                if not self._is_topic_read:
                    await self._read_topic()
                    self._convert_predecessor_times()
                # Progress that is made in this round gets a version above all that is stored, so that it wins.
                self._version = self._store.next_version()
                await self._match()
            await self._log_uptime.update()
            self._advance()
            await self._query()
            await self._forget_erased()
        except (UnavailableError, CostlyQueryError):
            # Records may arrive unseen now, so no rule can count as being at the end of the log.
            for active in self._rules.values():
                active.is_current = False
            raise
        for active in self._rules.values():
            self._notify(active)
            self._move_to_next_entry(active)
        self._save()

    async def close(self, *, saves: bool) -> None:
        """Stop evaluating.

        If `saves` is set, first store the progress, so that the next evaluator does not repeat it.
        """
        self._source_search.stop()
        for active in self._rules.values():
            active.stop_query()

            # Lift the pause between commits. Rules that count over time are stored even without a change, because the
            # next evaluator takes their stored time as the start of an outage.
            active.store_s = -math.inf
            active.must_store |= active.rule.kind is not RuleKind.ANY
        if saves:
            self._save()
        await self.outbox.close(saves=saves)

    @property
    def wants_diagnoses(self) -> bool:
        return any(active.rule.watches_status for active in self._rules.values())

    def observe_diagnosis(self, diagnosis: Diagnosis) -> None:
        """Pass the problems that a facade has found in the cluster to the rules that alert on the cluster's status.

        The next round of evaluation makes their notifications.
        """
        self._follow_clock()

        # A dead host must cause only one notification. So if a rule searches the log for the warning that a host is
        # down, the status rules do not report such hosts.
        has_rule_for_hosts = any(HOST_DOWN in active.rule.query for active in self._rules.values())
        for active in self._rules.values():
            if isinstance(active.condition, LastingProblems):
                active.condition.observe_diagnosis(diagnosis, self._now_ms(), reports_down_hosts=not has_rule_for_hosts)

    def reports(self, name: str) -> tuple[RuleReport, ...]:
        """The state of one rule with its groups and history, or of all rules without."""
        wanted = [active for active in self._rules.values() if name in ("", active.entry.name)]
        return tuple(self._report(active, has_details=bool(name)) for active in wanted)

    def _report(self, active: ActiveRule, *, has_details: bool) -> RuleReport:
        """Build the status report of one rule. With `has_details`, it also lists the firing groups and the history."""
        condition = active.condition
        is_any_match = active.rule.kind is RuleKind.ANY  # its groups have no firing state, so all of them count
        firing = [group for group in condition.groups.values() if is_any_match or group.is_firing]

        # While an edit is waiting (`later`) or not fully applied, the groups and caveats may come from the old topics,
        # which the rule's new readers must not see. So they are left out.
        is_current = not (active.later or condition.state.is_edited)
        groups: tuple[FiringGroup, ...] = ()
        if has_details and is_current:
            shown, _ = fair_shares.within_limit(
                firing, LISTED_GROUPS, lambda group: sender_of(active.rule.by, group.group)
            )
            listed = (
                FiringGroup(group=group.group, since_ms=condition.firing_since_ms(group), values=group.values)
                for group in shown
            )
            pages = batched(listed, _encoded_bytes, max_bytes=LIST_BYTES, max_items=LISTED_GROUPS)
            groups = tuple(next(iter(pages), ()))  # as many as fit into one response

        error = active.error or condition.warning
        report = RuleReport(
            name=active.entry.name,
            firing=len(firing),
            last_fired_ms=active.last_fired_ms,
            last_matched_ms=0 if active.later else active.last_matched_ms,
            lag_s=round(active.lag_s, 3),
            behind=active.behind,
            missed_ms=active.missed_ms,
            error=error[:REASON_CHARACTERS],
            is_broken=bool(error),
            still_runs=bool(error) and not active.error,
            caveats=_caveats_for_report(condition.caveats) if is_current else None,
            groups=groups,
            revision=active.entry.revision,
        )
        return self.outbox.report(report, has_history=has_details)

    async def _match_trickle(self) -> bool:
        """If records arrive slowly but steadily (a *trickle*), pause and then match them with a single request.

        A usual round needs three: a poll, a read of the internal topic that stores the rules, and a Match. In a trickle
        the poll would always find something, so it is skipped, and the Match also watches that topic. A new message
        there may change a rule, so the reply is then discarded.

        Returns:
            False if no reply was applied, so the round must still poll, read the topic and match.
        """
        # The last round has set this pause only if no rule was left behind.
        if not (self._arrivals.is_trickle and self._is_topic_read and self._rest_s == TRICKLE_PAUSE_S):
            return False
        self._rest_s = 0.0  # If the usual requests follow, they must not rest again.
        await asyncio.sleep(TRICKLE_PAUSE_S)

        asked_s = loop_time()

        # Build one request that watches the topic and every rule that is due. Give up if it would be too large.
        rules = [active for active in self._rules.values() if not active.has_ended and asked_s >= active.retry_s]
        if not 0 < len(rules) < WATCHES:
            return False
        topic_watch = Watch(position=self._topic_position, search=NO_SEARCH, topics=(TOPIC,), needs_ids=False)
        request = Match(watches=(topic_watch, *(active.watch() for active in rules)))
        if _encoded_bytes(request) > LIST_BYTES:
            return False

        # The first result is that of the topic. Anything new there may change a rule, so the others cannot be applied.
        reply = await self._client.ask(request, Matched)
        topic, *results = reply.results
        if topic.tallies or topic.behind or topic.error:
            return False
        if topic.next == self._topic_position:  # The log has become idle, and only a poll can wait for it.
            self._arrivals.note_pause()
            return False

        # Apply the results as a usual round would.
        self._topic_position = topic.next
        self._follow_clock()
        self._version = self._store.next_version()
        for active in self._rules.values():
            active.is_current = False
        self._observe(rules, results, asked_s)

        # The trickle goes on if all rules have caught up. A slow Match suggests that it is more than a trickle.
        if not any(active.behind for active in rules):
            self._rest_s = TRICKLE_PAUSE_S
        if reply.took_ms > TRICKLE_MATCH_MS:
            self._arrivals.doubt_trickle()
        return True

    async def _wait(self) -> None:
        """Pause for the time that the last round has set, and then poll whether the log has changed.

        If it has, the topic and all rules must be read again. A long pause ends early when the writers slow down.
        """
        rest_s = self._rest_s
        self._rest_s = 0.0
        has_changed = False
        while rest_s > RATE_S:  # a long rest goes in steps, and each one measures how fast records arrive
            await asyncio.sleep(RATE_S)
            has_changed |= await self._arrivals.poll(may_wait=False)
            if has_changed:
                self._is_topic_read = False  # at once, because the next poll may fail
            rest_s = rest_s - RATE_S if self._arrivals.is_fast else 0.0
        await asyncio.sleep(rest_s)

        # A poll that waits for a change takes up to TAIL_S. So do not wait if a rule's pause between notifications
        # (until `quiet_s`) ends within that time or has just ended, because it may be holding some back.
        is_due_soon = any(-TRICKLE_PAUSE_S < active.quiet_s - loop_time() < TAIL_S for active in self._rules.values())
        has_work = has_changed or is_due_soon or self._lagging()
        has_changed |= await self._arrivals.poll(may_wait=not has_work)
        if has_changed:
            self._is_topic_read = False

        # If nothing has arrived, the rules that were at the end of the log are known to be there now too.
        for active in self._rules.values():
            if has_changed:
                active.is_current = False
            elif active.is_current:
                active.read_s = loop_time()

    async def _read_topic(self) -> None:
        """Read the internal topic that stores the rules, and start, change and drop the active rules accordingly.

        An *entry* is one stored version of a rule, and *progress* is a rule's stored position with its state. If
        another evaluator has stored further progress than ours, as after a network partition, the rule is *overtaken*,
        and continues from that.
        """
        await self.outbox.read()  # The outbox shares `_store`, and brings it up to date.
        self._is_topic_read = True
        self._topic_position = self._store.topic.position
        self._follow_clock()
        store = self._store
        now_ms = self._now_ms()

        # Drop the removed rules, and the overtaken ones, which the next step loads again from the stored progress.
        before = dict(self._rules)
        for name, active in before.items():
            if store.is_obsolete(name, active.entry.origin) or self._is_overtaken(active):
                self._rules.pop(name).stop_query()

        # Load the rules that are not active, and give each changed rule its later entries.
        for name, last in store.rules.items():
            if last.rule is None:  # the tombstone of a removed rule
                continue
            if name not in self._rules:
                # It resumes with the entry that its stored progress had reached, or else with its oldest one.
                progress = store.progress(last)
                reached_version = progress.entry if progress else ""
                entry = store.entries_from(last, reached_version)[0]
                rule = entry.rule or last.rule  # Only for the type checker: none of these entries is a tombstone.
                self._rules[name] = ActiveRule.load(entry, rule, progress, now_ms)
            elif self._rules[name].entry.version == last.version:
                continue
            # While users save rules, the Match of a trickle would be discarded and repeated in every round.
            self._arrivals.doubt_trickle()
            active = self._rules[name]
            active.follow(store.entries_from(last, active.entry.version), now_ms)
        self._join_positions(before)

    def _join_positions(self, before: dict[str, ActiveRule]) -> None:
        """After two evaluators have run at once, let each rule skip the records that either has already reported.

        In a network partition, each side reads other records, so neither position includes the other. `join` adds the
        second position to the rule's next Match. `before` has the active rules from before the topic was read.
        """
        # A rule that continues from our position learns those that other evaluators have stored.
        for progress in self._store.take_foreign():
            if progress.name in self._rules:
                state = decoded_state(progress.state)
                self._rules[progress.name].join(progress.entry, progress.position, state)

        # A rule that was just reloaded from another evaluator's progress learns the position that we had reached.
        for name, replaced in before.items():
            if name in self._rules and self._rules[name] is not replaced:
                self._rules[name].join(replaced.entry.version, replaced.position, replaced.condition.whole_state())

    def _is_overtaken(self, active: ActiveRule) -> bool:
        """True if another evaluator has got further, with an entry that has arrived here."""
        stored, last = self._store.progress(active.entry), self._store.rules[active.entry.name]
        return bool(stored and stored.entry <= last.version and stored.rank > (active.entry.version, active.version))

    def _lagging(self) -> list[ActiveRule]:
        """The rules that may have records to match."""
        rules, now_s = self._rules.values(), loop_time()
        return [active for active in rules if not (active.is_current or active.has_ended) and now_s >= active.retry_s]

    async def _match(self) -> None:
        """Advance each lagging rule by one Match request, and decide how long to pause before the next round."""
        watches = {active.entry.name: active.watch() for active in self._lagging()}
        asked = [self._rules[name] for name in watches]

        def watch_bytes(active: ActiveRule) -> int:
            return _encoded_bytes(watches[active.entry.name])

        worked_s = 0.0
        for batch in batched(asked, watch_bytes, max_bytes=LIST_BYTES, max_items=WATCHES):
            asked_s = loop_time()
            request = Match(watches=tuple(watches[active.entry.name] for active in batch))
            reply = await self._client.ask(request, Matched)
            worked_s += max(loop_time() - asked_s, reply.took_ms / 1_000)  # `took_ms` covers only the last attempt
            self._observe(batch, reply.results, asked_s)

        # Choose the pause. There is none while rules are catching up, unless the log is busy and they are not far
        # behind. A rule that has not advanced does not count as catching up, because that would be a busy loop.
        behind = [
            active for active in asked if active.behind and active.position != watches[active.entry.name].position
        ]
        if self._arrivals.is_fast and all(active.lag_s < PACED_LAG_S for active in behind):
            self._rest_s = MATCH_PACER.rest_s(worked_s)  # leaves the logging nodes time for the writers
        elif not behind:
            self._rest_s = IDLE_PAUSE_S if self._arrivals.is_idle else TRICKLE_PAUSE_S

    def _observe(self, rules: Sequence[ActiveRule], results: Sequence[Watched], asked_s: float) -> None:
        for active, result in zip(rules, results, strict=True):
            active.observe(result, asked_s, self._now_ms())
            if not result.error:
                active.version = self._version

    def _follow_clock(self) -> None:
        """Detect a jump of the wall clock and tell the conditions, so that they do not take it for elapsed time."""
        # The epoch is the wall-clock time minus the monotonic time, so it changes only when the wall clock is set.
        step_ms = epoch_of(self._now_ms()) - self._epoch_ms
        if abs(step_ms) > CLOCK_STEP_MS:
            self._epoch_ms += step_ms
            for active in self._rules.values():
                active.condition.shift_clock(step_ms)

    def _convert_predecessor_times(self) -> None:
        """Once after a takeover, shift the rules' stored times by how far the previous evaluator's clock was off ours.

        If its clock was 5 minutes behind, those minutes would otherwise look like an outage. An *epoch* is a clock's
        offset from our monotonic time, so the difference of two epochs is the difference of their clocks.
        """
        if not self._predecessor_epoch_ms:
            return
        step_ms = self._epoch_ms - self._predecessor_epoch_ms
        self._predecessor_epoch_ms = None
        if abs(step_ms) > TOLERANCE_MS:
            for active in self._rules.values():
                active.condition.shift_clock(step_ms)

    def _advance(self) -> None:
        self._follow_clock()
        for active in self._rules.values():
            active.advance(self._epoch_ms, self._log_uptime.since_s)
            active.retire(self._store.retirements.of(active.entry), self._now_ms())

    async def _query(self) -> None:
        """Start the table queries that rules need, and wait briefly for them.

        They continue in the background, because they may scan a whole day.
        """
        started = list[asyncio.Task[None]]()
        for active in self._rules.values():
            if active.query and active.query.done():
                active.query = None
            if not active.query and loop_time() >= active.query_s and active.condition.needs_query:
                (active.query,) = process_setup.in_background(self._query_rule(active))
                started.append(active.query)
        if started:
            await asyncio.wait(started, timeout=QUERY_WAIT_S)

    async def _query_rule(self, active: ActiveRule) -> None:
        """Run a rule's pending queries once, record any error, and set the earliest time of the next run.

        The rule pauses unless it is behind, because a steady stream of late records would keep it querying forever.
        """
        began_s = loop_time()
        try:
            await active.condition.query(self._tables)
        except (UnavailableError, CostlyQueryError, TableLimitError) as error:
            active.query_error = f"cannot query the log: {error}"
            active.query_s = active.fail()
        except Exception:
            log.exception("a query of an alert rule has crashed", rule=active.entry.name)
            active.query_error = DEFECT
            active.query_s = active.fail()
        else:
            rest_s = 0.0 if active.condition.lag_ms else QUERY_PACER.rest_s(loop_time() - began_s)
            active.query_error = ""
            active.query_s = loop_time() + rest_s

    def _table_rest_s(self, worked_s: float) -> float:
        if not self._arrivals.is_fast:
            return 0.0
        is_late = any(active.lag_s >= PACED_LAG_S and not active.error for active in self._rules.values())
        return 0.0 if is_late else TABLE_PACER.rest_s(worked_s)

    async def _forget_erased(self) -> None:
        """Periodically check for erased messages, and drop the group values and computed texts that came from them.

        A group such as `user=ann`, or a text such as `last(error)`, is a copy of data from the log. It is kept with the
        ids of its messages, its *sources*, so that an erasure reaches it.
        """
        began_s = loop_time()
        if began_s < self._erasure_check_s:
            return
        # The ids of the messages whose values are held in the topic or in the rules' states.
        stored_sources = self._store.sources | {
            ((name, group), source)
            for name, active in self._rules.items()
            for group, source in sources(active.condition.whole_state().holders)
        }
        try:
            erased_groups, erased_quotes = await erased_values(self._client, stored_sources)
        finally:  # without a pause, a hanging archive would fail every round before it notifies
            pause_s = max(ERASED_PACER.rest_s(loop_time() - began_s), len(stored_sources) / ERASED_RATE)
            self._erasure_check_s = loop_time() + pause_s

        # Spare the groups whose values other messages still have. Remove the rest from the outbox, and from the rules.
        erased_groups -= await self._source_search.spare(erased_groups, self._rules, self._now_ms())
        self.outbox.forget(erased_groups)
        for message_ids in erased_quotes.values():
            self.outbox.forget_texts(message_ids)
        affected_rules = {*erased_quotes, *(name for name, _group in erased_groups)}
        for name in affected_rules & self._rules.keys():
            active = self._rules[name]
            forget_texts(active.condition, erased_quotes.get(name, set()))
            forget(active.condition, {group for rule, group in erased_groups if rule == name}, self._now_ms())
            active.must_store = True
            active.store_s = -math.inf  # at once, because its stored state still has the values

    def _notify(self, active: ActiveRule) -> None:
        """Hand the due notifications of a rule to the outbox."""
        # `active.rule` is the version being evaluated, and `last_rule` the user's newest. If that has another `by`, the
        # old groups are not reported any more. The exception is a rule for new kinds whose `by` has only got further
        # fields, because a kind is reported only once, and would lose its description and its mute.
        is_subdivided = active.rule.kind is RuleKind.NEW and active.last_rule.subdivides(active.rule.by)
        if active.rule.by != active.last_rule.by and not is_subdivided:
            return

        # A rule pauses between notifications, unless an edit is about to replace it and this is its last chance.
        if loop_time() < active.quiet_s and not active.has_ended:
            return
        name, outbox, now_ms = active.entry.name, self.outbox, self._now_ms()
        notifier = RuleNotifier(
            active.condition, outbox.firing(name), outbox.knows, now_ms, is_settled=active.is_settled
        )

        # Close the alerts of groups that the rule no longer covers, as after an edit.
        if notifier.unwatched:
            outbox.unwatch(name, notifier.unwatched)
        for notification in notifier.due():
            outbox.add(notification, active.entry.origin, active.rule, is_earlier=bool(active.later))
            active.must_store = True
            active.quiet_s = loop_time() + active.notify_pause_s

            # Whoever may read the rule's present topics sees the time of its last firing. So a notification about its
            # earlier topics must not set it.
            if notification.occasion is Occasion.FIRING and notification.topics == active.last_rule.topics:
                active.last_fired_ms = now_ms

    def _move_to_next_entry(self, active: ActiveRule) -> None:
        """If a rule was edited, switch to its next version once the old one has finished or has failed too often.

        The old version has finished when it has read the log up to the edit, has evaluated all of that, and needs no
        further query.
        """
        newer_versions = active.later
        if not newer_versions:
            return
        if active.failures >= CHANGE_ATTEMPTS:
            log.warning("a changed alert rule goes on early", rule=active.entry.name, reason=active.error)

            # If the old query fails, skip to the position of the edit. If records are only missing on the logging node,
            # stay, so that the new version reads them when they come.
            if active.match_error:
                active.position = newer_versions[0].changed_at
        else:
            has_finished = active.has_ended and active.condition.is_settled and not active.condition.needs_query
            if not has_finished:
                return

        # The new version may notify and store its state at once.
        active.quiet_s = -math.inf
        active.store_s = -math.inf
        active.follow(newer_versions, self._now_ms())

    def _save(self) -> None:
        """Store the rules that have notified or changed, and every CHECKPOINT_S also those whose position has moved."""
        now_s = loop_time()

        # The number of messages that have arrived in the log, apart from this evaluator's own commits.
        foreign_count = self._arrivals.count - self._store.topic.written
        if now_s - self._checkpoint_s >= CHECKPOINT_S and self._is_topic_read:
            # A commit moves the positions, too. If that counted, an idle cluster would never stop writing.
            have_others_written = foreign_count > self._foreign_count
            for active in self._rules.values():
                has_moved = have_others_written and active.position != active.stored_position
                if has_moved or active.has_new_matches:
                    active.must_store = True
            self._checkpoint_s = now_s
            self._foreign_count = foreign_count

        # Commit the rules that need it, except those whose large state was stored only just now (`store_s`), or whose
        # state does not cover all observed matches yet.
        progress = []
        for active in self._rules.values():
            if active.must_store and now_s >= active.store_s and active.condition.is_storable:
                active.version = self._version
                progress.append(active.take_progress())
        self.outbox.save(progress)


def _caveats_for_report(caveats: Caveats) -> RuleCaveats | None:
    """Convert the warnings of a rule's query, such as "values were skipped", into the form for its status report.

    Return None if there are none. The text quotes no value from a message, because an erasure could not remove it.
    """
    if not caveats:
        return None
    return RuleCaveats(
        warning=" ".join(caveats.sentences(quotes_values=False))[:REASON_CHARACTERS],
        skipped=dict(itertools.islice(caveats.skipped.items(), REPORTED_COLUMNS)),
        approximate=tuple(sorted(caveats.approximate)[:REPORTED_COLUMNS]),
        unmatched=caveats.unmatched,
    )


def _encoded_bytes(message: msgspec.Struct) -> int:
    return len(msgspec.msgpack.encode(message))
