"""The last step of encoding, in which a protocol may add hidden fields (*notes*) to a message.

Only Loki's push API does so: its notes LAYOUT and REMAINDER let queries restore the line as it was pushed. Senders must
not be able to forge these, so fields that arrive with such a name are renamed.
"""

from typing import Any

from common.protocol.log_message import FIELDS_BYTES, canonical, text_bytes
from common.query.values.text_normalisation import EXTRACTED, LAYOUT, REMAINDER
from facade.ingest.record_types import LogRecord, ParsedBatch

_NOWHERE = "\0"  # encoded fields never contain it


class NoteWriter:
    """Adds no notes, and keeps senders from writing any. A protocol that has notes has a subclass."""

    def batch_of(self, records: list[LogRecord]) -> ParsedBatch:
        """The batch of some records with the same shared fields, with all that `of_batch` needs."""
        return ParsedBatch.of(records)

    def of_batch(
        self, _batch: Any, texts: list[str], all_fields: list[str], _times_ns: list[int] | None, /
    ) -> tuple[list[str], list[str]]:
        """The final texts and encoded fields of a batch. The times are those of its ids; None for arrival times."""
        return texts, without_layouts(all_fields)

    def of_record(self, _record: Any, text: str, fields: str, _time_ns: int, /) -> tuple[str, str]:
        """Return the final text and encoded fields of one record, whose id has the given time."""
        return text, without_layouts([fields])[0]


def without_layouts(all_fields: list[str]) -> list[str]:
    """Rename any field that would be mistaken for a layout, by appending `_extracted` to its name.

    A *layout* is the hidden field from which a line that was pushed through Loki's API is restored. Other senders must
    not be able to forge one. Each item of `all_fields` is the fields of one record as JSON. An item stays unchanged if
    renaming would make it too large.
    """
    if LAYOUT not in "".join(all_fields):
        return all_fields

    # `with_commas` does the renaming. It also replaces the outer braces with commas, so they are put back.
    renamed = ["{" + with_commas(fields)[1:-1] + "}" if LAYOUT in fields else fields for fields in all_fields]
    return [new if text_bytes(new) <= FIELDS_BYTES else old for new, old in zip(renamed, all_fields, strict=True)]


def with_commas(fields: str) -> str:
    """Replace the braces of encoded fields with commas, so that each member can be found as `,"name":`.

    A field with the name of a Loki note is renamed by appending `_extracted`.
    """
    encoded = f",{fields[1:-1]}," if fields else ","
    if "threefold." in encoded:
        for name in (LAYOUT, REMAINDER):
            unused_name = name
            while member_start(unused_name) in encoded:
                unused_name += EXTRACTED
            encoded = encoded.replace(member_start(name), member_start(unused_name))
    return encoded


def member_start(name: str) -> str:
    """How a member begins in `with_commas`. A name such as `,` could be mistaken for the middle of `"a,","b"`."""
    return f'{_NOWHERE}":' if name.startswith(",") else f",{canonical(name)}:"
