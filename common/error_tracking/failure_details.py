"""Reads from a message what people ask first about a failure: its line of code, its request and its user."""

import re
from collections.abc import Mapping

import msgspec

from common.formats.stack_trace_languages.language_interface import Frame, Raised
from common.protocol.log_message import FieldValue, Message, fields_of
from common.query.error_tracking import classify_record, http_requests, sentry_fields
from common.query.error_tracking.exceptions.identifying_stack_frame import innermost_among
from common.query.error_tracking.exceptions.sentry_events import COMPONENT_STACK, is_event
from common.query.error_tracking.root_cause_exception import RootCause, root_cause
from common.query.records import derived_record_values
from common.query.values.text_normalisation import as_text

Fields = Mapping[str, FieldValue]

# People know a user better by these than by the id that `@record(user)` prefers.
_USER_NAMES = (sentry_fields.USER_EMAIL, sentry_fields.USER_NAME)


class _Frame(msgspec.Struct):
    filename: str = ""
    abs_path: str = ""
    function: str = ""
    lineno: int = 0
    in_app: bool = True  # Some SDKs leave it out.
    context_line: str = ""


class _Stack(msgspec.Struct):
    frames: list[_Frame] = []


class _Exception(msgspec.Struct):
    type: str = ""
    stacktrace: _Stack = msgspec.field(default_factory=_Stack)


def line_of_code(message: Message) -> str:
    """Return where the application has raised an exception, as in `cart.py:5 in total: return item.price`.

    The source code is left out if it is unknown. The result is "" if the line number is unknown too.
    """
    fields = fields_of(message.fields)
    cause = root_cause(message.msg, fields)
    if not cause or not cause.frame or cause.in_library:
        return ""
    return _line_in_event(fields, cause) if is_event(fields) else _line_in_trace(cause)


def request_of(fields: Fields) -> tuple[str, set[str]]:
    """Return a record's request, such as `POST /cart/7 502`, and the fields that it is from; "" if there is none.

    An event of a browser has only the URL of its page.
    """
    if is_event(fields):
        names = [name for name in (sentry_fields.REQUEST_METHOD, sentry_fields.REQUEST_URL) if name in fields]
        return " ".join(as_text(fields[name]) for name in names), set(names)

    parts: list[str] = []
    sources = set()
    for role in (http_requests.METHOD, http_requests.PATH):
        matches = ((name, re.search(role.value, as_text(fields[name]))) for name in role.fields_among(fields))
        name, match = next((pair for pair in matches if pair[1]), ("", None))
        if not match:
            return "", set()
        parts.append(match[1])
        sources.add(name)
    status = derived_record_values.source_of(derived_record_values.STATUS, fields)
    return " ".join([*parts, *status.values()]), sources | status.keys()


def bare_request(message: Message) -> str:
    """Return the request of a message that says no more than that it has failed, as an access line does; or ""."""
    fields = fields_of(message.fields)
    kind = classify_record.request_of(classify_record.key_of(message.msg, fields))
    return request_of(fields)[0] if kind and kind.status.startswith("5") else ""


def user_of(fields: Fields) -> tuple[str, set[str]]:
    """Return a record's user, such as `42` or `ada@example.org (42)`, and the fields that it is from."""
    source = derived_record_values.source_of(derived_record_values.USER, fields)
    user = next(iter(source.values()), "")
    name = next((as_text(fields[field]) for field in _USER_NAMES if fields.get(field)), user)
    return (user if name == user else f"{name} ({user})"), set(source)


def _line_in_event(fields: Fields, cause: RootCause) -> str:
    """Look up the frame of a root cause among those of a Sentry event."""

    def is_in_file_of_cause(frame: _Frame) -> bool:
        call = Frame((frame.abs_path or frame.filename).partition("?")[0], frame.function)
        name = innermost_among([Raised(frames=[call], language=cause.language)])
        return name.partition(":")[0] == cause.frame.partition(":")[0]

    try:
        exceptions = msgspec.json.decode(str(fields.get(sentry_fields.EXCEPTION, "[]")), type=list[_Exception])
    except (msgspec.DecodeError, UnicodeError, RecursionError):  # Any writer can store a field of this name.
        return ""
    stacks = (exception.stacktrace for exception in exceptions if not exception.type.startswith(COMPONENT_STACK))
    frames = (frame for stack in stacks for frame in reversed(stack.frames) if frame.in_app)
    frame = next(filter(is_in_file_of_cause, frames), None)
    if not (frame and frame.filename and frame.lineno):
        return ""
    function = "" if frame.function == "?" else frame.function  # as the SDKs for JavaScript call an anonymous one
    # A bundle is named by its URL, whose start would crowd out the rest.
    file = frame.filename.partition("?")[0].rpartition("/")[2] if "://" in frame.filename else frame.filename
    return _described(file, str(frame.lineno), function, frame.context_line)


def _line_in_trace(cause: RootCause) -> str:
    """Look up the frame of a root cause, which has no line number, in the printed trace.

    If the trace has that function at several lines, as in a recursion, the result is "" rather than a guess.
    """
    file, _, function = cause.frame.partition(":")
    place = re.compile(rf'(?<![\w.-]){re.escape(file)}(?:", line |:line |[:(])(\d+)')
    lines = cause.trace.splitlines()
    source_by_number = {}
    for before, line, after in zip(["", *lines], lines, [*lines[1:], ""], strict=False):
        match = place.search(line)
        call = before if cause.language == "go" else line
        if match and re.search(rf"(?<!\w){re.escape(function)}(?!\w)", call.replace(file, "")):
            # Only Python prints the source code, below the frame and indented further.
            has_source = cause.language == "python" and _indent(after) > _indent(line)
            source_by_number[match[1]] = after if has_source else ""
    if len(source_by_number) != 1:
        return ""
    [(number, source)] = source_by_number.items()
    return _described(file, number, function, source)


def _indent(line: str) -> int:
    return len(line) - len(line.lstrip())


def _described(file: str, line_number: str, function: str, source: str) -> str:
    place = f"{file}:{line_number} in {function}" if function else f"{file}:{line_number}"
    return f"{place}: {source.strip()}" if source.strip() else place
