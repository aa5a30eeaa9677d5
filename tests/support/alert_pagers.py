"""Receivers that keep alerts as PagerDuty, Alertmanager and a webhook's program do. They see only request bodies."""

import json
import math
from dataclasses import dataclass
from datetime import datetime

_EVENTS = ("any", "new")  # the kinds of rule without states
_TIMES = ("startsAt", "endsAt")


@dataclass
class Alert:
    """One alert, from its opening to its end. Times are those of the receiver.

    Attributes:
        labels: `alertname` is its rule, and the values of its group are among the others.
        pages_ms: when somebody is paged, unless it has ended by then.
        is_event: it tells of something that has happened, so no later request ends it.
    """

    labels: dict[str, str]
    opened_ms: float
    pages_ms: float
    ends_ms: float = math.inf
    is_event: bool = False

    @property
    def rule(self):
        return self.labels["alertname"]

    @property
    def has_paged(self):
        return self.pages_ms <= self.ends_ms

    def is_open(self, time_ms):
        """True if it says at that time that its group fires."""
        return not self.is_event and self.opened_ms <= time_ms < self.ends_ms


class Pager:
    """A receiver with state.

    Attributes:
        alerts: all that were ever opened.
    """

    def __init__(self):
        self.alerts = []
        self._latest = {}  # by identity

    def receive(self, body, now_ms):
        """Take a request that the service has accepted."""
        raise NotImplementedError

    def _current(self, identity, now_ms):
        alert = self._latest.get(identity)
        return alert if alert and now_ms < alert.ends_ms else None

    def _open(self, identity, alert):
        self.alerts.append(alert)
        self._latest[identity] = alert

    def _end(self, identity, now_ms):
        if alert := self._current(identity, now_ms):
            alert.ends_ms = now_ms


class PagerDuty(Pager):
    """A trigger pages unless its `dedup_key` is open. Only a resolve with the same key ends an alert."""

    def receive(self, body, now_ms):
        event = json.loads(body)
        key = event["dedup_key"]
        if event["event_action"] == "resolve":
            self._end(key, now_ms)
        elif not self._current(key, now_ms):
            labels = event["payload"]["custom_details"]["labels"]
            is_event = "threefold_id" in labels or labels["threefold_kind"] in _EVENTS
            self._open(key, Alert(labels, now_ms, pages_ms=now_ms, is_event=is_event))


class Alertmanager(Pager):
    """The labels are an alert's identity, and it ends at `endsAt`. It pages after `group_wait`, if it lasts.

    Only the request that opens an alert can end that wait with an early start.
    """

    def __init__(self, group_wait_ms=30_000):
        super().__init__()
        self._group_wait_ms = group_wait_ms

    def receive(self, body, now_ms):
        for posted in json.loads(body):
            labels = {name: value for name, value in posted["labels"].items() if value}
            identity = frozenset(labels.items())
            starts_ms, ends_ms = (1_000 * datetime.fromisoformat(posted[name]).timestamp() for name in _TIMES)
            assert starts_ms <= ends_ms, posted
            is_overdue = starts_ms + self._group_wait_ms < now_ms
            pages_ms = now_ms if is_overdue else now_ms + self._group_wait_ms
            if ends_ms <= now_ms:
                self._end(identity, now_ms)
            elif alert := self._current(identity, now_ms):
                alert.ends_ms = max(alert.ends_ms, ends_ms)
            else:
                self._open(identity, Alert(labels, now_ms, pages_ms, ends_ms, is_event="threefold_id" in labels))


class Webhook(Pager):
    """A program that ignores a repeated id, and keeps an alert for each group of a rule.

    Attributes:
        notifications: the documents by id.
        repeats: those that came again.
    """

    def __init__(self):
        super().__init__()
        self.notifications, self.repeats = {}, []

    def receive(self, body, now_ms):
        sent = json.loads(body)
        if sent["id"] in self.notifications:
            self.repeats.append(sent)
            return
        self.notifications[sent["id"]] = sent
        labels = {"alertname": sent["rule"], **sent["group"]}
        is_event = sent["kind"] in _EVENTS
        identity = sent["id"] if is_event else frozenset(labels.items())
        if sent["occasion"] in ("resolved", "unwatched"):
            self._end(identity, now_ms)
        elif not self._current(identity, now_ms):
            self._open(identity, Alert(labels, now_ms, pages_ms=now_ms, is_event=is_event))
