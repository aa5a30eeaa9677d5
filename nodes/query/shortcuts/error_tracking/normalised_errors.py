"""Speeds up the parsing of errors: parses only one of several stack traces that differ just in numbers and ids.

A *normalised text* is a text with "0" for each number and id. Messages with equal normalised texts give the same
result, unless that result contains a digit, in which case all of them are parsed. This module also skips the columns
whose normalised texts in the index have no clue of an error.
"""

import re
from collections.abc import Callable, Mapping
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow.columns import only
from common.query.error_tracking import root_cause_exception
from nodes.query.evaluation import masked_message_patterns
from nodes.query.evaluation.error_tracking import error_dimensions
from nodes.query.shortcut_hooks import shortcut_for, without_shortcuts
from nodes.storage.arrow_batch_exports import Batch
from nodes.storage.search_index_exports import FIELD

_NUMBER_OR_ID = "[A-Fa-f-]*[0-9][0-9A-Fa-f-]*"
_DIGIT = re.compile("[0-9]")
# The digits in these common package names never vary, so one trace of each normalised text is enough.
_NUMBERED_PACKAGE = re.compile(r"^(?:sqlite3|psycopg2|urllib3|jinja2|boto3|okhttp3|org\.h2|Mysql2|SQLite3)\b")


@shortcut_for(error_dimensions.read_suspects)
def _read_one_per_group(
    suspects: error_dimensions.SuspectMessages,
    _all: pa.Array,
    read: Callable[[str, Mapping[str, str]], Any],
    index_by_result: dict[Any, int],
    names_in: Callable[[Any], str | None] | None,
) -> pa.Array:
    """Parse the errors of only the first message in each group of similar ones, and reuse its result for the others.

    Similar messages differ only in numbers and ids. Each new result of `read` is added to `index_by_result`, and the
    index for each message is returned.

    A result such as the type "Http404" may depend on those very digits, so the rest of its group is parsed too.
    `names_in` gives the text to check for digits. If it is None, any result other than an empty one may vary.

    `_all` is the hook's mask of the suspects to parse. It is ignored, because the caller always selects all of them.
    """

    def read_where(wanted: pa.Array) -> pa.Array:
        return without_shortcuts(error_dimensions.read_suspects)(suspects, wanted, read, index_by_result, names_in)

    # Parse the first row of each group, and give its result to the whole group.
    group_by_row = _groups(suspects)
    first_rows = pc.index_in(pc.unique(group_by_row), group_by_row)

    # Turn those row numbers into a mask. The inverse permutation is null at every other row.
    is_first = pc.inverse_permutation(first_rows, max_index=len(group_by_row) - 1).is_valid()
    # Groups are numbered in the order of their first rows, so the n-th parsed result belongs to group n.
    result_indices = read_where(is_first).take(group_by_row)

    # Where a result may depend on digits, parse the other rows of the group too.
    depends_on_digits = [_has_digit(names_in(result)) if names_in else bool(result) for result in index_by_result]
    needs_own_parse = pc.and_not(pa.array(depends_on_digits, pa.bool_()).take(result_indices), is_first)
    if not needs_own_parse.true_count:
        return result_indices
    return pc.replace_with_mask(result_indices, needs_own_parse, read_where(needs_own_parse))


@shortcut_for(error_dimensions.columns_to_examine)
def _columns_with_clues(batch: Batch) -> set[str] | None:
    """Return the fields whose normalised texts in the index have a clue of an error; None without an index."""
    if not (part := batch.index):
        return None
    with_texts = [FIELD + name for name in batch.columns if FIELD + name in part.entry.text_columns]
    return {
        column.removeprefix(FIELD) for column in part.columns_matching_normalised(root_cause_exception.CLUE, with_texts)
    }


def _groups(suspects: error_dimensions.SuspectMessages) -> pa.Array:
    """Return a group number for each message. A group's texts and fields differ only in numbers and ids.

    The groups are numbered in the order of their first messages.
    """
    # Messages are compared by their normalised texts (`text_codes`, with -1 for a text without a sign of an error).
    # Those are in lower case, so `_spellings` adds the case. Each field is compared in the same two ways.
    keys = [_spellings(only(suspects.texts, pc.greater_equal(suspects.text_codes, 0)))]
    for column in suspects.fields.values():
        keys.append(masked_message_patterns.normalise_texts(column.dictionary).indices.take(column.indices))
        keys.append(_spellings(column.dictionary).take(column.indices))
    group_numbers = suspects.text_codes.dictionary_encode().indices

    # Divide the groups by one key after another: pack the group and the key's code into 64 bits, and renumber.
    for codes in keys:
        group_numbers = (
            pc.add(pc.shift_left(group_numbers.cast(pa.int64()), 32), codes.fill_null(-1)).dictionary_encode().indices
        )
    return group_numbers


def _spellings(texts: pa.Array) -> pa.Array:
    """A number for each text without its numbers and ids. It keeps the case, so it tells HttpError from HTTPError."""
    return pc.replace_substring_regex(texts, _NUMBER_OR_ID, "0").dictionary_encode().indices


def _has_digit(text: str | None) -> bool:
    return bool(text and _DIGIT.search(_NUMBERED_PACKAGE.sub("", text)))
