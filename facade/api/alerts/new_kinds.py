"""The preview of a rule for new kinds of messages: replays the last day with what the evaluator would have known."""

import contextlib
import time
from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from common import ids
from common.protocol.alert_rules import Group, Rule
from common.protocol.notifications import CAUSE, FLOOD_KINDS, PATTERN
from common.query import masking
from common.query.reducers.known_kinds import FormRow, KnownKinds, MessageKind, forms_plan
from facade.api.alerts.bounded import BoundedTables, ExhaustedError, ranges
from facade.api.alerts.firings import Firing

TOGETHER_MS = 10_000  # forms that first occur within this time count as one arrival
COMPARING_S = 3.0  # limit on the replay, after the tables
FIRST_RANGE_MS = 3_600_000
STEPS = 96  # limit on the steps of the day, each of which has a row for each form


class NewKindsReplay(NamedTuple):
    """The firings of each group and the number of matches. `warning` says which limit made them inexact."""

    firings: dict[Group, list[Firing]]
    matches: int
    warning: str


def replay(tables: BoundedTables, rule: Rule, from_ms: int, to_ms: int) -> NewKindsReplay:
    """When the rule would have fired in a range."""
    plan, rows, read_ms = forms_plan(rule.by), list[FormRow](), to_ms
    # A kind can stay away for the duration only between two steps.
    step_ms = max(rule.new_ms, (to_ms - from_ms) // STEPS)
    steps = [(begin_ms, min(begin_ms + step_ms, to_ms)) for begin_ms in range(from_ms, to_ms, step_ms)]
    past_ms = max(from_ms - rule.new_ms, 0)
    with contextlib.suppress(ExhaustedError):
        for begin_ms, end_ms in (*reversed(steps), *ranges(past_ms, from_ms, FIRST_RANGE_MS)):
            rows += map(FormRow.of, tables.rows(plan, begin_ms, end_ms))
            read_ms = begin_ms
    known, arrivals = KnownKinds(rule.new_ms), defaultdict[int, list[FormRow]](list)
    for row in tables.paced(rows):
        if row.first_ms < from_ms:
            known.add(row.key, row.last_ms)
        else:
            arrivals[row.first_ms // TOGETHER_MS].append(row)
    firings, warnings = defaultdict[Group, list[Firing]](list), []
    if read_ms > past_ms:
        warnings.append(f"The preview has read back only to {ids.text_of_ms(read_ms)}, so some kinds may not be new.")
    deadline_s = time.monotonic() + COMPARING_S
    for number in tables.paced(sorted(arrivals)):
        if time.monotonic() > deadline_s:
            warnings.append(f"The preview had no time for the kinds since {ids.text_of_ms(number * TOGETHER_MS)}.")
            break
        first_ms = {row.key: row.first_ms for row in arrivals[number]}
        _add_firings(firings, known.new_kinds(first_ms), min(first_ms.values()))
        for row in arrivals[number]:
            known.add(row.key, row.last_ms)
    return NewKindsReplay(firings, sum(row.messages for row in rows if row.first_ms >= from_ms), " ".join(warnings))


def _add_firings(firings: dict[Group, list[Firing]], kinds: Sequence[MessageKind], time_ms: int) -> None:
    if len(kinds) > FLOOD_KINDS:
        firings[()].append(Firing(time_ms, time_ms, {"new_kinds": len(kinds)}))
        return
    for kind in kinds:
        pattern, cause = map(masking.shown, masking.split_cause(kind.template))
        firing = Firing(time_ms, time_ms, {PATTERN: pattern, CAUSE: cause} if cause else {PATTERN: pattern})
        firings[kind.group].append(firing)
