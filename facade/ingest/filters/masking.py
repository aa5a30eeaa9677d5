"""Replaces secret values in log records with a mask, after parsing and before truncating, splitting or encoding.

A value may appear in several parts of a record: in its text, in a field that was parsed from it, in a label, in the
original line that a protocol keeps, in a time that cannot be stored, and in its key. So a record is masked in two
passes. The first finds values by their names and by patterns (`secret_search`). The second replaces them, and also
their *copies*: the places where the record has the same value without its name. An *edit* is a range of a text with its
replacement.
"""

import hashlib
import time
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import accumulate, dropwhile
from operator import attrgetter
from typing import Any, NamedTuple, TypeVar

from msgspec.structs import replace

from common.formats.key_value_pairs import LINE_CHARACTERS
from common.formats.lines.builtin import access
from common.formats.lines.format_schema import FORMAT_FIELD
from common.formats.lossless_values import unique
from common.protocol.log_message import NAME_CHARACTERS
from common.query.conditions.condition_tree import Builtin
from common.query.records import service_and_host
from common.query.records.original_number_spellings import as_sent
from common.query.values.text_normalisation import SPELLINGS
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.encoding.fields import json_of
from facade.ingest.encoding.message_maker import FUTURE_MS
from facade.ingest.encoding.record_splitting import with_line_ends
from facade.ingest.field_name_collisions import leaves_of
from facade.ingest.filters.decoding_escapes import readings
from facade.ingest.filters.repeated_secret_values import Copies, is_long, places
from facade.ingest.filters.secret_search import MASK, AlwaysMasked, Edit, Masks, edited, merged
from facade.ingest.json_decoding import json_in
from facade.ingest.parsing.record_text_parser import LineReader
from facade.ingest.parsing.record_times import ns_of
from facade.ingest.record_types import NO_FIELDS, DecodedBatch, ExactBatch, ExactRecord, Item, LogRecord, ParsedBatch

FIELDS_PER_CHECKPOINT = 32

T = TypeVar("T")

# The fields that a line has at a position instead of behind their names, as in access logs and prefixes. Those
# of other line formats follow FORMAT_FIELD in their record.
_UNNAMED = (*access.TEXT_FIELDS, "host", "program", "pid", "container")


class Masker:
    """Masks the records of one upload.

    Args:
        masks: the masks of the upload's topic.
        defaults: the fields for the records that lack them.
        are_read: whether the records' lines have already been parsed into fields.
        key_field: the JSON member from which the records' idempotency keys were taken, if any.

    Attributes:
        defaults: the default fields, masked.
    """

    def __init__(self, masks: Masks, defaults: Mapping[str, Any], *, are_read: bool, key_field: str = "") -> None:
        self._masks = masks
        # An access log has fields such as `client` at a fixed position, without their names. If one of those is masked
        # and the lines have not been parsed, this class must parse them itself to find the value.
        self._reads_lines = not are_read and any(map(masks.names.has, _UNNAMED))
        self._has_masked_keys = masks.names.has(key_field)

        # `Copies` searches for further occurrences of masked values, since any record may repeat a default's secret.
        self.defaults, self._secrets_in_defaults = self._masked_common(defaults, Copies(()))
        # The shared fields of the previous record, the same masked, and a search for copies of their masked values.
        self._shared: Mapping[str, Any] = NO_FIELDS
        self._masked_shared = NO_FIELDS
        self._secrets_in_shared = self._secrets_in_defaults

    def may_change(self, parts: str) -> bool:
        """Check whether the next record may need masking. `parts` has all its texts and encoded fields, joined."""
        return self._masks.may_match(parts)

    def masked_items(self, items: Iterable[Item]) -> Iterator[Item]:
        """Yield the items of an upload with all records masked. Errors and blank lines pass through unchanged."""
        for item in items:
            if isinstance(item, LogRecord | ExactRecord):
                yield self.masked_one(item)
            elif isinstance(item, DecodedBatch):
                records = self.masked_records(item)
                yield from [item] if records is None else records  # the encoder gathers single records again
            elif isinstance(item, ExactBatch):
                yield from map(self.masked_one, map(ExactRecord, item.texts, item.fields, item.keys))
            else:
                yield item

    def masked_batch(self, batch: DecodedBatch, *, has_random_keys: bool = False) -> ParsedBatch:
        records = self.masked_records(batch, has_random_keys=has_random_keys)
        return ParsedBatch.of(records) if records else batch.as_parsed()

    def masked_records(self, batch: DecodedBatch, *, has_random_keys: bool = False) -> list[LogRecord] | None:
        """Return all records of a batch, masked. A subclass may return None if it knows that none of them changes.

        `has_random_keys` says that the idempotency keys are random, and so cannot contain a secret.
        """
        records = []
        for record in batch.records():
            checkpoint()
            records.append(self.masked(record, has_random_key=has_random_keys))
        return records

    def masked_one(self, record: LogRecord | ExactRecord) -> LogRecord | ExactRecord:
        """Return a record with its secrets masked.

        An ExactRecord has fields that are already encoded and known to fit. If masking changes it, it may have grown,
        so it is returned as a LogRecord, which is checked against the limits again.
        """
        if isinstance(record, LogRecord):
            return self.masked(record)

        # Most records are ruled out by one cheap search, without decoding their fields. That is not possible if the
        # line must be parsed to find a masked field.
        if not self._reads_lines and not self.may_change(f"{record.text}\n{record.fields}\n{record.key}"):
            return record
        given = record_of(record)
        masked = self.masked(given)
        return record if masked == given else masked

    def masked(self, record: LogRecord, *, has_random_key: bool = False) -> LogRecord:
        """A copy of the record with its secret values masked; the record itself if it has none.

        An idempotency key that contains such a value is replaced by its hash, so that it still recognises a retry.
        """
        shared = self.masked_shared(record.shared)
        original = record.original()
        line, metadata = original or (record.text, NO_FIELDS)
        key = "" if has_random_key else record.key  # a random key contains no value

        # Collect all parts of the record in which a value may stand.
        texts = [record.text]
        if line != record.text:
            texts.append(line)
        # A time that cannot be stored becomes a field, so it may expose a secret too. Finding out is slow for a text,
        # so any text is included until the quick search below has found something.
        time_fields = NO_FIELDS
        if isinstance(record.time, str) or _becomes_field(record.time):
            time_fields = {record.time_field or "time": record.time}
        line_fields = LineReader().read(LogRecord(record.text, {})).fields if self._reads_lines else NO_FIELDS
        objects = [dict(members) for members in (record.fields, line_fields, metadata) if members]

        # Most records have nothing to mask, which one cheap search in all their parts shows. `known` finds the secrets
        # that come from outside the record: from its shared fields, or from a private key that an earlier record began.
        everything = "\n".join([*texts, key, json_of([*objects, dict(time_fields)])])
        known = self._secrets_in_shared
        if secrets := self._track_private_key(record.text):
            known = Copies([*known.values, *secrets])
        has_copy = bool(known.edits(everything))
        if not (self._masks.may_match(everything) or self._has_masked_keys or has_copy):
            # Nothing of the record itself is secret, but its shared fields may have been masked.
            return _with_shared(record, shared)

        checkpoint()
        if not _becomes_field(record.time):
            time_fields = NO_FIELDS

        # Find the secrets in all parts together, and then mask each part.
        search = _RecordSecrets(self._masks, [*objects, time_fields], texts, known)
        is_time_masked = search.masked_fields(time_fields) is not time_fields
        masked = replace(
            record,
            text=search.masked_text(record.text),
            fields=search.masked_fields(record.fields),
            time=MASK if is_time_masked else record.time,
            key=self._masked_key(key, search) or record.key,
            shared=shared,
        )
        if original:
            return masked.with_original(search.masked_text(line), search.masked_fields(metadata))
        return masked

    def masked_parts(self, parts: Sequence[LogRecord]) -> list[LogRecord]:
        """Mask the parts of a long entry as one record. Each part keeps what is left of its own text."""
        ended_texts = with_line_ends([part.text for part in parts])
        text = "".join(ended_texts)
        all_shared = [self.masked_shared(part.shared) for part in reversed(parts)][::-1]  # The first part has the most.
        originals = [part.original() for part in parts]
        line_fields = LineReader().read(LogRecord(parts[0].text, {})).fields if self._reads_lines else NO_FIELDS
        objects = [*(part.fields for part in parts), *(original[1] for original in originals if original), line_fields]

        known = self._secrets_in_shared
        everything = "\n".join([text, json_of([dict(members) for members in objects])])
        if not (self._masks.may_match(everything) or known.edits(everything)):
            return list(map(_with_shared, parts, all_shared))

        checkpoint()
        search = _RecordSecrets(self._masks, objects, [text], known)
        ranges = zip(accumulate(map(len, ended_texts), initial=0), (len(part.text) for part in parts), strict=False)
        texts = search.masked_ranges(text, [(start, start + length) for start, length in ranges])
        results = []
        for part, own_text, shared, original in zip(parts, texts, all_shared, originals, strict=True):
            key = self._masked_key(part.key, search)
            masked = replace(part, text=own_text, fields=search.masked_fields(part.fields), key=key, shared=shared)
            if original:
                line = own_text if original[0] == part.text else search.masked_text(original[0])
                masked = masked.with_original(line, search.masked_fields(original[1]))
            results.append(masked)
        return results

    def masked_shared(self, shared: Mapping[str, Any]) -> Mapping[str, Any]:
        """Mask the fields that the next records share. The result is cached, so that it is encoded only once."""
        if shared is not self._shared:
            self._shared = shared
            self._masked_shared, self._secrets_in_shared = self._masked_common(shared, self._secrets_in_defaults)
        return self._masked_shared

    def masked_flat_dicts(self, flat_dicts: Sequence[Mapping[str, Any]]) -> list[list[tuple[str, Any]]]:
        """Mask the secrets in one nested record, which `nested_masking` has split into flat dicts.

        Return each dict as a list of (name, value), in the same order. For example, with a mask for `pin`:

            [{"user": "ann"}, {"vars.pin": "1234"}]  ->  [[("user", "ann")], [("vars.pin", "[masked]")]]
        """
        # A private key may be spread over several values, one line in each, as in the source lines of a stack frame.
        # A value with an empty name is itself the name of a member, so it cannot be such a line.
        texts = (value for flat in flat_dicts for name, value in flat.items() if name and isinstance(value, str))
        private_key_lines: list[str] = []
        for text in _paced(texts):
            private_key_lines += self._track_private_key(text)

        # Those lines, and the secrets in the default fields, are masked wherever they occur.
        known_secrets = self._secrets_in_defaults
        if private_key_lines:
            known_secrets = Copies([*known_secrets.values, *private_key_lines])
        # One search covers all dicts, so that a secret from one is also masked where another repeats it.
        search = _RecordSecrets(self._masks, objects=flat_dicts, texts=[], known=known_secrets)
        return [search.masked_leaves(flat.items()) for flat in _paced(flat_dicts)]

    def safe_cut(self, text: str, cut: int) -> int:
        """Return the last position up to `cut` at which the text can be split without hiding a secret from the masks.

        The split must not fall within a secret, or between it and its name. The result may be 0.
        """
        # Each edit is a secret, and its `origin` is the start of its name. Going backwards, one move may cause the
        # next.
        for edit in reversed(merged(self._masks.edits(text, []))):
            if edit.origin < cut < edit.end:
                cut = edit.origin
        return cut

    def _masked_key(self, key: str, search: "_RecordSecrets") -> str:
        is_secret = key and (self._has_masked_keys or search.masked_text(key) != key)
        return hashlib.sha256(key.encode()).hexdigest() if is_secret else key

    def _track_private_key(self, text: str) -> Sequence[str]:  # noqa: ARG002 (the built-in masks use the text)
        """Return any line of a private key in the next record's text. Only the built-in masks look for such lines."""
        return ()

    def _masked_common(self, fields: Mapping[str, Any], known: Copies) -> tuple[Mapping[str, Any], Copies]:
        """Mask fields that many records share. Also returns a search for their masked values and the `known` ones."""
        if not fields or not (known.values or self._masks.may_match(json_of(dict(fields)))):
            return fields, known
        search = _RecordSecrets(self._masks, [fields], [], known)
        return search.masked_fields(fields), search.copies


def _with_shared(record: LogRecord, shared: Mapping[str, Any]) -> LogRecord:
    """Return the record with `shared` as its shared fields; it is copied only if they are a different object.

    A record may also carry its original, whose labels are those same fields, so they are replaced too.
    """
    if shared is record.shared:
        return record
    original = record.original()
    record = replace(record, shared=shared)
    return record.with_original(*original) if original else record


def record_of(record: LogRecord | ExactRecord) -> LogRecord:
    """Return a record with its fields decoded."""
    if isinstance(record, LogRecord):
        return record
    return LogRecord(record.text, _fields_as_sent(record.fields), key=record.key)


def stored_record(text: str, encoded: str) -> LogRecord:
    """Convert a stored message's text and encoded fields to a record that can be masked again.

    A service name that a shipper has added is moved to the shared fields, which are not compared with the secrets in
    the line. An ordinary field is masked if its value occurs within a secret, so service=cart would be lost beside a
    token with the scope `cart:read`.
    """
    fields = _fields_as_sent(encoded)
    shared = {}
    for name in filter(fields.__contains__, service_and_host.FIELDS[Builtin.SERVICE]):
        # The field was parsed from the line if it is a positional one, like syslog's `program`, or a pair in the text.
        is_of_line = name.removeprefix("prefix.") in _UNNAMED or f"{name}=" in text
        if not is_of_line:
            shared[name] = fields.pop(name)
    return LogRecord(text, fields, shared=shared)


def _fields_as_sent(encoded: str) -> dict[str, Any]:
    """Decode stored fields, and restore the original spelling of numbers such as 19.90, which patterns must see."""
    fields: dict[str, Any] = json_in(encoded) or {}
    if fields.pop(SPELLINGS, None):
        fields |= json_in(as_sent(encoded))
        fields.pop(SPELLINGS, None)
    return fields


class _EditedLine(NamedTuple):
    """A line before and after its edits; each as it is written, and then after each layer of escapes is decoded."""

    before: list[str]
    after: list[str]
    edits: list[Edit]


class _RecordSecrets:
    """Finds the secret values in all parts of one record, and can then mask them in any part.

    `objects` are the record's sets of fields, `texts` are its lines, and `known` finds secrets from outside the record.

    Attributes:
        copies: finds further occurrences of the record's secrets and of the `known` ones.
    """

    def __init__(self, masks: Masks, objects: Sequence[Mapping[str, Any]], texts: Sequence[str], known: Copies) -> None:
        self._masks = masks
        self._texts = texts
        self._secret_values: list[str] = []  # the values to be masked; each search for edits adds to them
        self._edits: dict[tuple[str, str], list[Edit]] = {}  # by name and value
        self._edits_by_text: dict[str, list[Edit]] = {}  # the results of `_all_edits`

        # FORMAT_FIELD names the line format that parsed the record, and precedes the fields that it has extracted.
        self._fields_from_format = {name for members in objects for name in dropwhile(FORMAT_FIELD.__ne__, members)}

        # These are masked because of a sibling, like `h.value` beside `h.name=password`.
        self._value_fields = {field for members in _paced(objects) for field in _value_fields_of_pairs(masks, members)}

        # Search the fields, and below the lines. The results are cached, and each secret joins `_secret_values`.
        for members in _paced(objects):
            for name, value in _paced(leaves_of(members)):
                self._edits_of_field(name, value)
        # A secret such as `ab=cd` may have been parsed as a pair, which leaks `ab` as a field's name. Keep such secrets
        # in one string, in which `_masked_name` looks names up.
        secrets_like_pairs = (value for value in (*known.values, *self._secret_values) if "=" in value)
        self._with_pairs = "\0".join(secrets_like_pairs)[:LINE_CHARACTERS]
        for text in texts:
            self._edits_of("", text)

        # Finally choose the secrets whose copies (other occurrences, without the name) are masked as well.
        if masks.is_built_in:  # A short password such as `postgres` often equals another word, which must stay.
            self._secret_values = list(filter(is_long, self._secret_values))
        # A short value is not searched everywhere, because it may equal another by chance.
        searched = [value for value in self._secret_values if is_long(value) or isinstance(value, AlwaysMasked)]
        self.copies = Copies([*known.values, *searched], short=set(self._secret_values).difference(searched))

    def masked_text(self, text: str) -> str:
        return self._masks.applied(text, self._all_edits(text))

    def masked_ranges(self, text: str, ranges: Iterable[tuple[int, int]]) -> Iterator[str]:
        """Mask a text, and yield what becomes of some ranges of it. A mask stands where its secret begins."""
        edits = self._all_edits(text)
        for start, end in ranges:
            first = bisect_right(edits, start, key=attrgetter("end"))
            last = bisect_left(edits, end, key=attrgetter("start"))
            clipped = [
                Edit(max(edit.start - start, 0), min(edit.end, end) - start, 0, edit.replacement)
                for edit in edits[first:last]
            ]
            # A secret that began earlier has its mask there. It gets another only if this range would be empty.
            if clipped and edits[first].start < start and edits[first].end < end:
                clipped[0] = clipped[0]._replace(replacement="")
            yield self._masks.applied(text[start:end], clipped)

    def masked_fields(self, members: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return the fields flattened and masked, or the same object if nothing in it needs masking."""
        leaves = list(leaves_of(members))
        masked = self.masked_leaves(leaves)
        return members if masked == leaves else unique(masked)

    def masked_leaves(self, leaves: Iterable[tuple[str, Any]]) -> list[tuple[str, Any]]:
        """Return flattened (name, value) pairs in the same order, with the secrets masked in both names and values."""
        return [(self._masked_name(name), self._masked_value(name, value)) for name, value in _paced(leaves)]

    def _all_edits(self, text: str) -> list[Edit]:
        if text not in self._edits_by_text:
            copies = self.copies.edits(text) + self.copies.edits_of_cells(text)
            self._edits_by_text[text] = merged(self._edits_of("", text) + copies)
        return self._edits_by_text[text]

    def _masked_name(self, name: str) -> str:
        """Mask a field's name, which may itself be a piece of a secret, or match a pattern."""
        # A secret such as `ab=cd` may have been parsed as a pair, so that its first half is now a field's name. That
        # name is then masked too, if the line no longer shows it.
        may_be_from_value = self._masks.is_built_in or f"{name}=" in self._with_pairs
        if may_be_from_value and self._edits_from_line(name, []):
            return self._masks.applied(name, [Edit(0, len(name), 0)])
        return self._masks.applied(name, merged(self._edits_of("", name)))

    def _masked_value(self, name: str, value: object) -> object:
        """Mask a field's value: its own secrets and, unless the field is protected, those from other places."""
        text = _as_text(value)
        edits = self._edits_of_field(name, value)

        # Also mask copies of the record's other secrets, and whatever was parsed out of a masked part of its line. A
        # protected field, such as the service's name, stays even if it equals a password.
        if not self._masks.protects(name):
            edits = edits + self.copies.edits(text)
            edits += self._edits_from_line(text, edits)
        return self._masks.applied(text, merged(edits)) if edits else value

    def _edits_of(self, name: str, text: str) -> list[Edit]:
        if (name, text) not in self._edits:
            may_match = self._masks.may_match(text, name)
            self._edits[name, text] = self._masks.edits(text, self._secret_values, name) if may_match else []
        return self._edits[name, text]

    def _edits_of_field(self, name: str, value: object) -> list[Edit]:
        """Return the edits for a field's value, and remember any secret in it for the search for copies.

        If the field itself is masked, one edit covers the whole value. Otherwise the value is searched like any text.
        """
        masks = self._masks
        text = _as_text(value)
        if (name, text) in self._edits:
            return self._edits[name, text]

        # A field is masked as a whole for its name, as the value of a name/value pair, or by a pattern for members.
        is_masked_whole = text and (
            masks.names.has(name) or name in self._value_fields or masks.match_member(name, value)
        )
        if not is_masked_whole:
            return self._edits_of(name, text)

        # Remember the secret. It is *unnamed* if the line may show it without its name, like the client in an access
        # log; its copies are then masked however short it is. Parsing may have added `prefix.` or `_extracted` to the
        # name.
        original_name = name.removeprefix("prefix.").removesuffix("_extracted")
        is_unnamed = original_name in _UNNAMED or not masks.names.has(name) or name in self._fields_from_format
        self._secret_values.append(AlwaysMasked(text) if is_unnamed or masks.strict_names.has(name) else text)
        if text.startswith(("[", "{")):
            masks.edits(text, self._secret_values, name)  # only to add the elements of the JSON to the secrets
        self._edits[name, text] = [Edit(0, len(text), 0)]
        return self._edits[name, text]

    def _edits_from_line(self, value: str, known_edits: list[Edit]) -> list[Edit]:
        """Return the edits for a field's value that was parsed out of a masked part of the record's line.

        An example is the field `pin` where a pattern covers `pin=1234`: the value `1234` matches no pattern by itself.
        Such a value is in the line before masking, but not afterwards. `known_edits` are the value's edits so far.
        """
        # `line.before` and `line.after` are the line before and after masking. Each is a list: the text as written, and
        # then the text with each further layer of escapes decoded.
        for line in self._edited_lines:
            was_in_line = value and _any_contains(line.before, value)
            if not was_in_line:
                continue
            is_still_in_line = _any_contains(line.after, _blanked(value, known_edits))
            if is_still_in_line:
                continue
            start = next(places(value, line.before[0]), None)
            if start is None:  # the line has it only with escapes, so the positions do not correspond
                return [Edit(0, len(value), 0)]

            # Clip the line's edits to the value, and make their positions relative to it.
            end = start + len(value)
            overlapping = (edit for edit in line.edits if edit.start < end and start < edit.end)
            return [Edit(max(edit.start, start) - start, min(edit.end, end) - start, 0) for edit in overlapping]
        return []

    @cached_property
    def _edited_lines(self) -> list[_EditedLine]:
        """The record's texts before and after masking, limited to the start from which fields are parsed.

        Texts without an edit in that range are left out.
        """
        lines = []
        for text in self._texts:
            edits = [edit for edit in self._all_edits(text) if edit.start < LINE_CHARACTERS]
            if edits:
                line = text[:LINE_CHARACTERS]
                lines.append(_EditedLine(list(readings(line)), list(readings(_blanked(line, edits))), edits))
        return lines


def _value_fields_of_pairs(masks: Masks, members: Mapping[str, Any]) -> Iterator[str]:
    """Yield the fields whose masked name is given by a sibling, such as `h.value` beside `h.name=password`."""
    for field, value in _paced(leaves_of(members)):
        parent, dot, last = field.rpartition(".")
        is_name = last.lower() in ("name", "key") and isinstance(value, str) and len(value) <= NAME_CHARACTERS
        if is_name and masks.names.has(value):
            yield from (f"{parent}{dot}{sibling}" for sibling in ("value", "Value"))


def _blanked(text: str, edits: Iterable[Edit]) -> str:
    """The text with NUL for each edit. Unlike the mask, NUL is not a word, and is the same at any depth of escapes."""
    return edited(text, (edit._replace(replacement="\0") for edit in merged(edits)))


def _any_contains(texts: Sequence[str], value: str) -> bool:
    """Check whether any text has a copy of a secret `value`. A short value counts only as a whole word."""
    return any(value in text and next(places(value, text), None) is not None for text in texts)


def _paced(items: Iterable[T]) -> Iterator[T]:
    for count, item in enumerate(items, 1):
        yield item
        if not count % FIELDS_PER_CHECKPOINT:
            checkpoint()


def _as_text(value: object) -> str:
    return value if isinstance(value, str) else json_of(value)


def _becomes_field(given: object) -> bool:
    """True for a time that is unreadable or in the future."""
    return bool(given) and not 0 <= ns_of(given) < time.time_ns() + FUTURE_MS * 1_000_000
