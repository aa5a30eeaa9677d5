"""A table outlasts its requests, but not its client."""

import asyncio

import pytest

from common.errors import RefusedError
from common.protocol.tables import Tabulate, Tabulated
from nodes.query.table import jobs


def test_a_slow_table_is_computed_once_and_fetched_in_pages(monkeypatch):
    monkeypatch.setattr(jobs, "POLL_S", 0)
    monkeypatch.setattr(jobs, "JOBS", 1)

    async def scenario():
        result = asyncio.Future()
        tables = jobs.TableJobs("a:1", lambda _: result)
        pending = await tables.page(Tabulate(plan="", job=1))
        with pytest.raises(RefusedError):
            await tables.page(Tabulate(plan="", job=2))
        result.set_result([Tabulated(rows=b"[[1]]"), Tabulated(rows=b"[[2]]")])
        after_failover = await tables.page(Tabulate(plan="", job=1, run=pending.run + 1, page=1))
        last = await tables.page(Tabulate(plan="", job=1, run=pending.run, page=1))

        assert (0, b"[[1]]", b"[[2]]", 2) == (pending.pages, after_failover.rows, last.rows, last.pages)
        assert (await tables.page(Tabulate(plan="", job=2))).pages

    asyncio.run(scenario())


def test_a_table_that_nobody_asks_for_is_cancelled(monkeypatch):
    monkeypatch.setattr(jobs, "ABANDONED_S", 0)

    async def scenario():
        result = asyncio.Future()
        await jobs.TableJobs("a:1", lambda _: result).page(Tabulate(plan="", job=1))

        assert result.cancelled()

    asyncio.run(scenario())
