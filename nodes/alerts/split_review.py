"""Keeps the firings that a split has caused from reaching a destination, if the log refutes them before they are sent.

A firing is a *suspect* if it says that a host is down, or reports an absence while a host is missing. Before an
attempt, `split_evidence.py` searches the log. A refuted firing stays queued while its group fires, because the fault
may yet become real. Then it is dropped together with its end. The same happens to an absence that only repeats that a
host is down; see `down_host_silences.py`. A firing that repeats an open alert about a host is dropped too, but that
alert still gets its end.

When a cut ends, the destination can be reached some seconds before the logs have merged. So a side without a majority
first only tries to connect. If that has failed and then succeeds, its suspects wait for MERGE_S.
"""

import asyncio
import enum
import math
from collections.abc import Callable, Sequence
from typing import NamedTuple

import structlog

from common.alerts.notifications import Occasion
from common.alerts.rules import RuleKind
from common.client.log_client import LogClient, loop_time
from common.errors import CostlyQueryError, DeliveryError, TableLimitError, UnavailableError
from nodes.alerts.delivery_backlog import QueuedDelivery
from nodes.alerts.delivery_ledger import Ledger
from nodes.alerts.delivery_record import StoredDelivery, Subject
from nodes.alerts.delivery_sender import DeliverySender
from nodes.alerts.down_host_silences import DownHostSilences
from nodes.alerts.network_side import AFTERMATH_S, NetworkSide
from nodes.alerts.split_evidence import SplitEvidence, blames_a_host

log = structlog.get_logger()

MERGE_S = 45.0  # enough for the hosts to connect again, and to exchange their latest records
RECHECK_S = 10.0  # the pause of a suspect that is held back
EVIDENCE_S = 10.0  # limit on one review, during which the destination gets nothing else
# The log is busiest just after a merge, so a suspect is sent only if this many reviews in a row get no answer.
REVIEW_TRIES = 4

QueueOf = Callable[[Subject], Sequence[QueuedDelivery]]


class Verdict(enum.Enum):
    """What becomes of a delivery that is not to be sent now."""

    HOLD = enum.auto()
    UNREACHABLE = enum.auto()  # It is held too, and that counts as a failed attempt.
    DROP = enum.auto()


class _Refuted(NamedTuple):
    """When a group's false firings were last dropped, and whether an earlier attempt may have delivered one."""

    dropped_s: float
    may_have_arrived: bool


class SplitReview:
    """Reviews the due deliveries of one destination.

    Attributes:
        connection_error: why the destination could not be reached at the last try.
    """

    def __init__(
        self,
        destination: str,
        side: NetworkSide,
        client: LogClient,
        ledger: Ledger,
        sender: DeliverySender,
        *,
        now_ms: Callable[[], int],
    ) -> None:
        self.connection_error = ""
        self._destination = destination
        self._network_side = side
        self._client = client
        self._ledger = ledger
        self._sender = sender
        self._now_ms = now_ms
        self._down_hosts = DownHostSilences(destination, client, ledger, sender)
        self._hold_until_s = -math.inf  # until when suspects wait for the logs to merge
        self._false_firings: dict[Subject, _Refuted] = {}

    async def verdicts(self, due: Sequence[QueuedDelivery], queue_of: QueueOf) -> dict[QueuedDelivery, Verdict]:
        """Decide which due deliveries must be held back or dropped, because a network split may have caused them.

        A delivery that is missing from the result may be sent now. `queue_of` returns all queued deliveries of a
        subject, which is one group of one rule.
        """
        # A firing that has passed a review is reviewed again only after a failed request has reset `is_reviewed`.
        suspects = [
            waiting for waiting in due if not waiting.is_reviewed and self._may_be_false_firing(waiting.delivery)
        ]
        verdicts = await self._judge(suspects, queue_of) if suspects else {}
        for waiting in suspects:
            # A repeat need not be held any longer, whether or not the log refutes it.
            if self._repeats_open_host_alert(waiting.delivery):
                log.info("a firing is dropped, because its alert is open", rule=waiting.delivery.notification.rule)
                verdicts[waiting] = Verdict.DROP
        if self._false_firings:
            self._drop_needless_resolutions(due, verdicts)
        return verdicts

    def _drop_needless_resolutions(
        self, due: Sequence[QueuedDelivery], verdicts: dict[QueuedDelivery, Verdict]
    ) -> None:
        """Add a DROP to `verdicts` for each due "resolved" whose firing was dropped as false, and so never arrived.

        It also forgets each dropped firing after AFTERMATH_S, or as soon as its group has a true firing.
        """
        forget_before_s = loop_time() - AFTERMATH_S
        self._false_firings = {
            subject: firing for subject, firing in self._false_firings.items() if firing.dropped_s > forget_before_s
        }
        for waiting in due:
            delivery = waiting.delivery
            if delivery.is_firing:
                if waiting not in verdicts:  # A true firing goes out, so the group's next "resolved" must be sent.
                    self._false_firings.pop(delivery.subject, None)
            elif self._is_needless_resolution(delivery):
                verdicts[waiting] = Verdict.DROP

    def note_attempt(self, waiting: QueuedDelivery) -> None:
        """Record, just before a request, that a firing which may turn out to be false might reach the destination.

        Even a request that fails may have arrived. So if the firing is dropped later, its "resolved" must still be
        sent.
        """
        if self._may_be_false_firing(waiting.delivery) and not waiting.delivery.may_have_arrived:
            waiting.delivery.may_have_arrived = True
            self._ledger.record(waiting.delivery)

    def note_arrival(self, delivery: StoredDelivery) -> None:
        """Record whether a doubtful firing was delivered while this node was cut off from the majority.

        If a network split has two equal sides, the one that could reach the destination is believed afterwards.
        """
        delivery.arrived_in_split = self._network_side.lacks_majority and self._may_be_false_firing(delivery)

    def note_refuted(self, firing: StoredDelivery) -> None:
        """Remember that a firing was dropped as false, so that its end is dropped too.

        It was dropped by this evaluator or, just after the sides of a split have merged, by another one.
        """
        # If an earlier false firing of this group may have arrived, the destination still needs the "resolved".
        earlier = self._false_firings.get(firing.subject)
        may_have_arrived = firing.may_have_arrived or bool(earlier and earlier.may_have_arrived)
        self._false_firings[firing.subject] = _Refuted(loop_time(), may_have_arrived)

    def _may_be_false_firing(self, delivery: StoredDelivery) -> bool:
        """Check whether a delivery is a firing that a network split may have caused, and that the log could disprove.

        There are two such firings: "this host is down", and "this group is silent" if a host was unreachable when it
        was made, so that its messages may have been missing.
        """
        rule = self._sender.find_rule(delivery)
        if not rule or not delivery.is_firing:
            return False
        if delivery.had_values:  # Its group's values were erased, so the log cannot be searched for them.
            return False
        if rule.kind is RuleKind.ABSENT:
            has_same_grouping = rule.by == delivery.by  # An edit may have changed it since.
            return delivery.may_lack_matches and has_same_grouping
        return blames_a_host(delivery, rule)

    def _repeats_open_host_alert(self, firing: StoredDelivery) -> bool:
        """Check whether a firing announces that a host is down to a destination which already knows that.

        Logs merge piece by piece. So a returning host may read the warnings about itself, and fire, before it reads
        that the other side has reported them.
        """
        rule = self._sender.find_rule(firing)
        if not rule or not blames_a_host(firing, rule):
            return False
        repeats_on_purpose = rule.reports_each_window or firing.notification.occasion is Occasion.REMINDER
        return not repeats_on_purpose and self._ledger.repeated_announcement(firing) is not None

    def _is_needless_resolution(self, resolution: StoredDelivery) -> bool:
        """True if this resolves a firing that was dropped as false, and that the destination has never received."""
        false_firing = self._false_firings.get(resolution.subject)
        if not false_firing or false_firing.may_have_arrived:
            return False
        # The destination still needs it if another firing of this group has left the alert open there.
        return not self._ledger.is_open(self._destination, resolution.subject)

    async def _judge(self, suspects: Sequence[QueuedDelivery], queue_of: QueueOf) -> dict[QueuedDelivery, Verdict]:
        """Decide what to do with firings that a network split may have caused (`suspects`).

        All of them wait while the destination is unreachable, and for MERGE_S after that, so that the logs of both
        sides can merge. Then each is checked against the log. A false one is held or dropped. One for which the log
        gives no answer is held, until that has happened REVIEW_TRIES times in a row. The others get no verdict, and are
        marked as reviewed, so they are sent.
        """
        await self._try_connecting()
        if self.connection_error:
            return dict.fromkeys(suspects, Verdict.UNREACHABLE)
        if loop_time() < self._hold_until_s:
            return dict.fromkeys(suspects, Verdict.HOLD)

        is_false_by_suspect = await self._review(suspects, queue_of)
        verdicts = {}
        for waiting in suspects:
            has_answer = waiting in is_false_by_suspect
            if has_answer:
                waiting.failed_reviews = 0
                if is_false_by_suspect[waiting]:
                    verdicts[waiting] = self._hold_or_drop(waiting, queue_of(waiting.delivery.subject))
            else:
                waiting.failed_reviews += 1
                if waiting.failed_reviews < REVIEW_TRIES:
                    verdicts[waiting] = Verdict.HOLD
            waiting.is_reviewed = waiting not in verdicts
        return verdicts

    async def _review(self, suspects: Sequence[QueuedDelivery], queue_of: QueueOf) -> dict[QueuedDelivery, bool]:
        """Check each suspect firing against the log, and map it to True if it should not be sent.

        That is so if the log disproves it, or if it reports the silence of a host that is known to be down. After a
        timeout or an error, the suspects that were not checked yet are missing from the result.
        """
        is_false = {}
        evidence = SplitEvidence(self._client, self._ledger)
        try:
            async with asyncio.timeout(EVIDENCE_S):
                for waiting in suspects:
                    firing = waiting.delivery
                    rule = self._sender.rule(firing)
                    until_ms = self._fired_until_ms(firing, queue_of(firing.subject))
                    is_repeat = await self._down_hosts.explains(firing)
                    is_false[waiting] = is_repeat or await evidence.refutes(firing, rule, until_ms)
        except (TimeoutError, UnavailableError, CostlyQueryError, TableLimitError, DeliveryError) as error:
            log.info("the log cannot tell now whether a firing is false", reason=str(error) or "it is too slow")
        return is_false

    async def _try_connecting(self) -> None:
        """If this node is cut off from the majority, test whether it can reach the destination, and note any error.

        When the destination becomes reachable again, the network split has probably just ended. Suspect firings then
        wait for MERGE_S, so that the other side's records can arrive and disprove them.
        """
        was_unreachable = bool(self.connection_error)
        self.connection_error = ""
        if self._network_side.lacks_majority:
            self.connection_error = await self._sender.connection_error(self._destination)
        if was_unreachable and not self.connection_error:
            self._hold_until_s = loop_time() + MERGE_S

    def _fired_until_ms(self, firing: StoredDelivery, queued: Sequence[QueuedDelivery]) -> int:
        """Return until when the group went on firing after `firing`. `queued` has its deliveries, the oldest first.

        That is when its next queued delivery was made. Without one, it is now if the group still fires, and otherwise
        the end of the time that `firing` itself reports.
        """
        for waiting in queued:
            if waiting.delivery.sequence > firing.sequence:
                return waiting.delivery.notification.made_ms
        return self._now_ms() if self._still_fires(firing) else firing.notification.to_ms

    def _still_fires(self, firing: StoredDelivery) -> bool:
        """True unless the latest delivery for this firing's group says that it has ended."""
        return self._ledger.latest.get(firing.subject, firing).is_firing

    def _hold_or_drop(self, refuted: QueuedDelivery, queued: Sequence[QueuedDelivery]) -> Verdict:
        """Decide whether a firing that the log has refuted is held back or dropped.

        `queued` are all queued deliveries of its group. If it is the last one and the group still fires, it is held:
        the fault may yet become real, and nothing else would report that.
        """
        firing = refuted.delivery
        is_last = not queued or queued[-1] is refuted
        if is_last and self._still_fires(firing):
            return Verdict.HOLD
        firing.is_refuted = True
        self.note_refuted(firing)
        log.info(
            "a firing is withheld, because only a split or a host that is down caused it", rule=firing.notification.rule
        )
        return Verdict.DROP
