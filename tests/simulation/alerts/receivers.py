"""The destinations of a run: one of each kind that keeps state. They get the requests that the product makes."""

import asyncio

from common.alerts.destinations.catalog import services
from common.alerts.destinations.notification_content import Envelope
from common.errors import DeliveryError
from tests.support.alert_pagers import Alertmanager, PagerDuty, Webhook
from tests.support.alert_world import Receivers, now_ms

KINDS = ("webhook", "pagerduty", "alertmanager")


class PagerReceivers(Receivers):
    """Each destination is named after its kind.

    Attributes:
        pagers: the receivers by name.
        requests: the time and the body of each accepted request.
    """

    names = KINDS

    def __init__(self):
        super().__init__()
        self.pagers = dict(zip(KINDS, (Webhook(), PagerDuty(), Alertmanager()), strict=True))
        self.requests = []

    def limits(self, name):
        return services()[name].limits

    def fitting(self, name, contents):
        return services()[name].fitting(contents[: self.limits(name).batch])

    async def send(self, name, *contents):
        # The real sender learns the clock of the destination from its responses, so the time here is the true one.
        post = services()[name].post(Envelope(contents, "http://pager/", "token", None, "http://logs/", now_ms()))
        self.attempts[name].append(now_ms())
        await asyncio.sleep(self.delay_s)
        if name in self.down:
            raise DeliveryError("it is down", self.down[name])
        if error := self.refusal(post.body):
            raise error
        self.requests.append((now_ms(), post.body))
        self.pagers[name].receive(post.body, now_ms())
        return ""
