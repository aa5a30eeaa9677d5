"""Holds back the answer to a repeated message until its first record is on the disk of every member.

A *repeat* is a message whose idempotency key and content a record has already. It gets no record of its own, so that a
client's retry costs less than its first attempt. The first record may come from any origin, and a key's claim does not
say from which. So a repeat waits for all records that this replica had when it decided about the key.
"""

from collections import deque
from collections.abc import Sequence
from typing import NamedTuple

from nodes.replication.core.effects import AppendOutcome, FinishAppend, Token
from nodes.replication.core.state import Replica, Versions

ID_BYTES = 100  # the memory that the id of a waiting message takes


class _RepeatedAppend(NamedTuple):
    """An append with repeats: its outcome if all goes well, the records that some disk may lack, and its size."""

    finish: FinishAppend
    unconfirmed: Versions
    bytes: int


class RepeatedAppends:
    """The appends that contain repeats, and wait for confirmations.

    Attributes:
        pending_bytes: the size of their ids, and of their new records.
    """

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._waiting: deque[_RepeatedAppend] = deque()
        self.pending_bytes = 0

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, token: Token, stored_as: Sequence[str], conflicts: Sequence[int], record_bytes: int) -> None:
        """Let an append wait for every record that this replica has or is about to commit, including its new ones."""
        replica = self._replica
        unconfirmed = {
            origin: upto for origin, upto in replica.pending.items() if replica.on_all_members(origin) < upto
        }
        vector = replica.reply_vector(replica.pending)
        finish = FinishAppend(token, AppendOutcome.STORED, stored_as=stored_as, conflicts=conflicts, vector=vector)
        size = record_bytes + ID_BYTES * len(stored_as)
        self._waiting.append(_RepeatedAppend(finish, unconfirmed, size))
        self.pending_bytes += size

    def take_confirmed(self) -> list[FinishAppend]:
        """Remove and return the appends whose records all members have, and ask the members about the next one.

        Each append waits for at least the records of the one before it, so they are confirmed in order.
        """
        on_all_members = self._replica.on_all_members
        confirmed = []
        while self._waiting:
            finish, unconfirmed, size = self._waiting[0]
            if any(on_all_members(origin) < upto for origin, upto in unconfirmed.items()):
                self._ask_members(unconfirmed)
                break
            self._waiting.popleft()
            self.pending_bytes -= size
            confirmed.append(finish)
        return confirmed

    def take_all(self) -> list[FinishAppend]:
        """Remove and return all appends, because they have failed."""
        finishes = [waiting.finish for waiting in self._waiting]
        self._waiting.clear()
        self.pending_bytes = 0
        return finishes

    def _ask_members(self, unconfirmed: Versions) -> None:
        """Send a heartbeat to each member that may lack records of other origins. Its answer says what it has.

        Our own records need no question, because a member confirms them anyway.
        """
        replica = self._replica
        for peer in replica.members:
            may_lack_records = any(
                origin != replica.incarnation and peer.vector.get(origin, 0) < upto
                for origin, upto in unconfirmed.items()
            )
            may_ask_again = replica.now_s - peer.contacted_s >= replica.settings.pause_s
            if may_lack_records and may_ask_again and not peer.owes_state:
                replica.heartbeat(peer)
