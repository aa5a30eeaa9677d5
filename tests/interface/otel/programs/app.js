// Logs a line inside a span, and counts an order. `node --require` sets up the exporters.
const { metrics, trace } = require("@opentelemetry/api");
const logger = require("pino")();

trace.getTracer("shop").startActiveSpan("checkout", (span) => {
  logger.warn("order 4711 is late");
  span.end();
});
metrics.getMeter("shop").createCounter("orders").add(1);
process.stdin.resume(); // The test closes the input when it has seen enough.
