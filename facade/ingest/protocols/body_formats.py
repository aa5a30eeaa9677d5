"""Lists the formats of request bodies that can be stored, each with its decoder, and defines their options.

A new format needs a decoder and a `Format` here. Any listener can then pass it to the sink.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import KW_ONLY, dataclass
from typing import Any, Generic, TypeVar

from msgspec import Struct, field

from common.config import Limits
from common.formats.timestamps import Timestamps
from common.query.condition_tree import Condition
from facade.ingest.loki.pushed_record_types import DecodedStream
from facade.ingest.parsing.format_choice import AUTOMATIC, FormatChoice
from facade.ingest.protocols import autodetect, elastic, loki, native, otlp, shipper_multiline
from facade.ingest.protocols.json_text_and_time_inference import Inference
from facade.ingest.protocols.logfile import LineCounts
from facade.ingest.record_types import NO_FIELDS, DecodedBatch, Item, MemberNames

T_co = TypeVar("T_co", covariant=True)


class FormatOptions(Struct, frozen=True):
    """What a producer says about one body. A format ignores the options that do not apply to it.

    Attributes:
        content_type: the media type, perhaps with a charset.
        reads_lines: records get the fields and the time that their lines hold.
        default_fields: for the records that lack them.
        timestamps: reads times without an offset or a year.
        member_names: the members with the text, the time and the key, if the producer has named them.
        index, document_id: of Elasticsearch, for documents that name none.
        keeps_times: a time inside a line never replaces the one that Loki's shipper has pushed.
        keeps_streams: LogQL sees a pushed line as Loki would, and not as the text and fields of any other record.
            Only Loki's formats allow it.
        joins_lines: the lines of an entry, which a shipper sends one by one, are joined. None: the format decides.
        formats: chooses the line format of each record.
        counts: the format adds the lines that it could not read fully.
        drop: the records that meet one of these conditions are dropped, beside those that the topic drops.
        masks_secrets: the built-in masks apply, even if the topic does not have `mask_secrets`.
    """

    content_type: str | None = None
    reads_lines: bool = True
    default_fields: Mapping[str, Any] = NO_FIELDS
    timestamps: Timestamps = field(default_factory=Timestamps)
    member_names: MemberNames | None = None
    index: str = ""
    document_id: str = ""
    counts: LineCounts | None = None
    keeps_times: bool = False
    keeps_streams: bool = False
    drop: tuple[Condition, ...] = ()
    joins_lines: bool | None = None
    formats: FormatChoice = AUTOMATIC
    masks_secrets: bool = False


@dataclass(frozen=True, slots=True)
class Format(Generic[T_co]):
    """A format of request bodies.

    Attributes:
        parse: decodes the decompressed body. It returns the items of a batch, unless noted at its definition below.
        is_snappy: a body is compressed with snappy, whether or not its content encoding says so.
    """

    parse: Callable[[bytes, FormatOptions, Limits], T_co]
    _: KW_ONLY
    is_snappy: bool = False


def _detect(body: bytes, options: FormatOptions, _limits: Limits) -> Iterator[Item]:
    member_names = options.member_names or MemberNames("")
    parse = autodetect.parse if options.reads_lines else autodetect.parse_none
    inference = Inference(options.timestamps, member_names.msg_field, member_names.time_field, formats=options.formats)
    return parse(options.content_type, inference, body, options.counts)


def _pushed(items: Iterator[Item], options: FormatOptions) -> Iterator[Item]:
    """Apply the options of a Loki push to its records: whether to keep streams and times, and to join lines."""
    if not options.keeps_streams:
        items = loki.without_streams(items)
    if options.keeps_times:
        items = loki.with_senders_times(items)
    if not options.joins_lines:  # Loki itself joins nothing
        return items
    return shipper_multiline.joined(
        items, batch_type=DecodedStream if options.keeps_streams else DecodedBatch, formats=options.formats
    )


def _otlp(body: bytes, options: FormatOptions, _limits: Limits) -> Iterator[Item]:
    items = otlp.parse(options.content_type, body)
    if options.joins_lines is None and options.reads_lines:
        return shipper_multiline.joined(items, shipper_multiline.is_line_of_file, formats=options.formats)
    return shipper_multiline.joined(items, formats=options.formats) if options.joins_lines else items


DETECTED = Format(_detect)  # a log file, CSV, JSON of any structure, or a form
OTLP = Format(_otlp)
LOKI_JSON = Format(lambda body, options, _: _pushed(loki.parse_json(body), options))
LOKI_PROTOBUF = Format(lambda body, options, _: _pushed(loki.parse_protobuf(body), options), is_snappy=True)
# Our own API: one record for `Upload.store_one`, or a batch.
MESSAGES = Format(lambda body, options, limits: native.parse(options.content_type, body, limits, options.member_names))
# Items with their indexes, for `Upload.store_indexed`.
ELASTIC_BULK = Format(
    lambda body, options, _: elastic.BulkRequest(body, options.index, Inference(formats=options.formats))
)
ELASTIC_DOCUMENT = Format(
    lambda body, options, _: [
        elastic.parse_document(body, options.index, options.document_id, Inference(formats=options.formats))
    ]
)
