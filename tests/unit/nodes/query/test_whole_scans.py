"""Scans through several indexed files give the answers of their messages, in one turn or in many."""

import asyncio

import pytest
from msgspec.structs import replace

from common import ids
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Read
from common.query.grouping.group_by_dimensions import VALUE_CHARACTERS, values_of
from common.query.grouping.time_buckets import ALL_MS, HOUR_MS
from common.query.protocol.summary_requests import Classify, Count, Survey
from common.query.protocol.tables import Answer
from nodes.query import query_engine
from nodes.query.reducers import message_patterns
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.query.scan.loop import Scan
from nodes.query.shortcuts import hourly_sums
from tests.unit.nodes.query.small_logs import NOW_MS, Node, message, search_of, table_request

MINUTE_MS = 60_000
LONG = "x" * VALUE_CHARACTERS
MESSAGES = [
    # The first file
    message("took 1ms", ms=NOW_MS, host="a", n=1, path="/a/1", long=LONG + "a"),
    message("idle", ms=NOW_MS + 1_000, host="b", n="many", path="/a/2", long=LONG + "b"),
    message("ERROR took 2ms", ms=NOW_MS + MINUTE_MS, host="a", n=2),
    message("idle", ms=NOW_MS + 2 * MINUTE_MS, host="a", n=3),
    # The second file
    message("took 3ms", ms=NOW_MS + 3 * MINUTE_MS, host="b", n=4),
    message("user=eve left", ms=NOW_MS + 4 * MINUTE_MS, host="b", n=5),
]
EXTRACT = '| extract "took <ms>ms"'


@pytest.fixture(scope="module")
def files():
    node = Node(indexed_rows=0)
    asyncio.run(node.add_sealed(MESSAGES[:4]))
    asyncio.run(node.add_sealed(MESSAGES[4:]))
    return node


@pytest.fixture
def node(files):
    files.journal.scan_s = 60
    return files


@pytest.mark.parametrize(
    ("options", "counts"),
    [
        ({"search": search_of("took")}, {0: 1, 60: 1, 180: 1}),
        ({"search": search_of("host=a")}, {0: 1, 60: 1, 120: 1}),
        ({"search": search_of("-(host=a OR n=5)")}, {0: 1, 180: 1}),
        ({"search": search_of("host=a"), "after": MESSAGES[0].id, "before": MESSAGES[3].id}, {60: 1}),
        ({"search": search_of(f"{EXTRACT} | ms>1")}, {60: 1, 180: 1}),
        ({"step_ms": 1_000, "search": search_of("host=*")}, {0: 1, 1: 1, 60: 1, 120: 1, 180: 1, 240: 1}),
        ({"step_ms": 1_000, "before": MESSAGES[4].id}, {0: 1, 1: 1, 60: 1, 120: 1}),
    ],
)
async def test_each_match_is_counted_in_its_step(node, options, counts):
    reply = await node.scan(Count(**{"step_ms": MINUTE_MS} | options))
    assert {(step.begin_ms - NOW_MS) // 1_000: step.messages for step in reply.steps} == counts


@pytest.mark.parametrize(
    ("options", "values"),
    [
        ({"by": ("long",)}, {LONG: 2}),
        ({"by": ("absent", "path", "host")}, {"/a/1": 1, "/a/2": 1, "a": 2, "b": 2}),
        ({"by": ("@level",)}, {}),
        ({"by_level": True}, {"error": 1}),
    ],
)
async def test_by_counts_the_first_stored_field_that_a_message_has(node, options, values):
    [summary] = (await node.scan(Count(step_ms=ALL_MS, **options))).summaries
    assert dict(summary.values) == values


async def test_values_with_one_shape_are_one_group(node):
    [summary] = (await node.scan(Count(step_ms=ALL_MS, group=("@shape(path)",)))).summaries
    assert {values_of(key)[0]: count for key, count in summary.values} == {"/a/*": 2, None: 4}


@pytest.mark.parametrize(
    ("options", "values"),
    [
        ({}, {"a": 3, "b": 3}),
        ({"after": MESSAGES[1].id}, {"a": 2, "b": 2}),
        ({"search": search_of("idle")}, {"a": 1, "b": 1}),
    ],
)
@pytest.mark.parametrize("name", ["", "host"])
async def test_a_field_list_has_only_the_matches_in_its_range(node, name, options, values):
    reply = await node.scan(Survey(name=name, **options))
    assert dict(dict(reply.fields)["host"].values) == values


@pytest.mark.parametrize(
    ("query", "rows"),
    [
        ("| stats count(), count() if (level=error) by host", [["a", 3, 1], ["b", 3, 0]]),
        ("| stats count(path)", [[2]]),
        ("| stats count() by len(host)", [[1, 6]]),
        ("| rename path as host | stats count() if (host=*)", [[2]]),
        ("| math n * 2 as n | where n>8 | stats count()", [[1]]),
        (f"{EXTRACT} | stats count() if (ms>1)", [[2]]),
        ("| stats sum(n) if (host=b)", [[9]]),
    ],
)
async def test_a_table_counts_what_its_stages_have_made_of_the_stored_values(node, query, rows):
    assert list((await node.table(query)).rows()) == rows


async def test_a_table_that_takes_several_turns_counts_each_message_once(node):
    node.journal.scan_s = 0
    table = await node.table(f"{EXTRACT} | stats sum(ms)")
    assert list(table.rows()) == [[6]]
    assert table.messages == 6
    assert table.caveats.unmatched == 3


async def test_a_table_that_is_too_slow_for_a_trial_waits_for_its_turn(node, monkeypatch):
    monkeypatch.setattr(query_engine, "TABLES", 1)
    monkeypatch.setattr("nodes.query.resources.scheduling.QUICK_TURNS", 1)
    node.journal.scan_s = 0
    shared = query_engine.Scanner(node.journal)
    tables = await asyncio.gather(*(shared.table(table_request(f"{EXTRACT} | stats max(n)")) for _ in range(2)))
    assert [list(Answer(pages).rows()) for pages in tables] == [[[5]], [[5]]]


@pytest.mark.parametrize(("newest_first", "unmatched"), [(False, [1, 3, 5]), (True, [5, 3, 1])])
async def test_an_unmatched_message_is_counted_up_to_its_own_id(node, newest_first, unmatched):
    """A client may end its response after any message of a page."""
    page = await node.scan(Read(after="", limit=10, newest_first=newest_first, search=search_of(EXTRACT)))
    assert list(page.unmatched) == [(MESSAGES[number].id, 1) for number in unmatched]


async def test_a_reply_with_room_for_one_form_has_one_and_the_next_replies_have_the_others(node, monkeypatch):
    monkeypatch.setattr(message_patterns, "REPLY_FORMS", 1)
    request = Classify(after=MESSAGES[3].id)
    first = await node.scan(request)
    second = await node.scan(replace(request, before=first.next))
    assert [form.last_id for form in first.forms] == [MESSAGES[5].id]
    assert [form.last_id for form in second.forms] == [MESSAGES[4].id]


@pytest.mark.parametrize(
    ("query", "is_readable"),
    [
        ("n>0", False),
        ("path>0 host=none", True),
        ("n>0 OR n=many", True),
        ("path>0", False),
        (f"{EXTRACT} | ms>0", True),
        ('| extract "took <ms>s" | ms>0', False),
        (f'| extract "took <ms>s" | ms>0 {EXTRACT}', False),
        ("host=a", None),
    ],
)
@pytest.mark.shortcuts
async def test_a_scan_tells_whether_an_unreadable_value_may_have_cost_a_match(node, query, is_readable):
    assert (await node.scan(Read(after="", limit=10, search=search_of(query)))).is_readable is is_readable


@pytest.mark.shortcuts
async def test_a_readable_part_of_a_file_promises_nothing_about_its_rest(node):
    request = Read(after=MESSAGES[1].id, limit=10, search=search_of("n>0"))
    assert (await node.scan(request)).is_readable
    assert not (await node.scan(replace(request, after=""))).is_readable


@pytest.mark.parametrize(("query", "omits_nothing"), [("user=eve", False), ("host=a", True), ("idle", None)])
@pytest.mark.shortcuts
async def test_a_scan_tells_whether_a_text_has_the_wanted_pair_even_in_a_file_that_it_skips(node, query, omits_nothing):
    assert (await node.scan(Read(after="", limit=10, search=search_of(query)))).omits_nothing is omits_nothing


@pytest.mark.shortcuts
async def test_a_count_of_whole_hours_has_the_first_id_of_an_hour_and_continues_with_it(monkeypatch):
    monkeypatch.setattr(hourly_sums, "PAGE_MESSAGES", 2)
    node = Node()
    await node.add([Message(ids.first_id(NOW_MS + hour * HOUR_MS), "text") for hour in range(3)])
    request = Count(step_ms=HOUR_MS, before=ids.first_id(NOW_MS + 2 * HOUR_MS + 1))
    first = await node.scan(request)
    second = await node.scan(replace(request, after=first.next))
    assert [step.begin_ms for step in first.steps] == [NOW_MS, NOW_MS + HOUR_MS]
    assert [step.begin_ms for step in second.steps] == [NOW_MS + 2 * HOUR_MS]


async def test_a_scan_of_the_newest_first_goes_on_below_its_cursor(node):
    scan = Scan.of(Classify(search=search_of(EXTRACT)), ScanLimits(0), None)
    await node.journal.long_read(lambda snapshot: scan.advance(snapshot, ScanLimits(0)))
    assert not scan.is_done
    await node.journal.long_read(lambda snapshot: scan.advance(snapshot, ScanLimits(60)))
    reply = await node.journal.long_read(scan.reply)
    assert sum(form.messages for form in reply.forms) == len(MESSAGES)
    assert min(form.first_ms for form in reply.forms) == NOW_MS


async def test_the_fields_of_overlapping_blocks_stay_with_their_messages_in_any_range():
    node = Node(block_rows=2)
    messages = [message(ms=NOW_MS + n, **({f"f{n}": 1, "n": n} if n % 5 else {})) for n in range(12)]
    for block in (messages[::2], messages[1::2]):
        await node.add(block, is_packed=True)
    for first, last in ((0, 11), (2, 11), (0, 8), (5, 7)):
        bounds = {"after": ids.previous(messages[first].id), "before": ids.following(messages[last].id)}
        table = await node.table("| fields n", **bounds)
        assert [n for (n,) in table.rows()] == [str(n) if n % 5 else None for n in range(first, last + 1)]
