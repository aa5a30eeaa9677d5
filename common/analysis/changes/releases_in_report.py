"""Adds the new releases of services to the rows of a report, each below the errors that began with it.

A release is not a problem, so its row is never `important`, and never displaces the likely origin of an incident from
the first place.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from common import ids
from common.analysis.changes import report_schema
from common.analysis.changes.baseline_periods import MINUTE_MS, SteppedPeriod
from common.analysis.changes.grouping_findings import MAX_ROWS
from common.analysis.changes.log_queries import LogReader, RequestGenerator
from common.analysis.changes.query_for_series import query_of
from common.analysis.changes.release_detection import NewRelease
from common.analysis.changes.report_schema import ChangeRow
from common.analysis.changes.time_series import Deviation
from common.fair_shares import within_limit
from common.protocol.log_message import fields_of
from common.query.records.derived_record_values import ENVIRONMENT, RELEASE, value_of
from common.text.plurals import counted

MAX_RELEASE_ROWS = 5
MAX_ERROR_DELAY_MS = 15 * MINUTE_MS  # A rise, or an error whose line names no release, must follow this soon.


class ErrorOfRelease(NamedTuple):
    """An error that began with a release, and the index of its row."""

    row_index: int
    release: NewRelease


def errors_of_releases(
    rows: Sequence[Deviation], releases: Sequence[NewRelease], reader: LogReader, period: SteppedPeriod
) -> RequestGenerator[list[ErrorOfRelease]]:
    """Find the errors that began with a new release of their service, and return each as (row index, release).

    It examines each row's main finding, and the other findings listed in that row. If the error's example line names a
    release, only that release can be blamed, because during a rolling deployment the line may still come from the old
    one.
    """
    services = {release.deployment.service for release in releases}
    release_errors = []
    for index, row in enumerate(rows):
        for finding in (row, *row.others[: report_schema.LISTED_OTHERS]):
            is_error = finding.type in ("new", "rose") and finding.is_important
            if not is_error or finding.series.service not in services:
                continue
            line = yield from reader.message_at(finding.example_ms, query_of(finding.series))
            fields = fields_of(line.fields) if line else {}
            release = _release_to_blame(
                finding,
                releases,
                period,
                logged_release=value_of(RELEASE, fields),
                logged_environment=value_of(ENVIRONMENT, fields),
            )
            if release is not None:
                release_errors.append(ErrorOfRelease(index, release))
    return release_errors


def _release_to_blame(
    finding: Deviation,
    releases: Sequence[NewRelease],
    period: SteppedPeriod,
    *,
    logged_release: str | None,
    logged_environment: str | None,
) -> NewRelease | None:
    """Return the release that probably introduced an error, or None if the error did not begin with one.

    That is the latest release of the same service after which the error began within MAX_ERROR_DELAY_MS. A new error
    whose line names the release may also begin later. The `logged_` values come from the error's example line, and are
    None if it lacks them.
    """
    uncertainty_ms = period.step_ms if finding.type == "rose" else 0  # The start of a rise is only an estimate.
    # `releases` is in chronological order, so this tries the latest first.
    for release in reversed(releases):
        if release.deployment.service != finding.series.service:
            continue
        fits_name = logged_release in (None, release.name)
        fits_environment = logged_environment in (None, release.deployment.environment)
        if not (fits_name and fits_environment):
            continue

        delay_ms = finding.began_ms - release.began_ms
        began_soon_after = -uncertainty_ms <= delay_ms <= MAX_ERROR_DELAY_MS + uncertainty_ms
        is_new_in_named_release = bool(logged_release) and finding.type == "new" and delay_ms >= 0
        if began_soon_after or is_new_in_named_release:
            return release
    return None


def with_release_rows(
    rows: Sequence[ChangeRow], releases: Sequence[NewRelease], release_errors: Sequence[ErrorOfRelease], until_ms: int
) -> tuple[list[ChangeRow], int]:
    """Insert a row for each new release into a report. Return at most MAX_ROWS rows, and the number left out.

    A release is listed right after the row of the first error that began with it. Those without errors go to the end.
    """
    first_error_rows: dict[str, int] = {}  # by the id of a release's first line
    for error in release_errors:
        first_error_rows.setdefault(error.release.first_line.id, error.row_index)

    release_rows_after = defaultdict[int, list[ChangeRow]](list)  # by the index of the row that they follow
    release_rows_at_end = []
    for release in _releases_to_list(releases, first_error_rows):
        error_count = sum(error.release is release for error in release_errors)
        release_row = _release_row(release, error_count, until_ms)
        error_index = first_error_rows.get(release.first_line.id)
        if error_index is None:
            release_rows_at_end.append(release_row)
        else:
            release_rows_after[error_index].append(release_row)

    all_rows = []
    for index, row in enumerate(rows):
        all_rows += [row, *release_rows_after[index]]
    all_rows += release_rows_at_end
    listed = all_rows[:MAX_ROWS]
    return listed, len(rows) + len(releases) - len(listed)


def _releases_to_list(releases: Sequence[NewRelease], first_error_rows: dict[str, int]) -> list[NewRelease]:
    """Choose up to MAX_RELEASE_ROWS releases for a report, preferring those with which an error began.

    A release without errors is listed only if it is the latest one of its service and environment (its deployment).
    `first_error_rows` maps the id of a release's first line to the index of the report's row with its first error.
    """
    with_errors = [release for release in releases if release.first_line.id in first_error_rows]
    with_errors.sort(key=lambda release: first_error_rows[release.first_line.id])

    # `releases` is in chronological order, so later ones overwrite earlier ones here.
    latest_per_deployment = {release.deployment: release for release in releases}.values()
    without_errors = [release for release in latest_per_deployment if release not in with_errors]
    without_errors.sort(key=lambda release: release.began_ms, reverse=True)
    room = max(MAX_RELEASE_ROWS - len(with_errors), 0)
    others, _ = within_limit(without_errors, room, lambda release: release.deployment.service)
    return [*with_errors[:MAX_RELEASE_ROWS], *others]


def _release_row(release: NewRelease, error_count: int, until_ms: int) -> ChangeRow:
    """Build the report's row for a release with which `error_count` errors began.

    The row's query selects all lines of the release, whatever the user has searched for.
    """
    service, environment = release.deployment
    began = ids.text_of_ms(release.began_ms)
    summary = f"replaces {release.previous}"
    if error_count:
        summary = f"{counted(error_count, 'error')} began with it; {summary}"
    title = f"{release.name} in {environment}" if environment else release.name
    return ChangeRow(
        began=began,
        finding="release",
        service=service,
        host=None,
        title=title[: report_schema.TITLE_CHARACTERS],
        summary=summary,
        messages=release.lines,
        occurrences=release.lines,
        usual=0,
        since=began,
        until=ids.text_of_ms(until_ms),
        important=False,
        query=release.query,
        example=report_schema.example_of(release.first_line),
        also=[],
        more_also=0,
        preceded_by=[],
    )
