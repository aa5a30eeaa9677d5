"""A long entry is stored in parts, and is still one record for counts, statistics, tables, LogQL and rules."""

import itertools
import random
import time
from asyncio import sleep

import pytest

from common import ids
from common.client.discovery import LOGGING
from common.formats.entry_parts import ENTRY, PART
from common.protocol.log_message import Message, canonical
from common.query.grouping.group_by_dimensions import RECORD_KIND, values_of
from common.query.grouping.time_buckets import ALL_MS
from common.query.protocol.search import encoded_search
from common.query.protocol.summary_requests import Count, Counted
from common.query.syntax.parser import parse
from nodes.query.query_engine import Scanner
from nodes.storage.value_types import SegmentLimits
from tests.support.alert_world import AlertWorld
from tests.support.ingest import http_with
from tests.support.nodes.journals import range_of
from tests.support.nodes.memory import MemoryJournal, MemoryTables
from tests.support.nodes.shortcuts import START_S, compare, random_log
from tests.support.virtual_time import in_virtual_time

SMALL_LIMITS = {"message_bytes": 2_048, "fields_bytes": 2_048}  # With these, a few kB make several parts.
FILLER = "and so on, " * 200  # a little more than one part
START = f"order paid\n{FILLER[:1_100]}"  # long enough to decide the kind
CONDITIONS = [
    "",
    "amount>0",
    "status>=500",
    "level>=error",
    "-level=debug -service=cart",
    "level>=error OR @record(status)>=500",
    "@service=shop took<50",
    'amount>0 msg~".+"',
    "paid",  # in the first part
    "deadlock",  # in the last part
    "level=error deadlock",
    "@record(status)>=500 OR deadlock",
    "eu-west",  # in a field, which all parts repeat
]
TABLES = [
    "| stats count(), sum(amount), avg(took), p50(took), p99(took), distinct(amount)",
    "| stats count(), count() if (status>=500) by @level, @service",
    "| stats count() by @record(status)",
    "| math took * 2 as twice | where twice>10 | stats sum(twice) by service",
    "| sort -amount | limit 5 | fields amount, took",
    "| top 3 service",
]
LOGQL = [
    'sum by (service_name, detected_level) (count_over_time({service_name=~".+"}[30m]))',
    'sum(rate({service_name=~".+"} | status>=500 [1h]))',
    'sum(sum_over_time({service_name=~".+"} | unwrap amount [30m]))',
    'quantile_over_time(0.5, {service_name=~".+"} | unwrap took [1h]) by (service_name)',
    'sum(count_over_time({service_name=~".+"} |= "deadlock" [30m]))',
    'sum(count_over_time({service_name=~".+"} | decolorize |= "deadlock" [30m]))',
    'sum by (both) (count_over_time({service_name=~".+"} | label_format both="{{.status}}-{{.zone}}" [30m]))',
]
RULES = {
    "any match": ("status>=500", {}),
    "word": ("level=error deadlock", {}),
    "above": ("status>=500", {"above": 3, "by": ["service"], "window": "10s"}),
    "above with a word": ("level=error deadlock", {"above": 0, "window": "10s"}),
    "never": ("amount>0", {"above": 30, "window": "10s"}),
    "computed": ("amount>0 | stats sum(amount) as total by service | where total>200", {"window": "10s"}),
    "absence": ("amount>0", {"absent": "15s", "by": ["service"]}),
    "new kinds": ("level>=error", {"new": "1d"}),
    "new kinds with a word": ("level>=error deadlock", {"new": "1d"}),
}


def records(seed, count):
    """Random records, each with its text if it is short, and if it is padded. A third stay short."""
    chance = random.Random(seed)
    for amount in chance.sample(range(1, 100), count):
        fields = {
            "service": chance.choice(["shop", "cart"]),
            "level": chance.choice(["debug", "info", "error", "error"]),
            "status": chance.choice([200, 500, 503]),
            "amount": amount,
            "took": chance.choice([1, 10, 20, 9_000]),
            "zone": chance.choice(["eu-west", "us-east"]),
        }
        end = chance.choice(["deadlock", "done"])
        padding = chance.choice([0, 1, 3]) * FILLER
        yield START_S + chance.randrange(7_200), fields, f"{START}{end}", f"{START}{padding}{end}"


def store(log, seed, *, is_padded):
    """Send half of the records as JSON, and the others through Loki's API."""
    http = http_with(log.system, **SMALL_LIMITS)
    for number, (time_s, fields, short, padded) in enumerate(records(seed, 24)):
        text = padded if is_padded else short
        if number % 2:
            response = http.simulate_post("/v1/ingest", json={"time": time_s, "message": text, **fields})
        else:
            metadata = {name: str(value) for name, value in fields.items()}
            stream = {
                "stream": {"service": metadata.pop("service")},
                "values": [[f"{time_s}000000000", text, metadata]],
            }
            response = http.simulate_post("/loki/api/v1/push", json={"streams": [stream]})
        assert response.status_code < 300, response.text


def questions(seed):
    chance = random.Random(seed)
    yield "/v1/counts", {"step": "1h"}
    yield "/v1/counts", {"step": "all"}
    for condition in CONDITIONS:
        yield "/v1/counts", {"q": condition, "step": "30m", "by": chance.choice(["@level", "service", "status"])}
        yield "/v1/counts", {"q": condition, "step": "all", "of": "took", "bins": 4}
        yield "/v1/fields", {"q": condition, "name": "status"}
        for table in chance.sample(TABLES, 2):
            yield "/v1/table", {"q": f"{condition} {table}"}
    yield "/v1/table", {"q": "| stats count() if (deadlock), sum(amount) if (status>=500 OR deadlock), count() by zone"}
    yield "/v1/table", {"q": "level>=error | stats count(), max(@time) by @service"}
    for condition in ("deadlock", "paid", "paid deadlock", "status>=500 OR deadlock"):
        yield "/v1/table", {"q": f"{condition} | stats count(), sum(amount) by @record(kind), service"}
    for query in LOGQL:
        yield "/loki/api/v1/query_range", {"query": query}


def rows(log, query):
    return compare(log.ask, "/v1/table", {"q": query})["rows"]


@pytest.mark.parametrize(("seed", "every"), [(0, 5), *(pytest.param(n, 1, marks=pytest.mark.slow) for n in (1, 2))])
def test_padding_records_into_parts_changes_no_answer(seed, every):
    asked = list(questions(seed))[::every]
    with random_log(seed) as log:
        store(log, seed, is_padded=False)
        expected = [log.ask(*question) for question in asked]

    with random_log(seed) as log:
        store(log, seed, is_padded=True)
        assert len(log.ask("/v1/messages", {"q": f"{PART}=*"})["messages"]) > 24
        for move in (lambda: None, lambda: log.seal(has_kinds=True), log.merge):
            move()
            for question, answer in zip(asked, expected, strict=True):
                assert answer == log.ask(*question), question


def test_padding_records_into_parts_changes_no_firing():
    @in_virtual_time
    async def notifications(messages):
        async with AlertWorld(hosts=("c",)) as world:
            for name, (query, options) in RULES.items():
                world.define(name.replace(" ", "-"), query, **options)
            await sleep(11)
            for number, message in enumerate(messages):  # Their ids must ascend.
                world.post(message["msg"], time_ms=world.clock_ms("c") - 500 + number, **message["fields"])
            await sleep(25)
            sent = (content.notification for content in world.receivers.received["ops"])
            return sorted((n.rule, n.group, str(n.occasion), n.count, len(n.ids)) for n in sent)

    results = []
    for is_padded in (False, True):
        with random_log(0) as log:
            store(log, 0, is_padded=is_padded)
            messages = log.ask("/v1/messages", {"limit": 1_000})["messages"]
        results.append(notifications(messages))

    assert results[0] == results[1]
    assert {"any-match", "word", "above", "above-with-a-word", "computed"} <= {rule for rule, *_ in results[0]}


@pytest.mark.parametrize("distance", [1, 500, -500], ids=["one request", "several", "falling ids"])
def test_a_word_in_a_later_part_finds_the_error_and_fires_a_rule_for_new_kinds(system, http, distance):
    parts = [("1/3", "cannot save the order"), ("2/3", "and so on"), ("3/3", "found a deadlock")]
    fields = [{PART: part, ENTRY: "a1", "level": "error"} for part, _ in parts]
    now_ns = time.time_ns()
    messages = [Message(ids.id_at(now_ns, 1_000 + n * distance), parts[n][1], canonical(fields[n])) for n in range(3)]
    system.store(messages)

    (row,) = http.simulate_get("/v1/errors", params={"q": "deadlock"}).json["errors"]
    assert ("cannot save the order", 1) == (row["pattern"], row["messages"])

    # The first part is outside this range, as it may be outside a node's batch.
    after, before = ids.around(messages[2].id)
    request = Count(
        step_ms=ALL_MS, after=after, before=before, search=encoded_search(parse("deadlock")), group=(RECORD_KIND,)
    )
    (summary,) = system.client.ask(LOGGING, request, Counted).summaries
    assert [(["cannot save the order"], 1)] == [(list(values_of(key)), count) for key, count in summary.values]

    @in_virtual_time
    async def notifications():
        async with AlertWorld(hosts=("c",)) as world:
            world.define("new", "level>=error deadlock", new="1d")
            for (_, text), some in zip(parts, fields, strict=True):
                await sleep(3)
                world.post(text, **some)
            await sleep(60)
            return [content.notification for content in world.receivers.received["ops"]]

    (notification,) = notifications()
    assert "cannot save the order" in str(notification)


def test_an_order_with_a_long_trace_is_summed_once(http):
    trace = "\n".join(f"    at com.shop.Order.write{n}(Order.java:{n}) with some more text" for n in range(3_000))
    long = {"message": "order paid", "level": "error", "status": 500, "amount": 100, "took_ms": 9_000, "stack": trace}
    short = {"message": "order paid", "level": "info", "status": 200, "amount": 1, "took_ms": 10}
    http.simulate_post("/v1/ingest", json=[long, short, short, short])

    def table(query):
        return http.simulate_get("/v1/table", params={"q": query}).json["rows"]

    assert [[103, 2257.5, 10]] == table("amount>0 | stats sum(amount), avg(took_ms), p50(took_ms)")
    assert [[1]] == table("status>=500 | stats count()")
    assert [[100]] == table("write2500 | stats sum(amount)")
    assert [[1, 100, 4]] == table("| stats count() if (write2500), sum(amount) if (write2500), count()")
    assert [[1]] == table("| stats count() if (status>=500 OR write2500)")
    ((total, mean, longest),) = table("| stats sum(len(msg)), avg(len(msg)), max(len(msg))")
    assert total / 4 == mean
    assert longest > 60_000
    assert [[5]] == table(f"{PART}=* | stats count()")
    assert 5 == len(http.simulate_get("/v1/messages", params={"q": "status>=500"}).json["messages"])


@pytest.mark.parametrize("is_sealed", [False, True])
def test_sizes_add_up_all_parts(is_sealed):
    selector = '{service_name=~".+"}'
    size = sum(len(padded) for *_, padded in records(0, 24))

    def total(query):
        (series,) = compare(log.ask, "/loki/api/v1/query_range", {"query": query})["data"]["result"]
        return sum(int(value) for _, value in series["values"])

    with random_log(0) as log:
        store(log, 0, is_padded=True)
        if is_sealed:
            log.seal(has_kinds=True)

        assert [[24, size]] == rows(log, "| stats count(), sum(len(msg))")
        assert [[size / 24]] == rows(log, "| stats avg(len(msg))")
        assert [[size / 2, 24]] == rows(log, "| math len(msg) / 2 as half | stats sum(half), count(amount)")
        lines = sum(
            len(line)
            for s in log.ask("/loki/api/v1/query_range", {"query": selector})["data"]["result"]
            for _, line in s["values"]
        )
        assert lines >= size
        assert lines == total(f"sum(bytes_over_time({selector}[30m]))")
        assert lines == total(f"sum(bytes_over_time({selector} | decolorize [30m]))")
        stats = log.ask("/loki/api/v1/index/stats", {"query": selector})
        assert (24, lines) == (stats["entries"], stats["bytes"])


def test_the_hourly_totals_notice_a_long_entry_that_arrives_later():
    with random_log(0) as log:
        log.add(5, hour=0)
        log.seal()
        assert [5] == [step["messages"] for step in log.ask("/v1/counts", {"step": "all"})["counts"]]

        http_with(log.system, **SMALL_LIMITS).simulate_post("/v1/ingest", json={"time": START_S, "msg": 3 * FILLER})

        assert [6] == [step["messages"] for step in log.ask("/v1/counts", {"step": "all"})["counts"]]


def test_parts_are_found_among_more_fields_than_an_index_lists():
    with random_log(0) as log:
        for number in range(30):
            fields = {f"field{number}_{n}": n for n in range(60)}
            log.http.simulate_post("/v1/ingest", json={"time": START_S, "msg": "wide", "level": "info", **fields})
        log.http.simulate_post("/v1/ingest", json={"time": START_S, "msg": 40 * FILLER, "level": "info"})
        log.seal()

        assert [["info", 31]] == rows(log, "| stats count() by @level")


async def test_parts_are_found_in_a_block_of_unsealed_messages():
    journal = MemoryJournal(MemoryTables(), itertools.count(100).__next__, sizes=SegmentLimits(block_rows=3))
    journal.maintenance.sealing = True  # Otherwise it makes no blocks.
    fields = [{}, {PART: "1/2"}, {PART: "2/2"}]
    messages = [Message(ids.id_at(START_S * 10**9, at), "text", canonical(some)) for at, some in enumerate(fields)]
    await journal.commit([range_of(messages)], None)

    reply = await Scanner(journal).scan(Count(step_ms=ALL_MS))

    assert [2] == [step.messages for step in reply.steps]
