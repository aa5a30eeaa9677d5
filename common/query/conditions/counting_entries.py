"""Decides which parts of a long entry count, so that every count, statistic, table and rule takes the entry once.

Each part repeats the entry's small fields, so a condition on those finds all parts. A list shows them all, but only the
first one *counts*. A later part counts only if the query needs a word of its own text: `level>=error deadlock` must not
miss that word in the third part. So a word that is in two parts may count twice.

Nodes apply this to each request that summarises messages; see `nodes.query.evaluation.later_parts`.
"""

import functools
from collections.abc import Collection, Iterable
from typing import cast

from msgspec.structs import replace

from common.formats.entry_parts import LATER_PART, PART
from common.protocol.search import TREE_CHARACTERS, Search
from common.query.conditions.condition_tree import (
    EVERYTHING,
    And,
    Builtin,
    Condition,
    IsNumber,
    Not,
    Or,
    Regex,
    Subject,
    Term,
    subjects,
    terms,
)
from common.query.grouping.group_by_dimensions import RECORD_KEY, RECORD_KIND
from common.query.labels.loki_labels import label_of
from common.query.pipelines.pipeline_plans import required_conditions
from common.query.protocol.search import CACHED_SEARCHES, staged_of, with_condition

FIRST_OR_WHOLE = Not(Regex(PART, LATER_PART))

_NOTHING = Or(())


def counted(search: Search, groups: Collection[Subject] = (), filters: Iterable[Condition] = ()) -> Condition:
    """Return the condition that a match of a search must also meet to count.

    Args:
        search: selects the messages.
        groups: what they are grouped by.
        filters: the further conditions of the query that are applied after the search.
    """
    staged = staged_of(search)
    if _is_about_parts(staged.condition, groups):
        return EVERYTHING
    # A later part would look like an error of a new kind. So its words count for the first one; see `words_for_kinds`.
    if _is_by_kind(groups):
        return FIRST_OR_WHOLE

    later_filters = (*filters, *(condition for stage in staged.stages for condition in stage.conditions()))
    later_words = _words_in(And(later_filters))
    words = (*_words_in(staged.condition), *later_words)
    if not words:
        return FIRST_OR_WHOLE
    # If a part matches without any word, as a failed request does for `status>=500 OR deadlock`, then so has the first.
    matches_by_fields = _NOTHING if later_words else _without_text(staged.condition)
    return Or((FIRST_OR_WHOLE, And((Not(matches_by_fields), Or(words)))))


def words_for_kinds(search: Search, groups: Collection[Subject]) -> Condition | None:
    """Return a condition for the later parts whose words can make an entry match, in a count by kind.

    An entry has the kind of its first part, so only that part can count. Return None if there are no such words.
    """
    staged = staged_of(search)
    if not _is_by_kind(groups) or _is_about_parts(staged.condition, groups):
        return None
    words = _words_in(staged.conditions)
    return And((Regex(PART, LATER_PART), Or(words))) if words else None


def by_own_text(condition: Condition) -> Condition | None:
    """Return what a later part must also meet to count for `count() if (condition)`; None if that has no word."""
    words = _words_in(condition)
    return And((Not(_without_text(condition)), Or(words))) if words else None


@functools.lru_cache(maxsize=CACHED_SEARCHES)
def each_entry_once(search: Search) -> Search:
    """Narrow a search to the messages that count, for a list of the examples behind a count."""
    narrowed = with_condition(search, counted(search))
    return narrowed if len(narrowed.tree) <= TREE_CHARACTERS else search


def _is_about_parts(condition: Condition, groups: Collection[Subject]) -> bool:
    """True if a query asks about the parts themselves, as `threefold.part=*` does."""
    return PART in groups or any(set(subjects(operand)) == {PART} for operand in required_conditions(condition))


def _is_by_kind(groups: Collection[Subject]) -> bool:
    return any(group in (RECORD_KEY, RECORD_KIND) for group in groups)


def _words_in(condition: Condition) -> tuple[Condition, ...]:
    """Return the words, phrases and expressions that a condition looks for, as tests of a message's text alone."""
    wanted = (term for term, is_positive in terms(condition) if is_positive and _searches_text(term))
    words = dict.fromkeys(replace(term, subject=Builtin.TEXT) for term in wanted)
    # What finds any letter and any digit, as `msg=*` and `.+` do, is not a word.
    return tuple(cast("Condition", word) for word in words if not (word.accepts("x") and word.accepts("0")))


def _searches_text(term: Term) -> bool:
    if label := label_of(term.subject):
        return bool(label.or_text)
    # Only fields have numbers.
    return term.subject in (Builtin.TEXT, Builtin.ANY_TEXT, Builtin.JSON_LINE) and not isinstance(term, IsNumber)


def _without_text(condition: Condition, *, is_positive: bool = True) -> Condition:
    """Rewrite a condition so that no message can meet it by what its text contains."""
    match condition:
        case Not(operand):
            return Not(_without_text(operand, is_positive=not is_positive))
        case And(operands) | Or(operands):
            return type(condition)(tuple(_without_text(operand, is_positive=is_positive) for operand in operands))
    label = label_of(condition.subject)
    reads_pushed_line = bool(label and label.reading)
    return _NOTHING if is_positive and (reads_pushed_line or _searches_text(condition)) else condition
