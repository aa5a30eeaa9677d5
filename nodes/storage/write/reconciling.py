"""Resolves the ids and keys that commits have deferred: it looks up their sealed copies, and applies the result.

A sealed message that must change becomes a row again. The rules for rows then erase it, or merge it with its twin.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from common.errors import StoreError
from nodes.storage.db.cache import Change, WriterCache
from nodes.storage.log.reader import Log, together, within
from nodes.storage.log.streams import Place, decoded
from nodes.storage.log.writer import LogWriter
from nodes.storage.segments.catalog import SEALED, Segment
from nodes.storage.segments.reader import Probe
from nodes.storage.segments.sums import sums_of
from nodes.storage.values import Stored, Unresolved, checksum, digest, is_same_use, key_time_ms
from nodes.storage.write import aliases, erasures, keys, retention


class SealedCopy(NamedTuple):
    """A message, the segment that has it, and its row there."""

    stored: Stored
    segment: Segment
    row: int


class Findings(NamedTuple):
    """The result of a look-up.

    Attributes:
        entries: those that all segments have answered for.
        copies: the sealed messages with their ids and keys, and the readable copies of all other erased entries.
        failure: why a segment could not be read; "" if all could.
    """

    entries: list[Unresolved]
    copies: list[SealedCopy]
    failure: str


def look_up(log: Log, entries: Sequence[Unresolved]) -> Findings:
    """Find the sealed copies of unresolved entries. A segment that cannot be read holds up only those in its range."""
    ids_by_key = defaultdict[str | None, set[str]](set)
    keyed = {entry.key: entry.made_ms for entry in entries if entry.key}
    for key, claim in log.segments.claims.find(log.sql, keyed):
        ids_by_key[key].add(claim.message_id)
    wanted = {"id": sorted({entry.id for entry in entries}.union(*ids_by_key.values())), "key": sorted(keyed)}
    copies: dict[tuple[str, int], SealedCopy] = {}
    blocked: dict[str, set[str]] = {"id": set(), "key": set()}
    failure = ""

    def search(column: str, segments: Iterable[Segment]) -> None:
        probe = Probe(wanted[column])

        def search_in(segment: Segment) -> None:
            nonlocal failure
            try:
                reader = log.unexpired_reader(segment)
                rows = sorted(row for _, row in reader.find(column, probe)) if reader.segment.messages else []
                for row, stored in zip(rows, decoded(Place(reader, row) for row in rows), strict=True):
                    copies[segment.name, row] = SealedCopy(stored, segment, row)
            except StoreError as error:
                failure = str(error)
                blocked[column].update(within(segment, wanted["id"]) if column == "id" else keyed)

        together(search_in, (segment for segment in segments if not log.pending.has_expired(segment)))

    search("id", log.containing(wanted["id"], SEALED))
    if keyed:
        search("key", keys.unindexed(log, keyed, min(keyed.values()), max(keyed.values())))
    answered = [
        entry
        for entry in entries
        if entry.key not in blocked["key"] and blocked["id"].isdisjoint([entry.id, *ids_by_key[entry.key]])
    ]
    answered_ids, answered_keys = {entry.id for entry in answered}, {entry.key for entry in answered} - {None}
    answered_ids.update(entry.id for entry in entries if entry.is_erased)  # their text leaves the readable segments now
    wanted_copies = [
        copy
        for copy in copies.values()
        if copy.stored.record.id in answered_ids or copy.stored.record.key in answered_keys
    ]
    return Findings(answered, wanted_copies, failure)


def apply(log: LogWriter, cache: WriterCache, findings: Findings) -> Change:
    """Apply the result of `look_up`, in a transaction. Raises ChangedError if one of the segments has changed."""
    change, copies = cache.new_change(), findings.copies
    log.require_unchanged({copy.segment.name: copy.segment for copy in copies}.values())
    erased_ids = {entry.id for entry in findings.entries if entry.is_erased}
    erased_ids.update(copy.stored.record.id for copy in copies if copy.stored.record.id in cache.erased)
    copies = _erase_single(log, change, copies, erased_ids)
    rows = log.get([copy.stored.record.id for copy in copies])
    displaced, staying = list[SealedCopy](), dict[str, SealedCopy]()
    for copy in copies:
        record = copy.stored.record
        row = rows.pop(record.id, None)
        if record.id in erased_ids or (row and row.record.key and not record.key):
            displaced.append(copy)
        elif (first := staying.setdefault(record.id, copy)) is not copy:  # two segments have the message
            _hide(log, [copy])
            aliases.swap(log, copy.stored, first.stored)
        elif row:  # the usual case: the sealed message stays, and the row becomes its alias
            log.remove([record.id])
            aliases.swap(log, row, copy.stored)
    displaced += _with_relatives(log, list(staying.values()))

    restored = to_rows(log, change, displaced)
    by_key = {record.id: record for record, *_ in restored if record.key and record.id in erased_ids}
    erasures.erase_by_key(log, change, list(by_key.items()))
    for record, origin, _ in (stored for stored in restored if by_key.get(stored.record.id) is not stored.record):
        is_erased = record.id in erased_ids or record.id in change.erased
        if erasures.absorbs(log, change, log.number(origin), record, is_erased=is_erased):
            aliases.remove(log, change, [record.id])
    keys.merge(log, change, [record for record, *_ in restored if record.key and record.id not in change.erased])
    log.mark_urgent(erased_ids | change.erased)
    log.resolve(findings.entries)
    return change


def to_rows(log: LogWriter, change: Change, copies: Sequence[SealedCopy]) -> list[Stored]:
    """Hide sealed messages and store them in SQLite again; returns those that did not join a twin."""
    for segment in _hide(log, copies):
        if segment.stale:  # a cut-off may cover a message that only an alias has kept
            retention.reopen(log, change, log.pending.cutoffs_of(segment))
    messages = [
        stored
        for stored, *_ in copies
        if stored.record.key or not aliases.add_to_twin(log, log.number(stored.origin), stored.record)
    ]
    log.unpack([stored.record.id for stored in messages])
    for stored in log.restore_rows(messages):
        (holder,) = log.get([stored.record.id]).values()
        aliases.swap(log, stored, holder)
        log.complete_keys([stored.record] if stored.record.key else [])
    return messages


def _erase_single(log: LogWriter, change: Change, copies: list[SealedCopy], erased_ids: set[str]) -> list[SealedCopy]:
    """Hide the erased messages that no key or alias links with others, without making rows; returns the rest."""
    records = [copy.stored.record for copy in copies]
    single = erased_ids.intersection(record.id for record in records) - {record.id for record in records if record.key}
    single -= aliases.with_several_records(log, single)
    if single:
        _hide(log, [copy for copy in copies if copy.stored.record.id in single])
        aliases.remove(log, change, sorted(single))
    return [copy for copy in copies if copy.stored.record.id not in single]


def _hide(log: LogWriter, copies: Iterable[SealedCopy]) -> list[Segment]:
    """Hide sealed messages; returns their segments."""
    by_segment = defaultdict[Segment, list[SealedCopy]](list)
    for copy in copies:
        by_segment[copy.segment].append(copy)
    for segment, some in by_segment.items():
        sums = sums_of((copy.stored.record.id, checksum(copy.stored.record)) for copy in some)
        log.hide(segment.name, [copy.row for copy in some], sums)
    return list(by_segment)


def _with_relatives(log: LogWriter, copies: Sequence[SealedCopy]) -> list[SealedCopy]:
    """The sealed copies that are erased by their key, are merged already, or have a twin."""
    holders = defaultdict[str | None, list[Stored]](list)
    sealed_keys = {copy.stored.record.key for copy in copies if copy.stored.record.key}
    for stored in [*(copy.stored for copy in copies), *log.unsealed_with_keys(sealed_keys)]:
        holders[stored.record.key].append(stored)

    def has_relatives(copy: SealedCopy) -> bool:
        record = copy.stored.record
        if aliases.ids_of(log, record.id)[0] != record.id or erasures.has_trace(log, record):
            return True
        others = (other for other, *_ in holders[record.key] if other.id != record.id) if record.key else ()
        return any(
            is_same_use(key_time_ms(other), key_time_ms(record)) and digest(other) == digest(record) for other in others
        )

    return list(filter(has_relatives, copies))
