"""Reads the search index of one part, which is up to 65,536 messages of a file. Queries use `search_index_exports`.

The `may_…` methods return False only if the index proves that no message of the part matches. True promises nothing.
Words and values are passed *folded*, in lower case. The index consists of named *sections*, which are read on demand:

- *Normalised texts* are the distinct values of a column, folded and with "0" for each number and hexadecimal id. "Retry
  12" becomes "retry 0".
- *Filters* tell whether an id, a number or a network address may occur.
- The table of *whole numbers* tells in which row groups and columns a number may occur with no digit next to it.
- *Cubes* count the messages by time, level and fields.

*Colours* are ANSI colour codes. A value may match a word with or without them.
"""

import functools
import hashlib
import zlib
from collections.abc import Callable, Collection, Hashable, Iterable
from typing import Any, NamedTuple, TypeVar, cast

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from common.formats.ansi_colours import ESCAPE, without_colours
from common.formats.entry_parts import PART
from common.query.arrow.columns import constant
from common.query.levels.log_level_from_fields import LEVELS, is_rare_name, may_state
from common.query.levels.log_level_rule_versions import CHANGES_SINCE, RULES
from common.query.values.text_normalisation import folded
from nodes.storage.segments.cache import Cache
from nodes.storage.segments.file_state_across_threads import Segments
from nodes.storage.segments.index import (
    digit_sequence_bitmap,
    id_bloom_filter,
    ip_and_mac_bloom_filter,
    normalised_texts,
    stored_format,
    whole_numbers,
)
from nodes.storage.segments.index.stored_format import OVERFLOW_COLUMN, TEXT_COLUMN, Cube, PartEntry, Values
from nodes.storage.segments.parquet.columns import FIELD
from nodes.storage.segments.query_result_cache import ResultKey
from nodes.storage.segments.search_match_cache import KnownMatches, PartMatches

CACHED_WORDS = 800  # The filter keys of this many words are cached: enough for four of the longest indexed searches.
OBJECT_GROWTH = 8  # A decoded list of numbers is larger than its stored form by this factor.
STRING_GROWTH = 14  # A decoded list of short strings is larger than its stored form by this factor.
LISTED_SECTION_BYTES = 360  # A decoded directory takes about this much memory for each section that it lists.
# Limits on the sections that are loaded before a search needs them.
SMALL_SECTION_BYTES = 2_000
SMALL_VALUES_BYTES = 300
BULKY_BYTES = 3_000  # A larger section is kept out of the cache of indexes.
VALUE_BYTES = 120  # A value that is not truncated takes less of a stored list, with its count.
ENTRY_BYTES = 300  # memory for an entry of the cache, besides its content
ARRAY_BYTES = 1_000  # the same if it is an Arrow array

T = TypeVar("T")
ReadAt = Callable[[int, int], bytes]  # returns the bytes of a file in [start, end)

_ZSTD = pa.Codec("zstd")
_NORMALISED_TEXTS = msgspec.msgpack.Decoder(dict[str, bytes]).decode
_VALUES, _CUBE = msgspec.msgpack.Decoder(Values).decode, msgspec.msgpack.Decoder(Cube).decode
_normalised_forms = functools.lru_cache(maxsize=CACHED_WORDS)(normalised_texts.forms_of)
_word_keys = functools.lru_cache(maxsize=CACHED_WORDS)(id_bloom_filter.keys_of_word)
_hex_keys = functools.lru_cache(maxsize=CACHED_WORDS)(lambda word: id_bloom_filter.without_decimal(_word_keys(word)))
_number_keys = functools.lru_cache(maxsize=CACHED_WORDS)(digit_sequence_bitmap.keys_of_word)
_table_for = functools.lru_cache(maxsize=CACHED_WORDS)(whole_numbers.table_for)
_inner_numbers = functools.lru_cache(maxsize=CACHED_WORDS)(whole_numbers.inside)
_address_keys = functools.lru_cache(maxsize=CACHED_WORDS)(ip_and_mac_bloom_filter.keys_of_word)


class PartIndex:
    """The index of a part, valid while its snapshot lasts. Its methods raise StoreError if the file cannot be read.

    Attributes:
        entry: what is known without reading a section.
        rows: those of the part in its file.
        topic: of its messages.
        verdicts: a scan caches its results about this part here, because planning and filtering ask the same.
    """

    def __init__(self, source: "IndexSource", entry: PartEntry, rows: range, topic: str) -> None:
        self._source = source
        self.entry = entry
        self.rows = rows
        self.topic = topic
        self.verdicts: dict[Hashable, Any] = {}
        self._sections: dict[str, Any] = {}  # the small ones that were decoded, which spares the lock of the cache
        self._has_digits: dict[str, bool] = {}  # The results of `_may_have_digits`, by word.
        self._places: dict[str, list[whole_numbers.NumberPlace] | None] = {}  # The results of `_places_of`.

    # Bounds, fields and levels

    def is_between(self, after: str, before: str) -> bool:
        """Return True if all rows lie between two exclusive ids."""
        return after < self.entry.first_id and self.entry.last_id < before

    def overlaps(self, after: str, before: str) -> bool:
        """Return True if some rows may lie between two exclusive ids."""
        return after < self.entry.last_id and self.entry.first_id < before

    def lacks(self, field: str) -> bool:
        """Return True if no message has a field."""
        others = self.entry.overflow_names
        return field not in self.entry.fields and others is not None and field not in others

    def has_everywhere(self, field: str) -> bool:
        """Return True if each message has a field."""
        return field in self.entry.fields and self.values(field).messages == self.entry.length

    def may_have_long_entries(self) -> bool:
        """Return False if it is known that no message is a part of a long entry."""
        if PART in self.entry.fields or self.entry.overflow_names is not None:
            return not self.lacks(PART)
        # The fields without a column are too many to be listed. So look for a value such as 2/3 or 2/?, normalised.
        return not self.is_proven("no long entries", lambda: not self.may_match_normalised("^0/[0?]$", OVERFLOW_COLUMN))

    def levels(self) -> Collection[str]:
        """Return the levels that its messages may have."""
        return self.entry.levels if self.has_current_levels() else LEVELS

    def has_current_levels(self) -> bool:
        """Check whether the stored log levels are known to equal those that this release would derive."""
        if self.entry.level_rules == RULES:
            return not self.may_have_long_entries()  # The levels of later parts are not stored.
        return self.is_proven("current levels", self._proves_levels)

    # Colours

    def may_have_colours(self, column: str) -> bool:
        """Return False if no value of a column has ANSI colour codes."""
        return column in self.entry.coloured_columns

    # Pruning by words and values

    def may_contain(self, column: str, word: str) -> bool:
        """Return False if the normalised texts or the filters prove that no value of `column` contains `word`."""
        return (
            self._may_be_in_ids(column, word)
            and self._may_be_in_normalised(column, word)
            and (column not in self.entry.text_columns or self._may_be_in_texts(word))
            and all(self.rows_with_number(column, digits) != [] for digits in _inner_numbers(word))
        )

    def rows_with_number(self, column: str, digits: str) -> list[range] | None:
        """Return the rows of the part in which a column may have a number with no digit next to it; None if unknown."""
        if (places := self._places_of(digits)) is None:
            return None
        return [range(place.start, place.stop) for place in places if place.column == column]

    def columns_with_number(self, columns: Iterable[str], digits: str) -> list[str]:
        """Return the `columns` that may have a number with no digit next to it."""
        if (places := self._places_of(digits)) is None:
            return list(columns)
        possible = {place.column for place in places}
        return [column for column in columns if column in possible]

    @property
    def is_full_of_numbers(self) -> bool:
        """True if the texts have so many long numbers that most row groups have each short one."""
        return stored_format.LONG_NUMBERS in self.entry.sections

    def may_equal(self, column: str, value: str) -> bool:
        """Return False if the index proves that no whole value of `column` equals `value`.

        It uses the list of the field's values if that is complete, and otherwise the filters. Callers also ask
        `may_contain`, so its tests are not repeated here.
        """
        # `listed` has all values of the field, each between two separators, so this gives the exact answer.
        if value and column.startswith(FIELD) and (listed := self.folded_values(column.removeprefix(FIELD))):
            return normalised_texts.SEPARATOR + value.encode() + normalised_texts.SEPARATOR in listed

        # For a few fields with many values, such as request ids, the filter has a hash of each whole value.
        if column in self.entry.hashed_columns:
            return self._may_have_ids(column, id_bloom_filter.keys_of_value(value))

        # The filter of numbers can still rule out a long number. Of a numeric field, it has only the first digits.
        return self._may_have_digits(value[: digit_sequence_bitmap.NUMBER_PREFIX])

    def candidates_for_word(self, columns: Iterable[str], word: str) -> list[str]:
        """Return those of the text `columns` that may contain `word`.

        This is faster than calling `may_contain` for each column, but it may rule out fewer.
        """
        # Few columns have ids, so their filters are the best test for a word with a long hexadecimal string. For other
        # words, one test of the filters of numbers and addresses may rule out all columns, which share them.
        if _word_keys(word):
            columns = [column for column in filter(self._has_ids, columns) if self._may_be_in_ids(column, word)]
            if not columns:
                return []
        elif not self._may_be_in_texts(word):
            return []

        # A column stays if its normalised texts (values with "0" for each number) contain the `core` of the word, the
        # part that normalising cannot change further. For a column without such texts, the default makes the test true.
        # Colour codes may split the word, so a coloured column stays too.
        core, by_column = _normalised_forms(word).core, self._normalised_by_column()
        if not self.entry.coloured_columns:
            return [column for column in columns if core in by_column.get(column, core)]
        return [column for column in columns if core in by_column.get(column, core) or self.may_have_colours(column)]

    def candidates_for_number(self, columns: Iterable[str], spelling: str) -> list[str]:
        """Return the columns that may have a whole value with the normalised text of a number."""
        core, by_column = _normalised_forms(spelling).core, self._normalised_by_column()
        return [column for column in columns if normalised_texts.is_among(core, by_column.get(column, core))]

    # Exact answers

    def values(self, field: str) -> Values:
        """Return the values of one of `entry.fields`."""
        return self._decoded_section(stored_format.VALUES + field, _VALUES, STRING_GROWTH)

    def few_values(self, field: str, limit: int) -> list[str]:
        """Return all distinct values of a field if there are at most `limit`.

        Return [] if there are more or it is unknown.
        """
        section = self.entry.sections.get(stored_format.VALUES + field)

        # The size of the stored list shows without reading it whether it has too many values.
        if not section or section.full_size > limit * VALUE_BYTES:
            return []
        known = self.values(field)
        return known.values if known.is_complete and len(known.values) <= limit else []

    def folded_values(self, field: str) -> bytes | None:
        """Return all distinct values of a field in lower case, joined with a SEPARATOR before and after each.

        With | for that byte, the values "API" and "db" give "|api|db|". Returns None if the index does not list them
        all. A value with colour codes appears both with and without them.
        """
        if FIELD + field in self.entry.hashed_columns:  # It has too many values to list.
            return None

        def load() -> tuple[bytes | None, int]:
            if not (known := self.values(field)).is_complete:
                return None, ENTRY_BYTES
            joined = _folded_and_joined(known.values)
            return joined, len(joined) + ENTRY_BYTES

        cache = self._cache_for(stored_format.VALUES + field)
        return cache.get((self._source.name, ("folded", field, self.rows.start)), load)

    def cube(self, fields: Collection[str]) -> tuple[list[str], Cube] | None:
        """Return (field names, cube) for the smallest cube that has all of `fields`, or None if there is none."""
        wanted = set(fields)
        for number, names in enumerate(self.entry.cubes):
            if wanted.issubset(names):
                return names, self._decoded_section(f"{stored_format.CUBE}{number}", _CUBE, OBJECT_GROWTH)
        return None

    def has_kind_section(self, name: str) -> bool:
        """Return True if the `KindIndexer` has stored a section under the rules of this release."""
        if stored_format.KINDS + name not in self.entry.sections:
            return False
        return self.entry.level_rules == RULES or (self.lacks(PART) and self.has_current_levels())

    def kind_section(self, name: str, decode: Callable[[bytes], T], growth: int) -> T:
        """Decode such a section, which grows by the factor `growth`. The result is cached."""
        return self._decoded_section(stored_format.KINDS + name, decode, growth)

    # Normalised texts

    def normalised_texts(self, column: str) -> bytes | None:
        """Return a column's distinct normalised texts, such as "retry 0", joined by SEPARATOR; None if unknown."""
        return self._normalised_by_column().get(column)

    def may_match_normalised(self, pattern: str, column: str = TEXT_COLUMN) -> bool:
        """Return False if the normalised texts of a column are known, and none of them matches an RE2 pattern."""
        joined = self.normalised_texts(column)
        return joined is None or bool(pc.match_substring_regex(normalised_texts.split(joined), pattern).true_count)

    def columns_matching_normalised(self, pattern: str, columns: Iterable[str]) -> list[str]:
        """Return those of `columns` that have a normalised text matching an RE2 pattern, or whose texts are unknown.

        The texts of all columns are searched in one call, so that the pattern is compiled only once.
        """
        # Each column has its distinct texts joined by SEPARATOR, or None if the index does not know them.
        joined = {column: self.normalised_texts(column) for column in columns}
        known = {column: texts for column, texts in joined.items() if texts is not None}
        if not known:
            return list(joined)
        all_texts = normalised_texts.split(normalised_texts.SEPARATOR.join(known.values()))
        matches = pc.match_substring_regex(all_texts, pattern)

        # `matches` has the results of one column after another. Drop each column in whose slice nothing has matched.
        without_match = set()
        start = 0
        for column, texts in known.items():
            count = texts.count(normalised_texts.SEPARATOR) + 1
            if not matches.slice(start, count).true_count:
                without_match.add(column)
            start += count
        return [column for column in joined if column not in without_match]

    def normalised_per_row(self) -> pa.Array | None:
        """Return the normalised text of each message as a dictionary array, or None if the index does not have them."""
        if self.normalised_texts(TEXT_COLUMN) is None:
            return None
        codes = self._section(stored_format.NORMALISED_CODES, pa.py_buffer)
        indices = pa.Array.from_buffers(pa.int16(), len(self.rows), [None, codes])  # None means that none is null.
        return pa.DictionaryArray.from_arrays(indices, self.distinct_normalised(), safe=False)

    def distinct_normalised(self) -> pa.Array:
        """Return the distinct normalised message texts, such as "retry 0" for "Retry 12". The index must have them.

        The indices of `normalised_per_row` and the masks of `normalised_may_contain` refer to this array.
        """
        # `derived` caches the array, and b"shapes" is only its cache key.
        return self.derived(b"shapes", lambda: normalised_texts.split(self._normalised_by_column()[TEXT_COLUMN]))

    def normalised_may_contain(self, word: str) -> pa.Array:
        """Return a mask over the part's distinct normalised texts: True where their messages may contain `word`.

        Normalising replaces numbers and ids by "0". So "retry 0" may have had the words "retry" and "12", but not
        "timeout".
        """
        # Letters from a to f at the ends of a word may be taken for part of a hexadecimal id: "7failed" is normalised
        # to "0iled". So a word has several variants, and any of them is enough.
        first, *others = map(self._normalised_containing, _normalised_forms(word).variants)
        if self.may_have_colours(TEXT_COLUMN):
            others.append(self._coloured_may_contain(TEXT_COLUMN, word))
        # Combine the masks with OR. Skipping those that are all false only saves time.
        return functools.reduce(pc.or_, (mask for mask in others if mask.true_count), first)

    def normalised_must_contain(self, word: str) -> pa.Array | None:
        """Return a mask over the part's distinct normalised texts: True where all their messages contain `word`.

        The text "retry 0" proves that for "retry". The result is None for a word with a digit, such as "12", because
        normalising replaces numbers and ids by "0".
        """
        if not _normalised_forms(word).is_literal:
            return None
        containing = self._normalised_containing(word.encode())
        # In a text with an escape character, the word may be only a part of a colour code, which proves nothing.
        if self.may_have_colours(TEXT_COLUMN):
            return pc.and_not(containing, self._normalised_containing(ESCAPE.encode()))
        return containing

    # What a scan has learnt, for later scans

    def is_proven(self, claim: str, prove: Callable[[], bool]) -> bool:
        """Return True if `prove` shows a claim from the index alone, or if a scan has confirmed it.

        The result is cached.
        """
        key = self._source.name, self.rows.start, "claim", claim
        return self._source.segments.indexes.get(key, lambda: (prove(), ENTRY_BYTES))

    def confirm(self, claim: str) -> None:
        """Note that a claim holds for all rows."""
        key = self._source.name, self.rows.start, "claim", claim
        self._source.segments.indexes.discard(key)
        self._source.segments.indexes.put(key, value=True, size=ENTRY_BYTES)

    def derived(self, key: bytes, compute: Callable[[], pa.Array]) -> pa.Array:
        """Return the array that is cached for this part under `key`, or compute and cache it.

        It goes into the cache of decoded rows, so that it evicts no index.
        """

        def load() -> tuple[pa.Array, int]:
            array = compute()
            return array, array.get_total_buffer_size() + len(key) + ARRAY_BYTES

        return self._source.segments.decoded.get((self._source.name, (key, self.rows.start)), load)

    def recall(self, question: bytes, *others: "PartIndex") -> Any:
        """Return the result that `remember` has cached for these parts under the key `question`, or None."""
        return self._source.segments.results.recall(self._result_key(question, others))

    def remember(self, question: bytes, result: object, size_bytes: int, *others: "PartIndex") -> None:
        """Keep the result for this part and some `others`, if there is room. An erasure in any of them discards it."""
        self._source.segments.results.remember(self._result_key(question, others), result, size_bytes)

    def known_matches(self, digest: bytes) -> KnownMatches:
        """Return what earlier scans have found for the search with this digest."""
        return PartMatches(self._source.segments.matches, self._source.name, self.rows).recall(digest)

    # For the rest of storage

    @property
    def has_tried_kinds(self) -> bool:
        """True if it has stored kinds under the rules of this release, or had too many."""
        return self.has_kind_section("")

    @property
    def has_tried_numbers(self) -> bool:
        """True if it has the tables of whole numbers, or had too many."""
        return whole_numbers.TABLES[0].section in self.entry.sections

    def confirm_levels(self) -> None:
        """Note that the levels of all rows were derived again, and that none has changed."""
        self.confirm("current levels")

    def confirm_no_long_entries(self) -> None:
        """Note that all rows were read, and that none is a part of a long entry."""
        self.confirm("no long entries")

    def preload(self) -> int:
        """Load the small sections that most searches need into the cache, and return the bytes that they take."""
        self._normalised_by_column()
        # The result is not needed here, but is cached. For a file with other rules for levels it is slow to compute.
        self.has_current_levels()
        size = (
            LISTED_SECTION_BYTES * len(self.entry.sections)
            + self.entry.sections[stored_format.NORMALISED_TEXTS].full_size
        )

        # Load the small cubes, filters of ids and lists of values, and add up their sizes.
        for name, section in self.entry.sections.items():
            is_cube_or_ids = name.startswith((stored_format.CUBE, stored_format.IDS, stored_format.HEX_IDS))
            is_small_list = name.startswith(stored_format.VALUES) and section.full_size <= SMALL_VALUES_BYTES
            if is_small_list or (is_cube_or_ids and section.full_size <= SMALL_SECTION_BYTES):
                self._section(name, bytes)
                size += section.full_size + ENTRY_BYTES
        return size

    # Internals

    def _result_key(self, question: bytes, others: Iterable["PartIndex"]) -> ResultKey:
        """Return the cache key for a query's result on this part and some `others`. `question` identifies the query.

        The key's range of ids spans all these parts, so that an erasure in any of them discards the result. The names
        and rows of the others are hashed into the question, so that another set of parts gets another key.
        """
        first_id, last_id = self.entry.first_id, self.entry.last_id
        for other in others:
            first_id, last_id = min(first_id, other.entry.first_id), max(last_id, other.entry.last_id)
            parts = f"{self.rows.start} {other._source.name} {other.rows.start}"
            question = hashlib.sha256(question + parts.encode()).digest()
        return ResultKey(self._source.name, first_id, last_id, question)

    def _may_be_in_normalised(self, column: str, word: str) -> bool:
        """Return False if no normalised text of a column can contain a word, with or without colour codes."""
        if (joined := self.normalised_texts(column)) is None or _normalised_forms(word).may_be_in(joined):
            return True
        return self.may_have_colours(column) and self._coloured_may_contain(column, word).true_count > 0

    def _coloured_may_contain(self, column: str, word: str) -> pa.Array:
        """Flag each normalised text of a column that has colour codes, and may contain `word` once they are removed."""

        def search() -> pa.Array:
            distinct = (
                self.distinct_normalised()
                if column == TEXT_COLUMN
                else normalised_texts.split(self._normalised_by_column()[column])
            )

            # Texts without an escape character become null, so that the regex skips them, and count as false.
            coloured = pc.if_else(pc.match_substring(distinct, ESCAPE), distinct, None)
            return pc.match_substring_regex(coloured, normalised_texts.among_colours(word)).fill_null(fill_value=False)

        cache_key = b"among colours " + msgspec.msgpack.encode((column, word))
        return self.derived(cache_key, search)

    def _may_be_in_ids(self, column: str, word: str) -> bool:
        """Return False if the column's filter of ids, or the length of its longest value, rules a word out.

        That filter has the hexadecimal strings of the column, cut into pieces of 8 digits (`GRAM`) from their start. A
        word without such a string has no keys, and passes.
        """
        # If the texts' long numbers have a filter of their own, their other ids are in the section HEX_IDS.
        if column == TEXT_COLUMN and stored_format.HEX_IDS in self.entry.sections:
            keys = _hex_keys(word)
            return not keys or id_bloom_filter.may_have(self._section(stored_format.HEX_IDS, bytes), keys)

        # Only some columns record their longest value. That limits how far into a value the word can begin, and so
        # where the cuts can lie in it. Fewer possibilities mean fewer false positives.
        if (longest := self.entry.longest_values.get(column)) is None:
            return self._may_have_ids(column, _word_keys(word))
        most_bytes_before = longest - len(word.encode())  # At most so many bytes precede the word in a value.
        if most_bytes_before < 0:
            return False
        return self._may_have_ids(column, _word_keys(word, min(most_bytes_before, id_bloom_filter.GRAM - 1)))

    def _may_have_ids(self, column: str, keys: list[id_bloom_filter.Alternatives]) -> bool:
        """Return False if the column's filter of ids rules out these keys; True if there is no filter or no key."""
        return not keys or (bits := self._ids(column)) is None or id_bloom_filter.may_have(bits, keys)

    def _may_be_in_texts(self, word: str) -> bool:
        """Return False if no text column has the addresses and the long numbers in a word."""
        keys = _address_keys(word)
        if keys and not ip_and_mac_bloom_filter.may_have(self._section(stored_format.ADDRESSES, bytes), keys):
            return False
        return self._may_have_digits(word)

    def _may_have_digits(self, word: str) -> bool:
        """Return False if the filter of numbers rules out the digits in a word."""
        if word not in self._has_digits:
            # The filter has every sequence of six digits in the part, or of seven if the part is full of numbers. A
            # word without so many consecutive digits has no keys, and passes.
            if stored_format.LONG_NUMBERS in self.entry.sections:
                section, keys = stored_format.LONG_NUMBERS, _number_keys(word, digit_sequence_bitmap.LONG_DIGITS)
            else:
                section, keys = stored_format.NUMBERS, _number_keys(word)
            self._has_digits[word] = not keys or digit_sequence_bitmap.may_have(self._section(section, bytes), keys)
        return self._has_digits[word]

    def _places_of(self, digits: str) -> list[whole_numbers.NumberPlace] | None:
        """Return the places that may have a whole number, or None if the index does not list it."""
        if digits not in self._places:
            places = None
            lengths = _table_for(digits)
            if lengths and lengths.section in self.entry.sections and (table := self._section(lengths.section, bytes)):
                places = whole_numbers.places_of(table, lengths, digits)
            self._places[digits] = places
        return self._places[digits]

    def _normalised_by_column(self) -> dict[str, bytes]:
        """Return the joined normalised texts of each column whose normalised texts are known."""
        return self._section(stored_format.NORMALISED_TEXTS, _NORMALISED_TEXTS)

    def _normalised_containing(self, word: bytes) -> pa.Array:
        """Return a mask over the part's distinct normalised texts: True where the text itself contains `word`."""
        distinct = self.distinct_normalised()
        # One search in the joined bytes of all texts is enough if none of them has the word.
        if word not in self._normalised_by_column()[TEXT_COLUMN]:
            return constant(len(distinct), value=False)
        cache_key = b"containing " + word
        return self.derived(cache_key, lambda: pc.match_substring(distinct, word))

    def _has_ids(self, column: str) -> bool:
        """Return False if a text column has no long hexadecimal string, and so needs no filter of ids."""
        sections = self.entry.sections
        return stored_format.IDS + column in sections or (column == TEXT_COLUMN and stored_format.HEX_IDS in sections)

    def _ids(self, column: str) -> bytes | None:
        """Return the filter of the ids in a column, or None if they are unknown."""
        if stored_format.IDS + column in self.entry.sections:
            return self._section(stored_format.IDS + column, bytes)
        return b"" if column in self.entry.text_columns or column in self.entry.hashed_columns else None

    def _proves_levels(self) -> bool:
        """Return True if the index alone shows that the stored levels equal those that the present rules would derive.

        The file was written under another version of the rules. False means only that the index cannot prove it.
        """
        changed_texts = CHANGES_SINCE.get(self.entry.level_rules)
        if changed_texts is None or not self.lacks(PART) or self.may_match_normalised(changed_texts):
            return False

        # Earlier rules did not know the rare names of levels, so no field may have one.
        without_column = self.entry.overflow_names
        if without_column is None or any(map(may_state, without_column)):
            return False
        level_values = map(self.values, filter(may_state, self.entry.fields))
        return all(known.is_complete and not any(map(is_rare_name, known.values)) for known in level_values)

    def _decoded_section(self, name: str, decode: Callable[[bytes], T], growth: int) -> T:
        """Read, decode and cache a section whose decoded form takes about `growth` times its stored size.

        Small sections are kept in this object. Others go into the cache of decoded rows, so that they evict no index.
        """
        if name in self._sections:
            return cast("T", self._sections[name])
        size = self.entry.sections[name].full_size
        if size <= SMALL_VALUES_BYTES:  # Decoding it is as fast as a look-up in that cache.
            decoded = self._sections[name] = decode(self._section(name, bytes))
            return decoded

        def load() -> tuple[T, int]:
            # Do not cache the raw bytes of a large section, which would only take room beside its decoded form.
            data = self._read_section(name) if size > BULKY_BYTES else self._section(name, bytes)
            return decode(data), growth * len(data) + ENTRY_BYTES

        return self._source.segments.decoded.get((self._source.name, ("expanded", name, self.rows.start)), load)

    def _section(self, name: str, decode: Callable[[Any], T]) -> T:
        """Return a section of the index, from a cache or from the file. `decode` must not make it much larger."""

        def load() -> tuple[T, int]:
            return decode(self._read_section(name)), self.entry.sections[name].full_size + ENTRY_BYTES

        return self._cache_for(name).get((self._source.name, name, self.rows.start), load)

    def _read_section(self, name: str) -> bytes:
        """Read, verify and decompress a section."""
        segments, file, read_at, directory_start = self._source
        section = self.entry.sections[name]
        start = directory_start - section.offset  # Offsets count backwards from the directory of the index.
        data = read_at(start, start + section.size) if section.size else b""
        if zlib.crc32(data) != section.crc:
            raise segments.report(file, "the checksum of its index is wrong")
        if section.size < section.full_size:  # A section is stored compressed only if that makes it smaller.
            data = _ZSTD.decompress(data, section.full_size, asbytes=True)
        return data

    def _cache_for(self, section: str) -> Cache:
        """Choose the cache for a section. Large ones go with decoded rows, so they evict no frequently used index."""
        is_bulky = section != stored_format.NORMALISED_TEXTS and self.entry.sections[section].full_size > BULKY_BYTES
        return self._source.segments.decoded if is_bulky else self._source.segments.indexes


class PartTests(NamedTuple):
    """What a scan can tell from the index of a part.

    Attributes:
        may_match: False if it can skip the part.
        is_summarised: True if it needs no rows for a batch that is the whole part.
        cost: of these tests, in look-ups of one word. A regular expression takes no longer than its words.
        is_quick: True if any of its rows take little work, as long as none is hidden. A portion then does not cut it.
    """

    may_match: Callable[[PartIndex], bool] = lambda _part: True
    is_summarised: Callable[[PartIndex], bool] = lambda _part: False
    cost: int = 1
    is_quick: Callable[[PartIndex], bool] = lambda _part: False


class IndexSource(NamedTuple):
    """The file from which a PartIndex reads its sections. Only storage makes one."""

    segments: Segments
    name: str
    read_at: ReadAt
    directory_start: int


def _folded_and_joined(values: list[str]) -> bytes:
    """Fold the values and join them, with a separator before and after each. Coloured ones also appear uncoloured."""
    text = "".join(values)
    # ASCII values can all be joined and lowered in one call. The separator is the byte 0xFF, which only Latin-1
    # converts to a character and back unchanged.
    if text.isascii() and ESCAPE not in text:
        return normalised_texts.SEPARATOR.decode("latin-1").join(["", *values, ""]).encode("latin-1").lower()
    plain = (without_colours(value) for value in values if ESCAPE in value)
    return normalised_texts.SEPARATOR.join([b"", *(folded(value).encode() for value in (*values, *plain)), b""])
