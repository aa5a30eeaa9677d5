"""Extends the search term `name=value` so that it also finds an element of an array, and an address in a network.

So `tags=red` matches `["red", "green"]`, and `ip=10.0.0.0/8` matches `10.1.2.3`.
"""

from common.query.conditions import ip_networks
from common.query.conditions.condition_tree import Builtin, Condition, Equals, HasElement, InNetwork, Or, Wildcard

Member = HasElement | InNetwork


def widened(equality: Condition) -> Condition:
    """A result of `numeric_search_terms.equality`, or a Wildcard, that also finds elements and addresses."""
    operands = equality.operands if isinstance(equality, Or) else (equality,)
    return Or((*operands, *members)) if (members := membership_terms(operands[0])) else equality


def membership_terms(term: Condition) -> list[Member]:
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
