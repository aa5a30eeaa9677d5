import * as Sentry from "@sentry/browser";

Sentry.init({ dsn: document.body.dataset.dsn, release: RELEASE, environment: "production", maxBreadcrumbs: 3 });

const field = document.querySelector("input");

class Cart {
  constructor(items) {
    this.items = items;
  }

  prices() {
    return this.items.map((item) => item.price.toFixed(2));
  }
}

function showLabel(order) {
  const street = order.address.street;
  document.querySelector("#gift-banner").textContent = `${order.customer}, ${street}`;
}

function applyFilter() {
  return JSON.parse(field.value);
}

async function loadStock(product) {
  const response = await fetch(`http://127.0.0.1:8443/stock/${encodeURIComponent(product)}`);
  return response.json();
}

async function redeem(code) {
  const response = await fetch(`/coupons/${encodeURIComponent(code)}`);
  if (!response.ok) throw new Error(`Coupon ${code} was refused`);
}

function openDialog() {
  return new Promise((_resolve, reject) => reject("backdrop click"));
}

function pay(order) {
  return Promise.reject(`payment provider is down, order ${order} is not paid`);
}

function onClick(id, listener) {
  document.getElementById(id).addEventListener("click", listener);
}

onClick("label", () => showLabel({ customer: field.value }));
onClick("gift-label", () => showLabel({ customer: field.value, address: { street: "Main Street 1" } }));
onClick("prices", () => new Cart([{ price: field.value }]).prices());
onClick("filter", applyFilter);
onClick("search", () => setTimeout(() => analytics.track("search", field.value), 5));
onClick("stock", () => loadStock(field.value));
onClick("coupon", () => redeem(field.value));
onClick("dialog", () => openDialog().then(() => field.focus()));
onClick("pay", () => pay(field.value));
