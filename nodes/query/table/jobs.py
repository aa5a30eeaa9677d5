"""The tables that a node computes or keeps for clients. A client polls for its table, and then fetches the pages."""

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from msgspec.structs import replace

from common.errors import RefusedError, TableLimitError
from common.protocol.messages import Code
from common.protocol.tables import POLL_S, Tabulate, Tabulated

ABANDONED_S = 3.0  # a table is dropped if no request asks for it within this time
JOBS = 64  # limit on the tables that run, wait for their turn, or wait to be fetched
KEPT_BYTES = 400_000_000  # no table starts while the pages that wait to be fetched are larger


@dataclass
class _Job:
    pages: "asyncio.Future[list[Tabulated]]"
    expiry: asyncio.TimerHandle | None = None
    run: int = field(default_factory=lambda: secrets.randbits(63))

    @property
    def nbytes(self) -> int:
        has_pages = self.pages.done() and not self.pages.exception()
        return sum(len(page.rows) for page in self.pages.result()) if has_pages else 0


class TableJobs:
    """The tables of the node at `address`, by the numbers that their clients have chosen."""

    def __init__(self, address: str, compute: Callable[[Tabulate], Awaitable[list[Tabulated]]]) -> None:
        self._address, self._compute = address, compute
        self._jobs: dict[int, _Job] = {}

    async def page(self, request: Tabulate) -> Tabulated:
        """Start a table unless it is known, and wait at most POLL_S for it.

        Raises:
            RefusedError: there are too many tables.
            InvalidMessageError, StoreError: as a scan does.
        """
        if not (job := self._jobs.get(request.job)):
            if len(self._jobs) >= JOBS or sum(other.nbytes for other in self._jobs.values()) > KEPT_BYTES:
                raise RefusedError(self._address, f"{self._address} is busy with other tables", Code.OVERLOADED)
            job = self._jobs[request.job] = _Job(asyncio.ensure_future(self._compute(request)))
        if job.expiry:
            job.expiry.cancel()
        job.expiry = asyncio.get_running_loop().call_later(ABANDONED_S, self._drop, request.job)
        await asyncio.wait([job.pages], timeout=POLL_S)
        if not job.pages.done() or job.pages.cancelled():
            return Tabulated(rows=b"[]", run=job.run, pages=0, node=self._address)
        if job.pages.exception():
            self._drop(request.job)
        try:
            pages = job.pages.result()
        except TableLimitError as error:
            return Tabulated(rows=b"[]", refusal=str(error), node=self._address)
        number = min(request.page, len(pages) - 1) if request.run == job.run else 0
        if number == len(pages) - 1:
            self._drop(request.job)
        return replace(pages[number], run=job.run, pages=len(pages), node=self._address)

    def _drop(self, number: int) -> None:
        if job := self._jobs.pop(number, None):
            job.pages.cancel()
            if job.expiry:
                job.expiry.cancel()
