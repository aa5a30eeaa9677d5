"""Translates LogQL's parsers `| regexp` and `| pattern` into `Extract` stages of our own query language."""

import functools
import re

import re2

from common.errors import RequestError
from common.query.conditions.condition_tree import Subject, compiled
from common.query.labels.loki_labels import LABEL_NAME
from common.query.loki.logql_syntax_tree import TextParser
from common.query.loki.parsers import LinePattern
from common.query.stages.extract import Extract
from common.query.stages.regexp import from_regexp
from common.query.values.text_normalisation import composed

_EXAMPLES = {"regexp": "took (?P<ms>[0-9]+)ms", "pattern": "<method> <_> took <ms>ms"}


def names_of(parser: TextParser) -> tuple[str, ...]:
    """The labels that a valid parser makes."""
    return stage_of(parser, "line").names


def regexp_of(parser: TextParser) -> Extract:
    """The expression and the names of a valid `| regexp`."""
    return stage_of(parser, "line")


@functools.lru_cache(maxsize=256)
def stage_of(parser: TextParser, source: Subject) -> Extract:
    """Build the stage that applies a `| regexp` or `| pattern` to `source`. Raises RequestError if it is invalid."""
    build = _from_regexp if parser.kind == "regexp" else _from_pattern
    try:
        stage = build(source, composed(parser.expression))
        _check_names(stage.names)
    except ValueError as error:
        raise RequestError(
            f"the {parser.kind} {parser.expression[:100]!r} is not valid: {error}. "
            f'An example is | {parser.kind} "{_EXAMPLES[parser.kind]}"'
        ) from error
    return stage


def _from_regexp(source: Subject, expression: str) -> Extract:
    compiled(expression)  # the flag could make an invalid one valid
    return from_regexp(source, f"(?-i){expression}")


def _from_pattern(source: Subject, pattern: str) -> Extract:
    """Translate a LogQL pattern such as `<method> <_> took <ms>ms` to a stage with an RE2 expression.

    The pattern is anchored at the start of the line. A capture ends before the text that follows it, or at the end of
    the line. Raises ValueError if the pattern is invalid.
    """
    first, captures = LinePattern.of(pattern)
    if not all(delimiter for _, delimiter in captures[:-1]):
        raise ValueError("two captures need text between them")
    expression = f"(?s-i)^{re2.escape(first)}"
    names: list[str] = []
    for name, delimiter in captures:
        value = _text_before(delimiter)
        if name != "_":
            value = f"(?P<g{len(names)}>{value})"
            names.append(name)
        expression += f"{value}(?:{re2.escape(delimiter)}|$)"
    if not names:
        raise ValueError("it has no <name>")
    return Extract(source, expression, tuple(names))


def _text_before(delimiter: str) -> str:
    """Return the RE2 expression for the text up to a delimiter, or up to the end of the line if the delimiter is ""."""
    if not delimiter:
        return ".*"
    if len(delimiter) == 1:  # the same meaning as `.*?`, but RE2 need not backtrack
        return f"[^{re2.escape(delimiter)}]*"
    return ".*?"


def _check_names(names: tuple[str, ...]) -> None:
    """Raise ValueError if a captured name occurs twice or is not a valid label."""
    for name in names:
        if names.count(name) > 1:
            raise ValueError(f"it has the name {name} twice")
        if not re.fullmatch(LABEL_NAME, name):
            raise ValueError(f"the name {name} may have only ASCII letters, digits and _")
