const fs = require("node:fs/promises");

class NotFoundError extends Error {
  name = "NotFoundError";
}

function load(customer, missing) {
  const order = { customer, address: { street: "Main Street 1" }, items: [] };
  delete order[missing];
  return order;
}

function label(order) {
  const street = order.address.street;
  return `${order.customer}, ${street}: ${order.items.length} items`;
}

async function stock(name) {
  await fs.access(".");
  throw new NotFoundError(`Product ${name} is not in the catalog`);
}

async function charge(customer) {
  try {
    await fetch("http://127.0.0.1:8443/charges", { method: "POST", body: customer });
  } catch (error) {
    throw new Error(`Payment of ${customer} failed`, { cause: error });
  }
}

function invite(email) {
  return Promise.reject(`Mailbox ${email} was rejected`);
}

function ship(order) {
  return Promise.reject({ code: "OVER_QUOTA", message: `Carrier refused order ${order}` });
}

module.exports = { load, label, stock, charge, invite, ship };
