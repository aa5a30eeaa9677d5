"""Finds out from the log on which machine a host of the cluster runs, which also works after the host has died.

Each host logs its own address every hour (see `facade/status/host_down_warnings.py`), and its collector adds the name
of the machine to that line as `collector.host`.
"""

from common.protocol.status_diagnosis import DOWN_HOST_FIELD
from common.query.records.service_and_host import COLLECTOR_HOST
from common.query.syntax.quoting import quoted


def machine_query(address: str) -> str:
    """Return a query for the lines whose COLLECTOR_HOST names the machine of the host at `address`.

    The other hosts' warnings that this host is down have the same address field, but name their own machines.
    `level=info` leaves those out.
    """
    return f"{DOWN_HOST_FIELD}={quoted(address)} level=info {COLLECTOR_HOST}=*"
