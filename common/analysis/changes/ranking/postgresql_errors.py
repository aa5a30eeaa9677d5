"""Counts a PostgreSQL error across all the statements that caused it.

PostgreSQL logs an error together with its DETAIL and STATEMENT, so one error has many kinds. Without this module, a
familiar error in a new statement would be ranked as a new error.
"""

import functools
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace

from common.analysis.changes.baseline_periods import Timeline
from common.analysis.changes.ranking.incident_origin import BREAKDOWN
from common.analysis.changes.service_series import ServiceSeries
from common.analysis.changes.time_series import Deviation, LineSeries, sum_steps
from common.analysis.changes.volume_rises import rise_of
from common.error_tracking.postgresql_error_details import error_in_key
from common.query.reducers.message_templates import Paced


def unusual_lines(
    findings: Iterable[Deviation], service: ServiceSeries, timeline: Timeline, paced: Paced
) -> dict[Deviation, int]:
    """Map each finding about a seemingly new PostgreSQL error to the number of unusual lines of that error.

    PostgreSQL logs an error together with its statement, so a familiar error in a new statement looks like a new kind
    of message. This sums all kinds with the same error, and judges the sum. The number is 0 if the error is known and
    has its usual rate. Findings about anything else are left out. All findings must belong to `service`.
    """
    errors = {finding: error for finding in paced(findings) if (error := _error_of(finding))}
    if not errors:
        return {}

    # Group the service's kinds by their error. A series that merges several kinds lists them as `members`.
    kinds = defaultdict[str, list[LineSeries]](list)
    for kind in paced(member for template in service.kinds for member in template.members or [template]):
        kinds[error_in_key(kind.key or "")].append(kind)

    @functools.cache
    def lines_of(error: str) -> int:
        """Sum all kinds of an error. Return its lines in the range if it is new, those of its rise, or else 0."""
        series = replace(kinds[error][0], steps=sum_steps(kind.steps for kind in kinds[error]))
        if not series.total(*timeline.history):
            return series.total(timeline.range)
        rise = rise_of(series, timeline)
        return rise.lines if rise else 0

    return {finding: lines_of(error) for finding, error in paced(errors.items())}


def _error_of(finding: Deviation) -> str:
    """Return the PostgreSQL error that all kinds of a `new` finding share, or "" to judge the finding by itself."""
    if finding.type != "new":
        return ""
    series = finding.series
    error, *other_errors = {error_in_key(kind.key or "") for kind in series.members or [series]}
    # Only the statement tells two syntax errors apart, and an earlier breakdown does not make the next one usual.
    if other_errors or "syntax error" in error or BREAKDOWN.search(error):
        return ""
    return error
