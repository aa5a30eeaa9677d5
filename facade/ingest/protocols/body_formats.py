"""Defines `Format`, which decodes one kind of request body, its options, and the formats of our own API.

An adapter defines its own `Format`. Any listener can pass one to the sink.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import KW_ONLY, dataclass
from typing import Any, Generic, TypeVar

from msgspec import Struct, field

from common.config import Limits
from common.formats.timestamps import Timestamps
from common.query.conditions.condition_tree import Condition
from facade.ingest.parsing.format_choice import AUTOMATIC, FormatChoice
from facade.ingest.parsing.json_text_and_time_inference import Inference
from facade.ingest.parsing.logfile import LineCounts
from facade.ingest.protocol_steps import ORDINARY_STEPS, ProtocolSteps
from facade.ingest.protocols import autodetect, native
from facade.ingest.protocols.assumed_zone import has_times_without_zone
from facade.ingest.record_types import NO_FIELDS, Item, MemberNames

T_co = TypeVar("T_co", covariant=True)


class FormatOptions(Struct, frozen=True):
    """What a producer says about one body. A format ignores the options that do not apply to it.

    Attributes:
        content_type: the media type, perhaps with a charset.
        reads_lines: records get the fields and the time that their lines hold.
        default_fields: for the records that lack them.
        timestamps: reads times without an offset or a year.
        member_names: the members with the text, the time and the key, if the producer has named them.
        index, document_id: for documents that name none.
        keeps_times: a time inside a line never replaces the one that a shipper has pushed.
        keeps_streams: a pushed line can be restored with its labels. The sink then uses the format's own `steps`.
        joins_lines: the lines of an entry, which a shipper sends one by one, are joined. None: the format decides.
        formats: chooses the line format of each record.
        counts: the format adds the lines that it could not read fully.
        drop: the records that meet one of these conditions are dropped, beside those that the topic drops.
        masks_secrets: the built-in masks apply, even if the topic does not have `mask_secrets`.
        steps: the classes with which the pipeline parses and encodes the records.
        assumes_zone: the producer has named no zone, so `counts` should say whether the times need one.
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
    steps: ProtocolSteps = ORDINARY_STEPS
    assumes_zone: bool = False


@dataclass(frozen=True, slots=True)
class Format(Generic[T_co]):
    """A format of request bodies.

    Attributes:
        parse: decodes the decompressed body. It returns the items of a batch, unless its definition says otherwise.
        is_snappy: a body is compressed with snappy, whether or not its content encoding says so.
        steps: they apply only with `FormatOptions.keeps_streams`. A protocol that always needs its own steps passes
            them as `FormatOptions.steps` instead.
    """

    parse: Callable[[bytes, FormatOptions, Limits], T_co]
    _: KW_ONLY
    is_snappy: bool = False
    steps: ProtocolSteps = ORDINARY_STEPS


def _detect(body: bytes, options: FormatOptions, _limits: Limits) -> Iterator[Item]:
    member_names = options.member_names or MemberNames("")
    parse = autodetect.parse if options.reads_lines else autodetect.parse_none
    inference = Inference(options.timestamps, member_names.msg_field, member_names.time_field, formats=options.formats)
    if options.counts and options.assumes_zone and options.reads_lines:
        options.counts.lacks_zone = has_times_without_zone(options.content_type, inference, body)
    return parse(options.content_type, inference, body, options.counts)


DETECTED = Format(_detect)  # a log file, CSV, JSON of any structure, or a form
# Our own API: one record for `Upload.store_one`, or a batch.
MESSAGES = Format(lambda body, options, limits: native.parse(options.content_type, body, limits, options.member_names))
