// Converts between an error and the URL of its page. The page and GET /v1/error take the same parameters.

const SINGLE = ["kind", "service", "environment", "at"];

/** The parameters that name an error. An empty `service` means the lines without one, and a missing one means all. */
export function errorParameters({ kind, service, except = [], environment, at, topic }) {
  const named = typeof kind === "string" ? [["kind", kind]] : []; // An error without a text has the kind "".
  const pairs = [...except.map((other) => ["except", other]), ...Object.entries({ environment, at, topic })];
  const parameters = new URLSearchParams([...named, ...pairs.filter(([, value]) => value)]);
  if (typeof service === "string") parameters.set("service", service);
  return parameters;
}

export const errorUrl = (error) => `?view=error&${errorParameters(error)}`;

/** Return the error that a URL names. Unknown parameters are dropped, because mail programs and chats may add some. */
export function linkedError(query = location.search) {
  const given = new URLSearchParams(query);
  const error = Object.fromEntries(SINGLE.map((name) => [name, given.get(name)]));
  return { ...error, except: given.getAll("except"), topic: given.getAll("topic").filter(Boolean).join() };
}

/** Return the error of a row of /v1/errors. A row that occurs in several services stands for all services. */
export function errorOfRow({ kind, except, sources }) {
  const services = new Set(sources.map(({ service }) => service ?? ""));
  return { kind, except, service: services.size === 1 ? [...services][0] : null };
}

/** The URL of the list from which an error was opened, whose rows send it as the referrer; or else of one that has it. */
export function listUrl({ environment, topic }) {
  const list = document.referrer.startsWith(`${location.origin}/`) ? new URL(document.referrer) : null;
  return list?.searchParams.get("view") === "errors" ? list.search : viewUrl({ view: "errors", environment, topic });
}

/** The URL of another view of the log. Empty parameters are left out. */
export const viewUrl = (parameters) =>
  `?${new URLSearchParams(Object.entries(parameters).filter(([, value]) => value))}`;
