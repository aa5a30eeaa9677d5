"""Turns the body of `POST /v1/marks` into the marks to store, which should hide no more than the user has pointed at.

A mark can be limited to an environment and to one caller, route or host, and can except kinds. It cannot express any
other condition of the user's query, because it must hold no text of a message. So the lines that it covers beyond that
query are counted and reported.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from common import ids
from common.error_tracking.error_line_definition import ERRORS
from common.error_tracking.marks import surges
from common.error_tracking.marks.error_states import LimitedMarks, MarkVerdicts, Occurrences
from common.error_tracking.marks.mark_limits import LimitValues, MarkLimit
from common.error_tracking.marks.mark_storage import (
    MOST_EXCEPTIONS,
    MOST_RELEASES,
    StoredMark,
    environment_key,
)
from common.error_tracking.marks.message_kind_hashes import HashedKinds, fits_itself, value_hash_of
from common.error_tracking.marks.search_conditions import (
    error_condition,
    in_services,
    limit_named_by,
    names_environment,
    narrowed_search,
)
from common.error_tracking.migrations import marks_on_words
from common.errors import QueryError, RequestError
from common.protocol.search import NO_SEARCH, Search
from common.query.conditions.condition_tree import Condition
from common.query.error_tracking import kind_details
from common.query.error_tracking.http_requests import Request
from common.query.error_tracking.own_words import may_have_words
from common.query.grouping.group_by_dimensions import VALUE_CHARACTERS
from common.query.protocol.search import encoded_search
from common.query.syntax.parser import parse
from common.text.plurals import counted
from facade.error_tracking.marks.lookup import OccurrenceReader
from facade.error_tracking.marks.mark_changes import MarksInForce
from facade.error_tracking.marks.schema import MarkRequest

MOST_ENVIRONMENTS = 20  # One request makes marks for at most this many environments.
MOST_LIMITS = 20  # One request makes marks for at most this many callers, routes or remote hosts.


class MarkDraft(NamedTuple):
    """The marks to store, the number of lines that they cover although the query excludes them, and any warnings."""

    marks: list[StoredMark]
    outside_query: int
    notes: list[str]
    limit_values: LimitValues = ()  # those to which the marks are limited


def draft_marks(
    body: MarkRequest,
    query: Search | None,
    unrestricted_marks: list[StoredMark],
    stored_marks: MarksInForce,
    reader: OccurrenceReader,
) -> MarkDraft:
    """Build the marks that a request asks for, as narrow as its query allows.

    A *mark* is a decision to ignore or resolve a kind of error in one service. If the user was looking at
    `environment=staging`, the mark must not hide the error in production. So the query is run, and the marks are
    limited to the environments and kinds that it finds.

    Args:
        body: the request.
        query: the parsed `body.query`, if there is one.
        unrestricted_marks: a mark on the whole kind for each topic of the request.
        stored_marks: the marks in force.
        reader: reads the lines of the error.

    Raises:
        RequestError: the marks would apply to nothing or to too many environments, or no release is known.
    """
    if body.until_surge and body.state != "ignored":
        raise RequestError("a resolved kind is back with its next line, so until_surge needs the state ignored")
    draft = _narrowed(body, query, unrestricted_marks, stored_marks, reader)
    return draft._replace(marks=_ending_at_surge(draft.marks, body, reader)) if body.until_surge else draft


def _narrowed(
    body: MarkRequest,
    query: Search | None,
    unrestricted_marks: list[StoredMark],
    stored_marks: MarksInForce,
    reader: OccurrenceReader,
) -> MarkDraft:
    if HashedKinds.of(body.excepted).covers(body.kind):
        raise RequestError("except covers the kind itself, so the mark would apply to nothing")
    body, unrestricted_marks = _sparing_parts(body, unrestricted_marks, reader)
    marks = _with_exceptions(unrestricted_marks, body.kind, body.excepted)
    limit_values: LimitValues = tuple((body.only or {}).items())
    if query is None and not body.next_release:
        marks = _for_each_limit(_with_environment(marks, body.environment), limit_values)
        return MarkDraft(marks, 0, _warnings_if_ignored(marks, body.kind, stored_marks), limit_values)

    # Count all lines of the error, whatever the query says.
    is_environment_specific = body.environment is not None or (query is not None and names_environment(query))
    condition = _condition_of(body)
    limit_name = limit_values[0][0] if limit_values else limit_named_by(query or NO_SEARCH)
    limits = [limit_name] if limit_name else []
    all_lines = _covered_by(marks, reader.read(narrowed_search(NO_SEARCH, condition), limits=limits))
    marks = _for_each_limit(_with_environment(marks, body.environment), limit_values)
    query_matches: list[Occurrences] = []
    outside_query = 0
    notes = []
    if query is not None:
        # This is read second, so that a line which arrives in between does not seem to be outside the query.
        query_matches = _covered_by(marks, reader.read(narrowed_search(query, condition), limits=limits))
        if not query_matches:
            limit = "".join(f" with the {name} {value[:40]!r}" for name, value in limit_values)
            raise RequestError(f"the query finds no line of this kind and service{limit}, so nothing was marked")
        if is_environment_specific and body.environment is None:
            marks = _for_each_environment(marks, query_matches)
        if limits and not limit_values:
            limit_values = _distinct_limit_values(query_matches)
            marks = _for_each_limit(marks, limit_values)
        marks = _excepting_unmatched_kinds(marks, body, all_lines, query_matches)
        covered_count = _count_lines(_covered_by(marks, all_lines))
        outside_query = max(covered_count - _count_lines(query_matches), 0)
    if outside_query:
        notes.append(
            f"The mark also covers {counted(outside_query, 'line')} that the query excludes, because it applies to the "
            "whole kind in its service, and can be limited only to an environment, and to a caller, route or host."
        )

    if body.next_release:
        # Remember the releases that have had the error, so that only a new one reopens it. All environments count,
        # because a release that had the error in staging does not fix it in production.
        in_any_environment = _covered_by([replace(mark, environment=None, only=None) for mark in marks], all_lines)
        release_hashes = _known_releases([*in_any_environment, *query_matches], marks, stored_marks)
        if len(release_hashes) > MOST_RELEASES:
            notes.append(f"The mark remembers only the latest {MOST_RELEASES:,} releases; an older one counts as new.")
        marks = [replace(mark, releases=frozenset(release_hashes[:MOST_RELEASES])) for mark in marks]
    return MarkDraft(
        marks, outside_query, [*notes, *_warnings_if_ignored(marks, body.kind, stored_marks)], limit_values
    )


def _ending_at_surge(marks: Sequence[StoredMark], body: MarkRequest, reader: OccurrenceReader) -> list[StoredMark]:
    """Give each mark the number of lines in an hour that end it, from the lines that it covers in the past week."""
    condition = _condition_of(body)
    now_ms = max((mark.at_ms for mark in marks), default=0)
    bounds = ids.last_id(now_ms - surges.WEEK_MS), ids.first_id(now_ms + 1)

    def read(search: Search) -> Sequence[Occurrences]:
        return reader.read(narrowed_search(search, condition), *bounds, surges.STEP_MS, LimitedMarks(marks).names)

    # Errors counts only errors, but Changes can also ignore other kinds.
    errors = read(encoded_search(parse(ERRORS)))
    past_week = errors or read(NO_SEARCH)
    return [
        replace(
            mark, surge_lines=surges.surge_lines_after(_covered_by([mark], past_week)), counts_only_errors=bool(errors)
        )
        for mark in marks
    ]


def _condition_of(body: MarkRequest) -> Condition:
    """Return a condition that finds at least the lines of the error. `_covered_by` then picks those of a mark."""
    try:
        return error_condition(body.kind, body.service)
    except QueryError:  # A mark allows more wildcards than a filter.
        return in_services([body.service])


def _for_each_limit(marks: list[StoredMark], limit_values: LimitValues) -> list[StoredMark]:
    """Return a copy of each mark for each of the values, or the marks themselves if there is no value."""
    return [replace(mark, only=MarkLimit.of(*value)) for value in limit_values for mark in marks] or marks


def _distinct_limit_values(query_matches: Iterable[Occurrences]) -> LimitValues:
    values = {MarkLimit.of(*value): value for lines in query_matches for value in lines.limit_values}
    if len(values) > MOST_LIMITS:
        raise RequestError(
            f"the query finds over {MOST_LIMITS} callers, routes or hosts; name fewer, or none to mark all"
        )
    return tuple(sorted(values.values()))


def _sparing_parts(
    body: MarkRequest, marks: list[StoredMark], reader: OccurrenceReader
) -> tuple[MarkRequest, list[StoredMark]]:
    """Except the parts of a kind that has lines of its own.

    Such a kind is a row, and the kinds that add details to it are other rows, now or later. A kind without lines of
    its own can only mean its parts.
    """
    if Request.parse(body.kind):  # A request has no details.
        return body, marks
    all_lines = _covered_by(marks, reader.kinds(narrowed_search(NO_SEARCH, _condition_of(body))))
    is_own = [fits_itself(lines.kind, body.kind) for lines in all_lines]
    if any(is_own):
        body = replace(body, excepted=(*body.excepted, body.kind + kind_details.ALL_PARTS))
    if body.kind + kind_details.ALL_PARTS in body.excepted and any(may_have_words(lines.key) for lines in all_lines):
        # The mark's own kind among its exceptions says that the parts with a program's own words are spared too. It
        # does not spare the kind itself; see `marks_on_words.py`.
        body = replace(body, excepted=(*body.excepted, body.kind))
    spares_parts = any(is_own) and not all(is_own)
    return body, [replace(mark, spares_parts=spares_parts) for mark in marks]


def _warnings_if_ignored(marks: Sequence[StoredMark], kind: str, stored_marks: MarksInForce) -> list[str]:
    """Return a warning if one of the new `marks` resolves an error that one of `stored_marks` ignores.

    A resolved error is meant to come back when it occurs again, but the other mark would keep it hidden.
    """
    resolutions = [mark for mark in marks if mark.state == "resolved"]
    if not resolutions:
        return []
    replaced_ids = {mark.id for mark in marks}
    for mark in resolutions:
        others = (other for other in stored_marks.ignores_on(mark.scope, kind) if other.id not in replaced_ids)
        for other in sorted(others, key=lambda other: -other.at_ms):
            if other.covers_environment(mark.environment) and other.only in (None, mark.only):
                return [f"The mark {other.id} ignores this error, so it cannot come back until you remove that mark."]
    return []


def _for_each_environment(marks: Sequence[StoredMark], query_matches: Iterable[Occurrences]) -> list[StoredMark]:
    """Return a copy of each mark for each environment that occurs in `query_matches`."""
    copies = []
    for name in _distinct_environments(query_matches):
        copies += _with_environment(marks, name)
    return copies


def _excepting_unmatched_kinds(
    marks: list[StoredMark], body: MarkRequest, all_lines: Iterable[Occurrences], query_matches: Iterable[Occurrences]
) -> list[StoredMark]:
    """Add an exception to the marks for each kind that they cover, but that the user's query does not find.

    A mark on "job <*>" covers both "job failed" and "job lost". If `all_lines` has both, and `query_matches` only the
    first, the second becomes an exception. If that would give too many exceptions, the marks stay as they are.
    """
    covered_kinds = {lines.kind for lines in _covered_by(marks, all_lines)}
    matched_kinds = {body.kind, *(lines.kind for lines in query_matches)}
    # An exception for a kind would also take away its parts.
    unmatched_kinds = covered_kinds.difference(*map(kind_details.lineage, matched_kinds))
    requested_kinds = set(body.excepted) - {body.kind, body.kind + kind_details.ALL_PARTS}
    if len(unmatched_kinds | requested_kinds) > MOST_EXCEPTIONS:
        return marks
    return _with_exceptions(marks, body.kind, [*body.excepted, *unmatched_kinds])


def _with_exceptions(marks: Iterable[StoredMark], own_kind: str, kinds: Sequence[str]) -> list[StoredMark]:
    """Return copies of `marks` that do not apply to `kinds`. These replace any earlier `excepted` kinds."""
    excepted = marks_on_words.stored_exceptions(own_kind, kinds) if kinds else None
    names_parts = any(map(kind_details.ancestors, kinds))
    return [replace(mark, excepted=excepted, spares_parts=mark.spares_parts or names_parts) for mark in marks]


def _with_environment(marks: Iterable[StoredMark], name: str | None) -> list[StoredMark]:
    """Return copies of `marks` that apply only to the environment `name`: None for all, "" for lines without one."""
    # Queries count values by their first VALUE_CHARACTERS, so a longer name would match none of the counted lines.
    return [replace(mark, environment=name and name[:VALUE_CHARACTERS]) for mark in marks]


def _covered_by(marks: Iterable[StoredMark], occurrences: Iterable[Occurrences]) -> list[Occurrences]:
    """Return the occurrences to which one of `marks` applies."""
    return list(filter(MarkVerdicts(marks).mark_of, occurrences))


def _count_lines(occurrences: Iterable[Occurrences]) -> int:
    return sum(lines.messages for lines in occurrences)


def _distinct_environments(query_matches: Iterable[Occurrences]) -> list[str]:
    """Return the distinct environments of some lines, with "" for those that have none."""
    # Keying by `environment_key` makes "Prod" and "prod" one environment.
    names = {environment_key(lines.environment): lines.environment or "" for lines in query_matches}
    if len(names) > MOST_ENVIRONMENTS:
        raise RequestError(
            f"the query finds the error in over {MOST_ENVIRONMENTS} environments; name fewer, or none to mark all"
        )
    return sorted(names.values())


def _known_releases(
    occurrences: Iterable[Occurrences], marks: Iterable[StoredMark], stored_marks: MarksInForce
) -> list[str]:
    """Return the hashes of the releases that have had an error. Raises RequestError if there is none.

    First come the releases of the error's lines (`occurrences`), the most recently seen first. Each of the new `marks`
    may replace a stored mark with the same id in `stored_marks`. The releases that such a mark remembers follow,
    because retention may have removed their lines. The order matters, because the caller keeps only the first ones.
    """
    newest_first = sorted(occurrences, key=lambda lines: -lines.last_ms)
    release_hashes = [value_hash_of(lines.release) for lines in newest_first if lines.release]
    for mark in marks:
        if replaced := stored_marks.get(mark.id):
            release_hashes += sorted(replaced.releases or ())
    if not release_hashes:
        raise RequestError(
            "no line of this error has a release, so it cannot be resolved in the next one; "
            "resolve it without that option, or log the release in a field such as release, service.version or "
            "app_version (a plain version=1.1 does not count, because it may be the version of a protocol)"
        )
    return list(dict.fromkeys(release_hashes))
