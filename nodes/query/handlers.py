"""Handles the requests for scans and tables on a logging node."""

from typing import cast

from msgspec import structs

from common.query.protocol.summary_requests import ScanReply, ScanRequest
from common.query.protocol.tables import Tabulate, Tabulated
from nodes.handlers.read_barrier import ReadBarrier
from nodes.query.query_engine import Scanner
from nodes.query.reducers.table.result_pages import TablePager


class QueryHandler:
    """Runs queries through the read barrier. `address` is the host:port of this node."""

    def __init__(self, address: str, scanner: Scanner, barrier: ReadBarrier) -> None:
        self._address = address
        self._scanner = scanner
        self._barrier = barrier
        self._tables = TablePager(address, scanner.table, scanner.memory.answer_bytes)

    async def scan(self, request: ScanRequest) -> ScanReply:
        reply, vector = await self._barrier.read(request, lambda: self._scanner.scan(request))
        return cast("ScanReply", structs.replace(reply, node=self._address, vector=vector))

    async def tabulate(self, request: Tabulate) -> Tabulated:
        reply, vector = await self._barrier.read(request, lambda: self._tables.page(request))
        return structs.replace(reply, vector=vector)
