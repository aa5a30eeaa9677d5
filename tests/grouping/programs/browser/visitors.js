// Serves the storefront, and keeps three browsers on it. `POST /click` lets each click a button, and load the page again.
const { spawn } = require("node:child_process");
const fs = require("node:fs");
const http = require("node:http");

const PAGE = "http://127.0.0.1:8001/";
const profile = () => fs.mkdtempSync("/srv/profile-");
const BROWSERS = [
  `chromium --headless --no-sandbox --disable-gpu --disable-background-networking --disable-component-update \
    --no-first-run --user-data-dir=${profile()} --remote-debugging-port=0`,
  `firefox-esr --headless --profile ${profile()}`,
  "xvfb-run -a /usr/lib/*/webkit2gtk-4.?/MiniBrowser",
];
const BUTTONS = ["label", "gift-label", "prices", "filter", "search", "stock", "coupon", "dialog", "pay"];

// This runs before the SDK wraps `setTimeout` and `fetch`, and the timer calls `click` directly. So the stack is as
// empty as after a real click. The SDK has some time to send its event before the page is left.
const VISITOR = `
  const later = setTimeout.bind(window), send = fetch.bind(window);
  onload = async () => {
    const { button, text } = await (await send("/next", { method: "POST" })).json();
    const target = document.getElementById(button);
    document.querySelector("input").value = text;
    later(target.click.bind(target));
    later(() => location.reload(), 600);
  };`;

const [bundle] = fs.readdirSync("assets");
const html = `<!doctype html><meta charset="utf-8"><body data-dsn="${process.env.SENTRY_DSN}"><input>
  ${BUTTONS.map((id) => `<button id="${id}">${id}</button>`).join("")}
  <script>${VISITOR}</script><script src="/assets/${bundle}"></script>`;

const waiting = [];
let whenAllWait = () => control.listen(8000, "127.0.0.1");

const control = http.createServer((request, response) => {
  const click = JSON.stringify(Object.fromEntries(new URL(request.url, PAGE).searchParams));
  whenAllWait = () => response.end();
  for (const visitor of waiting.splice(0)) visitor.end(click);
});

const site = http.createServer((request, response) => {
  if (request.url === "/next") {
    if (waiting.push(response) === BROWSERS.length) whenAllWait();
  } else if (request.url === "/") {
    response.writeHead(200, { "Content-Type": "text/html" }).end(html);
  } else if (request.url === `/assets/${bundle}`) {
    response.writeHead(200, { "Content-Type": "text/javascript" }).end(fs.readFileSync(`assets/${bundle}`));
  } else {
    response.writeHead(404).end();
  }
});

site.listen(8001, "127.0.0.1", () => {
  for (const command of BROWSERS) spawn(`${command} ${PAGE}`, { shell: true, stdio: "ignore" });
});
