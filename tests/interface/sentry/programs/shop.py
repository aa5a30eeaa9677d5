"""Reports the troubles that test_sdks.py expects, and crashes. The SDK reads SENTRY_DSN and SENTRY_RELEASE."""

import sentry_sdk
from sentry_sdk.crons import monitor


def total(order):
    raise ValueError(f"order {order} has no price")


def discount(order):
    raise ValueError(f"order {order} has no price")


def connect():
    raise ConnectionError("the bank is away")


def charge():
    try:
        connect()
    except ConnectionError as error:
        raise RuntimeError("the payment failed") from error


def checkout():
    raise LookupError("the cart is gone")


def report(function, *arguments):
    try:
        function(*arguments)
    except Exception:
        sentry_sdk.capture_exception()


sentry_sdk.init(traces_sample_rate=1.0, send_client_reports=False, shutdown_timeout=60)
sentry_sdk.set_user({"id": "42"})
sentry_sdk.set_tag("plan", "gold")

# These are declined first, so that the SDK knows our rate limits when the errors happen.
sentry_sdk.start_session()
with sentry_sdk.start_span(name="browse"):
    sentry_sdk.metrics.count("visits", 1)
sentry_sdk.end_session()
sentry_sdk.flush()

sentry_sdk.add_breadcrumb(message="opened the cart")
sentry_sdk.get_isolation_scope().add_attachment(bytes=b"two\nlines", filename="cart.txt")
with sentry_sdk.start_span(name="buy"):
    report(total, 17)
    report(total, 18)
    report(discount, 17)
    report(charge)
sentry_sdk.capture_message("the stock is low", "warning")
sentry_sdk.logger.warning("the shelf is empty")
with monitor("nightly"):
    pass
checkout()
