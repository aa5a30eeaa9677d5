"""Prepares the messages of an export for storing. They keep their ids and fields, so few steps apply to them."""

from collections.abc import Callable, Mapping, Sequence

from common import config
from common.protocol.log_message import FIELDS_BYTES, Message, canonical
from common.query.values.text_normalisation import SPELLINGS
from facade.ingest.encoding.fields import fields_json
from facade.ingest.encoding.message_maker import MessageMaker
from facade.ingest.filters.per_topic_masks_and_drops import Filters
from facade.ingest.pipeline import IngestPipeline
from facade.ingest.protocol_steps import ProtocolSteps
from facade.ingest.protocols.body_formats import FormatOptions


def import_masker(settings: config.Config, steps: Sequence[ProtocolSteps]) -> Callable[[Message], Message]:
    """Return a function that masks the secrets in a message, using the masks configured for the message's topic.

    `steps` are those of all adapters, because a message may have come through any of them.
    """
    maker = MessageMaker(settings.limits)
    filters = Filters(settings.filters, has_topics=bool(settings.topics))
    # An import does not parse lines into fields. This tells the maskers so, which then parse a line if they need to.
    options = FormatOptions(reads_lines=False)
    pipelines = {topic: IngestPipeline(maker, filters, options, topic=topic) for topic in settings.all_topics}
    return lambda message: pipelines[message.topic].imported(message, steps)


def fields_to_store(fields: Mapping[str, object]) -> str:
    """Return the JSON text in which the fields of an imported message are stored.

    `fields_json` may add the field SPELLINGS, which records how numbers were written, such as 19.90. The plain
    `canonical` encoding is used instead if that field already exists, or if the text would exceed FIELDS_BYTES.
    """
    if SPELLINGS not in fields and len((text := fields_json(fields)).encode()) <= FIELDS_BYTES:
        return text
    return canonical(fields)
