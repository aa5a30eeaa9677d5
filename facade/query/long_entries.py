"""Reads the stored parts of a log entry that was too long for one message, and joins them again.

Most entries have consecutive ids, by which they are read. The parts of all others are found by a search.
`facade.ingest.entry_grouping` decides which of the parts that were read belong together.
"""

import uuid
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from common import ids
from common.flow_control.batches import batched
from common.formats.entry_parts import ANY_PART, ENTRY, PART, is_part, total_of
from common.protocol.log_message import Message, canonical, fields_of
from common.protocol.requests_and_replies import PAGE_MESSAGES, Page, Read
from common.query.conditions.condition_tree import And, Condition, Contains, OneOf, Regex
from common.query.protocol.search import encoded_search
from common.query.values.text_normalisation import as_text
from common.telemetry.metrics import Timing
from facade.client.client import Client
from facade.ingest.encoding.fields import GAP
from facade.ingest.encoding.record_splitting import with_line_ends
from facade.ingest.entry_grouping import EntryPart, are_all_parts, certain_run, may_be_related, messages_by_entry
from facade.query.client.parallel_scans import DividedScan

# An entry without a time of its own is dated part by part, and a retry may store some of them much later.
HASHED_WINDOW_MS = 3_600_000
UNHASHED_WINDOW_MS = 2_000
MOST_RUN_PARTS = 4_096  # One request stores fewer parts, so no part of a run has an id that is further away.
USUAL_RUN_PARTS = 100  # With the default limits, a run has fewer parts than this.
HASHES_BYTES = 8_000  # limit on the hashes in one search, which is usually 500 entries

IS_PART = And((Contains(PART, ""), Regex(PART, ANY_PART)))  # The first term lets indexes rule out most segments.


class StoredEntry(NamedTuple):
    """The parts of a long entry that were found.

    Attributes:
        given: the part for which it was read.
        parts: in their order.
        with_same_hash: if some are missing, the nearby parts of this entry and of equal ones, without their texts.
    """

    given: Message
    parts: list[Message]
    with_same_hash: Sequence[Message] = ()


def entries_of(client: Client, given: Iterable[Sequence[Message]], timing: Timing) -> Iterator[StoredEntry]:
    """Yield the entry of each given part once, with the parts that certainly belong to it.

    `given` has the parts in pages, within which no part is read again. The entries come in no particular order.
    """
    done = set[str]()
    scattered = []  # the given parts whose entries need a search, without their texts
    for page in given:
        at_hand = {part.id: part for part in page}
        for part in page:
            if part.id in done:
                continue
            run = _run_of(client, part, at_hand)
            done.update(member.id for member in run)
            if are_all_parts(run) or not _hash_of(part):
                yield StoredEntry(part, run)
            else:
                scattered.append(part._replace(msg=""))

    by_hash: dict[tuple[str, str], list[Message]] = {}
    for part in scattered:
        by_hash.setdefault((part.topic, _hash_of(part)), []).append(part)
    for keys in batched(by_hash, lambda key: len(key[1]), max_bytes=HASHES_BYTES, max_items=HASHES_BYTES):
        wanted = {part.id: part for key in keys for part in by_hash[key]}
        for related in _with_hashes_of(client, wanted.values(), timing):
            for entry in messages_by_entry(related):
                entry_ids = [part.id for part in entry]
                parts = read(client, entry_ids) if not wanted.keys().isdisjoint(entry_ids) else []
                if first_given := next((part for part in parts if part.id in wanted), None):
                    yield StoredEntry(first_given, parts, () if are_all_parts(parts) else related)


def parts_of(client: Client, message: Message, timing: Timing, most: int = MOST_RUN_PARTS) -> list[Message]:
    """Return the first `most` stored parts of a message's entry, or only the message if it is a whole entry.

    The result includes parts that only probably belong to the entry, so it is not fit for an erasure.
    """
    if not is_part(message):
        return [message]
    if are_all_parts(run := _run_of(client, message, {})):
        return run[:most]

    # Leave out the rest of a huge entry, unless the expression for that would be long.
    numbers = "|".join(map(str, range(1, most + 1)))
    wanted = Regex(PART, f"^(?:{numbers})/") if most <= USUAL_RUN_PARTS else IS_PART
    own = EntryPart.of_message(0, message)
    window_ms = HASHED_WINDOW_MS if own.entry_hash else UNHASHED_WINDOW_MS
    condition = And((_has_hash([own.entry_hash]) if own.entry_hash else IS_PART, wanted))
    nearby = _matches_near(client.within((message.topic,)), condition, [message], window_ms, timing)
    related = [other for other in nearby if may_be_related(own, EntryPart.of_message(0, other))]
    entry = next(entry for entry in messages_by_entry([*related, message]) if message in entry)
    return read(client, [part.id for part in entry[:most]], {message.id: message})


def parts_among(client: Client, message_ids: Collection[str], timing: Timing) -> Iterator[list[Message]]:
    """Yield those messages with the given ids that are parts, in pages. A log without parts takes a single search."""
    wanted = sorted(message_ids)
    if not wanted:
        return
    after, before = ids.previous(wanted[0]), ids.following(wanted[-1])
    request = Read(after=after, before=before, limit=1, search=encoded_search(IS_PART))
    with DividedScan(client, request, Page, timing, wanted=1) as pages:
        first = next((page.entries[0] for page in pages if page.entries), None)
    wanted = [message_id for message_id in wanted if first and message_id >= first.id]
    for start in range(0, len(wanted), USUAL_RUN_PARTS):
        yield list(filter(is_part, client.find_all(wanted[start : start + USUAL_RUN_PARTS])))


def read(client: Client, message_ids: Sequence[str], at_hand: Mapping[str, Message] | None = None) -> list[Message]:
    """Return the messages with these ids that exist, in the same order. Only those not `at_hand` are fetched."""
    at_hand = at_hand or {}
    missing = sorted(message_id for message_id in message_ids if message_id not in at_hand)
    fetched = {message.id: message for message in client.find_all(missing)}
    return [message for message_id in message_ids if (message := at_hand.get(message_id) or fetched.get(message_id))]


def joined(parts: Sequence[Message]) -> Message:
    """Return the entry as one message, with the id and the fields of its first part."""
    first, *later = parts
    if not later:
        return first
    text = "".join(with_line_ends([part.msg for part in parts]))

    # A stack trace that was too large for a field has moved into the text, and left an excerpt. Move it back.
    fields = dict(fields_of(first.fields))
    for name, value in fields.items():
        head, gap, tail = as_text(value).partition(GAP)
        label = f"\n{name}: "
        start = text.find(label + head) if gap else -1
        end = text.rfind(tail, start) if start >= 0 else -1
        if end >= 0:
            end += len(tail)
            fields[name] = text[start + len(label) : end]
            return first._replace(msg=text[:start] + text[end:], fields=canonical(fields))
    return first._replace(msg=text)


def _run_of(client: Client, part: Message, at_hand: Mapping[str, Message]) -> list[Message]:
    """Read the messages around a part by their ids, and return those that are certainly of its entry."""
    own = EntryPart.of_message(0, part)
    total = total_of(own.fields)
    is_total_known = total.isascii() and total.isdecimal() and len(total) < len(str(2**64))
    if own.entry_hash and not (is_total_known and int(total) <= USUAL_RUN_PARTS):
        return [part]  # It has come in several requests, so it needs a search anyway.

    # Without a hash, the messages just outside the run show whether it is certain.
    margin = 0 if own.entry_hash else 1
    earlier = min(own.number - 1, MOST_RUN_PARTS) + margin
    later = (min(int(total) - own.number, MOST_RUN_PARTS) if is_total_known else USUAL_RUN_PARTS) + margin
    positions = range(max(own.position - earlier, 0), min(own.position + later + 1, 2**128))
    other_ids = [str(uuid.UUID(int=position)) for position in positions if position != own.position]

    others = read(client.within((part.topic,)), other_ids, at_hand)
    messages = [part, *(other for other in others if other.topic == part.topic and is_part(other))]
    neighbours = [EntryPart.of_message(row, message) for row, message in enumerate(messages)]
    return [messages[member.row] for member in certain_run(own, neighbours)]


def _with_hashes_of(client: Client, parts: Collection[Message], timing: Timing) -> Iterable[list[Message]]:
    """Find the parts that share a hash with any of these. Return a list for each hash and topic, without the texts."""
    related: dict[tuple[str, str], list[Message]] = {(part.topic, _hash_of(part)): [] for part in parts}
    condition = And((IS_PART, _has_hash(entry_hash for _, entry_hash in related)))
    for other in _matches_near(client, condition, parts, HASHED_WINDOW_MS, timing):
        related.get((other.topic, _hash_of(other)), []).append(other)
    return related.values()


def _hash_of(part: Message) -> str:
    return EntryPart.of_message(0, part).entry_hash


def _has_hash(hashes: Iterable[str]) -> Condition:
    return OneOf(ENTRY, tuple(sorted(set(hashes))))


def _matches_near(
    client: Client, condition: Condition, parts: Collection[Message], window_ms: int, timing: Timing
) -> Iterator[Message]:
    """Yield the messages around the times of some parts that meet a condition, without their texts."""
    times_ms = [ids.time_ms(part.id) for part in parts]
    after, before = ids.first_id(max(min(times_ms) - window_ms, 0)), ids.last_id(max(times_ms) + window_ms)
    request = Read(after=after, before=before, limit=PAGE_MESSAGES, search=encoded_search(condition))
    with DividedScan(client, request, Page, timing) as pages:
        for page in pages:
            yield from (message._replace(msg="") for message in page.entries)
