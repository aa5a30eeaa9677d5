"""Handles `GET /v1/error`, which answers with everything about one error.

`error_query` builds the query for the error's lines, `impact_counts` counts them, and `occurrence_details` describes
one of them. All of them see only the request's topics, except that the lines of a trace come from all topics that its
token may read.
"""

import operator
from collections.abc import Sequence

import falcon
from msgspec.structs import replace

from common import ids
from common.error_tracking.error_notes import NoteIndex
from common.error_tracking.marks.error_states import Occurrences, state_and_marks
from common.error_tracking.marks.message_kind_hashes import fits_itself
from common.errors import MissingError
from common.protocol.log_message import Message, fields_of
from common.query.error_tracking import classify_record, kind_details
from facade.api import json_body
from facade.error_tracking.error_page import error_query, impact_counts
from facade.error_tracking.error_page.error_query import ErrorSelection
from facade.error_tracking.error_page.impact_counts import MOST_VALUES, LineGroup
from facade.error_tracking.error_page.markdown_export import markdown_of
from facade.error_tracking.error_page.node_queries import IdBounds, PageReader
from facade.error_tracking.error_page.occurrence_details import read_occurrence, read_related, title_of
from facade.error_tracking.error_page.places import read_places_and_users
from facade.error_tracking.error_page.schema import AffectedValue, ErrorPage
from facade.error_tracking.error_page.sentry_event import minification_notes
from facade.error_tracking.marks.lookup import read_marks
from facade.error_tracking.marks.schema import presented_marks
from facade.error_tracking.notes.schema import presented_notes
from facade.error_tracking.notes.storage import read_notes
from facade.query.handler_dependencies import QueryServices


def get_error(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Respond with the page of the error that the parameters name."""
    reader = PageReader(services, request)
    notes: list[str] = []

    # `opened` is the message that the parameter `at` names, or None. Both helpers may append to `notes`.
    selection, opened = _identify(reader, error_query.parse(request.params), notes)
    selection, query, groups = _count_row(reader, selection, opened, notes)
    if opened and not reader.matches(query, opened):
        notes.append(f"The message {opened.id} does not belong to this error.")
        opened = None

    # Count where the error occurs, and for how many users.
    releases = impact_counts.affected(groups, operator.attrgetter("release"))
    releases.sort(key=operator.attrgetter("first"), reverse=True)
    releases = _truncate_with_note(reader, "releases", releases)
    environments = impact_counts.affected(groups, operator.attrgetter("environment"))
    environments = _truncate_with_note(reader, "environments", environments)
    hosts = impact_counts.hosts_of(groups)
    hosts = _truncate_with_note(reader, "hosts", hosts)
    places, users = read_places_and_users(reader, query, groups)
    places = {name: _truncate_with_note(reader, name.replace("_", " "), values) for name, values in places.items()}

    # Only an error that has lines gets a chart, an example message, and the lines around that message.
    kind = selection.kind or ""
    title = kind
    trend = None
    first_seen = None
    last_seen = None
    occurrence = None
    related = None
    occurrences: Sequence[Occurrences] = ()
    all_marks = read_marks(reader.client, request.context.timing)
    if groups:
        first_ms, last_ms = impact_counts.time_span(groups)
        trend, senders, occurrences = impact_counts.read_trend(reader, selection, query, groups, all_marks)
        first_seen = ids.text_of_ms(first_ms)
        last_seen = ids.text_of_ms(last_ms)
        if found := read_occurrence(reader, query, IdBounds.of_times(first_ms, last_ms), opened, senders):
            message, occurrence = found
            related = read_related(reader, message, occurrence.values, has_topics=services.has_topics)
            title = title_of(message, kind)
            if selection.at and not opened:
                notes.append("The newest occurrence is shown instead.")
            notes += minification_notes(fields_of(message.fields))

    # Marks are people's decisions to ignore or resolve an error. They determine its state.
    state, marks = state_and_marks(all_marks, occurrences)
    note_index = NoteIndex(read_notes(reader.client, request.context.timing))
    error_notes = note_index.find(kind, ((group.scope, group.key) for group in groups))

    omissions = list(dict.fromkeys(reader.omissions))
    page = ErrorPage(
        title=title,
        kind=kind,
        service=selection.service,
        excepted=list(selection.excepted),
        environment=selection.environment,
        state=state,
        marks=presented_marks(marks, occurrences),
        error_notes=presented_notes(error_notes),
        sources=impact_counts.sources_of(groups),
        query=query,
        messages=sum(group.messages for group in groups),
        occurrences=sum(trend.occurrences) if trend else 0,
        trend=trend,
        first=first_seen,
        last=last_seen,
        releases=releases,
        environments=environments,
        hosts=hosts,
        callers=places["callers"],
        routes=places["routes"],
        remote_hosts=places["remote_hosts"],
        browsers=places["browsers"],
        users=users,
        occurrence=occurrence,
        related=related,
        approximate=bool(omissions),
        notes=[*notes, *omissions],
        markdown="",  # It is written from the rest of the page, below.
    )
    response.cache_control = ["no-store"]  # A cache would go on showing a message after it was erased.
    json_body.answer(response, replace(page, markdown=markdown_of(page)))


def _identify(reader: PageReader, selection: ErrorSelection, notes: list[str]) -> tuple[ErrorSelection, Message | None]:
    """Work out which error the request means. It names a kind of error, the id of a message (`at`), or both.

    Without a kind, that of the message is used. Return the completed selection, and the message or None. Any
    explanation for the user is appended to `notes`. Raises MissingError if there is no kind, and the message is gone or
    belongs to another topic.
    """
    opened = reader.message(selection.at) if selection.at else None
    if selection.kind is None:
        if opened is None:
            raise MissingError(f"there is no message {selection.at}; if it was removed, name the error by its kind")
        selection = selection.with_kind_and_service_of(opened)
    elif selection.at and opened is None:
        notes.append(f"There is no message {selection.at}; retention may have removed it.")
    if selection.excepted and not selection.fits_in_query:
        reader.omissions.append("Too many kinds are excepted for one query, so their lines are included.")
        selection = selection._replace(excepted=())
    return selection, opened


def _count_row(
    reader: PageReader, selection: ErrorSelection, opened: Message | None, notes: list[str]
) -> tuple[ErrorSelection, str, list[LineGroup]]:
    """Count an error. A kind with lines of its own is a row, so its parts are left out, as a mark on it does."""
    query, groups = _choose_query_and_count(reader, selection, opened, notes)
    if len({fits_itself(classify_record.spelled(group.key), selection.kind or "") for group in groups}) > 1:
        selection = selection._replace(excepted=(*selection.excepted, f"{selection.kind}{kind_details.ALL_PARTS}"))
        query, groups = _choose_query_and_count(reader, selection, opened, [])
    return selection, query, groups


def _choose_query_and_count(
    reader: PageReader, selection: ErrorSelection, opened: Message | None, notes: list[str]
) -> tuple[str, list[LineGroup]]:
    """Choose the query for an error's lines, and return it with their counts.

    Normally the query selects only the lines that count as errors, so that the numbers agree with the list of errors.
    But an alert may also link to a kind of warning. So lines of all levels are selected if the message that the user
    has `opened` is not an error, or if the kind has no errors at all. Any explanation is appended to `notes`.
    """
    errors_query = selection.query(only_errors=True)
    all_levels_query = selection.query(only_errors=False)
    opened_a_non_error = (
        opened is not None and not reader.matches(errors_query, opened) and reader.matches(all_levels_query, opened)
    )
    if not opened_a_non_error:
        groups = impact_counts.read_groups(reader, errors_query)
        if groups:
            return errors_query, groups

    groups = impact_counts.read_groups(reader, all_levels_query)
    if groups:
        notes.append("This kind has lines that are not errors, so its lines of all levels are counted.")
        return all_levels_query, groups
    notes.append(
        "This error has no lines. Retention may have removed them, or they have another kind, service, environment "
        "or topic."
    )
    return errors_query, []


def _truncate_with_note(reader: PageReader, name: str, values: list[AffectedValue]) -> list[AffectedValue]:
    """Return the first MOST_VALUES values, and note in `reader.omissions` if there are more.

    `name` says what they are, such as "hosts".
    """
    if len(values) > MOST_VALUES:
        reader.omissions.append(f"Only {MOST_VALUES} of its {len(values):,} {name} are listed.")
    return values[:MOST_VALUES]
