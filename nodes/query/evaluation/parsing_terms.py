"""Evaluates the terms that parse a value (`tree.ParsingTerm`) on columns, and rules columns out by their index."""

import pyarrow as pa
import pyarrow.compute as pc

from common.query import arrays, networks, tree
from common.query.arrow import quantities, strings
from nodes.storage.index import FIELD, PartIndex

RELATIONS = {"<": pc.less, "<=": pc.less_equal, ">": pc.greater, ">=": pc.greater_equal}

_READERS = {"number": quantities.numbers, "duration": quantities.seconds, "size": quantities.sizes}


def accepted(term: tree.ParsingTerm, values: pa.Array) -> pa.Array:
    """`term.accepts` for each of some strings; null counts as false."""
    match term:
        case tree.Compare():
            return _compare(term, values)
        case tree.CompareQuantity():
            return RELATIONS[term.relation](_READERS[term.kind](values), term.bound)
        case tree.HasElement() if not (is_array := pc.starts_with(values, "[")).true_count:
            return is_array
        case tree.HasElement() | tree.InNetwork():
            return _has_member(term, values)
        case tree.Unreadable(kind="address"):
            return pc.invert(pc.match_substring_regex(strings.folded(values), networks.expression(*networks.ALL)))
        case tree.Unreadable(kind=kind):
            return pc.and_(values.is_valid(), _READERS[kind](values).is_null())
    raise NotImplementedError


def may_pass(term: tree.ParsingTerm, column: str, part: PartIndex) -> bool:
    """False if the types, the bounds or the known values of a column show that none of its values passes a term."""
    entry = part.entry
    bounds = entry.number_bounds.get(column)
    if bounds and isinstance(term, tree.Compare):
        return _may_compare(term, bounds)
    if isinstance(term, tree.HasElement):
        if part.may_have_colours(column):  # they may hide the start of an array
            return True
        if entry.array_columns is not None:
            return column in entry.array_columns
        return column in entry.text_columns and not part.is_proven(f"no array in {column}", lambda: False)
    if not (isinstance(term, tree.Unreadable) and column.startswith(FIELD)):
        return True

    def is_readable() -> bool:
        if bounds and term.kind in ("number", "size"):
            return True
        known = part.values(column.removeprefix(FIELD))
        if column not in entry.text_columns and term.kind in ("number", "size"):
            return {"true", "false"}.isdisjoint(known.values)  # a hint may miss one boolean among countless numbers
        return known.is_complete and not accepted(term, pa.array(known.values, pa.string())).true_count

    return not part.is_proven(f"{term.kind} in {column}", is_readable)


def confirm_readable(term: tree.Unreadable, part: PartIndex) -> None:
    """Note for `may_pass` that a scan of a whole part has found no value that passes a term."""
    if isinstance(term.subject, str):
        part.confirm(f"{term.kind} in {FIELD}{term.subject}")


def note_values(term: tree.Term, name: str, values: pa.Array, part: PartIndex) -> None:
    """Given all values of a field, note for `may_pass` what an index of 0.3.0 lacks: that none is an array."""
    if isinstance(term, tree.HasElement) and part.entry.array_columns is None:
        distinct = values.dictionary if isinstance(values, pa.DictionaryArray) else values
        if not pc.starts_with(distinct, "[").true_count:
            part.confirm(f"no array in {FIELD}{name}")


def _has_member(term: tree.HasElement | tree.InNetwork, values: pa.Array) -> pa.Array:
    folded = strings.folded(values)
    results = pc.match_substring_regex(folded, term.expression)
    is_open = pc.and_not(pc.starts_with(values, "["), results)
    if is_open.true_count and isinstance(term, tree.HasElement) and (words := arrays.words_of(term.parts)):
        is_open = pc.and_(is_open, pc.match_substring(folded, words[-1]))
    if not is_open.true_count:
        return results
    is_open = pc.and_(is_open, pc.match_substring_regex(folded, term.decoded))
    decoded = pa.array(map(term.accepts_decoded, values.filter(is_open).to_pylist()), pa.bool_())
    return pc.replace_with_mask(results, is_open, decoded)


def _may_compare(term: tree.Compare, bounds: tuple[float, float]) -> bool:
    """False if no number within two bounds passes a term."""
    number = float(term.number)
    if abs(number) >= tree.EXACT_FLOATS and number in bounds:  # Only the digits can tell such large integers apart.
        return True
    return any(tree.RELATIONS[term.relation](bound, number) for bound in bounds)


def _compare(term: tree.Compare, values: pa.Array) -> pa.Array:
    numbers, bound = quantities.numbers(values), float(term.number)
    results = RELATIONS[term.relation](numbers, bound)
    if abs(bound) < tree.EXACT_FLOATS:
        return results
    is_tie = pc.equal(numbers, bound)  # as floats, which cannot tell such large integers apart
    exact = pa.array(map(term.accepts, values.filter(is_tie).to_pylist()), pa.bool_())
    return pc.replace_with_mask(results, is_tie, exact)
