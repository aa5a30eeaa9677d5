"""Decides which parts belong to one long entry, both for parts that arrive again and for stored ones.

The parts of an entry share the hash in the field ENTRY, but equal entries have equal hashes, and older parts have none.
So the ids decide first. A facade gives consecutive ids to the parts that it stores in one step, and these form a *run*.
Most entries are one run. Several runs are joined if their hashes are equal and their numbers complement each other.
Without a hash that is a guess, which is enough to mask or show an entry, but not to erase it.
"""

import uuid
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple, Self

from common.formats.entry_parts import ENTRY, PART, number_of, total_of
from common.protocol.log_message import Message, fields_of
from facade.ingest.cooperative_yielding import checkpoint

OPEN_ENTRIES = 20  # A stray part is compared with at most this many incomplete entries before it.


class EntryPart(NamedTuple):
    """What grouping needs to know about a part.

    Attributes:
        row: its index in the caller's list.
        position: its id as a number.
    """

    row: int
    position: int
    fields: Mapping[str, Any]

    @classmethod
    def of_message(cls, row: int, message: Message) -> Self:
        return cls(row, uuid.UUID(message.id).int, fields_of(message.fields))

    @classmethod
    def of_record(cls, row: int, fields: Mapping[str, Any]) -> Self:
        """A line of an export has its former id as a field. For any other record, the row stands in for the id."""
        try:
            return cls(row, uuid.UUID(str(fields.get("id"))).int, fields)
        except ValueError:
            return cls(row, row, fields)

    @property
    def number(self) -> int:
        return number_of(self.fields)

    @property
    def entry_hash(self) -> str:
        return str(self.fields.get(ENTRY, ""))

    @property
    def is_last(self) -> bool:
        return total_of(self.fields) == str(self.number)

    @property
    def run(self) -> tuple[str, int]:
        """A key that all parts of its run share."""
        return self.entry_hash, self.position - self.number


def entries_among(parts: Iterable[EntryPart]) -> list[list[EntryPart]]:
    """Group parts that come in any order by their entries, and sort each entry by its numbers. It may guess."""
    runs: dict[tuple[str, int], dict[int, EntryPart]] = {}
    repeated = []
    for part in sorted(parts, key=lambda part: part.position):
        checkpoint()
        run = runs.setdefault(part.run, {})
        if run.setdefault(part.number, part) is not part:
            repeated.append({part.number: part})

    # A collector may have sent an entry in several requests, and a retry may have stored some of its parts later.
    entries = []
    incomplete: dict[str, list[dict[int, EntryPart]]] = {}  # by hash
    for run in (*runs.values(), *repeated):
        checkpoint()
        if is_complete(run.values()):
            entries.append(run)
            continue
        earlier = incomplete.setdefault(_any_of(run).entry_hash, [])
        fitting = [entry for entry in reversed(earlier[-OPEN_ENTRIES:]) if _may_be_of(entry, run)]
        if fitting:
            max(fitting, key=lambda entry: _equal_fields(entry, run)).update(run)
        else:
            earlier.append(run)
            entries.append(run)
    return [[entry[number] for number in sorted(entry)] for entry in entries]


def messages_by_entry(messages: Sequence[Message]) -> list[list[Message]]:
    """Like `entries_among`, for messages of any topics. The entries are in the order in which they end in the list."""
    by_topic: dict[str, dict[str, EntryPart]] = {}  # The inner keys are the ids, which may be repeated.
    for row, message in enumerate(messages):
        by_topic.setdefault(message.topic, {})[message.id] = EntryPart.of_message(row, message)
    entries = [entry for parts in by_topic.values() for entry in entries_among(parts.values())]
    entries.sort(key=lambda entry: max(part.row for part in entry))
    return [[messages[part.row] for part in entry] for entry in entries]


def certain_run(part: EntryPart, neighbours: Collection[EntryPart]) -> list[EntryPart]:
    """Return the run of a part in its order, or only that part if the run could have parts of another entry.

    `neighbours` are the stored parts around it, including any that directly precede or follow the run.
    """
    others = [other for other in neighbours if other.position != part.position]
    run = [part, *(other for other in others if other.run == part.run and may_be_related(part, other))]
    run.sort(key=lambda member: member.number)
    if part.entry_hash:
        return run

    # Without a hash, the ids of two interleaved entries can look like a run.
    follows_unfinished = any(other.position == run[0].position - 1 and not other.is_last for other in others)
    precedes_rest = any(other.position == run[-1].position + 1 and other.number > 1 for other in others)
    return [part] if follows_unfinished or precedes_rest else run


def may_be_related(part: EntryPart, other: EntryPart) -> bool:
    """True if two stored parts have the same hash, or if they have none and agree in their fields."""
    if part.entry_hash or other.entry_hash:
        return part.entry_hash == other.entry_hash
    shared_names = (part.fields.keys() & other.fields.keys()) - {PART}
    return _totals_agree(part, other) and all(part.fields[name] == other.fields[name] for name in shared_names)


def is_complete(parts: Collection[EntryPart]) -> bool:
    """True if some parts with different numbers are a whole entry."""
    last = max(parts, key=lambda part: part.number)
    return last.is_last and last.number == len(parts)


def are_all_parts(messages: Sequence[Message]) -> bool:
    """Like `is_complete`, for the messages of one entry."""
    return is_complete([EntryPart.of_message(row, message) for row, message in enumerate(messages)])


def may_continue(entry: Sequence[EntryPart]) -> bool:
    """True if further parts of an entry may follow in an input, which has them in ascending or descending order."""
    if is_complete(entry):
        return False
    earliest = min(entry, key=lambda part: part.row)
    latest = max(entry, key=lambda part: part.row)
    if earliest.number == latest.number:  # The direction is unknown.
        return True
    return not latest.is_last if earliest.number < latest.number else latest.number > 1


def _any_of(entry: Mapping[int, EntryPart]) -> EntryPart:
    return next(iter(entry.values()))


def _totals_agree(part: EntryPart, other: EntryPart) -> bool:
    return len({total_of(part.fields), total_of(other.fields)} - {"?"}) <= 1


def _may_be_of(entry: Mapping[int, EntryPart], run: Mapping[int, EntryPart]) -> bool:
    return _totals_agree(_any_of(entry), _any_of(run)) and entry.keys().isdisjoint(run.keys())


def _equal_fields(entry: Mapping[int, EntryPart], run: Mapping[int, EntryPart]) -> int:
    fields = _any_of(entry).fields
    return sum(fields.get(name) == value for name, value in _any_of(run).fields.items())
