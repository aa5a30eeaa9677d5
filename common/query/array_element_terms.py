"""Extends the search term `name=value` so that it also finds an element of an array, and an address in a network.

So `tags=red` matches `["red", "green"]`, and `ip=10.0.0.0/8` matches `10.1.2.3`.

Alert rules that were stored up to 0.5.0 spell these terms as the regular expressions that they stand for. Nodes restore
the terms, because they are faster, and also decode the rare arrays that need it.
"""

from common.query import ip_networks
from common.query.condition_tree import And, Builtin, Condition, Equals, HasElement, InNetwork, Not, Or, Regex, Wildcard

Member = HasElement | InNetwork


def widened(equality: Condition) -> Condition:
    """A result of `numeric_search_terms.equality`, or a Wildcard, that also finds elements and addresses."""
    operands = equality.operands if isinstance(equality, Or) else (equality,)
    return Or((*operands, *members)) if (members := _membership_terms(operands[0])) else equality


def from_regexes(condition: Condition) -> Condition:
    """Rewrite a condition from an old alert rule, replacing its regular expressions for arrays and networks by terms.

    Such an expression is recognised because it stands beside the equality that it extends.
    """
    match condition:
        case Not(operand):
            return Not(from_regexes(operand))
        case And(operands) | Or(operands) if operands:
            for member in _membership_terms(operands[0]):
                operands = tuple(member if _is_regex_for(operand, member) else operand for operand in operands)
            return type(condition)(tuple(map(from_regexes, operands)))
    return condition


def _is_regex_for(term: Condition, member: Member) -> bool:
    """Check whether `term` is the regular expression that old alert rules use for `member`, such as `tags=red`."""
    return isinstance(term, Regex) and term.subject == member.subject and term.pattern == member.expression


def _membership_terms(term: Condition) -> list[Member]:
    """Return the further terms by which an equality or a wildcard can match.

    `tags=red` also matches if `tags` is an array with that element. `ip=10.0.0.0/8` also matches any address in that
    network.
    """
    members: list[Member] = []
    # A subject that is a `str` names a stored field. Built-in subjects, such as the text, are not searched as arrays.
    match term:
        case Equals(str(name), text):
            members.append(HasElement(name, (text,)))
        case Wildcard(str(name), parts):
            members.append(HasElement(name, parts))
    match term:
        case Equals(str() | Builtin.HOST as subject, text) if ip_networks.parsed(text):
            members.append(InNetwork(subject, text))
    return members
