"""The interface that each destination in `kinds` implements: its configuration keys, its request and its limits."""

import re
from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import Literal, NamedTuple

from msgspec import Struct

from common.alerts.destinations.notification_content import Contents, Envelope, Post
from common.alerts.destinations.settings import NotifySettings
from common.alerts.destinations.threads_with_timeout import DeliveryAttempt
from common.alerts.destinations.url_and_credentials import DestinationAccess
from common.alerts.destinations.urls import WEB
from common.errors import FailureScope
from common.flow_control.backoff import Backoff
from common.flow_control.pacing import RateLimit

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
THROTTLED: dict[int, Backoff] = {HTTPStatus.TOO_MANY_REQUESTS: Backoff(30.0, 300.0)}
# For what only a person can repair. A new secret or a successful test ends the pause.
UNTIL_REPAIRED = Backoff(30.0, 900.0)
REVOKED: dict[int, Backoff] = dict.fromkeys(
    (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND, HTTPStatus.GONE), UNTIL_REPAIRED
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


class OwnKeys(Struct, frozen=True):
    """The keys that a kind has beyond `NotifySettings`. A subclass gives each a description and a default."""

    def problem(self) -> str:
        """What is wrong with the values, such as "needs chat_id, such as chat_id = 7"; else ""."""
        return ""

    def limits(self, usual: DeliveryLimits) -> DeliveryLimits:
        """The limits of a destination with these values, given those of its kind."""
        return usual

    def is_unencrypted(self, scheme: str) -> bool:
        """True if a URL with this scheme is reached without TLS."""
        return scheme == "http"


class Service(NamedTuple):
    """A kind of destination. Each takes a URL, `ca_file` and `timeout_s`, and refuses what it does not declare here.

    Attributes:
        post: makes its HTTP request; None if it has `send`.
        fitting: tells how many of the first contents are within its limit on size.
        misconfigured: matches the reasons that are about the destination, where the status does not tell.
        keys: its own keys.
        auth: "bearer" allows a token for the header Authorization; "in_request" needs one, which `post` places.
        has_login: whether it takes `user` and a password.
        default_url: its address, if that is the same for all customers.
        schemes: those that its URL may have.
        send: delivers by another protocol than HTTP, given the URL of the web page, and returns a warning or "".
        has_clock: whether it judges the times in a request by its own clock.
    """

    post: Callable[[Envelope], Post] | None
    fitting: Callable[[Contents], int]
    limits: DeliveryLimits
    misconfigured: str = ""
    keys: type[OwnKeys] = OwnKeys
    auth: Literal["none", "bearer", "in_request"] = "none"
    has_login: bool = False
    default_url: str = ""
    schemes: tuple[str, ...] = WEB
    send: Callable[[DeliveryAttempt, NotifySettings, DestinationAccess, Contents, str], str] | None = None
    has_clock: bool = False

    def scope_of(self, status: int, reason: str) -> FailureScope:
        """Decide whether an HTTP error is about the whole destination, about this one message, or unclear."""
        # Some services answer a wrong setting with the same status as a bad message. `misconfigured` is a regular
        # expression for the reasons that they give then.
        if self.misconfigured and re.search(self.misconfigured, reason, re.IGNORECASE):
            return FailureScope.DESTINATION
        if status in _AMBIGUOUS:
            return FailureScope.UNKNOWN
        return FailureScope.MESSAGE if status in _ABOUT_THE_MESSAGE else FailureScope.DESTINATION
