"""Lets `name=value` also find an element of an array, and an address in a network.

Alert rules that were stored up to 0.5.0 spell these terms as the regular expressions that they stand for. Nodes
restore them, because the terms are faster, and also decode the rare arrays that need it.
"""

from common.query import networks
from common.query.tree import And, Builtin, Condition, Equals, HasElement, InNetwork, Not, Or, Regex, Wildcard

Member = HasElement | InNetwork


def widened(equality: Condition) -> Condition:
    """A result of `numbers.equality`, or a Wildcard, that also finds elements and addresses."""
    operands = equality.operands if isinstance(equality, Or) else (equality,)
    return Or((*operands, *members)) if (members := _members(operands[0])) else equality


def from_regexes(condition: Condition) -> Condition:
    """The same condition with the terms of `widened` in place of their regular expressions."""
    match condition:
        case Not(operand):
            return Not(from_regexes(operand))
        case And(operands) | Or(operands) if operands:
            for member in _members(operands[0]):
                operands = tuple(member if _spells(operand, member) else operand for operand in operands)
            return type(condition)(tuple(map(from_regexes, operands)))
    return condition


def _spells(term: Condition, member: Member) -> bool:
    match term:
        case Regex(member.subject, member.expression):
            return True
    return False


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
