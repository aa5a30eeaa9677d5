"""Evaluates an expression tree on a batch.

Most fields are dictionary-encoded, so a term tests each distinct value once, and the rows look up the result.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from functools import partial

import pyarrow as pa
import pyarrow.compute as pc
import re2

from common.protocol.messages import Count, Read, Survey
from common.protocol.search import Search, condition_of
from common.query import tree
from common.query.text import composed
from common.query.tree import Builtin
from nodes.storage.log.snapshot import Log
from nodes.storage.log.windows import ScanWindow, windows
from nodes.storage.read import strings
from nodes.storage.segments.batch import Batch
from nodes.storage.segments.reader import Reader
from nodes.storage.values import ABOVE_ALL

SLICE_BYTES = 500_000  # of strings that are tested at once: they stay in the processor's cache
FIELDS_PER_TEXT = 4  # reading so many fields takes about as long as searching the texts
FEW_VALUES = 4  # comparing each row with so many matching values is faster than a lookup

_RELATIONS = {"<": pc.less, "<=": pc.less_equal, ">": pc.greater, ">=": pc.greater_equal}


def matching(batch: Batch, search: Search) -> pa.Array:
    """Whether the search finds each message, as booleans without nulls."""
    return _evaluate(batch, condition_of(search))


def windows_of(
    log: Log, request: Read | Count | Survey, *, cost: int, newest_first: bool = False, reads_texts: bool = True
) -> Iterator[ScanWindow]:
    """The windows of a request, without the segments that their indexes rule out."""
    may_match = partial(_may_match, condition_of(request.search))
    bounds = request.after, request.before or ABOVE_ALL
    return windows(log, *bounds, newest_first=newest_first, cost=cost, reads_texts=reads_texts, may_match=may_match)


def reads_texts(search: Search) -> bool:
    """True if a search reads the texts of messages, which are most of a segment."""
    subjects = (term.subject for term, _ in tree.terms(condition_of(search)))
    return any(isinstance(subject, Builtin) and subject is not Builtin.LEVEL for subject in subjects)


def cost(search: Search) -> int:
    """The worst-case work for one message, in searches for one word. Windows shrink by it, so that they end in time."""
    by_subject = Counter[tree.Subject]()
    for term, _ in tree.terms(condition_of(search)):
        work = tree.compiled(term.expression).programsize // 2 if isinstance(term, tree.Regex | tree.Wildcard) else 1
        by_subject[term.subject] += work
    # Different fields are different bytes of a message, so the work on them does not add up.
    of_fields = [by_subject.pop(subject) for subject in list(by_subject) if isinstance(subject, str)]
    return max(1, by_subject.total() + max(of_fields, default=0) + len(of_fields) // FIELDS_PER_TEXT)


def columns_named(batch: Batch, name: str) -> list[pa.Array]:
    """The values of a field; there are several columns if its name is stored in several Unicode compositions."""
    spellings = [name] if name.isascii() else [stored for stored in batch.names() if composed(stored) == composed(name)]
    return [column for column in map(batch.field, spellings) if column is not None]


def _may_match(condition: tree.Condition, reader: Reader) -> bool:
    match condition:
        case tree.And(operands):
            return all(_may_match(operand, reader) for operand in operands)
        case tree.Or(operands):
            return any(_may_match(operand, reader) for operand in operands)
        case tree.Equals(str(name), text) if name.isascii():
            return reader.may_have(name, text)
    return True


def _evaluate(batch: Batch, condition: tree.Condition) -> pa.Array:
    match condition:
        case tree.Not(operand):
            return pc.invert(_evaluate(batch, operand))
        case tree.Or(operands):
            return _any_of(len(batch), (_evaluate(batch, operand) for operand in operands))
        case tree.And(operands):
            mask = _constant(len(batch), value=True)
            for operand in operands:
                mask = pc.and_(mask, _evaluate(batch, operand))
                if not mask.true_count:  # the other operands need not read their columns
                    break
            return mask
        case _:
            return _any_of(len(batch), _test_subject(batch, condition))


def _test_subject(batch: Batch, term: tree.Term) -> Iterator[pa.Array]:
    """The results of a term for the columns that its subject stands for."""
    if isinstance(term.subject, str):
        yield from (_test_column(term, column) for column in columns_named(batch, term.subject))
    elif term.subject is Builtin.LEVEL:
        yield _test_column(term, batch.levels())
    else:
        yield _test_column(term, batch.texts())
    if term.subject is Builtin.ANY_TEXT:
        for name in batch.columns:
            if (vocabulary := batch.vocabulary(name)) and not _test(term, vocabulary).true_count:
                continue
            if (mask := _test_column(term, batch.field(name))).true_count:
                yield pc.and_(mask, batch.is_text(name))
        members = batch.overflow()
        if (mask := _test_column(term, members.values)).true_count:
            yield pc.is_in(pa.arange(0, len(batch)), members.rows.filter(pc.and_(mask, members.is_text)))


def _test_column(term: tree.Term, column: pa.Array) -> pa.Array:
    if not len(column):
        return _constant(0, value=False)
    if not isinstance(column, pa.DictionaryArray):
        rows = max(1, len(column) * SLICE_BYTES // column.nbytes)
        return pa.concat_arrays([_test(term, column.slice(start, rows)) for start in range(0, len(column), rows)])
    if len(column.dictionary) > len(column):  # a small part of a row group
        return _test_column(term, column.dictionary_decode())
    results, indices = _test_column(term, column.dictionary), column.indices
    if results.true_count > FEW_VALUES:
        return results.take(indices)
    accepted = pc.indices_nonzero(results).cast(indices.type) if results.true_count else ()
    return _any_of(len(column), (pc.equal(indices, index) for index in accepted))


def _test(term: tree.Term, values: pa.Array) -> pa.Array:
    """`term.accepts` for each of some strings; null counts as false."""
    match term:
        case tree.Contains(text=text) | tree.Equals(text=text) if strings.lacks(values, text):
            results = _constant(len(values), value=False)
        case tree.Contains(text=""):
            results = values.is_valid()
        case tree.Contains(text=text):  # a regular expression is twice as fast as match_substring
            results = pc.match_substring_regex(strings.folded(values), re2.escape(text))
        case tree.Equals(text=text):
            results = pc.equal(strings.folded(values), text)
        case tree.Wildcard():
            results = pc.match_substring_regex(strings.folded(values), term.expression)
        case tree.Regex():
            results = pc.match_substring_regex(strings.composed(values), term.expression)
        case tree.Compare():
            results = _compare(term, values)
    return results


def _compare(term: tree.Compare, values: pa.Array) -> pa.Array:
    numbers, bound = strings.numbers(values), float(term.number)
    results = _RELATIONS[term.relation](numbers, bound)
    if abs(bound) < tree.EXACT_FLOATS:
        return results
    is_tie = pc.equal(numbers, bound)  # as floats, which cannot tell such large integers apart
    exact = pa.array(map(term.accepts, values.filter(is_tie).to_pylist()), pa.bool_())
    return pc.replace_with_mask(results, is_tie, exact)


def _any_of(length: int, masks: Iterable[pa.Array]) -> pa.Array:
    """The union of some masks, with false for null."""
    union = _constant(length, value=False)
    for mask in masks:
        if mask.true_count:
            known = pc.and_kleene(mask, mask.is_valid()) if mask.null_count else mask
            union = pc.or_(union, known) if union.true_count else known
            if union.true_count == length:
                break
    return union


def _constant(length: int, *, value: bool) -> pa.Array:
    bits = (b"\xff" if value else b"\0") * (length // 8 + 1)
    return pa.Array.from_buffers(pa.bool_(), length, [None, pa.py_buffer(bits)])
