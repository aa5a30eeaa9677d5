"""Builds the syntax tree of a LogQL query while lark parses it, and checks what the grammar cannot.

For example, the grammar accepts any function call, and this module checks its name and its arguments.
"""

import math
import re
from typing import Any, Literal, NamedTuple, get_args

import lark
from lark import Token

from common.errors import RequestError
from common.query.labels.loki_labels import LABEL_NAME
from common.query.loki.logql_syntax_tree import (
    Comparison,
    Decolorize,
    Drop,
    FieldParser,
    FilterGroup,
    Keep,
    LabelFilter,
    LabelFormat,
    LabelMatcher,
    LineFilter,
    LineFormat,
    LogQuery,
    NumberFilter,
    PipelineStage,
    Placeholder,
    Template,
    TextParser,
)
from common.query.values import number_and_unit_parsing
from facade.loki.logql import literals, metric_syntax_tree
from facade.loki.logql.metric_syntax_tree import LabelGrouping, Matching, MetricQuery, Scalar, UnsupportedError, Unwrap
from facade.loki.logql.metrics.operators import of_numbers

NAME_CHARACTERS = 200  # The name of a label or a path has at most this length. A stored field's limit is lower.

_ANY_LINE = re.compile(r"(\(\?i\))?(\.\*|\(\.\*\)|\(\))?")  # expressions that Loki knows to match everything
_LINE_FUNCTIONS = get_args(metric_syntax_tree.LineFunction)
_UNWRAP_FUNCTIONS = get_args(metric_syntax_tree.UnwrapFunction)
_VECTOR_FUNCTIONS = get_args(metric_syntax_tree.VectorFunction)
_FUNCTIONS = dict.fromkeys((*_LINE_FUNCTIONS, *_UNWRAP_FUNCTIONS, *_VECTOR_FUNCTIONS, "vector", "label_replace"))
_WITHOUT_GROUPING = (*_LINE_FUNCTIONS, "sum_over_time", "sort", "sort_desc", "vector")
_PARAMETER_EXAMPLES = {"topk": 10, "bottomk": 10, "quantile_over_time": 0.99}
_UNITS: dict[str, Literal["seconds", "bytes"]] = {
    "duration": "seconds",
    "duration_seconds": "seconds",
    "bytes": "bytes",
}


class _LogRange(NamedTuple):
    log: LogQuery
    range_ms: int
    offset_ms: int
    unwrap: Unwrap | None


@lark.v_args(inline=True)
class TreeBuilder(lark.Transformer[Token, metric_syntax_tree.Query]):
    """Has a method for each rule of `logql.lark`. Any of them may raise RequestError."""

    log = LogQuery
    line_format = LineFormat
    decolorize = Decolorize
    unwrap = Unwrap

    def name(self, token: str) -> str:
        if len(token) > NAME_CHARACTERS:
            raise RequestError(f"the name {token[:40]}… is over the limit of {NAME_CHARACTERS} characters")
        return str(token)

    def string(self, token: Token) -> str:
        return literals.unquoted(token)

    def template(self, text: str) -> Template:
        return literals.template_of(text)

    def duration(self, sign: Token | None, text: Token) -> int:
        return literals.duration_ms(str(text)) * (-1 if sign == "-" else 1)

    def selector(self, *matchers: LabelMatcher) -> tuple[LabelMatcher, ...]:
        return matchers

    def matcher(self, label: str, operator: Token, value: str) -> LabelMatcher:
        return LabelMatcher(label, operator.value, value)

    def stages(self, *stages: PipelineStage | Unwrap) -> tuple[PipelineStage | Unwrap, ...]:
        return stages

    def line_filter(self, operator: Token, *values: str) -> LineFilter:
        """Build a line filter such as `|= "a" or "b"`, ignoring alternatives that would match every line."""
        # As in Loki, `|= "a" or ""` is `|= "a"`, so an empty variable of a dashboard does not let every line pass.
        if operator == "|=":
            values = tuple(filter(None, values)) or values
        elif operator == "|~":
            values = tuple(value for value in values if not _ANY_LINE.fullmatch(value)) or values
        return LineFilter(operator.value, values)

    def any_filter(self, *operands: LabelFilter) -> FilterGroup:
        return FilterGroup("or", operands)

    def all_filters(self, *operands: LabelFilter) -> FilterGroup:
        *first, last = operands
        if isinstance(last, FilterGroup) and last.operator == "and":  # a long list would be too deep a tree
            return FilterGroup("and", (*first, *last.operands))
        return FilterGroup("and", operands)

    def number_filter(self, label: str, operator: Token, sign: Token | None, amount: Token) -> NumberFilter:
        """Build a filter such as `took > 1.5s`.

        The value's spelling decides if it is a number, a duration or a size.
        """
        text = f"{sign or ''}{amount}"
        for kind in ("number", "duration", "size"):
            if (value := number_and_unit_parsing.READERS[kind](text)) is not None and math.isfinite(value):
                return NumberFilter(label, "==" if operator == "=" else operator.value, kind, text)
        raise RequestError(f'compare {label} with a value such as 500, 1.5s, 10MB or "text", not {text[:100]}')

    def path(self, label: str, path: str | None = None) -> tuple[str, str]:
        return label, label if path is None else self.name(path)

    def json(self, *paths: tuple[str, str]) -> FieldParser:
        return FieldParser("json", tuple((label, literals.keys_of_path(path)) for label, path in paths))

    def flags(self, *flags: Token) -> bool:
        """True for `--keep-empty`; the parser refuses the other one."""
        return bool(flags)

    def logfmt(self, keeps_empty: bool, *paths: tuple[str, str]) -> FieldParser:
        return FieldParser("logfmt", tuple((label, (key,)) for label, key in paths), keeps_empty)

    def text_parser(self, kind: Token, expression: str) -> TextParser:
        return TextParser(kind.value.lower(), expression)

    def assignment(self, label: str, source: str | Template) -> tuple[str, str | Template]:
        return label, source

    def label_format(self, *assignments: tuple[str, str | Template]) -> LabelFormat:
        """Build a `label_format` stage. Refuse one that sets a label twice, or whose result LogQL leaves undefined."""
        if len(dict(assignments)) < len(assignments):
            raise RequestError("label_format sets a label twice; use two stages: | label_format a=b | label_format a=c")

        # A source is either a label to rename (a string) or a template. From the first template on, LogQL does not
        # define whether a later template sees the old or the new value of a label, as in `a="x", b="{{.a}}"`.
        changed: set[str] = set()
        for label, source in assignments:
            if not isinstance(source, str) and any(Placeholder(name) in source for name in changed):
                raise UnsupportedError("a template that reads a label set by the same label_format", "use two stages")
            if changed or not isinstance(source, str):
                changed.add(label)
        return LabelFormat(assignments)

    def drop(self, *labels: str | LabelMatcher) -> Drop:
        return Drop(labels)

    def keep(self, *labels: str | LabelMatcher) -> Keep:
        return Keep(labels)

    def converting_unwrap(self, conversion: str, label: str) -> Unwrap:
        if conversion.lower() not in _UNITS:
            raise UnsupportedError(f"the conversion `{conversion}`", f"use one of {', '.join(_UNITS)}")
        return Unwrap(label, _UNITS[conversion.lower()])

    def log_range(
        self, log: LogQuery, range_ms: int, offset_ms: int | None, later: tuple[PipelineStage, ...]
    ) -> _LogRange:
        """Build the argument of a range function, such as `{app="web"} | unwrap size [5m]`.

        Stages may stand before the range or, as `later`, after it. `unwrap` is separated from the other stages.
        """
        if range_ms <= 0:
            raise RequestError("a range must be positive, such as [5m]")
        written: tuple[PipelineStage | Unwrap, ...] = (*log.stages, *later)
        stages = []
        unwrap = None
        for stage in written:
            if unwrap and not isinstance(stage, LabelFilter):
                raise RequestError('only label filters may follow unwrap, as in | unwrap size | __error__=""')
            if isinstance(stage, Unwrap):
                unwrap = stage
            else:
                stages.append(stage)
        return _LogRange(LogQuery(log.selector, tuple(stages)), range_ms, offset_ms or 0, unwrap)

    def scalar(self, sign: Token | None, text: Token) -> Scalar:
        value = number_and_unit_parsing.number(f"{sign or ''}{text}")
        if value is None:
            raise RequestError(f"expected a number such as 100 or 0.5, not {text[:100]}")
        return Scalar(value)

    def names(self, *labels: str) -> tuple[str, ...]:
        return tuple(dict.fromkeys(labels))

    def grouping(self, keyword: Token, labels: tuple[str, ...]) -> LabelGrouping:
        return LabelGrouping(labels, without=keyword.type == "WITHOUT")

    def matching(
        self, keyword: Token, labels: tuple[str, ...], side: Token | None, included: tuple[str, ...] | None
    ) -> Matching:
        """Build a clause such as `on (host) group_left (team)`. `side` and `included` are its optional second half."""
        key = LabelGrouping(labels, without=keyword.type == "IGNORING")
        if side is None:
            return Matching(key)
        return Matching(key, "left" if side.type == "GROUP_LEFT" else "right", included or ())

    def modifier(self, keyword: Token | None, matching: Matching | None) -> tuple[bool, Matching]:
        return keyword is not None, matching or Matching()

    def binary(
        self, left: MetricQuery, operator: Token, modifier: tuple[bool, Matching], right: MetricQuery
    ) -> MetricQuery:
        """Build a binary operation such as `a / b`. An operation on two plain numbers is evaluated at once."""
        # These come from what follows the operator, as in `a > bool on (host) b`.
        is_bool, matching = modifier
        if operator.type in ("OR", "AND", "UNLESS") and (isinstance(left, Scalar) or isinstance(right, Scalar)):
            raise RequestError(f"{operator} needs series on both sides; write a number as in {operator} vector(0)")
        if is_bool and operator not in get_args(Comparison):
            raise RequestError(f"bool may follow a comparison, as in > bool 10, but not {operator}")
        if isinstance(left, Scalar) and isinstance(right, Scalar):
            return Scalar(of_numbers(operator, left.value, right.value))
        return metric_syntax_tree.BinaryOperation(operator.value.lower(), left, right, is_bool, matching)

    def label_replace(
        self, operand: MetricQuery, label: str, template: str, source: str, expression: str
    ) -> MetricQuery:
        if isinstance(operand, Scalar):
            raise RequestError('label_replace needs series, such as those of rate({app="web"}[5m]) or vector(1)')
        if not re.fullmatch(LABEL_NAME, self.name(label)):
            raise RequestError(f"label_replace needs a label of letters, digits and _, such as host, not {label!r}")
        return metric_syntax_tree.LabelReplacement(operand, label, template, self.name(source), expression)

    def function(self, name: str) -> str:
        if name.lower() not in _FUNCTIONS:
            raise UnsupportedError(f"the function `{name}`", f"there are {', '.join(_FUNCTIONS)}")
        return name.lower()

    def call(
        self,
        function: Any,
        before: LabelGrouping | None,
        parameter: Scalar | None,
        operand: MetricQuery | _LogRange,
        after: LabelGrouping | None,
    ) -> MetricQuery:
        """Validate and build a call such as `topk by (app) (5, …)`.

        Its grouping may stand `before` or `after` the parentheses, and `parameter` is its optional first argument.
        """
        if before and after:
            raise RequestError(f"{function} has two groupings; write one, as in sum by (app, host) (…)")
        grouping = before or after
        if grouping and function in _WITHOUT_GROUPING:
            raise RequestError(f"{function} cannot be grouped; write sum by (host) ({function}(…))")

        # _PARAMETER_EXAMPLES lists the functions that take a number first, such as `topk`, with an example of it.
        if parameter and function not in _PARAMETER_EXAMPLES:
            raise RequestError(f"{function} takes only one argument")
        if not parameter and function in _PARAMETER_EXAMPLES:
            raise RequestError(f"{function} needs a number first: {function}({_PARAMETER_EXAMPLES[function]}, …)")
        if function == "vector":
            if not isinstance(operand, Scalar):
                raise RequestError("vector takes a number, as in vector(0)")
            return metric_syntax_tree.Vector(operand.value)
        number = parameter.value if parameter else None
        if function in _VECTOR_FUNCTIONS:
            return _vector_aggregation(function, number, operand, grouping)
        return _range_aggregation(function, number, operand, grouping)


def _vector_aggregation(
    function: metric_syntax_tree.VectorFunction,
    k: float | None,
    operand: MetricQuery | _LogRange,
    grouping: LabelGrouping | None,
) -> MetricQuery:
    """Validate and build an aggregation over series, such as `sum(...)` or `topk(k, ...)`."""
    if isinstance(operand, _LogRange | Scalar):
        raise RequestError(f'{function} needs series, such as those of rate({{app="web"}}[5m])')
    if k is not None and not (k >= 1 and k.is_integer()):
        raise RequestError(f"{function} needs a whole number of at least 1, as in {function}(10, …)")
    return metric_syntax_tree.VectorAggregation(function, operand, grouping, None if k is None else int(k))


def _range_aggregation(
    function: metric_syntax_tree.LineFunction | metric_syntax_tree.UnwrapFunction,
    quantile: float | None,
    operand: MetricQuery | _LogRange,
    grouping: LabelGrouping | None,
) -> MetricQuery:
    """Validate and build a function over a range of lines, such as `rate({app="web"}[5m])`."""
    if not isinstance(operand, _LogRange):
        raise RequestError(f'{function} needs a log query with a range, such as {{app="web"}}[5m]')
    if operand.unwrap and function not in _UNWRAP_FUNCTIONS:
        raise RequestError(f"{function} cannot use unwrap; sum_over_time adds up the values of a label")
    if not operand.unwrap and function not in _LINE_FUNCTIONS:
        raise RequestError(f'{function} needs unwrap, as in {{app="web"}} | unwrap size [5m]')
    if quantile is not None and not 0 <= quantile <= 1:
        raise RequestError("quantile_over_time needs a quantile from 0 to 1, such as 0.99")
    return metric_syntax_tree.RangeAggregation(function, *operand, quantile, grouping)
