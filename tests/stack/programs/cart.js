// A Node service. Its argument is a port, or the way in which its start fails.
const http = require("node:http");

const argument = process.argv[2];
const log = (level, ...parts) => console.log(new Date().toISOString(), level, ...parts);

function load(name) {
  throw new Error(`cannot load the ${name}`);
}

function respond(request, response) {
  log("DEBUG", "handling a request");
  try {
    if (request.url === "/cart/coupon") load("coupon");
    if (request.url === "/cart/stock") load("stock");
  } catch (error) {
    if (request.url === "/cart/coupon") log("ERROR", "request failed", error);
    else console.error(error);
    response.statusCode = 500;
  }
  if (request.url === "/cart/offers") log("WARN", "timeout of the offers service, showing none");
  if (request.url === "/cart/reviews") log("WARN", "connection refused by the reviews service");
  if (request.url === "/cart/session") {
    const token = { kind: "bearer", value: "tok-5f2a9c1e77", scopes: ["cart:read", "cart:write", "profile"] };
    log("INFO", "session opened", { user: "ada", token });
  }
  response.end("ok");
}

log("INFO", "starting");
log("DEBUG", "reading the settings");
if (argument === "throw") load("settings");
else if (argument === "reject") Promise.resolve("prices").then(load);
else if (argument === "require") require("cart-plugin");
else http.createServer(respond).listen(Number(argument), "127.0.0.1");
