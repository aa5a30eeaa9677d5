"""The table of whole numbers names every place of a number and few others, so that a search decodes little."""

import random
import re
from collections import defaultdict

import pyarrow as pa
import pytest

from common import ids
from common.protocol.log_message import Message, canonical
from common.protocol.requests_and_replies import Read
from common.query.protocol.search import encoded_search
from common.query.syntax.parser import parse
from nodes.query.shortcuts import pruning
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.segments.index import whole_numbers
from nodes.storage.segments.index.character_class_masks import ByteMasks
from nodes.storage.segments.index.whole_numbers import NumberPlace, TableBuilder
from tests.support.nodes.journals import commit_own
from tests.unit.nodes.query.small_logs import Node

ORDER = "47110"
FIVE_DIGITS = whole_numbers.table_for(ORDER).section


def digits_of(rng, length):
    return "".join(rng.choices("0123456789", k=length))


def tables_of(texts_by_place, most_bytes):
    builder = TableBuilder()
    for place, texts in texts_by_place.items():
        builder.add(ByteMasks(pa.array(texts, pa.string())), place)
    return builder.sections(most_bytes)


def places_of(tables, digits):
    lengths = whole_numbers.table_for(digits)
    return whole_numbers.places_of(tables[lengths.section], lengths, digits)


@pytest.mark.parametrize(("places", "most_bytes"), [(3, 99_000), (3, 1_500), (300, 99_000)])
def test_a_table_has_every_place_of_each_number_within_its_size(monkeypatch, places, most_bytes):
    monkeypatch.setattr(whole_numbers, "PAGE_ENTRIES", 200)
    monkeypatch.setattr(whole_numbers, "MOST_DOUBLINGS", 7)  # so that some gaps do not fit into a byte
    rng = random.Random(places)
    pool = [digits_of(rng, rng.randint(1, 14)) for _ in range(1_200)]
    texts = {
        NumberPlace("msg", row, row + 1): [
            rng.choice([" ", ":", "/", "a", "é", "\0"]).join(rng.sample(pool, 3)) for _ in range(600 // places)
        ]
        for row in range(places)
    }
    expected = defaultdict(set)
    for place, values in texts.items():
        for digits in filter(whole_numbers.table_for, re.findall("[0-9]+", " ".join(values))):
            expected[digits].add(place)

    tables = tables_of(texts, most_bytes)

    assert tables[FIVE_DIGITS]
    assert sum(map(len, tables.values())) <= most_bytes
    for digits, its_places in expected.items():
        if tables[whole_numbers.table_for(digits).section]:
            assert its_places <= set(places_of(tables, digits)), digits


@pytest.mark.parametrize("length", [4, 5, 8, 12])
def test_few_absent_numbers_seem_present(length):
    rng = random.Random(length)
    present = {digits_of(rng, length) for _ in range(1_000)}
    absent = {digits_of(rng, length) for _ in range(500)} - present
    tables = tables_of({NumberPlace("msg", 0, 1): [f"order {digits}" for digits in present]}, 2_000)

    assert sum(len(places_of(tables, digits)) for digits in absent) < len(absent) / 15


def test_where_most_numbers_of_five_digits_occur_no_absent_one_seems_present():
    rng = random.Random(1)
    present = {digits_of(rng, 5) for _ in range(50_000)}
    tables = tables_of({NumberPlace("msg", 0, 1): list(present)}, 25_000)

    for digits in (digits_of(rng, 5) for _ in range(200)):
        assert (digits in present) == bool(places_of(tables, digits))


def test_numbers_that_do_not_fit_get_no_table(monkeypatch):
    texts = {NumberPlace("msg", 0, 1): list(map(str, range(10_000, 12_000)))}
    assert not tables_of(texts, 100)[FIVE_DIGITS]
    assert tables_of(texts, 9_000)[FIVE_DIGITS]
    monkeypatch.setattr(whole_numbers, "MOST_NUMBERS", 1_999)
    assert not tables_of(texts, 9_000)[FIVE_DIGITS]


async def node_with(text, fields):
    """Return a node with two parts of four row groups, and its one message that has ORDER as a whole number."""
    node = Node(segment_rows=200, group_rows=50, indexed_rows=0)
    messages = [
        Message(ids.id_at(10**18 + row * 10**6, 0), f"order {ORDER}{row % 7}, sent", canonical({"sum": 147110 - row}))
        for row in range(400)
    ]
    messages[270] = messages[270]._replace(msg=text, fields=canonical(fields))
    await node.add_sealed(messages)
    return node, messages[270]


@pytest.mark.shortcuts
@pytest.mark.parametrize(
    ("text", "fields", "query", "column"),
    [
        (f"order {ORDER}, sent", {"sum": 1}, ORDER, "msg"),
        (f"order {ORDER[:2]}\x1b[0m{ORDER[2:]}", {"sum": 1}, ORDER, "msg"),
        ("order", {"sum": int(ORDER)}, ORDER, "field.sum"),
        ("order", {"sum": f"ORD{ORDER}"}, ORDER, "field.sum"),
        ("order", {"sum": int(ORDER)}, f"sum={ORDER}", "field.sum"),
    ],
)
async def test_a_search_reads_only_the_place_of_its_number(monkeypatch, text, fields, query, column):
    node, message = await node_with(text, fields)
    verified = FileReader._verified
    searched = set()

    def noting(reader, groups, names):
        if names in (["msg"], ["field.sum"]):
            searched.update((names[0], reader.segment.name, group) for group in groups)
        return verified(reader, groups, names)

    monkeypatch.setattr(FileReader, "_verified", noting)
    page = await node.scan(Read(after="", limit=10, search=encoded_search(parse(query))))

    assert [message.id] == [entry.id for entry in page.entries]
    assert {column} == {name for name, _, _ in searched}
    assert len(searched) <= (1 if column == "msg" else 4)


@pytest.mark.parametrize("query", [ORDER, f'"order {ORDER},"'])
async def test_an_erased_number_leaves_the_table(query):
    node, message = await node_with(f"order {ORDER}, sent", {"sum": 1})

    def parts_left(log):
        parts = [part for segment in log.overlapping("", "~") for part in log.stored_reader(segment).indexes]
        return sum(pruning.may_match(parse(query), part) for part in parts)

    assert 1 == await node.journal.engine.in_background(parts_left)
    await commit_own(node.journal, await node.journal.plan_erasure(message.id))
    await node.journal.engine.compactor.compact()
    assert 0 == await node.journal.engine.in_background(parts_left)
