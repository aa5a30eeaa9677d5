"""Polls the end of the log, to tell the alert evaluator whether new records have arrived, and how fast.

The evaluator sleeps while the log is idle, and slows down while it grows fast. A *trickle* is a slow but steady flow of
records. During a trickle the evaluator skips the poll, because it would almost always find something.
"""

from common.client.log_client import LogClient, loop_time
from common.flow_control.pacing import RateMeter
from common.protocol.requests_and_replies import Tail, Tailed

RATE_S = 1.0  # least time over which the rate of arrivals is measured
FAST_RATE = 2_000  # records a second; at a higher rate the evaluator leaves the processor to the writers
TRICKLE_RATE = 200  # records a second; below it, a round costs more than its records
TRICKLE_POLLS = 3  # A trickle begins when this many consecutive polls have found new records.
LASTING_S = 1.0  # After a pause in a trickle that has lasted this long, one such poll is enough.
TRICKLE_S = 15.0  # A trickle is assumed to go on for this long after a poll.


class Arrivals:
    """Follows the end of the log with Tail, and measures how fast it grows.

    Attributes:
        count: the messages that have arrived; a change of the node counts as one.
        is_idle: the last poll found no new message.
        is_fast: more than FAST_RATE messages arrive each second.
    """

    def __init__(self, client: LogClient) -> None:
        self.count = 0
        self.is_fast = False
        self._client = client
        self._end = "", 0
        self.is_idle = False
        self._meter = RateMeter(RATE_S, loop_time())
        self._trickle_polls = 0  # the consecutive polls that have found a few new records
        self._polled_s = 0.0
        self._has_paused = False

    @property
    def is_trickle(self) -> bool:
        """True if the next poll would probably find a few new records, so the evaluator can skip it."""
        return self._trickle_polls >= TRICKLE_POLLS and loop_time() - self._polled_s < TRICKLE_S

    def doubt_trickle(self) -> None:
        """Poll in every round until the rate has been measured again."""
        self._trickle_polls = 0

    def note_pause(self) -> None:
        """Another request has just found nothing new, so the log counts as idle after the next poll."""
        self._has_paused = True

    async def poll(self, *, may_wait: bool) -> bool:
        """Check whether the log has changed since the last call, and update the rate and the detection of trickles.

        A *trickle* is a slow but steady flow of records, during which the evaluator skips this poll. The end of the log
        is a sequence number within a *journal*, which belongs to one logging node. If `may_wait` is set and the log was
        idle, the request waits up to TAIL_S for a new record.
        """
        # The node waits only if the request names its journal. With "", it answers at once with the end of its log.
        journal, after = self._end
        request = Tail(journal=journal if may_wait and self.is_idle else "", after=after, topics=())
        reply = await self._client.ask(request, Tailed)
        has_changed = (reply.journal, reply.next) != self._end or reply.more
        self.is_idle = self._has_paused or not has_changed
        # `_has_paused` means that a trickle has just dried up. No polls are made during one, so it has lasted since the
        # previous poll. If that was a while ago, it will probably resume.
        may_resume = self._has_paused and loop_time() - self._polled_s > LASTING_S
        self._has_paused = False
        self._end = reply.journal, reply.next

        # Count the new messages. Sequence numbers of different journals cannot be compared, so a change of journal
        # counts as 1, and the very first poll as 0.
        self.count += max(reply.next - after, 0) if reply.journal == journal else bool(journal)
        self._polled_s = loop_time()
        rate = self._meter.per_second(self._polled_s, self.count)
        self.is_fast = rate > FAST_RATE

        # A trickle is recognised after TRICKLE_POLLS polls in a row that have found records at a low rate.
        if may_resume:  # The next poll that finds new records resumes the trickle.
            self._trickle_polls = TRICKLE_POLLS - 1
        elif self.is_idle or rate > TRICKLE_RATE:
            self._trickle_polls = 0
        else:
            self._trickle_polls += 1
        return has_changed
