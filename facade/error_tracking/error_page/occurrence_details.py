"""Describes one occurrence of an error, and finds the lines that explain it.

These are the lines of the same trace in all services, or else the lines that its own source wrote just before it.
"""

from collections.abc import Collection, Mapping

from msgspec import UNSET

from common import ids
from common.error_tracking.failure_counts import originals_of_copies
from common.error_tracking.headline_from_line import headline_of
from common.error_tracking.marks.error_states import SENDER_FIELDS, Sender
from common.error_tracking.marks.search_conditions import value_term
from common.formats.ansi_colours import without_colours
from common.formats.unwrap_inner_message import unwrapped
from common.protocol.log_message import FieldValue, Message, fields_of
from common.query.conditions.condition_tree import Builtin
from common.query.error_tracking import classify_record, sentry_fields
from common.query.error_tracking.exceptions import sentry_events
from common.query.grouping.group_by_dimensions import ENVIRONMENT, TRACE
from common.query.records import derived_record_values
from common.query.records.service_and_host import source_of
from common.query.syntax.quoting import quoted
from common.query.values.text_normalisation import as_text
from common.topics import shown_name
from facade.error_tracking.error_page.node_queries import IdBounds, PageReader
from facade.error_tracking.error_page.schema import Occurrence, RecordValues, RelatedLines, StackTraceBody
from facade.error_tracking.error_page.sentry_event import breadcrumbs_of, event_stack_of, shortened_parts
from facade.error_tracking.error_page.stack_traces.find_stack_trace import stack_of
from facade.ingest.parsing.format_from_source_name import CONTAINER_FIELDS, FILE_FIELDS
from facade.query.messages_to_json import root_cause_body

# A trace is searched for this long before and after the occurrence. No index knows trace ids, so each line in that time
# has to be read.
TRACE_WINDOW_MS = 15 * 60_000
TRACE_LINES = 50  # on each side of the occurrence
SOURCE_WINDOW_MS = 24 * 3_600_000  # The lines of the same source are searched this far back.
SOURCE_LINES = 20
TITLE_CHARACTERS = 300
NEARBY_MESSAGES = 100  # If only some lines are copies, this many messages on each side are paired to find the others.

# These terms leave out the copies, if all failures have come from one sender.
_TERM_OF_SENDER = {
    Sender.EVENT: f" {sentry_fields.FINGERPRINT}=*",
    Sender.SDK_LOG: f" ({' OR '.join(f'{name}=*' for name in SENDER_FIELDS)})",
    Sender.LINE: "",
}


def read_occurrence(
    reader: PageReader, query: str, match_bounds: IdBounds, opened: Message | None, senders: Collection[Sender]
) -> tuple[Message, Occurrence] | None:
    """Choose the message to show on an error's page, and return it with its details and the neighbouring failures.

    That is the one that the user has `opened`, or else the newest failure among the matches of `query`. A failure is
    shown by its Sentry event if it has one, because only that has variables and breadcrumbs. `senders` are those whose
    messages are not all copies. Return None if the matches were removed after they had been counted.
    """
    if len(senders) == 1:
        query += _TERM_OF_SENDER[min(senders)]
        limit = 2  # If the user has opened a copy, the nearest message reports the same failure.
    else:
        limit = NEARBY_MESSAGES
    if opened:
        earlier = reader.messages(query, match_bounds._replace(before=opened.id), limit, newest_first=True)
        later = reader.messages(query, match_bounds._replace(after=opened.id), limit)
        nearby = [*reversed(earlier), opened, *later]
    else:
        nearby = reader.messages(query, match_bounds, limit, newest_first=True)[::-1]
    if not nearby:
        return None

    originals = originals_of_copies(nearby, are_all_copies=len(senders) == 1)
    failures = [message for message in nearby if message.id not in originals]
    message = opened or failures[-1]
    failure_id = originals.get(message.id, message.id)
    older = max((other.id for other in failures if other.id < failure_id), default=None)
    newer = min((other.id for other in failures if other.id > failure_id), default=None)

    fields = fields_of(message.fields)
    entry = reader.whole_entry(message)
    return message, Occurrence(
        message=reader.bodies([entry])[0],
        values=_values_of(message.msg, fields),
        stack=_stack_in(entry.msg, fields_of(entry.fields)),
        older=older,
        newer=newer,
        is_newest=newer is None and message.id == failure_id,
        breadcrumbs=breadcrumbs_of(fields),
        shortened=shortened_parts(fields),
        copy_of=originals.get(message.id, UNSET),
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
        window = IdBounds.of_times(time_ms - TRACE_WINDOW_MS, time_ms + TRACE_WINDOW_MS)
        limit = TRACE_LINES
        # Each read asks for one extra line, to find out whether the list is complete.
        later = reader.messages(query, window._replace(after=message.id), limit + 1)
    else:
        query = _same_source_query(message, values, has_topics=has_topics)
        window = IdBounds.of_times(time_ms - SOURCE_WINDOW_MS, time_ms)
        limit = SOURCE_LINES
        later = []
    earlier = reader.messages(query, window._replace(before=message.id), limit + 1, newest_first=True)
    messages = [*reversed(earlier[:limit]), message, *later[:limit]]
    is_from_browser = any(fields_of(line.fields).get(sentry_fields.PLATFORM) == "javascript" for line in messages)
    return RelatedLines(
        by="trace" if values.trace else "source",
        query=query,
        messages=reader.bodies(messages),
        more=len(earlier) > limit or len(later) > limit,
        is_page_view=bool(values.trace) and is_from_browser,
    )


def title_of(message: Message, kind: str) -> str:
    """Say in one line what went wrong: the exception and its place, the failed request, or else the message itself."""
    fields = fields_of(message.fields)
    key = classify_record.key_of(message.msg, fields)
    cause = root_cause_body(message.msg, fields)

    category = classify_record.category_of(key)
    if category == "exception" and cause:
        return classify_record.title_of_exception(cause.line, key, cause.frame, message.msg)

    is_plain_text = category == "pattern"
    # A Sentry event with a custom fingerprint and no exception is also best described by its text.
    if is_plain_text or (not cause and sentry_events.custom_fingerprint(fields)):
        title = _title_from_text(message.msg, fields)
    else:
        # The kind of a request, such as `POST /cart/* 500`, is already a good title.
        title = kind
    if len(title) > TITLE_CHARACTERS:
        return f"{title[:TITLE_CHARACTERS]}…"
    return title or "An error without a text"


def _title_from_text(text: str, fields: Mapping[str, FieldValue]) -> str:
    """Make a title from the first line of a message, and from the reason that a structured logger keeps in a field.

    For example, msg="cannot pay" error="no funds" gives "cannot pay: no funds".
    """
    inner_text, _members = unwrapped(text)
    inner_text = without_colours(inner_text).strip()
    first_line = inner_text.partition("\n")[0]
    # Pass more than a title's length, because `headline_of` removes the logger's time and level from the start.
    headline = headline_of(first_line[: 2 * TITLE_CHARACTERS], inner_text)

    reasons = (as_text(fields[name]) for name in classify_record.error_fields(fields))
    reason = without_colours(next(reasons, "")).partition("\n")[0]
    if reason in headline:  # This is also true if there is no reason.
        return headline
    return f"{headline}: {reason}" if headline else reason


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
        **(dict.fromkeys(derived_record_values.SPELLINGS) | derived_record_values.values_of(fields)),
    )


def _same_source_query(message: Message, values: RecordValues, *, has_topics: bool) -> str:
    """Build the query for the lines with a message's topic, service, host, environment, and file or container."""
    terms = [value_term("@service", values.service), value_term("@host", values.host)]
    if values.environment:
        # The lines of a library or of a crash often lack the fields that the application's logger adds.
        terms.append(f"({value_term(ENVIRONMENT, values.environment)} OR {value_term(ENVIRONMENT, None)})")
    fields = fields_of(message.fields)
    origin_field = _file_or_container_field(fields)
    if origin_field:
        terms.append(f"{origin_field}={quoted(as_text(fields[origin_field]))}")
    if has_topics:
        terms.append(f"@topic={shown_name(message.topic)}")
    return " ".join(terms)


def _file_or_container_field(fields: Mapping[str, FieldValue]) -> str | None:
    """Return the name of the field that says which log file or container a message came from, or None."""
    for name in (*FILE_FIELDS, *CONTAINER_FIELDS):
        if not fields.get(name):
            continue
        # A program may also use `filename` for its own source file, such as `cart.py`.
        extension = as_text(fields[name]).rpartition(".")[2]
        is_source_file = name == "filename" and "log" not in extension
        if not is_source_file:
            return name
    return None
