export function total(cart) {
  return cart.items.length;
}

globalThis.total = total;
