"""One rule on a model log, evaluated only at the times that a test names."""

import json

import msgspec

from common.alerts.evaluator_protocol import Match, Matched
from common.client.discovery import Discovery
from common.client.log_client import LogClient
from common.protocol.log_message import Message
from common.protocol.read_position import Position
from common.protocol.requests_and_replies import LookupResult
from common.query.protocol.tables import Tabulate
from facade.alerts import validation
from facade.alerts.schema import AlertRequest
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.conditions.notification_builder import RuleNotifier
from nodes.alerts.service import POLICY
from nodes.alerts.state_encoding import encoded_state, state_to_continue
from tests.support.alert_world import AlertWorld, new_id
from tests.support.memory_transport import AsyncMemoryTransport
from tests.unit.nodes.alerts.conditions.rules import START, condition


def discovery_of(handle):
    """Finds one logging node, which answers with this function."""

    async def registry(request):
        return LookupResult(name=request.name, values=("log:2",))

    return Discovery(AsyncMemoryTransport({"registry:1": registry, "log:2": handle}), ["registry:1"])


def client_of(handle):
    return LogClient(discovery_of(handle), POLICY, None)


def parsed_rule(query, topics=None, **members):
    """The rule that the members of an HTTP request describe."""
    return validation.rule("r", AlertRequest(query=query, notify="ops", **members), topics, has_topics=True)


class Evaluation:
    """The condition of a rule that begins at START, with real tables and its notifier.

    Attributes:
        table_reply: if set, the log gives this reply to each table.
        table_count: the tables that it has asked for.
        sent: all its notifications.
    """

    def __init__(self, query, **members):
        self.log = AlertWorld(("c",)).logs["c"]
        self._client = client_of(self._handle)
        self.tables = Tables(self._client, lambda _worked_s: 0)
        self.condition = condition(parsed_rule(query, **members))
        self.table_reply, self.table_count = None, 0
        self.sent = []
        self._position, self._told = self.log.end(), {}

    def post(self, time_ms, text="boom", *, count=1, topic="", **fields):
        """Store messages of the host `db`, unless another is given. Returns the id of the last one."""
        encoded = json.dumps({"host": "db", **fields}, separators=",:")
        messages = [Message(new_id(time_ms + number), text, encoded, topic=topic) for number in range(count)]
        self.log.append(messages)
        return messages[-1].id

    def skip_log(self):
        """Treat all messages so far as older than the rule."""
        self._position = self.log.end()

    def edit(self, now_ms, query, **members):
        self.condition = condition(parsed_rule(query, **members), self.condition.whole_state(), now_ms)

    def take_over(self, **changes):
        """Go on from the stored state, as a successor does."""
        entry, rule = self.condition.entry, self.condition.rule
        stored = encoded_state(msgspec.structs.replace(self.condition.stored(), **changes), rule)
        self.condition = condition(rule, state_to_continue(stored, entry, rule), START)

    async def at(self, now_ms):
        """Run a round with at most one query. Returns the occasions of its notifications."""
        watcher = self.condition
        tallies = await self._new_matches()
        watcher.observed_ms = now_ms
        watcher.observe(tallies)
        watcher.advance(now_ms, 0, is_last=False)
        if watcher.needs_query:
            await watcher.query(self.tables)
        return self._notify(now_ms)

    async def _new_matches(self):
        """Like the evaluator, ask only if the log has grown."""
        if Position.parse(self._position).vector(self.log.vector) == self.log.vector:
            return ()
        (result,) = (await self._client.ask(Match(watches=(self.condition.watch(self._position),)), Matched)).results
        self._position = result.next
        return result.tallies

    def _notify(self, now_ms):
        known = {notification.id for notification in self.sent}
        watcher = self.condition
        notifier = RuleNotifier(watcher, self._told, known.__contains__, now_ms, is_settled=watcher.is_settled)
        for key in notifier.unwatched:
            del self._told[key]
        due = [*notifier.due()]
        for notification in due:
            key = watcher.rule.by, notification.group
            self._told.pop(key, None)
            if notification.kind.has_state and notification.occasion.is_firing:
                self._told[key] = notification
        self.sent += due
        return ["unwatched"] * len(notifier.unwatched) + [str(notification.occasion) for notification in due]

    async def _handle(self, request):
        if isinstance(request, Tabulate):
            self.table_count += 1
            if self.table_reply:
                return self.table_reply
        return await self.log.handle(request)
