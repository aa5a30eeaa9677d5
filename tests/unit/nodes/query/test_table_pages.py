"""A table is computed once for all its pages, and is kept only while its client fetches them."""

import asyncio

from common.client.log import loop_time
from common.protocol.tables import Tabulate, Tabulated
from nodes.query.table.pages import UNFETCHED_S, TablePager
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


@in_virtual_time
async def test_a_table_waits_until_unfetched_pages_have_left_the_memory():
    computed = []
    pager = pager_of(computed, limit_bytes=5)
    await pager.page(Tabulate(plan="", job=1))
    await asyncio.wait_for(pager.page(Tabulate(plan="", job=2)), 2 * UNFETCHED_S)

    assert loop_time() >= UNFETCHED_S
    assert [1, 2] == computed
