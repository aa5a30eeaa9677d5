"""The response of `GET /v1/error`, which is the page of one error. The descriptions appear in the OpenAPI document.

Every property is always present, unless its type includes `UnsetType`. All text in it comes from the log, so a client
must show it as text.
"""

from typing import Annotated, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from common.error_tracking.marks.error_states import ErrorState
from facade.api.schema import Id, Time
from facade.error_tracking.marks.schema import KindMark, KindSource
from facade.error_tracking.notes.schema import ErrorNote
from facade.query.schema import MessageBody


class SourceLine(Struct, frozen=True):
    """A line of source code."""

    line: Annotated[int, Meta(description="Its number")]
    text: Annotated[str, Meta(description="Its text, with its indentation")]


class NamedValue(Struct, frozen=True):
    """A local variable, or a detail of a breadcrumb."""

    name: Annotated[str, Meta(description="Its name")]
    value: Annotated[str, Meta(description="A string as the SDK sent it, or the JSON of any other value")]


class Breadcrumb(Struct, frozen=True):
    """Something that a program did before it sent a Sentry event, such as a request, a query or a click."""

    time: Annotated[Time | None, Meta(description="By the sender's clock; null if it is not known")]
    level: Annotated[str | None, Meta(description="As the SDK names it, such as `warning`")]
    category: Annotated[str | None, Meta(description="Such as `query` or `ui.click`")]
    message: Annotated[str, Meta(description="Its text, which may be empty")]
    data: Annotated[list[NamedValue], Meta(description="Its details, such as a URL and a status")]


class StackFrame(Struct, frozen=True):
    """One call in a stack trace. A line such as `... 12 more` is a frame that has only its `text`."""

    path: Annotated[str | None, Meta(description="The file, as it was printed")]
    function: Annotated[str | None, Meta(description="The function, as it was printed")]
    line: Annotated[int | None, Meta(description="The line number")]
    in_app: Annotated[bool, Meta(description="True for the application's code, and false for a library's")]
    text: Annotated[str, Meta(description="The original lines of this frame, including any source code below it")]
    source: Annotated[list[SourceLine], Meta(description="The code around its line, if a Sentry event has that")] = []
    variables: Annotated[list[NamedValue], Meta(description="Its local variables, if a Sentry event has them")] = []
    column: Annotated[int | None, Meta(description="The column, if a Sentry event of JavaScript has it")] = None
    minified: Annotated[
        str | None, Meta(description="If a source map was applied: the script, line, column and function as sent")
    ] = None


class RaisedException(Struct, frozen=True):
    """One exception of a stack trace."""

    type: Annotated[str, Meta(description="Its class; empty if the trace names none")]
    message: Annotated[str, Meta(description="Its message, which may be empty or have several lines")]
    frames: Annotated[list[StackFrame], Meta(description="The innermost call first, in every language")]
    text: Annotated[str, Meta(description="Its original lines that are not frames, including any that were not parsed")]
    beside: Annotated[
        bool, Meta(description="A Sentry event lists it beside the chain of causes, as a further member of a group")
    ] = False


class StackTraceBody(Struct, frozen=True):
    """The stack trace of a message, as data."""

    language: Annotated[str | None, Meta(description="Such as `python`; null if it is not known")]
    field: Annotated[str | None, Meta(description="The field that contains the trace; null for the message's text")]
    exceptions: Annotated[
        list[RaisedException], Meta(description="The root cause first, and then each exception that followed from it")
    ]
    text: Annotated[str, Meta(description="The whole trace, as it was printed")]


class RecordValues(Struct, frozen=True):
    """The values that are derived from a message, such as `@record(release)`. Each is null if the message lacks it."""

    service: Annotated[str | None, Meta(description="`@service`")]
    host: Annotated[str | None, Meta(description="`@host`")]
    environment: Annotated[str | None, Meta(description="`@record(environment)`")]
    release: Annotated[str | None, Meta(description="`@record(release)`")]
    status: Annotated[str | None, Meta(description="`@record(status)`")]
    user: Annotated[str | None, Meta(description="`@record(user)`")]
    trace: Annotated[str | None, Meta(description="`@record(trace)`")]
    route: Annotated[str | None, Meta(description="`@record(route)`")]
    browser: Annotated[str | None, Meta(description="`@record(browser)`")]


class Occurrence(Struct, frozen=True):
    """One message of an error."""

    message: Annotated[MessageBody, Meta(description="The message, as with `with=error,level,service,text`")]
    values: RecordValues
    stack: Annotated[StackTraceBody | None, Meta(description="null if the message has no exception")]
    older: Annotated[Id | None, Meta(description="The previous failure, for `at`; null if this is the first")]
    newer: Annotated[Id | None, Meta(description="The next failure, for `at`; null if this is the last")]
    is_newest: Annotated[bool, Meta(description="It is the message that is shown without `at`")]
    breadcrumbs: Annotated[list[Breadcrumb], Meta(description="Those of a Sentry event, the oldest first")] = []
    shortened: Annotated[list[str], Meta(description="The parts of a Sentry event that were cut to fit")] = []
    copy_of: Annotated[Id, Meta(description="Only for a logged copy: the event that it repeats")] | UnsetType = UNSET


class RelatedLines(Struct, frozen=True):
    """The lines that explain an occurrence."""

    by: Annotated[
        Literal["trace", "source"],
        Meta(description="`trace`: the same request in all services. `source`: the lines before it in the same source"),
    ]
    query: Annotated[str, Meta(description="The search for these lines and further ones, without a time range")]
    messages: Annotated[
        list[MessageBody],
        Meta(description="The oldest first, including the occurrence, as with `with=error,level,service,text`"),
    ]
    more: Annotated[bool, Meta(description="Further lines were left out")]
    is_page_view: Annotated[
        bool, Meta(description="A browser's event has the trace, so it covers all requests of a page view")
    ] = False


class AffectedValue(Struct, frozen=True):
    """A place in which an error has occurred, such as a release, a host or a route."""

    value: Annotated[str, Meta(description="Its name")]
    messages: Annotated[int, Meta(description="Number of the error's messages that have this value")]
    occurrences: Annotated[int, Meta(description="Number of the failures that these messages report")]
    first: Time
    last: Time


class ErrorTrend(Struct, frozen=True, rename={"start": "from"}):
    """The number of an error's messages over time, from its first message until now."""

    start: Time
    step_s: Annotated[int, Meta(description="Length of a step in seconds")]
    counts: Annotated[list[int], Meta(description="The number of messages in each step")]
    occurrences: Annotated[list[int], Meta(description="The number of failures in each step")]


class ErrorPage(Struct, frozen=True, kw_only=True, rename={"excepted": "except"}):
    """Everything about one error, in the whole log. If it has no lines, `messages` is 0, and `notes` says so."""

    title: Annotated[str, Meta(description="The error in a sentence")]
    kind: Annotated[str, Meta(description="Its `@record(kind)`, perhaps with `<*>`")]
    service: Annotated[
        str | None,
        Meta(description="Its `@service`, for the parameter `service`: empty for lines without one, null for all"),
    ]
    excepted: Annotated[list[str], Meta(description="The kinds that are left out, although `kind` covers them")]
    environment: Annotated[str | None, Meta(description="The environment that the page is limited to; null for all")]
    state: Annotated[ErrorState, Meta(description="`back` means that it has occurred again since it was resolved")]
    marks: Annotated[list[KindMark], Meta(description="The marks that apply to it, the newest first")]
    error_notes: Annotated[list[ErrorNote], Meta(description="What people have noted on it, the newest first")]
    sources: Annotated[list[KindSource], Meta(description="Where it occurs, the most frequent first")]
    query: Annotated[str, Meta(description="The search for exactly its messages, within the topics of the request")]
    messages: Annotated[int, Meta(description="Number of its messages")]
    occurrences: Annotated[int, Meta(description="Number of failures: an event and its logged copies count once")]
    trend: Annotated[ErrorTrend | None, Meta(description="null if it has no messages")]
    first: Annotated[Time | None, Meta(description="The time of its first message; null if it has none")]
    last: Annotated[Time | None, Meta(description="The time of its last message; null if it has none")]
    releases: Annotated[list[AffectedValue], Meta(description="The release in which it appeared last comes first")]
    environments: Annotated[list[AffectedValue], Meta(description="The most frequent first")]
    hosts: Annotated[list[AffectedValue], Meta(description="The most frequent first")]
    callers: Annotated[list[AffectedValue], Meta(description="Its `@record(caller)`, the most frequent first")]
    routes: Annotated[list[AffectedValue], Meta(description="Its `@record(route)`, the most frequent first")]
    remote_hosts: Annotated[
        list[AffectedValue], Meta(description="Its `@record(remote_host)`, the most frequent first")
    ]
    browsers: Annotated[list[AffectedValue], Meta(description="Its `@record(browser)`, the most frequent first")]
    users: Annotated[int | None, Meta(description="Number of distinct `@record(user)`; null if no message has one")]
    occurrence: Annotated[Occurrence | None, Meta(description="The message `at`, or else the newest one")]
    related: Annotated[RelatedLines | None, Meta(description="null if there is no occurrence")]
    approximate: Annotated[bool, Meta(description="The answer is partial, and `notes` says how")]
    notes: Annotated[list[str], Meta(description="What a reader should know about this answer, in sentences")]
    markdown: Annotated[str, Meta(description="All of this as Markdown, for a ticket or a coding agent")]
