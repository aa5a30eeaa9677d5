"""Tests of the shortcuts in nodes.query; tests/unit/facade/query checks its results as clients see them."""

import asyncio
from contextlib import closing

import pyarrow as pa
import pytest

from common import ids
from common.protocol.log_message import Message, canonical
from common.protocol.search import Search
from common.query.arrow import strings
from common.query.protocol.search import encoded_search
from common.query.syntax.parser import parse
from common.query.values.text_normalisation import folded
from nodes.query.evaluation import apply_search_to_batch, filters
from nodes.storage.arrow_batch_exports import MessageBatch
from nodes.storage.journal import SqliteJournal
from nodes.storage.value_types import SegmentLimits
from tests.support.nodes.journals import range_of, search_page


def test_arrow_folds_every_letter_as_python_does():
    """Queries are folded by one, and stored texts by the other."""
    letters = [letter for letter in map(chr, range(0x1F000)) if letter.upper() != letter.lower()]
    letters += ["I\u0307", "İ\u0307", "E\u0301", "\u1112\u1161\u11ab"]

    assert list(map(folded, letters)) == strings.folded(pa.array(letters)).to_pylist()


@pytest.mark.slow
def test_a_word_is_found_in_every_slice_of_a_large_column():
    """Also at its very end, but not across two texts."""
    batch = MessageBatch([Message("", f"{'x' * (filters.SLICE_BYTES // 4)} END{row}") for row in range(10)])
    for row in range(10):
        assert [other == row for other in range(10)] == apply_search_to_batch.matching(
            batch, Search(f"end{row}")
        ).to_pylist()
    assert not apply_search_to_batch.matching(batch, Search("end0x")).true_count


@pytest.mark.slow
def test_every_value_of_an_indexed_field_is_found(tmp_path):
    """In any case, and also by a pattern that is costly enough to split row groups."""
    values = [*(f"Trace-{number}" for number in range(5)), "Straße", 1.0, 2**70, True]
    messages = [Message(ids.new_id(), "text", canonical({"trace_id": value})) for value in values]

    async def found(query):
        return [
            entry.id for entry in (await search_page(journal, "", 100, search=encoded_search(parse(query)))).entries
        ]

    async def check():
        await journal.commit([range_of(messages)], None)
        await journal.engine.sealer.seal_all()
        for message, value in zip(messages, values, strict=True):
            assert [message.id] == await found(f"trace_id={str(value).upper()}")
        assert [message.id for message in messages] == await found(r"trace_id!=other msg~\pL")

    with closing(
        SqliteJournal(tmp_path / "journal.sqlite", "test", "a:1", sizes=SegmentLimits(group_rows=4, indexed_rows=0))
    ) as journal:
        journal.maintenance.sealing, journal.scan_s = True, float("inf")
        asyncio.run(check())
