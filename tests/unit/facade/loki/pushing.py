"""Makes the messages of a push without HTTP."""

from facade.ingest.encoding.message_maker import LongRecord, MessageMaker
from facade.ingest.filters.per_topic_masks_and_drops import Filters
from facade.ingest.pipeline import IngestPipeline
from facade.ingest.protocols.body_formats import FormatOptions
from facade.loki.storing.formats import LOKI_JSON


def pushed_messages(body, maker=None, **options):
    """The messages of a push to Loki's API in JSON."""
    maker = maker or MessageMaker()
    options = FormatOptions(keeps_streams=True, steps=LOKI_JSON.steps, **options)
    batches = IngestPipeline(maker, Filters(), options).messages(LOKI_JSON.parse(body, options, maker.limits))
    batches = (batch.parts if isinstance(batch, LongRecord) else batch for batch in batches)
    return [message for batch in batches for message in batch.messages()]
