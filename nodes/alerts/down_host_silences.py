"""Decides whether a machine is silent because it is a host of the cluster that is reported as down.

A dead host takes its collector with it. A rule with `skip_down_hosts` does not report that second fault while the
destination has an open alert about the first.
"""

import json

from common import ids
from common.alerts.host_machine_lookup import machine_query
from common.client.log_client import LogClient
from common.protocol.requests_and_replies import Page, Read
from common.query.parser import parse
from common.query.protocol.search import encoded_search
from common.query.service_and_host import COLLECTOR_HOST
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
        """True if a firing reports the silence of such a host's machine, and its rule asks to skip that.

        Raises UnavailableError if the log cannot be read.
        """
        if not self._sender.rule(firing).skip_down_hosts:
            return False
        since_ms = max(firing.notification.from_ms - LOOK_BACK_MS, 0)
        for alert in self._open_host_alerts():
            address = str(alert.notification.group[0])
            machine = await self._machine_of(address, since_ms, self._sender.rule(alert).topics)
            if machine and firing.notification.group == (machine,):
                return True
        return False

    def _open_host_alerts(self) -> list[StoredDelivery]:
        """The deliveries that have told the destination that a host is down, and have not been followed by an end."""
        alerts = []
        for told in self._ledger.told[self._destination].values():
            rule = self._sender.find_rule(told)
            if told.is_firing and rule and blames_a_host(told, rule) and self._sender.is_routed(told):
                alerts.append(told)
        return alerts

    async def _machine_of(self, address: str, since_ms: int, topics: Topics) -> str:
        """Return the latest name of the machine of the host at `address`, or "" if the log has none."""
        search = encoded_search(parse(machine_query(address)))
        after = ids.first_id(since_ms)
        before = ""
        while True:
            request = Read(after=after, before=before, limit=1, newest_first=True, search=search, topics=topics)
            page = await self._client.ask(request, Page)
            if page.entries:
                return str(json.loads(page.entries[0].fields or "{}").get(COLLECTOR_HOST, ""))
            if not page.next:
                return ""
            before = page.next
