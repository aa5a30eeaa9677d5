"""Parses what stands inside the stages of a table query: names, values, formulas, and conditions on columns.

    value   = name | ("seconds" | "bytes") "(" name ")"
    formula = product (("+" | "-") product)*
    product = factor (("*" | "/" | "%") factor)*
    factor  = "-" factor | number | "(" formula ")" | ("abs" | "floor" | "ceil" | "round") "(" formula ")" | value

After `stats`, all names are known, so a column such as `sum(size)` needs no quotes, and a wrong name is an error.
"""

import math
import re
from typing import Any, cast

from msgspec.structs import replace

from common import times
from common.query import dimensions, quantities
from common.query.parser import DEPTH, TERMS, QueryParser
from common.query.stages import Stage
from common.query.table.plan import NAME_CHARACTERS, TIME, Arithmetic, Constant, Formula, Kind, Schema, Value
from common.query.text import composed
from common.query.tree import NUMBER, And, Builtin, Compare, Condition, Not, Or, Subject

NAME_END = r"(?![\w@.])"
RESERVED: dict[str, Subject] = {"msg": Builtin.TEXT, "level": dimensions.LEVEL}  # in quotes, these are fields
MATH_EXAMPLE = "| math 100 * errors / n as percent"

_LETTER = r"(?:[0-9A-Za-z_@]|[^\s\x00-\x7f])"
_NAME = rf'@shape\([^"()]+\)|{_LETTER}(?:[./-]*{_LETTER})*'
_NAME_IN_FORMULA = rf"{_LETTER}(?:\.*{_LETTER})*"
_FORMULA_IN_CONDITION = r"(?=(?:seconds|bytes|abs|floor|ceil|round)\([^()|]+\)\s*[!=<>]|[\w.]+[*+%][\w.]+[<>]=?[0-9])"
_UNIT_READERS = {"seconds": quantities.seconds, "bytes": quantities.size}
_WHERE_EXAMPLE = "| where n>100 host=web-*"


class ExpressionParser(QueryParser):
    """The base of the parser of tables, which keeps `_schema`, `_meanings` and `_extractions` up to date."""

    def __init__(self, query: str, *, has_topics: bool) -> None:
        super().__init__(query, has_topics=has_topics)
        self._schema = Schema()
        self._meanings: dict[str, str] = {}  # LEVEL or a unit, for the columns that are known to hold that
        self._extractions: list[Stage] = []
        self._factors = 0

    def _keyword(self, word: str) -> bool:
        """Consume a word in any case, with the blanks around it."""
        return bool(self._take(rf"\s*(?i:{word})(?![\w@.-])\s*"))

    def _close(self, example: str) -> None:
        if not self._take(r"\s*\)"):
            self._fail("expected a closing parenthesis", example)

    def _name(self, example: str, pattern: str = _NAME) -> str:
        self._take(r"\s*")
        start = self._position
        name = composed(bare[0] if (bare := self._take(pattern)) else self._quoted() or "")
        if not 0 < len(name) <= NAME_CHARACTERS:
            self._fail(
                f"a name has at most {NAME_CHARACTERS} characters" if name else "expected a name", example, start
            )
        return name

    def _column(self, example: str, pattern: str = _NAME) -> str:
        """Consume the name of a column. `count` also stands for the only column that is called `count(…)`."""
        self._take(r"\s*")
        start, columns = self._position, self._schema.columns
        if name := self._computed_column():
            return name
        if (name := self._name(example, pattern)) in columns:
            return name
        arguments = self._take(r"\([^|]*?\)")
        meant = [column for column in columns if column.startswith(f"{name}(") or column == f"@{name}"]
        if arguments or len(meant) != 1:
            typed = self._query[start : self._position]
            self._fail(f"there is no column {typed}; the columns here are {', '.join(columns)}", example, start)
        return meant[0]

    def _computed_column(self) -> str:
        """Consume a default name, such as `sum(size)`, if one starts here."""
        names = (name for name in self._schema.columns if name.endswith(")") and name[0] != "(")
        name = max((name for name in names if self._query.startswith(name, self._position)), key=len, default="")
        self._position += len(name)
        return name

    def _value(self, example: str, pattern: str = _NAME) -> Value:
        self._take(r"\s*")
        if name := self._computed_column():
            return Value(name)
        unit: Any = self._take(r"(seconds|bytes)\s*\(\s*")
        start, pattern = self._position, _NAME if unit else pattern
        source: Subject
        if self._schema.is_grouped:
            source = self._column(example, pattern)
        else:
            source = self._name(example, pattern)
            if self._take(r"\("):
                self._fail(f"expected a field, seconds(FIELD) or bytes(FIELD), not {source}(…)", example, start)
            if not any(source in stage.names for stage in self._extractions):
                source = RESERVED.get(self._query[start : self._position], source)
        if not unit:
            return Value(source)
        self._close("| stats p99(seconds(dur)), sum(bytes(size))")
        if self._schema.kind_of(Value(source)) is not Kind.TEXT:
            self._fail(f"{source} is a number already; times are in milliseconds", "| math ms / 1000 as s", start)
        return Value(source, unit[1])

    def _formula(self, depth: int = 0) -> Formula:
        formula = self._product(depth)
        while operator := self._take(r"\s*([-+])"):
            formula = Arithmetic(cast("Any", operator[1]), (formula, self._product(depth)))
        return formula

    def _product(self, depth: int) -> Formula:
        formula = self._factor(depth)
        while operator := self._take(r"\s*([*/%])"):
            formula = Arithmetic(cast("Any", operator[1]), (formula, self._factor(depth)))
        return formula

    def _factor(self, depth: int) -> Formula:
        self._take(r"\s*")
        self._factors += 1
        if depth > DEPTH or self._factors > TERMS:
            self._fail(f"formulas have at most {TERMS} operands together, and nest at most {DEPTH} deep", MATH_EXAMPLE)
        if number := self._take(NUMBER + NAME_END):
            if not math.isfinite(float(number[0])):
                self._fail("this number is too large", MATH_EXAMPLE, number.start())
            return Constant(float(number[0]))
        if self._take("-"):
            return Arithmetic("-", (Constant(0.0), self._factor(depth + 1)))
        call: Any = self._take(r"(abs|floor|ceil|round)?\s*\(")
        if not call:
            if not self._schema.is_grouped and self._take(r"(?=[0-9])"):
                self._fail("a number in a formula has no unit", "| math seconds(dur) * 1000 as ms")
            return self._value(MATH_EXAMPLE, _NAME_IN_FORMULA)
        formula = self._formula(depth + 1)
        if call[1] == "round" and (decimals := self._take(r"\s*,\s*([0-9])")):
            scale = Constant(10.0 ** int(decimals[1]))
            formula = Arithmetic("/", (Arithmetic("round", (Arithmetic("*", (formula, scale)),)), scale))
        elif call[1]:
            formula = Arithmetic(call[1], (formula,))
        self._close("| math round(100 * errors / n, 1) as percent")
        return formula

    def _term(self) -> Condition:
        if not self._schema.is_grouped:
            if self._take(f"(?={TIME}[=!<>])"):
                self._fail("messages are selected by time with from and to", "from=1h, or --from 1h")
            if self._take(_FORMULA_IN_CONDITION):
                reason = "a condition compares a name, not a formula; to search for this text, quote it"
                self._fail(reason, "dur>1s size>10MB, or | math price * items as cost | where cost>100")
            return super()._term()
        if self._take(r"(?=(?:and|or|not|&&)\s+[^\s=!<>~])"):
            self._fail("the operators are AND, OR and NOT, in capitals", "| where n>100 OR errors>0")
        column = self._column(_WHERE_EXAMPLE)
        if not (operator := self._take(r"\s*(!=|!~|<=|>=|==|[=~<>])\s*")):
            self._fail(f"expected =, !=, ~, <, <=, > or >= after {column}; use math to compute", _WHERE_EXAMPLE)
        return self._test(column, operator[1].replace("==", "="))

    def _shape(self, name: str, operator: str) -> Condition:
        if (column := f"@shape({name})") in self._schema.columns:
            return self._test(column, operator)
        return super()._shape(name, operator)

    def _test(self, column: str, operator: str) -> Condition:
        """The condition on a column, with the value that starts here."""
        if self._take(r"(?=[=~<>|)\s]|\Z)"):
            self._fail(f"expected a value after {operator}", _WHERE_EXAMPLE)
        relation, kind = operator.removeprefix("!"), self._schema.columns[column]
        if kind is Kind.TEXT and self._meanings.get(column) == dimensions.LEVEL:
            condition = _about(column, self._condition(Builtin.LEVEL, relation))
        else:
            condition = self._condition(column, relation)
        return Not(condition) if operator.startswith("!") else condition

    def _condition(self, subject: Subject, relation: str) -> Condition:
        """A computed number is compared by its value, both before and after `stats`."""
        is_text = self._schema.kind_of(Value(subject)) is Kind.TEXT
        if is_text or (relation == "=" and self._take(r"(?=\*(?![^\s)|]))")):
            return super()._condition(subject, relation)
        return self._numeric_test(str(subject), relation)

    def _numeric_test(self, column: str, relation: Any) -> Condition:
        start, text = self._position, self._quoted() or self._word()
        if relation == "~":
            self._fail(f"{column} is no text, so it needs =, !=, <, <=, > or >=", _WHERE_EXAMPLE, start)
        if text in self._schema.columns and not re.fullmatch(NUMBER, text):
            self._fail("to compare two columns, compute their difference", "| math a - b as d | where d>0", start)
        if self._schema.columns[column] is Kind.TIME:
            try:
                text = str(times.ns_of_text(text) / 1_000_000)
            except (ValueError, OverflowError):
                self._fail("expected a time with its offset from UTC", "| where @time>=2026-11-24T08:00:00Z", start)
        elif not re.fullmatch(NUMBER, text):
            text = self._in_unit_of(column, text, start)
        if relation == "=":
            return And((Compare(column, ">=", text), Compare(column, "<=", text)))
        return Compare(column, relation, text)

    def _in_unit_of(self, column: str, text: str, start: int) -> str:
        """A quantity such as `250ms` as a number in the unit of a column."""
        read = _UNIT_READERS.get(self._meanings.get(column, ""))
        if not read or (number := read(text)) is None or not math.isfinite(number):
            reason = f"expected a plain number for {column}; a unit needs a column of seconds() or bytes()"
            self._fail(reason, "| stats count() as n, p99(seconds(dur)) as slow | where n>100 slow>250ms", start)
        return repr(number)


def _about(column: str, condition: Condition) -> Condition:
    """The same condition with a column as the subject of its terms."""
    match condition:
        case And(operands) | Or(operands):
            return type(condition)(tuple(_about(column, operand) for operand in operands))
        case Not(operand):
            return Not(_about(column, operand))
    return replace(condition, subject=column)
