"""A table is computed once for all its pages, and is kept only while its client fetches them."""

import asyncio

from common.client.log_client import loop_time
from common.errors import TableLimitError
from common.query.protocol.tables import Tabulate, Tabulated
from nodes.query.reducers.table.result_pages import UNFETCHED_S, TablePager
from tests.support.virtual_time import in_virtual_time


def pager_of(computed, limit_bytes=1_000):
    """A pager of tables with two pages, which notes the job of each computation."""

    async def compute(request):
        computed.append(request.job)
        return [Tabulated(rows=b"[[1]]"), Tabulated(rows=b"[[2]]")]

    return TablePager("a:1", compute, limit_bytes)


@in_virtual_time
async def test_all_pages_are_of_one_computation():
    """A client that has pages of another node begins again."""
    computed = []
    pager = pager_of(computed)
    first = await pager.page(Tabulate(plan="", job=1, run=7, page=1))
    last = await pager.page(Tabulate(plan="", job=1, run=first.run, page=1))

    assert [b"[[1]]", b"[[2]]"] == [first.rows, last.rows]
    assert [1] == computed
    assert last.pages == 2
    assert last.node == "a:1"


@in_virtual_time
async def test_questions_without_a_job_do_not_share_their_pages():
    computed = []
    pager = pager_of(computed)
    first = await pager.page(Tabulate(plan="a"))
    other = await pager.page(Tabulate(plan="b"))
    last = await pager.page(Tabulate(plan="a", run=first.run, page=1, ticket=5))

    assert first.run == last.run != other.run
    assert [0, 0] == computed


@in_virtual_time
async def test_a_table_waits_until_unfetched_pages_have_left_the_memory():
    computed = []
    pager = pager_of(computed, limit_bytes=5)
    await pager.page(Tabulate(plan="", job=1))
    await asyncio.wait_for(pager.page(Tabulate(plan="", job=2)), 2 * UNFETCHED_S)

    assert loop_time() >= UNFETCHED_S
    assert [1, 2] == computed


@in_virtual_time
async def test_each_fetched_page_renews_the_time_for_the_next_and_the_last_one_drops_the_table():
    computed = []
    pager = pager_of(computed)
    first = await pager.page(Tabulate(plan="", job=1))
    for page in (0, 1):
        await asyncio.sleep(0.75 * UNFETCHED_S)
        await pager.page(Tabulate(plan="", job=1, run=first.run, page=page))
    assert [1] == computed

    await pager.page(Tabulate(plan="", job=1))
    assert [1, 1] == computed


@in_virtual_time
async def test_a_table_over_a_limit_is_answered_with_the_reason():
    async def compute(_request):
        raise TableLimitError("too large")

    reply = await TablePager("a:1", compute, 1_000).page(Tabulate(plan=""))
    assert reply.refusal == "too large"
    assert reply.node == "a:1"


@in_virtual_time
async def test_a_page_beyond_the_end_is_the_last_and_makes_room_for_a_waiting_table():
    pager = pager_of([], limit_bytes=5)
    first = await pager.page(Tabulate(plan="", job=1))
    waiting = asyncio.create_task(pager.page(Tabulate(plan="", job=2)))
    await asyncio.sleep(1)
    assert not waiting.done()

    assert (await pager.page(Tabulate(plan="", job=1, run=first.run, page=9))).rows == b"[[2]]"
    await waiting
    assert loop_time() == 1
