"""The blocking steps of one table query: scan for a turn, spill to the disk, and finish. `Scanner` schedules them."""

import contextlib

from common.errors import Cause, InvalidMessageError, OverrunError, TableLimitError
from common.protocol.search import TOO_COSTLY
from common.query.protocol.tables import Tabulate, Tabulated
from nodes.query.reducers.table import finish_and_encode
from nodes.query.reducers.table.reducer import TableReducer
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.query.resources.spill import Workspace
from nodes.query.scan.loop import Scan
from nodes.storage.read_snapshot import Snapshot


class TableJob:
    """The steps of a table, which all block. `limits` apply to the stages after the scan."""

    def __init__(self, request: Tabulate, limits: ScanLimits, workspace: Workspace) -> None:
        self.request = request
        self._limits = limits
        self._reducer = TableReducer(request, limits, workspace)
        self._scan = Scan(self._reducer)
        self._unmatched = 0

    @property
    def is_scanned(self) -> bool:
        return self._scan.is_done

    @property
    def is_large(self) -> bool:
        return self._reducer.is_large()

    @property
    def is_medium(self) -> bool:
        """True if its state can still be merged at once."""
        return self._reducer.nbytes <= self._limits.memory.merged_bytes

    def advance(self, snapshot: Snapshot, limits: ScanLimits) -> None:
        """Scan for one turn."""
        self._scan.advance(snapshot, limits)
        self._unmatched += sum(map(len, self._scan.unmatched))
        self._scan.unmatched.clear()

    def spill(self) -> None:
        """Move the state to the disk before a wait. On a full disk, it waits in memory."""
        with contextlib.suppress(TableLimitError):
            self._reducer.spill()

    def finish(self) -> list[Tabulated]:
        """The pages after the scan. Raises TableLimitError, or InvalidMessageError if a stage is too costly."""
        try:
            return finish_and_encode.pages_of(self._reducer, self._unmatched, self._limits)
        except OverrunError as error:
            raise InvalidMessageError(TOO_COSTLY, Cause.COSTLY_SEARCH) from error
