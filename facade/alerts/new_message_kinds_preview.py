"""Previews an alert rule for new kinds of messages, by replaying the last day as the evaluator would have seen it."""

import contextlib
import time
from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from common import ids
from common.alerts.notifications import CAUSE, FLOOD_KINDS, PATTERN
from common.alerts.rules import Group, Rule
from common.error_tracking.known_kinds import FormRow, KnownKinds, MessageKind, forms_plan
from common.error_tracking.new_http_request_kinds import NewRequests, with_stand_in
from common.query.error_tracking import classify_record, own_words
from common.query.error_tracking.exception_dimensions import FORM_PLACE
from common.query.values import masking_for_patterns
from facade.alerts.preview_firings import Firing
from facade.alerts.preview_query_budget import BoundedTables, ExhaustedError, ranges

TOGETHER_MS = 10_000  # forms that first occur within this time count as one arrival
COMPARING_S = 3.0  # After the tables are read, the replay takes at most this long.
FIRST_RANGE_MS = 3_600_000
STEPS = 96  # The day is divided into at most this many steps, each of which has a row for each form.


class NewKindsReplay(NamedTuple):
    """The firings of each group and the number of matches. `warning` says which limit made them inexact."""

    firings: dict[Group, list[Firing]]
    matches: int
    warning: str


def replay(tables: BoundedTables, rule: Rule, from_ms: int, to_ms: int) -> NewKindsReplay:
    """Work out when the rule would have fired between `from_ms` and `to_ms`.

    The nodes list the *forms* of messages, which are their texts with the variable parts masked. The forms from before
    the range count as known. Those within the range are then checked against them in the order of their times.
    """
    past_ms = max(from_ms - rule.new_ms, 0)
    rows, read_ms = _read_forms(tables, rule, past_ms=past_ms, from_ms=from_ms, to_ms=to_ms)
    warnings = []
    if read_ms > past_ms:
        warnings.append(f"The preview has read back only to {ids.text_of_ms(read_ms)}, so some kinds may not be new.")

    # Forms from before the range are known. Group those within the range by when they first arrived.
    known = KnownKinds(rule.new_ms)
    requests = NewRequests(known)
    arrivals = defaultdict[int, list[FormRow]](list)  # by the start of their interval of TOGETHER_MS
    for row in tables.paced(rows):
        if row.first_ms < from_ms:
            known.add(with_stand_in(row).key, row.last_ms)
        else:
            arrivals[row.first_ms // TOGETHER_MS * TOGETHER_MS].append(row)

    # Replay the arrivals in order. In each interval, count the unknown forms, fire for those that are new kinds, and
    # then remember all forms as known.
    firings = defaultdict[Group, list[Firing]](list)
    deadline_s = time.monotonic() + COMPARING_S
    for arrival_ms in tables.paced(sorted(arrivals)):
        if time.monotonic() > deadline_s:
            warnings.append(f"The preview had no time for the kinds since {ids.text_of_ms(arrival_ms)}.")
            break
        first_ms_by_key = {row.key: row.first_ms for row in arrivals[arrival_ms]}
        for row in arrivals[arrival_ms]:
            if not known.has(row.key, row.first_ms):
                requests.count(row.key, row.messages, arrival_ms)
        _add_firings(firings, requests.new_kinds(first_ms_by_key), min(first_ms_by_key.values()))
        for row in arrivals[arrival_ms]:
            requests.make_known(row.key, row.last_ms)

    matches = sum(row.messages for row in rows if row.first_ms >= from_ms)
    return NewKindsReplay(firings, matches, " ".join(warnings))


def _read_forms(
    tables: BoundedTables, rule: Rule, *, past_ms: int, from_ms: int, to_ms: int
) -> tuple[list[FormRow], int]:
    """Read which forms (message texts with their values masked) have occurred, how often, and when.

    The preview covers `from_ms` to `to_ms`. The time from `past_ms` to `from_ms` is read too, to learn which forms were
    already known. Reading goes backwards in time, and stops early if `tables` uses up its budget. Return the rows, and
    the earliest time that was read completely.
    """
    # A form is new again after it has been absent for `rule.new_ms`. A row has only its first and last time, which
    # would hide such a gap, so the previewed time is read in several steps.
    step_ms = max(rule.new_ms, (to_ms - from_ms) // STEPS)
    steps = [(begin_ms, min(begin_ms + step_ms, to_ms)) for begin_ms in range(from_ms, to_ms, step_ms)]
    plan = forms_plan(rule.by)

    rows: list[FormRow] = []
    complete_since_ms = to_ms
    with contextlib.suppress(ExhaustedError):
        # `ranges` splits the time before the preview into parts of growing length, also the newest first.
        for begin_ms, end_ms in (*reversed(steps), *ranges(past_ms, from_ms, FIRST_RANGE_MS)):
            rows += map(FormRow.of, tables.rows(plan, begin_ms, end_ms))
            complete_since_ms = begin_ms
    return rows, complete_since_ms


def _add_firings(firings: dict[Group, list[Firing]], kinds: Sequence[MessageKind], time_ms: int) -> None:
    """Add a firing for each new kind, or a single one with their number if there is a flood of them."""
    if len(kinds) > FLOOD_KINDS:
        firings[()].append(Firing(time_ms, time_ms, {"new_kinds": len(kinds)}))
        return
    for kind in kinds:
        # A template is a masked text, perhaps followed by a root cause. A kind that is identified by its exception
        # alone has no text, and is shown by its cause or else by the exception's signature.
        pattern, cause = map(classify_record.shown, masking_for_patterns.split_cause(kind.template))
        if FORM_PLACE in kind.forms[0].signature or kind.forms[0].without_words:
            pattern = classify_record.shown(own_words.key_from(kind.template, kind.forms[0].signature))
        elif not pattern:
            pattern = cause or classify_record.shown(classify_record.exact(kind.forms[0].signature))
            cause = ""
        firing = Firing(time_ms, time_ms, {PATTERN: pattern, CAUSE: cause} if cause else {PATTERN: pattern})
        firings[kind.group].append(firing)
