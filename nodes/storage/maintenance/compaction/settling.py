"""Applies what commits have deferred to the masks of segments. Reads show the same before and after."""

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from common.batches import batched
from common.errors import StoreError
from nodes.storage.db.cache import Change
from nodes.storage.log import pending
from nodes.storage.log.reader import Log
from nodes.storage.log.writer import LogWriter
from nodes.storage.maintenance.jobs import JobHost
from nodes.storage.segments import catalog, claims
from nodes.storage.segments.catalog import Segment
from nodes.storage.segments.claims import ClaimPage
from nodes.storage.segments.sums import Sums
from nodes.storage.values import ABOVE_ALL, Unresolved
from nodes.storage.write import keys, reconciling, retention
from nodes.storage.write.reconciling import SealedCopy

RESOLVED = 250  # limit on the ids that one transaction resolves
EXPIRED = 50  # limit on the segments that one transaction empties
CLAIM_PAGES = 16  # limit on the pages of claims that one transaction adds


class _Expiry(NamedTuple):
    """The rows of a segment that have expired, their sums, and the messages that only an alias keeps."""

    segment: Segment
    rows: Sequence[int]
    sums: list[Sums]
    kept: list[SealedCopy]


async def expire_rows(journal: JobHost) -> None:
    """Remove the rest of what cut-offs cover in rows and blocks."""

    def step(log: LogWriter) -> Change:
        change = journal.cache.new_change()
        change.swept = journal.cache.swept
        retention.apply(log, change)
        return change

    while journal.cache.expiring:
        await journal.in_transaction(step)


async def resolve(journal: JobHost) -> None:
    """Look up all unresolved ids once; raises StoreError at the end if a segment could not be read."""
    after, failure = "", ""
    while entries := await journal.in_background(partial(_unresolved, after=after)):
        findings = await journal.in_background(partial(reconciling.look_up, entries=entries))
        if findings.entries or findings.copies:
            await journal.in_transaction(partial(reconciling.apply, cache=journal.cache, findings=findings))
        after, failure = entries[-1].id, failure or findings.failure
    if failure:
        raise StoreError(failure)


async def expire_segments(journal: JobHost, segments: Sequence[Segment]) -> None:
    """Hide the expired rows of stale segments. One that has expired as a whole is not read.

    Raises:
        StoreError: a segment could not be read; the others are done.
    """
    failure = None
    for segment in (segment for segment in segments if not segment.has_claims):
        try:
            await index_claims(journal, segment)
        except StoreError as error:
            failure, segments = error, [other for other in segments if other is not segment]
    for some in batched(segments, lambda _: 0, max_bytes=0, max_items=EXPIRED):
        for segment in await journal.in_transaction(partial(_hide_whole, segments=some)):
            try:
                expiry = await journal.in_background(partial(_find_expired, segment=segment))
                await journal.in_transaction(partial(_hide_expired, journal, expiry))
            except StoreError as error:
                failure = error
    if failure:
        raise failure


async def index_next_claims(journal: JobHost) -> bool:
    """Index the keys of one segment from an earlier version or a restore; False if there is none."""

    def without_claims(log: Log) -> tuple[list[Segment], int]:
        return catalog.keyed(log.sql, 0, ABOVE_ALL, only_without_claims=True), keys.horizon_ms(log.sql)

    def skip(log: LogWriter) -> None:
        for segment in expired:
            claims.mark_forgotten(log.sql, segment.last_key_ms)
            log.add_claims([], of_segment=segment.name)

    segments, since_ms = await journal.in_background(without_claims)
    if expired := [segment for segment in segments if segment.last_key_ms < since_ms][: 10 * EXPIRED]:
        await journal.in_transaction(skip)
    elif segments := [segment for segment in segments if not journal.segments.is_damaged(segment.name)]:
        await index_claims(journal, min(segments, key=journal.segments.is_remote))
    return bool(segments)


async def index_claims(journal: JobHost, segment: Segment) -> None:
    """Add the claims of a segment's messages, unless they have expired."""

    def read(log: Log) -> list[ClaimPage] | None:
        from nodes.storage.segments.parquet.columns import keyed_records  # noqa: PLC0415 (imports pyarrow)

        if not segment.keyed or segment.last_key_ms < keys.horizon_ms(log.sql):
            return None
        reader = log.file_reader(segment)
        reader.require(None)
        return [page for records in reader.records() for page in claims.pages_of(keyed_records(records))]

    if (pages := await journal.in_background(read)) is None:
        return
    for start in range(0, len(pages), CLAIM_PAGES):
        await journal.in_transaction(partial(LogWriter.add_claims, pages=pages[start : start + CLAIM_PAGES]))
    await journal.in_transaction(partial(LogWriter.add_claims, pages=[], of_segment=segment.name))


def _unresolved(log: Log, after: str) -> list[Unresolved]:
    return pending.unresolved_page(log.sql, after, RESOLVED)


def _hide_whole(log: LogWriter, segments: Sequence[Segment]) -> list[Segment]:
    """Empty those segments that have expired as a whole; returns the others."""
    others = []
    for segment in log.require_unchanged(segments):
        if not segment.messages or log.pending.has_expired(segment):
            log.hide_all(segment.name)
            log.add_stale(segment.name, -segment.stale)
        else:
            others.append(segment)
    return others


def _find_expired(log: Log, segment: Segment) -> _Expiry:
    reader = log.stored_reader(segment)
    expired, kept = map(sorted, log.pending.covered_rows(reader))
    if segment.is_archived and len(expired) > RESOLVED:
        log.file_reader(segment).require_parts(range(expired[0], expired[-1] + 1))
    copies = [
        SealedCopy(stored, segment, row) for row, stored in zip(kept, reader.stored(kept) if kept else (), strict=True)
    ]
    return _Expiry(segment, expired, reader.sums(expired), copies)


def _hide_expired(journal: JobHost, expiry: _Expiry, log: LogWriter) -> Change:
    change, segment = journal.cache.new_change(), expiry.segment
    log.require_unchanged([segment])
    log.hide(segment.name, expiry.rows, expiry.sums)
    reconciling.to_rows(log, change, expiry.kept)
    log.add_stale(segment.name, -segment.stale)
    return change
