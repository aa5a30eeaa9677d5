"""Work that outlasts one attempt of its client."""

from asyncio import create_task, sleep
from types import SimpleNamespace

import pytest

from common.errors import Cause, StoreError
from common.protocol.requests_and_replies import Code
from nodes.handlers import resumable_requests
from nodes.handlers.resumable_requests import ABANDONED_S, ResumableRequests
from tests.support.virtual_time import in_virtual_time


class Node:
    """Runs work that takes some seconds, and counts how often it has begun and ended."""

    def __init__(self, *, stuck="", stalled="", members=()):
        core = SimpleNamespace(replica=SimpleNamespace(own="a:1", members=members), why_stuck=lambda _now_s: stuck)
        journal = SimpleNamespace(health=SimpleNamespace(why_stalled=lambda _now_s: stalled))
        self._requests = ResumableRequests(journal, SimpleNamespace(core=core))
        self.starts = self.ends = 0

    async def ask(self, ticket=1, work_s=100, *, is_read=True):
        async def work():
            self.starts += 1
            await sleep(work_s)
            self.ends += 1
            return "done"

        return await self._requests.answer(ticket, work, is_read=is_read)


@in_virtual_time
async def test_a_reply_follows_the_end_of_its_work_in_the_next_turn_of_the_loop():
    node = Node()
    asking = create_task(node.ask(work_s=0))
    while not node.ends:
        await sleep(0)
    await sleep(0)

    assert asking.done()


@in_virtual_time
async def test_a_repeated_request_gets_the_result_of_the_same_work():
    node = Node()
    assert Code.PENDING is (await node.ask(work_s=1)).code

    assert "done" == await node.ask()
    assert 1 == node.starts


@pytest.mark.parametrize(
    ("attempts", "pause_s", "starts"), [(1, ABANDONED_S - 0.1, 1), (1, ABANDONED_S + 0.1, 2), (20, 5, 1), (60, 11, 2)]
)
@in_virtual_time
async def test_work_is_abandoned_after_a_pause_that_grows_with_it_up_to_a_limit(attempts, pause_s, starts):
    node = Node()
    for _ in range(attempts):
        await node.ask()
    await sleep(pause_s)
    await node.ask()

    assert starts == node.starts


@in_virtual_time
async def test_the_limit_on_slow_reads_spares_running_reads_quick_reads_and_writes(monkeypatch):
    monkeypatch.setattr(resumable_requests, "PENDING_READS", 1)
    node = Node()
    await node.ask(1)

    assert Code.OVERLOADED is (await node.ask(2)).code
    assert Code.PENDING is (await node.ask(1)).code
    assert "done" == await node.ask(3, work_s=0)
    assert Code.PENDING is (await node.ask(4, is_read=False)).code
    await sleep(ABANDONED_S)
    assert Code.PENDING is (await node.ask(2)).code, "an abandoned read frees its place"


@in_virtual_time
async def test_stalled_reads_make_no_progress_but_writes_beside_them_do():
    assert Cause.PROGRESS == (await Node().ask()).cause
    assert Cause.PROGRESS != (await Node(stalled="disk").ask()).cause
    assert Cause.PROGRESS == (await Node(stalled="disk").ask(is_read=False)).cause


@in_virtual_time
async def test_a_stuck_node_sends_its_client_away_only_if_it_has_peers():
    with pytest.raises(StoreError):
        await Node(stuck="disk", members=["b:1"]).ask()

    alone = await Node(stuck="disk").ask()
    assert Code.PENDING is alone.code
    assert Cause.PROGRESS != alone.cause


@in_virtual_time
async def test_two_attempts_that_wait_for_the_same_work_both_get_its_result():
    node = Node()
    first = create_task(node.ask(work_s=0.1))

    assert "done" == await node.ask(work_s=0.1) == await first
    assert 1 == node.starts


@in_virtual_time
async def test_an_attempt_fails_if_another_one_has_cancelled_their_work():
    node = Node()
    first, second = create_task(node.ask()), create_task(node.ask())
    await sleep(0.1)
    first.cancel()

    with pytest.raises(StoreError):
        await second


@in_virtual_time
async def test_a_ticket_is_free_once_its_result_is_delivered_and_its_old_deadline_ends_no_later_work():
    node = Node()
    await node.ask(work_s=1)
    assert "done" == await node.ask()
    for _ in range(5):
        assert Code.PENDING is (await node.ask()).code

    assert 2 == node.starts


@in_virtual_time
async def test_a_read_that_is_refused_or_abandoned_stops_working(monkeypatch):
    monkeypatch.setattr(resumable_requests, "PENDING_READS", 1)
    node = Node()
    await node.ask(1, work_s=10)
    await node.ask(2, work_s=1.9)
    await sleep(20)

    assert 0 == node.ends
