"""Evaluates the condition of a search, such as `disk host=web-1 -level=debug`, on a batch of messages in Arrow columns.

A condition is a tree of AND, OR and NOT whose leaves are *terms*. Each term has a *subject*: the text, a field or a
derived value. Most fields are dictionary-encoded, so a term tests each distinct value once, and the rows look up the
result. Conditions on fields come first, and each is tested only on the messages that the earlier ones have left
undecided.

A *mask* has one boolean for each message of the batch. The mask `wanted` selects the messages whose result matters. The
fields that have no column of their own are stored together in the batch's *overflow*. To *fold* a text means to
normalise its case and Unicode composition. A method with `@hook` may be answered faster by a shortcut; see
`shortcut_hooks.py`.
"""

import enum
import itertools
import re
from collections.abc import Callable, Iterable, Iterator
from functools import cached_property, lru_cache, partial

import pyarrow as pa
import pyarrow.compute as pc
import re2

from common.query.arrow import strings
from common.query.arrow.columns import constant, looked_up, true_rows
from common.query.conditions import condition_tree
from common.query.conditions.condition_tree import Builtin
from common.query.conditions.search_cost_limits import STEP_WORK, TimeBudget, term_cost
from common.query.error_tracking import classify_record
from common.query.error_tracking.kind_details import covering_names
from common.query.labels.loki_labels import Label, is_in_line, label_of
from common.query.loki.pushed_line_expressions import Asked, decode_reading
from common.query.values.text_normalisation import LAYOUT, NOTES, composed
from nodes.query.evaluation import (
    derived_record_values,
    masked_message_patterns,
    rebuild_json_lines,
    service_and_host,
    typed_value_terms,
)
from nodes.query.evaluation.batch_after_stages import spread
from nodes.query.evaluation.error_tracking import error_dimensions, message_kinds
from nodes.query.evaluation.loki_lines import label_values
from nodes.query.shortcut_hooks import hook
from nodes.storage.arrow_batch_exports import Batch, FieldArrays, spellings_of
from nodes.storage.search_index_exports import FIELD, OVERFLOW_COLUMN, TEXT_COLUMN, PartIndex

SLICE_BYTES = 1_000_000  # So many bytes of strings are tested at once, because they stay in the processor's cache.
LONG_WORD = 100  # For a word of at least so many characters, RE2 may need quadratic time.
FOLDED_SLICES = 16  # limit on the folded slices of a batch that are kept for the next term of a long search
# If more than these shares of the values are wanted, testing all values is faster than picking out the wanted ones.
DENSE_TEXT_SHARE = 3 / 4  # for texts
DENSE_VERBATIM_SHARE = 1 / 3  # for texts, if the word needs no folding
SPARSE_SHARE = 1 / 8  # for fields
FEW_VALUES = 4  # comparing each row with so many matching values is faster than a lookup
PYTHON_COST = 32  # Only a term of up to this cost may be tested in Python, on the few values of a field.

# Printable ASCII without letters, and without ; < = > and `, which Unicode composition can make or consume.
_UNAFFECTED = re.compile(r"[ -:?@\[-_{-~]*")


class Evaluator:
    """Evaluates conditions on one batch, in steps of bounded work that a budget pays for.

    Shortcuts may use `index`, which is that of the batch or None.

    Terms that name a field read it from `fields`, if that is given. Without `keeps_texts`, each term decodes the
    texts again; for a single term that is faster, because it reuses the memory of one row group.
    """

    def __init__(
        self,
        batch: Batch,
        index: PartIndex | None,
        budget: TimeBudget,
        kept_slices: int,
        fields: Batch | None = None,
        *,
        keeps_texts: bool = True,
    ) -> None:
        """Prepare to evaluate conditions on `batch`.

        `kept_slices` limits how many arrays of folded (case-normalised) strings are cached for later terms.
        """
        self.batch = batch
        self._fields = batch if fields is None else fields
        self.index = index
        self._budget = budget
        self._kept_slices = kept_slices
        self._keeps_texts = keeps_texts

        # The caches: computed columns such as the level, and (original, folded) strings by the original's address.
        self._derived_cache: dict[Builtin, pa.Array] = {}
        self._folded: dict[tuple[int, ...], tuple[pa.Array, pa.Array]] = {}

    @hook
    def evaluate(self, condition: condition_tree.Condition, wanted: pa.Array | None = None) -> pa.Array:
        """Return a mask of the messages that meet a condition. Where `wanted` is false, the result is arbitrary."""
        length = len(self.batch)
        wanted = constant(length, value=True) if wanted is None else wanted
        if not wanted.true_count:
            return wanted
        match condition:
            case condition_tree.Not(operand):
                return pc.invert(self.evaluate(operand, wanted))
            case condition_tree.Or(operands):
                # Each operand is tested only on the messages that no earlier one has accepted.
                union = constant(length, value=False)
                for operand in self._ordered(operands):
                    undecided = pc.and_not(wanted, union) if union.true_count else wanted
                    union = _any_of(length, [union, self.evaluate(operand, undecided)])
                return union
            case condition_tree.And(operands):
                # Each operand is tested only on the messages that all earlier ones have accepted.
                for operand in self._ordered(operands):
                    mask = self.evaluate(operand, wanted)
                    wanted = pc.and_(wanted, mask) if wanted.false_count else mask
                return wanted
        return self._evaluate_term(condition, wanted)

    @hook
    def may_pass_in(self, _term: condition_tree.Term, _column: str, /) -> bool:
        """False if a term need not be tested on a column, which is named as in an index."""
        return True

    @hook
    def may_pass_other_types(self, _term: condition_tree.Term, /) -> bool:
        """False if no spelling of a number or a boolean passes a term."""
        return True

    @hook
    def may_have_colours(self) -> bool:
        """False if no value of the batch has the colours of a terminal, which terms ignore."""
        return True

    @hook
    def lines_to_test(self, _term: condition_tree.Term, wanted: pa.Array, /) -> pa.Array:
        """The wanted messages whose lines must be restored for a term of LogQL. The others do not pass it."""
        return wanted

    @hook
    def rows_to_test(self, _term: condition_tree.Term, _column: str, wanted: pa.Array, /) -> pa.Array:
        """The wanted messages for which a stored column must be decoded. The others do not pass the term there."""
        return wanted

    def _evaluate_term(self, term: condition_tree.Term, wanted: pa.Array) -> pa.Array:
        """Return a mask of the messages that pass a single term, such as `host=web-1` or `@error(type)=KeyError`."""
        if isinstance(term, condition_tree.IsNumber):
            return self._test_numbers(term, wanted)
        if isinstance(term, condition_tree.Regex) and term.subject is Builtin.JSON_LINE:
            return self._test_json_lines(term, wanted)

        # Derived values are costly, so compute them only for the wanted messages. `spread_results` puts the results
        # back at their positions in the batch.
        if term.subject is Builtin.RECORD_KIND:
            return spread_results(self._test_kinds(term, self._kind_keys_where(wanted)), wanted)
        if term.subject in condition_tree.ERROR_DIMENSIONS:
            values = error_dimensions.part(self.batch, condition_tree.ERROR_DIMENSIONS[term.subject], wanted)
            return spread_results(self._test_column(term, values), wanted)

        # A value such as `@record(status)` is cheaper. If many messages are wanted, `_test_subject` computes it for the
        # whole batch instead, and caches it for other terms.
        if term.subject in condition_tree.RECORD_SPELLINGS and wanted.true_count < SPARSE_SHARE * len(wanted):
            values = derived_record_values.column(self.batch, condition_tree.RECORD_SPELLINGS[term.subject], wanted)
            return spread_results(self._test_column(term, values), wanted)
        return _any_of(len(wanted), self._test_subject(term, wanted))

    def _ordered(self, operands: tuple[condition_tree.Condition, ...]) -> Iterable[condition_tree.Condition]:
        """The cheapest first. Only in files are fields cheaper than texts."""
        return _cheapest_first(operands) if self.index else operands

    def _test_subject(self, term: condition_tree.Term, wanted: pa.Array) -> Iterator[pa.Array]:
        """Yield a term's mask for each column that its subject stands for. A message passes if any mask has it.

        The subject is what the term tests: a field's name, a derived value such as the level, or the text. ANY_TEXT and
        ANY_VALUE stand for the text and also the fields, so they yield several masks.
        """
        if isinstance(term.subject, str):
            yield from self._test_named(term, term.subject, wanted)
        elif term.subject not in (Builtin.TEXT, Builtin.ANY_TEXT, Builtin.ANY_VALUE):
            yield self._test_column(term, self._derived_column(term.subject))
        elif self.may_pass_in(term, TEXT_COLUMN):
            yield self.test_texts(term, wanted)
        if term.subject in (Builtin.ANY_TEXT, Builtin.ANY_VALUE):
            yield from self._test_all_fields(term, wanted)

    def _test_all_fields(self, term: condition_tree.Term, wanted: pa.Array) -> Iterator[pa.Array]:
        """Search all fields for a term that names none, and yield a mask for each column in which it finds something.

        The subject ANY_TEXT searches only the fields whose value is a JSON string, and ANY_VALUE also numbers and
        booleans. `may_pass_in` and `rows_to_test` let an index rule out a whole column or some of its rows.
        """
        batch = self.batch
        is_searched = partial(_searches_field, term)
        # Numbers and booleans are stored as texts too. If the term could match one, as `true` or `50` could, ANY_TEXT
        # must check that each match was really a string.
        needs_strings = term.subject is Builtin.ANY_TEXT and self.may_pass_other_types(term)
        for name in filter(is_searched, batch.columns):
            if self.may_pass_in(term, FIELD + name):
                mask = self._test_field(term, batch, name, self.rows_to_test(term, FIELD + name, wanted))
                if mask.true_count:
                    yield pc.and_(mask, batch.is_text(name)) if needs_strings else mask

        if not self.may_pass_in(term, OVERFLOW_COLUMN):
            return
        # The fields without a column of their own are in the overflow, as a list of (row, name, value).
        members = batch.overflow()
        value_passes = self._test_column(term, members.values)
        if value_passes.true_count:
            members = members.filter(pc.and_(value_passes, members.is_text) if needs_strings else value_passes)

            yield _rows_with_overflow_field(members, is_searched, len(batch))

    def _test_named(self, term: condition_tree.Term, name: str, wanted: pa.Array) -> Iterator[pa.Array]:
        if label := label_of(name):
            return iter([self._test_label(term, label, wanted)])
        return (self._test_field(term, self._fields, stored, wanted) for stored in spellings_of(self._fields, name))

    def _test_label(self, term: condition_tree.Term, label: Label, wanted: pa.Array) -> pa.Array:
        """Test a term on a LogQL label, whose values may first have to be computed by LogQL stages."""
        # A term that stands for a whole LogQL pipeline can match only the records that were pushed through Loki's API,
        # which are those with a LAYOUT field. Restoring their lines is slow, so narrow them down first.
        if _runs_stages(term) and (layouts := self.batch.field(LAYOUT)) is not None:
            wanted = self.lines_to_test(term, pc.and_(wanted, layouts.is_valid()))
            if not wanted.true_count:
                return wanted
        return self._test_column(term, label_values.column(self._fields, label, wanted, self._budget, self.evaluate))

    def _test_json_lines(self, term: condition_tree.Regex, wanted: pa.Array) -> pa.Array:
        """Test a regular expression on the JSON lines from which the messages were collected.

        The collector has split each such line into a text and fields, so the line is rebuilt from those. Details such
        as the position of the text among the members are lost, so several variants are tried, and any may match.
        """
        batch = self.batch.as_stored()
        wanted = self.lines_to_test(term, wanted)
        if not wanted.true_count:
            return wanted
        rebuilt_lines = rebuild_json_lines.spellings(batch, wanted, term.pattern, self._budget)

        # Collect the row numbers of the lines that match. A row occurs once for each variant that does.
        matches = pa.chunked_array(
            [rows.filter(self._test_column(term, lines)) for rows, lines in rebuilt_lines], pa.int64()
        )

        # Turn the row numbers into a mask. In a batch of 4, [2, 0] gives [1, null, 0, null], so rows 0 and 2 are true.
        return pc.inverse_permutation(matches.combine_chunks(), max_index=len(batch) - 1).is_valid()

    def _test_numbers(self, term: condition_tree.IsNumber, wanted: pa.Array) -> pa.Array:
        """Return a mask of the messages whose field has the term's value as a JSON number, not as a string.

        For example, `{"status": 500}` passes, and `{"status": "500"}` does not. The subject ANY_TEXT means any field.
        Names are compared in their composed Unicode form.
        """
        batch = self.batch
        masks = []

        def is_subject(name: str) -> bool:
            return term.subject in (Builtin.ANY_TEXT, composed(name))

        # First the fields with a column of their own. Numbers are stored as texts, so exclude the real strings.
        for name in filter(is_subject, batch.columns):
            if self.may_pass_in(term, FIELD + name):
                mask = self._test_field(term, batch, name, self.rows_to_test(term, FIELD + name, wanted))
                masks.append(pc.and_not(mask, batch.is_text(name)) if mask.true_count else mask)

        # Then the other fields, which are in the overflow as a list of (row, name, value).
        if self.may_pass_in(term, OVERFLOW_COLUMN):
            members = batch.overflow()
            value_passes = self._test_column(term, members.values)
            if value_passes.true_count:
                numbers = members.filter(pc.and_not(value_passes, members.is_text))
                masks.append(_rows_with_overflow_field(numbers, is_subject, len(batch)))
        return _any_of(len(batch), masks)

    def _test_field(self, term: condition_tree.Term, batch: Batch, name: str, wanted: pa.Array) -> pa.Array:
        """Return a mask of the messages whose field `name` passes a term. If few are wanted, only those are read."""
        if not wanted.true_count:
            return wanted
        is_sparse = wanted.true_count < SPARSE_SHARE * len(wanted)
        column = batch.field_where(name, wanted if is_sparse else None)
        if column is None:
            return constant(len(wanted), value=False)
        results = self._test_column(term, column)
        return spread_results(results, wanted) if is_sparse else results

    @hook
    def test_texts(self, term: condition_tree.Term, wanted: pa.Array) -> pa.Array:
        """Return a mask of the messages whose text passes a term."""
        # A pattern is compared with each distinct form, which is a text with its variable parts masked.
        if isinstance(term, condition_tree.Pattern):
            with self._budget:
                return by_row(
                    masked_message_patterns.fitting(self._forms.dictionary, term.template), self._forms.indices
                )
        # Without an index to rule out rows, and with many of them wanted, test the batch's whole array of texts. The
        # batch builds that once for all terms.
        if not self.index and wanted.true_count >= SPARSE_SHARE * len(wanted):
            return self._test_column(term, self.batch.texts())
        return self.read_and_test(term, wanted)

    def read_and_test(self, term: condition_tree.Term, wanted: pa.Array) -> pa.Array:
        """Decode the wanted texts, and return a mask of those that pass a term.

        For a text that is not wanted, the mask has either its true result or false.
        """
        # Decide whether so many texts are wanted that testing all is faster than picking those out. A verbatim word,
        # such as a number, needs no case folding and is cheaper to test, so that point comes sooner.
        dense_share = DENSE_VERBATIM_SHARE if verbatim_word(term) else DENSE_TEXT_SHARE
        is_dense = wanted.true_count > dense_share * len(wanted)
        wanted = self.rows_to_test(term, TEXT_COLUMN, wanted)
        if not wanted.true_count:
            return wanted

        # If a large share of the texts is wanted, test them as they are stored, without picking out the wanted ones.
        if is_dense:
            return self.batch.test_texts(wanted, partial(self._test_column, term), keep=self._keeps_texts)

        # Otherwise gather the wanted texts in one array, test that, and put the results back at their rows.
        if not self._keeps_texts:
            return spread_results(self._test_column(term, self.batch.texts_where(wanted)), wanted)

        # Later terms need the texts too, so let the batch keep each decoded row group. Join the wanted texts of all
        # groups before the test, because Arrow compiles the regular expression again for each call.
        chunks = self.batch.text_chunks(wanted, keep=True)
        chosen = pa.concat_arrays([texts.filter(within) for within, texts in chunks if texts is not None])
        return spread_results(self._test_column(term, chosen), wanted)

    @cached_property
    def _forms(self) -> pa.Array:
        return masked_message_patterns.of_batch(self.batch)

    def _test_kinds(self, term: condition_tree.Term, keys: pa.Array) -> pa.Array:
        """Return whether each key's `@record(kind)`, or a kind of which that is a part, passes a term."""
        names = [covering_names(classify_record.spelled(key)) for key in keys.dictionary.to_pylist()]
        all_names = pa.array([name for of_key in names for name in of_key], pa.string())
        results = iter(self._test_column(term, all_names).to_pylist())
        results_by_key = [list(itertools.islice(results, len(of_key))) for of_key in names]
        passes = pa.array(map(any, results_by_key), pa.bool_())
        return by_row(passes, keys.indices)

    def _kind_keys_where(self, wanted: pa.Array) -> pa.Array:
        """Return the key of the kind of each message that the mask `wanted` selects. It must select at least one.

        A search may test many kinds, so each message's kind is computed only once.
        """
        # The cached column covers the whole batch, with null for the messages whose kind is not computed yet.
        cached = self._derived_cache.get(Builtin.RECORD_KIND)
        is_uncached = wanted if cached is None else pc.and_(wanted, cached.is_null())
        if is_uncached.true_count:
            computed = spread(message_kinds.of_batch(self.batch, is_uncached, str), is_uncached)
            cached = computed if cached is None else message_kinds.coalesced([cached, computed])
            self._derived_cache[Builtin.RECORD_KIND] = cached
        return self._derived_cache[Builtin.RECORD_KIND].filter(wanted)

    def _derived_column(self, subject: Builtin) -> pa.Array:
        """Return the topic, the level or a value derived from fields for each message. Computed ones are cached."""
        if subject is Builtin.TOPIC:
            return self.batch.topics()
        if subject not in self._derived_cache:
            if subject is Builtin.LEVEL:
                self._derived_cache[subject] = self.batch.levels()
            elif subject in condition_tree.RECORD_SPELLINGS:
                self._derived_cache[subject] = derived_record_values.column(
                    self.batch, condition_tree.RECORD_SPELLINGS[subject]
                )
            else:
                self._derived_cache[subject] = service_and_host.column(self.batch, subject)
        return self._derived_cache[subject]

    def _test_column(self, term: condition_tree.Term, column: pa.Array) -> pa.Array:
        """Return whether each value of a column passes a term.

        Of a dictionary column, only the distinct values are tested. Plain strings are tested in slices of bounded work.
        """
        if not len(column):
            return constant(0, value=False)

        # Every value contains the empty text.
        if isinstance(term, condition_tree.Contains) and not term.text:
            return column.is_valid()
        if not isinstance(column, pa.DictionaryArray):
            # A costlier term gets smaller slices, so that the time budget is still checked often. Allowing twice the
            # usual work of a step lets most batches stay in one slice.
            most_bytes = min(SLICE_BYTES, 2 * STEP_WORK // term_cost(term))
            results = [self._test_strings(term, values) for values in strings.slices(column, most_bytes)]
            return results[0] if len(results) == 1 else pa.concat_arrays(results)
        # A short slice of a stored column still has the dictionary of its whole row group. Testing its own values is
        # then less work.
        if len(column.dictionary) > len(column):
            return self._test_column(term, column.dictionary_decode())
        return by_row(self._test_column(term, column.dictionary), column.indices)

    def _test_strings(self, term: condition_tree.Term, values: pa.Array) -> pa.Array:
        """Return whether each string passes a search term, like `term.passes` but with Arrow.

        A null value gives null or false.
        """
        with self._budget:
            if condition_tree.ignores_colours(term) and self.may_have_colours():
                values = strings.without_colours(values)
            match term:
                case condition_tree.Contains(text=text):
                    results = containing(text, self._case_folded_for(values, text))
                case condition_tree.Equals(text=text):
                    results = pc.equal(self._case_folded_for(values, text), pa.scalar(text, pa.string()))
                case condition_tree.OneOf():
                    results = pc.is_in(values, pa.array(term.values, pa.string()))
                case condition_tree.IsNumber(spellings=spellings):
                    # A number has one or two spellings, so the first and the last are all of them.
                    results = pc.or_(pc.equal(values, spellings[0]), pc.equal(values, spellings[-1]))
                # RE2 may take seconds for a very large wildcard pattern, so Python tests that.
                # A pattern's cost is half the number of its compiled instructions, hence the factor 2.
                case condition_tree.Wildcard() if 2 * term_cost(term) > condition_tree.PATTERN_INSTRUCTIONS:
                    results = pa.array(value is not None and term.accepts(value) for value in values.to_pylist())
                case condition_tree.Wildcard() | condition_tree.WildWord() | condition_tree.Regex():
                    results = self.test_expression(term, values)
                case condition_tree.HasShape(shape=shape):
                    results = pc.equal(strings.shapes(values), shape)
                case condition_tree.ParsingTerm():
                    results = typed_value_terms.accepted(term, values)
        return results

    @hook
    def test_expression(
        self, term: condition_tree.Wildcard | condition_tree.WildWord | condition_tree.Regex, values: pa.Array
    ) -> pa.Array:
        """Whether each string matches the expression of a term."""
        if not isinstance(term, condition_tree.Regex):
            values = self._fold(values)
        elif not term.digits:  # Composition changes no digit.
            values = strings.composed(values)
        return pc.match_substring_regex(values, term.expression)

    def _case_folded_for(self, values: pa.Array, word: str) -> pa.Array:
        """Fold the values for a comparison with `word`, unless that cannot change the result, as for "10.0.0.1"."""
        return self._fold(values) if needs_folding(word) else values

    def _fold(self, values: pa.Array) -> pa.Array:
        """Return the folded values. Up to `kept_slices` results are cached, because folding non-ASCII text is slow."""
        key = strings.identity(values)
        if key not in self._folded:
            if len(self._folded) == self._kept_slices:
                return strings.folded(values)
            self._folded[key] = values, strings.folded(values)  # with `values`, so that their address is not reused
        return self._folded[key][1]


def by_row(results: pa.Array, indices: pa.Array) -> pa.Array:
    """Expand `results`, which has one boolean for each value of a dictionary, to the rows with these `indices`.

    For example, the results [false, true] and the indices [1, 0, 1] give [true, false, true].
    """
    if results.true_count > FEW_VALUES:
        return looked_up(results, indices)

    # If only a few values have passed, comparing the indices with each of those is faster than a lookup for each row.
    accepted = pc.indices_nonzero(results).to_pylist() if results.true_count else ()
    return _any_of(len(indices), (pc.equal(indices, pa.scalar(index, indices.type)) for index in accepted))


@lru_cache(maxsize=1_024)
def _cheapest_first(operands: tuple[condition_tree.Condition, ...]) -> list[condition_tree.Condition]:
    """Sort operands by cost: simple terms on fields, then words, which the index often decides, then the others.

    Operands of the same cost stay in their written order.
    """

    def highest_effort(operand: condition_tree.Condition) -> _TermEffort:
        return max((_effort_of(term) for term, _ in condition_tree.terms(operand)), default=_TermEffort.SIMPLE_FIELD)

    return sorted(operands, key=highest_effort)


class _TermEffort(enum.IntEnum):
    """The kinds of terms, in the order in which they are tested."""

    SIMPLE_FIELD = enum.auto()
    WORD = enum.auto()
    OTHER = enum.auto()
    LOGQL_STAGES = enum.auto()


def _rows_with_overflow_field(overflow: FieldArrays, is_wanted: Callable[[str], bool], row_count: int) -> pa.Array:
    """Return a mask of a batch's `row_count` rows that says which have an overflow field whose name `is_wanted`.

    `overflow` lists the fields without a column of their own. It has the name and the row of each occurrence.
    """
    name_is_wanted = pa.array(map(is_wanted, overflow.names.dictionary.to_pylist()), pa.bool_())
    rows = overflow.rows.filter(name_is_wanted.take(overflow.names.indices))
    return pc.is_in(pa.arange(0, row_count), rows)


def _effort_of(term: condition_tree.Term) -> _TermEffort:
    """Classify a term by how expensive it is to test, so that the cheap terms of a condition can go first."""
    if _runs_stages(term) or term.subject is Builtin.JSON_LINE:
        return _TermEffort.LOGQL_STAGES
    if term.subject in (Builtin.TEXT, Builtin.ANY_TEXT):
        # The index often decides a word without reading any text. It cannot do that for a verbatim term, such as a
        # number, because the texts that it keeps have "0" in place of each number.
        is_word = isinstance(term, condition_tree.Contains) and not verbatim_word(term)
        return _TermEffort.WORD if is_word else _TermEffort.OTHER

    # These subjects look like fields, but their values may have to be parsed from the text.
    may_need_texts = term.subject in (Builtin.SERVICE, Builtin.HOST, *condition_tree.ERROR_DIMENSIONS)
    return _TermEffort.SIMPLE_FIELD if is_cheap(term) and not may_need_texts else _TermEffort.OTHER


def _runs_stages(term: condition_tree.Term) -> bool:
    """True for the term that applies the stages of LogQL. Only pushed records can pass it."""
    label = label_of(term.subject)
    return bool(label and label.reading and decode_reading(label.reading).asked is Asked.PASSES)


def _searches_field(term: condition_tree.Term, name: str) -> bool:
    """True if a term on ANY_TEXT or ANY_VALUE tests a field."""
    if term.subject is Builtin.ANY_VALUE:
        return True
    return name not in NOTES and (
        not isinstance(term, condition_tree.LineRegex) or is_in_line(name, term.stream_labels)
    )


def needs_folding(word: str) -> bool:
    """False if a text contains the word exactly when the folded text does, as for numbers and IPv4 addresses."""
    return not _UNAFFECTED.fullmatch(word)


@lru_cache(maxsize=1_024)
def is_cheap(term: condition_tree.Term) -> bool:
    """True if `term.accepts` may be called for each of a few values, without a budget."""
    return term_cost(term) <= PYTHON_COST


def verbatim_word(term: condition_tree.Term) -> str:
    """The word or the whole number of a term, if it is found in the stored bytes as they are; otherwise ""."""
    if isinstance(term, condition_tree.Regex):
        return term.digits
    return term.text if isinstance(term, condition_tree.Contains) and not needs_folding(term.text) else ""


@hook
def containing(word: str, values: pa.Array) -> pa.Array:
    """Whether each string contains a word."""
    if len(word) >= LONG_WORD:
        return pc.match_substring(values, word)
    return pc.match_substring_regex(values, re2.escape(word))  # twice as fast as match_substring


def spread_results(results: pa.Array, selected: pa.Array) -> pa.Array:
    """Expand `results`, which has one boolean for each `selected` row, to a mask over all rows.

    For example, the results [false, true] for the selection [true, false, true] give [false, false, true]. The rows
    that are not selected get false, and so do null results.
    """
    if not results.true_count:
        return constant(len(selected), value=False)
    if results.true_count == len(results):
        return selected
    # `replace_with_mask` is slow for each selected row. With many of them, list the numbers of the rows that pass
    # instead. The inverse permutation of that list is non-null at exactly those rows.
    if len(results) > SPARSE_SHARE * len(selected):
        rows = true_rows(selected).filter(results).view(pa.int64())
        return pc.inverse_permutation(rows, max_index=len(selected) - 1, output_type=pa.int32()).is_valid()

    # Overwrite each true of `selected` with its result. `_any_of` only turns nulls into false here.
    return pc.replace_with_mask(selected, selected, _any_of(len(results), [results]))


def _any_of(length: int, masks: Iterable[pa.Array]) -> pa.Array:
    """The union of some masks, with false for null."""
    union = constant(length, value=False)
    for mask in masks:
        if mask.true_count:
            # In Kleene logic, `null AND false` is false, so this replaces each null by false.
            known = pc.and_kleene(mask, mask.is_valid()) if mask.null_count else mask
            union = pc.or_(union, known) if union.true_count else known
            if union.true_count == length:
                break
    return union
