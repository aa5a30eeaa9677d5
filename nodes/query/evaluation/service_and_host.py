"""Derives the service and the host of messages (`common.query.records.service_and_host`) for whole columns.

The *subject* says which of the two is wanted. The first of the subject's FIELDS that gives a name decides. If none
does, the name may come from the text, as in a line of syslog.
"""

from collections.abc import Iterable

import pyarrow as pa
import pyarrow.compute as pc

from common.formats.ansi_colours import ESCAPE
from common.formats.line_prefixes import MAY_NAME_HOST, MAY_NAME_SERVICE
from common.query.conditions.condition_tree import Builtin, Subject
from common.query.records.service_and_host import FIELDS, is_denial, name_in, name_in_text
from nodes.query.shortcut_hooks import hook
from nodes.storage.arrow_batch_exports import Batch

MAY_NAME: dict[Subject, str] = {
    Builtin.SERVICE: f"{MAY_NAME_SERVICE}|{ESCAPE}",
    Builtin.HOST: f"{MAY_NAME_HOST}|{ESCAPE}",
}
DENIED = "\ud800"  # stands for the name of a message whose note says that it has none; no stored text has this


@hook
def column(batch: Batch, subject: Subject) -> pa.Array:
    """Return the service or the host of each stored message, as a dictionary array with null for none.

    It goes through the subject's fields in order of precedence, and parses the texts of the rows that are still
    unnamed.
    """
    batch = batch.as_stored()
    present_fields = set(batch.names())
    # The result grows in these two: a code for each distinct name, and the code of each row, or null so far.
    codes: dict[str, int] = {}
    row_codes = pa.nulls(len(batch), pa.int32())

    def filled_in(names: Iterable[str | None], name_indices: pa.Array) -> pa.Array:
        """Return `row_codes` with each unnamed row filled in. `name_indices` selects one of `names` for each row."""
        name_codes = [None if name is None else codes.setdefault(name, len(codes)) for name in names]
        # The names have got the codes 0, 1, 2 and so on, as is usual for the first field, so no lookup is needed.
        if name_codes == list(range(len(name_codes))):
            new_codes = name_indices.cast(pa.int32())
        else:
            new_codes = pa.array(name_codes, pa.int32()).take(name_indices)
        return new_codes if row_codes.null_count == len(row_codes) else pc.coalesce(row_codes, new_codes)

    for field in FIELDS[subject]:  # They are in the order of precedence.
        if not row_codes.null_count:
            break
        stored = batch.field(field) if field in present_fields else None
        if stored is None:
            continue
        values = stored.dictionary_encode()
        if len(values.dictionary) > len(values):
            # A small part of a row group has the dictionary of the whole group. Drop its unused entries.
            values = values.dictionary_decode().dictionary_encode()
        row_codes = filled_in((name_or_denial(field, value) for value in values.dictionary.to_pylist()), values.indices)

    if row_codes.null_count:
        values = names_in_texts(batch, subject, row_codes.is_null())
        row_codes = filled_in(values.dictionary.to_pylist(), values.indices)

    if DENIED in codes:
        # DENIED is a placeholder for the messages in which a field says explicitly that there is no name. It has kept
        # later fields and the text from naming them. In the result, it becomes null.
        names = pa.array([None if name == DENIED else name for name in codes], pa.string()).dictionary_encode()
        return names.take(row_codes)
    return pa.DictionaryArray.from_arrays(row_codes, pa.array(list(codes), pa.string()))


def name_or_denial(field: str, value: str) -> str | None:
    """Return the name that a field's value gives, DENIED if it says that there is none, or None if it says nothing."""
    name = name_in(field, value)
    return DENIED if is_denial(field, name) else name


@hook
def names_in_texts(batch: Batch, subject: Subject, wanted: pa.Array) -> pa.Array:
    """Parse the service or host from the text of each wanted message, as a dictionary array with null for others."""
    names = pa.nulls(len(batch), pa.string())
    if wanted.true_count:
        texts = batch.texts_where(wanted)
        may_name = pc.match_substring_regex(texts, MAY_NAME[subject])  # Parsing in Python is slow.
        parsed = pa.array((name_in_text(subject, text) for text in texts.filter(may_name).to_pylist()), pa.string())

        # The inner call widens `may_name`, which covers only the wanted rows, to a mask over the whole batch.
        names = pc.replace_with_mask(names, pc.replace_with_mask(wanted, wanted, may_name), parsed)
    return names.dictionary_encode()
