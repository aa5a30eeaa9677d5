"""The condition that reports each kind of message that has not occurred within the rule's duration.

A *form* is the text of a message with its variable parts masked, and a *kind* is a template that covers one or more
similar forms. A *backfill* is the arrival of records that are dated long ago. `Match` counts the new records by group
and form. Each form of each group is in one of three states:

| state     | event                                                       | next state | notification |
| --------- | ----------------------------------------------------------- | ---------- | ------------ |
| unknown   | the log's history has it, or an old import brings it        | known      |              |
| unknown   | a match arrives                                             | candidate  |              |
| candidate | it merges with a known form                                 | known      |              |
| candidate | its kind is ignored                                         | known      |              |
| candidate | it is ignored only for this caller, route or host           | unknown    |              |
| candidate | it was only the end of a backfill                           | unknown    |              |
| candidate | it is a failed request, and events explain all its lines    | unknown    |              |
| candidate | its kind is new, and no further one has come for a moment   | known      | firing       |
| known     | it has not occurred for the rule's duration                 | unknown    |              |

A candidate waits in `groups`, under the values of its group followed by its form. The wait lets messages that differ
only in a name merge into one kind, and a flood of kinds into one summary; see `new_message_kind_reporting.py`.
Candidates are judged only when the history has been read, so a new rule starts quietly; see `message_kind_history.py`
and `seen_message_kinds.py`.

The services share the limits on the kinds that wait and on those that are named. At a limit, the service with the most
kinds gives way, so a flood from one of them cannot hide the new error of another.
"""

import asyncio
import itertools
import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from common import VERSION, fair_shares, ids
from common.alerts.evaluator_protocol import MatchTally, Watch
from common.alerts.notifications import (
    CAUSE,
    ERROR_KIND,
    FLOOD_KINDS,
    FRAME,
    IGNORED_AT,
    LINES,
    PATTERN,
    RECORD_KIND,
    RESOLVED_AT,
    TEMPLATE,
    Notification,
    Occasion,
)
from common.alerts.rules import LATE_MS, Group, Rule, RuleEntry, RuleKind
from common.alerts.senders import SERVICE, SERVICE_DIMENSIONS, Sender, sender_of
from common.error_tracking.known_kinds import MOST_FORMS, TEMPLATE_FORMS, GroupForm, MessageKind, dimensions_of
from common.error_tracking.new_http_request_kinds import NewRequests, with_stand_in
from common.errors import CostlyQueryError, TableLimitError
from common.formats.unwrap_inner_message import unwrapped
from common.protocol.log_message import Message
from common.query.conditions.message_matching import DecodedMessage
from common.query.error_tracking import classify_record, own_words
from common.query.error_tracking.root_cause_exception import root_cause
from common.query.grouping.group_by_dimensions import DIMENSIONS
from common.query.reducers import message_templates
from common.query.values import masking_for_patterns
from nodes.alerts.conditions.base import Condition
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.conditions.notification_builder import ID_CHARACTERS
from nodes.alerts.conditions.state import (
    GROUPS,
    SOURCES,
    ConditionState,
    GroupState,
    MatchRange,
    StoredKinds,
    StoredRegressions,
    digest,
)
from nodes.alerts.error_tracking.ignored_message_kinds import ignored_forms
from nodes.alerts.error_tracking.lines_and_events import EVENT_DELAY_MS, Pairing, failures_of_forms, pair_new_forms
from nodes.alerts.error_tracking.message_kind_history import PastForms
from nodes.alerts.error_tracking.new_message_kind_reporting import RecentReports, is_lasting_flood
from nodes.alerts.error_tracking.resolved_error_regressions import RegressionWatch
from nodes.alerts.error_tracking.seen_message_kinds import KindMemory, form_of
from nodes.alerts.migrations.known_texts import lost_text_of
from nodes.alerts.migrations.wordless_digests import WordlessDigests

NAMED_KINDS = 200  # limit on the kinds that one summary names; it counts the others
CANDIDATES = 2_000  # limit on the forms that wait; further kinds are only counted
IMPORT_MS = 60_000  # late records that arrive within this time of a backfill of their group are part of it ...
LIVE_MS = 600_000  # ... unless they are at most this old
# A backfill up to this age may be what a shipper has missed over a long weekend. Nobody has heard of a kind that began
# in it, so that is reported when it recurs.
BACKLOG_MS = 5 * 86_400_000
RELEARN_MS = 30_000  # a successor that has all digests reports after this time, even if it is still reading the log
ROWS_AT_ONCE = 250  # so many rows of the past are taken in before other work may run
TOO_MANY_KINDS = f"it remembers only {MOST_FORMS:,} forms of messages, so it may repeat a kind; narrow its query or by"


class NewKinds(Condition):
    """Reports new kinds of messages as one-off events, which it queues in `state.closing`."""

    def __init__(self, entry: RuleEntry, rule: Rule, state: ConditionState, start_ms: int) -> None:
        super().__init__(entry, rule, state, start_ms)
        stored = state.kinds or StoredKinds()
        # The stored format has no kind of its own for these rules.
        self.state = replace(self.state, kind=RuleKind.ANY, kinds=StoredKinds(), is_edited=False, release=VERSION)
        # The state has the known forms only as digests (hashes). These can replace the log's history only if none was
        # left out, and if this release made them, because another one may mask or parse messages differently.
        is_same_release = state.release == VERSION
        has_all_digests = stored.is_complete and is_same_release
        self._crowded_out = stored.crowded_out if is_same_release and not stored.before_edit_ms else ()
        self._wordless = WordlessDigests(stored)
        self._known = KindMemory(rule.new_ms, self._wordless.own_digests, has_all_digests=has_all_digests, by=rule.by)
        self._known.before_edit_ms = dict(stored.before_edit_ms)
        self._kind_detector = NewRequests(self._known)  # has special rules for HTTP requests
        self._history = PastForms(self._oldest_ms, self.state.checked_ms)
        self._recent_reports = RecentReports(rule.new_ms)
        self._awaiting_event: set[GroupForm] = set()  # candidates that may yet turn out to be copies of an event
        # The kinds that the next summary only counts
        self._counted = StoredKinds(unnamed=stored.unnamed, unnamed_kinds=stored.unnamed_kinds)
        self._last_backfill_ms: dict[Group, int] = {}
        # If the groups do not name the service, Match also tallies by that, provided that a dimension is free. The
        # services of the candidates are not stored, so after a failover those that were waiting count as one sender.
        self._tallies_service = set(rule.by).isdisjoint(SERVICE_DIMENSIONS) and len(rule.by) + 1 < DIMENSIONS
        self._services: dict[GroupForm, Sender] = {}
        self._now_ms = self._started_ms = 0  # until the first Match
        self._due_ms: float = 0  # when the candidates must be judged next
        self._is_last = False  # the rule was changed, so the candidates are reported at once
        self.state.regressions = self.state.regressions or StoredRegressions(entry.edited_ms or entry.made_ms)
        self._regressions = RegressionWatch(self.state.regressions)
        self._candidates_to_respell = dict.fromkeys(() if is_same_release else self._candidates())

    def inherit(self, earlier: Condition) -> None:
        """Take over the message kinds that `earlier`, this rule's condition before an edit, has already seen.

        Otherwise a known kind would be reported as new once retention has removed its messages. Nothing is taken over
        unless the edit keeps the query and the groups, or only appends to them, which usually narrows them.
        """
        if not isinstance(earlier, NewKinds):
            return
        old, new = earlier.rule, self.rule
        has_same_topics = old.topics == new.topics
        has_same_or_finer_groups = new.subdivides(old.by)  # Fields may have been appended to `by`.
        is_narrowed = new.query.startswith(f"{old.query} ")  # such as `level=error` to `level=error service=cart`
        keeps_old_query = is_narrowed or new.query == old.query
        if has_same_topics and has_same_or_finer_groups and keeps_old_query:
            # After narrowing, keep only the kinds that are no longer in the log. The others are learnt from the log
            # again, because some of them may never have matched the narrower query.
            self._known.inherit_digests(earlier._known, only_missing_from_log=is_narrowed)

    def watch(self, position: str) -> Watch:
        rule = self.rule
        step_ms = min(max(rule.new_ms, 60_000), LATE_MS)  # so that one tally does not span a kind's absence
        by = dimensions_of(rule.by)
        if self._tallies_service:
            by = (SERVICE, *by)
        return Watch(
            position=position,
            search=rule.search,
            topics=rule.topics,
            by=by,
            step_ms=step_ms,
            groups=GROUPS,
            knows_details=True,
        )

    def observe(self, tallies: Sequence[MatchTally]) -> None:
        """Sort new matches by their form, which is their text with the variable parts masked.

        A known form only gets a new time of its last occurrence. An unknown one becomes a *candidate*, which `query`
        later judges and may report. Records that are dated more than a day ago are a *backfill*, and never become
        candidates.
        """
        self._set_time(self.observed_ms)
        self._regressions.observe(tallies)
        for tally in tallies:
            has_service = len(tally.group) > len(self.rule.by) + 1
            key = GroupForm.of(tally.group[1:] if has_service else tally.group)
            # A time in the future would hide the kind for longer than the duration.
            first_ms, last_ms = min(tally.first_ms, self._now_ms), min(tally.last_ms, self._now_ms)

            # The stored state may know this form by its hash.
            self._known.recognise(key)
            if first_ms < self.state.checked_ms - LATE_MS:  # a backfill
                self._last_backfill_ms[key.group] = self._now_ms
                # A very old record is history, and makes its form known. One from the last few days may be what a
                # shipper has missed, so nobody has heard of it: its form stays unknown until it recurs.
                if first_ms < self._now_ms - BACKLOG_MS or key in self._known.last_ms:
                    self._known.add(key, last_ms)
            elif self._known.has(key, first_ms):
                self._known.add(key, last_ms)
                continue
            else:
                self._add_candidate(key, tally)
                if has_service:
                    self._services.setdefault(key, tally.group[0])
                self._kind_detector.count(key, tally.messages, self._now_ms)

            # Anything but a known form makes the candidates due for judging.
            self._due_ms = min(self._due_ms, self._now_ms)

    def advance(self, read_ms: int, _serving_ms: int, *, is_last: bool) -> None:
        """Note that a Match request has read the log to its end, as of the time `read_ms`.

        `is_last` means that the rule was edited at that time. This condition is about to be replaced, so it reports its
        candidates without waiting any longer.
        """
        self._set_time(read_ms)

        # `_history` queries the log's history for known forms. Its result may include late records that have only just
        # arrived and are really new, so it is held back for a few rounds of Match, until Match has reported those.
        # Count one such round, unless this call only repeats the previous time.
        if is_last or read_ms != self.state.checked_ms:
            self._history.count_round()
        self.state.checked_ms = read_ms
        self._is_last = is_last

    def shift_clock(self, jump_ms: int) -> None:
        for candidate in self._candidates().values():
            candidate.since_ms += jump_ms
        self._now_ms = self._started_ms = self._due_ms = 0
        self._recent_reports = RecentReports(self.rule.new_ms)

    @property
    def needs_query(self) -> bool:
        """True if `query` has work: history to read, candidates (unknown forms) to judge, or regressions to check."""
        # An edit is about to replace this condition, so only what is still unreported matters.
        if self._is_last:
            return bool(self._candidates() or self._counted.unnamed)

        # The time is unknown until the first Match has been answered.
        if not self._now_ms:
            return False
        if self._regressions.is_due(self._now_ms):
            return True
        if self._history.is_read:
            return self._now_ms >= self._due_ms

        # The history is still being read. That pauses (`is_held`) until Match has caught up with the last rows, but too
        # many candidates must be cut back even then.
        return not self._history.is_held or len(self.groups) > CANDIDATES

    @property
    def lag_ms(self) -> int:
        """For how long the candidates (unknown forms) have been waiting to be judged.

        It is at least 1 while there is work, because the evaluator lets a rule rest between queries only if this is 0.
        """
        # While the history is being read, count from the arrival of the oldest candidate, which is a group with
        # `latest`.
        if not self._history.is_read:
            oldest_ms = min((group.since_ms for group in self.groups.values() if group.latest), default=self._now_ms)
            return max(self._now_ms - oldest_ms, 1)

        # Afterwards, count from when the judging became due, but not from before this condition started.
        if self._now_ms < self._due_ms:
            return 0
        return max(self._now_ms - int(max(self._due_ms, self._started_ms)), 1)

    async def query(self, tables: Tables) -> None:
        """Report the regressions, and then the new kinds."""
        await self._respell_candidates(tables)

        # Regressions come first, so that a kind which is back after a long time is not also reported as new.
        try:
            await self._report_regressions(tables)
        except (CostlyQueryError, TableLimitError):  # These may last, and must not hold up new kinds.
            await self._report_new_kinds(tables)
            raise
        await self._report_new_kinds(tables)

    async def _report_regressions(self, tables: Tables) -> None:
        """Queue a notification for each kind that a user had marked as resolved, and that has occurred again."""
        if not (self._regressions.is_due(self._now_ms) or self._candidates()):
            return
        regressions = await self._regressions.check(
            tables, self.rule, self._now_ms, lambda group: self._cooldown_end_ms(group) <= self._now_ms
        )
        for mark, environment, forms, matches, example, failures in regressions:
            # `_report_kind` appends an ordinary notification to `state.closing`, the list of those to send. Amend that
            # one: add when the kind was resolved, and derive its id from the resolution, so that any evaluator gives it
            # the same id.
            resolution = (mark.id, mark.at_ms) if environment is None else (mark.id, mark.at_ms, environment)
            self._report_kind(MessageKind(forms[0].form, forms), matches, example, failures)
            notification = self.state.closing[-1]
            self.state.closing[-1] = replace(
                notification,
                id=digest(self.entry.origin, *resolution, characters=ID_CHARACTERS),
                values=(
                    *notification.values,
                    (IGNORED_AT if mark.surged_ms else RESOLVED_AT, ids.text_of_ms(mark.at_ms)),
                ),
            )

            # It has been reported now, so it must not be reported as a new kind too.
            self._make_known(forms)
            for form in forms:  # Match may not have delivered it yet.
                self._known.add(form, min(matches.to_ms - 1, self._now_ms))

    async def _report_new_kinds(self, tables: Tables) -> None:
        """Read more of the log's history, and once enough of it is known, report the new kinds or schedule that.

        A *candidate* is a masked message text that was unknown when it arrived. Judging the candidates merges similar
        ones into kinds, and discards those that resemble a known text.
        """
        try:
            await self._learn_history(tables)
        finally:  # also while the log cannot be read, the candidates stay within their limit
            if not self._may_report and len(self.groups) > CANDIDATES:
                self._judge_candidates()
        if not self._may_report:
            await self._report_before_history(tables)
            return

        # Enough of the history is known. So the hashes that are left from before an edit stand for forms which the log
        # has lost, and may now make candidates known.
        self._known.trusts_before_edit = True
        for key in self._candidates():
            self._known.recognise(key)
        kinds = self._judge_candidates()

        # Report the kinds whose groups are not in a cooldown, once they have waited long enough.
        ready = [kind for kind in kinds if self._ready_ms(kind) <= self._now_ms]
        if (report_ms := self._report_ms(ready)) <= self._now_ms:
            await self._report(tables, ready)
            self._report_counted()
            return  # it stays due, because further candidates may have come meanwhile

        # If a sender's flood keeps putting that off, report the kinds of the other senders without it.
        others, others_ms = self._beside_lasting_floods(ready)
        if others_ms <= self._now_ms:
            await self._report(tables, others)
            return

        # Otherwise come back when that report is due, or when the next cooldown ends.
        cooldown_ends_ms = (end_ms for kind in kinds if (end_ms := self._ready_ms(kind)) > self._now_ms)
        self._due_ms = min([report_ms, others_ms, *cooldown_ends_ms])

    async def _report_before_history(self, tables: Tables) -> None:
        """Report the new kinds of the senders whose digests were all stored, while the history is still being read.

        A flood leaves a long history, and crowds only its own sender's digests out of the state. So only that sender
        has to wait for the history after a restart.
        """
        if not self._crowded_out or self._now_ms - self._started_ms < RELEARN_MS:
            return
        # Judging takes long, so it is skipped while only the flood has candidates.
        groups = {key.group for key in self._candidates()}
        fully_known = {group for group in groups if digest(sender_of(self.rule.by, group)) not in self._crowded_out}
        if not fully_known:
            return
        ready = [
            kind
            for kind in self._judge_candidates()
            if kind.group in fully_known and self._ready_ms(kind) <= self._now_ms
        ]
        if ready and self._report_ms(ready) <= self._now_ms:
            await self._report(tables, ready)

    def remembers(self, group: GroupState) -> bool:
        return group.latest is not None

    def stored(self) -> ConditionState:
        """Return the state to store, with the digests of the known forms."""
        known = self._known
        known.expire(self._oldest_ms)

        # The next evaluator may rely on the digests (hashes) alone only if none is cut off, and if this one knew the
        # whole history, either from the log or from its own predecessor.
        is_complete = known.fits_in_state and (self._history.is_read or known.has_all_digests)
        kinds = replace(self._counted, last_ms=known.digests(), is_complete=is_complete)
        kinds.before_edit_ms = dict(known.before_edit_ms)
        if self._history.is_read and not known.fits_in_state:
            kinds.crowded_out = known.crowded_out()
        self._wordless.add_to(kinds, known.wordless_digests(), self._oldest_ms)
        return replace(self.whole_state(), kinds=kinds)

    @property
    def _oldest_ms(self) -> int:
        """A form that last occurred before this time is unknown, even for a late record."""
        return self.state.checked_ms - self.rule.new_ms - LATE_MS

    @property
    def _may_report(self) -> bool:
        """True if it knows enough of the past to tell that a kind is new."""
        return self._history.is_read or (self._known.has_all_digests and self._now_ms - self._started_ms >= RELEARN_MS)

    def _set_time(self, time_ms: int) -> None:
        self._now_ms = max(self._now_ms, time_ms)
        self._started_ms = self._started_ms or self._now_ms

    async def _learn_history(self, tables: Tables) -> None:
        """Mark the masked message texts (*forms*) in the fetched part of the log's history as known, and fetch more."""
        if self._history.is_read:
            return
        # The fetched rows may include late messages that are really new, so they wait until `observe` has seen those.
        if self._history.is_held:
            return
        for number, row in enumerate(self._history.rows, 1):
            candidate = self.groups.get(row.key.values)
            just_arrived = candidate.latest if candidate else None  # These matches must not count as history.

            # `with_stand_in` gives all request paths that look like a scanner's the same form. The stored state may
            # know the exact path too, so look that up first.
            self._known.recognise(row.key)
            self._known.learn(with_stand_in(row), just_arrived)
            if number % ROWS_AT_ONCE == 0:
                await asyncio.sleep(0)
        self._history.rows.clear()
        await self._history.read(tables, self.rule)

        # Store a history that has just been read in full, so that the next evaluator need not wait for it again.
        if self._history.is_read and not self._known.has_all_digests:
            self.must_store = True

    # Candidates

    def _candidates(self) -> dict[GroupForm, GroupState]:
        return {GroupForm.of(values): group for values, group in self.groups.items() if group.latest}

    async def _respell_candidates(self, tables: Tables) -> None:
        """After an upgrade, give the waiting candidates the forms that their messages have now.

        Otherwise the history would have their messages under those forms, and make them known without a notification.
        """
        while self._candidates_to_respell:
            key = next(iter(self._candidates_to_respell))
            candidate = self.groups.get(key.values)
            example = await tables.first_message(self.rule, _matches(candidate).ids) if candidate else None
            if example and candidate and self.groups.pop(key.values, None):
                candidate.group = form_of(key.group, example.msg, example.fields).values
                if arrived_since := self.groups.get(candidate.group):
                    candidate.latest = _merge_matches(candidate.latest, _matches(arrived_since))
                self.groups[candidate.group] = candidate
            del self._candidates_to_respell[key]

    def _sender_of(self, kind: MessageKind) -> Sender:
        return self._services.get(kind.forms[0]) if self._tallies_service else sender_of(self.rule.by, kind.group)

    def _by_turns(self, kinds: Iterable[MessageKind]) -> list[MessageKind]:
        """Order kinds so that the senders take turns, and within each sender its groups, such as its environments."""
        return fair_shares.by_turns(fair_shares.by_turns(kinds, lambda kind: kind.group), self._sender_of)

    def _add_candidate(self, key: GroupForm, tally: MatchTally) -> None:
        """Add the matches of an unknown form (masked text) to its candidate, which waits to be judged as new or not.

        A candidate is kept as a GroupState: `latest` has all its matches so far, and `since_ms` is when the first
        arrived.
        """
        candidate = self._get_or_add_group(key.values if tally.group else ())
        matches = MatchRange(tally.messages, tally.ids, tally.first_ms, tally.last_ms + 1)
        candidate.latest = _merge_matches(candidate.latest, matches)
        candidate.since_ms = candidate.since_ms or self._now_ms
        candidate.add_sources(tally.ids)

    def _judge_candidates(self) -> list[MessageKind]:
        """Merge the candidates into kinds, and return the kinds that are new. Their candidates stay until reported.

        A *candidate* is a form (a masked message text) that was unknown when it arrived, and a *kind* is a template
        with the similar forms that fit it. Candidates that resemble a known form become known themselves. This also
        discards imported candidates, limits how many may wait, and updates the rule's warning.
        """
        now_ms = self._now_ms
        self._drop_imported_candidates()
        candidates = self._candidates()

        # A candidate first occurred at its oldest timestamp, or at its arrival (`since_ms`) if it is dated ahead.
        first_seen_ms = {
            form: min(_matches(candidate).from_ms, candidate.since_ms) for form, candidate in candidates.items()
        }

        self._last_backfill_ms = {
            group: at_ms for group, at_ms in self._last_backfill_ms.items() if now_ms - at_ms < IMPORT_MS
        }
        self._recent_reports.expire(now_ms)

        new_kinds = self._limit_waiting_forms(self._kind_detector.new_kinds(first_seen_ms), candidates)

        waiting_forms = {form for kind in new_kinds for form in kind.forms}
        self._make_known(form for form in candidates if form not in waiting_forms)
        self._services = {form: service for form, service in self._services.items() if form in waiting_forms}
        self._awaiting_event &= waiting_forms

        # Warn if a form had to be dropped from memory within the rule's duration, because it may be reported again.
        has_forgotten_early = self._known.lost_ms > max(now_ms - self.rule.new_ms, 0)
        self.warning = TOO_MANY_KINDS if has_forgotten_early else ""
        return new_kinds

    def _limit_waiting_forms(
        self, new_kinds: Sequence[MessageKind], candidates: dict[GroupForm, GroupState]
    ) -> list[MessageKind]:
        """Return the new kinds that may wait for their report, limited so that a flood cannot exhaust the memory.

        Each kind keeps its first TEMPLATE_FORMS forms, and the matches of its other forms are added to the first one.
        Once CANDIDATES forms are waiting, the largest senders' further kinds are only counted for the next summary.
        """
        waiting_kinds = {}  # by their first form
        waiting_form_count = 0
        for kind in self._by_turns(new_kinds):
            if waiting_form_count >= CANDIDATES:
                self._count_for_summary(kind)
                continue
            kept_forms = kind.forms[:TEMPLATE_FORMS]
            first_candidate = candidates[kind.forms[0]]
            for surplus_form in kind.forms[TEMPLATE_FORMS:]:
                surplus_candidate = self.groups.pop(surplus_form.values)
                first_candidate.latest = _merge_matches(first_candidate.latest, _matches(surplus_candidate))
            waiting_kinds[kind.forms[0]] = MessageKind(kind.template, kept_forms)
            waiting_form_count += len(kept_forms)
        return [waiting_kinds[kind.forms[0]] for kind in new_kinds if kind.forms[0] in waiting_kinds]

    def _drop_imported_candidates(self) -> None:
        """Discard the candidates (unknown forms) that are only the last part of an import of old logs.

        Imported records that are older than a day are recognised at once, but those of the last day become candidates.
        They are told from live messages by arriving together with the older ones, and by being older than LIVE_MS.
        """
        for key, candidate in self._candidates().items():
            # `since_ms` is when the candidate arrived. Keep it if no import of its group arrived around that time.
            if abs(self._last_backfill_ms.get(key.group, 0) - candidate.since_ms) >= IMPORT_MS:
                continue
            matches = _matches(candidate)
            live_ms = candidate.since_ms - LIVE_MS

            # If the import's older part had this form too, it is not new. Otherwise, without a live match, it is only
            # forgotten, and so will be reported when it recurs.
            if key in self._known.last_ms and matches.from_ms < live_ms:
                self._make_known([key])
            elif matches.to_ms < live_ms:
                del self.groups[key.values]

    def _make_known(self, keys: Iterable[GroupForm]) -> None:
        for key in keys:
            if candidate := self.groups.pop(key.values, None):
                self._kind_detector.make_known(key, min(_matches(candidate).to_ms - 1, self._now_ms))

    def _matches_of(self, kind: MessageKind) -> MatchRange | None:
        """Return the combined matches of a kind's candidates, or None if all were erased in the meantime."""
        matches = None
        for key in kind.forms:
            if candidate := self.groups.get(key.values):
                matches = _merge_matches(matches, _matches(candidate))
        return matches

    # Reports

    def _cooldown_end_ms(self, values: Group) -> int:
        group = self.groups.get(values)
        return group.fired_ms + self.rule.cooldown_ms if group and group.fired_ms and not self._is_last else 0

    def _ready_ms(self, kind: MessageKind) -> int:
        """Return when a kind's cooldown ends, and with it any wait for the event of which it may be the logged copy."""
        awaits_event = not self._is_last and not self._awaiting_event.isdisjoint(kind.forms)
        return max(self._cooldown_end_ms(kind.group), self._came_ms(kind) + EVENT_DELAY_MS if awaits_event else 0)

    def _report_ms(self, kinds: Sequence[MessageKind]) -> float:
        """Return when to report these kinds unless more appear: 0 for now, or infinity if there is nothing to report.

        They normally wait a moment for further ones. Kinds that were only counted (`_counted.unnamed`) do not wait, and
        nothing does when an edit is about to replace this condition (`_is_last`).
        """
        if not kinds:
            return 0 if self._counted.unnamed else math.inf
        if self._is_last:
            return 0
        came_ms = [*map(self._came_ms, kinds)]
        # Also wait while old records are being imported, because they may yet show that a kind is not new.
        return self._recent_reports.due_ms(came_ms, max(self._last_backfill_ms.values(), default=0), self._now_ms)

    def _came_ms(self, kind: MessageKind) -> int:
        return min(self.groups[key.values].since_ms for key in kind.forms)

    def _beside_lasting_floods(self, kinds: Sequence[MessageKind]) -> tuple[list[MessageKind], float]:
        """Return the kinds of the senders that have no lasting flood, and when to report them by themselves.

        The time is infinity if no sender has such a flood, or if all have one.
        """
        came_ms = defaultdict[Sender, list[int]](list)
        for kind in kinds:
            came_ms[self._sender_of(kind)].append(self._came_ms(kind))
        imported_ms = defaultdict[Sender, int](int)
        for group, at_ms in self._last_backfill_ms.items():
            sender = sender_of(self.rule.by, group)
            imported_ms[sender] = max(imported_ms[sender], at_ms)

        flooding = {sender for sender, times_ms in came_ms.items() if is_lasting_flood(times_ms, imported_ms[sender])}
        others = [kind for kind in kinds if self._sender_of(kind) not in flooding]
        if not (flooding and others):
            return [], math.inf
        active_ms = max(imported_ms[self._sender_of(kind)] for kind in others)
        return others, self._recent_reports.due_ms([*map(self._came_ms, others)], active_ms, self._now_ms)

    async def _report(self, tables: Tables, ready: Sequence[MessageKind]) -> None:
        """Queue the notifications for these kinds, all in one round, so that a destination can combine them.

        Up to NAMED_KINDS get a notification with an example. The others are only counted; see `_report_counted`.
        """
        repeated, waiting, crashed_requests = await self._pair_with_events(tables, ready)
        self._awaiting_event |= waiting
        ready = [kind for kind in ready if waiting.isdisjoint(kind.forms)]
        ignored = await self._ignored(tables)
        wanted = _without_forms(ready, repeated.union(ignored))
        kinds = self._recent_reports.worth_reporting(wanted)
        # A summary has room for only some, and an error matters more than chatter.
        kinds.sort(key=lambda kind: not message_templates.names_trouble(kind.template))
        if len(kinds) > FLOOD_KINDS:
            kinds = self._by_turns(kinds)
        examples: list[Message | None] = []
        lost_texts: dict[GroupForm, GroupForm] = {}  # by the first form of each kind
        for kind in kinds[:NAMED_KINDS]:
            matches = self._matches_of(kind)
            example = await tables.first_message(self.rule, matches.ids) if matches else None
            examples.append(example)
            if example and matches and self.entry.knew_texts:
                text = await lost_text_of(tables, self.rule, self._known, kind.group, example, time_ms=matches.from_ms)
                if text:
                    lost_texts[kind.forms[0]] = text
        failures = await self._failures_of(tables, kinds[:NAMED_KINDS])

        # From here on nothing is awaited. The matches are taken again, because they may have changed meanwhile.
        with_examples = itertools.zip_longest(kinds, examples)
        for kind, example in fair_shares.by_turns(with_examples, lambda pair: self._sender_of(pair[0])):
            # A kind without an example is beyond the limit, or was erased, and then its texts must not be sent.
            if example and (matches := self._matches_of(kind)):
                knew_text = kind.forms[0] in lost_texts and self._known.take_digest(lost_texts[kind.forms[0]])
                if not knew_text and not self._known.knew_before_masking(kind.group, example, matches.from_ms):
                    self._report_kind(kind, matches, example, sum(failures[form] for form in kind.forms))
            else:
                self._count_for_summary(kind)

        # A request that only repeats a crash stays unknown, so that a later outage of its route is still reported.
        # So does an error under a limited mark, which may yet occur outside that limit.
        stays_unknown = crashed_requests.union(form for form, is_limited in ignored.items() if is_limited)
        unreported = {key for kind in ready for key in kind.forms}.difference(*(kind.forms for kind in wanted))
        for key in unreported & stays_unknown:
            self.groups.pop(key.values, None)

        # All other ready kinds are known from now on, reported or not.
        self._make_known(key for kind in ready for key in kind.forms)

    def _report_counted(self) -> None:
        """Queue one notification for all the kinds that were only counted."""
        if self._counted.unnamed:
            self.state.closing.append(self._notification(self._counted.unnamed, self._counted.unnamed_kinds))
        self._counted = StoredKinds()

    async def _ignored(self, tables: Tables) -> dict[GroupForm, bool]:
        """Return the candidates that users have ignored, and for each whether that is by a limited mark."""
        matches = {form: _matches(candidate) for form, candidate in self._candidates().items()}
        return await ignored_forms(tables, self.rule, matches, self._now_ms)

    async def _pair_with_events(self, tables: Tables, kinds: Sequence[MessageKind]) -> Pairing:
        """Find the forms that are one error with an event or a logged line. None are, if that costs too much."""
        candidates = self._candidates()
        matches = {form: _matches(candidates[form]) for kind in kinds for form in kind.forms if form in candidates}
        young = set[GroupForm]()
        for kind in kinds:
            if not self._is_last and self._now_ms < self._came_ms(kind) + EVENT_DELAY_MS:
                young.update(kind.forms)
        try:
            return await pair_new_forms(tables, self.rule, matches, self._known, young)
        except (CostlyQueryError, TableLimitError):
            return Pairing(set(), set(), set())

    async def _failures_of(self, tables: Tables, kinds: Iterable[MessageKind]) -> Counter[GroupForm]:
        """Count the failures of each form, if some kind has several matches that may report the same one."""
        ranges = [matches for matches in map(self._matches_of, kinds) if matches]
        if all(matches.messages == 1 for matches in ranges):
            return Counter()
        span = min(matches.from_ms for matches in ranges), max(matches.to_ms for matches in ranges)
        return await failures_of_forms(tables, self.rule, span)

    def _report_kind(self, kind: MessageKind, matches: MatchRange, example: Message, failures: int) -> None:
        """Queue the notification about one kind of message in `state.closing`, and start its group's cooldown.

        `matches` has the number and the time range of the kind's messages, and `example` is the one that is shown.
        They report that many `failures`, unless that is 0.
        """
        texts = _describe_kind(kind, example)

        # `sources` and `text_sources` record which messages the group's values and the texts come from, so that
        # erasing those messages also removes them from the notification.
        distinct_ids = tuple(dict.fromkeys((example.id, *matches.ids)))
        notification = replace(
            self._notification(matches._replace(ids=(example.id,)), kinds=1),
            occurrences=failures if failures < matches.messages else 0,
            group=kind.group,
            sources=distinct_ids[:SOURCES] if kind.group else (),
            values=tuple(texts.items()),
            text_sources=tuple((name, example.id) for name in texts),
        )
        self.state.closing.append(notification)
        self._recent_reports.add(kind, self._now_ms)

        # The cooldown begins at `fired_ms`, and holds back all kinds of this group, such as all those of one service.
        if self.rule.cooldown_ms:
            group = self._get_or_add_group(kind.group)
            group.fired_ms = self._now_ms
            group.add_sources(matches.ids)

    def _count_for_summary(self, kind: MessageKind) -> None:
        """Add a kind to those that the next summary counts without naming them, and make it known."""
        if matches := self._matches_of(kind):
            self._counted.unnamed = _merge_matches(self._counted.unnamed, matches)
            self._counted.unnamed_kinds += 1
        self._make_known(kind.forms)

    def _notification(self, matches: MatchRange, kinds: int) -> Notification:
        """Build a notification that reports `kinds` new kinds with these matches.

        Its id depends only on the first message, so an evaluator that takes over and builds it again uses the same id.
        """
        return Notification(
            id=digest(self.state.condition, matches.ids[0], characters=ID_CHARACTERS),
            rule=self.rule.name,
            kind=RuleKind.ANY,
            occasion=Occasion.FIRING,
            made_ms=self._now_ms,
            topics=self.rule.topics,
            count=matches.messages,
            ids=matches.ids,
            from_ms=matches.from_ms,
            to_ms=matches.to_ms,
            new_kinds=kinds,
        )


def _describe_kind(kind: MessageKind, example: Message) -> dict[str, str]:
    """Return the texts with which a notification describes a new kind of message, by their names.

    - PATTERN is the masked text for people to read, such as `user <#> not found`.
    - TEMPLATE is the same text in the exact notation that a link to the Patterns view needs.
    - CAUSE is the root cause, FRAME where it was raised, and ERROR_KIND its kind, if `example` has an exception.
    - RECORD_KIND is the value of `@record(kind)`.
    """
    message = DecodedMessage(example.msg, example.fields)
    template, _ = masking_for_patterns.split_cause(kind.template)

    # A kind masks more than the Patterns view does. If the link would not find the example, use the example's own form.
    if not masking_for_patterns.fits(message.form, template):
        template = message.form

    # `masking_for_patterns.shown` takes the readable spelling of the template's words from the example's own text.
    inner_text, _ = unwrapped(example.msg)
    words = f"{inner_text[: masking_for_patterns.READ_CHARACTERS]} {masking_for_patterns.error_of(message.fields)}"
    texts = {PATTERN: masking_for_patterns.shown(template, words), TEMPLATE: masking_for_patterns.spelled(template)}

    cause = root_cause(example.msg, message.fields)
    if cause:
        details = {CAUSE: cause.line, FRAME: cause.frame, ERROR_KIND: cause.kind}
        texts |= {name: text for name, text in details.items() if text}
    return _with_record_kind(texts, kind, words)


def _with_record_kind(texts: dict[str, str], kind: MessageKind, example_text: str) -> dict[str, str]:
    """Return a notification's `texts` with the value of `@record(kind)` added, and the others adjusted to agree.

    For example, a failing request gets `GET /cart 500` as both RECORD_KIND and PATTERN, and loses its CAUSE and FRAME.
    """
    # The template of requests already is a whole key. Any other is only a form, which is empty for most exceptions.
    signature = "" if classify_record.request_of(kind.template) else kind.forms[0].signature
    kind_id = classify_record.listed(own_words.key_from(kind.template, signature))
    texts = texts | {RECORD_KIND: classify_record.spelled(kind_id)}
    match classify_record.category_of(kind_id):
        case "request":
            return {PATTERN: classify_record.shown(kind_id), TEMPLATE: texts[TEMPLATE], RECORD_KIND: texts[RECORD_KIND]}
        case "pattern":
            texts[PATTERN] = classify_record.shown(kind_id, example_text)
        case "exception" if CAUSE in texts:
            texts[CAUSE] = classify_record.title_of_exception(texts[CAUSE], kind_id, example=example_text)
    return texts


def _without_forms(kinds: Iterable[MessageKind], forms: set[GroupForm]) -> list[MessageKind]:
    remaining = (MessageKind(kind.template, [form for form in kind.forms if form not in forms]) for kind in kinds)
    return [kind for kind in remaining if kind.forms]


def _matches(candidate: GroupState) -> MatchRange:
    return candidate.latest or MatchRange.without_matches(candidate.since_ms, candidate.since_ms)


def _merge_matches(earlier: MatchRange | None, later: MatchRange) -> MatchRange:
    """Combine two ranges of matches: add their counts, keep the first ids, and cover both time ranges."""
    if not earlier:
        return later
    return MatchRange(
        earlier.messages + later.messages,
        (*earlier.ids, *later.ids)[:LINES],
        min(earlier.from_ms, later.from_ms),
        max(earlier.to_ms, later.to_ms),
    )
