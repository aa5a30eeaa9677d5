"""Attaches rare lines, such as a deployment, to the rows of a ranked report that began shortly after them.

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
    """Fill in `preceded_by` of each row with the rare lines that came shortly before it.

    `kinds` has the series that have no finding of their own. For each rare line, this estimates the rate at which
    similarly rare lines occur. The line goes to the first row that follows it more closely than that rate explains.
    """
    candidates = sorted(rare_lines.rare_lines(paced(kinds), rows, timeline), key=lambda line: -line.strength)
    if not candidates:
        return
    # The time before the log began shows nothing about how rare a line is.
    oldest_ms = min(series.first_ms() for series in paced([*kinds, *(row.series for row in rows)]) if series.steps)
    periods_ms = sum(period.length_ms for period in (timeline.range, *timeline.history))
    observed_ms = min(periods_ms, timeline.range.end_ms - oldest_ms)

    # A kind's rarity is measured by the number of steps (time buckets) in which it has lines.
    step_counts = {kind: sum(len(active.lines) for active in kind.steps.values()) for kind in paced(kinds)}
    actions = list(filter(rare_lines.is_action, paced(kinds)))

    for line in candidates[:MAX_CANDIDATES]:
        # The rivals are the kinds that could have stood here by chance. A line that sounds like an action, such as a
        # deployment, is compared only with other actions, and not with every seldom visited page.
        rivals = actions if rare_lines.is_action(line.series) else kinds

        # A rival is similarly rare if it has lines in at most twice as many steps, or is rare by any standard.
        most_steps = max(2 * step_counts[line.series], rare_lines.MAX_RARE_STEPS)
        similarly_rare = (kind for kind in paced(rivals) if step_counts[kind] <= most_steps)
        moments = _other_moments(similarly_rare, line.began_ms)
        # The line counts too, or it would be surprising wherever it stood in a short log.
        _attach_to_first_close_row(line, rows, rate_per_ms=(moments + 1) / observed_ms)
    for row in rows:
        row.preceded_by.sort(key=lambda line: line.began_ms)


def _other_moments(kinds: Iterable[LineSeries], excluded_ms: int) -> int:
    """Count the distinct moments at which any of `kinds` occurred, apart from those close to `excluded_ms`.

    A *moment* is an interval of MIN_LEAD_MS, so a burst of lines counts once. Only the first line of each step (time
    bucket) is considered.
    """
    moments = set[int]()
    for kind in kinds:
        for active in kind.steps.values():
            for first_ms in active.firsts_ms:
                if abs(first_ms - excluded_ms) > rare_lines.MIN_LEAD_MS:
                    moments.add(first_ms // rare_lines.MIN_LEAD_MS)
    return len(moments)


def _attach_to_first_close_row(line: Deviation, rows: Sequence[Deviation], *, rate_per_ms: float) -> None:
    """Append a rare line to `preceded_by` of the first row that follows it too closely for chance.

    `rate_per_ms` is how often similarly rare lines occur. If that row already has MAX_PER_ROW lines, the line is
    dropped, and is not offered to later rows.
    """
    for row in rows:
        distance_ms = max(abs(row.began_ms - line.began_ms), rare_lines.MIN_LEAD_MS)
        chance = rate_per_ms * distance_ms  # that some such line lies this close to the row by accident
        if rare_lines.precedes(line.began_ms, row) and chance <= MAX_CHANCE:
            if len(row.preceded_by) < MAX_PER_ROW:
                row.preceded_by.append(line)
            return
