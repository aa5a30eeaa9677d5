"""The two formats of a push, and its steps in the pipeline."""

from collections.abc import Iterator

from common.protocol.log_message import Message
from common.query.values.text_normalisation import LAYOUT
from facade.ingest.parsing import shipper_multiline
from facade.ingest.protocol_steps import ProtocolSteps
from facade.ingest.protocols.body_formats import Format, FormatOptions
from facade.ingest.record_types import DecodedBatch, Item, LogRecord
from facade.loki.storing import decoding
from facade.loki.storing.fast_path import PushShortcut
from facade.loki.storing.fields_to_restore_lines import LayoutWriter
from facade.loki.storing.json_line_signatures import PushReader
from facade.loki.storing.pushed_record_types import DecodedStream
from facade.loki.storing.rebuild_push_request import with_push


class PushSteps(ProtocolSteps):
    """Stores the notes from which a pushed line is restored."""

    reader = PushReader
    fast_reader = PushShortcut
    notes = LayoutWriter

    def restored(self, record: LogRecord, message: Message, /) -> LogRecord | None:
        return with_push(record, message) if LAYOUT in record.fields else None


def _pushed(items: Iterator[Item], options: FormatOptions) -> Iterator[Item]:
    """Apply the options of a Loki push to its records: whether to keep streams and times, and to join lines."""
    if not options.keeps_streams:
        items = decoding.without_streams(items)
    if options.keeps_times:
        items = decoding.with_senders_times(items)
    if not options.joins_lines:  # Loki itself joins nothing
        return items
    return shipper_multiline.joined(
        items, batch_type=DecodedStream if options.keeps_streams else DecodedBatch, formats=options.formats
    )


PUSH_STEPS = PushSteps()
LOKI_JSON = Format(lambda body, options, _: _pushed(decoding.parse_json(body), options), steps=PUSH_STEPS)
LOKI_PROTOBUF = Format(
    lambda body, options, _: _pushed(decoding.parse_protobuf(body), options), is_snappy=True, steps=PUSH_STEPS
)
