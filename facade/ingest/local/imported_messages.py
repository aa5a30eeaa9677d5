"""Prepares the messages of an export for storing. They keep their ids and fields, so few steps apply to them."""

import uuid
from collections.abc import Iterable, Iterator, Mapping, Sequence

from common import config
from common.errors import ServiceError
from common.formats.entry_parts import is_part
from common.protocol.log_message import FIELDS_BYTES, MOST_FIELDS, Message, canonical, content_bytes, fields_of
from common.query.values.text_normalisation import SPELLINGS
from facade.client.client import Client
from facade.ingest import resent_parts
from facade.ingest.encoding.fields import fields_json
from facade.ingest.encoding.message_maker import MessageMaker
from facade.ingest.filters.per_topic_masks_and_drops import Filters
from facade.ingest.pipeline import IngestPipeline
from facade.ingest.protocol_steps import ProtocolSteps
from facade.ingest.protocols.body_formats import FormatOptions

HELD_BYTES = 64_000_000  # Parts wait for the rest of their entries until they take so much memory.
PART_BYTES = 1_000  # the memory of a waiting part besides its content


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

    def to_store(self, client: Client, messages: Iterable[Message]) -> Iterator[Message]:
        """Yield what to store for the messages. It may be more, if their masks no longer fit. Raises ServiceError."""
        for entry, is_complete in _entries(messages):
            if not is_complete and entry[0].topic in self._masked_topics:
                self.incomplete += 1
            results = self._pipelines[entry[0].topic].imported(entry, self._steps)
            yield from results if len(results) == 1 or results == entry else self._repeatable(client, entry, results)

    def _repeatable(self, client: Client, entry: list[Message], results: list[Message]) -> list[Message]:
        """Adjust the masked parts of an entry to what the cluster has, so that no text is stored twice or returns.

        Nodes ignore an id that they know. That is not enough if text has moved to another id.
        """
        entry_ids = {part.id for part in entry}
        contents = {part.id: (part.msg, part.fields) for part in results}
        stored = {part.id: (part.msg, part.fields) for part in client.find_all(sorted(entry_ids))}

        # Stored parts differ if they had other masks, or were imported without the rest. Keep them, and add the rest.
        known = []
        if any(content != contents[part_id] for part_id, content in stored.items()):
            results = self._pipelines[entry[0].topic].imported(entry, self._steps, without=stored)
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


def _entries(messages: Iterable[Message]) -> Iterator[tuple[list[Message], bool]]:
    """Yield the parts of each long entry together, wherever they stand, and any other message alone.

    The second value is False if parts are missing.
    """
    held: list[Message] = []
    held_bytes = 0
    for message in messages:
        if not is_part(message):
            yield [message], True
            continue
        held.append(message)
        held_bytes += content_bytes(message) + PART_BYTES
        if held_bytes < HELD_BYTES:
            continue

        # Make room. The latest incomplete entries go on waiting, because their other parts may still come.
        entries = _grouped(held)
        held = []
        held_bytes = 0
        for entry, is_complete in reversed(entries):
            entry_bytes = sum(content_bytes(part) + PART_BYTES for part in entry)
            if is_complete or held_bytes + entry_bytes > HELD_BYTES // 2:
                yield entry, is_complete
            else:
                held[:0] = entry
                held_bytes += entry_bytes
    yield from _grouped(held)


def _grouped(messages: Sequence[Message]) -> list[tuple[list[Message], bool]]:
    """Group parts by their entries, in the order of their arrival, and say of each entry whether it is complete."""
    by_topic: dict[str, dict[str, resent_parts.ResentPart]] = {}  # The inner keys are the ids, which may be repeated.
    for row, message in enumerate(messages):
        part = resent_parts.ResentPart(row, uuid.UUID(message.id).int, fields_of(message.fields))
        by_topic.setdefault(message.topic, {})[message.id] = part
    entries = [entry for parts in by_topic.values() for entry in resent_parts.entries_among(parts.values())]
    entries.sort(key=lambda entry: max(part.row for part in entry))
    return [([messages[part.row] for part in entry], resent_parts.is_complete(entry)) for entry in entries]
