"""Finds the parts of a log entry that was too long for one message, and joins them again.

The parts of an entry lie in the order of their numbers, and share the hash in the field ENTRY. Equal entries have equal
hashes, so a number out of order shows where the next entry begins. Parts without a hash certainly belong together if
their ids count up with their numbers, and no other entry is interleaved with them. Otherwise they probably do if they
have nearly the same time and agree in their fields, which is enough to show them, but not to erase them.
"""

import bisect
import uuid
from collections.abc import Collection, Iterator, Mapping, Sequence

from common import ids
from common.formats.entry_parts import ENTRY, PART, number_of
from common.protocol.log_message import FieldValue, Message, canonical, fields_of
from common.protocol.requests_and_replies import Page, Read
from common.query.conditions.condition_tree import Condition, Contains, Equals
from common.query.protocol.search import encoded_search
from common.query.values.text_normalisation import as_text, folded
from common.telemetry.metrics import Timing
from facade.client.client import Client
from facade.ingest.encoding.fields import GAP
from facade.query.client.parallel_scans import DividedScan

# An entry without a time of its own is dated part by part, and a retry may store some of them much later.
HASHED_WINDOW_MS = 3_600_000
UNHASHED_WINDOW_MS = 2_000
MOST_UNHASHED_PARTS = 4_096  # One request has fewer, so no certain part has an id that is further away.
PAGE_PARTS = 16  # So many are read at once, which is up to 2 MB.
SHORTEST_CUT_WORD = 100  # characters; a part that ends in a shorter word was not cut within that word

IS_PART = Contains(PART, "")


def is_part(message: Message) -> bool:
    return PART in message.fields and number_of(fields_of(message.fields)) > 0


def parts_of(
    client: Client, message: Message, timing: Timing, most: int = 0, *, may_guess: bool = False
) -> list[Message]:
    """Return the stored parts of a message's entry in their order, or only the message if it is a whole entry.

    With `most`, the parts after the message are read only until there are so many in all. With `may_guess`, the result
    includes parts that only probably belong to the entry.
    """
    if not is_part(message):
        return [message]
    parts = [message]
    first = last = number_of(fields_of(message.fields))

    earlier = _neighbours(client, message, timing, newest_first=True, may_guess=may_guess)
    while first > 1:
        number, part = next(earlier, (first, message))
        if number >= first:  # There is no further part, or it is of the previous entry.
            break
        first = number
        parts.append(part)
    parts.reverse()

    later = _neighbours(client, message, timing, newest_first=False, may_guess=may_guess)
    while str(last) != _total(parts[-1]) and not 0 < most <= len(parts):
        number, part = next(later, (last, message))
        if number <= last:
            break
        last = number
        parts.append(part)
    is_certain = may_guess or ENTRY in fields_of(message.fields) or not _is_interleaved(client, parts, timing)
    return parts if is_certain else [message]


def is_complete(parts: Sequence[Message]) -> bool:
    """True if a result of `parts_of` has all parts of its entry."""
    return str(len(parts)) == _total(parts[-1])


def parts_among(client: Client, message_ids: Collection[str], timing: Timing) -> Iterator[Message]:
    """Yield those messages with the given ids that are parts. A log without parts takes a single search."""
    wanted = sorted(message_ids)
    index = 0
    while index < len(wanted):
        # Find the first part from the next wanted id on. No id before that one can be a part.
        after, before = ids.previous(wanted[index]), ids.following(wanted[-1])
        part = next(_matches(client, IS_PART, after, before, timing, limit=1), None)
        if part is None:
            return
        index = bisect.bisect_right(wanted, part.id)
        if wanted[index - 1] == part.id:
            yield part


def joined(parts: Sequence[Message]) -> Message:
    """Return the entry as one message, with the id and the fields of its first part."""
    first, *later = parts
    if not later:
        return first
    text = "".join([*(_with_line_end(part.msg) for part in parts[:-1]), parts[-1].msg])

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


def _is_interleaved(client: Client, parts: Sequence[Message], timing: Timing) -> bool:
    """True if a run of parts directly follows an unfinished entry, or directly precedes the rest of one."""
    if len(parts) == 1:
        return False
    client = client.within((parts[0].topic,))
    previous, following = ids.previous(parts[0].id), ids.following(parts[-1].id)
    for part in _matches(client, IS_PART, *ids.around(previous), timing):
        if str(number_of(fields_of(part.fields))) != _total(part):
            return True
    return any(
        number_of(fields_of(part.fields)) > 1 for part in _matches(client, IS_PART, *ids.around(following), timing)
    )


def _total(part: Message) -> str:
    """Return the number of parts that a part states for its entry, or "?"."""
    return as_text(fields_of(part.fields)[PART]).partition("/")[2]


def _neighbours(
    client: Client, part: Message, timing: Timing, *, newest_first: bool, may_guess: bool
) -> Iterator[tuple[int, Message]]:
    """Yield the parts before or after a part that may be of its entry, with their numbers, the nearest first."""
    fields = fields_of(part.fields)
    condition = Equals(ENTRY, folded(as_text(fields[ENTRY]))) if ENTRY in fields else IS_PART
    window_ms = HASHED_WINDOW_MS if ENTRY in fields else UNHASHED_WINDOW_MS
    time_ms = ids.time_ms(part.id)
    if newest_first:
        after, before = ids.first_id(max(time_ms - window_ms, 0)), part.id
    else:
        after, before = part.id, ids.last_id(time_ms + window_ms)
    for other in _matches(client.within((part.topic,)), condition, after, before, timing, newest_first=newest_first):
        other_fields = fields_of(other.fields)
        if not _may_be_of_one_entry(fields, other_fields):
            continue
        # A facade gives consecutive ids to the parts of an entry that it stores in one step.
        distance = uuid.UUID(other.id).int - uuid.UUID(part.id).int
        if may_guess or ENTRY in fields or distance == number_of(other_fields) - number_of(fields):
            yield number_of(other_fields), other
        elif abs(distance) > MOST_UNHASHED_PARTS:
            return


def _with_line_end(text: str) -> str:
    """Add a line break to a part that ends a line, as before the fields that follow the entry's text.

    Any other part was cut after a line break, a blank or a comma, or else within a word that fills half of it.
    """
    second_half = text[len(text) // 2 :]
    ends_in_word = len(second_half) >= SHORTEST_CUT_WORD and not any(mark in second_half for mark in "\n ,")
    return text if ends_in_word or text.endswith(("\n", "\\n", " ", ",")) else f"{text}\n"


def _may_be_of_one_entry(fields: Mapping[str, FieldValue], other: Mapping[str, FieldValue]) -> bool:
    """Check whether the fields of two parts allow them to be of the same entry."""
    if not number_of(other) or fields.get(ENTRY) != other.get(ENTRY):
        return False
    if ENTRY in fields:
        return True
    totals = {as_text(part[PART]).partition("/")[2] for part in (fields, other)} - {"?"}
    return len(totals) <= 1 and all(fields[name] == other[name] for name in (fields.keys() & other.keys()) - {PART})


def _matches(
    client: Client,
    condition: Condition,
    after: str,
    before: str,
    timing: Timing,
    *,
    newest_first: bool = False,
    limit: int = PAGE_PARTS,
) -> Iterator[Message]:
    """Yield the messages between two ids that meet a condition. They are read `limit` at a time, when needed."""
    search = encoded_search(condition)
    while True:
        request = Read(after=after, before=before, limit=limit, newest_first=newest_first, search=search)
        with DividedScan(client, request, Page, timing, wanted=limit) as pages:
            page = next((page for page in pages if page.entries), None)
        if page is None:
            return
        yield from page.entries
        if newest_first:
            before = page.entries[-1].id
        else:
            after = page.entries[-1].id
