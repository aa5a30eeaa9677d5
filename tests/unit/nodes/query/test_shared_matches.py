"""The requests for one search test each row once, and never get a match that was removed or is in another topic."""

import math
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from common import ids
from common.errors import OverrunError
from common.protocol.requests_and_replies import Read
from common.query.protocol.summary_requests import Count, Survey
from nodes.query.evaluation import apply_search_to_batch
from nodes.query.evaluation.filters import Evaluator
from nodes.query.reducers.field_listing import FieldReducer
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.query.shortcuts import shared_matches
from tests.unit.nodes.query.small_logs import NOW_MS, Node, indexed_batch, message, search_of

pytestmark = pytest.mark.shortcuts

MESSAGES = [message(f"loan {47_113 + n % 3}", ms=NOW_MS + 1_000 * n, n=n) for n in range(12)]
NUMBER = search_of("47113")


async def sealed(messages=MESSAGES, indexed_rows=0):
    node = Node(indexed_rows=indexed_rows, group_rows=4)
    await node.add_sealed(messages)
    return node


async def listed(node, **options):
    reply = await node.scan(Survey(search=NUMBER, **options))
    return sorted(int(value) for value, _ in dict(reply.fields)["n"].values)


@pytest.fixture
def tested(monkeypatch):
    """The rows whose texts a search has tested."""
    rows = []
    test = Evaluator.test_texts
    monkeypatch.setattr(
        Evaluator, "test_texts", lambda self, *rest: rows.extend(self.batch.file_rows) or test(self, *rest)
    )
    return rows


@pytest.mark.parametrize("indexed_rows", [0, 100])
async def test_requests_with_any_reducer_and_range_test_each_row_once(tested, indexed_rows):
    node = await sealed(indexed_rows=indexed_rows)
    page = await node.scan(Read(after="", limit=1, search=NUMBER, newest_first=True))
    assert [entry.id for entry in page.entries] == [MESSAGES[9].id]
    assert 0 not in tested

    assert await listed(node, after=MESSAGES[6].id) == [9]
    assert await listed(node) == [0, 3, 6, 9]
    assert len((await node.scan(Count(step_ms=1_000, search=NUMBER, before=MESSAGES[6].id))).steps) == 2
    assert list((await node.table("47113 | stats sum(n)")).rows()) == [[18]]
    assert sorted(tested) == list(range(12))


@pytest.mark.parametrize("indexed_rows", [0, 100])
async def test_topics_erasures_and_retention_apply_to_a_search_that_was_made_before(indexed_rows):
    node = await sealed([*MESSAGES, message("47113", "audit", ms=NOW_MS + 20_000, n=20)], indexed_rows)
    assert await listed(node) == [0, 3, 6, 9, 20]
    assert await listed(node, topics=("",)) == [0, 3, 6, 9]
    await node.remove(await node.journal.plan_erasure(MESSAGES[6].id))
    assert await listed(node) == [0, 3, 9, 20]
    await node.remove(await node.journal.plan_cutoffs(ids.first_id(NOW_MS + 2_000)))
    assert await listed(node) == [3, 9, 20]


async def test_a_part_is_skipped_only_after_all_its_rows_were_searched():
    node = await sealed([*MESSAGES, message("loan 47119", ms=NOW_MS + 20_000)])
    last = search_of("47119")
    assert (await node.scan(Survey(search=last, before=MESSAGES[3].id))).messages == 0
    assert (await node.scan(Survey(search=last))).messages == 1


async def test_matches_count_towards_the_limit_on_all_caches():
    node = await sealed()
    segments = node.journal.engine.segments
    await listed(node)
    assert segments.matches.size_bytes

    segments.cache_budget.limit_bytes = 100
    assert (await node.scan(Survey(search=search_of("47114")))).messages == 4
    assert not segments.matches.size_bytes


async def test_a_field_list_that_is_asked_for_again_counts_nothing(monkeypatch):
    node = await sealed()
    first = await node.scan(Survey(after=MESSAGES[0].id))
    monkeypatch.delattr(FieldReducer, "count_fields")
    assert await node.scan(Survey(after=MESSAGES[0].id)) == first


async def test_a_cancelled_search_leaves_no_matches():
    batch = await indexed_batch(MESSAGES)
    limits = ScanLimits(math.inf)
    limits.cancel()
    with pytest.raises(OverrunError):
        apply_search_to_batch.matching(batch, NUMBER, limits)
    assert apply_search_to_batch.matching(batch, NUMBER).true_count == 4


@pytest.mark.parametrize(("wait_s", "searches"), [(60, 1), (0, 2)])
async def test_a_request_waits_for_a_running_search_but_not_for_ever(monkeypatch, wait_s, searches):
    batch = await indexed_batch(MESSAGES)
    threads = []
    both_search = threading.Event()
    test = Evaluator.test_texts

    def slow_test(*arguments):
        threads.append(threading.get_ident())
        if len(threads) == 2:
            both_search.set()
        both_search.wait(60 if searches == 2 else 0.05)
        return test(*arguments)

    monkeypatch.setattr(Evaluator, "test_texts", slow_test)
    monkeypatch.setattr(shared_matches, "WAIT_S", wait_s)
    with ThreadPoolExecutor(2) as pool:
        masks = list(pool.map(apply_search_to_batch.matching, [batch] * 2, [NUMBER] * 2))
    assert [mask.true_count for mask in masks] == [4, 4]
    assert len(threads) == searches
