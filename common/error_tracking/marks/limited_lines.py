"""Divides the occurrences of the errors that have a limited mark by the caller, route or host that it names.

Grouping by these values is slow, and can give many rows. So a table of occurrences is first read without them, and only
the errors with such a mark are read again. Without limited marks, nothing is read.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from common.error_tracking.logged_copies import Reads, condition_for, follow_events
from common.error_tracking.marks.error_states import (
    LimitedMarks,
    MarksOnEvents,
    Occurrences,
    occurrences_from_rows,
    occurrences_plan,
)
from common.error_tracking.marks.search_conditions import narrowed_search
from common.query.protocol.tables import Tabulate, encoded_plan


def ready_for_marks(
    occurrences: Sequence[Occurrences], request: Tabulate, marks: MarksOnEvents, *, step_ms: int = 0, by_sender: bool
) -> Reads[list[Occurrences]]:
    """Give `occurrences` the `limit_values` and events that `marks` need. The other arguments have made their table."""
    divided = yield from _divided(occurrences, request, marks.limited, step_ms, by_sender=by_sender)
    return (
        yield from follow_events(
            divided, request.search, marks.matter_for, step_ms=step_ms, by_sender=by_sender, limits=marks.limited.names
        )
    )


def _divided(
    occurrences: Sequence[Occurrences], request: Tabulate, marks: LimitedMarks, step_ms: int, *, by_sender: bool
) -> Reads[Sequence[Occurrences]]:
    concerned = list(filter(marks.concern, occurrences)) if marks.names else []
    if not concerned:
        return occurrences
    plan = occurrences_plan(step_ms, by_sender=by_sender, limits=marks.names)
    search = narrowed_search(request.search, condition_for(concerned))
    answer = yield replace(request, search=search, plan=encoded_plan(plan))
    divided = list(filter(marks.concern, occurrences_from_rows(plan, answer.rows())))
    # During an upgrade, the node that has answered now may give a line another kind. Such lines stay undivided.
    origins = {lines.origin for lines in divided} & {lines.origin for lines in concerned}
    others = [lines for lines in occurrences if lines.origin not in origins]
    return others + [lines for lines in divided if lines.origin in origins]
