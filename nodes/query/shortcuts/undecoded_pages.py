"""Speeds up a search for a number: looks for it in the raw Parquet pages, and decodes only the row groups that have it.

A phrase or a wildcard also finds five digits inside longer numbers and ids, which no index knows. Many parts of files
have such digits, but few row groups do.
"""

import pyarrow as pa

from common.query.conditions import condition_tree
from nodes.query.evaluation.filters import LONG_WORD, Evaluator, verbatim_word
from nodes.query.shortcut_hooks import shortcut_for
from nodes.storage.search_index_exports import TEXT_COLUMN

RARE_NUMBER = 5  # A number of at least so many characters is missing in most row groups.


@shortcut_for(Evaluator.rows_to_test)
def _groups_with_number(
    evaluator: Evaluator, term: condition_tree.Term, column: str, wanted: pa.Array
) -> pa.Array | None:
    """Narrow `wanted` to the row groups whose raw bytes contain a term's number. Decline for other terms."""
    part = evaluator.index
    if not part:
        return None
    if isinstance(term, condition_tree.IsNumber) and term.spellings[0] in term.spellings[-1]:
        # A number may have two spellings, such as 12345 and 12345.0. Finding the first then covers both.
        word = term.spellings[0]
    elif verbatim_word(term) and not part.may_have_colours(column):  # A colour code may divide a number.
        word = verbatim_word(term)
    else:
        return None

    # A shorter number occurs in nearly every row group.
    if not RARE_NUMBER <= len(word) < LONG_WORD:
        return None
    if column == TEXT_COLUMN and len(word) == RARE_NUMBER and part.is_full_of_numbers:
        # These texts have so many numbers that most row groups have this one, and would be decompressed twice.
        return None
    return evaluator.batch.narrowed(wanted, column, word.encode())
