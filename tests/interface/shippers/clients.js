// node clients.js CLIENT FACADE_URL TEXT: logs one error through a client that is given nothing but its address.
const [client, url, text] = process.argv.slice(2);

if (client.startsWith("winston")) {
  const { createLogger, transports } = require("winston");
  const { hostname: host, port } = new URL(url);
  const batching = client === "winston-batch" ? { batch: true, batchCount: 1 } : {};
  const transport = new transports.Http({ host, port, path: "/v1/ingest", ...batching });
  transport.on("warn", console.error);
  createLogger({ transports: [transport] }).error(text, { user: { id: 7 }, timestamp: process.env.LOGGED_AT });
} else {
  const stream =
    client === "pino-loki"
      ? require("pino-loki").pinoLoki({ host: url })
      : require("pino-http-send").createWriteStream({ url: `${url}/v1/ingest` });
  const timestamp = () => `,"time":${Date.parse(process.env.LOGGED_AT)}`;
  require("pino")({ timestamp }, stream).error({ user: { id: 7 } }, text);
  if (client === "pino-loki") setImmediate(() => stream.end());
}
