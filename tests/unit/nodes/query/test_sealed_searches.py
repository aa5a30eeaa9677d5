"""Indexes skip no match and invent none, also if all messages of a file agree in a field."""

import math

import pytest

from common import ids
from common.protocol.log_message import Message, canonical
from common.query.protocol.search import encoded_search
from common.query.syntax.parser import parse
from common.query.values.text_normalisation import SERVICE_NOTE
from nodes.storage.value_types import HOUR_MS, SegmentLimits
from tests.support.nodes.journals import range_of, search_page
from tests.support.nodes.memory import MemoryJournal, MemoryTables

# For the fields of some messages in one file: queries, and the numbers of the messages that each finds.
CASES = {
    "a stronger field overrules a weaker one": (
        [{"service": "cart", "job": "logs", "hostname": "a", "instance": "i"}] * 2,
        {"-@service=logs": "01", "-@service=cart": "", "@service=logs": "", "-@host=i": "01", "@host=a": "01"},
    ),
    "a weaker field counts where the stronger names nothing": (
        [{"service": "-", "job": "logs"}, {"service": "cart", "job": "logs"}],
        {"-@service=cart": "0", "-@service=logs": "1", "@service=logs": "0", "-@service=*": ""},
    ),
    "a note denies the name": (
        [{SERVICE_NOTE: "unknown_service", "job": "4711"}] * 2,
        {"-@service=*": "01", "@service=4711": ""},
    ),
    "only some messages have a field": (
        [{"env": "prod", "n": 5}, {"n": 7}, {"env": "prod", "n": 7}],
        {
            "-env=prod": "1",
            "-env=*": "1",
            "-n=7": "0",
            "-(n>0 env=prod)": "1",
            "-(n=5 OR env=prod)": "1",
            "-(-env=prod)": "02",
            "none=1 OR n=5": "0",
            "n>=7": "12",
            "n<=5": "0",
            "7": "12",
        },
    ),
    "a string is not the number that it spells": ([{"n": "19.9"}] * 2, {"-n=19.90": "01", "n=19.90": ""}),
    "values are not spelled as the query": (
        [{"unit": "nginx.service", "state": "\x1b[31mDown\x1b[0m", "ok": True}, {"unit": "ms", "tags": ["a", "b"]}],
        {"@service=nginx": "0", "@service=ms": "", "state=down": "0", "tags=b": "1", "ok=true": "0"},
    ),
}


@pytest.mark.parametrize("case", CASES)
async def test_a_sealed_file_has_the_matches_of_its_messages(case):
    records, expected = CASES[case]
    numbers = {ids.first_id(497_000 * HOUR_MS + number): str(number) for number in range(len(records))}
    journal = MemoryJournal(MemoryTables(), lambda: 2, sizes=SegmentLimits(indexed_rows=1))
    journal.maintenance.sealing, journal.scan_s = True, math.inf
    messages = [Message(key, "text", canonical(fields)) for key, fields in zip(numbers, records, strict=True)]
    await journal.commit([range_of(messages)], None)
    await journal.engine.sealer.seal_all()

    for query, matches in expected.items():
        entries, _ = await search_page(journal, "", 10, search=encoded_search(parse(query)))
        assert "".join(numbers[entry.id] for entry in entries) == matches, query
