"""Parses the lines of a Loki push, and gives each JSON line a *signature* that describes all but its values.

`fields_to_restore_lines` must record how to restore each line. Lines with equal signatures need that work only once.
"""

from collections.abc import Iterable
from itertools import compress, repeat
from operator import not_
from typing import Any

from facade.ingest.bulk_json_helpers import rows_where
from facade.ingest.parsing.batch_parsing import BatchReader, JsonColumns
from facade.ingest.record_types import ParsedBatch, lines_of
from facade.loki.storing.pushed_record_types import ParsedStream


class PushReader(BatchReader):
    """Reads the records of a push."""

    keeps_precise_times = True  # the pushed times order a stream
    describes_json = True

    def _read_json(self, batch: ParsedBatch, texts_to_parse: list[str], are_json: list[bool]) -> JsonColumns | None:
        columns = super()._read_json(batch, texts_to_parse, are_json)
        if columns and isinstance(batch, ParsedStream):
            _add_signatures(batch, columns)
        return columns


def _add_signatures(batch: ParsedStream, columns: JsonColumns) -> None:
    """Give each JSON line of a batch a *signature*: a tuple that is equal for lines that differ only in their values.

    Lines with one signature share the hidden field that restores them, so that is computed only once. This also sets
    `batch.line_times` to each line's timestamp. In `columns`, `texts` and `times` have the name and the value of the
    member with each line's text and time, and `other_rows` are the lines that were parsed individually.
    """
    lines, members, texts, times, other_rows = columns

    # `ends` is what each pushed line has after its JSON text, such as a line break. Usually that is nothing.
    sent = [push.line for push in batch.pushes]
    ends = repeat("") if sent == lines.texts else map(str.removeprefix, sent, lines.texts)
    separators = lines.separators()
    time_types = map(type, times.values)
    # The order of these columns is that of LineSignature.
    batch.signatures = list(zip(texts.names, times.names, separators, ends, time_types, *members, strict=False))
    batch.line_times = times.values

    for row in _rows_without_signature(batch, texts.values, separators, other_rows):
        batch.signatures[row] = None


def _rows_without_signature(
    batch: ParsedStream, sent_messages: list[Any], separators: list[str], parsed_individually: Iterable[int]
) -> list[int]:
    """Return the indexes of the JSON lines that cannot be rebuilt exactly from their stored values alone.

    These are the lines in `parsed_individually`, those with unusual spacing or escapes (their item in `separators` is
    ""), and those whose message was changed for storing. `sent_messages` has each line's message as it was sent, such
    as `paid` for `{"msg":"paid"}`, or None.
    """
    rows = list(parsed_individually)
    if not all(separators):
        rows += rows_where(map(not_, separators))

    # A stored text may have lost its final line break. `lines_of` returns the same list if no text has one.
    present_messages = list(filter(None, sent_messages))
    has_final_line_break = lines_of(present_messages) is not present_messages
    if has_final_line_break:
        rows_with_message = compress(range(len(batch.pushes)), sent_messages)
        rows += (row for row in rows_with_message if sent_messages[row] != batch.texts[row])
    return rows
