"""Counts where an error happens: by caller, route, remote host and browser.

These need a table of their own. No index has them, and their combinations must not crowd out the error's other counts.
"""

from collections import defaultdict
from collections.abc import Sequence

from common.errors import CostlyQueryError, NotUpgradedError, TableLimitError
from common.query.group_by_dimensions import BROWSER, CALLER, REMOTE_HOST, ROUTE
from common.query.time_buckets import trend_step_ms
from facade.error_tracking.error_page import impact_counts
from facade.error_tracking.error_page.impact_counts import MOST_GROUPS, LineGroup
from facade.error_tracking.error_page.node_queries import IdBounds, PageReader
from facade.error_tracking.error_page.schema import AffectedValue

# By their members in the response. The first two are cheap, because they need no stack trace.
DIMENSIONS = {"routes": ROUTE, "browsers": BROWSER, "callers": CALLER, "remote_hosts": REMOTE_HOST}
# This spares the lines that have none of them. A node that does not know them refuses it, instead of finding nothing.
_HAS_ANY = f"({' OR '.join(f'{dimension} = *' for dimension in DIMENSIONS.values())})"
_SUBJECT = "Callers, routes, remote hosts and browsers"
_AGGREGATES = 3  # A row ends with its count, and its first and last time.


def read_places(reader: PageReader, query: str, groups: Sequence[LineGroup]) -> dict[str, list[AffectedValue]]:
    """Return the values of each of DIMENSIONS, the most frequent first. `groups` are from `read_groups`."""
    members = {name: defaultdict[str, list[LineGroup]](list) for name in DIMENSIONS}
    for row in _read_rows(reader, query, groups) if groups else ():
        group = impact_counts.group_of_row(row)
        values = row[-_AGGREGATES - len(DIMENSIONS) : -_AGGREGATES]
        for name, value in zip(DIMENSIONS, values, strict=True):
            if value is not None:
                members[name][str(value)].append(group)
    return {name: impact_counts.ranked(by_value) for name, by_value in members.items()}


def _read_rows(reader: PageReader, query: str, groups: Sequence[LineGroup]) -> list[list[object]]:
    """Read the table of `read_groups`, divided further by DIMENSIONS. The page does without it if that fails."""
    span = impact_counts.time_span(groups)
    by_places = f", {', '.join(DIMENSIONS.values())}"
    try:
        # As in `read_groups`, the steps of time are given up if they make too many rows.
        for by_step in (f", bin({trend_step_ms(*span) // 1_000}s)", ""):
            stages = impact_counts.GROUPS_QUERY.format(step=by_step + by_places, limit=MOST_GROUPS)
            rows = reader.table(f"{query} {_HAS_ANY}", stages, IdBounds.of_times(*span))
            if len(rows) < MOST_GROUPS:
                return rows
    except NotUpgradedError:
        reader.omissions.append(f"{_SUBJECT} are not counted until the hosts are upgraded.")
        return []
    except (TableLimitError, CostlyQueryError):
        reader.omissions.append(f"{_SUBJECT} are too many to count; name a service or an environment.")
        return []
    reader.omissions.append(f"{_SUBJECT} have over {MOST_GROUPS:,} combinations, so the older ones are not counted.")
    return rows
