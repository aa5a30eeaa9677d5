"""Applies committed erasures, retention cut-offs and duplicates to sealed segments, by hiding rows in their masks.

A commit never opens a segment, and leaves this work to the compactor. Reads show the same before and after. An id is
*unresolved* while its sealed copies may be erased or duplicates. A segment is *stale* while a cut-off has not been
applied to its mask. A *claim* says which message owns an idempotency key. An *alias* is a second record of a message,
which keeps the message alive if only the first has expired.
"""

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from common.errors import StoreError
from nodes.storage.db.writer_cache import Change
from nodes.storage.log import pending_removals
from nodes.storage.log.reader import Log
from nodes.storage.log.writer import LogWriter
from nodes.storage.maintenance.job_interface import JobHost
from nodes.storage.segments import catalog, sealed_idempotency_keys
from nodes.storage.segments.catalog import Segment
from nodes.storage.segments.hourly_checksums import Sums
from nodes.storage.segments.sealed_idempotency_keys import ClaimPage
from nodes.storage.value_types import ABOVE_ALL, Unresolved
from nodes.storage.write import idempotency_keys, resolving_duplicates, retention
from nodes.storage.write.resolving_duplicates import SealedCopy

RESOLVED = 250  # One transaction resolves at most this many ids.
EXPIRED = 50  # One transaction empties at most this many segments.
CLAIM_PAGES = 16  # One transaction adds at most this many pages of claims.


class _Expiry(NamedTuple):
    """The rows of a segment that have expired, their sums, and the messages that only an alias keeps."""

    segment: Segment
    rows: Sequence[int]
    sums: list[Sums]
    kept: list[SealedCopy]


async def expire_rows(journal: JobHost) -> None:
    """Delete what pending cut-offs cover in SQLite's rows and blocks, one batch in each transaction."""

    def step(log: LogWriter) -> Change:
        change = journal.cache.new_change()

        # `swept` is the id at which the previous batch ended, so that the messages that stay are not scanned again.
        change.swept = journal.cache.swept
        retention.apply(log, change)
        return change

    while journal.cache.expiring:
        await journal.in_transaction(step)


async def resolve(journal: JobHost) -> None:
    """Look up each unresolved id in the segments, and hide or merge the copies that are found.

    A commit never opens a segment. If it erases an id, or stores one that a segment may have too, it notes the id as
    *unresolved* for this job. If a segment cannot be read, this goes on, and raises StoreError at the end.
    """
    after = ""
    failure = ""
    while entries := await journal.in_background(partial(_unresolved, after=after)):
        findings = await journal.in_background(partial(resolving_duplicates.look_up, entries=entries))
        if findings.entries or findings.copies:
            await journal.in_transaction(partial(resolving_duplicates.apply, cache=journal.cache, findings=findings))
        after = entries[-1].id
        failure = failure or findings.failure
    if failure:
        raise StoreError(failure)


async def expire_segments(journal: JobHost, segments: Sequence[Segment]) -> None:
    """Hide the expired rows of stale segments. One that has expired as a whole is not read.

    Raises:
        StoreError: a segment could not be read; the others are done.
    """
    failure = None
    # An idempotency key must be remembered even after its message has expired. So before any row is hidden, the
    # segment's keys must be in the index of keys, which `has_claims` says.
    ready = []
    for segment in segments:
        try:
            if not segment.has_claims:
                await index_claims(journal, segment)
        except StoreError as error:
            failure = error
        else:
            ready.append(segment)

    # Empty the completely expired segments, EXPIRED of them in one transaction. Only the others must be read.
    for start in range(0, len(ready), EXPIRED):
        partly_expired = await journal.in_transaction(partial(_hide_whole, segments=ready[start : start + EXPIRED]))
        for segment in partly_expired:
            try:
                expiry = await journal.in_background(partial(_find_expired, segment=segment))
                await journal.in_transaction(partial(_hide_expired, journal, expiry))
            except StoreError as error:
                failure = error
    if failure:
        raise failure


async def index_next_claims(journal: JobHost) -> bool:
    """Add the idempotency keys of one more segment to the index of keys. Return False if no readable one is left.

    Only segments from an earlier release or a restore need this. Those whose keys have all expired come first. They are
    just flagged as indexed, many at once, without being read.
    """

    def without_claims(log: Log) -> tuple[list[Segment], int]:
        """Return the segments whose keys are not indexed yet, and the time before which keys have expired."""
        return catalog.keyed(log.sql, 0, ABOVE_ALL, only_without_claims=True), idempotency_keys.horizon_ms(log.sql)

    def skip(log: LogWriter, expired: Sequence[Segment]) -> None:
        """Flag segments as indexed without adding their keys, and note up to which time keys are forgotten."""
        for segment in expired:
            sealed_idempotency_keys.note_forgotten(log.sql, segment.last_key_ms)
            log.add_claims([], of_segment=segment.name)

    segments, horizon_ms = await journal.in_background(without_claims)
    expired = [segment for segment in segments if segment.last_key_ms < horizon_ms]
    if expired:
        await journal.in_transaction(partial(skip, expired=expired[: 10 * EXPIRED]))
        return True

    intact = [segment for segment in segments if not journal.segments.is_damaged(segment.name)]
    if not intact:
        return False
    await index_claims(journal, min(intact, key=journal.segments.is_remote))  # One on the disk is preferred.
    return True


async def index_claims(journal: JobHost, segment: Segment) -> None:
    """Read the idempotency keys in a segment, and add them to the index of claims, unless all have expired."""

    def read(log: Log) -> list[ClaimPage] | None:
        """Return the pages of claims for the segment's keys, or None if it has none that are still valid."""
        from nodes.storage.segments.parquet.columns import keyed_records  # noqa: PLC0415 (imports pyarrow)

        if not segment.keyed or segment.last_key_ms < idempotency_keys.horizon_ms(log.sql):
            return None
        reader = log.file_reader(segment)
        reader.require(None)
        return [
            page for records in reader.records() for page in sealed_idempotency_keys.pages_of(keyed_records(records))
        ]

    pages = await journal.in_background(read)
    if pages is None:
        return
    for start in range(0, len(pages), CLAIM_PAGES):
        await journal.in_transaction(partial(LogWriter.add_claims, pages=pages[start : start + CLAIM_PAGES]))
    # Only this last transaction flags the segment as indexed, so an interrupted job is repeated.
    await journal.in_transaction(partial(LogWriter.add_claims, pages=[], of_segment=segment.name))


def _unresolved(log: Log, after: str) -> list[Unresolved]:
    return pending_removals.unresolved_page(log.sql, after, RESOLVED)


def _hide_whole(log: LogWriter, segments: Sequence[Segment]) -> list[Segment]:
    """Hide all rows of each segment that has expired completely, without reading it. Return the other segments."""
    others = []
    for segment in log.require_unchanged(segments):
        if not segment.messages or log.pending.has_expired(segment):
            log.hide_all(segment.name)
            # `stale` counts the cut-offs that have yet to be applied to the segment. All of these are done now.
            log.add_stale(segment.name, -segment.stale)
        else:
            others.append(segment)
    return others


def _find_expired(log: Log, segment: Segment) -> _Expiry:
    """Read a segment to find the rows that retention's cut-offs remove, and the messages that survive them.

    A message that was sent twice has a second record, an *alias*. It survives if the cut-offs cover only its first
    record, and is then returned in full, so that the caller can store it again.
    """
    reader = log.stored_reader(segment)
    expired, kept = map(sorted, log.pending.covered_rows(reader))

    # The checksums of the expired rows are needed below. For many rows, fetch their bytes from the bucket at once.
    if segment.is_archived and len(expired) > RESOLVED:
        log.file_reader(segment).require_parts(range(expired[0], expired[-1] + 1))
    kept_messages = reader.stored(kept) if kept else []
    copies = [SealedCopy(stored, segment, row) for row, stored in zip(kept, kept_messages, strict=True)]
    return _Expiry(segment, expired, reader.sums(expired), copies)


def _hide_expired(journal: JobHost, expiry: _Expiry, log: LogWriter) -> Change:
    """Apply retention's cut-offs to one segment: hide its expired rows, and reset its count of pending cut-offs.

    A message that was sent twice survives if only its first record has expired. Those, `expiry.kept`, move into SQLite.
    """
    change = journal.cache.new_change()
    segment = expiry.segment
    log.require_unchanged([segment])
    log.hide(segment.name, expiry.rows, expiry.sums)
    resolving_duplicates.to_rows(log, change, expiry.kept)
    log.add_stale(segment.name, -segment.stale)
    return change
