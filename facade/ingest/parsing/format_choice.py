"""Chooses the line format for a record: the one that its upload names, or else the one configured for its service.

A record may name several services, such as that of its container and one in its JSON. The outermost one that has a
format wins. If there is none, built-in formats may be *detected* from the names of the record's source, such as a
container named `postgres`. These are only guesses, and are tried on each line.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from common.formats.ansi_colours import without_colours
from common.formats.line_prefixes import MAY_HAVE_PREFIX, Hosts, sender_fields, split_prefix
from common.formats.lines.catalog import FormatCatalog
from common.formats.lines.compile_and_parse import CompiledFormat
from common.formats.timestamps import Timestamps
from common.formats.unwrap_inner_message import layers
from common.query.conditions.condition_tree import Builtin
from common.query.records import service_and_host
from facade.ingest.field_name_collisions import leaves_of
from facade.ingest.json_decoding import json_in
from facade.ingest.parsing.format_from_source_name import detected_by
from facade.ingest.record_types import LogRecord

_SERVICE_FIELDS = frozenset(service_and_host.FIELDS[Builtin.SERVICE])
_SERVICE_MEMBERS = _SERVICE_FIELDS | {name.partition(".")[0] for name in _SERVICE_FIELDS}  # also before flattening


@dataclass(frozen=True, slots=True)
class FormatChoice:
    """The line formats that may apply to the lines of an upload, or of one of its sources.

    Attributes:
        chosen: the format of all these lines, if it is known.
        unmatched: by format, the number of the upload's records that did not fit it.
        is_active: a format may be chosen for some line. Otherwise only the self-identifying built-in ones apply.
        detected: the formats that are guessed from names that all these lines have.
        detects: formats may be detected for some line.
        is_verbatim: the texts are stored as they were sent, as with `parse=none`.
    """

    catalog: FormatCatalog
    chosen: CompiledFormat | None = None
    unmatched: Counter[str] = field(default_factory=Counter)
    detected: tuple[CompiledFormat, ...] = ()
    is_verbatim: bool = False
    is_active: bool = field(init=False)
    detects: bool = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "is_active", bool(self.chosen) or self.catalog.has_services)
        object.__setattr__(self, "detects", self.catalog.detects and not self.chosen)

    def within(self, fields: Mapping[str, Any]) -> "FormatChoice":
        """Narrow the choice to lines that all have these fields, such as those of one file or stream."""
        chosen = self.of_fields(fields)
        detected = () if chosen else self.detected_in([fields])
        is_same = chosen is self.chosen and detected == self.detected
        return self if is_same else replace(self, chosen=chosen, detected=detected)

    def detected_in(self, objects: Sequence[Mapping[str, Any]]) -> tuple[CompiledFormat, ...]:
        """Return `detected`, plus the formats guessed from the source names in any of these sets of fields."""
        named = detected_by(self.catalog, objects) if self.detects else ()
        return tuple(dict.fromkeys(self.detected + named)) if named else self.detected

    def detected_for(self, line: str) -> tuple[CompiledFormat, ...]:
        """Return `detected`, plus the formats guessed from the service name in a line's prefix, if it has one."""
        line = without_colours(line)
        if not MAY_HAVE_PREFIX.match(line):
            return self.detected
        _, prefix = split_prefix(line)
        return self.detected_in([sender_fields(prefix)]) if prefix else self.detected

    def of_fields(self, fields: Mapping[str, Any]) -> CompiledFormat | None:
        """Return the chosen format, or else the one configured for the service that these fields name, or None."""
        if self.chosen or not self.is_active or _SERVICE_MEMBERS.isdisjoint(fields):
            return self.chosen
        names = {name: str(value) for name, value in leaves_of(fields) if name in _SERVICE_FIELDS}
        return next(map(self.catalog.of_service, service_and_host.source_of(Builtin.SERVICE, "", names).values()), None)

    def of_line(self, line: str) -> CompiledFormat | None:
        """The format of a line whose prefix may name its service."""
        if self.chosen or not self.catalog.may_name_service(line):
            return self.chosen
        return self.of_fields(sender_fields(split_prefix(without_colours(line))[1]))

    def of_record(self, record: LogRecord, hosts: Hosts) -> CompiledFormat | None:
        """Return the format for the service in an unparsed record's fields or text, or None if it has none."""
        chosen = self.of_fields(record.shared) or self.of_fields(record.fields)

        # The text may name the service too, in a syslog prefix or in JSON. The outermost name with a format wins.
        if not chosen and self.catalog.may_name_service(record.text):
            for layer in layers(record.text, json_in, hosts, skips_colours=True):
                chosen = chosen or self.of_fields(sender_fields(layer.prefix)) or self.of_fields(layer.members)
        return chosen

    def may_apply(self, shared: Mapping[str, Any], fields: Iterable[Mapping[str, Any]], texts: Iterable[str]) -> bool:
        """False if `of_record` has no format for any record of a batch."""
        if not self.is_active:
            return False
        return any(map(self.of_fields, (shared, *fields))) or self.catalog.may_name_service("\n".join(texts))

    def timestamps(self, usual: Timestamps) -> Timestamps:
        """The reader of these lines' times, given that of the upload."""
        return self.chosen.timestamps(usual) if self.chosen else usual


AUTOMATIC = FormatChoice(FormatCatalog())  # chooses no format, and so counts nothing
WITHOUT_GUESSES = FormatChoice(FormatCatalog(detects=False))
VERBATIM = replace(WITHOUT_GUESSES, is_verbatim=True)
