"""Tests of nodes.storage.index: a part is ruled out only if none of its messages can match."""

from types import SimpleNamespace

import pytest

from common.errors import StoreError
from common.protocol.content import canonical
from nodes.storage.index import FIELD, TEXT_COLUMN, PartIndex
from nodes.storage.segments.index import building, layout
from nodes.storage.values import ABOVE_ALL
from tests.unit.nodes.storage.segments.journals import messages
from tests.unit.nodes.storage.tiers import SIZES, holding, restarted, sent

TRACE, NUMBER, ADDRESS = "4bf92f3577b34da6a3ce929d0e0e4736", "918273645546372", "10.20.30.41"
CONTENTS = [
    (f"Trace {TRACE} from {ADDRESS}", {"app": "Web", "user": "\x1b[31mAnn\x1b[0m"}),
    (f"order {NUMBER} failed", {"app": "db"}),
]


def part_with(**entry):
    return PartIndex(None, SimpleNamespace(**entry), range(2), "")


async def indexed_journal():
    pairs = zip(messages(2), CONTENTS, strict=True)
    entries = [message._replace(msg=text, fields=canonical(fields)) for message, (text, fields) in pairs]
    return await holding("files", sent(11, *entries), sizes=SIZES._replace(indexed_rows=1))


def only_part(snapshot):
    (batch,) = (batch for window in snapshot.windows("", ABOVE_ALL) for batch in window.batches)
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

    await (await indexed_journal()).long_read(check)


async def test_a_damaged_section_fails_the_read_instead_of_ruling_out_matches():
    journal = await indexed_journal()
    ((name, intact),) = journal.tables.folder.files.items()
    section = await journal.long_read(lambda snapshot: only_part(snapshot).entry.sections[layout.SHAPES])
    trailer_start = intact.rindex(layout.MAGIC) - 8
    directory_start = trailer_start - layout.TRAILER.unpack_from(intact, trailer_start)[0]
    data = bytearray(intact)
    data[directory_start - section.offset + section.size - 1] ^= 1
    journal.tables.folder.write(name, bytes(data))

    with pytest.raises(StoreError, match="checksum of its index"):
        await restarted(journal).long_read(lambda snapshot: only_part(snapshot).may_contain(TEXT_COLUMN, "failed"))
