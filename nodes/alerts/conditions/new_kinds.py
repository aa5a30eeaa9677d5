"""The condition that reports each kind of message that has not occurred for some time.

`Match` tallies the arrivals by group and form. A form that has not occurred within the rule's duration becomes a
*candidate*, which waits in `groups` under the values of its group followed by its form. `query` merges the candidates
with the known forms into kinds, as the Patterns view does. The candidates of a known kind become known at once. New
kinds wait until no further one has come for a moment, so that a burst of names is one kind, and a flood one summary.

The known forms are read from the log whenever the condition starts, and nothing is reported before that has ended.
The state adds only digests of them, because the log cannot tell what retention has removed, nor whether a late record
arrived before the stored position. If it has the digests of all, they alone decide which forms have occurred.
"""

import asyncio
import heapq
import math
from collections.abc import Sequence
from operator import itemgetter

from msgspec.structs import replace

from common import VERSION
from common.client.log import loop_time
from common.formats.causes import cause_of
from common.formats.wrappers import unwrapped
from common.protocol.alert_rules import LATE_MS, Group, Rule, RuleEntry, RuleKind
from common.protocol.alerts import MatchTally, Watch
from common.protocol.content import Message
from common.protocol.notifications import CAUSE, FLOOD_KINDS, LINES, PATTERN, TEMPLATE, Notification, Occasion
from common.query import dimensions, masking
from common.query.reducers import templates
from common.query.reducers.known_kinds import MOST_FORMS, TEMPLATE_FORMS, FormRow, GroupForm, KnownKinds, MessageKind
from common.query.text import fields_of
from nodes.alerts.conditions.base import Condition
from nodes.alerts.conditions.notifier import ID_CHARACTERS
from nodes.alerts.conditions.past_forms import SLICE_S, PastForms
from nodes.alerts.conditions.state import GROUPS, SOURCES, ConditionState, GroupState, MatchRange, StoredKinds, digest
from nodes.alerts.conditions.tables import Tables

GATHER_MS = (2_000, 15_000)  # new kinds wait until none has come for the first time, but at most for the second
FLOOD_GATHER_MS = (10_000, 120_000)  # the same, if there were more than FLOOD_KINDS within FLOOD_MS
FLOOD_MS = 300_000
REPORTED_MS = 3_600_000  # for so long, a reported form keeps a third variant of it from being reported
NAMED_KINDS = 200  # limit on the kinds that one summary names; it counts the others
CANDIDATES = 2_000  # limit on the forms that wait; further kinds are only counted
STORED_DIGESTS = 2_000  # limit on the digests in a state, which is stored every minute
IMPORT_MS = 60_000  # late records that arrive within this time of a backfill of their group are part of it ...
LIVE_MS = 600_000  # ... unless they are at most this old
RELEARN_MS = 30_000  # a successor that has all digests reports after this time, even if it is still reading the log
ROWS_AT_ONCE = 250  # of the past are taken in before other work may run
TOO_MANY_KINDS = f"it remembers only {MOST_FORMS:,} forms of messages, so it may repeat a kind; narrow its query or by"


class NewKinds(Condition):
    """Its notifications are events, like those of an any-match rule. It puts them into `state.closing`."""

    def __init__(self, entry: RuleEntry, rule: Rule, state: ConditionState, start_ms: int) -> None:
        super().__init__(entry, rule, state, start_ms)
        stored = state.kinds or StoredKinds()
        # Release 0.4.0 cannot read a state of another kind.
        self.state = replace(self.state, kind=RuleKind.ANY, kinds=StoredKinds(), is_edited=False, release=VERSION)
        self._known = KnownKinds(rule.new_ms)
        self._inherited = dict(stored.last_ms)  # the digests whose forms it has not seen yet
        self._has_all_digests = stored.is_complete and state.release == VERSION  # another release may mask otherwise
        self._unnamed, self._unnamed_kinds = stored.unnamed, stored.unnamed_kinds
        self._past = PastForms(self.state.checked_ms - rule.new_ms - LATE_MS, self.state.checked_ms)
        self._reported_ms: dict[GroupForm, int] = {}
        self._backfilled_ms: dict[Group, int] = {}  # when a backfill of each group last arrived
        self._now_ms = self._started_ms = 0  # until the first Match
        self._changed_ms = 0  # when the first candidate came that `query` has not seen
        self._due_ms: float = 0
        self._is_last = False

    def watch(self, position: str) -> Watch:
        rule = self.rule
        step_ms = min(max(rule.new_ms, 60_000), LATE_MS)  # so that one tally does not span a kind's absence
        by = (*rule.by, dimensions.PATTERN)
        return Watch(position=position, search=rule.search, topics=rule.topics, by=by, step_ms=step_ms, groups=GROUPS)

    def observe(self, tallies: Sequence[MatchTally]) -> None:
        self._set_time(self.observed_ms)
        for tally in tallies:
            key = _key(tally.group)
            # A time in the future would hide the kind for longer than the duration.
            first_ms, last_ms = min(tally.first_ms, self._now_ms), min(tally.last_ms, self._now_ms)
            if inherited_ms := self._inherited and self._inherited.pop(digest(key), 0):
                self._known.add(key, inherited_ms)
            if first_ms < self.state.checked_ms - LATE_MS:
                self._backfilled_ms[key.group] = self._now_ms
                self._changed_ms = self._changed_ms or self._now_ms
                self._known.add(key, last_ms)
            elif self._known.has(key, first_ms):
                self._known.add(key, last_ms)
            else:
                candidate = self._group(tally.group)
                matches = MatchRange(tally.messages, tally.ids, tally.first_ms, tally.last_ms + 1)
                candidate.latest = _joined(candidate.latest, matches)
                candidate.since_ms = candidate.since_ms or self._now_ms
                candidate.add_sources(tally.ids)
                self._changed_ms = self._changed_ms or self._now_ms

    def advance(self, read_ms: int, _serving_ms: int, *, is_last: bool) -> None:
        self._set_time(read_ms)
        self.state.checked_ms = read_ms
        self._is_last = is_last

    def shift_clock(self, step_ms: int) -> None:
        for group in self.groups.values():
            if group.latest:
                group.since_ms += step_ms
        self._now_ms = self._started_ms = self._changed_ms = 0
        self._due_ms = 0
        self._reported_ms.clear()

    @property
    def needs_query(self) -> bool:
        if self._is_last:
            return bool(self._candidates() or self._unnamed)
        return bool(self._now_ms) and (not self._past.is_read or bool(self._changed_ms) or self._now_ms >= self._due_ms)

    @property
    def lag_ms(self) -> int:
        """While it reads the past, the time for which its oldest candidate has waited."""
        if self._past.is_read:
            return max(self._now_ms - self._changed_ms, 1) if self._changed_ms else 0
        oldest_ms = min((candidate.since_ms for candidate in self._candidates().values()), default=self._now_ms)
        return max(self._now_ms - oldest_ms, 1)

    async def query(self, tables: Tables) -> None:
        try:
            await self._learn(tables)
        finally:  # also while the log cannot be read, this keeps the candidates within their limit
            kinds = self._judge()
        may_report = self._past.is_read or (self._has_all_digests and self._now_ms - self._started_ms >= RELEARN_MS)
        if not may_report:
            return
        ready = [kind for kind in kinds if self._cooldown_end_ms(kind.group) <= self._now_ms]
        self._due_ms = self._report_ms(ready)
        if self._due_ms <= self._now_ms:
            await self._report(tables, ready)
            self._due_ms = self._report_ms([])
        cooling = (end_ms for kind in kinds if (end_ms := self._cooldown_end_ms(kind.group)) > self._now_ms)
        self._due_ms = min([self._due_ms, *cooling])

    def remembers(self, group: GroupState) -> bool:
        return group.latest is not None

    def stored(self) -> ConditionState:
        oldest_ms = self.state.checked_ms - self.rule.new_ms - LATE_MS
        self._known.expire(oldest_ms)
        self._inherited = {key: last_ms for key, last_ms in self._inherited.items() if last_ms >= oldest_ms}
        # Retention removes the oldest first, so their digests are needed most.
        oldest = heapq.nsmallest(STORED_DIGESTS, self._known.last_ms.items(), key=itemgetter(1))
        digests = [*self._inherited.items(), *((digest(key), last_ms) for key, last_ms in oldest)]
        has_room = len(self._inherited) + len(self._known.last_ms) <= STORED_DIGESTS
        kinds = StoredKinds(
            last_ms=dict(heapq.nsmallest(STORED_DIGESTS, digests, key=itemgetter(1))),
            is_complete=has_room and (self._past.is_read or self._has_all_digests),
            unnamed=self._unnamed,
            unnamed_kinds=self._unnamed_kinds,
        )
        return replace(self.whole_state(), kinds=kinds)

    def _set_time(self, time_ms: int) -> None:
        self._now_ms = max(self._now_ms, time_ms)
        self._started_ms = self._started_ms or self._now_ms

    def _candidates(self) -> dict[GroupForm, GroupState]:
        return {_key(values): group for values, group in self.groups.items() if group.latest}

    async def _learn(self, tables: Tables) -> None:
        """Read the past for about a second."""
        began_s = loop_time()
        while not self._past.is_read and loop_time() - began_s < SLICE_S:
            for number, row in enumerate(await self._past.next_slice(tables, self.rule), 1):
                self._learn_row(row)
                if number % ROWS_AT_ONCE == 0:
                    await asyncio.sleep(0)
            self.must_store |= self._past.is_read and not self._has_all_digests

    def _learn_row(self, row: FormRow) -> None:
        """Take in a form of the past. Its messages may include late ones, which have arrived since the position."""
        if inherited_ms := self._inherited and self._inherited.pop(digest(row.key), 0):
            self._known.add(row.key, inherited_ms)
        if self._has_all_digests:
            return
        candidate = self.groups.get(_values(row.key))
        late = candidate.latest if candidate else None
        if not late or row.last_ms < late.from_ms:
            self._known.add(row.key, row.last_ms)
        elif row.first_ms < late.from_ms or row.messages > late.messages:
            self._known.add(row.key, row.first_ms)

    def _judge(self) -> list[MessageKind]:
        """The new kinds among the candidates. All other candidates become known."""
        now_ms, candidates = self._now_ms, self._candidates()
        self._changed_ms = 0
        self._reported_ms = {key: at_ms for key, at_ms in self._reported_ms.items() if now_ms - at_ms < REPORTED_MS}
        first_ms = {
            key: min(_matches(candidate).from_ms, candidate.since_ms)
            for key, candidate in candidates.items()
            if not self._is_imported(key, candidate)
        }
        self._backfilled_ms = {key: at_ms for key, at_ms in self._backfilled_ms.items() if now_ms - at_ms < IMPORT_MS}
        kinds, room = [], CANDIDATES
        for kind in self._known.new_kinds(first_ms, self._reported_ms):
            if room <= 0:
                self._count_unnamed(kind)
                continue
            first = candidates[kind.forms[0]]
            for key in kind.forms:
                del candidates[key]
            for key in kind.forms[TEMPLATE_FORMS:]:
                first.latest = _joined(first.latest, _matches(self.groups.pop(_values(key))))
            kinds.append(MessageKind(kind.template, kind.forms[:TEMPLATE_FORMS]))
            room -= len(kinds[-1].forms)
        for key in candidates:
            self._make_known(key)
        self.warning = TOO_MANY_KINDS if self._known.lost_ms > max(now_ms - self.rule.new_ms, 0) else ""
        return kinds

    def _is_imported(self, key: GroupForm, candidate: GroupState) -> bool:
        """True for a candidate from the last day of an import."""
        is_late = _matches(candidate).from_ms < candidate.since_ms - LIVE_MS
        return is_late and abs(self._backfilled_ms.get(key.group, 0) - candidate.since_ms) < IMPORT_MS

    def _make_known(self, key: GroupForm) -> None:
        if candidate := self.groups.pop(_values(key), None):
            self._known.add(key, min(_matches(candidate).to_ms - 1, self._now_ms))

    def _count_unnamed(self, kind: MessageKind) -> None:
        """Count a kind for the next summary, and make it known."""
        if matches := self._matches_of(kind):
            self._unnamed = _joined(self._unnamed, matches)
            self._unnamed_kinds += 1
        for key in kind.forms:
            self._make_known(key)

    def _matches_of(self, kind: MessageKind) -> MatchRange | None:
        """None if all its candidates were erased meanwhile."""
        matches = None
        for key in kind.forms:
            if candidate := self.groups.get(_values(key)):
                matches = _joined(matches, _matches(candidate))
        return matches

    def _cooldown_end_ms(self, values: Group) -> int:
        group = self.groups.get(values)
        return group.fired_ms + self.rule.cooldown_ms if group and group.fired_ms and not self._is_last else 0

    def _report_ms(self, kinds: Sequence[MessageKind]) -> float:
        """When some new kinds are to be reported, unless further ones come."""
        if not kinds:
            return 0 if self._unnamed else math.inf
        if self._is_last:
            return 0
        came_ms = [min(self.groups[_values(key)].since_ms for key in kind.forms) for kind in kinds]
        lately = sum(self._now_ms - reported_ms < FLOOD_MS for reported_ms in self._reported_ms.values())
        quiet_ms, longest_ms = FLOOD_GATHER_MS if len(kinds) + lately > FLOOD_KINDS else GATHER_MS
        # The earlier part of an import may yet show that a kind is old.
        active_ms = max([*came_ms, *self._backfilled_ms.values()])
        return min(active_ms + quiet_ms, min(came_ms) + longest_ms)

    async def _report(self, tables: Tables, kinds: Sequence[MessageKind]) -> None:
        """Make the notifications of some kinds, all in one round, so that a destination can send them as one."""
        # A summary has room for only some, and an error matters more than chatter.
        kinds = sorted(kinds, key=lambda kind: not templates.names_trouble(kind.template))
        examples: list[Message | None] = []
        for kind in kinds[:NAMED_KINDS]:
            matches = self._matches_of(kind)
            examples.append(await tables.first_message(self.rule, matches.ids) if matches else None)
        for kind, example in zip(kinds, examples, strict=False):
            matches = self._matches_of(kind)
            if not (matches and example):  # the texts of erased messages must not be sent
                self._count_unnamed(kind)
                continue
            self.state.closing.append(self._named(kind, matches, example))
            self._reported_ms[kind.forms[0]] = self._now_ms
            for key in kind.forms:
                self._make_known(key)
            if self.rule.cooldown_ms:
                group = self._group(kind.group)
                group.fired_ms = self._now_ms
                group.add_sources(matches.ids)
        for kind in kinds[NAMED_KINDS:]:
            self._count_unnamed(kind)
        if self._unnamed:
            self.state.closing.append(self._notification(self._unnamed, self._unnamed_kinds))
        self._unnamed, self._unnamed_kinds = None, 0

    def _named(self, kind: MessageKind, matches: MatchRange, example: Message) -> Notification:
        fields = fields_of(example.fields)
        words = f"{unwrapped(example.msg)[0][: masking.READ_CHARACTERS]} {masking.error_of(fields)}"
        texts = {PATTERN: masking.shown(kind.template, words), TEMPLATE: masking.spelled(kind.template)}
        if cause := cause_of(example.msg, fields):
            texts[CAUSE] = cause
        return replace(
            self._notification(matches._replace(ids=(example.id,)), 1),
            group=kind.group,
            sources=tuple(dict.fromkeys((example.id, *matches.ids)))[:SOURCES] if kind.group else (),
            values=tuple(texts.items()),
            text_sources=tuple((name, example.id) for name in texts),
        )

    def _notification(self, matches: MatchRange, kinds: int) -> Notification:
        """Its id depends only on the first message, so a successor that makes it again gives it the same one."""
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


def _key(values: Group) -> GroupForm:
    """The inverse of `_values`."""
    return GroupForm(values[:-1], (values[-1] if values else None) or "")


def _values(key: GroupForm) -> Group:
    """The key of a candidate in `groups`, which is also the group of its tallies."""
    return (*key.group, key.form)


def _matches(candidate: GroupState) -> MatchRange:
    return candidate.latest or MatchRange(0, (), candidate.since_ms, candidate.since_ms)


def _joined(earlier: MatchRange | None, later: MatchRange) -> MatchRange:
    if not earlier:
        return later
    return MatchRange(
        earlier.messages + later.messages,
        (*earlier.ids, *later.ids)[:LINES],
        min(earlier.from_ms, later.from_ms),
        max(earlier.to_ms, later.to_ms),
    )
