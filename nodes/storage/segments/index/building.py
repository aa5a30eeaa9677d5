"""Builds the search index of a part, which is up to 65,536 messages of a file, while the file is being written.

A *normalised text* is a value in folded (lower-case) form with "0" for each number and hexadecimal id, so "Retry 12"
becomes "retry 0". The *filters* are compact sets of those ids and numbers, and a *gram* is a piece of 8 digits by which
a filter knows an id. A *cube* counts messages by time, level and fields.
"""

import itertools
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import strings
from common.query.arrow.columns import spelled_numbers
from common.query.grouping.group_by_dimensions import VALUE_CHARACTERS
from common.query.levels.log_level_rule_versions import RULES
from common.query.protocol.partial_count_encoding import SENT_VALUES
from common.query.values import number_and_unit_parsing
from nodes.storage.segments.index import id_bloom_filter, normalised_texts, precomputed_count_cubes, stored_format
from nodes.storage.segments.index.character_class_masks import ByteMasks
from nodes.storage.segments.index.message_kind_counts_hook import NewPart
from nodes.storage.segments.index.number_and_address_builder import SharedFilters
from nodes.storage.segments.index.stored_format import OVERFLOW_COLUMN, TEXT_COLUMN, BuiltPart, PartEntry, Values
from nodes.storage.segments.index.whole_numbers import NumberPlace, TableBuilder
from nodes.storage.segments.parquet.columns import FIELD, KIND
from nodes.storage.value_types import KindIndexer

# The normalised texts of random text would be as large as the text, so the index has none for such a column.
FEW_NORMALISED_BYTES = 16_000  # Normalised texts of up to this size are kept, however small their column is.
NORMALISED_SHARE = 1 / 6  # Larger ones may take at most this share of the bytes of their column.
MAX_NORMALISED_TEXTS = 2**15  # Their codes have 16 bits.
DISTINCT_SHARE = (
    0.8  # A column is random text if more than this share of its first slice has distinct normalised texts.
)
JUDGED_VALUES = 1_000  # A first slice with fewer values is too short to tell that.
HASHED_FIELDS = 4  # limit on the fields whose whole values are hashed, which takes 2 bytes for each
SINGLE_VALUES = 100  # limit on the values that occur once, in a field with more than SENT_VALUES
OVERFLOW_NAMES = 64
WHOLE_NUMBER_SHARE = 0.033  # The tables of whole numbers may make a part larger by this share,
WHOLE_NUMBER_BYTES = 1_000  # or by this size if that is more.
SLICE_BYTES = 1_000_000  # of strings that are processed at once, because some steps hold the interpreter lock

_ENCODED = pa.dictionary(pa.int32(), pa.string())


def input_of(group: pa.RecordBatch, repetitive: Container[str]) -> pa.RecordBatch:
    """Select the columns of a row group that `build` needs.

    The `repetitive` ones are dictionary-encoded to save memory.
    """
    columns = {name: group[name] for name in ("id", "time", "layout", TEXT_COLUMN, OVERFLOW_COLUMN)}
    for name in group.schema.names:
        if name == "level" or name.startswith(FIELD):
            columns[name] = group[name].dictionary_encode() if name in repetitive else group[name]

    # Only a merge has this column: the kinds (classes of messages) that the indexes of its input files had stored.
    if KIND in group.schema.names:
        columns[KIND] = group[KIND]
    return pa.record_batch(columns)


def build(
    groups: Sequence[pa.RecordBatch],
    names: Sequence[str],
    stored_bytes: int,
    rest: Callable[[], None],
    kinds: KindIndexer | None = None,
) -> BuiltPart:
    """Return the search index for one part of a file, given its row groups with the columns of `input_of`, in id order.

    The index consists of named sections: the frequent values of each field; the *normalised texts* ("Retry 12" as
    "retry 0"); *filters*, which can prove that an id or a number is absent; and *cubes*, which count the messages by
    time, level and fields.

    Args:
        groups: their fields and levels are strings, or dictionary arrays, which may have unused entries.
        names: the fields that have a column. All other fields are together in OVERFLOW_COLUMN.
        stored_bytes: the size of the row groups in the file.
        rest: is called between steps, so that the caller can pause this background work.
        kinds: adds sections with the kind (class) of each message; None if the file gets none.
    """
    # Encode the fields, and store the most frequent values of each.
    table = pa.Table.from_batches(groups)
    fields = {}
    for name in names:
        if table[FIELD + name].null_count < len(table):  # A column of the file may be empty in this part.
            fields[name] = _encoded(table[FIELD + name])
            rest()
    overflow_names, overflow_values, _ = pc.list_flatten(table[OVERFLOW_COLUMN]).combine_chunks().flatten()
    overflow_names = overflow_names.unique()
    sections = {stored_format.VALUES + name: msgspec.msgpack.encode(_values(column)) for name, column in fields.items()}

    # Collect the values that a search for a word looks at. Of a field, only the distinct ones are needed.
    # `text_columns` are the columns that have strings, as opposed to only numbers and booleans.
    columns = {TEXT_COLUMN: table[TEXT_COLUMN].chunks}
    for name, column in fields.items():
        columns[FIELD + name] = [column.dictionary]
    text_columns = {TEXT_COLUMN} | _columns_with_strings(table, names)
    if len(overflow_values):
        columns[OVERFLOW_COLUMN] = [overflow_values.unique()]
        text_columns.add(OVERFLOW_COLUMN)

    # Index the words of each column. The few `hashed_columns`, such as request ids, have too many values to list, so
    # their filters also get a hash of each whole value. All columns share the filters of numbers and addresses.
    hashed_columns = _columns_to_hash(fields)
    shared = SharedFilters(len(table))
    numbers = TableBuilder()
    words = dict[str, _Words]()
    for name, chunks in columns.items():
        # The chunks of the texts are their row groups. Any other column has one chunk, with its distinct values.
        lengths = map(len, chunks) if name == TEXT_COLUMN else [len(table)]
        places = [NumberPlace(name, *rows) for rows in itertools.pairwise(itertools.accumulate(lengths, initial=0))]
        if name in text_columns or name in hashed_columns:
            filters = shared if name in text_columns else None
            words[name] = _index_words(chunks, places, numbers, filters, rest, is_hashed=name in hashed_columns)
        else:  # The field has only numbers and booleans.
            (distinct_values,) = chunks
            shared.add_numbers(distinct_values)
            numbers.add(ByteMasks(distinct_values), *places)
    sections |= _normalised_sections(words)
    sections |= _filter_sections(words, shared)

    # The cubes, and the stored kinds.
    levels = _encoded(table["level"])
    times = table["time"].combine_chunks().view(pa.int64())
    cube_fields = []
    for number, (field_names, cube) in enumerate(
        precomputed_count_cubes.build(table["id"], times, levels, fields, rest)
    ):
        sections[f"{stored_format.CUBE}{number}"] = msgspec.msgpack.encode(cube)
        cube_fields.append(field_names)
    if kinds:
        sections |= NewPart(table, fields, levels, words[TEXT_COLUMN].all_normalised).kind_sections(kinds, rest)

    # The entry has what a query may know about the part without reading a section.
    string_fields = sorted(text_columns.intersection(columns) - {TEXT_COLUMN})
    entry = PartEntry(
        length=len(table),
        first_id=table["id"][0].as_py(),
        last_id=table["id"][-1].as_py(),
        levels=levels.dictionary.to_pylist(),
        fields=list(fields),
        overflow_names=overflow_names.to_pylist() if len(overflow_names) <= OVERFLOW_NAMES else None,
        text_columns=sorted(text_columns),
        hashed_columns=hashed_columns,
        cubes=cube_fields,
        sections={},  # `pack` places them
        level_rules=RULES,
        array_columns=[name for name in string_fields if _has_arrays(columns[name])],
        coloured_columns=sorted(name for name in words if words[name].has_colours),
        longest_values={name: words[name].longest for name in hashed_columns},
        number_bounds=_number_bounds(fields),
    )
    entry, packed = stored_format.pack(entry, sections)

    # The tables of whole numbers come last, because their room depends on the size of everything else.
    rest()
    most_bytes = max(WHOLE_NUMBER_BYTES, int(WHOLE_NUMBER_SHARE * (stored_bytes + len(packed))))
    return stored_format.pack(entry, numbers.sections(most_bytes), packed)


def _columns_with_strings(table: pa.Table, names: Sequence[str]) -> set[str]:
    """Return the columns of the fields in which at least one value is a JSON string."""
    # The layout of a message has a byte for each of its fields: twice the column's number, plus 1 for a string.
    layout_bytes = set(b"".join(table["layout"].unique().to_pylist()))
    return {FIELD + name for number, name in enumerate(names) if 2 * number + 1 in layout_bytes}


def _number_bounds(fields: Mapping[str, pa.Array]) -> dict[str, tuple[float, float]]:
    """Return (lowest, highest) by column name, for each field in which every value is a number."""
    bounds = {}
    for name, column in fields.items():
        if (
            number_and_unit_parsing.number(column.dictionary[0].as_py()) is None
        ):  # This spares reading the texts of most fields.
            continue
        numbers = spelled_numbers(column.dictionary)
        if not numbers.null_count:
            lowest, highest = pc.min_max(numbers).as_py().values()
            bounds[FIELD + name] = lowest, highest
    return bounds


def _columns_to_hash(fields: Mapping[str, pa.Array]) -> list[str]:
    """Return the columns whose whole values go into their filter: fields with too many values for the index to list."""
    many_valued = [name for name, column in fields.items() if len(column.dictionary) > SENT_VALUES]
    ids_first = sorted(many_valued, key=lambda name: not name.lower().endswith("id"))  # Ids are looked up most often.
    return [FIELD + name for name in ids_first[:HASHED_FIELDS]]


class _Words(NamedTuple):
    """What the index knows about the words of one column.

    Attributes:
        normalised: the normalised form of each value, as a dictionary array; None if they are too diverse.
        all_normalised: the same, also if they are too large to store; None for random text.
        keys: the keys of its `id_bloom_filter`; None if they are too many.
        bits_per_key: the space that each key gets in that filter.
        longest: the bytes of its longest folded value if it is hashed, else 0.
    """

    normalised: pa.Array | None
    all_normalised: pa.Array | None
    keys: pa.Array | None
    bits_per_key: int
    longest: int
    has_colours: bool


def _encoded(column: pa.ChunkedArray) -> pa.Array:
    """Return a column as one dictionary array.

    Unused entries are dropped, because they may belong to erased messages.
    """
    if not pa.types.is_dictionary(column.type):
        return column.combine_chunks().dictionary_encode()
    chunks = (column if column.type == _ENCODED else column.cast(_ENCODED)).chunks
    # Joining chunks hashes their dictionaries, which may be far longer than they are.
    chunks = [_without_unused(chunk) if len(chunk.dictionary) > len(chunk) else chunk for chunk in chunks]
    return _without_unused(pa.concat_arrays(chunks) if len(chunks) > 1 else chunks[0])


def _without_unused(column: pa.Array) -> pa.Array:
    """Return a dictionary array without the entries of its dictionary that no row refers to."""
    if not len(column.dictionary):
        return column
    # This has a row number for each entry of the dictionary, or null for an unused one.
    last_rows = pc.inverse_permutation(column.indices, max_index=len(column.dictionary) - 1, output_type=pa.int32())
    if not last_rows.null_count:
        return column
    used = column.indices.dictionary_encode()
    return pa.DictionaryArray.from_arrays(used.indices, column.dictionary.take(used.dictionary), safe=False)


def _index_words(
    chunks: Sequence[pa.Array],
    places: Sequence[NumberPlace],
    numbers: TableBuilder,
    shared: SharedFilters | None,
    rest: Callable[[], None],
    *,
    is_hashed: bool,
) -> _Words:
    """Collect what the index needs to know about the words in a column without nulls.

    That is two things. The *normalised texts* are the values in lower case with "0" for each number and id. The keys of
    the column's filter cover the ids that this removes: each is a *gram*, a piece of 8 digits. Either is given up if it
    would become too large.

    Args:
        chunks: the values of the column.
        places: the rows that each chunk stands for.
        numbers: the whole numbers of the column are added to it.
        shared: if it is given, the long numbers and addresses of the column are added to it.
        rest: is called after each slice of the column, so that the caller can pause.
        is_hashed: the keys also include a hash of each whole value.
    """
    grams: list[pa.Array] = []
    hashes: list[pa.Array] = []
    blanked: list[pa.Array] = []  # The slices with their digits masked: the first step towards normalised texts.
    normalises_well = has_filter = True
    has_colours = False
    longest = 0
    slices = ((values, place) for chunk, place in zip(chunks, places, strict=True) for values in _slices([chunk]))
    for values, place in slices:
        searched = strings.folded(values)
        masks = ByteMasks(searched)

        if normalises_well:
            blanked.append(normalised_texts.blanked(masks))
            if len(blanked) == 1:  # The first slice decides whether the column is random text.
                normalises_well = _normalises_well(blanked[0])
        if strings.has_colours(values):
            # A value may match with or without its colour codes, so the filters get both forms.
            has_colours = True
            searched = pa.concat_arrays([searched, strings.folded(strings.without_colours(values))])
            masks = ByteMasks(searched)
        numbers.add(masks, place)
        if shared:
            shared.add_texts(masks)
        if is_hashed:
            longest = max(longest, pc.max(pc.binary_length(searched)).as_py())

        # Collect the keys for the filter of ids, and give that filter up if they become too many.
        if has_filter:
            grams.append(id_bloom_filter.grams_in(masks))
            hashes.append(id_bloom_filter.hashes_in(searched) if is_hashed else id_bloom_filter.NO_KEYS)
            has_filter = sum(map(len, grams + hashes)) <= id_bloom_filter.MOST_KEYS
        rest()

    # The normalised texts are stored in the index only if the distinct ones are small.
    all_normalised = normalised_texts.of_blanked(pa.concat_arrays(blanked)) if normalises_well else None
    are_small = all_normalised is not None and _are_small(all_normalised.dictionary, chunks)
    stored_normalised = all_normalised if are_small else None
    if not has_filter:
        return _Words(
            stored_normalised, all_normalised, keys=None, bits_per_key=0, longest=longest, has_colours=has_colours
        )

    keys = pa.concat_arrays(grams + hashes)
    value_count = sum(map(len, chunks))
    gram_count = sum(map(len, grams))
    if id_bloom_filter.has_whole_ids(value_count, longest, gram_count):
        # Each value is one id, such as a UUID. Those share few grams, so removing duplicates is not worth its time.
        return _Words(
            stored_normalised, all_normalised, keys, id_bloom_filter.WHOLE_ID_BITS_PER_KEY, longest, has_colours
        )
    return _Words(stored_normalised, all_normalised, keys.unique(), id_bloom_filter.BITS_PER_KEY, longest, has_colours)


def _filter_sections(words: Mapping[str, _Words], shared: SharedFilters) -> dict[str, bytes]:
    """Build the filters of ids, numbers and addresses, and return their bytes by section name.

    Each column in `words` gets its own filter of ids. The filters of numbers and addresses are `shared` by all columns.
    """
    keys = {name: column.keys for name, column in words.items()}
    text_keys = keys[TEXT_COLUMN]
    if text_keys is not None and shared.is_full_of_numbers(
        (is_decimal := id_bloom_filter.is_decimal(text_keys)).true_count
    ):
        # The texts have so many long decimal numbers that these get a filter of their own among the shared ones. Only
        # the keys with hexadecimal letters remain, and go into the section HEX_IDS.
        sections = shared.sections(is_decimal.true_count)
        sections[stored_format.HEX_IDS] = id_bloom_filter.build(text_keys.filter(pc.invert(is_decimal)))
        del keys[TEXT_COLUMN]
    else:
        sections = shared.sections()

    # None means that a column has no usable filter, so it gets one that matches everything. One without keys gets none.
    for name, column_keys in keys.items():
        if column_keys is None:
            sections[stored_format.IDS + name] = id_bloom_filter.EVERYTHING
        elif len(column_keys):
            sections[stored_format.IDS + name] = id_bloom_filter.build(column_keys, words[name].bits_per_key)
    return sections


def _normalised_sections(words_by_column: Mapping[str, _Words]) -> dict[str, bytes]:
    """Serialise the normalised texts, which are values in lower case with "0" for each number, as two sections.

    One lists the distinct ones of each column. The other has a 16-bit index into that list for each message's text. A
    column whose values are too diverse has no normalised texts, and is left out.
    """
    sections = {}
    if (normalised_per_row := words_by_column[TEXT_COLUMN].normalised) is not None:
        # The indices fit, because a column has at most MAX_NORMALISED_TEXTS distinct normalised texts.
        _validity, codes = normalised_per_row.indices.cast(pa.int16()).buffers()
        sections[stored_format.NORMALISED_CODES] = codes.to_pybytes()
    # The second section maps the name of each column to its distinct normalised texts, joined into one value.
    known = {name: column.normalised for name, column in words_by_column.items() if column.normalised is not None}
    joined = {name: normalised_texts.joined(encoded.dictionary) for name, encoded in known.items()}
    return sections | {stored_format.NORMALISED_TEXTS: msgspec.msgpack.encode(joined)}


def _are_small(distinct_normalised: pa.Array, chunks: Sequence[pa.Array]) -> bool:
    """Check whether a column's normalised texts are small enough, compared with its values, to be stored."""
    size = distinct_normalised.nbytes
    if size <= FEW_NORMALISED_BYTES:
        return True
    if len(distinct_normalised) > MAX_NORMALISED_TEXTS or size > NORMALISED_SHARE * sum(
        chunk.nbytes for chunk in chunks
    ):
        return False
    # That share is of uncompressed sizes. A little random text among much repeated text passes it, but dominates the
    # compressed file, which a second copy would nearly double. So the normalised texts must either compress well, or
    # take at most half of what the compressed column does.
    stored = _compressed_bytes([distinct_normalised])
    return bool(stored <= size / 2 or stored <= _compressed_bytes(_folded(chunks)) / 2)


def _compressed_bytes(arrays: Iterable[pa.Array]) -> int:
    return sum(len(pa.compress(normalised_texts.joined(values.drop_null()), "zstd")) for values in arrays)


def _folded(chunks: Sequence[pa.Array]) -> Iterator[pa.Array]:
    return map(strings.folded, _slices(chunks))


def _slices(chunks: Sequence[pa.Array]) -> Iterator[pa.Array]:
    return (values for chunk in chunks for values in strings.slices(chunk, SLICE_BYTES))


def _has_arrays(chunks: Sequence[pa.Array]) -> bool:
    return any(pc.starts_with(values, "[").true_count for values in chunks)


def _normalises_well(blanked: pa.Array) -> bool:
    """Judge from a sample of a column whether its normalised texts repeat enough to be worth storing in the index.

    Log lines such as "retry 12" and "retry 345" all become "retry 0", but random text stays distinct. `blanked` is the
    sample halfway through normalising, as a dictionary array: numbers are blanked out, but still differ in length.
    """
    # A small sample gets the benefit of the doubt. Finishing the normalisation can only make more texts equal, so it is
    # skipped if few are distinct already.
    max_distinct = DISTINCT_SHARE * len(blanked)
    if len(blanked) < JUDGED_VALUES or len(blanked.dictionary) <= max_distinct:
        return True
    return bool(len(normalised_texts.of_blanked(blanked).dictionary) <= max_distinct)


def _values(column: pa.Array) -> Values:
    """Return the most frequent values of a field with their counts, given its column as a dictionary array.

    At most SENT_VALUES are listed, and `has_more` says that there are others. Values are cut to VALUE_CHARACTERS. Only
    if nothing was cut or left out is the list complete, so that a query can rely on it.
    """
    is_short = pc.max(pc.binary_length(column.dictionary)).as_py() <= VALUE_CHARACTERS
    if not is_short:
        truncated = pc.utf8_slice_codeunits(column.dictionary, 0, VALUE_CHARACTERS)
        column = truncated.dictionary_encode().take(column.indices)
    messages = len(column) - column.null_count
    has_more = len(column.dictionary) > SENT_VALUES
    if len(column.dictionary) == 1:  # All messages have the same value.
        values = column.dictionary
        counts = [messages]
    elif len(column.dictionary) == messages:  # Each value occurs once, so there is nothing to count.
        values = column.dictionary[:SINGLE_VALUES] if has_more else column.dictionary
        counts = [1] * len(values)
    else:
        frequent = pc.mode(column.indices, SENT_VALUES)  # The most frequent value comes first.
        counts = frequent.field("count").to_pylist()
        if has_more:
            # The list is incomplete anyway, so it keeps only a sample of the values that occur once.
            repeated = len(counts) - counts.count(1)
            counts = counts[: repeated + SINGLE_VALUES]
        values = column.dictionary.take(frequent.field("mode")[: len(counts)])
    return Values(
        messages=messages,
        values=values.to_pylist(),
        counts=counts,
        has_more=has_more,
        is_complete=is_short and not has_more,
    )
