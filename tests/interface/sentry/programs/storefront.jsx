// A React page that reports the troubles that test_sdks.py expects. Its query string has the SDK's `dsn` and `release`.
import * as Sentry from "@sentry/react";
import { useState } from "react";
import { createRoot } from "react-dom/client";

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

function buy() {
  Sentry.addBreadcrumb({ message: "opened the cart" });
  Sentry.startSpan({ name: "buy" }, () => {
    report(total, 17);
    report(total, 18);
    report(discount, 17);
    report(charge);
  });
  Sentry.captureMessage("the stock is low", "warning");
  Sentry.logger.warn("the shelf is empty");
}

function Receipt() {
  throw new SyntaxError("the receipt is torn");
}

function Shop() {
  const [showsReceipt, setShowsReceipt] = useState(false);
  return (
    <Sentry.ErrorBoundary fallback={<p>Sorry</p>}>
      <button onClick={buy}>Buy</button>
      <button onClick={() => checkout()}>Check out</button>
      <button onClick={() => setShowsReceipt(true)}>Receipt</button>
      {showsReceipt && <Receipt />}
    </Sentry.ErrorBoundary>
  );
}

Sentry.init({
  ...Object.fromEntries(new URLSearchParams(location.search)),
  integrations: [Sentry.browserTracingIntegration(), Sentry.replayIntegration({ minReplayDuration: 0 })],
  tracesSampleRate: 1,
  replaysSessionSampleRate: 1,
  replaysOnErrorSampleRate: 1,
  enableLogs: true,
  sendClientReports: false,
});
Sentry.setUser({ id: "42" });
Sentry.setTag("plan", "gold");
createRoot(document.querySelector("main")).render(<Shop />);

// The test calls this instead of waiting for the SDK's timers.
window.flush = async () => {
  Sentry.getActiveSpan()?.end();
  await Sentry.getReplay().flush();
  await Sentry.flush(60000);
};
