"""Conditions that skip rows and row groups select what the row evaluator does."""

import random
import string
from contextlib import closing

import pytest

from common import ids
from common.protocol.log_message import Message, canonical
from common.query.protocol.search import Matcher, encoded_search
from common.query.syntax.parser import parse
from common.query.values.text_normalisation import folded
from nodes.query.evaluation import apply_search_to_batch, filters
from nodes.storage.journal import SqliteJournal
from nodes.storage.segments.arrow.segment_file_batch import FileBatch
from nodes.storage.value_types import ABOVE_ALL, SegmentLimits
from tests.support.nodes.journals import range_of

TEXTS = ["Disk {} full", "from 10.0.{}.7", "ok", "took {} ms", "face"]
TERMS = ["disk", "12", "10.0.1", "face", '"took 1"', 'msg~"disk 1.|took 2"', "fr*m", "burst=3", "n=7", "n>5", "n=*"]
TERMS += ["trace=t1*", "burst>270", "burst<20", "(burst=9 OR burst=299)", "strasse", "10.0.17.7"]


@pytest.mark.parametrize(("queries", "stride"), [(12, 97), pytest.param(25, 29, marks=pytest.mark.slow)])
async def test_random_conditions_on_slices_of_a_file_with_hidden_rows(tmp_path, queries, stride):
    chance = random.Random(59)

    def message(row):
        fields = {"burst": row // 2, "trace": f"T{row}"} | ({"n": chance.choice([7, "7", 12, 1])} if row % 3 else {})
        text = chance.choice(TEXTS).format(chance.randrange(30)) if row % 250 else "Straße"
        return Message(ids.new_id(), text if row % 4 == 3 else f"{text} {70_000 + row}", canonical(fields))

    def query(depth):
        if not depth:
            return chance.choice(TERMS)
        operands = (query(chance.randrange(depth)) for _ in range(2))
        return f"{chance.choice(['', '', '-'])}({chance.choice([' ', ' ', ' OR ']).join(operands)})"

    def check(log):
        (segment,) = log.overlapping("", ABOVE_ALL)
        whole = log.reader(segment)
        hiding = whole.showing(segment.hiding([*range(0, 600, 7), *range(140, 220)]))
        for text in [*(query(3) for _ in range(queries)), *(str(70_000 + row) for row in range(0, 600, stride))]:
            reader = chance.choice([whole, hiding])
            log.segments.decoded.discard_if(lambda _key: chance.randrange(4))
            rows, search = range(chance.randrange(90), chance.randrange(500, 601)), encoded_search(parse(text))
            batch = FileBatch(reader, rows, log.message, chance.choice([None, *reader.indexes * 3]))
            expected = map(Matcher(search).matches, (messages[row] for row in rows if reader.visible[row]))
            assert apply_search_to_batch.matching(batch, search).to_pylist() == list(expected), text

    messages = list(map(message, range(600)))
    with closing(SqliteJournal(tmp_path / "j.sqlite", "test", "a:1", sizes=SegmentLimits(group_rows=70))) as journal:
        journal.maintenance.sealing = True
        await journal.commit([range_of(messages)], None)
        await journal.engine.sealer.seal_all()
        await journal.engine.in_background(check)


def test_folding_neither_makes_nor_consumes_the_characters_that_skip_it():
    made = set(folded("\n".join(map(chr, range(0x80, 0x3000)))))
    for character in string.printable:
        if not filters.needs_folding(character):
            assert character not in made
            assert all(folded(character + chr(mark))[0] == character for mark in range(0x300, 0x370))
