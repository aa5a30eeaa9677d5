"""Finds out whether the columns of a part contain terminal colour codes, if its index is too old to say so.

Searches ignore colour codes, but these can split a word, so the index cannot rule out a column that may have them.
"""

from functools import partial

import pyarrow as pa

from common.query.arrow import strings
from common.query.condition_tree import Builtin, Subject
from nodes.storage.arrow_batch_exports import Batch
from nodes.storage.search_index_exports import FIELD, OVERFLOW_COLUMN, TEXT_COLUMN, PartIndex


def check(batch: Batch, part: PartIndex, subject: Subject) -> None:
    """Read the columns that a search on `subject` may test, and note those that have no terminal colour codes.

    Such codes can split a word, so an index cannot rule out a column that may have them. Only an index of release 0.4.0
    or earlier does not know. After this check, later scans can use its filters for the clean columns.
    """
    # `file_rows` is None if the part has hidden rows. The whole part cannot be read then, so nothing is checked.
    for column in part.unchecked_for_colours() if batch.file_rows else ():
        if _may_read(subject, column, part):
            has_colours = part.is_proven(
                f"colours in {column}", partial(_has_colours, column, batch.of_rows(part.rows))
            )
            if not has_colours:
                part.confirm_no_colours(column)


def _may_read(subject: Subject, column: str, part: PartIndex) -> bool:
    """Check whether a term on this subject may test this column of the index.

    The subject is a field's name, or something built in such as the text. A field without a column of its own is in the
    shared OVERFLOW_COLUMN.
    """
    if isinstance(subject, str):
        return column == (FIELD + subject if subject in part.entry.fields else OVERFLOW_COLUMN)
    if subject is Builtin.TEXT:
        return column == TEXT_COLUMN

    # The level and the topic are not read from these columns. Any other subject, such as the service, may read any.
    return subject not in (Builtin.LEVEL, Builtin.TOPIC)


def _has_colours(column: str, whole: Batch) -> bool:
    """Check whether any value of a column has a colour code. `whole` is the batch with all rows of the part."""
    if column == TEXT_COLUMN:
        values = whole.texts()
    elif column == OVERFLOW_COLUMN:
        values = whole.overflow().values
    else:
        values = whole.field(column.removeprefix(FIELD))
    if isinstance(values, pa.DictionaryArray):
        values = values.dictionary
    return values is not None and strings.has_colours(values)
