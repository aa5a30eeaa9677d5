"""Counts where an error happens: by caller, route, remote host and browser.

These need a table of their own. No index has them, and their combinations must not crowd out the error's other counts.
The same table shows whether any line names a user. If none does, the page skips the query that counts users.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from common.errors import CostlyQueryError, TableLimitError
from common.query.grouping.group_by_dimensions import BROWSER, CALLER, REMOTE_HOST, ROUTE, USER
from common.query.grouping.time_buckets import trend_step_ms
from facade.error_tracking.error_page import impact_counts
from facade.error_tracking.error_page.impact_counts import BY_GROUP, MOST_GROUPS, LineGroup
from facade.error_tracking.error_page.node_queries import IdBounds, PageReader
from facade.error_tracking.error_page.schema import AffectedValue

# By their members in the response. The first two are cheap, because they need no stack trace.
DIMENSIONS = {"routes": ROUTE, "browsers": BROWSER, "callers": CALLER, "remote_hosts": REMOTE_HOST}
# This spares the lines that have none of them and no user.
_HAS_ANY = f"({' OR '.join(f'{dimension} = *' for dimension in (USER, *DIMENSIONS.values()))})"
_SUBJECT = "Callers, routes, remote hosts and browsers"


def read_places_and_users(
    reader: PageReader, query: str, groups: Sequence[LineGroup]
) -> tuple[dict[str, list[AffectedValue]], int | None]:
    """Return the values of each of DIMENSIONS, the most frequent first, and the number of users or None.

    `groups` are from `read_groups`.
    """
    rows, is_complete = _read_rows(reader, query, groups) if groups else ([], True)
    may_have_users = not is_complete
    members = {name: defaultdict[str, list[LineGroup]](list) for name in DIMENSIONS}
    for *dimensions, messages, first_ms, last_ms, lines_with_user in rows:
        may_have_users |= bool(lines_with_user)
        if len(dimensions) > len(DIMENSIONS):  # The error has several senders, so the row begins with BY_GROUP.
            group = impact_counts.group_of_row([*dimensions, messages, first_ms, last_ms])
        else:  # No line is a copy, so only the count and the times matter.
            group = groups[0]._replace(messages=messages, first_ms=int(first_ms), last_ms=int(last_ms))
        for name, value in zip(DIMENSIONS, dimensions[-len(DIMENSIONS) :], strict=True):
            if value is not None:
                members[name][str(value)].append(group)
    places = {name: impact_counts.ranked(by_value) for name, by_value in members.items()}
    return places, impact_counts.read_users(reader, query, groups) if may_have_users else None


def _read_rows(reader: PageReader, query: str, groups: Sequence[LineGroup]) -> tuple[list[Any], bool]:
    """Count the lines by DIMENSIONS, and return the rows and whether they are complete.

    The last column counts the lines that name a user. If the table fails, the page does without it and says so.
    """
    span = impact_counts.time_span(groups)
    by_places = ", ".join(DIMENSIONS.values())
    attempts = [by_places]
    if len({group.sender for group in groups}) > 1:
        # Pairing copies with their originals needs the groups of `read_groups`, with steps of time if those fit.
        attempts = [f"{BY_GROUP}, bin({trend_step_ms(*span) // 1_000}s), {by_places}", f"{BY_GROUP}, {by_places}"]
    try:
        for by in attempts:
            stages = impact_counts.GROUPS_QUERY.format(counts=f", count({USER}) as with_user", by=by, limit=MOST_GROUPS)
            rows = reader.table(f"{query} {_HAS_ANY}", stages, IdBounds.of_times(*span))
            if len(rows) < MOST_GROUPS:
                return rows, True
    except (TableLimitError, CostlyQueryError):
        reader.omissions.append(f"{_SUBJECT} are too many to count; name a service or an environment.")
        return [], False
    reader.omissions.append(f"{_SUBJECT} have over {MOST_GROUPS:,} combinations, so the older ones are not counted.")
    return rows, False
