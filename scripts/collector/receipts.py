"""Remembers which lines were stored under which receipt, so that the collector can tell what a restored log lacks.

A server answers each request with a *receipt*: the numbers that its records have reached in some *origins*, each of
which is one run of a logging node. A restore cuts the origins short. So a receipt with a higher number than the log now
holds stands for lost lines. No clock takes part in that, and it holds for any way in which a log goes back in time.

A *span* has the receipts of consecutive requests, and the range of each file or boot that they have stored. Older spans
are joined, so that their number stays small. A joined span is lost as a whole or not at all, which can only make a
refill send too much. The spans around the time of a backup stay apart, because that is where a restore cuts.

The spans of the last minutes are only in memory, to spare the disk. The state has just their starts and their joint
receipt, from which the next run makes one span after a kill.
"""

import secrets
import time
from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass
from functools import reduce

from . import sent_ranges
from .sent_ranges import Ranges
from .state import State

# A span stays in memory for one or two times this long, and is not joined before it is this old. A server may not have
# told of a backup yet, and a restore from the archive cuts within the last minutes. Ages count from the newest span, so
# an outage joins nothing.
RECENT_S = 600.0
# To bound the memory, younger spans are joined too, in groups of this many ranges. The last two groups stay apart.
GROUP_RANGES = 5_000
AGE_SHARE = 1 / 8  # A joined span covers at most this share of its age, so a year takes about 100 spans.
# A backup copies the log within this time after it began. The margin before it allows for the response's delay.
BEFORE_BACKUP_S, AFTER_BACKUP_S = 2.0, 10.0
MAX_BACKUPS = 30
# A token that is limited to topics gets encrypted (*sealed*) numbers, which are greater than any plain one. A later one
# is greater than an earlier one, but only a server can tell whether the log has their records. After a restore, a later
# number can stand for fewer records. Joining keeps only the greater number, and would then hide the lost records. So a
# span that may follow a restore stays apart from the earlier ones until they have been compared with the log.
FIRST_SEALED_NUMBER = 2**64
# In the state: the time since which all stored lines have receipts. It is 0 if they all do, and absent if none do.
RECEIPTS_SINCE = "receipts since"

_SPAN, _STARTS, _LATEST, _BACKUPS = "span ", "unsaved spans", "unsaved receipt", "backup times"

Receipt = dict[str, int]  # by origin


@dataclass(eq=False)
class Span:
    """What consecutive requests have stored, between two times in seconds since 1970.

    Attributes:
        number: orders the spans.
        gap_id: random if the log lacks some of its lines, and otherwise "".
        may_follow_restore: the log may have been restored just before this span, and has not been compared with the
            receipts since. Such a span is always in the state, and is not joined to earlier ones.
    """

    number: int
    from_s: float
    until_s: float
    receipt: Receipt
    ranges: Ranges
    gap_id: str = ""
    may_follow_restore: bool = False

    def extend(self, later: "Span") -> None:
        self.from_s, self.until_s = min(self.from_s, later.from_s), max(self.until_s, later.until_s)
        self.receipt = joined_receipts(self.receipt, later.receipt)
        for key, (start, end) in later.ranges.items():
            known_start, known_end = self.ranges.get(key, (start, end))
            self.ranges[key] = [min(known_start, start), max(known_end, end)]


class Receipts:
    """The spans of one collector. Create it before the sources load their positions from the state."""

    def __init__(self, state: State, now: Callable[[], float] = time.time) -> None:
        self._state, self._now = state, now
        self.is_known: Callable[[str], bool] = lambda _id: True  # whether the stream with an id is still known
        self._saved = sorted((Span(**saved) for saved in state.load_all(_SPAN)), key=lambda span: span.number)
        self._recent: list[Span] = []
        self._starts: dict[str, sent_ranges.Place] = {}  # of the ranges in `_recent`
        self._latest: Receipt = {}  # of all in `_recent`
        self._group_starts = [0]  # the numbers of the first spans of the last two groups
        self._group_ranges = 0  # in the last one
        self._backups_s: list[float] = state.load(_BACKUPS, [])

        is_first_start = state.peek("patterns") is None
        self.since_s: float | None = state.load(RECEIPTS_SINCE, 0 if is_first_start else None)
        state.set(RECEIPTS_SINCE, self.since_s)

        # The previous run was killed. Each range ends at the position that it had reached.
        if unsaved := state.load(_STARTS):
            ranges = sent_ranges.up_to_saved_positions(state, unsaved["starts"])
            self._recent = [Span(self._next_number(), unsaved["from_s"], now(), state.load(_LATEST, {}), ranges)]
            self._save_recent(1)

    def gaps(self) -> list[Span]:
        """The spans whose lines the log lacked at the last comparison, the oldest first."""
        return [span for span in self._saved if span.gap_id]

    def origins(self) -> list[str]:
        """The origins of all receipts, the most recent first."""
        spans = reversed([*self._saved, *self._recent])
        return list(dict.fromkeys(origin for span in spans for origin in span.receipt))

    def sealed_numbers(self) -> list[tuple[int, int]]:
        """The distinct pairs of an origin and a sealed number in all receipts."""
        pairs = {pair for span in [*self._saved, *self._recent] for pair in span.receipt.items()}
        return [(int(origin), number) for origin, number in pairs if number >= FIRST_SEALED_NUMBER]

    def joined_receipt(self) -> Receipt:
        """The receipt that covers all spans."""
        return reduce(joined_receipts, (span.receipt for span in [*self._saved, *self._recent]), {})

    def query_ids(self) -> set[str]:
        """The ids of the query strings with which the ranges were sent."""
        spans = [*self._saved, *self._recent]
        return {sent_ranges.query_id_of(start) for span in spans for start, _end in span.ranges.values()}

    def cover_all_lines(self) -> bool:
        """True if lines were stored, and all of them have receipts."""
        return self.since_s == 0 and bool(self._saved or self._recent)

    def may_begin_earlier(self, gap: Span) -> bool:
        """True if the log may also lack the lines before a gap, for which there are no receipts."""
        if self.since_s is None:
            return True
        earlier_spans = [span for span in self._saved if span.number < gap.number]
        return self.since_s != 0 and all(span.until_s < self.since_s for span in earlier_spans)

    def add(self, receipt: Receipt | None, ranges: Ranges, *, may_follow_restore: bool = False) -> None:
        """Note what a request has stored. `receipt` is None if the server has given none.

        Set `may_follow_restore` if the log may have been restored since the previous request.
        """
        now_s = self._now()
        if not receipt or self.since_s is None:
            self.since_s = now_s if receipt else None
            self._state.set(RECEIPTS_SINCE, self.since_s)
        if not receipt:
            return
        span = Span(self._next_number(), now_s, now_s, receipt, ranges, may_follow_restore=may_follow_restore)
        self._recent.append(span)
        if may_follow_restore:
            # After a kill, the next run would make one span of all that were only in memory.
            self._save_recent(len(self._recent))
            return
        self._save_summary(span)

        self._group_ranges += len(ranges)
        if self._group_ranges >= GROUP_RANGES:
            first, end = self._group_starts[0], self._group_starts[-1]
            self._join_recent(lambda other: first <= other.number < end)
            self._group_starts, self._group_ranges = [end, span.number + 1], 0
        if abs(now_s - self._recent[0].from_s) > 2 * RECENT_S:
            self._join_recent(lambda other: abs(now_s - other.until_s) > RECENT_S)
            self._save_recent(sum(abs(now_s - other.until_s) > RECENT_S for other in self._recent))
            self._join_old_spans()

    def compare(self, held: Mapping[str, int], lost_numbers: Container[int] = ()) -> None:
        """Find the gaps, given how many records of each origin the log holds, and which sealed numbers it lacks.

        A gap ends if its lines have returned.
        """

        def is_lost(span: Span) -> bool:
            return any(
                number in lost_numbers if number >= FIRST_SEALED_NUMBER else held.get(origin, number) < number
                for origin, number in span.receipt.items()
            )

        # Whatever a restore has lost becomes a gap below, and gaps are never joined to other spans.
        for span in self._saved:
            if span.may_follow_restore:
                span.may_follow_restore = False
                self._save(span)
        if all(is_lost(span) == bool(span.gap_id) for span in [*self._saved, *self._recent]):
            return
        self._save_recent(len(self._recent))
        self._state.flush_next_commit()  # After a power cut, the gap would get another id, and be filled once more.

        # Consecutive lost spans become one gap. An earlier gap stays as it is, because a refill may be working on it.
        new_gap = None
        for span in list(self._saved):
            if not is_lost(span) and span.gap_id:
                span.gap_id = ""
                self._save(span)
            if not is_lost(span) or span.gap_id:
                new_gap = None
            elif new_gap:
                self._join_saved(new_gap, span)
            else:
                new_gap, span.gap_id = span, secrets.token_hex(8)
                self._save(span)

    def close_gap(self, gap: Span, receipt: Receipt) -> None:
        """Give a gap the receipt of its refill, which a further restore may lose again. Without one, forget it."""
        self._state.flush_next_commit()  # Its closing file may be deleted from now on.
        if receipt:
            gap.receipt, gap.gap_id = receipt, ""
            self._save(gap)
        else:
            self._delete(gap)

    def note_backup(self, age_s: float) -> None:
        """Keep the spans apart around the backup that began `age_s` ago, and save them, so that a kill joins none."""
        backup_s = self._now() - age_s
        if all(abs(backup_s - known_s) > BEFORE_BACKUP_S for known_s in self._backups_s):
            self._backups_s = [*self._backups_s, backup_s][-MAX_BACKUPS:]
            self._state.set(_BACKUPS, self._backups_s)
            self._save_recent(len(self._recent))

    def finish(self) -> None:
        """Save all spans at the end of a run."""
        if self._recent:
            self._save_recent(len(self._recent))
            self._join_old_spans()

    def _next_number(self) -> int:
        spans = self._recent or self._saved
        return spans[-1].number + 1 if spans else 0

    def _save_summary(self, span: Span) -> None:
        """Extend what the state has of the spans in memory. Usually, only one number of the receipt changes."""
        self._latest = joined_receipts(self._latest, span.receipt)
        self._state.set(_LATEST, self._latest)
        starts = self._starts
        earlier = {key: start for key, (start, _end) in span.ranges.items() if key not in starts or start < starts[key]}
        if earlier:
            starts |= earlier
            self._state.set(_STARTS, {"from_s": self._recent[0].from_s, "starts": starts})

    def _save_recent(self, count: int) -> None:
        """Move the oldest spans from memory to the state."""
        for span in self._recent[:count]:
            self._saved.append(span)
            self._save(span)
        del self._recent[:count]

        self._starts, self._latest = {}, {}
        self._state.set(_STARTS, None)
        self._state.set(_LATEST, None)
        for span in self._recent:
            self._save_summary(span)

    def _join_recent(self, is_chosen: Callable[[Span], bool]) -> None:
        """Join those neighbours in memory that are both chosen."""
        joined: list[Span] = []
        for span in self._recent:
            if joined and is_chosen(joined[-1]) and is_chosen(span) and not self._meet_backup(joined[-1], span):
                joined[-1].extend(span)
            else:
                joined.append(span)
        self._recent = joined

    def _join_old_spans(self) -> None:
        newest_s = (self._recent or self._saved)[-1].until_s
        earlier = None
        for span in list(self._saved):
            age_s = abs(newest_s - span.until_s)  # The clock may have been set back.
            if earlier and self._may_join(earlier, span, age_s):
                earlier.ranges = sent_ranges.without_forgotten(earlier.ranges, self.is_known)
                self._join_saved(earlier, span)
            else:
                earlier = span

    def _may_join(self, earlier: Span, later: Span, age_s: float) -> bool:
        if earlier.gap_id or later.gap_id or later.may_follow_restore or age_s < RECENT_S:
            return False
        return later.until_s - earlier.from_s <= AGE_SHARE * age_s and not self._meet_backup(earlier, later)

    def _meet_backup(self, earlier: Span, later: Span) -> bool:
        """Check whether a backup may have copied the log during or between two spans."""
        return any(
            earlier.from_s <= backup_s + AFTER_BACKUP_S and later.until_s >= backup_s - BEFORE_BACKUP_S
            for backup_s in self._backups_s
        )

    def _join_saved(self, earlier: Span, later: Span) -> None:
        earlier.extend(later)
        self._save(earlier)
        self._delete(later)

    def _save(self, span: Span) -> None:
        self._state.set(f"{_SPAN}{span.number}", vars(span))

    def _delete(self, span: Span) -> None:
        self._saved.remove(span)
        self._state.set(f"{_SPAN}{span.number}", None)


def joined_receipts(first: Receipt, second: Receipt) -> Receipt:
    """Return the receipt that covers both."""
    return first | {origin: max(number, first.get(origin, 0)) for origin, number in second.items()}
