"""Finds rare words in blocks of joined strings, which is five times as fast as testing each string."""

import functools
from collections.abc import Callable

import pyarrow as pa
import pyarrow.compute as pc
import re2

from common.query import tree
from common.query.arrow import strings
from common.query.words import Words, required_by
from nodes.query.evaluation import filters
from nodes.query.evaluation.filters import Evaluator
from nodes.query.hooks import shortcut_for, without_shortcuts

SHORTEST_KEYWORD = 3  # A word with fewer characters rules out too little.
LONGEST_KEYWORD = 24  # Of a longer word, the beginning is enough.
FEW_KEYWORDS = 4  # looking for more takes as long as the regular expression that requires one of them
BLOCK_VALUES = 64
FEW_VALUES = 512  # So many values are tested in the time that compiling another expression takes.

_BLOCK_BITS = pa.scalar(2**BLOCK_VALUES - 1, pa.uint64()), pa.scalar(0, pa.uint64())


@shortcut_for(filters.containing)
def _word(word: str, values: pa.Array) -> pa.Array | None:
    return _test_among(
        candidates(values, (word,)), values, functools.partial(without_shortcuts(filters.containing), word)
    )


@shortcut_for(Evaluator.test_expression)
def _expression(
    evaluator: Evaluator, term: tree.Wildcard | tree.WildWord | tree.Regex, values: pa.Array
) -> pa.Array | None:
    """Runs the expression only near its keywords."""
    wanted = keywords(required_by(term))
    if not (0 < len(wanted) <= FEW_KEYWORDS and strings.is_ascii(values)):  # Folding other letters is slower than RE2.
        return None
    test = functools.partial(without_shortcuts(Evaluator.test_expression), evaluator, term)
    return _test_among(candidates(pc.ascii_lower(values), wanted), values, test)


def _test_among(mask: pa.Array | None, values: pa.Array, test: Callable[[pa.Array], pa.Array]) -> pa.Array | None:
    if mask is None or not mask.true_count:
        return mask
    return filters.spread_results(test(values.filter(mask)), mask)


def candidates(values: pa.Array, words: tuple[str, ...]) -> pa.Array | None:
    """A mask of the strings that contain any of some words, and of their neighbours; None if it would save no time."""
    if len(values) <= FEW_VALUES:
        return None
    # Keeping only every 64th offset turns the same bytes into an array of long strings, without a copy.
    offsets = strings.offsets_of(values)
    starts = offsets[:-1:BLOCK_VALUES]
    bounds = pa.py_buffer(starts.tobytes() + offsets[-1:].tobytes())
    blocks = pa.Array.from_buffers(pa.string(), len(starts), [None, bounds, values.buffers()[2]])
    hits = pc.match_substring_regex(blocks, options=_any_word(words))
    if hits.true_count > hits.false_count:
        return None
    # Each block becomes 64 bits that are all 1 or all 0. Read as booleans, they are the mask of its strings.
    bits = pc.if_else(hits, *_BLOCK_BITS).buffers()[1] if hits.true_count else pa.py_buffer(bytes(8 * len(hits)))
    return pa.Array.from_buffers(pa.bool_(), len(values), [None, bits])


def keywords(required: Words | str) -> tuple[str, ...]:
    """Keywords of which every matching value contains at least one; () if they would be too short to help."""
    if isinstance(required, str):
        return (required[:LONGEST_KEYWORD],) if len(required) >= SHORTEST_KEYWORD else ()
    by_item = list(map(keywords, required.items))
    if required.needs_all:
        # The keywords of any one item suffice. The best item is that whose shortest keyword is longest.
        return max(filter(None, by_item), key=lambda item_keywords: min(map(len, item_keywords)), default=())
    if not all(by_item):  # A value may match through an alternative that has no keyword.
        return ()
    return tuple(word for item_keywords in by_item for word in item_keywords)


@functools.lru_cache(maxsize=256)
def _any_word(words: tuple[str, ...]) -> pc.MatchSubstringOptions:
    return pc.MatchSubstringOptions("|".join(re2.escape(word[:LONGEST_KEYWORD]) for word in words))
