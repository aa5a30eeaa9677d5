"""Builds the two filters of a search index that all columns of a part share: that of numbers, and that of addresses."""

import pyarrow as pa
import pyarrow.compute as pc

from nodes.storage.segments.index import digit_sequence_bitmap, id_bloom_filter, ip_and_mac_bloom_filter, stored_format
from nodes.storage.segments.index.character_class_masks import ByteMasks

# Limit on both filters together: bytes for each row, and for a part with very few rows.
ROW_BYTES, LEAST_BYTES = 1.4, 200
ADDRESS_SHARE = 2 / 3  # of that limit may go to addresses
BITS_PER_DECIMAL_GRAM = 4  # are added to it for each gram that the filter of long numbers takes over
# Limits on what is collected before it is added to a filter, which costs much for each call, and little for each key.
EXCERPT_BYTES, NUMBER_KEYS = 1_000_000, 2_000_000


class SharedFilters:
    """Collects the numbers and network addresses in a part of `rows` messages, and then builds their filters."""

    def __init__(self, rows: int) -> None:
        self._most_bytes = max(LEAST_BYTES, int(ROW_BYTES * rows))
        self._address_bytes = int(ADDRESS_SHARE * self._most_bytes)
        self._address_keys = id_bloom_filter.NO_KEYS
        self._excerpts: list[bytes] = []  # whose keys are not in `_address_keys` yet
        self._number_bits = 0
        self._number_keys: list[pa.Array] = []  # that are not in `_number_bits` yet

    def add_texts(self, masks: ByteMasks) -> None:
        """Collect the numbers and addresses in some texts.

        Addresses are skipped once they are too many for a filter.
        """
        self._add_number_keys(masks)
        if not ip_and_mac_bloom_filter.are_too_many(self._address_keys, self._address_bytes):
            self._excerpts.append(ip_and_mac_bloom_filter.excerpt_of(masks))
        if sum(map(len, self._excerpts)) > EXCERPT_BYTES:
            self._add_excerpts()

    def add_numbers(self, values: pa.Array) -> None:
        """Add the values of a field that has only numbers and booleans."""
        if pc.max(pc.binary_length(values)).as_py() >= digit_sequence_bitmap.DIGITS:
            self._add_number_keys(ByteMasks(pc.utf8_slice_codeunits(values, 0, digit_sequence_bitmap.NUMBER_PREFIX)))

    def is_full_of_numbers(self, decimal_grams: int) -> bool:
        """Check whether the texts have so many long numbers that the filter of seven digits should be used.

        `decimal_grams` is the number of distinct all-digit keys that the filter of ids would otherwise have to hold.
        """
        has_all_keys = not self._number_bits  # that filter is built from keys, not from their bitmap
        return has_all_keys and decimal_grams * id_bloom_filter.BITS_PER_KEY >= 8 * self._most_bytes

    def sections(self, decimal_grams: int = 0) -> dict[str, bytes]:
        """Build the filters of addresses and of numbers within their shared size limit, by section name.

        Normally the second has the sequences of six digits. For texts that are full of long numbers, the caller passes
        `decimal_grams`, the number of all-digit keys that it has left out of the filter of ids. A filter of seven
        digits then replaces that of six, and gets extra space for those keys.
        """
        self._add_excerpts()
        addresses = ip_and_mac_bloom_filter.build(self._address_keys, self._address_bytes)
        size = self._most_bytes - len(addresses)
        if not decimal_grams:
            bits = self._number_bits | digit_sequence_bitmap.full_bitmap(self._number_keys)
            return {stored_format.ADDRESSES: addresses, stored_format.NUMBERS: digit_sequence_bitmap.build(bits, size)}
        size += decimal_grams * BITS_PER_DECIMAL_GRAM // 8
        long_numbers = digit_sequence_bitmap.of_long_numbers(self._number_keys, size)
        return {stored_format.ADDRESSES: addresses, stored_format.LONG_NUMBERS: long_numbers}

    def _add_number_keys(self, masks: ByteMasks) -> None:
        self._number_keys.append(digit_sequence_bitmap.keys_in(masks))
        if sum(map(len, self._number_keys)) > NUMBER_KEYS:
            self._number_bits |= digit_sequence_bitmap.full_bitmap(self._number_keys)
            self._number_keys = []

    def _add_excerpts(self) -> None:
        if any(self._excerpts):
            keys = ip_and_mac_bloom_filter.keys_in(b" ".join(self._excerpts))
            self._address_keys = pa.concat_arrays([self._address_keys, keys]).unique()
        self._excerpts = []
