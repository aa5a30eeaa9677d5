"""Finds the stack trace of a message, in its text or in its fields, and assembles its exceptions.

A structured logger may spread one chain over many fields: `err.stack` and `err.cause.stack`, or Monolog's
`context.exception.class`, `.file`, `.trace` and `.previous.class`. So the fields are grouped by their *depth*, which is
the number of words such as `cause` in their names. Each depth gives the exceptions that have caused those above it.
"""

from collections import defaultdict
from collections.abc import Mapping
from typing import NamedTuple

from common.formats.ansi_colours import without_colours
from common.formats.stack_trace_languages.catalog import LANGUAGES
from common.formats.unwrap_inner_message import as_unicode, unwrapped
from common.query.error_tracking import root_cause_exception
from common.query.error_tracking.exceptions import escaped_newlines, from_fields
from common.text.lazy_regex import lazy_regex
from facade.error_tracking.error_page.schema import StackTraceBody
from facade.error_tracking.error_page.stack_traces import json_array_traces, parse_printed_traces
from facade.error_tracking.error_page.stack_traces.exception_sections import TraceSection, parse_frame

_MESSAGE_TEXT_FIELD = ""  # stands for the message's text among the names of its fields
_CAUSE_WORD = lazy_regex(r"(?i)cause|previous|inner")
_TRACE_FIELD = lazy_regex(r"(?i)(?:^|[._])(?:stack(?:_?trace)?|backtrace|traceback)$")


class _Trace(NamedTuple):
    """The exceptions in one field, or in the message's text. `text` has them with any escapes undone."""

    field: str
    text: str
    language: str
    sections: list[TraceSection]


def stack_of(text: str, fields: Mapping[str, object]) -> StackTraceBody | None:
    """Return the stack trace of a message, or None if it has neither an exception nor a field that holds a trace."""
    traces = _traces_in(text, fields)
    sections = _joined_sections(traces)

    # The root cause by which the message was classified may be known even without a trace, from a line such as
    # `KeyError: 7`.
    root_cause = root_cause_exception.root_cause(text, fields)
    if not traces:
        if not root_cause:
            return None
        traces = [_Trace(field=_MESSAGE_TEXT_FIELD, text=root_cause.printed, language=root_cause.language, sections=[])]
        sections = [TraceSection(lines_above=[root_cause.printed])]
    root_section = sections[0]  # The chain begins with the root cause.
    # Complete the first section from `root_cause`, unless it is another exception. Go's loggers, for example, keep the
    # message apart from the frames. A section that has its own type also keeps its own message.
    if root_cause and root_section.type in ("", root_cause.type):
        if root_section.type:
            root_section.message = root_section.message or root_cause.message
        else:
            root_section.message = root_cause.message or root_section.message
        root_section.type = root_cause.type

    outermost_trace = traces[-1]
    languages = [trace.language for trace in traces if trace.language]
    return StackTraceBody(
        language=languages[0] if languages else _language_of(sections),
        field=outermost_trace.field or None,
        exceptions=[section.presented() for section in sections],
        text="\n".join(trace.text for trace in reversed(traces)),
    )


def _traces_in(text: str, fields: Mapping[str, object]) -> list[_Trace]:
    """Return the traces in a message, at most one for each depth in its chain of causes, the deepest first.

    The message's text and `err.stack` have the depth 0, and `err.cause.stack` has the depth 1.
    """
    # The text is treated as one more field. If it is a structured record, its members count as fields too.
    inner_text, members = unwrapped(text)
    text_by_field = {_MESSAGE_TEXT_FIELD: inner_text}
    text_by_field.update(from_fields.flattened({**members, **fields}))

    fields_by_depth = defaultdict[int, dict[str, str]](dict)
    for name in from_fields.causes_first(text_by_field):
        depth = len(_CAUSE_WORD.findall(name))
        fields_by_depth[depth][name] = as_unicode(without_colours(text_by_field[name]))
    traces = map(_trace_from_fields, fields_by_depth.values())
    return [trace for trace in traces if trace]


def _joined_sections(traces: list[_Trace]) -> list[TraceSection]:
    """Join the exceptions of several traces into one chain. Both `traces` and the result begin with the root cause.

    A logger may both print a cause in the outer trace and give it fields of its own. It is then listed only once.
    """
    chain: list[TraceSection] = []
    for trace in reversed(traces):
        causes = trace.sections
        if chain:
            deepest_so_far = chain[0]
            already_listed = (deepest_so_far.type, deepest_so_far.message)
            causes = [section for section in causes if (section.type, section.message) != already_listed]
        chain = causes + chain
    return chain


def _trace_from_fields(text_by_field: dict[str, str]) -> _Trace | None:
    """Read a stack trace from some fields. Return None if they describe no exception.

    A trace that is printed in a field such as `err.stack` is preferred. If there is none, or its outermost exception
    has no type, separate fields such as `err.type` and `err.message` supply the exception (`declared`).
    """
    trace = _printed_trace(text_by_field)
    # The sections begin with the root cause, so the last one is the outermost exception.
    if trace and trace.sections[-1].type:
        return trace
    declared = from_fields.declaration_in(text_by_field)
    if not declared:
        return trace
    if not trace:
        line = declared.raised.line
        trace = _Trace(declared.type_field, line, language="", sections=[TraceSection(lines_above=[line])])

    outermost = trace.sections[-1]
    outermost.type = declared.raised.type
    outermost.message = declared.whole_message
    # Monolog has the place of the exception in a field of its own, and only the callers in the trace.
    if place := parse_frame(declared.place, [json_array_traces.PHP_PLACE], "php"):
        outermost.frames.insert(0, place)
    return trace


def _printed_trace(text_by_field: dict[str, str]) -> _Trace | None:
    """Find a stack trace in the values of some fields, and divide it into exceptions. Return None if there is none.

    The first trace that names its exception's type wins, or else the first of any. The same rule gives a message its
    kind, so the page shows the trace by which the error was grouped.
    """
    candidates = []
    for name, value in text_by_field.items():
        if not root_cause_exception.has_clue(value):  # This cheap test rules out most fields.
            continue
        trace = escaped_newlines.trace_in(value)
        if trace:
            raised, unescaped_text = trace
            candidates.append((name, raised, unescaped_text))
    if candidates:
        with_type = ((name, raised, text) for name, raised, text in candidates if raised.type)
        name, raised, text = next(with_type, candidates[0])
        sections = json_array_traces.sections_of(text, raised) or parse_printed_traces.sections_of(text, raised)
        return _Trace(name, text, raised.language, sections)

    # No known language was found. A field such as `exception.stacktrace` with several lines is still shown, as plain
    # text.
    for name, text in text_by_field.items():
        if _TRACE_FIELD.search(name) and "\n" in text.strip():
            return _Trace(name, text, language="", sections=[TraceSection(lines_above=text.split("\n"))])
    return None


def _language_of(sections: list[TraceSection]) -> str | None:
    """Guess the language of a trace from the file extensions in its frames. Return None if none is known."""
    paths = (frame.path for section in sections for frame in section.frames if frame.path)
    names = (name for path in paths for name, language in LANGUAGES.items() if path.endswith(language.extensions))
    return next(names, None)
