// Seven bugs that all three programs share. A comment "bug: NAME" marks the line that fails, and names its function.

class PaymentError extends Error {
  constructor(message) {
    super(message);
    this.name = this.constructor.name;
  }
}

export function total(order) {
  return order.customer.id; // bug: total
}

export const shipping = (order) => {
  return order.address.id; // bug: shipping
};

export function refund(order) {
  return order.repay(); // bug: refund
}

export class Basket {
  constructor(order) {
    this.order = order;
  }

  count() {
    return [...this.order.lines].length; // bug: count
  }
}

export async function pay(order) {
  await Promise.resolve();
  if (!order.card) {
    throw new PaymentError("the card was declined"); // bug: pay
  }
}

function vatOf(order) {
  return order.tax.rate; // bug: vatOf
}

export function invoice(order) {
  const vat = vatOf(order);
  return `${vat} of ${order.net}`;
}

export function notify(order, onDone) {
  onDone(order); // bug: notify
}

export const actions = [total, shipping, refund, (order) => new Basket(order).count(), pay, invoice, notify];
