"""Applies the rule of `logged_copies.py` to the matches of an alert rule, so that one crash is one notification.

It reads everything from the log, so a failover changes nothing. A line may arrive before its event. So a line that
counts alone is reported a little later if its service sends events.
"""

import itertools
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from common.alerts.rules import Rule
from common.error_tracking.failure_counts import failures_by_row
from common.error_tracking.known_kinds import GroupForm, KnownKinds, dimensions_of
from common.error_tracking.logged_copies import EVENTS, WINDOW_MS
from common.error_tracking.marks.error_states import SENDER_FIELDS, LimitedMarks, Occurrences, Sender, listed_keys
from common.error_tracking.marks.mark_limits import DIMENSION_OF, limit_values_in
from common.error_tracking.marks.mark_storage import MarkScope, StoredMark
from common.error_tracking.marks.search_conditions import error_condition, in_services, narrowed_search
from common.errors import CostlyQueryError, TableLimitError
from common.query.conditions.condition_tree import Or
from common.query.error_tracking import classify_record
from common.query.error_tracking.exception_dimensions import BEFORE_SIGNATURE
from common.query.grouping.group_by_dimensions import ENVIRONMENT, RECORD_KEY, RELEASE, TOPIC
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.conditions.state import MatchRange
from nodes.alerts.conditions.time_range_sets import Span
from nodes.alerts.conditions.tracing_rows_to_messages import Row

EVENT_DELAY_MS = 20_000  # A new kind of line waits this long for its event, which an SDK sends at once.

_NO_LIMITS = LimitedMarks(())


class FormLines(NamedTuple):
    """Some matches of a form. `row` counts them, and `lines` tells their place, and the event that they follow."""

    form: GroupForm
    row: Row
    lines: Occurrences


class Pairing(NamedTuple):
    """The new forms that need no notification of their own, and those that must wait before that is known.

    The forms in `crashed_requests` are failed requests whose access lines all follow an event.
    """

    repeated: set[GroupForm]
    waiting: set[GroupForm]
    crashed_requests: set[GroupForm]


async def lines_for_marks(tables: Tables, rule: Rule, span: Span, marks: Sequence[StoredMark]) -> list[FormLines]:
    """Like `lines_of_forms`, but also by caller, route or host if one of the kinds has a mark with such a limit."""
    found = await lines_of_forms(tables, rule, span)
    limited = LimitedMarks(marks)
    if any(limited.concern(item.lines) for item in found):
        return await lines_of_forms(tables, rule, span, limited)
    return found


async def lines_of_forms(tables: Tables, rule: Rule, span: Span, limited: LimitedMarks = _NO_LIMITS) -> list[FormLines]:
    """Count a rule's matches by form, topic, service, kind, environment and release, and by what `limited` names."""
    limits = limited.names
    form_by = dimensions_of(rule.by)
    by = (TOPIC, "@service", RECORD_KEY, ENVIRONMENT, RELEASE, *(DIMENSION_OF[name] for name in limits), *form_by)
    counts = await tables.counts(replace(rule, by=by), span)

    parts_by_place = defaultdict[object, list[Occurrences]](list)
    if counts:
        for part in await tables.following_events(rule, span, limited):
            parts_by_place[part.scope, part.own_key, part.environment, part.release, part.limit_values].append(part)

    result = []
    for cells, row in counts.items():
        cell_of = dict(zip(by, cells, strict=True))
        scope = MarkScope.of(cell_of[TOPIC], cell_of["@service"])
        key, quote = listed_keys(cell_of[RECORD_KEY] or "")
        environment, release = cell_of.get(ENVIRONMENT), cell_of.get(RELEASE)
        form = GroupForm.of(cells[-len(form_by) :])
        values = limit_values_in({name: cell_of[DIMENSION_OF[name]] for name in limits}, limits)
        alone = Occurrences(
            scope, environment, release, key, row.messages, row.last_ms, span[0], quote=quote, limit_values=values
        )
        place = scope, key, environment, release
        # Only the errors with a limited mark are divided by its values.
        for part in parts_by_place.get((*place, values)) or parts_by_place.get((*place, ()), [alone]):
            # The part may also have lines of the rule's other groups.
            lines = alone._replace(first_ms=part.first_ms, last_ms=min(part.last_ms, row.last_ms), sender=part.sender)
            lines = lines._replace(partner_values=part.partner_values)
            result.append(FormLines(form, row, lines.following(part.event) if part.event else lines))
    return result


async def failures_of_forms(
    tables: Tables, rule: Rule, span: Span, counts: Callable[[Occurrences], bool] = lambda _: True
) -> Counter[GroupForm]:
    """Count the failures behind a rule's matches by form, in the lines for which `counts` is True.

    The result is empty if no SDK has sent anything, or if it costs too much. Each match then counts as a failure.
    """
    form_by = dimensions_of(rule.by)
    by = tuple(dict.fromkeys((TOPIC, "@service", ENVIRONMENT, RELEASE, *SENDER_FIELDS, *form_by)))
    try:
        if not await tables.has_match(rule, EVENTS, span):
            return Counter()
        table = await tables.counts(replace(rule, by=by), span)
    except (CostlyQueryError, TableLimitError):
        return Counter()

    rows_by_form = defaultdict[GroupForm, list[Occurrences]](list)
    for cells, row in table.items():
        cell_of = dict(zip(by, cells, strict=True))
        scope = MarkScope.of(cell_of[TOPIC], cell_of["@service"])
        sender = Sender.of(*map(cell_of.get, SENDER_FIELDS))
        lines = Occurrences(
            scope, cell_of[ENVIRONMENT], cell_of[RELEASE], "", row.messages, row.last_ms, span[0], sender=sender
        )
        rows_by_form[GroupForm.of(tuple(cell_of[name] for name in form_by))].append(lines)
    failures = Counter[GroupForm]()
    for form, rows in rows_by_form.items():
        failures[form] = sum(itertools.compress(failures_by_row(rows), map(counts, rows)))
    return failures


async def pair_new_forms(
    tables: Tables,
    rule: Rule,
    ready: Mapping[GroupForm, MatchRange],
    known: KnownKinds,
    young: Collection[GroupForm],
) -> Pairing:
    """Decide which of the new forms that are `ready` for a report only repeat another form's notification.

    That is so for a line whose event is known or ready too, and for an event whose line was reported just before.
    The `young` forms have arrived within EVENT_DELAY_MS.
    """
    pairing = Pairing(set(), set(), set())
    if not ready:
        return pairing
    span = min(matches.from_ms for matches in ready.values()), max(matches.to_ms for matches in ready.values())
    history = span[0] - rule.new_ms, span[1] + WINDOW_MS
    if not await tables.has_match(rule, EVENTS, history):
        return pairing

    lines_by_form = await _lines_by_form(tables, rule, span, ready)
    pairing.crashed_requests.update(
        form for form, parts in lines_by_form.items() if all(lines.sender is Sender.ACCESS_LINE for lines in parts)
    )
    unpaired = defaultdict[str | None, set[GroupForm]](set)  # the young forms of lines, by service
    for form, parts in lines_by_form.items():
        if any(lines.is_event for lines in parts):
            if await _was_reported_as_line(tables, rule, form, parts, known):
                pairing.repeated.add(form)
        elif all(_has_reported_event(rule, form, lines, ready, known) for lines in parts):
            pairing.repeated.add(form)
        elif form in young and (not form.signature or not parts[0].environment):
            unpaired[parts[0].scope.service].add(form)

    for service, forms in unpaired.items():
        if await tables.has_match(rule, narrowed_search(EVENTS, in_services([service])), history):
            pairing.waiting.update(forms)

    # A limited mark may name a value that only the other message has, such as the collector's name for the host.
    limited = LimitedMarks(mark for mark in await tables.marks(rule.topics, span[1]) if mark.is_ignoring)
    pairing.waiting.update(
        form
        for form, parts in lines_by_form.items()
        if form in young and any(map(limited.concern, parts)) and ("host" in limited.names or not parts[0].is_event)
    )
    return pairing


async def _lines_by_form(
    tables: Tables, rule: Rule, span: Span, forms: Collection[GroupForm]
) -> dict[GroupForm, list[Occurrences]]:
    lines_by_form = defaultdict[GroupForm, list[Occurrences]](list)
    for form, _, lines in await lines_of_forms(tables, rule, span):
        if form in forms:
            lines_by_form[form].append(lines)
    return lines_by_form


def _has_reported_event(
    rule: Rule, form: GroupForm, lines: Occurrences, ready: Collection[GroupForm], known: KnownKinds
) -> bool:
    """True if the lines follow an event of another form, which the rule knows, or is about to report."""
    if not lines.event:
        return False
    event_form = _in_environment(rule, form, lines.event.environment)
    event_forms = [event_form]
    if lines.key != lines.own_key:
        event_forms = [GroupForm.of((*event_form.group, key)) for key in classify_record.keys_listed_as(lines.key)]
    return any(other != form and (other in ready or known.has(other, lines.last_ms)) for other in event_forms)


async def _was_reported_as_line(
    tables: Tables, rule: Rule, form: GroupForm, parts: list[Occurrences], known: KnownKinds
) -> bool:
    """True if the rule has just reported the logged copy of these events, because that has arrived long before them.

    That is so if the copy's form is known, and its very first line follows the very first event.
    """
    event = min(parts, key=lambda lines: lines.first_ms)
    line_key = _known_key_of_copy(form, event, known)
    line_form = form._replace(form=line_key) if line_key != event.key else form
    line_forms = {line_form, _in_environment(rule, line_form, None)} - {form}
    if all(known.last_ms.get(other, 0) < event.first_ms - WINDOW_MS for other in line_forms):
        return False

    kinds = sorted({event.kind, classify_record.spelled(line_key)})
    of_either_kind = Or(tuple(error_condition(kind, event.scope.service) for kind in kinds))
    search = narrowed_search(rule.search, of_either_kind)
    rows = await tables.occurrences(rule, search, (event.first_ms - rule.new_ms, event.last_ms + WINDOW_MS))
    sent = [row for row in rows if row.scope == event.scope and row.is_event]
    logged_ms = [row.first_ms for row in rows if row.scope == event.scope and row.key == line_key and row not in sent]
    if not sent or not logged_ms:
        return False
    first = min(sent, key=lambda row: row.first_ms)
    return first.environment == event.environment and abs(first.first_ms - min(logged_ms)) <= WINDOW_MS


def _known_key_of_copy(form: GroupForm, event: Occurrences, known: KnownKinds) -> str:
    """Return the key of an event's logged copy. It is the event's own, unless a logger's template has given that."""
    if BEFORE_SIGNATURE in event.key or event.quote in ("", classify_record.as_quoted(event.key)):
        return event.key
    recent = (other for other, last_ms in known.last_ms.items() if last_ms >= event.first_ms - WINDOW_MS)
    texts = (other.form for other in recent if other.signature == form.signature)
    return next((text for text in texts if classify_record.as_quoted(text) == event.quote), event.key)


def _in_environment(rule: Rule, form: GroupForm, environment: str | None) -> GroupForm:
    group = (environment if name == ENVIRONMENT else value for name, value in zip(rule.by, form.group, strict=False))
    return form._replace(group=tuple(group))
