// Reports the troubles that test_sdks.py expects, and crashes. The SDK reads SENTRY_DSN and SENTRY_RELEASE.
const Sentry = require("@sentry/node");

function total(order) {
  throw new RangeError(`order ${order} has no price`);
}

function discount(order) {
  throw new RangeError(`order ${order} has no price`);
}

function connect() {
  throw new URIError("the bank is away");
}

function charge() {
  try {
    connect();
  } catch (cause) {
    throw new Error("the payment failed", { cause });
  }
}

function checkout() {
  throw new TypeError("the cart is gone");
}

function report(action, order) {
  try {
    action(order);
  } catch (error) {
    Sentry.captureException(error);
  }
}

async function main() {
  Sentry.init({ tracesSampleRate: 1, enableLogs: true, sendClientReports: false, shutdownTimeout: 60000 });
  Sentry.setUser({ id: "42" });
  Sentry.setTag("plan", "gold");

  // These are declined first, so that the SDK knows our rate limits when the errors happen.
  Sentry.startSession();
  Sentry.startSpan({ name: "browse" }, () => Sentry.metrics.count("visits", 1));
  Sentry.endSession();
  await Sentry.flush(60000);

  Sentry.addBreadcrumb({ message: "opened the cart" });
  Sentry.getIsolationScope().addAttachment({ data: "two\nlines", filename: "cart.txt" });
  Sentry.startSpan({ name: "buy" }, () => {
    console.log(JSON.stringify({ msg: "buying", trace_id: Sentry.getTraceData()["sentry-trace"]?.slice(0, 32) }));
    report(total, 17);
    report(total, 18);
    report(discount, 17);
    report(charge);
  });
  Sentry.captureMessage("the stock is low", "warning");
  Sentry.logger.warn("the shelf is empty");
  Sentry.withMonitor("nightly", () => {});
  await Sentry.flush(60000);
  setTimeout(() => checkout());
}

main();
