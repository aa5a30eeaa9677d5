"""A Flask shop with one bug, which `/cart/*` and `/checkout` share. The SDK reads SENTRY_DSN.

It logs to the file in its first argument. Each further argument is a path to request, and one that ends with `?lost`
loses its event. SAMPLE_RATE and SERVER_NAME are for the SDK, and with TRACE_IDS each line has its trace id.
"""

import json
import logging
import os
import random
import sys
from datetime import UTC, datetime

import sentry_sdk
from flask import Flask, request
from sentry_sdk.integrations.flask import FlaskIntegration

app = Flask("shop")


def price_of(order):
    return order["price"]


@app.get("/cart/<article>")
def cart(article):
    return price_of({"article": article})


@app.get("/checkout")
def checkout():
    return price_of({})


class WithTraceIds(logging.Formatter):
    """Writes JSON, and leaves out Flask's heading, so that only the caller and the trace id tell crashes apart."""

    def format(self, record):
        line = {"time": datetime.fromtimestamp(record.created, UTC).isoformat(), "level": "error", "msg": "crashed"}
        line |= {"exc_info": self.formatException(record.exc_info), "trace_id": sentry_sdk.get_traceparent()[:32]}
        return json.dumps(line)


random.seed(1)  # The SDK samples with this generator.
sentry_sdk.init(
    integrations=[FlaskIntegration()],
    auto_enabling_integrations=False,  # They import every installed framework.
    sample_rate=float(os.environ["SAMPLE_RATE"]),
    server_name=os.environ["SERVER_NAME"],
    before_send=lambda event, _hint: None if "lost" in request.args else event,
    shutdown_timeout=60,
)
logging.basicConfig(filename=sys.argv[1], format="%(asctime)s %(levelname)s in %(module)s: %(message)s")
if os.environ.get("TRACE_IDS"):
    logging.root.handlers[0].setFormatter(WithTraceIds())
for path in sys.argv[2:]:
    app.test_client().get(path)
