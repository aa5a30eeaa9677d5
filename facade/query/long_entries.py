"""Finds the parts of a log entry that was too long for one message, and joins them again.

The parts of an entry lie in the order of their numbers, and share the hash in the field ENTRY. Equal entries have equal
hashes, so a number out of order shows where the next entry begins. Parts without a hash certainly belong together if
their ids count up with their numbers, and no other entry is interleaved with them. Otherwise they probably do if they
have nearly the same time and agree in their fields, which is enough to show them, but not to erase them.
"""

import bisect
import re
import uuid
from collections.abc import Collection, Iterator, Mapping, Sequence

from common import ids
from common.formats.entry_parts import ANY_PART, ENTRY, PART, is_part, number_of, total_of
from common.protocol.log_message import FieldValue, Message, canonical, fields_of, text_bytes
from common.protocol.requests_and_replies import Page, Read
from common.query.conditions.condition_tree import And, Condition, Contains, Equals, Regex
from common.query.protocol.search import encoded_search
from common.query.values.text_normalisation import as_text, folded
from common.telemetry.metrics import Timing
from facade.client.client import Client
from facade.ingest.encoding.fields import GAP
from facade.ingest.encoding.record_splitting import with_line_ends
from facade.query.client.parallel_scans import DividedScan

# An entry without a time of its own is dated part by part, and a retry may store some of them much later.
HASHED_WINDOW_MS = 3_600_000
UNHASHED_WINDOW_MS = 2_000
MOST_UNHASHED_PARTS = 4_096  # One request has fewer, so no certain part has an id that is further away.
PAGE_PARTS = 16  # So many are read at once, which is up to 2 MB.

IS_PART = And((Contains(PART, ""), Regex(PART, ANY_PART)))  # The first term lets indexes rule out most segments.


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


def consecutive_parts(client: Client, part: Message, at_hand: Mapping[str, Message]) -> list[Message] | None:
    """Return all parts of an entry that has a hash and consecutive ids, as most do. Return None for any other.

    That is much cheaper than the searches of `parts_of`. Only the parts that are not `at_hand` are read, by their ids.
    """
    fields = fields_of(part.fields)
    total = total_of(fields)
    if ENTRY not in fields or not re.fullmatch("[1-9][0-9]?", total):  # One request has fewer than 100 parts.
        return None
    before_first = uuid.UUID(part.id).int - number_of(fields)
    numbers = {str(uuid.UUID(int=(before_first + number) % 2**128)): number for number in range(1, int(total) + 1)}

    missing = [part_id for part_id in numbers if part_id not in at_hand]
    fetched = {other.id: other for other in client.within((part.topic,)).find_all(missing)}
    parts = []
    for part_id, number in numbers.items():
        other = at_hand.get(part_id) or fetched.get(part_id)
        if other is None or other.topic != part.topic:
            return None
        other_fields = fields_of(other.fields)
        if (other_fields.get(ENTRY), other_fields.get(PART)) != (fields[ENTRY], f"{number}/{total}"):
            return None
        parts.append(other)
    return parts if part.id in numbers else None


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


def with_same_hash(client: Client, part: Message, timing: Timing) -> Iterator[Message]:
    """Yield the other parts near one that has a hash, which are of its entry or of an equal one."""
    for newest_first in (True, False):
        yield from (other for _, other in _neighbours(client, part, timing, newest_first=newest_first, may_guess=False))


def joined_text(parts: Sequence[Message]) -> str:
    """Return the texts of the parts as one, including the fields that have moved into them."""
    return "".join(with_line_ends([part.msg for part in parts]))


def joined(parts: Sequence[Message]) -> Message:
    """Return the entry as one message, with the id and the fields of its first part."""
    first, *later = parts
    if not later:
        return first
    text = joined_text(parts)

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


def moved_field(parts: Sequence[Message], name: str) -> str | None:
    """Return the value of a field that was too large and has moved into the text, or None if none is recognised.

    The moved fields begin a part of their own, so only the first of them can be told from a line such as `user: ann`
    in the text. Nothing marks its end, so the value includes any further ones.
    """
    label = f"{name}: "
    texts = with_line_ends([part.msg for part in parts])
    for index in range(1, len(parts)):
        if not texts[index].startswith(label):
            continue
        # The entry's own text has ended if the previous part needs a line break, or is too short to have been cut.
        previous = parts[index - 1].msg
        if texts[index - 1] != previous or 2 * text_bytes(previous) < text_bytes(parts[index].msg):
            return "".join(texts[index:]).removeprefix(label)
    return None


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
    return total_of(fields_of(part.fields))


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


def _may_be_of_one_entry(fields: Mapping[str, FieldValue], other: Mapping[str, FieldValue]) -> bool:
    """Check whether the fields of two parts allow them to be of the same entry."""
    if not number_of(other) or fields.get(ENTRY) != other.get(ENTRY):
        return False
    if ENTRY in fields:
        return True
    totals = {total_of(fields), total_of(other)} - {"?"}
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
