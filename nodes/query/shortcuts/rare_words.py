"""Finds a rare word by searching the concatenated bytes of a whole column, instead of testing each string.

That is several times as fast, as long as the word has few hits.
"""

import bisect
import functools

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import memmem, strings
from common.query.conditions import condition_tree
from common.query.conditions.required_substrings import required_by
from nodes.query.evaluation import filters
from nodes.query.evaluation.filters import Evaluator
from nodes.query.shortcut_hooks import shortcut_for, without_shortcuts
from nodes.query.shortcuts.prefilter import keywords_of

ROWS_PER_HIT = 32  # Testing so many strings takes about as long as handling one hit in Python.
FREE_HITS = 16  # A word is judged to be frequent only after so many hits, because they often come in bursts.
UNLOCKED_CALLS = 4  # Later calls keep the interpreter lock: they are short, and getting it back may take milliseconds.
FEW_VALUES = 8  # If an index has left so few strings, most have a keyword, so looking for it rules out none.
FEW_KEYWORDS = 4  # Looking for more takes as long as the regular expression that requires one of them.
SAMPLED_VALUES = 64  # So many strings show whether a number is frequent.
FREQUENT_SHARE = 1 / 4  # If more strings have its digits, picking those out costs more than it saves.


@shortcut_for(filters.containing)
def containing(word: str, values: pa.Array) -> pa.Array | None:
    """Return whether each string contains a word, with false for null.

    Return None if the word is long, or turns out to be frequent.
    """
    if not 0 < len(word) < filters.LONG_WORD:
        return None

    # All strings lie end to end in one buffer. String N occupies the bytes from `offsets[N]` to `offsets[N + 1]`.
    needle = word.encode()
    offsets = strings.offsets_of(values)
    data = values.buffers()[2][: offsets[-1]]
    start = offsets[0]
    bits = bytearray(len(values) // 8 + 1)
    hits = 0

    # After the first few hits, keep Python's interpreter lock during the search, because getting it back may take
    # longer than the short search itself.
    while (position := memmem.find(data, needle, start, keeps_lock=hits >= UNLOCKED_CALLS)) >= 0:
        # Find the string in which the hit begins, and set its bit. The search resumes at the next string.
        row = bisect.bisect_right(offsets, position) - 1
        start = offsets[row + 1]
        if position + len(needle) <= start:  # Otherwise the hit continues in the next string.
            bits[row // 8] |= 1 << (row % 8)

        # Give up if there are too many hits for the number of rows searched so far.
        hits += 1
        if hits > FREE_HITS + row // ROWS_PER_HIT:
            return None
    mask = pa.Array.from_buffers(pa.bool_(), len(values), [None, pa.py_buffer(bits)])
    return pc.and_(mask, values.is_valid()) if hits and values.null_count else mask  # A null may have bytes, too.


@shortcut_for(Evaluator.test_expression)
def _expression(
    evaluator: Evaluator,
    term: condition_tree.Wildcard | condition_tree.WildWord | condition_tree.Regex,
    values: pa.Array,
) -> pa.Array | None:
    """Run a term's regular expression only on the strings that contain one of its required keywords."""
    # So few strings have usually been chosen by an index, and most of them have a keyword anyway.
    if len(values) <= FEW_VALUES:
        return None
    candidates = _candidates(term, values)
    if candidates is None or not candidates.true_count:
        return candidates
    results = without_shortcuts(Evaluator.test_expression)(evaluator, term, values.filter(candidates))
    return filters.spread_results(results, candidates)


def _candidates(term: condition_tree.Term, values: pa.Array) -> pa.Array | None:
    """Return whether each string has one of a term's keywords, or None if finding that out would not pay."""
    if isinstance(term, condition_tree.Regex) and (digits := term.digits):
        # Digits need no folding, and RE2 finds them twice as fast as the expression that looks at their neighbours.
        is_frequent = pc.match_substring(values[:SAMPLED_VALUES], digits).true_count > SAMPLED_VALUES * FREQUENT_SHARE
        return None if is_frequent else filters.containing(digits, values).fill_null(fill_value=False)
    keywords = keywords_of(required_by(term))
    if not (0 < len(keywords) <= FEW_KEYWORDS and strings.is_ascii(values)):  # RE2 is faster than folding Unicode.
        return None
    folded = pc.ascii_lower(values)
    masks = [containing(keyword, folded) for keyword in keywords]

    # `containing` gives None for a word that turns out to be frequent, and so rules out little.
    return None if any(mask is None for mask in masks) else functools.reduce(pc.or_, masks)
