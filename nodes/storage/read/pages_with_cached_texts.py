"""Reads pages for a caller that already has some of the texts, such as from the Hazelcast map, without reading those.

The caller first asks for the ids of a page, looks up their texts, and then asks for the page itself.
"""

from collections.abc import Iterator, Mapping

from nodes.storage.log.ordered_merge import Place, by_reader, decoded
from nodes.storage.log.reader import Log
from nodes.storage.read.lookups import fill
from nodes.storage.value_types import ABOVE_ALL, KnownText, Matches, Stored, checksum


def page_ids(log: Log, after: str, limit: int) -> list[str]:
    """Return those of the first `limit` ids above `after` for which a known text would save reading.

    Messages in blocks are left out, because their texts are decompressed together with their ids anyway.
    """
    return [message_id for message_id, place in log.locate(after, limit) if not place or _is_in_file(place)]


def page(log: Log, after: str, limit: int, known: Mapping[str, KnownText]) -> tuple[Matches, list[Stored]]:
    """Read a page of up to `limit` messages above the id `after`, and take their texts from `known` where possible.

    Returns the page, and those of its messages whose texts had to be read from the disk.
    """
    if known:
        places = dict(log.locate(after, limit))
        completed = _with_known_texts(log, places, known)

        # For each id, take the message with its known text, or else its place in a segment, or else its row.
        source = decoded(
            (completed.get(message_id) or place or log.row(message_id) for message_id, place in places.items()), limit
        )
    else:
        completed = {}
        source = log.between(after, ABOVE_ALL, read_ahead=limit)

    # `fill` stops when the page is full, so the messages from the disk are noted as it takes them.
    from_disk = []

    def noting_reads() -> Iterator[Stored]:
        for stored in source:
            if stored.record.id not in completed:
                from_disk.append(stored)
            yield stored

    messages, last = fill(log, noting_reads(), limit)
    return Matches(messages, last.record.id if last else None), from_disk


def _with_known_texts(
    log: Log, places: Mapping[str, Place | None], known: Mapping[str, KnownText]
) -> dict[str, Stored]:
    """Read the messages whose texts are `known` without their text column, fill those in, and return them by id.

    `places` has the segment and row of each message on the page, or None for a row in SQLite. A message is left out if
    its known text cannot be trusted, and the caller then reads it in full.
    """
    # A message without a place is a row in SQLite. Those in blocks are left to the ordinary read.
    wanted = {message_id: place for message_id, place in places.items() if message_id in known}
    textless: list[tuple[Stored, int | None]] = []  # each with its checksum, which only a row has
    row_ids = [message_id for message_id, place in wanted.items() if not place]
    textless += log.rows_without_texts(row_ids)
    places_in_files = (place for place in wanted.values() if place and _is_in_file(place))
    for reader, rows in by_reader(places_in_files).items():
        for stored in log.file_reader(reader.segment).without_texts(rows):
            textless.append((stored, None))

    completed = {}
    for stored, crc in textless:
        text, origin, sequence = known[stored.record.id]
        record = stored.record._replace(msg=text)
        # An import can send an id again with another text, so the id alone does not identify a text.
        is_same_record = (origin, sequence) == (stored.origin, record.sequence)
        # A damaged row is left to the ordinary read, which reports it.
        is_intact = crc is None or (type(record.fields) is str and crc == checksum(record))
        if is_same_record and is_intact:
            completed[record.id] = Stored(record, stored.origin, stored.arrival)
    return completed


def _is_in_file(place: Place) -> bool:
    return not place.reader.segment.is_block
