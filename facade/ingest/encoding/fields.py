"""Flattens the nested fields of log records, and encodes them as JSON within the size limits of a message.

Nested members get dotted names, lists become JSON text, and nulls are left out:

    {"pod": {"name": "web"}, "tags": [1, 2], "user": null}  ->  {"pod.name":"web","tags":"[1,2]"}

A `Numeral` is a number that a float would spell differently, such as 19.90. It stays a number, and
`common.query.records.original_number_spellings` stores the original spelling in an extra field. Such fields, named
`threefold.*`, are *notes*.

*Ordinary* records are flattened and encoded many at a time. Any step of that raises ValueError if a record exceeds a
limit, or has an invalid name or a value that the fast encoder would spell differently. That record is then *repaired*
by slower code, and the notes CUT and DROPPED say what it lost. Both ways give the same bytes for a record that loses
nothing, because retries with an idempotency key are compared by their bytes.
"""

import json
import math
import re
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from graphlib import TopologicalSorter
from itertools import chain, pairwise, repeat, zip_longest
from types import NoneType
from typing import Any, NamedTuple

import msgspec

from common.config import Limits
from common.formats.lossless_values import Numeral, merged
from common.formats.unwrap_inner_message import as_unicode
from common.protocol.log_message import NAME_CHARACTERS, canonical, is_plain_float
from common.query.records import original_number_spellings
from common.query.records.original_number_spellings import MARK
from common.query.values.text_normalisation import SPELLINGS
from facade.ingest.cooperative_yielding import SLICE_ITEMS, checkpoint
from facade.ingest.stream_label_caches import LabelCache

CACHED_FIELDS = 16  # Shared fields are cached only if they are at most this many ...
CACHED_CHARACTERS = 512  # ... and each name with its value is at most this long.
CUT, DROPPED = "threefold.cut", "threefold.dropped"  # the names of truncated values; the number of dropped fields
NOTES_BYTES = 160  # of JSON for both
REST = "threefold.rest"  # the dropped fields as one text of JSON, as far as there is room
NAMES = "threefold.names"  # a text of JSON with the whole name of each field whose name is truncated
LONG_NAMES, LONG_CHARACTERS = 256, 4_096  # limits on these names; a repair also makes a longer number a text
GAP = "[...]"  # replaces the middle of a truncated value
SHORTEST_BYTES = 48  # values are not truncated below this, so that ids stay whole; fields are dropped instead

# The fields that are dropped last: level, service and trace ids, under the names that loggers and shippers use.
IMPORTANT = re.compile(
    r"(resource\.|attributes\.|fields\.|dd\.|otel|@|_)?"
    r"((log[._-]?|detected_)?level([._]?(name|no))?|lvl|@l|(syslog[._-]?)?severity([._-]?(text|number))?|priority"
    r"|(service|app(lication)?)([._-]?name)?|(trace|span)[._-]?id|traceparent|threefold\.(service|host|part|entry))",
    re.IGNORECASE,
)
_encode_lines = msgspec.json.Encoder(enc_hook=lambda numeral: msgspec.Raw(f"{MARK}{numeral.text}{MARK}")).encode_lines

FEWEST_ROWS = 24  # fewer records are flattened faster one by one
COLUMNS = 64  # limit on the different members of records that are flattened by column; each takes time in all records

Flat = dict[str, Any]

_SCALARS = {str, int, bool, float, Numeral, NoneType}
_EXPONENT = re.compile(r"e(?<=\de)-?\d++(?![^,\]}])")
_encode_plain = msgspec.json.Encoder().encode
_spelling_encoder = msgspec.json.Encoder(enc_hook=lambda numeral: msgspec.Raw(numeral.text))
_encode_spelled = _spelling_encoder.encode
encode_spelled_lines = _spelling_encoder.encode_lines  # one line of JSON for each value, with each Numeral as sent
_encode_any = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode  # also NaN and Infinity


class FieldEncoder:
    """Encodes the fields of records as JSON, and adds the fields that all of these records have in common.

    Args:
        limits: the size limits of a message's text and fields.
        shared: fields of all records. If a record has another value under such a name, the record's value keeps
            the name, and the shared one becomes NAME_2.
        defaults: fields for the records that lack them.

    Attributes:
        shared_json: the shared fields, which are encoded only once. Each Numeral stands between two MARK characters.
    """

    def __init__(
        self, limits: Limits, shared: Mapping[str, object] | None = None, defaults: Mapping[str, object] | None = None
    ) -> None:
        """Encode the common fields once, and work out how much room they leave for each record's own fields."""
        self._limits = limits
        shared = shared or {}
        # The defaults are treated as shared fields, except that a record's own field of the same name replaces them.
        # The same holds for CUT and DROPPED, the fields that report what was truncated or left out to fit the limits.
        self._replaceable = {CUT, DROPPED}
        if defaults:
            self._replaceable.update(name for name in defaults if name not in shared)
            shared = {**defaults, **shared}

        # Fit the shared fields into the limits, and encode them once.
        self._shared: Flat = {}
        if shared:
            self._shared = _fitted_shared(shared, limits.fields, limits.fields_bytes)
            if CUT in self._shared or DROPPED in self._shared:  # they fill the limit: leave a quarter to the records
                self._shared = _fitted(shared, limits.fields * 3 // 4, limits.fields_bytes * 3 // 4)
        self.shared_json = _json_with_numeral_markers(self._shared) if self._shared else ""
        # `_end` replaces the closing brace of a record's own fields: `{"a":1}` becomes `{"a":1,"host":"web"}`.
        self._end = f",{self.shared_json[1:]}" if self._shared else "}"

        # A record with an empty name or that of a shared field cannot take the fast path.
        self._reserved_names = {"", *self._shared}
        self._free_fields = limits.fields - len(self._shared)
        # This many characters certainly fit, because each has at most four bytes.
        self._safe_characters = limits.fields_bytes // 4 - len(self._end)
        self._safe_text_characters = limits.message_bytes // 4

    def encode(self, texts: list[str], members: list[Mapping[str, object]]) -> tuple[list[str], list[str]]:
        """Return the records' texts and their fields as JSON ("" for none), truncated to the limits if necessary."""
        if encoded := self.encode_ordinary(texts, members):
            return texts, encoded
        results = list(map(self.encode_one, texts, members))
        return [text for text, _ in results], [fields for _, fields in results]

    def encode_ordinary(self, texts: list[str], members: list[Mapping[str, object]]) -> list[str]:
        """Return each record's fields as JSON, or an empty list if any record would need repair."""
        with suppress(ValueError):
            return self._encode_or_raise(texts, members)
        return []

    def encode_one(self, text: str, members: Mapping[str, object]) -> tuple[str, str]:
        """Return the text of one record and its fields as JSON, truncated to the limits if necessary."""
        checkpoint()

        # Try the fastest way first, then the general one, which raises ValueError for an oversized or invalid record.
        if fields := self.encode_small(text, members):
            return text, fields
        with suppress(ValueError):
            return text, self._encode_or_raise([text], [members])[0]

        # Repair the record: make its text valid Unicode, and truncate the text and the fields to the limits.
        limits = self._limits
        whole = as_unicode(text)
        text = truncated(whole, limits.message_bytes)
        flat = _fitted(members, limits.fields, limits.fields_bytes, self._with_shared, is_text_cut=text != whole)
        return text, fields_json(flat) if flat else ""

    def encode_small(self, text: str, members: Mapping[str, object]) -> str:
        """Encode the fields of a small, valid record as JSON, together with the shared fields. This is the fast path.

        {"pod": {"name": "a"}} with the shared field host=web gives `{"pod.name":"a","host":"web"}`.

        Return "" if the record is near a limit or needs any special treatment. The caller then encodes it in the
        general way.
        """
        # MARK shows that a shared field is a Numeral: a number such as 19.90, whose spelling needs an extra field.
        if len(text) > self._safe_text_characters or MARK in self.shared_json:
            return ""

        # Flatten and encode the members. Any value that needs special treatment raises an error.
        flat: Flat = {}
        try:
            if not text.isascii():
                text.encode()  # raises for a lone surrogate
            if not members:
                return self.shared_json
            count = _add_members(flat, "", members)
            encoded = _encode_plain(flat).decode()
        except (ValueError, TypeError):  # TypeError: a Numeral
            return ""

        has_colliding_names = count != len(flat)  # as in {"a.b": 1, "a": {"b": 2}}
        is_too_large = count > self._free_fields or len(encoded) > self._safe_characters
        if not flat or has_colliding_names or is_too_large:
            return ""
        if not self._reserved_names.isdisjoint(flat) or max(map(len, flat)) > NAME_CHARACTERS:
            return ""

        # Replace the closing brace by the shared fields.
        return encoded[:-1] + self._end

    def _with_shared(self, record_fields: Flat) -> Flat:
        replaced = self._replaceable.intersection(record_fields)
        return merged(record_fields, {name: value for name, value in self._shared.items() if name not in replaced})

    def _encode_or_raise(self, texts: list[str], fields_per_record: list[Mapping[str, object]]) -> list[str]:
        """The JSON of each record's fields; raises ValueError if any record needs repair."""
        return self.encode_flat(texts, self.flattened(fields_per_record))

    def flattened(self, members: list[Mapping[str, object]], *, are_alike: bool = True) -> "FlatRecords":
        """Flatten the fields of many records, which is the first step of encoding them.

        With `are_alike`, the faster method for records with similar members is tried first. Raises ValueError if a
        record needs repair, for example because it has an invalid name or too many fields.
        """
        # Flattening by column is faster, but is only an attempt. Its width counts the names of all records together,
        # and its rows are structs, which cannot be merged with a shared field of the same name.
        most = self._free_fields
        flat = by_column(members) if are_alike else None
        if not flat or flat.width > most or not self.is_apart_from(flat):
            flat = by_record(members)
        if "" in flat.names or max(map(len, flat.names), default=0) > NAME_CHARACTERS:
            raise ValueError("invalid name")
        if flat.width > most:
            raise ValueError("too many fields")
        return flat

    def is_apart_from(self, flat: "FlatRecords") -> bool:
        """True if no record has the name of a shared field."""
        return self._shared.keys().isdisjoint(flat.names)

    def encode_flat(self, texts: list[str], flat: "FlatRecords", added: Mapping[int, Flat] | None = None) -> list[str]:
        """The second step of encoding: the JSON of each record's fields with the shared ones, or "" if it has none.

        Args:
            texts: the texts of the records, which are only checked for their size.
            flat: the result of `flattened`.
            added: further fields, by the index of their record. There must be room for them, and no two of the added,
                the flat and the shared fields may have the same name.

        Raises:
            ValueError: a record needs repair.
        """
        if self.is_apart_from(flat):
            encoded = self._with_shared_json(flat, added)
        else:  # a record has the name of a shared field, so each is merged and encoded by itself
            rows = list(map(self._with_shared, flat.rows))
            if max(map(len, chain.from_iterable(rows))) > NAME_CHARACTERS:  # because of a suffix such as _2
                raise ValueError("invalid name")
            encoded = list(map(fields_json, rows))
        if exceeds(encoded, self._limits.fields_bytes) or exceeds(texts, self._limits.message_bytes):
            raise ValueError("too large")
        return encoded

    def _with_shared_json(self, flat: "FlatRecords", added: Mapping[int, Flat] | None) -> list[str]:
        """Return the JSON of each record's fields, with its `added` fields and the shared ones appended.

        All records are encoded in one call, and the rest is done on the text: with the shared field host=web, `{"a":1}`
        becomes `{"a":1,"host":"web"}`. `added` has further fields for some records, by their index.

        Raises ValueError if a record needs the slower code.
        """
        lines = _encode_lines(flat.rows).decode()
        encoded = lines.split("\n")
        del encoded[-1]  # the last line ends with a line break, too
        if added:
            _append(encoded, added)

        # Replace each closing brace by the shared fields. A record without fields gets only those, or "" if there are
        # none.
        if self._shared or "{}" in encoded:
            end = self._end
            encoded = [self.shared_json if fields == "{}" else fields[:-1] + end for fields in encoded]

        # The encoder writes MARK around each number that a float would spell differently, such as 19.90. `_with_notes`
        # moves those spellings to the extra field SPELLINGS, so no record may have a field of that name.
        if MARK in lines or MARK in self.shared_json:
            if SPELLINGS in flat.names or SPELLINGS in self._shared:
                raise ValueError("the name of the note is taken")
            encoded = _with_notes(encoded)
        return encoded


def encoders(limits: Limits, defaults: Mapping[str, object]) -> Callable[[Mapping[str, object]], FieldEncoder]:
    """Return a function that gives the FieldEncoder for a set of shared fields.

    If there are no `defaults`, the encoders are cached across requests.
    """
    return partial(FieldEncoder, limits, defaults=defaults) if defaults else _encoder_cache(limits).get


@lru_cache(maxsize=1)  # the limits of a facade do not change
def _encoder_cache(limits: Limits) -> LabelCache[FieldEncoder]:
    return LabelCache(partial(FieldEncoder, limits))


def fields_json(fields: Mapping[str, object]) -> str:
    """Encode flat fields as the JSON that is stored, with a note for the spelling of any Numeral."""
    if Numeral not in map(type, fields.values()):
        return canonical(fields)

    # A message that was read and is sent again may have a field with the note's name. Merging it behind a placeholder
    # renames it to NAME_2, which frees the name.
    if SPELLINGS in fields:
        fields = merged({SPELLINGS: {}}, fields)
        del fields[SPELLINGS]
    return original_number_spellings.stored(_json_with_numeral_markers(fields))


def fields_json_of_each(objects: list[Flat]) -> list[str]:
    """Like `fields_json`, for many objects at once. They must have only plain floats, and no field SPELLINGS."""
    lines = _encode_lines(objects).decode()
    encoded = lines.split("\n")[:-1]
    return _with_notes(encoded) if MARK in lines else encoded


def _append(encoded: list[str], added: Mapping[int, Flat]) -> None:
    """Splice more fields into some of the JSON objects in `encoded`, in place. `added` has them by row.

    The added values must not be Numerals. Raises ValueError for a float that the fast encoder would spell differently.

    With added={0: {"b": 2}}, the first object changes from `{"a":1}` to `{"a":1,"b":2}`.
    """
    values = chain.from_iterable(map(dict.values, added.values()))
    if not all(is_plain_float(value) for value in values if type(value) is float):
        raise ValueError("unusual number")
    added_objects = _encode_lines(added.values()).decode().split("\n")
    for row, added_json in zip(added, added_objects, strict=False):
        own_json = encoded[row]
        encoded[row] = added_json if own_json == "{}" else f"{own_json[:-1]},{added_json[1:]}"


def _with_notes(marked: list[str]) -> list[str]:
    return [original_number_spellings.stored(fields) if MARK in fields else fields for fields in marked]


def _json_with_numeral_markers(fields: Mapping[str, object]) -> str:
    """Encode fields as compact JSON, with each Numeral in its original spelling between two MARK characters.

    A Numeral is a number that a float would spell differently, such as 19.90. The markers let a later step find it, and
    store its spelling.
    """
    # The fast encoder writes the same as `canonical`, unless there is an unusual float or a lone surrogate.
    if all(is_plain_float(value) for value in fields.values() if type(value) is float):
        with suppress(UnicodeEncodeError):
            return _encode_lines([fields]).decode().removesuffix("\n")

    # Otherwise build the object from its names and values, each encoded by itself.
    tokens = (f"{MARK}{value.text}{MARK}" if type(value) is Numeral else canonical(value) for value in fields.values())
    quoted_names = map(canonical, fields)
    members = map("{}:{}".format, quoted_names, tokens)  # such as `"price":5`
    return "{" + ",".join(members) + "}"


def may_have_lost(text: str, encoded_text: str, fields: str) -> bool:
    """Check whether encoding may have truncated a record's `text`, or its fields, which it gave as `fields`."""
    if len(encoded_text) < len(text) or f'"{CUT}":' in fields:
        return True
    return f'"{DROPPED}":' in fields and f'"{REST}":' not in fields


def has_cut_text(fields: str) -> bool:
    """True if some encoded fields say that the text of their record was truncated."""
    return f'"{CUT}":"msg' in fields


def exceeds(texts: list[str], most_bytes: int) -> bool:
    """Check whether any text is longer than `most_bytes` in UTF-8. Raises ValueError for a lone surrogate."""
    if (joined := "".join(texts)).isascii():
        return len(joined) > most_bytes and max(map(len, texts)) > most_bytes
    return max(map(len, map(str.encode, texts))) > most_bytes


# Repair


def _fitted_shared(shared: Mapping[str, object], most_fields: int, most_bytes: int) -> Flat:
    """Fit shared fields to the limits. Small sets of strings are cached, because each request repeats them."""
    is_short = len(shared) <= CACHED_FIELDS and all(
        type(value) is str and len(name) + len(value) <= CACHED_CHARACTERS for name, value in shared.items()
    )
    if is_short:
        return _fitted_texts(tuple(shared.items()), most_fields, most_bytes)
    return _fitted(shared, most_fields, most_bytes)


@lru_cache(maxsize=128)
def _fitted_texts(members: tuple[tuple[str, object], ...], most_fields: int, most_bytes: int) -> Flat:
    return _fitted(dict(members), most_fields, most_bytes)


def _fitted(
    members: Mapping[str, object],
    most_fields: int,
    most_bytes: int,
    with_shared: Callable[[Flat], Flat] = dict,
    *,
    is_text_cut: bool = False,
) -> Flat:
    """Flatten the members to at most `most_fields` valid fields, with at most `most_bytes` of JSON.

    If they do not fit, the last unimportant fields are dropped, and the longest values truncated. The notes CUT and
    DROPPED then say so, and REST has as much of the dropped fields as there is room for.

    Args:
        members: the fields of a record, perhaps nested.
        most_fields: the limit on the fields, with the notes.
        most_bytes: the limit on their JSON, with the notes.
        with_shared: adds the shared fields.
        is_text_cut: the record's text was truncated, which CUT must say as well.
    """
    all_fields = with_shared(_repaired(members))
    if any(len(name) > NAME_CHARACTERS for name in all_fields):  # the suffix of a repeated name may exceed the limit
        all_fields = _repaired(all_fields)
    if not is_text_cut and len(all_fields) <= most_fields and _json_bytes(all_fields) <= most_bytes:
        return all_fields

    # `cut_names` lists what was truncated; "msg" is the text. Fields that were truncated before, such as the shared
    # ones, already have CUT and DROPPED. Take those out, and add their contents to the new ones.
    cut_names = ["msg"] if is_text_cut else []
    if CUT in all_fields:
        cut_names += str(all_fields.pop(CUT)).split(",")
    dropped_earlier = all_fields.pop(DROPPED, 0)
    room_fields = most_fields - 2  # two are CUT and DROPPED
    room_bytes = most_bytes - NOTES_BYTES

    fields, shortened_names = _reduced_to_limits(all_fields, room_fields, room_bytes)
    cut_names += shortened_names

    # Finally report the loss: DROPPED counts the dropped fields, REST holds as much of them as still fits, and CUT
    # lists the truncated ones. REST and NAMES are our own fields, so losing them does not count.
    dropped = len(all_fields.keys() - fields.keys() - {REST, NAMES})
    if isinstance(dropped_earlier, int):
        dropped += dropped_earlier
    if len(fields) < len(all_fields) and len(fields) < room_fields:
        cut_names += _add_rest(fields, all_fields, room_bytes)
    if cut_names:
        fields[CUT] = truncated(",".join(dict.fromkeys(cut_names)), NOTES_BYTES // 3, _json_bytes)
    if dropped:
        fields[DROPPED] = dropped
    return fields if _json_bytes(fields) <= most_bytes else {}


def _reduced_to_limits(all_fields: Flat, max_fields: int, max_bytes: int) -> tuple[Flat, list[str]]:
    """Reduce the fields to at most `max_fields` fields and `max_bytes` of JSON, keeping the most important ones.

    Return the remaining fields, and the names of those whose values were truncated, even if they were then dropped.
    """
    # First the number of fields is limited.
    names_by_priority = _names_to_keep(all_fields, max_fields)
    kept_names = set(names_by_priority)
    fields = {name: value for name, value in all_fields.items() if name in kept_names}
    if _json_bytes(fields) <= max_bytes:
        return fields, []

    # Then their size is: by truncating values, and if that is not enough, by dropping more fields.
    shortened_names = _truncate_values_in_place(fields, max_bytes)
    while fields and _json_bytes(fields) > max_bytes:
        least_important = names_by_priority.pop()
        del fields[least_important]
    return fields, shortened_names


def _names_to_keep(fields: Flat, most: int) -> list[str]:
    """Choose at most `most` fields to keep, and return their names: the IMPORTANT ones first, then the others."""
    names = sorted(fields, key=lambda name: not IMPORTANT.fullmatch(name))
    del names[max(most, 0) :]
    if 0 < len(names) < len(fields) and not IMPORTANT.fullmatch(names[-1]):
        del names[-1]  # makes room for the field REST, which will hold the dropped fields
    return names


def _add_rest(fields: Flat, all_fields: Flat, most_bytes: int) -> list[str]:
    """Save the dropped fields as one JSON text in `fields[REST]`, as far as `most_bytes` leaves room.

    The dropped fields are those of `all_fields` that `fields` lacks. Return `[REST]` if that text had to be truncated,
    and otherwise an empty list.
    """
    # A REST from an earlier truncation is about to be overwritten, so it goes into the new one.
    rest_json = json_of({name: value for name, value in all_fields.items() if name not in fields or name == REST})

    # The 0 is a placeholder, so that the name REST and its punctuation are counted too.
    room = most_bytes - _json_bytes({**fields, REST: 0})
    if room < SHORTEST_BYTES:
        return []
    fields[REST] = truncated(rest_json, room, _json_bytes)
    return [] if fields[REST] == rest_json else [REST]


def _repaired(members: Mapping[str, object]) -> Flat:
    """Flatten all members to fields with valid and distinct names, and valid values. No limit on their size applies.

    A name that is too long is truncated, and the field NAMES then has the whole one.
    """
    fields: Flat = {}
    last_suffixes: dict[str, int] = {}  # the last suffix of each repeated name
    long_names: dict[str, str] = {}
    stack = [("", iter(members.items()))]  # no recursion: a record may be nested as deeply as its decoder allows
    while stack:
        prefix, remaining = stack[-1]
        for member, value in remaining:
            full_name = (prefix + member)[:LONG_CHARACTERS] or "unnamed"
            if isinstance(value, dict):
                stack.append((f"{full_name}.", iter(value.items())))
                break  # the nested object comes first; `remaining` is an iterator, so this loop resumes afterwards
            if value is None:
                continue
            # Truncate the name, and number it if it is taken: `name_2`, `name_3`, and so on.
            name = as_unicode(full_name[:NAME_CHARACTERS])
            stem = name[: NAME_CHARACTERS - 4]  # leaves room for a suffix
            while name in fields:  # {"a.b": 1, "a": {"b": 2}}, or names that were truncated
                last_suffixes[stem] = last_suffixes.get(stem, 1) + 1
                suffix = f"_{last_suffixes[stem]}"
                name = stem[: NAME_CHARACTERS - len(suffix)] + suffix
            fields[name] = scalar(value)
            # Remember the full name if the stored one may have lost part of it.
            if len(full_name) > len(stem) and name != full_name and len(long_names) < LONG_NAMES:
                long_names[name] = as_unicode(full_name)
            if not len(fields) % SLICE_ITEMS:
                checkpoint()
        else:
            stack.pop()
    return merged(fields, {NAMES: canonical(long_names)}) if long_names else fields


def scalar(value: object) -> str | int | float:
    """Convert any JSON value to one that a field can hold. Lists, objects, NaN and overlong numbers become text."""
    if isinstance(value, int) or (type(value) is float and math.isfinite(value)):
        return value
    if type(value) is Numeral and len(value.text) <= LONG_CHARACTERS:
        return value
    return as_unicode(value if isinstance(value, str) else json_of(value))


def _truncate_values_in_place(fields: Flat, most_bytes: int) -> list[str]:
    """Truncate the longest string values, in place, until the fields fit into `most_bytes`. Return their names.

    All truncated values get the same size, but never less than SHORTEST_BYTES, so the fields may still not fit.
    """
    sizes = {name: _json_bytes(value) for name, value in fields.items() if isinstance(value, str)}

    # `room` is what remains for all strings together, after the names and the other values.
    room = most_bytes - _json_bytes(fields) + sum(sizes.values())

    # Go from the shortest string to the longest. One that fits into an equal share of the room stays whole, and leaves
    # more for the rest. The first that does not fit is truncated, together with all longer ones.
    shortest_first = sorted(sizes, key=sizes.__getitem__)
    for index, next_shortest in enumerate(shortest_first):
        share = max(room // (len(shortest_first) - index), SHORTEST_BYTES)
        if sizes[next_shortest] > share:
            for name in shortest_first[index:]:
                fields[name] = truncated(fields[name], share, _json_bytes)
            return shortest_first[index:]
        room -= sizes[next_shortest]
    return []


def truncated(text: str, most: int, size: Callable[[str], int] = lambda text: len(text.encode())) -> str:
    """Shorten a text until its `size` is at most `most`, by replacing its middle with GAP.

    The middle is removed because a stack trace has its cause at either end. If `most` is below SHORTEST_BYTES, only the
    start is kept, without GAP.
    """
    has_gap = most >= SHORTEST_BYTES
    kept = min(len(text), most + 1)  # characters; each has a size of at least 1
    result = text[:kept]
    while (result_size := size(result)) > most:
        kept = min(kept * most // result_size, kept - 1)  # shrink in proportion, and by at least one
        if has_gap:
            at_end = kept // 2
            result = f"{text[: kept - at_end]}{GAP}{text[len(text) - at_end :]}"
        else:
            result = text[:kept]
    return result


def _json_bytes(value: object) -> int:
    return len((fields_json(value) if isinstance(value, dict) else canonical(value)).encode())


# Flattening. The records of a batch usually have similar members. They are then flattened column by column, so that
# names are joined and checked once, and no Python code runs for each value.


class FlatRecords(NamedTuple):
    """Flattened records.

    Attributes:
        rows: for each record an object that msgspec encodes as `canonical` encodes its fields.
        names: the names of all fields.
        width: no record has more fields.
        signatures: columns with an item for each record. Two records are equal in all of them only if they have the
            same names and types at all depths. There are no columns if that is not known.
    """

    rows: list[Any]
    names: Collection[str]
    width: int
    signatures: Sequence[Iterable[Hashable]] = ()


def by_column(records: list[Mapping[str, Any]]) -> FlatRecords | None:
    """Flatten records that have similar members column by column, which is the fastest way.

    Return None if there are too few records, if they differ too much, or if one of them needs repair.

    A *column* has the values of one dotted name in all records. [{"a": {"b": 1}}, {"a": {"b": 2}}] has the column
    "a.b": [1, 2].
    """
    columns: dict[str, Sequence[Any]] = {}
    signatures: list[Iterable[Hashable]] = []
    if len(records) < FEWEST_ROWS:
        return None
    try:
        _add_columns(columns, signatures, prefix="", objects=records, room=COLUMNS)
        # Turn the columns back into one object for each record: a struct that is encoded with the columns' names.
        rows: list[Any]
        if columns:
            row_type = _row_type(tuple(columns))
            rows = list(map(row_type, *columns.values()))
        else:
            rows = [{}] * len(records)
        return FlatRecords(rows, columns.keys(), len(columns), signatures)
    except (ValueError, TypeError):  # TypeError: a mapping that is not a dict
        return None


def by_record(records: list[Mapping[str, Any]]) -> FlatRecords:
    """Flatten records one at a time. Raises ValueError if one of them needs repair."""
    rows: list[Flat] = [{} for _ in records]
    added = sum(map(_add_members, rows, [""] * len(rows), records))
    widths = list(map(len, rows))
    if added != sum(widths):  # as in {"a.b": 1, "a": {"b": 2}}
        raise ValueError("two fields have one name")
    return FlatRecords(rows, set[str]().union(*rows), max(widths))


def json_of(value: object) -> str:
    """Encode any decoded value as compact JSON, with each Numeral spelled as it was sent.

    The fast encoder is tried first. If its output may differ from that of the `json` module (for NaN, or for very large
    or small floats), a slower one is used.
    """
    try:
        try:
            encoded = _encode_spelled(value).decode()
        except UnicodeEncodeError:
            return _json_by_value(value)
        equals_standard_json = "null" not in encoded and "0.0000" not in encoded and not _EXPONENT.search(encoded)
        return encoded if equals_standard_json else _json_by_value(value)
    except RecursionError:
        return _json_in_pieces(value)


def _json_by_value(value: object) -> str:
    """Encode a value with the `json` module, or piece by piece if it has a Numeral or a lone surrogate."""
    with suppress(TypeError, UnicodeEncodeError):
        msgspec.json.encode(value)  # refuses a Numeral
        return _encode_any(value)
    return _json_in_pieces(value)


def _json_in_pieces(whole: object) -> str:
    """Encode a value as compact JSON without recursion, because it may be nested as deeply as its decoder allows."""
    pieces: list[str] = []
    # Each open object or array has an iterator over its remaining values, and its closing bracket. With each value
    # comes the text before it, such as `{"name":` or `,`.
    stack: list[tuple[Iterator[tuple[str, object]], str]] = [(iter([("", whole)]), "")]
    while stack:
        remaining, closing = stack[-1]
        for before, value in remaining:
            checkpoint()
            pieces.append(before)
            if isinstance(value, dict) and value:
                starts = (f"{',' if index else '{'}{_encode_any(name)}:" for index, name in enumerate(value))
                stack.append((zip(starts, value.values(), strict=True), "}"))
                break  # this loop resumes when the nested value is closed
            if isinstance(value, list) and value:
                stack.append((zip(chain("[", repeat(",")), value, strict=False), "]"))
                break
            pieces.append(value.text if isinstance(value, Numeral) else _encode_any(value))
        else:
            stack.pop()
            pieces.append(closing)
    return "".join(pieces)


def _add_columns(
    columns: dict[str, Sequence[Any]],
    signatures: list[Iterable[Hashable]],
    prefix: str,
    objects: Sequence[Any],
    room: int,
) -> int:
    """Add to `columns` a column for each member of the objects, with None where an object lacks it.

    Nested objects are added recursively, under dotted names.

    For [{"a": 1, "p": {"x": 2}}, {"a": 3}], it adds "a": [1, 3] and "p.x": [2, None].

    It also collects *signatures*: columns of each object's names and value types. By comparing those, the caller can
    later tell which records have the same structure.

    Args:
        columns: the values of each field, by its name.
        signatures: gets a column wherever the objects differ in their names or types; see FlatRecords.
        prefix: the dotted name of the objects with a dot at its end; "" for the records themselves.
        objects: one for each record.
        room: how many more members are allowed.

    Returns:
        The room that is left.

    Raises:
        ValueError: there is no room, or a member cannot be encoded by column.
    """
    # Each distinct member name at this level uses up one unit of the room.
    names_by_object = list(map(tuple, objects))
    name_orders = set(names_by_object)
    if len(name_orders) > 1 or not prefix:  # the top level is always added, because no columns would mean "unknown"
        signatures.append(names_by_object)
    room -= len(set().union(*name_orders))
    if room < 0:
        raise ValueError("too many columns")

    for member, values in _columns_by_name(objects, name_orders):
        name = prefix + member
        if len(name) > NAME_CHARACTERS:  # `_row_type` would keep it in its cache
            raise ValueError("long name")
        value_types = set(map(type, values))
        if len(value_types) > 1:
            signatures.append(map(type, values))

        # A member that is always an object (or absent) has no column itself. Its members get columns instead.
        if value_types <= {dict, NoneType} and 0 < len(name) < NAME_CHARACTERS:
            nested = [value or {} for value in values] if NoneType in value_types else values
            room = _add_columns(columns, signatures, f"{name}.", nested, room)
            continue

        if name in columns:
            raise ValueError("unusual member")
        columns[name] = _scalar_column(values, value_types)
    return room


def _scalar_column(values: Sequence[Any], value_types: set[type]) -> Sequence[Any]:
    """Prepare one field's values, one from each record, for the fast JSON encoder: each list becomes JSON text.

    For example, [7, [1, 2], None] gives [7, "[1,2]", None]. `value_types` are the types that occur in `values`.

    Raises ValueError for a nested object, or for a float that the fast encoder would spell differently than the
    standard one (`canonical`). Such records need the slower code.
    """
    if list in value_types:
        values = [json_of(value) if type(value) is list else value for value in values]
    if float in value_types:
        # `filter` quickly skips None and zero, which need no check.
        floats = (value for value in filter(None, values) if type(value) is float)
        if not all(map(is_plain_float, floats)):
            raise ValueError("unusual number")
    has_only_scalars = value_types - {list} <= _SCALARS
    if not has_only_scalars:
        raise ValueError("unusual member")
    return values


def _columns_by_name(objects: Sequence[Any], name_orders: set[tuple[str, ...]]) -> Iterable[tuple[str, Sequence[Any]]]:
    """Turn objects into columns: return each member name with its value in every object (None if missing).

    The names come in an order that agrees with the order within each object. `name_orders` has the distinct sequences
    of names among the objects. Raises ValueError if those contradict each other.

    For example, [{"a": 1, "c": 2}, {"a": 3, "b": 4, "c": 5}] gives a: [1, 3], b: [None, 4] and c: [2, 5].
    """
    longest = max(name_orders, key=len)
    # If the objects lack members only at their ends, their values can simply be transposed, with None as padding.
    if all(names == longest[: len(names)] for names in name_orders):
        columns = zip_longest(*map(dict.values, objects))
        return zip(longest, columns, strict=True)

    # Otherwise sort the names so that each comes after its predecessor in every object. A contradiction raises
    # CycleError, which is a ValueError.
    all_names = chain.from_iterable(name_orders)
    sorter = TopologicalSorter[str](dict.fromkeys(all_names, ()))  # No name has a predecessor yet.
    adjacent_names = set(chain.from_iterable(map(pairwise, name_orders)))
    for before, after in adjacent_names:
        sorter.add(after, before)
    # The `map` is a faster way to write `[members.get(name) for members in objects]`.
    return ((name, list(map(dict.get, objects, repeat(name)))) for name in sorter.static_order())


@lru_cache(maxsize=16)
def _row_type(names: tuple[str, ...]) -> type[msgspec.Struct]:
    """A struct that is encoded with these names, without None. Raises ValueError for a name that JSON escapes."""
    renamed = {f"field_{index}": name for index, name in enumerate(names)}
    attributes = [(attribute, Any, None) for attribute in renamed]
    return msgspec.defstruct("Row", attributes, rename=renamed, omit_defaults=True, gc=False)


def _add_members(flat: Flat, prefix: str, members: Mapping[str, Any]) -> int:
    """Flatten an object into `flat`, and return how many fields it has; raises ValueError if a value needs repair."""
    # Start with one field for each member. A nested object then counts as its own fields, and a null as none.
    count = len(members)
    for name, value in members.items():
        value_type = type(value)
        if (
            value_type is str
            or value_type is int
            or value_type is bool
            or (value_type is float and is_plain_float(value))
        ):
            flat[prefix + name] = value
        elif value_type is dict and 0 < len(prefix) + len(name) < NAME_CHARACTERS:
            count += _add_members(flat, f"{prefix}{name}.", value) - 1
        elif value_type is list:
            flat[prefix + name] = json_of(value)
        elif value is None:
            count -= 1
        elif value_type is Numeral:
            flat[prefix + name] = value
        else:
            raise ValueError("unusual value")
    return count
