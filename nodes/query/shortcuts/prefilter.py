"""Speeds up running the searches of many alert rules on one batch, by sharing the work between them.

Equal terms are evaluated once. Texts are *folded* (normalised for comparisons that ignore case) once, and pass a
*prefilter*. That is a tree of regular expressions, whose root has the keywords of all terms, and whose children divide
them. A term tests only the texts that reach its leaf. The *keywords* of a term are words of which every matching text
contains at least one. The results are the same as those of `filters`.
"""

import functools
import math
from collections.abc import Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
import re2

from common.protocol.search import Search
from common.query.arrow import strings
from common.query.arrow.columns import constant
from common.query.conditions import condition_tree, required_substrings
from common.query.conditions.condition_tree import Builtin
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.protocol.search import condition_of
from nodes.query.alert_searches import matching
from nodes.query.evaluation import apply_search_to_batch, filters
from nodes.query.shortcut_hooks import shortcut_for
from nodes.storage.arrow_batch_exports import Batch

SHORTEST_KEYWORD = 3  # A word with fewer characters rules out too little.
LONGEST_KEYWORD = 24  # Of a longer word, the beginning is enough.
BRANCHES = 6  # A node of a prefilter divides its terms among this many children.
REGEX_TERMS = 216  # limit on the terms of one expression, whose automaton must stay small
FEW_BYTES = 50_000  # in so little text, looking for each word is faster than compiling an expression


class _RegexNode(NamedTuple):
    """A regular expression for the keywords of some terms. Each child covers a subset of these terms."""

    expression: str
    terms: Sequence[condition_tree.Term]
    children: "Sequence[_RegexNode]"


class Prefilter(NamedTuple):
    """Skips texts that no search can match. A text can match a term only if it contains one of its keywords."""

    keywords: dict[condition_tree.Term, tuple[bytes, ...]]
    roots: Sequence[_RegexNode]


@shortcut_for(matching.evaluator_for)
def _shared(batch: Batch, searches: frozenset[Search], budget: TimeBudget) -> filters.Evaluator:
    return SharedFilter(batch, prefilter_of(searches), budget)


@functools.lru_cache(maxsize=16)
def prefilter_of(searches: frozenset[Search]) -> Prefilter:
    """Build the prefilter for some valid searches: a tree of regular expressions that finds the texts worth testing.

    A term's *keywords* are words of which every matching text contains at least one. A node's expression has the
    keywords of all its terms, such as `disk|refused|timeout`, and its children divide those terms among them. Only the
    terms on texts that have keywords are covered.
    """
    keywords: dict[condition_tree.Term, Sequence[str]] = {}
    for search in sorted(filter(apply_search_to_batch.uses_indexes, searches)):
        for term, _ in condition_tree.terms(condition_of(search)):
            # The prefilter sees texts without their colours, so it cannot serve a term that looks for colours.
            if condition_tree.ignores_colours(term) and term.subject in (Builtin.TEXT, Builtin.ANY_TEXT):
                term_keywords = keywords_of(required_substrings.required_by(term))
                if term_keywords:
                    keywords[term] = term_keywords

    def nodes_of(terms: Sequence[condition_tree.Term], terms_per_node: int) -> list[_RegexNode]:
        """Build a node for each `terms_per_node` terms, and recursively its children."""
        nodes = []
        for start in range(0, len(terms), terms_per_node):
            node_terms = terms[start : start + terms_per_node]
            alternatives = {re2.escape(word) for term in node_terms for word in keywords[term]}
            children = []
            if len(node_terms) > BRANCHES:
                children = nodes_of(node_terms, math.ceil(len(node_terms) / BRANCHES))
            nodes.append(_RegexNode("|".join(sorted(alternatives)), node_terms, children))
        return nodes

    encoded = {term: tuple(word.encode() for word in term_keywords) for term, term_keywords in keywords.items()}
    return Prefilter(encoded, nodes_of(list(keywords), REGEX_TERMS))


def keywords_of(required: required_substrings.Words | str) -> tuple[str, ...]:
    """Choose keywords of which every matching value contains at least one; () if they are too short to help.

    `required` is a word, or a tree of words of which a match needs all or any.
    """
    if isinstance(required, str):
        return (required[:LONGEST_KEYWORD],) if len(required) >= SHORTEST_KEYWORD else ()
    by_item = list(map(keywords_of, required.items))
    if required.needs_all:
        # The keywords of any one item suffice. The best item is that whose shortest keyword is longest.
        return max(filter(None, by_item), key=lambda item_keywords: min(map(len, item_keywords)), default=())
    if not all(by_item):  # A value may match through an alternative that has no keyword.
        return ()
    return tuple(word for item_keywords in by_item for word in item_keywords)


class _Candidates(NamedTuple):
    """The indices of some values of a column, and these values folded and without colours."""

    rows: pa.Array
    folded: pa.Array
    joined: bytes = b""  # the bytes of `folded`, once the prefilter has narrowed it down


class SharedFilter(filters.Evaluator):
    """Evaluates the searches of a prefilter on a batch; the budget pays only for the work that is not shared."""

    def __init__(self, batch: Batch, prefilter: Prefilter, budget: TimeBudget) -> None:
        super().__init__(batch, None, budget, filters.FOLDED_SLICES)
        self._prefilter = prefilter
        self._masks: dict[condition_tree.Term, pa.Array] = {}
        self._candidates_of: dict[tuple[int, ...], tuple[pa.Array, dict[condition_tree.Term, _Candidates]]] = {}

    def evaluate(self, condition: condition_tree.Condition, wanted: pa.Array | None = None) -> pa.Array:
        """Evaluate a condition. A term is tested on all messages and cached, because other searches reuse it."""
        is_needless = wanted is not None and not wanted.true_count  # Earlier terms have decided every message.
        if is_needless or not isinstance(condition, condition_tree.Term):
            return super().evaluate(condition, wanted)
        if condition not in self._masks:
            self._masks[condition] = super().evaluate(condition)
        return self._masks[condition]

    def _test_column(self, term: condition_tree.Term, column: pa.Array) -> pa.Array:
        """Whether each value of a column passes a term. Only the values that pass the prefilter are tested."""
        if term not in self._prefilter.keywords or not len(column):
            return super()._test_column(term, column)
        is_encoded = isinstance(column, pa.DictionaryArray)
        values = column.dictionary if is_encoded else column
        if not len(values):
            return constant(len(column), value=False)

        # These are the values that may contain one of the term's keywords: their positions, and their case-folded
        # texts.
        candidates = self._candidates(values).get(term)
        if candidates is None or not any(word in candidates.joined for word in self._prefilter.keywords[term]):
            return constant(len(column), value=False)
        if isinstance(term, condition_tree.Contains) and len(term.text) < filters.LONG_WORD:
            # The candidates are folded already, which the inherited test would do again.
            with self._budget:
                passes = pc.match_substring_regex(candidates.folded, re2.escape(term.text))
        else:
            passes = super()._test_column(term, values.take(candidates.rows))

        # Put the results back at the candidates' positions. All other values get false.
        results = pc.scatter(passes, candidates.rows, max_index=len(values) - 1).fill_null(fill_value=False)
        return filters.by_row(results, column.indices) if is_encoded else results

    def _candidates(self, values: pa.Array) -> dict[condition_tree.Term, _Candidates]:
        """Run the prefilter on some values, once, and return for each term the values that may pass it.

        A term is left out if the prefilter has ruled out all values for it.
        """
        # Many terms test the same array, so cache the result by the array's address.
        key = strings.identity(values)
        if key not in self._candidates_of:
            by_term: dict[condition_tree.Term, _Candidates] = {}
            everything = _Candidates(pa.arange(0, len(values)), strings.folded(strings.without_colours(values)))
            for node in self._prefilter.roots:
                self._narrow(node, everything, by_term)
            self._candidates_of[key] = values, by_term  # with `values`, so that their address is not reused
        return self._candidates_of[key][1]

    def _narrow(
        self, node: _RegexNode, candidates: _Candidates, by_term: dict[condition_tree.Term, _Candidates]
    ) -> None:
        """Pass some values down the prefilter's tree, and add to `by_term` the values that each term must still test.

        A node's regular expression has the keywords of all its terms, so a value that fails it can match none of them.
        A term without any remaining value gets no entry.
        """
        if strings.content(candidates.folded).size > FEW_BYTES:
            passes = pc.match_substring_regex(candidates.folded, node.expression)
            if not passes.true_count:
                return

            # Filtering copies the texts, which pays only if it drops enough of them.
            if passes.true_count < filters.DENSE_TEXT_SHARE * len(passes):
                candidates = _Candidates(candidates.rows.filter(passes), candidates.folded.filter(passes))
            if node.children:
                for child in node.children:
                    self._narrow(child, candidates, by_term)
                return
        # This is a leaf, or little text is left. A term's own keywords are looked for only when it is tested. Most
        # terms never are, because an earlier term of their search has ruled out all messages.
        joined = strings.content(candidates.folded).to_pybytes()
        by_term |= dict.fromkeys(node.terms, candidates._replace(joined=joined))
