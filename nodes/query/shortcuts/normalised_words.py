"""Decides a term on the text from the normalised texts in the index, and reads only the texts that remain in doubt.

A *normalised text* is a text in lower case with "0" for each number and id, and many messages share one. If it lacks a
word that the term requires, none of its messages matches. If it contains a searched word without digits, all do.
"""

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow.columns import constant
from common.query.conditions import condition_tree, required_substrings
from nodes.query.evaluation.filters import SPARSE_SHARE, Evaluator, by_row, spread_results, verbatim_word
from nodes.query.shortcut_hooks import once_per_object, shortcut_for
from nodes.query.shortcuts import pruning
from nodes.storage.search_index_exports import PartIndex


@shortcut_for(Evaluator.test_texts)
def _test_normalised(evaluator: Evaluator, term: condition_tree.Term, wanted: pa.Array) -> pa.Array | None:
    """Return a mask of the messages whose text passes a term, reading as few texts as possible.

    The index has each message's *normalised text*, in lower case and with "0" for each number and id, such as "retry 0
    failed". That proves a match for `failed`, rules out `timeout`, and leaves `12` in doubt. Only the texts in doubt
    are read. `wanted` marks the rows whose result the caller needs; for other rows, the mask may miss a match.

    Returns None if the normalised texts would not help, so that the caller reads all texts.
    """
    part = evaluator.index
    # A Pattern term is matched against the forms of the messages, so it is left to the evaluator.
    if not part or isinstance(term, condition_tree.Pattern):
        return None
    normalised = _normalised_of(evaluator)
    # The normalised texts are those of the whole part. They save nothing if they outnumber the messages of this batch.
    if normalised is None or len(normalised.dictionary) > len(normalised):
        return None

    # Judge each distinct normalised text, and copy the verdicts to the rows; if few are wanted, only to those.
    distinct_passes, distinct_in_doubt = _judge_normalised(term, normalised.dictionary, part)
    if wanted.true_count < SPARSE_SHARE * len(wanted):
        wanted_codes = normalised.indices.filter(wanted)
        passes = spread_results(by_row(distinct_passes, wanted_codes), wanted)
        in_doubt = spread_results(by_row(distinct_in_doubt, wanted_codes), wanted)
    else:
        # For a term such as a number, most normalised texts may have a "0" that could stand for it. If they prove no
        # match either, reading all texts is faster, provided that the word needs no case folding (`verbatim_word`).
        are_most_in_doubt = distinct_in_doubt.true_count > len(normalised.dictionary) / 2
        if are_most_in_doubt and not distinct_passes.true_count and verbatim_word(term):
            return None
        passes = by_row(distinct_passes, normalised.indices)
        in_doubt = pc.and_(by_row(distinct_in_doubt, normalised.indices), wanted)
    if not in_doubt.true_count:
        return passes
    return pc.or_(passes, evaluator.read_and_test(term, in_doubt))


@once_per_object
def _normalised_of(evaluator: Evaluator) -> pa.Array | None:
    """Return each message's normalised text as a dictionary array, or None if the index lacks these texts."""
    return evaluator.batch.normalised_texts()


def _judge_normalised(term: condition_tree.Term, distinct: pa.Array, part: PartIndex) -> tuple[pa.Array, pa.Array]:
    """Decide as much of a search term as the `distinct` normalised texts of a part allow.

    Returns two masks over those texts: where all messages certainly pass, and where they may pass and must be read. For
    "retry 0 failed", the term `failed` sets the first, `12` sets the second, and `timeout` sets neither.
    """
    may_pass = pruning.normalised_may_contain_words(required_substrings.required_by(term), part)
    must_pass = part.normalised_must_contain(term.text) if isinstance(term, condition_tree.Contains) else None
    if must_pass is None:
        return constant(len(distinct), value=False), may_pass
    return must_pass, pc.and_not(may_pass, must_pass)
