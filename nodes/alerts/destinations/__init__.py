"""Delivers notifications to the destinations in the `[notify]` tables of the configuration, one attempt at a time.

The caller limits the rate and retries. `common.alerts.destinations` defines the supported services and their formats.
"""

import os
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

from common import hostport, ids
from common.alerts.destinations.catalog import limits_of, services
from common.alerts.destinations.notification_content import Contents, Envelope, NotificationContent, Post, combined
from common.alerts.destinations.service_interface import DeliveryLimits, Service
from common.alerts.destinations.threads_with_timeout import DeliveryAttempt, DeliveryLane
from common.cluster.host_roster import https_url
from common.config import Config, NotifySettings
from common.config.notify_reloading import LiveConfig
from common.errors import DeliveryError, FailureScope
from nodes.alerts.destinations import http_request as web
from nodes.alerts.destinations.secrets import Secrets

__all__ = [
    "DeliveryError",
    "DeliveryLimits",
    "Destinations",
    "FailureScope",
    "NotificationContent",
    "missing_destination",
]

CLOCK_ERROR_MS = 15_000  # a smaller difference from a destination's clock does no harm
_DEFAULTS = NotifySettings(kind="webhook")


class Destinations:
    """The destinations of a configuration. Secrets are read for each attempt, so files may change at any time.

    Args:
        folder: that of config.toml.
        now_ms: milliseconds since 1970.
        path: the file whose changes of `[notify]` are followed, if any.
    """

    def __init__(
        self,
        config: Config,
        folder: Path,
        environ: Mapping[str, str] = os.environ,
        now_ms: Callable[[], int] = ids.now_ms,
        *,
        path: Path | None = None,
    ) -> None:
        self._config = LiveConfig(config, path, environ)
        self._secrets = Secrets(folder, environ)
        self._now_ms = now_ms
        self._page_url = _page_url(config)
        self._alerts = config.alerts
        self._lanes = defaultdict[str, DeliveryLane](DeliveryLane)
        self._ahead_ms = defaultdict[str, int](int)  # how far the clock of each destination is ahead of ours
        self._accepted = Counter[str]()  # requests by destination
        self._heartbeat_lane = DeliveryLane()

    @property
    def names(self) -> tuple[str, ...]:
        """The names that `[notify]` has now."""
        return tuple(self._config.current.notify)

    @property
    def config_error(self) -> str:
        """The error to show while the edited configuration is invalid; else ""."""
        if self._config.is_invalid:
            return "the edited configuration is invalid, so [notify] stays as it was: run `threefold config check`"
        return ""

    def settings(self, name: str) -> NotifySettings | None:
        return self._config.current.notify.get(name)

    def revision(self, name: str) -> object:
        """A value that changes when a destination may have been repaired: by a new secret, or as a test has shown."""
        return self._secrets.file_times(self.settings(name) or _DEFAULTS), self._accepted[name]

    def limits(self, name: str) -> DeliveryLimits:
        return limits_of(self.settings(name) or _DEFAULTS)

    def fitting(self, name: str, contents: Contents) -> int:
        """How many of the first contents fit into one request; at least 1. Their lines are not needed."""
        if contents[0].notification.new_kinds:  # one summary names as many as fit, and counts the others
            return len(contents)
        return self._service(name).fitting(contents[: self.limits(name).batch])

    async def send(self, name: str, *contents: NotificationContent) -> str:
        """Make one attempt, within the destination's `timeout_s`. Several contents of one rule go as a summary.

        Returns: a warning if some recipients were refused permanently; else "".

        Raises:
            DeliveryError: the destination has not confirmed it, or this host does not have the destination.
        """
        if not (destination := self.settings(name)):
            raise DeliveryError(missing_destination(name))

        # The request blocks, so it runs in one of this destination's threads (its lane).
        deliver = partial(self._deliver, name, destination, contents)
        warning = await self._lanes[name].run(deliver, destination.timeout_s)

        # This changes `revision`, so that a successful test ends the back-off of the destination's queue.
        self._accepted[name] += 1
        return warning

    async def connection_error(self, name: str) -> str:
        """Open a connection to a destination, without TLS or any request. Return why that fails, or ""."""
        if not (destination := self.settings(name)):
            return missing_destination(name)

        def connect(attempt: DeliveryAttempt) -> None:
            attempt.connect(*self._secrets.of(name, destination).address, tls=None).close()

        try:
            await self._lanes[name].run(connect, destination.timeout_s)
        except DeliveryError as error:
            return str(error)
        return ""

    async def heartbeat(self) -> None:
        """Request the heartbeat URL once, if there is one; raises DeliveryError if that fails."""

        def request(attempt: DeliveryAttempt) -> None:
            access = self._secrets.of_heartbeat(self._alerts)
            if refusal := web.request(attempt, "GET", access.url, tls=access.tls).refusal:
                raise DeliveryError(access.redacted(refusal))

        if self._alerts.has_heartbeat:
            await self._heartbeat_lane.run(request, _DEFAULTS.timeout_s)

    def problems(self) -> list[str]:
        """Return a sentence for each destination whose secret files or variables cannot be used. Nothing is sent."""
        checks = [partial(self._secrets.of, name, table) for name, table in self._config.current.notify.items()]
        problems = []
        for check in (*checks, partial(self._secrets.of_heartbeat, self._alerts)):
            try:
                check()
            except DeliveryError as error:
                problems.append(error.reason)
        return problems

    def _service(self, name: str) -> Service:
        return services()[self._config.current.notify.get(name, _DEFAULTS).kind]

    def _deliver(self, name: str, destination: NotifySettings, contents: Contents, attempt: DeliveryAttempt) -> str:
        """Send the contents, blocking until that is done, and return a warning or "". Raises DeliveryError.

        A service such as e-mail has its own `send`. For the others this makes an HTTP POST, and repeats it with
        corrected times if the service depends on a clock that differs from ours.
        """
        service, access = services()[destination.kind], self._secrets.of(name, destination)
        if service.send:
            return service.send(attempt, destination, access, contents, self._page_url)
        assert service.post  # noqa: S101 (a kind has one of the two)
        headers = {"Content-Type": "application/json", "Idempotency-Key": combined(contents).key}
        if access.token and service.auth == "bearer":
            headers["Authorization"] = f"Bearer {access.token}"
        elif access.password:
            headers["Authorization"] = f"Basic {access.basic}"

        def request(post: Post) -> web.Response:
            """Make one POST, and raise DeliveryError, without secrets in its text, if it is refused."""
            response = web.request(
                attempt, "POST", post.url, tls=access.tls, headers={**headers, **post.headers}, body=post.body
            )
            if response.refusal:
                scope = service.scope_of(response.status, response.refusal)
                reason = access.redacted(response.refusal)
                raise DeliveryError(reason, response.retry_after_s, scope, status=response.status)
            return response

        # Alertmanager judges the times in an alert by its own clock (`has_clock`). So write them by that clock, as far
        # as its offset is known. The Date header of the response shows whether the offset was right.
        now_ms = self._now_ms() + self._ahead_ms[name]
        envelope = Envelope(contents, access.url, access.token, destination, self._page_url, now_ms)
        date_ms = request(service.post(envelope)).date_ms
        if service.has_clock and date_ms and abs(date_ms - now_ms) > CLOCK_ERROR_MS:
            # By its clock, the alerts may have expired already, or their ends may lie in the future.
            self._ahead_ms[name] = date_ms - self._now_ms()
            request(service.post(envelope._replace(now_ms=date_ms)))
        return ""


def missing_destination(name: str) -> str:
    """The error for a destination that this host does not know."""
    return f"the configuration of the evaluating host has no [notify.{name}]: add it there"


def _page_url(config: Config) -> str:
    """Return the URL at which people on other machines reach the web UI, with a slash at its end."""
    if config.alerts.public_url:
        return config.alerts.public_url.rstrip("/") + "/"

    # The facade itself listens only on this machine, so others reach it through the cluster's HTTPS address.
    if config.facade.cluster_https and config.serve.host and hostport.is_loopback(config.facade.address):
        return https_url(config.serve.host) + "/"

    # A wildcard such as 0.0.0.0 is of no use in a link, so use the host's own address instead.
    host, port = hostport.split(config.facade.address)
    if host in hostport.EVERYWHERE and config.serve.host:
        host = hostport.split(config.serve.host)[0]
    return hostport.local_url(hostport.join(host, port), tls=config.facade.has_tls)
