"""Handles `GET /v1/error`, which answers with everything about one error.

`selection` builds the query for the error's lines, `impact_counts` counts them, and `occurrence_details` describes one
of them. All of them see only the request's topics, except that the lines of a trace come from all topics that its token
may read.
"""

import operator

import falcon
from msgspec.structs import replace

from common import ids
from common.analysis.error_marks.error_states import state_and_marks
from common.errors import MissingError
from common.protocol.log_message import Message
from facade.analysis.error_marks.lookup import read_marks
from facade.analysis.error_marks.schema import presented_marks
from facade.analysis.error_page import error_query, impact_counts
from facade.analysis.error_page.error_query import ErrorSelection
from facade.analysis.error_page.impact_counts import MOST_VALUES, LineGroup
from facade.analysis.error_page.markdown_export import markdown_of
from facade.analysis.error_page.node_queries import IdBounds, PageReader
from facade.analysis.error_page.occurrence_details import read_occurrence, read_related, title_of
from facade.analysis.error_page.schema import AffectedValue, ErrorPage
from facade.api import json_body
from facade.query.handler_dependencies import QueryServices


def get_error(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Respond with the page of the error that the parameters name."""
    log = PageReader(services, request)
    notes: list[str] = []

    # `chosen` is the message that the parameter `at` names, or None. `groups` has the counts of the error's lines, by
    # service, environment, release and host.
    error, chosen = _identify(log, error_query.parse(request.params), notes)
    query, groups = _read_lines(log, error, chosen, notes)
    if chosen and not log.matches(query, chosen):
        notes.append(f"The message {chosen.id} does not belong to this error.")
        chosen = None

    # Marks are people's decisions to ignore or resolve an error. They determine its state.
    all_marks = read_marks(services.client, request.context.timing)
    state, marks = state_and_marks(all_marks, [group.as_occurrences() for group in groups])
    releases = impact_counts.affected(groups, operator.attrgetter("release"))
    releases.sort(key=operator.attrgetter("first"), reverse=True)
    page = ErrorPage(
        title=error.kind or "",
        kind=error.kind or "",
        service=error.service,
        excepted=list(error.excepted),
        environment=error.environment,
        state=state,
        marks=presented_marks(marks),
        sources=impact_counts.sources_of(groups),
        query=query,
        messages=sum(group.messages for group in groups),
        trend=None,
        first=None,
        last=None,
        releases=_limited(log, "releases", releases),
        environments=_limited(log, "environments", impact_counts.affected(groups, operator.attrgetter("environment"))),
        hosts=_limited(log, "hosts", impact_counts.affected(groups, operator.attrgetter("host"))),
        users=impact_counts.read_users(log, query, groups),
        occurrence=None,
        related=None,
        approximate=False,
        notes=[],
        markdown="",
    )

    # Only an error that has lines gets a chart, an example message, and the lines around that message.
    if groups:
        first_ms, last_ms = impact_counts.time_span(groups)
        trend = impact_counts.read_trend(log, query, groups)
        page = replace(page, trend=trend, first=ids.text_of_ms(first_ms), last=ids.text_of_ms(last_ms))
        if found := read_occurrence(log, query, IdBounds.of_times(first_ms, last_ms), chosen):
            message, occurrence = found
            related = read_related(log, message, occurrence.values, has_topics=services.has_topics)
            page = replace(page, title=title_of(message, page.kind), occurrence=occurrence, related=related)
            if error.at and not chosen:
                notes.append("The newest occurrence is shown instead.")

    # Each read that hit a limit has added a sentence to `log.omissions`, so this must come last.
    page = replace(page, approximate=bool(log.omissions), notes=[*notes, *dict.fromkeys(log.omissions)])
    response.cache_control = ["no-store"]  # A cache would go on showing a message after it was erased.
    json_body.answer(response, replace(page, markdown=markdown_of(page)))


def _identify(log: PageReader, error: ErrorSelection, notes: list[str]) -> tuple[ErrorSelection, Message | None]:
    """Fetch the message `at`, if there is one, and take from it what the request has left out.

    Raises:
        MissingError: the request names no kind, and its message is gone or belongs to another topic.
    """
    chosen = log.message(error.at) if error.at else None
    if error.kind is None:
        if chosen is None:
            raise MissingError(f"there is no message {error.at}; if it was removed, name the error by its kind")
        error = error.completed_by(chosen)
    elif error.at and chosen is None:
        notes.append(f"There is no message {error.at}; retention may have removed it.")
    if error.excepted and not error.fits_in_query:
        log.omissions.append("Too many kinds are excepted for one query, so their lines are included.")
        error = error._replace(excepted=())
    return error, chosen


def _read_lines(
    log: PageReader, error: ErrorSelection, chosen: Message | None, notes: list[str]
) -> tuple[str, list[LineGroup]]:
    """Choose the query for an error's lines, and return it with their counts.

    Normally the query selects only the lines that count as errors, so that the numbers agree with the list of errors.
    But an alert may also link to a kind of warning. So lines of all levels are selected if `chosen`, the message that
    the user has opened, is not an error, or if the kind has no errors at all.
    """
    errors = error.query(only_errors=True)
    all_levels = error.query(only_errors=False)
    is_lower_level = chosen is not None and not log.matches(errors, chosen) and log.matches(all_levels, chosen)
    if not is_lower_level and (groups := impact_counts.read_groups(log, errors)):
        return errors, groups
    if groups := impact_counts.read_groups(log, all_levels):
        notes.append("This kind has lines that are not errors, so its lines of all levels are counted.")
        return all_levels, groups
    notes.append(
        "This error has no lines. Retention may have removed them, or they have another kind, service, environment "
        "or topic."
    )
    return errors, []


def _limited(log: PageReader, name: str, values: list[AffectedValue]) -> list[AffectedValue]:
    if len(values) > MOST_VALUES:
        log.omissions.append(f"Only {MOST_VALUES} of its {len(values):,} {name} are listed.")
    return values[:MOST_VALUES]
