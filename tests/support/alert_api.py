"""A messages node for tests of `/v1/alerts`, which reports what a test has set."""

from common.alerts.evaluator_protocol import AlertReport, Delivery, InspectAlerts, RuleReport, SendTest, SentTest
from common.alerts.rules import Rule
from common.query.protocol.search import encoded_search
from common.query.protocol.tables import encoded_plan
from common.query.syntax.parser import parse, parse_table
from tests.support.facade import MESSAGES

DESTINATIONS = {"ops": "webhook", "mail": "email"}


class ScriptedEvaluator:
    """Answers the requests about alerts in place of the messages node of a MemorySystem.

    Attributes:
        rules, deliveries: its reports, and the outcome of a test.
        tested: the names of the rules that it was asked to test.
    """

    def __init__(self, system, *names):
        self.rules = [RuleReport(name=name) for name in names]
        self.deliveries, self.tested = (Delivery(destination="ops", state="delivered", attempts=1),), []
        handlers = system.transport._handlers
        self._handle_others, handlers[MESSAGES] = handlers[MESSAGES], self._handle

    async def _handle(self, request):
        if isinstance(request, InspectAlerts):
            return AlertReport(node=MESSAGES, is_evaluating=True, rules=tuple(self.rules))
        if isinstance(request, SendTest):
            self.tested.append(request.name)
            return SentTest(deliveries=self.deliveries)
        return await self._handle_others(request)


def earlier_rule(name, query, meaning, **members):
    """A rule whose query had the `meaning` when it was stored."""
    table = parse_table(meaning) if "stats" in meaning else None
    search, plan = (table.search, encoded_plan(table.plan)) if table else (parse(meaning), "")
    return Rule(name=name, query=query, search=encoded_search(search), plan=plan, notify=("ops",), **members)
