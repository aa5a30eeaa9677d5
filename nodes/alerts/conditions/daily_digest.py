"""The condition of digest rules, which report the important changes in the log once a day, at a set time."""

from collections.abc import Sequence
from datetime import datetime, time, timedelta

from common import ids
from common.alerts import daily_digest_rows
from common.alerts.evaluator_protocol import MatchTally, Watch
from common.alerts.notifications import Notification, Occasion
from common.alerts.rules import Rule, RuleEntry, RuleKind
from common.analysis.changes.baseline_periods import DAY_MS, HOUR_MS, MINUTE_MS
from common.analysis.changes.find_changes import ChangeQuestion
from common.analysis.changes.report_schema import ChangeReport
from common.text import times
from common.text.plurals import counted
from nodes.alerts.conditions.base import RETRY_MS, Condition
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.conditions.notification_builder import ID_CHARACTERS
from nodes.alerts.conditions.state import ConditionState, digest

ARRIVAL_MS = 10_000  # A digest waits this long for the last lines of its day.
LONGEST_MS = 7 * DAY_MS + HOUR_MS  # A longer range could not be compared with the week before.
PAUSES_MS = (10_000, MINUTE_MS, 10 * MINUTE_MS, HOUR_MS)  # between the attempts for one due time


class DailyDigest(Condition):
    """Queries what has changed since `state.digested_ms`, at each due time after `state.checked_ms`.

    Both times advance only when the query has succeeded, so the next digest covers the days of an outage or a failure.
    """

    def __init__(self, entry: RuleEntry, rule: Rule, state: ConditionState, start_ms: int) -> None:
        super().__init__(entry, rule, state, start_ms)
        self.state.kind = RuleKind.ANY  # The stored format has no kind of its own for digests.
        self.state.is_edited = False  # A digest has no groups that an edit could have dropped.

        # Only times after the last edit become due. Changing 18:00 to 08:00 at noon must not send a digest at once.
        if entry.revision:
            self.state.checked_ms = max(self.state.checked_ms, ids.time_ms(entry.revision))

        # The first digest of a new rule covers a whole day, from the previous due time on.
        if not self.state.digested_ms:
            self.state.digested_ms = last_due_ms(rule, self.state.checked_ms)

        self._read_ms = 0  # All records that arrived before this time have been read.
        self._due_ms = 0  # The latest due time up to then.
        self._ready_ms = 0  # From this time on, the digest for `_due_ms` may be computed.
        self._failures = 0  # The failed attempts at that digest.
        self._retry_ms = 0  # The earliest time of the next attempt.

    def amend(self, entry: RuleEntry, rule: Rule) -> None:
        super().amend(entry, rule)
        self._failures = self._retry_ms = 0  # An edit or a mute clears the error, so a new attempt must restore it.

    def watch(self, position: str) -> Watch:
        return Watch(position=position, search=self.rule.search, topics=self.rule.topics, needs_ids=False)

    def observe(self, tallies: Sequence[MatchTally]) -> None:
        """Matches only show that the query works."""

    def advance(self, read_ms: int, serving_ms: int, /, *, is_last: bool) -> None:
        """Work out the latest due time up to `read_ms`, and from when the digest for it may be computed.

        The log has been read up to `read_ms`, and the log store has been up since `serving_ms`. `is_last` means that
        the rule was edited at `read_ms`, so this condition is about to be replaced and cannot wait for further lines.
        """
        due_ms = last_due_ms(self.rule, read_ms)

        # A clock that was far ahead has marked future digests as done. Go back, or none would be sent until then.
        if self.state.checked_ms > read_ms + DAY_MS:
            self.state.checked_ms = due_ms
            self.state.digested_ms = min(self.state.digested_ms, due_ms)
            self.must_store = True

        # Each day's digest gets its own series of attempts.
        if due_ms != self._due_ms:
            self._failures = self._retry_ms = 0
        self._read_ms = read_ms
        self._due_ms = due_ms
        if is_last:
            self._ready_ms = due_ms
        elif serving_ms > due_ms:
            # The log store was down. Until shippers have sent what they buffered, their services seem to have stopped.
            self._ready_ms = serving_ms + RETRY_MS
        else:
            self._ready_ms = due_ms + ARRIVAL_MS

    @property
    def needs_query(self) -> bool:
        is_owed = self._due_ms > self.state.checked_ms and self._failures <= len(PAUSES_MS)
        return is_owed and self._read_ms >= max(self._ready_ms, self._retry_ms)

    async def query(self, tables: Tables) -> None:
        """Compute the digest that is due, and queue its notification if it has anything worth sending.

        An error is raised again, after the next attempt has been scheduled.
        """
        # The digest covers everything since the last one that succeeded (`digested_ms`), but at most a week.
        until_ms = self._due_ms
        is_last_attempt = self._failures == len(PAUSES_MS)
        # The last attempt takes a single day, so that a day which cannot be computed does not spoil the following ones.
        earliest_ms = last_due_ms(self.rule, until_ms - 1) if is_last_attempt else until_ms - LONGEST_MS
        since_ms = max(self.state.digested_ms, earliest_ms)
        zone = times.zone_of(self.rule.tz)
        question = ChangeQuestion(since_ms, until_ms, self._read_ms, self.rule.search, zone)
        try:
            report = await tables.changes(question, self.rule.topics)
        except Exception:
            if not is_last_attempt:
                self._retry_ms = self._read_ms + PAUSES_MS[self._failures]
            self._failures += 1
            raise

        # Add notes on what the digest leaves out. One that follows a gap is always sent, so that the gap is reported.
        if report.hidden:
            report.notes.append(f"Hidden: {counted(report.hidden, 'change')} of ignored kinds.")
        has_gap = since_ms > self.state.digested_ms
        if has_gap:
            start, end = map(ids.text_of_ms, (self.state.digested_ms, since_ms))
            report.notes.insert(0, f"No digest covers {start} to {end}, because the rule could not be evaluated.")
        if has_gap or daily_digest_rows.is_worth_sending(report):
            self.state.closing.append(self._notification(report, since_ms, until_ms))
        self.state.checked_ms = self.state.digested_ms = until_ms
        self.must_store = True

    def _notification(self, report: ChangeReport, since_ms: int, until_ms: int) -> Notification:
        """Build the notification of a digest.

        Its id depends only on the rule and the range, so repeats are recognised.
        """
        # The count has all that a digest could list: the changes, the rare lines that came just before the important
        # ones, and the rows that the report had no room for.
        rare_lines = sum(len(row.preceded_by or ()) for row in report.changes if row.important)
        notification = Notification(
            id=digest(self.entry.origin, since_ms, until_ms, characters=ID_CHARACTERS),
            rule=self.rule.name,
            kind=RuleKind.ANY,
            occasion=Occasion.FIRING,
            made_ms=self._read_ms,
            topics=self.rule.topics,
            count=len(report.changes) + rare_lines + report.left_out,
            from_ms=since_ms,
            to_ms=until_ms,
        )
        return daily_digest_rows.with_rows(notification, daily_digest_rows.chosen_rows(report), report.notes)


def last_due_ms(rule: Rule, now_ms: int) -> int:
    """Return the latest time up to `now_ms` at which the rule's daily digest was due, in the rule's time zone.

    If daylight saving skips that time of day, the digest is due later by the length of the jump. If the time occurs
    twice, it is due the first time.
    """
    zone = times.zone_of(rule.tz)
    day = datetime.fromtimestamp(now_ms // 1_000, zone).date()
    while True:
        due_ms = 1_000 * round(datetime.combine(day, time.fromisoformat(rule.changes_at), zone).timestamp())
        if due_ms <= now_ms:
            return due_ms
        day -= timedelta(days=1)
