"""Rewrites a search so that it judges the later parts of a long entry by the level of that entry.

Only the first part has a level, so that counts take the entry once. But then `level>=error deadlock` would miss that
word in a later part, and `-level=debug` would find the later parts of a debug entry. So nodes get the rewritten search.
`level>=error` alone still finds only the first part.
"""

import functools
from collections.abc import Iterable

from msgspec.structs import replace

from common.formats.entry_parts import LATER_PART, PART
from common.protocol.search import TREE_CHARACTERS, Search
from common.query.conditions.condition_tree import (
    And,
    Builtin,
    Condition,
    Contains,
    IsNumber,
    Not,
    OneOf,
    Or,
    Regex,
    Term,
)
from common.query.grouping.group_by_dimensions import RECORD_KEY, RECORD_KIND
from common.query.levels.log_level_from_fields import NAMES, RARE_NAMES, USUAL_NUMBERS
from common.query.pipelines.pipeline_plans import StagedQuery
from common.query.protocol.search import CACHED_SEARCHES, condition_of, encoded_search, staged_of

# A part without a hash may have its level only in the application's own field. These are the usual ones.
_OTHER_LEVEL_FIELDS = ("severity", "levelname", "log.level", "@l")


@functools.lru_cache(maxsize=CACHED_SEARCHES)
def with_later_parts(search: Search) -> Search:
    """Return the rewritten search, or the same one if later parts make no difference or the result is too long."""
    staged = staged_of(search)
    condition = _rewritten(staged.condition, (), is_negated=False)
    if condition == staged.condition:
        return search
    rewritten = encoded_search(StagedQuery(condition, staged.stages) if staged.stages else condition)
    return rewritten if len(rewritten.tree) <= TREE_CHARACTERS else search


def for_counting(search: Search, groups: Iterable[str]) -> Search:
    """Return the search for a count by some groups. Without a word it stays as it is, so that indexes can answer it."""
    return with_later_parts(search) if _required_words(condition_of(search)) and not has_kinds(groups) else search


def has_kinds(groups: Iterable[str]) -> bool:
    """True if messages are grouped by their kind. A later part would then look like an error of a new kind."""
    return any(name in group for group in groups for name in (RECORD_KEY, RECORD_KIND))


def _rewritten(condition: Condition, words: tuple[Condition, ...], *, is_negated: bool) -> Condition:
    """Extend each term about the level to later parts, if it is negated or goes with one of some `words`."""
    match condition:
        case Not(operand):
            return Not(_rewritten(operand, words, is_negated=not is_negated))
        case And(operands) | Or(operands):
            words = words or _required_words(condition)
            return type(condition)(tuple(_rewritten(operand, words, is_negated=is_negated) for operand in operands))
        case Term(subject=Builtin.LEVEL) if is_negated or words:
            later_part = [Regex(PART, LATER_PART), _on_stored_level(condition)]
            if not is_negated:  # A word in the fields, which all parts repeat, must find the entry only once.
                later_part.append(Or(words))
            return Or((condition, And(tuple(later_part))))
    return condition


def _on_stored_level(term: Term) -> Condition:
    """Translate a term about the level into a condition on the fields in which a later part repeats it."""
    names = [name for name, level in (NAMES | USUAL_NUMBERS).items() if term.accepts(level)]
    spellings = tuple(
        dict.fromkeys(form for name in names if name not in RARE_NAMES for form in (name, name.upper(), name.title()))
    )
    elsewhere = Or(tuple(OneOf(field, spellings) for field in _OTHER_LEVEL_FIELDS))
    return Or((Regex("level", f"^(?:{'|'.join(names)})$"), And((Not(Contains("level", "")), elsewhere))))


def _required_words(condition: Condition) -> tuple[Condition, ...]:
    """Return the words of which a message needs at least one to meet a condition, as tests of its text alone."""
    match condition:
        case Not():
            return ()
        case And(operands) | Or(operands):
            words = [_required_words(operand) for operand in operands]
            if isinstance(condition, Or) and not all(words):
                return ()
            return tuple(word for of_operand in words for word in of_operand)
    if condition.subject not in (Builtin.TEXT, Builtin.ANY_TEXT):
        return ()
    if isinstance(condition, IsNumber):  # Only fields have numbers, so no text passes it.
        return (Or(()),)
    return (replace(condition, subject=Builtin.TEXT),)
