"""Describes one occurrence of an error, and finds the lines that explain it.

These are the lines of the same trace in all services, or else the lines that its own source wrote just before it.
"""

from collections.abc import Mapping

from common import ids
from common.analysis.error_marks.search_conditions import value_term
from common.formats.exceptions import sentry_events
from common.formats.unwrap_inner_message import unwrapped
from common.protocol.log_message import FieldValue, Message, fields_of
from common.query import derived_record_values
from common.query.condition_tree import Builtin
from common.query.group_by_dimensions import ENVIRONMENT, RELEASE, STATUS, TRACE, USER
from common.query.message_kinds import classify_record
from common.query.message_kinds.headline_from_line import headline_of
from common.query.service_and_host import source_of
from common.query.syntax.quoting import quoted
from common.query.text_normalisation import as_text
from common.topics import shown_name
from facade.analysis.error_page.node_queries import IdBounds, PageReader
from facade.analysis.error_page.schema import Occurrence, RecordValues, RelatedLines, StackTraceBody
from facade.analysis.error_page.sentry_event import breadcrumbs_of, event_stack_of, shortened_parts
from facade.analysis.error_page.stack_traces.find_stack_trace import stack_of
from facade.analysis.log_sources.reparse_sample_lines import CONTAINER_FIELDS, FILE_FIELDS
from facade.query.messages_to_json import root_cause_body

# A trace is searched for this long before and after the occurrence. No index knows trace ids, so each line in that time
# has to be read.
TRACE_MS = 15 * 60_000
TRACE_LINES = 50  # on each side of the occurrence
SOURCE_MS = 24 * 3_600_000  # The lines of the same source are searched this far back.
SOURCE_LINES = 20
TITLE_CHARACTERS = 300
RECORDS_PER_OCCURRENCE = 3  # a Sentry event, the SDK's log, and the line in a file
SAME_OCCURRENCE_MS = 5_000


def read_occurrence(
    reader: PageReader, query: str, span: IdBounds, chosen: Message | None
) -> tuple[Message, Occurrence] | None:
    """Choose the message to show on an error's page, and return it with its details and its neighbours' ids.

    That is `chosen` if the user has opened one, and otherwise the newest match of `query`. `span` bounds the ids of all
    matches. Return None if they were removed after they had been counted.
    """
    # Find the message and its neighbours. Both `older` and `newer` begin with the nearest one.
    if chosen:
        message = chosen
        older = reader.messages(query, span._replace(before=message.id), 1, newest_first=True)
        newer = reader.messages(query, span._replace(after=message.id), RECORDS_PER_OCCURRENCE)
    elif newest := reader.messages(query, span, RECORDS_PER_OCCURRENCE + 1, newest_first=True):
        # One failure may leave several records: a Sentry event, and then log lines. Prefer the event.
        index = _index_of_event(newest[:RECORDS_PER_OCCURRENCE])
        message, *older = newest[index:]
        newer = newest[:index][::-1]
    else:
        return None
    fields = fields_of(message.fields)
    # The message counts as the newest if the page would also show it without `chosen`. To test that, repeat the choice
    # on a list with the newest first, in which this message has the index `len(newer)`. With RECORDS_PER_OCCURRENCE
    # newer records or more, it could not be chosen.
    is_newest = len(newer) < RECORDS_PER_OCCURRENCE and _index_of_event([*reversed(newer), message]) == len(newer)
    return message, Occurrence(
        message=reader.bodies([message])[0],
        values=_values_of(message.msg, fields),
        stack=_stack_in(message.msg, fields),
        older=older[0].id if older else None,
        newer=newer[0].id if newer else None,
        is_newest=is_newest,
        breadcrumbs=breadcrumbs_of(fields),
        shortened=shortened_parts(fields),
    )


def read_related(reader: PageReader, message: Message, values: RecordValues, *, has_topics: bool) -> RelatedLines:
    """Find the lines that help to explain a message, whose service, host and trace id are in `values`.

    With a trace id, these are the lines of the same request, before and after the message. Otherwise they are the lines
    that its source (service, host and file) wrote before it.
    """
    time_ms = ids.time_ms(message.id)
    if values.trace:
        reader = reader.in_all_topics()  # The other services of a request may log to other topics than the error's.
        query = value_term(TRACE, values.trace)
        window = IdBounds.of_times(time_ms - TRACE_MS, time_ms + TRACE_MS)
        limit = TRACE_LINES  # Each read asks for one line more, to learn whether there are more.
        later = reader.messages(query, window._replace(after=message.id), limit + 1)
    else:
        query = _source_query(message, values, has_topics=has_topics)
        window = IdBounds.of_times(time_ms - SOURCE_MS, time_ms)
        limit = SOURCE_LINES
        later = []
    earlier = reader.messages(query, window._replace(before=message.id), limit + 1, newest_first=True)
    return RelatedLines(
        by="trace" if values.trace else "source",
        query=query,
        messages=reader.bodies([*reversed(earlier[:limit]), message, *later[:limit]]),
        more=len(earlier) > limit or len(later) > limit,
    )


def title_of(message: Message, kind: str) -> str:
    """Say in one line what went wrong: the exception and its place, the failed request, or else the message itself."""
    fields = fields_of(message.fields)
    key = classify_record.key_of(message.msg, fields)
    cause = root_cause_body(message.msg, fields)

    # The title comes from the text if the message is plain text (the category "pattern"), or a Sentry event that has a
    # custom fingerprint but no exception.
    if classify_record.category_of(key) == "pattern" or (not cause and sentry_events.custom_fingerprint(fields)):
        text = unwrapped(message.msg)[0].strip()
        title = headline_of(text.partition("\n")[0][: 2 * TITLE_CHARACTERS], text)
        # A structured logger keeps the reason apart from the text, as in msg="cannot pay" error="no funds".
        reason = next((as_text(fields[name]).partition("\n")[0] for name in classify_record.error_fields(fields)), "")
        if reason not in title:
            title = f"{title}: {reason}" if title else reason
    elif classify_record.category_of(key) == "exception" and cause:
        line = classify_record.with_code(cause.line, key)
        return f"{line} at {cause.frame}" if cause.frame else line
    else:
        # The kind of a request, such as `POST /cart/* 500`, is already a good title.
        title = kind
    if len(title) > TITLE_CHARACTERS:
        return f"{title[:TITLE_CHARACTERS]}…"
    return title or "An error without a text"


def _index_of_event(newest: list[Message]) -> int:
    """Choose which of an error's latest messages to show, and return its index in `newest`, which has the newest first.

    A program that sends an exception to Sentry often logs it a moment later, but only the Sentry event has its
    variables and breadcrumbs. So an event within SAME_OCCURRENCE_MS of the newest message is preferred. Without one,
    the result is 0.
    """
    earliest_ms = ids.time_ms(newest[0].id) - SAME_OCCURRENCE_MS
    for index, message in enumerate(newest):
        if ids.time_ms(message.id) >= earliest_ms and sentry_events.is_event(fields_of(message.fields)):
            return index
    return 0


def _stack_in(text: str, fields: Mapping[str, FieldValue]) -> StackTraceBody | None:
    """Return the stack trace of a message, or None.

    In a Sentry event, only the fields about its own exception are searched, because its tags and other details may
    mention other errors.
    """
    if not sentry_events.is_event(fields):
        return stack_of(text, fields)
    exception_fields = {name: fields[name] for name in fields.keys() & sentry_events.FIELDS}
    return event_stack_of(fields) or stack_of(text, exception_fields)


def _values_of(text: str, fields: Mapping[str, FieldValue]) -> RecordValues:
    """Find a message's service, host, environment and so on, whichever fields hold them. A missing one is None."""
    # `source_of` returns {field: value} for the one field that gives the value, or {} if none does.
    return RecordValues(
        service=next(iter(source_of(Builtin.SERVICE, text, fields).values()), None),
        host=next(iter(source_of(Builtin.HOST, text, fields).values()), None),
        environment=derived_record_values.value_of(ENVIRONMENT, fields),
        release=derived_record_values.value_of(RELEASE, fields),
        status=derived_record_values.value_of(STATUS, fields),
        user=derived_record_values.value_of(USER, fields),
        trace=derived_record_values.value_of(TRACE, fields),
    )


def _source_query(message: Message, values: RecordValues, *, has_topics: bool) -> str:
    """The search for the lines that share a message's topic, service, host, environment, and file or container."""
    terms = [value_term("@service", values.service), value_term("@host", values.host)]
    if values.environment:
        # The lines of a library or of a crash often lack the fields that the application's logger adds.
        terms.append(f"({value_term(ENVIRONMENT, values.environment)} OR {value_term(ENVIRONMENT, None)})")
    fields = fields_of(message.fields)
    # Find a field that names the log file or the container. `filename` counts only with an extension such as `.log`,
    # because a program may also use it for its own source file, such as `cart.py`.
    origins = [name for name in (*FILE_FIELDS, *CONTAINER_FIELDS) if fields.get(name)]
    origins = [name for name in origins if name != "filename" or "log" in as_text(fields[name]).rpartition(".")[2]]
    if origins:
        terms.append(f"{origins[0]}={quoted(as_text(fields[origins[0]]))}")
    if has_topics:
        terms.append(f"@topic={shown_name(message.topic)}")
    return " ".join(terms)
