"""Tests that the formats and the filters let other requests run while they work through a long body."""

import pytest

from facade.ingest.cooperative_yielding import SLICE_ITEMS
from facade.ingest.filters.masking import FIELDS_PER_CHECKPOINT, Masker
from facade.ingest.filters.repeated_secret_values import FEW_VALUES, POSITIONS_PER_CHECKPOINT, Copies
from facade.ingest.filters.secret_search import Masks
from facade.ingest.parsing.json_text_and_time_inference import Inference
from facade.ingest.parsing.systemd_journal_multiline import join_entries
from facade.ingest.protocols import autodetect, protobuf
from facade.ingest.record_types import DecodedBatch, LogRecord
from tests.support.facades.pauses import COUNT, checkpoints_in
from tests.support.ingest import field


@pytest.mark.parametrize(
    ("parse", "head", "line"),
    [
        (autodetect.parse, "", "text"),
        (autodetect.parse, "time,message\n", "2025-11-24,a"),
        (autodetect.parse_none, "", "text"),
    ],
    ids=["log", "table", "verbatim"],
)
def test_a_file_may_pause_after_each_line(parse, head, line):
    body = (head + f"{line}\n" * COUNT).encode()

    assert COUNT <= checkpoints_in(lambda: parse(None, Inference(), body))


def test_the_journal_may_pause_at_each_entry_while_it_sorts_and_while_it_joins():
    entries = [{"MESSAGE": "a", "__REALTIME_TIMESTAMP": "1", "_STREAM_ID": "a"}] * COUNT

    assert 2 * COUNT <= checkpoints_in(lambda: join_entries(entries, is_open=False))


def test_protobuf_may_pause_among_many_fields_but_not_at_each():
    assert 1 < checkpoints_in(lambda: protobuf.fields(field(1, b"") * 200, 2)) < 20


def test_masking_may_pause_at_each_record_and_among_many_fields():
    masker = Masker(Masks(("pin",), ()), {}, are_read=True)
    batch = DecodedBatch.of([LogRecord("a", {})] * COUNT)
    wide = LogRecord("a", dict.fromkeys(["pin", *map(str, range(FIELDS_PER_CHECKPOINT))], 1))

    assert COUNT <= checkpoints_in(lambda: masker.masked_batch(batch).texts)
    assert 1 == checkpoints_in(lambda: masker.masked(LogRecord("pin=1", {})).text)
    assert 1 < checkpoints_in(lambda: masker.masked(wide).fields) < FIELDS_PER_CHECKPOINT


@pytest.mark.parametrize("text", ["[" + "1," * (SLICE_ITEMS // 2), "x " * SLICE_ITEMS], ids=["tokens", "matches"])
def test_the_search_for_values_may_pause_in_a_long_text(text):
    assert 1 == checkpoints_in(lambda: Masks((), ("x",)).edits(text, []))


def test_the_search_for_copies_of_many_values_may_pause_in_a_long_text():
    copies = Copies(f"value-{number}" for number in range(FEW_VALUES + 1))

    assert 1 == checkpoints_in(lambda: copies.edits("a" * POSITIONS_PER_CHECKPOINT))
