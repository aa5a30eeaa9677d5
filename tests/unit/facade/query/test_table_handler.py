"""Tests of `/v1/table`."""

import asyncio
import json
import random
import re
from urllib.parse import urlencode

import pytest

from common import ids
from common.protocol.log_message import Message, canonical
from common.protocol.requests_and_replies import Erase
from nodes.query.resources.memory import DEFAULT_MEMORY, QueryMemory
from nodes.storage.journal import SqliteJournal
from nodes.storage.value_types import SegmentLimits
from scripts.launcher.background_processes import ROOT
from tests.support.facade import NODES
from tests.support.manual import section
from tests.support.memory_node import MemoryNode
from tests.support.table_reference import RandomTable, random_content, row_of
from tests.unit.facade.query.conftest import BEGIN_MS

EXAMPLES = section((ROOT / "docs/reference/table-queries.md").read_text(), "## Examples").replace("\\|", "|")
RECORDS = [{"_msg": text, **json.loads(fields)} for text, fields in re.findall(r"s \| `(.+)` \| `(.+)`", EXAMPLES)]
COUNT = "| stats count() as n"


def test_the_documented_queries_give_their_rows(get, store):
    store(RECORDS, every_ms=1_000)
    expected = dict(re.findall(r"(?m)^\| `(.+)` \| `(.+)`", EXAMPLES))

    assert len(expected) > 5
    assert expected == {q: json.dumps(get("table", q=q)["rows"], separators=(",", ":")) for q in expected}


def test_the_usual_stages_and_functions_give_their_rows(get, store):
    store(RECORDS, every_ms=1_000)
    expected = {
        "| stats count(distinct user)": [[2]],
        "| top 1 user": [["ann", 2]],
        "GET | stats count() as n, count() if (status>=500) as bad | math bad / n as rate": [[2, 1, 0.5]],
        "| stats count() as n by user | sort n desc | limit 1": [["ann", 2]],
        '| extract "took <ms>ms" | stats max(ms), p50(ms)': [[100, 20]],
        "status=* | math floor(status / 100) as class | stats count() by class": [[2, 1], [5, 1]],
        "host=b | stats last(msg), max(@time)": [["ERROR disk full", "2026-01-01T00:00:02.000Z"]],
        "status=* | sort status desc | limit 1 | fields user, msg": [["bob", "GET took 100ms"]],
        "| stats count() as n by host, user | sort n desc | limit 1 by host": [["a", "ann", 1], ["b", "ann", 1]],
        "GET | stats count() as n by user | math n / total(n) as share": [["ann", 1, 0.5], ["bob", 1, 0.5]],
        "host=(a, b) | stats stddev(status), max(len(user))": [[150, 3]],
        "| stats max(@time) as last by host | where now() - last > 1h | fields host": [["a"], ["b"]],
    }

    assert expected == {q: get("table", q=q)["rows"] for q in expected}


@pytest.mark.slow
def test_a_body_means_the_same_as_a_url(http, get, store):
    """Whatever its media type is."""
    store(RECORDS, every_ms=1_000)
    given = {"q": ["GET", f"{COUNT} by user"], "from": BEGIN_MS // 1_000 + 1, "step": "1d", "tz": "Asia/Tokyo"}
    expected = {"columns": ["@time", "user", "n"], "rows": [["2025-12-31T15:00:00.000Z", "bob", 1]], "messages": 1}

    assert expected == get("table", **given)
    for body in (json.dumps(given), urlencode(given, doseq=True)):
        assert expected == http.simulate_post("/v1/table", body=body).json


@pytest.mark.parametrize(
    ("body", "advice"),
    [
        ("q=|stat", "expected a stage"),
        (b"\xff", "must be a form"),
        ('{"q": {}}', "must be a form"),
        ('{"topic": []}', "needs a value"),
        ("to=1h", "both"),
        ("limit=1", "no parameter"),
        ("step=0s", "5m"),
        ("tz=Mars", "Europe/Berlin"),
        (" " * 70_000, "limit"),
    ],
    ids=lambda value: value[:20],
)
def test_a_wrong_request_gets_advice(http, body, advice):
    response = http.simulate_post("/v1/table?to=now", body=body)

    assert response.status_code in (400, 413)
    assert advice in response.json["message"]


@pytest.mark.slow
def test_a_table_over_a_limit_is_refused_with_advice(get, store):
    store([{"_msg": "x" * 65_000}])

    answer = get("table", q=f"| stats {', '.join(f'last(msg) as c{number}' for number in range(64))}")

    assert 400 == answer["status"]
    assert "table-limit" == answer["type"].rpartition(":")[2]
    assert "fewer columns" in answer["message"]


@pytest.mark.parametrize(
    "formula",
    [
        "id % 2",
        "a * a % 2",
        pytest.param("a * a", marks=pytest.mark.slow),
        pytest.param("9007199254740993 % 2", marks=pytest.mark.slow),
    ],
)
@pytest.mark.parametrize("rest", ["| stats sum(x) as n", f"| where x=1 {COUNT}", "| stats count() if (x=1) as n"])
def test_whatever_depends_on_a_rounded_integer_says_so(shared_get, formula, rest):
    get = shared_get([{"id": 2**53 + 1, "a": 10**8 + 1}])

    for earlier in ("", "| stats count() by id, a"):
        assert ["n"] == get("table", q=f"{earlier} | math {formula} as x {rest}")["approximate"]


def test_steps_can_be_compared_and_combined(get, store):
    store([{}] * 5)

    assert [[2, 3]] == get("table", q=f"{COUNT} by @time | stats max(n), count()", step="2ms")["rows"]
    later = get("table", q=f"{COUNT} | where @time>2026-01-01T00:00:00.002Z", step="2ms")
    assert [["2026-01-01T00:00:00.004Z", 1]] == later["rows"]


@pytest.mark.parametrize(
    ("path", "q", "advice"),
    [
        ("table", "| stats sum(dur)", "seconds("),
        ("table", "| stats sum(user) if (host=b)", '"ann"'),
        ("table", "| stats sum(seconds(status))", "no unit"),
        ("table", "| stats count() by Host", "Did you mean @host?"),
        ("table", "| stats sum(status-100)", "math"),
        ("table", "| stats count() by time", "step"),
        ("table", "| stats count() by host, user | where host!=user", "not with that column"),
        ("table", "| stats count() if (level:error)", "level=error"),
        ("table", "| stats count() if (code=5)", "no message has a field code"),
        ("table", '| extract "took <a>ms" | math a as b | where b>1 | stats sum(b) if (a>1) by level, msg, @host', ""),
        ("table", "| stats count() if (host=a), count() if (host=b)", ""),
        ("messages", '"GET | stats count()"', ""),
        ("messages", '| extract "took <a>ms" | where a>1', ""),
    ],
)
def test_a_likely_mistake_gets_a_hint(shared_get, path, q, advice):
    get = shared_get(RECORDS)

    answer = get(path, q=q)

    assert "messages" in answer or "counts" in answer
    assert advice.lower() in answer["hint"].lower() if advice else "hint" not in answer


def test_a_search_refuses_the_stages_of_tables_unless_they_are_quoted(get, store):
    store([{"_msg": "ran ps | sort x | limit 3"}, {}])

    assert 1 == len(get("messages", q='ps "| sort x | limit 3"')["messages"])
    assert "/v1/table" in get("messages", q="ps | sort x | limit 3")["message"]
    assert "/v1/table" in get("counts", q="GET|sort n")["message"]
    assert "/v1/table" in get("messages", q=f"{COUNT} | where n > 1")["message"]


def test_a_small_table_does_not_wait_for_others(get, store, monkeypatch):
    monkeypatch.setattr("nodes.query.query_engine.TABLES", 0)
    store(RECORDS)

    assert [[3]] == get("table", q=COUNT)["rows"]


@pytest.mark.slow
def test_a_table_of_many_megabytes_is_one_answer(system, get, store):
    """Also if its node dies between two pages."""
    texts = [f"{number:03} {'é' * 20_000}" for number in range(70)]
    store({"_msg": text} for text in texts)

    dying = system.nodes[NODES[0]]

    async def last_reply(request):
        system.transport.kill(dying.address)
        return await MemoryNode.tabulate(dying, request)

    dying.tabulate = last_reply

    assert [[text, 1] for text in texts] == get("table", q=f"{COUNT} by msg")["rows"]
    assert NODES[1] in system.attempts()


async def random_log(system, chance):
    """Store files without and with an index, and unsealed rows, all overlapping in time. Returns the visible rows."""
    node, rows = system.nodes[NODES[0]], {}
    journal = system.tables.journal
    journal.maintenance.sealing = True
    for indexed_rows in (10**6, 1, None):
        messages = []
        for _ in range(100):
            time_ms, topic = BEGIN_MS + 100 * chance.randrange(30) ** 2, chance.choice(["", "", "audit"])
            message_id, (text, fields) = ids.id_at(time_ms * 10**6, chance.getrandbits(40)), random_content(chance)
            messages.append(Message(message_id, text, canonical(fields) if fields else "", topic=topic))
            rows[message_id] = row_of(time_ms, text, fields, topic)
        await node.store(messages)
        if indexed_rows:
            journal.engine.sizes = SegmentLimits(group_rows=40, indexed_rows=indexed_rows)
            await journal.engine.sealer.seal_all()
    assert len(system.tables.folder.files) >= 4
    erased = chance.sample(sorted(rows), chance.choice([2, 30]))
    await node.erase(Erase(ids=tuple(erased)))
    return [row for message_id, row in sorted(rows.items()) if message_id not in erased]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_random_tables_equal_a_plain_reference(system, seed, monkeypatch):
    """In any range and topic, also if nodes are dead, or die before their reply. Odd seeds keep groups on the disk."""
    if seed % 2:
        memory = DEFAULT_MEMORY._replace(resident_bytes=300, merged_bytes=100)
        monkeypatch.setattr(QueryMemory, "of", lambda _: memory)
        monkeypatch.setattr(SqliteJournal, "folder", None)  # that of a journal in memory does not exist
        monkeypatch.setattr("nodes.query.reducers.hash_partitions.SHARDS", 4)
        monkeypatch.setattr("common.query.protocol.tables.PLAIN_BYTES", 0)
    chance, http = random.Random(seed), system.http(topics=["audit"])
    log = asyncio.run(random_log(system, chance))
    for _ in range(15):
        topic = chance.choice(["audit", "default", "audit,default"])
        first_ms, end_ms = BEGIN_MS + chance.choice([0, 0, 900]), BEGIN_MS + chance.choice([40_000, 120_000])
        table = RandomTable(
            chance, [row for row in log if row["@topic"] in topic and first_ms <= row["@time"] < end_ms]
        )
        given = {"q": table.query, "topic": topic, "from": ids.text_of_ms(first_ms), "to": ids.text_of_ms(end_ms)}
        for address in NODES:
            system.transport.revive(address)
        for address in chance.sample(NODES, chance.randrange(3)):
            chance.choice([system.transport.kill, system.transport.cut])(address)

        given["step"] = f"{table.step_ms}ms" if table.step_ms else None
        answer = http.simulate_post("/v1/table", json=given).json

        assert table.columns == answer.get("columns"), (given, answer)
        assert table.rows == answer["rows"], given
        assert table.skipped == answer.get("skipped", {}), given


def test_the_topics_in_a_body_limit_a_table(system):
    system.store([Message(ids.new_id(), "text", topic=topic) for topic in ("", "audit", "audit")])
    http = system.http(topics=["audit"])

    assert http.simulate_post("/v1/table", json={"topic": ["audit"], "from": None}).json["rows"] == [[2]]
    assert http.simulate_post("/v1/table", json={"topic": ["unknown"]}).status_code == 400
    assert http.simulate_post("/v1/table").json["rows"] == [[3]]


def test_an_earlier_query_gives_its_extracted_fields_to_the_table(store, get):
    store([{"_msg": "took 5"}, {"_msg": "took 7"}])

    assert get("table", q=['| extract "took <ms>"', "| stats sum(ms)"])["rows"] == [[12]]
