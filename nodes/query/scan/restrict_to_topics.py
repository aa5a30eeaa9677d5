"""Restricts a snapshot of the log to the topics that a request may read, and in which its search can match.

Every read for a client runs on such a view.
"""

from functools import cache, lru_cache

from common.protocol.search import NO_SEARCH, Search
from common.query.conditions import condition_tree
from common.query.protocol.search import CACHED_SEARCHES, staged_of
from common.topics import Topics, shown_name
from nodes.storage.read_snapshot import Snapshot
from nodes.storage.value_types import EVERY_TOPIC


def of_request(snapshot: Snapshot, topics: Topics, search: Search = NO_SEARCH) -> Snapshot:
    """Return a view of a snapshot with only these topics, minus those that the search's `@topic` terms rule out."""
    view = snapshot if topics == EVERY_TOPIC else snapshot.within(topics)
    if not names_topics(search):
        return view
    condition = staged_of(search).condition  # later conditions would change which messages count as unmatched
    return view.narrowed(cache(lambda topic: _verdict(condition, shown_name(topic)) is not False))


@lru_cache(maxsize=CACHED_SEARCHES)
def names_topics(search: Search) -> bool:
    """True if a search has an `@topic` term before its stages."""
    return any(
        term.subject is condition_tree.Builtin.TOPIC for term, _ in condition_tree.terms(staged_of(search).condition)
    )


def _verdict(condition: condition_tree.Condition, topic: str) -> bool | None:
    """Decide a condition from the topic alone: True or False for all its messages, or None if it depends on them."""
    match condition:
        case condition_tree.Not(operand):
            verdict = _verdict(operand, topic)
            return None if verdict is None else not verdict
        case condition_tree.And(operands) | condition_tree.Or(operands):
            verdicts = {_verdict(operand, topic) for operand in operands}
            decisive = isinstance(
                condition, condition_tree.Or
            )  # One true operand decides an Or, and one false operand an And.
            if decisive in verdicts:
                return decisive
            return None if None in verdicts else not decisive
    return condition.accepts(topic) if condition.subject is condition_tree.Builtin.TOPIC else None
