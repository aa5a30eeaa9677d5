"""What each kind of destination accepts, and what its refusals mean, by the documentation of its service. Pure."""

import re
from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import NamedTuple

from common.backoff import Backoff
from common.config import NotifySettings
from common.errors import FailureScope
from common.pacing import RateLimit
from nodes.alerts.destinations import chats, mail, pagers, webhook
from nodes.alerts.destinations.content import Contents, Envelope, Post

_ABOUT_THE_MESSAGE = (
    HTTPStatus.BAD_REQUEST,
    HTTPStatus.CONFLICT,
    HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
    HTTPStatus.UNPROCESSABLE_ENTITY,
    HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE,
)
# A web application firewall refuses log lines that look like attacks, and a receiver may crash on one message.
_AMBIGUOUS = (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_ACCEPTABLE, HTTPStatus.INTERNAL_SERVER_ERROR, HTTPStatus.BAD_GATEWAY)

# For a limit that a service reports without saying how long it lasts
_THROTTLED: dict[int, Backoff] = {HTTPStatus.TOO_MANY_REQUESTS: Backoff(30.0, 300.0)}
# For what only a person can repair. A new secret or a successful test ends the pause.
_UNTIL_REPAIRED = Backoff(30.0, 900.0)
_REVOKED: dict[int, Backoff] = dict.fromkeys(
    (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND, HTTPStatus.GONE), _UNTIL_REPAIRED
)


class DeliveryLimits(NamedTuple):
    """The pace of one destination.

    Attributes:
        burst, interval_s: it accepts `burst` requests at once, and then one in each interval; 0 s: any number.
        batch: the most notifications in one request.
        flood: if more notifications of a rule wait than this, they are sent together.
        resend_s: how often it must be told again which groups fire; 0: never.
        pauses: by status, the pauses that its service asks for instead of the usual ones.
        is_pager: it keeps an alert for each group, so it is told the present state instead of every change.
        is_keyed_by_values: it identifies an alert by the labels of the rule and the values of the group.
        is_for_people: it is told of a threshold's burst once, instead of the count of each window.
    """

    burst: int = 1
    interval_s: float = 0.0
    batch: int = 1_000
    flood: int = 3
    resend_s: float = 0.0
    pauses: Mapping[int, Backoff] = {}
    is_pager: bool = False
    is_keyed_by_values: bool = False
    is_for_people: bool = False

    @property
    def rate(self) -> RateLimit:
        return RateLimit(self.burst, self.interval_s)


class Service(NamedTuple):
    """A kind of destination.

    Attributes:
        post: makes its HTTP request; None for e-mail.
        fitting: tells how many of the first contents are within its limit on size.
        misconfigured: matches the reasons that are about the destination, where the status does not tell.
        has_bearer: whether a token goes into the header Authorization. Otherwise `post` places it.
        has_clock: whether it judges the times in a request by its own clock.
    """

    post: Callable[[Envelope], Post] | None
    fitting: Callable[[Contents], int]
    limits: DeliveryLimits
    misconfigured: str = ""
    has_bearer: bool = True
    has_clock: bool = False

    def scope_of(self, status: int, reason: str) -> FailureScope:
        """Classify an error response by its status and its reason."""
        if self.misconfigured and re.search(self.misconfigured, reason, re.IGNORECASE):
            return FailureScope.DESTINATION
        if status in _AMBIGUOUS:
            return FailureScope.UNKNOWN
        return FailureScope.MESSAGE if status in _ABOUT_THE_MESSAGE else FailureScope.DESTINATION


SERVICES = {
    # A program may read only `group` from each request, so a summary would hide groups from it.
    "webhook": Service(webhook.post, webhook.fitting, DeliveryLimits(batch=1)),
    "slack": Service(
        chats.slack,
        chats.SLACK.fitting,
        DeliveryLimits(interval_s=1.0, pauses=_REVOKED, is_for_people=True),
        misconfigured="invalid_token|_not_found|action_prohibited|_denied",
    ),
    # A workflow may post 25 times in 5 minutes, 28 KB each. Every line of a card adds some 70 bytes.
    "teams": Service(
        chats.teams,
        chats.PLAIN.fitting,
        DeliveryLimits(burst=8, interval_s=18.0, batch=100, pauses=_THROTTLED | _REVOKED, is_for_people=True),
        misconfigured="TriggerIsNotEnabled|ApiVersion",
    ),
    "telegram": Service(
        chats.telegram,
        chats.PLAIN.fitting,
        DeliveryLimits(interval_s=3.0, pauses=_REVOKED, is_for_people=True),  # 20 a minute in a group
        misconfigured="chat|blocked|rights|PEER_ID|TOPIC_CLOSED",
        has_bearer=False,
    ),
    # 30 a minute in a channel. Discord restricts an address that keeps using a deleted webhook.
    "discord": Service(
        chats.discord,
        chats.DISCORD.fitting,
        DeliveryLimits(
            burst=4,
            interval_s=2.4,
            pauses=_REVOKED | {HTTPStatus.NOT_FOUND: Backoff(300.0, 3_600.0)},
            is_for_people=True,
        ),
        misconfigured="channel|thread|webhook",
    ),
    # By default 60 at once, shared with other clients at the same address. ntfy.sh bans one that goes on after 429.
    "ntfy": Service(
        chats.ntfy,
        chats.PLAIN.fitting,
        DeliveryLimits(
            burst=50, interval_s=5.0, pauses={HTTPStatus.TOO_MANY_REQUESTS: Backoff(10.0, 900.0)}, is_for_people=True
        ),
        misconfigured="topic|JSON",
    ),
    # Exchange Online accepts 30 a minute. Servers lock an account after repeated wrong passwords.
    "email": Service(
        None,
        mail.LAYOUT.fitting,
        DeliveryLimits(burst=10, interval_s=3.0, pauses={mail.WRONG_LOGIN: _UNTIL_REPAIRED}, is_for_people=True),
    ),
    # 120 a minute for one key; after 429, PagerDuty asks for a pause of minutes. An event opens or ends one alert.
    "pagerduty": Service(
        pagers.pagerduty,
        pagers.pagerduty_fitting,
        DeliveryLimits(burst=20, interval_s=0.6, batch=500, flood=20, pauses=_THROTTLED, is_pager=True),
        misconfigured="routing.key",
        has_bearer=False,
    ),
    "alertmanager": Service(
        pagers.alertmanager,
        len,
        DeliveryLimits(batch=500, flood=1, resend_s=60.0, is_pager=True, is_keyed_by_values=True),
        has_clock=True,
    ),
}


def limits_of(destination: NotifySettings) -> DeliveryLimits:
    """The limits of its kind. A webhook gets summaries only if it asks for them."""
    if destination.summaries:
        return DeliveryLimits()
    return SERVICES[destination.kind].limits
