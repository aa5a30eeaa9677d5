"""The part of `threefold repair` that replaces damaged segments, from backups and from the intact parts of files.

It works on the *draft*, the repaired journal that is being built.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence

from common import ids
from common.text.plurals import counted
from nodes.storage.log.writer import LogWriter
from nodes.storage.recovery import database_inspection
from nodes.storage.recovery.database_inspection import DATABASE
from nodes.storage.recovery.repair import external_segment_files
from nodes.storage.recovery.repair.replacement_journal import DraftJournal, TopicHours
from nodes.storage.recovery.repair.report import Loss, RepairReport
from nodes.storage.recovery.repair.salvage import Salvage
from nodes.storage.segments import catalog, read_without_catalog
from nodes.storage.segments.catalog import Entry, Segment
from nodes.storage.value_types import HOUR_MS, IdRange, Stored, hour_of


def copy_from_backup(draft: DraftJournal, name: str, backups: Sequence[Salvage], report: RepairReport) -> bool:
    """Copy the file `name` into the draft from the first backup that has it intact. Return whether one had."""
    for backup in backups:
        database = backup.path.with_name(DATABASE)
        data = external_segment_files.content_of(database, name)
        if not data and name.startswith(catalog.HISTORY):  # A full backup has each object as a file.
            data = external_segment_files.content_of(database, database_inspection.local_name(name))
        if catalog.is_intact(name, data):
            draft.folder.write(name, data)
            draft.engine.segments.clear_damage([name])
            report.remedies.append(f"{name} comes from the backup in {backup.path.parent}")
            return True
    return False


async def replace(
    draft: DraftJournal,
    damaged: Sequence[Segment],
    content_of: Callable[[str], bytes],
    backups: Sequence[Salvage],
    report: RepairReport,
) -> None:
    """Drop the `damaged` segments from the draft, recover their messages where possible, and report the rest as lost.

    It tries their intact row groups (`content_of` returns their bytes), then this host's unlisted files, and then the
    backups.
    """
    entries, inexact = await draft.engine.in_transaction(lambda log: _drop(log, damaged))

    # Count the messages of the dropped segments by topic and hour, and note which segments had each hour.
    missing = TopicHours()
    by_hour = defaultdict[tuple[str, int], list[Entry]](list)
    for entry in entries:
        for hour, messages, _ in entry.sums:
            missing[entry.segment.topic, hour] += messages
            by_hour[entry.segment.topic, hour].append(entry)
    listed = await draft.listed()

    def is_needed(other: Segment) -> bool:
        """Check whether a backup's segment is not in the draft, and overlaps a damaged one of its topic."""
        bounds = IdRange(other.first_id, other.last_id)
        overlaps = (old.topic == other.topic and bounds.overlaps(old.first_id, old.last_id) for old in damaged)
        return other.name not in listed and any(overlaps)

    def belongs(stored: Stored) -> bool:
        """Check whether a message lies within the ids and the sequence numbers of a damaged segment."""
        record = stored.record
        return any(
            span.origin == stored.origin and span.after < record.sequence <= span.upto
            for segment, spans, _ in by_hour.get((record.topic, hour_of(record.id)), ())
            if segment.first_id <= record.id <= segment.last_id
            for span in spans
        )

    def on_this_host() -> Iterator[Stored]:
        """Yield the readable messages of the damaged segments, and then those of all intact unlisted files."""
        for segment in damaged:
            yield from read_without_catalog.messages_of(segment, content_of(segment.name))
        unlisted = [name for name in external_segment_files.names_in(draft.original) if name not in listed]
        for entry, data in external_segment_files.intact_files(draft.original, unlisted):
            yield from read_without_catalog.messages_of(entry.segment, data)

    # Try one source after another while messages are missing. Each is read only when its turn comes.
    candidates = [("the intact parts of this host's files", on_this_host())]
    candidates += [
        (f"the backup in {backup.path.parent}", external_segment_files.backed_up(backup, is_needed))
        for backup in backups
    ]
    for source, stored in candidates:
        if missing and (recovered := await draft.absorb(filter(belongs, stored))):
            missing -= recovered
            report.remedies.append(f"{counted(recovered.total(), 'record')} will come from {source}")

    report.losses += _losses(missing, by_hour, inexact)


def _losses(missing: TopicHours, by_hour: dict[tuple[str, int], list[Entry]], inexact: set[str]) -> list[Loss]:
    """Turn the counts of missing messages by topic and hour into the losses of the report.

    Neighbouring hours are combined as long as a damaged segment spans them. `by_hour` has the damaged segments of each
    hour, and `inexact` the topics whose counts may include removed messages.
    """
    losses: list[Loss] = []

    # The last (topic, hour) that may still join the latest loss: the hour after the end of its segments.
    last_loss_end = ("", -1)
    for (topic, hour), messages in sorted(missing.items()):
        segments = [entry.segment for entry in by_hour[topic, hour]]
        first_id = min(segment.first_id for segment in segments)
        last_id = max(segment.last_id for segment in segments)
        last_ms = min(ids.time_ms(last_id), (hour + 1) * HOUR_MS - 1)

        # Extend the latest loss, or begin a new one. Its times are limited by both the hour and the segments' bounds.
        if (topic, hour) <= last_loss_end:
            losses[-1] = losses[-1]._replace(last_ms=last_ms, messages=losses[-1].messages + messages)
        else:
            first_ms = max(ids.time_ms(first_id), hour * HOUR_MS)
            losses.append(Loss(topic, first_ms, last_ms, messages, is_exact=topic not in inexact))
        last_loss_end = max(last_loss_end, (topic, hour_of(last_id) + 1))
    return losses


def _drop(log: LogWriter, damaged: Sequence[Segment]) -> tuple[list[Entry], set[str]]:
    """Remove damaged segments from the catalog, and return what is needed to count their lost messages.

    Returns: the entries of those that have not expired as a whole, and the topics whose counts may be too high, because
    a pending retention cut-off or erasure may cover some of the rows.
    """
    inexact = set[str]()
    entries = []
    for segment in damaged:
        if not log.pending.has_expired(segment):
            name = segment.name
            entries.append(Entry(segment, catalog.spans(log.sql, name), catalog.hours(log.sql, name)))
        if segment.stale or log.pending.unresolved_between(segment.first_id, segment.last_id):
            inexact.add(segment.topic)
        log.drop(segment.name)
    return entries, inexact
