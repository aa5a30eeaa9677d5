"""The conditions that find the values which the comparisons of a query cannot read."""

from collections import defaultdict

from common.query import tree
from common.query.tree import And, Condition, Not, Or, Subject, Unreadable


def unreadable_tests(condition: Condition) -> dict[Unreadable, Condition]:
    """For each compared subject, its first Unreadable term, and the test for a value that no comparison can read."""
    used, unreadable = [term for term, _ in tree.terms(condition)], defaultdict[Subject, list[Unreadable]](list)
    for term in dict.fromkeys(filter(None, map(_unreadable_for, used))):
        unreadable[term.subject].append(term)
    named = [term for term in used if isinstance(term, tree.Equals)]  # the query deals with these values
    return {
        terms[0]: And((*terms, *(Not(term) for term in named if term.subject == subject)))
        for subject, terms in unreadable.items()
    }


def lenient(condition: Condition, *, is_positive: bool = True) -> Condition:
    """The condition, except that no message fails it because of an unreadable value."""
    match condition:
        case And(operands) | Or(operands):
            return type(condition)(tuple(lenient(operand, is_positive=is_positive) for operand in operands))
        case Not(operand):
            return Not(lenient(operand, is_positive=not is_positive))
    return Or((condition, unreadable)) if is_positive and (unreadable := _unreadable_for(condition)) else condition


def _unreadable_for(condition: Condition | tree.Term) -> Unreadable | None:
    match condition:
        case tree.Compare(subject):
            return Unreadable(subject, "number")
        case tree.CompareQuantity(subject, kind=kind):
            return Unreadable(subject, kind)
        case tree.InNetwork(subject):
            return Unreadable(subject, "address")
    return None
