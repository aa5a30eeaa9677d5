"""Compiles the masks and drop queries of each topic, and provides the filter for each upload to a topic."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache

import structlog

from common.config import Limits
from common.formats.unwrap_inner_message import as_unicode
from common.query.conditions.condition_tree import Condition
from common.query.migrations.earlier_grammar import mistake_of_earlier_drop
from common.query.syntax.ingestion_drop_queries import parse_drop
from common.topics import FilterSettings
from facade.client.write_outcomes import Dropped
from facade.ingest.encoding.fields import FieldEncoder
from facade.ingest.encoding.message_maker import Converted, EncodedBatch, LongRecord
from facade.ingest.filters.dropping_records import Dropper, Offload
from facade.ingest.filters.masking import Masker
from facade.ingest.filters.secret_detection.record_masker import BuiltInMasker
from facade.ingest.filters.secret_detection.run_all_searches import BuiltInMasks
from facade.ingest.filters.secret_search import Masks
from facade.ingest.protocols.body_formats import FormatOptions
from facade.ingest.record_types import LogRecord

log = structlog.get_logger()


class Filters:
    """The compiled filters of a facade.

    Args:
        settings: see `Config.filters`. They have been validated.
        has_topics: see `common.query.syntax.parser.parse`.

    Attributes:
        dropped: the number of records that have been dropped since the start, by topic.
        warnings: about the drop queries that are ignored, for the status.
    """

    def __init__(self, settings: Mapping[str, FilterSettings] | None = None, *, has_topics: bool = False) -> None:
        self.warnings: list[str] = []
        self._conditions: dict[str, list[Condition]] = {}
        self._masks: dict[str, Masks] = {}
        self._built_in: dict[str, BuiltInMasks] = {}
        self._built_in_masks = cache(BuiltInMasks)  # All topics share them.
        own_masks = cache(Masks)  # Most topics have only those of [storage].
        for topic, filters in (settings or {}).items():
            for query in filters.drop:
                if mistake := mistake_of_earlier_drop(query, has_topics=has_topics):
                    log.warning("a drop query is ignored", query=query, mistake=mistake)
                    self.warnings.append(f"the drop {query!r} in config.toml is ignored: {mistake}")
                else:
                    self._conditions.setdefault(topic, []).append(parse_drop(query, has_topics=has_topics))
            if filters.mask_secrets:
                self._built_in[topic] = self._built_in_masks(filters.mask_secrets_except)
            if filters.has_own_masks:
                self._masks[topic] = own_masks(filters.mask_keys, filters.mask_patterns)

        # Only topics with drop queries are counted, each from 0.
        self.dropped = Counter({topic: 0 for topic, conditions in self._conditions.items() if conditions})

    def of_upload(
        self, topic: str, limits: Limits, options: FormatOptions, offload: Offload = lambda _, call: call()
    ) -> "UploadFilter":
        """Create the filter for one upload, from the topic's settings and the request's own drop queries."""
        conditions = [*self._conditions.get(topic, ()), *options.drop]
        dropper = Dropper(conditions, topic, offload) if conditions else None
        # The user's own masks come first, so that they see each record as they would without the built-in ones.
        maskers: list[Masker] = []

        # Each masker also masks the default fields, and passes them on to the next.
        defaults = options.default_fields
        if masks := self._masks.get(topic):
            key_field = options.member_names.key_field if options.member_names else ""
            maskers.append(Masker(masks, defaults, are_read=options.reads_lines, key_field=key_field))
            defaults = maskers[-1].defaults
        built_in = self._built_in.get(topic)
        if not built_in and options.masks_secrets:
            built_in = self._built_in_masks(())
        if built_in:
            maskers.append(BuiltInMasker(built_in, defaults))
            defaults = maskers[-1].defaults
        return UploadFilter(maskers, dropper, limits, defaults)


class UploadFilter:
    """Filters the records of one upload in one topic. Without settings, it passes everything on as it is.

    Attributes:
        maskers: each record passes through these in turn.
        defaults: the fields for the records that lack them, masked.
    """

    def __init__(
        self, maskers: Sequence[Masker], dropper: Dropper | None, limits: Limits, defaults: Mapping[str, object]
    ) -> None:
        self._dropper = dropper
        self._limits = limits
        self.maskers = maskers
        self.defaults = defaults

    @property
    def dropped(self) -> int:
        """The number of records that it has dropped."""
        return self._dropper.count if self._dropper else 0

    @property
    def spared(self) -> Mapping[str, int]:
        """By line format, the number of records that it has kept only because nobody has named that format."""
        return self._dropper.spared if self._dropper else {}

    def drops(self, text: str, fields: str) -> bool:
        """True if a single message is to be dropped."""
        return bool(self._dropper and self._dropper.drops(text, fields))

    def drops_whole(self, record: LogRecord) -> bool:
        """Check whether an oversized record must be dropped before it is split. The queries see all of its text."""
        if not self._dropper:
            return False
        _, fields = FieldEncoder(self._limits, record.shared, self.defaults).encode_one("-", record.fields)
        return self._dropper.drops(as_unicode(record.text), fields)

    def sifted(
        self, batches: Iterable[Converted | None], *, keeps_parts: bool = False
    ) -> Iterator[Converted | Dropped | None]:
        """Yield the output of `MessageMaker.batches`, with a Dropped in place of each message that a query matches."""
        for batch in batches:
            if self._dropper and isinstance(batch, EncodedBatch):
                yield from self._dropper.sifted(batch, keeps_parts=keeps_parts)
            elif isinstance(batch, LongRecord) and self.drops_whole(batch.record):
                yield Dropped(batch.parts.ids[0])
            else:
                yield batch
