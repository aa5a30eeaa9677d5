"""Treats the parts of a long entry as one record when they arrive again, as in an import or a posted export.

The masks see the joined entry, but each part keeps its own text, because an import must store the same under each id
however the export is divided. A mask can be longer than its secret. What then no longer fits a part moves on to the
next one, and the last part is split again like any long record.
"""

import itertools
import uuid
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from common.formats.entry_parts import ENTRY, PART, number_of, total_of
from facade.ingest.bulk_json_helpers import rows_with
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.encoding.record_splitting import Divider, hash_of, piece_count, with_carried_over
from facade.ingest.filters.masking import record_of
from facade.ingest.record_types import DecodedBatch, ExactBatch, ExactRecord, Item, LogRecord

OPEN_ENTRIES = 20  # A stray part is compared with so many incomplete entries before it.
HELD_RECORDS = 10_000  # In an upload, the parts of an entry are found if they lie within so many records.


class ResentPart(NamedTuple):
    """A part that has arrived.

    Attributes:
        row: its index in the caller's list.
        position: its id as a number. The parts of an entry usually have consecutive ones.
    """

    row: int
    position: int
    fields: Mapping[str, Any]

    @property
    def number(self) -> int:
        return number_of(self.fields)


DividerFactory = Callable[[LogRecord], Divider]
Prepare = Callable[[Sequence[ResentPart], Sequence[LogRecord]], list[LogRecord]]


def entries_among(parts: Iterable[ResentPart]) -> list[list[ResentPart]]:
    """Group parts that come in any order by their entries, and sort each entry by its numbers.

    Parts without a hash are grouped by a guess if their ids are not consecutive. That can only make the masks see more.
    """
    runs: dict[tuple[str, int], dict[int, ResentPart]] = {}
    repeated = []
    for part in sorted(parts, key=lambda part: part.position):
        checkpoint()
        run = runs.setdefault((_hash_in(part), part.position - part.number), {})
        if run.setdefault(part.number, part) is not part:
            repeated.append({part.number: part})

    # A collector may have sent an entry in several requests, and a retry may have stored some of its parts later.
    entries = []
    incomplete: dict[str, list[dict[int, ResentPart]]] = {}  # by hash
    for run in (*runs.values(), *repeated):
        checkpoint()
        if is_complete(run.values()):
            entries.append(run)
            continue
        earlier = incomplete.setdefault(_hash_in(_any_of(run)), [])
        fitting = [entry for entry in reversed(earlier[-OPEN_ENTRIES:]) if _may_be_of(entry, run)]
        if fitting:
            max(fitting, key=lambda entry: _equal_fields(entry, run)).update(run)
        else:
            earlier.append(run)
            entries.append(run)
    return [[entry[number] for number in sorted(entry)] for entry in entries]


def is_complete(parts: Collection[ResentPart]) -> bool:
    """True if some parts with different numbers are a whole entry."""
    last = max(parts, key=lambda part: part.number)
    return total_of(last.fields) == str(last.number) == str(len(parts))


def masked(records: Sequence[LogRecord], mask: Callable[[list[LogRecord]], list[LogRecord]]) -> list[LogRecord]:
    """Mask the parts of an entry together. The fields that tie them together stay, whatever a pattern matches."""
    links = [{name: record.fields[name] for name in (PART, ENTRY) if name in record.fields} for record in records]
    unlinked = [
        replace(record, fields={name: value for name, value in record.fields.items() if name not in link})
        for record, link in zip(records, links, strict=True)
    ]
    results = mask(unlinked)
    if results == unlinked:
        return list(records)
    return [replace(record, fields={**record.fields, **link}) for record, link in zip(results, links, strict=True)]


def refitted(
    parts: Sequence[ResentPart], records: Sequence[LogRecord], most_bytes: int, divider_for: DividerFactory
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

    for entry in entries_among(
        ResentPart(row, _position(record, row), record.fields) for row, record in records.items()
    ):
        results = _with_hash(entry, prepared(entry, [records[part.row] for part in entry]))
        for part, record in zip(entry, results, strict=True):
            if record != records[part.row]:
                items[part.row] = record
    return items


def _with_hash(entry: Sequence[ResentPart], records: list[LogRecord]) -> list[LogRecord]:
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


def _position(record: LogRecord, row: int) -> int:
    """Return the id that a line of an export has had, which is a field now, or else the record's row."""
    try:
        return uuid.UUID(str(record.fields.get("id"))).int
    except ValueError:
        return row


def _refitted_run(
    run: list[LogRecord], first: ResentPart, most_bytes: int, divider_for: DividerFactory, *, is_whole: bool
) -> list[LogRecord]:
    """Refit consecutive parts. `is_whole` says that they are all parts of their entry."""
    # A field that no longer fits moves to the end of the text.
    all_fields = []
    texts = [record.text for record in run]
    for record in run:
        fields, lines = divider_for(record).without_excess_fields(record)
        all_fields.append(fields)
        texts[-1] = "\n".join([texts[-1], *lines])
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


def _hash_in(part: ResentPart) -> str:
    return str(part.fields.get(ENTRY, ""))


def _any_of(entry: Mapping[int, ResentPart]) -> ResentPart:
    return next(iter(entry.values()))


def _may_be_of(entry: Mapping[int, ResentPart], run: Mapping[int, ResentPart]) -> bool:
    totals = {total_of(_any_of(parts).fields) for parts in (entry, run)} - {"?"}
    return len(totals) <= 1 and entry.keys().isdisjoint(run.keys())


def _equal_fields(entry: Mapping[int, ResentPart], run: Mapping[int, ResentPart]) -> int:
    fields = _any_of(entry).fields
    return sum(fields.get(name) == value for name, value in _any_of(run).fields.items())
