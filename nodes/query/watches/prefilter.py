"""Evaluates many searches on one batch, with the results of `filters`.

Equal terms are evaluated once. Texts are folded once and pass a prefilter: a tree of regular expressions, whose root
has the keywords of all terms, and whose children divide them. A term tests only the texts that reach its leaf.
"""

import functools
from collections.abc import Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
import re2

from common.protocol.search import Search, condition_of, stages_of
from common.query import tree, words
from common.query.arrow import strings
from common.query.arrow.columns import constant
from common.query.cost import TimeBudget
from common.query.tree import Builtin
from nodes.query import filters, pruning, searching, substrings
from nodes.storage.batch import Batch

BRANCHES = 6  # into which a prefilter divides its terms
REGEX_TERMS = 216  # limit on the terms of one expression, whose automaton must stay small
FEW_BYTES = 50_000  # in so little text, looking for each word is faster than compiling an expression


class _RegexNode(NamedTuple):
    """A regular expression for the keywords of some terms. Each child covers a subset of these terms."""

    expression: str
    terms: Sequence[tree.Term]
    children: "Sequence[_RegexNode]"


class Prefilter(NamedTuple):
    """Skips texts that no search can match. A text can match a term only if it contains one of its keywords."""

    keywords: dict[tree.Term, tuple[bytes, ...]]
    roots: Sequence[_RegexNode]


@functools.lru_cache(maxsize=16)
def prefilter_of(searches: frozenset[Search]) -> Prefilter:
    """The prefilter for some valid searches."""
    needed = {
        term: some
        for search in sorted(filter(pruning.uses_indexes, searches))
        for term, _ in tree.terms(condition_of(search))
        if tree.ignores_colours(term)
        if term.subject in (Builtin.TEXT, Builtin.ANY_TEXT) and (some := substrings.keywords(words.required_by(term)))
    }

    def nodes_of(terms: Sequence[tree.Term], size: int) -> list[_RegexNode]:
        return [
            _RegexNode(
                "|".join(sorted({re2.escape(word) for term in share for word in needed[term]})),
                share,
                nodes_of(share, -(-len(share) // BRANCHES)) if len(share) > BRANCHES else (),
            )
            for share in (terms[start : start + size] for start in range(0, len(terms), size))
        ]

    encoded = {term: tuple(word.encode() for word in some) for term, some in needed.items()}
    return Prefilter(encoded, nodes_of(list(needed), REGEX_TERMS))


class _Candidates(NamedTuple):
    """The indices of some values of a column, and these values folded and without colours."""

    rows: pa.Array
    folded: pa.Array


class SharedFilter(filters.Evaluator):
    """Evaluates the searches of a prefilter on a batch; the budget pays only for the work that is not shared."""

    def __init__(self, batch: Batch, prefilter: Prefilter, budget: TimeBudget) -> None:
        super().__init__(batch, None, budget, filters.FOLDED_SLICES)
        self._prefilter = prefilter
        self._masks: dict[tree.Term, pa.Array] = {}
        self._candidates_of: dict[tuple[int, ...], tuple[pa.Array, dict[tree.Term, _Candidates]]] = {}

    def matches(self, search: Search) -> tuple[Batch, pa.Array]:
        """The batch with the fields that a search extracts, and its matches; raises OverrunError beyond the budget."""
        batch, condition = self._batch, condition_of(search)
        if batch.index and pruning.uses_indexes(search) and not pruning.may_match(condition, batch.index):
            return batch, constant(len(batch), value=False)
        mask = self.evaluate(condition)
        if not (stages_of(search) and mask.true_count):
            return batch, mask
        extracted = searching.after_stages(batch, mask, search, self._budget)
        return extracted, extracted.mask

    def everything(self) -> tuple[Batch, pa.Array]:
        """Like `matches`, for a search without conditions."""
        return self._batch, constant(len(self._batch), value=True)

    def evaluate(self, condition: tree.Condition, wanted: pa.Array | None = None) -> pa.Array:
        """Tests a term on all messages, because other searches reuse the result."""
        if not isinstance(condition, tree.Term):
            return super().evaluate(condition, wanted)
        if condition not in self._masks:
            self._masks[condition] = super().evaluate(condition)
        return self._masks[condition]

    def _test_column(self, term: tree.Term, column: pa.Array) -> pa.Array:
        if term not in self._prefilter.keywords or not len(column):
            return super()._test_column(term, column)
        is_encoded = isinstance(column, pa.DictionaryArray)
        values = column.dictionary if is_encoded else column
        if not (len(values) and (candidates := self._candidates(values).get(term))):
            return constant(len(column), value=False)
        if isinstance(term, tree.Contains) and len(term.text) < filters.LONG_WORD:
            with self._budget:
                passes = pc.match_substring_regex(candidates.folded, re2.escape(term.text))
        else:
            passes = super()._test_column(term, values.take(candidates.rows))
        results = pc.scatter(passes, candidates.rows, max_index=len(values) - 1).fill_null(fill_value=False)
        return filters.by_row(results, column.indices) if is_encoded else results

    def _candidates(self, values: pa.Array) -> dict[tree.Term, _Candidates]:
        """For each term of the prefilter that some values may pass, those values."""
        key = strings.identity(values)
        if key not in self._candidates_of:
            found: dict[tree.Term, _Candidates] = {}
            everything = _Candidates(pa.arange(0, len(values)), strings.folded(strings.without_colours(values)))
            for node in self._prefilter.roots:
                self._narrow(node, everything, found)
            self._candidates_of[key] = values, found  # with `values`, so that their address is not reused
        return self._candidates_of[key][1]

    def _narrow(self, node: _RegexNode, candidates: _Candidates, found: dict[tree.Term, _Candidates]) -> None:
        if strings.content(candidates.folded).size > FEW_BYTES:
            passes = pc.match_substring_regex(candidates.folded, node.expression)
            if not passes.true_count:
                return
            if passes.true_count < filters.MOSTLY * len(passes):
                candidates = _Candidates(candidates.rows.filter(passes), candidates.folded.filter(passes))
            if node.children:
                for child in node.children:
                    self._narrow(child, candidates, found)
                return
        joined = strings.content(candidates.folded).to_pybytes()
        keywords = self._prefilter.keywords
        found |= {term: candidates for term in node.terms if any(word in joined for word in keywords[term])}
