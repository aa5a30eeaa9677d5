"""Rewrites a search so that it judges the later parts of a long entry by the level of that entry.

Only the first part has a level, so that counts take the entry once. But then `level>=error deadlock` would miss that
word in a later part, and `-level=debug` would find the later parts of a debug entry. Alert rules and erasures must do
neither, so they use the rewritten search. `level>=error` alone still finds only the first part.
"""

import functools

from common.formats.entry_parts import LATER_PART, PART
from common.protocol.search import Search
from common.query.condition_tree import And, Builtin, Condition, Not, Or, Regex, Term
from common.query.log_level_from_fields import NAMES
from common.query.pipeline_plans import StagedQuery
from common.query.protocol.search import encoded_search, staged_of


@functools.lru_cache(maxsize=1_024)
def with_later_parts(search: Search) -> Search:
    """Return the rewritten search, or the same one if later parts make no difference to it."""
    staged = staged_of(search)
    condition = _rewritten(staged.condition, is_negated=False, has_word=False)
    if condition == staged.condition:
        return search
    return encoded_search(StagedQuery(condition, staged.stages) if staged.stages else condition)


def _rewritten(condition: Condition, *, is_negated: bool, has_word: bool) -> Condition:
    """Extend each term about the level to later parts, if it is negated or goes with something to find in the text."""
    match condition:
        case Not(operand):
            return Not(_rewritten(operand, is_negated=not is_negated, has_word=has_word))
        case And(operands) | Or(operands):
            has_word = has_word or _requires_word(condition)
            rewritten = (_rewritten(operand, is_negated=is_negated, has_word=has_word) for operand in operands)
            return type(condition)(tuple(rewritten))
        case Term(subject=Builtin.LEVEL) if is_negated or has_word:
            spellings = "|".join(name for name, level in NAMES.items() if condition.accepts(level))
            return Or((condition, And((Regex(PART, LATER_PART), Regex("level", f"^(?:{spellings})$")))))
    return condition


def _requires_word(condition: Condition) -> bool:
    """True if a message can meet a condition only by having something in its text, or in its fields as a word."""
    match condition:
        case Not():
            return False
        case And(operands):
            return any(map(_requires_word, operands))
        case Or(operands):
            return all(map(_requires_word, operands))
    return condition.subject in (Builtin.TEXT, Builtin.ANY_TEXT)
