"""Reads the messages that a position lacks, in the order in which this journal received them.

The records of one origin arrive in the order of their numbers. So a page is a merge of the origins that the reader
lacks, and after each message the position is exact.

A message that was sent twice has two records, and journals differ in which of them is the alias. So an alias is passed
over only if the position covers the record that has its message here.

A reader is told once that retention has removed records which it has not read. For that, its position carries a hash of
the cut-offs that were ahead of it when the position was made.
"""

import contextlib
import heapq
import math
import sqlite3
import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from common.protocol.content import Message, content_bytes
from common.protocol.messages import PAGE_BYTES, PAGE_MESSAGES, ReadSince
from common.protocol.position import BEGINNING, GAPS, NOW, Position, birth
from common.protocol.search import matcher
from nodes.storage import cutoffs
from nodes.storage.database import snapshot
from nodes.storage.tables import MESSAGE, checked

MERGED = 6  # limit on the origins of one page, because its positions name them
COMPARED = 256  # limit on the origins, the oldest first, among which those of a page are chosen
SCANNED = 2 * PAGE_MESSAGES  # limit on the records that one page looks at

_RECORDS = f"""WITH found AS (SELECT number FROM incarnations WHERE incarnation = :origin)
    SELECT arrival, 0, 0, :origin, sequence, crc, {MESSAGE} FROM messages JOIN incarnations ON number = origin
    WHERE origin = (SELECT number FROM found) AND sequence > :after AND sequence <= :upto UNION ALL
    SELECT arrival, incarnation, m.sequence, :origin, a.sequence, crc, {MESSAGE}
    FROM aliases AS a JOIN messages AS m USING (id) JOIN incarnations ON number = m.origin
    WHERE a.origin = (SELECT number FROM found) AND a.sequence > :after AND a.sequence <= :upto
    ORDER BY 5"""  # noqa: S608 (the names are those of our types)

# Takes a slot, which differs for reads that are open at once, an origin, and (after, upto]. Yields a row for each
# record: the arrival of its message; for an alias, origin and sequence of the record that holds the message, else 0 and
# 0; its own origin and sequence; the checksum; and the members of Message.
Rows = Callable[[int, int, int, int], Iterator[tuple[Any, ...]]]


class FeedPage(NamedTuple):
    """The members of `common.protocol.messages.Arrived` that a journal knows."""

    entries: list[Message]
    positions: list[str]
    next: str
    more: bool
    truncated: bool = False


def read(connection: sqlite3.Connection, wanted: ReadSince, stored: Mapping[int, int], live: Sequence[int]) -> FeedPage:
    """See SqliteJournal.since."""
    if wanted.position == NOW:
        return FeedPage(
            [], [], Position.of(stored, stored, recent=sorted(stored, key=birth), active=live).text(), False
        )
    with snapshot(connection), contextlib.ExitStack() as stack:
        cursors = [stack.enter_context(contextlib.closing(connection.cursor())) for _ in range(MERGED)]

        def rows(slot: int, origin: int, after: int, upto: int) -> sqlite3.Cursor:
            # sqlite3 keeps one prepared statement for each text, and prepares it anew while that one is in use.
            return cursors[slot].execute(f"{_RECORDS} -- {slot}", {"origin": origin, "after": after, "upto": upto})

        return _page(connection, rows, wanted, stored, live)


def _page(
    connection: sqlite3.Connection, rows: Rows, wanted: ReadSince, stored: Mapping[int, int], live: Sequence[int]
) -> FeedPage:
    """The next page of a reader from the rows of a journal; see SqliteJournal.since."""
    position = Position.parse(wanted.position)
    told = position.named.pop(GAPS, 0)
    got = position.vector(stored)
    lacking = sorted((origin for origin, upto in stored.items() if upto > got.get(origin, 0)), key=birth)
    cut = cutoffs.of_origins(connection, lacking) if lacking else {}
    gaps = sorted((origin, *scope) for origin in cut for scope in cut[origin] if scope[0] > got.get(origin, 0))
    truncated = wanted.position != BEGINNING and bool(gaps) and _hash(gaps) != told

    def text() -> str:
        ahead = [gap for gap in gaps if gap[1] > got.get(gap[0], 0)]
        return (position._replace(named=position.named | {GAPS: _hash(ahead)}) if ahead else position).text()

    origins, last_arrival = lacking, math.inf
    if len(begun := [origin for origin in lacking if got.get(origin)]) > MERGED:
        origins = begun[:MERGED]  # a position names each of them, so they are finished before others are begun
    elif len(lacking) > MERGED:
        origins, last_arrival = _earliest(rows, lacking[:COMPARED], got, stored)
    if not position.named.keys() >= {*lacking, *live} or len(lacking) > MERGED:  # else only its numbers change
        position = Position.of(got, stored, recent=position.named, active=[*origins, *live])

    entries, positions, used_bytes = list[Message](), list[str](), 0
    matches = matcher(wanted.search).matches if wanted.search else None
    merged = heapq.merge(*(rows(slot, one, got.get(one, 0), stored[one]) for slot, one in enumerate(origins)))
    for scanned, row in enumerate(merged):
        arrival, holder, held_at, origin, sequence, crc = row[:6]
        if len(entries) == wanted.limit or used_bytes >= PAGE_BYTES or scanned == SCANNED or arrival > last_arrival:
            break
        is_repeat = holder and held_at <= got.get(holder, 0)
        got[origin] = position.named[origin] = sequence
        message = checked(Message._make(row[6:]), crc)
        used_bytes += content_bytes(message)
        if not is_repeat and (matches is None or matches(message)):
            entries.append(message)
            if wanted.each:
                positions.append(text())
                used_bytes += len(positions[-1])
    else:
        for origin in origins:  # its last numbers may have no messages
            got[origin] = position.named[origin] = stored[origin]
    return FeedPage(entries, positions, text(), any(got.get(one, 0) < stored[one] for one in lacking), truncated)


def _hash(gaps: Sequence[tuple[int, int, str]]) -> int:
    return 1 + zlib.crc32(repr(gaps).encode())


def _earliest(
    rows: Rows, origins: Sequence[int], got: dict[int, int], stored: Mapping[int, int]
) -> tuple[list[int], float]:
    """The MERGED origins whose next messages arrived first, and the arrival at which another origin has its turn.

    Origins without any further message are entered into `got` as read.
    """
    arrivals = {}
    for origin in origins:
        if row := next(rows(0, origin, got.get(origin, 0), stored[origin]), None):
            arrivals[origin] = row[0]
        else:
            got[origin] = stored[origin]
    ordered = sorted(arrivals, key=arrivals.__getitem__)
    return ordered[:MERGED], arrivals[ordered[MERGED]] if len(ordered) > MERGED else math.inf
