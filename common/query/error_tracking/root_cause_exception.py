"""Finds the root cause of an error in a log message: the original exception, from which any others followed.

`root_cause` returns its type, its message and the application's innermost frame. From these comes the error's kind,
such as `KeyError at cart.py:total: vat`, by which occurrences of one bug are grouped.

A text is examined only if it matches the cheap pattern CLUE, and another field only if `is_clue` or `is_companion`
accepts its name. So a scan can skip most messages and columns
(`nodes.query.evaluation.error_tracking.error_dimensions`).
"""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from common.formats.ansi_colours import without_colours
from common.formats.stack_trace_languages.catalog import LANGUAGES
from common.formats.stack_trace_languages.language_interface import Frame, any_of
from common.formats.unwrap_inner_message import as_unicode, unwrapped
from common.query.error_tracking import sentry_fields
from common.query.error_tracking.exceptions import (
    browser_wordings,
    calling_frames,
    error_codes,
    escaped_newlines,
    from_fields,
    remote_hosts,
    sdk_frames,
    sentry_events,
    stable_message_parts,
)
from common.query.error_tracking.exceptions import from_text as printed
from common.query.error_tracking.exceptions.from_text import Raised
from common.query.error_tracking.exceptions.identifying_stack_frame import innermost_among, is_of_application
from common.text.lazy_regex import lazy_regex

CAUSE_CHARACTERS = 300
MENTION_CHARACTERS = 2_000
ERROR_FIELDS = ("error", "err", "error.message", "err.message", "exception.message")  # the first that exists counts
# A prefilter for texts that may mention an exception. It is also valid for RE2. It must match equally in a lower-case
# text and in the index's normalised text, where hexadecimal digits become 0, so that "2error" reads "0rror".
CLUE = any_of(
    [
        r'\n|\\n|[a-z0-9_.:\\]error|0rror|xception|^\[["{]',
        "#0(?:12)? +at ",  # a frame behind rsyslog's escape of a line break
        "column|relation|no such|undefined|attribute|property|constraint",
        remote_hosts.CLUE,
        *(language.clue for language in LANGUAGES.values()),
    ]
)

_CLUE = lazy_regex(CLUE)
_CLUE_FIELDS = (sentry_fields.FINGERPRINT, sentry_fields.TEMPLATE, sentry_fields.MONITOR, sentry_fields.CHECK_IN_STATUS)
_MESSAGE_FIELDS = ("panic", *ERROR_FIELDS)
_NESTED_MESSAGE_FIELDS = tuple(f".{name}" for name in _MESSAGE_FIELDS)  # as in `attr.error`
# A parser of JSON words its message by the input.
_PARSER_ERRORS = ("SyntaxError", "JSONDecodeError", "JsonParseException", "JsonReaderException", "ParserError")


class Mention(NamedTuple):
    """Where a record names an exception that has no stack trace.

    Attributes:
        source: the start of the text or the field that has its name, or "" if only a field such as `err.type` has.
        before: the part of `source` that precedes the name.
        follows_text: the name is not in the record's text, so all of that precedes it too.
    """

    source: str
    before: str
    follows_text: bool


class RootCause(NamedTuple):
    """The exception behind an error. It has a type or a frame, and any other part may be empty.

    Attributes:
        line: the type and the message, as they were printed.
        frame: the innermost one of the application, without its line number and its release's folder.
        printed: `line`, with any time or thread that stands before it in the trace.
        trace: the text that has the frames.
        declared_code: the error code in a field, such as `err.code`.
        language, is_minified: see `Raised`.
        in_library: `frame` is a library's, because the trace has no frame of the application.
        fingerprint: the one that a program has chosen for its Sentry event, or "".
        containers: the dictionaries in the source line of a KeyError whose key is computed, such as `rates[]`.
        grouped_as: the same exception in the words that decide its kind, if these differ, as between browsers.
        frames: the frames of all exceptions; see `Raised`.
        mention: None if the exception has a stack trace, or was sent by an SDK.
    """

    type: str
    message: str
    line: str
    frame: str
    printed: str
    trace: str
    declared_code: str = ""
    language: str = ""
    is_minified: bool = False
    in_library: bool = False
    fingerprint: str = ""
    containers: str = ""
    grouped_as: "RootCause | None" = None
    frames: tuple[Frame, ...] = ()
    mention: Mention | None = None

    @property
    def surroundings(self) -> calling_frames.Surroundings:
        return calling_frames.surroundings_of(self.frame, self.frames, self.language)

    @property
    def caller(self) -> str:
        """The application's frame that has called `frame`, or ""."""
        return self.surroundings.caller

    @property
    def is_remote(self) -> bool:
        """True if the exception's own line tells of the network, or has an error code or an HTTP status."""
        return remote_hosts.is_network_failure(self.line) or bool(error_codes.in_line(self.line))

    @property
    def remote_host(self) -> str:
        """The host to which a call has failed, with addresses and tenants masked; or ""."""
        return remote_hosts.in_exceptions(self.line, self.trace) if self.is_remote else ""

    @property
    def code(self) -> str:
        """The error code or the HTTP status, such as `ECONNREFUSED` or `401`; or "". It is not part of `kind`."""
        return error_codes.in_line(self.line) or error_codes.in_properties(self.trace, self.line) or self.declared_code

    @property
    def summary(self) -> str:
        """One line for people."""
        return f"{self.line} at {self.frame}".lstrip() if self.frame else self.line

    @property
    def kind(self) -> str:
        """The text that all occurrences of one bug share. It is `default_kind`, unless there is a fingerprint."""
        return sentry_events.custom_kind(self.fingerprint, self.default_kind) if self.fingerprint else self.default_kind

    @property
    def default_kind(self) -> str:
        """The text by which occurrences of one bug are grouped, as in `KeyError at cart.py:total: vat`.

        It has the exception's type, its frame and one detail from its message, or is "" if there is no type. The detail
        is the first of these that exists: the names from the code, such as `vat`; a missing key that may be user data,
        but only if there is no frame; or a stock phrase such as "not found".
        """
        if not self.type:
            return ""
        if self.grouped_as:
            return self.grouped_as.default_kind
        type_and_frame = f"{self.type} at {self.frame}" if self.frame else self.type

        # A JSON parser's wording depends on its input, so it would split one bug into many.
        stock_phrase = "" if self.type.endswith(_PARSER_ERRORS) else stable_message_parts.gist_of(self.message)
        detail = self.names or ("" if self.frame else self.doubtful_key) or stock_phrase
        return f"{type_and_frame}: {detail}" if detail else type_and_frame

    @property
    def needs_message(self) -> bool:
        """True if only the whole message tells this bug from others, because it has neither a frame nor a name."""
        return not (self.frame or self.names or self.doubtful_key or self.type.endswith(_PARSER_ERRORS))

    @property
    def names(self) -> str:
        """The identifiers in the message, such as a missing attribute. A missing key counts only if it is a literal."""
        if self.containers:
            return self.containers
        key = stable_message_parts.missing_key(self.line)
        if not key:
            return stable_message_parts.names_in(self.message, self.language, is_minified=self.is_minified)
        return key if stable_message_parts.is_literal(key, self.trace) else ""

    @property
    def doubtful_key(self) -> str:
        """The missing key in the message, if no source line tells whether the code or a user has chosen it."""
        key = stable_message_parts.missing_key(self.line)
        return key if key and stable_message_parts.is_literal(key, self.trace) is None else ""


def root_cause(text: str, fields: Mapping[str, object]) -> RootCause | None:
    """Find the original exception in a message's text, or else in its fields. Return None if there is none.

    It first looks for printed stack traces. If these give no type or no message, it adds what dedicated fields such as
    `err.type` declare, or what the text mentions.
    """
    if sentry_events.is_event(fields):
        return _cause_of_sentry_event(text, fields)

    # Collect the texts that may hold an exception: the message, and then the fields, with `err.cause.stack` before
    # `err.stack`. `has_clue` is a cheap test that rules out most texts.
    text, members = unwrapped(text) if has_clue(text) else ("", {})
    values = dict(from_fields.flattened({**members, **fields}))
    clues = {name: value for name, value in values.items() if has_clue(value)}
    texts = [without_colours(value) for value in (text, *map(clues.get, from_fields.causes_first(clues))) if value]

    # An exception and its causes may have a trace each, and a logger may add that of its own call.
    traces = list(filter(None, map(escaped_newlines.trace_in, texts)))

    # The first trace that names a type gives the root cause.
    traces.sort(key=lambda candidate: not candidate[0].type)
    root, trace = traces[0] if traces else (Raised(), "")
    exceptions = [raised for raised, _ in traces]

    # If the traces lack a type or a message, look for an exception in dedicated fields or named in a text. Failing
    # that, frames alone still count, with the message of a field such as `error`.
    mention = None
    if not (root.type and root.line):
        named = from_fields.declared_in(values) or next(filter(None, map(printed.mentioned_in, texts)), None)
        if named:
            root = named._replace(type=root.type or named.type)
            exceptions.insert(0, named)
            mention = None if traces else _mention_of(named, texts, has_text=bool(text))
        elif not any(raised.frames for raised in exceptions):
            return None
        elif not root.line:
            message = _message_in_fields(values)
            root = root._replace(message=message, line=message)

    line = root.line or root.type
    parts = root.type, root.message, line, innermost_among(exceptions), root.printed or line
    name, message, line, frame, printed_line = (as_unicode(part.strip()[:CAUSE_CHARACTERS]) for part in parts)
    in_library = bool(frame) and not any(
        is_of_application(call, raised.language) for raised in exceptions for call in raised.frames
    )
    code = error_codes.in_fields(values)
    cause = RootCause(
        name, message, line, frame, printed_line, trace, code, root.language, root.is_minified, in_library
    )
    frames = tuple(call for raised in exceptions for call in raised.frames)
    return _with_grouping(cause._replace(frames=frames, mention=mention))


def _mention_of(named: Raised, texts: list[str], *, has_text: bool) -> Mention:
    """Find an exception in the first of `texts` that names it. With `has_text`, they begin with the record's text."""
    for index, text in enumerate(texts):
        source = as_unicode(text[:MENTION_CHARACTERS])
        for name in (named.line, named.type):  # The type alone may also stand earlier, as a part of another name.
            if name and name in source:
                return Mention(source, source.partition(name)[0], follows_text=index > 0 or not has_text)
    return Mention("", "", follows_text=True)


def _with_grouping(cause: RootCause) -> RootCause:
    """Say how an exception is grouped if that differs from how it reads."""
    grouped = None
    if wording := browser_wordings.in_words_of_v8(cause.type, cause.message):
        name, _, message = wording.partition(": ")
        frame = "" if wording.startswith(browser_wordings.FAILED_FETCH) else cause.frame
        grouped = cause._replace(type=name, message=message, line=wording, frame=frame)
    elif cause.type == "KeyError" and cause.frame and not cause.names:
        containers = stable_message_parts.containers_in(cause.trace, cause.line)
        grouped = cause._replace(containers=containers) if containers else None
    elif not cause.frame and (context := sentry_events.outer_message(cause.trace)):
        # "connection refused" alone does not tell the bank from the database.
        grouped = cause._replace(message=context if cause.message in context else f"{context}: {cause.message}")
    return cause._replace(grouped_as=grouped) if grouped else cause


def _cause_of_sentry_event(text: str, fields: Mapping[str, object]) -> RootCause | None:
    """Return the original exception of an event from a Sentry SDK, whose stack trace is in its `fields`.

    If the trace names no exception, one is looked for in the event's `text`. The result is None if that has none
    either.
    """
    fingerprint = sentry_events.custom_fingerprint(fields)
    trace = without_colours(str(fields.get(sentry_fields.STACKTRACE, "")))
    root = sentry_events.raised_in(trace, str(fields.get(sentry_fields.PLATFORM, "")))
    if not root.type:
        cause_in_text = root_cause(text, {})
        return cause_in_text._replace(fingerprint=fingerprint) if cause_in_text else None

    application_frame = str(fields.get(sentry_fields.FRAME, ""))  # It is missing if no frame is the application's.

    def trimmed(part: str) -> str:
        """Truncate a part of the exception, and replace any lone surrogates, which UTF-8 cannot encode."""
        return as_unicode(part.strip()[:CAUSE_CHARACTERS])

    frame = application_frame or innermost_among([root])
    if (own_frame := sdk_frames.corrected_frame(application_frame, root, trace)) is not None:
        frame = application_frame = own_frame
    frame = trimmed(frame)
    line = trimmed(root.line or root.type)
    cause = RootCause(
        type=trimmed(root.type),
        message=trimmed(root.message),
        line=line,
        frame=frame,
        printed=line,
        trace=trace,
        language=root.language,
        is_minified=root.is_minified,
        in_library=bool(frame) and not application_frame,
        fingerprint=fingerprint,
        frames=tuple(sdk_frames.frames_in(root, trace)),
    )
    # Go wraps an error in the text of each step that has failed, so the outermost message says the most.
    if root.language == "go" and frame and (outer := trimmed(sentry_events.outer_message(trace))):
        line = f"{cause.type}: {outer}"
        return cause._replace(line=line, printed=line, grouped_as=cause)
    return _with_grouping(cause)


def _message_in_fields(fields: Mapping[str, str]) -> str:
    """Return the first line of the first field that holds an error's message, such as `error`, or "" if none does."""
    nested_names = sorted(name for name in fields if name.endswith(_NESTED_MESSAGE_FIELDS))
    for name in (*_MESSAGE_FIELDS, *nested_names):
        if message := fields.get(name):
            return message.partition("\n")[0]
    return ""


def has_clue(text: str) -> bool:
    """A cheap prefilter: true if a text has several lines, as a stack trace does, or a word such as `exception`."""
    return "\n" in text or bool(_CLUE.search(text.lower()))


def is_clue(field: str) -> bool:
    """True if a field counts whatever its value is."""
    return field in _CLUE_FIELDS or from_fields.declares_type(field)


def is_companion(field: str, clues: Collection[str]) -> bool:
    """True if a field may complete an exception that is in the text, or in some fields with clues."""
    if field in sentry_events.FIELDS and sentry_fields.FINGERPRINT in clues:
        return True
    owner, _ = from_fields.member_of(field)
    is_message = f".{field}".endswith(_NESTED_MESSAGE_FIELDS)
    return is_message or error_codes.is_field(field) or (owner, "type") in map(from_fields.member_of, clues)
