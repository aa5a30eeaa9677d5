"""What a node reports about its backups and leftover files."""

from common.protocol.admin import Report
from common.protocol.requests_and_replies import State


def report(**fields):
    return Report(service="logging-service", state=State.READY, **fields)
