// A React page with ten bugs, one for each button.
import * as Sentry from "@sentry/react";
import { useEffect, useState } from "react";
import { createRoot } from "react-dom/client";
import { actions } from "./cart.js";

Sentry.init({ dsn: new URLSearchParams(location.search).get("dsn") });
window.flush = () => Sentry.flush(30_000);

function Receipt({ order }) {
  return <p>{order.buyer.name}</p>; // bug: Receipt
}

function Tracking({ order }) {
  useEffect(function track() {
    document.title = order.parcel.code; // bug: track
  });
  return null;
}

function Reveal({ children }) {
  const [isShown, show] = useState(false);
  return (
    <Sentry.ErrorBoundary>
      <button type="button" onClick={() => show(true)} />
      {isShown && children}
    </Sentry.ErrorBoundary>
  );
}

function Shop({ order }) {
  const applyCoupon = () => {
    order.coupon = JSON.parse(order.code); // bug: applyCoupon
  };
  return (
    <>
      {actions.map((action) => (
        <button type="button" key={action} onClick={() => action(order)} />
      ))}
      <button type="button" onClick={applyCoupon} />
      <Reveal>
        <Receipt order={order} />
      </Reveal>
      <Reveal>
        <Tracking order={order} />
      </Reveal>
    </>
  );
}

createRoot(document.querySelector("main")).render(<Shop order={{}} />);
