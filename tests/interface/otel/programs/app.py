"""Logs a line inside a span, and counts an order. `opentelemetry-instrument` sets up the exporters."""

import logging
import sys

from opentelemetry import metrics, trace

if __name__ == "__main__":
    with trace.get_tracer("shop").start_as_current_span("checkout"):
        logging.getLogger("shop").warning("order 4711 is late")
    metrics.get_meter("shop").create_counter("orders").add(1)
    sys.stdin.read()  # The test closes the input when it has seen enough.
