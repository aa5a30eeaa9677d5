"""The messages node: counts messages and evaluates alert rules, reading the logging nodes like any other client."""

from collections.abc import Callable

from msgspec import structs

from common import ids
from common.alerts.evaluator_protocol import InspectAlerts, SendTest, ShareDiagnosis
from common.client.discovery import Discovery
from common.client.log_client import LogClient, RetryPolicy
from common.errors import Cause, CostlyQueryError, InvalidMessageError, UnavailableError
from common.protocol.admin import Inspect, report
from common.protocol.codec import Reply, Request
from common.protocol.requests_and_replies import (
    Code,
    Describe,
    Description,
    Ping,
    ReadTotal,
    State,
    Status,
    Total,
    failure,
)
from common.protocol.search import TOO_COSTLY
from common.query.protocol.summary_requests import Count, Counted
from common.text.plurals import counted
from nodes.alerts.service import AlertService

# A facade waits for half a second, and then does without this node.
PROXY_POLICY = RetryPolicy(attempt_timeout_s=0.4, deadline_s=5.0, rounds=1, is_optional=True)
_UNITS = ((86_400, "day"), (3_600, "hour"), (60, "minute"))


class MessagesNode:
    """Answers how many messages there are, and passes on requests about alerts.

    Args:
        discovery: finds the logging nodes.
        now_ms: milliseconds since 1970.
        alerts: without it, the node refuses requests about alerts.
    """

    def __init__(
        self, discovery: Discovery, now_ms: Callable[[], int] = ids.now_ms, *, alerts: AlertService | None = None
    ) -> None:
        self._alerts = alerts
        self._client = LogClient(discovery, PROXY_POLICY, session=None)  # each request brings its sender's session
        self._now_ms = now_ms

    async def handle(self, request: Request) -> Reply:
        """Answer one request.

        Raises:
            InvalidMessageError: the request is not for the messages node.
        """
        try:
            return await self._answer(request)
        except UnavailableError as error:
            return failure(Code.STARTING, error.reason)
        except CostlyQueryError:
            return failure(Code.INVALID, TOO_COSTLY, Cause.COSTLY_SEARCH)

    async def _answer(self, request: Request) -> Reply:
        match request:
            case Ping():
                return Status(service="messages-service", state=State.READY)
            case Inspect():
                return report("messages-service", State.READY)
            case Describe():
                return await self._describe(request)
            case Count():  # No facade sends it here any more, but it is a documented frame.
                return await self._client.ask(structs.replace(request, ticket=0), Counted)
            case _:
                return await self._answer_about_alerts(request)

    async def _answer_about_alerts(self, request: Request) -> Reply:
        """Pass a request on to the alert service. Raises InvalidMessageError for any other, or without that service."""
        match request:
            case InspectAlerts(name=name) if self._alerts:
                return self._alerts.report(name)
            case SendTest(name=name) if self._alerts:
                return await self._alerts.send_test(name)
            case ShareDiagnosis(diagnosis=diagnosis) if self._alerts:
                return self._alerts.observe_diagnosis(diagnosis)
            case _:
                raise InvalidMessageError(f"the messages node does not answer {type(request).__name__}")

    async def _describe(self, request: Describe) -> Description:
        """Ask a logging node for the total, and reply with a text such as "3 messages, the last one 5 s ago"."""
        total = await self._client.ask(ReadTotal(session=request.session, topics=request.topics), Total)
        if not total.last_id:
            return Description(text="no messages yet")
        age_s = max(self._now_ms() - ids.time_ms(total.last_id), 0) // 1_000
        return Description(text=f"{counted(total.messages, 'message')}, the last one {ago(age_s)}")


def ago(seconds: int) -> str:
    """Format how long ago something was, such as `3 s ago` or `2 hours ago`."""
    for unit_s, name in _UNITS:
        if seconds >= unit_s:
            number = seconds // unit_s
            return f"{counted(number, name)} ago"
    return f"{seconds} s ago"
