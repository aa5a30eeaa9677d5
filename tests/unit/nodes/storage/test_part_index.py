"""Tests of nodes.storage.search_index_exports: a part is ruled out only if none of its messages can match."""

from collections import Counter
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pyarrow as pa
import pytest

from common import ids
from common.errors import StoreError
from common.protocol.log_message import canonical
from nodes.storage.search_index_exports import FIELD, TEXT_COLUMN, PartIndex
from nodes.storage.segments.file_state_across_threads import Segments
from nodes.storage.segments.index import building, id_bloom_filter, loading, precomputed_count_cubes, stored_format
from nodes.storage.value_types import ABOVE_ALL
from tests.unit.nodes.storage.segments.entries import entry, id_of
from tests.unit.nodes.storage.segments.journals import messages
from tests.unit.nodes.storage.tiers import SIZES, holding, restarted, sent

TRACE, NUMBER, ADDRESS = "4bf92f3577b34da6a3ce929d0e0e4736", "918273645546372", "10.20.30.41"
CONTENTS = [
    (f"Trace {TRACE} from {ADDRESS}", {"app": "Web", "user": "\x1b[31mAnn\x1b[0m"}),
    (f"order {NUMBER} failed", {"app": "db", "size": 12, "town": "KÖLN"}),
]


def part_with(**attributes):
    return PartIndex(None, SimpleNamespace(**attributes), range(2), "")


async def indexed_journal():
    pairs = zip(messages(2), CONTENTS, strict=True)
    entries = [message._replace(msg=text, fields=canonical(fields)) for message, (text, fields) in pairs]
    return await holding("files", sent(11, *entries), sizes=SIZES._replace(indexed_rows=1))


def only_part(snapshot):
    (batch,) = (batch for portion in snapshot.portions("", ABOVE_ALL) for batch in portion.batches)
    return batch.index


@pytest.mark.parametrize(
    ("after", "before", "overlaps", "is_between"),
    [
        ("a", "e", True, True),
        ("b", "e", True, False),
        ("a", "d", True, False),
        ("d", "e", False, False),
        ("a", "b", False, False),
    ],
)
def test_the_bounds_of_a_range_are_exclusive(after, before, overlaps, is_between):
    part = part_with(first_id="b", last_id="d")
    assert overlaps == part.overlaps(after, before)
    assert is_between == part.is_between(after, before)


def test_a_part_lacks_a_field_only_if_it_knows_all_names_without_a_column():
    part = part_with(fields=["app"], overflow_names=["rare"])
    assert part.lacks("other")
    assert not part.lacks("app")
    assert not part.lacks("rare")
    assert not part_with(fields=["app"], overflow_names=None).lacks("other")


@pytest.mark.parametrize("is_full_of_numbers", [False, True])
async def test_an_index_keeps_the_words_and_values_of_its_part_and_rules_out_others(monkeypatch, is_full_of_numbers):
    """A part with very many numbers has filters of another kind."""
    monkeypatch.setattr(building.SharedFilters, "is_full_of_numbers", lambda *_: is_full_of_numbers)

    def check(snapshot):
        part = only_part(snapshot)
        for word in ("trace", TRACE, TRACE[3:25], ADDRESS, NUMBER, NUMBER[2:], "failed"):
            assert part.may_contain(TEXT_COLUMN, word), word
        for word in ("absent", TRACE[::-1], NUMBER[::-1]):
            assert not part.may_contain(TEXT_COLUMN, word), word
        assert part.may_equal(FIELD + "app", "web")
        assert not part.may_equal(FIELD + "app", "we")
        assert part.may_equal(FIELD + "user", "ann")
        assert part.has_everywhere("app")
        assert not part.has_everywhere("user")
        assert part.may_equal(FIELD + "town", "köln")
        assert part.may_contain(FIELD + "user", "ann")
        assert not part.may_contain(FIELD + "user", "bob")

        app, size, user = (FIELD + name for name in ("app", "size", "user"))
        assert [user] == list(filter(part.may_have_colours, (TEXT_COLUMN, app, size, user)))
        assert [TEXT_COLUMN, user] == part.candidates_for_word([TEXT_COLUMN, app, user], "order")
        assert [] == part.candidates_for_word([TEXT_COLUMN, app, user], "5050505051")
        assert [size] == part.candidates_for_number([app, size], "34")
        assert part.may_match_normalised("failed")
        assert not part.may_match_normalised("absent")
        normalised = part.normalised_per_row().indices
        assert [False, True] == part.normalised_must_contain("failed").take(normalised).to_pylist()
        assert [False, True] == part.normalised_may_contain(f"order {NUMBER}").take(normalised).to_pylist()
        assert part.normalised_must_contain(f"order {NUMBER}") is None

    await (await indexed_journal()).long_read(check)


@pytest.mark.slow
async def test_a_damaged_section_fails_the_read_instead_of_ruling_out_matches():
    journal = await indexed_journal()
    ((name, intact),) = journal.tables.folder.files.items()
    section = await journal.long_read(
        lambda snapshot: only_part(snapshot).entry.sections[stored_format.NORMALISED_TEXTS]
    )
    trailer_start = intact.rindex(stored_format.MAGIC) - 8
    directory_start = trailer_start - stored_format.TRAILER.unpack_from(intact, trailer_start)[0]
    data = bytearray(intact)
    data[directory_start - section.offset + section.size - 1] ^= 1
    journal.tables.folder.write(name, bytes(data))

    with pytest.raises(StoreError, match="checksum of its index"):
        await restarted(journal).long_read(lambda snapshot: only_part(snapshot).may_contain(TEXT_COLUMN, "failed"))


# Indexes that are made by hand

BARE_ENTRY = stored_format.PartEntry(2, id_of(0), id_of(9), [], [], [], [TEXT_COLUMN], [], [], {}, 0, [], [], {})


def stored_parts(*built, first_s=0, last_s=9, damage=lambda data: data):
    """Write the indexes of some parts as a file has them, and open them."""
    footer = b"footer"
    data = (
        b"PAR1"
        + damage(b"".join(stored_format.serialised(built)))
        + footer
        + len(footer).to_bytes(4, "little")
        + b"PAR1"
    )
    segment = entry(first_s, last_s, size_bytes=len(data))
    return loading.parts_of(Segments(SimpleNamespace(path=Path())), segment, lambda start, end: data[start:end])


def part_of(normalised, sections=(), **attributes):
    sections = {stored_format.NORMALISED_TEXTS: msgspec.msgpack.encode(normalised), **dict(sections)}
    return stored_format.pack(msgspec.structs.replace(BARE_ENTRY, **attributes), sections)


def test_each_part_has_its_own_rows_and_sections():
    normalised = [b"short", b"long and compressible " * 20, b"last"]
    stored = stored_parts(
        *(part_of({TEXT_COLUMN: joined}, length=length) for length, joined in enumerate(normalised, 1))
    )

    assert [range(1), range(1, 3), range(3, 6)] == [part.rows for part in stored]
    assert normalised == [part.normalised_texts(TEXT_COLUMN) for part in stored]
    assert stored[1].entry.sections[stored_format.NORMALISED_TEXTS].size < 100


@pytest.mark.parametrize(
    "fault",
    [
        {"first_s": 1},
        {"last_s": 8},
        {"damage": lambda data: data[:-16] + bytes(4) + data[-12:]},
        {"damage": lambda data: data[:-16] + b"\xff" * 4 + data[-12:]},
    ],
    ids=["another first id", "another last id", "no size", "larger than the file"],
)
def test_a_directory_that_does_not_fit_its_file_is_damage(fault):
    with pytest.raises(StoreError, match="directory of its index"):
        stored_parts(part_of({}), **fault)


def test_levels_of_unknown_rules_are_trusted_only_after_a_scan_has_confirmed_them():
    first, second = stored_parts(*[part_of({}, levels=["info"], level_rules=1_000)] * 2)
    assert "error" in first.levels()
    first.confirm_levels()
    assert ["info"] == first.levels()
    assert "error" in second.levels()


def test_a_word_is_ruled_out_if_it_is_longer_than_each_value_of_its_column():
    column = FIELD + "trace"
    everything = {stored_format.IDS + column: id_bloom_filter.EVERYTHING}
    (part,) = stored_parts(part_of({}, everything, hashed_columns=[column], longest_values={column: 4}))
    assert part.may_contain(column, "four")
    assert not part.may_contain(column, "fives")


@pytest.mark.parametrize(
    ("longest", "grams", "expected"), [(32, 400, True), (32, 396, True), (32, 395, False), (24, 300, False)]
)
def test_a_column_has_whole_ids_only_if_nearly_all_of_its_values_are_long_ones(longest, grams, expected):
    assert expected == id_bloom_filter.has_whole_ids(100, longest, grams)


def test_a_hex_string_rules_out_a_part_only_if_it_has_a_whole_gram_wherever_it_begins():
    assert [] == id_bloom_filter.keys_of_word(TRACE[:14])
    assert 1 == len(id_bloom_filter.keys_of_word(TRACE[:15]))
    assert 1 == len(id_bloom_filter.keys_of_word(f"-{TRACE[:8]}"))
    assert [] == id_bloom_filter.without_decimal(id_bloom_filter.keys_of_word("a" + "1" * 14))
    assert 1 == len(id_bloom_filter.without_decimal(id_bloom_filter.keys_of_word(TRACE)))


@pytest.mark.parametrize("most_keys", [precomputed_count_cubes.MOST_KEYS, 1], ids=["few keys", "many keys"])
def test_cubes_count_each_combination_of_level_and_fields_including_absent_values(monkeypatch, most_keys):
    monkeypatch.setattr(precomputed_count_cubes, "MOST_KEYS", most_keys)
    columns = {
        "level": ["info", "info", "error", "info", "info"],
        "app": ["web", None, "web", "web", None],
        "host": ["a", "b", "a", "a", None],
        "long": ["x" * (precomputed_count_cubes.MOST_VALUE_BYTES + 1)] * 5,
    }
    encoded = {name: pa.array(values).dictionary_encode() for name, values in columns.items()}
    message_ids = [
        ids.id_at(precomputed_count_cubes.MINUTE_MS * 10**6 + offset_ns, 0) for offset_ns in (0, 0, 0, 500_000, 600_000)
    ]
    times = pa.array(map(ids.time_ms, message_ids))
    built = precomputed_count_cubes.build(
        pa.chunked_array([message_ids]), times, encoded.pop("level"), encoded, lambda: None
    )

    assert [[], ["app"], ["host"], ["app", "host"]] == [names for names, _ in built]
    for names, cube in built:
        axes = [
            [[*values, None][code] for code in codes] for values, codes in zip(cube.values, cube.codes, strict=True)
        ]
        combinations = list(zip(*axes, strict=True))
        rows = list(zip(*(columns[name] for name in ["level", *names]), strict=True))
        assert Counter(rows) == dict(zip(combinations, cube.counts, strict=True))
        assert Counter(rows[:3]) == {combinations[index]: count for index, count in cube.on_minute.items()}
