"""Checks that a scan makes on the side, so that the facade can skip a second search for hints about the query.

For example, if every compared value was a number, the facade need not search for one that was not. The checks here do
nothing; the shortcuts `readability` and `omissions` provide the real ones.
"""

from common.protocol.requests_and_replies import BaseScan
from common.query.conditions.search_cost_limits import TimeBudget
from nodes.query.shortcut_hooks import hook
from nodes.storage.arrow_batch_exports import Batch
from nodes.storage.search_index_exports import PartIndex


class AdviceCheck:
    """Looks at the whole range of a scan, in any thread. This base class checks nothing.

    Attributes:
        holds: True until the first doubt; None if nothing is checked.
    """

    holds: bool | None = None

    def add(self, batch: Batch, budget: TimeBudget) -> None:
        """Check a batch, after the stages of the search."""

    def add_part(self, part: PartIndex) -> None:
        """Check a part that the scan skips."""


@hook
def for_readability(_request: BaseScan, /) -> AdviceCheck:
    """The check for `BaseScanReply.is_readable`."""
    return AdviceCheck()


@hook
def for_omissions(_request: BaseScan, /) -> AdviceCheck:
    """The check for `BaseScanReply.omits_nothing`."""
    return AdviceCheck()
