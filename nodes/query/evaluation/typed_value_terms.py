"""Evaluates the search terms that must parse a value, such as `took>2s` or a test for a network, on whole columns."""

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import number_and_unit_parsing, strings
from common.query.conditions import condition_tree, ip_networks, json_array_search

RELATIONS = {"<": pc.less, "<=": pc.less_equal, ">": pc.greater, ">=": pc.greater_equal}

_READERS = {
    "number": number_and_unit_parsing.numbers,
    "duration": number_and_unit_parsing.seconds,
    "size": number_and_unit_parsing.sizes,
}


def accepted(term: condition_tree.ParsingTerm, values: pa.Array) -> pa.Array:
    """Return whether each string passes a term such as `took>2s`, like `term.accepts` but with Arrow.

    A value that is null, or that a comparison cannot parse, may give null instead of false.
    """
    match term:
        case condition_tree.Compare():
            return _compare(term, values)
        case condition_tree.CompareQuantity():
            quantities = _READERS[term.kind](values)
            return RELATIONS[term.relation](quantities, term.bound)
        case condition_tree.HasElement():
            is_array = pc.starts_with(values, "[")
            # Only an array can pass. If there is none, this mask has no true, and is itself the answer.
            return _has_member(term, values) if is_array.true_count else is_array
        case condition_tree.InNetwork():
            return _has_member(term, values)
        # These terms find the values that cannot be parsed, as examples for a hint to the user.
        case condition_tree.Unreadable(kind="address"):
            is_address = pc.match_substring_regex(strings.folded(values), ip_networks.expression(*ip_networks.ALL))
            return pc.invert(is_address)
        case condition_tree.Unreadable(kind=kind):
            return pc.and_(values.is_valid(), _READERS[kind](values).is_null())
    raise NotImplementedError


def _has_member(term: condition_tree.HasElement | condition_tree.InNetwork, values: pa.Array) -> pa.Array:
    """Return whether each value is a JSON array with the term's element, or has an address in the term's network.

    A regular expression decides most values. The JSON arrays that it cannot decide, such as those with escapes, are
    decoded in Python.
    """
    folded = strings.folded(values)
    results = pc.match_substring_regex(folded, term.expression)

    # An array that did not match may still pass once it is decoded, unless it lacks even the element's last word.
    is_undecided = pc.and_not(pc.starts_with(values, "["), results)
    if is_undecided.true_count and isinstance(term, condition_tree.HasElement):
        element_words = json_array_search.words_of(term.parts)
        if element_words:
            is_undecided = pc.and_(is_undecided, pc.match_substring(folded, element_words[-1]))
    if not is_undecided.true_count:
        return results

    # `term.decoded` is a regular expression that finds the arrays which need decoding.
    needs_decoding = pc.and_(is_undecided, pc.match_substring_regex(folded, term.decoded))
    arrays = values.filter(needs_decoding).to_pylist()
    decoded_results = pa.array(map(term.accepts_decoded, arrays), pa.bool_())
    return pc.replace_with_mask(results, needs_decoding, decoded_results)


def _compare(term: condition_tree.Compare, values: pa.Array) -> pa.Array:
    """Compare each value with the term's number. With a very large number, ties are checked exactly in Python."""
    numbers, bound = number_and_unit_parsing.numbers(values), float(term.number)
    results = RELATIONS[term.relation](numbers, bound)
    if abs(bound) < condition_tree.EXACT_FLOATS:
        return results
    is_tie = pc.equal(numbers, bound)  # as floats, which cannot tell such large integers apart
    exact = pa.array(map(term.accepts, values.filter(is_tie).to_pylist()), pa.bool_())
    return pc.replace_with_mask(results, is_tie, exact)
