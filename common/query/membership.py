"""Lets `name=value` also find an element of an array, and an address in a network.

Stored alert rules, and the searches of 0.4.0, spell these terms as the regular expressions that they stand for. Nodes
restore them, because the terms are faster, and also decode the rare arrays that need it.
"""

import contextlib
from collections.abc import Callable

from common.query import networks
from common.query.tree import And, Builtin, Condition, Equals, HasElement, InNetwork, Not, Or, Regex, Wildcard

Member = HasElement | InNetwork


def widened(equality: Condition) -> Condition:
    """A result of `numbers.equality`, or a Wildcard, that also finds elements and addresses."""
    operands = equality.operands if isinstance(equality, Or) else (equality,)
    return Or((*operands, *members)) if (members := _members(operands[0])) else equality


def to_regexes(condition: Condition) -> Condition:
    """The same condition with regular expressions for the terms that `widened` has added."""

    def as_regex(operand: Condition, member: Member) -> Condition:
        with contextlib.suppress(ValueError):  # the expression is too large, so the term stays
            return Regex(member.subject, member.expression) if operand == member else operand
        return operand

    return _converted(condition, as_regex)


def from_regexes(condition: Condition) -> Condition:
    """The inverse of `to_regexes`."""

    def as_member(operand: Condition, member: Member) -> Condition:
        match operand:
            case Regex(member.subject, member.expression):
                return member
        return operand

    return _converted(condition, as_member)


def _members(term: Condition) -> list[Member]:
    members: list[Member] = []
    match term:
        case Equals(str(name), text):
            members.append(HasElement(name, (text,)))
        case Wildcard(str(name), parts):
            members.append(HasElement(name, parts))
    match term:
        case Equals(str() | Builtin.HOST as subject, text) if networks.parsed(text):
            members.append(InNetwork(subject, text))
    return members


def _converted(condition: Condition, convert: Callable[[Condition, Member], Condition]) -> Condition:
    match condition:
        case Not(operand):
            return Not(_converted(operand, convert))
        case And(operands) | Or(operands) if operands:
            for member in _members(operands[0]):
                operands = tuple(convert(operand, member) for operand in operands)
            return type(condition)(tuple(_converted(operand, convert) for operand in operands))
    return condition
