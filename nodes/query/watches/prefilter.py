"""Evaluates many searches on one batch, with the results of `filters`.

Equal terms are evaluated once. Texts are folded once and go through a *sieve*: one expression of the words that the
terms require, then one for each share of those terms, and so on. A term tests only the texts that reach it.
"""

import functools
from collections.abc import Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
import re2

from common.protocol.search import Search, condition_of, stages_of
from common.query import tree, words
from common.query.cost import TimeBudget
from common.query.tree import Builtin
from common.query.words import Words
from nodes.query import filters, pruning
from nodes.storage.segments.arrow import strings
from nodes.storage.segments.arrow.batch import Batch

BRANCHES = 6  # into which a sieve divides its terms
SIEVE_TERMS = 216  # limit on the terms of one expression, whose automaton must stay small
WORD_CHARACTERS = range(3, 25)  # a shorter word rules out too little, and the beginning of a longer one is enough
FEW_BYTES = 50_000  # in so little text, looking for each word is faster than compiling an expression


class _Mesh(NamedTuple):
    """An expression that finds every folded value which passes one of some terms, and the meshes of their shares."""

    expression: str
    terms: Sequence[tree.Term]
    finer: "Sequence[_Mesh]"


class Sieve(NamedTuple):
    """For the terms about texts in some searches: the words of which each needs one, and their meshes."""

    words: dict[tree.Term, tuple[bytes, ...]]
    meshes: Sequence[_Mesh]


@functools.lru_cache(maxsize=16)
def sieve_of(searches: frozenset[Search]) -> Sieve:
    """The sieve for some valid searches."""
    needed = {
        term: tuple(word[: WORD_CHARACTERS[-1]] for word in some)
        for search in sorted(filter(pruning.uses_indexes, searches))
        for term, _ in tree.terms(condition_of(search))
        if term.subject in (Builtin.TEXT, Builtin.ANY_TEXT) and (some := _one_of(words.required_by(term)))
    }

    def meshes(terms: Sequence[tree.Term], size: int) -> list[_Mesh]:
        return [
            _Mesh(
                "|".join(sorted({re2.escape(word) for term in share for word in needed[term]})),
                share,
                meshes(share, -(-len(share) // BRANCHES)) if len(share) > BRANCHES else (),
            )
            for share in (terms[start : start + size] for start in range(0, len(terms), size))
        ]

    encoded = {term: tuple(word.encode() for word in some) for term, some in needed.items()}
    return Sieve(encoded, meshes(list(needed), SIEVE_TERMS))


def _one_of(required: Words | str) -> tuple[str, ...]:
    """Words of which each value that has the required ones contains at least one; () if none is worth looking for."""
    if isinstance(required, str):
        return (required,) if len(required) >= WORD_CHARACTERS[0] else ()
    choices = list(map(_one_of, required.items))
    if required.needs_all:
        return max(filter(None, choices), key=lambda some: min(map(len, some)), default=())
    return tuple(word for some in choices for word in some) if all(choices) else ()


class _Candidates(NamedTuple):
    """The indices of some values of a column, and these values after folding."""

    rows: pa.Array
    folded: pa.Array


class SharedFilter(filters.Evaluator):
    """Evaluates the searches of a sieve on a batch; the budget pays only for the work that is not shared."""

    def __init__(self, batch: Batch, sieve: Sieve, budget: TimeBudget) -> None:
        super().__init__(batch, None, budget, filters.FOLDED_SLICES)
        self._sieve = sieve
        self._masks: dict[tree.Term, pa.Array] = {}
        self._sifted: dict[tuple[int, ...], tuple[pa.Array, dict[tree.Term, _Candidates]]] = {}

    def matches(self, search: Search) -> tuple[Batch, pa.Array]:
        """The batch with the fields that a search extracts, and its matches; raises OverrunError beyond the budget."""
        batch, condition = self._batch, condition_of(search)
        if batch.index and pruning.uses_indexes(search) and not pruning.may_match(condition, batch.index):
            return batch, filters.constant(len(batch), value=False)
        mask = self.evaluate(condition)
        if not (stages_of(search) and mask.true_count):
            return batch, mask
        extracted = filters.after_stages(batch, mask, search, self._budget)
        return extracted, extracted.mask

    def everything(self) -> tuple[Batch, pa.Array]:
        """Like `matches`, for a search without conditions."""
        return self._batch, filters.constant(len(self._batch), value=True)

    def evaluate(self, condition: tree.Condition) -> pa.Array:
        """Whether each message meets a condition."""
        if not isinstance(condition, tree.Term):
            return super().evaluate(condition)
        if condition not in self._masks:
            self._masks[condition] = super().evaluate(condition)
        return self._masks[condition]

    def _test_column(self, term: tree.Term, column: pa.Array) -> pa.Array:
        if term not in self._sieve.words or not len(column):
            return super()._test_column(term, column)
        is_encoded = isinstance(column, pa.DictionaryArray)
        values = column.dictionary if is_encoded else column
        if not (len(values) and (candidates := self._candidates(values).get(term))):
            return filters.constant(len(column), value=False)
        if isinstance(term, tree.Contains) and len(term.text) < filters.LONG_WORD:
            with self._budget:
                passes = pc.match_substring_regex(candidates.folded, re2.escape(term.text))
        else:
            passes = super()._test_column(term, values.take(candidates.rows))
        results = pc.scatter(passes, candidates.rows, max_index=len(values) - 1).fill_null(fill_value=False)
        return filters.by_row(results, column.indices) if is_encoded else results

    def _candidates(self, values: pa.Array) -> dict[tree.Term, _Candidates]:
        """For each term of the sieve that some values may pass, those values."""
        key = strings.identity(values)
        if key not in self._sifted:
            found: dict[tree.Term, _Candidates] = {}
            everything = _Candidates(pa.arange(0, len(values)), strings.folded(values))
            for mesh in self._sieve.meshes:
                self._sift(mesh, everything, found)
            self._sifted[key] = values, found  # with `values`, so that their address is not reused
        return self._sifted[key][1]

    def _sift(self, mesh: _Mesh, candidates: _Candidates, found: dict[tree.Term, _Candidates]) -> None:
        if strings.content(candidates.folded).size > FEW_BYTES:
            passes = pc.match_substring_regex(candidates.folded, mesh.expression)
            if not passes.true_count:
                return
            if passes.true_count < filters.MOSTLY * len(passes):
                candidates = _Candidates(candidates.rows.filter(passes), candidates.folded.filter(passes))
            if mesh.finer:
                for finer in mesh.finer:
                    self._sift(finer, candidates, found)
                return
        joined = strings.content(candidates.folded).to_pybytes()
        found |= {term: candidates for term in mesh.terms if any(word in joined for word in self._sieve.words[term])}
