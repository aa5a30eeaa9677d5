"""Keeps the collector's list of server URLs up to date as hosts are added to the cluster and removed from it.

This happens only if the collector trusts the cluster's own certificate authority (CA). With any other certificate, the
hosts may be behind a proxy, so only the given URLs are used.
"""

import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from ..client.connection import Connection
from ..client.errors import RefusedError, UnavailableError
from .problem_reports import Reports
from .state import State, StateError

ORGANIZATION = "Threefold cluster CA"  # in the subject of the CA, as in common.security.certificate_authority
ASK_S = 10.0  # the pause between two requests for the hosts
ANSWER_S = 5.0  # the timeout of one
MAX_URLS = 200  # far more than a cluster has hosts


class KnownHosts:
    """Keeps the URLs of a connection current, and saves them for the next run."""

    def __init__(
        self, connection: Connection, state: State, reports: Reports, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._connection = connection
        self._state = state
        self._reports = reports
        self._clock = clock
        self._due_s = clock()

        # Only with the cluster's own CA are its hosts known to be reachable directly, and not behind a proxy.
        authorities = _cluster_authorities(connection)
        self._is_enabled = bool(authorities)
        # Other URLs or another CA may mean another cluster, whose lines and token must not go to the saved hosts.
        self._given = {"urls": sorted(connection.urls), "authorities": authorities}
        saved = state.load("hosts")
        if saved and saved["given"] == self._given:
            self._use(saved["urls"])

    def refresh_if_due(self, wait_for: Callable[[Callable[[], dict[str, Any]]], dict[str, Any]]) -> None:
        """Ask a server for the hosts, and use them. `wait_for` runs that request, and returns its result."""
        if not self._is_enabled or self._clock() < self._due_s:
            return
        try:
            self._learn(wait_for(self._ask))
        except RefusedError as error:
            self._reports.warn(f"cannot learn of new hosts from {self._connection.url}: {error}", "hosts")
            self._connection.skip_facade()  # The next one may be configured differently.
        except UnavailableError:
            pass  # The delivery reports an outage.
        self._due_s = self._clock() + ASK_S

    def _ask(self) -> dict[str, Any]:
        return self._connection.answer("GET", "/v1/hosts", retry_s=0.0, timeout_s=ANSWER_S, is_patient=False)[0]

    def _learn(self, answer: dict[str, Any]) -> None:
        """Update the connection's URLs from a response of `GET /v1/hosts`, and save them if they have changed."""
        current = _https_urls(answer.get("urls"))
        removed = _https_urls(answer.get("removed"))
        if not current:
            return
        # A host that was down may not know the newest ones yet. So only a removal makes the collector forget a URL.
        known = self._connection.urls
        kept = [url for url in known if url not in removed]
        urls = list(dict.fromkeys([*kept, *current]))[:MAX_URLS]
        if urls == known:
            return
        is_accepted = self._use(urls)
        if is_accepted:
            self._reports.say(f"the hosts have changed; sending to {self._connection!r}")
            self._state.set("hosts", {"given": self._given, "urls": urls})
            with suppress(StateError):  # The delivery reports it, and commits again.
                self._state.commit()

    def _use(self, urls: list[str]) -> bool:
        """Give the connection other URLs; False if one is invalid, or needs a proxy that is not supported."""
        try:
            self._connection.use_urls(urls)
        except ValueError as error:
            self._reports.warn(f"cannot use the hosts of the cluster: {error}", "hosts")
            return False
        return True


def _cluster_authorities(connection: Connection) -> list[str]:
    """Return the sorted serial numbers of those trusted CAs that a Threefold cluster has made for itself.

    They identify the cluster to which the saved URLs belong. If there are none, the URLs are not updated.
    """
    our_organization = (("organizationName", ORGANIZATION),)  # as `ssl` represents one part of a subject
    certificates = [each for each in connection.authorities() if our_organization in each["subject"]]
    return sorted(certificate["serialNumber"] for certificate in certificates)


def _https_urls(value: object) -> list[str]:
    """The HTTPS URLs in a member of a response. Any other URL would get the token without a verified certificate."""
    if not isinstance(value, list):
        return []
    return [url for url in value if isinstance(url, str) and url.startswith("https://")]
