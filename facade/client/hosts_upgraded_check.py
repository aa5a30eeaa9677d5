"""Checks that every host has been upgraded, before something is stored that an earlier release cannot work with."""

from functools import partial

from common.client.discovery import LOGGING, MESSAGES
from common.errors import PeerError, RequestError
from common.protocol.admin import Feature, Inspect, Report
from common.rpc.client import ask
from facade.client.client import Client

REPORT_S = 3.0  # A node that does not answer within this time counts as down.


def require(client: Client, feature: Feature, what: str) -> None:
    """Raise RequestError if a logging node or a messages node runs a release without `feature`.

    `what` names the thing that needs the feature, for the error message. A node that does not answer passes the check,
    so that an outage does not keep users from working. The caller must therefore store its data in a form on which an
    earlier release fails clearly, which a rollback requires anyway.
    """

    def lacks_feature(address: str) -> bool:
        try:
            return feature not in ask(client.transport, address, Inspect(), Report, timeout_s=REPORT_S).features
        except PeerError:  # An outage must not block the user, so a silent node counts as upgraded.
            return False

    addresses = [address for service in (LOGGING, MESSAGES) for address in client.connection.addresses(service)]
    inquiries = {address: client.scheduler.started(partial(lacks_feature, address)) for address in addresses}
    outdated = [address for address, inquiry in inquiries.items() if client.scheduler.wait(inquiry)]
    if outdated:
        raise RequestError(f"{what} needs every host to be upgraded; an earlier release runs at {', '.join(outdated)}")
