"""Builds and installs the *draft* of a repair: a new journal beside the damaged one, which it later replaces.

The original stays untouched until the operator has agreed.
"""

import itertools
import json
import shutil
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

from common.data_folder import set_aside_old_data
from common.file_helpers import flush_folder
from common.flow_control.batches import batched
from common.protocol.log_message import content_bytes
from common.protocol.replication import Record
from common.protocol.requests_and_replies import PAGE_BYTES, PAGE_MESSAGES
from nodes.storage.db import metadata_tables
from nodes.storage.db.locking_and_opening import approval_of, segments_of
from nodes.storage.db.segment_folder import Folder
from nodes.storage.journal import SqliteJournal
from nodes.storage.log.writer import LogWriter
from nodes.storage.maintenance import safe_to_delete_check
from nodes.storage.maintenance.compaction import write_surviving_rows
from nodes.storage.recovery.repair import external_segment_files
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import SEALED, Entry, Segment
from nodes.storage.segments.parquet.columns import records_of
from nodes.storage.value_types import RECORD_COLUMNS, Range, Stored, hour_of

TopicHours = Counter[tuple[str, int]]  # numbers of messages by topic and hour


def path_of(journal: Path) -> Path:
    """Return the database of a journal's draft."""
    return approval_of(journal).with_name(journal.name)


class DraftJournal:
    """An open draft. Its folder has symbolic links to the files that stay, so nothing in it changes the original."""

    def __init__(self, original: Path, journal: SqliteJournal) -> None:
        self.original = original
        self.journal = journal
        self.engine = journal.engine
        self.folder = journal.engine.segments.folder

    def link(self, names: Iterable[str]) -> None:
        """Make intact files of the original readable."""
        names = set(names)
        for name in names:
            link = self.folder.path / name
            link.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            link.symlink_to(segments_of(self.original) / name)
        self.engine.segments.clear_damage(names)

    async def listed(self) -> dict[str, Segment]:
        """Return the files and objects in the catalog, by name."""
        return await self.engine.in_background(
            lambda log: {segment.name: segment for tier in SEALED for segment in catalog.in_tier(log.sql, tier)}
        )

    async def vector(self) -> dict[int, int]:
        return await self.engine.in_background(lambda log: dict(log.vector))

    async def add_entries(self, entries: Sequence[Entry]) -> None:
        """List some segment files in the draft's catalog, and advance its counters past their records.

        The counters are the version vector and the last arrival number, so that neither is used again for a new
        message.
        """

        def add(log: LogWriter) -> None:
            for segment, spans, sums in entries:
                # A file with idempotency keys is flagged as not indexed yet, so that the compactor indexes them.
                log.add(segment._replace(has_claims=not segment.keyed), spans, sums)
                unused = segment.last_arrival - metadata_tables.last_arrival(log.sql)
                if unused > 0:
                    metadata_tables.draw_arrivals(log.sql, unused)

        # The pairs are sorted, so the highest number of each origin ends up in the dict.
        await self.cover(dict(sorted((span.origin, span.upto) for entry in entries for span in entry.spans)))
        await self.engine.in_transaction(add)

    async def cover(self, vector: Mapping[int, int]) -> None:
        """Raise the version vector."""
        await self.journal.commit([Range(origin, 0, upto, ()) for origin, upto in vector.items()], None)

    async def append(self, records: Iterable[Record]) -> int:
        """Store records under a new origin; returns their number."""
        origin = await self.journal.new_incarnation()
        count = 0
        for part in batched(records, content_bytes, max_bytes=PAGE_BYTES, max_items=PAGE_MESSAGES):
            numbered = tuple(record._replace(sequence=number) for number, record in enumerate(part, count + 1))
            await self.journal.commit([Range(origin, count, count + len(part), numbered)], None)
            count += len(part)
        return count

    def in_batches(self, messages: Iterable[Stored]) -> Iterator[list[Stored]]:
        """Divide messages into lists that fit a segment."""
        limits = self.engine.sizes
        return batched(
            messages,
            lambda stored: content_bytes(stored.record),
            max_bytes=limits.segment_bytes,
            max_items=limits.segment_rows,
        )

    async def absorb(self, messages: Iterable[Stored]) -> TopicHours:
        """Store and count those messages that the draft neither has nor has removed.

        They keep their origins and sequence numbers, so the positions of consumers stay valid.
        """
        counts = TopicHours()
        for batch in self.in_batches(messages):
            lacking = await self.engine.in_background(partial(safe_to_delete_check.lacking, messages=batch))
            counts.update((record.topic, hour_of(record.id)) for record, _, _ in lacking)

            # Messages with an origin are written as one segment for each topic. The origin 0 means that the numbering
            # is damaged, so those are appended under a new origin instead.
            numbered = sorted((stored for stored in lacking if stored.origin), key=_topic)
            for _, of_topic in itertools.groupby(numbered, _topic):
                await self._write(list(of_topic))
            if len(numbered) < len(lacking):
                await self.append(stored.record for stored in lacking if not stored.origin)
        return counts

    async def lacks_any(self, messages: Iterable[Stored]) -> bool:
        """Return True if `absorb` would store any of these messages."""
        for batch in self.in_batches(messages):
            if await self.engine.in_background(partial(safe_to_delete_check.lacking, messages=batch)):
                return True
        return False

    async def _write(self, messages: Sequence[Stored]) -> None:
        """Write messages of one topic, in id order, into a new segment file, and add that to the catalog."""
        records, origins, arrivals = zip(*messages, strict=True)
        columns = dict(zip(RECORD_COLUMNS, zip(*records, strict=True), strict=True))
        batch = records_of({**columns, "origin": origins, "arrival": arrivals})
        for data, segment, spans, sums in write_surviving_rows.encode([batch], self.engine.sizes, lambda: None):
            self.folder.write(segment.name, data)
            self.engine.segments.clear_damage([segment.name])  # It may be the very file that was lost.
            await self.add_entries([Entry(segment, spans, sums)])


def approve(journal: Path, unused: Iterable[str]) -> None:
    """Write the file that commits a repair, after which the node does not start until `install` has ended.

    It names the folder for the replaced files, and the `unused` segment files that go there. The draft must be closed.
    """
    approval = approval_of(journal)
    folder = set_aside_old_data.make(journal.parent, "repair")
    Folder(approval.parent).write(approval.name, json.dumps({"folder": folder.name, "unused": list(unused)}).encode())


def install(journal: Path) -> Path:
    """Put an approved draft in place, also after an interruption. Returns the folder with what it has replaced."""
    approval = json.loads(approval_of(journal).read_bytes())
    aside = journal.parent / set_aside_old_data.FOLDER / str(approval["folder"])
    draft = path_of(journal)
    segments = segments_of(journal)

    def move_aside(name: str) -> None:
        folder = (aside / segments.name / name).parent
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        set_aside_old_data.move([segments / name], folder)

    if draft.exists():  # The draft's database moves last, so if it is gone, only the cleanup is left.
        aside.mkdir(mode=0o700, parents=True, exist_ok=True)
        for name in approval["unused"]:
            move_aside(name)

        # Install the segments that the repair has written. The others are only links to the original files.
        for name in external_segment_files.names_in(draft):
            new = segments_of(draft) / name
            if not new.is_symlink():
                move_aside(name)
                Folder(segments).write(name, new.read_bytes())
                new.unlink()

        # Set the old database aside with its companion files, and put the draft in its place.
        set_aside_old_data.move([Path(f"{journal}{suffix}") for suffix in ("", "-wal", "-shm", "-journal")], aside)
        draft.replace(journal)
        flush_folder(journal.parent)

    shutil.rmtree(draft.parent)
    flush_folder(journal.parent)
    return aside


def _topic(stored: Stored) -> str:
    return stored.record.topic
