"""Finds the new releases of services in a range of time, for the markers on charts and for Changes.

A release (`@record(release)`) is *new* at its first stored line in a service and an environment, if that service had
another release there before. So replicas that alternate during a deployment give one marker, and a rollback gives none.

Most ranges have no new release, so that case is cheap. One table has the first time of each release, in the range and
just before it. Nodes answer it from their indexes, and skip every file that has no field with a release. Single lines
are read only for the releases that the time before does not have.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from common import ids
from common.analysis.changes.baseline_periods import HOUR_MS
from common.analysis.changes.log_queries import LogReader, RequestGenerator
from common.fair_shares import within_limit
from common.protocol.log_message import Message, fields_of
from common.query.records.derived_record_values import ENVIRONMENT, RELEASE, value_of
from common.query.syntax.quoting import quoted
from common.text import times

BEFORE_MS = HOUR_MS  # The releases of this time before the range are known without a look at the whole log.
# A service with more values in an hour is not naming its releases, but perhaps the versions of documents or clients.
MAX_IN_HOUR = 10
MAX_EXAMINED = 100  # Each examined release takes one or two small reads.
MAX_ROWS = 5_000
NAME_CHARACTERS = 120  # Tables may truncate longer values, and no query would then find their lines.

TOO_MANY = "Some new releases may be missing, because there are too many; narrow the range."

# Each deployment keeps its latest releases. It has one more than can be examined, so that the answer says TOO_MANY.
_SIGHTINGS_QUERY = (
    f"| stats min(@time) as oldest, count() as lines by @service, {ENVIRONMENT}, {RELEASE} | sort oldest desc"
    f" | limit {MAX_EXAMINED + 1} by @service, {ENVIRONMENT} | sort lines desc | limit {MAX_ROWS}"
)


class Deployment(NamedTuple):
    """A service in one environment. Either is None for the lines that name none."""

    service: str | None
    environment: str | None

    @property
    def query(self) -> str:
        return f"{_equals_term('@service', self.service)} {_equals_term(ENVIRONMENT, self.environment)}"


class NewRelease(NamedTuple):
    """A release that has replaced the `previous` one. It has so many `lines` in the range."""

    deployment: Deployment
    name: str
    previous: str
    first_line: Message
    lines: int

    @property
    def began_ms(self) -> int:
        return ids.time_ms(self.first_line.id)

    @property
    def query(self) -> str:
        return f"{self.deployment.query} {_equals_term(RELEASE, self.name)}"


class NewReleases(NamedTuple):
    """The new releases, the oldest first, and sentences about what may be missing.

    `excluded_by_search` is the number of new releases whose services have no match of the search.
    """

    releases: list[NewRelease]
    notes: list[str]
    excluded_by_search: int = 0


class _Sighting(NamedTuple):
    """A release of one deployment, with its first time and its number of lines in the table."""

    first_ms: int
    name: str
    lines: int


def find_releases(reader: LogReader, since_ms: int, until_ms: int) -> RequestGenerator[NewReleases]:
    """Find the new releases of services, which are those that logged their very first line in a time range.

    If the user has searched for something, only services and environments with a match are returned. But the releases
    are looked for in all lines. Otherwise a search for errors would date each release by its first error.
    """
    whole_log = reader.without_search()
    unfiltered = yield from _new_releases(whole_log, since_ms, until_ms)
    if not unfiltered.releases or not reader.has_search:
        return unfiltered

    # Unlike `whole_log`, `reader` applies the user's search, so this lists the services that have a match.
    stats_query = f"| stats count() as lines by @service, {ENVIRONMENT} | sort lines desc | limit {MAX_ROWS}"
    table = yield from reader.shared_rows(
        lambda narrowed: narrowed.totals(since_ms, until_ms, "", stats_query), MAX_ROWS
    )
    matched_deployments = {(service, environment) for service, environment, _lines in table.rows}

    def matches_search(release: NewRelease) -> bool:
        # A line without an environment, such as a crash on stderr, may belong to any of them.
        return release.deployment in matched_deployments or (release.deployment.service, None) in matched_deployments

    releases = [release for release in unfiltered.releases if matches_search(release)]
    return NewReleases(releases, unfiltered.notes, excluded_by_search=len(unfiltered.releases) - len(releases))


class _Candidate(NamedTuple):
    """A release that may be new. `predecessor` names the release that was sighted before it, or is empty."""

    deployment: Deployment
    sighting: _Sighting
    predecessor: str


def _new_releases(reader: LogReader, since_ms: int, until_ms: int) -> RequestGenerator[NewReleases]:
    """Find the releases that logged their very first line in a time range, and that replaced another release.

    One query first finds the *sightings*: when each release first logged in the range or the hour before it, for each
    *deployment* (a service in one environment). A release first sighted inside the range may still be an old one that
    was silent, so it is then checked against the whole log.
    """
    start_ms = max(since_ms - BEFORE_MS, 0)
    table = yield from reader.shared_rows(
        lambda narrowed: narrowed.totals(start_ms, until_ms, f"{RELEASE} = *", _SIGHTINGS_QUERY), MAX_ROWS
    )
    sightings = defaultdict[Deployment, list[_Sighting]](list)
    for service, environment, name, oldest, lines in table.rows:
        first_ms = times.ns_of_text(oldest) // 1_000_000
        sightings[Deployment(service, environment)].append(_Sighting(first_ms, str(name), lines))

    candidates = _candidates(sightings, since_ms)
    # If no earlier line names a release, the first one of each deployment has replaced none. One read settles that for
    # all services, which matters because a chart of the whole log has such a candidate for each.
    has_all_sightings = not table.is_truncated and all(len(seen) <= MAX_EXAMINED for seen in sightings.values())
    successors = [candidate for candidate in candidates if candidate.predecessor]
    if has_all_sightings and len(successors) < len(candidates):
        earlier_lines = yield from reader.messages(0, start_ms, f"{RELEASE} = *", 1)
        if not earlier_lines:
            candidates = successors

    releases = []
    examined, unexamined = within_limit(candidates, MAX_EXAMINED, lambda candidate: candidate.deployment.service)
    for candidate in examined:
        release = yield from _confirm_release(reader, candidate, recent_releases=len(sightings[candidate.deployment]))
        if release:
            releases.append(release)
    releases.sort(key=lambda release: release.first_line.id)
    is_incomplete = bool(unexamined) or table.is_truncated
    return NewReleases(releases, notes=[TOO_MANY] if is_incomplete else [])


def _confirm_release(
    reader: LogReader, candidate: _Candidate, *, recent_releases: int
) -> RequestGenerator[NewRelease | None]:
    """Check against the whole log that a release is really new, and find out which release it replaced.

    Return None if the release has logged before, or if it is the first one of its service and environment.
    `recent_releases` is how many releases logged there in the range or the hour before it, including this one.
    """
    deployment = candidate.deployment
    sighting = candidate.sighting
    query = f"{deployment.query} {_equals_term(RELEASE, sighting.name)}"
    oldest_lines = yield from reader.messages(0, sighting.first_ms + 1, query, 1)
    if not oldest_lines:
        return None
    first_line = oldest_lines[0]
    has_logged_before = ids.time_ms(first_line.id) < sighting.first_ms
    if has_logged_before:
        return None

    # `predecessor` is the recent release that began just before this one. With only two, it is the one replaced.
    previous_release: str | None
    has_only_old_and_new = recent_releases == 2  # noqa: PLR2004
    if has_only_old_and_new and candidate.predecessor:
        previous_release = candidate.predecessor
    else:
        # The service was silent before, or may have been rolled back. So read the preceding line that names a release.
        preceding_line = yield from reader.message_before(first_line.id, f"{deployment.query} {RELEASE} = *")
        previous_release = value_of(RELEASE, fields_of(preceding_line.fields)) if preceding_line else None
    if not previous_release:
        return None
    return NewRelease(deployment, sighting.name, previous_release[:NAME_CHARACTERS], first_line, sighting.lines)


def _candidates(sightings: dict[Deployment, list[_Sighting]], since_ms: int) -> list[_Candidate]:
    """Return the releases that may be new, because their first known line is at or after `since_ms`.

    `sightings` has the releases seen for each service and environment, each with the time of its first known line.
    """
    candidates = []
    for deployment, unordered in sightings.items():
        chronological = sorted(unordered)
        if _is_flood(chronological):  # A field with very many values does not really hold releases.
            continue
        # The predecessor is the release that was sighted just before. The first one has none.
        predecessor = ""
        for sighting in chronological:
            # A name over NAME_CHARACTERS may have been truncated, and no query would then find its lines.
            names = (deployment.service, deployment.environment, sighting.name)
            is_searchable = all(len(name or "") <= NAME_CHARACTERS for name in names)
            if sighting.first_ms >= since_ms and is_searchable:
                candidates.append(_Candidate(deployment, sighting, predecessor))
            predecessor = sighting.name

    # Only MAX_EXAMINED are verified, so put the latest first. A candidate without a predecessor goes last, because it
    # is probably an old release of a service that was merely silent for a while.
    candidates.sort(key=lambda candidate: (not candidate.predecessor, -candidate.sighting.first_ms))
    return candidates


def _is_flood(seen: Sequence[_Sighting]) -> bool:
    """Check whether a service's "release" field changes too often to hold real releases, as a client's version would.

    `seen` has the field's distinct values, the oldest first. Too often means that most of them came at a rate of more
    than MAX_IN_HOUR in an hour. So neither a long range nor one hectic hour in it hides a service's releases.
    """
    crowded = set[_Sighting]()
    for start in range(len(seen) - MAX_IN_HOUR):
        run = seen[start : start + MAX_IN_HOUR + 1]
        if run[-1].first_ms - run[0].first_ms < HOUR_MS:
            crowded.update(run)
    return 2 * len(crowded) > len(seen)


def _equals_term(name: str, value: str | None) -> str:
    """Build the query term that selects the lines in which `name` has this value, or has no value if it is None."""
    # `@service=x` must have no spaces, but `@record(release) = x` needs them. Otherwise either is a search for text.
    if name == "@service":
        return "-@service=*" if value is None else f"@service={quoted(value)}"
    return f"-{name} = *" if value is None else f"{name} = {quoted(value)}"
