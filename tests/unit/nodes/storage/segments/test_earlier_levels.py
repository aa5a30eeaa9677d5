"""A message has the same level, service and host whichever release has sealed it."""

import itertools
import math
from collections import Counter

import pyarrow as pa
import pytest

from common import ids
from common.formats.entry_parts import number_of
from common.protocol.log_message import Message, canonical
from common.query.grouping.time_buckets import ALL_MS
from common.query.protocol.search import encoded_search
from common.query.protocol.summary_requests import Count
from common.query.syntax.parser import parse
from nodes.query.query_engine import Scanner
from nodes.storage.arrow_batch_exports import Batch
from nodes.storage.segments import writer
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.segments.index import building
from nodes.storage.value_types import SegmentLimits
from tests.support.nodes.journals import commit_own, range_of, search_page
from tests.support.nodes.memory import MemoryJournal, MemoryTables

# A text, its fields, its stored level, and its present one.
SAME = [("a", {"level": 40}, "warn", "warn"), ("DEBUG b", {}, "debug", "debug"), ("c", {}, None, None)]
CHANGED = [
    ("started", {"Level": 0, "LevelDisplayName": "Information"}, "fatal", "info"),
    ("ERROR in job", {"priority": 1}, "fatal", "error"),
    ("ERROR x", {"syslog.severity": "6"}, "info", "error"),
    ("[lvl=2] up", {}, "fatal", None),
    ("<14>1 - box shop 7 - - ERROR x", {}, "info", "error"),
    (' ::1 - WRN [04/Nov/2025:08:00:01 +0000] "GET /" 200 5', {}, "warn", None),
    ("fail: no route", {}, None, "error"),
]
CHANGED_SINCE_0_4 = [
    ("down", {"level": 3}, None, "error"),
    ("INFO down", {"severity": "2"}, "info", "fatal"),
    ("by journal", {"level": 3, "PRIORITY": "6"}, "info", "error"),
    ('{"severity":3,"msg":"unsplit"}', {}, None, "error"),
    ("level=3 order=7", {}, None, "error"),
]
CHANGED_SINCE_0_5 = [
    ("Killed", {}, None, "fatal"),
    ("./start.sh: line 4:  4711 Killed     ./shop", {}, None, "fatal"),
    ("/app/server.js:12", {}, None, "error"),
    ('  File "shop.py", line 1', {}, None, "error"),
    ("web-1  | Traceback (most recent call last):", {}, None, "error"),
]
CHANGED_SINCE_0_6 = [
    ("[2025-07-04 08:00:00,049: ERROR/MainProcess] lost", {}, None, "error"),
    ("[2025-07-04 08:00:00,049: WARNING/ForkPoolWorker-2] DEBUG x", {}, "debug", "warn"),
    ("2025-07-04 08:00:03.2|Fatal|Startup|locked", {"PRIORITY": "6"}, "info", "fatal"),
    ("08:00:03 | 7 | Error | no", {}, None, "error"),
    ("2025-07-04 08:00:03.2|Warn|Startup|slow", {"PRIORITY": "3"}, "error", "error"),
    ("08:00:03|\x1b[31mError\x1b[0m|no", {}, None, "error"),
    ('{"log":"[CRITICAL\\/MainProcess] gone"}', {}, None, "fatal"),
]
CHANGED_SINCE_0_10 = [
    ("2025-07-04 08:00:00.049 UTC [812] FEHLER:  Division durch Null", {}, None, "error"),
    ("04-Jul-2025 08:00:00.049 严重 [main] no", {}, None, "error"),
    ("FATA[0003] no", {}, None, "fatal"),
    ("refused", {"level": "ERRO"}, None, "error"),
    ("INFO refused", {"severity": "Grave"}, "info", "error"),
    ("DEBUG importing\r 10%\rERROR refused", {}, "debug", "error"),
]
LATER_PARTS = [
    ("ERROR first", {"threefold.part": "1/12"}, "error", "error"),
    ("second", {"level": "error", "threefold.part": "2/12"}, "error", "error"),
    ("ERROR last", {"threefold.part": "12/12"}, "error", None),
]


async def sealed_earlier(rows, indexed_rows=0, rules=0):
    """A journal whose segment has the levels of another version of the rules; 0 is that of 0.3.0."""
    sizes = SegmentLimits(group_rows=3, indexed_rows=indexed_rows)
    journal = MemoryJournal(MemoryTables(), itertools.count(100).__next__, sizes=sizes)
    journal.maintenance.sealing, journal.scan_s = True, math.inf
    messages = [Message(ids.id_at(17 * 10**17, at), row[0], canonical(row[1])) for at, row in enumerate(rows)]
    earlier = {text: level for text, _, level, _ in rows}

    def levels(batch):
        return pa.array(map(earlier.get, batch.texts().to_pylist()), pa.string()).dictionary_encode()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Batch, "levels", levels)
        patch.setattr(writer, "RULES", rules)
        patch.setattr(building, "RULES", rules)
        await journal.commit([range_of(messages)], None)
        await journal.engine.sealer.seal_all()
    return journal, messages


async def by_level(journal):
    """The number of messages of each level."""
    return dict((await Scanner(journal).scan(Count(step_ms=ALL_MS, by_level=True))).summaries[0].values)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("changed", "indexed_rows", "rules"),
    [
        *(([row], 0, 0) for row in CHANGED),
        *(([row], 0, 1) for row in CHANGED_SINCE_0_4),
        *(([row], 0, 3) for row in CHANGED_SINCE_0_5),
        *(([row], 0, 4) for row in CHANGED_SINCE_0_6),
        *(([row], 0, rules) for row in CHANGED_SINCE_0_10 for rules in (4, 5)),
        (CHANGED_SINCE_0_10, 1_000, 5),
        *((CHANGED_SINCE_0_6[:1], 0, rules) for rules in range(4)),
        (CHANGED_SINCE_0_6, 1_000, 4),
        *((LATER_PARTS, indexed_rows, rules) for indexed_rows in (0, 1_000) for rules in (4, 5)),
        *(([*LATER_PARTS[:1], (*LATER_PARTS[1][:2], None, "error")], indexed_rows, 6) for indexed_rows in (0, 1_000)),
        (CHANGED, 1_000, 0),
        (CHANGED_SINCE_0_4, 1_000, 1),
        ([("ERROR after a rollback", {}, "info", "error")], 0, 99),
    ],
)
async def test_stored_levels_are_corrected(changed, indexed_rows, rules):
    """Neither the column, nor the list of levels, nor a cube gives an outdated answer."""
    rows = [*SAME, *changed]
    journal, messages = await sealed_earlier(rows, indexed_rows, rules)

    assert await by_level(journal) == Counter(row[3] for row in rows if row[3] and number_of(row[1]) <= 1)
    await commit_own(journal, await journal.plan_erasure(messages[0].id))
    for level in ("info", "error", "fatal"):
        page = await search_page(journal, "", 100, search=encoded_search(parse(f"level={level}")))
        assert [message.msg for message in page.entries] == [row[0] for row in rows if row[3] == level]


@pytest.mark.parametrize("rules", [3, 4, 5])
@pytest.mark.parametrize("doubtful", [[], [("a|error|b", {}, None, None)]])
async def test_unchanged_levels_are_still_counted_without_rows(doubtful, rules, monkeypatch):
    """At once if the index shows that they are unchanged, and otherwise from the second time on."""
    journal, _ = await sealed_earlier(SAME + doubtful, rules=rules)
    if doubtful:
        await by_level(journal)
    monkeypatch.delattr(FileReader, "column")

    assert await by_level(journal) == {"warn": 1, "debug": 1}


async def by_service(journal):
    """The number of messages of each service."""
    return dict((await Scanner(journal).scan(Count(step_ms=ALL_MS, by=("@service",)))).summaries[0].values)


@pytest.mark.slow
@pytest.mark.parametrize("indexed_rows", [0, 1_000])
async def test_a_prefix_without_its_fields_names_the_service_and_the_host(indexed_rows):
    """No index rules it out, and nothing that is cached outlives an erasure."""
    texts = ["web-1 | up", "Nov  4 08:00:01 db7 cron: a", "<14>1 - db8 cron - - - b"]
    rows = [*((text, {}, None, None) for text in texts), *SAME, ("web-2 | up", {"app": "shop"}, None, None)]
    journal, messages = await sealed_earlier(rows, indexed_rows)

    for query, expected in {"@service=cron": texts[1:], "@host=DB7": texts[1:2], "@service=web*": texts[:1]}.items():
        page = await search_page(journal, "", 100, search=encoded_search(parse(query)))
        assert [message.msg for message in page.entries] == expected
    assert await by_service(journal) == {"cron": 2, "web-1": 1, "shop": 1}
    await commit_own(journal, await journal.plan_erasure(messages[0].id))
    assert await by_service(journal) == {"cron": 2, "shop": 1}


@pytest.mark.slow
@pytest.mark.parametrize("unnamed", [[], SAME])
async def test_services_in_fields_are_counted_without_rows(unnamed, monkeypatch):
    """At once if every message has one, and otherwise from the second time on."""
    journal, _ = await sealed_earlier([("web-1 | up", {"container": "web-1"}, None, None)] * 3 + unnamed)
    if unnamed:
        await by_service(journal)
    monkeypatch.delattr(FileReader, "column")

    assert await by_service(journal) == {"web-1": 3}
