"""Evaluates an expression tree on a batch.

Most fields are dictionary-encoded, so a term tests each distinct value once, and the rows look up the result. With an
index, it reads only the columns in which it may match, and only the texts whose shapes leave a doubt.
"""

import math
from collections.abc import Iterable, Iterator
from functools import cached_property

import pyarrow as pa
import pyarrow.compute as pc
import re2

from common.protocol.search import Search, condition_of, search_cost, staged_of, stages_of
from common.query import tree
from common.query.cost import STEP_WORK, TimeBudget, term_cost
from common.query.text import SPELLINGS, composed
from common.query.tree import Builtin
from nodes.query import masking, parsing_terms, pruning, sources
from nodes.query.extraction import ExtractedBatch
from nodes.query.limits import UNLIMITED_COST, ScanLimits
from nodes.storage.segments.arrow import strings
from nodes.storage.segments.arrow.batch import Batch, columns_named
from nodes.storage.segments.index.layout import OVERFLOW_COLUMN, TEXT_COLUMN
from nodes.storage.segments.index.parts import PartIndex
from nodes.storage.segments.parquet.columns import FIELD

SLICE_BYTES = 500_000  # of strings that are tested at once: they stay in the processor's cache
LONG_WORD = 100  # characters from which RE2 may need quadratic time for a word
FOLDED_SLICES = 16  # limit on the folded slices of a batch that are kept for the next term of a long search
MOSTLY = 3 / 4  # testing all texts is faster than picking out this share of them
FEW_VALUES = 4  # comparing each row with so many matching values is faster than a lookup


def matching(batch: Batch, search: Search, limits: ScanLimits | None = None) -> pa.Array:
    """Whether the search finds each message, as booleans without nulls; raises OverrunError beyond the limits."""
    if isinstance(batch, ExtractedBatch):  # the scan has searched it
        return batch.mask
    limits = limits or ScanLimits(math.inf)
    return extracted(batch, search, limits).mask if stages_of(search) else _matching_stored(batch, search, limits)


def extracted(batch: Batch, search: Search, limits: ScanLimits) -> ExtractedBatch:
    """A batch after the conditions and stages of a search; raises OverrunError beyond the limits."""
    return after_stages(batch, _matching_stored(batch, search, limits), search, limits.budget)


def after_stages(batch: Batch, mask: pa.Array, search: Search, budget: TimeBudget) -> ExtractedBatch:
    """Like `extracted`, given the messages that meet the conditions before the stages."""
    result = ExtractedBatch(batch, mask)
    for stage in stages_of(search):
        if result.mask.true_count:
            result.extract(stage, budget)
            evaluator = Evaluator(batch, None, budget, FOLDED_SLICES, fields=result)
            result.mask = pc.and_(result.mask, evaluator.evaluate(stage.condition))
    return result


def _matching_stored(batch: Batch, search: Search, limits: ScanLimits) -> pa.Array:
    limits.start_batch(len(batch))
    kept_slices = FOLDED_SLICES if search_cost(search) > UNLIMITED_COST else 0
    index = batch.index if pruning.uses_indexes(search) else None
    return Evaluator(batch, index, limits.budget, kept_slices).evaluate(condition_of(search))


def reads_texts(search: Search) -> bool:
    """True if a search reads the texts of messages, which are most of a segment."""
    staged = staged_of(search)
    subjects = [term.subject for term, _ in tree.terms(staged.conditions)] + [stage.source for stage in staged.stages]
    return any(subject in (Builtin.TEXT, Builtin.ANY_TEXT) for subject in subjects)


class Evaluator:
    """Evaluates conditions on one batch, in steps of bounded work that a budget pays for.

    Terms that name a field read it from `fields`, if that is given.
    """

    def __init__(
        self, batch: Batch, index: PartIndex | None, budget: TimeBudget, kept_slices: int, fields: Batch | None = None
    ) -> None:
        self._batch = batch
        self._fields = batch if fields is None else fields
        self._index = index
        self._budget = budget
        self._kept_slices = kept_slices
        self._derived: dict[Builtin, pa.Array] = {}
        self._folded: dict[tuple[int, ...], tuple[pa.Array, pa.Array]] = {}

    def evaluate(self, condition: tree.Condition) -> pa.Array:
        length = len(self._batch)
        match condition:
            case tree.Not(operand):
                return pc.invert(self.evaluate(operand))
            case tree.Or(operands):
                return _any_of(length, map(self.evaluate, operands))
            case tree.And(operands):
                mask = constant(length, value=True)
                for operand in operands:
                    mask = pc.and_(mask, self.evaluate(operand))
                    if not mask.true_count:  # the other operands need not read their columns
                        break
                return mask
            case tree.IsNumber():
                return self._test_numbers(condition)
            case _:
                return _any_of(length, self._test_subject(condition))

    def _test_subject(self, term: tree.Term) -> Iterator[pa.Array]:
        """The results of a term for the columns that its subject stands for."""
        batch, index = self._batch, self._index

        def may_pass(column: str) -> bool:
            return not index or (column in index.entry.text_columns and pruning.may_pass_column(term, column, index))

        if isinstance(term.subject, str):
            if not index or pruning.may_pass_field(term, term.subject, index):
                yield from (self._test_column(term, column) for column in columns_named(self._fields, term.subject))
        elif term.subject not in (Builtin.TEXT, Builtin.ANY_TEXT):
            yield self._test_column(term, self._derived_column(term.subject))
        elif may_pass(TEXT_COLUMN):
            yield self._test_texts(term)
        if term.subject is Builtin.ANY_TEXT:
            for name in (name for name in batch.columns if name != SPELLINGS):
                if may_pass(FIELD + name) and (mask := self._test_column(term, batch.field(name))).true_count:
                    yield pc.and_(mask, batch.is_text(name))
            if may_pass(OVERFLOW_COLUMN) and (mask := self._test_column(term, batch.overflow().values)).true_count:
                members = batch.overflow()
                members = members.filter(pc.and_(mask, members.is_text))
                yield pc.is_in(pa.arange(0, len(batch)), members.rows.filter(pc.not_equal(members.names, SPELLINGS)))

    def _test_numbers(self, term: tree.IsNumber) -> pa.Array:
        batch, index, masks = self._batch, self._index, []

        def is_wanted(name: str) -> bool:
            return term.subject in (Builtin.ANY_TEXT, composed(name))

        def may_have(column: str) -> bool:
            return not index or pruning.may_have_number(term, column, index)

        for name in filter(is_wanted, batch.columns):
            if may_have(FIELD + name):
                mask = self._test_column(term, batch.field(name))
                masks.append(pc.and_not(mask, batch.is_text(name)) if mask.true_count else mask)
        if may_have(OVERFLOW_COLUMN) and (mask := self._test_column(term, batch.overflow().values)).true_count:
            members = batch.overflow().filter(pc.and_not(mask, batch.overflow().is_text))
            is_named = pa.array(map(is_wanted, members.names.dictionary.to_pylist()), pa.bool_())
            masks.append(pc.is_in(pa.arange(0, len(batch)), members.rows.filter(is_named.take(members.names.indices))))
        mask = _any_of(len(batch), masks)
        if isinstance(self._fields, ExtractedBatch) and term.subject in self._fields.replaced:  # stages make strings
            return pc.and_not(mask, self._fields.replaced[term.subject])
        return mask

    def _test_texts(self, term: tree.Term) -> pa.Array:
        if isinstance(term, tree.Pattern):
            with self._budget:
                return by_row(masking.fitting(self._forms.dictionary, term.template), self._forms.indices)
        shapes = self._shapes
        if not self._index or shapes is None or len(shapes.dictionary) > len(shapes):
            return self._test_column(term, self._batch.texts())
        verdicts = pruning.by_shape(term, shapes.dictionary, self._index)
        passes, is_open = (by_row(verdict, shapes.indices) for verdict in verdicts)
        if not is_open.true_count:
            return passes
        if is_open.true_count > MOSTLY * len(shapes):
            return self._test_column(term, self._batch.texts())
        return pc.replace_with_mask(passes, is_open, self._test_column(term, self._batch.texts_where(is_open)))

    @cached_property
    def _forms(self) -> pa.Array:
        return masking.of_batch(self._batch)

    def _derived_column(self, subject: Builtin) -> pa.Array:
        if subject is Builtin.TOPIC:
            return self._batch.topics()
        if subject not in self._derived:
            is_level = subject is Builtin.LEVEL
            self._derived[subject] = self._batch.levels() if is_level else sources.column(self._batch, subject)
        return self._derived[subject]

    @cached_property
    def _shapes(self) -> pa.Array | None:
        return self._batch.shapes() if self._index else None

    def _test_column(self, term: tree.Term, column: pa.Array) -> pa.Array:
        if not len(column):
            return constant(0, value=False)
        if not isinstance(column, pa.DictionaryArray):
            most_bytes = min(SLICE_BYTES, 2 * STEP_WORK // term_cost(term))  # twice, so that few windows are split
            return pa.concat_arrays([self._test(term, values) for values in strings.slices(column, most_bytes)])
        if len(column.dictionary) > len(column):  # a small part of a row group
            return self._test_column(term, column.dictionary_decode())
        return by_row(self._test_column(term, column.dictionary), column.indices)

    def _test(self, term: tree.Term, values: pa.Array) -> pa.Array:  # noqa: C901 (a case for each term)
        """`term.accepts` for each of some strings; null counts as false."""
        with self._budget:
            match term:
                case tree.Contains(text=text) | tree.Equals(text=text) if strings.lacks(values, text):
                    results = constant(len(values), value=False)
                case tree.Contains(text=""):
                    results = values.is_valid()
                case tree.Contains(text=text) if len(text) >= LONG_WORD:
                    results = pc.match_substring(self._fold(values), text)
                case tree.Contains(text=text):  # a regular expression is twice as fast as match_substring
                    results = pc.match_substring_regex(self._fold(values), re2.escape(text))
                case tree.Equals(text=text):
                    results = pc.equal(self._fold(values), text)
                case tree.IsNumber(spellings=spellings):
                    results = pc.or_(pc.equal(values, spellings[0]), pc.equal(values, spellings[-1]))
                case tree.Wildcard() if 2 * term_cost(term) > tree.PATTERN_INSTRUCTIONS:  # RE2 may take seconds
                    results = pa.array(value is not None and term.accepts(value) for value in values.to_pylist())
                case tree.Wildcard() | tree.WildWord():
                    results = pc.match_substring_regex(self._fold(values), term.expression)
                case tree.Regex():
                    results = pc.match_substring_regex(strings.composed(values), term.expression)
                case tree.HasShape(shape=shape):
                    results = pc.equal(strings.value_shapes(values), shape)
                case tree.ParsingTerm():
                    results = parsing_terms.accepted(term, values)
        return results

    def _fold(self, values: pa.Array) -> pa.Array:
        """The folded values. Up to `kept_slices` are kept, because folding other letters than ASCII is slow."""
        key = strings.identity(values)
        if key not in self._folded:
            if len(self._folded) == self._kept_slices:
                return strings.folded(values)
            self._folded[key] = values, strings.folded(values)  # with `values`, so that their address is not reused
        return self._folded[key][1]


def by_row(results: pa.Array, indices: pa.Array) -> pa.Array:
    """The result of each row, given those of the values of a dictionary."""
    if results.true_count > FEW_VALUES:
        return results.take(indices)
    accepted = pc.indices_nonzero(results).cast(indices.type) if results.true_count else ()
    return _any_of(len(indices), (pc.equal(indices, index) for index in accepted))


def _any_of(length: int, masks: Iterable[pa.Array]) -> pa.Array:
    """The union of some masks, with false for null."""
    union = constant(length, value=False)
    for mask in masks:
        if mask.true_count:
            known = pc.and_kleene(mask, mask.is_valid()) if mask.null_count else mask
            union = pc.or_(union, known) if union.true_count else known
            if union.true_count == length:
                break
    return union


def constant(length: int, *, value: bool) -> pa.Array:
    bits = (b"\xff" if value else b"\0") * (length // 8 + 1)
    return pa.Array.from_buffers(pa.bool_(), length, [None, pa.py_buffer(bits)])
