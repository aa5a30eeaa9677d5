"""Lets `extract` and `regexp` skip the texts that lack the fixed words of their pattern, without decoding them.

The index has each row's *normalised text*, with "0" for each number and id, and those show which texts have the words.
The other texts cannot fit, unless they are wrappers such as JSON, in which the words may be escaped.
"""

import functools

import pyarrow as pa
import pyarrow.compute as pc

from common.formats.unwrap_inner_message import WRAPPER_MARKERS
from common.query.conditions import required_substrings
from common.query.conditions.condition_tree import Builtin, Regex
from common.query.pipelines.column_types import column_name
from common.query.stages.extract import FirstMatch
from nodes.query.evaluation.arrow_rows_for_stages import BatchRows
from nodes.query.evaluation.filters import by_row
from nodes.query.shortcut_hooks import shortcut_for
from nodes.query.shortcuts import pruning


@shortcut_for(BatchRows.compute_from_text)
def _skip_impossible_texts(rows: BatchRows, function: object) -> pa.Array | None:
    """Run the pattern of an `extract` or `regexp` stage only on the texts that contain its fixed words.

    For `took (?P<ms>[0-9]+)`, the index shows which texts lack "took", so those need not be decoded. Return None, which
    declines this shortcut, if the index cannot rule out any row.
    """
    if not isinstance(function, FirstMatch):  # the function that applies the pattern of such a stage
        return None
    # The index sees texts without their colour codes, so it cannot judge a pattern that looks for those.
    stored = rows.batch.stored
    if not function.stage.ignores_colours or not stored.index:
        return None

    # The index has each text in lower case, with "0" for each number and id. That is useless if a stage has replaced
    # the text.
    normalised = stored.normalised_texts()
    if normalised is None or rows.batch.written_field(column_name(Builtin.TEXT)):
        return None

    # Test each distinct normalised text, and copy the results to the rows.
    distinct_may_fit = pruning.normalised_may_contain_words(_required_by(function.stage.pattern), stored.index)
    may_fit = pc.and_(rows.batch.mask, by_row(distinct_may_fit, normalised.indices))
    if may_fit.true_count == len(rows):
        return None
    return matches_among(rows, function, may_fit)


def matches_among(rows: BatchRows, function: FirstMatch, wanted: pa.Array) -> pa.Array:
    """Apply a pattern to the texts of the `wanted` messages, and return a match for each row, null for the others."""
    stored, mask = rows.batch.stored, rows.batch.mask
    if not wanted.true_count:
        return pa.nulls(len(rows), pa.struct([(name, pa.string()) for name in function.stage.names]))
    matches = rows.compute(function, stored.texts_where(wanted))

    # Put each match at its place among the rows. If rows 0 and 2 of three are wanted, take [0, null, 1].
    positions = pc.indices_nonzero(wanted.filter(mask)).view(pa.int64())
    return matches.take(pc.inverse_permutation(positions, max_index=len(rows) - 1))


@functools.lru_cache(maxsize=256)
def _required_by(pattern: str) -> required_substrings.Words:
    """Return what a text must contain to fit a pattern: the pattern's words, or else the sign of a wrapper.

    Inside a wrapper such as JSON, the words may be escaped, so such a text cannot be ruled out.
    """
    markers = [marker.decode() for marker in WRAPPER_MARKERS]
    # One such sign is "msg=". If a combining slash follows it, normalisation fuses that with the "=" into this
    # character.
    markers.append("\N{NOT EQUAL TO}")
    return required_substrings.Words(
        needs_all=False, items=(required_substrings.required_by(Regex(Builtin.TEXT, pattern)), *markers)
    )
