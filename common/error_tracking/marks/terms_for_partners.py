"""Finds query terms for the messages that a limited mark covers only through another message of the same failure.

A row's query must find the lines that the row counts. But a logged copy lacks the route of its event, and a query
cannot pair messages. So such lines are described by a clue that they have themselves, and that no open line has.
"""

import functools
import re
from collections.abc import Callable, Sequence

from common.error_tracking.failure_clues import BEFORE_PATH, FailureReport
from common.error_tracking.marks.error_states import Occurrences, Sender
from common.error_tracking.marks.search_conditions import value_term
from common.query.error_tracking import classify_record, sentry_fields
from common.query.grouping.group_by_dimensions import CALLER, ENVIRONMENT, RECORD_KIND, TRACE

MOST_TERMS = 50  # A query has no room for more.

_EVENTS = f"{sentry_fields.FINGERPRINT}=*"
_PATH = ("path",)  # the one in a line's heading
# The clues that one term tests together. Those that many lines share come first.
_CHOICES = ((), (CALLER,), ("@host",), (RECORD_KIND,), _PATH, (CALLER, "@host", ENVIRONMENT), (TRACE,))


def terms_for_partners(reports: Sequence[FailureReport], is_covered: Callable[[Occurrences], object]) -> list[str]:
    """Return a term for each row of one error that is covered only by its `partner_values`, or "".

    A term selects all messages of its row, and none that is not covered. A row also gets "" if there is no such term.
    """
    uncovered = [report for report in reports if not is_covered(report.lines)]
    open_events = _OpenMessages([report for report in uncovered if _is_event(report)], _EVENTS)
    open_lines = _OpenMessages([report for report in uncovered if not _is_event(report)], f"-{_EVENTS}")
    terms = []
    distinct = set[str]()
    for report in reports:
        lines = report.lines
        needs_term = lines.partner_values and is_covered(lines) and not is_covered(lines._replace(partner_values=()))
        term = ""
        if needs_term and len(distinct) <= MOST_TERMS:
            term = (open_events if _is_event(report) else open_lines).term_that_separates(report)
            distinct.add(term)
        terms.append(term)
    return terms


class _OpenMessages:
    """Either the events or the lines that no mark covers. `sender_term` selects all events, or all lines."""

    def __init__(self, reports: Sequence[FailureReport], sender_term: str) -> None:
        self._sender_term = sender_term
        self._values = functools.cache(lambda names: {_values(report, names) for report in reports})
        self._headings = sorted({report.heading for report in reports})
        self._path_term = functools.cache(self._find_path_term)

    def term_that_separates(self, report: FailureReport) -> str:
        """Return a term that selects the messages of `report` and none of these, or ""."""
        for names in _CHOICES:
            if names == _PATH:
                if (report.heading,) not in self._values(_PATH):
                    for shape in _shapes_of(report):
                        if term := self._path_term(shape):
                            return term
                continue
            values = _values(report, names)
            # A clue that is empty may only have been left out of the table, as in a flood.
            may_be_unread = bool(names) and not any(values)
            if not may_be_unread and values not in self._values(names):
                terms = (value_term(name, value or None) for name, value in zip(names, values, strict=True))
                return f"({' '.join([self._sender_term, *terms])})"
        return ""

    def _find_path_term(self, shape: str) -> str:
        """Return a term for the paths that fit a shape, except those of the open lines, or ""."""
        pattern = _path_pattern(shape)
        open_paths = list(filter(re.compile(pattern).fullmatch, self._headings))
        if len(open_paths) > MOST_TERMS or any("*" in path for path in open_paths):
            return ""
        exception = f" -{_heading_term('|'.join(map(_path_pattern, open_paths)))}" if open_paths else ""
        return f"({self._sender_term} {_heading_term(pattern)}{exception})"


def _heading_term(path_pattern: str) -> str:
    return rf'msg~"(?-i){BEFORE_PATH}(?:{path_pattern})(?:[\s?#;]|$)"'


def _is_event(report: FailureReport) -> bool:
    return report.lines.sender is Sender.EVENT


def _values(report: FailureReport, names: Sequence[str]) -> tuple[str, ...]:
    values = {
        CALLER: report.clues.caller,
        "@host": report.own_host,
        RECORD_KIND: classify_record.spelled(report.lines.logged_key) if RECORD_KIND in names else "",
        ENVIRONMENT: report.lines.environment or "",
        TRACE: report.trace,
        "path": report.heading,
    }
    return tuple(values[name] for name in names)


def _shapes_of(report: FailureReport) -> list[str]:
    """Return what the path in a line's heading fits: its route, which serves for many paths, and its own shape."""
    if not report.heading:
        return []
    routes = [value for name, value in report.lines.partner_values if name == "route"]
    return [*(route for route in routes if re.fullmatch(_path_pattern(route), report.heading)), report.heading]


@functools.lru_cache(maxsize=1_024)
def _path_pattern(shape: str) -> str:
    """Convert a shape such as `/cart/*` to a regular expression that both Python and RE2 understand."""
    escaped = re.sub(r"[^\w/*\x80-\U0010ffff]", lambda match: f"\\x{ord(match[0]):02x}", shape)
    return re.sub(r"\*+", r"[^/\\s]+", escaped)
