"""The part of `threefold repair` that takes records from a backup which is newer than the journal.

That happens after a disk has returned to an earlier snapshot. The records go into the *draft*, the repaired journal
that is being built.
"""

import contextlib
import shutil
import sqlite3
import tempfile
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from urllib.parse import unquote

import msgspec
from msgspec.structs import replace

from common.cluster.cluster_ids import are_of_different_families
from common.data_folder import copy_detection
from common.errors import DamagedError, StoreError
from common.protocol.replication import CUTOFF, ERASURE, Record
from common.runtime.memory_budget import MemoryShares
from common.text.plurals import counted
from nodes.storage.archive import upload_plans
from nodes.storage.archive.bucket import Bucket
from nodes.storage.db import metadata_tables
from nodes.storage.db.connections import is_full
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.journal import SqliteJournal
from nodes.storage.maintenance import safe_to_delete_check
from nodes.storage.recovery import database_inspection, preserving_erasures
from nodes.storage.recovery.backups import open_copied_database
from nodes.storage.recovery.repair import external_segment_files
from nodes.storage.recovery.repair.replacement_journal import DraftJournal
from nodes.storage.recovery.repair.report import RepairReport
from nodes.storage.recovery.repair.salvage import Salvage
from nodes.storage.value_types import covers
from nodes.storage.write import erasures, retention

IMPORT_ADVICE = (
    "To get the messages, restore that backup into another data folder, serve it, and export and import them"
)


class CatchUp:
    """Treats one backup like a peer after a network partition: the messages and the removals of both sides hold."""

    def __init__(
        self, draft: DraftJournal, backup: Salvage, bucket: Bucket | None, memory: MemoryShares, report: RepairReport
    ) -> None:
        self._draft = draft
        self._backup = backup
        self._bucket = bucket
        self._memory = memory
        self._report = report
        self._name = f"the backup in {backup.path.parent}"
        self._taken = Counter[int]()  # the number of records with each term, which tells removals from messages

    async def is_of_this_log(self) -> bool:
        """Check whether the backup belongs to this journal's log, by a shared origin or the same cluster id.

        The id is needed for a journal that is older than the log's first record.
        """
        ours = metadata_tables.cluster_id(await self._meta()).family
        theirs = metadata_tables.cluster_id(self._backup.meta()).family
        if are_of_different_families(ours, theirs):
            return False
        return bool(ours and ours == theirs) or not self._backup.vector.keys().isdisjoint(await self._draft.vector())

    async def run(self, original_vector: Mapping[int, int]) -> None:
        """Copy the backup's newer records into the draft, and describe in the report what was and was not taken.

        `original_vector` is the version vector that the journal had before the repair.
        """
        report = self._report
        vector = await self._draft.vector()

        # Take the backup's newer records and removals, but only if it was made from this data folder.
        if not covers(original_vector, self._backup.vector):
            source = self._other_source()
            if source:
                report.omissions.append(
                    f"{self._name} has newer records that the log lacks. They are not taken, because it was made from "
                    f"{source}, and the erasures of a copy must not reach its original. {IMPORT_ADVICE}"
                )
                return
            await self._take_newer_records()

        older = await self._add_messages()
        if older:
            report.omissions.append(
                f"{self._name} has {counted(older, 'older record')} that the log lacks. A repair does not take such "
                f"records, because it cannot rule out that they were erased. {IMPORT_ADVICE}"
            )

        # If anything was taken, apply the removals, and add it to the report.
        if self._taken or vector != await self._draft.vector():
            with contextlib.suppress(StoreError):  # Reads apply the removals that stay pending.
                await self._draft.engine.compactor.settle()
            self._describe()

    async def _take_newer_records(self) -> None:
        """Copy the backup's newer records, its erasures and its retention cut-offs into the journal under repair.

        Damage in the backup is reported, not raised. A full disk is raised.
        """
        # An earlier restore has brought these erased ids back on purpose, so they must not be erased again.
        unerased_ids = await self._undone_erasures()
        try:
            await self._copy_records(unerased_ids)
        except (DamagedError, sqlite3.DatabaseError) as error:
            if is_full(error):
                raise
            self._report.omissions.append(
                f"{self._name} is newer than the log, but parts of it are damaged or missing, so messages may be "
                "lost, and erased ones may return. `threefold backup --verify` names those parts"
            )
        await self._copy_erasures_and_cutoffs(unerased_ids)

    def _other_source(self) -> str:
        """Describe where the backup was made if its label shows that this was not this data folder.

        Otherwise return "".
        """
        label = database_inspection.BackupLabel()
        with contextlib.suppress(msgspec.DecodeError):
            label = msgspec.json.decode(
                self._backup.meta().get(database_inspection.LABEL, "{}"), type=database_inspection.BackupLabel
            )
        if label.data_folder and label.data_folder != self._draft.original.parent.as_uri():
            return f"the data folder {unquote(label.data_folder.removeprefix('file://'))}"
        if label.copy_id and label.copy_id not in copy_detection.copy_ids_of(self._draft.original.parent):
            return "a copy of this data folder"
        if label.archive_url and self._bucket and label.archive_url.rstrip("/") != self._bucket.url.rstrip("/"):
            return f"a host with the archive {label.archive_url}"
        return ""

    async def _copy_records(self, unerased_ids: set[str]) -> None:
        """Commit the backup's records beyond the draft's version vector, except for erasures of `unerased_ids`.

        They keep their origins and sequence numbers, so the positions of consumers stay valid.
        """
        journal = self._draft.journal
        vector = await self._draft.vector()
        if covers(vector, self._backup.vector):
            return
        seals = bool(self._backup.catalog())  # Only the operator may let an unsealed log have segments.
        journal.maintenance.sealing = seals
        unsealed = 0

        # Copy each origin's records page by page, and seal whenever a segment's worth has gathered.
        with self._opened() as saved:
            for origin, upto in saved.opened.vector.items():
                after = vector.get(origin, 0)
                while after < upto:
                    page = await saved.load(origin, after, upto)
                    records = [
                        record for record in page.records if record.term != ERASURE or record.id not in unerased_ids
                    ]
                    await journal.commit([replace(page, records=tuple(records))], None)
                    # Count them for the report. The term tells messages from erasures and cut-offs.
                    self._taken.update(record.term for record in records)
                    after = page.upto
                    unsealed += len(records)
                    if seals and unsealed >= journal.engine.sizes.segment_rows:
                        await journal.engine.sealer.seal_all()
                        unsealed = 0

    async def _copy_erasures_and_cutoffs(self, unerased_ids: set[str]) -> None:
        """Add the backup's erasures and retention cut-offs that the draft lacks, except erasures of `unerased_ids`.

        Copying by sequence number misses those that come after damage in the backup, and those that a rebuilt journal
        has lost although its version vector covers them.
        """
        engine = self._draft.engine

        # The backup's erasures that the draft lacks.
        erased, _ = self._backup.erasures()
        lacking = [tombstone for _, _, tombstone in erased if tombstone.id not in engine.erased]
        await self._append([erasures.record_of(tombstone) for tombstone in lacking if tombstone.id not in unerased_ids])

        # Its retention cut-offs that the draft lacks. Both sides get the sequence number 0, so that they are compared
        # by content alone.
        known = set(await engine.in_background(lambda log: upload_plans.removals(log, {}, log.vector)))
        cutoffs = (retention.record_of(0, *cutoff) for cutoff in self._backup.cutoffs() or ())
        await self._append([record for record in cutoffs if record not in known])

    async def _add_messages(self) -> int:
        """Add the backup's newer messages that the draft still lacks, and return the number of messages NOT added.

        Newer messages are normally copied by sequence number, but damage can stop that early. This picks up the rest.

        A missing message is not added if the draft's version vector already covers it, because it may have been erased
        on purpose (or an earlier repair gave it up). The caller reports the number of those to the user.
        """
        draft = self._draft
        listed = await draft.listed()
        vector = await draft.vector()
        skipped_count = 0
        backed_up = external_segment_files.backed_up(self._backup, lambda segment: segment.name not in listed)
        for batch in draft.in_batches(backed_up):
            lacking = await draft.engine.in_background(partial(safe_to_delete_check.lacking, messages=batch))

            # The origin 0 means that a message's numbering is damaged, so it cannot be shown to be newer.
            newer = [record for record, origin, _ in lacking if origin and record.sequence > vector.get(origin, 0)]
            await self._append(newer)  # They get a new origin. Their own would leave holes in the vector.
            skipped_count += len(lacking) - len(newer)
        return skipped_count

    async def _append(self, records: Sequence[Record]) -> None:
        if records:
            await self._draft.append(records)
            self._taken.update(record.term for record in records)

    def _describe(self) -> None:
        """Add sentences about the records that were taken from the backup to the report."""
        # `taken` counts the records by their `term`, which is ERASURE or CUTOFF for those that are not messages.
        report, taken = self._report, self._taken
        messages = taken.total() - taken[ERASURE] - taken[CUTOFF]
        report.damage.append(f"{self._draft.original} lacks newer records of {self._name}")
        if messages:
            report.remedies.append(f"{counted(messages, 'record')} will come from {self._name}")
        if taken[ERASURE]:
            report.remedies.append(f"{counted(taken[ERASURE], 'erasure')} of that backup will apply to this log too")
        if taken[CUTOFF]:
            report.remedies.append("what retention had removed before that backup will leave this log too")
        report.cautions.append(
            f"messages and erasures from after {self._name} may still be missing. After the start, repeat the "
            "erasures since then, also recent ones by query, which did not find the backup's messages"
        )

    async def _undone_erasures(self) -> set[str]:
        """Return the ids whose erasure an earlier restore has deliberately undone, so that it must not be taken again.

        If the backup was made after that restore, its erasures are new decisions, and those ids are left out.
        """
        data = self._draft.original.parent

        # Old erasures are kept in files in the data folder, and UNDONE names the files that a restore has overridden.
        # Take the names that this journal has and the backup does not, and read only those files.
        names = set((await self._meta()).get(preserving_erasures.UNDONE, "").split())
        names.difference_update(self._backup.meta().get(preserving_erasures.UNDONE, "").split())
        others = [file.name for file in preserving_erasures.files(data) if file.name not in names]
        return {record.id for record in preserving_erasures.read(data, ignoring=others)}

    async def _meta(self) -> dict[str, str]:
        return await self._draft.engine.in_background(lambda log: metadata_tables.meta(log.sql))

    @contextlib.contextmanager
    def _opened(self) -> Iterator[SqliteJournal]:
        """Open a copy of the backup's database, with links to its files, so that nothing changes the backup."""
        saved = segments_of(self._backup.path.with_name(database_inspection.DATABASE))
        with tempfile.TemporaryDirectory(dir=self._draft.folder.path.parent) as folder:
            copy = Path(folder, database_inspection.DATABASE)
            shutil.copyfile(self._backup.path, copy)
            database_inspection.check(copy)
            for name in database_inspection.sizes_of(copy):
                if (saved / name).exists():
                    link = segments_of(copy) / name
                    link.parent.mkdir(parents=True, exist_ok=True)
                    link.symlink_to((saved / name).resolve())
            with open_copied_database.opened(copy, segments_of(copy), self._bucket, self._memory) as journal:
                yield journal
