"""Queries the messages that are still in SQLite, as rows or in blocks, for the jobs that take them out.

Those jobs are sealing, which moves messages into segment files, and retention. A row may not be sealed while its id or
key is *unresolved*: a sealed segment may have a duplicate, and the compactor has yet to look. The topic `default` is
"".
"""

import itertools
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any, NamedTuple

import msgspec

from nodes.storage.db.connections import UnusableError, suspecting_damage
from nodes.storage.db.metadata_tables import IN_LIST, as_list
from nodes.storage.db.schema import ROW_BYTES, ROWS
from nodes.storage.log.pending_removals import ALIAS_TOPIC
from nodes.storage.log.reader import Log
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Tier, Totals
from nodes.storage.segments.compressed_sqlite_blocks import BlockReader
from nodes.storage.segments.hourly_checksums import Sums, sums_of
from nodes.storage.value_types import (
    ABOVE_ALL,
    BEFORE_ARRIVALS,
    RECORD_COLUMNS,
    Cutoff,
    SegmentLimits,
    checksum_of,
    hour_of,
    just_above,
    just_below,
    last_id_of,
)

# A row hides the sealed copies of its id until they are looked up, so it must stay a row until then.
_RESOLVED = """id NOT IN (SELECT id FROM unresolved)
    AND (key IS NULL OR key NOT IN (SELECT key FROM unresolved WHERE key IS NOT NULL))"""
_INCARNATION = "coalesce((SELECT incarnation FROM incarnations WHERE number = origin), 0)"
_SELECTED = {**{name: name for name in RECORD_COLUMNS}, "origin": _INCARNATION, "arrival": "arrival", "crc": "crc"}
# A JSON array for each column instead of many rows: Python would take the interpreter lock again for each row.
_COLUMNS = ", ".join(f"json_group_array({expression})" for expression in _SELECTED.values())
_STATE = "count(key), group_concat(origin), group_concat(sequence), group_concat(term)"  # all that an update can change
_BYTES = f"{ROW_BYTES} + length(CAST(msg || fields AS BLOB)) + 2 * length(coalesce(key, ''))"
# Each record of a topic whose own id is not above a bound, with the id of its message.
_UP_TO = f"""SELECT id, origin, sequence FROM messages WHERE id > :after AND id <= :bound AND +topic = :topic UNION ALL
    SELECT a.id, origin, sequence FROM aliases AS a LEFT JOIN twins USING (origin, sequence)
        WHERE a.id <= :bound AND twins.id IS NULL AND {ALIAS_TOPIC} = :topic UNION ALL
    SELECT a.id, origin, sequence FROM twins CROSS JOIN aliases AS a USING (origin, sequence)
        WHERE twins.id <= :bound AND {ALIAS_TOPIC} = :topic"""  # noqa: S608
_LAST = f"""SELECT incarnation, max(sequence) FROM ({_UP_TO}) CROSS JOIN incarnations ON number = origin
    GROUP BY incarnation"""  # noqa: S608 (made of constants, also below)
# The unary plus keeps SQLite from reading all records of the origin.
_COVERED = f"""SELECT r.id, coalesce((SELECT {_BYTES} FROM messages WHERE id = r.id), {ROW_BYTES}) FROM ({_UP_TO}) AS r
    WHERE +origin = :number AND sequence <= :upto"""  # noqa: S608
_COVERED_IN_TOPIC = _COVERED.replace("+topic = :topic", "topic = :topic AND topic <> ''")  # reads only its own rows


class RowStep(NamedTuple):
    """The rows that one transaction hands over to segments.

    Attributes:
        selection: their topic, and their arrival numbers (after, upto]; the values of `step_condition`.
        state: differs if one of them was updated or deleted.
        sums: their hourly sums.
    """

    selection: tuple[str, int, int]
    state: tuple[object, ...]
    sums: list[Sums]


def count_default(log: Log, topics: Mapping[str, Mapping[str, Totals]]) -> int:
    """Return the number of rows of `default`: all messages minus those in `catalog.topic_totals`."""
    return catalog.all_messages(log.sql) - sum(tier.messages for tiers in topics.values() for tier in tiers.values())


def row_bytes(log: Log, topic: str) -> int:
    """Return the size in bytes of a topic's messages that are rows in SQLite.

    Triggers keep that sum for every topic but `default`, which is "", where they would slow down each commit. So its
    rows are summed here, hour by hour. Each hour's sum is cached until the hour changes.
    """
    topics = catalog.topic_totals(log.sql)
    has_default_rows = not topic and count_default(log, topics)
    if not has_default_rows:
        row_totals = topics.get(topic, {}).get(ROWS)
        return row_totals.size_bytes if row_totals else 0

    # The `+` keeps SQLite from using an index on the topic, so it scans the range of ids.
    rows = "FROM messages WHERE id > ? AND id <= ? AND +topic = ''"
    # This changes whenever an hour gains or loses a message, or one of its messages is sealed.
    hour_state = """SELECT messages, digest, (SELECT total(messages) FROM segment_hours WHERE hour = :hour)
        FROM hours WHERE hour = :hour"""

    def measure(after: str, until: str) -> tuple[int, int]:
        """Return the size of the rows in (after, until], and the memory that the cache counts for this number."""
        (hour_bytes,) = log.sql.execute(f"SELECT total({_BYTES}) {rows}", (after, until)).fetchone()
        return int(hour_bytes), 300

    # Jump from one hour that has rows to the next, by looking up the lowest id after the last hour.
    size_bytes = 0
    after = ""
    while lowest_id := log.sql.execute(f"SELECT min(id) {rows}", (after, ABOVE_ALL)).fetchone()[0]:
        hour = hour_of(lowest_id)
        cache_key = "row bytes", hour, log.sql.execute(hour_state, {"hour": hour}).fetchone()
        size_bytes += log.segments.footers.get(cache_key, partial(measure, after, last_id_of(hour)))
        after = last_id_of(hour)
    return size_bytes


def oldest_id(log: Log, topic: str) -> str:
    """Return the lowest id among the rows of a topic; ABOVE_ALL if it has none."""
    # The index by topic leaves out `default`, and SQLite uses it only if the query repeats that condition.
    indexed = "AND topic <> ''" if topic else ""
    row = log.sql.execute(f"SELECT id FROM messages WHERE topic = ? {indexed} ORDER BY id LIMIT 1", (topic,)).fetchone()  # noqa: S608
    return str(row[0]) if row else ABOVE_ALL


# Sealing


def step_condition(log: Log) -> str:
    """Return an SQL condition for the rows of the topic ? with arrival numbers in (?, ?] that may be sealed."""
    return "+topic = ? AND arrival > ? AND arrival <= ?" + (f" AND {_RESOLVED}" if log.pending.has_unresolved else "")


def state_of(log: Log, selection: tuple[str, int, int]) -> tuple[object, ...]:
    """Return the `RowStep.state` of some rows."""
    return tuple(log.sql.execute(f"SELECT {_STATE} FROM messages WHERE {step_condition(log)}", selection).fetchone())  # noqa: S608


def arrivals(log: Log, topic: str, upto: int, limit: int) -> list[int]:
    """Return the ascending arrival numbers of the first `limit` rows of a topic that may be sealed, up to `upto`."""
    query = f"""SELECT json_group_array(arrival)
        FROM (SELECT arrival FROM messages WHERE {step_condition(log)} ORDER BY arrival LIMIT ?)"""  # noqa: S608
    return sorted(msgspec.json.decode(log.sql.execute(query, (topic, BEFORE_ARRIVALS, upto, limit)).fetchone()[0]))


def extent(log: Log, topic: str, after: int, upto: int, limit: int) -> tuple[int, int, int]:
    """Measure the first `limit` sealable rows of a topic with arrival numbers in (after, upto].

    Returns their number, the bytes of their texts and fields, and the last one's arrival number.
    """
    query = f"""SELECT count(*), total(size), max(arrival) FROM (
        SELECT arrival, length(CAST(msg AS BLOB)) + length(CAST(fields AS BLOB)) AS size FROM messages
        WHERE {step_condition(log)} ORDER BY arrival LIMIT ?)"""  # noqa: S608
    rows, size, last = log.sql.execute(query, (topic, after, upto, limit)).fetchone()
    return rows, int(size), last


def read(log: Log, topic: str, after: int, upto: int) -> tuple[dict[str, list[Any]], RowStep]:
    """Read and verify the rows of a topic with arrival numbers in (after, upto], for sealing them into a segment.

    Rows that may be duplicates of sealed messages are left out until the compactor has checked them. Returns a list of
    values for each column, such as {"id": [...], "msg": [...], ...}, and a `RowStep`, with which a later transaction
    deletes these rows if they are unchanged. Raises UnusableError if a row is damaged.
    """
    selection = (topic, after, upto)
    with suspecting_damage():
        # SQLite returns each column as one JSON array, which is quicker than fetching row by row.
        query = f"SELECT {_COLUMNS} FROM messages WHERE {step_condition(log)}"  # noqa: S608
        json_arrays = log.sql.execute(query, selection).fetchone()
        lists = dict(zip(_SELECTED, map(msgspec.json.decode, json_arrays), strict=True))

        # The checksum of a row leaves out its topic, so `_are_indexed` compares that with its copy in an index.
        is_intact = lists["crc"] == list(map(checksum_of, lists["id"], lists["msg"], lists["fields"]))
        if not (is_intact and _are_indexed(log, topic, lists["id"])):
            raise UnusableError(f"a message with an arrival number from {after + 1} to {upto} is damaged")
    sums = sums_of(zip(lists["id"], lists["crc"], strict=True))
    return lists, RowStep(selection, state_of(log, selection), sums)


def _are_indexed(log: Log, topic: str, message_ids: list[str]) -> bool:
    """Return False if the index has some rows under another topic. The checksum of a row leaves its topic out."""
    query = f"""SELECT count(*) FROM messages INDEXED BY messages_by_topic
        WHERE topic = ? AND topic <> '' AND id {IN_LIST}"""  # noqa: S608
    return not topic or log.sql.execute(query, (topic, as_list(message_ids))).fetchone() == (len(message_ids),)


def held_back(log: Log) -> dict[str, int]:
    """Return the number of rows of each topic that may not be sealed yet."""
    query = """SELECT topic, count(*) FROM messages
        WHERE id IN (SELECT id FROM unresolved) OR key IN (SELECT key FROM unresolved WHERE key IS NOT NULL)
        GROUP BY +topic"""
    return dict(log.sql.execute(query)) if log.pending.has_unresolved else {}


def average_bytes(log: Log) -> float:
    """Return the average content of the newest rows of `default`."""
    query = """SELECT avg(length(msg) + length(fields))
        FROM (SELECT msg, fields FROM messages WHERE +topic = '' ORDER BY arrival DESC LIMIT 100)"""
    return float(log.sql.execute(query).fetchone()[0] or 0)


def unresolved_rows_fit_segment(log: Log, limits: SegmentLimits) -> bool:
    """Return True if there are rows that may not be sealed yet, and one segment could hold them."""
    query = f"SELECT count(*), total(length(CAST(msg || fields AS BLOB))) FROM messages WHERE NOT ({_RESOLVED})"  # noqa: S608
    rows, size = log.sql.execute(query).fetchone()
    return bool(0 < rows <= limits.segment_rows and size <= limits.segment_bytes)


def first_sequences(log: Log, after: Mapping[int, int], *, only_resolved: bool = False) -> dict[int, int]:
    """Return, for each origin, the lowest sequence number among its messages that are still in SQLite.

    It looks at all blocks, but at rows only above the origin's number in `after`. With `only_resolved`, it ignores the
    rows that cannot be sealed yet because a segment may have a duplicate of them.
    """
    query = f"SELECT min(sequence) FROM messages WHERE origin = ? AND sequence > ? AND {log.row_condition}"  # noqa: S608
    if only_resolved:
        query += f" AND {_RESOLVED}"

    lowest: dict[int, int] = {}
    for origin, upto in log.vector.items():
        ignored_upto = after.get(origin, 0)
        if upto > ignored_upto:
            (sequence,) = log.sql.execute(query, (log.number(origin), ignored_upto)).fetchone()
            if sequence:
                lowest[origin] = sequence

    for block in catalog.in_tier(log.sql, Tier.BLOCK):
        if block.messages and log.shows(block.topic):
            for span in catalog.spans(log.sql, block.name):
                first = span.after + 1
                lowest[span.origin] = min(first, lowest.get(span.origin, first))
    return lowest


def ids_between(log: Log, first: str, last: str) -> list[str]:
    """Return the ids of the messages in rows and blocks, within two inclusive bounds."""
    message_ids = [row[0] for row in log.sql.execute("SELECT id FROM messages WHERE id BETWEEN ? AND ?", (first, last))]

    after, before = just_below(first), just_above(last)
    for block in catalog.overlapping(log.sql, after, before, tiers=[Tier.BLOCK]):
        message_ids += [pair[0] for pair in log.stored_reader(block).by_id(after, before, newest_first=False)]
    return message_ids


# Retention


def oldest(log: Log, until: str, topic: str) -> Iterator[tuple[str, int]]:
    """Return the id and the size in the file of each row of a topic up to an id, in id order."""
    query = f"SELECT id, {_BYTES} FROM messages WHERE id <= ? AND +topic = ? ORDER BY id"  # noqa: S608
    return log.sql.execute(query, (until, topic))


def newest_default_id(log: Log) -> str:
    """Return the highest id among the rows of `default`, or "" if it has none."""
    return str(log.sql.execute("SELECT max(id) FROM messages WHERE +topic = ''").fetchone()[0] or "")


def default_rows_after(log: Log, after: str) -> tuple[int, int]:
    """Return the number of rows of `default` above an id, and the bytes of their texts and fields."""
    query = "SELECT count(*), total(length(CAST(msg || fields AS BLOB))) FROM messages WHERE id > ? AND +topic = ''"
    count, size = log.sql.execute(query, (after,)).fetchone()
    return count, int(size)


def last_sequences(log: Log, bound: str, topic: str) -> dict[int, int]:
    """Return each origin's highest sequence number among a topic's rows and aliases with ids up to `bound`."""
    return dict(log.sql.execute(_LAST, {"after": "", "bound": bound, "topic": topic}))


def extents(log: Log, topic: str) -> list[tuple[int, int, int, str]]:
    """Return (origin, after, upto, highest id) for the records of a topic that are rows or aliases.

    Their sequence numbers lie in (after, upto]. An origin may occur twice, once for its rows and once for its aliases.
    The topic must not be `default`.
    """
    query = f"""SELECT {_INCARNATION}, min(sequence) - 1, max(sequence), max(id) FROM messages
            INDEXED BY messages_by_topic WHERE topic = :topic AND topic <> '' GROUP BY +origin
        UNION ALL SELECT {_INCARNATION}, min(sequence) - 1, max(sequence), max(coalesce(twins.id, a.id))
            FROM alias_topics CROSS JOIN aliases AS a USING (origin, sequence) LEFT JOIN twins USING (origin, sequence)
            WHERE topic = :topic GROUP BY origin"""  # noqa: S608
    return log.sql.execute(query, {"topic": topic}).fetchall()


def covered(log: Log, cutoff: Cutoff, after: str) -> Iterator[tuple[str, int]]:
    """Yield (id, size in bytes) for each message in SQLite of which a retention cut-off removes a record.

    The messages in blocks come first. Then come the rows, and the messages with such an *alias*, which is a second
    record of a message that was sent twice. Rows with ids up to `after` are skipped, because the caller has already
    dealt with them.
    """

    def in_blocks() -> Iterator[tuple[str, int]]:
        for block in list(catalog.overlapping(log.sql, "", just_above(cutoff.bound), tiers=[Tier.BLOCK])):
            if block.topic == cutoff.topic:
                reader = BlockReader(log.sql, log.segments, block)
                yield from ((reader.id_of(row), reader.row_bytes()) for row in reader.covered(cutoff))

    # `number` stands for the origin in the tables. It is 0 for an unknown origin, and NULL then matches no row.
    values = {"number": log.number(cutoff.origin) or None, "after": after, **cutoff._asdict()}
    return itertools.chain(in_blocks(), log.sql.execute(_COVERED_IN_TOPIC if cutoff.topic else _COVERED, values))
