"""Looks up the ids and keys that commits have left *unresolved* in the sealed segments, and applies the result.

A commit never opens a segment, so it only notes that one may have a duplicate or an erased message. The compactor later
calls `look_up` and `apply`. A sealed message that must change becomes a row again. The rules for rows then erase it, or
merge it with its twin.

An *alias* is a further record of a message. A *twin* is a message with the same idempotency key and content under
another id. A *trace* is what is kept of an erased message with a key, by which its twins are recognised.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from common.errors import StoreError
from nodes.storage.db.writer_cache import Change, WriterCache
from nodes.storage.log.ordered_merge import Place, decoded
from nodes.storage.log.reader import Log, together, within
from nodes.storage.log.writer import LogWriter
from nodes.storage.segments.catalog import SEALED, Segment
from nodes.storage.segments.hourly_checksums import sums_of
from nodes.storage.segments.reader_interface import Probe
from nodes.storage.value_types import Stored, Unresolved, checksum, digest, is_same_use, key_time_ms
from nodes.storage.write import duplicate_records, erasures, idempotency_keys, retention


class SealedCopy(NamedTuple):
    """A message, the segment that has it, and its row there."""

    stored: Stored
    segment: Segment
    row: int


class Findings(NamedTuple):
    """The result of a look-up.

    Attributes:
        entries: the unresolved entries for which every segment in question could be read.
        copies: the sealed messages with the ids and keys of `entries`, and the readable copies of other erased entries.
        failure: why a segment could not be read; "" if all could.
    """

    entries: list[Unresolved]
    copies: list[SealedCopy]
    failure: str


def look_up(log: Log, entries: Sequence[Unresolved]) -> Findings:
    """Search the sealed segments for messages with the ids or the idempotency keys of some unresolved entries.

    A commit does not open segments, so it leaves such an entry for each id that it has erased, or that may be a
    duplicate. If a segment cannot be read, the entries that it may concern are *blocked*: they are left out of the
    result, and are tried again later. The others go ahead.
    """
    made_ms_by_key = {entry.key: entry.made_ms for entry in entries if entry.key}
    # `claims` is an index from the keys of sealed messages to their ids. So most keys can be looked up by id.
    ids_by_key = defaultdict[str | None, set[str]](set)
    for key, claim in log.segments.claims.find(log.sql, made_ms_by_key):
        ids_by_key[key].add(claim.message_id)
    wanted_ids = sorted({entry.id for entry in entries}.union(*ids_by_key.values()))
    wanted_keys = sorted(made_ms_by_key)

    copies: dict[tuple[str, int], SealedCopy] = {}  # by segment name and row, because both searches may find a copy
    blocked_ids = set[str]()  # An unreadable segment may have these ids and keys.
    blocked_keys = set[str]()
    failure = ""

    def search(column: str, values: Sequence[str], segments: Iterable[Segment]) -> None:
        """Add the messages with these values of the column "id" or "key" to `copies`."""
        probe = Probe(values)

        def search_in(segment: Segment) -> None:
            """Search one segment. If it cannot be read, note the values that it may have as blocked."""
            nonlocal failure
            try:
                reader = log.unexpired_reader(segment)
                if not reader.segment.messages:
                    return
                rows = sorted(row for _, row in reader.find(column, probe))
                messages = decoded(Place(reader, row) for row in rows)
                for row, stored in zip(rows, messages, strict=True):
                    copies[segment.name, row] = SealedCopy(stored, segment, row)
            except StoreError as error:
                failure = str(error)
                if column == "id":
                    blocked_ids.update(within(segment, values))
                else:
                    blocked_keys.update(values)

        together(search_in, (segment for segment in segments if not log.pending.has_expired(segment)))

    search("id", wanted_ids, log.containing(wanted_ids, SEALED))
    if wanted_keys:  # Only the segments that the index of claims does not cover are searched by key.
        times_ms = made_ms_by_key.values()
        search("key", wanted_keys, idempotency_keys.unindexed(log, wanted_keys, min(times_ms), max(times_ms)))

    # An entry is answered only if no unreadable segment may have its key, its id, or another id with its key.
    answered = [
        entry
        for entry in entries
        if entry.key not in blocked_keys and blocked_ids.isdisjoint([entry.id, *ids_by_key[entry.key]])
    ]

    return Findings(answered, _copies_to_apply(copies.values(), answered, entries), failure)


def _copies_to_apply(
    copies: Iterable[SealedCopy], fully_searched: Sequence[Unresolved], looked_up: Sequence[Unresolved]
) -> list[SealedCopy]:
    """Select those of the messages found in segments (`copies`) that can be erased or merged now.

    An id or key that was `looked_up` is also `fully_searched` if no unreadable segment may have it. A copy is selected
    if its id or key is fully searched, or if it is erased.
    """
    ready_keys = {entry.key for entry in fully_searched if entry.key is not None}
    ready_ids = {entry.id for entry in fully_searched}
    # An erased text leaves the readable segments now, even if its entry stays unresolved because of another segment.
    ready_ids.update(entry.id for entry in looked_up if entry.is_erased)
    return [copy for copy in copies if copy.stored.record.id in ready_ids or copy.stored.record.key in ready_keys]


def apply(log: LogWriter, cache: WriterCache, findings: Findings) -> Change:
    """Erase or merge the copies that `look_up` has found in sealed segments, and delete the entries that it answered.

    A file cannot be changed; its rows can only be hidden. So a sealed message that needs more than that is hidden and
    stored as a row in SQLite again, where the ordinary code for erasures and duplicates handles it. A message that
    stays sealed takes any duplicate of it as an *alias*, a further record without content.

    The caller provides the transaction. Raises ChangedError if one of the segments has changed since the look-up.
    """
    change = cache.new_change()
    segments = {copy.segment.name: copy.segment for copy in findings.copies}
    log.require_unchanged(segments.values())

    # An erased message without a key or further records affects no other message, so hiding it is enough.
    erased_ids = {entry.id for entry in findings.entries if entry.is_erased}
    erased_ids.update(copy.stored.record.id for copy in findings.copies if copy.stored.record.id in cache.erased)
    copies = _erase_unlinked(log, change, findings.copies, erased_ids)

    changing, staying = _merge_equal_ids(log, copies, erased_ids)

    # Those that share their key and content with another message, stored or erased, must become rows after all.
    changing += _with_relatives(log, staying)
    restored = to_rows(log, change, changing)
    _erase_or_merge(log, change, restored, erased_ids)

    log.flag_urgent(erased_ids | change.erased)  # The files still contain the erased texts, and must be rewritten.
    log.resolve(findings.entries)
    return change


def _merge_equal_ids(
    log: LogWriter, copies: Sequence[SealedCopy], erased_ids: set[str]
) -> tuple[list[SealedCopy], list[SealedCopy]]:
    """Keep each id only once, where a message in a segment (one of `copies`) is also in SQLite or in another segment.

    The sealed message normally stays, and its duplicate becomes an *alias* of it, a record without content. That is
    impossible if the sealed message is erased or must get a key, because a file cannot be changed.

    Returns: the copies that must change, and therefore become rows again; and those that stay sealed.
    """
    duplicate_rows = log.get([copy.stored.record.id for copy in copies])
    to_unseal: list[SealedCopy] = []
    kept_sealed: dict[str, SealedCopy] = {}
    for copy in copies:
        record = copy.stored.record
        sqlite_duplicate = duplicate_rows.pop(record.id, None)
        # If only the duplicate has an idempotency key, the sealed message must take the key over.
        gains_key = sqlite_duplicate and sqlite_duplicate.record.key and not record.key
        if record.id in erased_ids or gains_key:
            to_unseal.append(copy)
        elif record.id in kept_sealed:  # Two segments have the message. The second copy becomes an alias of the first.
            _hide(log, [copy])
            duplicate_records.swap(log, copy.stored, kept_sealed[record.id].stored)
        else:
            kept_sealed[record.id] = copy
            if sqlite_duplicate:  # This is the usual case: the sealed message stays, and the row becomes its alias.
                log.remove([record.id])
                duplicate_records.swap(log, sqlite_duplicate, copy.stored)
    return to_unseal, list(kept_sealed.values())


def _erase_or_merge(log: LogWriter, change: Change, restored: Sequence[Stored], erased_ids: set[str]) -> None:
    """Remove the erased ones among the `restored` messages, and merge those with the same key and content.

    They have just been moved from segments back into SQLite for this purpose. `erased_ids` were known to be erased
    before, and `change.erased` collects the ids that are erased during this transaction.
    """
    # Those with keys are erased first, because that may erase further ones.
    erased_with_key = {record.id: record for record, *_ in restored if record.key and record.id in erased_ids}
    erasures.erase_by_key(log, change, list(erased_with_key.items()))
    for record, origin, _ in restored:
        # `erase_by_key` has just handled this very record. Another record with the same id must still be checked.
        if erased_with_key.get(record.id) is record:
            continue
        is_erased = record.id in erased_ids or record.id in change.erased
        # `absorbs` also recognises the twin of an erased message by its trace, and then stores an erasure for it.
        is_erased_under_any_id = erasures.absorbs(log, change, log.number(origin), record, is_erased=is_erased)
        if is_erased_under_any_id:
            duplicate_records.remove(log, change, [record.id])
    surviving_with_key = [record for record, *_ in restored if record.key and record.id not in change.erased]
    idempotency_keys.merge(log, change, surviving_with_key)


def to_rows(log: LogWriter, change: Change, copies: Sequence[SealedCopy]) -> list[Stored]:
    """Hide sealed messages in their segments, and store them in SQLite again, where they can be changed.

    Returns those that are now in rows. It leaves out a message without a key whose id has already been merged into
    another message (a *twin*), which only becomes a further record of that one.
    """
    for segment in _hide(log, copies):
        # Retention has cut-offs that are not applied to this segment yet. They may concern the new rows, too, so have
        # them applied to the rows once more.
        if segment.stale:
            retention.reopen(log, change, log.pending.cutoffs_of(segment))

    messages = []
    for copy in copies:
        record, origin, _ = copy.stored
        if not record.key:
            was_added_to_twin = duplicate_records.add_to_twin(log, log.number(origin), record)
            if was_added_to_twin:
                continue
        messages.append(copy.stored)

    # Move any duplicates from blocks into rows, so that the insert notices them. `restore_rows` returns the messages
    # whose ids already have a row. Each becomes an alias of that row, and passes on its key if the row has none.
    log.unpack([stored.record.id for stored in messages])
    for stored in log.restore_rows(messages):
        (holder,) = log.get([stored.record.id]).values()
        duplicate_records.swap(log, stored, holder)
        log.complete_keys([stored.record] if stored.record.key else [])
    return messages


def _erase_unlinked(log: LogWriter, change: Change, copies: list[SealedCopy], erased_ids: set[str]) -> list[SealedCopy]:
    """Hide the sealed copies of erased messages that affect no other message, and return the remaining copies.

    A message with an idempotency key or with several records may also be stored under other ids, which must be erased
    with it. Those are left to the caller.
    """
    # Of the erased ids among the copies, leave out those with a key, and those with several records.
    records = [copy.stored.record for copy in copies]
    unlinked = erased_ids.intersection(record.id for record in records)
    unlinked -= {record.id for record in records if record.key}
    unlinked -= duplicate_records.with_several_records(log, unlinked)
    if unlinked:
        _hide(log, [copy for copy in copies if copy.stored.record.id in unlinked])
        duplicate_records.remove(log, change, sorted(unlinked))
    return [copy for copy in copies if copy.stored.record.id not in unlinked]


def _hide(log: LogWriter, copies: Iterable[SealedCopy]) -> list[Segment]:
    """Hide sealed messages; returns their segments."""
    by_segment = defaultdict[Segment, list[SealedCopy]](list)
    for copy in copies:
        by_segment[copy.segment].append(copy)
    for segment, its_copies in by_segment.items():
        sums = sums_of((copy.stored.record.id, checksum(copy.stored.record)) for copy in its_copies)
        log.hide(segment.name, [copy.row for copy in its_copies], sums)
    return list(by_segment)


def _with_relatives(log: LogWriter, copies: Sequence[SealedCopy]) -> list[SealedCopy]:
    """Return the sealed copies that are the same message as one under another id, and so must be erased or merged.

    Two such messages are *twins*: they have the same idempotency key and content, and arrived at about the same time.
    """
    # Group the copies by key, together with the unsealed messages that have the same keys.
    holders_by_key = defaultdict[str | None, list[Stored]](list)
    sealed_keys = {copy.stored.record.key for copy in copies if copy.stored.record.key}
    sealed = [copy.stored for copy in copies]
    for stored in sealed + log.unsealed_with_keys(sealed_keys):
        holders_by_key[stored.record.key].append(stored)

    def has_relatives(copy: SealedCopy) -> bool:
        """Check whether a sealed message was merged into another, matches an erased one, or has a twin."""
        record = copy.stored.record
        shown_id = duplicate_records.shown_id_of(log, record.id)
        if shown_id != record.id:  # It has already been merged into a message with another id.
            return True
        if erasures.has_trace(log, record):  # It is the twin of an erased message.
            return True
        if not record.key:
            return False
        # It has a twin if another message arrived with the same key and content within the key's lifetime.
        others = (holder.record for holder in holders_by_key[record.key] if holder.record.id != record.id)
        return any(
            is_same_use(key_time_ms(other), key_time_ms(record)) and digest(other) == digest(record) for other in others
        )

    return list(filter(has_relatives, copies))
