"""Logs to the file in its first argument, and fails as often as its second says. A third turns on the SDK's logs."""

import logging
import sys

import sentry_sdk


def checkout(order):
    return order["discount"]


sentry_sdk.init(shutdown_timeout=60, enable_logs=len(sys.argv) > 3)
logging.basicConfig(filename=sys.argv[1], format="%(asctime)s %(levelname)s %(name)s %(message)s")
for number in range(int(sys.argv[2])):
    sentry_sdk.set_user({"id": f"customer-{number % 3}"})
    try:
        checkout({})
    except KeyError:
        logging.getLogger("shop").exception("cannot check out")
