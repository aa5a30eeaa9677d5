"""Defines `occurrences`, the number of failures behind some messages. Every view that shows that number asks here.

One failure may leave four messages, each from another `Sender`: a Sentry event, the SDK's log, a line in the program's
own log, and an access line. So messages of one error are paired if they are within WINDOW_MS of each other, and do not
name different environments. A failure has at most one message from each sender, so ten sampled events absorb only ten
of 5,000 lines. Without an SDK, every line is a failure.

The input is a table whose rows have only a count and the first and last time. Rows are paired as if their lines could
be anywhere between those times. So the result is the largest of the counts in each step of the table, except that a
copy which falls into the next step is still paired.

A table with steps is costly, and usually one sender has reported every failure, while the others have lost or sampled
some. So the list and the page of an error take that sender's total, unless the messages' times contradict it.

A limited mark may hide an event and leave its copy open. So the rows of such an error come with their `failures`, which
were counted before they were divided; see `messages_of_one_failure.py`.
"""

import itertools
import math
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from common import ids
from common.error_tracking.failure_clues import (
    FailureReport,
    are_from_different_tracers,
    contradict,
    differ,
    make_comparable,
)
from common.error_tracking.logged_copies import WINDOW_MS, distance_ms
from common.error_tracking.marks.error_states import SENDER_FIELDS, Occurrences, Sender
from common.error_tracking.marks.mark_storage import MarkScope, environment_key
from common.protocol.log_message import Message, fields_of
from common.query.grouping.group_by_dimensions import ENVIRONMENT
from common.query.records import derived_record_values

MOST_SKIPPED = 100  # A row looks past at most this many rows that do not fit, so that pairing takes linear time.


def count_failures(rows: Sequence[Occurrences]) -> int:
    """Return the number of failures in a table that tells senders apart."""
    return sum(failures_by_row(rows))


def failures_by_row(rows: Sequence[Occurrences]) -> list[int]:
    """Return for each row how many of its messages are not copies. A failure counts in the row of its best message."""
    tallies = [_Tally(lines, lines.messages if lines.failures is None else lines.failures) for lines in rows]
    if len({lines.sender for lines in rows}) <= 1:
        return [tally.failures for tally in tallies]
    by_error = defaultdict[tuple[MarkScope, str], list[_Tally]](list)
    for tally in sorted(tallies, key=lambda tally: tally.lines.first_ms):
        if tally.lines.failures is None:
            by_error[tally.lines.scope, tally.lines.key].append(tally)

    for of_error, sender in itertools.product(by_error.values(), (Sender.SDK_LOG, Sender.LINE, Sender.ACCESS_LINE)):
        copies = [tally for tally in of_error if tally.lines.sender is sender]
        if not copies:
            continue
        originals = [tally for tally in of_error if tally.lines.sender < sender]
        for original in originals:
            original.unpaired = original.failures
        # Lines that name an environment have fewer partners, so they choose first.
        _pair([copy for copy in copies if copy.lines.environment], originals)
        _pair([copy for copy in copies if not copy.lines.environment], originals)
    return [tally.failures for tally in tallies]


def trend_from_totals(rows: Sequence[Occurrences], messages: Counter[int], step_ms: int) -> Counter[int] | None:
    """Convert the trend of one kind from messages to failures, given that its largest sender has reported them all.

    `rows` need no steps. Trends are keyed by the start of each step. The copies are spread over the steps that have
    room for them, so the shape is approximate if only some failures have one. Return `messages` itself if there are no
    copies, and None if the other senders cannot all be copies. Then only `failures_by_row` with steps can tell.
    """
    if any(lines.failures is not None for lines in rows):
        return None
    if len({lines.sender for lines in rows}) <= 1:
        return messages
    totals_by_scope: dict[MarkScope, dict[Sender, _SenderTotal]] = defaultdict(lambda: defaultdict(_SenderTotal))
    for lines in rows:
        totals_by_scope[lines.scope][lines.sender].add(lines)
    copies: list[_SenderTotal] = []
    for totals in totals_by_scope.values():
        *others, largest = sorted(totals.values(), key=lambda total: (total.messages, total.last_ms - total.first_ms))
        if not all(map(largest.may_include, others)):
            return None
        copies += others
    if not copies:
        return messages

    reach_ms = WINDOW_MS + step_ms
    from_ms = min(total.first_ms for total in copies) - reach_ms
    to_ms = max(total.last_ms for total in copies) + reach_ms
    steps = sorted(step for step in messages.items() if from_ms < step[0] < to_ms)
    room = _room_for_copies(steps, max(map(len, totals_by_scope.values())), reach_ms)
    copies_left = sum(total.messages for total in copies)
    room_left = sum(room.values())
    if copies_left > room_left:
        return None
    failures = messages.copy()
    for time_ms, places in room.items():
        share = round(copies_left * places / room_left)
        failures[time_ms] -= share
        copies_left -= share
        room_left -= places
    return failures


def failure_trend(rows: Iterable[Occurrences], step_ms: int) -> Counter[int]:
    """Count the failures in a table with steps, by the start of each step. The sum agrees with `trend_from_totals`."""
    rows_by_key = defaultdict[str, list[Occurrences]](list)
    for lines in rows:
        rows_by_key[lines.key].append(lines)
    trend = Counter[int]()
    for of_key in rows_by_key.values():
        messages = Counter[int]()
        paired = Counter[int]()
        for lines, failures in zip(of_key, failures_by_row(of_key), strict=True):
            start_ms = lines.first_ms - lines.first_ms % step_ms
            messages[start_ms] += lines.messages
            paired[start_ms] += failures
        listed = trend_from_totals(of_key, messages, step_ms)
        trend.update(listed if listed and listed.total() != paired.total() else paired)
    return trend


def originals_of_copies(messages: Iterable[Message], *, are_all_copies: bool) -> dict[str, str]:
    """Pair single messages of one error, the nearest first. Map each copy's id to the id of its original.

    If the counts show that one sender has every failure, the others `are_all_copies`, whatever their trace ids.
    """
    reports = [FailureReport.of_message(_row_of(message), message) for message in messages]
    make_comparable(reports)
    by_sender = defaultdict[Sender, list[FailureReport]](list)
    for report in reports:
        by_sender[report.lines.sender].append(report)

    def remoteness(pair: tuple[FailureReport, FailureReport]) -> tuple[bool, int]:
        copy, original = pair
        return not copy.trace or copy.trace != original.trace, distance_ms(copy.lines, original.lines)

    originals: dict[str, str] = {}
    failures = by_sender[Sender.EVENT]
    for sender in (Sender.SDK_LOG, Sender.LINE):
        copies = by_sender[sender]
        heeds_traces = not (are_all_copies or are_from_different_tracers(copies, failures))
        paired = set()
        for copy, original in sorted(itertools.product(copies, failures), key=remoteness):
            if copy.lines.last_id in originals or original in paired:
                continue
            are_apart = contradict(copy.clues, original.clues) or (heeds_traces and differ(copy.trace, original.trace))
            if not are_apart and distance_ms(copy.lines, original.lines) <= WINDOW_MS:
                originals[copy.lines.last_id] = original.lines.last_id
                paired.add(original)
        failures += [copy for copy in copies if copy.lines.last_id not in originals]
    return originals


def _room_for_copies(steps: Iterable[tuple[int, int]], senders: int, reach_ms: int) -> dict[int, int]:
    """Return how many messages of each step would be copies if all senders had reported every failure.

    `steps` are pairs of a start and a count of messages, in order. A copy may fall into a step that starts up to
    `reach_ms` later. Steps without room are left out.
    """
    room = {}
    previous_ms = 0
    copies_to_come = 0
    for start_ms, messages in steps:
        if start_ms - previous_ms > reach_ms:
            copies_to_come = 0
        failures = math.ceil((messages - copies_to_come) / senders)
        copies_to_come += failures * senders - messages
        if messages > failures:
            room[start_ms] = messages - failures
        previous_ms = start_ms
    return room


def _row_of(message: Message) -> Occurrences:
    fields = fields_of(message.fields)
    environment = derived_record_values.value_of(ENVIRONMENT, fields)
    sender = Sender.of(*map(fields.get, SENDER_FIELDS))
    time_ms = ids.time_ms(message.id)
    scope = MarkScope("", None)
    return Occurrences(scope, environment, None, "", 1, time_ms, time_ms, last_id=message.id, sender=sender)


@dataclass(slots=True)
class _Tally:
    """A row while it is being paired. `unpaired` of its `failures` still lack a copy from the current sender."""

    lines: Occurrences
    failures: int
    unpaired: int = 0


def _pair(copies: Iterable[_Tally], originals: Iterable[_Tally]) -> None:
    """Take from the failures of `copies` those that `originals` already count. Both must be ordered by first time."""
    waiting = deque(originals)
    for copy in copies:
        skipped: list[_Tally] = []
        while copy.failures and waiting and len(skipped) < MOST_SKIPPED:
            original = waiting[0]
            if not original.unpaired or original.lines.last_ms < copy.lines.first_ms - WINDOW_MS:
                waiting.popleft()  # It is of no use to later copies either.
            elif original.lines.first_ms > copy.lines.last_ms + WINDOW_MS:
                break
            # Releases are not compared, because a log often has a version number where the SDK has a commit's hash.
            elif copy.lines.differs_in_environment(original.lines):
                skipped.append(waiting.popleft())
            else:
                pairs = min(copy.failures, original.unpaired)
                copy.failures -= pairs
                original.unpaired -= pairs
        waiting.extendleft(reversed(skipped))


@dataclass(slots=True)
class _SenderTotal:
    """The messages of one error from one sender. `by_environment` counts those that name an environment."""

    messages: int = 0
    first_ms: int = ids.HIGHEST_MS
    last_ms: int = 0
    by_environment: dict[str, int] = field(default_factory=dict)

    def add(self, lines: Occurrences) -> None:
        self.messages += lines.messages
        self.first_ms = min(self.first_ms, lines.first_ms)
        self.last_ms = max(self.last_ms, lines.last_ms)
        if lines.environment:
            name = environment_key(lines.environment)
            self.by_environment[name] = self.by_environment.get(name, 0) + lines.messages

    def may_include(self, other: "_SenderTotal") -> bool:
        """False if the times or the environments show that the other sender has further failures."""
        if other.first_ms < self.first_ms - WINDOW_MS or other.last_ms > self.last_ms + WINDOW_MS:
            return False
        surplus = sum(max(count - self.by_environment.get(name, 0), 0) for name, count in other.by_environment.items())
        return surplus <= self.messages - sum(self.by_environment.values())
