"""Reads the report that Sidekiq logs when a job fails, as text or as JSON.

Up to version 7, it logs three warnings: the job, the exception, and the backtrace. `multiline_errors` joins these.
Version 8 logs one line at INFO, which has the job as its context, and a backtrace only in development.
"""

import json
import re
from typing import NamedTuple

from common.formats.ansi_colours import without_colours
from common.formats.line_prefixes import program_lines
from common.text.lazy_regex import lazy_regex

MARKER = "Job raised exception"
JSON_WARNING_MARKER = '"lvl":"WARN"'
JOB_CONTEXT = '{"context":'
MESSAGE_CHARACTERS = 1_000
BACKTRACE_CHARACTERS = 4_000  # The record's text has all of it.

EXCEPTION = lazy_regex(r"(?s)(?P<type>[A-Z]\w*+(?:::\w++)*+):(?: (?P<message>.*)|$)")

# The warnings about a failure lack `class=` and `jid=`, unlike those that a job logs itself.
_TEXT_WARNING = lazy_regex(r"(?:\d\S++ )?pid=(?P<pid>\d++) tid=(?P<tid>\w++) WARN: (?P<text>.*)")
_JSON_WARNING = lazy_regex(
    r'\{"ts":"[^"]++","pid":(?P<pid>\d++),"tid":"(?P<tid>\w++)","lvl":"WARN","msg":"(?P<text>(?:[^"\\]|\\.)*+)'
)
# The job is printed as a Ruby hash, whose strings may contain anything.
_TEXT_REPORT = lazy_regex(
    rf"(?s)[A-Z]++ ++(?:\d\S++ )?pid=\d++ tid=\w++ (?:\w++=\S*+ )*?context={MARKER} "
    r'(?:"(?:[^"\\]|\\.)*+"|[^"])*?\}(?: \w++=\S{0,100}?){0,4}: (?P<text>.*)'
)
_FRAME = lazy_regex(r"\S+:\d++:in [`'][^']*+': ")
_DETAILED_MESSAGE = lazy_regex(r"(?P<message>.*) \((?P<type>[A-Z][\w:]*+)\)$")
_BARE_CLASS = lazy_regex(r"(?P<type>[A-Z][\w:]*+)(?P<message>)$")


class LoggedWarning(NamedTuple):
    """A warning that Sidekiq has logged outside a job. `thread` has the ids of its process and its thread."""

    thread: tuple[str, str]
    text: str


def warning_in(line: str) -> LoggedWarning | None:
    """Parse a warning of Sidekiq 6 or 7, or return None. The line may be truncated."""
    if match := _TEXT_WARNING.match(line):
        return LoggedWarning((match["pid"], match["tid"]), match["text"])
    if match := _JSON_WARNING.match(line):
        try:
            text = json.loads(f'"{match["text"]}"')
        except ValueError:  # It was truncated inside an escape.
            text = match["text"].replace('\\"', '"')
        return LoggedWarning((match["pid"], match["tid"]), text)
    return None


def may_begin_json_report(line: str) -> bool:
    """Check whether a line of JSON has a failed job or its exception, so that the next line may continue it."""
    warning = warning_in(line) if JSON_WARNING_MARKER in line else None
    return bool(warning and (warning.text.startswith(JOB_CONTEXT) or EXCEPTION.match(warning.text)))


def merged_json_report(text: str) -> dict[str, object] | None:
    """Merge the JSON lines of one report into one object, whose `msg` has all their messages. None for other texts."""
    if not may_begin_json_report(text):
        return None
    try:
        parts = [json.loads(line) for line in text.split("\n") if line.strip()]
        merged: dict[str, object] = {**parts[0], "msg": "\n".join(part["msg"] for part in parts)}
    except (ValueError, LookupError, TypeError, RecursionError):
        return None
    exception = exception_fields(text)
    return merged if exception is None else {"level": "error", **exception, **merged}


def exception_fields(text: str) -> dict[str, str] | None:
    """Return the fields that describe the exception of a failed job, or None if the text is not Sidekiq's report.

    The result is empty if another thread's line has separated the job from its exception.
    """
    lines = [program_lines(line)[0] for line in without_colours(text).split("\n") if line] or [""]
    first = warning_in(lines[0])
    if first and first.text.startswith(f'{JOB_CONTEXT}"{MARKER}"'):
        exception, *backtrace = [warning.text for warning in map(warning_in, lines[1:]) if warning] or [""]
        fields = _type_and_message(EXCEPTION.match(exception))
        if fields and backtrace and lines[0].startswith("{"):  # In the text, JSON's quoting hides the frames.
            frames = backtrace[0][:BACKTRACE_CHARACTERS]
            fields["exception.stacktrace"] = f"{exception[:MESSAGE_CHARACTERS]}\n{frames}"
        return fields

    report = _TEXT_REPORT.match(lines[0])
    if not report:
        return None
    fields = printed_exception_fields(report["text"])
    if fields and _FRAME.match(report["text"]):  # In the text, the innermost frame is hidden behind the long job.
        fields["exception.stacktrace"] = "\n".join([report["text"], *lines[1:]])[:BACKTRACE_CHARACTERS]
    return fields


def printed_exception_fields(text: str) -> dict[str, str]:
    """Return the fields for an exception as Ruby prints it, such as `no cart (KeyError)`."""
    first_line = text.partition("\n")[0]
    if frame := _FRAME.match(first_line):
        first_line = first_line[frame.end() :]
    return _type_and_message(_DETAILED_MESSAGE.match(first_line) or _BARE_CLASS.match(first_line))


def _type_and_message(match: re.Match[str] | None) -> dict[str, str]:
    if not match:
        return {}
    return {"exception.type": match["type"], "exception.message": (match["message"] or "")[:MESSAGE_CHARACTERS]}
