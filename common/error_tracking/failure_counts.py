"""Defines `occurrences`, the number of failures behind some messages. Every view that shows that number asks here.

One failure may leave four messages, each from another `Sender`: a Sentry event, the SDK's log, a line in the program's
own log, and an access line. So messages of one error are paired if they are within WINDOW_MS of each other, and do not
name different environments. A failure has at most one message from each sender, so ten sampled events absorb only ten
of 5,000 lines. Without an SDK, every line is a failure.

The input is a table whose rows have only a count and the first and last time. Rows are paired as if their lines could
be anywhere between those times. So the result is the largest of the counts in each step of the table, except that a
copy which falls into the next step is still paired.
"""

import itertools
import math
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from common import ids
from common.error_tracking.logged_copies import WINDOW_MS, distance_ms
from common.error_tracking.marks.error_states import SENDER_FIELDS, Occurrences, Sender
from common.error_tracking.marks.mark_storage import MarkScope, environment_key
from common.protocol.log_message import Message, fields_of
from common.query import derived_record_values
from common.query.group_by_dimensions import ENVIRONMENT

MOST_SKIPPED = 100  # A row looks past at most this many rows that do not fit, so that pairing takes linear time.


def count_failures(rows: Sequence[Occurrences]) -> int:
    """Return the number of failures in a table that tells senders apart."""
    return sum(failures_by_row(rows))


def failures_by_row(rows: Sequence[Occurrences]) -> list[int]:
    """Return for each row how many of its messages are not copies. A failure counts in the row of its best message."""
    if len({lines.sender for lines in rows}) <= 1:
        return [lines.messages for lines in rows]
    tallies = [_Tally(lines, lines.messages) for lines in rows]
    by_error = defaultdict[tuple[MarkScope, str], list[_Tally]](list)
    for tally in sorted(tallies, key=lambda tally: tally.lines.first_ms):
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


def messages_per_failure(rows: Iterable[Occurrences]) -> int | None:
    """Return how many messages each failure of one kind has left, or None if only a table with steps can tell.

    Steps are not needed if all senders have equally many messages, and begin and end together. The kind must have the
    same number of senders in each service.
    """
    by_scope = defaultdict[MarkScope, dict[Sender, list[Occurrences]]](dict)
    for lines in rows:
        by_scope[lines.scope].setdefault(lines.sender, []).append(lines)
    senders = {len(by_sender) for by_sender in by_scope.values()}
    if senders <= {1}:
        return 1
    if len(senders) == 1 and all(_agree(by_sender.values()) for by_sender in by_scope.values()):
        return senders.pop()
    return None


def divided_trend(messages: Counter[int], divisor: int) -> Counter[int]:
    """Convert messages to failures in each step of time. A failure that spans two steps counts in the first."""
    failures = Counter[int]()
    copies_to_come = 0
    for time_ms, count in sorted(messages.items()):
        failures[time_ms] = begun = math.ceil((count - copies_to_come) / divisor)
        copies_to_come += begun * divisor - count
    return failures


def originals_of_copies(messages: Iterable[Message]) -> dict[str, str]:
    """Pair single messages of one error, the nearest first. Map each copy's id to that of its failure's best one."""
    by_sender = defaultdict[Sender, list[Occurrences]](list)
    for message in messages:
        lines = _row_of(message)
        by_sender[lines.sender].append(lines)

    originals: dict[str, str] = {}
    failures = by_sender[Sender.EVENT]
    for sender in (Sender.SDK_LOG, Sender.LINE):
        copies = by_sender[sender]
        paired = set()
        for copy, original in sorted(itertools.product(copies, failures), key=lambda pair: distance_ms(*pair)):
            if distance_ms(copy, original) > WINDOW_MS:
                break
            if not (copy.last_id in originals or original.last_id in paired or _differ_in_environment(copy, original)):
                originals[copy.last_id] = original.last_id
                paired.add(original.last_id)
        failures += [copy for copy in copies if copy.last_id not in originals]
    return originals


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
            elif _differ_in_environment(copy.lines, original.lines):
                skipped.append(waiting.popleft())
            else:
                pairs = min(copy.failures, original.unpaired)
                copy.failures -= pairs
                original.unpaired -= pairs
        waiting.extendleft(reversed(skipped))


def _differ_in_environment(first: Occurrences, second: Occurrences) -> bool:
    """Releases are not compared, because a log often has a version number where the SDK has a commit's hash."""
    if not (first.environment and second.environment):
        return False
    return environment_key(first.environment) != environment_key(second.environment)


def _agree(rows_by_sender: Iterable[list[Occurrences]]) -> bool:
    """True if the senders have as many messages, in each environment that they name, and begin and end together."""
    counts = set()
    by_environments = set()
    starts_ms = []
    ends_ms = []
    for rows in rows_by_sender:
        counts.add(sum(lines.messages for lines in rows))
        if any(lines.environment for lines in rows):
            by_environment = Counter[str]()
            for lines in rows:
                by_environment[environment_key(lines.environment)] += lines.messages
            by_environments.add(frozenset(by_environment.items()))
        starts_ms.append(min(lines.first_ms for lines in rows))
        ends_ms.append(max(lines.last_ms for lines in rows))
    if len(counts) > 1 or len(by_environments) > 1:
        return False
    return all(max(times_ms) - min(times_ms) <= WINDOW_MS for times_ms in (starts_ms, ends_ms))
