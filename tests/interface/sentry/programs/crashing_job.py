"""Logs to the file in its first argument, and fails as often as its second says. A third turns on the SDK's logs."""

import logging
import sys

import sentry_sdk
from sentry_sdk.integrations.logging import LoggingIntegration


def checkout(order):
    return order["discount"]


log_level = logging.INFO if len(sys.argv) > 3 else None
sentry_sdk.init(
    shutdown_timeout=60,
    integrations=[LoggingIntegration(level=log_level, event_level=logging.ERROR)],
    auto_enabling_integrations=False,  # They import every installed framework.
)
logging.basicConfig(filename=sys.argv[1], format="%(asctime)s %(levelname)s %(name)s %(message)s")
for number in range(int(sys.argv[2])):
    sentry_sdk.set_user({"id": f"customer-{number % 3}"})
    try:
        checkout({})
    except KeyError:
        logging.getLogger("shop").exception("cannot check out")
