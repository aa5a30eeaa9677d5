const Sentry = require("@sentry/node");

Sentry.init({ maxBreadcrumbs: 3 });

const fs = require("node:fs");
const express = require("express");
const logger = require("pino")();
const orders = require("./orders.js");

const app = express();

app.get("/label", (req, res) => {
  res.send(orders.label(orders.load(req.query.customer, req.query.missing)));
});

app.get("/products", (req, res) => {
  res.json({ filter: JSON.parse(req.query.filter) });
});

app.get("/products/stock", async (req, res) => {
  res.json(await orders.stock(req.query.name));
});

app.post("/pay", async (req, res) => {
  res.json(await orders.charge(req.query.customer));
});

app.post("/invite", async (req, res) => {
  res.json(await orders.invite(req.query.email));
});

app.post("/ship", async (req, res) => {
  res.json(await orders.ship(req.query.order));
});

app.post("/teams/bill", (req, res) => {
  logger.error("Team %s has no owner to bill", req.query.team);
  res.sendStatus(202);
});

app.get("/avatar", (req, res) => {
  fs.readFile(`avatars/${req.query.user}.png`, (error, image) => {
    if (error) {
      console.error("Could not read the avatar:", error);
      Sentry.captureException(error);
    }
    res.send(image);
  });
});

app.post("/reminders", (req, res) => {
  setTimeout(() => logger.info("Reminder set for %s", new Date(req.query.date).toISOString()), 5);
  res.sendStatus(202);
});

async function verifyWebhook(url) {
  logger.info("Verified a webhook at %s", new URL(url).host);
}

app.post("/webhooks", (req, res) => {
  verifyWebhook(req.query.url);
  res.sendStatus(202);
});

Sentry.setupExpressErrorHandler(app);

app.use((err, req, res, _next) => {
  logger.error({ err, path: req.path }, "Request failed");
  res.sendStatus(500);
});

app.listen(8000, "127.0.0.1");
