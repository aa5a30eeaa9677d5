"""Parses search conditions, such as `timeout OR status>=500`, by recursive descent.

    any     = all ("OR" all)*
    all     = operand ("AND"? operand)*
    operand = ("NOT" | "-") operand | "(" any ")" | name operator values | phrase | word
    values  = value | "(" value ("," value)* ")"

There is no separate lexer, because what ends a word depends on its context, so that pasted URLs and calls stay words.
The result is a tree of `conditions.condition_tree`, whose leaves are *terms*. The *subject* of a term is the field or
built-in value that it tests. docs/reference/queries.md describes the language for users.
"""

import json
import math
import re
from typing import Any, NoReturn

from common.errors import QueryError
from common.query.conditions import array_element_terms, numeric_search_terms
from common.query.conditions.condition_tree import (
    ERROR_SUBJECTS,
    EVERYTHING,
    NUMBER,
    RELATIONS,
    And,
    Builtin,
    Compare,
    CompareQuantity,
    Condition,
    Contains,
    Equals,
    HasShape,
    Not,
    Or,
    Pattern,
    Regex,
    Subject,
    Wildcard,
    WildWord,
)
from common.query.error_tracking import wildcard_matching as kind_terms
from common.query.grouping.group_by_dimensions import (
    CALLER,
    ERROR_NAME,
    EXCEPTION_PARTS,
    RECORD_KIND,
    RECORD_VALUE_NAME,
    RECORD_VALUES,
    REMOTE_HOST,
    TOPIC,
)
from common.query.grouping.group_by_dimensions import LEVEL as LEVEL_NAME
from common.query.levels import log_levels
from common.query.records import service_and_host
from common.query.values import masking_for_patterns, number_and_unit_parsing
from common.query.values.text_normalisation import composed, folded

QUERY_CHARACTERS = 4_000
PATTERN_CHARACTERS = 1_000
TERMS = 100
DEPTH = 20  # of parentheses and negations

# In quotes, these are names of fields like any other.
_BUILTINS = {"msg": Builtin.TEXT, "level": Builtin.LEVEL, **service_and_host.FROM_FIELDS, **ERROR_SUBJECTS}
_OPERATOR = "==|!=|!~|<=|>=|[=~<>]"
LETTER = r"(?:[0-9A-Za-z_@]|[^\s\x00-\x7f])"
KEYWORD_END = r'(?![^\s()"])'
_WORD_END = r"(?![^\s)])"
_BOUND_END = r"(?![^\s)|])"  # A stage may be attached, as in `took >5|stats count()`.
# After a space, these are operators, as in `status >= 500` and `dur >1s`. But `<html>`, `~/.ssh` and `=>` are words.
_LOOSE_OPERATOR = (
    rf"(?:{_OPERATOR})(?:{_WORD_END}|(?:{NUMBER}){_BOUND_END})|[<>](?:[0-9.]+[a-zA-Zµ]+)+{_BOUND_END}"
    r'|(?:[=!<>]?=|!~)[\w"/*(@.^-]|~["^]'
)
# These are operators only after a name, as in `msg ~timeout` and `level >warn`.
_SPACE_BEFORE_OPERATOR = rf"(?:\s+(?={_LOOSE_OPERATOR}|~[a-zA-Z(])|(?<=level)\s+(?=[<>][a-zA-Z]+{_BOUND_END}))"
_NAME = rf"{LETTER}(?:[./-]*{LETTER})*+(?={_OPERATOR}|{_SPACE_BEFORE_OPERATOR})"
# No log has a text such as `@record(user)`, so whatever resembles an operator after it is one, even Lucene's colon.
_OPERATOR_OF_DERIVED = rf"\s*(?:{_OPERATOR}|:(?:{_OPERATOR})?)"
_DERIVED_NAME = rf"(?:{ERROR_NAME}|{RECORD_VALUE_NAME})(?={_OPERATOR_OF_DERIVED})"
_UNKNOWN_DERIVED_NAME = rf"(?!{_DERIVED_NAME})(?i:@(error|record))\([^()]*\){_OPERATOR_OF_DERIVED}"
_SPACE_BEFORE_VALUE = rf"\s+(?![\s|]|(?:AND|OR|NOT){KEYWORD_END})"  # Before a `|` or a keyword, the value is missing.
_LIST_EXAMPLE = 'host=("web 1", db)'
_ESCAPES = re.compile(r'(?:\\["\\nrt]|\\u[0-9a-fA-F]{4})+')  # any other backslash stands for itself


class ConditionParser:
    """Parses conditions, and has the methods that consume text. Each raises QueryError for a mistake.

    `@topic` is the topic of a message if the cluster `has_topics`. Otherwise it is a field.

    Attributes:
        position: of the next character.
    """

    def __init__(self, query: str, *, has_topics: bool) -> None:
        self.position = 0
        self._query = query
        self._builtins = _BUILTINS | ({TOPIC: Builtin.TOPIC} if has_topics else {})
        self._terms = 0
        self._is_in_list = False  # then a comma ends a word
        self._pipe = r"\|"  # what ends a filter

    @property
    def _word_end(self) -> str:
        """The regular expression for what may follow a value."""
        return rf"{_WORD_END}|(?={self._pipe})"

    def _parse_or(self, depth: int) -> Condition:
        """Parse one or more conditions that are joined by OR.

        `depth` counts the enclosing parentheses and negations.
        """
        operands = [self._parse_and(depth)]
        while self.take(f"OR{KEYWORD_END}"):
            operands.append(self._parse_and(depth))
        return Or(tuple(operands)) if len(operands) > 1 else operands[0]

    def _parse_and(self, depth: int) -> Condition:
        """Parse one or more operands that are joined by AND or by spaces, up to an OR, a `)`, a `|` or the end."""
        operands = [self._operand(depth)]
        # `_pipe` is the regular expression for a `|` that ends the filter. The lookahead leaves it to the caller.
        while not self.take(rf"\s*(?=\Z|\)|OR{KEYWORD_END}|{self._pipe})"):
            self.take(rf"\s*AND{KEYWORD_END}")
            operands.append(self._operand(depth))
        return And(tuple(operands)) if len(operands) > 1 else operands[0]

    def _operand(self, depth: int) -> Condition:
        """Consume a negation, a condition in parentheses, or a term. `depth` counts those around it."""
        self.take(r"\s*")
        start = self.position
        if depth > DEPTH:
            self.fail(f"parentheses and negations nest at most {DEPTH} deep", "(disk OR memory) -cron")
        if self.take(rf"\Z|\)|(?:AND|OR){KEYWORD_END}|{self._pipe}"):
            self.fail("expected a word or a condition", "timeout OR status>=500", start)
        if self.take(rf"NOT{KEYWORD_END}|-(?![\s>-])"):  # `a - b`, `->` and `--force` are words
            return self._negation(depth)
        if not self._is_at_formula() and self.take(r"\("):
            return self._parse_parenthesised(depth, start)
        self._count_term()
        if shape_term := self.take(rf'@shape\(([^"()]+)\)(?={_OPERATOR_OF_DERIVED})'):
            return self._parse_shape_test(name=shape_term[1], operator=self._operator_of_derived())
        return self._term()

    def _negation(self, depth: int) -> Condition:
        """Parse the operand after a `-` or NOT, and return its negation."""
        return Not(self._operand(depth + 1))

    def _parse_parenthesised(self, depth: int, start: int) -> Condition:
        """Parse the condition after an opening parenthesis, and consume the closing one.

        `start` is the position of the opening parenthesis, for errors. `depth` counts the parentheses and negations
        around it.
        """
        condition = self._parse_or(depth + 1)
        if self.take(r"(?=\|)"):
            self.fail("a stage cannot be inside parentheses", '(disk OR memory) | extract "took <ms>ms"')
        if not self.take(r"\)"):
            self.fail("this parenthesis is not closed", "(disk OR memory) full", start)
        return condition

    def _is_at_formula(self) -> bool:
        """True if a parenthesis here begins a formula instead of a group of conditions."""
        return False

    def _count_term(self) -> None:
        self._terms += 1
        if self._terms > TERMS:
            self.fail(f"a query has at most {TERMS} terms and values in lists", 'host~"^web-(1|2|3)$"')

    def _refuse_loose_operator(self, start: int) -> None:
        if unknown := self.take(_UNKNOWN_DERIVED_NAME):
            if unknown[1].lower() == "error":
                self.fail(f"an error has only {', '.join(EXCEPTION_PARTS)}", "@error(type)=KeyError", start)
            names = RECORD_KIND, *RECORD_VALUES, CALLER, REMOTE_HOST
            self.fail(f"a record has only {', '.join(names)}", "@record(status)>=500", start)
        if self.take(_LOOSE_OPERATOR):
            self.fail("an operator follows the name of a field", "status>=500", start)

    def _term(self) -> Condition:
        """Consume a word, a quoted phrase, or a test of a field, such as `status>=500` or `"user id"=7`."""
        start = self.position
        self._refuse_loose_operator(start)
        subject: Subject  # A name is `composed` (Unicode form C), so that "é" as one or two code points is one name.
        derived_name = self.take(_DERIVED_NAME)
        bare_name = derived_name or self.take(_NAME)  # Both match only before an operator.
        if bare_name:
            subject = self._builtins.get(bare_name[0], composed(bare_name[0]))
        else:
            phrase = self.quoted()
            if phrase is None:
                return self._bare_word()
            subject = composed(phrase)
        operator = self._operator_of_derived() if derived_name else self._operator()
        if not operator:  # Then the quotes hold a phrase to search for, and not the name of a field.
            # Like a bare word, it is found in any text. If it spells a number, it also finds an equal number.
            return numeric_search_terms.word(folded(str(subject)))

        if self.take(f"(?=[=~<>])|{_WORD_END}"):
            self.fail(f"expected a value after {operator}", 'host=web-1, or "a=" in quotes to search the text')
        relation = operator.removeprefix("!")
        # Only bare names are special. In quotes, "@pattern" and "@level" are ordinary fields.
        if bare_name and subject == "@pattern" and relation == "=":
            condition = self._pattern()
        elif bare_name and subject == LEVEL_NAME:  # This is `@level`. A bare `level` is Builtin.LEVEL by now.
            condition = self._stored_or_derived_level(relation)
        else:
            condition = self._condition(subject, relation)
        if not self.take(self._word_end):
            self.fail("expected a space after the closing quote", r'msg="say \"hello\"" host=web-1')
        return Not(condition) if operator.startswith("!") else condition

    def _operator(self) -> str:
        """Consume the operator after a name, with the spaces around it; "" if there is none."""
        is_spaced = self.take(_SPACE_BEFORE_OPERATOR)
        operator = self.take(_OPERATOR)
        if not operator:
            return ""
        # A pasted `ruser= rhost=10.0.0.7` has a pair without a value, and `word~` is a fuzzy search of Lucene.
        if is_spaced or operator[0] != "~":
            self.take(_SPACE_BEFORE_VALUE + ("" if is_spaced else r"(?![\w.]+=)"))
        return operator[0].replace("==", "=")

    def _operator_of_derived(self) -> str:
        """Consume the operator after a name such as `@record(user)`, with the spaces around it."""
        self.take(r"\s*:?")
        operator = self.take(_OPERATOR)
        self.take(_SPACE_BEFORE_VALUE)
        return operator[0].replace("==", "=") if operator else "="

    def _condition(self, subject: Subject, relation: str) -> Condition:
        """Consume what follows an operator: a value, or after `=` a list of values in parentheses."""
        start = self.position
        if relation != "=" or not self.take(r"\(\s*"):
            return self._single_condition(subject, relation)
        choices = [self._listed_value(subject)]
        while self.take(r"\s*,\s*"):
            self._count_term()
            choices.append(self._listed_value(subject))
        if not self.take(r"\s*\)"):
            self.fail("expected a comma or the end of the list; quote a value with a space", _LIST_EXAMPLE, start)
        return Or(tuple(choices))

    def _listed_value(self, subject: Subject) -> Condition:
        """Parse one value in a list such as `host=(a, b)`, and return the condition that the subject equals it."""
        if self.take(r"(?=[,)]|\Z)"):
            self.fail("expected a value", _LIST_EXAMPLE)
        self._is_in_list = True
        try:
            return self._single_condition(subject, "=")
        finally:  # `@level` tries a second meaning after a mistake
            self._is_in_list = False

    def _single_condition(self, subject: Subject, relation: str) -> Condition:
        if relation == "=":
            return self._equality(subject)
        return self._regex(subject) if relation == "~" else self._comparison(subject, relation)

    def _stored_or_derived_level(self, relation: str) -> Condition:
        """Parse the value after `@level` and its operator, and return the condition.

        `@level` means the stored field of that name if a message has one, and otherwise the normalised level. A value
        that is not a level can only mean the field, and a comparison such as `>=` can only mean the level.
        """
        start = self.position
        try:
            derived = self._condition(Builtin.LEVEL, relation)
        except QueryError:
            self.position = start
            return self._condition(LEVEL_NAME, relation)
        if relation in RELATIONS:  # `<`, `>` and their kin compare levels.
            return derived
        # The value is parsed again for the stored field. The level counts only for a message without that field.
        self.position = start
        stored = self._condition(LEVEL_NAME, relation)
        lacks_field = Not(Contains(LEVEL_NAME, ""))
        return Or((stored, And((lacks_field, derived))))

    def _bare_word(self) -> Condition:
        """Parse an unquoted word, and return the condition that some text contains it.

        A word matches any part of a text, but a word of digits is not found inside a longer number. A `*` inside the
        word is a wildcard. At its start or end it only lifts that rule for digits. A single `*` matches every message,
        and several stars alone are searched for literally.
        """
        start = self.position
        word = self._word()
        if word == "*":
            return EVERYTHING
        if numeric_search_terms.is_digits(word):
            return self._number(word, start)
        parts = tuple(folded(part) for part in word.split("*") if part)
        if len(parts) <= 1:
            return numeric_search_terms.word(parts[0] if parts else word)
        try:
            return WildWord(Builtin.ANY_TEXT, parts)
        except ValueError:
            self.fail("this word is too long for its wildcards; in quotes, * is an ordinary character", "time*t", start)

    def _number(self, digits: str, start: int, /) -> Condition:
        """Build the condition for a bare word of digits, which begins at `start`."""
        try:
            return numeric_search_terms.word(digits, is_whole=True)
        except ValueError:
            self.fail("this number is too long; put it in quotes", '"4711"', start)

    def _equality(self, subject: Subject) -> Condition:
        """Consume one value after `=`. A `*` is a wildcard in a bare value, or directly outside the quotes."""
        start = self.position
        if self.take(r"[(']"):
            self.fail("expected a value, bare or in double quotes", _LIST_EXAMPLE, start)
        # `parts` are the texts between the wildcards: `web*` gives ["web", ""].
        has_leading_star = self.take(r'\*(?=")')
        text = self.quoted()
        if text is None:
            parts = re.split(r"\*+", self._word())
        else:
            parts = ["", text] if has_leading_star else [text]
            if self.take(r"\*"):
                parts.append("")

        if len(parts) == 1:
            return self._equality_without_star(subject, parts[0], start, is_quoted=text is not None)
        if not any(parts):  # `name=*` only asks that the value exists.
            return Contains(subject, "")
        return array_element_terms.widened(Wildcard(subject, tuple(map(folded, parts))))

    def _equality_without_star(self, subject: Subject, text: str, start: int, *, is_quoted: bool) -> Condition:
        """Build the condition for a test such as `host=web-1`, whose value `text` has no wildcard `*`.

        `subject` is what is tested, and `start` is the position of the value in the query, for errors.
        """
        # People leave out an exception's package, so `Declined` also matches `shop.Declined`, `Shop::Declined` and
        # `Shop\Declined`.
        if subject is Builtin.ERROR_TYPE and not is_quoted:
            name = folded(text)
            suffixes = (f".{name}", f":{name}", f"\\{name}")
            with_package = (Wildcard(subject, ("", suffix)) for suffix in suffixes)  # `*` stands between the parts.
            return Or((Equals(subject, name), *with_package))

        # In a value of `@record(kind)`, such as "GET /<*> 404", the text `<*>` (`kind_terms.ANY`) is a wildcard.
        if subject in (Builtin.RECORD_KIND, RECORD_KIND) and kind_terms.ANY in text:
            try:
                return Regex(subject, kind_terms.expression_of(composed(text)))
            except ValueError:
                self.fail("this kind is too long for its wildcards", '@record(kind) = "GET /<*> 404"', start)

        # `widened` makes the test also match an element of an array, or an IP address in a network.
        value = self._level(text, start) if subject is Builtin.LEVEL else folded(text)
        return array_element_terms.widened(numeric_search_terms.equality(subject, value))

    def _pattern(self) -> Condition:
        """Parse the quoted template after `@pattern=`, and return the term that matches its messages."""
        start = self.position
        text = self.quoted()
        if text is None or len(template := masking_for_patterns.parsed(text)) > masking_for_patterns.FORM_CHARACTERS:
            reason = f"expected a pattern of at most {masking_for_patterns.FORM_CHARACTERS} characters in double quotes"
            self.fail(reason, '@pattern="took <*> ms"', start)
        return Pattern(Builtin.TEXT, template)

    def _parse_shape_test(self, name: str, operator: str) -> Condition:
        """Parse the value in a test such as `@shape(path)="/api/orders/*"`, and return the condition.

        A field's shape is its value with `*` for each number and id. `name` is the field, or `msg` for the text.
        """
        start = self.position
        shape = self.quoted()
        is_quoted = shape is not None
        if shape is None:
            shape = self._word()
        is_missing = not shape and not is_quoted  # Only a quoted shape may be empty.
        if is_missing or operator not in ("=", "!=") or not self.take(self._word_end):
            self.fail("expected = or != and one shape", '@shape(path)="/api/orders/*"', start)
        subject: Subject = Builtin.TEXT if name == "msg" else composed(name)
        term = HasShape(subject, shape)
        return term if operator == "=" else Not(term)

    def _regex(self, subject: Subject) -> Condition:
        """Parse the quoted or bare regular expression after `~`, and return the term that searches for it."""
        example = 'msg~"fail(ed|ure)"'
        start = self.position
        pattern = self.quoted(is_raw=True)
        if pattern is None:
            pattern = self._word()
        if len(pattern) > PATTERN_CHARACTERS:
            self.fail(f"a regular expression has at most {PATTERN_CHARACTERS} characters", example, start)
        try:
            return Regex(subject, composed(pattern))
        except ValueError as error:
            self.fail(f"RE2 does not accept this regular expression ({error})", example, start)

    def _comparison(self, subject: Subject, relation: Any) -> Condition:
        """Consume the level, number, duration or size after `<`, `<=`, `>` or `>=`."""
        start = self.position
        value = self.quoted() or self._word()
        if subject is Builtin.LEVEL:  # The condition lists all levels that satisfy the comparison.
            bound = log_levels.LEVELS.index(self._level(value, start))
            holds = RELATIONS[relation]
            return Or(
                tuple(Equals(subject, level) for rank, level in enumerate(log_levels.LEVELS) if holds(rank, bound))
            )
        number = value.strip(number_and_unit_parsing.BLANKS)
        if re.fullmatch(NUMBER, number):
            return Compare(subject, relation, number)
        for kind in ("duration", "size"):
            amount = number_and_unit_parsing.READERS[kind](value)
            if amount is not None and math.isfinite(amount):
                return CompareQuantity(subject, relation, kind, amount)
        example = 'took_ms<2.5, dur>1m30s, size>10MB, or "a<b" in quotes to search the text'
        return self.fail(f"expected a number, a duration or a size after {relation}", example, start)

    def _level(self, name: str, start: int) -> str:
        if name.lower() not in log_levels.NAMES:
            example = 'level>=warn, or "level"=30 for the field as it is stored'
            self.fail(f"the levels are {', '.join(log_levels.LEVELS)}", example, start)
        return log_levels.NAMES[name.lower()]

    def quoted(self, *, is_raw: bool = False) -> str | None:
        """Consume a quoted text, if one starts here. `is_raw` keeps its escapes, which RE2 interprets itself."""
        start = self.position
        if not self.take('"'):
            return None
        match = self.take(r'(?s)((?:[^"\\]|\\.)*)"')
        if not match:
            self.fail("this quote is not closed", '"disk full"', start)
        text = match[1]
        if not is_raw:  # Consecutive escapes are decoded together, because two may form a surrogate pair.
            text = _ESCAPES.sub(lambda escapes: json.loads(f'"{escapes[0]}"'), text)
        if re.search("[\ud800-\udfff]", text):
            self.fail("an escape is half of a surrogate pair", r'"\ud83d\ude00"', start)
        return text

    def _word(self) -> str:
        """Consume everything up to a space, or up to a closing parenthesis that the word has not opened."""
        start = self.position
        depth = 0  # The number of parentheses that the word has opened and not closed.
        ordinary = r"[^\s()\\,]+" if self._is_in_list else r"[^\s()\\]+"

        # A piece is an escaped parenthesis, a run of ordinary characters, a backslash, a "(", or a ")" if one is open.
        while piece := self.take(rf"\\[()]|{ordinary}|[\\(]" + (r"|\)" if depth else "")):
            depth += {"(": 1, ")": -1}.get(piece[0], 0)
        return self._query[start : self.position]

    def take(self, pattern: str) -> re.Match[str] | None:
        """Consume a match of `pattern`, if one starts here."""
        if match := re.compile(pattern).match(self._query, self.position):
            self.position = match.end()
        return match

    def fail(self, reason: str, example: str, position: int | None = None) -> NoReturn:
        """Report a mistake, by default at the present position."""
        position = self.position if position is None else position
        mistake = f"the query is not understood at position {position}: {reason}. Example: {example}"
        raise QueryError(mistake, position)
