"""Finds the windows in which a group exceeds a threshold, with a state of bounded size.

A window that is known from its beginning is counted from tallies alone. Others are counted in the log: those that
began before the rule, and those that were dropped to save room. Such a recount may include matches whose tallies are
still to come, so from then on the window's counts are only upper bounds. The same holds for a window with too many
groups. An upper bound never fires: if it exceeds the threshold, the window is recounted.

When too many groups of a window have fired, it is recounted, too. All further bursts then fire together, once, as ().

Windows that have fired are dropped last. If a late record recounts one of those, it fires again, with the same id.
"""

import hashlib
from collections.abc import Iterable
from typing import NamedTuple

import msgspec
from msgspec import Struct

from common.protocol.alert_rules import LATE_MS, Rule
from common.protocol.alerts import MatchTally
from common.protocol.notifications import LINES, Group

RECOUNTED_GROUPS = 100  # a recount gives at least this many of the largest groups of each window
COUNTED_GROUPS = 50  # limit on the groups of a window that have a count, and on those that fire by themselves
WINDOWS_BYTES = 8_000  # limit on the windows as JSON
SAMPLES = 8  # limit on the groups whose ids are kept until they fire
SPANS = 30  # limit on the ranges that wait for a recount

Span = tuple[int, int]  # from and to, in milliseconds since 1970, the end exclusive


def digest(*parts: object, characters: int = 12) -> str:
    """A hash of some values, which is the same in every process."""
    return hashlib.sha256(msgspec.json.encode(parts)).hexdigest()[:characters]


class WindowCount(NamedTuple):
    """The number of matches that the log has for a group in a window, and the ids of some, if they are at hand."""

    start_ms: int
    group: Group
    messages: int
    ids: tuple[str, ...] = ()


Burst = WindowCount  # one that exceeds the threshold

_SHARED = digest(())


class CountedWindow(Struct, array_like=True, omit_defaults=True):
    """The groups of a window, by their digests.

    Attributes:
        fired, counts: those that have exceeded the threshold, and the counts of the others.
        is_exact: False if the counts are upper bounds.
        rest: an upper bound for each group that is in neither.
    """

    fired: list[str] = []
    counts: dict[str, int] = {}
    is_exact: bool = True
    rest: int = 0


class Windows(Struct, omit_defaults=True):
    """The windows of a rule.

    Attributes:
        known_from_ms: a window that begins at this time or later and is not `kept` has no matches.
        kept: by their beginnings, the most recently changed last.
        stale: the ranges that wait for a recount, in order.
        samples: ids of recent matches, by a digest of their window and group.
    """

    known_from_ms: int = 0
    kept: dict[int, CountedWindow] = {}
    stale: list[Span] = []
    samples: dict[str, tuple[str, ...]] = {}

    def add(self, rule: Rule, tallies: Iterable[MatchTally], now_ms: int) -> list[Burst]:
        """Counts new matches, and returns the bursts that they certainly complete."""
        above = rule.above or 0
        bursts: list[Burst] = []
        stale: set[Span] = set()
        recent = [tally for tally in tallies if not _is_over(rule, tally.first_ms, now_ms)]
        for tally in recent:
            start_ms, key = tally.first_ms - tally.first_ms % rule.window_ms, digest(tally.group)
            # Nothing is known of an earlier window, so each of its groups may be at the threshold.
            new = CountedWindow() if start_ms >= self.known_from_ms else CountedWindow(is_exact=False, rest=above)
            window = self.kept[start_ms] = self.kept.pop(start_ms, new)
            if key in window.fired or _SHARED in window.fired:
                continue
            if rule.by and not tally.group:  # these may belong to any group
                window.counts = {other: count + tally.messages for other, count in window.counts.items()}
                window.is_exact, window.rest = False, window.rest + tally.messages
                count = max([window.rest, *window.counts.values()])
            else:
                count = window.counts[key] = window.counts.get(key, window.rest) + tally.messages
                sample = digest(start_ms, tally.group)
                self.samples[sample] = (*self.samples.pop(sample, ()), *tally.ids)[:LINES]
            if count > above and window.is_exact and len(window.fired) < COUNTED_GROUPS:
                bursts.append(self._fire(window, tally.group, [WindowCount(start_ms, tally.group, count)]))
            elif count > above:
                stale.add((start_ms, start_ms + rule.window_ms))
        if recent:
            self.stale = _joined({*self.stale, *stale})
            self._shrink(rule, now_ms)
        return bursts

    def replace(self, rule: Rule, span: Span, counts: Iterable[WindowCount], now_ms: int) -> list[Burst]:
        """Takes in the recount of a range, and returns the bursts that were not known."""
        counted: dict[int, list[WindowCount]] = {
            start_ms: [] for start_ms in self.kept if span[0] <= start_ms < span[1]
        }
        for count in counts:
            counted.setdefault(count.start_ms, []).append(count)
        bursts: list[Burst] = []
        for start_ms, groups in sorted(counted.items()):
            fired = self.kept.pop(start_ms, CountedWindow()).fired
            rest = min(count.messages for count in groups) if len(groups) >= RECOUNTED_GROUPS else 0
            window = self.kept[start_ms] = CountedWindow(fired, is_exact=False, rest=rest)
            further: list[WindowCount] = []
            for count in sorted(groups, key=lambda count: -count.messages):
                if (key := digest(count.group)) in fired or _SHARED in fired:
                    continue
                window.counts[key] = count.messages
                if count.messages > (rule.above or 0) and len(fired) < COUNTED_GROUPS:
                    bursts.append(self._fire(window, count.group, [count]))
                elif count.messages > (rule.above or 0):
                    further.append(count)
            if further:
                bursts.append(self._fire(window, (), further))
        self.stale = [other for other in self.stale if not span[0] <= other[0] < other[1] <= span[1]]
        self._shrink(rule, now_ms)
        return bursts

    def has_fired(self, count: WindowCount) -> bool:
        """True if the burst of this window and group is known."""
        fired = self.kept.get(count.start_ms, CountedWindow()).fired
        return digest(count.group) in fired or _SHARED in fired

    def _fire(self, window: CountedWindow, group: Group, counts: list[WindowCount]) -> Burst:
        """Mark a group as fired, and return its burst. The group () combines all groups beyond the limit."""
        ids: list[str] = []
        for count in counts:
            ids += (*self.samples.pop(digest(count.start_ms, count.group), ()), *count.ids)
            del window.counts[digest(count.group)]
        window.fired.append(digest(group))
        messages = sum(count.messages for count in counts)
        return Burst(counts[0].start_ms, group, messages, tuple(dict.fromkeys(ids))[:LINES])

    def _shrink(self, rule: Rule, now_ms: int) -> None:
        self.samples = dict(list(self.samples.items())[-SAMPLES:])
        self.kept = {start_ms: window for start_ms, window in self.kept.items() if not _is_over(rule, start_ms, now_ms)}
        for window in self.kept.values():
            if len(window.counts) > COUNTED_GROUPS:
                largest = sorted(window.counts.items(), key=lambda item: -item[1])
                window.counts = dict(largest[:COUNTED_GROUPS])
                window.is_exact, window.rest = False, max(window.rest, largest[COUNTED_GROUPS][1])
        excess = len(msgspec.json.encode(self.kept)) - WINDOWS_BYTES
        if excess <= 0:
            return
        # The two newest windows get most matches, and would be recounted all the time.
        current_ms = now_ms - 2 * rule.window_ms
        for start_ms in sorted(
            self.kept, key=lambda start: (current_ms < start <= now_ms, bool(self.kept[start].fired))
        ):
            excess -= len(msgspec.json.encode({start_ms: self.kept.pop(start_ms)})) - 1
            self.known_from_ms = max(self.known_from_ms, start_ms + 1)
            if excess <= 0:
                break


def _is_over(rule: Rule, time_ms: int, now_ms: int) -> bool:
    """True if the window of a time has ended too long ago to be counted."""
    return time_ms - time_ms % rule.window_ms + rule.window_ms < now_ms - LATE_MS


def _joined(spans: Iterable[Span]) -> list[Span]:
    """Joins ranges that touch, and then those with the smallest gaps, until at most SPANS are left."""
    joined: list[Span] = []
    for from_ms, to_ms in sorted(spans):
        if joined and from_ms <= joined[-1][1]:
            joined[-1] = (joined[-1][0], max(joined[-1][1], to_ms))
        else:
            joined.append((from_ms, to_ms))
    if len(joined) <= SPANS:
        return joined
    widest = sorted(range(1, len(joined)), key=lambda index: joined[index - 1][1] - joined[index][0])[: SPANS - 1]
    firsts = [0, *sorted(widest)]
    return [
        (joined[first][0], joined[end - 1][1]) for first, end in zip(firsts, [*firsts[1:], len(joined)], strict=True)
    ]
