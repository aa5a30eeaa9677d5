"""Notices an upload whose times state no zone, so that the response of `/v1/ingest` can say that UTC was assumed."""

import re
from collections import Counter
from dataclasses import replace
from datetime import UTC, timedelta, timezone
from itertools import chain, islice

from common.errors import RequestError
from common.formats.timestamps import Timestamps
from common.text import times
from facade.ingest.parsing.json_text_and_time_inference import Inference
from facade.ingest.parsing.record_text_parser import LineReader
from facade.ingest.parsing.record_times import ns_of
from facade.ingest.protocols import autodetect
from facade.ingest.record_types import DecodedBatch, LogRecord

SAMPLED_RECORDS = 10
SEARCHED_BYTES = 16_384

_CLOCK_WITHOUT_ZONE = re.compile(rb"(?<![\d:+])\d\d?[:.]\d\d(?>[:.]\d\d)?+(?>[.,]\d+)?+(?!Z| ?[+-]\d\d| UTC)")


def has_times_without_zone(content_type: str | None, inference: Inference, body: bytes) -> bool:
    """Check whether one of the first records of a body would get another time in another zone."""
    # Most shippers state their zone, and this spares them the parsing. NULs come from UTF-16.
    if not _CLOCK_WITHOUT_ZONE.search(body[:SEARCHED_BYTES].replace(b"\0", b"")):
        return False
    try:
        in_utc = _first_times_ns(content_type, inference, body, UTC)
        in_east = _first_times_ns(content_type, inference, body, timezone(timedelta(hours=1)))
    except RequestError:
        return False
    return in_utc != in_east


def _first_times_ns(content_type: str | None, inference: Inference, body: bytes, zone: times.Zone) -> list[int]:
    formats = replace(inference.formats, unmatched=Counter())  # The upload's own counts must not change.
    timestamps = Timestamps(zone)
    items = autodetect.parse(content_type, replace(inference, timestamps=timestamps, formats=formats), body)
    records = chain.from_iterable(item.records() if isinstance(item, DecodedBatch) else [item] for item in items)
    reader = LineReader(timestamps, formats=formats)
    sample = islice(records, SAMPLED_RECORDS)
    return [ns_of(reader.read(record).time) for record in sample if isinstance(record, LogRecord)]
