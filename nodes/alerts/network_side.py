"""Tracks whether the evaluator may be on one side of a split, from how many messages nodes its election reaches."""

import math

from common.client.log_client import loop_time

# After a split, a rule may continue from the other side's state, and so fire for a silence that only that side saw.
AFTERMATH_S = 600.0


class NetworkSide:
    """A dead host and one that is cut off look the same, so both count as missing.

    Attributes:
        lacks_majority: this node reaches at most half of the hosts, counting its own.
    """

    def __init__(self) -> None:
        self.lacks_majority = False
        self._host_last_missing_s = -math.inf

    def note(self, reached: int, hosts: int) -> None:
        """Record how many hosts this node has `reached`, and how many the cluster has. Both include its own."""
        self.lacks_majority = 2 * reached <= hosts
        if reached < hosts:
            self._host_last_missing_s = loop_time()

    @property
    def may_lack_matches(self) -> bool:
        """True if a host is missing or was so recently. That host may have matches which the rules have not seen."""
        return loop_time() - self._host_last_missing_s < AFTERMATH_S
