"""Parses the arguments of stages: names, values, formulas, and conditions on the columns of a table.

    value   = name | function "(" arguments ")"
    formula = product (("+" | "-") product)*
    product = factor (("*" | "/" | "%") factor)*
    factor  = "-" factor | number | duration | "(" formula ")" | value

While the rows are messages, the schema is *open*, and any name may be a field. A stage such as `stats` *closes* it, and
then all names are known. So a column such as `sum(size)` needs no quotes there, and a wrong name is an error.
"""

import math
import re
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any, NamedTuple, TypeVar, cast

from msgspec.structs import replace

from common.errors import QueryError
from common.formats.lines.catalog import FormatCatalog
from common.query import functions
from common.query.conditions.condition_tree import NUMBER, And, Builtin, Compare, Condition, Not, Or, Subject
from common.query.functions.base import Input, ScalarFunction
from common.query.grouping import group_by_dimensions
from common.query.grouping.time_buckets import StepLength
from common.query.pipelines import expressions
from common.query.pipelines.column_types import NAME_CHARACTERS, NOW, TIME, Kind, Schema, Unit
from common.query.pipelines.expressions import Arithmetic, Constant, Dimension, Formula, Milliseconds, Value
from common.query.stages.base import Stage
from common.query.syntax.conditions import DEPTH, LETTER, TERMS, ConditionParser
from common.query.values import number_and_unit_parsing
from common.query.values.text_normalisation import composed
from common.text import durations, times

T = TypeVar("T")

RESERVED: dict[str, Subject] = {"msg": Builtin.TEXT, "level": group_by_dimensions.LEVEL}  # in quotes, these are fields

_DERIVED_NAME = f"{group_by_dimensions.ERROR_NAME}|{group_by_dimensions.RECORD_VALUE_NAME}"
_NAME = rf'@shape\([^"()]+\)|{_DERIVED_NAME}|{LETTER}(?:[./-]*{LETTER})*'
_NAME_IN_FORMULA = rf"{group_by_dimensions.RECORD_VALUE_NAME}|{LETTER}(?:\.*{LETTER})*"
_NAME_END = r"(?![\w@.])"
# This list never grows: in a condition on messages, the call of any other function is a word to search for.
_FORMULA_IN_CONDITION = r"(?=(?:seconds|bytes|abs|floor|ceil|round)\([^()|]+\)\s*[!=<>]|[\w.]+[*+%][\w.]+[<>]=?[0-9])"
_DURATION = re.compile(r"(?:[0-9.]+[^\W\d]+)+(?![\w@.])")  # what may be one; it has no blanks
_PER_SECOND = {Unit.SECONDS: 1, Unit.MILLISECONDS: 1_000}
_MATH_EXAMPLE = "| math 100 * errors / n as percent"
_WHERE_EXAMPLE = "| where n>100 host=web-*"


class _Duration(NamedTuple):
    """A duration in a formula, and where it was typed, until the operand beside it tells its unit."""

    seconds: float
    start: int


class StageParser(ConditionParser, ABC):
    """What `Stage.parse` can use, besides `take`, `quoted` and `fail`. Each method raises QueryError for a mistake.

    Attributes:
        schema: after the stages so far.
        last_stage: the one that was added last.
        has_table_stage: a stage so far needs all rows.
        formats: those of the server. Without them, only built-in formats can run, and any other name is accepted.
        example: that of the stage being parsed, for errors.
        has_step: the question has a step of time.
        own_step: the step that the query names with `bin(…)`, or 0. It replaces that of the question.
        repeats_for_steps: the question has a step, and the query does not name `@time`. Each `stats` then groups by it.
            Another stage spans all steps, as `limit` does, unless it groups by `schema.step_column`, as `total` does.
    """

    def __init__(self, query: str, *, has_topics: bool, has_step: bool, formats: FormatCatalog | None = None) -> None:
        super().__init__(query, has_topics=has_topics)
        self.schema = Schema()
        self.last_stage: Stage | None = None
        self.has_table_stage = False
        self.formats = formats
        self.example = ""
        self.has_step = has_step
        self.own_step: StepLength = 0
        self.repeats_for_steps = has_step
        self._factors = 0
        self._depth = 0

    @abstractmethod
    def add(self, stage: Stage) -> None:
        """Append a stage to the pipeline."""

    @abstractmethod
    def intermediate(self, formula: Formula, start: int) -> str:
        """Append a stage that computes the formula typed since `start`. Returns the name of its result."""

    @abstractmethod
    def condition(self) -> Condition:
        """Consume a condition, up to the next `|` or to a closing parenthesis."""

    @abstractmethod
    def optional_filter(self) -> None:
        """If the stage has not ended, consume a condition, and append it as a stage."""

    def keyword(self, word: str) -> bool:
        """Consume a word in any case, with the blanks around it, if it is next."""
        self.expect(word)
        return bool(self.take(rf"\s*(?i:{word})(?![\w@.-])\s*"))

    def expect(self, word: str) -> None:
        """Tell completion that a word may stand here. Only a stage that consumes it with `take` needs to call this."""

    def aggregate_name(self) -> str:
        """Consume what may be the name of an aggregate. Returns it in lower case."""
        typed = self.take(r"[\w.]+")
        return typed[0].lower() if typed else ""

    def close_parenthesis(self) -> None:
        if not self.take(r"\s*\)"):
            self.fail("expected a closing parenthesis", self.example)

    def listed(self, item: Callable[[], T]) -> tuple[T, ...]:
        """Consume one or more items with commas between them."""
        items = [item()]
        while self.take(r"\s*,\s*"):
            items.append(item())
        return tuple(items)

    def bracketed(self, item: Callable[[], T]) -> tuple[T, ...]:
        """Consume a list that may stand in parentheses."""
        is_open = self.take(r"\(\s*")
        items = self.listed(item)
        if is_open:
            self.close_parenthesis()
        return items

    def typed_since(self, start: int) -> str:
        """The text from a position to here, as a name."""
        return composed(" ".join(self._query[start : self.position].split()))[:NAME_CHARACTERS]

    def need_step(self, what: str, start: int) -> None:
        """Fail unless the question has a step of time."""
        if not (self.has_step or self.own_step):
            self.fail(f"{what} needs a step", "by bin(1m), step=1m, or --step 1m on the command line", start)

    def subject(self) -> Subject:
        """Consume a name that is read: a column, or on messages a field, `msg`, `level`, `@host` and the like."""
        return self._subject(_NAME)

    def new_name(self) -> str:
        """Consume a name that is written."""
        self.take(r"\s*")
        start = self.position
        name = self._name(_NAME)
        self.check_writable(name, start)
        return name

    def unused_name(self, wanted: str) -> str:
        """A name for an intermediate result. Caveats show it, so it is the wanted one unless a column has that."""
        is_usable = wanted not in self.schema.shown and len(wanted) <= NAME_CHARACTERS
        return wanted if is_usable else f"{wanted[: NAME_CHARACTERS - 10]} at {self.position}"

    def check_writable(self, name: str, start: int) -> None:
        """Fail for a name that stands for a part of a message which stages cannot change."""
        if not self.schema.is_grouped and (name in RESERVED or name.startswith("@")):
            self.fail(f"before stats, a result cannot be called {name}", self.example, start)

    def alias(self, start: int, default: str = "") -> str:
        """Consume `as NAME` if that is next. Without it, the name is `default`, or what was typed since `start`."""
        typed = self.typed_since(start)
        return self._name(_NAME) if self.keyword("as") else default or typed

    def value(self) -> Value:
        """Consume a name, or a function of names."""
        self.take(r"\s*")
        start = self.position
        formula = self._operand_of_formula(_NAME)
        return formula if isinstance(formula, Value) else Value(self.intermediate(formula, start))

    def subject_or_call(self) -> Subject:
        """Like `value`, for a stage that needs a name. The result of a function gets one."""
        self.take(r"\s*")
        start = self.position
        value = self.value()
        return self.intermediate(value, start) if value.function or value.source == NOW else value.source

    def named_value(self) -> Dimension:
        """Consume a value and its alias."""
        start = self.position
        value = self.value()
        is_quoted = self._query[start] == '"'
        return Dimension(self.alias(start, str(value.source) if is_quoted else ""), value)

    def formula(self) -> Formula:
        """Consume a formula. If it is only a duration, that is in milliseconds."""
        formula = self._sum()
        return Milliseconds(formula.seconds * 1_000) if isinstance(formula, _Duration) else formula

    def _sum(self) -> Formula | _Duration:
        """Parse products that are joined by `+` and `-`. The result may be a duration that has no unit yet."""
        self._depth += 1
        formula = self._product()
        while operator := self.take(r"\s*([-+])"):
            formula = self._operation(operator[1], formula, self._product())
        self._depth -= 1
        return formula

    def _product(self) -> Formula | _Duration:
        formula = self._factor()
        while operator := self.take(r"\s*([*/%])"):
            formula = self._operation(operator[1], formula, self._factor())
        return formula

    def _operation(self, operator: str, left: Formula | _Duration, right: Formula | _Duration) -> Formula | _Duration:
        """Build the formula `left OPERATOR right`, resolving any duration among its operands.

        A sum of two durations, or a duration times a number, is computed at once and stays a duration. Otherwise a
        duration takes the unit of the other operand, so `@time - 1s` and `seconds(dur) - 1s` are both right.
        """
        match left, operator, right:
            case _Duration(first, start), "+" | "-", _Duration(second):
                return _Duration(first + second if operator == "+" else first - second, start)
            case (_Duration(seconds, start), "*", Constant(factor)) | (
                Constant(factor),
                "*",
                _Duration(seconds, start),
            ):
                return _Duration(seconds * factor, start)
        return Arithmetic(operator, (self._in_unit_beside(left, right), self._in_unit_beside(right, left)))

    def _in_unit_beside(self, operand: Formula | _Duration, other: Formula | _Duration) -> Formula:
        """Convert a duration to a constant in the unit of the `other` operand. Any other operand is unchanged.

        Raises QueryError if the other operand is in neither seconds nor milliseconds.
        """
        if not isinstance(operand, _Duration):
            return operand
        unit = Unit.SECONDS if isinstance(other, _Duration) else expressions.type_of(other, self.schema).unit
        if unit not in _PER_SECOND or not math.isfinite(operand.seconds * 1_000):
            reason = "a duration needs a time or seconds(…) beside it, because a plain number in a formula has no unit"
            self.fail(reason, "| math (now() - @time) / 1h as hours, seconds(dur) / 1ms as ms", operand.start)
        return Constant(round(operand.seconds * _PER_SECOND[unit], 9))

    def _factor(self) -> Formula | _Duration:
        """Consume one operand of a product: a number, a duration, a negation, parentheses, a call or a name."""
        self.take(r"\s*")
        self._count_factor()
        if number := self.take(NUMBER + _NAME_END):
            if not math.isfinite(float(number[0])):
                self.fail("this number is too large", _MATH_EXAMPLE, number.start())
            return Constant(float(number[0]))
        if duration := self._duration():
            return duration
        if self.take("-"):
            return self._negated_factor()
        if self.take(r"\("):
            formula = self._sum()
            self.close_parenthesis()
            return formula
        if self.schema.is_open and self.take(r"(?=[0-9])"):
            self.fail("expected a number, or a duration such as 1h30m", "| math bytes(size) / 1024 as kib")
        # In a formula, `abs(x)` is computed anew even if a column has that name.
        function = self._function_name(lambda function: Input.NUMBER in function.inputs)
        return self._call(function) if function else self._operand_of_formula(_NAME_IN_FORMULA)

    def _negated_factor(self) -> Formula | _Duration:
        """Consume the operand after a minus sign, and return its negative."""
        self._depth += 1  # `---x` recurses as parentheses do, so it counts towards the limit on nesting.
        operand = self._factor()
        self._depth -= 1
        if isinstance(operand, _Duration):
            return operand._replace(seconds=-operand.seconds)
        return Arithmetic("-", (Constant(0.0), operand))

    def _duration(self) -> _Duration | None:
        """Consume a duration, if one starts here and is not the name of a column."""
        typed = _DURATION.match(self._query, self.position)
        if not typed or typed[0] in self.schema.columns or (nanoseconds := durations.typed_ns(typed[0])) is None:
            return None
        self.position = typed.end()
        return _Duration(nanoseconds / 1e9, typed.start())

    def _count_factor(self) -> None:
        self._factors += 1
        if self._depth > DEPTH + 1 or self._factors > TERMS:
            self.fail(f"formulas have at most {TERMS} operands together, and nest at most {DEPTH} deep", _MATH_EXAMPLE)

    def _operand_of_formula(self, name_pattern: str) -> Formula:
        """Parse a name or a function call. An existing column such as `seconds(dur)` wins over a new call."""
        if name := self._computed_column():
            return Value(name)
        if function := self._function_name():
            return self._call(function)
        start = self.position
        subject = self._subject(name_pattern)
        if self.schema.is_open and self.take(r"\("):
            known = ", ".join(function.name for function in functions.scalars().values() if function.usage)
            self.fail(f"there is no function {subject} here; the functions of values are {known}", self.example, start)
        return Value(subject)

    def _function_name(self, is_wanted: Callable[[ScalarFunction], bool] = bool) -> ScalarFunction | None:
        """Consume the name of a function with its opening parenthesis, if one starts here."""
        for function in functions.scalars().values():
            if function.usage and is_wanted(function) and self.take(rf"{re.escape(function.name)}\s*\(\s*"):
                return function
        return None

    def _call(self, function: ScalarFunction) -> Formula:
        """Parse the arguments and the closing parenthesis of a call, after its name and opening parenthesis."""
        if isinstance(function, FunctionWithSyntax):
            formula = function.parse(self)
        else:
            formula = _call_of(function, self._arguments(function))
        if not self.take(r"\s*\)"):
            self.fail(f"expected a closing parenthesis, as in {function.usage}", function.example)
        return formula

    def _arguments(self, function: ScalarFunction) -> tuple[Formula, ...]:
        """Parse the arguments of a call, each as the number or text that the function takes there."""
        arguments: list[Formula] = []
        for expected in function.inputs:
            if arguments and not self.take(r"\s*,\s*"):
                self.fail(f"expected a comma, as in {function.usage}", function.example)
            if expected is Input.NUMBER:
                arguments.append(self.formula())
            else:
                arguments.append(self._text_argument(function))
        return tuple(arguments)

    def _text_argument(self, function: ScalarFunction) -> Formula:
        """Parse an argument that must be a text: a name, or a call that gives a text. A number is an error."""
        start = self.position
        self._depth += 1

        # Here `_count_factor` only serves to raise the error for too deep nesting.
        if self._depth > DEPTH + 1:
            self._count_factor()
        argument = self._operand_of_formula(_NAME)
        self._depth -= 1
        if expressions.type_of(argument, self.schema).kind is not Kind.TEXT:
            reason = f"{self.typed_since(start)} is a number already, and {function.name} reads a text"
            self.fail(f"{reason}; times are in milliseconds", "| math ms / 1000 as s", start)
        return argument

    def _name(self, pattern: str) -> str:
        """Parse a name that matches `pattern` or is in quotes, and return it in Unicode normal form C."""
        self.take(r"\s*")
        start = self.position
        bare = self.take(pattern)
        name = composed(bare[0] if bare else self.quoted() or "")
        if not name:
            self.fail("expected a name", self.example, start)
        if len(name) > NAME_CHARACTERS:
            self.fail(f"a name has at most {NAME_CHARACTERS} characters", self.example, start)
        return name

    def _subject(self, pattern: str) -> Subject:
        """Parse a name to read. In a table it must be a column; on messages it is a field, or `msg` or `level`."""
        self.take(r"\s*")
        if name := self._computed_column():
            return name
        if not self.schema.is_open:
            return self._column(pattern)
        start = self.position
        name = self._name(pattern)
        if name in self.schema.columns:
            return name
        return RESERVED.get(self._query[start : self.position], name)

    def _column(self, pattern: str) -> str:
        """Consume the name of a column, and return its full name. Raises QueryError if there is no such column.

        A short name is enough if it is unambiguous: `count` stands for `count(…)`, and `host` for `@host`.
        """
        start = self.position
        columns = self.schema.shown
        name = self._name(pattern)
        if name in columns:
            return name

        # A name with arguments was meant exactly. They are consumed so that the error can quote them.
        arguments = self.take(r"\([^|]*?\)")
        candidates = [column for column in columns if column.startswith(f"{name}(") or column == f"@{name}"]
        if arguments or len(candidates) != 1:
            typed = self._query[start : self.position]
            self.fail(f"there is no column {typed}; the columns here are {', '.join(columns)}", self.example, start)
        return candidates[0]

    def _computed_column(self) -> str:
        """Consume the name of an existing column that looks like a call, such as `sum(size)`, or return ""."""
        names = (name for name in self.schema.shown if name.endswith(")") and name[0] != "(")
        name = max((name for name in names if self._query.startswith(name, self.position)), key=len, default="")
        self.position += len(name)
        return name

    def _check_term_on_messages(self) -> None:
        """Refuse a term that would not do what it seems to: a test of `@time`, or a comparison of a formula."""
        if self.take(f"(?={TIME}[=!<>])"):
            self.fail("messages are selected by time with from and to", "from=1h, or --from 1h")
        if self.take(_FORMULA_IN_CONDITION):
            reason = "a condition compares a name, not a formula; to search for this text, quote it"
            self.fail(reason, "dur>1s size>10MB, or | math price * items as cost | where cost>100")

    def _is_at_formula(self) -> bool:
        """Check whether the `(` that comes next begins a formula, as in `(a + b) > 2`, and not a group of conditions.

        A condition on columns always has a comparison, so parentheses without one hold a formula. It consumes nothing.
        """
        if self.schema.is_open or not self.take(r"(?=\()"):
            return False
        depth = 0
        for character in re.sub(r'"(?:\\.|[^"\\])*"', "", self._query[self.position :]):
            depth += {"(": 1, ")": -1}.get(character, 0)
            if depth == 0 or character in "=~<>":
                break
        return depth == 0

    def _term(self) -> Condition:
        """Parse one term. On a table, it tests a column, or else compares two formulas."""
        if self.schema.is_open:
            return super()._term()
        if self.take(r"(?=(?:and|or|not|&&)\s+[^\s=!<>~])"):
            self.fail("the operators are AND, OR and NOT, in capitals", "| where n>100 OR errors>0")
        start = self.position
        try:
            return self._term_on_column()
        except QueryError as error:
            self.position = start
            return self._comparison_of_formulas(error)

    def _comparison_of_formulas(self, mistake: QueryError) -> Condition:
        """Parse a comparison of formulas, such as `now() - last > 1h`, after it has failed to parse as a plain term.

        `mistake` is the error of that attempt. It is raised if the text is not such a comparison either.
        """
        start = self.position
        left = self.formula()
        operator = self.take(r"\s*(!=|!~|<=|>=|==|[=~<>])\s*")
        if not operator:
            raise mistake
        follows_minus = self._query.endswith("-", 0, start)  # That minus has already been read as NOT.
        if follows_minus and isinstance(left, Arithmetic):
            reason = "a minus here would negate the whole comparison; write NOT for that, or else subtract from 0"
            self.fail(reason, "| where 0 - (a + b) < -2", start - 1)
        relation = operator[1].replace("==", "=")
        if expressions.gives_text(left):
            return self._parse_column_test(self.intermediate(left, start), relation)

        # If the left side is only the name of a column, the mistake of the plain term is the better message.
        is_name = isinstance(left, Value) and not left.function and left.source != NOW
        is_column = is_name and self._query[start] != "("
        try:
            right = self._sum()
        except QueryError as error:
            raise (mistake if is_column else error) from None

        # `~` and `!~` match text, so they cannot compare numeric formulas. And a column with a constant is a plain
        # term, which has already failed to parse.
        is_text_match = relation in ("~", "!~")
        if is_text_match or (is_column and isinstance(right, Constant | _Duration)):
            raise mistake

        return self._compare_difference(left, relation, right, start)

    def _compare_difference(self, left: Formula, relation: str, right: Formula | _Duration, start: int) -> Condition:
        """Build the condition that compares two formulas, by turning `a > b` into `a - b > 0`.

        A condition can compare a column only with a constant, so this adds a hidden stage that computes the difference.
        `start` is the position of the comparison in the query.
        """
        difference = cast("Formula", self._operation("-", left, right))
        if expressions.mixes_units(difference, self.schema):
            self.fail("this compares seconds with milliseconds", "| where now() - last > 1000 * slowest", start)
        difference_column = self.intermediate(difference, start)
        if relation == "!=":
            return Not(_comparison(difference_column, "=", "0"))
        return _comparison(difference_column, relation, "0")

    def _term_on_column(self) -> Condition:
        """Parse a term of the form `COLUMN OPERATOR VALUE` on a table."""
        column = str(self.subject())
        operator = self.take(r"\s*(!=|!~|<=|>=|==|[=~<>])\s*")
        if not operator:
            self.fail(f"expected =, !=, ~, <, <=, > or >= after {column}; use math to compute", _WHERE_EXAMPLE)
        return self._parse_column_test(column, operator[1].replace("==", "="))

    def _parse_shape_test(self, name: str, operator: str) -> Condition:
        """Parse the value after `@shape(NAME)` and its operator. If the table has such a column, test that column."""
        column = f"@shape({name})"
        if column in self.schema.columns:
            return self._parse_column_test(column, operator)
        return super()._parse_shape_test(name, operator)

    def _parse_column_test(self, column: str, operator: str) -> Condition:
        """Parse the value in a test of a column, such as the 100 of `n>100`, and return the condition."""
        # The value is missing if another operator, a space, a `|`, a `)` or the end of the query comes next.
        if self.take(r"(?=[=~<>|)\s]|\Z)"):
            self.fail(f"expected a value after {operator}", _WHERE_EXAMPLE)
        relation = operator.removeprefix("!")
        column_type = self.schema.columns[column]
        # A column of log levels is parsed like `level`, so that `>=warn` works. The result is then applied to the
        # column.
        if column_type.kind is Kind.TEXT and column_type.unit is Unit.LEVEL:
            condition = _with_subject(column, self._condition(Builtin.LEVEL, relation))
        else:
            condition = self._condition(column, relation)
        return Not(condition) if operator.startswith("!") else condition

    def _single_condition(self, subject: Subject, relation: str) -> Condition:
        """Parse one value after an operator. A column of numbers or times is compared by value, not as text."""
        column = self.schema.columns.get(subject) if isinstance(subject, str) else None
        if column is None or column.kind is Kind.TEXT:
            return super()._single_condition(subject, relation)

        # `name=*` asks whether the value exists, whatever its type.
        if relation == "=" and self.take(r"(?=\*(?![^\s)|]))"):
            return super()._single_condition(subject, relation)
        return self._parse_numeric_test(str(subject), relation)

    def _parse_numeric_test(self, column: str, relation: Any) -> Condition:
        """Parse the value that a column of numbers or times is compared with, and return the condition.

        A time such as `2026-11-24T08:00:00Z`, or a quantity such as `250ms`, is converted to the column's unit.
        """
        start = self.position
        text = self.quoted() or self._word()
        if relation == "~":
            self.fail(f"{column} is not text, so it needs =, !=, <, <=, > or >=", _WHERE_EXAMPLE, start)
        is_plain_number = re.fullmatch(NUMBER, text)
        if text in self.schema.columns and not is_plain_number:
            self.fail("to compare two fields, compute their difference", "| math a - b as d | where d>0", start)

        if self.schema.columns[column].kind is Kind.TIME:
            try:
                number = str(times.ns_of_text(text) / 1_000_000)  # A column of times holds milliseconds.
            except (ValueError, OverflowError):
                self.fail("expected a time with its offset from UTC", "| where @time>=2026-11-24T08:00:00Z", start)
        elif is_plain_number:
            number = text
        else:
            number = self._in_unit_of(column, text, start)
        return _comparison(column, relation, number)

    def _in_unit_of(self, column: str, text: str, start: int) -> str:
        """Convert a quantity such as `250ms` or `10MB` to a number in the unit of a column, and return it as text."""
        unit = self.schema.columns[column].unit
        number = number_and_unit_parsing.size(text) if unit is Unit.BYTES else None
        if unit in _PER_SECOND and (seconds := number_and_unit_parsing.seconds(text)) is not None:
            number = round(seconds * _PER_SECOND[unit], 9)
        if number is None or not math.isfinite(number):
            reason = f"expected a plain number for {column}; a unit needs a column of seconds(), bytes() or times"
            self.fail(reason, "| stats count() as n, p99(seconds(dur)) as slow | where n>100 slow>250ms", start)
        return repr(number)


class FunctionWithSyntax(ScalarFunction):
    """A function of formulas that parses its own arguments, and may stand for another formula."""

    def parse(self, parser: StageParser) -> Formula:
        """Consume what is between the parentheses."""
        raise NotImplementedError


def _call_of(function: ScalarFunction, arguments: tuple[Formula, ...]) -> Formula:
    """A function of one name is a Value, which `stats` can take without an intermediate column."""
    match arguments:
        case (Value(source, ""),) if function.inputs == (Input.TEXT,):
            return Value(source, function.name)
    return Arithmetic(function.name, arguments)


def _comparison(column: str, relation: Any, number: str) -> Condition:
    if relation == "=":
        return And((Compare(column, ">=", number), Compare(column, "<=", number)))
    return Compare(column, relation, number)


def _with_subject(column: str, condition: Condition) -> Condition:
    """Return a copy of a condition in which every term tests `column`, instead of what it tested before."""
    match condition:
        case And(operands) | Or(operands):
            return type(condition)(tuple(_with_subject(column, operand) for operand in operands))
        case Not(operand):
            return Not(_with_subject(column, operand))
    return replace(condition, subject=column)
