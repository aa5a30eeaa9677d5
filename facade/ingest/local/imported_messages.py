"""Prepares the messages of an export for storing. They keep their ids and fields, so few steps apply to them."""

import itertools
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial

from common import config, ids
from common.errors import ServiceError
from common.formats.entry_parts import is_part, number_of, total_of
from common.protocol.log_message import FIELDS_BYTES, MOST_FIELDS, Message, canonical, content_bytes, fields_of
from common.query.values.text_normalisation import SPELLINGS
from common.telemetry.metrics import Timing
from facade.client.client import Client
from facade.ingest.encoding.fields import fields_json
from facade.ingest.encoding.message_maker import MessageMaker
from facade.ingest.entry_grouping import are_all_parts, messages_by_entry
from facade.ingest.filters.per_topic_masks_and_drops import Filters
from facade.ingest.pipeline import IngestPipeline
from facade.ingest.protocol_steps import ProtocolSteps
from facade.ingest.protocols.body_formats import FormatOptions

HELD_BYTES = 64_000_000  # Parts wait for the rest of their entries until they take so much memory.
ADDED_PARTS = 16  # Masks add fewer parts than this to the end of a run, unless it is full of secrets.
PART_BYTES = 1_000  # the memory of a waiting part besides its content

PartFinder = Callable[[Client, Message, Timing], list[Message]]  # searches the log for the other parts of an entry


class ImportMasker:
    """Masks the secrets in the messages of an export, using the masks configured for each message's topic.

    `steps` are those of all adapters, because a message may have come through any of them.

    Attributes:
        incomplete: the number of long entries so far that the masks have not seen whole, because parts were missing.
    """

    def __init__(self, settings: config.Config, steps: Sequence[ProtocolSteps]) -> None:
        # `[limits]` does not apply to an import, so a mask must not make it apply.
        maker = MessageMaker(config.Limits(fields=MOST_FIELDS))
        filters = Filters(settings.filters, has_topics=bool(settings.topics))
        # An import does not parse lines into fields. This tells the maskers so, which then parse a line if need be.
        options = FormatOptions(reads_lines=False)
        self._pipelines = {topic: IngestPipeline(maker, filters, options, topic=topic) for topic in settings.all_topics}
        self._steps = steps
        self._masked_topics = {
            topic for topic, given in settings.filters.items() if given.mask_secrets or given.has_own_masks
        }
        self.incomplete = 0

    def to_store(self, client: Client, messages: Iterable[Message], parts_of: PartFinder) -> Iterator[Message]:
        """Yield what to store for the messages. It may be more, if their masks no longer fit. Raises ServiceError."""
        for entry in _entries(messages):
            topic = entry[0].topic
            parts = entry
            neighbour_ids: set[str] = set()
            if topic in self._masked_topics and is_part(entry[0]) and not are_all_parts(entry):
                parts = self._with_stored_neighbours(client, entry, parts_of)
                neighbour_ids = {part.id for part in parts} - {part.id for part in entry}
            masked = partial(self._masked, parts, neighbour_ids)
            results = masked(())
            is_in_place = len(results) == 1 or results == entry
            yield from results if is_in_place else self._repeatable(client, entry, results, masked)

    def _masked(self, parts: list[Message], neighbour_ids: set[str], stored_ids: Collection[str]) -> list[Message]:
        return self._pipelines[parts[0].topic].imported(parts, self._steps, without=neighbour_ids.union(stored_ids))

    def _with_stored_neighbours(self, client: Client, entry: list[Message], parts_of: PartFinder) -> list[Message]:
        """Fill the gaps of an entry with the adjacent parts that an earlier import has stored, for the masks to see."""
        client = client.within((entry[0].topic,))
        numbers = {number_of(fields_of(part.fields)) for part in entry}
        parts = []
        has_gap = False
        for part in entry:
            fields = fields_of(part.fields)
            number = number_of(fields)
            before = after = []
            if number > 1 and number - 1 not in numbers:
                before = _stored_neighbour(client, part, -1, parts_of)
                has_gap |= not before
            if str(number) != total_of(fields) and number + 1 not in numbers:
                after = _stored_neighbour(client, part, 1, parts_of)
                has_gap |= not after
            parts += [*before, part, *after]
        self.incomplete += has_gap
        return list({part.id: part for part in parts}.values())  # One stored part may fill a gap from both sides.

    def _repeatable(
        self,
        client: Client,
        entry: list[Message],
        results: list[Message],
        masked_without: Callable[[Collection[str]], list[Message]],
    ) -> list[Message]:
        """Adjust the masked parts of an entry to what the cluster has, so that no text is stored twice or returns.

        Nodes ignore an id that they know. That is not enough if text has moved to another id.
        """
        entry_ids = {part.id for part in entry}
        contents = {part.id: (part.msg, part.fields) for part in results}
        stored = {part.id: (part.msg, part.fields) for part in client.find_all(sorted(entry_ids))}

        # Stored parts differ if they had other masks, or were imported without the rest. Keep them, and add the rest.
        known = []
        if any(content != contents[part_id] for part_id, content in stored.items()):
            results = masked_without(stored)
            known = [
                part._replace(msg=stored[part.id][0], fields=stored[part.id][1]) for part in entry if part.id in stored
            ]

        # If the entry was erased, the nodes refuse its ids, but would take the added parts, whose ids are new. So store
        # one of the old parts first, and leave out the added ones if it does not appear.
        old = [part for part in results if part.id in entry_ids]
        if len(old) < len(results):
            (outcome,) = client.append_all(old[-1:])
            if isinstance(outcome, ServiceError):
                raise outcome
            if not any(client.find_all([old[-1].id])):
                results = old
        return [*known, *results]


def fields_to_store(fields: Mapping[str, object]) -> str:
    """Return the JSON text in which the fields of an imported message are stored.

    `fields_json` may add the field SPELLINGS, which records how numbers were written, such as 19.90. The plain
    `canonical` encoding is used instead if that field already exists, or if the text would exceed FIELDS_BYTES.
    """
    if SPELLINGS not in fields and len((text := fields_json(fields)).encode()) <= FIELDS_BYTES:
        return text
    return canonical(fields)


def _stored_neighbour(client: Client, part: Message, step: int, parts_of: PartFinder) -> list[Message]:
    """Return the stored part that precedes (-1) or follows (1) a part, with any that its masks have added, or []."""
    number = number_of(fields_of(part.fields)) + step

    # It usually has the adjacent id. Its hash may have changed, because an import of it has added parts.
    adjacent_id = ids.following(part.id) if step > 0 else ids.previous(part.id)
    series = list(itertools.islice(ids.derived_series(adjacent_id), ADDED_PARTS + 1)) if adjacent_id else []
    stored = sorted(filter(is_part, client.find_all(series)), key=lambda other: other.id)
    if stored and number_of(fields_of(stored[0].fields)) == number:
        return stored
    others = parts_of(client, part, Timing())
    return [other for other in others if number_of(fields_of(other.fields)) == number]


def _entries(messages: Iterable[Message]) -> Iterator[list[Message]]:
    """Yield the parts of each long entry together, wherever they stand, and any other message alone."""
    held: list[Message] = []
    held_bytes = 0
    for message in messages:
        if not is_part(message):
            yield [message]
            continue
        held.append(message)
        held_bytes += content_bytes(message) + PART_BYTES
        if held_bytes < HELD_BYTES:
            continue

        # Make room. The latest incomplete entries go on waiting, because their other parts may still come.
        entries = messages_by_entry(held)
        held = []
        held_bytes = 0
        for entry in reversed(entries):
            entry_bytes = sum(content_bytes(part) + PART_BYTES for part in entry)
            if are_all_parts(entry) or held_bytes + entry_bytes > HELD_BYTES // 2:
                yield entry
            else:
                held[:0] = entry
                held_bytes += entry_bytes
    yield from messages_by_entry(held)
