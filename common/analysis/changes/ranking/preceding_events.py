"""Attaches rare lines, such as a deployment, to the rows of a report that began shortly after them.

Such a line may have triggered the finding. It is left out if rare lines are so common that one would be near by chance.
"""

from collections.abc import Iterable, Sequence

from common.analysis.changes import rare_lines
from common.analysis.changes.baseline_periods import Timeline
from common.analysis.changes.time_series import Deviation, LineSeries
from common.query.reducers.message_templates import Paced

MAX_CHANCE = 0.05  # that any line which is as rare comes as close to a finding
MAX_PER_ROW = 3
MAX_CANDIDATES = 30


def attach_rare_lines(rows: Sequence[Deviation], kinds: Sequence[LineSeries], timeline: Timeline, paced: Paced) -> None:
    """Add to each row of a report the rare lines, such as a deployment, that came just before it and may explain it.

    They are stored in the row's `preceded_by`. `kinds` has the counts of each kind of message that has no finding of
    its own. A line is attached only if coincidence is unlikely: if similarly rare lines occur every few minutes, one of
    them precedes any row.
    """
    candidates = sorted(rare_lines.rare_lines(paced(kinds), rows, timeline), key=lambda line: -line.strength)
    if not candidates:
        return
    reported_kinds = [row.series for row in rows]
    observed_ms = _observed_duration_ms(paced([*kinds, *reported_kinds]), timeline)

    # The fewer steps (time buckets) a kind has lines in, the rarer it is.
    step_counts = {kind: _count_steps_with_lines(kind) for kind in paced(kinds)}
    actions = [kind for kind in paced(kinds) if rare_lines.is_action(kind)]

    for line in candidates[:MAX_CANDIDATES]:
        # Estimate how often some other line (a rival) could have come at this time by chance. A line that sounds like
        # an action, such as a deployment, is compared only with other actions, and not with every seldom visited page.
        rivals = actions if rare_lines.is_action(line.series) else kinds

        # A rival is similarly rare if it has lines in at most twice as many steps, or in only a few.
        most_steps = max(2 * step_counts[line.series], rare_lines.MAX_RARE_STEPS)
        similarly_rare = (kind for kind in paced(rivals) if step_counts[kind] <= most_steps)
        rival_bursts = _count_bursts(similarly_rare, except_near_ms=line.began_ms)
        # Add 1 for the line itself. Otherwise a short log without rivals would have a rate of 0.
        _attach_to_first_close_row(line, rows, rare_lines_per_ms=(rival_bursts + 1) / observed_ms)
    for row in rows:
        row.preceded_by.sort(key=lambda line: line.began_ms)


def _observed_duration_ms(all_series: Iterable[LineSeries], timeline: Timeline) -> int:
    """Return the length of time for which lines were counted: the report's range plus the periods it is compared with.

    The result is at most the age of the oldest line, because the time before the log began says nothing about rarity.
    """
    oldest_ms = min(series.first_ms() for series in all_series if series.steps)
    periods_ms = sum(period.length_ms for period in (timeline.range, *timeline.history))
    return min(periods_ms, timeline.range.end_ms - oldest_ms)


def _count_steps_with_lines(kind: LineSeries) -> int:
    """Count the time buckets in which a kind of message has lines, across all periods."""
    # The histograms are sparse: `lines` has an entry only for a bucket that is not empty.
    return sum(len(buckets.lines) for buckets in kind.steps.values())


def _count_bursts(kinds: Iterable[LineSeries], *, except_near_ms: int) -> int:
    """Count how often any of `kinds` occurred, leaving out the lines within MIN_LEAD_MS of `except_near_ms`.

    The caller judges the rare line at `except_near_ms`, whose own burst must not make it look common. A burst should
    count only once, so time is divided into slots of MIN_LEAD_MS, and the slots with a line are counted. A series does
    not keep the time of every line, so only the first line of each of its time buckets is used.
    """
    occupied_slots = set[int]()
    for kind in kinds:
        for buckets in kind.steps.values():
            for first_ms in buckets.firsts_ms:
                if abs(first_ms - except_near_ms) > rare_lines.MIN_LEAD_MS:
                    occupied_slots.add(first_ms // rare_lines.MIN_LEAD_MS)
    return len(occupied_slots)


def _attach_to_first_close_row(rare_line: Deviation, rows: Sequence[Deviation], *, rare_lines_per_ms: float) -> None:
    """Append a rare line to `preceded_by` of the first row that follows it too closely for chance.

    If that row already has MAX_PER_ROW lines, the line is dropped, and is not offered to later rows.
    """
    for row in rows:
        # Without this minimum, a distance near 0 would make even a frequent line look like no coincidence.
        distance_ms = max(abs(row.began_ms - rare_line.began_ms), rare_lines.MIN_LEAD_MS)
        chance_of_coincidence = rare_lines_per_ms * distance_ms
        if rare_lines.precedes(rare_line.began_ms, row) and chance_of_coincidence <= MAX_CHANCE:
            if len(row.preceded_by) < MAX_PER_ROW:
                row.preceded_by.append(rare_line)
            return
