"""Decides whether a machine is silent because it is a host of the cluster that is reported as down.

A dead host takes its collector with it. A rule with `skip_down_hosts` does not report that second fault while the
destination has an open alert about the first.
"""

import json

from common import ids
from common.alerts.host_machine_lookup import machine_query
from common.client.log_client import LogClient
from common.protocol.requests_and_replies import Page, Read
from common.query.protocol.search import encoded_search
from common.query.records.service_and_host import COLLECTOR_HOST
from common.query.syntax.parser import parse
from common.topics import Topics
from nodes.alerts.delivery_ledger import Ledger
from nodes.alerts.delivery_record import StoredDelivery
from nodes.alerts.delivery_sender import DeliverySender
from nodes.alerts.split_evidence import blames_a_host

LOOK_BACK_MS = 2 * 3_600_000  # A host logs its address every hour, so this time before its silence has such a line.


class DownHostSilences:
    """Compares the absences for one destination with the hosts that it believes to be down."""

    def __init__(self, destination: str, client: LogClient, ledger: Ledger, sender: DeliverySender) -> None:
        self._destination = destination
        self._client = client
        self._ledger = ledger
        self._sender = sender

    async def explains(self, firing: StoredDelivery) -> bool:
        """Check whether an alert about a silent machine only repeats what the destination knows: that a host is down.

        For example, `firing` says that the machine "web2" has stopped logging, and an open alert says that the
        cluster's host on "web2" is down. This is always False unless the rule has `skip_down_hosts`.

        Raises UnavailableError if the log cannot be read.
        """
        if not self._sender.rule(firing).skip_down_hosts:
            return False
        since_ms = max(firing.notification.from_ms - LOOK_BACK_MS, 0)
        for alert in self._open_host_alerts():
            # An alert about a host is grouped by its address, but the silence by the name of its machine.
            address = str(alert.notification.group[0])
            machine = await self._machine_of(address, since_ms, self._sender.rule(alert).topics)
            if machine and firing.notification.group == (machine,):
                return True
        return False

    def _open_host_alerts(self) -> list[StoredDelivery]:
        """Return the "host is down" alerts that are open at this destination, and that their rule still sends to it."""
        alerts = []
        last_accepted = self._ledger.told[self._destination]  # the last delivery about each group of each rule
        for delivery in last_accepted.values():
            rule = self._sender.find_rule(delivery)
            if not rule or not delivery.is_firing:
                continue
            if blames_a_host(delivery, rule) and self._sender.is_routed(delivery):
                alerts.append(delivery)
        return alerts

    async def _machine_of(self, address: str, since_ms: int, topics: Topics) -> str:
        """Look up the name of the machine on which the cluster's host at `address` runs, or return "" if unknown.

        Each host regularly logs its address, and that line's COLLECTOR_HOST field names the machine. This searches
        `topics` backwards for the newest such line since `since_ms`.
        """
        search = encoded_search(parse(machine_query(address)))
        after = ids.first_id(since_ms)
        before = ""
        while True:
            request = Read(after=after, before=before, limit=1, newest_first=True, search=search, topics=topics)
            page = await self._client.ask(request, Page)
            if page.entries:
                fields = json.loads(page.entries[0].fields or "{}")
                return str(fields.get(COLLECTOR_HOST, ""))
            if not page.next:
                return ""
            before = page.next  # The search has stopped early without a match, so continue it from there.
