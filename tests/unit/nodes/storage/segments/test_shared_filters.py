"""The filters of numbers and addresses in an index rule out absent words, and never present ones."""

import pyarrow as pa
import pytest

from nodes.storage.segments.index import (
    digit_sequence_bitmap,
    ip_and_mac_bloom_filter,
    number_and_address_builder,
    stored_format,
)
from nodes.storage.segments.index.character_class_masks import ByteMasks
from nodes.storage.segments.index.number_and_address_builder import SharedFilters


def filters_of(*texts, rows=1_000):
    filters = SharedFilters(rows)
    for text in texts:
        filters.add_texts(ByteMasks(pa.array([text])))
    return filters


def may_have_address(sections, word):
    return ip_and_mac_bloom_filter.may_have(
        sections[stored_format.ADDRESSES], ip_and_mac_bloom_filter.keys_of_word(word)
    )


def may_have_number(sections, word):
    return digit_sequence_bitmap.may_have(sections[stored_format.NUMBERS], digit_sequence_bitmap.keys_of_word(word))


@pytest.mark.parametrize("is_large_part", [False, True])
def test_the_filters_have_the_words_of_all_texts_and_no_others(monkeypatch, is_large_part):
    """A large part adds its keys to the filters in several steps."""
    if is_large_part:
        monkeypatch.setattr(number_and_address_builder, "EXCERPT_BYTES", 0)
        monkeypatch.setattr(number_and_address_builder, "NUMBER_KEYS", 0)
    sections = filters_of("from 110.1.2.34 order 12345678", "card aa:bb:cc:dd:ee:ff order 987654").sections()

    for word in ("110.1.2.34", "10.1.2.3", "bb:cc:dd:ee"):
        assert may_have_address(sections, word), word
    for word in ("110.1.2.35", "aa:bb:cc:de"):
        assert not may_have_address(sections, word), word
    for word in ("12345678", "234567", "987654"):
        assert may_have_number(sections, word), word
    for word in ("12345679", "987655"):
        assert not may_have_number(sections, word), word


def test_a_field_of_numbers_is_in_the_filter_from_six_digits_on():
    filters = filters_of()
    filters.add_numbers(pa.array(["1", "123456"]))
    assert may_have_number(filters.sections(), "123456")


def test_a_part_with_too_many_addresses_rules_out_none():
    texts = [" ".join(f"10.{block}.{number}.1" for number in range(250)) for block in range(4)]
    assert may_have_address(filters_of(*texts, rows=1).sections(), "192.168.7.7")


def test_the_filter_of_long_numbers_tells_numbers_apart_whose_six_digits_all_occur():
    sections = filters_of("block 1234560 and 9234567").sections(decimal_grams=1_000)

    def may_have_long_number(word):
        keys = digit_sequence_bitmap.keys_of_word(word, digit_sequence_bitmap.LONG_DIGITS)
        return digit_sequence_bitmap.may_have(sections[stored_format.LONG_NUMBERS], keys)

    assert may_have_long_number("1234560")
    assert not may_have_long_number("1234567")
