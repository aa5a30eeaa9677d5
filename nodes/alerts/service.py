"""Runs alerts on a messages node: takes part in the election, evaluates rules when elected, and answers the facades."""

import asyncio
import math
import secrets
from collections.abc import Callable
from pathlib import Path

import structlog

from common import ids
from common.alerts.evaluator_protocol import AlertReport, Delivery, DiagnosisShared, SentTest
from common.alerts.notifications import Notification, Occasion
from common.alerts.rule_table import RuleTable
from common.alerts.rules import TOPIC, pager_refusal
from common.client.discovery import Discovery
from common.client.log_client import RetryPolicy, loop_time
from common.client.read_your_writes import Session
from common.client.replicated_objects import CompactedTopic
from common.errors import CostlyQueryError, UnavailableError
from common.protocol.requests_and_replies import REASON_CHARACTERS, Code, Failure, Tail, Tailed, failure
from common.protocol.status_diagnosis import Diagnosis
from nodes.alerts.backup_restore_notice import announce_restore
from nodes.alerts.delivery_sender import DEFECT
from nodes.alerts.destinations import DeliveryError, Destinations, NotificationContent, missing_destination
from nodes.alerts.evaluator import RuleEvaluator
from nodes.alerts.evaluator_election import Election
from nodes.alerts.median_clock import MedianClock
from nodes.alerts.network_side import NetworkSide
from nodes.alerts.outbox import Outbox
from nodes.alerts.patient_client import PatientLogClient
from nodes.alerts.store import AlertStore

log = structlog.get_logger()

# A node holds a Tail for 1 s. The evaluator repeats a whole round after a failure. It keeps its node, because Tail
# follows the journal of one node.
POLICY = RetryPolicy(attempt_timeout_s=2.5, deadline_s=60.0, rounds=1, is_sticky=True, stalled_s=30.0)
ELECTION_S = 2.0  # The time between two looks at the other nodes.
RETRY_S = 0.25  # The pause after a round that no logging node has served, and while waiting for a handover.
PROBLEM_RETRY_S = 1.0  # The pause after such a round, once the failures have lasted for PROBLEM_S.
DEFECT_S = 10.0  # The pause after a round that has crashed.
PROBLEM_S = 5.0  # failures that last this long are reported, and let another node take over


class AlertService:
    """Runs the alerts of the messages node at `address`.

    Args:
        heartbeat_s: the interval of `Destinations.heartbeat`; None without a heartbeat.
        now_ms: the clock of this host, in milliseconds since 1970.
    """

    def __init__(
        self,
        address: str,
        discovery: Discovery,
        destinations: Destinations,
        *,
        heartbeat_s: float | None = None,
        now_ms: Callable[[], int] = ids.now_ms,
    ) -> None:
        self._address = address
        self._discovery = discovery
        self._session = Session(clock=loop_time)
        self._client = PatientLogClient(discovery, POLICY, self._session)
        self._destinations = destinations
        self._heartbeat_s = heartbeat_s
        self._heartbeat_error = ""  # of the last one
        self._clock = MedianClock(now_ms)
        self._evaluator: RuleEvaluator | None = None
        self._failure: tuple[float, str] | None = None  # since when requests fail, and the last reason
        self._was_served = False  # the last probe has succeeded
        self._round_succeeded = asyncio.Event()  # set by each round that succeeds

    async def run(self) -> None:
        """Take part in the election until cancelled, and evaluate the rules for as long as this node is elected."""
        election = Election(self._address, self._discovery)
        term: asyncio.Task[None] | None = None  # the evaluation; None while this node is not elected
        is_handing_over = False  # True while a cancelled term is still saving its deliveries.
        background = [asyncio.create_task(self._send_heartbeats()), asyncio.create_task(self._discovery.keep_probing())]
        try:
            while True:
                if not term:
                    await self._probe()
                is_elected = await election.should_evaluate(is_evaluating=bool(term), has_problem=bool(self._problem()))
                self._clock.adjust(election.epochs)
                # Start or stop evaluating if the outcome of the election has changed.
                if is_elected and not term:
                    log.info("this node evaluates the alert rules", node=self._address)
                    term = asyncio.create_task(self._evaluate(election.predecessor_epoch_ms, election.side))
                elif term and not is_elected:
                    log.info("another node evaluates the alert rules", node=self._address)
                    is_handing_over = True
                    term.cancel()
                    await asyncio.wait([term])
                    term, is_handing_over = None, False
                # The node that is about to take over checks more often, to keep the gap between two evaluators short.
                awaits_handover = election.is_next and not term
                await asyncio.sleep(RETRY_S if awaits_handover else ELECTION_S)
        finally:
            tasks = [*background, term] if term else background
            # A second cancellation would interrupt a handover, and the next evaluator would repeat notifications.
            for task in background if is_handing_over else tasks:
                task.cancel()
            await asyncio.wait(tasks)

    def report(self, name: str) -> AlertReport:
        """Return this node's answer to InspectAlerts: its health, and the status of rule `name`, or of all for ""."""
        rules = self._evaluator.reports(name) if self._evaluator else ()
        return AlertReport(
            node=self._address,
            is_evaluating=self._evaluator is not None,
            rules=rules,
            problem=self._problem()[:REASON_CHARACTERS],
            heartbeat_error=self._heartbeat_error if self._evaluator else "",
            store_error=self._evaluator.outbox.problem[:REASON_CHARACTERS] if self._evaluator else "",
            clock_ms=self._clock.local_ms(),
            median_ms=self._clock.now_ms(),
            wants_diagnoses=self._evaluator is not None and self._evaluator.wants_diagnoses,
        )

    def observe_diagnosis(self, diagnosis: Diagnosis) -> DiagnosisShared:
        """Pass the problems that a facade has found in the cluster to the evaluator, and acknowledge them.

        They are ignored if another node has become the evaluator meanwhile.
        """
        if self._evaluator:
            self._evaluator.observe_diagnosis(diagnosis)
        return DiagnosisShared()

    async def announce_restore(self, marker: Path) -> None:
        """Queue the notice for every destination, if `threefold restore` has left this marker."""
        await announce_restore(marker, self._destinations.names, AlertStore(self._client, self._clock.now_ms))

    async def send_test(self, name: str) -> SentTest | Failure:
        """Send a test notification to each destination of a rule, with one attempt each, and return the outcomes.

        Any node can do this. It reads the rule from the log, because the rule may just have been created.
        """
        rules = RuleTable()  # An AlertStore would also decode the progress of all rules.
        try:
            await CompactedTopic(TOPIC, self._client, self._clock.now_ms).read(rules.add)
        except UnavailableError as error:
            return failure(Code.STARTING, str(error))
        if not (name in rules.entries and (rule := rules.entries[name].rule)):
            return failure(Code.UNKNOWN_NAME, f"there is no alert rule {name!r}")
        now_ms = self._clock.now_ms()
        notification = Notification(
            id=secrets.token_hex(16),
            rule=name,
            kind=rule.kind,
            occasion=Occasion.TEST,
            made_ms=now_ms,
            from_ms=now_ms - 3_600_000,  # for the link
            to_ms=now_ms,
            missing_nodes=self._client.missing_nodes(),
        )

        async def attempt(destination: str) -> Delivery:
            """Send the test to one destination, and return the outcome instead of raising."""
            if destination not in self._destinations.names:
                return Delivery(destination=destination, state="failed", error=missing_destination(destination))
            if rule.changes_at and self._destinations.limits(destination).is_pager:
                return Delivery(destination=destination, state="failed", error=pager_refusal(destination))
            try:
                warning = await self._destinations.send(destination, NotificationContent(notification, rule, ()))
            except DeliveryError as error:
                reason = str(error)[:REASON_CHARACTERS]
                return Delivery(destination=destination, state="failed", attempts=1, error=reason)
            return Delivery(destination=destination, state="delivered", attempts=1, error=warning[:REASON_CHARACTERS])

        return SentTest(deliveries=tuple(await asyncio.gather(*map(attempt, rule.notify))))

    async def _evaluate(self, predecessor_epoch_ms: int | None, side: NetworkSide) -> None:
        """Run rounds of evaluation until cancelled.

        After a crash, a new evaluator starts from what is stored, and inherits the deliveries that the previous one
        knew. The same happens when the client's session is reset, which means that the log no longer has what it had
        read, as after a restore. `predecessor_epoch_ms` gives the clock of the node that evaluated before, if it is
        known.
        """
        previous: Outbox | None = None
        while True:
            evaluator = RuleEvaluator(
                self._client, self._discovery, self._destinations, self._clock.now_ms, predecessor_epoch_ms, side=side
            )
            predecessor_epoch_ms = None  # after a restart, this node is its own predecessor
            resets = self._session.resets
            if previous:
                evaluator.outbox.inherit(previous)
            self._evaluator, previous = evaluator, evaluator.outbox
            surges = asyncio.create_task(evaluator.surges.run())
            try:
                while self._session.resets == resets:
                    await self._round(evaluator)
            except asyncio.CancelledError:
                await evaluator.close(saves=True)
                raise
            except Exception:
                log.exception("the evaluation of alert rules has crashed, and starts again")
                self._note_failure(DEFECT)
                await evaluator.close(saves=False)
                await asyncio.sleep(DEFECT_S)
            else:
                await evaluator.close(saves=False)
            finally:
                surges.cancel()
                self._evaluator = None

    async def _round(self, evaluator: RuleEvaluator) -> None:
        """Run one round. If no logging node serves it, note the failure and pause before returning."""
        try:
            await evaluator.round()
        except (UnavailableError, CostlyQueryError) as error:
            self._note_failure(str(error))
            await asyncio.sleep(PROBLEM_RETRY_S if self._problem() else RETRY_S)
        else:
            self._failure = None
            self._round_succeeded.set()

    async def _probe(self) -> None:
        """Check that this node can reach the log, so that it could evaluate, and record the result in `_failure`.

        It takes two successes to clear a failure, so that an evaluator which had the same problem recovers first.
        """
        try:
            await self._client.ask(Tail(journal="", after=0, topics=(TOPIC,)), Tailed)
        except UnavailableError as error:
            self._failure = -math.inf, str(error)  # The start time makes it count as a lasting problem at once.
            self._was_served = False
        else:
            if self._was_served:
                self._failure = None
            self._was_served = True

    async def _send_heartbeats(self) -> None:
        """Request the heartbeat URL regularly, so that an outside monitor notices when alerts stop working.

        Each request first waits for a new round of evaluation to succeed. Without a heartbeat, this returns at once.
        """
        while self._heartbeat_s:
            self._round_succeeded.clear()
            await self._round_succeeded.wait()
            try:
                await self._destinations.heartbeat()
            except DeliveryError as error:
                log.warning("the heartbeat was not delivered", reason=str(error))
                self._heartbeat_error = str(error)[:REASON_CHARACTERS]
            else:
                self._heartbeat_error = ""
            await asyncio.sleep(self._heartbeat_s)

    def _note_failure(self, reason: str) -> None:
        failing_since_s = self._failure[0] if self._failure else asyncio.get_running_loop().time()
        self._failure = failing_since_s, reason

    def _problem(self) -> str:
        """Return why this node cannot evaluate, if that has lasted for PROBLEM_S, or else ""."""
        is_lasting = self._failure and asyncio.get_running_loop().time() - self._failure[0] >= PROBLEM_S
        return self._failure[1] if self._failure and is_lasting else ""
