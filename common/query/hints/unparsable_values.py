"""Finds the values that a comparison in a query cannot parse, and explains them to the user.

For example, `took>5` is silently false for `took=12ms`, which is not a plain number. An `Unreadable` term matches such
values, so that a search can find an example and show a hint.
"""

import json
from collections import defaultdict

from common.query.conditions import condition_tree
from common.query.conditions.condition_tree import And, Builtin, Condition, Not, Or, Subject, Unreadable
from common.query.records.service_and_host import FROM_FIELDS
from common.query.values import number_and_unit_parsing

SHOWN_CHARACTERS = 60  # of an unreadable value

_NAMES: dict[Subject, str] = {subject: name for name, subject in FROM_FIELDS.items()}
_NAMES |= {Builtin.TEXT: "msg", Builtin.TOPIC: "@topic"}
_PLURALS = {"number": "numbers", "duration": "durations", "size": "sizes", "address": "IP addresses"}


def unreadable_tests(condition: Condition) -> dict[Unreadable, Condition]:
    """Build a test for each field that a condition compares, which matches the values that no comparison can parse.

    The keys are the first `Unreadable` term of each field, which says what type of value was expected.
    """
    used = [term for term, _ in condition_tree.terms(condition)]
    unreadable = defaultdict[Subject, list[Unreadable]](list)
    for term in dict.fromkeys(filter(None, map(_unreadable_for, used))):
        unreadable[term.subject].append(term)
    # A value that the query names, as in `took>5 OR took=none`, is no surprise to its user.
    named = [term for term in used if isinstance(term, condition_tree.Equals)]

    tests: dict[Unreadable, Condition] = {}
    for subject, terms in unreadable.items():
        # A value must be unreadable for every comparison of its field, and not be one of those named values.
        is_not_named = [Not(equality) for equality in named if equality.subject == subject]
        tests[terms[0]] = And((*terms, *is_not_named))
    return tests


def lenient(condition: Condition, *, is_positive: bool = True) -> Condition:
    """Rewrite a condition so that its comparisons also accept the values that they cannot parse.

    Negated comparisons stay as they are. `is_positive` is False while inside a negation.
    """
    match condition:
        case And(operands) | Or(operands):
            return type(condition)(tuple(lenient(operand, is_positive=is_positive) for operand in operands))
        case Not(operand):
            return Not(lenient(operand, is_positive=not is_positive))
    return Or((condition, unreadable)) if is_positive and (unreadable := _unreadable_for(condition)) else condition


def explained(term: Unreadable, value: str, *, quotes_value: bool = True) -> str:
    """Return a hint that a comparison could not parse `value`, with advice if it is of another known type."""
    name = _NAMES.get(term.subject, term.subject)
    hint = f"The comparison is false for {described(term, value if quotes_value else None)}."
    if term.kind == "address":
        return hint
    if number_and_unit_parsing.number(value) is not None:
        return f"{hint} Compare values without a unit to a plain number, such as {name}>100."
    if number_and_unit_parsing.seconds(value) is not None:
        return f"{hint} To compare durations, write a unit, such as {name}>1s."
    if number_and_unit_parsing.size(value) is not None:
        return f"{hint} To compare sizes, write a unit, such as {name}>10MB."
    return hint


def described(term: Unreadable, example: str | None) -> str:
    """The unreadable values of a subject, as a part of a sentence."""
    values = f"values of {_NAMES.get(term.subject, term.subject)} that are not {_PLURALS[term.kind]}"
    if example is None:
        return values
    return f"{values}, such as {json.dumps(example[:SHOWN_CHARACTERS], ensure_ascii=not example.isprintable())}"


def _unreadable_for(condition: Condition | condition_tree.Term) -> Unreadable | None:
    """Return the term that matches the values which a comparison cannot parse; None if it is not a comparison."""
    match condition:
        case condition_tree.Compare(subject) if subject is not Builtin.STATUS:  # A derived status is always a number.
            return Unreadable(subject, "number")
        case condition_tree.CompareQuantity(subject, kind=kind):
            return Unreadable(subject, kind)
        case condition_tree.InNetwork(subject):
            return Unreadable(subject, "address")
    return None
