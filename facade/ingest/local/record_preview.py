"""Shows what a server would do with a posted record: store it, mask it, drop it or reject it."""

import json
from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from common import config, ids
from common.errors import RequestError
from common.formats.lossless_values import number
from common.query.conditions.condition_tree import Condition
from common.query.records.original_number_spellings import as_sent
from facade.compression_and_charsets import JSON
from facade.ingest.encoding.message_maker import LongRecord, MessageMaker
from facade.ingest.filters.per_topic_masks_and_drops import Filters
from facade.ingest.pipeline import IngestPipeline
from facade.ingest.protocols import native
from facade.ingest.protocols.body_formats import FormatOptions
from facade.ingest.record_types import ExactRecord, LogRecord, MemberNames


class RecordPreview:
    """The pipeline that a server with these settings has for a topic, with further drops. It stores nothing."""

    def __init__(self, settings: config.Config, topic: str, drop: tuple[Condition, ...]) -> None:
        self._maker = MessageMaker(
            settings.limits, retention_days=settings.storage.retention_days, topics=settings.topics
        )
        filters = Filters(settings.filters, has_topics=bool(settings.topics))
        options = FormatOptions(reads_lines=False, drop=drop)
        self._pipeline = IngestPipeline(self._maker, filters, options, topic=topic)

    @property
    def spared(self) -> Mapping[str, int]:
        """By format, the number of records that a drop would match if that format were applied to them."""
        return self._pipeline.spared

    def result(self, line: bytes, member_names: MemberNames | None) -> dict[str, Any]:
        """Return the `outcome` of a line of JSON, and the message as it would be stored.

        The result of an invalid line has only the reason, as `message`.
        """
        try:
            record = native.parse(JSON, line, self._maker.limits, member_names)
            if isinstance(record, LogRecord | ExactRecord):
                return self._outcome(record)
        except RequestError as error:
            return {"message": str(error)}
        return {"message": "an empty line is not stored"}

    def _outcome(self, record: LogRecord | ExactRecord) -> dict[str, Any]:
        """Run a record through the ingest pipeline, and return its outcome with the message that would be stored."""
        record = replace(record, key="")
        message, is_masked, is_dropped, is_truncated = self._pipeline.message(record)
        if is_truncated and not is_dropped:  # It would be stored in parts, so show the first.
            (long_record,) = self._pipeline.messages([record])
            if isinstance(long_record, LongRecord):
                message = long_record.parts.messages()[0]
        outcome = "masked" if is_masked else "stored"
        if is_dropped:
            outcome = "dropped"
        result: dict[str, Any] = {
            "outcome": outcome,
            "id": message.id,
            "time": ids.time_text(message.id),
            "msg": message.msg,
        }
        if message.fields:
            result["fields"] = json.loads(as_sent(message.fields), parse_float=number)
        return result
