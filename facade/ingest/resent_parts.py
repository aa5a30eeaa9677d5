"""Treats the parts of a long entry as one record when they arrive again, as in an import or a posted export.

The masks see the joined entry, but each part keeps its own text, because an import must store the same under each id
however the export is divided. A mask can be longer than its secret. What then no longer fits a part moves on to the
next one, and the last part is split again like any long record.

That needs the parts in one request, so our own senders do not end a request among them.
"""

import bisect
import itertools
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Literal

from msgspec.structs import replace

from common.formats.entry_parts import ENTRY, MOVED, PART, number_of
from facade.ingest.bulk_json_helpers import rows_with
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.encoding import moved_fields
from facade.ingest.encoding.record_splitting import Divider, hash_of, piece_count, with_carried_over, with_line_ends
from facade.ingest.entry_grouping import EntryPart, entries_among, is_complete, may_continue
from facade.ingest.filters.masking import Masker, record_of
from facade.ingest.json_decoding import json_in
from facade.ingest.record_types import DecodedBatch, ExactBatch, ExactRecord, Item, LogRecord

HELD_RECORDS = 10_000  # In an upload, the parts of an entry are found if they lie within so many records.
WAITING_CHARACTERS = 8_000_000  # `send --parse` holds back at most this much text for an unfinished entry.

_LINKS = (PART, ENTRY, MOVED)

DividerFactory = Callable[[LogRecord], Divider]
Prepare = Callable[[Sequence[EntryPart], Sequence[LogRecord]], list[LogRecord]]

AfterItems = Literal["more", "pause", "end"]  # what follows some items of a stream


class WaitingParts:
    """Holds back the items of a stream while a long entry in it is unfinished, so that its parts are sent together."""

    def __init__(self) -> None:
        self._items: list[Item] = []
        self._parts: list[EntryPart] = []
        self._characters = 0

    def released(self, items: Iterable[Item], after: AfterItems) -> list[Item]:
        """Add some items, and return those that need not wait. After a pause, only a part at the very end waits."""
        for item in items:
            if isinstance(item, LogRecord):
                self._characters += len(item.text)
                if PART in item.fields and number_of(item.fields):
                    self._parts.append(EntryPart.of_record(len(self._items), item.fields))
            self._items.append(item)

        open_rows = [part.row for entry in entries_among(self._parts) if may_continue(entry) for part in entry]
        waits = len(self._items) - 1 in open_rows if after == "pause" else bool(open_rows)
        if waits and after != "end" and len(self._items) < HELD_RECORDS and self._characters < WAITING_CHARACTERS:
            return []
        released, self._items, self._parts, self._characters = self._items, [], [], 0
        return released


def end_of_whole_entries(lines: Sequence[str], most: int, maskers: Sequence[Masker], *, end: str) -> int:
    """Return how many of the collector's lines can be stored now, up to `most`, if some of them are exported parts.

    The rest comes again. `end` is as in `FileChunk`. At "limit", some lines must be taken. An entry that is too long
    for one request is then divided between two parts across which the masks see no secret.
    """
    parts = []
    texts = {}
    for row, line in enumerate(lines):
        checkpoint()
        exported = json_in(line) if PART in line else None
        if isinstance(exported, dict):
            fields = {**exported, **exported["fields"]} if isinstance(exported.get("fields"), dict) else exported
            texts[row] = str(exported.get("msg", ""))
            if number_of(fields):
                parts.append(EntryPart.of_record(row, fields))

    # An entry whose other parts never come must not hold up the file. So it is unfinished only if its latest part is in
    # the last line after a pause, or else in the second half of the text.
    ends = list(itertools.accumulate(map(len, lines)))
    recent_row = len(lines) - 1 if end == "pause" else bisect.bisect(ends, ends[-1] // 2)

    taken = most
    for entry in sorted(entries_among(parts), key=lambda entry: -min(part.row for part in entry)):
        rows = sorted(part.row for part in entry)
        is_unfinished = may_continue(entry) and rows[-1] >= recent_row
        if rows[0] >= taken or not (is_unfinished or rows[-1] >= taken):
            continue
        if rows[0] or end != "limit":
            taken = rows[0]
            continue
        ended = with_line_ends([texts[part.row] for part in entry])
        text = "".join(ended)
        cuts = list(itertools.accumulate(map(len, ended[:-1])))
        row_after_cut = (max(earlier.row, later.row) for earlier, later in itertools.pairwise(entry))
        for row, cut in sorted(zip(row_after_cut, cuts, strict=True), reverse=True):
            checkpoint()
            if row <= taken and all(masker.safe_cut(text, cut) == cut for masker in maskers):
                return row
    return taken


def masked(records: Sequence[LogRecord], mask: Callable[[list[LogRecord]], list[LogRecord]]) -> list[LogRecord]:
    """Mask the parts of an entry together. The fields that tie them together stay, whatever a pattern matches."""
    links = [{name: record.fields[name] for name in _LINKS if name in record.fields} for record in records]
    unlinked = [
        replace(record, fields={name: value for name, value in record.fields.items() if name not in link})
        for record, link in zip(records, links, strict=True)
    ]
    results = mask(unlinked)
    if results == unlinked:
        return list(records)
    return [replace(record, fields={**record.fields, **link}) for record, link in zip(results, links, strict=True)]


def refitted(
    parts: Sequence[EntryPart], records: Sequence[LogRecord], most_bytes: int, divider_for: DividerFactory
) -> list[LogRecord]:
    """Return a record for each part of an entry, after moving what does not fit a message on to the next part.

    Text moves only between parts that certainly follow each other. The last of such a *run* may stay too long.
    """

    def run_of(index: int) -> tuple[int, int]:
        part = parts[index]
        return part.number - index, 0 if ENTRY in part.fields else part.position - part.number

    results: list[LogRecord] = []
    for _, indexes in itertools.groupby(range(len(parts)), run_of):
        run = [records[index] for index in indexes]
        first = parts[len(results)]
        results += _refitted_run(
            run, first, most_bytes, divider_for, is_whole=len(run) == len(parts) and is_complete(parts)
        )
    return results


def prepared_in_upload(items: Iterable[Item], prepared: Prepare) -> Iterator[Item]:
    """Yield the items of an upload in their order, with the parts of each entry as `prepared` returns them."""
    held: list[Item] = []  # all items from the first part on
    held_records = 0
    for item in items:
        has_parts = _may_have_parts(item)
        if not has_parts and not held:
            yield item
            continue
        held += _single_records(item) if has_parts else [item]
        held_records += len(item.texts) if isinstance(item, DecodedBatch | ExactBatch) else 1
        # A further part may belong to an entry that is held, so the limit is higher while parts keep coming.
        if held_records > (2 * HELD_RECORDS if has_parts else HELD_RECORDS):
            yield from _with_prepared_parts(held, prepared)
            held = []
            held_records = 0
    yield from _with_prepared_parts(held, prepared)


def _with_prepared_parts(items: list[Item], prepared: Prepare) -> list[Item]:
    """Replace the parts in a list of items by what `prepared` makes of them, and return the list."""
    records = {}
    for row, item in enumerate(items):
        if isinstance(item, LogRecord | ExactRecord) and _may_have_parts(item):
            record = record_of(item)
            # A pushed line is stored as it is, so a part inside it is not one of ours.
            if number_of(record.fields) and not record.original():
                records[row] = record

    for entry in entries_among(EntryPart.of_record(row, record.fields) for row, record in records.items()):
        results = _with_hash(entry, prepared(entry, [records[part.row] for part in entry]))
        for part, record in zip(entry, results, strict=True):
            if record != records[part.row]:
                items[part.row] = record
    return items


def _with_hash(entry: Sequence[EntryPart], records: list[LogRecord]) -> list[LogRecord]:
    """Give a hash to parts that only their former ids tie together, because an upload gives them new ids."""
    has_ids = all(part.position != part.row for part in entry)
    are_consecutive = len({part.position - part.number for part in entry}) == 1
    if ENTRY in records[0].fields or not (has_ids and are_consecutive and is_complete(entry)):
        return records
    link = hash_of(records[0])  # It includes the former id.
    return [replace(record, fields={**record.fields, ENTRY: link}) for record in records]


def _may_have_parts(item: Item) -> bool:
    if isinstance(item, LogRecord | ExactRecord):
        return PART in item.fields
    return isinstance(item, DecodedBatch | ExactBatch) and bool(rows_with(item.fields, PART))


def _single_records(item: Item) -> Iterable[Item]:
    if isinstance(item, ExactBatch):
        return map(ExactRecord, item.texts, item.fields, item.keys)
    return item.records() if isinstance(item, DecodedBatch) else [item]


def _refitted_run(
    run: list[LogRecord], first: EntryPart, most_bytes: int, divider_for: DividerFactory, *, is_whole: bool
) -> list[LogRecord]:
    """Refit consecutive parts. `is_whole` says that they are all parts of their entry."""
    # A field that no longer fits moves to the end of the text.
    all_fields = []
    texts = [record.text for record in run]
    lines = []
    for record in run:
        fields, own_lines = divider_for(record).without_excess_fields(record)
        all_fields.append(fields)
        lines += own_lines
    if lines:
        texts[-1] = "\n".join([texts[-1], *(line for _, line in lines)])
        note = moved_fields.note_of(lines, earlier=str(all_fields[-1].get(MOVED, "")))
        all_fields[-1] = {**all_fields[-1], MOVED: note}
    texts = with_carried_over(texts, most_bytes)

    # More parts need new numbers. Parts that are not here may have those already, so these also get a new hash.
    if added := piece_count(texts[-1], most_bytes) - 1:
        last = first.number + len(run) - 1
        link = hash_of(replace(run[0], key=str(first.position), text="".join(texts)))
        # The last part still names itself as the last, so that `Divider.parts` gives its pieces the new total.
        totals = [last + added] * (len(run) - 1) + [last] if is_whole else ["?"] * len(run)
        all_fields = [
            {**fields, PART: f"{number}/{total}", ENTRY: link}
            for number, fields, total in zip(itertools.count(first.number), all_fields, totals)
        ]

    results = [replace(record, fields=fields) for record, fields in zip(run, all_fields, strict=True)]
    for record, text in zip(results, texts, strict=True):
        if text != record.text:
            record.join(text)
    return results
