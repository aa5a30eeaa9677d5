"""Serves the pages of a table query's answer: computes the table once, and keeps it until the client has fetched it."""

import asyncio
import secrets
from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass

from msgspec.structs import replace

from common.errors import TableLimitError
from common.flow_control.async_change_signal import Notifier
from common.query.protocol.tables import Tabulate, Tabulated

UNFETCHED_S = 30.0  # a table is dropped if no page is fetched within this time; a facade may wait for memory meanwhile


@dataclass
class _Table:
    pages: list[Tabulated]
    computation: int
    expiry: asyncio.TimerHandle | None = None


class TablePager:
    """The finished tables of the node at `address`, by the `table_key` of their requests.

    No table starts while the pages that wait to be fetched have more than `limit_bytes`.
    """

    def __init__(
        self, address: str, compute: Callable[[Tabulate], Awaitable[list[Tabulated]]], limit_bytes: int
    ) -> None:
        self._address, self._compute, self._limit_bytes = address, compute, limit_bytes
        self._has_dropped = Notifier()
        self._tables: dict[Hashable, _Table] = {}

    async def page(self, request: Tabulate) -> Tabulated:
        """Return the requested page of a table, and compute the table first unless it is kept.

        A table that is too large gives a page with a `refusal`. A table is dropped when its last page is fetched.

        Raises:
            InvalidMessageError, StoreError: as a scan does.
        """
        key = request.table_key()
        table = self._take(key)
        if table is None:
            # Wait until the unfetched pages leave room. The random `computation` identifies this result to the client.
            while self._kept_bytes() > self._limit_bytes:
                await self._has_dropped.wait()
            try:
                table = _Table(await self._compute(request), computation=secrets.randbits(63))
            except TableLimitError as error:
                return Tabulated(rows=b"[]", refusal=str(error), node=self._address)
        last = len(table.pages) - 1
        # `request.run` names the computation from which the client has its earlier pages. If this is another one, as
        # after a failover, the rows may differ, so the client gets page 0 and begins again.
        number = min(request.page, last) if request.run == table.computation else 0

        # `_take` has removed the table. Put it back while pages remain, until it expires.
        if number < last:
            self._take(key)  # another attempt may have computed it meanwhile
            self._tables[key] = table
            table.expiry = asyncio.get_running_loop().call_later(UNFETCHED_S, self._take, key)
        return replace(table.pages[number], run=table.computation, pages=len(table.pages), node=self._address)

    def _kept_bytes(self) -> int:
        return sum(len(page.rows) for table in self._tables.values() for page in table.pages)

    def _take(self, key: Hashable) -> _Table | None:
        """Remove a table, if it is kept."""
        table = self._tables.pop(key, None)
        if table and table.expiry:
            table.expiry.cancel()
            self._has_dropped.notify()
        return table
