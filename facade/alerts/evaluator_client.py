"""Finds the messages node that evaluates the alert rules, and asks it for their status or to send a test.

Only one messages node evaluates the rules, and any of them may be that one.
"""

import contextlib
from typing import NamedTuple

from common.alerts.evaluator_protocol import AlertReport, Delivery, InspectAlerts, SendTest, SentTest
from common.client.discovery import MESSAGES
from common.errors import PeerError, UnavailableError
from common.rpc.client import ask
from facade.client.client import Client

REPORT_S = 2.0  # This is the timeout of a report, which a node makes from memory.
TEST_S = 65.0  # This is the timeout of a test. A destination may take 60 s.
# Before a test, the evaluating node is asked this often, with these pauses, until it knows a new rule.
TEST_ROUNDS = 20
TEST_PAUSE_S = 0.25
NO_EVALUATOR = "no messages node is evaluating the rules"


class EvaluatorAnswer(NamedTuple):
    """The messages node that evaluates the rules, and what it reports."""

    address: str
    report: AlertReport


def report(client: Client, name: str = "") -> AlertReport | None:
    """The state of the rules, with the history of the rule `name`; None if no evaluating node answers."""
    answer = evaluator(client, name)
    return answer.report if answer else None


def evaluator(client: Client, name: str = "") -> EvaluatorAnswer | None:
    """Return the address and the report of the node that evaluates the rules, or None if none answers.

    All messages nodes are asked at once, because some may hang.
    """
    addresses = client.connection.addresses(MESSAGES)
    request = InspectAlerts(name=name)
    answers: list[EvaluatorAnswer] = []
    waiting = set(addresses)
    is_decided = client.scheduler.event()  # set when the evaluating node has answered, or all nodes are done

    def inspect(address: str) -> None:
        """Ask one node, keep its report if it is the evaluator, and signal when the search is decided."""
        with contextlib.suppress(PeerError):
            reply = ask(client.transport, address, request, AlertReport, timeout_s=REPORT_S)
            if reply.is_evaluating:
                answers.append(EvaluatorAnswer(address, reply))
        waiting.discard(address)
        if answers or not waiting:
            is_decided.set()

    for address in addresses:
        client.scheduler.spawn(inspect, address)
    if addresses:
        is_decided.wait(2 * REPORT_S)
    return answers[0] if answers else None


def send_test(client: Client, name: str) -> tuple[Delivery, ...]:
    """Make the evaluator send one test notification of a rule, and return the outcome at each destination.

    It first waits a few seconds for the evaluator to know a new rule. Raises UnavailableError if that fails.
    """
    for _ in range(TEST_ROUNDS):
        answer = evaluator(client, name)
        if answer and any(rule.name == name for rule in answer.report.rules):
            try:
                return ask(client.transport, answer.address, SendTest(name=name), SentTest, timeout_s=TEST_S).deliveries
            except PeerError as error:
                raise UnavailableError(MESSAGES, str(error)) from error
        client.scheduler.sleep(TEST_PAUSE_S)
    raise UnavailableError(MESSAGES, f"it has not read the rule {name} yet" if answer else NO_EVALUATOR)
