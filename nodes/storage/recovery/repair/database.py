"""The part of `threefold repair` that rebuilds a journal whose SQLite file is damaged, missing or outdated.

It fills an empty *draft* journal from the segment files, the archive, the backups, and the `remains`, which is what can
still be read in the old file. A *cut-off* is a decision of retention to remove old messages.
"""

import bisect
import contextlib
import itertools
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import cache, partial

from common import ids
from common.errors import StoreError
from common.protocol.replication import Record
from common.text.plurals import counted
from common.topics import is_internal, shown_name
from nodes.storage.archive import manifest
from nodes.storage.archive.bucket import Bucket
from nodes.storage.db import metadata_tables
from nodes.storage.log import message_totals
from nodes.storage.log.reader import Log
from nodes.storage.recovery import preserving_erasures, restore_from_bucket
from nodes.storage.recovery.repair import external_segment_files
from nodes.storage.recovery.repair.replacement_journal import DraftJournal
from nodes.storage.recovery.repair.report import Loss, RepairReport
from nodes.storage.recovery.repair.salvage import Salvage
from nodes.storage.segments import catalog, read_without_catalog
from nodes.storage.segments.catalog import HISTORY, Entry, Segment
from nodes.storage.value_types import ABOVE_ALL, HOUR_MS, Stored, covers, hour_of
from nodes.storage.write import erasures, retention

PeerHas = Callable[[int, int], bool]  # takes an origin and a sequence number

COMPARED_IDS = 50_000  # So many ids of a file are looked up at once.
LOST_ERASURES = "it lacks the later erasures, whose messages may return: after the start, repeat them"
_KEPT_META = (
    metadata_tables.CLUSTER_ID,
    metadata_tables.CERTAINTY,
    metadata_tables.HOLDER,
    metadata_tables.PEER_TOPICS,
    preserving_erasures.UNDONE,
)


class DatabaseRebuild:
    """Makes a journal from the segments and the `remains` of its database. `intact` names the intact files.

    If the database `is_outdated`, it was put back or copied from an earlier time, and the other files are newer.
    """

    def __init__(
        self,
        draft: DraftJournal,
        remains: Salvage,
        intact: Collection[str],
        report: RepairReport,
        *,
        is_outdated: bool = False,
    ) -> None:
        self._is_outdated = is_outdated
        self._draft = draft
        self._old_database = remains
        self._intact_files = intact
        self._local_files = {name for name in intact if not name.startswith(HISTORY)}
        self._report = report
        self._knows_removals = True  # False if damage or age may have cost the old database erasures or cut-offs
        # True while no segment is known to be lost. It begins with whether all files in the folder are intact.
        self._seems_whole = len(intact) == len(external_segment_files.names_in(draft.original))

    async def for_rejoining(self, peer_has: PeerHas) -> None:
        """Fill the draft of a node that has peers with only the records that the serving peer lacks.

        They get a new origin, and the node then copies all else, as after a wipe. A journal that kept its version
        vector would claim the records that it has lost, and no peer would send them. `peer_has` tells whether the peer
        has an origin's records up to a number.
        """
        draft, old_database = self._draft, self._old_database

        @cache
        def peer_upto(origin: int) -> int:
            """Return the last sequence number that the peer has of an origin.

            `peer_has` answers only yes or no for one number, so the last one must be searched for.
            """
            own_upto = old_database.vector.get(origin, 0)
            if not origin:  # The origin 0 stands for an unknown one, about which the peer cannot be asked.
                return own_upto

            # Usually the peer ends exactly where this node does, which two questions can show.
            if own_upto and peer_has(origin, own_upto) and not peer_has(origin, own_upto + 1):
                return own_upto

            # Search all possible numbers for the first that the peer lacks. Its index is the number before it.
            return bisect.bisect_left(range(1, 2**48), x=True, key=lambda sequence: not peer_has(origin, sequence))

        # Find the files, listed or not, that have records beyond the peer's.
        entries = old_database.catalog() or []
        unlisted = self._local_files - {entry.segment.name for entry in entries}
        entries += [entry for entry, _ in external_segment_files.intact_files(draft.original, sorted(unlisted))]

        def sealed_messages() -> Iterator[Stored]:
            """Yield all messages of each segment that has a record which the peer lacks."""
            for segment, spans, _ in entries:
                if any(span.upto > peer_upto(span.origin) for span in spans):
                    data = external_segment_files.content_of(draft.original, segment.name)
                    yield from read_without_catalog.messages_of(segment, data)

        # Keep the erasures that the peer lacks.
        await self._keep_identity()
        erased, _ = old_database.erasures()
        count = await draft.append(
            erasures.record_of(tombstone) for origin, sequence, tombstone in erased if sequence > peer_upto(origin)
        )

        # Keep the messages that it lacks, unless they have expired. Origin 0 means that a message's numbering is
        # damaged, so the peer may lack it.
        cutoffs = old_database.cutoffs() or []
        count += await draft.append(
            record
            for record, origin, _ in itertools.chain(sealed_messages(), old_database.messages())
            if not origin or record.sequence > peer_upto(origin)
            if not any(cutoff.origin == origin and cutoff.covers(record) for cutoff in cutoffs)
        )

        self._report.remedies.append("the node copies the log from its peers when it starts")
        if count or any(upto > peer_upto(origin) for origin, upto in old_database.vector.items()):
            self._report.remedies.append(f"the repair keeps {counted(count, 'record')} that only this node may have")
            self._report.doubts.append("records that only this node had are lost if the damage has hit them")

    async def list_segments(self, bucket: Bucket | None, backups: Sequence[Salvage]) -> None:
        """Do the first step of a rebuild: list the archive's objects and the intact files, and store the removals."""
        draft = self._draft
        entries = self._old_database.catalog() or []
        await self._keep_identity()
        if bucket and manifest.numbers(bucket):
            await restore_from_bucket.fill(draft.journal, bucket, allows_missing=True)
            self._report.remedies.append(f"the archived messages come from {bucket.url}")
        elif not bucket and any(entry.segment.is_archived for entry in entries):
            raise StoreError("it has archived messages: set [archive] url as it was, and repeat this command")
        else:  # No archive fills the catalog, so reuse the old catalog's entries, which spares decoding the files.
            # An emptied bucket or missing files mean that messages are lost. Then it cannot be assumed later that
            # whatever the segments lack was removed on purpose.
            if bucket or self._has_lost_files(entries):
                self._seems_whole = False
            await draft.add_entries([entry for entry in entries if entry.segment.name in self._local_files])

        # A crash may have left both the inputs and the result of a merge. `add_rest` takes such files by message.
        unlisted = sorted(self._local_files - (await draft.listed()).keys())
        for entry, data in external_segment_files.intact_files(draft.original, unlisted):
            if not await draft.engine.in_background(partial(_shares_messages, segment=entry.segment, data=data)):
                await draft.add_entries([entry])

        # Restore the version vector and the removals, and apply those to the listed segments.
        await draft.cover(self._old_database.vector)
        await draft.append(self._removals(backups))
        with contextlib.suppress(StoreError):  # Reads apply the removals that a damaged object keeps pending.
            await draft.engine.compactor.settle()
        self._report.remedies.append(f"the journal is rebuilt from {counted(len(await draft.listed()), 'segment')}")

    async def add_rest(self, backups: Sequence[Salvage]) -> None:
        """Do the last step of a rebuild: add the messages that no listed segment has, and report what is still missing.

        They come from the old database, from unlisted and damaged files, and finally from the backups.
        """
        draft, old_database = self._draft, self._old_database
        listed = await draft.listed()
        was_removed = await self._infer_removals(listed.values()) if backups else lambda _stored: False

        count = await self._add_salvaged_messages(listed)
        self._report.remedies.append(f"{counted(count, 'record')} will come from the intact parts of the old journal")

        # Then take from one backup after another, until nothing is known to be lost. None from `_losses` means unknown.
        def backed_up(backup: Salvage) -> Iterable[Stored]:
            messages = external_segment_files.backed_up(backup, lambda old: old.name not in listed)
            return itertools.filterfalse(was_removed, messages)

        for backup in backups:
            if await self._losses() == []:
                break
            count = (await draft.absorb(backed_up(backup))).total()
            self._report.remedies.append(
                f"{counted(count, 'record')} will come from the backup in {backup.path.parent}"
            )
        losses = await self._losses()

        # If the damage has hit the version vector, a backup would seem newer, and refuse every update. So raise the
        # vector to a backup's if the draft has all of its messages.
        for backup in backups:
            if not covers(old_database.vector, backup.vector) and not await draft.lacks_any(backed_up(backup)):
                await draft.cover(backup.vector)

        # Report the losses, or else that their number is unknown.
        if losses is not None:
            self._report.losses = losses  # They include those of damaged objects.
            return
        newest = await draft.engine.in_background(_newest_by_topic)
        self._report.doubts.append(
            f"the journal's counts are {'outdated' if self._is_outdated else 'damaged'}, so an unknown number of "
            "messages may be lost, as may changes to alert rules, saved searches and tokens: those that no intact "
            "segment or backup has, usually of the last hour. "
            f"The newest kept message of each topic: {', '.join(newest) or 'none'}"
        )

    async def _add_salvaged_messages(self, listed: Collection[str]) -> int:
        """Add to the repaired journal whatever else can still be read, and return how many messages were new to it.

        That is the old database, and the segment files that are not among those which the new catalog has `listed`.
        """
        draft, old_database = self._draft, self._old_database
        added = await draft.absorb(old_database.messages())
        intact_unlisted = sorted(set(self._intact_files).difference(listed))
        for entry, data in external_segment_files.intact_files(draft.original, intact_unlisted):
            added += await draft.absorb(read_without_catalog.messages_of(entry.segment, data))
        # The other files that the old catalog names are damaged or missing. Take their readable parts.
        for segment, _, _ in old_database.catalog() or ():
            if segment.name not in listed and segment.name not in self._intact_files:
                data = external_segment_files.content_of(draft.original, segment.name)
                added += await draft.absorb(read_without_catalog.messages_of(segment, data))
        return added.total()

    def _has_lost_files(self, entries: Sequence[Entry]) -> bool:
        """Check whether files of the old catalog are gone, and cannot have been replaced by a later merge.

        A replacement is possible only if the old database is outdated, and an unlisted file overlaps the missing one.
        """
        gone = [entry.segment for entry in entries if entry.segment.name not in self._intact_files]
        if not gone:
            return False
        if not self._is_outdated:
            return True
        unlisted = self._local_files - {entry.segment.name for entry in entries}
        newer = [entry.segment for entry, _ in external_segment_files.intact_files(self._draft.original, unlisted)]

        def may_be_replaced(missing: Segment) -> bool:
            """Check whether an unlisted file overlaps this segment, and so may be the result of merging it."""
            same_topic = (new for new in newer if new.topic == missing.topic)
            return any(new.first_id <= missing.last_id and missing.first_id <= new.last_id for new in same_topic)

        return not all(map(may_be_replaced, gone))

    async def _infer_removals(self, listed: Collection[Segment]) -> Callable[[Stored], bool]:
        """Return a function that tells whether a message in a backup was probably removed since, and must not return.

        It is needed only if damage has destroyed erasures or cut-offs. A message then counts as removed if a kept file
        of erasures names it, or if no segment seems lost and later records of its origin and topic are sealed.
        """
        if self._knows_removals:
            return lambda _stored: False
        undone = self._old_database.meta().get(preserving_erasures.UNDONE, "").split()
        erased = {record.id for record in preserving_erasures.read(self._draft.original.parent, ignoring=undone)}
        sealed_upto: dict[tuple[str, int], int] = {}  # by topic and origin

        # Each topic is sealed in order. So if no segment is lost, a message that the segments lack, although they have
        # later ones of its origin, must have been removed.
        if self._seems_whole and listed:
            sealed_upto = await self._draft.engine.in_background(lambda log: _highest_sequences(log, listed))
            self._report.doubts.append(
                "backups add only what is newer than the segments, because whatever else these lack was erased or has "
                "expired. If segment files were deleted too, use `threefold restore --replace BACKUP` instead"
            )

        def was_removed(stored: Stored) -> bool:
            record, origin, _ = stored
            if record.id in erased:
                return True
            return bool(origin) and record.sequence <= sealed_upto.get((record.topic, origin), 0)

        return was_removed

    async def _keep_identity(self) -> None:
        """Copy the cluster id, related metadata and the origins' addresses from the old database to the draft."""
        meta = {name: value for name, value in self._old_database.meta().items() if name in _KEPT_META}
        addresses = self._old_database.addresses.items()
        await self._draft.engine.update(lambda sql: metadata_tables.set_meta(sql, meta))
        await self._draft.engine.update(lambda sql: [metadata_tables.add_incarnation(sql, *pair) for pair in addresses])

    def _removals(self, backups: Sequence[Salvage]) -> Iterable[Record]:
        """Return the erasures and cut-offs of the old database as records, and report any doubt about them.

        Those of the backups are added only if the old ones are damaged, because a restore may have undone them.
        """
        erased, is_complete = self._old_database.erasures()
        if not is_complete:
            for backup in backups:
                erased_in_backup, _ = backup.erasures()
                erased += erased_in_backup
            self._report.doubts.append(
                "the list of erasures is damaged, so erased messages may return: after the start, repeat the "
                "erasures since the last backup"
            )
        records = {tombstone.id: erasures.record_of(tombstone) for _, _, tombstone in erased}
        cutoffs = self._old_database.cutoffs()
        self._knows_removals = is_complete and cutoffs is not None and not self._is_outdated
        if self._is_outdated:
            self._report.doubts.append(f"the SQLite file is from an earlier time, so {LOST_ERASURES}")
        if cutoffs is None:
            cutoffs = [cutoff for backup in backups for cutoff in backup.cutoffs() or ()]
            self._report.doubts.append(
                "the decisions of retention are damaged, so expired messages may return until retention removes them "
                "again, and deleted alert rules may return"
            )
        return [*records.values(), *(retention.record_of(0, *cutoff) for cutoff in cutoffs)]

    async def _losses(self) -> list[Loss] | None:
        """Work out how many messages of each topic are lost, by comparing the draft with the old database's counts.

        Returns None if that cannot be known: the counts are damaged or outdated, or removed messages may have returned
        and would hide a loss.
        """
        counts = self._old_database.counts()
        if not counts or not self._knows_removals:
            return None

        # Count the draft's messages in the same way as the old database did: by hour and by topic.
        missing_by_hour, missing_by_topic = counts  # All messages count as missing until the draft's are subtracted.
        sums, sizes, vector = await self._draft.engine.in_background(
            lambda log: (
                message_totals.hours(log, 0, hour_of(ids.last_id(ids.HIGHEST_MS))),
                message_totals.topic_sizes(log),
                log.vector,
            )
        )
        present = Counter({hour: messages for hour, messages, _ in sums})

        if present - missing_by_hour or any(
            vector[origin] > upto for origin, upto in self._old_database.vector.items()
        ):
            return None  # The draft has more than the old database knew, so its counts are outdated.

        # Subtracting Counters keeps only the positive counts, which are the missing messages.
        missing_by_hour -= present
        if not missing_by_hour:
            return []

        # The counts do not say which topic has lost messages in which hour, so each loss gets the whole range of time.
        missing_by_topic -= Counter({topic: size.messages for topic, size in sizes.items()})
        is_exact = missing_by_topic.total() == missing_by_hour.total() and not self._old_database.has_pending_removals()
        first_ms = min(missing_by_hour) * HOUR_MS
        last_ms = (max(missing_by_hour) + 1) * HOUR_MS - 1
        return [Loss(topic, first_ms, last_ms, count, is_exact) for topic, count in sorted(missing_by_topic.items())]


def _highest_sequences(log: Log, segments: Iterable[Segment]) -> dict[tuple[str, int], int]:
    """Return the highest sequence number in some segments, by topic and origin."""
    highest: dict[tuple[str, int], int] = {}
    for segment in segments:
        for span in catalog.spans(log.sql, segment.name):
            key = (segment.topic, span.origin)
            highest[key] = max(span.upto, highest.get(key, span.upto))
    return highest


def _shares_messages(log: Log, segment: Segment, data: bytes) -> bool:
    """Return True if the log has any message of a file."""
    messages = read_without_catalog.messages_of(segment, data)
    while message_ids := [stored.record.id for stored in itertools.islice(messages, COMPARED_IDS)]:
        if len(log.unknown(message_ids)) < len(message_ids):
            return True
    return False


def _newest_by_topic(log: Log) -> list[str]:
    """Return "TOPIC TIME" for the newest message of each topic that is not internal, for the report."""
    return [
        f"{shown_name(topic)} {ids.time_text(stored.record.id)}"
        for topic in log.stored_topics
        if not is_internal(topic)
        for stored in itertools.islice(log.within([topic]).between("", ABOVE_ALL, newest_first=True), 1)
    ]
