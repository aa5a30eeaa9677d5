"""Builds, encodes and reads the spool: one file in the archive's bucket with the newest messages of quiet topics.

The archive has every message up to its version vector (the highest sequence number of each origin), and all topics
share the sequence numbers. So each upload of a busy topic would need a tiny object for every quiet one. Their messages
go into the spool instead, which each upload replaces. Only a restore reads it: nodes keep those messages until objects
have them.

An internal topic is compacted by copying its live messages, and removing the rest with a retention cut-off. Each
manifest has all cut-offs so far, also those beyond the vector, so the spool has the messages of such a topic beyond the
vector, too.
"""

import copy
import gzip
import itertools
import secrets
from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple, Self

import msgspec

from common.protocol.replication import Record
from common.topics import is_internal
from nodes.storage.archive.bucket import LONG_S, Bucket
from nodes.storage.archive.manifest import SPOOL
from nodes.storage.archive.manifest import download as download_object
from nodes.storage.log import tombstones
from nodes.storage.log.reader import Log
from nodes.storage.maintenance.compaction.merge_policy import FAN_IN
from nodes.storage.maintenance.seal import unsealed_backlog
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment, Tier
from nodes.storage.value_types import ABOVE_ALL, Cutoff, SegmentLimits, Stored
from nodes.storage.write import duplicate_records, retention

QUIET_SHARE = 1 / 4  # All quiet topics together fill at most this share of a segment, as each upload rewrites them.
AHEAD = -1  # the pseudo-origin of the messages beyond the vector

Spooled = dict[int, list[Record]]  # the records of each origin, in their order


class Unarchived(NamedTuple):
    """How much each topic has that is not in the archive's objects yet, measured in full segments.

    Attributes:
        sealed: the content of its local segment files.
        total: the same, plus its messages that are still in SQLite.
    """

    sealed: Mapping[str, float]
    total: Mapping[str, float]

    @classmethod
    def of(cls, log: Log, limits: SegmentLimits) -> Self:
        """Measure the rows, blocks and files of a journal."""
        sealed: dict[str, float] = {}
        for topic, totals_by_tier in catalog.topic_totals(log.sql).items():
            files = totals_by_tier.get(Tier.FILE)
            if files and files.messages:
                sealed[topic] = max(files.messages / limits.segment_rows, files.content_bytes / limits.segment_bytes)

        total = dict(sealed)
        for topic, unsealed in unsealed_backlog.measure(log, limits).items():
            total[topic] = unsealed.segments + sealed.get(topic, 0)
        return cls(sealed, total)

    @property
    def quiet(self) -> set[str]:
        """The smallest topics, as far as they fit into the spool; never the largest."""
        topics = sorted(self.total, key=self.total.__getitem__)[:-1]
        sums = itertools.accumulate(self.total[topic] for topic in topics)
        return {topic for topic, size in zip(topics, sums, strict=True) if size <= QUIET_SHARE}

    @property
    def is_mostly_quiet(self) -> bool:
        """True if an upload that leaves the quiet topics in the spool would free less than half of the files."""
        return 2 * sum(self.sealed.get(topic, 0) for topic in self.quiet) > sum(self.sealed.values())

    @property
    def is_full(self) -> bool:
        """True if the files of one topic would fill an object, or those of all topics a whole upload."""
        return max(self.sealed.values(), default=0) >= 1 or sum(self.sealed.values()) >= FAN_IN

    @property
    def lagging(self) -> set[str]:
        """The topics that are too large for the spool, and seal too rarely to keep up with the busiest one."""
        enough = min(max(self.sealed.values(), default=0), 1)
        return {topic for topic in self.total if self.sealed.get(topic, 0) < enough} - self.quiet


def collect(
    log: Log,
    vector: Mapping[int, int],
    is_spooled: Callable[[str], bool],
    present: Spooled,
    damaged: Collection[str] = (),
) -> Spooled:
    """Collect the records of a new spool: the messages up to a vector that no object has or gets.

    Those are all unsealed messages, and those in the files of each topic for which `is_spooled` is true. A message of
    the `present` spool also stays if this journal holds it under a record beyond the vector, or may hold it in one of
    the files that `damaged` names.
    """
    # Leave out the present spool's records beyond the vector, which `collect_ahead` deals with.
    present = up_to_vector(present)
    files = (
        file for file in catalog.in_tier(log.sql, Tier.FILE) if is_spooled(file.topic) and file.name not in damaged
    )

    # Gather the messages within the vector: first the rows in SQLite, then those of the blocks and files.
    messages = list(log.rows_within(vector))
    for segment in itertools.chain(catalog.in_tier(log.sql, Tier.BLOCK), files):
        messages += _messages_up_to(log, segment, vector)

    # Add what must stay of the present spool, because this journal cannot supply it: messages that it holds only under
    # a later sequence number, and those that may be in a damaged file. The keys are (origin, sequence number).
    records = {(stored.origin, stored.record.sequence): stored.record for stored in messages}
    records |= _held_later(log, vector, present)
    for file in catalog.find_all(log.sql, damaged):
        records = _spooled_records_of_file(log, file, present) | records  # What the journal can read takes precedence.

    # Group the records by origin, in the order of their sequence numbers.
    spooled = Spooled()
    for (origin, _), record in sorted(records.items()):
        spooled.setdefault(origin, []).append(record)
    return spooled


def _messages_up_to(log: Log, segment: Segment, vector: Mapping[int, int]) -> list[Stored]:
    """Return the messages of a block or file up to the sequence number that `vector` has for their origin.

    With the vector {7: 100}, these are the messages of origin 7 that are numbered up to 100, and none of other origins.
    """
    messages: list[Stored] = []
    # Each span says that the segment has records of one origin with numbers in (after, upto].
    spans = catalog.spans(log.sql, segment.name)
    origins_within_vector = {span.origin for span in spans if span.after < vector.get(span.origin, 0)}
    for origin in origins_within_vector:
        # A read by sequence number needs every record, including one whose id has since arrived again in SQLite.
        reader = log.reader(segment, with_duplicates=True)
        if not reader.segment.messages:
            continue
        # Nothing is removed here. A Cutoff is just a way to select one origin's rows up to a sequence number.
        rows = reader.covered(Cutoff(origin, vector[origin], ABOVE_ALL))
        if rows:
            messages += reader.stored(rows)
    return messages


def up_to_vector(spooled: Spooled) -> Spooled:
    """Return the spool without its AHEAD records."""
    return {origin: records for origin, records in spooled.items() if origin != AHEAD}


def collect_ahead(log: Log, vector: Mapping[int, int], present: Spooled, damaged: Collection[str]) -> list[Record]:
    """Collect the AHEAD records of a new spool: the messages of compacted internal topics beyond a vector, by id.

    Compaction copies the live messages of such a topic, and cuts off the originals. A restore applies that cut-off even
    if it is beyond the archive's `vector`, so without the copies it would lose those messages.

    A message of the `present` spool that this journal lacks stays, unless a cut-off explains that. It may come from a
    node on the other side of a network partition, or be in one of the files that `damaged` names.
    """
    records: list[Record] = []
    earlier = present.get(AHEAD, [])
    topics = {*filter(is_internal, log.stored_topics), *(record.topic for record in earlier)}
    for topic in topics:
        # Each is removed again if it is found below.
        missing = {record.id: record for record in earlier if record.topic == topic}

        # This is the highest id that a cut-off of this topic has removed, or "" if there has been none.
        expired_until = retention.highest_bound(log.sql, topic)
        if not expired_until and not missing:  # The topic has never been compacted. Topics of blobs never are.
            continue

        # Read all messages of the topic that this node holds outside the archive.
        messages = list(log.within([topic]).rows())
        for segment in catalog.overlapping(log.sql, "", ABOVE_ALL, tiers=(Tier.BLOCK, Tier.FILE), topic=topic):
            if segment.name in damaged:
                expired_until = ""  # Any missing message may be in this file, so all of them stay.
                continue
            reader = log.reader(segment)
            if reader.segment.messages:
                messages += reader.stored(reader.visible_between("", ABOVE_ALL))

        # Keep those beyond the vector, and the earlier ones that were not found and have not expired.
        for record, origin, _ in messages:
            missing.pop(record.id, None)
            if record.sequence > vector.get(origin, 0):
                records.append(record._replace(sequence=0))  # A restore numbers them anew.
        records += [record for record in missing.values() if record.id > expired_until]
    return sorted(records)


def _spooled_records_of_file(log: Log, file: Segment, spooled: Spooled) -> dict[tuple[int, int], Record]:
    """Return the spooled records that a damaged file may hold, by (origin, sequence number).

    Those are the records within its topic and its range of ids that are neither erased nor expired.
    """
    erased = set(tombstones.between(log, file.first_id, file.last_id))
    return {
        (origin, record.sequence): record
        for origin, records in spooled.items()
        for record in retention.surviving(log.sql, origin, records)
        if record.topic == file.topic and file.first_id <= record.id <= file.last_id and record.id not in erased
    }


def _held_later(log: Log, vector: Mapping[int, int], spooled: Spooled) -> dict[tuple[int, int], Record]:
    """Return the spooled records that must stay because this journal holds their messages under later records.

    A message that was sent twice has two records. One holds it, and the other is an *alias*. Journals differ in which
    is which. If the spooled record is the alias here, and the holder is beyond `vector`, dropping it would leave the
    archive without the message until its vector reaches the holder. The result's keys are (origin, sequence number).
    """
    by_record = {(origin, record.sequence): record for origin, records in spooled.items() for record in records}

    # Find the spooled records that are aliases here, each with the id of its message.
    alias_ids: dict[tuple[int, int], str] = {}
    for origin, sequence in by_record:
        message_id = duplicate_records.message_of(log, origin, sequence)
        if message_id:
            alias_ids[origin, sequence] = message_id

    # Look up the records that hold those messages, in a view of the log without the archive's objects.
    unarchived_log = copy.copy(log)
    unarchived_log.tiers = (Tier.BLOCK, Tier.FILE)  # the vector covers all objects
    holders = unarchived_log.get(set(alias_ids.values())).values()
    ids_held_later = {holder.record.id for holder in holders if holder.record.sequence > vector.get(holder.origin, 0)}
    return {
        record_key: by_record[record_key]
        for record_key, message_id in alias_ids.items()
        if message_id in ids_held_later
    }


def encode(spooled: Spooled) -> bytes:
    """Return the content of a spool, which depends only on its records."""
    return gzip.compress(msgspec.json.encode(spooled), compresslevel=1, mtime=0)


def has_content(name: str, data: bytes) -> bool:
    """Return True if the hash in a spool's name matches this content."""
    return name.endswith(f"-{catalog.hash_of(data)}.json.gz")


def new_name(manifest: int, data: bytes) -> str:
    """Return a unique name for a spool that is uploaded while `manifest` is the next number."""
    return f"{SPOOL}/{manifest:012}_{secrets.token_hex(4)}-{catalog.hash_of(data)}.json.gz"


def download(bucket: Bucket, name: str) -> bytes:
    """Return the content of a spool; raises StoreError if it is missing or damaged."""
    return download_object(bucket, name, has_content)


def read(bucket: Bucket, name: str) -> Spooled:
    """Return the records of a spool; raises StoreError."""
    return decode(download(bucket, name))


def read_if_intact(bucket: Bucket, name: str) -> Spooled:
    """Return the records of a spool, or nothing if it is missing or damaged, so that the next spool can replace it."""
    data = bucket.get(name, timeout_s=LONG_S)
    return decode(data) if data and has_content(name, data) else {}


def decode(data: bytes) -> Spooled:
    return msgspec.json.decode(gzip.decompress(data), type=Spooled)
